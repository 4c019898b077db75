//! What a node reports to its peers about its condition, and how long it believes their reports.

use super::*;
use crate::frames::{Presence, PresenceFrame};
use redisraft_model::status::Connection;
use redisraft_model::status::health::{Health, Problem, Reported};

impl Driven {
    /// The vitals in the next presence for node 2, which answers all that it is sent.
    fn next_health(&mut self) -> Health {
        self.world.now_us += 500_000;
        self.turn();
        self.acknowledge(2);
        let mut sent = self.take_sent(|to, frame| match frame {
            Frame::Presence(PresenceFrame::Presence(presence)) if to == 2 => Some(presence.health),
            _ => None,
        });
        sent.pop().expect("a presence each half second")
    }

    fn reported_by(&mut self, id: NodeId) -> Reported {
        self.node.reported_by(&mut self.world, id)
    }
}

#[test]
fn a_node_reports_its_gravest_problem() {
    let problem = |mut node: Driven| node.reported_by(OWN).health.expect("its own").problem;
    assert_eq!(problem(Driven::leader_of_three()), None);
    assert_eq!(problem(Driven::start(&[1, 2, 3])), Some(Problem::NoLeader));
    let world = PaperWorld::new(vec![membership_entry(1, 1, &members(&[1, 2, 3]))]);
    assert_eq!(problem(Driven::start_in(world, &[1, 2, 3], false)), Some(Problem::Repairing));
    let mut follower = Driven::start(&[1, 2, 3]);
    follower.append(2, 1, (1, 1), &[], 1);
    assert_eq!(problem(follower), Some(Problem::Loading));

    let mut leader = Driven::leader_of_three();
    for (free_bytes, problem) in [(64 << 20, None), ((64 << 20) - 1, Some(Problem::DiskFull))] {
        leader.world.bridge.set_disk_free_bytes(free_bytes);
        let health = leader.next_health();
        assert_eq!((health.disk_free_bytes, health.problem), (Some(free_bytes), problem));
    }
}

#[test]
fn a_leader_names_who_answers_and_stores_nothing() {
    let mut leader = Driven::leader_of_three();
    leader.execute(&["SET k v", "RAFT.MARK 1 1"]);
    leader.persist();
    let behind = |leader: &mut Driven| {
        let health = leader.next_health();
        leader.acknowledge_only(3, 2);
        assert_eq!(health.unheard, [0; 0]);
        health.behind_ms
    };
    assert!((0..4).all(|_| behind(&mut leader).is_empty()));
    assert_eq!(behind(&mut leader), [(3, 2500)]);
}

#[test]
fn a_new_leader_waits_for_a_peer_before_it_calls_it_behind() {
    let mut leader = Driven::leader_of(&[1, 2, 3, 4, 5]);
    leader.world.unconnected.insert(5);
    let health = leader.next_health();
    assert_eq!((health.behind_ms, health.unheard), (vec![], vec![5]));
    leader.acknowledge(3);
    leader.pass(6);
    let behind: Vec<NodeId> = leader.next_health().behind_ms.iter().map(|(id, _)| *id).collect();
    assert_eq!(behind, [4, 5]);
}

#[test]
fn health_hold_for_a_short_time_and_for_one_process() {
    let mut node = Driven::start(&[1, 2, 3]);
    let health = Health { lag_ms: Some(7), ..Health::default() };
    let addresses = Addresses::new("host:5003", "host:15003");
    let presence = Presence { addresses, health: health.clone(), ..Presence::default() };
    let tell = |node: &mut Driven| {
        node.deliver(3, Frame::Presence(PresenceFrame::Presence(presence.clone())));
        assert_eq!(node.reported_by(3).health.as_ref(), Some(&health));
    };
    tell(&mut node);
    node.world.now_us += 2_000_001;
    assert_eq!(node.reported_by(3).health, None);
    tell(&mut node);
    node.world.listeners.insert("host:15003".into(), Some(77));
    assert_eq!(node.reported_by(3).health, None, "it was restarted");
}

#[test]
fn the_end_of_a_peer_is_published_at_once() {
    let mut leader = Driven::leader_of_three();
    leader.node.report_now(&mut leader.world);
    leader.world.unconnected.insert(3);
    leader.node.on_peer_unreachable(&mut leader.world, 3).unwrap();
    leader.turn();
    assert_eq!(leader.world.bridge.status().members[2].connection, Connection::Disconnected);
}
