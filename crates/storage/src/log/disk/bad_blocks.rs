//! Reading and writing around bad blocks, which the disk can no longer read.
//!
//! A bad block is read as zeros, so the checksums report it as damage. A disk remaps the block when it is rewritten. It
//! must be rewritten whole, because the kernel would have to read it to change a part.
//!
//! That holds for META and index files too. If the log ends in a bad block, a start rewrites it, and the entries that
//! are lost in it count as corrupt. From then on the index file alone says that they were there.

use std::io;

use super::{BLOCK_BYTES, DiskFile};

const BLOCK: u64 = BLOCK_BYTES as u64;

/// Whether the error means that the disk has lost the data. Reads through the page cache give EIO; direct reads also
/// give ENODATA (the medium) and EILSEQ (its checksum).
pub fn is_unreadable(error: &io::Error) -> bool {
    let lost = [nix::libc::EIO, nix::libc::ENODATA, nix::libc::EILSEQ];
    error.raw_os_error().is_some_and(|errno| lost.contains(&errno))
}

/// Reads `bytes` at `offset`, a multiple of the block size, and fills bad blocks with zeros. Once a read has failed,
/// `note` is called for each block with whether it was readable. Other I/O errors are returned.
pub fn read_past(
    file: &dyn DiskFile,
    bytes: &mut [u8],
    offset: u64,
    mut note: impl FnMut(u64, bool),
) -> io::Result<()> {
    match file.read_at(bytes, offset) {
        Err(error) if is_unreadable(&error) => {}
        result => return result,
    }
    for (block, bytes) in (offset..).step_by(BLOCK_BYTES).zip(bytes.chunks_mut(BLOCK_BYTES)) {
        let read = file.read_at(bytes, block);
        match read {
            Err(error) if is_unreadable(&error) => {
                bytes.fill(0);
                note(block, false);
            }
            result => {
                result?;
                note(block, true);
            }
        }
    }
    Ok(())
}

/// Writes `bytes` at `offset`. If a bad block is written only in part, the rest of it becomes zeros.
pub fn write_past(file: &dyn DiskFile, bytes: &[u8], offset: u64) -> io::Result<()> {
    match file.write_at(bytes, offset) {
        Err(error) if is_unreadable(&error) => {}
        result => return result,
    }
    let start = offset - offset % BLOCK;
    let written_end = offset + bytes.len() as u64;
    // If the file was cut short before `written_end`, the read reports that.
    let end = written_end.next_multiple_of(BLOCK).min(file.length()?).max(written_end);
    let mut blocks = vec![0; (end - start) as usize];
    read_past(file, &mut blocks, start, |_, _| ())?;
    blocks[(offset - start) as usize..][..bytes.len()].copy_from_slice(bytes);
    file.write_at(&blocks, start)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::disk::{Disk, Mode, SystemDisk};

    /// A file that accepts only writes of whole blocks.
    struct Unreadable(crate::log::disk::FileHandle);

    impl DiskFile for Unreadable {
        fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
            match offset.is_multiple_of(BLOCK) && bytes.len().is_multiple_of(BLOCK_BYTES) {
                true => self.0.write_at(bytes, offset),
                false => Err(io::Error::from_raw_os_error(nix::libc::EIO)),
            }
        }
        fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
            self.0.read_at(bytes, offset)
        }
        fn allocate(&self, length: u64) -> io::Result<()> {
            self.0.allocate(length)
        }
        fn sync_data(&self) -> io::Result<()> {
            self.0.sync_data()
        }
        fn sync_all(&self) -> io::Result<()> {
            self.0.sync_all()
        }
        fn length(&self) -> io::Result<u64> {
            self.0.length()
        }
    }

    #[test]
    fn a_part_is_written_with_its_blocks_and_not_behind_the_end_of_a_file_that_was_cut() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("file");
        std::fs::write(&path, vec![1; 2 * BLOCK_BYTES]).expect("written");
        let file = Unreadable(SystemDisk.open(&path, Mode::Write).expect("open"));
        write_past(&file, &[2; 8], BLOCK - 4).expect("both blocks");
        let found = std::fs::read(&path).expect("read");
        assert_eq!((found[BLOCK_BYTES - 5..BLOCK_BYTES + 5]).to_vec(), [1, 2, 2, 2, 2, 2, 2, 2, 2, 1]);
        let error = write_past(&file, &[2; 8], 2 * BLOCK - 4).expect_err("the file ends inside");
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}
