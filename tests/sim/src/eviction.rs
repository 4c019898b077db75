//! The feature `eviction`: servers with `maxmemory` and the policy `volatile-random`, and the judge of their evictions.
//!
//! Clients give most registers a time to live that outlasts the seed, so only an eviction can take them. A committed
//! eviction is an operation of the history at the moment of its commit. No client may see it earlier, all must see it
//! later, and none may see one that is rolled back.

use crate::coverage;
use crate::history::History;
use crate::redis::dataset::{Dataset, MAP_DB, TEXT_DB};
use linearizability::{Event, Operation};
use redisraft_consensus::Index;
use redisraft_frontend::slots::{KEY, Map};
use redisraft_resp::key_slot;

/// A time to live that no seed reaches.
pub const LASTING_MS: u64 = 3_600_000;

/// An eviction is replicated as `DEL`, or as `UNLINK` with `lazyfree-lazy-eviction`. The model writes these names in
/// lower case, by which the judge tells them from other deletions. The module ignores the case.
pub const EVICTIONS: [&[u8]; 2] = [b"del", b"unlink"];

/// The evictions that one cluster has committed.
#[derive(Default)]
pub struct Evictions {
    events: Vec<(u32, Event)>,
}

impl Evictions {
    /// Entry `index`, which was committed at `at_us`, evicts a register from `dataset`.
    pub fn take(&mut self, (index, at_us): (Index, u64), key: &[u8], dataset: &Dataset) {
        let name = String::from_utf8_lossy(key);
        let value = dataset
            .text(TEXT_DB, key)
            .unwrap_or_else(|| panic!("entry {index} evicts {name}, which is gone"));
        let bundle = name.trim_matches(|letter: char| !letter.is_ascii_digit()).parse().expect("a register");
        let map = dataset.bytes(MAP_DB, KEY).map(|bytes| Map::decode(bytes).expect("a map"));
        let slot = key_slot(key);
        let (answered_us, operation) = match map.filter(|map| !map.served().contains(slot)) {
            None => {
                coverage::mark("eviction committed");
                (Some(at_us), Operation::DeleteIfEqual { value, removed: Some(true) })
            }
            // The target may have copied the key before.
            Some(map) if map.fenced().contains(slot) => (None, Operation::ExpireRegister { value }),
            // The key is a copy of one that another group serves, and clients must not miss it.
            Some(_) => return coverage::mark("key evicted that another group serves"),
        };
        self.events.push((bundle, Event { sent_us: at_us, answered_us, operation }));
    }

    pub fn add_to(&mut self, history: &mut History) {
        for (bundle, event) in self.events.drain(..) {
            history.bundles.entry(bundle).or_default().push(event);
        }
    }
}
