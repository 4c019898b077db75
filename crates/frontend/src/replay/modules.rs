//! What gives the writes of other modules one result on all nodes, and at every replay.
//!
//! Most modules replicate a command as it came. Its result may still depend on the clock, on random numbers or on a node's
//! settings. So a write that is not listed here is followed in the log by the values of its keys, as the leader has them.
//! The lists come from the sources of Bloom, TimeSeries, JSON and Search 8.8, of Redis' vector sets, and of valkey-bloom,
//! valkey-json and valkey-search. `redis/clients/module_writes.rs` carries this out.

use redisraft_resp::Reply;
use std::cell::Cell;

/// A value is small if it takes at most so many bytes in memory, and in a dump.
pub const SMALL_BYTES: usize = 64 << 10;

/// The first byte of the dump of a module's value.
pub const MODULE_TYPE: u8 = 7;

/// The commands that read and replicate a value.
pub const NEEDS: [&str; 4] = ["dump", "memory", "pexpiretime", "restore"];

const LOST_ITEM: &str = "ERR an item of a Top-K must not be empty or hold a zero byte: the dump of the Bloom module loses it, so the \
                         other nodes would lack it. Encode the item, for example in hexadecimal";

/// When the log gets the values of a command's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Logs {
    Never,
    /// In place of the command, whatever their size.
    Instead,
    /// After the command, if they are small. This and the next two are *corrections*: see `model/effects/corrections.rs`.
    Always,
    /// If the command has created its key, whose properties come from the leader's settings.
    IfCreated,
    /// If the command has failed. It may have changed its key by then, and is not replicated.
    IfFailed,
}

/// What the log gets for the keys of a write that has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sequel {
    Nothing,
    Values,
    Corrections,
}

impl Logs {
    /// `error` is the command's reply, if that is one. `has_rules`: a key is a series with rules, which
    /// `ts-compaction-policy` may have given it, and which its dump lacks.
    pub fn sequel(self, error: Option<&[u8]>, has_rules: impl FnOnce() -> bool) -> Sequel {
        match self {
            _ if error.is_some_and(is_refusal) => Sequel::Nothing,
            Logs::Instead => Sequel::Values,
            Logs::Always => Sequel::Corrections,
            Logs::IfFailed if error.is_some() => Sequel::Corrections,
            Logs::IfCreated if !has_rules() => Sequel::Corrections,
            Logs::Never | Logs::IfFailed | Logs::IfCreated => Sequel::Nothing,
        }
    }
}

/// What a write of another module needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Care {
    pub logs: Logs,
    /// The command reads the clock unless it is given a `TIMESTAMP`.
    pub takes_time: bool,
    /// A t-digest merges its buffer when it is read or saved, and the moment decides its later answers. So each write is
    /// followed by a read, on all nodes.
    pub merges_buffer: bool,
    /// JSON rounds the sum to the type in which it has packed an array, and a node that has loaded the array packs it anew.
    rounds_elements: bool,
    /// The dump of a Top-K ends each item at a zero byte, and drops an empty one.
    dumps_text: bool,
}

impl Care {
    pub const NONE: Care = Care {
        logs: Logs::Never,
        takes_time: false,
        merges_buffer: false,
        rounds_elements: false,
        dumps_text: false,
    };

    /// `name` is that of a write of a module, in lower case.
    pub fn of(name: &str) -> Care {
        let logs = |logs| Care { logs, ..Care::NONE };
        match name.split_once('.').unwrap_or((name, "")) {
            ("raft", _) | ("vadd" | "vrem" | "vsetattr", "") => Care::NONE,
            ("topk", "add" | "incrby") => Care { dumps_text: true, ..logs(Logs::Instead) },
            ("ts", "incrby" | "decrby") => Care { takes_time: true, ..logs(Logs::IfCreated) },
            ("ts", "create" | "add")
            | ("bf" | "cf", "reserve" | "add" | "addnx" | "madd" | "insert" | "insertnx") => {
                logs(Logs::IfCreated)
            }
            ("tdigest", "add" | "merge") => Care { merges_buffer: true, ..logs(Logs::IfFailed) },
            ("json", "numincrby" | "nummultby" | "numpowby") => {
                Care { rounds_elements: true, ..logs(Logs::IfFailed) }
            }
            ("json", _) => logs(Logs::IfFailed),
            // With `REPLACE` these delete the old hash on the leader alone.
            ("ft" | "_ft", "add" | "safeadd") => logs(Logs::Always),
            ("bf" | "cf" | "cms" | "tdigest" | "topk" | "ts" | "ft" | "_ft", _) => Care::NONE,
            _ => logs(Logs::Always),
        }
    }

    /// What the command needs with these words after its key. An error is its reply, and it must not run.
    pub fn with<'a>(self, mut arguments: impl Iterator<Item = &'a [u8]>) -> Result<Care, &'static str> {
        if self.dumps_text && arguments.any(|item| item.is_empty() || item.contains(&0)) {
            return Err(LOST_ITEM);
        }
        let ends_at_element = |path: &[u8]| matches!(path.trim_ascii_end().last(), Some(b']' | b'*'));
        match self.rounds_elements && arguments.next().is_some_and(ends_at_element) {
            true => Ok(Care { logs: Logs::Always, ..self }),
            false => Ok(self),
        }
    }
}

/// Whether this error comes before a command has changed anything.
pub fn is_refusal(error: &[u8]) -> bool {
    [&b"NOPERM"[..], b"OOM", b"WRONGTYPE"].iter().any(|code| error.starts_with(code))
}

/// The position at which `TS.INCRBY` needs `TIMESTAMP <now>`, or `None` if it names a time. TimeSeries takes the first such
/// word, wherever it is.
pub fn place_of_time<'a>(word: impl Fn(usize) -> Option<&'a [u8]>) -> Option<usize> {
    word(2)?;
    let given = (1..).map_while(&word).position(|word| word.eq_ignore_ascii_case(b"timestamp"));
    given.is_none_or(|before| word(before + 2) == Some(b"*")).then_some(3)
}

/// The number of errors in a reply, at any depth.
pub fn errors_in(reply: &Reply) -> u64 {
    match reply {
        Reply::Error(_) => 1,
        other => other.elements().iter().map(errors_in).sum(),
    }
}

/// How long a change of leader waits for other modules. A module may write from its own thread, and the server aborts if
/// anything is replicated during the hand-over.
pub const MAX_WAIT_US: u64 = 1_000_000;

/// The hand-over that waits for the writes of other modules, and since when.
#[derive(Default)]
pub struct Awaited(Cell<Option<(u64, u64)>>);

impl Awaited {
    /// The hand-over `attempt` waits at `now_us`. Returns whether the writers' time is over.
    pub fn is_overdue(&self, attempt: u64, now_us: u64) -> bool {
        let (_, since_us) = self.0.get().filter(|(of, _)| *of == attempt).unwrap_or((attempt, now_us));
        self.0.set(Some((attempt, since_us)));
        now_us >= since_us + MAX_WAIT_US
    }

    pub fn has_delayed(&self, attempt: u64) -> bool {
        self.0.get().is_some_and(|(of, _)| of == attempt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words<'a>(line: &'a str) -> impl Fn(usize) -> Option<&'a [u8]> {
        move |at| line.split(' ').nth(at).map(str::as_bytes)
    }

    #[test]
    fn a_write_that_nobody_has_read_is_followed_by_its_values() {
        for (name, logs) in [
            ("cl.throttle", Logs::Always),
            ("exhset", Logs::Always),
            ("tsx.add", Logs::Always),
            ("topk.incrby", Logs::Instead),
            ("cf.addnx", Logs::IfCreated),
            ("json.numincrby", Logs::IfFailed),
            ("ts.createrule", Logs::Never),
            ("raft.once", Logs::Never),
            ("vadd", Logs::Never),
        ] {
            assert_eq!(Care::of(name).logs, logs, "{name}");
        }
    }

    #[test]
    fn a_refused_write_is_followed_by_nothing_and_a_failed_one_by_what_it_may_have_changed() {
        use Sequel::{Corrections, Nothing, Values};
        for (logs, expected) in [
            (Logs::Never, [Nothing, Nothing, Nothing, Nothing]),
            (Logs::Instead, [Values, Values, Values, Nothing]),
            (Logs::Always, [Corrections, Corrections, Corrections, Nothing]),
            (Logs::IfCreated, [Corrections, Nothing, Corrections, Nothing]),
            (Logs::IfFailed, [Nothing, Nothing, Corrections, Nothing]),
        ] {
            let cases = [(None, false), (None, true), (Some("ERR full"), false), (Some("OOM no"), false)];
            let sequels = cases.map(|(error, has_rules)| logs.sequel(error.map(str::as_bytes), || has_rules));
            assert_eq!(sequels, expected, "{logs:?}");
        }
    }

    #[test]
    fn items_that_a_dump_loses_are_refused_and_sums_in_arrays_are_corrected() {
        for (name, arguments, expected) in [
            ("topk.add", "a b", Ok(Logs::Instead)),
            ("topk.add", "a b\0c", Err(LOST_ITEM)),
            ("topk.incrby", "a 1  1", Err(LOST_ITEM)),
            ("bf.add", "\0", Ok(Logs::IfCreated)),
            ("json.numincrby", "$.a[0] 1", Ok(Logs::Always)),
            ("json.nummultby", "$..* 1", Ok(Logs::Always)),
            ("json.numincrby", "$.a[0].b 1", Ok(Logs::IfFailed)),
            ("json.set", "$.a[0] 1", Ok(Logs::IfFailed)),
        ] {
            let care = Care::of(name).with(arguments.split(' ').map(str::as_bytes));
            assert_eq!(care.map(|care| care.logs), expected, "{name} {arguments}");
        }
    }

    #[test]
    fn each_hand_over_gives_writers_the_whole_time() {
        let awaited = Awaited::default();
        assert!(!awaited.has_delayed(1) && !awaited.is_overdue(1, 5) && awaited.has_delayed(1));
        assert!(awaited.is_overdue(1, 5 + MAX_WAIT_US));
        assert!(!awaited.is_overdue(2, 5 + MAX_WAIT_US) && !awaited.has_delayed(1));
    }

    #[test]
    fn a_time_is_added_exactly_where_the_clock_would_be_read() {
        for (line, expected) in [
            ("TS.INCRBY k 1", Some(3)),
            ("TS.INCRBY k 1 LABELS a b", Some(3)),
            ("TS.INCRBY k 1 RETENTION 5 timestamp *", Some(3)),
            ("TS.INCRBY k 1 TIMESTAMP 7 LABELS timestamp *", None),
            ("TS.INCRBY timestamp 1", None),
            ("TS.INCRBY k", None),
        ] {
            assert_eq!(place_of_time(words(line)), expected, "{line}");
        }
    }
}
