//! The least cost of a durable write on the disk of `TMPDIR`: one 4 KiB `pwrite` and one `fdatasync`, repeated.

use std::io;
use std::os::unix::fs::FileExt;
use std::time::Instant;

use crate::quantile;

const BLOCK_BYTES: usize = 4096;
const SYNCS: usize = 2_000;

fn times_us() -> io::Result<Vec<f64>> {
    let file = tempfile::tempfile()?;
    // The file exists in full beforehand: a growing file would sync its metadata each time as well.
    file.write_all_at(&vec![0; BLOCK_BYTES * SYNCS], 0)?;
    file.sync_all()?;
    let write = |block: usize| {
        let before = Instant::now();
        file.write_all_at(&[0x5a; BLOCK_BYTES], (block * BLOCK_BYTES) as u64)?;
        file.sync_data()?;
        Ok(before.elapsed().as_secs_f64() * 1e6)
    };
    (0..SYNCS).map(write).collect()
}

pub fn measure() {
    println!("{}", text());
}

pub fn text() -> String {
    let times_us = times_us().expect("a temporary file can be written");
    let [p50, p99] = [0.5, 0.99].map(|share| quantile(times_us.iter().copied(), share));
    format!("`fdatasync` of 4 KiB: p50 {p50:.0} us, p99 {p99:.0} us")
}
