//! Memory for direct writes that lies in one huge page, if the kernel grants that.
//!
//! A direct write hands the disk each contiguous piece of its memory. A megabyte in ordinary pages is 256 pieces, and a
//! virtual disk can take twice as long for these as for one. Without a huge page, the memory works all the same.

use std::ops::{Deref, DerefMut};

use memmap2::{Advice, MmapMut};

/// The size of a huge page on x86-64, and on arm64 with pages of 4 KiB.
pub const HUGE_PAGE_BYTES: usize = 2 << 20;

/// [`HUGE_PAGE_BYTES`] of zeros, which are aligned to that size.
pub struct HugePage {
    mapping: MmapMut,
    start: usize,
}

impl HugePage {
    pub fn new() -> HugePage {
        // The kernel provides no memory for the part that only serves the alignment.
        let mapping =
            MmapMut::map_anon(2 * HUGE_PAGE_BYTES).expect("the process has address space for a buffer");
        let start = mapping.as_ptr().align_offset(HUGE_PAGE_BYTES);
        assert!(start < HUGE_PAGE_BYTES, "bytes can be aligned");
        // Only speed depends on this advice.
        let _ = mapping.advise_range(Advice::HugePage, start, HUGE_PAGE_BYTES);
        HugePage { mapping, start }
    }

    /// Leaves the memory out of forked children, which must neither use nor drop this value. Otherwise the first write
    /// after a fork for a snapshot would split the page.
    pub fn hide_from_children(self) -> HugePage {
        let _ = self.mapping.advise(Advice::DontFork);
        self
    }
}

impl Deref for HugePage {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.mapping[self.start..self.start + HUGE_PAGE_BYTES]
    }
}

impl DerefMut for HugePage {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.mapping[self.start..self.start + HUGE_PAGE_BYTES]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl HugePage {
        /// Whether `/proc/self/smaps` lists `flag` among the `VmFlags` of this page.
        pub fn has_kernel_flag(&self, flag: &str) -> bool {
            let maps = std::fs::read_to_string("/proc/self/smaps").unwrap();
            let has_page = |line: &&str| {
                let range = line.split(' ').next().and_then(|range| range.split_once('-'));
                let number = |digits| usize::from_str_radix(digits, 16).unwrap();
                range.is_some_and(|(from, to)| (number(from)..number(to)).contains(&self.as_ptr().addr()))
            };
            let mut lines = maps.lines().skip_while(|line| !has_page(line));
            lines.find_map(|line| line.strip_prefix("VmFlags:")).unwrap().split(' ').any(|it| it == flag)
        }
    }

    #[test]
    fn the_page_is_aligned_and_the_kernel_has_the_advice() {
        let page = HugePage::new().hide_from_children();
        assert_eq!((page.as_ptr().addr() % HUGE_PAGE_BYTES, page.len()), (0, HUGE_PAGE_BYTES));
        assert!(page.iter().all(|byte| *byte == 0));
        let has_huge_pages = std::path::Path::new("/sys/kernel/mm/transparent_hugepage").exists();
        assert!(page.has_kernel_flag("dc"));
        assert!(page.has_kernel_flag("hg") || !has_huge_pages);
    }
}
