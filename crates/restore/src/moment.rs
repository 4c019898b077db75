//! Finds a moment among the committed entries of a log.

use crate::expiry::{Deadlines, Expiry};
use crate::given_time::zone;
use crate::mistake::named_keys;
use crate::receipt::Receipt;
use jiff::tz::TimeZone;
use redisraft_frontend::slots::Slots;
use redisraft_model::effects::access::Name;
use redisraft_model::records::authors;
use redisraft_model::records::timestamp::Timestamp;
use redisraft_resp::{Effect, effects};

/// The most expired fields of one key that a search reports.
const MAX_EXPIRED: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Moment {
    /// Before the writes of this second since 1970, by the leader's clock.
    Time(i64),
    /// After this entry.
    Entry(u64),
    /// Before the last `FLUSHALL` or `FLUSHDB` of a client.
    BeforeFlush,
    /// Before the last command, transaction or script that has written this key by its name.
    BeforeWrite {
        database: u32,
        key: Vec<u8>,
        /// Whether an expiry that a client may have caused counts as a write (`expiry.rs`).
        counts_expiry: bool,
    },
    BeforeRestore(String),
}

/// A place in the log: after the entries before `index`, and after `bytes` of that one. An entry may hold the writes of
/// several clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    pub index: u64,
    pub bytes: usize,
}

/// A second since 1970 in this machine's zone, with its offset.
pub fn local(second: i64) -> String {
    let time = jiff::Timestamp::from_second(second).unwrap_or_default();
    time.display_with_offset(zone().unwrap_or(TimeZone::UTC).to_offset(time)).to_string()
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub cut: Cut,
    /// The second of the last write before the cut, or of the command at it.
    pub second: Option<i64>,
    /// The pattern of the restore that is undone.
    pub pattern: Option<Vec<u8>>,
    /// For an undo: the slots that the original restore left out.
    pub spared: Slots,
    /// The client that sent the flush.
    pub author: Option<String>,
    /// The fields that have expired since the moment, if the moment lies before an expiry whose cause the log does not
    /// show. `None` stands for the whole key. If such a field is still alive in the past dataset, its deadline has not
    /// passed, so a client has deleted it.
    pub expired: Vec<Option<Vec<u8>>>,
    /// The log does not prove that the entries up to this one are older than this wanted second.
    unproven: Option<(u64, i64)>,
}

impl Found {
    fn at(cut: Cut, second: Option<i64>) -> Found {
        Found {
            cut,
            second,
            pattern: None,
            spared: Slots::default(),
            author: None,
            expired: Vec::new(),
            unproven: None,
        }
    }

    /// Whether a dump of entry `index`, which was begun in second `begun`, and the entries after it lead to the moment.
    pub fn can_begin_with(&self, index: u64, begun: Option<i64>) -> bool {
        let proves = |(through, wanted)| index >= through && begun.is_some_and(|begun| begun < wanted);
        index < self.cut.index && self.unproven.is_none_or(proves)
    }
}

/// Is given the entries in their order.
pub struct Search {
    moment: Moment,
    first: u64,
    next: u64,
    /// The second of the entries that come now. The leader of a new term may log none.
    clock: Option<i64>,
    /// The first and the last second that were seen before the moment.
    earliest: Option<i64>,
    latest: Option<i64>,
    /// The last entry before the moment whose time is not known.
    untimed: Option<u64>,
    found: Option<Found>,
    /// The deadlines that the last write of the wanted key has set.
    deadlines: Deadlines,
    refusal: Option<String>,
}

impl Search {
    pub fn new(moment: Moment, first: u64) -> Search {
        let untimed = Some(first - 1);
        Search {
            moment,
            first,
            next: first,
            clock: None,
            earliest: None,
            latest: None,
            untimed,
            found: None,
            deadlines: Deadlines::default(),
            refusal: None,
        }
    }

    pub fn take(&mut self, payload: &[u8]) {
        let (index, stamp) = (self.next, Timestamp::decode(payload).map(|it| (it.time_ms / 1000) as i64));
        self.next += 1;
        self.clock = stamp.or(self.clock.filter(|_| !payload.is_empty()));
        self.earliest = self.earliest.or(stamp);
        match self.moment.clone() {
            Moment::Time(wanted) => self.look_for_time(wanted, index, stamp, payload),
            Moment::Entry(wanted) if wanted == index => {
                self.found = Some(Found::at(Cut { index: index + 1, bytes: 0 }, self.clock))
            }
            Moment::Entry(_) => {}
            Moment::BeforeFlush => self.look_for_flush(index, payload),
            Moment::BeforeWrite { database, key, counts_expiry } => {
                self.look_for_write((database, &key), counts_expiry, index, payload)
            }
            Moment::BeforeRestore(id) => self.look_for_receipt(&id, index, payload),
        }
    }

    fn look_for_receipt(&mut self, id: &str, index: u64, payload: &[u8]) {
        let mut walk = effects(payload);
        while let Some(effect) = walk.step() {
            match Receipt::of_effect(&effect).filter(|receipt| receipt.id == id && self.found.is_none()) {
                Some(Receipt { is_done: true, pattern, spared, .. }) => {
                    let cut = Cut { index, bytes: effect.transaction_offset };
                    self.found = Some(Found { pattern, spared, ..Found::at(cut, self.clock) })
                }
                Some(_) => {
                    self.refusal = Some(format!("restore {id} was abandoned, and has changed nothing"))
                }
                None => {}
            }
        }
    }

    fn look_for_time(&mut self, wanted: i64, index: u64, stamp: Option<i64>, payload: &[u8]) {
        match (stamp, &self.found) {
            (Some(second), None) if second < wanted => (self.latest, self.untimed) = (stamp, None),
            (Some(_), None) => self.found = Some(self.before(index, wanted)),
            (Some(second), Some(found)) if second < wanted => {
                self.refusal.get_or_insert(format!(
                    "the leader's clock has passed {} at entry {}, and went back to {} at entry {index}: choose by \
                     RAFT.RESTORE ENTRY; raftlog-tool dump shows the entries",
                    local(wanted),
                    found.cut.index,
                    local(second)
                ));
            }
            (None, None) if self.clock.is_none() => {
                let mut walk = effects(payload);
                while let Some(effect) = walk.step() {
                    self.untimed = self.untimed.max((!effect.is("ping")).then_some(index))
                }
            }
            _ => {}
        }
    }

    fn before(&self, index: u64, wanted: i64) -> Found {
        let unproven = self.untimed.map(|through| (through, wanted));
        Found { unproven, ..Found::at(Cut { index, bytes: 0 }, self.latest) }
    }

    fn look_for_flush(&mut self, index: u64, payload: &[u8]) {
        let flush =
            |effect: &Effect| (effect.is("flushall") || effect.is("flushdb")).then_some(effect.offset);
        if let Some((bytes, offset)) = outside_restores(payload, flush).pop() {
            let author = authors::of(payload, offset);
            self.found = Some(Found { author, ..Found::at(Cut { index, bytes }, self.clock) });
        }
    }

    fn look_for_write(&mut self, name: Name, counts_expiry: bool, index: u64, payload: &[u8]) {
        let changes = outside_restores(payload, |effect| match Expiry::of(effect) {
            Some(expiry) => (counts_expiry && expiry.name == name).then_some(Change::Expired(expiry)),
            None => named_keys(effect).contains(&name).then(|| Change::Written(Deadlines::of(effect))),
        });
        for (bytes, change) in changes {
            let here = Found::at(Cut { index, bytes }, self.clock);
            match change {
                Change::Written(deadlines) => {
                    if self.found.as_ref() != Some(&here) {
                        self.deadlines = Deadlines::default();
                    }
                    self.deadlines.extend(deadlines);
                    self.found = Some(here);
                }
                // The expiry belongs to the transaction that has written the key.
                Change::Expired(_) if self.found.as_ref() == Some(&here) => {}
                Change::Expired(expiry) => match self.deadlines.are_due(&expiry, self.clock) {
                    Some(true) => {}
                    Some(false) => self.found = Some(here),
                    None => {
                        let mut found = self.found.take().filter(|it| !it.expired.is_empty()).unwrap_or(here);
                        let parts = expiry.parts.iter().take(MAX_EXPIRED - found.expired.len());
                        found.expired.extend(parts.map(|part| part.map(Vec::from)));
                        self.found = Some(found);
                    }
                },
            }
        }
    }

    /// The place that was found so far.
    pub fn cut(&self) -> Option<Cut> {
        self.found.as_ref().map(|found| found.cut)
    }

    /// Whether a receipt has said that the wanted restore is abandoned.
    pub fn is_abandoned(&self) -> bool {
        matches!(self.moment, Moment::BeforeRestore(_)) && self.refusal.is_some()
    }

    /// The first second that the entries name.
    pub fn earliest(&self) -> Option<i64> {
        self.earliest
    }

    /// To be called after the last committed entry. `Ok(None)` means that the moment is not among the entries.
    pub fn finish(&self, now: i64) -> Result<Option<Found>, String> {
        match (&self.moment, &self.found, &self.refusal) {
            (Moment::Time(wanted), ..) if *wanted > now => {
                Err(format!("{} has not come yet: it is {}", local(*wanted), local(now)))
            }
            (Moment::BeforeRestore(_), Some(found), _) | (_, Some(found), None) => Ok(Some(found.clone())),
            // A restore whose reply was lost is abandoned after it is done, and that entry may be purged.
            (Moment::BeforeRestore(_), ..) if self.first > 1 => Ok(None),
            (_, _, Some(refusal)) => Err(refusal.clone()),
            (Moment::Time(wanted), ..) => Ok(Some(self.before(self.next, *wanted))),
            (Moment::Entry(wanted), ..) if *wanted >= self.next => {
                Err(format!("there is no entry {wanted}: the last committed one is {}", self.next - 1))
            }
            (Moment::Entry(wanted), ..) => Ok(Some(Found::at(Cut { index: wanted + 1, bytes: 0 }, None))),
            _ => Ok(None),
        }
    }
}

/// What an effect has done to the wanted key.
enum Change<'p> {
    Written(Deadlines),
    Expired(Expiry<'p>),
}

/// What `pick` finds in the effects of an entry, each with the offset of its transaction. The effects of a restore are
/// skipped: they are recognized by the receipt that follows them in the same transaction.
fn outside_restores<'p, T>(
    payload: &'p [u8],
    pick: impl Fn(&Effect<'p, '_>) -> Option<T>,
) -> Vec<(usize, T)> {
    let (mut walk, mut found) = (effects(payload), Vec::new());
    while let Some(effect) = walk.step() {
        if let Some(picked) = pick(&effect) {
            found.push((effect.transaction_offset, picked));
        } else if Receipt::of_effect(&effect).is_some() {
            found.retain(|(offset, _)| *offset != effect.transaction_offset);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::records::timestamp::sample::entry;

    /// The first entry is number 11, and it is second 100.
    fn search(moment: Moment, entries: &[&str]) -> Result<Option<Found>, String> {
        let mut search = Search::new(moment, 11);
        entries.iter().for_each(|text| search.take(&entry(text)));
        search.finish(100)
    }

    fn found(moment: Moment, entries: &[&str]) -> Found {
        search(moment, entries).unwrap().unwrap()
    }

    #[test]
    fn a_time_lies_before_the_writes_of_its_second() {
        let log = ["@5", "SET a 1", "@7", "SET a 2", "", "@7", "SET a 3"];
        for (second, index) in [(6, 13), (7, 13), (8, 18), (100, 18)] {
            let found = found(Moment::Time(second), &log);
            assert_eq!(found.cut, Cut { index, bytes: 0 }, "{second}");
            assert!(found.can_begin_with(10, None) && !found.can_begin_with(index, Some(0)));
        }
        assert!(search(Moment::Time(101), &log).unwrap_err().contains("has not come yet"));
    }

    #[test]
    fn writes_without_a_time_need_a_dump_that_is_older_than_the_time() {
        let purged = found(Moment::Time(5), &["@5", "FLUSHALL"]);
        assert!(purged.can_begin_with(10, Some(4)));
        assert!(!purged.can_begin_with(10, Some(5)) && !purged.can_begin_with(10, None));
        let of_old_leader = found(Moment::Time(6), &["@5", "SET a 1", "", "SET a 2", "PING", "", "@7"]);
        assert!(of_old_leader.can_begin_with(14, Some(5)) && !of_old_leader.can_begin_with(13, Some(5)));
    }

    #[test]
    fn a_time_that_came_twice_is_refused() {
        let log = ["@5", "@8", "SET a 1", "@6", "SET a 2", "@9"];
        assert!(search(Moment::Time(7), &log).unwrap_err().contains("went back"));
        assert_eq!(found(Moment::Time(9), &log).cut.index, 16);
    }

    #[test]
    fn the_writes_before_a_flush_in_its_own_entry_are_kept() {
        let own = "MULTI; FLUSHDB ASYNC; DEL __raft_restore__~1~done; EXEC";
        let log = ["FLUSHDB", &format!("SET a 1; MULTI; SET b 1; FLUSHALL; EXEC; {own}"), own];
        assert_eq!(found(Moment::BeforeFlush, &log).cut, Cut { index: 12, bytes: entry("SET a 1").len() });
        assert_eq!(search(Moment::BeforeFlush, &log[2..]), Ok(None));
    }

    #[test]
    fn expiry_is_the_last_write_unless_the_write_before_it_has_set_its_deadline() {
        let (key, field) = (None, |name: &str| Some(name.as_bytes().to_vec()));
        for (log, index, expired) in [
            (["PEXPIREAT a 5000", "@5", "dEL a", "dEL b"], 11, vec![]),
            (["PEXPIREAT a 9000", "@5", "dEL a", "DeL a"], 13, vec![]),
            (["PEXPIREAT a 5000", "PERSIST a", "@5", "dEL a"], 14, vec![key]),
            (["HSET a f v", "hDEL a f", "HdEL a g", "PFCOUNT a"], 12, vec![field("f"), field("g")]),
            (["hDEL a f", "MULTI; HSET a f v; hDEL a g; EXEC", "", ""], 12, vec![]),
            (["DEL a", "MULTI; dEL a; DEL __raft_restore__~1~done; EXEC", "", ""], 11, vec![]),
        ] {
            let found =
                found(Moment::BeforeWrite { database: 0, key: b"a".into(), counts_expiry: true }, &log);
            assert_eq!((found.cut.index, found.expired), (index, expired), "{log:?}");
        }
    }

    #[test]
    fn a_restore_is_found_by_its_receipt() {
        let log = [
            "DEL __raft_restore__~1~abandoned",
            "SET a 1; MULTI; DEL a; DEL __raft_restore__~2~done~a~*; EXEC",
            "DEL __raft_restore__~2~abandoned",
        ];
        let before = |id: &str| search(Moment::BeforeRestore(id.into()), &log);
        let found = before("2").unwrap().unwrap();
        assert_eq!(found.cut, Cut { index: 12, bytes: entry("SET a 1").len() });
        assert_eq!((found.pattern, before("3")), (Some(b"a *".to_vec()), Ok(None)));
    }

    #[test]
    fn only_a_whole_log_proves_that_a_restore_has_changed_nothing() {
        let from = |first| {
            let mut search = Search::new(Moment::BeforeRestore("1".into()), first);
            search.take(&entry("DEL __raft_restore__~1~abandoned"));
            assert!(search.is_abandoned());
            search.finish(100)
        };
        assert!(from(1).unwrap_err().contains("has changed nothing"));
        assert_eq!(from(11), Ok(None));
    }
}
