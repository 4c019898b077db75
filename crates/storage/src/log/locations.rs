//! A queue of locations, one per entry, that grows and shrinks in chunks: a million entries are never copied at once.
//!
//! Neighbours differ little, so a chunk is packed once it is written. A location then takes 3 to 8 bytes instead of 24.

use std::collections::VecDeque;

use super::entry::Kind;

/// Where an entry is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    pub term: u64,
    /// The offset in the segment; 0 until the entry is written.
    pub offset: u32,
    pub length: u32,
    pub segment: u32,
    pub kind: Kind,
}

const _: () = assert!(size_of::<Location>() == 24);
/// Locations in a chunk.
const CHUNK: usize = 4096;

/// One field of a chunk's locations. Each value is stored as its excess over the least one, in `width` bytes.
struct Column {
    least: u64,
    width: usize,
    /// Ends with 8 spare bytes, so that each value is read and written as one word.
    bytes: Box<[u8]>,
}

impl Column {
    fn of(locations: &[Location], field: impl Fn(&Location) -> u64) -> Column {
        let values = || locations.iter().map(&field);
        let (least, most) = values().fold((u64::MAX, 0), |(least, most), it| (it.min(least), it.max(most)));
        let width = 8 - (most - least).leading_zeros() as usize / 8;
        let mut bytes = vec![0; locations.len() * width + 8].into_boxed_slice();
        if width > 0 {
            for (at, value) in values().enumerate() {
                bytes[at * width..][..8].copy_from_slice(&(value - least).to_le_bytes());
            }
        }
        Column { least, width, bytes }
    }

    fn get(&self, at: usize) -> u64 {
        let word = *self.bytes[at * self.width..].first_chunk().expect("there are spare bytes");
        let mask = ((1u128 << (8 * self.width)) - 1) as u64;
        self.least + (u64::from_le_bytes(word) & mask)
    }
}

enum Chunk {
    Plain(Vec<Location>),
    /// `CHUNK` locations, with a column for each field in their order.
    Packed(Box<[Column; 5]>),
}

impl Chunk {
    fn get(&self, at: usize) -> Option<Location> {
        let [term, offset, length, segment, kind] = match self {
            Chunk::Plain(locations) => return locations.get(at).copied(),
            Chunk::Packed(columns) => columns.each_ref().map(|column| column.get(at)),
        };
        let kind = [Kind::Normal, Kind::NoOp, Kind::Membership][kind as usize - 1];
        Some(Location { term, offset: offset as u32, length: length as u32, segment: segment as u32, kind })
    }

    fn pack_if_written(&mut self) {
        let Chunk::Plain(locations) = self else { return };
        if locations[CHUNK - 1].offset > 0 {
            *self = Chunk::Packed(Box::new([
                Column::of(locations, |it| it.term),
                Column::of(locations, |it| it.offset.into()),
                Column::of(locations, |it| it.length.into()),
                Column::of(locations, |it| it.segment.into()),
                Column::of(locations, |it| it.kind as u64),
            ]));
        }
    }

    fn unpack(&mut self) -> &mut Vec<Location> {
        if let Chunk::Packed(_) = self {
            *self = Chunk::Plain((0..CHUNK).filter_map(|at| self.get(at)).collect());
        }
        let Chunk::Plain(locations) = self else { unreachable!("just seen to") };
        locations
    }
}

/// Locations by position, from 0.
///
/// Invariant: every chunk but the last holds `CHUNK` locations; the first `skipped` of the first one count no more.
#[derive(Default)]
pub struct Locations {
    chunks: VecDeque<Chunk>,
    skipped: usize,
    length: usize,
}

impl Locations {
    pub fn len(&self) -> usize {
        self.length
    }

    pub fn get(&self, position: usize) -> Option<Location> {
        let at = position.checked_add(self.skipped)?;
        self.chunks.get(at / CHUNK)?.get(at % CHUNK)
    }

    pub fn get_mut(&mut self, position: usize) -> Option<&mut Location> {
        let at = position.checked_add(self.skipped)?;
        self.chunks.get_mut(at / CHUNK)?.unpack().get_mut(at % CHUNK)
    }

    pub fn push(&mut self, location: Location) {
        if (self.skipped + self.length).is_multiple_of(CHUNK) {
            let recent = self.chunks.iter_mut().rev().take_while(|chunk| matches!(chunk, Chunk::Plain(_)));
            recent.for_each(Chunk::pack_if_written);
            self.chunks.push_back(Chunk::Plain(Vec::with_capacity(CHUNK)));
        }
        self.chunks.back_mut().expect("just seen to").unpack().push(location);
        self.length += 1;
    }

    /// Keeps the first `length`.
    pub fn truncate(&mut self, length: usize) {
        assert!(length <= self.length);
        self.length = length;
        let end = self.skipped + length;
        self.chunks.truncate(end.div_ceil(CHUNK));
        if let Some(last) = self.chunks.back_mut() {
            last.unpack().truncate((end - 1) % CHUNK + 1);
        }
        if end == 0 {
            self.chunks.clear();
        }
    }

    /// Drops the first `count`.
    pub fn drop_front(&mut self, count: usize) {
        assert!(count <= self.length);
        self.length -= count;
        self.skipped += count;
        while self.skipped >= CHUNK {
            self.chunks.pop_front();
            self.skipped -= CHUNK;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Fields of up to `bits` bits, which follow from `number`.
    fn location(number: u64, bits: usize) -> Location {
        let term = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - bits);
        let kind = [Kind::Normal, Kind::NoOp, Kind::Membership][(term % 3) as usize];
        Location { term, offset: term as u32, length: !term as u32, segment: (term >> 32) as u32, kind }
    }

    #[test]
    fn short_entries_take_four_bytes_each_once_they_are_written() {
        let mut locations = Locations::default();
        for at in 0..20 * CHUNK {
            locations.push(Location { length: 30 + at as u32 % 100, ..location(0, 1) });
            if let Some(written) = at.checked_sub(CHUNK + 10) {
                assert!(matches!(locations.chunks[written / CHUNK], Chunk::Plain(_)), "packed too early");
                locations.get_mut(written).unwrap().offset = 4096 + 168 * written as u32;
            }
        }
        for chunk in locations.chunks.range(..17) {
            let Chunk::Packed(columns) = chunk else { panic!("a written chunk is not packed") };
            assert_eq!(columns.iter().map(|column| column.width).sum::<usize>(), 4);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn they_are_a_queue(actions in prop::collection::vec((0..3, 0usize..6000), 1..20)) {
            let (mut locations, mut model) = (Locations::default(), VecDeque::new());
            for (action, count) in actions {
                match action {
                    0 => (0..count as u64).for_each(|number| {
                        locations.push(location(number, 1 + count % 64));
                        model.push_back(location(number, 1 + count % 64));
                    }),
                    1 => {
                        let kept = model.len().saturating_sub(count);
                        locations.truncate(kept);
                        model.truncate(kept);
                    }
                    _ => {
                        let dropped = count.min(model.len());
                        locations.drop_front(dropped);
                        model.drain(..dropped);
                    }
                }
                prop_assert_eq!(locations.len(), model.len());
                prop_assert!(locations.get(model.len()).is_none() && locations.get(usize::MAX).is_none());
                for (position, location) in model.iter().enumerate().step_by(97) {
                    prop_assert_eq!(locations.get(position), Some(*location));
                }
                prop_assert_eq!(locations.get_mut(0).copied(), model.front().copied());
            }
        }
    }
}
