//! Read-only shared mappings of whole files.
//!
//! Recovery reads a log through mappings, which saves a copy and lets the page cache read ahead. Touching an unreadable
//! page would end the process with SIGBUS. So the pages are requested first with `MADV_POPULATE_READ`, which returns an
//! error instead.
//!
//! A signal remains possible in the microseconds between the request and the access: if another program shortens the
//! segment then, or a page is evicted and cannot be read again.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::ops::Range;

use memmap2::{Advice, Mmap};

/// A shared mapping of a file. Later writes to the file show in it.
pub struct Mapping(Mmap);

impl Mapping {
    pub fn of(file: &File) -> io::Result<Mapping> {
        // SAFETY: a mapping is sound as long as the file does not shrink below it and its bytes do not change while
        // somebody relies on them. Only a log that is locked is mapped, while it is opened: nothing writes to it and
        // this program never shortens a segment. What somebody else may do meanwhile is said at the top of this file.
        let map = unsafe { Mmap::map(file)? };
        Ok(Mapping(map))
    }

    /// Brings a range into memory. Fails if the disk cannot read it, the file was cut short, or the kernel is older
    /// than Linux 5.14.
    pub fn populate(&self, range: Range<u64>) -> io::Result<()> {
        let length = (range.end - range.start) as usize;
        self.0.advise_range(Advice::PopulateRead, range.start as usize, length)
    }

    /// Bytes of a range that was populated. Panics if it is not within the file.
    pub fn bytes(&self, range: Range<u64>) -> &[u8] {
        &self.0[range.start as usize..range.end as usize]
    }
}
