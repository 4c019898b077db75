//! Tests of the shared configuration, and of the choice of a leader among nodes that differ.

use super::world::PaperWorld;
use super::{Driven, effects, members, membership_entry, settings};
use crate::frames::{EditOutcome, Frame, Made, SharingFrame};
use redisraft_consensus::{Body, NodeId};
use redisraft_model::bridge::{AdminRequest, Answer, ToMain, ToNode};
use redisraft_model::settings::Settings;
use redisraft_model::settings::ShareConfig;
use redisraft_model::shared_config::profile::Profile;
use redisraft_model::shared_config::{Change, Edit, EditId, FromServer, SWITCH, Scope, ToServer};
use redisraft_storage::log::{Entry, Kind};
use std::sync::Arc;

fn edit(scope: Scope, user: &str) -> Edit {
    let mut edit = Edit::of_users(scope, [(user.into(), Some(vec![b"on".to_vec()]))]);
    edit.items.settings.extend(matches!(scope, Scope::Begin { .. }).then(|| (SWITCH.into(), "yes".into())));
    edit
}

/// The entry with which version 1 begins the sharing, or a later one adds a user.
fn entry(index: u64, term: u64, version: u64, request: EditId) -> Entry {
    let scope = if version == 1 { Scope::Begin { after: 0 } } else { Scope::Amend };
    let items = edit(scope, &format!("user{version}")).items;
    let change = Change { version, is_whole: version == 1, request, items };
    Entry::new(index, term, Kind::Membership, [members(&[1, 2, 3]).encode(), change.encode()].concat().into())
}

impl Driven {
    fn server_says(&mut self, message: FromServer) {
        self.node.on_request(&mut self.world, ToNode::Sharing(message)).unwrap();
        self.turn();
    }

    fn has_value(&mut self, id: NodeId, version: u64, value: &str) {
        let values = [("maxmemory".to_string(), value.to_string())].into();
        match id {
            1 => self.server_says(FromServer::Values(values)),
            _ => self.deliver(
                id,
                Frame::Sharing(SharingFrame::Profile(Profile { version, has_majority: false, values })),
            ),
        }
    }

    /// The frames to `peer` since the last call, except profiles.
    fn sharing_sent(&mut self, peer: NodeId) -> Vec<SharingFrame> {
        self.take_sent(|to, frame| match frame {
            Frame::Sharing(frame) if to == peer && !matches!(frame, SharingFrame::Profile(_)) => Some(frame),
            _ => None,
        })
    }

    /// The versions and numbers of users of the changes that the server was told since the last call.
    fn told_changes(&mut self) -> Vec<(u64, usize)> {
        let change = |message| match message {
            ToMain::Sharing(ToServer::Apply(change)) => Some((change.version, change.items.users.len())),
            _ => None,
        };
        self.told().into_iter().filter_map(change).collect()
    }

    /// Every server answers the check, that of node 3 with `refusal`.
    fn check(&mut self, refusal: Option<&str>) {
        let [ToMain::Sharing(ToServer::Check(check, ..))] = self.told()[..] else { panic!("no check") };
        self.server_says(FromServer::Checked(check, None));
        for (peer, refusal) in [(2, None), (3, refusal.map(String::from))] {
            assert!(matches!(self.sharing_sent(peer)[..], [SharingFrame::Check { .. }]));
            self.deliver(
                peer,
                Frame::Sharing(SharingFrame::Checked { term: check.term, number: check.number, refusal }),
            );
        }
    }

    /// Follows node 2 in term 1, with version 1 in entry 2.
    fn sharing_follower() -> Driven {
        let mut follower = Driven::start(&[1, 2, 3]);
        follower.connect_feed();
        follower.append(2, 1, (1, 1), &[entry(2, 1, 1, EditId::default())], 2);
        assert_eq!(follower.told_changes(), [(1, 1)]);
        follower.server_says(FromServer::Applied);
        follower
    }

    /// Returns the request as it is sent to node 2.
    fn ask_for_change(&mut self) -> EditId {
        self.node
            .on_request(
                &mut self.world,
                ToNode::Admin { request_id: 7, request: AdminRequest::Edit(edit(Scope::Amend, "a")) },
            )
            .unwrap();
        self.turn();
        let [SharingFrame::Ask { term: 1, request, .. }] = self.sharing_sent(2)[..] else {
            panic!("no request")
        };
        request
    }
}

const REQUEST: EditId = EditId { nonce: 9, number: 1 };

fn leader_that_is_asked() -> (Driven, impl Fn(&mut Driven)) {
    let mut leader = Driven::leader_of_three();
    (1..=3).for_each(|id| leader.has_value(id, 0, "0"));
    let ask = |leader: &mut Driven| {
        let edit = edit(Scope::Begin { after: 0 }, "a");
        leader.deliver(2, Frame::Sharing(SharingFrame::Ask { term: 2, request: REQUEST, edit }))
    };
    ask(&mut leader);
    (leader, ask)
}

#[test]
fn a_change_is_made_once_and_answered_when_the_leaders_server_has_it() {
    let (mut leader, ask) = leader_that_is_asked();
    ask(&mut leader);
    leader.check(None);
    leader.persist();
    assert_eq!(leader.told_changes(), [], "it is not committed");
    leader.acknowledge(2);
    assert_eq!(leader.told_changes(), [(1, 1)]);
    (2..=3).for_each(|id| leader.has_value(id, 1, "0"));
    assert_eq!(leader.sharing_sent(2), []);
    leader.server_says(FromServer::Applied);
    ask(&mut leader);
    let outcome = SharingFrame::Outcome {
        request: REQUEST,
        result: EditOutcome::Made(Made { version: 1, deleted_users: 0 }),
    };
    assert_eq!(leader.sharing_sent(2), [outcome.clone(), outcome]);
    assert_eq!(leader.node.raft.last().index, 3);
}

#[test]
fn a_change_that_one_member_refuses_is_not_logged() {
    let (mut leader, _) = leader_that_is_asked();
    leader.check(Some("Unknown command"));
    let result = EditOutcome::Refused("node 3 refuses this: Unknown command".into());
    assert_eq!(leader.sharing_sent(2), [SharingFrame::Outcome { request: REQUEST, result }]);
    assert_eq!(leader.node.raft.last().index, 2);
}

#[test]
fn a_request_of_a_user_that_was_deleted_is_not_logged() {
    let (mut leader, _) = leader_that_is_asked();
    let commit = |leader: &mut Driven, version| {
        leader.check(None);
        leader.persist();
        leader.acknowledge(2);
        leader.told();
        leader.server_says(FromServer::Applied);
        (2..=3).for_each(|id| leader.has_value(id, version, "0"));
        assert!(matches!(
            leader.sharing_sent(2)[..],
            [SharingFrame::Outcome { result: EditOutcome::Made(_), .. }]
        ));
    };
    commit(&mut leader, 1);
    let checked_rights = leader.node.sharing.ledger.committed().checked_rights(b"a");
    let ask = |leader: &mut Driven, number, edit| {
        let (request, edit) =
            (EditId { number, ..REQUEST }, Edit { checked_rights: checked_rights.clone(), ..edit });
        leader.deliver(2, Frame::Sharing(SharingFrame::Ask { term: 2, request, edit }));
        request
    };
    ask(&mut leader, 2, Edit::of_users(Scope::Amend, [(b"a".to_vec(), None)]));
    commit(&mut leader, 2);
    let request = ask(&mut leader, 3, edit(Scope::Amend, "a"));
    let result = EditOutcome::Outdated { version: 2 };
    assert_eq!(leader.sharing_sent(2), [SharingFrame::Outcome { request, result }]);
    assert_eq!((leader.told(), leader.node.raft.last().index), (vec![], 4));
}

#[test]
fn an_outdated_request_returns_to_the_server_when_that_has_the_new_rights() {
    let mut follower = Driven::sharing_follower();
    let (request, result) = (follower.ask_for_change(), EditOutcome::Outdated { version: 2 });
    follower.deliver(2, Frame::Sharing(SharingFrame::Outcome { request, result }));
    assert_eq!(follower.told(), []);
    follower.append(2, 1, (2, 1), &[entry(3, 1, 2, REQUEST)], 3);
    follower.server_says(FromServer::Applied);
    assert!(follower.told().contains(&ToMain::Answer { request_id: 7, answer: Answer::Outdated }));
}

#[test]
fn sharing_begins_when_every_member_can_follow_and_this_one_does_not_differ() {
    let mut leader = Driven::leader_of_three();
    let settings = Arc::new(Settings { share_config: ShareConfig::Yes, ..settings() });
    leader.node.on_settings(&mut leader.world, settings).unwrap();
    for (id, value) in [(1, "0"), (2, "1"), (3, "1"), (2, "0")] {
        assert_eq!(leader.told(), []);
        leader.has_value(id, 0, value);
    }
    assert_eq!(leader.told(), [ToMain::Sharing(ToServer::Describe)]);
}

#[test]
fn nothing_behind_a_change_is_fed_before_the_server_has_it() {
    let mut follower = Driven::sharing_follower();
    follower.append(2, 1, (2, 1), &[entry(3, 1, 2, EditId::default()), effects(4, 1, "SET secret v")], 4);
    follower.pass(1);
    assert!(!follower.fed_text().contains("secret"));
    let chunk = follower.node.chunk_for_replica(&follower.world, 4).unwrap();
    assert_eq!(chunk, redisraft_model::bridge::replicas::Chunk::Entries(Vec::new()));
    follower.server_says(FromServer::Applied);
    let fed = follower.fed_text();
    assert!(fed.contains("secret") && !fed.contains("user2"), "{fed}");
}

#[test]
fn a_request_goes_to_the_next_leader_only_when_the_former_cannot_have_made_it() {
    for was_made in [false, true] {
        let mut follower = Driven::sharing_follower();
        let request = follower.ask_for_change();
        let third = entry(3, 1, 2, if was_made { request } else { REQUEST });
        follower.append(3, 2, (2, 1), &[third, Entry::new(4, 2, Kind::NoOp, Default::default())], 2);
        assert_eq!(follower.sharing_sent(3), []);
        follower.append(3, 2, (4, 2), &[], 4);
        assert_eq!((follower.sharing_sent(3).is_empty(), follower.told_changes()), (was_made, vec![(2, 1)]));
        follower.server_says(FromServer::Applied);
        assert_eq!(
            follower.told().contains(&ToMain::Answer { request_id: 7, answer: Answer::Count(0) }),
            was_made
        );
    }
}

#[test]
fn a_start_gives_the_server_the_whole_log_and_takes_back_what_was_not_committed() {
    let first = membership_entry(1, 1, &members(&[1, 2, 3]));
    let log = vec![first, entry(2, 1, 1, REQUEST), entry(3, 1, 2, REQUEST)];
    let mut follower = Driven::start_in(PaperWorld::new(log), &[1, 2, 3], true);
    assert_eq!(follower.told_changes(), [(2, 2)]);
    follower.append(2, 2, (2, 1), &[entry(3, 2, 2, EditId::default())], 3);
    assert_eq!(follower.told_changes(), [(1, 1), (2, 1)]);
}

#[test]
fn login_is_confirmed_behind_earlier_changes_and_before_later_ones() {
    let mut follower = Driven::sharing_follower();
    follower.server_says(FromServer::Confirm(1));
    follower.name_read_index(3);
    assert_eq!(follower.told(), []);
    follower.append(2, 1, (2, 1), &[entry(3, 1, 2, REQUEST), entry(4, 1, 3, REQUEST)], 4);
    let told = follower.told().into_iter().map(|message| match message {
        ToMain::Sharing(ToServer::Apply(change)) => format!("version {}", change.version),
        other => format!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(told), ["version 2", "Sharing(Confirmed(1))", "version 3"]);
}

#[test]
fn node_that_catches_up_gets_no_former_version_of_the_users() {
    let mut follower = Driven::start(&[1, 2, 3]);
    follower.connect_feed();
    follower.append(2, 1, (1, 1), &[entry(2, 1, 1, REQUEST), effects(3, 1, "SET secret v")], 4);
    follower.pass(1);
    assert_eq!((follower.told_changes(), follower.fed_text().contains("secret")), (vec![], false));
    follower.append(2, 1, (3, 1), &[entry(4, 1, 2, REQUEST)], 9);
    assert_eq!(follower.told_changes(), [(2, 2)]);
}

#[test]
fn an_elected_node_that_differs_hands_over_before_it_serves() {
    for (values, is_chosen, successor) in
        [(["1", "0", "0"], false, Some(2)), (["1", "0", "0"], true, None), (["1", "0", "2"], false, None)]
    {
        let mut node = Driven::start(&[1, 2, 3]);
        node.connect_feed();
        (1..).zip(values).for_each(|(id, value)| node.has_value(id, 0, value));
        if is_chosen {
            node.elect();
        } else {
            node.world.now_us += 3_000_000;
            node.turn();
            node.receive(2, 2, Body::PreVoteReply { granted: true }, &[]);
            node.persist();
            node.receive(2, 2, Body::VoteReply { granted: true }, &[]);
            node.persist();
        }
        node.acknowledge(2);
        node.world.bridge.set_applied(2);
        node.turn();
        assert_eq!(node.node.leadership.handover.target(), successor, "{values:?}");
        assert_eq!(node.told().contains(&ToMain::Promote { epoch: 1 }), successor.is_none());
    }
}

#[test]
fn a_leader_that_comes_to_differ_stays_and_prefers_a_successor_that_does_not() {
    for odd in 1..=3 {
        let mut leader = Driven::leader_of_three();
        (1..=3).for_each(|id| leader.has_value(id, 0, if id == odd { "1" } else { "0" }));
        leader.pass(4);
        assert_eq!(leader.world.bridge.status().member(odd).unwrap().differs, "maxmemory");
        assert_eq!(leader.node.leadership.handover.target(), None);
        leader.node.on_transfer(&mut leader.world, 1, None);
        assert!(leader.node.leadership.handover.target().is_some_and(|target| target != odd));
    }
}

#[test]
fn a_reader_of_changes_waits_until_the_server_has_the_committed_users() {
    let mut follower = Driven::fed_follower();
    follower.ask_changes(7, 4, u64::MAX);
    follower.name_read_index(3);
    follower.append(2, 2, (3, 2), &[entry(4, 2, 1, EditId::default()), effects(5, 2, "SET c 1")], 5);
    assert_eq!(follower.outcomes(), []);
    follower.server_says(FromServer::Applied);
    assert_eq!(follower.outcomes().len(), 1);
}
