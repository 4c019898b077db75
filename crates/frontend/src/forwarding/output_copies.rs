//! Copies of what the leader's server writes to forwarding nodes, for their receipts. Any thread may write.

use crate::gate::Socket;
use rustc_hash::FxHashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard};

/// The replies to one batch are copied up to this size.
pub(super) const MAX_BYTES: usize = 4 << 20;

/// The number of bytes that were copied since a batch began. Each forwarded write asks for it, so it needs no lock.
#[derive(Clone, Default)]
pub(super) struct Length(Arc<AtomicUsize>);

impl Length {
    #[inline]
    pub(super) fn get(&self) -> usize {
        self.0.load(SeqCst)
    }
}

struct Copy {
    number: u64,
    bytes: Vec<u8>,
    length: Length,
    /// The connection is lost, so its remaining output goes only into the copy.
    is_diverted: bool,
}

#[derive(Default)]
struct Table {
    copies: FxHashMap<Socket, Copy>,
    last: u64,
}

#[derive(Default)]
pub struct OutputCopies {
    /// Lets a write skip the lock while nothing is being copied.
    has_any: AtomicBool,
    table: Mutex<Table>,
}

impl OutputCopies {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().expect("no holder of this lock can panic")
    }

    pub(super) fn begin(&self, socket: Socket) -> Length {
        let (mut table, length) = (self.lock(), Length::default());
        table.last += 1;
        let copy = Copy { number: table.last, bytes: Vec::new(), length: length.clone(), is_diverted: false };
        table.copies.insert(socket, copy);
        self.has_any.store(true, SeqCst);
        length
    }

    pub(super) fn end(&self, socket: Socket) {
        let mut table = self.lock();
        table.copies.remove(&socket);
        self.has_any.store(!table.copies.is_empty(), SeqCst);
    }

    pub(super) fn divert(&self, socket: Socket) {
        self.lock().copies.entry(socket).and_modify(|copy| copy.is_diverted = true);
    }

    /// Whether a write must be reported to [`OutputCopies::add`] as complete, without being offered to the gate or the socket.
    pub fn is_diverted(&self, socket: Socket) -> bool {
        self.lock().copies.get(&socket).is_some_and(|copy| copy.is_diverted)
    }

    /// The number of the socket's current copy. Call this before a write: the next batch may have begun by the time a
    /// thread reports the write, and the number keeps the bytes out of that batch's copy.
    #[inline]
    pub fn of(&self, socket: Socket) -> Option<u64> {
        self.has_any.load(SeqCst).then(|| self.lock().copies.get(&socket).map(|copy| copy.number))?
    }

    /// The server has written the first `count` bytes of `pieces`.
    pub fn add<'b>(
        &self,
        socket: Socket,
        number: u64,
        pieces: impl Iterator<Item = &'b [u8]>,
        mut count: usize,
    ) {
        if let Some(copy) = self.lock().copies.get_mut(&socket).filter(|copy| copy.number == number) {
            for piece in pieces {
                let length = piece.len().min(count).min(MAX_BYTES - copy.length.get());
                copy.bytes.extend_from_slice(&piece[..length]);
                copy.length.0.fetch_add(length, SeqCst);
                count -= length;
            }
        }
    }

    /// Moves the new bytes to the end of `output`. Returns whether there were any.
    pub(super) fn take(&self, socket: Socket, output: &mut Vec<u8>) -> bool {
        let bytes =
            self.lock().copies.get_mut(&socket).map_or(Vec::new(), |copy| std::mem::take(&mut copy.bytes));
        let has_any = !bytes.is_empty();
        match output.is_empty() {
            true => *output = bytes,
            false => output.extend_from_slice(&bytes),
        }
        has_any
    }
}
