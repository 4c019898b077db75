//! Exchanges node metadata outside of consensus, and tracks which peers answer.
//!
//! `records.rs` stores what the peers have reported. The other files decide what this node reports, and when. This file
//! gathers their input from the other components, and sends the frames. It does the same for `node/forks/`.

mod clocks;
pub(super) mod failure_detector;
mod health;
mod metadata;
mod preflight;
mod presences;
mod reach;
mod records;
mod warnings;

use crate::frames::{
    ClockFrame, EntryFrame, ForkFrame, Frame, MembershipFrame, NodeMetadata, Presence, PresenceFrame,
};
use crate::limits::MEMORY_SEGMENT_MAX_BYTES;
use crate::timeline::taps::DEMAND_US;
use crate::{Node, World, forks};
use clocks::Clocks;
use failure_detector::{FailureDetector, NO_ENTRY};
use health::PeerLags;
use metadata::{Broadcast, ProgressReports};
use preflight::OwnPreflight;
use presences::{PresenceTimer, SILENCE_US};
use reach::Reach;
pub(super) use records::Records;
use redisraft_consensus::{Index, NodeId, Role};
use redisraft_model::bridge::ToMain;
use redisraft_model::bridge::findings::{Findings, RestartRisk};
use redisraft_model::cluster::node_role::NodeRole;
use redisraft_model::records::notifications::Demand;
use redisraft_model::status::health::{Health, MAX_LAG_MS, Problem, Reported};
use redisraft_model::status::preflight::{Ineligibility, Preflight};
use redisraft_model::status::unanswered::Unanswered;
use redisraft_net::{Caller, Forward, Forwarded, TOO_OLD};
use std::sync::mpsc::Sender;
use warnings::{Contact, Warnings};

/// The reports and the liveness of each peer, and this node's own reports.
#[derive(Default)]
pub(super) struct Peers {
    pub clocks: Clocks,
    records: Records,
    failures: FailureDetector,
    lags: PeerLags,
    warnings: Warnings,
    /// This node's [`NodeMetadata::job_token`].
    job_token: String,
    preflight: OwnPreflight,
    reach: Reach,
    broadcast: Broadcast,
    progress_reports: ProgressReports,
    presence_timer: PresenceTimer,
}

impl Peers {
    pub fn records(&self) -> &Records {
        &self.records
    }

    pub fn metadata_of(&self, peer: NodeId) -> Option<&NodeMetadata> {
        self.records.metadata_of(peer)
    }

    /// A frame, or a part of one, has arrived from the process that counts as `peer`.
    pub fn heard(&mut self, peer: NodeId, now_us: u64) {
        self.records.heard(peer, now_us);
    }

    /// A member has shown that it has not failed.
    pub fn note_alive(&mut self, member: NodeId, now_us: u64) {
        self.failures.heard(member, now_us);
    }

    /// Whether this node could not forward commands to `member` when that member last led.
    pub fn was_unreached(&self, member: NodeId, now_us: u64) -> bool {
        self.reach.was_unreached(member, now_us)
    }

    /// Whether a leader is known and its heartbeats are overdue.
    pub fn leader_is_silent(&self) -> bool {
        self.failures.leader_is_silent()
    }

    #[cfg(test)]
    pub fn progress_deadline_us(&self) -> u64 {
        self.progress_reports.deadline_us()
    }

    pub fn deadline_us(&self) -> u64 {
        let reports_us = self.progress_reports.deadline_us().min(self.presence_timer.deadline_us());
        reports_us.min(self.failures.deadline_us())
    }
}

/// What is known of a member, which may be this node.
impl Node {
    /// The role of a member. One that has reported none counts as an ordinary node.
    pub(crate) fn node_role_of(&self, id: NodeId) -> NodeRole {
        match id == self.id {
            true => self.settings.node_role(),
            false => self.peers.metadata_of(id).map_or(NodeRole::default(), |metadata| metadata.node_role),
        }
    }

    pub(crate) fn job_token_of(&self, id: NodeId) -> String {
        match id == self.id {
            true => self.peers.job_token.clone(),
            false => {
                self.peers.metadata_of(id).map(|metadata| metadata.job_token.clone()).unwrap_or_default()
            }
        }
    }

    /// The result of a member's preflight check, or `None` if it has sent no metadata.
    pub(crate) fn preflight_of(&self, id: NodeId) -> Option<&Preflight> {
        match id == self.id {
            true => Some(self.peers.preflight.current()),
            false => self.peers.metadata_of(id).map(|metadata| &metadata.preflight),
        }
    }

    /// The health that a peer has reported lately. Its process may have ended since.
    pub(crate) fn recent_health(&self, id: NodeId, now_us: u64) -> Option<&Health> {
        self.peers.records.recent_health(id, now_us)
    }

    /// Whether a peer that is heard reports that the leader does not answer its forwarded commands.
    pub(crate) fn cannot_forward(&self, id: NodeId, now_us: u64) -> bool {
        self.peers
            .metadata_of(id)
            .is_some_and(|metadata| matches!(metadata.unanswered, Some(Unanswered::Forwarded(_))))
            && self.recent_health(id, now_us).is_some()
    }

    pub(crate) fn has_failed(&self, member: NodeId) -> bool {
        self.peers.failures.has_failed(member)
    }

    pub(crate) fn is_one_way(&self, peer: NodeId, now_us: u64) -> bool {
        self.peers.records.is_one_way(peer, now_us)
    }

    pub(crate) fn reported_by<W: World>(&self, world: &mut W, id: NodeId) -> Reported {
        let preflight = self.preflight_of(id).cloned().unwrap_or_default();
        if id == self.id {
            return Reported {
                module: Some(env!("CARGO_PKG_VERSION").to_string()),
                trouble: self.server.trouble.clone(),
                unloadable: self.snapshots.unloadable.report().into(),
                abstains: self.abstains(),
                health: Some(self.own_health(world)),
                preflight,
                unanswered: self.unanswered().cloned(),
                gateways: self.findings().gateways.clone(),
                timings: self.findings().timings.clone(),
            };
        }
        let metadata = self.peers.metadata_of(id);
        Reported {
            module: metadata.map(|metadata| metadata.module.clone()),
            trouble: metadata.map_or(String::new(), |metadata| metadata.trouble.clone()),
            unloadable: metadata.map_or(String::new(), |metadata| metadata.unloadable.clone()),
            abstains: metadata.is_some_and(|metadata| metadata.abstains),
            health: self.peers.records.health_of(id, world.incarnation_at(id), world.now_us()).cloned(),
            preflight,
            unanswered: metadata.and_then(|metadata| metadata.unanswered.clone()),
            gateways: metadata.map(|metadata| metadata.gateways.clone()).unwrap_or_default(),
            timings: metadata.and_then(|metadata| metadata.timings.clone()),
        }
    }

    /// Describes another member's problem as the leader sees it, in a phrase that can follow "node N".
    pub(crate) fn trouble_of<W: World>(&self, world: &mut W, id: NodeId) -> Option<String> {
        let contact = Contact {
            peer_address: &self.members().0.get(&id).filter(|_| id != self.id)?.peer_address,
            link: world.peer_report(id),
            may_be_up: self.may_be_up(id, world.now_us()),
            metadata: self.peers.metadata_of(id),
            own_address: &self.membership.own_addresses.peers,
            committed: self.committed,
        };
        contact.trouble()
    }
}

/// This node's own condition.
impl Node {
    pub(crate) fn review_preflight<W: World>(&mut self, world: &W) {
        let now_us = world.now_us();
        let absence = if self.is_serving() {
            (!self.leadership.watchdog.main_answers(now_us)).then_some(Ineligibility::Busy)
        } else {
            Some(Ineligibility::Loading)
        };
        if self.peers.preflight.review(&world.bridge().findings, absence, now_us) {
            self.reports.touch();
        }
    }

    fn unanswered(&self) -> Option<&Unanswered> {
        self.leadership.unanswered().or(self.peers.reach.unanswered())
    }

    /// The forwarding links are given a batch for the leader.
    pub fn on_forward(&mut self, batch: &Forward, now_us: u64) {
        self.peers.reach.on_sent(batch.client, batch.number, now_us);
    }

    /// The forwarding links report on a batch or a probe.
    pub fn on_forwarded(&mut self, report: &Forwarded, now_us: u64) {
        self.peers.reach.on_report(report, now_us);
    }

    pub(crate) fn pump_reach<W: World>(&mut self, world: &W) {
        let other = self.raft.leader().filter(|id| *id != self.id && self.settings.forwards());
        let leader = other.and_then(|id| {
            let address = &self.membership.history.latest().0.get(&id)?.address;
            Some(reach::Leader { term: self.raft.term(), id, address })
        });
        if self.peers.reach.turn(leader, self.settings.connection_timeout_ms * 1000, world.now_us()) {
            self.reports.hurry();
        }
        self.peers.reach.take_requests().into_iter().for_each(|request| world.bridge().tell_raft(request));
    }

    pub(crate) fn findings(&self) -> &Findings {
        self.peers.preflight.findings()
    }

    /// Whether a restart would not find what the log writes now.
    pub(crate) fn is_log_displaced(&self) -> bool {
        self.findings().restart_risks.contains_key(&RestartRisk::LogDirectory)
    }

    pub(crate) fn has_full_disk<W: World>(&self, world: &W) -> bool {
        let segment_bytes = match self.settings.persist {
            true => self.settings.log_segment_bytes,
            false => self.settings.log_segment_bytes.min(MEMORY_SEGMENT_MAX_BYTES),
        };
        world.bridge().disk_free_bytes().is_some_and(|free| free < segment_bytes)
    }

    pub(crate) fn hears_other_leader(&self, now_us: u64) -> bool {
        let timeout_us = self.settings.election_timeout_ms * 1000;
        self.raft.leader_silence_us(now_us).is_some_and(|silent_us| silent_us <= timeout_us)
    }

    fn own_health<W: World>(&self, world: &mut W) -> Health {
        let now_us = world.now_us();
        let lag_ms = self.reports.lag.milliseconds(now_us);
        let disk_free_bytes = world.bridge().disk_free_bytes();
        let has_full_disk = self.has_full_disk(world);
        let has = |problem: &Problem| match problem {
            Problem::Cloned => self.clones.is_clone(),
            Problem::Trouble => !self.server.trouble.is_empty() && !self.server.failures.is_in_doubt(),
            Problem::DiskStalled => self.leadership.watchdog.stalls().disk,
            Problem::DiskFull => has_full_disk,
            Problem::Repairing => {
                !self.raft.is_trusted()
                    || !self.repair.entries.first_corrupt_entry().is_empty()
                    || self.is_witness_without_snapshot()
            }
            Problem::NoLeader => self.raft.role() != Role::Leader && !self.hears_other_leader(now_us),
            Problem::MainStalled => self.leadership.watchdog.stalls().main,
            Problem::DatasetDiffers => {
                self.server.failures.is_in_doubt()
                    || self.repair.datasets.differs() && !self.repair.datasets.is_unproven()
            }
            Problem::SelfTestFailed => self.leadership.is_unfit(),
            Problem::Loading => !self.is_serving() || self.repair.datasets.is_unproven(),
            Problem::Executing => lag_ms.is_none_or(|lag_ms| lag_ms > MAX_LAG_MS),
        };
        let others = self.members().0.keys().copied().filter(|id| *id != self.id);
        let is_unheard = |id: &NodeId| {
            !world.peer_report(*id).connected || self.has_failed(*id) || self.is_one_way(*id, now_us)
        };
        Health {
            problem: Problem::ALL.into_iter().find(has),
            lag_ms,
            disk_free_bytes,
            unheard: others.filter(is_unheard).collect(),
            behind_ms: self.peers.lags.behind_ms(&self.raft, self.settings.request_timeout_ms, now_us),
        }
    }
}

/// The exchange of metadata.
impl Node {
    pub(crate) fn on_metadata<W: World>(&mut self, world: &mut W, from: NodeId, metadata: NodeMetadata) {
        if let Some(incarnation) = world.incarnation_at(from).filter(|_| metadata.is_too_old()) {
            log::error!("node {from} runs release {}, and is refused: {TOO_OLD}", metadata.module);
            world.refuse_release(Caller { id: from, incarnation });
        }
        self.server.failures.on_losses(&metadata.losses);
        if self.peers.records.on_metadata(from, metadata, &self.membership.peer_addresses(self.committed)) {
            self.reports.touch();
        }
    }

    pub(crate) fn on_vouch<W: World>(&mut self, world: &mut W, job_token: String) {
        self.peers.job_token = job_token;
        self.reports.touch();
        self.broadcast_metadata(world);
    }

    pub(crate) fn pump_metadata<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        if self.peers.records.have_sentinel_clients() {
            world.bridge().note_sentinel_clients();
        }
        let of_peers = self.peers.records.notification_demands(now_us.saturating_sub(DEMAND_US));
        world.bridge().set_notification_demand(of_peers.fold(self.taps.demand(now_us), Demand::join));
        if self.peers.broadcast.is_due(&self.metadata_view(world), now_us) {
            self.broadcast_metadata(world);
        }
        let is_member = self.members().0.contains_key(&self.id);
        let leader = self.raft.leader().filter(|leader| is_member && *leader != self.id);
        let progress = leader.map(|leader| (leader, self.applied_index(world)));
        if let Some(leader) = self.peers.progress_reports.poll(progress, now_us) {
            self.send_metadata(world, leader);
        }
    }

    pub(crate) fn send_metadata<W: World>(&self, world: &mut W, peer: NodeId) {
        world.send(peer, Frame::Membership(MembershipFrame::NodeMetadata(self.own_metadata(world))));
    }

    fn broadcast_metadata<W: World>(&mut self, world: &mut W) {
        let metadata = self.own_metadata(world);
        for peer in self.membership.peer_addresses(self.committed).into_keys() {
            world.send(peer, Frame::Membership(MembershipFrame::NodeMetadata(metadata.clone())));
        }
        self.peers.broadcast.sent(metadata, world.now_us());
    }

    fn own_metadata<W: World>(&self, world: &W) -> NodeMetadata {
        let sentinel_port = self.settings.sentinel_port as u16;
        self.metadata_view(world).to_metadata(self.applied_index(world), world.server(), sentinel_port)
    }

    fn metadata_view<W: World>(&self, world: &W) -> metadata::View<'_> {
        metadata::View {
            trouble: &self.server.trouble,
            unloadable: self.snapshots.unloadable.report(),
            abstains: self.abstains(),
            has_sentinel_clients: world.bridge().has_sentinel_clients(),
            backup: self.backups.metadata(),
            job_token: &self.peers.job_token,
            node_role: self.settings.node_role(),
            preflight: self.peers.preflight.current(),
            unanswered: self.unanswered(),
            notifications: self.taps.demand(world.now_us()),
            gateways: &self.findings().gateways,
            timings: &self.findings().timings,
            losses: &self.server.failures.status().losses,
        }
    }
}

/// The exchange of presences, and the signs of life.
impl Node {
    pub(crate) fn on_presence_frame<W: World>(&mut self, world: &mut W, from: NodeId, frame: PresenceFrame) {
        match frame {
            PresenceFrame::Presence(presence) => {
                let incarnation = world.incarnation_at(from);
                if let Some(incarnation) = incarnation {
                    self.clones.close_claim(Caller { id: from, incarnation }, &presence.addresses);
                }
                self.note_way_back(world, from, &presence);
                if self.peers.records.on_presence(from, incarnation, presence, world.now_us()) {
                    self.reports.touch();
                }
            }
            PresenceFrame::Duplicate(addresses) => self.on_own_duplicate(world, &addresses.peers),
        }
    }

    pub(crate) fn note_way_back<W: World>(&mut self, world: &mut W, peer: NodeId, presence: &Presence) {
        let is_connected = world.peer_report(peer).connected;
        if self.peers.records.note_way_back(peer, presence, is_connected, world.now_us()) {
            self.reports.touch();
        }
    }

    pub(crate) fn pump_presences<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        if self.hears_other_leader(now_us) {
            self.clones.heard_leader(now_us);
        }
        if self.membership.drop_outdated(self.raft.last()) {
            self.dial(world);
        }
        if self.peers.presence_timer.poll(self.held(), now_us) {
            self.review_clones(world);
            self.peers.lags.note_unproven(&self.raft, now_us);
            self.send_presences(world);
        }
    }

    pub(crate) fn send_presences<W: World>(&mut self, world: &mut W) {
        let peers = self.membership.peer_addresses(self.committed);
        self.peers.records.forget_non_members(&peers);
        for peer in peers.into_keys() {
            self.send_presence(world, peer);
        }
        self.peers.presence_timer.sent(self.held(), world.now_us());
    }

    pub(crate) fn send_presence<W: World>(&self, world: &mut W, peer: NodeId) {
        let now_us = world.now_us();
        let heard_us = self.peers.records.heard_us(peer);
        let presence = Presence {
            addresses: self.membership.own_addresses.clone(),
            last: self.raft.last(),
            held: self.held(),
            is_displaced: self.membership.was_last_elsewhere(),
            is_recovering: !self.raft.is_trusted(),
            is_clone: self.clones.is_clone(),
            has_leader: self.raft.leader() == Some(self.id) || self.hears_other_leader(now_us),
            hears_you: heard_us.is_some_and(|heard_us| now_us <= heard_us + SILENCE_US),
            health: self.own_health(world),
        };
        world.send(peer, Frame::Presence(PresenceFrame::Presence(presence)));
    }

    fn held(&self) -> Index {
        self.raft.commit().min(self.raft.durable())
    }

    pub(crate) fn pump_failure_detector<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        if self.peers.failures.listen_to_leader(self.raft.leader_silence_us(now_us), &self.settings, now_us) {
            self.report_now(world);
            world.bridge().tell_main(ToMain::LeaderChanged);
        }
        if !self.peers.failures.is_due(now_us) {
            return;
        }
        let others = self.membership.history.latest().0.keys().copied().filter(|id| *id != self.id);
        let is_paused = self.raft.is_pausing(now_us, self.id);
        for id in others.clone() {
            if self.raft.is_pausing(now_us, id) || is_paused && !self.peers.failures.has_failed(id) {
                self.peers.failures.heard(id, now_us);
            }
        }
        let (silent, has_changed) =
            self.peers.failures.look(others, now_us, self.settings.election_timeout_ms * 1000);
        for id in silent {
            world.send(id, Frame::Entry(EntryFrame::Fetch(NO_ENTRY)));
        }
        if has_changed {
            self.report_now(world);
        }
    }

    pub(crate) fn pump_warnings<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        if self.peers.warnings.is_due(self.raft.role() == Role::Leader, now_us) {
            let members = self.membership.history.latest();
            let troubles =
                members.0.keys().filter_map(|id| Some((*id, self.trouble_of(world, *id)?))).collect();
            self.peers.warnings.look(members, &troubles, now_us);
        }
    }
}

/// The comparison of clocks.
impl Node {
    /// Whether this node must not begin to serve, because its clock is wrong.
    pub(crate) fn has_wrong_clock(&self) -> bool {
        self.peers.clocks.forbids_serving(self.id, self.raft.term())
    }

    pub(crate) fn on_clock_frame<W: World>(&mut self, world: &mut W, from: NodeId, frame: ClockFrame) {
        if let Some(answer) = self.drive_clocks(world, |clocks, view| clocks.on_frame(view, from, frame)) {
            world.send(from, Frame::Clock(answer));
        }
    }

    pub(crate) fn pump_clocks<W: World>(&mut self, world: &mut W) {
        if let Some(question) = self.drive_clocks(world, Clocks::question) {
            let peers = self.members().0.keys().filter(|id| **id != self.id);
            peers.for_each(|peer| world.send(*peer, Frame::Clock(question)));
        }
    }

    /// Reads the clock, lets [`Clocks`] `decide`, and reports a change of the verdict on this node.
    fn drive_clocks<W: World>(
        &mut self,
        world: &W,
        decide: impl FnOnce(&mut Clocks, &clocks::View) -> Option<ClockFrame>,
    ) -> Option<ClockFrame> {
        let (members, reading) = (self.membership.history.latest(), world.read_clocks()?);
        let view = clocks::View { id: self.id, term: self.raft.term(), members, reading };
        let clocks = &mut self.peers.clocks;
        let was_wrong = clocks.is_wrong(self.id);
        clocks.read(&view);
        let frame = decide(clocks, &view);
        let is_wrong = clocks.is_wrong(self.id);
        if is_wrong != was_wrong {
            match is_wrong {
                true => log::warn!("this node {}", Ineligibility::Clock.phrase()),
                false => log::info!("the clock of this node is no longer seen to differ from the others"),
            }
            world.bridge().findings.set_ineligibility(Ineligibility::Clock, is_wrong);
            self.leadership.handover.end_pause(reading.now_us);
        }
        frame
    }
}

/// The turns and announcements of forks.
impl Node {
    /// Whether the module may fork now. If not, the caller repeats its wish in each turn, or each [`forks::POLL_US`].
    pub(crate) fn may_fork<W: World>(&mut self, world: &mut W) -> bool {
        if self.has_child() {
            return false;
        }
        // So the leader comes after every follower that has made no snapshot since the leader began to wait.
        let request_id = match self.raft.role() {
            Role::Leader => self.raft.commit(),
            _ => self.snapshots.newest_index(),
        };
        self.forks.want(request_id, world.now_us());
        self.pump_forks(world);
        self.forks.has_turn()
    }

    pub(crate) fn pump_forks<W: World>(&mut self, world: &mut W) {
        let due_us = self.forks.due_us(self.has_child());
        if due_us != u64::MAX && world.now_us() >= due_us {
            let view = self.forks_view(world);
            self.forks.turn(&view);
            self.carry_out_for_forks(world);
        }
    }

    pub(crate) fn on_forking<W: World>(&mut self, world: &mut W, page_table_bytes: u64, go: Sender<()>) {
        let view = self.forks_view(world);
        self.forks.on_forking(&view, page_table_bytes, go);
        self.carry_out_for_forks(world);
    }

    pub(crate) fn on_forked<W: World>(&mut self, world: &mut W, took_us: u64) {
        log::debug!("a fork has taken {} ms", took_us / 1000);
        let view = self.forks_view(world);
        self.forks.on_forked(&view, took_us);
        self.carry_out_for_forks(world);
    }

    pub(crate) fn on_fork_frame<W: World>(&mut self, world: &mut W, from: NodeId, frame: ForkFrame) {
        self.forks.receive(from, frame);
        self.carry_out_for_forks(world);
    }

    pub(crate) fn send_latest_fork<W: World>(&self, world: &mut W, peer: NodeId) {
        if let Some(frame) = self.forks.latest_announcement() {
            world.send(peer, Frame::Fork(frame));
        }
    }

    fn has_child(&self) -> bool {
        self.snapshots.has_child()
            || self.repair.datasets.is_computing()
            || self.repair.datasets.replaced.has_child()
    }

    fn forks_view<W: World>(&self, world: &mut W) -> forks::View {
        let now_us = world.now_us();
        let peer = |id: &NodeId| {
            (*id != self.id).then(|| forks::Peer {
                id: *id,
                is_up: world.peer_report(*id).connected && !self.has_failed(*id),
                is_paused: self.raft.is_pausing(now_us, *id),
            })
        };
        forks::View {
            id: self.id,
            now_us,
            election_timeout_us: self.settings.election_timeout_ms * 1000,
            peers: self.members().0.keys().filter_map(peer).collect(),
            has_child: self.has_child(),
            is_urgent: self.is_snapshot_urgent(world),
            is_handing_over: self.leadership.is_handing_over(),
        }
    }

    fn carry_out_for_forks<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        for effect in self.forks.take_effects() {
            match effect {
                forks::Effect::Send(to, frame) => world.send(to, Frame::Fork(frame)),
                forks::Effect::AnnouncePause(id, length_us) => {
                    self.raft.announce_pause(now_us, id, length_us)
                }
                forks::Effect::EndPause(id) => {
                    self.raft.end_pause(now_us, id);
                    self.reports.touch();
                }
            }
        }
    }
}
