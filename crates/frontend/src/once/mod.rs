//! The table of `RAFT.ONCE`: which commands were executed, and their replies.
//!
//! The table is part of the dataset, and is written with ordinary commands in one transaction with the command's own effects. So
//! it is committed, rolled back and put into snapshots together with them, and any server can execute the log and load a dump.
//!
//! ```text
//!   key                     field                                  value
//!   __raft_once__           usage                                  <begun, ms> <bytes>
//!                           <user> <sequence % WINDOW> <client>    <sequence> <fingerprint> <reply as RESP>
//!   __raft_once__:previous  the same
//! ```
//!
//! That is the *open* form of a record. It is stored encrypted: see `seal.rs`.
//!
//! A record stays until a higher sequence takes its field, or until its hash is dropped. The first hash replaces the second once
//! it is older than the retention time, so a record outlives that time. The leader writes the hashes back after a flush.

pub mod seal;

use crate::keyspace::{LocalRedis, Maxmemory};
use redisraft_text::number;
use sha2::{Digest, Sha256};

/// The hash that is written, and the one before it.
pub const KEYS: [&[u8]; 2] = [b"__raft_once__", b"__raft_once__:previous"];
pub const USAGE: &[u8] = b"usage";
/// How many successive sequences of one client are remembered. Part of the stored format.
const WINDOW: u64 = 1024;
const MAX_CLIENT_BYTES: usize = 128;
const MAX_REPLY_BYTES: usize = 1 << 20;
/// An estimate of the server's own memory for one field.
const FIELD_OVERHEAD_BYTES: usize = 64;

const NOT_KEPT: &[u8] =
    b"-EXECUTED the command was executed, but its reply was longer than 1 MiB and is not kept\r\n";
const NOT_OPENED: &[u8] =
    b"-EXECUTED the command was executed, but its reply cannot be read since the cluster was restored or recovered\r\n";
pub const DAMAGED: &str = "ERR the keys __raft_once__ and __raft_once__:previous hold something other than the table of RAFT.ONCE: delete them";

/// The position of the inner command's name.
pub const INNER: usize = 3;

pub fn is_named(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"raft.once")
}

/// The command inside these words, if they are a `RAFT.ONCE` of another command.
pub fn inner<W>(words: &[W], bytes: impl Fn(&W) -> &[u8]) -> Option<&[W]> {
    (words.len() > INNER && is_named(bytes(&words[0])) && !is_named(bytes(&words[INNER])))
        .then(|| &words[INNER..])
}

/// One call of `RAFT.ONCE`.
pub struct OnceRequest {
    pub field: Vec<u8>,
    sequence: u64,
    /// Tells a retry from another command with the same sequence.
    fingerprint: u64,
}

/// The sequence of a stored record.
pub fn sequence_of(record: &[u8]) -> Option<u64> {
    match seal::parts(record) {
        Some((sequence, _)) => Some(sequence),
        None => number::<u64>(record.split(|byte| *byte == b' ').next()?),
    }
}

/// Adds a record of another table, that of another group or of the past, unless this one has its sequence or a higher one.
///
/// The record goes into the first hash, as the second may be dropped at once. Its size is not counted in [`Usage`].
pub fn merge(
    server: &mut impl LocalRedis,
    database: u32,
    maxmemory: Maxmemory,
    field: &[u8],
    record: &[u8],
) -> Result<(), String> {
    if field == USAGE {
        return Ok(());
    }
    for hash in KEYS {
        let known = server.call(database, &[b"HGET", hash, field])?;
        if known.bytes().is_some_and(|known| sequence_of(known) >= sequence_of(record)) {
            return Ok(());
        }
    }
    let record = server.seal().close(field, record);
    server.write(database, maxmemory, &[b"HSET", KEYS[0], field, &record])
}

impl OnceRequest {
    /// An error is the reply.
    pub fn new(
        user: &[u8],
        resp3: bool,
        client: &[u8],
        sequence: &[u8],
        command: &[&[u8]],
    ) -> Result<OnceRequest, String> {
        if !(1..=MAX_CLIENT_BYTES).contains(&client.len()) {
            return Err(format!(
                "ERR the client name has {} bytes: RAFT.ONCE takes 1 to {MAX_CLIENT_BYTES}",
                client.len()
            ));
        }
        let sequence = number::<u64>(sequence).ok_or_else(|| {
            let shown = String::from_utf8_lossy(&sequence[..sequence.len().min(32)]);
            format!("ERR the sequence '{shown}' is not a number from 0 to {}", u64::MAX)
        })?;
        let mut hash = Sha256::new_with_prefix([u8::from(resp3)]);
        for word in command {
            hash.update((word.len() as u64).to_le_bytes());
            hash.update(word);
        }
        let fingerprint = u64::from_le_bytes(hash.finalize()[..8].try_into().expect("eight bytes"));
        let field = [user, format!(" {} ", sequence % WINDOW).as_bytes(), client].concat();
        Ok(OnceRequest { field, sequence, fingerprint })
    }

    /// Compares the request with the record in its field. Returns the first reply for a retry, and `None` for a new command.
    pub fn first_reply<'r>(&self, record: &'r [u8]) -> Result<Option<&'r [u8]>, String> {
        let mut parts = record.splitn(3, |byte| *byte == b' ');
        let (Some(sequence), Some(fingerprint), Some(reply)) =
            (sequence_of(record), parts.nth(1).and_then(number::<u64>), parts.next())
        else {
            return Err(DAMAGED.into());
        };
        let asked = self.sequence;
        if sequence < asked {
            Ok(None)
        } else if sequence > asked {
            Err(format!(
                "FORGOTTEN sequence {asked} may have been executed before: this client has reached {sequence}, and its last {WINDOW} are kept"
            ))
        } else if seal::parts(record).is_some() {
            Ok(Some(NOT_OPENED))
        } else if fingerprint != self.fingerprint {
            Err(format!(
                "ERR this client has used sequence {asked} for another command or protocol version: take a new sequence"
            ))
        } else if redisraft_resp::ReplyEnd::default().find(reply).ok().flatten() != Some(reply.len()) {
            Err(DAMAGED.into())
        } else {
            Ok(Some(reply))
        }
    }

    pub fn record(&self, reply: &[u8]) -> Vec<u8> {
        let reply = if reply.len() > MAX_REPLY_BYTES { NOT_KEPT } else { reply };
        [format!("{} {} ", self.sequence, self.fingerprint).as_bytes(), reply].concat()
    }
}

/// The age and size of the hash that is written.
#[derive(Debug, PartialEq, Eq)]
pub struct Usage {
    pub begun_ms: u64,
    pub bytes: u64,
}

impl Usage {
    /// `stored` is `None` if there is no hash yet. A clock that was set back begins the hash's time anew.
    pub fn parse(stored: Option<&[u8]>, now_ms: u64) -> Result<Usage, String> {
        let Some(stored) = stored else { return Ok(Usage { begun_ms: now_ms, bytes: 0 }) };
        let mut parts = stored.splitn(2, |byte| *byte == b' ').map(number::<u64>);
        let (begun_ms, bytes) = parts.next().flatten().zip(parts.next().flatten()).ok_or(DAMAGED)?;
        Ok(Usage { begun_ms: begun_ms.min(now_ms), bytes })
    }

    /// The stored form after `record` has taken the place of `replaced` in `field`.
    pub fn with(&self, field: &[u8], record: &[u8], replaced: Option<&[u8]>) -> String {
        let size = |record: &[u8]| (field.len() + record.len() + FIELD_OVERHEAD_BYTES) as u64;
        let bytes = self.bytes.saturating_add(size(record)).saturating_sub(replaced.map_or(0, size));
        format!("{} {bytes}", self.begun_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_stays() {
        let request = OnceRequest::new(b"alice", false, b"web 1", b"1025", &[b"INCR", b"n"]).unwrap();
        assert_eq!(request.field, b"alice 1 web 1");
        assert_eq!(request.record(b":7\r\n"), b"1025 6163904463065269045 :7\r\n");
        assert_eq!(Usage::parse(Some(b"5 100"), 9).unwrap().with(b"f", b"new", Some(b"o")), "5 102");
    }
}
