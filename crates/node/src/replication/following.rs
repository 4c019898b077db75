//! Following: the local server is fed committed entries, and nothing else but the keys of a rollback (N1).

use super::LocalServer;
use super::feed::{CHUNK_BYTES, Feed, WINDOW_BYTES};
use super::role::{DatasetPosition, Following, Idle, ServerRole};
use super::rollback::{self, Leader, Rollback};
use super::translator::Payloads;
use crate::frames::{Frame, RollbackFrame};
use crate::{Fatal, Node, World};
use redisraft_consensus::{Index, Role};
use redisraft_model::bridge::ToMain;
use redisraft_model::records::failures::Record;
use redisraft_storage::log::{Kind, LogError};
use std::ops::RangeInclusive;

/// The most bytes that wait for the socket. Further entries stay in the log.
const UNSENT_BYTES: usize = 1 << 20;
/// The most bytes fed in one turn, so that heartbeats are not delayed.
const TURN_BYTES: usize = 4 << 20;
/// The shortest time between two small chunks when nothing waits for them. Each chunk wakes the server's main thread,
/// and a follower's dataset need not be fresher than this.
const CHUNK_PERIOD_US: u64 = 3_000;
/// The local server drops a master that is silent for `repl-timeout`, 60 s by default, 1 s at least.
pub(super) const PING_PERIOD_US: u64 = 500_000;

impl Node {
    /// The local server asks to continue at byte `offset` of stream `replid`. It sends `?` and -1 if it has no
    /// stream.
    pub fn on_feed_psync<W: World>(&mut self, world: &mut W, replid: &str, offset: i64) {
        if self.server.empties_idle(world) {
            return;
        }
        let ServerRole::Following(following) = &mut self.server.role else {
            world.feed_close(); // the server is being promoted, or the request predates that
            return;
        };
        following.connected = true;
        following.ping_at_us = world.now_us() + PING_PERIOD_US;
        let whole = following.loading.take().is_none();
        let rest = following.feed.as_ref().filter(|_| whole).and_then(|feed| feed.resume(replid, offset));
        let holds = following.holds.take();
        match (rest, holds) {
            (Some(rest), _) => {
                let replid = following.feed.as_ref().expect("resumed").replid().to_string();
                world.feed_continue(&replid);
                for bytes in rest {
                    world.feed_write(bytes);
                }
            }
            (None, Some(holds)) if holds.is_at(replid, offset) && holds.index >= self.raft.base().index => {
                let fresh = world.fresh_replid();
                log::debug!("local server continues after entry {}", holds.index);
                world.feed_continue(&fresh);
                report_position(&self.server.rollback, world, holds.index);
                let feed = Feed::new(self.server.feed_token.clone(), fresh, holds.offset, holds.index + 1);
                following.feed = Some(feed);
                self.snapshots.feed_replaced();
                self.repair.datasets.feed_replaced();
                self.server.follower_reads.feed_replaced();
            }
            (None, holds) => {
                let has_gone_on =
                    holds.is_some_and(|it| it.replid == replid && offset > it.offset as i64 + 1);
                if has_gone_on || self.server.rollback.is_partial() {
                    self.server
                        .rollback
                        .give_up("the server's stream does not end where this node has left it");
                }
                self.load_when_due(world)
            }
        }
    }

    /// The server's dataset holds the log up to `index`, at `offset` of stream `replid`, so it need not be loaded.
    pub fn server_holds(&mut self, index: u64, replid: String, offset: u64) {
        if let ServerRole::Following(following) = &mut self.server.role {
            following.holds = Some(DatasetPosition { replid, index, offset });
            self.server.delivery.executed(index);
        }
    }

    pub fn on_feed_acknowledged(&mut self, offset: u64) {
        if let ServerRole::Following(Following { feed: Some(feed), attempts, .. }) = &mut self.server.role {
            feed.acknowledged(offset);
            // A server acknowledges only after it has loaded its dataset.
            if attempts.succeeded() {
                self.set_trouble(String::new());
            }
        }
    }

    pub fn on_feed_lost(&mut self) {
        match &mut self.server.role {
            ServerRole::Following(following) => following.connected = false,
            ServerRole::Idle(idle) => *idle = Idle::Unconnected,
            _ => {}
        }
    }

    /// Feeds the committed entries that have not been sent yet, as far as the window allows.
    pub(crate) fn pump_feed<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let commit = self.raft.commit();
        // A new leader's gate, a follower read, or a rollback is waiting for the feed.
        let at_once = self.raft.role() == Role::Leader
            || self.server.follower_reads.are_due()
            || self.server.rollback.is_partial();
        let digest_at = self.repair.datasets.feed_stop().map(|at| at.index);
        let end = digest_at.map_or(commit, |at| at.min(commit));
        let end = if self.sharing.ledger.is_applied() { end } else { 0 }; // N13
        let end = if self.repair.versions.holds_feed() { 0 } else { end };
        let ServerRole::Following(following) = &mut self.server.role else { return Ok(()) };
        let Following {
            feed: Some(feed),
            connected: true,
            loading: None,
            ping_at_us,
            chunk_at_us,
            chunk_due,
            attempts,
            ..
        } = following
        else {
            return Ok(());
        };
        let now_us = world.now_us();
        feed.applied(world.bridge().applied().max(self.server.failures.executed()));
        if world.bridge().applied() > 0 && attempts.succeeded() {
            self.server.trouble.clear();
            self.reports.touch();
        }
        // Only this wait needs a deadline. A full window or socket wakes the thread by itself.
        let is_new = feed.is_between_chunks() && feed.next() <= end;
        *chunk_due = is_new && !at_once && now_us < *chunk_at_us;
        if *chunk_due {
            return Ok(());
        }
        let mut written = 0;
        while world.feed_unsent() < UNSENT_BYTES {
            let (rollback, position) = (&mut self.server.rollback, feed.next() - 1);
            let committed_term = || self.raft.term_at(position).filter(|_| position <= commit);
            if let Some(commands) =
                feed.is_between_chunks().then(|| rollback.restore(position, committed_term)).flatten()
            {
                feed.begin_chunk(vec![(0, commands)], position, rollback.is_exact(), &[]);
            }
            if feed.is_between_chunks() {
                if let Some(failures) = self.server.failures.take_settled() {
                    world.feed_write(feed.settle(failures));
                    self.server.follower_reads.feed_replaced(); // the server has ignored the reads meanwhile
                }
                let end = end.min(rollback.feed_limit());
                if feed.next() > end || is_full(feed, world) {
                    break;
                }
                let (payloads, last, damaged) = gather(world, feed.next(), feed.chunk_end(end))?;
                if damaged {
                    self.repair.entries.met(last + 1);
                }
                if last < feed.next() {
                    break; // the next entry must first be repaired or read
                }
                assert!(last <= commit, "N1: entry {last} is not committed (commit {commit})");
                payloads.iter().for_each(|(index, payload)| self.server.failures.on_entry(*index, payload));
                self.server.failures.fed(last);
                let Some(payloads) = sift(rollback, payloads) else { break };
                world.bridge().set_replayed(feed.silent_through());
                feed.begin_chunk(payloads, last, rollback.is_exact(), self.server.failures.crashes());
                self.server.delivery.fed(last);
            }
            for bytes in feed.go_on() {
                written += bytes.len();
                world.feed_write(bytes);
            }
            *chunk_at_us = now_us + CHUNK_PERIOD_US;
            *ping_at_us = now_us + PING_PERIOD_US;
            if written >= TURN_BYTES {
                (*chunk_due, *chunk_at_us) = (true, now_us); // the next turn comes at once
                break;
            }
        }
        let is_exact = self.server.rollback.is_exact();
        if is_exact && feed.is_between_chunks() && digest_at.is_some_and(|at| feed.next() == at + 1) {
            let (attempt, slice) = self.repair.datasets.tell();
            world.feed_write(feed.digest(attempt, slice.as_deref()));
            *chunk_due = feed.next() <= commit; // later entries go into the next chunk
        }
        if now_us >= *ping_at_us {
            *ping_at_us = now_us + PING_PERIOD_US;
            if feed.is_between_chunks() {
                let ping = feed.ping();
                world.feed_write(ping);
            }
        }
        Ok(())
    }

    /// Asks the leader for the dirty keys, and acts on the end of a rollback.
    pub(crate) fn pump_rollback<W: World>(&mut self, world: &mut W) {
        if self.server.rollback.is_partial() {
            let view = self.rollback_view(world);
            if let Some(blocker) = world.bridge().rollback_blocker() {
                self.server.rollback.give_up(&blocker);
            }
            if let Some((leader, keys)) = self.server.rollback.turn(&view) {
                world.send(leader, Frame::Rollback(RollbackFrame::Ask { server: world.server(), keys }));
            }
            self.reports.touch();
        }
        self.server.reload_if_needed(world);
        let keys = self.server.rollback.take_restored();
        if !keys.is_empty() {
            world.bridge().tell_main(ToMain::RolledBack { keys });
        }
    }

    fn rollback_view<W: World>(&self, world: &W) -> rollback::View {
        let leader = match self.raft.leader() {
            None => Leader::Unknown,
            Some(id) if id == self.id => Leader::ThisNode,
            Some(id) => Leader::Other(id),
        };
        let (term, commit) = (self.raft.term(), self.raft.commit());
        let is_current = self.raft.term_at(commit) == Some(term) && commit >= self.reports.lag.leader_commit;
        let caught_up = self.server.fed_index().filter(|fed| is_current && *fed == commit);
        rollback::View { now_us: world.now_us(), leader, term, commit, caught_up }
    }

    /// The log is about to lose entries that the local server may have executed: roll them back (N4).
    pub(crate) fn executed_truncated<W: World>(&mut self, world: &mut W, from: u64) {
        let LocalServer { role, rollback, delivery, .. } = &mut self.server;
        delivery.truncated(from);
        match role {
            ServerRole::Following(Following { holds, feed, .. }) => {
                if let Some(holds) = holds.as_mut().filter(|holds| holds.index >= from) {
                    mark_entries_dirty(rollback, world, from..=holds.index);
                    holds.index = from - 1;
                }
                if let Some(feed) = feed {
                    if feed.next() > from {
                        // No `RAFT.APPLIED` is under way: only committed entries are fed, and none follows an uncommitted one.
                        mark_entries_dirty(rollback, world, from..=feed.next() - 1);
                        report_position(rollback, world, from - 1);
                    }
                    feed.truncated(from);
                }
                self.server.reload_if_needed(world);
            }
            ServerRole::Leading(leading) | ServerRole::Draining(leading) if leading.executed >= from => {
                mark_entries_dirty(rollback, world, from..=leading.executed);
                leading.executed = from - 1;
            }
            ServerRole::Leading(_)
            | ServerRole::Draining(_)
            | ServerRole::Promoting { .. }
            | ServerRole::Idle(_) => {}
        }
    }

    /// Makes the local server load the newest snapshot, because the log cannot bring its dataset up to date.
    pub(crate) fn load_anew<W: World>(&mut self, world: &mut W) {
        match &mut self.server.role {
            ServerRole::Following(following) => {
                following.holds = None;
                self.server.failures.dataset_dropped();
                if self.server.rollback.is_partial() {
                    self.server.rollback.reload();
                }
                let waits = std::mem::take(&mut following.attempts).load_at_us.is_some();
                if following.feed.take().is_some() || waits {
                    following.loading = None;
                    following.connected = false;
                    world.feed_close();
                }
                if waits {
                    self.set_trouble(String::new()); // the new snapshot may load where the old one failed
                }
            }
            ServerRole::Leading(_) | ServerRole::Draining(_) => self.server.rollback.reload(),
            ServerRole::Promoting { .. } | ServerRole::Idle(_) => {}
        }
    }

    /// The last entry that this node need not pass on any more, to its server or to a peer.
    pub(crate) fn delivered_index<W: World>(&self, world: &W) -> u64 {
        let executed = match &self.server.role {
            ServerRole::Leading(leading) => leading.executed,
            ServerRole::Idle(_) => self.raft.commit(),
            _ => world.bridge().applied(),
        };
        self.raft.progress().map(|(_, peer)| peer.matched).fold(executed, u64::min)
    }

    /// First entry of the log.
    pub(crate) fn first_index(&self) -> u64 {
        self.raft.base().index + 1
    }
}

impl LocalServer {
    /// Ends the feed of a dataset that must be reloaded. The server then connects again, and gets a full resync.
    fn reload_if_needed<W: World>(&mut self, world: &mut W) {
        let ServerRole::Following(following) = &mut self.role else { return };
        if self.rollback.needs_reload() {
            following.holds = None;
            if following.feed.take().is_some() {
                following.connected = false;
                world.feed_close();
            }
        }
    }
}

/// Publishes the entry that a kept dataset holds. While keys are dirty it holds none (L5). A reload resets it anyway.
fn report_position<W: World>(rollback: &Rollback, world: &W, index: Index) {
    if !rollback.needs_reload() {
        world.bridge().reset_applied(if rollback.is_exact() { index } else { 0 });
    }
}

/// Rolls back the entries that the server has executed, while the log still has them (L1).
fn mark_entries_dirty<W: World>(rollback: &mut Rollback, world: &W, indexes: RangeInclusive<Index>) {
    if let Some(blocker) = world.bridge().rollback_blocker() {
        rollback.give_up(&blocker);
    }
    for index in indexes {
        if rollback.needs_reload() {
            return;
        }
        match world.read_unless_long(index) {
            Ok(Some(entry)) if entry.kind == Kind::Normal => rollback.executed(&entry.payload),
            Ok(Some(_)) => {}
            Ok(None) | Err(_) => rollback.give_up(&format!("entry {index} is too long, or cannot be read")),
        }
    }
}

/// What to feed of these entries, or `None` if the feed is over. What a rollback leaves of an entry has no index.
fn sift(rollback: &mut Rollback, payloads: Payloads) -> Option<Payloads> {
    if rollback.is_exact() {
        return Some(payloads);
    }
    if payloads.iter().any(|(_, payload)| matches!(Record::decode(payload), Some(Record::Lost(_)))) {
        rollback.give_up("the log goes on with a loss");
    }
    let left = rollback.sift(payloads.into_iter().map(|(_, payload)| payload).collect())?;
    Some(left.into_iter().map(|payload| (0, payload)).collect())
}

/// Whether the feed's window is full. If so, the bridge wakes this thread when the server makes progress.
fn is_full<W: World>(feed: &mut Feed, world: &W) -> bool {
    if feed.outstanding() >= WINDOW_BYTES {
        world.bridge().want_applied(world.bridge().applied() + 1);
        feed.applied(world.bridge().applied());
    }
    feed.outstanding() >= WINDOW_BYTES
}

/// Reads the entries of the next chunk. Returns their payloads, the index of the last one, and whether the entry
/// after it is damaged.
fn gather<W: World>(world: &W, from: u64, to: u64) -> Result<(Payloads, u64, bool), Fatal> {
    let (mut payloads, mut bytes, mut last) = (Vec::new(), 0, from - 1);
    while last < to && bytes < CHUNK_BYTES {
        let entry = match world.read_soon(last + 1) {
            Ok(Some(entry)) => entry,
            Ok(None) => break,
            Err(LogError::Damaged(_)) => return Ok((payloads, last, true)),
            Err(error) => return Err(error.into()),
        };
        last += 1;
        if entry.kind == Kind::Normal {
            bytes += entry.payload.len();
            payloads.push((last, entry.payload));
        }
    }
    Ok((payloads, last, false))
}
