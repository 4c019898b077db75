//! Tests the coordinator against a model of two masters with a replica each. Clients write between any two calls.

use super::*;
use redisraft_frontend::slots::{Map, Slots};

const OWN_VALUES: MinReplicas = MinReplicas { count: 1, lag_s: 7 };

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Failover,
    /// The replica is promoted, and its master does not know.
    SplitBrain,
    OpenSlot,
    MovedSlot,
    SilentReplica,
    /// The replica restarts, and so loses its fence unless that was saved.
    RestartedReplica,
    CrashedNewNode,
    ClientLeaves,
}

#[derive(Clone, Default)]
struct NewNode {
    map: Option<Map>,
    polls: u64,
    logged: u64,
    /// The offset at which the node has founded its cluster.
    founded: Option<u64>,
    is_down: bool,
}

#[derive(Default)]
struct World {
    now_ms: u64,
    /// The nodes 0 and 1 begin as masters, and 2 and 3 as their replicas.
    old: Vec<OldNode>,
    /// The values in each old node's configuration file. Node 2 has no file.
    files: [MinReplicas; 4],
    new: [NewNode; 2],
    /// The offset of each original master's stream.
    streams: [u64; 2],
    /// For each new node, how many writes to its keys any old node has acknowledged.
    answered: [u64; 2],
    fault: Option<(u64, Fault)>,
    calls: u64,
    silent: Option<usize>,
    has_client_left: bool,
    commits: u64,
}

fn named() -> Vec<Named> {
    (0..2).map(|at| Named { name: format!("g{at}"), address: at.to_string(), slots: None }).collect()
}

impl World {
    fn new(fault: Option<(u64, Fault)>) -> World {
        let node = |(at, slots): (usize, &str)| OldNode {
            address: format!("old:{at}"),
            id: at.to_string(),
            slots: slots.parse().unwrap(),
            position: (format!("stream{}", at % 2), 0),
            min_replicas: OWN_VALUES,
            ..OldNode::default()
        };
        let old = ["0-99", "100-16383", "none", "none"].into_iter().enumerate().map(node).collect();
        World { old, fault, files: [OWN_VALUES; 4], ..World::default() }
    }

    fn run(&mut self, number: u64) -> Result<(), String> {
        let result = take_over(self, &named(), Some("old:0"), MinReplicas::fence(number)).map(drop);
        self.new.iter_mut().filter(|it| it.founded.is_none()).for_each(|it| it.map = None);
        self.tick();
        result
    }

    fn tick(&mut self) {
        self.calls += 1;
        if let Some((_, fault)) = self.fault.filter(|(call, _)| *call == self.calls) {
            self.strike(fault);
        }
        for (at, node) in self.old.iter_mut().enumerate() {
            if !node.slots.is_empty() && !node.min_replicas.is_fence() {
                node.position.1 += 1;
                self.answered[at % 2] += 1;
                self.streams[at % 2] += u64::from(at < 2);
            }
        }
    }

    fn strike(&mut self, fault: Fault) {
        match fault {
            Fault::Failover | Fault::SplitBrain => {
                (self.old[3].slots, self.old[3].position.0) = (self.old[1].slots.clone(), "promoted".into());
                if fault == Fault::Failover {
                    self.old[1].slots = Slots::default();
                }
            }
            Fault::OpenSlot => self.old[0].migration = Some("slot 99 is open".into()),
            Fault::MovedSlot => {
                (self.old[0].slots, self.old[1].slots) = (Slots::of([(0, 98)]), Slots::of([(99, 16383)]))
            }
            Fault::SilentReplica => self.silent = Some(3),
            Fault::RestartedReplica => self.old[3].min_replicas = self.files[3],
            Fault::CrashedNewNode => self.new[1].is_down = true,
            Fault::ClientLeaves => self.has_client_left = true,
        }
    }

    fn reach(&mut self, address: &str) -> Result<&mut OldNode, String> {
        self.tick();
        let at = self.old.iter().position(|node| node.address == address).unwrap();
        match self.silent == Some(at) {
            true => Err(format!("{address} did not answer")),
            false => Ok(&mut self.old[at]),
        }
    }

    #[track_caller]
    fn assert_nothing_lost(&self) {
        assert_eq!(self.new.each_ref().map(|it| it.founded), self.answered.map(Some), "{:?}", self.fault);
    }
}

impl Host for World {
    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn sleep(&mut self, time_ms: u64) {
        self.now_ms += time_ms;
    }

    fn set_deadline(&mut self, _: Option<u64>) {}

    fn is_awaited(&self) -> bool {
        !self.has_client_left
    }

    fn look(&mut self, addresses: &[&str]) -> Vec<Result<OldNode, String>> {
        let listed = |node: &OldNode| Listed {
            id: node.id.clone(),
            address: Some(node.address.clone()),
            is_myself: false,
            is_failed: false,
            slots: Slots::default(),
            open_slot: None,
        };
        let others: Vec<Listed> = self.old.iter().map(listed).collect();
        let look = |at: &&str| self.reach(at).map(|node| OldNode { others: others.clone(), ..node.clone() });
        addresses.iter().map(look).collect()
    }

    fn check_configurable(&mut self, address: &str) -> Result<(), String> {
        self.reach(address).map(drop)
    }

    fn configure(&mut self, nodes: &[(&str, MinReplicas)]) -> Vec<Result<(), String>> {
        assert!(nodes.iter().all(|(_, it)| !it.is_fence()) || self.new.iter().all(|it| it.polls > 2), "T4");
        nodes
            .iter()
            .map(|(address, values)| self.reach(address).map(|it| it.min_replicas = *values))
            .collect()
    }

    fn save(&mut self, addresses: &[&str]) -> Vec<Result<(), String>> {
        let save = |address: &&str| {
            let OldNode { id, min_replicas, .. } = self.reach(address)?.clone();
            let at = id.parse::<usize>().ok().filter(|at| *at != 2).ok_or("no file")?;
            self.files[at] = min_replicas;
            Ok(())
        };
        addresses.iter().map(save).collect()
    }

    fn step(&mut self, node: &Named, step: &TakeoverStep) -> Result<Phase, String> {
        self.tick();
        self.commits += u64::from(matches!(step, TakeoverStep::Commit(_)));
        let at: usize = node.address.parse().unwrap();
        let new = &mut self.new[at];
        match step {
            _ if new.is_down => return Err(format!("cannot connect to {node}")),
            TakeoverStep::Poll => new.polls += 1,
            TakeoverStep::Begin(map) => (new.map, new.polls) = (Some(Map::decode(&map.encode())?), 0),
            TakeoverStep::Commit(_) => new.founded = Some(new.logged),
        }
        // The log catches up only a little with each call.
        new.logged = self.streams[at].min(new.logged + 3);
        Ok(match &new.map {
            None => Phase::Copying(format!("stream{at}")),
            Some(map) if new.founded.is_some() => Phase::Founded(map.clone().into()),
            Some(_) if new.polls <= 2 => Phase::Busy,
            Some(_) => Phase::Logging(new.logged),
        })
    }
}

/// Runs one takeover for each call at which `fault` can occur. Returns the final world and the result of each run.
fn at_each_call(fault: Fault) -> impl Iterator<Item = (World, Result<(), String>)> {
    let mut calm = World::new(None);
    calm.run(1).unwrap();
    (1..=calm.calls).map(move |call| {
        let mut world = World::new(Some((call, fault)));
        let result = world.run(1);
        (world, result)
    })
}

#[test]
fn each_node_founds_a_suspended_cluster_with_all_writes_of_its_master() {
    let mut world = World::new(None);
    assert_eq!(world.run(1), Ok(()));
    world.assert_nothing_lost();
    let map = world.new[1].map.as_ref().unwrap();
    assert_eq!((map.owned().to_string(), map.to_clean_up.to_string()), ("100-16383".into(), "0-99".into()));
    assert_eq!((is_first(map), old_master(map)), (true, Some("old:1")));
    assert!(world.old.iter().all(|node| node.min_replicas.is_fence()));
}

#[test]
fn old_node_that_cannot_save_its_fence_is_named() {
    let taken = take_over(&mut World::new(None), &named(), Some("old:0"), MinReplicas::fence(1)).unwrap();
    assert_eq!(taken.warnings, [fence::unsaved("old:2", "no file")]);
}

#[test]
fn takeover_with_a_fault_in_the_old_cluster_is_lossless_or_is_undone() {
    use Fault::*;
    for fault in [Failover, SplitBrain, OpenSlot, MovedSlot, SilentReplica, RestartedReplica, ClientLeaves] {
        let (mut successes, mut refusals) = (0, 0);
        for (world, result) in at_each_call(fault) {
            let Err(reason) = result else {
                world.assert_nothing_lost();
                assert!([0, 1, 3].iter().all(|at| world.files[*at].is_fence()), "{:?}", world.fault);
                successes += 1;
                continue;
            };
            refusals += 1;
            assert_eq!(world.commits, 0, "{reason}");
            let nodes = world.old.iter().zip(world.files);
            for (node, _) in nodes.filter(|(node, file)| [node.min_replicas, *file] != [OWN_VALUES; 2]) {
                let remedy = format!("{} may still refuse writes", node.address);
                assert!(fault == SilentReplica && reason.contains(&remedy), "{:?}: {reason}", world.fault);
            }
        }
        assert!(successes > 0 && refusals > 0, "{fault:?}");
    }
}

#[test]
fn repeated_takeover_succeeds_after_a_new_node_crashes_at_any_moment() {
    let mut resumed = 0;
    for (mut world, result) in at_each_call(Fault::CrashedNewNode).filter(|(_, result)| result.is_err()) {
        let is_fenced = world.commits > 0;
        assert!(world.old.iter().all(|node| node.min_replicas.is_fence() == is_fenced), "{result:?}");
        resumed += u64::from(is_fenced);
        assert!(world.run(2).is_err());
        world.new[1].is_down = false;
        assert_eq!(world.run(3), Ok(()), "{result:?}");
        world.assert_nothing_lost();
    }
    assert!(resumed > 0);
}

/// The first node has founded its cluster, and the second has not.
fn interrupted() -> World {
    let mut worlds = at_each_call(Fault::CrashedNewNode).map(|(world, _)| world);
    let mut world = worlds.find(|it| it.commits > 0 && it.new[1].founded.is_none()).unwrap();
    world.new[1].is_down = false;
    world
}

#[test]
fn failed_repeat_of_a_partial_takeover_keeps_the_fence() {
    let mut world = interrupted();
    world.has_client_left = true;
    assert!(world.run(2).unwrap_err().contains("stays fenced"));
    assert!(world.old.iter().all(|node| node.min_replicas == MinReplicas::fence(1)));
}

#[test]
fn founded_cluster_is_refused_after_its_fence_was_lifted_or_replaced() {
    for values in [OWN_VALUES, MinReplicas::fence(9)] {
        let mut world = interrupted();
        world.old.iter_mut().for_each(|node| node.min_replicas = values);
        assert!(world.run(2).unwrap_err().contains("g0=0 was taken over earlier, and may lack writes"));
    }
}

#[test]
fn half_formed_takeover_can_be_repeated_only_while_the_fence_is_in_place() {
    let mut world = World::new(None);
    assert_eq!(world.run(1), Ok(()));
    let form = |node: &mut NewNode| node.map = Some(Map::new("formed", "g", "cluster", Vec::new()));
    form(&mut world.new[0]);
    assert_eq!(world.run(2), Ok(()));
    world.old[0].min_replicas = OWN_VALUES;
    assert!(world.run(3).unwrap_err().contains("g1=1 was taken over earlier, and may lack writes"));
    form(&mut world.new[1]);
    assert!(world.run(4).unwrap_err().contains("nothing was taken over now"));
}

#[test]
fn each_master_needs_exactly_one_new_node() {
    let refusal =
        |nodes: &[Named]| take_over(&mut World::new(None), nodes, Some("old:0"), MinReplicas::fence(1));
    let missing = refusal(&named()[..1]).unwrap_err();
    assert!(missing.contains("no named node copies the master old:1, which owns the slots 100-16383"));
    let twice = [named(), vec![Named { name: "twin".into(), ..named()[1].clone() }]].concat();
    assert!(refusal(&twice).unwrap_err().contains("g1=1 and twin=1 both copy old:1"));
}
