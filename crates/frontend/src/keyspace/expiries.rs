//! Ends the times to live of watched keys on time.
//!
//! A server deletes an expired key when a command looks for it, or when a random sample has it. Beside a million other
//! keys with a time to live, that sample may take an hour to come. A watcher sends no command, so the leader looks for it:
//!
//! ```text
//!   clues of all members' watchers --> a scan finds the keys that exist --.
//!                                      events name those that are written -+-> a timer for each -> a look at the key
//! ```
//!
//! A key counts as watched if it has the clue of a pattern (`model/effects/sieve.rs`). So no pattern is matched here.

use redisraft_model::effects::sieve::{Clue, Place, Sieve};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A clue is dropped if no member has named it for this long.
const KEPT_US: u64 = 60_000_000;
/// Beyond so many clues, the half that was named least recently is dropped. Members name those that they still need again.
const MAX_CLUES: usize = 1 << 17;
/// The memory for timers. Beyond it the latest ones are dropped, and a scan finds them again before their time.
const MAX_TIMER_BYTES: usize = 16 << 20;
/// A timer takes about so many bytes beside the name of its key.
const TIMER_BYTES: usize = 128;
/// One step looks at so many keys whose time has come, and scans so many.
const LOOKS: usize = 256;
const SCANNED: usize = 2048;
/// The pause after a step that has left work, and the longest pause.
const SHORT_PAUSE_MS: u64 = 2;
const LONG_PAUSE_MS: u64 = 50;

/// The leader's dataset. Times are in milliseconds since 1970.
pub trait Dataset {
    /// Returns when a key expires, and deletes it if that time has passed.
    fn look(&self, database: u32, key: &[u8]) -> Option<u64>;
    fn has_expiring_keys(&self, database: u32) -> bool;
    fn begin_scan(&self);
    /// Passes the next few keys of the scan to `each`. Returns whether there are more.
    fn scan(&self, database: u32, each: &mut dyn FnMut(&[u8])) -> bool;
}

type Key = (u32, Rc<[u8]>);

#[derive(Default)]
struct Timers {
    /// Invariant: both have the same keys with the same times. The time 0 stands for one that is not known yet.
    by_key: BTreeMap<Key, u64>,
    by_time: BTreeSet<(u64, Key)>,
    /// For each database that has watched keys without a timer, the earliest time at which one of them may expire.
    missing: BTreeMap<u32, u64>,
    bytes: usize,
}

impl Timers {
    fn set(&mut self, key: Key, at_ms: u64) {
        self.remove(&key);
        self.bytes += key.1.len() + TIMER_BYTES;
        self.by_key.insert(key.clone(), at_ms);
        self.by_time.insert((at_ms, key));
        while self.bytes > MAX_TIMER_BYTES {
            let (at_ms, key) = self.by_time.last().cloned().expect("they take memory");
            self.remove(&key);
            self.miss(key.0, at_ms);
        }
    }

    fn remove(&mut self, key: &Key) {
        if let Some(at_ms) = self.by_key.remove(key) {
            self.by_time.remove(&(at_ms, key.clone()));
            self.bytes -= key.1.len() + TIMER_BYTES;
        }
    }

    fn miss(&mut self, database: u32, at_ms: u64) {
        let earliest_ms = self.missing.entry(database).or_insert(at_ms);
        *earliest_ms = at_ms.min(*earliest_ms);
    }

    /// A key is over only after the millisecond of its time.
    fn take_due(&mut self, now_ms: u64) -> Option<Key> {
        let (_, key) = self.by_time.first().filter(|(at_ms, _)| *at_ms < now_ms).cloned()?;
        self.remove(&key);
        Some(key)
    }
}

#[derive(Default)]
pub struct Expiries {
    /// Each clue of the sieve, and when a member has last named it.
    named_us: BTreeMap<Clue, u64>,
    sieve: Sieve,
    tidied_us: u64,
    timers: Timers,
    /// The database that is being scanned, and since when.
    scan: Option<(u32, u64)>,
    /// How long the last scan has taken. The next one waits as long, so that new patterns cannot keep the server busy.
    scan_us: u64,
    rests_until_us: u64,
}

fn is_watched(sieve: &Sieve, database: u32, key: &[u8]) -> bool {
    let mut is_watched = false;
    sieve.find(database, key, |_| is_watched = true);
    is_watched
}

impl Expiries {
    pub fn is_idle(&self) -> bool {
        self.named_us.is_empty()
    }

    /// A member has watchers with these clues.
    pub fn on_clues(&mut self, clues: Vec<Clue>, now_us: u64) {
        for clue in clues {
            if self.named_us.insert(clue.clone(), now_us).is_none() {
                self.sieve.add(&clue);
                find_keys(&mut self.timers, &clue);
            }
        }
        if self.named_us.len() > MAX_CLUES {
            let mut times_us = Vec::from_iter(self.named_us.values().copied());
            self.drop_clues(*times_us.select_nth_unstable(MAX_CLUES / 2).1 + 1);
        }
    }

    fn drop_clues(&mut self, before_us: u64) {
        let old = self.named_us.extract_if(.., |_, named_us| *named_us < before_us);
        old.for_each(|(clue, _)| self.sieve.remove(&clue));
    }

    /// A keyspace event of the generic class. Each way of giving a key a time to live causes one.
    pub fn on_event(&mut self, database: u32, event: &[u8], key: &[u8]) {
        let may_give_time = matches!(event, b"expire" | b"restore" | b"rename_to" | b"move_to" | b"copy_to");
        if may_give_time && is_watched(&self.sieve, database, key) {
            self.timers.set((database, key.into()), 0);
        }
    }

    /// Keys have come without events: this server has begun to lead, or databases were swapped.
    pub fn start_over(&mut self) {
        (self.timers, self.scan, self.rests_until_us) = Default::default();
        self.named_us.keys().for_each(|clue| find_keys(&mut self.timers, clue));
    }

    /// Does a little work, and returns the milliseconds until the next step. `dataset` is `None` while the server must
    /// not write.
    pub fn step(&mut self, dataset: Option<&impl Dataset>, now_ms: u64, now_us: u64) -> u64 {
        if now_us >= self.tidied_us + KEPT_US / 4 {
            self.drop_clues(now_us.saturating_sub(KEPT_US));
            self.tidied_us = now_us;
        }
        if self.is_idle() {
            self.start_over();
        }
        let Some(dataset) = dataset else { return LONG_PAUSE_MS };
        for _ in 0..LOOKS {
            let Some(key) = self.timers.take_due(now_ms) else { break };
            if is_watched(&self.sieve, key.0, &key.1) {
                self.look(dataset, key, now_ms);
            }
        }
        self.begin_scan(dataset, now_ms, now_us);
        self.go_on_scanning(dataset, now_ms, now_us);
        let next_ms =
            self.timers.by_time.first().map_or(u64::MAX, |(at_ms, _)| at_ms.saturating_sub(now_ms) + 1);
        if self.scan.is_some() { SHORT_PAUSE_MS } else { next_ms.clamp(SHORT_PAUSE_MS, LONG_PAUSE_MS) }
    }

    fn look(&mut self, dataset: &impl Dataset, key: Key, now_ms: u64) {
        if let Some(at_ms) = dataset.look(key.0, &key.1) {
            // A server that has kept an expired key is asked again in the next step.
            self.timers.set(key, at_ms.max(now_ms));
        }
    }

    fn begin_scan(&mut self, dataset: &impl Dataset, now_ms: u64, now_us: u64) {
        if self.scan.is_some() || now_us < self.rests_until_us {
            return;
        }
        let soon_ms = now_ms + LONG_PAUSE_MS + 2 * self.scan_us / 1000;
        let earliest = self.timers.missing.iter().map(|(database, at_ms)| (*at_ms, *database)).min();
        if let Some((_, database)) = earliest.filter(|(at_ms, _)| *at_ms <= soon_ms) {
            self.timers.missing.remove(&database);
            if dataset.has_expiring_keys(database) {
                dataset.begin_scan();
                self.scan = Some((database, now_us));
            }
        }
    }

    fn go_on_scanning(&mut self, dataset: &impl Dataset, now_ms: u64, now_us: u64) {
        let Some((database, began_us)) = self.scan else { return };
        let (mut scanned, mut found, mut goes_on) = (0, Vec::new(), true);
        while goes_on && scanned < SCANNED && found.len() < LOOKS {
            scanned += 1;
            goes_on = dataset.scan(database, &mut |key| {
                scanned += 1;
                found.extend(is_watched(&self.sieve, database, key).then(|| Rc::from(key)));
            });
        }
        found.into_iter().for_each(|key| self.look(dataset, (database, key), now_ms));
        if !goes_on {
            (self.scan, self.scan_us) = (None, now_us - began_us);
            self.rests_until_us = now_us + self.scan_us;
        }
    }
}

/// Has the next steps find the keys that have this clue already.
fn find_keys(timers: &mut Timers, clue: &Clue) {
    match clue.place {
        Place::Whole => timers.set((clue.database, clue.bytes[..].into()), 0),
        Place::Start | Place::Anywhere => timers.miss(clue.database, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::{Cell, RefCell};

    /// Database 0 of a server that never samples its keys.
    #[derive(Default)]
    struct Server {
        now_ms: u64,
        keys: RefCell<BTreeMap<Vec<u8>, u64>>,
        cursor: RefCell<Vec<u8>>,
        scans: Cell<usize>,
        /// The most by which a key has outlived its time.
        late_ms: Cell<u64>,
    }

    impl Dataset for Server {
        fn look(&self, _: u32, key: &[u8]) -> Option<u64> {
            let at_ms = *self.keys.borrow().get(key)?;
            if at_ms >= self.now_ms {
                return Some(at_ms);
            }
            self.late_ms.update(|late_ms| late_ms.max(self.now_ms - at_ms));
            self.keys.borrow_mut().remove(key);
            None
        }

        fn has_expiring_keys(&self, _: u32) -> bool {
            !self.keys.borrow().is_empty()
        }

        fn begin_scan(&self) {
            self.cursor.take();
            self.scans.update(|scans| scans + 1);
        }

        fn scan(&self, _: u32, each: &mut dyn FnMut(&[u8])) -> bool {
            let keys = self.keys.borrow();
            let Some((key, _)) = keys.range(self.cursor.take()..).next() else { return false };
            each(key);
            self.cursor.replace([key, &[0][..]].concat());
            true
        }
    }

    impl Server {
        fn with(keys: impl IntoIterator<Item = (String, u64)>) -> Server {
            let keys = keys.into_iter().map(|(key, at_ms)| (key.into(), at_ms));
            Server { now_ms: 1, keys: RefCell::new(keys.collect()), ..Server::default() }
        }

        fn run_until(&mut self, expiries: &mut Expiries, end_ms: u64) -> Vec<String> {
            while self.now_ms < end_ms {
                self.now_ms += expiries.step(Some(&*self), self.now_ms, self.now_ms * 1000);
            }
            self.keys.borrow().keys().map(|key| key.escape_ascii().to_string()).collect()
        }
    }

    fn watching(pattern: &str) -> Expiries {
        let mut expiries = Expiries::default();
        expiries.on_clues(Clue::all_of(0, pattern.as_bytes()), 0);
        expiries
    }

    #[test]
    fn watched_keys_end_on_time_whether_they_are_older_than_the_watcher_or_not() {
        let keys = [("web:old", 500), ("web:renewed", 500), ("other", 500)].map(|(key, at)| (key.into(), at));
        let (mut server, mut expiries) = (Server::with(keys), watching("web:*"));
        server.run_until(&mut expiries, 100);
        for (key, at_ms) in [("web:new", 300), ("web:renewed", 900)] {
            server.keys.borrow_mut().insert(key.into(), at_ms);
            expiries.on_event(0, b"expire", key.as_bytes());
        }
        assert_eq!(server.run_until(&mut expiries, 800), ["other", "web:renewed"]);
        assert_eq!(server.run_until(&mut expiries, 1000), ["other"]);
        assert_eq!((server.late_ms.get() <= SHORT_PAUSE_MS, server.scans.get()), (true, 1));
    }

    #[test]
    fn a_whole_key_needs_no_scan_and_a_clue_that_nobody_names_is_dropped() {
        let (mut server, mut expiries) = (Server::with([("lock".into(), 500)]), watching("lock"));
        assert_eq!((server.run_until(&mut expiries, 600).len(), server.scans.get()), (0, 0));
        server.run_until(&mut expiries, 2 * KEPT_US / 1000);
        assert!(expiries.is_idle());
    }

    #[test]
    fn keys_whose_timers_do_not_fit_into_memory_are_found_again_in_time() {
        let long = "k".repeat(MAX_TIMER_BYTES / 8);
        let mut server = Server::with((1..=20).map(|key| (format!("{key}{long}"), key * 1000)));
        let mut expiries = watching("*");
        while server.now_ms < 21_000 {
            server.now_ms += expiries.step(Some(&server), server.now_ms, server.now_ms * 1000);
            assert!(expiries.timers.bytes <= MAX_TIMER_BYTES);
        }
        assert!(server.keys.borrow().is_empty() && server.late_ms.get() <= SHORT_PAUSE_MS);
        assert!((3..=6).contains(&server.scans.get()), "{:?}", server.scans);
    }
}
