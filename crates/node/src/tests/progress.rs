//! Tests of a leader whose clients get no answers.

use super::Driven;
use super::changing::notice;
use super::standing_still::pass_until_told;
use crate::frames::{Frame, MembershipFrame, NodeMetadata, Presence, PresenceFrame};
use redisraft_model::bridge::ToMain;
use redisraft_model::status::preflight::Ineligibility;
use redisraft_model::status::unanswered::Unanswered;
use redisraft_net::{BatchOutcome, Forwarded};

impl Driven {
    /// The gate holds a batch from now on.
    fn hold_batch(&self) {
        self.world.bridge.waiting.set_since(Some(self.world.now_us));
    }

    fn unanswered(&self) -> Option<Unanswered> {
        self.world.bridge.status().members[0].reported.unanswered.clone()
    }

    /// Whether a hand-over begins within 10 s in which these peers cannot forward commands.
    fn hands_over_if_unreached_by(&mut self, peers: &[u64]) -> bool {
        self.hands_over_at_load(peers, 0)
    }

    /// The same while the main thread works for this share of the time.
    fn hands_over_at_load(&mut self, peers: &[u64], percent: u64) -> bool {
        let metadata =
            NodeMetadata { unanswered: Some(Unanswered::Forwarded("x".into())), ..NodeMetadata::default() };
        (0..20).any(|_| {
            for id in peers {
                notice(self, *id, &MembershipFrame::NodeMetadata(metadata.clone()));
                let addresses = super::Addresses::new(format!("host:500{id}"), format!("host:1500{id}"));
                let presence = Presence { addresses, ..Presence::default() };
                self.deliver(*id, Frame::Presence(PresenceFrame::Presence(presence)));
            }
            self.world.bridge.meters.turn.record(5000 * percent);
            self.pass(1);
            self.node.leadership.is_handing_over()
        })
    }
}

fn leader() -> Driven {
    let mut leader = Driven::leader_of_three();
    leader.persist();
    leader
}

#[test]
fn leader_whose_stream_has_stopped_hands_over_without_a_seal_and_gives_the_stream_up() {
    let mut leader = leader();
    leader.hold_batch();
    assert_eq!(pass_until_told(&mut leader, 3), None);
    let successor = pass_until_told(&mut leader, 3).expect("a successor");
    leader.append(successor, 3, (2, 2), &[], 2);
    assert_eq!(leader.told(), [ToMain::Demote { epoch: 1 }]);
    let mut follow_for = |half_seconds| {
        for _ in 0..half_seconds {
            leader.world.now_us += 500_000;
            leader.append(successor, 3, (2, 2), &[], 2);
        }
    };
    follow_for(14);
    leader.node.on_capture_lost(&mut leader.world, "the new link gets no answer", true);
    assert_eq!(leader.told(), [ToMain::Follow { port: 7777 }]);
}

#[test]
fn slow_leader_stays_and_counts_as_answering() {
    let mut leader = leader();
    for _ in 0..10 {
        leader.hold_batch();
        assert_eq!((pass_until_told(&mut leader, 4), leader.unanswered()), (None, None));
    }
}

#[test]
fn leader_stays_and_says_that_commands_wait_while_a_successor_would_wait_too() {
    type Step = fn(&mut Driven);
    let cases: [(Step, Unanswered); 4] = [
        (|leader| leader.execute(&["PING"]), Unanswered::Held),
        (|leader| leader.world.bridge.waiting.set_paused(true), Unanswered::Paused),
        (|leader| leader.main_stalled = true, Unanswered::Busy),
        (
            |leader| {
                if leader.world.last_index() == 2 {
                    leader.execute(&["SET a 1", "RAFT.MARK 1 1"]);
                    leader.persist();
                }
            },
            Unanswered::Writes,
        ),
    ];
    for (step, expected) in cases {
        let mut leader = leader();
        leader.hold_batch();
        for _ in 0..16 {
            step(&mut leader);
            leader.world.now_us += 500_000;
            leader.turn();
            [2, 3].into_iter().for_each(|peer| leader.acknowledge_only(peer, 2));
            assert_eq!(leader.node.leadership.handover.target(), None, "{expected:?}");
        }
        assert_eq!(leader.unanswered(), Some(expected));
    }
}

#[test]
fn pause_of_the_process_costs_neither_the_leadership_nor_the_dataset() {
    let mut leader = Driven::leader_of(&[1]);
    leader.hold_batch();
    leader.node.on_capture_lost(&mut leader.world, "cut", true);
    leader.turn();
    leader.world.now_us += 60_000_000;
    leader.node.on_capture_lost(&mut leader.world, "no answer", true);
    leader.turn();
    assert_eq!((leader.told(), leader.unanswered()), (vec![], None));
}

#[test]
fn leader_hands_over_only_if_most_followers_cannot_forward_to_it() {
    assert!(!leader().hands_over_if_unreached_by(&[2]));
    assert!(leader().hands_over_if_unreached_by(&[2, 3]));
    let mut paused = leader();
    paused.world.bridge.waiting.set_paused(true);
    assert!(!paused.hands_over_if_unreached_by(&[2, 3]));
}

#[test]
fn unreached_leader_stays_while_a_crowd_keeps_its_main_thread_busy() {
    assert!(leader().hands_over_at_load(&[2, 3], 50));
    let mut crowded = leader();
    assert!(!crowded.hands_over_at_load(&[2, 3], 95));
    assert!(
        (0..2).any(|_| crowded.hands_over_at_load(&[2, 3], 0)),
        "the crowd has gone, and a firewall stays"
    );
}

#[test]
fn an_unreached_leader_stays_only_if_its_ineligibility_explains_the_failures() {
    for (ineligibility, hands_over) in [(Ineligibility::Clients, false), (Ineligibility::Memory, true)] {
        let mut leader = leader();
        leader.world.bridge.findings.set_ineligibility(ineligibility, true);
        assert_eq!(leader.hands_over_if_unreached_by(&[2, 3]), hands_over, "{ineligibility:?}");
    }
}

#[test]
fn follower_remembers_the_leader_that_it_could_not_reach() {
    let settings = super::Settings { follower_proxy: true, ..super::settings() };
    let all = super::members(&[1, 2, 3]);
    let world = super::PaperWorld::new(vec![super::membership_entry(1, 1, &all)]);
    let mut follower = Driven::start_with(world, all, true, settings);
    follower.append(2, 1, (1, 1), &[], 1);
    let report = Forwarded { client: 1, number: 1, outcome: BatchOutcome::NotSent("refused".into()) };
    follower.node.on_forwarded(&report, follower.world.now_us);
    for _ in 0..7 {
        follower.world.now_us += 500_000;
        follower.append(2, 1, (1, 1), &[], 1);
    }
    assert!(matches!(follower.unanswered(), Some(Unanswered::Forwarded(_))));
    follower.append(3, 2, (1, 1), &[], 1);
    let was_unreached = |id| follower.node.peers.was_unreached(id, follower.world.now_us);
    assert_eq!((follower.unanswered(), was_unreached(2), was_unreached(3)), (None, true, false));
}
