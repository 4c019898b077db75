//! Turns the replication stream of an import's source into log entries, from the offset of the dump on.

use crate::replication::capture::{Capture, Effects, Piece};
use redisraft_consensus::limits::MAX_ENTRY_BYTES;
use redisraft_model::bridge::takeover::Report;
use redisraft_resp::{effects, encode_command};
use redisraft_storage::log::{Entry, Kind};

/// The channel on which Sentinels tell each other their master.
pub const HELLO_CHANNEL: &str = "__sentinel__:hello";
/// Anybody who may publish can name masters, and two are enough for a refusal.
const MAX_MASTERS: usize = 16;

pub struct Tail {
    capture: Capture,
    /// The offset of the last byte consumed.
    consumed: u64,
    /// The entries so far hold all writes up to this offset.
    pub offset: u64,
    last_index: u64,
}

impl Tail {
    /// The stream goes on after `offset`, where it has selected `database`. The dump is entry 1.
    pub fn new(offset: u64, database: u32) -> Tail {
        let (mut capture, mut select) = (Capture::new(offset), Vec::new());
        encode_command(&mut select, &[b"SELECT", database.to_string().as_bytes()]);
        capture.feed(&select, &mut Vec::new()).expect("a whole command");
        Tail { capture, consumed: offset, offset, last_index: 1 }
    }

    /// Returns the number of bytes consumed and the entries that they complete. Notes Sentinels' hellos in `report`.
    pub fn read(&mut self, bytes: &[u8], report: &mut Report) -> Result<(usize, Vec<Entry>), String> {
        let (mut pieces, mut entries) = (Vec::new(), Vec::new());
        let used = self.capture.feed(bytes, &mut pieces).map_err(|error| format!("the source's {error}"))?;
        for piece in pieces {
            let Piece::Effects(Effects { payload, crc }) = piece else {
                return Err("the source's replication stream holds RAFT.MARK".into());
            };
            if payload.len() > MAX_ENTRY_BYTES {
                return Err("a transaction of the source wrote more than an entry may hold".into());
            }
            examine(&payload, report)?;
            self.last_index += 1;
            entries.push(Entry {
                index: self.last_index,
                term: 1,
                kind: Kind::Normal,
                payload,
                payload_crc: crc,
            });
        }
        self.consumed += used as u64;
        if self.capture.is_empty() {
            self.offset = self.consumed;
        }
        Ok((used, entries))
    }
}

fn examine(payload: &[u8], report: &mut Report) -> Result<(), String> {
    let mut walk = effects(payload);
    while let Some(effect) = walk.step() {
        let word = |at: usize| effect.argument(at).unwrap_or_default();
        if differs_at_replay(word) {
            return Err(format!(
                "the source has run {}, which may give another result when the log is replayed: ask again, or stop its \
                 writers first",
                String::from_utf8_lossy(word(0)).to_uppercase()
            ));
        }
        // Valkey replicates `CLUSTER SETSLOT` and the like, which no follower could execute.
        if effect.is("cluster") {
            return Err("slots of the source have begun to migrate: ask again when that has ended".into());
        }
        if effect.is("publish")
            && word(1) == HELLO_CHANNEL.as_bytes()
            && let Some(master) = master_of(word(2))
        {
            report.hellos += 1;
            if report.masters.len() < MAX_MASTERS {
                report.masters.insert(master);
            }
        }
    }
    walk.rest()
        .is_empty()
        .then_some(())
        .ok_or_else(|| "a command of the source is too long for the log".into())
}

/// Whether a plain master replicates this command as it came, although its result depends on the process or the clock.
fn differs_at_replay<'a>(word: impl Fn(usize) -> &'a [u8]) -> bool {
    // Of the first three, only the forms that store are replicated.
    const ALWAYS: [&str; 9] = [
        "sort",
        "georadius",
        "georadiusbymember",
        "geosearchstore",
        "zremrangebylex",
        "ts.incrby",
        "ts.decrby",
        "topk.add",
        "topk.incrby",
    ];
    let is = |at, wanted: &str| word(at).eq_ignore_ascii_case(wanted.as_bytes());
    ALWAYS.iter().any(|name| is(0, name)) || is(0, "zrangestore") && (5..10).any(|at| is(at, "bylex"))
}

/// A hello is `ip,port,id,epoch,name of the master,its ip,its port,its epoch`.
fn master_of(hello: &[u8]) -> Option<(String, u16)> {
    let fields: Vec<&str> = std::str::from_utf8(hello).ok()?.split(',').collect();
    let [_, _, _, _, _, host, port, _] = fields[..] else { return None };
    let is_host = host.len() <= 255 && host.bytes().all(|byte| byte.is_ascii_graphic());
    is_host.then_some((host.to_string(), port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn stream(lines: &[&str]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for line in lines {
            encode_command(&mut bytes, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        bytes
    }

    #[test]
    fn entries_begin_in_the_database_that_the_stream_had_selected() {
        let (mut tail, bytes) = (Tail::new(100, 3), stream(&["SET a 1", "PING"]));
        let (used, entries) = tail.read(&bytes, &mut Report::default()).unwrap();
        assert_eq!((used, tail.offset), (bytes.len(), 100 + bytes.len() as u64));
        assert_eq!(
            entries,
            [Entry::new(2, 1, Kind::Normal, stream(&["SELECT 3", "SET a 1", "SELECT 0"]).into())]
        );
    }

    #[test]
    fn the_offset_stays_before_an_open_transaction() {
        let (mut tail, mut report) = (Tail::new(0, 0), Report::default());
        assert!(tail.read(&stream(&["MULTI", "SET a 1"]), &mut report).unwrap().1.is_empty());
        assert_eq!(tail.offset, 0);
        assert_eq!(tail.read(&stream(&["EXEC"]), &mut report).unwrap().1.len(), 1);
        assert_eq!(tail.offset, stream(&["MULTI", "SET a 1", "EXEC"]).len() as u64);
    }

    #[test]
    fn hellos_are_noted_and_other_messages_are_not() {
        let mut report = Report::default();
        let bytes = stream(&[
            "PUBLISH __sentinel__:hello ::1,26379,id,0,main,::2,6379,0",
            "PUBLISH __sentinel__:hello nonsense",
            "PUBLISH news ::1,26379,id,0,main,::3,6379,0",
        ]);
        Tail::new(0, 0).read(&bytes, &mut report).unwrap();
        assert_eq!((report.hellos, report.masters), (1, [("::2".to_string(), 6379)].into()));
    }

    #[test]
    fn a_command_whose_replay_may_differ_is_refused() {
        let read = |line| Tail::new(0, 0).read(&stream(&["MULTI", line, "EXEC"]), &mut Report::default());
        assert!(read("sort s BY w:* STORE out").unwrap_err().contains("has run SORT"));
        assert!(read("ZRANGESTORE out z + - REV LIMIT 0 1 BYLEX").is_err());
        assert!(read("ZRANGESTORE out bylex 0 1").is_ok());
    }

    #[test]
    fn a_migration_of_slots_is_refused() {
        let read = Tail::new(0, 0).read(&stream(&["CLUSTER SETSLOT 1 STABLE"]), &mut Report::default());
        assert!(read.unwrap_err().contains("begun to migrate"));
    }

    proptest! {
        #[test]
        fn a_master_of_any_hello_can_be_printed(hello in "(.{0,8},){5}(?s:.){0,8},[0-9]{1,6},0") {
            prop_assert!(master_of(hello.as_bytes()).is_none_or(|(host, _)| !host.contains(char::is_control)));
        }
    }
}
