//! The judge of the feature `messages`: no byte of a script's message reaches a subscriber before its commit (B1, B2).

use std::collections::BTreeMap;

/// The messages of scripts, by their payloads.
#[derive(Default)]
pub struct Messages {
    committed_us: BTreeMap<Vec<u8>, u64>,
    heard_us: Vec<(Vec<u8>, u64)>,
}

impl Messages {
    pub fn committed(&mut self, payload: &[u8], at_us: u64) {
        self.committed_us.insert(payload.into(), at_us);
    }

    pub fn heard(&mut self, payloads: impl Iterator<Item = Vec<u8>>, now_us: u64) {
        self.heard_us.extend(payloads.map(|payload| (payload, now_us)));
    }

    /// For the end of a seed, because a damaged disk can delay the judge's look at a committed entry.
    pub fn judge(&self) {
        for (payload, heard_us) in &self.heard_us {
            let committed_us = self.committed_us.get(payload);
            assert!(
                committed_us.is_some_and(|at_us| at_us <= heard_us),
                "B1: a subscriber hears '{}' at {heard_us} us, and it is committed at {committed_us:?}",
                payload.escape_ascii()
            );
        }
    }
}
