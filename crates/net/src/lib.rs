//! All sockets of the raft thread, on one `mio::Poll`: the links to peers, the two links to the local Redis, and the
//! links that carry forwarded commands to the leader's server (`forwarding`).
//!
//! ```text
//!   node A  ── dialled by A: frames A -> B ──>  node B        (two connections per pair: each node sends
//!           <── dialled by B: frames B -> A ──                 only on the one that it dialled)
//!
//!   local Redis  ── capture: its effects, as if we were its replica ──>  this thread     (on the leader)
//!                <── feed: committed entries, as if we were its master ──                (elsewhere)
//! ```
//!
//! Two connections for each pair double the sockets, but leave half as many cases to handle.
//!
//! **Peers.** Each connection starts with a mutual challenge-response over the cluster secret (`handshake`); no frame
//! is read before that. When an established link that this node has dialled breaks, it is dialled again in the same
//! turn. The port of a killed process refuses the connection at once, so on loopback the consensus core gets
//! `PeerDown { refused: true }` within milliseconds. With `tls-enabled`, all traffic uses TLS (`tls`).
//!
//! **Turn.** The caller alternates [`Links::poll`] (collects events), its own work, and [`Links::flush`]. Registration
//! is edge-triggered: a socket that has used up its budget for this turn is remembered and served in the next turn,
//! whose poll does not wait.
//!
//! `client/` is not used by the raft thread. It has the blocking calls that other threads make to a node's Redis port.
//! This crate does not interpret frames or the effect stream. Its only threads are the short-lived ones that resolve
//! host names.
//! host names.
//!
//! This crate is internal to redis-raft, and changes without notice.
#![forbid(unsafe_code)]

mod accept;
mod blocking;
mod capture;
mod capture_buffer;
pub mod client;
mod dial;
mod dial_fault;
mod dialogue;
mod error;
mod event;
mod feed;
mod forwarding;
mod frame;
#[doc(hidden)]
pub mod fuzz;
mod handshake;
pub mod last_addresses;
pub mod limits;
mod links;
mod listener;
mod own_process;
mod peer;
mod port_holder;
mod probe;
mod reactor;
mod resolve;
mod send_queue;
mod socket;
mod tls;

pub use blocking::BlockingStream;
pub use capture::CaptureRequest;
pub use capture_buffer::CaptureBuffer;
pub use dial::PeerStats;
pub use dial_fault::DialFault;
pub use error::{LinkError, Rejection, Rejections};
pub use event::Event;
pub use feed::changes_no_stream;
pub use forwarding::{
    Aside, BatchOutcome, DECLINED, Forward, Forwarded, ForwardedSession, MEMBER_CONNECTIONS, ONLY_FOR_NODES,
    admission, challenge, is_proof_of, proof, proven_secret,
};
pub use forwarding::{
    BatchName, Bounds, Delimiter, Endorsement, Framing, Harm, PoisonCommand, ReplySize, Switch, Tag,
    hexadecimal, selected_database,
};
pub use frame::{Frame, FrameParser, OutFrame};
pub use handshake::{Caller, Farewells, Incarnation, PeerIdentity, is_cluster_id};
pub use handshake::{NO_INCARNATION, OLDEST_VERSION, PROTOCOL_VERSION, TOO_OLD};
pub use links::{LinkConfig, Links};
pub use listener::{bound, listen, listen_nonblocking};
pub use probe::{Entrance, Probe};
pub use resolve::{Resolve, by_the_system};
pub use tls::{AskCallers, Encryption, KeyShare, Tls, TlsFiles};
#[cfg(feature = "tls")]
pub use tls::{Lifetime, Lifetimes, TlsError};
