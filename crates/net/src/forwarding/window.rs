//! How much of the replies to one batch is read before the main thread must ask for more.
//!
//! Each connection may read its *share* without asking, which covers most batches. Then it pauses, and the rest waits at the
//! leader. Only whole replies are passed on, so a reply that is longer than a share needs a permission to be read to its end.
//! `frontend/forwarding/sender/flow.rs` decides when a connection goes on.

use super::ReplySize;
use redisraft_text::number;

/// The shares of all connections together, and the bounds of one share.
const ALL_SHARES_BYTES: usize = 8 << 20;
const MIN_SHARE_BYTES: usize = 16 << 10;
const MAX_SHARE_BYTES: usize = 256 << 10;
/// A connection pauses only inside a reply, whose rest is sure to come. So between two replies it reads this many more
/// bytes, which is less than the shortest reply.
const MIN_READ_BYTES: usize = 2;

/// A value of 1 MiB fits, with the headers around it.
const MEDIUM_BYTES: usize = 1280 << 10;

/// Estimates the size of a reply from its start, `incomplete`. Only a string announces its length.
fn size_of_reply(incomplete: &[u8], share: usize) -> ReplySize {
    let announced = || number(incomplete.strip_prefix(b"$")?.split(|byte| *byte == b'\r').next()?);
    match incomplete.len().max(announced().unwrap_or(0)) {
        MEDIUM_BYTES.. => ReplySize::Long,
        length if length >= share => ReplySize::Medium,
        _ => ReplySize::Short,
    }
}

pub(super) fn share(connections: usize) -> usize {
    (ALL_SHARES_BYTES / connections.max(1)).clamp(MIN_SHARE_BYTES, MAX_SHARE_BYTES)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Window {
    /// The number of bytes of the share that are used.
    Open(usize),
    Paused(ReplySize),
    /// The present reply is read to its end.
    Finishing(ReplySize),
}

impl Window {
    /// The most bytes to read now.
    pub fn room(self, share: usize) -> usize {
        match self {
            Window::Open(used) => share.saturating_sub(used).max(MIN_READ_BYTES),
            Window::Paused(_) => 0,
            Window::Finishing(_) => share,
        }
    }

    /// The state after a read of `count` bytes. `incomplete` is the start of the reply that is still arriving.
    pub fn after_read(self, count: usize, has_replies: bool, incomplete: &[u8], share: usize) -> Window {
        let used = match self {
            Window::Open(used) => used + count,
            Window::Finishing(_) if has_replies => share,
            Window::Finishing(ReplySize::Medium) if incomplete.len() >= MEDIUM_BYTES => share,
            Window::Finishing(_) | Window::Paused(_) => return self,
        };
        match used >= share && !incomplete.is_empty() {
            true => Window::Paused(size_of_reply(incomplete, share)),
            false => Window::Open(used),
        }
    }

    pub fn resumed(self, incomplete: usize) -> Window {
        match self {
            Window::Paused(ReplySize::Short) => Window::Open(incomplete),
            Window::Paused(size) => Window::Finishing(size),
            _ => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_pauses_inside_a_reply_and_reports_its_size() {
        let after_share =
            |incomplete: &str| Window::Open(0).after_read(100, true, incomplete.as_bytes(), 100);
        assert_eq!(after_share(""), Window::Open(100));
        assert_eq!(after_share("*2\r\n"), Window::Paused(ReplySize::Short));
        assert_eq!(after_share("$1048576\r\n"), Window::Paused(ReplySize::Medium));
        assert_eq!(after_share("$2000000\r\n"), Window::Paused(ReplySize::Long));
    }

    #[test]
    fn an_array_that_outgrows_the_medium_size_pauses_again() {
        let (window, array) = (Window::Paused(ReplySize::Medium).resumed(100), vec![b'*'; MEDIUM_BYTES]);
        assert_eq!(window.after_read(100, false, &array[1..], 100), window);
        assert_eq!(window.after_read(100, false, &array, 100), Window::Paused(ReplySize::Long));
    }
}
