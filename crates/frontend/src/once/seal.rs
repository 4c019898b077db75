//! Encrypts the records of `RAFT.ONCE`, which hold past replies.
//!
//! The table is an ordinary hash, so clients can read it in many ways: by any command, by the index of another module, or
//! at an external replica. None of these needs a guard, because only members have the key.
//!
//! ```text
//!   <sequence + 1> <sequence> <zero byte><the open record, by AES-SIV with its field as associated data>
//! ```
//!
//! A record that is copied to another field does not open, and so no user gets the reply of another. A record of another
//! cluster, as after a restore, does not open either: it still says that its command was executed. A leader of release
//! 0.6.0 takes the first number for the sequence, and so answers a retry with `-FORGOTTEN`.

use super::{KEYS, OnceRequest, USAGE, sequence_of};
use crate::keyspace::{LocalRedis, Maxmemory, Scan, Seal};
use aes_siv::KeyInit;
use aes_siv::siv::Aes128Siv;
use redisraft_model::records::origin::lasting_part;
use redisraft_text::{from_hex, hex, number};
use sha2::{Digest, Sha256};
use std::borrow::Cow;

/// No reply begins with this byte.
const MARK: u8 = 0;
/// The records that one step of a [`Sweep`] looks at.
const PAGE_ITEMS: u32 = 256;

/// The sequence and the ciphertext, if the record is sealed.
pub(super) fn parts(record: &[u8]) -> Option<(u64, &[u8])> {
    let mut parts = record.splitn(3, |byte| *byte == b' ').skip(1);
    Some((number(parts.next()?)?, parts.next()?.strip_prefix(&[MARK])?))
}

impl Seal {
    /// The key outlasts a rotation of the secret.
    pub fn new(secret: &[u8], has_former_member: bool) -> Seal {
        let key = Sha256::new_with_prefix("once").chain_update(lasting_part(secret)).finalize().into();
        Seal { key, closes: !has_former_member }
    }

    /// The text with which the target of a move opens the records in the source's log.
    pub fn encode(&self) -> String {
        hex(&self.key)
    }

    pub fn decode(text: &str) -> Option<Seal> {
        Some(Seal { key: from_hex(text.as_bytes())?, closes: false })
    }

    /// Returns the record as it is if it is sealed already, or is no record.
    pub fn close<'r>(&self, field: &[u8], record: &'r [u8]) -> Cow<'r, [u8]> {
        let is_due = self.closes && field != USAGE && parts(record).is_none();
        let Some(sequence) = sequence_of(record).filter(|_| is_due) else { return record.into() };
        let ciphertext = self.cipher().encrypt([field], record).expect("one header is not too many");
        let numbers = format!("{} {sequence} ", sequence.saturating_add(1));
        [numbers.as_bytes(), &[MARK], &ciphertext].concat().into()
    }

    /// Returns the record as it is unless this key has sealed it for this field.
    pub fn open<'r>(&self, field: &[u8], record: &'r [u8]) -> Cow<'r, [u8]> {
        let opened = parts(record).and_then(|(_, sealed)| self.cipher().decrypt([field], sealed).ok());
        opened.map_or(record.into(), Cow::from)
    }

    fn cipher(&self) -> Aes128Siv {
        Aes128Siv::new(&self.key.into())
    }
}

/// Keeps the key of a [`Seal`], so that it is derived once for each secret.
#[derive(Default)]
pub struct LastSeal {
    lasting_part: Vec<u8>,
    seal: Seal,
}

impl LastSeal {
    /// Equal to [`Seal::new`].
    pub fn of(&mut self, secret: &[u8], has_former_member: bool) -> Seal {
        if self.lasting_part != lasting_part(secret) {
            *self = LastSeal { lasting_part: lasting_part(secret).into(), seal: Seal::new(secret, false) };
        }
        Seal { closes: !has_former_member, ..self.seal }
    }
}

impl OnceRequest {
    /// The stored record of this request's field, in the form that [`OnceRequest::first_reply`] needs. Only a record
    /// of the same sequence is decrypted, as the sequence decides for any other.
    pub fn readable(&self, stored: &[u8], seal: impl FnOnce() -> Seal) -> Vec<u8> {
        match sequence_of(stored) == Some(self.sequence) {
            true => seal().open(&self.field, stored).into_owned(),
            false => stored.into(),
        }
    }
}

/// A leader's pass over the tables of all databases. It seals the records that were written open: by or beside a member
/// of release 0.6.0, or before the backup from which the cluster was restored.
#[derive(Debug, Default)]
pub struct Sweep {
    /// The leadership and the seal for which the pass was begun.
    basis: (u64, Seal),
    /// The databases and hashes that are left, the next one last. A record moves only to a hash that is passed later.
    left: Vec<(u32, &'static [u8])>,
    cursor: u64,
}

impl Sweep {
    /// Seals one page of records, if any is left in this leadership.
    pub fn step(&mut self, server: &mut impl LocalRedis, epoch: u64) -> Result<(), String> {
        let seal = server.seal();
        if self.basis != (epoch, seal) {
            let databases = (0..).zip(server.sizes()).filter(|(_, keys)| seal.closes && *keys > 0);
            let left = databases.flat_map(|(database, _)| [(database, KEYS[1]), (database, KEYS[0])]);
            *self = Sweep { basis: (epoch, seal), left: left.collect(), cursor: 0 };
        }
        while self.left.pop_if(|(database, hash)| server.peek(*database, hash).is_none()).is_some() {
            self.cursor = 0;
        }
        let Some((database, hash)) = self.left.pop() else { return Ok(()) };
        let cursor = std::mem::take(&mut self.cursor);
        let (next, page) =
            Scan::Fields(hash).page(cursor, PAGE_ITEMS, |words| server.call(database, words))?;
        for [field, record] in page.as_chunks().0 {
            if let Cow::Owned(sealed) = seal.close(field, record) {
                server.write(database, Maxmemory::Ignored, &[b"HSET", hash, field, &sealed])?;
            }
        }
        self.left.extend((next != 0).then_some((database, hash)));
        self.cursor = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: &[u8] = b"7 42 :1\r\n";

    fn seal(secret: u8) -> Seal {
        Seal::new(&[secret; 32], false)
    }

    #[test]
    fn sealed_record_keeps_its_stored_form() {
        assert_eq!(
            hex(&seal(1).close(b"ann 7 c", RECORD)),
            "382037200092297c336bd797e4724926862fdcb19918382943d132f83971"
        );
    }

    #[test]
    fn record_opens_only_with_its_key_and_in_its_field() {
        let sealed = seal(1).close(b"ann 7 c", RECORD);
        assert_eq!(seal(1).close(b"ann 7 c", &sealed), sealed);
        assert_eq!(Seal::decode(&seal(1).encode()).unwrap().open(b"ann 7 c", &sealed), RECORD);
        assert_eq!(seal(1).open(b"bob 7 c", &sealed), sealed);
        assert_eq!(seal(2).open(b"ann 7 c", &sealed), sealed);
        assert_eq!(Seal::new(&[1; 32], true).close(b"ann 7 c", RECORD), RECORD);
        assert_eq!(seal(1).close(USAGE, b"5 100"), &b"5 100"[..]);
    }

    #[test]
    fn kept_key_follows_the_secret_and_the_members() {
        let mut last = LastSeal::default();
        for (secret, has_former_member) in [(1, true), (1, false), (2, false), (2, true)] {
            assert_eq!(
                last.of(&[secret; 32], has_former_member),
                Seal::new(&[secret; 32], has_former_member)
            );
        }
    }

    #[test]
    fn record_that_does_not_open_still_knows_its_sequence() {
        let request = |sequence: &str| OnceRequest::new(b"a", false, b"c", sequence.as_bytes(), &[]).unwrap();
        for sequence in ["1031", &u64::MAX.to_string()] {
            let record = request(sequence).record(b":1\r\n");
            let sealed = seal(1).close(b"field", &record);
            assert_eq!(sequence_of(&sealed), sequence_of(&record));
            assert!(request(sequence).first_reply(&sealed).unwrap().unwrap().starts_with(b"-EXECUTED"));
            assert!(request("7").first_reply(&sealed).unwrap_err().starts_with("FORGOTTEN"));
        }
        assert_eq!(request("1031").first_reply(&seal(1).close(b"field", RECORD)), Ok(None));
    }
}
