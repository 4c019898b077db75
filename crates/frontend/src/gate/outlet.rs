//! The gate as the threads of a server share it, and the way of released bytes to their sockets.
//!
//! The thread that learns of a release sends the bytes. That is mostly the raft thread, so a held reply costs the main
//! thread neither a system call nor a wake-up. No thread has the lock while it sends.
//!
//! Without a core for each thread that gains nothing: the clients that the raft thread wakes preempt it, and the main
//! thread wakes for every few commands. There the raft thread leaves a crowd of replies to the main thread, and sends
//! them only if that is busy for long.

use super::orphans::Orphans;
use super::{Gate, Sent, Socket};
use redisraft_model::bridge::Replies;
use redisraft_model::time::clock;
use std::os::fd::OwnedFd;
use std::sync::{Condvar, Mutex, MutexGuard};

/// The raft thread sends for so long, and then looks after its peers again.
const SHIFT_US: u64 = 500;
/// With so many cores the raft thread has one of its own, beside the main thread and the rest.
const ENOUGH_CORES: usize = 3;
/// More connections than this are a crowd.
const FEW: usize = 8;
/// The raft thread waits so long for the main thread to send a crowd, and until its own next turn.
const PATIENCE_US: u64 = 5_000;

/// What the outlet needs of the system. Each socket that it names is open.
pub trait Sockets {
    fn send(&self, socket: Socket, bytes: &[u8]) -> Sent;
    /// Reads and drops what has arrived, until at least `most` bytes are reached. Returns their number.
    fn discard_input(&self, socket: Socket, most: usize) -> usize;
    /// Another descriptor of the socket.
    fn duplicate(&self, socket: Socket) -> Option<OwnedFd>;
    /// Makes the server's event loop turn.
    fn wake(&self);
}

struct State {
    gate: Gate,
    orphans: Orphans,
    /// The main thread waits for the end of a parcel.
    is_awaited: bool,
    /// The raft thread will send until nothing is due.
    has_sender: bool,
    /// Since when due bytes are left to the main thread, which has yet to end an [`Outlet::send_all`].
    left_us: Option<u64>,
}

pub struct Outlet<S> {
    state: Mutex<State>,
    parcel_ended: Condvar,
    sockets: S,
    shares_cores: bool,
}

type Locked<'s> = MutexGuard<'s, State>;

const NO_PANIC: &str = "a panic ends the process";

impl<S: Sockets> Outlet<S> {
    /// The process may use so many `cores`.
    pub fn new(gate: Gate, sockets: S, cores: usize) -> Outlet<S> {
        let state =
            State { gate, orphans: Orphans::default(), is_awaited: false, has_sender: false, left_us: None };
        Outlet {
            state: Mutex::new(state),
            parcel_ended: Condvar::new(),
            sockets,
            shares_cores: cores < ENOUGH_CORES,
        }
    }

    fn lock(&self) -> Locked<'_> {
        self.state.lock().expect(NO_PANIC)
    }

    fn unlock(&self, mut state: Locked<'_>) {
        let needs_turn = state.gate.take_needs_turn();
        drop(state);
        if needs_turn {
            self.sockets.wake();
        }
    }

    /// `work` must not call a function of the server that could call back, or wait for one of its threads.
    #[inline]
    pub fn with_gate<T>(&self, work: impl FnOnce(&mut Gate) -> T) -> T {
        let mut state = self.lock();
        let result = work(&mut state.gate);
        self.unlock(state);
        result
    }

    /// As [`Outlet::with_gate`], for a signal handler, whose own thread may have the lock.
    pub fn try_gate<T>(&self, work: impl FnOnce(&Gate) -> T) -> Option<T> {
        self.state.try_lock().ok().map(|state| work(&state.gate))
    }

    /// Makes the server's event loop turn.
    pub fn wake(&self) {
        self.sockets.wake();
    }

    /// Sends what the raft thread has released, on that thread.
    pub fn send_for_a_while(&self, now_us: impl Fn() -> u64) -> Replies {
        let began_us = now_us();
        let mut state = self.lock();
        state.gate.update(began_us);
        let is_crowd = self.shares_cores && !state.has_sender && state.gate.due_connections() > FEW;
        if is_crowd && state.left_us.is_none_or(|left_us| began_us < left_us + PATIENCE_US) {
            if state.left_us.is_none() {
                state.left_us = Some(began_us);
                state.gate.ask_for_turn();
            }
            self.unlock(state);
            return Replies::LeftToServer;
        }
        (state.has_sender, state.left_us) = (true, None);
        let (mut state, is_late) = self.send_while(state, || now_us() < began_us + SHIFT_US);
        state.has_sender = is_late;
        self.close_orphans(state);
        if is_late { Replies::Unsent } else { Replies::Sent }
    }

    /// Sends all that is due, unless the raft thread does.
    pub fn send_all(&self) {
        let state = self.lock();
        if !state.has_sender {
            let (mut state, _) = self.send_while(state, || true);
            state.left_us = None;
            self.close_orphans(state);
        }
    }

    /// Also returns whether it has stopped early.
    fn send_while<'s>(&'s self, mut state: Locked<'s>, has_time: impl Fn() -> bool) -> (Locked<'s>, bool) {
        while let Some(mut parcel) = state.gate.next_parcel() {
            self.unlock(state);
            parcel.send(|socket, bytes| self.sockets.send(socket, bytes));
            state = self.lock();
            state.gate.sent(parcel);
            if std::mem::take(&mut state.is_awaited) {
                self.parcel_ended.notify_all();
            }
            if !has_time() {
                return (state, true);
            }
        }
        (state, false)
    }

    fn close_orphans(&self, mut state: Locked<'_>) {
        let State { gate, orphans, .. } = &mut *state;
        orphans.close_finished(gate, &self.sockets, clock::now_us);
        self.unlock(state);
    }

    /// The server is about to close the socket. This waits for a thread that is sending to it.
    pub fn closed(&self, socket: Socket) {
        let mut state = self.lock();
        while state.gate.has_parcel(socket) {
            state.is_awaited = true;
            state = self.parcel_ended.wait(state).expect(NO_PANIC);
        }
        let State { gate, orphans, .. } = &mut *state;
        orphans.adopt(socket, gate, &self.sockets, clock::now_us);
        self.unlock(state);
    }
}
