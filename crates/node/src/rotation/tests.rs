//! Rotations among three nodes whose frames, disks and leaders the test controls.

use super::keyring::name;
use super::machine::{Effect, GRACE_US, Rotation, TIMEOUT_US, View};
use super::{KeyShare, Keyring};
use crate::frames::{Frame, PublicKey, RotationFrame};
use redisraft_consensus::random::split_mix;
use redisraft_consensus::{NodeId, Term};
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_model::records::origin;
use redisraft_model::secret_label::Label;
use redisraft_storage::limits::Secret;
use redisraft_storage::log::Secrets;
use std::collections::{BTreeMap, BTreeSet};

const FIRST: Secret = [7; 32];
const PERIOD_US: u64 = 100_000;
const NODES: [usize; 3] = [0, 1, 2];

/// Agrees like a key exchange, and hides nothing.
struct Share(PublicKey);

impl KeyShare for Share {
    fn public(&self) -> PublicKey {
        self.0
    }

    fn agree(self: Box<Self>, theirs: &PublicKey) -> Option<[u8; 32]> {
        Some(std::array::from_fn(|at| self.0[at] ^ theirs[at]))
    }
}

pub struct Disk {
    random: u64,
    secrets: Secrets,
    term: Term,
    writing: Option<Secrets>,
    result: Option<Result<(), String>>,
    is_full: bool,
    forwards: bool,
}

impl Disk {
    pub fn new(random: u64) -> Disk {
        let secrets = Secrets::One(FIRST);
        Disk { random, secrets, term: 0, writing: None, result: None, is_full: false, forwards: false }
    }
}

impl Keyring for Disk {
    fn random(&mut self) -> Secret {
        std::array::from_fn(|_| split_mix(&mut self.random) as u8)
    }

    fn key_share(&mut self) -> Option<Box<dyn KeyShare>> {
        Some(Box::new(Share(self.random())))
    }

    fn store(&mut self, secrets: Secrets) {
        self.writing = Some(secrets);
    }

    fn take_stored(&mut self) -> Option<Result<(), String>> {
        self.result.take()
    }

    fn forwards_under_former_secret(&self) -> bool {
        self.forwards
    }

    fn bid_farewell(&mut self, _: BTreeSet<NodeId>) {}
}

struct Member {
    rotation: Rotation,
    disk: Disk,
    term: Term,
    /// It has been elected in `term`, and has not been restarted since.
    leads: bool,
}

struct Cluster {
    members: Vec<Member>,
    /// The leader of each term.
    leaders: Vec<usize>,
    network: Vec<(usize, usize, RotationFrame)>,
    now_us: u64,
    /// The secrets that have been on any disk, now and at each request.
    seen: BTreeSet<Secret>,
    seen_before: Vec<BTreeSet<Secret>>,
    answers: BTreeMap<RequestId, Answer>,
    removals: u8,
    /// The secrets that removed nodes may know.
    lost: BTreeSet<Secret>,
    is_busy: bool,
}

impl Cluster {
    fn new() -> Cluster {
        let member = |node: usize| {
            let disk = Disk::new((node as u64) << 32);
            Member { rotation: Rotation::new(disk.secrets), disk, term: 0, leads: node == 0 }
        };
        Cluster {
            members: NODES.map(member).into(),
            leaders: vec![0],
            network: Vec::new(),
            now_us: 0,
            seen: [FIRST].into(),
            seen_before: Vec::new(),
            answers: BTreeMap::new(),
            removals: 0,
            lost: BTreeSet::new(),
            is_busy: false,
        }
    }

    fn turn(&mut self, node: usize, frame: Option<(usize, RotationFrame)>) {
        let Member { rotation, disk, term, leads } = &mut self.members[node];
        let view = View {
            id: node as NodeId,
            term: *term,
            leader: Some(self.leaders[*term as usize] as NodeId),
            is_term_durable: disk.term == *term,
            knows_all_members: *leads,
            others: NODES
                .iter()
                .filter(|other| **other != node)
                .map(|other| (*other as NodeId, "h:1"))
                .collect(),
            reserves_secret: true,
            removals: self.removals,
            may_rotate_unasked: !self.is_busy,
            now_us: self.now_us,
            period_us: PERIOD_US,
        };
        if let Some((from, frame)) = frame {
            rotation.receive(disk, &view, from as NodeId, frame);
        }
        if rotation.has_work() || *leads && rotation.label().removals != self.removals {
            rotation.turn(disk, &view);
        }
        assert!(rotation.deadline_us() > self.now_us, "the thread would turn in a loop");
        for effect in rotation.take_effects() {
            match effect {
                Effect::Send(to, frame) => {
                    let bytes = Frame::Rotation(frame.clone()).encode().header;
                    assert!(
                        !self.seen.iter().any(|secret| bytes.windows(32).any(|part| part == secret)),
                        "N23"
                    );
                    self.network.push((node, to as usize, frame));
                }
                Effect::Answer(request_id, answer) => {
                    let is_new = |member: &Member| {
                        self.seen_before[request_id as usize]
                            .iter()
                            .all(|old| !member.disk.secrets.accepts(*old))
                    };
                    assert!(answer != Answer::Ok || self.members.iter().all(is_new), "N22");
                    assert!(self.answers.insert(request_id, answer).is_none());
                }
            }
        }
    }

    fn write(&mut self, node: usize) {
        let disk = &mut self.members[node].disk;
        let Some(secrets) = disk.writing.take() else { return };
        if disk.is_full && matches!(secrets, Secrets::Prepared { .. }) {
            disk.result = Some(Err("no space".into()));
            return;
        }
        (disk.secrets, disk.result) = (secrets, Some(Ok(())));
        self.seen.extend(secrets.other());
        let held = self.held();
        assert!(held.iter().all(|one| held.iter().all(|other| other.accepts(one.used()))), "N21: {held:?}");
    }

    fn held(&self) -> Vec<Secrets> {
        self.members.iter().map(|member| member.disk.secrets).collect()
    }

    fn request(&mut self, node: usize) -> RequestId {
        let (Member { rotation, disk, .. }, request_id) =
            (&mut self.members[node], self.seen_before.len() as RequestId);
        self.seen_before.push(self.seen.clone());
        rotation.request(disk, request_id, self.now_us);
        request_id
    }

    /// A fourth node, which has been given every secret, is removed.
    fn remove(&mut self) {
        self.removals += 1;
        self.lost.extend(&self.seen);
    }

    fn restart(&mut self, node: usize) {
        let member = &mut self.members[node];
        (member.disk.writing, member.disk.result) = (None, None);
        (member.rotation, member.term, member.leads) =
            (Rotation::new(member.disk.secrets), member.disk.term, false);
    }

    /// The other nodes learn of the term later, if at all.
    fn elect(&mut self, node: usize) {
        let (member, term) = (&mut self.members[node], self.leaders.len() as Term);
        (member.term, member.disk.term, member.leads) = (term, term, true);
        self.leaders.push(node);
    }

    fn learn_term(&mut self, node: usize) {
        let (member, term) = (&mut self.members[node], self.leaders.len() as Term - 1);
        member.leads &= std::mem::replace(&mut member.term, term) == term;
    }

    /// Lets the nodes `up` work without faults until `done`, or for `time_us`.
    fn run_until(&mut self, up: &[usize], time_us: u64, done: impl Fn(&Cluster) -> bool) {
        for _ in 0..time_us / 20_000 {
            self.now_us += 20_000;
            for &node in up {
                self.learn_term(node);
                self.members[node].disk.term = self.members[node].term;
                self.write(node);
                if done(self) {
                    return;
                }
                self.turn(node, None);
            }
            for (from, to, frame) in std::mem::take(&mut self.network) {
                if up.contains(&to) {
                    self.turn(to, Some((from, frame)));
                }
            }
        }
    }

    fn run(&mut self, up: &[usize], time_us: u64) {
        self.run_until(up, time_us, |_| false);
    }

    fn assert_settled(&self) {
        assert!(
            self.held().iter().all(|held| *held == Secrets::One(self.held()[0].used())),
            "{:?}",
            self.held()
        );
        assert!(self.members.iter().all(|member| !member.rotation.has_work()));
        assert!(!self.lost.contains(&self.held()[0].used()), "a removed node knows the secret");
    }

    fn assert_refused(&self, request_id: RequestId, reason: &str) {
        let answer = &self.answers[&request_id];
        assert!(matches!(answer, Answer::Refused(text) if text.contains(reason)), "{answer:?}");
    }
}

/// Frames are lost, doubled and late by any time; former leaders go on; nodes restart in the middle of a write.
#[test]
fn no_order_of_events_leaves_a_member_out() {
    let mut rotated = 0;
    for mut seed in 0..150 {
        let mut cluster = Cluster::new();
        let mut below = |bound: usize| (split_mix(&mut seed) % bound as u64) as usize;
        let (calm, sloth) = ([30, 100, 400][below(3)], [2, 10, 40][below(3)]);
        for _ in 0..1500 {
            let node = below(3);
            match below(calm) {
                0 => cluster.elect(node),
                1 => cluster.restart(node),
                2 | 3 => drop(cluster.request(node)),
                4 => cluster.remove(),
                other if other % 8 == 0 => cluster.write(node),
                other if other % 8 == 1 && below(sloth) == 0 => cluster.learn_term(node),
                other if other % 8 == 2 && below(sloth) == 0 => {
                    cluster.members[node].disk.term = cluster.members[node].term
                }
                _ if cluster.network.is_empty() || below(8) == 0 => {
                    cluster.now_us += 30_000;
                    cluster.turn(node, None);
                }
                _ => {
                    let count = cluster.network.len();
                    let at = count - 1 - if below(4) == 0 { below(count) } else { 0 };
                    let (from, to, frame) = cluster.network[at].clone();
                    if below(8) > 0 {
                        cluster.network.remove(at);
                    }
                    cluster.turn(to, Some((from, frame)));
                }
            }
        }
        rotated += usize::from(cluster.held()[0].used() != FIRST);
        cluster.elect(below(3));
        cluster.run(&NODES, 2_000_000);
        cluster.assert_settled();
    }
    assert!(rotated > 30, "only {rotated} runs have rotated amid the faults");
}

#[test]
fn the_next_leader_finishes_a_rotation_after_any_step_and_the_request_is_answered() {
    for (steps, next) in (1..=9).flat_map(|steps| [(steps, 1), (steps, 2)]) {
        let mut cluster = Cluster::new();
        let request_id = cluster.request(2);
        for _ in 0..steps {
            let before = cluster.held();
            cluster.run_until(&NODES, 1_000_000, |cluster| cluster.held() != before);
            assert_ne!(cluster.held(), before);
        }
        cluster.restart(0);
        cluster.elect(next);
        cluster.run(&NODES, 2_000_000);
        assert_eq!(cluster.answers[&request_id], Answer::Ok);
        cluster.assert_settled();
    }
}

/// The former leader has not heard of the rotation, and would order the new secret dropped.
#[test]
fn a_member_that_could_forget_its_term_does_not_report_in_it() {
    let mut cluster = Cluster::new();
    cluster.request(0);
    cluster.run_until(&NODES, 1_000_000, |cluster| cluster.held()[1].other().is_some());
    cluster.elect(0);
    cluster.learn_term(1);
    cluster.network.clear();
    cluster.turn(1, Some((0, RotationFrame::Ask { term: 1 })));
    assert_eq!(cluster.network, []);
}

#[test]
fn an_order_of_a_former_term_or_for_another_stage_has_no_effect() {
    let mut cluster = Cluster::new();
    cluster.elect(2);
    cluster.request(2);
    cluster.run_until(&NODES, 1_000_000, |cluster| cluster.held()[1].other().is_some());
    cluster.turn(1, None);
    let (held, to) = (cluster.held()[1].map(name), Secrets::One(name(&FIRST)));
    let earlier = Secrets::Prepared { old: name(&FIRST), new: 5 };
    for (leader, term, from, is_obeyed) in [(0, 0, held, false), (2, 1, earlier, false), (2, 1, held, true)] {
        cluster.turn(1, Some((leader, RotationFrame::Order { term, from, to, sealed: None })));
        assert_eq!(cluster.members[1].disk.writing.is_some(), is_obeyed);
    }
}

#[test]
fn a_rotation_begins_without_a_member_and_ends_when_it_is_back_whoever_leads() {
    for leader in NODES {
        let mut cluster = Cluster::new();
        let request_id = cluster.request(1);
        cluster.run(&[0, 1], TIMEOUT_US + 1_000_000);
        let answer = &cluster.answers[&request_id];
        let pending = "PENDING the rotation has begun, and waits for node 2 at h:1";
        assert!(matches!(answer, Answer::Text(text) if text.starts_with(pending)), "{answer:?}");
        for node in NODES {
            cluster.restart(node);
        }
        cluster.elect(leader);
        cluster.run(&NODES, 1_000_000);
        cluster.assert_settled();
        assert_ne!(cluster.held()[0].used(), FIRST);
    }
}

#[test]
fn a_rotation_that_waits_is_not_promised_to_a_later_request() {
    let mut cluster = Cluster::new();
    cluster.request(1);
    cluster.run(&[0, 1], 1_000_000);
    let request_id = cluster.request(1);
    cluster.run(&[0, 1], TIMEOUT_US + 1_000_000);
    cluster.assert_refused(request_id, "an earlier rotation waits for node 2 at h:1");
    cluster.run(&NODES, 1_000_000);
    cluster.assert_settled();
    let new = cluster.held()[2].used();
    assert!(new != FIRST && origin::successor(&FIRST, new) == new, "external replicas go on");
}

#[test]
fn rotation_after_a_removal_begins_only_when_all_members_are_up_together_and_nothing_else_goes_on() {
    let mut cluster = Cluster::new();
    cluster.remove();
    for (up, is_busy) in [(&NODES[..], true), (&[0, 1], false), (&[0], false), (&[0, 2], false)] {
        cluster.is_busy = is_busy;
        cluster.run(up, 1_000_000);
        assert!(
            cluster.members.iter().all(|member| !member.rotation.is_under_way()),
            "a node could be added"
        );
        assert_eq!(cluster.held(), [Secrets::One(FIRST); 3]);
    }
    cluster.run(&NODES, 1_000_000);
    cluster.assert_settled();
    assert_eq!(cluster.seen.len(), 2, "one rotation is enough");
}

#[test]
fn rotation_after_a_removal_outlasts_any_step_and_leaves_the_trust_in_gateways_as_it_is() {
    for (steps, next, is_reserved) in
        (0..=8).flat_map(|steps| [(steps, 1, false), (steps, 2, false), (steps, 2, true)])
    {
        let mut cluster = Cluster::new();
        if is_reserved {
            cluster.request(0);
            cluster.run(&NODES, 1_000_000);
        }
        cluster.remove();
        for _ in 0..steps {
            let before = cluster.held();
            cluster.run_until(&NODES, 1_000_000, |cluster| cluster.held() != before);
        }
        NODES.into_iter().for_each(|node| cluster.restart(node));
        cluster.elect(next);
        cluster.run(&NODES, 2_000_000);
        cluster.assert_settled();
        assert_eq!(Label::of(&cluster.held()[0].used()), Label { is_reserved, removals: 1 });
    }
}

#[test]
fn a_full_disk_changes_nothing() {
    let mut cluster = Cluster::new();
    cluster.members[0].disk.is_full = true;
    let request_id = cluster.request(1);
    cluster.run(&NODES, 1_000_000);
    cluster.assert_refused(request_id, "node 0 cannot store a new secret, and nothing has changed: no space");
    cluster.assert_settled();
}

#[test]
fn the_former_secret_counts_for_a_while_if_a_forwarded_transaction_needs_it() {
    let mut cluster = Cluster::new();
    cluster.members[2].disk.forwards = true;
    let request_id = cluster.request(0);
    cluster.run(&NODES, GRACE_US);
    assert!(cluster.held().iter().all(|held| matches!(held, Secrets::Switched { .. })));
    cluster.run(&NODES, GRACE_US);
    assert_eq!(cluster.answers[&request_id], Answer::Ok);
}
