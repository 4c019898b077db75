//! The bounds of the RESP parsers.

/// Longest frame accepted from an authenticated peer or from the local Redis: one entry, however large.
pub const MAX_FRAME_BYTES: usize = 1 << 30;
/// Longest frame accepted from an unauthenticated connection.
pub const MAX_UNAUTHENTICATED_FRAME_BYTES: usize = 4096;
/// Most arguments of one peer frame.
pub const MAX_PEER_FRAME_ARGS: usize = 64;
/// Longest inline command line, in bytes.
pub const MAX_INLINE_BYTES: usize = 1024;
/// Most decimal digits of a RESP length or count: enough for `MAX_FRAME_BYTES`.
pub const MAX_RESP_HEADER_DIGITS: usize = 10;
/// Most arguments of one command in the stream of the local Redis.
pub const MAX_STREAM_ARGS: usize = 1 << 24;
/// Longest reply to a request of this node's own (join, handshakes), in bytes.
pub const MAX_REPLY_BYTES: usize = 1 << 20;
/// Longest reply that carries keys or entries, in bytes.
pub const MAX_LONG_REPLY_BYTES: usize = 2 << 30;
/// Most elements of all arrays of one reply together.
pub const MAX_REPLY_ELEMENTS: usize = 4096;
/// Deepest nesting of arrays in a reply.
pub const MAX_REPLY_DEPTH: usize = 8;
