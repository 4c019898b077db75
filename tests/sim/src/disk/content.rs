//! The bytes of one file: as the process reads them, and as a loss of power would leave them.

use super::SECTOR_BYTES;
use super::unreadable::{BLOCK_BYTES, Unreadable};
use crate::coverage;
use crate::random::Random;
use std::io;
use std::ops::Range;

#[derive(Clone, Default)]
pub struct Content {
    /// What the process reads.
    pub live: Vec<u8>,
    pub durable: Vec<u8>,
    /// Writes that were given to the disk and not synced.
    pending: Vec<(u64, Vec<u8>)>,
    pending_length: u64,
    /// Power went before all was synced, and nothing was synced since.
    pub is_incomplete: bool,
    /// What was written since a sync failed, and before it: the kernel shows all of it, also what the disk does not have.
    shown: Option<Vec<(u64, Vec<u8>)>>,
    unreadable: Unreadable,
}

fn range(offset: u64, bytes: &[u8]) -> Range<u64> {
    offset..offset + bytes.len() as u64
}

pub(super) fn write_into(bytes: &mut Vec<u8>, offset: u64, written: &[u8]) {
    let end = offset as usize + written.len();
    bytes.resize(bytes.len().max(end), 0);
    bytes[offset as usize..end].copy_from_slice(written);
}

pub(super) fn extend(bytes: &mut Vec<u8>, length: u64) {
    bytes.resize(bytes.len().max(length as usize), 0);
}

impl Content {
    /// What the kernel is to write for that: whole pages, where the disk cannot read the rest of one.
    pub fn write_live(&mut self, offset: u64, bytes: &[u8]) -> io::Result<(u64, Vec<u8>)> {
        let written = self.unreadable.write(range(offset, bytes))?;
        write_into(&mut self.live, offset, bytes);
        let end = self.live.len().min(written.end as usize);
        Ok((written.start, self.live[written.start as usize..end].to_vec()))
    }

    /// Whether the disk can read these bytes, or need not.
    pub fn is_readable(&self, bytes: Range<u64>, uncached: bool) -> io::Result<()> {
        self.unreadable.read(bytes, uncached)
    }

    /// The disk has written these bytes.
    pub fn store(&mut self, offset: u64, bytes: &[u8]) {
        self.unreadable.stored(range(offset, bytes));
        write_into(&mut self.durable, offset, bytes);
    }

    pub fn extend_live(&mut self, length: u64) {
        extend(&mut self.live, length);
    }

    pub fn write_pending(&mut self, offset: u64, bytes: Vec<u8>) {
        self.show(offset, &bytes);
        self.pending.push((offset, bytes));
    }

    fn show(&mut self, offset: u64, bytes: &[u8]) {
        if let Some(shown) = &mut self.shown {
            shown.push((offset, bytes.to_vec()));
        }
    }

    /// About half of what was to be synced is there, and the kernel takes all of it for written.
    pub fn fail_sync(&mut self, random: &mut Random) {
        let pending = self.pending.clone();
        self.shown.get_or_insert_default().extend(pending);
        self.lose(2, random);
    }

    /// Whether a process may read what the disk does not have.
    pub fn shows_more(&self) -> bool {
        self.shown.iter().flatten().any(|(_, bytes)| !bytes.is_empty())
    }

    /// From `offset` on the kernel reads the file again.
    pub fn forget_cached(&mut self, offset: u64, stored: &[u8]) {
        for (at, bytes) in self.shown.iter_mut().flatten() {
            bytes.truncate(offset.saturating_sub(*at) as usize);
        }
        let kept = stored.len().min(offset as usize);
        self.live.truncate(kept);
        self.live.extend_from_slice(&stored[kept..]);
        self.forget_unreadable(offset);
    }

    /// The kernel first writes what it holds of this place.
    pub fn write_durable(&mut self, offset: u64, bytes: &[u8]) {
        let end = offset + bytes.len() as u64;
        let overlaps = |write: &(u64, Vec<u8>)| write.0 < end && offset < write.0 + write.1.len() as u64;
        let (flushed, kept): (Vec<_>, Vec<_>) = self.pending.drain(..).partition(overlaps);
        self.pending = kept;
        flushed.iter().for_each(|(offset, bytes)| self.store(*offset, bytes));
        self.store(offset, bytes);
        self.show(offset, bytes);
    }

    /// The bytes land on another sector of the same file.
    pub fn write_elsewhere(&mut self, offset: u64, bytes: Vec<u8>, random: &mut Random) {
        let length = self.durable.len() as u64;
        if length >= bytes.len() as u64 + SECTOR_BYTES {
            coverage::mark("write landed elsewhere");
            let sectors = (length - bytes.len() as u64) / SECTOR_BYTES + 1;
            self.pending
                .push(((offset + random.below(sectors) * SECTOR_BYTES) % (sectors * SECTOR_BYTES), bytes));
        }
    }

    pub fn extend_pending(&mut self, length: u64) {
        self.pending_length = self.pending_length.max(length);
    }

    pub fn sync(&mut self) {
        self.is_incomplete = false;
        extend(&mut self.durable, self.pending_length);
        for (offset, bytes) in std::mem::take(&mut self.pending) {
            self.store(offset, &bytes);
        }
    }

    /// The process starts anew and finds all that it gave to the kernel.
    pub fn reread(&mut self) {
        self.live = self.written();
        for (offset, bytes) in self.shown.iter().flatten() {
            write_into(&mut self.live, *offset, bytes);
        }
        self.forget_unreadable(0);
    }

    fn forget_unreadable(&mut self, offset: u64) {
        let held = || self.pending.iter().chain(self.shown.iter().flatten());
        self.unreadable.forget_cached(offset, |page| {
            held().any(|(offset, bytes)| *offset < page.end && page.start < range(*offset, bytes).end)
        });
    }

    /// Whether every write to this file has reached the simulated disk.
    pub fn is_synced(&self) -> bool {
        self.pending.is_empty() && self.pending_length <= self.durable.len() as u64
    }

    /// What the disk holds once the kernel has written all that it was given.
    pub fn written(&self) -> Vec<u8> {
        let mut bytes = self.durable.clone();
        extend(&mut bytes, self.pending_length);
        for (offset, written) in &self.pending {
            write_into(&mut bytes, *offset, written);
        }
        bytes
    }

    /// Of what was not synced, about `kept_of_four` of four sectors are there.
    pub fn lose_power(&mut self, kept_of_four: u64, random: &mut Random) {
        self.is_incomplete |= !self.pending.is_empty();
        self.lose(kept_of_four, random);
        self.shown = None;
        self.reread();
    }

    fn lose(&mut self, kept_of_four: u64, random: &mut Random) {
        if random.below(4) < kept_of_four {
            extend(&mut self.durable, self.pending_length);
        }
        for (offset, bytes) in std::mem::take(&mut self.pending) {
            let mut start = 0;
            while start < bytes.len() {
                let at = offset + start as u64;
                let end = (start + (SECTOR_BYTES - at % SECTOR_BYTES) as usize).min(bytes.len());
                if random.below(4) < kept_of_four {
                    self.store(at, &bytes[start..end]);
                }
                start = end;
            }
        }
        self.pending_length = 0;
    }

    /// Another file has taken the place of this one.
    pub fn replace(&mut self, bytes: Vec<u8>) {
        *self = Content { live: bytes.clone(), durable: bytes, ..Content::default() };
    }

    /// The stored bytes change under everybody's feet; `cached`: whoever reads through the page cache sees it only
    /// after a restart.
    pub fn damage(&mut self, cached: bool, change: impl Fn(&mut [u8])) {
        change(&mut self.durable);
        if !cached {
            change(&mut self.live);
        }
    }

    /// The disk cannot read the block of this byte any more. Returns where it is.
    pub fn lose_block(&mut self, offset: u64, cached: bool) -> Range<u64> {
        let start = offset - offset % BLOCK_BYTES;
        let end = (start + BLOCK_BYTES).min(self.durable.len() as u64);
        self.damage(cached, |bytes| bytes[start as usize..end as usize].fill(0));
        self.unreadable.add(start / BLOCK_BYTES, cached);
        start..end
    }
}
