//! The payload length of each entry of the log.
//!
//! A log may have a billion entries, so all but the recent lengths are packed in chunks, usually into one byte each. No
//! sum takes longer for a longer log.

use alloc::boxed::Box;
use alloc::collections::VecDeque;

/// The most entries in a chunk.
const CHUNK: usize = 2048;
/// A chunk with more payload keeps its lengths in any case. A message thus exceeds its limit by at most twice as much.
const AVERAGED_BYTES: u64 = 8 << 20;

/// How the core remembers the lengths of entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packing {
    /// At least so many of the newest lengths are not packed. It must not be 0.
    pub recent_entries: usize,
    /// Of older short entries only the average length is kept, which takes almost no memory. That is then the length in
    /// messages and in all sums, and still limits what is sent at once.
    pub averages: bool,
}

impl Default for Packing {
    fn default() -> Packing {
        Packing { recent_entries: 1 << 16, averages: false }
    }
}

#[derive(Debug)]
struct Chunk {
    /// The sum of all earlier chunks, dropped ones included.
    before: u64,
    least: u32,
    width: u8,
    /// Each length's excess over `least`, in `width` bytes.
    excess: Box<[u8]>,
}

impl Chunk {
    fn get(&self, at: usize) -> u32 {
        let width = usize::from(self.width);
        let bytes = self.excess[at * width..][..width].iter().rev();
        self.least + bytes.fold(0, |excess, byte| excess << 8 | u32::from(*byte))
    }

    fn sum(&self, count: usize) -> u64 {
        (0..count).map(|at| u64::from(self.get(at))).sum()
    }
}

/// Lengths by position, from 0: first those of `chunks`, then `recent`.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    packing: Packing,
    chunks: VecDeque<Chunk>,
    /// So many lengths of the first chunk were dropped. Invariant: less than a chunk, and 0 if there is none.
    skipped: usize,
    /// The sum of all chunks, dropped ones included.
    packed_bytes: u64,
    recent: VecDeque<u32>,
    recent_bytes: u64,
}

impl Sizes {
    pub fn new(packing: Packing) -> Sizes {
        Sizes { packing, ..Sizes::default() }
    }

    pub fn packing(&self) -> Packing {
        self.packing
    }

    fn chunk_len(&self) -> usize {
        CHUNK.min(self.packing.recent_entries)
    }

    fn packed_len(&self) -> usize {
        self.chunks.len() * self.chunk_len() - self.skipped
    }

    pub fn len(&self) -> usize {
        self.packed_len() + self.recent.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The chunk of a packed length, and its place in that.
    fn find(&self, position: usize) -> (&Chunk, usize) {
        let at = position + self.skipped;
        (&self.chunks[at / self.chunk_len()], at % self.chunk_len())
    }

    pub fn get(&self, position: usize) -> u32 {
        if let Some(at) = position.checked_sub(self.packed_len()) {
            return self.recent[at];
        }
        let (chunk, at) = self.find(position);
        chunk.get(at)
    }

    /// The sum of the lengths from `position` on.
    pub fn sum_from(&self, position: usize) -> u64 {
        let Some(at) = position.checked_sub(self.packed_len()) else {
            let (chunk, at) = self.find(position);
            return self.packed_bytes - chunk.before - chunk.sum(at) + self.recent_bytes;
        };
        let sum = |range| self.recent.range(range).map(|size: &u32| u64::from(*size)).sum::<u64>();
        // Sum from the nearer end. Repeated questions concern a peer that is nearly up to date.
        match at > self.recent.len() / 2 {
            true => sum(at.min(self.recent.len())..self.recent.len()),
            false => self.recent_bytes - sum(0..at),
        }
    }

    pub fn push(&mut self, bytes: u32) {
        self.recent.push_back(bytes);
        self.recent_bytes += u64::from(bytes);
        if self.recent.len() >= self.packing.recent_entries + self.chunk_len() {
            self.pack();
        }
    }

    /// Makes a chunk of the oldest recent lengths.
    fn pack(&mut self) {
        let count = self.chunk_len();
        let sizes = || self.recent.range(..count).copied();
        let bytes: u64 = sizes().map(u64::from).sum();
        let before = self.packed_bytes;
        let chunk = if self.packing.averages && bytes <= AVERAGED_BYTES {
            Chunk { before, least: bytes.div_ceil(count as u64) as u32, width: 0, excess: Box::default() }
        } else {
            let (least, most) =
                sizes().fold((u32::MAX, 0), |(least, most), it| (it.min(least), it.max(most)));
            let width = 4 - (most - least).leading_zeros() as usize / 8;
            let excess = sizes().flat_map(|size| (size - least).to_le_bytes().into_iter().take(width));
            Chunk { before, least, width: width as u8, excess: excess.collect() }
        };
        self.packed_bytes += chunk.sum(count);
        self.chunks.push_back(chunk);
        self.recent.drain(..count);
        self.recent_bytes -= bytes;
    }

    /// Keeps the first `length`.
    pub fn truncate(&mut self, length: usize) {
        while self.packed_len() > length {
            let chunk = self.chunks.pop_back().expect("it holds a packed length");
            let first = if self.chunks.is_empty() { core::mem::take(&mut self.skipped) } else { 0 };
            self.recent = (first..self.chunk_len()).map(|at| chunk.get(at)).collect();
            self.recent_bytes = self.recent.iter().map(|size| u64::from(*size)).sum();
            self.packed_bytes = chunk.before;
        }
        self.recent_bytes -= self.sum_from(length);
        self.recent.truncate(length - self.packed_len());
    }

    /// Drops the first `count`.
    pub fn drop_front(&mut self, count: usize) {
        if let Some(of_recent) = count.checked_sub(self.packed_len()) {
            self.recent_bytes = self.sum_from(count);
            self.recent.drain(..of_recent);
            (self.chunks, self.skipped) = (VecDeque::new(), 0);
        } else {
            let (at, chunk_len) = (count + self.skipped, self.chunk_len());
            self.chunks.drain(..at / chunk_len);
            self.skipped = at % chunk_len;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    #[test]
    fn packed_lengths_and_their_sums_are_exact() {
        let mut random = Random::new(1, 1);
        let (mut sizes, mut model) = (Sizes::new(Packing { recent_entries: 4, averages: false }), Vec::new());
        for _ in 0..1000 {
            let count = random.below(12) as usize;
            match random.below(4) {
                0 => {
                    model.truncate(model.len().saturating_sub(count));
                    sizes.truncate(model.len());
                }
                1 => sizes.drop_front(model.drain(..count.min(model.len())).count()),
                _ => {
                    let bound = 1 << random.below(31);
                    for size in (0..count).map(|_| 7 + random.below(bound) as u32) {
                        sizes.push(size);
                        model.push(size);
                    }
                }
            }
            assert_eq!((0..sizes.len()).map(|at| sizes.get(at)).collect::<Vec<_>>(), model);
            let from = random.below(model.len() as u64 + 2) as usize;
            assert_eq!(sizes.sum_from(from), model.iter().skip(from).map(|size| u64::from(*size)).sum());
        }
        assert!(!sizes.chunks.is_empty());
    }

    #[test]
    fn a_short_entry_takes_a_byte_or_nothing_and_a_long_one_is_never_averaged() {
        for (averages, widths) in [(false, [1, 4]), (true, [0, 4])] {
            let mut sizes = Sizes::new(Packing { recent_entries: CHUNK, averages });
            for at in 0..3 * CHUNK {
                sizes.push(if at == CHUNK { 100 << 20 } else { 50 + 20 * (at as u32 % 2) });
            }
            assert_eq!(sizes.chunks.iter().map(|chunk| chunk.width).collect::<Vec<_>>(), widths);
            assert_eq!((sizes.get(0), sizes.get(CHUNK)), (if averages { 60 } else { 50 }, 100 << 20));
            assert_eq!(sizes.sum_from(0) - sizes.sum_from(CHUNK), 60 * CHUNK as u64);
        }
    }
}
