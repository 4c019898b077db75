//! The keys and values of the run, and the dump that brings them into the first node.
//!
//! A value is five times the same 200 random characters, so a dump has about a quarter of the dataset's bytes. Clients
//! overwrite only [`HOT_KEYS`] keys, which bounds the pages that a dump's child copies to about 250 MB.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use cluster::load::noise;

const PATTERN_BYTES: usize = 200;
const VALUE_BYTES: usize = 5 * PATTERN_BYTES;
/// What a key takes in the server's memory, and in a dump.
const MEMORY_BYTES: u64 = 1090;
const DUMP_BYTES: u64 = 245;
const HOT_KEYS: u64 = 20_000;
/// So many values differ. It is a prime, so a key that is written again gets another value.
const VALUES: u64 = 1009;

#[derive(Clone)]
pub struct Dataset {
    pub keys: u64,
    values: Vec<String>,
}

impl Dataset {
    pub fn of(memory_bytes: u64) -> Dataset {
        let values = (0..VALUES).map(|seed| noise(seed, PATTERN_BYTES).repeat(VALUE_BYTES / PATTERN_BYTES));
        Dataset { keys: memory_bytes / MEMORY_BYTES, values: values.collect() }
    }

    pub fn expected_dump_bytes(&self) -> u64 {
        self.keys * DUMP_BYTES
    }

    pub fn hot_keys(&self) -> u64 {
        HOT_KEYS.min(self.keys / 2)
    }

    /// The key and the value of the clients' write with this number.
    pub fn write(&self, number: u64) -> (String, &str) {
        (key(number % self.hot_keys()), self.value(number + 1))
    }

    /// A key with the value that the dump gives it.
    pub fn initial(&self, number: u64) -> (String, &str) {
        (key(number), self.value(number))
    }

    fn value(&self, number: u64) -> &str {
        &self.values[(number % VALUES) as usize]
    }

    /// Writes a dump of version 9 without a checksum, which every server loads.
    pub fn write_dump(&self, path: &Path) -> io::Result<()> {
        let mut file = BufWriter::with_capacity(1 << 20, File::create(path)?);
        // Database 0, and the size of its table, so that the server never rehashes.
        file.write_all(b"REDIS0009\xfe\x00\xfb\x80")?;
        file.write_all(&u32::try_from(self.keys).expect("a count of 32 bits").to_be_bytes())?;
        file.write_all(&[0])?;
        let values: Vec<Vec<u8>> = self.values.iter().map(|value| compressed(value.as_bytes())).collect();
        for number in 0..self.keys {
            let key = key(number);
            file.write_all(&[0, key.len() as u8])?;
            file.write_all(key.as_bytes())?;
            file.write_all(&values[(number % VALUES) as usize])?;
        }
        file.write_all(b"\xff\0\0\0\0\0\0\0\0")?;
        file.flush()
    }
}

fn key(number: u64) -> String {
    format!("key:{number:012}")
}

/// A value as a dump holds it in LZF: its pattern in runs of literal bytes, and a reference back for each repetition.
fn compressed(value: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    for run in value[..PATTERN_BYTES].chunks(32) {
        body.push(run.len() as u8 - 1);
        body.extend_from_slice(run);
    }
    for _ in 1..VALUE_BYTES / PATTERN_BYTES {
        body.extend([7 << 5, PATTERN_BYTES as u8 - 9, PATTERN_BYTES as u8 - 1]);
    }
    let length = |bytes: usize| (0x4000 | bytes as u16).to_be_bytes();
    [&[0xc3][..], &length(body.len()), &length(VALUE_BYTES), &body].concat()
}
