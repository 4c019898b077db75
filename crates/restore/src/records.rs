//! The keys of the past as they are stored and sent.

use redisraft_resp::{effects, encode_command};

/// The most bytes of a name that are shown.
pub const SHOWN_BYTES: usize = 60;

/// One key. It is encoded as a command of four words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub database: u32,
    pub key: &'a [u8],
    /// When it expires, in milliseconds since 1970; 0 for never.
    pub expiry: u64,
    /// The reply of `DUMP`, after a marker byte if the key is blessed. In a comparison it is a hash of those bytes.
    pub value: &'a [u8],
}

impl<'a> Record<'a> {
    /// The record of a key that did not exist, or of a name without a value. Its value is empty, which a real dump
    /// never is.
    pub fn absent(database: u32, key: &'a [u8]) -> Record<'a> {
        Record { database, key, expiry: 0, value: &[] }
    }

    pub fn is_absent(&self) -> bool {
        self.value.is_empty()
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        let (database, expiry) = (self.database.to_string(), self.expiry.to_string());
        encode_command(out, &[database.as_bytes(), self.key, expiry.as_bytes(), self.value]);
    }

    /// The whole records at the start of `bytes`, and their length.
    pub fn decode_all(bytes: &'a [u8]) -> Result<(Vec<Record<'a>>, usize), String> {
        let (mut walk, mut records) = (effects(bytes), Vec::new());
        while let Some(words) = walk.step() {
            let record = || {
                let (database, expiry) = (words.number(0)?, words.number(2)?);
                Some(Record { database, key: words.argument(1)?, expiry, value: words.argument(3)? })
            };
            records.push(record().ok_or("a record is malformed")?);
        }
        walk.error().map_or(Ok((records, walk.position())), |error| Err(error.to_string()))
    }
}

/// A name in quotes, on one line.
pub fn shown(name: &[u8]) -> String {
    let more = if name.len() > SHOWN_BYTES { ".." } else { "" };
    format!("\"{}{more}\"", name[..name.len().min(SHOWN_BYTES)].escape_ascii())
}
