//! Collects counters and latencies, and publishes them as the node's [`Status`].

use crate::{Node, World};
use redisraft_consensus::{Index, NodeId, Role, Term};
use redisraft_model::status::latencies::Times;
use redisraft_model::status::{
    Connection, HandoverStatus, Latency, LogStatus, MemberStatus, StageLatencies, State, Status,
};
use std::collections::VecDeque;
use std::sync::Arc;

/// The state of the links to one peer.
#[derive(Clone, Debug, Default)]
pub struct PeerReport {
    pub connected: bool,
    /// Microseconds since the link was last known to be up.
    pub silent_us: Option<u64>,
    pub connects: u64,
    pub errors: u64,
    /// The error of the latest connection attempt, if it failed.
    pub last_error: Option<String>,
}

/// Statistics of the log's files.
#[derive(Clone, Debug, Default)]
pub struct LogReport {
    pub file_bytes: u64,
    pub cache_bytes: u64,
    pub cache_entries: u64,
    pub sync_count: u64,
    pub sync_max_us: u64,
    pub sync_avg_us: u64,
    pub sync: Option<Latency>,
    pub prepare_failures: u64,
    pub prepare_last_error: Option<String>,
}

/// A changed status is published this often; a change of role at once.
const PUBLISH_PERIOD_US: u64 = 20_000;
/// An unchanged status is published this often, because the links update their counters without telling the node.
const REFRESH_PERIOD_US: u64 = 1_000_000;
/// The most events of a stage that are timed at once. Further ones are not timed.
const MAX_TIMED: usize = 4096;

/// Measures the time between two events that share an increasing number.
#[derive(Default)]
struct Stage {
    started: VecDeque<(u64, u64)>,
    times: Times,
}

impl Stage {
    fn start(&mut self, number: u64, now_us: u64) {
        if self.started.len() < MAX_TIMED {
            self.started.push_back((number, now_us));
        }
    }

    fn end(&mut self, number: u64, now_us: u64) {
        while let Some((_, started_us)) = self.started.front().filter(|(n, _)| *n <= number) {
            self.times.record(now_us.saturating_sub(*started_us));
            self.started.pop_front();
        }
    }

    fn latency(&self) -> Option<Latency> {
        self.times.latency()
    }
}

/// Measures how long the local server needs to reach the commit index of the leader, one index at a time.
#[derive(Default)]
pub(super) struct Lag {
    /// The commit index in the last message of a leader.
    pub leader_commit: Index,
    /// The index that the server has yet to reach, and since when.
    goal: Option<(Index, u64)>,
    /// How long the previous goal took, or 0 if the server had every entry then.
    previous_us: Option<u64>,
}

impl Lag {
    fn update(&mut self, own_commit: Index, applied: Index, now_us: u64) {
        let commit = self.leader_commit.max(own_commit);
        let (goal, since_us) = *self.goal.get_or_insert((commit, now_us));
        if applied >= goal.min(commit) {
            self.goal = (applied < commit).then_some((commit, now_us));
            self.previous_us = Some(if applied < commit { now_us - since_us } else { 0 });
        }
    }

    pub fn milliseconds(&self, now_us: u64) -> Option<u64> {
        Some(self.previous_us?.max(self.goal.map_or(0, |(_, since_us)| now_us - since_us)) / 1000)
    }
}

#[derive(Default)]
pub(super) struct Reports {
    pub bad_frames: u64,
    pub lag: Lag,
    leader: Option<NodeId>,
    leader_changes: u64,
    /// The term in which this node leads.
    led_term: Option<Term>,
    /// This node has stood for election since it last knew a leader.
    seeks_leader: bool,
    commit: Stage,
    apply: Stage,
    read: Stage,
    published_at_us: u64,
    /// The key numbers of the last published status, and whether it said `up`. A change triggers the next
    /// publication.
    published: (Index, Index, usize, bool),
    changed: bool,
}

impl Reports {
    pub fn role_changed(&mut self, role: Role, term: Term, leader: Option<NodeId>) {
        match (role, leader) {
            (Role::Leader, _) => log::info!("this node leads (term {term})"),
            (_, Some(id)) => log::info!("node {id} leads (term {term})"),
            (Role::PreCandidate | Role::Candidate, None) if !self.seeks_leader => {
                log::info!("this node stands for election (term {term})")
            }
            (_, None) if self.led_term == Some(term) => {
                log::info!("this node has stepped down (term {term})")
            }
            (_, None) => log::debug!("no leader is known (term {term})"),
        }
        self.led_term = (role == Role::Leader).then_some(term);
        self.seeks_leader =
            matches!(role, Role::PreCandidate | Role::Candidate) || self.seeks_leader && leader.is_none();
        if leader.is_some() && leader != self.leader {
            self.leader = leader;
            self.leader_changes += 1;
        }
        if role != Role::Leader {
            self.commit.started.clear();
            self.read.started.clear();
        }
    }

    pub fn appended(&mut self, index: Index, now_us: u64) {
        self.commit.start(index, now_us);
    }

    pub fn committed(&mut self, index: Index, now_us: u64) {
        self.commit.end(index, now_us);
        self.apply.start(index, now_us);
    }

    fn applied(&mut self, index: Index, now_us: u64) {
        self.apply.end(index, now_us);
    }

    pub fn read_asked(&mut self, id: u64, now_us: u64) {
        self.read.start(id, now_us);
    }

    pub fn read_confirmed(&mut self, id: u64, now_us: u64) {
        self.read.end(id, now_us);
    }

    /// Marks the status as changed in a way that the `numbers` of [`Node::report`] do not show.
    pub fn touch(&mut self) {
        self.changed = true;
    }

    /// Has the status published at the end of this turn.
    pub fn hurry(&mut self) {
        (self.changed, self.published_at_us) = (true, 0);
    }

    pub fn deadline_us(&self) -> u64 {
        match self.changed {
            true => self.published_at_us + PUBLISH_PERIOD_US,
            false => self.published_at_us + REFRESH_PERIOD_US,
        }
    }
}

impl Node {
    /// Last entry whose effects the local server holds. A witness has nothing left to do for a committed entry.
    pub(super) fn applied_index<W: World>(&self, world: &W) -> Index {
        match self.server.epoch() {
            // A leader's server executes before logging, so it holds all committed entries, and more that clients may
            // not see yet.
            Some(_) => self.raft.commit(),
            None if self.settings.witness => self.raft.commit(),
            None => world.bridge().applied().min(self.raft.commit()),
        }
    }

    pub(super) fn report<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        let applied = self.applied_index(world);
        self.reports.applied(applied, now_us);
        if self.raft.leader().is_some() {
            self.reports.lag.update(self.raft.commit(), applied, now_us);
        }
        let numbers =
            (self.raft.last().index, self.raft.commit() + applied, self.members().0.len(), self.is_serving());
        self.reports.changed |= numbers != self.reports.published;
        // A new member can be named by its address as soon as its addition is answered.
        if now_us >= self.reports.deadline_us() || numbers.2 != self.reports.published.2 {
            self.reports.published = numbers;
            self.report_now(world);
        }
    }

    pub(super) fn report_now<W: World>(&mut self, world: &mut W) {
        self.reports.published_at_us = world.now_us();
        self.reports.changed = false;
        let status = self.status(world);
        world.bridge().publish(Arc::new(status));
    }

    /// Whether the local server matches the Raft role: promoted on a leader, fed on a follower, idle on a witness.
    pub(super) fn is_serving(&self) -> bool {
        self.server.epoch().is_some()
            || self.server.is_idle()
            || (self.server.is_fed() && self.raft.role() != Role::Leader)
    }

    fn status<W: World>(&self, world: &mut W) -> Status {
        let leader = self.raft.leader();
        Status {
            published_us: world.now_us(),
            state: if self.is_serving() { State::Up } else { State::Loading },
            role: self.raft.role().into(),
            cluster_id: self.cluster_id.clone(),
            node_id: self.id,
            node_role: self.settings.node_role(),
            trouble: self.server.trouble.clone(),
            duplicate: self.clones.report(self.id),
            is_clone: self.clones.is_clone(),
            may_be_clone: self.clones.may_be_clone(),
            addresses: Some(self.membership.own_addresses.clone()),
            join_blocker: String::new(),
            is_rotating_secret: self.rotation.secrets().other().is_some() || self.owes_rotation(),
            has_former_member: self.has_former_member(world),
            trusts_gateways: self.has_former_member(world) || !self.rotation.label().is_reserved,
            term: self.raft.term(),
            vote: self.raft.vote(),
            leader_id: leader,
            leader_is_silent: self.peers.leader_is_silent(),
            leader_addr: self.address_of_leader(),
            members: self.member_statuses(world),
            former_voters: self.former_voters(),
            awaits_second_voter: self.membership.awaits_second_voter,
            log: self.log_status(world),
            snapshot: self.snapshots.status(world.now_us()),
            backup: self.backups.status(world.wall_clock_ms()),
            comparison: self.repair.datasets.status(),
            rollback: self.server.rollback.status(),
            failures: self.server.failures.status().clone(),
            shares_config: self.sharing.ledger.committed().is_on(),
            needs_groups: self.membership.needs.groups_at(self.committed),
            leader_changes: self.reports.leader_changes,
            handover: self.handover_status(),
            rejected_links: self.rejections(world),
            gateway: None,
            stages: StageLatencies {
                sync: world.log_report().sync,
                commit: self.reports.commit.latency(),
                apply: self.reports.apply.latency(),
                read_barrier: self.reports.read.latency(),
            },
        }
    }

    fn former_voters(&self) -> Vec<Vec<NodeId>> {
        let former = self.membership.history.current(self.committed).iter().rev().skip(1);
        former.map(|(_, members)| members.membership().voters.into_iter().collect()).collect()
    }

    fn handover_status(&self) -> HandoverStatus {
        let (done, failed) = self.leadership.handover.counts();
        let (disk_stalls, main_stalls) = self.leadership.watchdog.stall_counts();
        HandoverStatus {
            done,
            failed,
            disk_stalls,
            main_stalls,
            stalled: self.leadership.watchdog.stalls().any(),
        }
    }

    fn rejections<W: World>(&self, world: &W) -> Vec<(&'static str, u64)> {
        let mut rejected = world.rejected_links();
        rejected.push(("bad_frame", self.reports.bad_frames));
        rejected.push(("removed", self.membership.refused_frames()));
        rejected
    }

    fn log_status<W: World>(&self, world: &W) -> LogStatus {
        let (report, damage) = (world.log_report(), world.damage());
        let last = self.raft.last().index;
        LogStatus {
            entries: last + 1 - self.first_index(),
            current_index: last,
            commit_index: self.raft.commit(),
            applied_index: self.applied_index(world),
            lag_ms: self.reports.lag.milliseconds(world.now_us()),
            file_bytes: report.file_bytes,
            cache_bytes: report.cache_bytes,
            cache_entries: report.cache_entries,
            fsync_count: report.sync_count,
            fsync_max_us: report.sync_max_us,
            fsync_avg_us: report.sync_avg_us,
            prepare_failures: report.prepare_failures,
            prepare_last_error: report.prepare_last_error.unwrap_or_default(),
            corrupt_entries: damage.found,
            repaired_entries: damage.repaired,
            first_corrupt_entry: self.repair.entries.first_corrupt_entry().to_owned(),
            recovering: !self.raft.is_trusted(),
        }
    }

    fn member_statuses<W: World>(&self, world: &mut W) -> Vec<MemberStatus> {
        let last = self.raft.last().index;
        let leads = self.raft.role() == Role::Leader;
        let status = |(id, member): (&NodeId, &redisraft_model::cluster::members::Member)| {
            let link = world.peer_report(*id);
            let progress = self.raft.progress().find(|(peer, _)| peer == id).map(|(_, known)| known);
            let matched = match *id == self.id {
                true => Some(self.raft.durable()),
                false => progress.map(|known| known.matched),
            };
            let connection = match (*id == self.id, link.connected) {
                (true, _) => Connection::Own,
                (false, true) => Connection::Connected,
                (false, false) => Connection::Disconnected,
            };
            MemberStatus {
                id: *id,
                addr: member.address.clone(),
                peer_addr: member.peer_address.clone(),
                voting: member.voting,
                node_role: self.node_role_of(*id),
                connection,
                dialled_addr: self.membership.admitted_address(*id).unwrap_or(&member.peer_address).clone(),
                dial_error: link.last_error.filter(|_| connection == Connection::Disconnected),
                failed: self.has_failed(*id),
                is_one_way: self.is_one_way(*id, world.now_us()),
                last_conn_secs: if *id == self.id {
                    Some(0)
                } else {
                    link.silent_us.map(|us| us / 1_000_000)
                },
                conn_errors: link.errors,
                conn_oks: link.connects,
                server: self.server_of(world, *id),
                clock_ahead_ms: self.peers.clocks.ahead_ms(*id, self.id),
                sentinel_port: self
                    .peers
                    .metadata_of(*id)
                    .map(|metadata| metadata.sentinel_port)
                    .filter(|port| *port != 0),
                differs: self.sharing.differences.names_of(*id),
                backup: match *id == self.id {
                    true => self.backups.metadata().clone(),
                    false => self
                        .peers
                        .metadata_of(*id)
                        .map(|metadata| metadata.backup.clone())
                        .unwrap_or_default(),
                },
                job_token: self.job_token_of(*id),
                match_index: matched,
                lag_entries: matched.map(|matched| last.saturating_sub(matched)),
                rtt_us: progress.and_then(|known| known.rtt_us),
                executed_index: match *id == self.id {
                    true => Some(self.applied_index(world)),
                    false => self
                        .peers
                        .metadata_of(*id)
                        .filter(|_| leads && !member.voting)
                        .map(|metadata| metadata.applied),
                },
                trouble: leads.then(|| self.trouble_of(world, *id)).flatten().unwrap_or_default(),
                reported: self.reported_by(world, *id),
            }
        };
        self.members().0.iter().map(status).collect()
    }
}
