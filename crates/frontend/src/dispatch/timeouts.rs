//! Finds the timeout of a blocking command, and writes a shorter one in its place.

use crate::command_table::CommandTable;
use redisraft_text::number;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// With a fraction.
    Seconds,
    Milliseconds,
}

/// Returns the position of the timeout among a command's words.
type Locate = fn(&CommandTable, &[&[u8]]) -> Option<usize>;

const FIRST: Locate = |_, _| Some(1);
const LAST: Locate = |_, words| Some(words.len() - 1);
const AFTER_BLOCK: Locate = |table, words| table.stream_timeout(words);
/// `RAFT.WATCH pattern index` is followed by pairs of an option and its value.
const OPTION_OF_WATCH: Locate = |_, words| {
    let names = (3..words.len()).step_by(2);
    names.rev().find(|at| words[*at].eq_ignore_ascii_case(b"block")).map(|at| at + 1)
};

/// A forwarded command keeps its deadline only if it has a row here, or if the server has documented its timeout.
const TIMEOUTS: &[(&str, Locate, Unit)] = &[
    ("blpop", LAST, Unit::Seconds),
    ("brpop", LAST, Unit::Seconds),
    ("blmove", LAST, Unit::Seconds),
    ("brpoplpush", LAST, Unit::Seconds),
    ("bzpopmin", LAST, Unit::Seconds),
    ("bzpopmax", LAST, Unit::Seconds),
    ("blmpop", FIRST, Unit::Seconds),
    ("bzmpop", FIRST, Unit::Seconds),
    ("xread", AFTER_BLOCK, Unit::Milliseconds),
    ("xreadgroup", AFTER_BLOCK, Unit::Milliseconds),
    ("raft.watch", OPTION_OF_WATCH, Unit::Milliseconds),
];

/// A longer timeout never ends, and the server may refuse it as out of range.
const MAX_MS: i64 = 1 << 50;

fn row(name: &[u8]) -> Option<(Locate, Unit)> {
    let found = TIMEOUTS.iter().find(|(known, ..)| name.eq_ignore_ascii_case(known.as_bytes()));
    found.map(|(_, locate, unit)| (*locate, *unit))
}

/// Whether it is known what a blocking command waits for.
pub fn is_known(name: &[u8]) -> bool {
    row(name).is_some()
}

/// The server answers `BZMOVE` from a key to itself at once, because nothing can ever move.
pub fn never_waits(words: &[&[u8]]) -> bool {
    matches!(words, [name, from, to, ..] if name.eq_ignore_ascii_case(b"bzmove") && from == to)
}

/// The position and unit of the timeout, or `None` for a command that is not known.
fn find(table: &CommandTable, words: &[&[u8]]) -> Option<(Option<usize>, Unit)> {
    let documented = || table.documented_timeout(words[0]).map(|position| (Some(position), Unit::Seconds));
    row(words[0]).map(|(locate, unit)| (locate(table, words), unit)).or_else(documented)
}

impl Unit {
    /// Returns `None` for a word that the server refuses.
    fn milliseconds(self, word: &[u8]) -> Option<i64> {
        match self {
            Unit::Seconds => number::<f64>(word)
                .filter(|seconds| seconds.is_finite() && *seconds >= 0.0)
                .map(|seconds| (seconds * 1000.0).ceil() as i64),
            Unit::Milliseconds => matches!(word, [b'0'] | [b'1'..=b'9', ..]).then(|| number(word))?,
        }
    }
}

/// The command's timeout, where 0 means no limit. Returns `None` if it is invalid. A command that is not known is taken
/// to end in seconds, as most do.
pub fn timeout_ms(table: &CommandTable, words: &[&[u8]]) -> Option<i64> {
    let (position, unit) = find(table, words).unwrap_or((LAST(table, words), Unit::Seconds));
    unit.milliseconds(words.get(position?)?)
}

/// A timeout that ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeout {
    /// Its position among the command's words.
    pub position: usize,
    pub unit: Unit,
    pub length: Duration,
}

impl Timeout {
    /// Returns `None` for a command that waits for ever, is not known, or will be refused. Such a command must stay as it is.
    pub fn of(table: &CommandTable, words: &[&[u8]]) -> Option<Timeout> {
        let (position, unit) = find(table, words)?;
        let position = position?;
        let length_ms = unit.milliseconds(words.get(position)?).filter(|ms| (1..MAX_MS).contains(ms))?;
        Some(Timeout { position, unit, length: Duration::from_millis(length_ms as u64) })
    }

    /// The word for a wait of `remaining`. It is rounded up, and is never 0, which would mean no limit.
    pub fn word_for(&self, remaining: Duration) -> String {
        let ms = remaining.as_micros().div_ceil(1000).max(1);
        match self.unit {
            Unit::Seconds => format!("{}.{:03}", ms / 1000, ms % 1000),
            Unit::Milliseconds => ms.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_table::{Class, reply_of};
    use redisraft_resp::Reply;

    fn table() -> CommandTable {
        let fixture = include_str!("../../../../tests/fixtures/command-7.0.15.txt");
        CommandTable::parse(&reply_of(fixture), "").unwrap()
    }

    fn words(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    #[test]
    fn only_a_move_from_a_sorted_set_to_itself_never_waits() {
        let lines = ["bZmove k k MIN 0", "BZMOVE k other MIN 0", "BLMOVE k k LEFT LEFT 0"];
        assert_eq!(lines.map(|line| never_waits(&words(line))), [true, false, false]);
    }

    #[test]
    fn the_timeout_is_found_in_each_form_and_never_rounded_to_no_limit() {
        for (line, expected) in [
            ("blpop a b 2", Some(2000)),
            ("blpop a 0", Some(0)),
            ("bzpopmin a 0.0001", Some(1)),
            ("BLMPOP 1.5 1 a left count 7", Some(1500)),
            ("xread count 7 block 30 streams s 9", Some(30)),
            ("xreadgroup group block c block 30 streams s >", Some(30)),
            ("xread streams s 9", None),
            ("raft.watch block 7 history block BLOCK 30", Some(30)),
            ("raft.watch a 7", None),
            ("raft.watch a 7 block", None),
            ("blpop a -1", None),
            ("blpop a inf", None),
        ] {
            assert_eq!(timeout_ms(&table(), &words(line)), expected, "{line}");
        }
    }

    #[test]
    fn the_timeout_of_a_new_command_is_learned_from_the_server() {
        let map = |pairs: Vec<(&str, Reply)>| {
            Reply::Array(
                pairs.into_iter().flat_map(|(name, value)| [Reply::Bulk(name.into()), value]).collect(),
            )
        };
        let argument = |(name, kind): (&str, &str)| {
            map(vec![("name", Reply::Bulk(name.into())), ("type", Reply::Bulk(kind.into()))])
        };
        let arguments = [("from", "key"), ("to", "key"), ("timeout", "double"), ("count", "integer")];
        let command = map(vec![("arguments", Reply::Array(arguments.map(argument).into()))]);
        let mut table = CommandTable::parse(&reply_of("bnew -4 write,blocking"), "").unwrap();
        assert_eq!(table.blocking_names(), ["bnew"]);
        table.learn_options(&map(vec![("bnew", command)]));
        assert_eq!(timeout_ms(&table, &words("BNEW a b 0.3 COUNT 4")), Some(300));
        assert_eq!(Timeout::of(&table, &words("bnew a b 2 COUNT 4")).map(|it| it.position), Some(3));
    }

    #[test]
    fn each_blocking_command_of_the_server_has_a_row() {
        let table = table();
        let blocks = |name: &String| {
            (2..9).any(|count| matches!(table.classify(name.as_bytes(), None, count), Class::Blocking { .. }))
        };
        let names = Vec::from_iter(table.names().into_iter().filter(blocks));
        assert!(names.len() >= 10 && names.iter().all(|name| row(name.as_bytes()).is_some()), "{names:?}");
    }

    #[test]
    fn a_command_that_is_refused_unknown_or_endless_keeps_its_words() {
        for line in [
            "blpop a 0",
            "blpop a soon",
            "blpop a 1e18",
            "xread block +5 streams s 9",
            "xread block 05 streams s 9",
            "xread block 0.5 streams s 9",
            "other.pop a 5",
        ] {
            assert_eq!(Timeout::of(&table(), &words(line)), None, "{line}");
        }
    }

    #[test]
    fn the_rest_of_a_wait_is_rounded_up_and_is_never_zero() {
        let [pop, read] = ["blmpop 9 1 a left", "xread count 1 block 9000 streams s 9"]
            .map(|line| Timeout::of(&table(), &words(line)).unwrap());
        assert_eq!((pop.position, read.position, pop.length), (1, 4, read.length));
        for (remaining_us, seconds, ms) in
            [(0, "0.001", "1"), (1, "0.001", "1"), (2_049_001, "2.050", "2050")]
        {
            let remaining = Duration::from_micros(remaining_us);
            assert_eq!([pop.word_for(remaining), read.word_for(remaining)], [seconds, ms]);
        }
    }
}
