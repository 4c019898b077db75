//! Random runs of the model, with many keys, concurrent moves and a clock. `SEEDS=n` runs so many, from `FIRST=n` on.
//!
//! A run has deletions, retries, cancelled moves, purged logs and full targets. After the faults all moves must end,
//! all groups must agree, and no foreign key may be left. A last move of all slots must succeed.

use crate::model::{PAUSE_US, Setup, Way, World, Write, fingerprint, order, wish};
use redisraft_consensus::random::split_mix;
use redisraft_frontend::slots::{COUNT, Map, MoveState, Slots};
use redisraft_groups::call::{Action, text};
use redisraft_groups::step::Step;
use redisraft_resp::key_slot;
use std::collections::BTreeMap;

const TURNS: usize = 3000;
/// Less than the rest of an idle mover, so that a missed change of the map shows.
const HEALING_US: u64 = 30_000_000;

struct Run {
    random: u64,
    setup: Setup,
    world: World,
    keys: Vec<Vec<u8>>,
    /// For each thread: when it has last acted, and the map at the end of its last rest.
    rests: Vec<(u64, u64)>,
    /// For each group: until when it commits nothing, and until when it is cut off from the others.
    stalled_us: Vec<u64>,
    cut_us: Vec<u64>,
    /// The calls of `RAFT.ONCE`, for retries.
    sent: Vec<Write>,
}

impl Run {
    fn new(seed: u64) -> Run {
        let mut random = seed;
        let mut pick = |choices: &[usize]| choices[split_mix(&mut random) as usize % choices.len()];
        let count = pick(&[2, 3, 3, 4]);
        let keys: Vec<_> =
            (0..pick(&[2, 6, 16])).map(|at| text(format_args!("{{{}}}{at}", at % 7))).collect();
        let setup = Setup {
            confirms_reads: pick(&[0, 1]) == 1,
            // A scan that reads the log in between, and keys that are larger than a chunk. Both are slow.
            buckets: if seed % 32 == 3 { 1100 } else { pick(&[1, 20, 50]) as u64 },
            padding: if seed % 64 == 63 { 140_000 } else { 0 },
            entries_in_a_reply: pick(&[2, 10, usize::MAX]),
            ..Setup::default()
        };
        let (world, rests) = (World::new(count, &keys), vec![(0, 0); count * count]);
        Run {
            random,
            setup,
            world,
            keys,
            rests,
            stalled_us: vec![0; count],
            cut_us: vec![0; count],
            sent: Vec::new(),
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        (split_mix(&mut self.random) % bound as u64) as usize
    }

    fn pick<T: Clone>(&mut self, items: impl Fn(&Run) -> &[T]) -> Option<T> {
        let at = self.below(items(self).len().max(1));
        items(self).get(at).cloned()
    }

    fn map(&self, group: usize) -> &Map {
        &self.world.groups[group].committed.map
    }

    /// Lets a thread act, unless it rests. Returns whether it was awake.
    fn run(&mut self, at: usize, way: Way) -> bool {
        let (thread, now_us, (since_us, seen)) =
            (&self.world.threads[at], self.world.now_us, &mut self.rests[at]);
        if let Action::Rest(time_ms) = *thread.action {
            let map = fingerprint(&self.world.groups[thread.group].leader.data.map);
            if std::mem::replace(seen, map) == map && now_us < *since_us + time_ms * 1000 {
                return false;
            }
        }
        *since_us = now_us;
        let (from, to) = (thread.group, thread.callee());
        let is_cut = from != to && now_us < self.cut_us[from].max(self.cut_us[to]);
        self.world.run(&self.setup, at, if is_cut { Way::Broken } else { way });
        true
    }

    fn write(&mut self, group: usize) {
        let key = self.pick(|run| &run.keys).unwrap();
        let write = match self.below(200) {
            0 => Write::Flush,
            1..4 => Write::Rotate,
            4..40 => Write::Delete(key),
            40..70 => {
                let write = Write::Once { key, field: text(self.below(6)), sequence: self.sent.len() as u64 };
                self.sent.push(write.clone());
                write
            }
            70..100 => self.pick(|run| &run.sent).unwrap_or(Write::Increment(key)),
            100..140 => Write::Expire(key),
            _ => Write::Increment(key),
        };
        self.world.write(&self.setup, group, &write);
    }

    fn administer(&mut self, group: usize, turn: usize) {
        let step = match self.map(group).own().moves.last().map(|it| it.name.clone()) {
            Some(name) if self.below(8) == 0 => order(Step::Cancel { name: name.to_string() }),
            _ => {
                let [a, b] = [(); 2].map(|()| key_slot(&self.pick(|run| &run.keys).unwrap()));
                let runs =
                    [vec![(a, a), (b, b)], vec![(a.min(b), a.max(b))], vec![(0, a)], vec![(a, COUNT - 1)]];
                let (slots, asked) =
                    (Slots::of(runs[self.below(4)].clone()), self.below(self.world.groups.len()));
                wish(self.map(asked), &format!("m{turn}"), &slots)
            }
        };
        self.world.order(&self.setup, group, step);
    }

    fn fault(&mut self, group: usize, thread: usize) {
        let (kept, end) =
            (self.below(self.world.groups[group].tail.len() + 1), self.world.groups[group].end());
        let soon_us = self.world.now_us + self.below(300_000) as u64;
        match self.below(14) {
            kind @ 0..4 => self.world.elect(&self.setup, group, kept, kind == 0),
            4..6 => self.stalled_us[group] = soon_us,
            6 => self.cut_us[group] = soon_us + [0, 0, 0, 8 * PAUSE_US][self.below(4)],
            7 => self.world.groups[group].purge_before(end),
            8..10 => self.world.now_us += self.below(6 * PAUSE_US as usize) as u64,
            _ => _ = self.run(thread, Way::Broken),
        }
    }

    fn suffer(&mut self) {
        let (count, calm) = (self.world.groups.len(), [30, 100, 500][self.below(3)]);
        for turn in 0..TURNS {
            self.world.now_us += self.below(2000) as u64;
            let group = self.below(count);
            let thread = group * count + if self.below(2) == 0 { group } else { self.below(count) };
            // Faults matter most while there is a fence.
            let is_fenced = (0..count).any(|group| self.map(group).fence.is_some());
            if self.below(if is_fenced { calm / 3 } else { calm }) == 0 {
                self.fault(group, thread);
            }
            match (self.below(100), self.world.groups[group].tail.len(), self.world.late.len()) {
                (0, ..) => self.administer(group, turn),
                (1, _, late @ 1..) => {
                    let at = self.below(late);
                    self.world.deliver_late(&self.setup, at);
                }
                (2..12, ..) => self.write(group),
                (12..45, tail @ 1.., _) if self.world.now_us >= self.stalled_us[group] => {
                    let count = 1 + self.below(tail);
                    self.world.commit(&self.setup, group, count);
                }
                (45, ..) => _ = self.run(thread, Way::Deposed),
                (46, ..) => _ = self.run(thread, Way::OutOfMemory),
                _ => _ = self.run(thread, Way::Plain),
            }
        }
    }

    /// Runs without faults until all threads rest, all moves have ended, and all groups agree.
    fn heal(&mut self) {
        let (count, deadline_us) = (self.world.groups.len(), self.world.now_us + HEALING_US);
        self.cut_us.fill(0);
        loop {
            let awake = (0..count * count).filter(|at| self.run(*at, Way::Plain)).count();
            (0..count).for_each(|at| self.world.commit(&self.setup, at, self.world.groups[at].tail.len()));
            self.world.now_us += if awake == 0 { 25_000 } else { 500 };
            let maps = || (0..count).map(|group| self.map(group));
            let is_settled = |map: &Map| {
                (&map.owners, &map.groups) == (&self.map(0).owners, &self.map(0).groups)
                    && !(map.is_moving() || map.has_foreign_keys())
                    && !map.moves().any(|(_, it)| it.state.is_open())
            };
            if awake == 0 && maps().all(is_settled) {
                return assert_eq!(maps().map(|map| map.served().len()).sum::<usize>(), usize::from(COUNT));
            }
            assert!(
                self.world.now_us < deadline_us,
                "the groups do not settle: {:#?}",
                Vec::from_iter(maps())
            );
        }
    }
}

/// Returns how the moves under faults have ended.
fn simulate(seed: u64) -> Vec<MoveState> {
    let mut run = Run::new(seed);
    run.suffer();
    run.heal();
    let ends = run.map(0).moves().map(|(_, it)| it.state).collect();

    let target = usize::from(run.map(0).owned().contains(0));
    assert!(run.world.order(&run.setup, target, wish(run.map(target), "last", &Slots::all())));
    run.heal();
    assert_eq!(run.map(target).served(), Slots::all(), "a move without faults has failed");
    ends
}

#[test]
fn moves_lose_nothing_and_end_when_the_faults_do() {
    let (first, mut ends) = (crate::variable("FIRST").unwrap_or(0), BTreeMap::<_, u64>::new());
    for seed in first..first + crate::variable("SEEDS").unwrap_or(5) {
        let states = std::panic::catch_unwind(|| simulate(seed));
        for state in states.unwrap_or_else(|_| panic!("repeat this run with FIRST={seed} SEEDS=1")) {
            *ends.entry(state.name()).or_default() += 1;
        }
    }
    println!("the moves have ended as {ends:?}");
}
