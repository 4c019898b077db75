//! The scripts that the clients of this node have used. A server caches scripts for itself, and a forwarded connection outlives the
//! server that has executed them, so a client could not know that it must load them again.
//!
//! Before a command names a script by its hash, the script is *settled* with the leader of this term: this node gives
//! the leader its body, or fetches the body if this node lacks it. A node that begins to lead loads all its scripts
//! into its server.
//!
//! The module can load a script only by `SCRIPT LOAD`, which *pins* the script: the server never evicts it, even if the
//! client has only used `EVAL`. So a node counts the pinned scripts, and empties its server's cache when there are too
//! many.

use crate::forwarding::command::encode;
use crate::scripts::hides_writes;
use bytes::Bytes;
use redisraft_consensus::Term;
use redisraft_resp::{Part, parse_part};
use std::collections::{BTreeMap, HashMap};

/// The limit for scripts that came only by `EVAL`, as in the cache of Redis since 7.4.
const MAX_EVALUATED: usize = 500;
/// The bytes of all scripts, each with [`OVERHEAD_BYTES`].
const MAX_BYTES: usize = 64 << 20;
const OVERHEAD_BYTES: usize = 256;

/// The SHA-1 of a script, in lower-case hex.
pub type Hash = [u8; 40];

pub fn hash_of(body: &[u8]) -> Hash {
    sha1_smol::Sha1::from(body).digest().to_string().as_bytes().try_into().expect("40 digits")
}

/// What a command does with the cache of scripts.
#[derive(Debug, PartialEq, Eq)]
pub enum Use<'a, 'w> {
    /// The command carries a script's body. `is_kept`: the command is `SCRIPT LOAD`, so the server never evicts the
    /// script.
    Brings {
        body: &'w [u8],
        is_kept: bool,
    },
    Names(&'a [&'w [u8]]),
    Flushes,
}

impl<'a, 'w> Use<'a, 'w> {
    pub fn of(words: &'a [&'w [u8]]) -> Option<Self> {
        let is = |word: &[u8], wanted: &[&[u8]]| wanted.iter().any(|one| word.eq_ignore_ascii_case(one));
        let brings = |body, is_kept| {
            (!hides_writes(|at| words.get(at).copied())).then_some(Use::Brings { body, is_kept })
        };
        match words {
            [name, _, _, inner @ ..] if is(name, &[b"raft.once"]) && !is(inner.first()?, &[b"raft.once"]) => {
                Use::of(inner)
            }
            [name, body, _, ..] if is(name, &[b"eval", b"eval_ro"]) => brings(body, false),
            [name, _, _, ..] if is(name, &[b"evalsha", b"evalsha_ro"]) => Some(Use::Names(&words[1..2])),
            [name, ..] if !is(name, &[b"script"]) => None,
            [_, verb, body] if is(verb, &[b"load"]) => brings(body, true),
            [_, verb, hashes @ ..] if is(verb, &[b"exists", b"show"]) => Some(Use::Names(hashes)),
            [_, verb] if is(verb, &[b"flush"]) => Some(Use::Flushes),
            [_, verb, how] if is(verb, &[b"flush"]) && is(how, &[b"sync", b"async"]) => Some(Use::Flushes),
            _ => None,
        }
    }
}

/// A script as it was when a command looked it up. The command keeps this copy, even if the cache drops the script
/// meanwhile.
#[derive(Clone)]
pub struct Script {
    pub hash: Hash,
    body: Option<Bytes>,
    /// The term whose leader has the script, or has been asked for it.
    pub settled_in: Option<Term>,
}

impl Script {
    pub fn body(&self) -> Option<&Bytes> {
        self.body.as_ref()
    }

    /// The command that sends the script to the leader, or fetches it from there. It needs no ACL permission.
    pub fn settling_command(&self) -> Bytes {
        match self.body() {
            Some(body) => encode(&[b"RAFT.FORWARD", b"GIVE", body]),
            None => encode(&[b"RAFT.FORWARD", b"FETCH", &self.hash]),
        }
    }
}

/// The eviction order, lowest first: whether the script came by `SCRIPT LOAD`, then the number of its last use.
type Rank = (bool, u64);

struct Entry {
    body: Bytes,
    settled_in: Option<Term>,
    /// This node's server has the script in its own cache.
    is_loaded: bool,
    /// The script is counted in [`ScriptCache::pinned`].
    is_pinned: bool,
    rank: Rank,
}

#[derive(Default)]
pub struct ScriptCache {
    scripts: HashMap<Hash, Entry>,
    ranks: BTreeMap<Rank, Hash>,
    uses: u64,
    evaluated: usize,
    bytes: usize,
    /// The number of scripts that the module has pinned in this node's server since the server's cache was last
    /// emptied.
    pinned: usize,
}

impl ScriptCache {
    /// The scripts that this node's server is known to have.
    pub fn loaded(&self) -> Vec<Hash> {
        self.ranks.values().filter(|hash| self.is_loaded(hash)).copied().collect()
    }

    pub fn is_loaded(&self, hash: &Hash) -> bool {
        self.scripts.get(hash).is_some_and(|entry| entry.is_loaded)
    }

    /// This node's server has the script now. Returns whether that was known.
    pub fn note_loaded(&mut self, hash: &Hash) -> bool {
        self.scripts.get_mut(hash).is_some_and(|entry| std::mem::replace(&mut entry.is_loaded, true))
    }

    /// Another node has given this server a script.
    pub fn note_given(&mut self) {
        self.pinned += 1;
    }

    /// Returns whether the caller must empty the cache of this node's server, and the scripts that it then loads there.
    pub(super) fn load_all(&mut self) -> (bool, Vec<Bytes>) {
        let must_flush = self.pinned >= MAX_EVALUATED;
        self.pinned = if must_flush { 0 } else { self.pinned };
        for entry in self.scripts.values_mut() {
            let is_counted = entry.is_pinned && !must_flush;
            (entry.is_loaded, entry.is_pinned) = (true, !entry.rank.0);
            self.pinned += usize::from(entry.is_pinned && !is_counted);
        }
        (must_flush, self.ranks.values().map(|hash| self.scripts[hash].body.clone()).collect())
    }

    /// `is_kept`: the script has come by `SCRIPT LOAD`.
    pub fn learn(&mut self, hash: Hash, body: &[u8], is_kept: bool) {
        let new = || Entry {
            body: Bytes::copy_from_slice(body),
            settled_in: None,
            is_loaded: false,
            is_pinned: false,
            rank: (false, 0),
        };
        let mut entry = self.remove(&hash).unwrap_or_else(new);
        entry.rank.0 |= is_kept;
        self.insert(hash, entry);
    }

    /// The script that a client names, without a body if it is not known here. Returns `None` if the word is no hash.
    pub fn name(&mut self, word: &[u8]) -> Option<Script> {
        let mut hash: Hash = word.try_into().ok()?;
        hash.make_ascii_lowercase();
        let Some(entry) = self.remove(&hash) else {
            return Some(Script { hash, body: None, settled_in: None });
        };
        let script = Script { hash, body: Some(entry.body.clone()), settled_in: entry.settled_in };
        self.insert(hash, entry);
        Some(script)
    }

    pub(super) fn is_settled(&self, script: &Script, term: Term) -> bool {
        script.settled_in == Some(term)
            || self.scripts.get(&script.hash).is_some_and(|entry| entry.settled_in == Some(term))
    }

    pub(super) fn settle(&mut self, hash: &Hash, term: Term) {
        self.scripts.entry(*hash).and_modify(|entry| entry.settled_in = Some(term));
    }

    /// Takes the reply to [`Script::settling_command`], which has the body after a `FETCH`.
    pub(super) fn learn_from_leader(&mut self, hash: Hash, reply: &[u8]) {
        if let Ok(Some((Part::Bulk(body), _))) = parse_part(reply) {
            self.learn(hash, body, true);
        }
    }

    pub fn forget(&mut self, hash: &Hash) {
        self.remove(hash);
    }

    /// Forgets the script unless some server is known to have compiled it.
    pub(super) fn forget_untried(&mut self, hash: &Hash) {
        if self.scripts.get(hash).is_some_and(|entry| entry.settled_in.is_none() && !entry.is_loaded) {
            self.remove(hash);
        }
    }

    fn remove(&mut self, hash: &Hash) -> Option<Entry> {
        let entry = self.scripts.remove(hash)?;
        self.ranks.remove(&entry.rank);
        self.evaluated -= usize::from(!entry.rank.0);
        self.bytes -= entry.body.len() + OVERHEAD_BYTES;
        Some(entry)
    }

    fn insert(&mut self, hash: Hash, mut entry: Entry) {
        self.uses += 1;
        entry.rank.1 = self.uses;
        self.evaluated += usize::from(!entry.rank.0);
        self.bytes += entry.body.len() + OVERHEAD_BYTES;
        self.ranks.insert(entry.rank, hash);
        self.scripts.insert(hash, entry);
        while self.evaluated > MAX_EVALUATED || self.bytes > MAX_BYTES {
            let lowest = *self.ranks.values().next().expect("something is counted");
            self.remove(&lowest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_classified_by_their_use_of_the_script_cache() {
        let brings = |is_kept| Some(Use::Brings { body: b"x", is_kept });
        for (line, expected) in [
            ("EVAL_RO x 0", brings(false)),
            ("script LOAD x", brings(true)),
            ("RAFT.ONCE me 1 EVALSHA a 0", Some(Use::Names(&[b"a"]))),
            ("SCRIPT EXISTS a b", Some(Use::Names(&[b"a", b"b"]))),
            ("SCRIPT FLUSH async", Some(Use::Flushes)),
            ("SCRIPT FLUSH never", None),
            ("SCRIPT LOAD redis.set_repl(0)", None),
            ("FUNCTION LOAD x", None),
            ("RAFT.ONCE me 1", None),
        ] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            assert_eq!(Use::of(&words), expected, "{line}");
        }
        assert_eq!(&hash_of(b"return 1"), b"e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
    }

    #[test]
    fn script_cache_of_the_server_is_flushed_only_when_evaluated_scripts_have_piled_up() {
        let flushes = |leaderships: usize, new_scripts: usize| {
            let (mut cache, mut numbers) = (ScriptCache::default(), 0u64..);
            cache.learn(hash_of(b"stable"), b"stable", false);
            let lead = |_: &usize| {
                let bodies = numbers.by_ref().take(new_scripts).map(u64::to_le_bytes);
                bodies.for_each(|body| cache.learn(hash_of(&body), &body, false));
                cache.load_all().0
            };
            (0..leaderships).filter(lead).collect::<Vec<_>>()
        };
        assert_eq!([flushes(1000, 0), flushes(5, 200), flushes(3, 600)], [vec![], vec![3, 4], vec![1, 2]]);
    }

    #[test]
    fn scripts_that_other_nodes_have_given_count_towards_a_flush() {
        let mut cache = ScriptCache::default();
        (1..MAX_EVALUATED).for_each(|_| cache.note_given());
        assert!(!cache.load_all().0);
        cache.note_given();
        assert!(cache.load_all().0);
    }

    #[test]
    fn scripts_that_were_only_evaluated_and_long_unused_are_dropped_first() {
        let mut cache = ScriptCache::default();
        let learn = |cache: &mut ScriptCache, body: &[u8], is_kept| {
            cache.learn(hash_of(body), body, is_kept);
            hash_of(body)
        };
        let [loaded, used, unused] = [b"a", b"b", b"c"].map(|body| learn(&mut cache, body, body == b"a"));
        cache.name(&used.to_ascii_uppercase());
        (1..MAX_EVALUATED).for_each(|number| _ = learn(&mut cache, &number.to_le_bytes(), false));
        assert_eq!([loaded, used, unused].map(|hash| cache.scripts.contains_key(&hash)), [true, true, false]);
        cache.learn([0; 40], &vec![0; MAX_BYTES - OVERHEAD_BYTES], true);
        assert_eq!((cache.scripts.len(), cache.evaluated, cache.bytes), (1, 0, MAX_BYTES));
    }
}
