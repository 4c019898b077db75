//! The plain data that other threads exchange with the links of `net/`. Nothing here needs a socket or a TLS library.

mod batches;
mod endorsement;
mod identity;
mod tag;

pub use batches::{BatchOutcome, Forward, Forwarded, ForwardedSession, Harm, PROBE_CONNECTION, ReplySize};
pub use endorsement::Endorsement;
pub use identity::{Incarnation, PeerIdentity, is_cluster_id};
pub use tag::{BatchName, Switch, Tag, hexadecimal};

use std::any::Any;

/// The raft thread, which sends the heartbeats, works on no more than this many bytes in one stretch. A command or frame that is
/// longer is taken, checked and passed on as it comes.
pub const LONG_COMMAND_BYTES: usize = 256 << 10;

/// An `Encryption` of `net/` on its way across the bridge. Only that crate packs and unpacks it.
#[derive(Debug)]
pub struct PackedEncryption(pub Box<dyn Any + Send + Sync>);
