//! Replicates the shared configuration (`model/shared_config/`). It also compares the nodes' users and settings,
//! whether they are shared or not.
//!
//! ```text
//!   any node (asking.rs)      leader (deciding.rs)                    every member
//!    Ask -------------------> one request at a time: Check ---------> its server tries the items
//!                             <-------------------------------------- Checked
//!                             membership entry with the change -----> committed: its server makes it (ledger.rs)
//!                             <-------------------------------------- Profile, with the version
//!    <----------------------- EditOutcome
//!    its own server has the version: the client is answered
//! ```
//!
//! The components decide from a view (`view.rs`). This file builds the view, and carries out their effects.
//!
//! * N12 Changes are committed in the order of their versions, and a request makes at most one.
//! * N13 While the local server lacks a committed change, it is not fed, and neither a follower's read nor an external
//!   replica is served. A leader answers only when its own server has the change, and a later leader is promoted only
//!   then. So once a revocation has been answered, no client can access data with the revoked right, whichever node
//!   lags.
//! * N14 A request of a user makes a change only if the rights that the requesting node has checked are still the
//!   user's rights in the version before that change (`model/shared_config/checked_rights.rs`).
//! * N16 A login is confirmed only when the local server has been told every change that was committed before it
//!   (`confirming.rs`).

mod asking;
mod confirming;
mod deciding;
mod differences;
mod ledger;
mod recent;
mod view;

pub use ledger::Ledger;

use crate::frames::{Frame, SharingFrame};
use crate::{Fatal, Node, World};
use asking::Asking;
use confirming::Confirming;
use deciding::{Deciding, Step};
use differences::{BeforeServing, Differences};
use redisraft_consensus::{Input, NodeId, Role};
use redisraft_model::bridge::ToMain;
use redisraft_model::settings::ShareConfig;
use redisraft_model::shared_config::profile::COMPARED;
use redisraft_model::shared_config::{CheckId, FromServer, ToServer};
use redisraft_storage::log::{Entry, Kind};
use view::{Effect, View};

pub(super) struct Sharing {
    pub ledger: Ledger,
    pub asking: Asking,
    deciding: Deciding,
    confirming: Confirming,
    pub differences: Differences,
}

impl Sharing {
    /// `nonce` tells this process's requests from those of an earlier one.
    pub fn new(ledger: Ledger, nonce: u64) -> Sharing {
        Sharing {
            ledger,
            asking: Asking::new(nonce),
            deciding: Deciding::default(),
            confirming: Confirming::default(),
            differences: Differences::default(),
        }
    }
}

impl Node {
    /// Nothing here needs a deadline: the watchdog brings a turn twice a second, which suffices for repetitions.
    pub(super) fn pump_sharing<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        self.sharing_committed(world);
        self.drive_sharing(world, |Sharing { ledger, asking, differences, .. }, view, effects| {
            differences.turn(view, ledger.applied(), effects);
            asking.turn(view, ledger, differences, effects);
        });
        while let Some(step) = self.next_deciding_step(world) {
            match step {
                Step::Check(members, frame) => {
                    members.into_iter().for_each(|id| self.send_sharing(world, id, frame.clone()))
                }
                Step::Propose(change) => {
                    if !self.log_change(world, change)? {
                        break;
                    }
                    self.sharing.deciding.on_logged();
                }
                Step::Inform => {
                    for peer in self.raft.progress().map(|(id, _)| id).collect::<Vec<_>>() {
                        self.step(world, Input::Inform { peer }, &[])?;
                    }
                }
                Step::Report(to, frame) => {
                    self.send_sharing(world, to, frame);
                    // A leader's own request is answered, and its next one taken, in the same turn.
                    self.drive_sharing(
                        world,
                        |Sharing { ledger, asking, differences, .. }, view, effects| {
                            asking.turn(view, ledger, differences, effects)
                        },
                    );
                }
            }
        }
        Ok(())
    }

    fn next_deciding_step<W: World>(&mut self, world: &mut W) -> Option<Step> {
        if !self.sharing.deciding.has_work() {
            return None;
        }
        let now_us = world.now_us();
        let heard = self.raft.progress().filter(|(_, peer)| self.is_reachable(peer, now_us));
        let heard: Vec<NodeId> = heard.map(|(id, _)| id).collect();
        self.drive_sharing(world, |Sharing { ledger, deciding, differences, .. }, view, _| {
            deciding.next_step(view, &heard, ledger, differences)
        })
    }

    /// Returns `false` if the log takes no membership entry now.
    fn log_change<W: World>(&mut self, world: &mut W, change: Vec<u8>) -> Result<bool, Fatal> {
        if self.leadership.handover.holds_clients() || self.raft.membership_index() > self.committed {
            return Ok(false);
        }
        let payload = [self.encode_members(self.members()), change].concat();
        let entry = Entry::new(0, 0, Kind::Membership, payload.into());
        let (membership, bytes) = (self.members().membership(), entry.payload.len() as u32);
        self.refused = None;
        self.step(world, Input::ProposeMembership { membership, bytes }, &[entry])?;
        Ok(self.refused.take().is_none())
    }

    /// The entries up to `self.committed` are committed.
    pub(super) fn sharing_committed<W: World>(&mut self, world: &W) {
        self.confirm_logins(world);
        while let Some(change) = self.sharing.ledger.commit_next(world.bridge(), self.committed) {
            self.sharing.asking.saw(&change);
            self.reports.touch();
            self.confirm_logins(world);
        }
        let leads = self.raft.role() == Role::Leader;
        if self.sharing.ledger.has_caught_up(self.committed, self.reports.lag.leader_commit) || leads {
            self.sharing.ledger.end_catch_up(world.bridge());
            self.confirm_logins(world);
        }
    }

    /// N16.
    pub(super) fn confirm_logins<W: World>(&mut self, world: &W) {
        let Sharing { ledger, confirming, .. } = &mut self.sharing;
        let index_for = |request| self.server.follower_reads.index_for(request);
        for question in confirming.take_confirmed(ledger, self.committed, index_for) {
            world.bridge().tell_main(ToMain::Sharing(ToServer::Confirmed(question)));
        }
    }

    pub(super) fn on_sharing_frame<W: World>(&mut self, world: &mut W, from: NodeId, frame: SharingFrame) {
        match frame {
            SharingFrame::Ask { term, request, edit } => self
                .drive_sharing(world, |sharing, view, effects| {
                    sharing.deciding.on_ask(view, from, term, request, edit, effects)
                }),
            SharingFrame::Outcome { request, result } => self.sharing.asking.on_outcome(request, result),
            SharingFrame::Check { term, number, items } => {
                let check = CheckId { leader: from, term, number };
                let asker = self.drive_sharing(world, |sharing, view, _| sharing.deciding.asker(view));
                world.bridge().tell_main(ToMain::Sharing(ToServer::Check(check, items, asker)));
            }
            SharingFrame::Checked { term, number, refusal } => {
                self.sharing.deciding.on_checked(from, term, number, refusal)
            }
            SharingFrame::Profile(profile) => {
                if profile.has_shared_users() && profile.version > self.sharing.ledger.told() {
                    world.bridge().tell_main(ToMain::Sharing(ToServer::Expect));
                }
                self.sharing.differences.on_profile(from, profile)
            }
        }
    }

    pub(super) fn on_sharing_server<W: World>(&mut self, world: &mut W, message: FromServer) {
        match message {
            FromServer::Applied => self.sharing.ledger.on_applied(),
            FromServer::Checked(CheckId { leader, term, number }, refusal) => {
                self.send_sharing(world, leader, SharingFrame::Checked { term, number, refusal })
            }
            FromServer::Confirm(question) => {
                self.sharing.confirming.on_question(question, self.server.follower_reads.want_index())
            }
            FromServer::Begin(edit) => self.sharing.asking.on_described(edit, world.now_us()),
            FromServer::Values(mut values) => {
                // These settings decide about a dataset, so a witness may have its own.
                values.retain(|name, _| !(self.settings.witness && COMPARED.contains(&name.as_str())));
                self.sharing.differences.on_own_values(values)
            }
        }
    }

    /// Answers the requests of this node's administrators, because it was removed.
    pub(super) fn give_up_sharing<W: World>(&mut self, world: &mut W) {
        self.drive_sharing(world, |sharing, _, effects| sharing.asking.give_up(effects));
    }

    /// Whether this node's server can tell if its users are to be the cluster's. A leader says so in its profile.
    pub(super) fn knows_of_sharing(&self) -> bool {
        let is_known = |leader| self.sharing.differences.has_profile_of(leader);
        self.settings.share_config == ShareConfig::Yes || self.raft.leader().is_some_and(is_known)
    }

    /// Whether this elected node leaves its server a replica, because it hands over to a voter that does not differ.
    pub(super) fn makes_way<W: World>(&mut self, world: &W) -> bool {
        let is_handing_over = self.leadership.is_handing_over();
        match self.sharing.differences.before_serving(self.id, self.raft.term(), is_handing_over) {
            BeforeServing::Serve => false,
            BeforeServing::Wait => true,
            BeforeServing::MakeWay => {
                let now_us = world.now_us();
                let fit = self.fit_successors(world, now_us).into_iter();
                let Some(successor) = self.sharing.differences.choose_successor(self.id, fit) else {
                    return false;
                };
                self.hand_over_to(successor, true, now_us);
                true
            }
        }
    }

    /// Lets the components `decide` from a view of this node, and carries out their effects.
    fn drive_sharing<W: World, T>(
        &mut self,
        world: &mut W,
        decide: impl FnOnce(&mut Sharing, &View, &mut Vec<Effect>) -> T,
    ) -> T {
        let view = View {
            id: self.id,
            now_us: world.now_us(),
            settings: &self.settings,
            raft: &self.raft,
            committed: self.committed,
            leader_commit: self.reports.lag.leader_commit,
            members: self.membership.history.latest(),
            metadata_of: &|id| self.peers.metadata_of(id),
        };
        let mut effects = Vec::new();
        let result = decide(&mut self.sharing, &view, &mut effects);
        for effect in effects {
            match effect {
                Effect::Send(to, frame) => self.send_sharing(world, to, frame),
                Effect::Answer(request_id, answer) => world.bridge().answer(request_id, answer),
                Effect::Describe => world.bridge().tell_main(ToMain::Sharing(ToServer::Describe)),
                Effect::StatusChanged => self.reports.touch(),
            }
        }
        result
    }

    /// `to` may be this node.
    fn send_sharing<W: World>(&mut self, world: &mut W, to: NodeId, frame: SharingFrame) {
        match to == self.id {
            true => self.on_sharing_frame(world, to, frame),
            false => world.send(to, Frame::Sharing(frame)),
        }
    }
}
