//! The bounds of the links. Those that other folders share are in `crates/model/src/limits.rs`.

pub use redisraft_model::links::LONG_COMMAND_BYTES;
use redisraft_resp::limits::{MAX_FRAME_BYTES, MAX_UNAUTHENTICATED_FRAME_BYTES};

/// Most `-MOVED` answers that one request follows.
pub const MAX_REDIRECTS: usize = 5;
/// Most bytes that a connection may send before it is authenticated: a few probes, and the handshake.
pub const MAX_UNAUTHENTICATED_BYTES: usize = 4 * MAX_UNAUTHENTICATED_FRAME_BYTES;
/// Most bytes queued to an unauthenticated connection that does not read its answers.
pub const MAX_UNAUTHENTICATED_QUEUE_BYTES: usize = 4096;
/// Most bytes queued to the local Redis on the feed link: two of the largest frames.
pub const MAX_FEED_QUEUE_BYTES: usize = 2 * MAX_FRAME_BYTES;
/// Longest command accepted on the feed link: handshake and acknowledgements only.
pub const MAX_FEED_COMMAND_BYTES: usize = 64 << 10;
/// Received and unconsumed bytes of the capture link beyond which its socket is not read.
pub const MAX_CAPTURE_BUFFER_BYTES: usize = MAX_FRAME_BYTES + (64 << 20);
/// Acknowledgements queued on the capture link beyond which further ones are left out (a later one covers them).
pub const MAX_CAPTURE_QUEUE_BYTES: usize = 4096;
/// Bytes read from one socket in one turn, so that none starves the others.
pub const READ_BUDGET_BYTES: usize = 1 << 20;
/// Bytes written to one socket in one turn.
pub const WRITE_BUDGET_BYTES: usize = 4 << 20;
/// An incomplete frame counts as a sign of life each time it grows by this many bytes. A leader whose link carries less
/// in an election timeout should be replaced, and a trickling frame must not keep it in office.
pub const SIGN_OF_LIFE_BYTES: usize = 256 << 10;
/// Most processes with one node id that are connected at once. The one that was silent for longest makes room.
pub const MAX_CALLERS_PER_ID: usize = 8;
/// Connections accepted on one listener in one turn.
pub const ACCEPT_BUDGET: usize = 64;
/// Most steps of unauthenticated connections in one turn. Each may be a TLS handshake, which takes milliseconds with a
/// long RSA key.
pub const MAX_UNAUTHENTICATED_PER_TURN: usize = 8;
/// Bytes of late input read from a refused connection, so that it sees the error and not a reset.
pub const MAX_DRAIN_BYTES: usize = 256 << 10;
/// Longest pause between two tries to reach a peer, in milliseconds.
pub const MAX_RECONNECT_INTERVAL_MS: u64 = 1000;
/// Tries without a pause when a fresh connection ends before its handshake did.
pub const MAX_QUICK_REDIALS: u32 = 3;

/// The most connections to the leader that are opened at the same time. Each may take a TLS handshake, on the thread that
/// sends heartbeats.
pub const MAX_FORWARDS_OPENING: usize = 32;
/// Late handshakes lower that limit, down to this.
pub const MIN_FORWARDS_OPENING: usize = 4;
/// Connections for forwarding that are served in one turn, beside those that are opened.
pub const MAX_FORWARDS_PER_TURN: usize = 64;
/// Bytes of replies to forwarded commands that are read in one turn.
pub const MAX_FORWARDED_BYTES_PER_TURN: u64 = 8 << 20;

/// Most unauthenticated connections on the peer port.
pub const MAX_UNAUTHENTICATED_LINKS: usize = 256;
/// Most bytes queued to one peer. A single frame may exceed it when nothing else is queued.
pub const MAX_PEER_QUEUE_BYTES: usize = 64 << 20;

// The log stores each entry that the core accepts, and a frame has room for it and its header.
const _: () =
    assert!(redisraft_consensus::limits::MAX_ENTRY_BYTES == redisraft_storage::limits::MAX_ENTRY_BYTES);
const _: () = assert!(
    redisraft_consensus::limits::MAX_ENTRY_BYTES + (1 << 16) <= redisraft_resp::limits::MAX_FRAME_BYTES
);
