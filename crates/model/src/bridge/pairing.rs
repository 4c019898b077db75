//! What the main thread needs for the rule of `consensus/pairing.rs`: as a follower's its endorsement, and as a leader's
//! whose endorsements count.

use crate::links::{Endorsement, Incarnation};
use redisraft_consensus::Term;
use std::sync::{Mutex, MutexGuard};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pairing {
    #[default]
    None,
    Follower(Endorsement),
    /// The server was promoted in this term, and the leader is paired with the nodes that these processes count as.
    Leader {
        term: Term,
        followers: [Option<Incarnation>; 2],
    },
}

/// The raft thread sets it after each step of the core, and before any message of that step leaves. So no other node has
/// heard of a state that is later than the one which the main thread reads.
#[derive(Default)]
pub struct SharedPairing(Mutex<Pairing>);

impl SharedPairing {
    fn lock(&self) -> MutexGuard<'_, Pairing> {
        self.0.lock().expect("no holder of this lock can panic")
    }

    pub fn set(&self, pairing: Pairing) {
        *self.lock() = pairing;
    }

    /// This node's endorsement for all reads that have begun by now.
    pub fn endorsement(&self) -> Option<Endorsement> {
        match *self.lock() {
            Pairing::Follower(endorsement) => Some(endorsement),
            _ => None,
        }
    }

    /// Whether the reads that have arrived with this endorsement need no round.
    pub fn accepts(&self, endorsement: Endorsement) -> bool {
        matches!(*self.lock(), Pairing::Leader { term, followers }
            if endorsement.term == term && followers.contains(&Some(endorsement.incarnation)))
    }
}
