//! A write buffer for direct I/O. It is block-aligned and is written in whole blocks.

use super::huge_page::{HUGE_PAGE_BYTES, HugePage};
use crate::log::disk::BLOCK_BYTES;
use crate::log::limits::LOG_WRITE_BUFFER_BYTES;

const _: () =
    assert!(LOG_WRITE_BUFFER_BYTES.is_multiple_of(BLOCK_BYTES) && LOG_WRITE_BUFFER_BYTES <= HUGE_PAGE_BYTES);

/// The bytes of a segment from some block on that are to be written next.
pub struct Buffer {
    memory: HugePage,
    length: usize,
}

impl Buffer {
    /// Creates an empty buffer of `LOG_WRITE_BUFFER_BYTES`.
    pub fn new() -> Buffer {
        Buffer { memory: HugePage::new().hide_from_children(), length: 0 }
    }

    pub fn len(&self) -> usize {
        self.length
    }

    /// Bytes that can be appended before some are written.
    pub fn room(&self) -> usize {
        LOG_WRITE_BUFFER_BYTES - self.length
    }

    pub fn clear(&mut self) {
        self.length = 0;
    }

    /// Returns the next `length` bytes for the caller to overwrite. Panics if there is no room for them.
    pub fn append(&mut self, length: usize) -> &mut [u8] {
        assert!(length <= self.room(), "{length} bytes into a buffer with room for {}", self.room());
        let at = self.length;
        self.length += length;
        &mut self.memory[at..at + length]
    }

    /// Overwrites the buffered bytes from `at` on, up to the end of the buffered data.
    pub fn patch(&mut self, at: usize, bytes: &[u8]) {
        if at >= self.length {
            return;
        }
        let length = bytes.len().min(self.length - at);
        self.memory[at..at + length].copy_from_slice(&bytes[..length]);
    }

    /// The contents, padded with zeros to a whole block.
    pub fn padded(&mut self) -> &[u8] {
        let padded_end = self.length.next_multiple_of(BLOCK_BYTES);
        self.memory[self.length..padded_end].fill(0);
        &self.memory[..padded_end]
    }

    /// The blocks that are full.
    pub fn whole_blocks(&self) -> &[u8] {
        &self.memory[..self.length - self.length % BLOCK_BYTES]
    }

    /// Drops the full blocks after they were written, and returns their length. The last partial block stays.
    pub fn keep_partial_block(&mut self) -> usize {
        let kept = self.length % BLOCK_BYTES;
        let whole = self.length - kept;
        self.memory.copy_within(whole..self.length, 0);
        self.length = kept;
        whole
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_aligned_and_padded_and_the_rest_stays() {
        let mut buffer = Buffer::new();
        buffer.append(LOG_WRITE_BUFFER_BYTES).fill(7);
        assert_eq!((buffer.room(), buffer.keep_partial_block()), (0, LOG_WRITE_BUFFER_BYTES));
        buffer.append(BLOCK_BYTES).fill(1);
        buffer.append(3).copy_from_slice(&[2, 3, 4]);
        assert_eq!(buffer.whole_blocks(), [1; BLOCK_BYTES]);
        let padded = buffer.padded();
        assert_eq!(padded.as_ptr().align_offset(BLOCK_BYTES), 0);
        assert_eq!(
            (padded.len(), &padded[BLOCK_BYTES..BLOCK_BYTES + 4]),
            (2 * BLOCK_BYTES, &[2, 3, 4, 0][..])
        );
        assert!(padded[BLOCK_BYTES + 3..].iter().all(|byte| *byte == 0), "nothing of what was there before");
        assert_eq!(buffer.keep_partial_block(), BLOCK_BYTES);
        assert_eq!((buffer.len(), &buffer.padded()[..4]), (3, &[2, 3, 4, 0][..]));
        buffer.clear();
        assert!(buffer.padded().is_empty());
    }
}
