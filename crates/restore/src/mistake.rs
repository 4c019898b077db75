//! Reads from the log which keys a mistake has changed, and which of those keys have been written since.
//!
//! ```text
//!   .. SET a 1 | DEL a b c | INCR b | SET d 1 | DeL c ..          changed: a b c       written since: b
//!              '- mistake -'
//! ```
//!
//! An eviction does not count as a write. Neither does an expiry at a deadline that the mistake has set. Any other
//! expiry counts as a write, within the mistake and after it, because a client may have caused it (`expiry.rs`). A key
//! whose time to live has really ended is missing in the past too, so it does not come back. Each word of an unknown
//! command counts as a key.

use crate::expiry::{Deadlines, Expiry};
use crate::key_set::KeySet;
use crate::moment::Cut;
use redisraft_model::effects::access::{self, Name};
use redisraft_model::records::authors;
use redisraft_model::records::carried;
use redisraft_model::records::implicit_deletions::Cause;
use redisraft_model::records::timestamp::Timestamp;
use redisraft_resp::{Effect, effects};
use redisraft_text::glob;
use std::collections::{BTreeMap, BTreeSet};

/// The start of the module's own keys, such as receipts and the map of slots.
pub const OWN_PREFIX: &[u8] = b"__raft_";
/// A plan names at most this many kinds of commands, and this many authors.
const MAX_NAMED: usize = 8;
/// The commands that move data from one key to another.
const MOVES: [&str; 10] =
    ["rename", "renamenx", "move", "lmove", "lmovem", "rpoplpush", "smove", "zmove", "zmovemember", "swapdb"];
const MOVE_WARNING: &str = "WARNING: the mistake has moved data between keys, and each key is restored by itself. If \
    only the source is kept, the moved data is lost; if only the target is kept, both keys have it.";

/// Where a mistake ends. It begins at the moment of the restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// After one command, transaction or script.
    Transaction,
    /// After this entry.
    Entry(u64),
    /// After the writes of this second since 1970.
    Time(i64),
}

/// The keys that some effects have written.
#[derive(Debug, Default)]
pub struct Writes {
    pub named: KeySet,
    /// The keys that have expired within the mistake, or whose fields have. The mistake has not created these.
    expired: KeySet,
    pub swapped: BTreeSet<u32>,
    flushed: BTreeSet<u32>,
    has_flushall: bool,
}

impl Writes {
    /// Whether all keys of the database count as written.
    pub fn has_database(&self, database: u32) -> bool {
        self.has_flushall || self.flushed.contains(&database) || self.swapped.contains(&database)
    }

    pub fn has(&self, database: u32, key: &[u8]) -> bool {
        self.has_database(database)
            || self.named.contains(database, key)
            || self.expired.contains(database, key)
    }

    /// Whether the effects have only emptied databases.
    pub fn is_flush(&self) -> bool {
        self.named.count() == 0
            && self.swapped.is_empty()
            && self.expired.databases().all(|it| self.has_database(it))
    }

    /// Adds the wanted keys that the effect writes. Returns whether it writes any such key, or a whole database.
    fn add(&mut self, effect: &Effect, is_wanted: impl Fn(&Name) -> bool) -> Result<bool, String> {
        if effect.is("flushall") {
            self.has_flushall = true;
        } else if effect.is("flushdb") {
            self.flushed.insert(effect.database as u32);
        } else if effect.is("swapdb") {
            self.swapped.extend([1, 2].into_iter().filter_map(|at| effect.number::<u32>(at)));
        } else {
            let mut keys = named_keys(effect).into_iter().filter(is_wanted);
            return keys
                .try_fold(false, |_, (database, key)| self.named.insert(database, key).map(|()| true));
        }
        Ok(true)
    }
}

/// The keys that a client may have written by this effect, as far as the effect names them.
pub fn named_keys<'p>(effect: &Effect<'p, '_>) -> Vec<Name<'p>> {
    if Cause::of(effect.name(), effect.bytes.len()).is_some() || authors::is_kept_for(effect.name()) {
        return Vec::new();
    }
    // These are logged because they store a count or another encoding in the keys that they read.
    if effect.is("pfcount") || effect.is("pfdebug") || effect.is("pfmerge") {
        let target = effect.argument(1).filter(|_| effect.is("pfmerge"));
        return Vec::from_iter(target.map(|key| (effect.database as u32, key)));
    }
    access::written(effect).unwrap_or_else(|| {
        // Skip the times and values of time series samples, which would soon fill a `KeySet`.
        let step = if effect.is("ts.add") || effect.is("ts.madd") { 3 } else { 1 };
        effect.arguments().skip(1).step_by(step).map(|word| (effect.database as u32, word)).collect()
    })
}

/// Finds the keys that a mistake has changed. It is fed the entries in order, from the entry in which the mistake
/// begins.
pub struct Mistake {
    start: Cut,
    until: Until,
    pattern: Vec<u8>,
    /// The index of the entry that comes next.
    pub next: u64,
    is_over: bool,
    /// Whether the current term has had a timestamp. The leader of a new term may not log any.
    has_clock: bool,
    /// The time of the entries that are being read, in seconds since 1970, if it is known.
    clock: Option<i64>,
    /// The deadlines that the mistake has set on `changed` keys.
    deadlines: Deadlines,
    has_move: bool,
    pub changed: Writes,
    /// The writes after the mistake. A single key is listed only if it is also in `changed`.
    pub later: Writes,
    /// The first and the last entry that have changed a key.
    entries: Option<(u64, u64)>,
    commands: BTreeMap<String, u64>,
    authors: Vec<Option<String>>,
}

impl Mistake {
    pub fn new(start: Cut, until: Until, pattern: Option<&[u8]>) -> Mistake {
        Mistake {
            start,
            until,
            pattern: pattern.unwrap_or(b"*").to_vec(),
            next: start.index,
            is_over: false,
            has_clock: true,
            clock: None,
            deadlines: Deadlines::default(),
            has_move: false,
            changed: Writes::default(),
            later: Writes::default(),
            entries: None,
            commands: BTreeMap::new(),
            authors: Vec::new(),
        }
    }

    /// Processes the next entry. After an error, `next` still names the same entry.
    pub fn take(&mut self, payload: &[u8]) -> Result<(), String> {
        let (index, second) = (self.next, Timestamp::decode(payload).map(|it| (it.time_ms / 1000) as i64));
        self.has_clock = second.is_some() || self.has_clock && !payload.is_empty();
        self.clock = second.or(self.clock.filter(|_| self.has_clock));
        // The states that a leader logs for another version of the server are no writes of clients.
        let mut walk = effects(if carried::gap(payload).is_some() { &[] } else { payload });
        while let Some(effect) = walk.step() {
            if index == self.start.index && effect.offset < self.start.bytes {
                continue;
            }
            self.is_over |= match self.until {
                Until::Transaction => Cut { index, bytes: effect.transaction_offset } != self.start,
                Until::Entry(last) => index > last,
                Until::Time(last) => second > Some(last) || !self.has_clock && !effect.is("ping"),
            };
            let Mistake { changed, later, pattern, deadlines, .. } = self;
            let expiry = Expiry::of(&effect);
            if self.is_over {
                let is_wanted =
                    |(database, key): &Name| changed.has(*database, key) && glob::matches(pattern, key);
                later.add(&effect, is_wanted)?;
                let is_write =
                    |it: &Expiry| is_wanted(&it.name) && deadlines.are_due(it, self.clock) != Some(true);
                if let Some(Expiry { name: (database, key), .. }) = expiry.filter(is_write) {
                    later.named.insert(database, key)?;
                }
                continue;
            }
            let is_wanted = |(_, key): &Name| !key.starts_with(OWN_PREFIX) && glob::matches(pattern, key);
            let has_changed = match expiry.map(|it| it.name).filter(is_wanted) {
                Some((database, key)) => changed.expired.insert(database, key).map(|()| true)?,
                None => changed.add(&effect, is_wanted)?,
            };
            if has_changed {
                self.count(&effect, payload);
            }
        }
        if !walk.rest().is_empty() {
            return Err(format!(
                "entry {index} has no command at byte {}: ask another node",
                walk.position()
            ));
        }
        self.next += 1;
        Ok(())
    }

    fn count(&mut self, effect: &Effect, payload: &[u8]) {
        self.deadlines.extend(Deadlines::of(effect));
        self.has_move |= MOVES.iter().any(|name| effect.is(name));
        self.entries = Some((self.entries.map_or(self.next, |(first, _)| first), self.next));
        let cause = if Cause::of(effect.name(), effect.bytes.len()).is_some() { " by expiry" } else { "" };
        let name = format!("{}{cause}", effect.name().to_ascii_uppercase().escape_ascii());
        let is_named = self.commands.len() < MAX_NAMED || self.commands.contains_key(&name);
        *self.commands.entry(if is_named { name } else { "others".into() }).or_default() += 1;
        if authors::is_kept_for(effect.name()) && self.authors.len() < MAX_NAMED {
            let author = authors::of(payload, effect.offset);
            if !self.authors.contains(&author) {
                self.authors.push(author);
            }
        }
    }

    /// Ends the mistake, so that all further entries count as later writes. Returns the lines of the plan that describe
    /// the mistake.
    pub fn close(&mut self) -> Result<Vec<String>, String> {
        self.is_over = true;
        if matches!(self.until, Until::Entry(last) if last >= self.next) {
            return Err(format!("UNTIL names no entry: the last committed one is {}", self.next - 1));
        }
        let entries =
            match self.entries {
                Some((first, last)) if first == last => format!("entry {first}"),
                Some((first, last)) => format!("entries {first} to {last}"),
                None => return Err(
                    "there is nothing to take back, because no such key was written then: check the moment, \
                            UNTIL and MATCH, or use RAFT.RESTORE BEFORE-WRITE key KEEP-LATER"
                        .into(),
                ),
            };
        let commands: Vec<_> = self.commands.iter().map(|(name, count)| format!("{count} {name}")).collect();
        let authors = self.authors.iter().map(|author| author_line(author.as_deref()));
        let summary = format!("takes back: {} in {entries}", commands.join(", "));
        Ok([summary].into_iter().chain(authors).chain(self.has_move.then(|| MOVE_WARNING.into())).collect())
    }
}

/// The line of a plan that says who has sent a flush or a `SWAPDB`.
pub fn author_line(author: Option<&str>) -> String {
    format!("sent by: {}", author.unwrap_or("not recorded"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::records::timestamp::sample::entry;

    /// The mistake begins in entry 1, after `head`.
    fn read(head: &str, until: Until, entries: &[&str]) -> Mistake {
        let mut mistake = Mistake::new(Cut { index: 1, bytes: entry(head).len() }, until, None);
        entries.iter().for_each(|text| mistake.take(&entry(text)).unwrap());
        mistake
    }

    /// Which of the keys `a` to `f` of database 0 would be restored.
    fn taken_back(mistake: &Mistake) -> String {
        let returns = |key: &u8| mistake.changed.has(0, &[*key]) && !mistake.later.has(0, &[*key]);
        (b'a'..=b'f').filter(returns).map(char::from).collect()
    }

    #[test]
    fn writes_of_other_clients_in_the_same_entry_are_not_part_of_the_mistake() {
        let log = ["SET a 1; MULTI; DEL b c; SET d 1; EXEC; SET c 1; SET e 1", "SET f 1"];
        let mut mistake = read("SET a 1", Until::Transaction, &log);
        assert_eq!(taken_back(&mistake), "bd");
        assert_eq!(mistake.close().unwrap(), ["takes back: 1 DEL, 1 SET in entry 1"]);
    }

    #[test]
    fn only_a_later_write_by_a_client_exempts_a_key_from_the_restore() {
        for (later, expected) in [
            ("SET a b; DEL c; RENAME d e", "bf"),
            ("DeL a; UnLINK b; PUBLISH d e; SUNIONSTORE x f", "abcdef"),
            ("SELECT 1; SET a 1; MOVE b 0; FLUSHDB; SWAPDB 1 2", "acdef"),
            ("OTHER.WRITE a b; JSON.SET c d e", "def"),
            ("SWAPDB 3 0", ""),
            ("FLUSHDB", ""),
        ] {
            assert_eq!(taken_back(&read("", Until::Transaction, &["FLUSHALL", later])), expected, "{later}");
        }
    }

    #[test]
    fn states_that_a_leader_carries_to_another_server_are_no_later_writes() {
        let mut mistake = read("", Until::Transaction, &["DEL a"]);
        mistake.take(&[carried::encode("", Vec::new()), entry("DEL a")].concat()).unwrap();
        assert_eq!(taken_back(&mistake), "a");
    }

    #[test]
    fn expiry_counts_as_a_later_write_unless_the_mistake_set_the_deadline() {
        let wrong = "MULTI; PEXPIREAT a 5000; SET b v PXAT 5000; PEXPIREAT c 9000; SET d v; HSET e f v; EXEC";
        let log = [wrong, "@5", "dEL a; uNLINK b; dEL c; dEL d; hDEL e f"];
        assert_eq!(taken_back(&read("", Until::Transaction, &log)), "ab");
    }

    #[test]
    fn expiry_within_the_mistake_is_taken_back_and_does_not_prevent_the_swap_of_a_flush() {
        let mut mistake = read("", Until::Entry(1), &["uNLINK a; hDEL b f; DeL c; dEL d", "SET d 1"]);
        assert_eq!((taken_back(&mistake), mistake.changed.is_flush()), ("ab".into(), false));
        assert!(mistake.close().unwrap()[0].contains("1 UNLINK by expiry"));
        assert!(read("", Until::Entry(1), &["dEL a; FLUSHDB"]).changed.is_flush());
    }

    #[test]
    fn plan_warns_if_the_mistake_has_moved_data() {
        assert_eq!(read("", Until::Transaction, &["RENAME a b"]).close().unwrap()[1], MOVE_WARNING);
    }

    #[test]
    fn until_includes_its_entry_or_second_but_no_write_of_unknown_time() {
        let log = ["@5", "DEL a", "", "@6", "DEL b", "@7", "DEL c", "@6", "DEL d", "", "DEL e"];
        for (until, expected) in [(Until::Entry(5), "ab"), (Until::Time(6), "ab"), (Until::Time(9), "abcd")] {
            assert_eq!(taken_back(&read("", until, &log)), expected, "{until:?}");
        }
    }

    #[test]
    fn write_after_the_plan_is_kept_even_within_the_last_second() {
        let mut mistake = read("", Until::Time(5), &["@5", "DEL a b"]);
        mistake.close().unwrap();
        mistake.take(&entry("SET a 1")).unwrap();
        assert_eq!(taken_back(&mistake), "b");
    }
}
