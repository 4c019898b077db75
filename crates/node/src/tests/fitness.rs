//! Tests of the choice of a successor among voters that cannot all serve.

use super::changing::notice;
use super::introducing::reported_to;
use super::*;
use crate::frames::{MembershipFrame, NodeMetadata, Presence, PresenceFrame};
use redisraft_consensus::Role;
use redisraft_model::bridge::Answer;
use redisraft_model::bridge::findings::RestartRisk;
use redisraft_model::cluster::node_role::NodeRole;
use redisraft_model::status::health::{Health, Problem};
use redisraft_model::status::preflight::{Ineligibility, Preflight};

/// What a peer says of itself.
#[derive(Clone, Debug, Default)]
struct Peer {
    metadata: NodeMetadata,
    problem: Option<Problem>,
}

impl Peer {
    fn with(ineligibility: Ineligibility) -> Peer {
        let preflight = Preflight { ineligibility: Some(ineligibility), ..Preflight::default() };
        Peer { metadata: NodeMetadata { preflight, ..NodeMetadata::default() }, problem: None }
    }

    fn unhealthy(problem: Problem) -> Peer {
        Peer {
            metadata: NodeMetadata { abstains: problem.abstains(), ..NodeMetadata::default() },
            problem: Some(problem),
        }
    }

    fn preferred(mut self) -> Peer {
        self.metadata.node_role = NodeRole { priority: 5, ..NodeRole::default() };
        self
    }
}

fn unable() -> impl Iterator<Item = Peer> {
    use Ineligibility::*;
    let ineligibilities =
        [Shutdown, Certificate, PlainPort, Clients, Descriptors, Memory, Loading, Busy, Clock, Other];
    let problems = [Problem::DiskFull, Problem::DiskStalled, Problem::Repairing, Problem::SelfTestFailed];
    ineligibilities.map(Peer::with).into_iter().chain(problems.map(Peer::unhealthy))
}

impl Driven {
    fn hear_peers(&mut self, peers: [&Peer; 2]) {
        for (id, peer) in (2..).zip(peers) {
            notice(self, id, &MembershipFrame::NodeMetadata(peer.metadata.clone()));
            let addresses = Addresses::new(format!("host:{}", 5000 + id), format!("host:{}", 15000 + id));
            let health = Health { problem: peer.problem, ..Health::default() };
            let presence = Presence { addresses, health, ..Presence::default() };
            self.deliver(id, Frame::Presence(PresenceFrame::Presence(presence)));
        }
    }

    /// The successor that this leader chooses by itself within 20 s.
    fn choice_among(&mut self, peers: [&Peer; 2]) -> Option<NodeId> {
        (0..40).find_map(|_| {
            self.hear_peers(peers);
            self.pass(1);
            self.node.leadership.handover.target()
        })
    }

    /// The successor, or why there is none.
    fn ask(&mut self, target: Option<NodeId>) -> Result<NodeId, String> {
        self.node.on_transfer(&mut self.world, 77, target);
        self.node.leadership.handover.target().ok_or_else(|| match &self.answers()[..] {
            [Answer::Refused(reason)] => reason.clone(),
            answers => panic!("{answers:?}"),
        })
    }
}

fn leader_among(peers: [&Peer; 2]) -> Driven {
    let mut leader = Driven::leader_of_three();
    leader.persist();
    leader.hear_peers(peers);
    leader.pass(1);
    leader
}

#[test]
fn priority_brings_leadership_only_to_a_node_that_can_serve() {
    let fit = Peer::default();
    for peer in unable().map(Peer::preferred) {
        let mut leader = leader_among([&fit, &peer]);
        assert_eq!(leader.choice_among([&fit, &peer]), None, "{peer:?}");
        assert_eq!(leader.choice_among([&fit, &fit.clone().preferred()]), Some(3), "after {peer:?}");
    }
}

#[test]
fn request_is_refused_or_redirected_if_the_target_cannot_serve() {
    for peer in unable().map(Peer::preferred) {
        let mut leader = leader_among([&Peer::default(), &peer]);
        assert!(leader.ask(Some(3)).is_err_and(|it| it.starts_with("node 3 could not serve")), "{peer:?}");
        assert_eq!(leader.ask(None), Ok(2), "{peer:?}");
        assert!(leader_among([&peer, &peer]).ask(None).is_err(), "{peer:?}");
    }
}

#[test]
fn leader_that_must_go_takes_a_hindered_voter_but_none_that_would_decline() {
    let (full, stalled) =
        (Peer::with(Ineligibility::Clients), Peer::unhealthy(Problem::DiskStalled).preferred());
    let mut leaving = leader_among([&full, &stalled]);
    leaving.world.bridge.findings.set_ineligibility(Ineligibility::Shutdown, true);
    assert_eq!(leaving.ask(None), Ok(2));

    let (fit, preferred) = (Peer::default(), full.clone().preferred());
    for (peers, expected) in
        [([&fit, &preferred], Some(2)), ([&stalled, &full], Some(3)), ([&stalled; 2], None)]
    {
        let mut leader = leader_among(peers);
        leader.world.bridge.findings.set_restart_risk(RestartRisk::LogDirectory, Some("moved".into()));
        assert_eq!(leader.choice_among(peers), expected, "{peers:?}");
        assert!(leader.node.abstains() && leader.node.raft.role() == Role::Leader);
    }
}

#[test]
fn older_server_that_cannot_serve_is_not_made_the_leader() {
    let on = |server: &str, mut peer: Peer| {
        peer.metadata.server = server.parse().ok();
        peer
    };
    let (new, full) =
        (on("redis 8.8.0", Peer::default()), on("redis 7.0.15", Peer::with(Ineligibility::Memory)));
    let mut leader = leader_among([&new, &full]);
    leader.world.server = new.metadata.server;
    assert_eq!(leader.choice_among([&new, &full]), None);
    assert_eq!(leader.choice_among([&new, &on("redis 7.0.15", Peer::default())]), Some(3));
}

#[test]
fn leader_hands_over_for_an_invalid_certificate_but_not_for_too_many_clients() {
    let (fit, expired) = (Peer::default(), Peer::with(Ineligibility::Certificate));
    let mut leader = leader_among([&fit; 2]);
    leader.world.bridge.findings.set_ineligibility(Ineligibility::Clients, true);
    assert_eq!(leader.choice_among([&fit; 2]), None);
    leader.world.bridge.findings.set_ineligibility(Ineligibility::Certificate, true);
    assert_eq!(leader.choice_among([&expired; 2]), None, "all have the same trouble");
    assert_eq!(leader.choice_among([&fit, &expired]), Some(2));
}

#[test]
fn node_that_was_elected_while_ineligible_serves_until_another_can() {
    let mut leader = Driven::start(&[1, 2, 3]);
    leader.world.bridge.findings.set_ineligibility(Ineligibility::Memory, true);
    leader.connect_feed();
    leader.elect();
    leader.acknowledge(2);
    leader.world.bridge.set_applied(2);
    leader.turn();
    leader.node.on_promoted(&mut leader.world, 1, REPLID.to_string(), OFFSET);
    leader.node.on_capture_up();
    leader.persist();
    let full = Peer::with(Ineligibility::Memory);
    assert_eq!(leader.choice_among([&full; 2]), None);
    assert_eq!(leader.choice_among([&full, &Peer::default()]), Some(3));
}

#[test]
fn elected_witness_waits_for_the_voter_that_can_serve() {
    let mut witness = Driven::elected_witness();
    witness.hear_peers([&Peer::default(), &Peer::with(Ineligibility::Clients)]);
    witness.acknowledge_only(2, 3);
    witness.acknowledge_only(3, 4);
    assert_eq!(witness.node.leadership.handover.target(), None);
    witness.receive(2, 3, Body::Appended { matched: 4, round: 0 }, &[]);
    assert_eq!(witness.node.leadership.handover.target(), Some(2));

    let mut witness = Driven::elected_witness();
    witness.hear_peers([&Peer::with(Ineligibility::Clients); 2]);
    witness.acknowledge_only(3, 4);
    assert_eq!(witness.node.leadership.handover.target(), Some(3), "all have the same trouble");
}

#[test]
fn busy_server_is_reported_to_the_peers_and_its_recovery_is_reported_repeatedly() {
    let mut node = Driven::leader_of_three();
    let reported_after = |node: &mut Driven, half_seconds| {
        node.pass(half_seconds);
        reported_to(node, 3).pop().map(|metadata| metadata.preflight.ineligibility)
    };
    node.main_stalled = true;
    assert_eq!(reported_after(&mut node, 8), Some(Some(Ineligibility::Busy)));
    node.main_stalled = false;
    assert_eq!([2, 3].map(|time| reported_after(&mut node, time)), [Some(None); 2]);
}
