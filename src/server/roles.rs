//! The changes of role: a server leads, follows the log as a replica of the module, or belongs to no cluster.
//!
//! ```text
//!   follows --Promote--> leads --Seal--> sealed --Demote--> steps down --> follows
//!                        leads <-Unseal- sealed             (clients are paused, nobody may be blocked)
//!                        leads ----------Demote-----------> steps down
//!   any role but that of a leader --Retire--> alone, without data
//! ```
//!
//! The raft thread asks for them; [`Roles`] decides when each step may be done, and a [`Host`] does it: the module's is the real
//! server, the simulator has its own. A step that must wait is looked at again in the next turn of the event loop, of which there
//! are several a second.
//!
//! Invariants: R1 the server becomes a replica only while no client is blocked, for it would end each of them with an error;
//! R2 while clients are paused nothing is put into the replication stream, or the server ends itself; R3 nothing is executed
//! between the hand-over of a leadership and the end of the pause.

use crate::node::bridge::{Epoch, ToNode};
use std::cell::Cell;

/// What a change of role needs of the server. Each call does its work at once.
pub trait Host {
    /// A clock that nobody sets.
    fn now_us(&self) -> u64;
    fn tell_raft(&mut self, message: ToNode);
    /// The event loop is to turn again, although nothing happens.
    fn turn_again(&mut self);

    /// Holds back all commands of clients, those of the feed too, for so long at most.
    fn pause_clients(&mut self, time_ms: u64);
    fn resume_clients(&mut self);
    /// Whoever waits for a leader tries again.
    fn wake_waiters(&mut self);
    /// Some were woken, and the server has not run their commands again yet.
    fn are_waking(&self) -> bool;
    /// No client may be blocked any longer: those that can try again do, the others are cut off. True: some are still there.
    fn end_waits(&mut self) -> bool;
    /// Some wait for an answer to what they have asked of the cluster.
    fn administrators_wait(&self) -> bool;
    /// They are told that there is none yet.
    fn give_up_administrators(&mut self);
    /// Other modules still work for clients whose effects must be in the stream before this hand-over. Those that take too long are
    /// cut off.
    fn others_work(&mut self, attempt: u64) -> bool;
    fn newest_client(&mut self) -> u64;

    /// The server reads its own dump at its start, and cannot change its role.
    fn is_loading(&self) -> bool;
    /// Somebody reads the replication stream. One who is about to is an ordinary client to the server, whom a pause keeps from it.
    fn is_captured(&mut self) -> bool;
    /// Offset of the end of the replication stream.
    fn stream_end(&mut self) -> Result<u64, String>;
    /// The server becomes a replica of the log, at this port. `joins`: it was in no cluster before.
    fn follow(&mut self, port: u16, joins: bool) -> Result<(), String>;
    /// The server becomes a master and the gate is opened. Id and end of the replication stream.
    fn lead(&mut self, epoch: Epoch) -> Result<(String, u64), String>;
    /// The gate is closed, which puts the last mark into the stream, and nobody is left in a transaction or blocked on a key.
    fn stop_leading(&mut self);
    /// A master without data that belongs to nobody.
    fn leave_cluster(&mut self);
    /// Drops the dataset: another one is about to be loaded. `is_long`: that takes a while.
    fn drop_dataset(&mut self, is_long: bool);

    fn election_timeout_ms(&self) -> u64;

    /// The gate is open or sealed.
    fn leads(&self) -> bool;
    /// False: something was executed since the last batch was closed.
    fn seal(&mut self) -> bool;
    /// False: it was not sealed.
    fn unseal(&mut self) -> bool;
}

/// Another dataset is to be loaded.
#[derive(Clone, Copy)]
struct Load {
    number: u64,
    is_long: bool,
}

/// The server is to follow.
#[derive(Clone, Copy)]
struct Follow {
    port: u16,
    asked_us: u64,
    /// Not before.
    at_us: u64,
}

/// When this node was removed from its cluster, and the newest client that had come by then.
#[derive(Clone, Copy)]
struct Retired {
    at_us: u64,
    newest_client: u64,
}

/// Calls of the host may come back here, so that each value is a cell.
#[derive(Default)]
pub struct Roles {
    /// Commands are to be held back for this hand-over, as soon as the batch that is open is closed.
    seal: Cell<Option<u64>>,
    follow: Cell<Option<Follow>>,
    load: Cell<Option<Load>>,
    /// Clients are to be paused from the next turn on: the last mark of a leadership leaves at the end of this one (R2).
    pause_due: Cell<bool>,
    /// When a pause of all clients ends at the latest.
    pause_ends_us: Cell<Option<u64>>,
    /// The dataset is gone, or will be at once, and the one in its place is not there yet and takes long to load.
    awaits_dataset: Cell<bool>,
    /// The server has followed, or led, since it was in no cluster.
    is_member: Cell<bool>,
    retired: Cell<Option<Retired>>,
}

/// How long clients that come to a removed node are sent on: the others may still be sending them here.
const SENT_ON_US: u64 = 60_000_000;
/// After the server could not become a replica.
const RETRY_PAUSE_US: u64 = 500_000;
/// Administrators who wait hold up following for so long at most: more than a leader takes that leaves the cluster.
const MAX_ANSWER_WAIT_US: u64 = 10_000_000;
/// Longest pause of clients while this node changes from leading to following; the server ends it then by itself.
const PAUSE_MS: u64 = 5000;
/// The same, while leadership is handed over: beyond what the raft thread takes before it asks for the transfer, which
/// ends after an election timeout.
const SEALED_PAUSE_MS: u64 = 5000;

impl Roles {
    /// The server belongs to a cluster and has followed its log.
    pub fn is_member(&self) -> bool {
        self.is_member.get()
    }

    /// Whether a client that comes to this node, which was removed, is sent to the cluster: it was connected before, or was
    /// redirected here until then and comes a moment later.
    pub fn sends_on(&self, client: u64, now_us: u64) -> bool {
        let is_late =
            |retired: Retired| client > retired.newest_client && now_us >= retired.at_us + SENT_ON_US;
        !self.retired.get().is_some_and(is_late)
    }

    /// See `awaits_dataset`.
    pub fn awaits_dataset(&self) -> bool {
        self.awaits_dataset.get()
    }

    /// The feed has begun to execute entries.
    pub fn has_dataset(&self) {
        self.awaits_dataset.set(false);
    }

    /// A turn of the event loop begins: the server has written to its clients and replicas.
    pub fn begin_turn(&self, host: &mut impl Host) {
        if self.pause_due.take() && host.is_captured() {
            self.pause_clients(host, PAUSE_MS);
        }
        self.seal_if_due(host);
    }

    /// It ends, before the server writes to its clients.
    pub fn end_turn(&self, host: &mut impl Host) {
        if self.follow.get().is_some_and(|follow| host.now_us() >= follow.at_us) {
            self.try_to_follow(host);
        }
        self.load_if_due(host);
        // The server's own end of a pause goes by the time of day: a clock that is set back by an hour makes it an hour longer, also
        // for the module's own links.
        if self.pause_ends_us.get().is_some_and(|end_us| host.now_us() >= end_us) {
            self.resume_clients(host);
        }
    }

    fn pause_clients(&self, host: &mut impl Host, time_ms: u64) {
        self.pause_ends_us.set(Some(host.now_us() + 1000 * time_ms));
        host.pause_clients(time_ms);
    }

    fn resume_clients(&self, host: &mut impl Host) {
        self.pause_ends_us.set(None);
        host.resume_clients();
    }

    /// The server is to follow the log, from this port.
    pub fn follow(&self, host: &mut impl Host, port: u16) {
        let now_us = host.now_us();
        self.follow.set(Some(Follow { port, asked_us: now_us, at_us: now_us }));
        self.try_to_follow(host);
    }

    /// Clients are paused from the moment that this node stops leading until it follows. Whoever waits for an answer that is on its
    /// way gets it first, and whoever waits for a leader, because the node was up before its server followed, tries again (R1).
    fn try_to_follow(&self, host: &mut impl Host) {
        let Some(follow) = self.follow.get() else { return };
        self.retired.set(None);
        if self.pause_due.get() {
            return host.turn_again(); // the leadership has ended in this very turn
        }
        self.pause_clients(host, PAUSE_MS);
        if host.is_loading() {
            return;
        }
        if host.administrators_wait() {
            if host.now_us() >= follow.asked_us + MAX_ANSWER_WAIT_US {
                host.give_up_administrators();
            }
            return;
        }
        if host.end_waits() {
            return host.turn_again();
        }
        match host.follow(follow.port, !self.is_member.replace(true)) {
            Ok(()) => self.follow.set(None),
            Err(error) => {
                // Without the feed this node can only vote; that is worth more than a dead process.
                log::error!("cannot become a replica of the raft log, trying again: {error}");
                self.follow.set(Some(Follow { at_us: host.now_us() + RETRY_PAUSE_US, ..follow }));
            }
        }
        // A pause that reached into following would hold up the feed itself, which is a client as well.
        self.resume_clients(host);
    }

    pub fn lead(&self, host: &mut impl Host, epoch: Epoch) {
        match host.lead(epoch) {
            Ok((replid, offset)) => {
                host.tell_raft(ToNode::Promoted { epoch, replid, offset });
                host.wake_waiters();
            }
            Err(reason) => host.tell_raft(ToNode::PromotionFailed { epoch, reason }),
        }
    }

    pub fn stop_leading(&self, host: &mut impl Host) {
        self.seal.set(None);
        host.stop_leading();
        self.pause_due.set(true);
    }

    /// The dataset is to make room for another one. Whoever still waits when a long load begins would wait until it is over: they are
    /// told to try again first. Before a short one they would only begin to wait again, and the load would never begin.
    pub fn load(&self, host: &mut impl Host, number: u64, is_long: bool) {
        self.awaits_dataset.set(is_long);
        self.load.set(Some(Load { number, is_long }));
        self.load_if_due(host);
    }

    fn load_if_due(&self, host: &mut impl Host) {
        let Some(Load { number, is_long }) = self.load.get() else { return };
        if is_long {
            host.give_up_administrators();
            if host.end_waits() || host.administrators_wait() {
                return host.turn_again();
            }
        }
        self.load.set(None);
        host.drop_dataset(is_long);
        host.tell_raft(ToNode::Emptied { load: number });
    }

    /// Leadership is to be handed over: nothing is executed, expired or evicted from the next turn on, and the raft thread is told
    /// where the stream ends.
    pub fn seal(&self, host: &mut impl Host, attempt: u64) {
        self.seal.set(Some(attempt));
        host.turn_again();
    }

    /// Not before everything that was executed is in a batch, and everybody who waited for a leader has had its turn.
    ///
    /// The pause is the server's own: it holds back commands of every kind, so that a transaction that is being queued
    /// is neither broken nor executed, and stops expiry and eviction. The gate is sealed beside it, for the case that the
    /// pause ends by itself because the raft thread is late.
    fn seal_if_due(&self, host: &mut impl Host) {
        let Some(attempt) = self.seal.get() else { return };
        if !host.leads() {
            return self.seal.set(None);
        }
        if host.others_work(attempt) {
            return;
        }
        if host.are_waking() || !host.seal() {
            return host.turn_again();
        }
        self.seal.set(None);
        self.pause_clients(host, SEALED_PAUSE_MS + host.election_timeout_ms());
        match host.stream_end() {
            Ok(offset) => host.tell_raft(ToNode::Sealed { attempt, offset }),
            // Without an answer the raft thread gives the hand-over up.
            Err(error) => log::error!("cannot tell where the replication stream ends: {error}"),
        }
    }

    /// Leadership was not handed over.
    pub fn unseal(&self, host: &mut impl Host) {
        self.seal.set(None);
        if host.unseal() {
            self.resume_clients(host);
            host.wake_waiters();
        }
    }

    /// This node was taken out of its cluster.
    pub fn retire(&self, host: &mut impl Host) {
        self.follow.set(None);
        self.load.set(None);
        self.awaits_dataset.set(false);
        self.is_member.set(false);
        self.retired.set(Some(Retired { at_us: host.now_us(), newest_client: host.newest_client() }));
        self.pause_due.set(false);
        host.leave_cluster();
        self.resume_clients(host);
        host.wake_waiters();
    }
}
