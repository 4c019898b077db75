//! All interleavings of the moves of one slot with one counter, within bounds. `SEARCH_MORE=n` widens them.
//!
//! The clock stands still. A group commits at once unless it is *stalled*, which ends in an election: an entry that is
//! committed late in the same leadership looks to all others like a request that comes late.
//!
//! By default two groups have one election or one broken connection, and three groups have up to three attempts without
//! a fault. The ignored test gives three groups a fault. Each step of `SEARCH_MORE` raises one more bound, and
//! multiplies the states, which are compared by a hash of 64 bits. A failure prints the events that lead to it.
//!
//! The mutants `moves-*` show that the search and the simulation find defects of the protocol. Three tests here do the
//! same for a gate that lets replies out early.

use crate::model::{NAMES, Setup, Shared, Way, World, Write, fingerprint, wish};
use redisraft_frontend::slots::Slots;
use redisraft_groups::call::Action;
use redisraft_groups::step::Step;
use redisraft_groups::steps::FIRST_CURSOR;
use redisraft_resp::key_slot;
use rustc_hash::FxHashSet;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

const KEY: &[u8] = b"counter";

/// How often each thing may still happen.
#[derive(Clone, Copy, Debug, Hash)]
struct Bounds {
    attempts: u64,
    writes: u64,
    expiries: u64,
    /// Of maps, by an envoy.
    exchanges: u64,
    elections: u64,
    /// Of connections.
    breaks: u64,
    /// Calls that reach a deposed leader.
    strays: u64,
}

const CALM: Bounds =
    Bounds { attempts: 1, writes: 1, expiries: 0, exchanges: 0, elections: 0, breaks: 0, strays: 0 };

#[derive(Clone, Copy)]
enum Event {
    Run(usize, Way),
    Late(usize),
    Increment(usize),
    Expire(usize),
    Stall(usize),
    Elect { group: usize, kept: usize, is_same_node: bool },
}

#[derive(Clone, Hash)]
struct State {
    world: World,
    left: Bounds,
    /// A bit for each group.
    stalled: usize,
    /// How many moves were asked for.
    wishes: usize,
}

struct Search {
    setup: Setup,
    /// Each move is asked for as soon as its target takes the wish.
    wishes: Vec<(usize, Shared<Action>)>,
    seen: FxHashSet<u64>,
    /// The events that have led to a panic.
    story: Vec<String>,
    highest_version: u64,
}

fn spend(left: &mut u64) -> Option<()> {
    left.checked_sub(1).map(|rest| *left = rest)
}

/// The group metadata never changes here, and the table of `RAFT.ONCE` is empty.
fn shows_nothing(action: &Action) -> bool {
    match action {
        Action::Step(_, Step::Scan { cursor, .. }) => **cursor != *FIRST_CURSOR,
        other => matches!(other, Action::Step(_, Step::Metadata)),
    }
}

impl State {
    fn is_stalled(&self, group: usize) -> bool {
        self.stalled & 1 << group != 0
    }

    fn events(&self) -> Vec<Event> {
        let State { world, left, .. } = self;
        // Without faults, a step that neither shows nor changes anything commutes with all other events.
        if self.stalled == 0
            && left.elections + left.breaks == 0
            && let Some(at) = world.threads.iter().position(|it| shows_nothing(&it.action))
        {
            return vec![Event::Run(at, Way::Plain)];
        }
        let mut events: Vec<Event> = (0..world.late.len()).map(Event::Late).collect();
        for (at, thread) in world.threads.iter().enumerate() {
            let (step, callee) = (thread.step(), &*world.groups[thread.callee()]);
            let map = &callee.leader.data.map;
            let is_idle = match step {
                b"TELL" => left.exchanges == 0,
                b"NEXT" => map.to_clean_up.is_empty() && !map.own().moves.iter().any(|it| it.state.is_open()),
                _ => false,
            };
            if is_idle || thread.held.is_some() {
                continue;
            }
            events.push(Event::Run(at, Way::Plain));
            if step == b"TELL" && map.fence.is_some() {
                events.push(Event::Run(at, Way::Overdue));
            }
            if left.breaks > 0 && step != b"TELL" {
                events.push(Event::Run(at, Way::Broken));
            }
            if callee.deposed.is_some() && thread.callee() != thread.group {
                events.push(Event::Run(at, Way::Deposed));
            }
        }
        for (group, state) in world.groups.iter().enumerate() {
            if left.writes > 0 {
                events.push(Event::Increment(group));
            }
            if left.expiries > 0 {
                events.push(Event::Expire(group));
            }
            if self.is_stalled(group) {
                for kept in 0..=state.tail.len() {
                    events.extend([false, true].map(|is_same_node| Event::Elect {
                        group,
                        kept,
                        is_same_node,
                    }));
                }
            } else if left.elections > 0 {
                events.push(Event::Stall(group));
            }
        }
        events
    }

    fn describe(&self, event: Event) -> String {
        match event {
            Event::Run(at, way) => {
                let thread = &self.world.threads[at];
                let (from, to) = (NAMES[thread.group], NAMES[thread.callee()]);
                format!("{from} -> {to}: {} ({way:?})", thread.step().escape_ascii())
            }
            Event::Late(at) => self.world.describe_late(at),
            Event::Increment(group) => format!("INCR at {}", NAMES[group]),
            Event::Expire(group) => format!("the key expires at {}", NAMES[group]),
            Event::Stall(group) => format!("{} stops committing", NAMES[group]),
            Event::Elect { group, kept, is_same_node } => {
                let node = if is_same_node { "the same" } else { "another" };
                format!("{} elects {node} node, which keeps {kept} entries of the tail", NAMES[group])
            }
        }
    }
}

impl Search {
    /// Returns `None` if the event is refused, or exceeds a bound.
    fn after(&self, mut state: State, event: Event) -> Option<State> {
        let (State { world, left, stalled, .. }, setup) = (&mut state, &self.setup);
        match event {
            Event::Run(at, way) => {
                let thread = &world.threads[at];
                match thread.step() {
                    _ if way == Way::Deposed => spend(&mut left.strays)?,
                    _ if way == Way::Broken => spend(&mut left.breaks)?,
                    b"TELL" => spend(&mut left.exchanges)?,
                    b"NEXT" if !world.groups[thread.group].leader.data.map.has_foreign_keys() => {
                        spend(&mut left.attempts)?
                    }
                    _ => {}
                }
                world.run(setup, at, way);
            }
            Event::Late(at) => world.deliver_late(setup, at),
            Event::Increment(group) => spend(&mut left.writes)
                .filter(|()| world.write(setup, group, &Write::Increment(KEY.into())))?,
            Event::Expire(group) => spend(&mut left.expiries)
                .filter(|()| world.write(setup, group, &Write::Expire(KEY.into())))?,
            Event::Stall(group) => {
                spend(&mut left.elections)?;
                *stalled |= 1 << group;
            }
            Event::Elect { group, kept, is_same_node } => {
                *stalled &= !(1 << group);
                world.elect(setup, group, kept, is_same_node);
            }
        }
        Some(self.settled(state))
    }

    /// Does all that needs no choice. Entries that nobody will read are purged, so that more states are equal.
    fn settled(&self, mut state: State) -> State {
        while let Some((target, wish)) = self.wishes.get(state.wishes) {
            if !state.world.order(&self.setup, *target, wish.clone()) {
                break;
            }
            state.wishes += 1;
        }
        for group in 0..state.world.groups.len() {
            let count = state.world.groups[group].tail.len();
            if count > 0 && !state.is_stalled(group) {
                state.world.commit(&self.setup, group, count);
            }
        }
        let (world, mut needed) = (&mut state.world, [u64::MAX; NAMES.len()]);
        for at in 0..world.threads.len() {
            if let Action::Rest(_) = *world.threads[at].action {
                world.run(&self.setup, at, Way::Plain);
            }
            if let Some((group, index)) = world.threads[at].reads {
                needed[group] = needed[group].min(index);
            }
        }
        for (group, needed) in world.groups.iter_mut().zip(needed) {
            let index = group.end().min(needed);
            if index > group.first {
                group.purge_before(index);
            }
        }
        state
    }

    fn visit(&mut self, state: State) {
        if !self.seen.insert(fingerprint(&state)) {
            return;
        }
        let target = &state.world.groups[self.wishes[state.wishes - 1].0];
        self.highest_version =
            self.highest_version.max(target.committed.map.owners.at(key_slot(KEY)).version);
        for event in state.events() {
            let visit = || self.after(state.clone(), event).map(|next| self.visit(next));
            if let Err(panic) = catch_unwind(AssertUnwindSafe(visit)) {
                self.story.insert(0, state.describe(event));
                resume_unwind(panic);
            }
        }
    }
}

/// Searches the moves from the first group to each of `targets`.
fn search(setup: Setup, targets: &[usize], mut left: Bounds) {
    let Bounds { exchanges, attempts, writes, elections, breaks, strays, .. } = &mut left;
    let widened = [exchanges, attempts, elections, breaks, writes, strays];
    (0..crate::variable("SEARCH_MORE").unwrap_or(0) as usize).for_each(|at| *widened[at % 6] += 1);

    let world = World::new(targets.iter().max().unwrap() + 1, &[KEY.into()]);
    let (map, slots) = (&world.groups[0].committed.map, Slots::of([(key_slot(KEY), key_slot(KEY))]));
    let wishes = targets.iter().zip(1..).map(|(to, number)| (*to, wish(map, &format!("m{number}"), &slots)));
    let mut search = Search {
        setup,
        wishes: wishes.collect(),
        seen: FxHashSet::default(),
        story: Vec::new(),
        highest_version: 0,
    };
    let start = search.settled(State { world, left, stalled: 0, wishes: 0 });
    let result = catch_unwind(AssertUnwindSafe(|| search.visit(start)));
    println!("{} states within {left:?}", search.seen.len());
    search.story.iter().for_each(|line| println!("    {line}"));
    result.unwrap_or_else(|panic| resume_unwind(panic));
    assert!(search.highest_version > targets.len().min(2) as u64, "the slot has moved too seldom");
}

const FAILOVER: Bounds = Bounds { exchanges: 1, elections: 1, ..CALM };

#[test]
fn either_leader_loses_its_tail() {
    search(Setup::default(), &[1], FAILOVER);
}

#[test]
fn a_deposed_leader_answers() {
    for bounds in
        [Bounds { strays: 2, exchanges: 0, ..FAILOVER }, Bounds { strays: 1, writes: 0, ..FAILOVER }]
    {
        search(Setup { confirms_reads: false, ..Setup::default() }, &[1], bounds);
    }
}

#[test]
fn requests_come_late_or_twice() {
    search(Setup::default(), &[1], Bounds { attempts: 2, exchanges: 1, breaks: 1, ..CALM });
}

#[test]
fn an_expiry_at_either_group_is_announced_once() {
    search(Setup::default(), &[1], Bounds { writes: 2, expiries: 2, exchanges: 1, ..CALM });
}

#[test]
fn two_targets_compete() {
    search(Setup::default(), &[1, 2], Bounds { attempts: 2, exchanges: 1, writes: 0, ..CALM });
}

#[test]
fn the_slot_returns_while_a_third_group_copies() {
    search(Setup::default(), &[1, 2, 0], Bounds { attempts: 3, ..CALM });
}

#[test]
#[ignore = "takes minutes: scripts/release.sh long"]
fn three_groups_have_a_fault() {
    for fault in [Bounds { elections: 1, ..CALM }, Bounds { breaks: 1, ..CALM }] {
        search(Setup::default(), &[1, 2], Bounds { attempts: 2, exchanges: 1, writes: 0, ..fault });
    }
}

#[test]
#[should_panic(expected = "is given slots that it lacks")]
fn finds_that_an_uncommitted_map_is_told() {
    search(Setup { unheld: &[b"OWN"], ..Setup::default() }, &[1], FAILOVER);
}

#[test]
#[should_panic(expected = "is suspended")]
fn finds_a_fence_before_the_commit_of_its_arrival() {
    search(Setup { unheld: &[b"NEXT", b"NOTE"], ..Setup::default() }, &[1], Bounds { writes: 0, ..FAILOVER });
}

#[test]
#[should_panic(expected = "is given slots that it lacks")]
fn finds_an_end_that_is_answered_before_its_commit() {
    search(Setup { unheld: &[b"SYNC"], ..Setup::default() }, &[1], FAILOVER);
}
