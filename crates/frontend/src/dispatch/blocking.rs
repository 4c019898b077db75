//! Decides on a blocking command whose client the module itself blocks on keys: see [`super::wrapped::Execution::Blocks`].

use super::Admits;
use crate::command_table::CommandTable;
use crate::forwarding::stream_ids;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// This group serves the slots of the command's keys.
    ServesKeys,
    /// A user's `CLIENT PAUSE` is in force, or the client gets no job before a hand-over.
    IsPaused,
    /// The client is a forwarding node that counts on nothing being executed on this connection any more.
    IsFenced,
}

/// What happens when one of the command's keys becomes ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ready {
    Retries,
    /// The key is signalled again after the pause.
    Postpones,
    /// The command must not run here. Its client stays blocked until it is sent on.
    Stays,
}

pub fn ready(admits: Admits, is: impl Fn(Fact) -> bool) -> Ready {
    if !admits.is_open() || !is(Fact::ServesKeys) || is(Fact::IsFenced) {
        Ready::Stays
    } else if is(Fact::IsPaused) {
        Ready::Postpones
    } else {
        Ready::Retries
    }
}

/// What happens when the wait times out, or the module ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The command is tried a last time, which gives a group reader the error for a stream that is gone.
    Retries,
    /// The client gets the empty result without a try.
    IsEmpty,
    /// The client is redirected to this node, because the leadership or the slot is being handed over.
    SendsHere,
    /// The command starts over, as one that has waited for a leader.
    StartsOver,
}

pub fn ended(admits: Admits, is: impl Fn(Fact) -> bool) -> Ended {
    match ready(admits, is) {
        Ready::Retries => Ended::Retries,
        Ready::Postpones => Ended::IsEmpty,
        Ready::Stays if admits.leads() => Ended::SendsHere,
        Ready::Stays => Ended::StartsOver,
    }
}

/// What a blocked command takes from a key. If one command finds nothing there, so does any other with the same demand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Demand {
    Element,
    Member,
    /// An entry that was not delivered to the group of this name.
    Entry(Vec<u8>),
}

impl Demand {
    /// Returns `None` if the command has a condition of its own, such as the id of an `XREAD`, or is not known.
    pub fn of(table: &CommandTable, words: &[&[u8]]) -> Option<Demand> {
        match words[0].to_ascii_lowercase().as_slice() {
            b"blpop" | b"brpop" | b"blmove" | b"brpoplpush" | b"blmpop" => Some(Demand::Element),
            b"bzpopmin" | b"bzpopmax" | b"bzmpop" => Some(Demand::Member),
            b"xreadgroup" if !table.is_served_by_time(words) => {
                Some(Demand::Entry(table.stream_group(words)?.into()))
            }
            _ => None,
        }
    }
}

/// A key that has become ready, at an offset of the replication stream. Each write moves that offset.
#[derive(Clone, Copy)]
pub struct ReadyKey<'k> {
    pub database: i32,
    pub name: &'k [u8],
    pub offset: u64,
}

/// The demands that the last ready key could not meet. The server offers a key to all clients that a module has
/// blocked on it, even after the first one has taken all. The others then need no try.
#[derive(Default)]
pub struct Exhausted {
    database: i32,
    name: Vec<u8>,
    offset: u64,
    demands: Vec<Demand>,
}

impl Exhausted {
    fn is_about(&self, key: ReadyKey) -> bool {
        self.offset == key.offset && self.database == key.database && self.name == key.name
    }

    pub fn has(&self, key: ReadyKey, demand: &Demand) -> bool {
        self.is_about(key) && self.demands.contains(demand)
    }

    /// A command with this demand has found nothing.
    pub fn note(&mut self, key: ReadyKey, demand: &Demand) {
        if !self.is_about(key) {
            let ReadyKey { database, name, offset } = key;
            *self = Exhausted { database, name: name.into(), offset, demands: Vec::new() };
        }
        self.demands.push(demand.clone());
    }

    pub fn forget(&mut self) {
        self.demands.clear();
    }
}

/// Whether the error of a retry goes to the client. `has_type` tells whether the ready key is of this type.
///
/// As on a plain server, a key that changes its type wakes no client, because it may change back. A group reader, however,
/// learns that its group or stream is gone.
pub fn error_ends_wait(name: &[u8], has_type: impl FnOnce(&str) -> bool) -> bool {
    match name.to_ascii_lowercase().as_slice() {
        b"xreadgroup" => true,
        b"xread" => has_type("stream"),
        name if name.starts_with(b"bz") => has_type("zset"),
        _ => has_type("list"),
    }
}

/// The position of each `$` of an `XREAD`, and that of its stream. The stream's last id must take its place before the first
/// try, because in a later one `$` would skip the new entries.
pub fn open_ids<'a>(words: &'a [&[u8]]) -> impl Iterator<Item = (usize, usize)> + 'a {
    let count = stream_ids(words).len();
    (words.len() - count..words.len()).filter(|at| words[*at] == b"$").map(move |at| (at, at - count))
}

#[cfg(test)]
mod tests {
    use super::Fact::*;
    use super::*;

    fn words(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    #[test]
    fn a_blocked_command_runs_only_on_served_keys_behind_an_open_gate() {
        let rows: [(Admits, &[Fact], Ready, Ended); 6] = [
            (Admits::All, &[ServesKeys], Ready::Retries, Ended::Retries),
            (Admits::Reads, &[ServesKeys], Ready::Retries, Ended::Retries),
            (Admits::All, &[ServesKeys, IsPaused], Ready::Postpones, Ended::IsEmpty),
            (Admits::All, &[IsPaused], Ready::Stays, Ended::SendsHere),
            (Admits::NothingNow, &[ServesKeys], Ready::Stays, Ended::SendsHere),
            (Admits::Nothing, &[ServesKeys], Ready::Stays, Ended::StartsOver),
        ];
        for (admits, facts, on_ready, on_end) in rows {
            let is = |fact| facts.contains(&fact);
            assert_eq!((ready(admits, is), ended(admits, is)), (on_ready, on_end), "{admits:?} {facts:?}");
        }
    }

    #[test]
    fn a_key_of_another_type_wakes_only_a_group_reader() {
        for (name, awaited) in
            [("BLPOP", "list"), ("blmove", "list"), ("BZMPOP", "zset"), ("xread", "stream")]
        {
            assert!(error_ends_wait(name.as_bytes(), |kind| kind == awaited), "{name}");
            assert!(!error_ends_wait(name.as_bytes(), |kind| kind != awaited), "{name}");
        }
        assert!(error_ends_wait(b"XREADGROUP", |_| false));
    }

    #[test]
    fn a_key_is_exhausted_only_for_the_same_demand_and_until_the_next_write() {
        let (mut exhausted, key) = (Exhausted::default(), ReadyKey { database: 0, name: b"k", offset: 7 });
        let group = |name: &str| Demand::Entry(name.into());
        exhausted.note(key, &group("a"));
        exhausted.note(key, &group("b"));
        assert_eq!(["a", "b", "c"].map(|name| exhausted.has(key, &group(name))), [true, true, false]);
        let later = ReadyKey { offset: 8, ..key };
        for other in [ReadyKey { database: 1, ..key }, ReadyKey { name: b"l", ..key }, later] {
            assert!(!exhausted.has(other, &group("a")));
        }
        exhausted.note(later, &group("b"));
        assert!(!exhausted.has(later, &group("a")));
    }

    #[test]
    fn only_the_ids_of_xread_are_open() {
        let open = |line| open_ids(&words(line)).collect::<Vec<_>>();
        assert_eq!(open("XREAD block 0 STREAMS a $ c $ 5 $"), [(7, 4), (9, 6)]);
        assert_eq!(open("xreadgroup group g c block 0 streams a $"), []);
        assert_eq!(open("blpop streams a $"), []);
    }
}
