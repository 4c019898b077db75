//! Finds the patterns that a key may match, in a time that does not grow with their number.
//!
//! A pattern is represented by a *clue*: plain bytes that all its matches have. `job:*` has the clue "begins with
//! `job:`". A key without the clue does not match, and a key with it may.

use redisraft_text::glob;
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;

/// Only so many bytes of a longer run are a clue, unless they are a whole key.
const MAX_CLUE_BYTES: usize = 48;
/// A longer key is not searched, and may have any clue.
const MAX_SEARCHED_BYTES: usize = 4096;

/// The number that a sieve gives each of its clues. A later clue has a higher one.
pub type ClueId = u64;
/// Stands for all clues.
pub const ANY_CLUE: ClueId = 0;

/// Where in a key the bytes of a clue are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    Whole,
    Start,
    Anywhere,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Clue {
    pub database: u32,
    pub place: Place,
    pub bytes: Vec<u8>,
}

impl Clue {
    /// The clues of a pattern, of which there is at least one. The one about the start of a key comes first.
    pub fn all_of(database: u32, pattern: &[u8]) -> Vec<Clue> {
        let mut literals = glob::literals(pattern);
        if literals.len() == 1 {
            return vec![Clue { database, place: Place::Whole, bytes: literals.remove(0) }];
        }
        let clue = |(at, mut bytes): (usize, Vec<u8>)| {
            bytes.truncate(MAX_CLUE_BYTES);
            Clue { database, place: if at == 0 { Place::Start } else { Place::Anywhere }, bytes }
        };
        literals.into_iter().enumerate().filter(|(at, it)| *at == 0 || !it.is_empty()).map(clue).collect()
    }

    /// Whether all keys of the database have it.
    pub fn says_nothing(&self) -> bool {
        self.place != Place::Whole && self.bytes.is_empty()
    }
}

/// A tree with one level for each byte.
#[derive(Default)]
struct Trie {
    /// The clue that ends here.
    clue: Option<ClueId>,
    /// Invariant: they are sorted, and each leads to a clue.
    children: Vec<(u8, Trie)>,
}

impl Trie {
    fn is_empty(&self) -> bool {
        self.clue.is_none() && self.children.is_empty()
    }

    fn search(&self, byte: u8) -> Result<usize, usize> {
        self.children.binary_search_by_key(&byte, |(own, _)| *own)
    }

    fn set(&mut self, bytes: &[u8], clue: Option<ClueId>) {
        let Some((byte, rest)) = bytes.split_first() else {
            self.clue = clue;
            return;
        };
        let at = self.search(*byte).unwrap_or_else(|at| {
            self.children.reserve_exact(1);
            self.children.insert(at, (*byte, Trie::default()));
            at
        });
        self.children[at].1.set(rest, clue);
        if self.children[at].1.is_empty() {
            self.children.remove(at);
        }
    }

    /// Finds the clues with which `bytes` begins, and returns the number of steps.
    fn find(&self, bytes: &[u8], found: &mut impl FnMut(ClueId)) -> usize {
        let (mut node, mut depth) = (self, 0);
        loop {
            if let Some(clue) = node.clue {
                found(clue);
            }
            let Some(Ok(at)) = bytes.get(depth).map(|byte| node.search(*byte)) else { return depth + 1 };
            (node, depth) = (&node.children[at].1, depth + 1);
        }
    }
}

/// The clues of one database, by their place.
#[derive(Default)]
struct Database {
    whole: FxHashMap<Vec<u8>, ClueId>,
    start: Trie,
    anywhere: Trie,
}

#[derive(Default)]
pub struct Sieve {
    /// The id of each clue, and how often it was added and not removed.
    clues: BTreeMap<Clue, (ClueId, usize)>,
    databases: BTreeMap<u32, Database>,
    newest: ClueId,
}

impl Sieve {
    pub fn add(&mut self, clue: &Clue) -> ClueId {
        if let Some((id, uses)) = self.clues.get_mut(clue) {
            *uses += 1;
            return *id;
        }
        self.newest += 1;
        self.clues.insert(clue.clone(), (self.newest, 1));
        self.set(clue, Some(self.newest));
        self.newest
    }

    /// Takes back one [`Sieve::add`].
    pub fn remove(&mut self, clue: &Clue) {
        let (_, uses) = self.clues.get_mut(clue).expect("it was added");
        *uses -= 1;
        if *uses == 0 {
            self.clues.remove(clue);
            self.set(clue, None);
        }
    }

    fn set(&mut self, clue: &Clue, id: Option<ClueId>) {
        let database = self.databases.entry(clue.database).or_default();
        match (clue.place, id) {
            (Place::Whole, Some(id)) => _ = database.whole.insert(clue.bytes.clone(), id),
            (Place::Whole, None) => _ = database.whole.remove(&clue.bytes),
            (Place::Start, _) => database.start.set(&clue.bytes, id),
            (Place::Anywhere, _) => database.anywhere.set(&clue.bytes, id),
        }
        if database.whole.is_empty() && database.start.is_empty() && database.anywhere.is_empty() {
            self.databases.remove(&clue.database);
        }
    }

    /// How often the clue was added and not removed.
    pub fn uses(&self, clue: &Clue) -> usize {
        self.clues.get(clue).map_or(0, |(_, uses)| *uses)
    }

    /// The id of the clue that was added last.
    pub fn newest(&self) -> ClueId {
        self.newest
    }

    /// Passes each clue that the key has to `found`, perhaps several times. Returns the number of steps.
    pub fn find(&self, database: u32, key: &[u8], mut found: impl FnMut(ClueId)) -> usize {
        let Some(Database { whole, start, anywhere }) = self.databases.get(&database) else { return 1 };
        let mut steps = start.find(key, &mut found);
        if key.len() > MAX_SEARCHED_BYTES {
            if !(whole.is_empty() && anywhere.is_empty()) {
                found(ANY_CLUE);
            }
            return steps;
        }
        if !whole.is_empty() {
            whole.get(key).copied().into_iter().for_each(&mut found);
            steps += key.len() / 8;
        }
        if !anywhere.is_empty() {
            steps += (0..key.len()).map(|at| anywhere.find(&key[at..], &mut found)).sum::<usize>();
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn found(sieve: &Sieve, database: u32, key: &[u8]) -> Vec<ClueId> {
        let mut all = Vec::new();
        sieve.find(database, key, |id| all.push(id));
        all
    }

    #[test]
    fn a_key_has_only_the_clues_of_its_database_and_its_bytes() {
        let mut sieve = Sieve::default();
        let clues = ["job:*", "job:1", "jo*", "*:1?"].map(|it| Clue::all_of(0, it.as_bytes()).pop().unwrap());
        assert_eq!(clues.each_ref().map(|clue| sieve.add(clue)), [1, 2, 3, 4]);
        assert_eq!(found(&sieve, 0, b"job:1"), [3, 1, 2, 4]);
        assert_eq!(found(&sieve, 0, b"a job:12"), [4]);
        assert_eq!(found(&sieve, 0, &[b'k'; MAX_SEARCHED_BYTES + 1]), [ANY_CLUE]);
        assert_eq!(found(&sieve, 1, b"job:1"), [0; 0]);
        assert_eq!(sieve.add(&clues[0]), 1);
        clues.iter().for_each(|clue| sieve.remove(clue));
        assert_eq!(found(&sieve, 0, b"job:1"), [1]);
        sieve.remove(&clues[0]);
        assert!(sieve.databases.is_empty() && sieve.clues.is_empty());
    }

    proptest! {
        #[test]
        fn a_match_has_every_clue_of_its_pattern(pattern in r"[ab*?\[\]\\^-]{0,6}", key in r"[ab*\\]{0,4}") {
            let mut sieve = Sieve::default();
            let ids = Vec::from_iter(Clue::all_of(0, pattern.as_bytes()).iter().map(|it| sieve.add(it)));
            let found = found(&sieve, 0, key.as_bytes());
            prop_assert!(!glob::matches(pattern.as_bytes(), key.as_bytes()) || ids.iter().all(|id| found.contains(id)));
        }
    }
}
