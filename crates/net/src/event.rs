//! The events that a turn of the links reports.

use crate::{Caller, Forwarded, Frame};

/// One thing that happened, in the order in which it was seen.
#[derive(Debug)]
pub enum Event {
    /// A frame from the authenticated process `from`. Several processes with one id may be connected at once.
    Peer { from: Caller, frame: Frame },
    /// More of a long, incomplete frame has arrived. Later frames of `from` are queued behind it.
    PeerSending { from: Caller },
    /// The link that we dialled to `id` takes frames.
    PeerUp { id: u64 },
    /// Our link to `id` is down. `refused`: a try to reach it has failed as well, so the peer is unreachable.
    ///
    /// An established link that breaks gives `refused: true` at once when the redial fails at once, and
    /// otherwise `refused: false`, followed by either `PeerUp` or `refused: true`. The latter comes once, not
    /// for every further try, until the next `PeerUp`. A peer that was never reached gives it as well.
    PeerDown { id: u64, refused: bool },
    /// Node `by` knows another process with this node's id, and does not listen to this one.
    TurnedAway { by: u64, reason: String },
    /// Node `by` has proven in a handshake that this node was removed.
    Removed { by: u64 },
    /// The local Redis continues its stream at exactly the requested byte.
    CaptureUp,
    /// The capture buffer grew, or more of it became visible. Reported once per turn.
    CaptureData,
    /// The capture link is gone, and the received bytes stay in the buffer. `resumable` means that the connection broke
    /// or the server was busy, so the same request may succeed. Otherwise the server refused it.
    CaptureLost { reason: String, resumable: bool },
    /// The local Redis asks to follow from `offset` of `replid` (`"?"` and -1: from nothing). It waits for
    /// `feed_continue` or `feed_full_resync`.
    FeedPsync { replid: String, offset: i64 },
    /// The local Redis has processed the feed up to `offset`.
    FeedAck { offset: u64 },
    /// The local Redis closed the feed link, or another connection of its took over.
    FeedLost,
    /// The outcome of a client's forwarded command.
    Forwarded(Forwarded),
    /// The waker was used, here or elsewhere: look at the queues.
    Woken,
}
