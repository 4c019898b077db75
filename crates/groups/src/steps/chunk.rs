//! Collects the records of one reply of a source.
//!
//! For a small key, calling a command costs more than the work. So strings are read by one `MGET` and written by one
//! `MSET`, and only other values go through `DUMP` and `RESTORE`.

use super::GroupServer;
use crate::call::{elements, malformed, text};
use crate::records::{Form, Record};
use redisraft_frontend::keyspace::Peek;
use redisraft_frontend::keyspace::dump::is_time_series;
use redisraft_model::dataset::blessing::Blessing;
use redisraft_model::server::capabilities::module_names;
use redisraft_net::client::CallError;

use redisraft_resp::Reply;
use redisraft_text::echo;

const MAX_BYTES: usize = 256 << 10;
/// Work is counted in strings.
const WORK_OF_A_DUMP: usize = 2;
/// A longer string is worth the compression of `DUMP`.
const MAX_STRING_BYTES: usize = 4096;
/// Any other module may attach data to a string, which only `DUMP` carries.
const KNOWN_MODULES: [&str; 6] = ["raft", "search", "ReJSON", "json", "timeseries", "bf"];

pub struct Chunk {
    pub records: Vec<u8>,
    work: usize,
    are_strings_plain: bool,
    may_be_blessed: bool,
}

impl Chunk {
    pub fn new(server: &mut impl GroupServer) -> Chunk {
        let modules = server.call(0, &[b"MODULE", b"LIST"]).ok().as_ref().and_then(module_names);
        let are_strings_plain =
            modules.is_some_and(|all| all.iter().all(|it| KNOWN_MODULES.contains(&&it[..])));
        Chunk {
            records: Vec::new(),
            work: 0,
            are_strings_plain,
            may_be_blessed: server.may_have_blessed_keys(0),
        }
    }

    pub fn is_full(&self, max_work: usize) -> bool {
        self.work >= max_work || self.records.len() >= MAX_BYTES
    }

    /// Adds a record for each of the first keys, in any order. Returns how many have fitted.
    pub fn add(
        &mut self,
        server: &mut impl GroupServer,
        keys: &[impl AsRef<[u8]>],
    ) -> Result<usize, CallError> {
        let (mut strings, mut string_bytes, mut count) = (Vec::new(), 0, 0);
        while count < keys.len() && self.records.len() + string_bytes < MAX_BYTES {
            let key = keys[count].as_ref();
            let peek = server.peek(0, key);
            let is_blessed =
                peek.is_some() && self.may_be_blessed && server.blessing(0, key)? == Some(Blessing::Set);
            match peek {
                None => Record::Absent(key).encode(&mut self.records),
                Some(Peek { expiry, string_bytes: Some(bytes @ ..=MAX_STRING_BYTES) })
                    if self.are_strings_plain && !is_blessed =>
                {
                    strings.push((key, expiry));
                    string_bytes += key.len() + bytes;
                }
                Some(Peek { expiry, .. }) => {
                    let dump = match server.call(0, &[b"DUMP", key])? {
                        Reply::Bulk(dump) if is_blessed => Reply::Bulk(Blessing::Set.before(dump)),
                        reply => reply,
                    };
                    if dump.bytes().is_some_and(is_time_series) {
                        check_series(server, key)?;
                    }
                    self.push(key, expiry, Form::Dump, &dump)?;
                    self.work += WORK_OF_A_DUMP;
                }
            }
            count += 1;
        }
        if !strings.is_empty() {
            let command: Vec<&[u8]> =
                [&b"MGET"[..]].into_iter().chain(strings.iter().map(|it| it.0)).collect();
            let values = elements(server.call(0, &command)?)?;
            assert_eq!(values.len(), strings.len(), "MGET answers for each key");
            for ((key, expiry), value) in strings.into_iter().zip(&values) {
                self.push(key, expiry, Form::String, value)?;
            }
            self.work += values.len();
        }
        Ok(count)
    }

    fn push(&mut self, key: &[u8], expiry: Option<u64>, form: Form, value: &Reply) -> Result<(), CallError> {
        let expiry = expiry.map(text);
        let record = match value {
            Reply::Bulk(value) => Record::Key { key, expiry: expiry.as_deref(), form, value },
            Reply::Nil => Record::Absent(key), // it has just expired
            _ => return Err(malformed()),
        };
        record.encode(&mut self.records);
        Ok(())
    }
}

/// `RESTORE` drops the compaction rules of a time series, and their writes name no key in the log.
fn check_series(server: &mut impl GroupServer, key: &[u8]) -> Result<(), String> {
    match server.call(0, &[b"TS.INFO", key])?.field("rules") {
        Some(Reply::Array(rules)) if rules.is_empty() => Ok(()),
        _ => Err(format!(
            "the series '{}' would lose its compaction rules: use TS.DELETERULE before the move",
            echo(key)
        )),
    }
}
