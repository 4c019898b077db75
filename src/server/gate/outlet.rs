//! The gate as the threads of a server share it, and the way of released bytes to their sockets.
//!
//! The thread that learns of a release sends the bytes. That is mostly the raft thread, so a held reply costs the main
//! thread neither a system call nor a wake-up. No thread has the lock while it sends.

use super::orphans::Orphans;
use super::{Gate, Sent, Socket};
use crate::model::clock;
use std::os::fd::OwnedFd;
use std::sync::{Condvar, Mutex, MutexGuard};

/// The raft thread sends for so long, and then looks after its peers again.
const SHIFT_US: u64 = 500;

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
}

pub struct Outlet<S> {
    state: Mutex<State>,
    parcel_ended: Condvar,
    sockets: S,
}

type Locked<'s> = MutexGuard<'s, State>;

const NO_PANIC: &str = "a panic ends the process";

impl<S: Sockets> Outlet<S> {
    pub fn new(gate: Gate, sockets: S) -> Outlet<S> {
        let state =
            Mutex::new(State { gate, orphans: Orphans::default(), is_awaited: false, has_sender: false });
        Outlet { state, parcel_ended: Condvar::new(), sockets }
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

    /// Sends what the raft thread has released, on that thread. Returns `true` if it must be called again.
    pub fn send_for_a_while(&self) -> bool {
        let now_us = clock::now_us();
        let mut state = self.lock();
        state.gate.update(now_us);
        state.has_sender = true;
        let (mut state, is_late) = self.send_while(state, || clock::now_us() < now_us + SHIFT_US);
        state.has_sender = is_late;
        self.close_orphans(state);
        is_late
    }

    /// Sends all that is due, unless the raft thread does.
    pub fn send_all(&self) {
        let state = self.lock();
        if !state.has_sender {
            self.close_orphans(self.send_while(state, || true).0);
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
