//! What the log says about commands that have failed. `node/replication/failures/` has the rules.
//!
//! Each record is a `PING`, which every server executes without harm, and which no client can put into the log.

use crate::dataset::failures::Loss;
use redisraft_resp::{effects, encode_command};

const PING: &[u8] = b"*2\r\n$4\r\nPING\r\n$";
const PREFIX: &str = "raft failure ";
/// No record is longer.
const MAX_BYTES: usize = 8 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The leader has answered the preceding command of another module with so many errors, and the module may have
    /// replicated it all the same. This record stands in the transaction of that command. Each other one is an entry.
    Expected { errors: u64 },
    /// Commands with these names in lower case, which blanks separate, have failed on a follower. The entries since
    /// then have replaced all keys that were in doubt.
    Mended { commands: String },
    /// A follower has failed at an earlier entry, and only a snapshot has the result.
    Gap,
    /// No node had the result of an earlier entry. The dataset of the leader that has logged this counts from here on.
    Lost(Loss),
}

impl Record {
    /// The argument of the `PING`.
    pub fn word(&self) -> String {
        match self {
            Record::Expected { errors } => format!("{PREFIX}expected {errors}"),
            Record::Mended { commands } => format!("{PREFIX}mended {commands}"),
            Record::Gap => format!("{PREFIX}gap"),
            Record::Lost(loss) => format!("{PREFIX}lost {loss}"),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut command = Vec::new();
        encode_command(&mut command, &[b"PING", self.word().as_bytes()]);
        assert!(command.len() <= MAX_BYTES, "the texts of a record are bounded");
        command
    }

    /// Reads a command, or the payload of an entry, that is one record and nothing else.
    #[inline]
    pub fn decode(bytes: &[u8]) -> Option<Record> {
        if bytes.len() > MAX_BYTES || !bytes.starts_with(PING) {
            return None;
        }
        let mut walk = effects(bytes);
        let word = walk.step().filter(|ping| ping.bytes.len() == bytes.len())?.argument(1)?;
        Record::of_word(str::from_utf8(word).ok()?)
    }

    pub fn of_word(word: &str) -> Option<Record> {
        let word = word.strip_prefix(PREFIX)?;
        Some(match word.split_once(' ').unwrap_or((word, "")) {
            ("expected", errors) => Record::Expected { errors: errors.parse().ok()? },
            ("mended", commands) => Record::Mended { commands: commands.into() },
            ("gap", "") => Record::Gap,
            ("lost", loss) => Record::Lost(loss.parse().ok()?),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::timestamp::sample::entry;

    #[test]
    fn a_record_is_read_back_and_no_other_payload_is_one() {
        let loss = Loss { number: 7, text: "RENAME: key 'a'".into() };
        let mended = Record::Mended { commands: "rename set".into() };
        for record in [Record::Expected { errors: 2 }, mended, Record::Gap, Record::Lost(loss)] {
            assert_eq!(Record::decode(&[record.encode(), entry("SET a 1")].concat()), None);
            assert_eq!(Record::decode(&record.encode()), Some(record));
        }
        for other in ["@7", "PING", "PING raft~failure~other", "ECHO raft~failure~gap"] {
            assert_eq!(Record::decode(&entry(other)), None, "{other}");
        }
    }
}
