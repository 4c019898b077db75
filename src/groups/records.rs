//! What travels from a source to its target. The mover passes these bytes on as they are.

use super::call::Failure;
use crate::resp::{encode_command, parse_command, Limits};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record<'r> {
    Absent(&'r [u8]),
    /// `expiry` is in milliseconds since 1970, or 0.
    Key {
        key: &'r [u8],
        expiry: &'r [u8],
        dump: &'r [u8],
    },
    /// Of the table of `RAFT.ONCE`.
    Once {
        field: &'r [u8],
        record: &'r [u8],
    },
}

impl<'r> Record<'r> {
    /// A record is a RESP command, whose number of words tells its kind.
    pub fn encode(self, out: &mut Vec<u8>) {
        match self {
            Record::Absent(key) => encode_command(out, &[key]),
            Record::Once { field, record } => encode_command(out, &[field, record]),
            Record::Key { key, expiry, dump } => encode_command(out, &[key, expiry, dump]),
        }
    }

    pub fn decode_all(mut bytes: &'r [u8]) -> Result<Vec<Record<'r>>, Failure> {
        let (mut records, mut words) = (Vec::new(), Vec::new());
        while !bytes.is_empty() {
            let Ok(Some(length)) = parse_command(bytes, &Limits::STREAM, &mut words) else {
                return Err(Failure::malformed());
            };
            let word = |at: usize| &bytes[words[at].clone()];
            records.push(match words.len() {
                1 => Record::Absent(word(0)),
                2 => Record::Once { field: word(0), record: word(1) },
                3 => Record::Key { key: word(0), expiry: word(1), dump: word(2) },
                _ => return Err(Failure::malformed()),
            });
            bytes = &bytes[length..];
        }
        Ok(records)
    }
}
