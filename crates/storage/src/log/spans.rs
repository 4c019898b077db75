//! The sparse index of a long log. It notes only where each *span* of adjacent entries begins, which takes about 100 bytes
//! for a megabyte of log. `locate.rs` finds an entry within its span.
//!
//! A running node thus knows the places of its newest 65,536 entries, and of one older entry in each 512 KiB. Damage
//! that cannot be identified also hides the later entries of its span.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::entry::Kind;
use super::format::record::record_bytes;
use super::locations::Location;

/// The most bytes of a span with several entries. All of them are read to find one.
const SPAN_BYTES: u64 = 512 << 10;

/// Records that follow each other without a gap, and hold consecutive entries of one term. Only entries of the normal kind
/// share a span. Its first entries may have been purged since, and its last ones truncated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub first_index: u64,
    pub term: u64,
    pub kind: Kind,
    pub segment: u32,
    pub offset: u32,
    /// The offset behind the last record.
    pub end: u32,
    pub count: u32,
    payload_bytes: u32,
}

impl Span {
    /// The location of one of its records.
    pub fn location(&self, offset: u32, length: u32) -> Location {
        Location { term: self.term, offset, length, segment: self.segment, kind: self.kind }
    }

    /// The average length of its payloads, rounded up.
    pub fn average_length(&self) -> u32 {
        self.payload_bytes.div_ceil(self.count)
    }

    fn is_continued_by(&self, next: &Span) -> bool {
        (self.kind, next.kind) == (Kind::Normal, Kind::Normal)
            && (self.term, self.segment, self.end) == (next.term, next.segment, next.offset)
            && self.first_index + u64::from(self.count) == next.first_index
            && u64::from(next.end - self.offset) <= SPAN_BYTES
    }
}

/// Invariant: first indexes rise, and each entry belongs to the last span that begins at or before it.
#[derive(Default)]
pub struct Spans {
    spans: VecDeque<Span>,
    /// The position of the span that was last asked for. Readers are sequential.
    hint: AtomicUsize,
}

impl Spans {
    /// Appends the written entry `index`.
    pub fn push(&mut self, index: u64, location: Location) {
        let Location { term, offset, length, segment, kind } = location;
        let end = offset + record_bytes(length) as u32;
        let next =
            Span { first_index: index, term, kind, segment, offset, end, count: 1, payload_bytes: length };
        match self.spans.back_mut().filter(|last| last.is_continued_by(&next)) {
            Some(last) => {
                (last.end, last.count, last.payload_bytes) =
                    (end, last.count + 1, last.payload_bytes + length)
            }
            None => self.spans.push_back(next),
        }
    }

    fn position(&self, index: u64) -> usize {
        let has_begun = |at: usize| self.spans.get(at).is_some_and(|span| span.first_index <= index);
        let hint = self.hint.load(Relaxed);
        if has_begun(hint) && !has_begun(hint + 1) {
            return hint;
        }
        let position = self.spans.partition_point(|span| span.first_index <= index) - 1;
        self.hint.store(position, Relaxed);
        position
    }

    /// The span of an entry that was pushed, and neither purged nor truncated.
    pub fn of(&self, index: u64) -> &Span {
        &self.spans[self.position(index)]
    }

    /// Corrects the length of such an entry, if it is alone in its span. The others are read from their records.
    pub fn set_length(&mut self, index: u64, length: u32) {
        let position = self.position(index);
        if self.spans[position].count == 1 {
            self.spans[position].payload_bytes = length;
        }
    }

    /// Drops the spans that begin at or after entry `from`.
    pub fn truncate(&mut self, from: u64) {
        self.spans.truncate(self.spans.partition_point(|span| span.first_index < from));
    }

    /// Drops the spans that end before entry `first`.
    pub fn purge(&mut self, first: u64) {
        self.spans.drain(..self.spans.partition_point(|span| span.first_index <= first).saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_of_short_entries_takes_a_few_kilobytes() {
        let mut spans = Spans::default();
        let count = (64 << 20) / 96;
        for at in 0..count {
            let location =
                Location { term: 1, offset: 4096 + 96 * at, length: 60, segment: 1, kind: Kind::Normal };
            spans.push(u64::from(at) + 1, location);
        }
        assert!(spans.spans.len() * size_of::<Span>() < 6000, "{} spans", spans.spans.len());
        assert_eq!((spans.of(1).average_length(), spans.of(count.into()).end), (60, 4096 + 96 * count));
    }
}
