//! Tests of the leader's rounds, with a model of each node's server.

use super::*;
use redisraft_model::dataset::slices::sample::{Content, Keys};
use redisraft_model::dataset::slices::{ItemDigest, Order, carry_out, read_given};

const SECOND_US: u64 = 1_000_000;
const SLICE_US: u64 = 500;
const STEPS: u32 = 10;

/// Node 1 leads, and each slice has [`STEPS`] steps.
struct Cluster {
    slices: Slices,
    view: View,
    interval_us: u64,
    keys: Vec<Keys>,
    /// A node, and how many slices it leaves unanswered.
    silent: (NodeId, u32),
    attempts: u64,
    /// The keys that the leader has read.
    read: Vec<String>,
    results: Vec<(u64, u64)>,
    /// The nodes that were told that they are wrong, and why.
    wrong: Vec<(NodeId, String)>,
    overruled: Vec<NodeId>,
}

fn text(text: &str) -> Content {
    Content::String(text.into())
}

impl Cluster {
    fn new(size: u64) -> Cluster {
        let mut keys = Keys::default();
        (0..600).for_each(|at| keys.set(0, &format!("k{at:03}"), text("v")));
        keys.set(2, "last", Content::Other(Some(1)));
        let member = |id| Member { id, voting: true, server: "redis 8.0.2".parse().ok(), has_failed: false };
        Cluster {
            slices: Slices::new(0),
            view: View {
                id: 1,
                now_us: 0,
                epoch: Some(1),
                members: (1..=size).map(member).collect(),
                last: 9,
                leader_prevails: true,
            },
            interval_us: HOUR_US,
            keys: vec![keys; size as usize],
            silent: (0, 0),
            attempts: 0,
            read: Vec::new(),
            results: Vec::new(),
            wrong: Vec::new(),
            overruled: Vec::new(),
        }
    }

    fn node(&mut self, id: usize) -> &mut Keys {
        &mut self.keys[id - 1]
    }

    /// Waits for the next deadline, and takes that turn.
    fn turn(&mut self) {
        self.slices.look(self.view.now_us, self.interval_us, true, self.view.epoch);
        let now_us = self.view.now_us.max(self.slices.deadline_us());
        assert!(now_us < 100 * HOUR_US && self.slices.look(now_us, self.interval_us, true, self.view.epoch));
        (self.view.now_us, self.attempts) = (now_us, self.attempts + 1);
        for effect in self.slices.turn(&self.view, || self.attempts) {
            match effect {
                Effect::Tell(ToMain::Slice { attempt, order, .. }) => self.carry_out(attempt, *order),
                Effect::Send(to, SliceFrame::Read { .. }) if self.silent.0 == to && self.silent.1 > 0 => {
                    self.silent.1 -= 1
                }
                Effect::Send(to, SliceFrame::Read { id, items, .. }) => {
                    let slice = read_given(self.node(to as usize), &items).expect("a slice");
                    self.slices.on_reply(to, id, Ok(slice.readout), now_us);
                }
                Effect::Send(to, SliceFrame::Differs { text, .. }) => self.wrong.push((to, text)),
                Effect::Differs { .. } => self.wrong.push((1, self.slices.status().difference)),
                Effect::Overrule(to, _) => self.overruled.push(to),
                Effect::Compared { equal, different, .. } => self.results.push((equal, different)),
                other => panic!("{other:?}"),
            }
        }
    }

    fn carry_out(&mut self, attempt: u64, order: Order) {
        let mut steps = 1..;
        let slice = carry_out(&self.keys[0], order, || steps.next() == Some(STEPS)).expect("a slice");
        self.read.extend(slice.items.iter().map(|item| item.key.escape_ascii().to_string()));
        self.slices.marked(attempt, Position { index: 9, term: 2 });
        self.slices.on_slice(attempt, Ok(Slice { took_us: SLICE_US, ..slice }), self.view.now_us);
    }

    fn until(&mut self, is_done: impl Fn(&Cluster) -> bool) {
        while !is_done(self) {
            self.turn();
        }
    }

    /// The next result: how many nodes are equal, and how many differ.
    fn result(&mut self) -> (u64, u64) {
        self.until(|cluster| !cluster.results.is_empty());
        self.results.remove(0)
    }

    fn has_read(&self, key: &str) -> bool {
        self.read.iter().any(|read| read == key)
    }
}

#[test]
fn a_round_begins_each_interval_and_takes_its_share_of_the_time() {
    for (interval_us, share) in [(24 * HOUR_US, 100), (HOUR_US, 100), (HOUR_US / 2, 50), (60 * SECOND_US, 10)]
    {
        let mut cluster = Cluster { interval_us, ..Cluster::new(3) };
        for round in 1..=2 {
            let before = cluster.attempts;
            assert_eq!(cluster.result(), (3, 0));
            // Three turns make a slice, and no pause follows the last.
            let pauses = (cluster.attempts - before) / 3 - 1;
            assert_eq!(cluster.view.now_us, round * interval_us + pauses * SLICE_US * share);
        }
        assert_eq!((cluster.slices.status().rounds, cluster.slices.status().round_percent), (2, None));
    }
}

#[test]
fn a_round_that_would_outlast_a_day_takes_a_larger_share() {
    let mut cluster = Cluster::new(3);
    cluster.until(|cluster| cluster.has_read("k300"));
    for (passed_us, share) in [(11 * HOUR_US, LEAST_SHARE), (3 * HOUR_US, LATE_SHARE)] {
        cluster.until(|cluster| cluster.slices.flight.is_none());
        cluster.view.now_us += passed_us;
        (0..3).for_each(|_| cluster.turn());
        assert_eq!(cluster.slices.deadline_us(), cluster.view.now_us + SLICE_US * share);
    }
}

#[test]
fn the_node_and_the_key_that_differ_are_named() {
    type Change = fn(&mut Keys);
    let changes: [(Change, &str); 4] = [
        (|keys| keys.set(0, "k300", text("w")), r#"key "k300" of database 0 is changed"#),
        (|keys| _ = keys.values.pop_first(), r#"key "k000" of database 0 is missing"#),
        (|keys| keys.set(0, "z", text("w")), r#"key "z" of database 0 is extra"#),
        (|keys| keys.set(1, "a", text("w")), r#"key "a" of database 1 is extra"#),
    ];
    for (change, expected) in changes {
        for node in [1, 3] {
            let mut cluster = Cluster::new(3);
            cluster.view.leader_prevails = node != 1; // as beside an earlier release
            change(cluster.node(node));
            assert_eq!(cluster.result(), (2, 1));
            let [(wrong, text)] = &cluster.wrong[..] else { panic!("{:?}", cluster.wrong) };
            assert!(*wrong == node as u64 && text.ends_with(expected), "node {wrong}: {text}");
        }
    }
}

#[test]
fn leader_overrules_a_majority_that_can_load_its_snapshot() {
    for (server, overruled) in [("redis 8.0.2", &[2, 3][..]), ("redis 8.8.0", &[2, 3]), ("redis 7.2.4", &[2])]
    {
        let mut cluster = Cluster::new(3);
        cluster.view.members[2].server = server.parse().ok();
        cluster.node(1).set(0, "z", text("w"));
        assert_eq!((cluster.result(), &cluster.overruled[..]), ((1, 2), overruled));
        let told = overruled.iter().map(|id| (*id, r#"key "z" of database 0 is missing"#.to_string()));
        assert_eq!(cluster.wrong, Vec::from_iter(told));
    }
}

#[test]
fn nobody_is_replaced_without_a_majority_that_agrees_on_all_keys() {
    let mut cluster = Cluster::new(3);
    (0..20).for_each(|at| cluster.node(2).set(0, &format!("k{at:03}"), text("w")));
    cluster.node(1).set(0, "k599", text("w"));
    assert_eq!((cluster.result().1, cluster.wrong), (2, vec![]), "node 2 would get the leader's defect");

    let mut cluster = Cluster::new(2);
    cluster.node(2).set(0, "k001", text("w"));
    assert_eq!((cluster.result(), cluster.wrong), ((1, 1), vec![]));
}

#[test]
fn a_server_of_another_release_is_compared_and_not_replaced() {
    let mut cluster = Cluster::new(3);
    cluster.view.members[2].server = "valkey 9.1.0".parse().ok();
    cluster.node(3).readers = 1;
    cluster.node(3).set(2, "last", Content::Other(Some(2)));
    assert_eq!((cluster.result(), cluster.slices.status().skipped), ((3, 0), 1));
    cluster.node(3).set(0, "k001", text("w"));
    assert_eq!((cluster.result(), &cluster.wrong[..]), ((2, 1), &[][..]));
    assert_eq!(cluster.slices.status().difference, r#"node 3: key "k001" of database 0 is changed"#);
}

#[test]
fn a_value_that_a_node_cannot_read_proves_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.node(2).set(2, "last", Content::Other(None));
    assert_eq!((cluster.result(), cluster.slices.status().skipped), ((3, 0), 1));
}

#[test]
fn a_difference_that_a_write_has_removed_has_no_consequence() {
    let mut cluster = Cluster::new(3);
    cluster.node(2).set(0, "k001", text("w"));
    cluster.until(|cluster| cluster.has_read("k100"));
    cluster.keys.iter_mut().for_each(|keys| keys.set(0, "k001", text("x")));
    assert_eq!((cluster.result(), cluster.wrong), ((3, 0), vec![]));
}

#[test]
fn a_verdict_does_not_wait_for_the_end_of_a_long_round() {
    let mut cluster = Cluster::new(3);
    cluster.node(2).set(0, "k001", text("w"));
    cluster.until(|cluster| cluster.has_read("k100"));
    cluster.view.now_us += INQUIRY_US;
    assert_eq!((cluster.result(), cluster.wrong.len(), cluster.has_read("k200")), ((2, 1), 1, false));
}

#[test]
fn a_missed_slice_is_repeated_and_does_not_count_as_compared() {
    let mut cluster = Cluster { silent: (3, TRIES - 1), ..Cluster::new(3) };
    cluster.node(3).set(0, "k000", text("w"));
    assert_eq!(cluster.result(), (2, 1));

    let mut cluster = Cluster { silent: (3, TRIES), ..Cluster::new(3) };
    cluster.until(|cluster| cluster.has_read("k100"));
    cluster.view.now_us += REST_US;
    assert_eq!(cluster.result(), (2, 0), "node 3 has answered again, but not all");
    assert_eq!(cluster.result(), (3, 0));

    let mut cluster = Cluster { silent: (2, 3 * TRIES), ..Cluster::new(2) };
    cluster.node(2).set(0, "k000", text("w"));
    assert_eq!(cluster.result(), (1, 1), "the round waits while nobody answers");
}

#[test]
fn a_reply_counts_only_for_its_own_slice() {
    let mut cluster = Cluster { silent: (2, 1), ..Cluster::new(2) };
    cluster.until(|cluster| cluster.silent.1 == 0);
    let flight = cluster.slices.flight.as_ref().expect("a slice");
    let (id, count) =
        (SliceId { at: flight.at.expect("marked"), number: flight.attempt }, cluster.read.len());
    for (id, count) in [(SliceId { number: 0, ..id }, count), (id, count - 1)] {
        cluster.slices.on_reply(
            2,
            id,
            Ok(Readout { seen: vec![ItemDigest::Missing; count], ..Readout::default() }),
            0,
        );
    }
    assert_eq!((cluster.result(), cluster.slices.status().difference), ((2, 0), String::new()));
}

#[test]
fn short_leaderships_add_up_to_a_round() {
    let mut cluster = Cluster::new(3);
    cluster.node(2).set(2, "last", Content::Other(Some(2)));
    for epoch in 1..500 {
        cluster.view.epoch = Some(epoch);
        (0..5).for_each(|_| cluster.turn());
        if !cluster.results.is_empty() {
            break;
        }
        cluster.slices.look(cluster.view.now_us, HOUR_US, false, None);
        assert_eq!(cluster.slices.deadline_us(), u64::MAX);
    }
    assert_eq!((cluster.results, cluster.wrong.len()), (vec![(2, 1)], 1));
}

#[test]
fn the_interval_runs_on_whoever_leads() {
    let mut slices = Slices::new(0);
    let due_us = |slices: &mut Slices, now_us, interval_us| {
        slices.look(now_us, interval_us, false, None);
        slices.look(now_us, interval_us, true, Some(1));
        slices.deadline_us()
    };
    assert_eq!([due_us(&mut slices, 5, 100), due_us(&mut slices, 50, 100)], [105, 105]);
    slices.round_ended_elsewhere(60);
    assert_eq!([due_us(&mut slices, 70, 100), due_us(&mut slices, 70, 30)], [160, 90]);
    assert_eq!([due_us(&mut slices, 80, 0), due_us(&mut slices, 900, 30)], [u64::MAX, 930]);
}
