//! Decides which commands `RAFT.ONCE` takes, what it records of them, and when it drops records. [`crate::once`] has
//! the form of the table.

use crate::command_table::{Class, CommandTable};
use crate::once::{KEYS, OnceRequest, Usage};
use redisraft_model::settings::Settings;

/// The server's error for an `FCALL` of a function that it lacks.
pub const NO_FUNCTION: &str = "ERR Function not found";

/// Checks the inner command. `needs` names the commands that keep the table. An error is the reply.
pub fn check(table: &CommandTable, needs: &[&str], command: &[&[u8]]) -> Result<(), String> {
    if let Some(name) = needs.iter().find(|name| !table.has(name)) {
        let name = name.to_ascii_uppercase();
        return Err(format!("ERR RAFT.ONCE needs {name}, which rename-command has removed from this server"));
    }
    let reason = match table.classify(command[0], command.get(1).copied(), command.len()) {
        _ if command[0].get(..5).is_some_and(|start| start.eq_ignore_ascii_case(b"raft.")) => {
            "is the module's own"
        }
        Class::Blocking { .. } if table.blocks(command) => "may block: use its form that does not",
        Class::Read | Class::Write | Class::Blocking { .. } => return Ok(()),
        Class::Unknown => "is unknown, or has a wrong subcommand or number of arguments",
        _ => "neither reads nor writes data: send it as it is",
    };
    let name = String::from_utf8_lossy(&command[0][..command[0].len().min(64)]);
    Err(format!("ERR RAFT.ONCE cannot execute '{name}', which {reason}"))
}

/// Checks the keys of the inner command. An error is the reply.
pub fn check_keys<'k>(mut keys: impl Iterator<Item = &'k [u8]>) -> Result<(), String> {
    match keys.any(|key| KEYS.contains(&key)) {
        true => Err("ERR RAFT.ONCE takes no command on its own table: send that command as it is".into()),
        false => Ok(()),
    }
}

/// The answer to a sequence that the table knows: the first reply, or an error.
pub type Recorded = Result<Vec<u8>, String>;

/// Looks for the request in the table. `get` reads its field in a hash. Returns `None` if the command is new.
pub fn look_up(
    request: &OnceRequest,
    get: impl Fn(&[u8]) -> Result<Option<Vec<u8>>, String>,
) -> Result<Option<Recorded>, String> {
    let record = match get(KEYS[0])? {
        None => get(KEYS[1])?,
        found => found,
    };
    Ok(record.and_then(|it| request.first_reply(&it).map(|reply| reply.map(<[u8]>::to_vec)).transpose()))
}

/// Where the record of a new command goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    PresentHash,
    /// The present hash first replaces the previous one, whose records are dropped.
    NewHash,
}

/// A full table refuses new commands, and forgets nothing early. An error is the reply.
pub fn room(usage: &Usage, settings: &Settings, now_ms: u64) -> Result<Room, String> {
    let left_ms = (usage.begun_ms + settings.once_retention_ms).saturating_sub(now_ms);
    if left_ms == 0 {
        Ok(Room::NewHash)
    } else if usage.bytes >= settings.once_max_bytes {
        Err(format!(
            "OOM the table of RAFT.ONCE is full with {} bytes for another {left_ms} ms: raise raft.once-max-size, or use fewer client names",
            usage.bytes
        ))
    } else {
        Ok(Room::PresentHash)
    }
}

/// Refuses a new command if this `maxmemory-policy` may evict the table, because a retry would then pass for a new
/// command. An error is the reply.
pub fn check_eviction(policy: &str) -> Result<(), String> {
    match policy.starts_with("allkeys-") {
        true => Err(format!(
            "ERR RAFT.ONCE executes nothing while maxmemory-policy {policy} may evict its records: choose noeviction or a volatile policy"
        )),
        false => Ok(()),
    }
}

/// Whether a hash of the table is written back after a flush. It takes records for one retention period, and the last
/// of them counts for another.
pub fn outlives_flush(usage: &Usage, settings: &Settings, now_ms: u64) -> bool {
    now_ms < usage.begun_ms.saturating_add(settings.once_retention_ms.saturating_mul(2))
}

/// How the inner command has ended.
#[derive(Clone, Copy, Debug)]
pub enum Called<'r> {
    /// The server's reply as RESP, and its text if it is an error.
    Replied { encoded: &'r [u8], error: Option<&'r [u8]> },
    /// The module's own error.
    Failed(&'r str),
}

/// What an error says that the server lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing<'w> {
    Script(&'w [u8]),
    Function(&'w [u8]),
}

/// The record of a command that was called. Errors are recorded too, because a script may have written before it failed.
///
/// Returns `None` if the server lacks the script or function: the client loads it, and sends the same sequence again. A
/// script can imitate these errors after it has written, so `is_missing` asks the server.
pub fn record<'w>(
    request: &OnceRequest,
    command: &[&'w [u8]],
    called: Called,
    is_missing: impl FnOnce(Missing<'w>) -> bool,
) -> Option<Vec<u8>> {
    match called {
        Called::Replied { encoded, error } => {
            let has_not_run = error.and_then(|error| missing(command, error)).is_some_and(is_missing);
            (!has_not_run).then(|| request.record(encoded))
        }
        Called::Failed(reason) => {
            Some(request.record(format!("-{}\r\n", reason.replace(['\r', '\n'], " ")).as_bytes()))
        }
    }
}

fn missing<'w>(command: &[&'w [u8]], error: &[u8]) -> Option<Missing<'w>> {
    let [name, script, ..] = *command else { return None };
    match name.to_ascii_lowercase().as_slice() {
        b"evalsha" | b"evalsha_ro" if error.starts_with(b"NOSCRIPT") => Some(Missing::Script(script)),
        b"fcall" | b"fcall_ro" if error == NO_FUNCTION.as_bytes() => Some(Missing::Function(script)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_table::reply_of;

    fn words(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    fn request(sequence: u64) -> OnceRequest {
        OnceRequest::new(b"alice", false, b"web", sequence.to_string().as_bytes(), &words("incr n")).unwrap()
    }

    #[test]
    fn only_a_data_command_that_never_waits_is_taken() {
        let fixture = include_str!("../../../../tests/fixtures/command-7.0.15.txt");
        let table = CommandTable::parse(&reply_of(fixture), "").unwrap();
        for line in ["incr n", "get k", "eval script 0", "xread streams s 0"] {
            assert_eq!(check(&table, &["hget"], &words(line)), Ok(()), "{line}");
        }
        for (line, reason) in [
            ("blpop k 0", "may block"),
            ("xread block 0 streams s 0", "may block"),
            ("RAFT.once c 1 incr n", "the module's own"),
            ("incr", "is unknown"),
            ("multi", "neither reads nor writes"),
            ("publish c m", "neither reads nor writes"),
        ] {
            assert!(check(&table, &[], &words(line)).is_err_and(|error| error.contains(reason)), "{line}");
        }
        assert!(check(&table, &["hget", "gone"], &words("incr n")).unwrap_err().contains("needs GONE"));
        assert!(check_keys(words("a b").into_iter()).is_ok());
        assert!(KEYS.iter().all(|key| check_keys([&b"a"[..], key].into_iter()).is_err()));
    }

    #[test]
    fn a_retry_is_found_in_either_hash_and_the_newer_one_counts() {
        let find = |sequence, stored: [Option<u64>; 2]| {
            look_up(&request(sequence), |key| {
                let stored = stored[usize::from(key == KEYS[1])];
                Ok(stored.map(|sequence| request(sequence).record(b":7\r\n")))
            })
        };
        let first_reply = Ok(Some(Ok(b":7\r\n".to_vec())));
        assert_eq!(find(1, [Some(1), None]), first_reply);
        assert_eq!(find(1, [None, Some(1)]), first_reply);
        assert_eq!(find(1025, [Some(1025), Some(1)]), first_reply);
        assert_eq!(find(1, [None, None]), Ok(None));
        assert_eq!(find(1025, [None, Some(1)]), Ok(None));
        assert!(find(1, [Some(1025), Some(1)]).unwrap().unwrap().unwrap_err().starts_with("FORGOTTEN"));
        assert_eq!(look_up(&request(1), |_| Err("damaged".into())), Err("damaged".into()));
    }

    #[test]
    fn records_are_dropped_by_age_and_never_for_room() {
        let settings = Settings { once_retention_ms: 100, once_max_bytes: 50, ..Settings::default() };
        let at = |now_ms, bytes| room(&Usage { begun_ms: 1000, bytes }, &settings, now_ms);
        assert_eq!(at(1099, 49), Ok(Room::PresentHash));
        assert_eq!(at(1100, 49), Ok(Room::NewHash));
        assert_eq!(at(1100, 50), Ok(Room::NewHash));
        let full = at(1099, 50).unwrap_err();
        assert!(
            full.starts_with("OOM the table of RAFT.ONCE is full with 50 bytes for another 1 ms"),
            "{full}"
        );
    }

    #[test]
    fn hash_outlives_a_flush_while_a_retry_may_need_its_last_record() {
        let settings = Settings { once_retention_ms: 100, ..Settings::default() };
        let outlives = |now_ms| outlives_flush(&Usage { begun_ms: 1000, bytes: 0 }, &settings, now_ms);
        assert_eq!([1199, 1200].map(outlives), [true, false]);
    }

    #[test]
    fn everything_is_recorded_but_the_call_of_a_script_that_the_server_lacks() {
        let (script, function) = (Some(Missing::Script(b"x")), Some(Missing::Function(b"x")));
        // The command, its error, what the server lacks, and whether it is recorded.
        let rows = [
            ("EVALSHA x 0", Some("NOSCRIPT No matching script"), script, false),
            ("evalsha_ro x 0", Some("NOSCRIPT No matching script"), script, false),
            ("fcall x 0", Some(NO_FUNCTION), function, false),
            ("fcall_ro x 0", Some(NO_FUNCTION), function, false),
            ("evalsha x 0", Some("NOSCRIPT imitated"), None, true),
            ("fcall x 0", Some(NO_FUNCTION), None, true),
            ("evalsha x 0", Some("ERR in a script that was flushed since"), script, true),
            ("eval x 0", Some("NOSCRIPT imitated"), script, true),
            ("evalsha x 0", None, script, true),
        ];
        for (line, error, lacks, is_recorded) in rows {
            let called = Called::Replied { encoded: b"+reply\r\n", error: error.map(str::as_bytes) };
            let found = record(&request(1), &words(line), called, |asked| Some(asked) == lacks);
            assert_eq!(found, is_recorded.then(|| request(1).record(b"+reply\r\n")), "{line} {error:?}");
        }
    }

    #[test]
    fn an_error_of_the_module_is_recorded_as_one_line() {
        let found = record(&request(1), &words("incr n"), Called::Failed("ERR a\r\nb"), |_| true).unwrap();
        assert_eq!(request(1).first_reply(&found), Ok(Some(&b"-ERR a  b\r\n"[..])));
    }
}
