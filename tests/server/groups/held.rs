//! A real move that stays open for as long as a test needs.
//!
//! A source has one fence at a time. The test plays a group `c` that has fenced slot 0 of `a`, so the move of all other
//! slots to `b` copies round after round, and cannot end.

use cluster::{Deployment, PATIENCE, wait_for};
use redisraft_frontend::slots::{Map, Slots};

pub struct HeldMove {
    c: Map,
}

/// Takes a step at the leader of a group, and returns the map in its reply.
pub fn step(all: &Deployment, group: usize, words: &[&[u8]]) -> Map {
    let reply = all.groups[group].client().repeat(&[&[&b"RAFT.STEP"[..], b"*"], words].concat());
    Map::decode(reply.array()[0].text().as_bytes()).expect("a map")
}

impl HeldMove {
    /// Returns when `b` has a copy of each key.
    pub fn begin(all: &Deployment) -> HeldMove {
        HeldMove::of(all, "1-16383")
    }

    /// The same for these slots, which must have all keys.
    pub fn of(all: &Deployment, slots: &str) -> HeldMove {
        let a = step(all, 0, &[b"MAP"]);
        // With the addresses of `a`, each call of `c` is refused at once.
        let newcomer = Map::new(&a.deployment, "c", &"c".repeat(32), a.own().nodes.clone());
        let mut c = step(all, 0, &[b"ADMIT", &newcomer.encode()]);
        c.want("hold", &Slots::of([(0, 0)])).expect("a slot of a");
        c.arrive("hold");
        assert!(step(all, 0, &[b"FENCE", &c.encode()]).is_fenced_for("hold"));
        // `RAFT.SLOTS MOVE` would wait some seconds for an answer of `c`.
        step(all, 1, &[b"WANT", &a.encode(), b"held", slots.as_bytes()]);
        wait_copied(all);
        HeldMove { c }
    }

    /// Lets the move end, and returns its line of `RAFT.SLOTS MOVES`.
    pub fn finish(mut self, all: &Deployment) -> String {
        self.c.own_arrived(0);
        step(all, 0, &[b"SYNC", &self.c.encode(), b"", b"false"]);
        all.wait_settled();
        let moves = all.run(1, "RAFT.SLOTS MOVES");
        moves
            .array()
            .iter()
            .map(|line| line.text())
            .find(|line| line.starts_with("move held "))
            .expect("the move")
    }
}

pub fn wait_copied(all: &Deployment) {
    wait_for("b to have as many keys as a", PATIENCE, || all.order(1, "DBSIZE") == all.order(0, "DBSIZE"));
}
