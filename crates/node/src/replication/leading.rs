//! Leading: the local server executes, its effects become entries, executed batches are released once committed.

use super::LocalServer;
use super::batches::{ExecutedBatches, Held, Need};
use super::brake::Successor;
use super::capture::{Capture, CaptureError, Effects, Mark, Piece, Published};
use super::deposed::Deposed;
use super::role::{DatasetPosition, Following, Leading, ServerRole};
use super::rollback::answering::{self, Effect};
use crate::frames::Frame;
use crate::{Fatal, Node, World};
use redisraft_consensus::limits::MAX_ENTRY_BYTES;
use redisraft_consensus::{Index, Input, NodeId, Position, Role};
use redisraft_model::bridge::{Epoch, FINAL_SEQUENCE, SelfTest, ToMain};
use redisraft_model::status::health::Problem;
use redisraft_model::time::stopwatch::Stopwatch;
use redisraft_storage::log::{Entry, Kind};

/// How often Redis is told how far its stream was read.
const ACKNOWLEDGE_PERIOD_US: u64 = 1_000_000;
/// The first and the longest pause before the capture link is reopened.
const REOPEN_PAUSE_US: u64 = 10_000;
const MAX_REOPEN_PAUSE_US: u64 = 640_000;

const STREAM_LOST: &str = "the server's stream was not read to its end";

impl LocalServer {
    pub fn on_read_barrier(&mut self, epoch: Epoch, sequence: u64) {
        if let Some(leading) = self.role.leading().filter(|leading| leading.epoch == epoch) {
            leading.barriers.add(sequence, Need { commit: 0, read: self.last_read + 1 });
            leading.needs_round = true;
        }
    }

    pub fn on_reload(&mut self, epoch: Epoch) {
        if let Some(leading) = self.role.leading().filter(|leading| leading.epoch == epoch) {
            leading.reload_due = true;
        }
    }

    /// No further batch of a leadership that has ended will be released.
    pub fn give_up_deposed<W: World>(&mut self, world: &W) {
        if self.deposed.take().is_some() {
            world.bridge().set_awaited(0);
        }
    }

    /// Reopens a broken capture link, and acknowledges the stream periodically so that the server keeps the link.
    fn keep_capture_open<W: World>(&mut self, world: &mut W) {
        let (ServerRole::Leading(leading) | ServerRole::Draining(leading)) = &mut self.role else { return };
        let now_us = world.now_us();
        if let Some(downtime) = &mut leading.downtime {
            downtime.read(now_us, false);
        }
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
    /// Makes a leader's server a master once it has executed the whole log, including an entry of the current term.
    pub(crate) fn maybe_promote<W: World>(&mut self, world: &mut W) {
        let ServerRole::Following(Following { feed: Some(feed), connected: true, .. }) = &self.server.role
        else {
            return;
        };
        let last = self.raft.last().index;
        // The two conditions on commits are a second line of defence that no test can reach: by N1, `RAFT.APPLIED`
        // names the last entry only when it is committed.
        let settled = self.raft.commit() == last && feed.next() == last + 1;
        let leads = self.raft.role() == Role::Leader && !self.leadership.handover.holds_clients();
        if !leads || !self.raft.own_term_committed() || !settled {
            return;
        }
        if !matches!(world.bridge().self_test(), SelfTest::Passed(_)) {
            return; // G2
        }
        if self.has_wrong_clock() || self.peers.clocks.is_in_doubt() {
            return; // a master would begin to expire keys at once
        }
        world.bridge().want_applied(last);
        if world.bridge().applied() < last || self.server.failures.is_in_doubt() {
            return;
        }
        assert_eq!(world.bridge().applied(), last, "N2: the dataset is ahead of the log");
        assert!(self.server.rollback.is_exact(), "L5: a dataset with doubtful keys is promoted");
        let has_failed_over =
            feed.has_seen_messages() && !self.sharing.differences.was_chosen(self.raft.term());
        if self.makes_way(world) {
            return;
        }
        world.bridge().group_messages.set_failed_over(has_failed_over);
        self.server.delivery.executed(last);
        self.server.give_up_deposed(world);
        self.server.epochs += 1;
        world.bridge().start_epoch(self.server.epochs);
        world.bridge().receipts.begin_leading(self.raft.term());
        if self.membership.awaits_second_voter {
            self.tell_whether_writable(world);
        }
        world.bridge().tell_main(ToMain::Promote { epoch: self.server.epochs });
        self.server.role = ServerRole::Promoting { epoch: self.server.epochs, lost: false };
    }

    /// The local server is a master; its effects start after `offset`.
    pub fn on_promoted<W: World>(&mut self, world: &mut W, epoch: Epoch, replid: String, offset: u64) {
        let ServerRole::Promoting { epoch: expected, lost } = self.server.role else {
            panic!("promoted without having been asked to");
        };
        assert_eq!(epoch, expected, "promotions are answered in order");
        // The server will not run the rest of the feed.
        self.snapshots.feed_replaced();
        self.repair.datasets.feed_replaced();
        world.capture_start(&replid, offset + 1);
        let leading = Leading {
            epoch,
            term: self.raft.term(),
            replid,
            capture: Capture::new(offset),
            batches: ExecutedBatches::default(),
            barriers: ExecutedBatches::default(),
            needs_round: false,
            executed: world.bridge().applied(),
            reopen_at_us: None,
            downtime: Some(Stopwatch::started(world.now_us())),
            silence: Stopwatch::default(),
            reopen_pause_us: REOPEN_PAUSE_US,
            acknowledge_at_us: world.now_us() + ACKNOWLEDGE_PERIOD_US,
            sealing: None,
            sealed: None,
            demote_due: false,
            reload_due: false,
            timestamp: None,
        };
        self.server.role = if lost { ServerRole::Draining(leading) } else { ServerRole::Leading(leading) };
    }

    /// The capture link is open: the local server sends its stream.
    pub fn on_capture_up(&mut self) {
        if let ServerRole::Leading(leading) | ServerRole::Draining(leading) = &mut self.server.role {
            leading.downtime = None;
        }
    }

    /// The capture link broke. `resumable` says whether the server still has the bytes that follow.
    pub fn on_capture_lost<W: World>(&mut self, world: &mut W, reason: &str, resumable: bool) {
        log::warn!("lost the replication stream of the local server: {reason}");
        let now_us = world.now_us();
        let resumable = resumable && !self.capture_is_kept_out(now_us);
        if let ServerRole::Leading(leading) | ServerRole::Draining(leading) = &mut self.server.role {
            leading.downtime.get_or_insert(Stopwatch::started(now_us));
        }
        match &mut self.server.role {
            ServerRole::Leading(leading) | ServerRole::Draining(leading) if resumable => {
                leading.reopen_at_us = Some(now_us + leading.reopen_pause_us);
                leading.reopen_pause_us = (leading.reopen_pause_us * 2).min(MAX_REOPEN_PAUSE_US);
            }
            ServerRole::Leading(leading) => {
                world.bridge().tell_main(ToMain::Demote { epoch: leading.epoch });
                self.server.rollback.give_up(STREAM_LOST);
                self.snapshots.answer_before_role_change(world);
                self.give_up_backups(world);
                self.follow_again(world);
            }
            ServerRole::Draining(_) => {
                self.server.rollback.give_up(STREAM_LOST);
                self.follow_again(world);
            }
            ServerRole::Following(_) | ServerRole::Promoting { .. } | ServerRole::Idle(_) => {}
        }
    }

    /// Whether a responsive server has refused the capture link for too long. Held clients can use up `maxclients`
    /// while they wait for this very link, and only closing them makes room.
    fn capture_is_kept_out(&self, now_us: u64) -> bool {
        let (ServerRole::Leading(leading) | ServerRole::Draining(leading)) = &self.server.role else {
            return false;
        };
        let limit_us = self.settings.server_timeout_us();
        leading.downtime.is_some_and(|downtime| downtime.peek(now_us) >= limit_us)
            && self.leadership.watchdog.main_answers(now_us)
    }

    /// Reopens the capture link if the end of a leadership's stream does not arrive. TCP would wait for minutes on a
    /// connection whose packets are dropped, and the server cannot follow before that end.
    fn reopen_silent_capture<W: World>(&mut self, world: &mut W) {
        let ServerRole::Draining(leading) = &mut self.server.role else { return };
        let (now_us, is_up) = (world.now_us(), leading.downtime.is_none());
        let is_busy = !self.leadership.watchdog.main_answers(now_us);
        if leading.silence.read_while(is_up, now_us, is_busy) >= 2 * self.settings.server_timeout_us() {
            self.on_capture_lost(world, "its last bytes do not arrive", true);
        }
    }

    /// Reads the server's stream, proposes its effects as entries, and queues the batches of its marks.
    pub(crate) fn pump_capture<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        self.reopen_silent_capture(world);
        self.server.keep_capture_open(world);
        // This turn has read the clock after the stream's bytes had arrived, so no early expiry gets into the log.
        if self.server.epoch().is_some() {
            if self.peers.clocks.has_jumped() {
                log::warn!(
                    "the clock has jumped: this node stops serving, and undoes what it has not logged yet"
                );
                self.leadership_lost(world);
            } else if self.peers.clocks.is_in_doubt() {
                return Ok(()); // the answers of the peers trigger another turn
            }
        }
        let is_held = self.log_hold.holds(world.now_us());
        if self.server.role.leading().is_some_and(|leading| leading.reload_due)
            && !self.leadership.is_handing_over()
        {
            log::info!("reloading the dataset from the snapshot and the log");
            self.roll_back(world);
        }
        if self.leadership.handover.is_transferring() && matches!(self.server.role, ServerRole::Leading(_)) {
            return Ok(()); // the core refuses proposals until the transfer ends
        }
        // A sealed stream is always read: it no longer grows, and the hand-over needs all of it.
        let is_behind = matches!(&self.server.role, ServerRole::Leading(leading) if leading.sealed.is_none())
            && self.leadership.watchdog.unwritten_bytes() > world.max_unwritten_bytes();
        world.bridge().set_behind(is_behind || self.server.brake.is_engaged());
        if is_behind && !self.server.outage.refuses_writes() {
            return Ok(()); // the next durable write triggers another turn
        }
        if is_held && self.server.role.leading().is_some_and(|leading| leading.sealed.is_none()) {
            return Ok(()); // the end of the hold triggers another turn
        }
        let (ServerRole::Leading(leading) | ServerRole::Draining(leading)) = &mut self.server.role else {
            return Ok(());
        };
        let mut pieces = Vec::new();
        let mut result: Result<usize, CaptureError> = Ok(0);
        let receipts = world.bridge().receipts.clone();
        world.capture_read(&mut |bytes| {
            // Asked after the read, which may have brought the first effects that have a receipt.
            leading.capture.keep_turns_whole(receipts.are_given());
            result = leading.capture.feed(bytes, &mut pieces);
            *result.as_ref().unwrap_or(&0)
        });
        if let Some(error) = result.as_ref().err().filter(|error| error.is_too_large()) {
            // The stream cannot be read past this command, and its client gets no reply.
            let reason = format!("a single command wrote more than an entry may hold: {error}");
            self.on_capture_lost(world, &reason, false);
            return Ok(());
        }
        if result? > 0 {
            leading.reopen_pause_us = REOPEN_PAUSE_US;
            leading.silence.restart(world.now_us());
        }
        for (sequence, words) in leading.capture.take_touched() {
            world.bridge().touch(sequence, &words);
        }
        let published = leading.capture.take_published();
        match &self.server.role {
            ServerRole::Leading(_) => self.propose(world, pieces, published),
            _ => {
                self.drain(world, pieces);
                Ok(())
            }
        }
    }

    /// Proposes commands that would change nothing in the local server, and that it therefore does not execute.
    pub(crate) fn propose_executed<W: World>(
        &mut self,
        world: &mut W,
        payload: Vec<u8>,
    ) -> Result<(), Fatal> {
        self.propose(world, vec![piece_of(payload)], Published::Nothing)
    }

    /// Proposes all entries at once, then queues the batches. An entry is sent after its batches were executed, so
    /// its commit also confirms leadership for them.
    fn propose<W: World>(
        &mut self,
        world: &mut W,
        mut pieces: Vec<Piece>,
        published: Published,
    ) -> Result<(), Fatal> {
        self.add_own_entries(world, &mut pieces)?;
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
                    self.give_up(world, &format!("the log refused the executed commands: {reason}"));
                    return Ok(());
                }
            }
            self.reports.appended(last, world.now_us());
        }
        let last = self.raft.last().index;
        if published != Published::Nothing {
            self.server.commit_notices.note_message(last);
        }
        if published == Published::ForAllGroups && world.bridge().relay.get().is_some() {
            self.relay_messages(&pieces, last - count);
        }
        self.place_snapshot_marks(world, &pieces, last - count);
        self.await_batches(pieces, last);
        Ok(())
    }

    /// Puts a timestamp, if one is due, and the records of failed commands before the server's effects.
    fn add_own_entries<W: World>(&mut self, world: &mut W, pieces: &mut Vec<Piece>) -> Result<(), Fatal> {
        pieces.splice(..0, self.take_failure_records().into_iter().map(piece_of));
        let writes = pieces.iter().any(|piece| effects(piece).is_some());
        pieces.splice(..0, self.due_timestamp(world, writes)?.map(|timestamp| piece_of(timestamp.encode())));
        Ok(())
    }

    /// Keeps the effects for the relay between groups. They have become the entries after `previous`.
    fn relay_messages(&mut self, pieces: &[Piece], previous: Index) {
        for (index, effects) in (previous + 1..).zip(pieces.iter().filter_map(effects)) {
            self.server
                .messages
                .proposed(Position { index, term: self.raft.term() }, effects.payload.clone());
        }
    }

    /// Tells each fork that the stream has marked which entry it holds. The effects have become the entries after `previous`.
    fn place_snapshot_marks<W: World>(&mut self, world: &mut W, pieces: &[Piece], previous: Index) {
        let mut index = previous;
        for piece in pieces {
            match piece {
                Piece::Effects(_) => index += 1,
                Piece::Snapshot { attempt } => {
                    self.server.answering.on_marked(*attempt, Position { index, term: self.raft.term() });
                    self.fork_marked(world, *attempt, index)
                }
                Piece::Mark(_) => {}
            }
        }
    }

    /// Notes what each marked batch of replies waits for. `last` is the end of the log.
    fn await_batches(&mut self, pieces: Vec<Piece>, last: Index) {
        let mut proposed = false;
        let ServerRole::Leading(leading) = &mut self.server.role else { return };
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
                Piece::Mark(mark) => {
                    leading
                        .batches
                        .add(mark.sequence, Need { commit: last, read: self.server.last_read + 1 });
                    leading.needs_round = true;
                }
            }
        }
    }

    /// Reads the rest of the stream after leadership is lost, up to the last mark or the seal. Any effects in it are
    /// rolled back, as they can no longer be proposed.
    fn drain<W: World>(&mut self, world: &mut W, pieces: Vec<Piece>) {
        let ServerRole::Draining(leading) = &mut self.server.role else { return };
        let last = Mark { epoch: leading.epoch, sequence: FINAL_SEQUENCE };
        for effects in pieces.iter().filter_map(effects) {
            match world.bridge().rollback_blocker() {
                Some(blocker) => self.server.rollback.give_up(&blocker),
                None => self.server.rollback.executed(effects),
            }
        }
        let sealed_end = leading.sealed.is_some_and(|offset| leading.capture.offset() >= offset);
        if !leading.demote_due && (sealed_end || pieces.contains(&Piece::Mark(last))) {
            self.follow_again(world);
        }
    }

    /// Answers the nodes that ask for the states of keys.
    pub(crate) fn pump_states<W: World>(&mut self, world: &mut W) {
        if self.server.answering.is_idle() {
            return;
        }
        let view = answering::View {
            leads: self.raft.role() == Role::Leader,
            epoch: self.server.epoch(),
            server: world.server(),
            differs: self.repair.datasets.differs(),
        };
        while let Some(effect) = self.server.answering.next(&view, || self.snapshots.next_attempt()) {
            match effect {
                Effect::Tell(message) => world.bridge().tell_main(message),
                Effect::Send(to, frame) => world.send(to, Frame::Rollback(frame)),
            }
        }
    }

    /// One read for all barriers of this turn (dissertation 6.4, amortised).
    ///
    /// While no round can begin, the read is kept from the core. It would begin the next round on a peer's answer, before
    /// the barriers that have come without a wake-up are taken, and these would wait for the round after that.
    pub(crate) fn confirm_reads<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        if self.reads_wait_for_peers() {
            return Ok(());
        }
        if !self.server.role.leading().is_some_and(|leading| std::mem::take(&mut leading.needs_round)) {
            return Ok(());
        }
        self.server.last_read += 1;
        let id = self.server.last_read;
        self.reports.read_asked(id, world.now_us());
        match self.settings.quorum_reads {
            true => self.step(world, Input::Read { id }, &[]),
            false => {
                self.server.confirmed_read = id;
                Ok(())
            }
        }
    }

    /// Until when the main thread may answer reads by itself, or 0. The server must have been promoted in this
    /// leadership, because the dataset of an earlier one may lack other leaders' writes.
    pub(crate) fn lease_until_us(&self) -> u64 {
        match self.server.role {
            ServerRole::Leading(_) => self.raft.lease_until_us(),
            _ => 0,
        }
    }

    /// Releases, in order, the marks that are committed and the read barriers that are confirmed (N3).
    pub(crate) fn release<W: World>(&mut self, world: &mut W) {
        let (commit, confirmed) = (self.raft.commit(), self.server.confirmed_read);
        self.reports.read_confirmed(confirmed, world.now_us());
        while let Some(payload) = self.server.messages.take(commit, |index| self.raft.term_at(index)) {
            world.bridge().relay.get().expect("it has asked for them")(payload);
        }
        if let Some(deposed) = &mut self.server.deposed {
            if let Some(sequence) = deposed.release(commit, |index| self.raft.term_at(index), world.now_us())
            {
                world.bridge().release(sequence);
            }
            if deposed.awaited() == 0 {
                self.server.give_up_deposed(world);
            }
        }
        let limit = self.brake_limit(world.now_us());
        let Some(leading) = self.server.role.leading() else { return };
        if let Some(sequence) = leading.batches.release(limit, confirmed) {
            world.bridge().release(sequence);
        }
        if let Some(sequence) = leading.barriers.release(commit, confirmed) {
            world.bridge().confirm(sequence);
        }
    }

    /// The last committed entry whose replies the brake lets go. A hand-over waits for all replies, so it holds none then.
    fn brake_limit(&mut self, now_us: u64) -> Index {
        let may_hold = self.server.epoch().is_some() && !self.leadership.handover.holds_clients();
        let successor = |id: &NodeId| {
            let (metadata, health) = (self.peers.metadata_of(*id)?, self.recent_health(*id, now_us)?);
            let could_lead = matches!(health.problem, None | Some(Problem::Executing))
                && !(metadata.node_role.is_witness
                    || self.has_failed(*id)
                    || self.peers.clocks.is_wrong(*id));
            could_lead.then_some(Successor { applied: metadata.applied, lag_ms: health.lag_ms? })
        };
        let successors = self.raft.membership().voters.iter().filter(|_| may_hold).filter_map(successor);
        let best = successors.reduce(Successor::best);
        self.server.brake.limit(best, self.raft.commit(), now_us)
    }

    /// Rolls back, because executed effects cannot be logged.
    fn give_up<W: World>(&mut self, world: &mut W, reason: &str) {
        log::error!("closing held clients and rolling back: {reason}");
        self.server.rollback.give_up(reason);
        self.roll_back(world);
    }

    /// Ends the leadership of the server and drops the dataset. This node may remain the Raft leader, and reopens the gate when its
    /// dataset equals the log again.
    fn roll_back<W: World>(&mut self, world: &mut W) {
        self.leadership_lost(world);
        self.server.rollback.reload();
    }

    /// The batches whose clients wait for this node as their leader.
    pub(crate) fn held_batches(&self) -> Held {
        match &self.server.role {
            ServerRole::Leading(leading) => leading.batches.held_with(&leading.barriers),
            _ => Held::Nothing,
        }
    }

    /// Whether no read round can begin before a peer replies, in which case new reads need not wake this thread.
    pub fn reads_wait_for_peers(&self) -> bool {
        matches!(self.server.role, ServerRole::Leading(_))
            && self.settings.quorum_reads
            && self.raft.read_rounds_are_full()
    }

    pub(crate) fn leadership_lost<W: World>(&mut self, world: &mut W) {
        if matches!(self.server.role, ServerRole::Leading(_) | ServerRole::Promoting { .. }) {
            self.snapshots.answer_before_role_change(world);
            self.give_up_backups(world);
        }
        world.bridge().set_lease(0);
        self.snapshots.leadership_lost();
        self.repair.datasets.abandon_comparison(world, self.id);
        // No round will confirm the other reads.
        let confirmed_read = std::mem::replace(&mut self.server.confirmed_read, self.server.last_read);
        match std::mem::replace(&mut self.server.role, ServerRole::fresh()) {
            ServerRole::Leading(mut leading) => {
                let until_us = world.now_us() + 1000 * self.settings.leader_wait_ms;
                let batches = std::mem::take(&mut leading.batches);
                let deposed = Deposed::new(leading.term, batches, confirmed_read, until_us);
                world.bridge().set_awaited(deposed.awaited());
                self.server.deposed = Some(deposed);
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

    /// Makes the local server a replica again, after its stream has ended or was lost.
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
        if !leading.capture.is_empty() {
            self.server.rollback.give_up(STREAM_LOST);
        }
        let holds = (!self.server.rollback.needs_reload()).then(|| DatasetPosition {
            replid: leading.replid.clone(),
            index: leading.executed,
            offset: leading.capture.offset(),
        });
        self.server.delivery.executed(leading.executed);
        log::debug!("leadership {} ended after entry {}", leading.epoch, leading.executed);
        self.server.role = ServerRole::Following(Following { holds, ..Following::default() });
        let port = world.feed_port();
        world.bridge().tell_main(ToMain::Follow { port });
    }
}

fn piece_of(payload: Vec<u8>) -> Piece {
    Piece::Effects(Effects { crc: crc32fast::hash(&payload), payload: payload.into() })
}

fn effects(piece: &Piece) -> Option<&Effects> {
    match piece {
        Piece::Effects(effects) => Some(effects),
        Piece::Mark(_) | Piece::Snapshot { .. } => None,
    }
}
