//! Reads the states of keys on a leader, for a node that rolls back (`node/replication/rollback/`), or that has failed
//! to execute a command (`node/replication/failures/`).
//!
//! The keys are read at the end of a turn, right before its mark, so the mark tells which entry the states belong to (L4).
//! Reading a key that is past its time deletes it, and that effect precedes the mark. A server that only hides such a key, as
//! during `CLIENT PAUSE`, is asked again later. Fields that are past their time are part of a dump.
//!
//! No value is dumped before its size is known, and the size is first estimated, which takes no time.

use crate::keyspace::Commands;
use redisraft_model::bridge::{Bridge, Epoch, ToNode};
use redisraft_model::dataset::blessing;
use redisraft_model::dataset::rollback::{Key, KeyState, MAX_STATE_BYTES, Unread};
use redisraft_model::effects::corrections::CORRECTION;
use redisraft_resp::Reply;
use std::cell::RefCell;
use std::ffi::CStr;

/// The types whose dump is known to hold all of a value. That of a module's value may lack what ties it to other keys.
pub const TYPES: [&str; 9] =
    ["string", "list", "set", "zset", "hash", "stream", "array", "bitmap", "pathhash"];

/// The dump of a series lacks its rules.
const SERIES: &str = "TSDB-TYPE";

/// The keys that the raft thread has asked for, until the end of the turn.
#[derive(Default)]
pub struct StateReader(RefCell<Option<(Epoch, u64, Vec<Key>)>>);

impl StateReader {
    pub fn ask(&self, epoch: Epoch, attempt: u64, keys: Vec<Key>) {
        self.0.replace(Some((epoch, attempt, keys)));
    }

    /// Reads the states if they were asked for in the leadership `epoch`. Returns the attempt, which belongs in the next mark.
    pub fn read_if_due(&self, server: &impl Commands, epoch: Epoch, bridge: &Bridge) -> Option<u64> {
        let (wanted, attempt, keys) = self.0.take()?;
        let states =
            if wanted == epoch { read_unless_blocked(server, keys, bridge) } else { Err(Unread::NotNow) };
        let is_read = states.is_ok();
        bridge.tell_raft(ToNode::StatesRead { attempt, states });
        is_read.then_some(attempt)
    }
}

/// Reads the states from a sealed server. Its dataset stands still, so no mark is needed.
pub fn read_now(server: &impl Commands, attempt: u64, keys: Vec<Key>, bridge: &Bridge) {
    bridge.tell_raft(ToNode::SealedStatesRead { attempt, states: read_unless_blocked(server, keys, bridge) });
}

fn read_unless_blocked(
    server: &impl Commands,
    keys: Vec<Key>,
    bridge: &Bridge,
) -> Result<Vec<KeyState>, Unread> {
    match bridge.rollback_blocker() {
        Some(blocker) => Err(Unread::Refused(format!("on the leader {blocker}"))),
        None => read(server, keys, |kind| TYPES.contains(&kind)),
    }
}

/// Passes `replicate` the commands that give other servers the states of `keys`, as far as those can be read. The values
/// of other modules are logged too, as after their writes. Returns the bytes of all.
pub fn log_states(
    server: &impl Commands,
    keys: Vec<Key>,
    mut replicate: impl FnMut(u32, &CStr, &[&[u8]]),
) -> Result<u64, Unread> {
    let mut bytes = 0;
    for KeyState { key, dump, expiry_ms } in read(server, keys, |kind| kind != SERIES)? {
        let expiry = expiry_ms.to_string();
        match dump.as_deref().map(blessing::split) {
            Some((dump, blessing)) => {
                replicate(
                    key.database,
                    c"RESTORE",
                    &[&[&key.name, expiry.as_bytes(), dump], &CORRECTION[..]].concat(),
                );
                blessing
                    .into_iter()
                    .for_each(|it| replicate(key.database, c"BLESS", &it.command(&key.name)[1..]));
            }
            None => replicate(key.database, c"DEL", &[&key.name]),
        }
        bytes += key.name.len() + dump.map_or(0, |dump| dump.len());
    }
    Ok(bytes as u64)
}

/// Whether the values of a type may be dumped.
type Admits = fn(&str) -> bool;

/// Reads the keys up to the first one that does not fit or cannot be read. It fails only if that is the very first.
fn read(server: &impl Commands, keys: Vec<Key>, admits: Admits) -> Result<Vec<KeyState>, Unread> {
    let (mut states, mut room) = (Vec::new(), MAX_STATE_BYTES);
    for key in keys {
        match read_one(server, &key, admits, &mut room) {
            Ok((dump, expiry_ms)) => states.push(KeyState { key, dump, expiry_ms }),
            Err(unread) if states.is_empty() => return Err(unread),
            Err(_) => break,
        }
    }
    Ok(states)
}

/// Returns the dump and the expiry, and takes the value's size from `room`.
fn read_one(
    server: &impl Commands,
    key: &Key,
    admits: Admits,
    room: &mut u64,
) -> Result<(Option<Vec<u8>>, u64), Unread> {
    let refused = |reason: &str| Unread::Refused(format!("{key} {reason}"));
    let unreadable = |error: String| refused(&format!("cannot be read: {error:.100}"));
    let call = |words: &[&[u8]]| server.call(key.database, words).map_err(unreadable);
    // Unlike other commands, this one finds a key that is past its time.
    let usage = |samples: usize| match server.module_value_bytes(key.database, &key.name, samples) {
        Some(bytes) => Ok(Reply::Integer(bytes as i64)),
        None => call(&[b"MEMORY", b"USAGE", &key.name, b"SAMPLES", samples.to_string().as_bytes()]),
    };
    let absent = || if usage(1)? == Reply::Nil { Ok((None, 0)) } else { Err(Unread::NotNow) };
    let estimate = usage(5)?;
    if estimate == Reply::Nil {
        return Ok((None, 0));
    }
    match call(&[b"TYPE", &key.name])?.text().unwrap_or_default().as_str() {
        "none" => return absent(),
        kind if admits(kind) => {}
        kind => return Err(refused(&format!("has the type {kind}"))),
    }
    let too_large = || refused(&format!("takes more than {} MiB", MAX_STATE_BYTES >> 20));
    let fitting = |usage: Reply| usage.number::<u64>().filter(|bytes| bytes <= room).ok_or_else(too_large);
    fitting(estimate)?;
    let bytes = fitting(usage(0)?)?;
    *room -= bytes;
    let expiry_ms = call(&[b"PEXPIRETIME", &key.name])?.number::<i64>();
    let blessing = server.blessing(key.database, &key.name).map_err(unreadable)?;
    let whole = |dump| match blessing {
        Some(blessing) => Some(blessing.before(dump)),
        None => Some(dump),
    };
    match (call(&[b"DUMP", &key.name])?, expiry_ms) {
        // A module need not tell the size of its values.
        (Reply::Bulk(dump), _) if dump.len() as u64 > 2 * MAX_STATE_BYTES => Err(too_large()),
        (Reply::Bulk(dump), Some(-1)) => Ok((whole(dump), 0)),
        (Reply::Bulk(dump), Some(at_ms @ 1..)) => Ok((whole(dump), at_ms as u64)),
        _ => absent(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::bridge::ToRaft;

    /// Each key is what its name says.
    #[derive(Default)]
    struct Server {
        is_paused: bool,
        deleted: RefCell<Vec<Vec<u8>>>,
        dumped: RefCell<Vec<Vec<u8>>>,
    }

    impl Commands for Server {
        fn call(&self, _: u32, words: &[&[u8]]) -> Result<Reply, String> {
            let name = words[if words[0] == b"MEMORY" { 2 } else { 1 }];
            let is_over = name == b"expired" || name == b"expiring" && words[0] == b"DUMP";
            if is_over && words[0] != b"MEMORY" && !self.is_paused {
                self.deleted.borrow_mut().push(name.into());
            }
            let is_gone = name == b"absent" || self.deleted.borrow().contains(&name.into());
            Ok(match (words[0], name) {
                (b"MEMORY", _) if is_gone => Reply::Nil,
                (b"MEMORY", b"uneven") if words[4] == b"0" => Reply::Integer(1 << 30),
                (b"MEMORY", b"huge") => {
                    assert_ne!(words[4], b"0", "counting its elements would stall the server");
                    Reply::Integer(1 << 30)
                }
                (b"MEMORY", b"half") => Reply::Integer(MAX_STATE_BYTES as i64 / 2),
                (b"MEMORY", _) => Reply::Integer(50),
                (b"TYPE", _) if is_over => Reply::Status("none".into()),
                (b"TYPE", b"series") => Reply::Status("TSDB-TYPE".into()),
                (b"TYPE", _) => Reply::Status("hash".into()),
                (b"PEXPIRETIME", b"volatile" | b"expiring") => Reply::Integer(77),
                (b"PEXPIRETIME", _) => Reply::Integer(-1),
                (_, b"renamed") => return Err("ERR unknown command".into()),
                _ if is_over => Reply::Nil,
                _ => {
                    self.dumped.borrow_mut().push(name.into());
                    Reply::Bulk(b"dump".into())
                }
            })
        }
    }

    fn read(server: &Server, keys: Vec<Key>) -> Result<Vec<KeyState>, Unread> {
        super::read(server, keys, |kind| TYPES.contains(&kind))
    }

    fn keys(names: &str) -> Vec<Key> {
        names.split(' ').map(|name| Key { database: 0, name: name.into() }).collect()
    }

    #[test]
    fn a_key_is_absent_only_when_the_server_has_deleted_it() {
        let states = read(&Server::default(), keys("plain volatile absent expired expiring")).unwrap();
        let found: Vec<_> = states.iter().map(|state| (state.dump.is_some(), state.expiry_ms)).collect();
        assert_eq!(found, [(true, 0), (true, 77), (false, 0), (false, 0), (false, 0)]);
        for name in ["expired", "expiring"] {
            assert_eq!(
                read(&Server { is_paused: true, ..Server::default() }, keys(name)),
                Err(Unread::NotNow)
            );
        }
    }

    #[test]
    fn long_and_foreign_values_are_refused_without_a_dump() {
        for (name, reason) in [
            ("huge", "key 'huge' of database 0 takes more than 8 MiB"),
            ("uneven", "key 'uneven' of database 0 takes more than 8 MiB"),
            ("series", "key 'series' of database 0 has the type TSDB-TYPE"),
            ("renamed", "key 'renamed' of database 0 cannot be read: ERR unknown command"),
        ] {
            let server = Server::default();
            assert_eq!(read(&server, keys(name)), Err(Unread::Refused(reason.into())));
            assert!(server.dumped.borrow().is_empty());
        }
    }

    #[test]
    fn a_reading_ends_before_the_first_key_that_does_not_fit() {
        let count = |names| read(&Server::default(), keys(names)).unwrap().len();
        assert_eq!(
            [count("half half plain"), count("plain half half"), count("plain series plain")],
            [2, 2, 1]
        );
    }

    #[test]
    fn states_are_read_only_in_their_leadership_and_if_nothing_prevents_a_rollback() {
        let (reader, bridge) = (StateReader::default(), Bridge::new(Box::new(|| {}), Box::new(|| {})));
        for (blocker, epoch, marked) in [(Some("x"), 3, None), (None, 0, None), (None, 3, Some(9))] {
            bridge.set_rollback_blocker(blocker.map(String::from));
            reader.ask(3, 9, keys("plain"));
            assert_eq!(reader.read_if_due(&Server::default(), epoch, &bridge), marked);
            let mut told = Vec::new();
            bridge.take_for_raft(&mut told);
            let [ToRaft::Node(ToNode::StatesRead { attempt: 9, states })] = &told[..] else {
                panic!("{told:?}")
            };
            assert_eq!(states.is_ok(), marked.is_some());
        }
        assert_eq!(reader.read_if_due(&Server::default(), 3, &bridge), None, "once");
    }
}
