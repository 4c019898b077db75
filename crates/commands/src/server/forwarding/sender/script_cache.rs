//! The scripts that the clients of this node have used. A server caches scripts for itself, and a forwarded connection outlives the
//! server that has executed them, so a client could not know that it must load them again.
//!
//! Before a command names a script by its hash, the script is *settled* with the leader of this term by an errand: this node gives
//! the leader its body, or fetches that if it has none. A node that begins to lead loads all that it has.

use super::pipeline::encode;
use crate::resp::{parse_part, Part};
use crate::server::scripts::hides_writes;
use bytes::Bytes;
use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

/// So many scripts are kept that came only by `EVAL`, as in the cache of Redis since 7.4.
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
    /// `is_loaded`: by `SCRIPT LOAD`, so the server never evicts it.
    Brings {
        body: &'w [u8],
        is_loaded: bool,
    },
    Names(&'a [&'w [u8]]),
    Flushes,
}

impl<'a, 'w> Use<'a, 'w> {
    pub fn of(words: &'a [&'w [u8]]) -> Option<Self> {
        let is = |word: &[u8], wanted: &[&[u8]]| wanted.iter().any(|one| word.eq_ignore_ascii_case(one));
        let brings = |body, is_loaded| {
            (!hides_writes(|at| words.get(at).copied())).then_some(Use::Brings { body, is_loaded })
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

pub struct Script {
    pub hash: Hash,
    body: OnceCell<Bytes>,
    /// The term whose leader has the script, or has been asked for it.
    settled_in: Cell<Option<u64>>,
    /// This node's server has it in its cache.
    pub is_here: Cell<bool>,
}

impl Script {
    fn new(hash: Hash) -> Rc<Script> {
        Rc::new(Script {
            hash,
            body: OnceCell::new(),
            settled_in: Cell::new(None),
            is_here: Cell::new(false),
        })
    }

    pub fn body(&self) -> Option<&Bytes> {
        self.body.get()
    }

    pub fn is_settled(&self, term: u64) -> bool {
        self.settled_in.get() == Some(term)
    }

    /// Whether no server is known to have compiled the script.
    pub fn is_untried(&self) -> bool {
        self.settled_in.get().is_none() && !self.is_here.get()
    }

    pub fn settle(&self, term: u64) {
        self.settled_in.set(Some(term));
    }

    /// The command that settles the script. It needs no right of any user.
    pub fn errand(&self) -> Bytes {
        match self.body() {
            Some(body) => encode(&[b"RAFT.FORWARD", b"GIVE", body]),
            None => encode(&[b"RAFT.FORWARD", b"FETCH", &self.hash]),
        }
    }
}

/// A script is dropped before all that have a higher rank: whether it was loaded, and the number of its last use.
type Rank = (bool, u64);

#[derive(Default)]
pub struct Library {
    /// All of these have a body.
    scripts: HashMap<Hash, (Rc<Script>, Rank)>,
    ranks: BTreeMap<Rank, Hash>,
    uses: u64,
    evaluated: usize,
    bytes: usize,
}

impl Library {
    pub fn all(&self) -> Vec<Rc<Script>> {
        self.ranks.values().map(|hash| self.scripts[hash].0.clone()).collect()
    }

    pub fn learn(&mut self, hash: Hash, body: &[u8], is_loaded: bool) -> Rc<Script> {
        let (script, was_loaded) = self.forget(&hash).unwrap_or_else(|| (Script::new(hash), false));
        script.body.get_or_init(|| Bytes::copy_from_slice(body));
        self.insert(script.clone(), is_loaded || was_loaded);
        script
    }

    /// The script that a client names, without a body if it is not known here. Returns `None` if the word is no hash.
    pub fn name(&mut self, word: &[u8]) -> Option<Rc<Script>> {
        let mut hash: Hash = word.try_into().ok()?;
        hash.make_ascii_lowercase();
        let Some((script, is_loaded)) = self.forget(&hash) else { return Some(Script::new(hash)) };
        self.insert(script.clone(), is_loaded);
        Some(script)
    }

    /// Handles the reply to the script's errand. A leader of release 0.2 answers with an error, and is not asked again.
    pub fn conclude(&mut self, script: &Script, reply: &[u8], term: u64) {
        script.settle(term);
        if let Ok(Some((Part::Bulk(body), _))) = parse_part(reply) {
            self.learn(script.hash, body, true).settle(term);
        }
    }

    /// Returns the script, and whether it was loaded.
    pub fn forget(&mut self, hash: &Hash) -> Option<(Rc<Script>, bool)> {
        let (script, rank) = self.scripts.remove(hash)?;
        self.ranks.remove(&rank);
        self.evaluated -= usize::from(!rank.0);
        self.bytes -= bytes_of(&script);
        Some((script, rank.0))
    }

    fn insert(&mut self, script: Rc<Script>, is_loaded: bool) {
        self.uses += 1;
        self.evaluated += usize::from(!is_loaded);
        self.bytes += bytes_of(&script);
        self.ranks.insert((is_loaded, self.uses), script.hash);
        self.scripts.insert(script.hash, (script, (is_loaded, self.uses)));
        while self.evaluated > MAX_EVALUATED || self.bytes > MAX_BYTES {
            let lowest = *self.ranks.values().next().expect("something is counted");
            self.forget(&lowest);
        }
    }
}

fn bytes_of(script: &Script) -> usize {
    script.body().expect("the library has no script without a body").len() + OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_bring_name_or_flush_scripts() {
        let brings = |is_loaded| Some(Use::Brings { body: b"x", is_loaded });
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
    fn scripts_that_were_only_evaluated_and_long_unused_are_dropped_first() {
        let mut library = Library::default();
        let learn = |library: &mut Library, body: &[u8], is_loaded| {
            library.learn(hash_of(body), body, is_loaded).hash
        };
        let [loaded, used, unused] = [b"a", b"b", b"c"].map(|body| learn(&mut library, body, body == b"a"));
        library.name(&used.to_ascii_uppercase());
        (1..MAX_EVALUATED).for_each(|number| _ = learn(&mut library, &number.to_le_bytes(), false));
        assert_eq!(
            [loaded, used, unused].map(|hash| library.scripts.contains_key(&hash)),
            [true, true, false]
        );
        library.learn([0; 40], &vec![0; MAX_BYTES - OVERHEAD_BYTES], true);
        assert_eq!((library.all().len(), library.evaluated, library.bytes), (1, 0, MAX_BYTES));
    }
}
