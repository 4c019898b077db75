//! Leading: the local Redis executes, its effects become entries, batches are released when they are committed.

use super::batches::{Batches, Need};
use super::capture::{Capture, CaptureError, Effects, Mark, Piece};
use super::role::{DatasetPosition, Following, Leading, ServerRole};
use super::LocalServer;
use crate::consensus::{Input, Role};
use crate::limits::MAX_ENTRY_BYTES;
use crate::log::{Entry, Kind};
use crate::node::bridge::{Epoch, ToMain, FINAL_SEQUENCE};
use crate::node::{Fatal, Node, World};

/// How often Redis is told how far its stream was read.
const ACKNOWLEDGE_PERIOD_US: u64 = 1_000_000;
/// Pause before the capture link is opened again: the first, and the longest after several tries.
const REOPEN_PAUSE_US: u64 = 10_000;
const MAX_REOPEN_PAUSE_US: u64 = 640_000;

impl LocalServer {
    pub fn on_read_barrier(&mut self, epoch: Epoch, sequence: u64) {
        if let Some(leading) = self.role.leading().filter(|leading| leading.epoch == epoch) {
            leading.barriers.push(sequence);
        }
    }

    /// Opens the link again that broke, and says now and then that this end of it is alive.
    fn keep_capture_open<W: World>(&mut self, world: &mut W) {
        let (ServerRole::Leading(leading) | ServerRole::Draining(leading)) = &mut self.role else { return };
        let now_us = world.now_us();
        if leading.reopen_at_us.is_some_and(|at| now_us >= at) {
            leading.reopen_at_us = None;
            world.capture_start(&leading.replid, leading.capture.offset() + 1);
        }
        if now_us >= leading.acknowledge_at_us {
            leading.acknowledge_at_us = now_us + ACKNOWLEDGE_PERIOD_US;
            world.capture_acknowledge(leading.capture.offset());
        }
    }
}

impl Node {
    /// Makes the local Redis a master as soon as it holds the whole log, in a term that is this node's own.
    pub(crate) fn maybe_promote<W: World>(&mut self, world: &mut W) {
        let ServerRole::Following(Following { feed: Some(feed), connected: true, .. }) = &self.server.role
        else {
            return;
        };
        let last = self.raft.last().index;
        let settled = self.raft.commit() == last && feed.next() == last + 1;
        let leads = self.raft.role() == Role::Leader && !self.leadership.handover.holds_clients();
        if !leads || !self.raft.own_term_committed() || !settled {
            return;
        }
        world.bridge().want_applied(last);
        if world.bridge().applied() < last {
            return;
        }
        assert_eq!(world.bridge().applied(), last, "N2: the dataset is ahead of the log");
        self.server.epochs += 1;
        world.bridge().start_epoch(self.server.epochs);
        world.bridge().tell_main(ToMain::Promote { epoch: self.server.epochs });
        self.server.role = ServerRole::Promoting { epoch: self.server.epochs, lost: false };
    }

    /// The local Redis is a master; its effects start after `offset`.
    pub fn on_promoted<W: World>(&mut self, world: &mut W, epoch: Epoch, replid: String, offset: u64) {
        let ServerRole::Promoting { epoch: expected, lost } = self.server.role else {
            panic!("promoted without having been asked to");
        };
        assert_eq!(epoch, expected, "promotions are answered in order");
        // What was in the feed and was not run by now never will be.
        self.snapshots.feed_replaced();
        self.repair.datasets.feed_replaced();
        world.capture_start(&replid, offset + 1);
        let leading = Leading {
            epoch,
            replid,
            capture: Capture::new(offset),
            batches: Batches::new(),
            barriers: Vec::new(),
            executed: world.bridge().applied(),
            dirty: false,
            reopen_at_us: None,
            down_since_us: Some(world.now_us()),
            reopen_pause_us: REOPEN_PAUSE_US,
            acknowledge_at_us: world.now_us() + ACKNOWLEDGE_PERIOD_US,
            sealing: None,
            sealed: None,
            demote_due: false,
        };
        self.server.role = if lost { ServerRole::Draining(leading) } else { ServerRole::Leading(leading) };
    }

    /// The capture link is open: the local server sends its stream.
    pub fn on_capture_up(&mut self) {
        if let ServerRole::Leading(leading) | ServerRole::Draining(leading) = &mut self.server.role {
            leading.down_since_us = None;
        }
    }

    /// The capture link broke. `resumable`: the bytes that follow can still be had.
    pub fn on_capture_lost<W: World>(&mut self, world: &mut W, reason: &str, resumable: bool) {
        log::warn!("lost the replication stream of the local server: {reason}");
        let now_us = world.now_us();
        let resumable = resumable && !self.capture_is_kept_out(now_us);
        if let ServerRole::Leading(leading) | ServerRole::Draining(leading) = &mut self.server.role {
            leading.down_since_us.get_or_insert(now_us);
        }
        match &mut self.server.role {
            ServerRole::Leading(leading) | ServerRole::Draining(leading) if resumable => {
                leading.reopen_at_us = Some(now_us + leading.reopen_pause_us);
                leading.reopen_pause_us = (leading.reopen_pause_us * 2).min(MAX_REOPEN_PAUSE_US);
            }
            ServerRole::Leading(leading) => {
                world.bridge().tell_main(ToMain::Demote { epoch: leading.epoch });
                leading.dirty = true;
                self.snapshots.answer_before_role_change(world);
                self.follow_again(world);
            }
            ServerRole::Draining(leading) => {
                leading.dirty = true;
                self.follow_again(world);
            }
            ServerRole::Following(_) | ServerRole::Promoting { .. } => {}
        }
    }

    /// The local server, though it is not busy, has not let the link in for so long that it never may: `maxclients` can be
    /// used up by clients that are held until this link brings what they wrote. Closing them makes room.
    fn capture_is_kept_out(&self, now_us: u64) -> bool {
        let (ServerRole::Leading(leading) | ServerRole::Draining(leading)) = &self.server.role else {
            return false;
        };
        let limit_us = self.settings.server_patience_us();
        leading.down_since_us.is_some_and(|since_us| now_us - since_us >= limit_us)
            && self.leadership.watchdog.main_answers(now_us)
    }

    /// Reads the stream of effects: entries are proposed, marks become needs.
    pub(crate) fn pump_capture<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        self.server.keep_capture_open(world);
        if self.leadership.handover.is_transferring() && matches!(self.server.role, ServerRole::Leading(_)) {
            return Ok(()); // the core would not take it; it is read when the transfer has failed or succeeded
        }
        // Once it is sealed nothing more is executed, and who hands over must have read all.
        let is_behind = matches!(&self.server.role, ServerRole::Leading(leading) if leading.sealed.is_none())
            && self.leadership.watchdog.unwritten_bytes() > world.max_unwritten_bytes();
        world.bridge().set_behind(is_behind);
        if is_behind && !self.server.outage.refuses_writes() {
            return Ok(()); // the next turn comes with the disk's answer
        }
        let (ServerRole::Leading(leading) | ServerRole::Draining(leading)) = &mut self.server.role else {
            return Ok(());
        };
        let mut pieces = Vec::new();
        let mut result: Result<usize, CaptureError> = Ok(0);
        world.capture_read(&mut |bytes| {
            result = leading.capture.feed(bytes, &mut pieces);
            *result.as_ref().unwrap_or(&0)
        });
        if let Some(error) = result.as_ref().err().filter(|error| error.is_too_large()) {
            // Nothing behind it can be read, and nothing of it is answered.
            let reason = format!("a single command wrote more than an entry may hold: {error}");
            self.on_capture_lost(world, &reason, false);
            return Ok(());
        }
        if result? > 0 {
            leading.reopen_pause_us = REOPEN_PAUSE_US;
        }
        match &self.server.role {
            ServerRole::Leading(_) => self.propose(world, pieces),
            _ => {
                self.drain(world, pieces);
                Ok(())
            }
        }
    }

    /// One proposal of all entries, then the marks' needs: an entry proposed now is appended and sent after
    /// its batches were executed, so its commit confirms leadership for them as well.
    fn propose<W: World>(&mut self, world: &mut W, pieces: Vec<Piece>) -> Result<(), Fatal> {
        let payloads: Vec<Effects> = pieces.iter().filter_map(effects).cloned().collect();
        if payloads.iter().any(|effects| effects.len() > MAX_ENTRY_BYTES) {
            self.give_up(world, "a single command or transaction wrote more than an entry may hold");
            return Ok(());
        }
        let count = payloads.len() as u64;
        if !payloads.is_empty() {
            let bytes = payloads.iter().map(|effects| effects.len() as u32).collect();
            let entry = |Effects { payload, crc }| Entry {
                index: 0,
                term: 0,
                kind: Kind::Normal,
                payload,
                payload_crc: crc,
            };
            let entries: Vec<_> = payloads.into_iter().map(entry).collect();
            self.refused = None;
            self.step(world, Input::Propose { bytes }, &entries)?;
            let last = self.raft.last().index;
            let (ServerRole::Leading(leading) | ServerRole::Draining(leading)) = &mut self.server.role else {
                return Ok(());
            };
            match self.refused.take() {
                None => leading.executed = last,
                Some(reason) => {
                    self.give_up(world, &format!("the log took no effects: {reason}"));
                    return Ok(());
                }
            }
            self.reports.appended(last, world.now_us());
        }
        let last = self.raft.last().index;
        let mut index = last - count;
        for piece in &pieces {
            match piece {
                Piece::Effects(_) => index += 1,
                Piece::Snapshot { attempt } => self.fork_marked(world, *attempt, index),
                Piece::Mark(_) => {}
            }
        }
        let mut proposed = false;
        let ServerRole::Leading(leading) = &mut self.server.role else { return Ok(()) };
        for piece in pieces {
            match piece {
                Piece::Snapshot { .. } => {}
                Piece::Effects(_) => proposed = true,
                Piece::Mark(mark) if mark.epoch != leading.epoch => {
                    panic!("mark {mark:?} in the stream of leadership {}", leading.epoch)
                }
                Piece::Mark(mark) if proposed => {
                    leading.batches.add(mark.sequence, Need { commit: last, read: 0 })
                }
                Piece::Mark(mark) => leading.barriers.push(mark.sequence),
            }
        }
        Ok(())
    }

    /// Leadership is lost: nothing is proposed any more; whatever still comes makes the dataset dirty. The stream ends
    /// with the last mark, or where it was sealed.
    fn drain<W: World>(&mut self, world: &mut W, pieces: Vec<Piece>) {
        let ServerRole::Draining(leading) = &mut self.server.role else { return };
        let last = Mark { epoch: leading.epoch, sequence: FINAL_SEQUENCE };
        leading.dirty |= pieces.iter().any(|piece| effects(piece).is_some());
        let sealed_end = leading.sealed.is_some_and(|offset| leading.capture.offset() >= offset);
        if !leading.demote_due && (sealed_end || pieces.contains(&Piece::Mark(last))) {
            self.follow_again(world);
        }
    }

    /// One read for all barriers of this turn (dissertation 6.4, amortised).
    pub(crate) fn confirm_reads<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let commit = self.raft.last().index;
        let Some(leading) = self.server.role.leading().filter(|leading| !leading.barriers.is_empty()) else {
            return Ok(());
        };
        self.server.last_read += 1;
        let (id, need) = (self.server.last_read, Need { commit, read: self.server.last_read });
        for sequence in leading.barriers.drain(..) {
            leading.batches.add(sequence, need);
        }
        self.reports.read_asked(id, world.now_us());
        match self.settings.quorum_reads {
            true => self.step(world, Input::Read { id }, &[]),
            false => {
                self.server.confirmed_read = id;
                Ok(())
            }
        }
    }

    /// Until when the main thread may answer reads of this leadership by itself; 0: it may not. The local Redis must be
    /// the leader's in this very leadership: what one has read in an earlier one may lack what others wrote since.
    pub(crate) fn lease_until_us(&self) -> u64 {
        match self.server.role {
            ServerRole::Leading(_) => self.raft.lease_until_us(),
            _ => 0,
        }
    }

    /// Lets go, in order, what is committed and confirmed (N3).
    pub(crate) fn release<W: World>(&mut self, world: &mut W) {
        let (commit, confirmed) = (self.raft.commit(), self.server.confirmed_read);
        self.reports.read_confirmed(confirmed, world.now_us());
        let Some(leading) = self.server.role.leading() else { return };
        if let Some(sequence) = leading.batches.release(commit, confirmed) {
            world.bridge().release(sequence);
        }
    }

    /// Executed effects will not get into the log: nothing that is held may be answered, and the dataset is rolled
    /// back. Leadership in the consensus is another matter: the gate opens again when the dataset is the log's.
    fn give_up<W: World>(&mut self, world: &mut W, reason: &str) {
        log::error!("closing held clients and rolling back: {reason}");
        self.leadership_lost(world);
        if let ServerRole::Draining(leading) = &mut self.server.role {
            leading.dirty = true;
        }
    }

    /// Answers to a round of reads are awaited: later reads need not wake this thread.
    pub fn read_round_is_under_way(&self) -> bool {
        matches!(self.server.role, ServerRole::Leading(_))
            && self.server.confirmed_read < self.server.last_read
    }

    pub(crate) fn leadership_lost<W: World>(&mut self, world: &mut W) {
        if matches!(self.server.role, ServerRole::Leading(_) | ServerRole::Promoting { .. }) {
            self.snapshots.answer_before_role_change(world);
        }
        world.bridge().set_lease(0);
        self.snapshots.leadership_lost();
        self.repair.datasets.abandon_comparison(world, self.id);
        self.server.confirmed_read = self.server.last_read; // whoever waited for a confirmation is failed
        match std::mem::replace(&mut self.server.role, ServerRole::fresh()) {
            ServerRole::Leading(mut leading) => {
                leading.demote_due = self.leadership.handed_over(world, leading.sealed.is_some());
                if !leading.demote_due {
                    world.bridge().tell_main(ToMain::Demote { epoch: leading.epoch });
                }
                self.server.role = ServerRole::Draining(leading);
            }
            ServerRole::Promoting { epoch, lost: false } => {
                self.leadership.handed_over(world, false);
                world.bridge().tell_main(ToMain::Demote { epoch });
                self.server.role = ServerRole::Promoting { epoch, lost: true };
            }
            other => {
                self.leadership.handed_over(world, false);
                self.server.role = other;
            }
        }
    }

    /// The leadership's stream is read to its end, or lost: the local Redis becomes a replica again.
    pub(crate) fn follow_again<W: World>(&mut self, world: &mut W) {
        let (ServerRole::Leading(leading) | ServerRole::Draining(leading)) =
            std::mem::replace(&mut self.server.role, ServerRole::fresh())
        else {
            unreachable!("only a leadership ends")
        };
        world.capture_stop();
        self.snapshots.leadership_lost();
        if leading.demote_due {
            world.bridge().tell_main(ToMain::Demote { epoch: leading.epoch });
        }
        let clean = !leading.dirty && leading.capture.is_empty();
        let holds = clean.then(|| DatasetPosition {
            replid: leading.replid.clone(),
            index: leading.executed,
            offset: leading.capture.offset(),
        });
        log::debug!("leadership {} ended after entry {}", leading.epoch, leading.executed);
        if !clean {
            log::info!("rolling back what this node has executed and the other nodes do not have");
        }
        self.server.role = ServerRole::Following(Following { holds, ..Following::default() });
        let port = world.feed_port();
        world.bridge().tell_main(ToMain::Follow { port });
    }
}

fn effects(piece: &Piece) -> Option<&Effects> {
    match piece {
        Piece::Effects(effects) => Some(effects),
        Piece::Mark(_) | Piece::Snapshot { .. } => None,
    }
}
