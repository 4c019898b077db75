//! Steps the consensus core and carries out its outputs.

use crate::frames::Frame;
use crate::{Fatal, Node, World};
use bytes::Bytes;
use redisraft_consensus::{Body, EntryMeta, Input, Message, NodeId, Output, Role, Source, Write};
use redisraft_model::bridge;
use redisraft_model::cluster::members::Members;
use redisraft_storage::log::{Entry, HardState, Kind, LogError, WriteRequest};

impl Node {
    /// Steps the core once. `entries` holds the payloads of the message or proposal in `input`.
    pub(super) fn step<W: World>(
        &mut self,
        world: &mut W,
        input: Input,
        entries: &[Entry],
    ) -> Result<(), Fatal> {
        let mut outputs = std::mem::take(&mut self.outputs);
        self.raft.step(world.now_us(), input, &mut outputs);
        // Publish the lease and the pairing before sending any message that may end them.
        world.bridge().set_lease(self.lease_until_us());
        self.publish_pairing(world);
        let result = outputs.drain(..).try_for_each(|output| self.execute(world, output, entries));
        self.outputs = outputs;
        result
    }

    pub(super) fn publish_pairing<W: World>(&mut self, world: &W) {
        let pairing = crate::replication::pairing::of(self, world);
        if std::mem::replace(&mut self.pairing, pairing) != pairing {
            world.bridge().pairing.set(pairing);
        }
    }

    fn execute<W: World>(&mut self, world: &mut W, output: Output, entries: &[Entry]) -> Result<(), Fatal> {
        match output {
            Output::Send { to, message } => self.send(world, to, message)?,
            Output::Persist(write) => self.persist(world, write, entries)?,
            Output::Commit { index } => {
                let before = std::mem::replace(&mut self.committed, index);
                self.reports.committed(index, world.now_us());
                self.members_committed(world, before);
                self.changes_committed(world, index);
                self.sharing_committed(world);
            }
            Output::ReadReady { id, index } => self.server.read_confirmed(id, index),
            Output::ReadFailed { .. } => {} // the leadership of these reads is over, which `Changed` handles
            Output::Changed { role, term, leader } => self.on_changed(world, role, term, leader),
            Output::MembershipChanged { .. } => {
                self.dial(world);
                self.report_now(world);
            }
            Output::SnapshotNeeded { to } => self.snapshots.transfers.snapshot_needed(to),
            Output::LearnerReady { id } => self.learner_ready(id),
            Output::ProposalRefused { reason } => self.refused = Some(reason),
            Output::TransferFailed => self.transfer_failed(world),
        }
        Ok(())
    }

    fn send<W: World>(&mut self, world: &mut W, to: NodeId, mut message: Message) -> Result<(), Fatal> {
        if self.membership.blocking_entry_of(to, self.committed).is_some() {
            return Ok(()); // N11
        }
        let mut payloads = Vec::new();
        if let Body::Append { prev, entries, commit, .. } = &mut message.body {
            for index in (prev.index + 1..).take(entries.len()) {
                match world.read_soon(index) {
                    Ok(Some(entry)) => payloads.push(entry),
                    Ok(None) => break,
                    Err(LogError::Damaged(_)) => {
                        self.repair.entries.starves(to, index);
                        break;
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            if payloads.len() < entries.len() {
                // Send the entries before the unreadable one, but never an empty message: its reply would trigger the
                // next one at once, in an endless loop. The core retries when the peer reports the gap.
                entries.truncate(payloads.len());
                if payloads.is_empty() {
                    return Ok(());
                }
            }
            self.server.commit_notices.sent(to, (*commit).min(prev.index + entries.len() as u64));
        }
        log::trace!("to node {to}: {message:?}");
        world.send(to, Frame::Raft(message, payloads));
        Ok(())
    }

    fn persist<W: World>(&mut self, world: &mut W, write: Write, input: &[Entry]) -> Result<(), Fatal> {
        if let Some(from) = write.truncate_from {
            self.truncated(world, from);
        }
        let entries = write.append.map_or(Vec::new(), |append| to_write(&append, input));
        for entry in entries.iter().filter(|entry| entry.kind == Kind::Membership) {
            self.membership.needs.saw(entry.index, &entry.payload);
            if self.sharing.ledger.appended(entry) {
                continue;
            }
            let members = Members::decode(&entry.payload).expect("decoded once when it came in");
            self.membership.history.appended(entry.index, members);
        }
        entries.iter().for_each(|entry| self.snapshots.grew(entry.payload.len()));
        let bytes = entries.iter().map(|entry| entry.payload.len() as u64).sum();
        self.leadership.watchdog.submitted(write.id, bytes, world.now_us());
        if write.trusted == Some(false) {
            log::error!(
                "this log is older than what this node has acknowledged, as its leader says: it ends at entry {}. Was its \
                 directory put back from a backup? The node does not vote until it has caught up",
                self.raft.last().index
            );
            self.reports.touch();
        }
        let hard_state = write.hard_state.map(|(term, vote)| HardState { term, vote });
        let truncate_from = write.truncate_from;
        world.submit(WriteRequest {
            id: write.id,
            hard_state,
            promise_us: write.promise_us,
            truncate_from,
            entries,
            trusted: write.trusted,
        });
        Ok(())
    }

    /// Tells the components that the log loses entry `from` and all later ones.
    fn truncated<W: World>(&mut self, world: &mut W, from: u64) {
        // A second line of defence that no test can reach, because the core never asks for this.
        assert!(from > self.committed, "entry {from} is committed and cannot be truncated");
        self.membership.needs.truncated(from);
        self.membership.history.truncated(from);
        self.sharing.ledger.truncated(world.bridge(), from);
        self.repair.entries.look_again();
        self.snapshots.truncated(from);
        self.repair.datasets.truncated(from);
        self.executed_truncated(world, from);
    }

    fn on_changed<W: World>(&mut self, world: &mut W, role: Role, term: u64, leader: Option<NodeId>) {
        self.reports.role_changed(role, term, leader);
        if role != Role::Leader {
            self.server.follower_reads.leadership_lost();
            self.leadership_lost(world);
            self.changes_lost(world);
        }
        self.report_now(world);
        world.bridge().tell_main(bridge::ToMain::LeaderChanged);
    }
}

/// The entries of an append, with their payloads.
fn to_write(append: &redisraft_consensus::Append, input: &[Entry]) -> Vec<Entry> {
    let skip = match append.source {
        Source::Message { skip } => skip,
        Source::Proposal | Source::NoOp => 0,
    };
    let entry = |(i, meta): (usize, &EntryMeta)| {
        let index = append.first + i as u64;
        match append.source {
            Source::NoOp => Entry::new(index, meta.term, Kind::NoOp, Bytes::new()),
            Source::Message { .. } | Source::Proposal => {
                let entry = &input[skip + i];
                assert_eq!(entry.payload.len() as u32, meta.bytes, "entry {index}: payload of another entry");
                Entry { index, term: meta.term, ..entry.clone() }
            }
        }
    };
    append.entries.iter().enumerate().map(entry).collect()
}
