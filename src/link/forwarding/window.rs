//! How much of the replies to one batch is read before the main thread must ask for more.
//!
//! Each connection may read its *share* without asking, which covers most batches. Then it pauses, and the rest waits at the
//! leader. Only whole replies are passed on, so a reply that is longer than a share needs a permission to be read to its end.
//! `server/forwarding/flow.rs` decides when a connection goes on.

/// The shares of all connections together, and the bounds of one share.
const ALL_SHARES_BYTES: usize = 8 << 20;
const MIN_SHARE_BYTES: usize = 16 << 10;
const MAX_SHARE_BYTES: usize = 256 << 10;
/// A connection pauses only within a reply, whose rest is sure to come. So between two replies it reads on, by less than
/// the shortest reply.
const MIN_READ_BYTES: usize = 2;

pub(super) fn share(connections: usize) -> usize {
    (ALL_SHARES_BYTES / connections.max(1)).clamp(MIN_SHARE_BYTES, MAX_SHARE_BYTES)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Window {
    /// So many bytes of the share are used.
    Open(usize),
    Paused {
        is_long: bool,
    },
    /// The present reply is read to its end.
    Finishing,
}

impl Window {
    /// The most bytes to read now.
    pub fn room(self, share: usize) -> usize {
        match self {
            Window::Open(used) => share.saturating_sub(used).max(MIN_READ_BYTES),
            Window::Paused { .. } => 0,
            Window::Finishing => share,
        }
    }

    /// The state after a read of `count` bytes. `incomplete` is the length so far of the reply that is still arriving.
    pub fn after_read(self, count: usize, has_replies: bool, incomplete: usize, share: usize) -> Window {
        let used = match self {
            Window::Open(used) => used + count,
            Window::Finishing if has_replies => share,
            Window::Finishing | Window::Paused { .. } => return self,
        };
        match used >= share && incomplete > 0 {
            true => Window::Paused { is_long: incomplete >= share },
            false => Window::Open(used),
        }
    }

    pub fn resumed(self, incomplete: usize) -> Window {
        match self {
            Window::Paused { is_long: true } => Window::Finishing,
            Window::Paused { is_long: false } => Window::Open(incomplete),
            _ => self,
        }
    }
}
