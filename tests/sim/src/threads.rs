//! Runs blocking code of the product, such as the backup thread, as a part of the simulation.
//!
//! Each such thread is a real one, but it runs only while the simulation waits for it, and until it waits itself. So
//! only one thread runs at any time, and the seed decides which. Simulated time passes only during those waits.
//!
//! A thread whose process has ended is *dead*. Its waits return at once, and it must then end without any effect.

use crate::network::Host;
use crate::process::Process;
use crate::simulation::{Event, Simulation};
use crate::trace;
use redisraft_model::bridge::backups::Report;
use std::cell::RefCell;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// The clocks of these threads run so many times as fast as the others, so that a seed sees minutes of their work.
pub const SPEED: u64 = 20;
/// The wall clocks begin in 2001. The product treats a time that the real clock has not reached as suspect.
const ORIGIN_MS: u64 = 1_000_000_000_000;

/// What a thread waits for.
pub enum Wait {
    /// So many simulated microseconds.
    Time(u64),
    /// The next turn of the raft thread.
    Node,
    /// The same, after the backup thread has sent this report.
    Reported(Report),
    /// A change of a backup directory, before which the process may die.
    Disk,
}

/// The clocks at the start of a thread's turn.
#[derive(Clone, Copy, Default)]
struct Clocks {
    host: Host,
    true_us: u64,
    local_us: u64,
    wall_ms: u64,
    server_ms: u64,
}

/// A thread's own end of its channels.
struct Own {
    turns: Receiver<Clocks>,
    waits: Sender<Wait>,
    clocks: Clocks,
    is_dead: bool,
}

thread_local! {
    static OWN: RefCell<Option<Own>> = const { RefCell::new(None) };
}

impl Own {
    fn await_turn(&mut self) {
        match self.turns.recv() {
            Ok(clocks) => self.clocks = clocks,
            // Time flies, so that all patience ends.
            Err(_) => (self.is_dead, self.clocks.local_us) = (true, self.clocks.local_us + 1_000_000),
        }
        trace::set_time(self.clocks.true_us);
        trace::set_machine(self.clocks.host);
    }
}

fn own<T>(look: impl FnOnce(&mut Own) -> T) -> Option<T> {
    OWN.with_borrow_mut(|own| own.as_mut().map(look))
}

/// Lets the simulation go on. On the simulation's own thread it does nothing.
pub fn wait(wait: Wait) {
    own(|own| {
        drop(own.waits.send(wait));
        own.await_turn();
    });
}

pub fn is_dead() -> bool {
    own(|own| own.is_dead) == Some(true)
}

/// The monotonic clock of the calling thread.
pub fn now() -> Duration {
    Duration::from_micros(own(|own| own.clocks.local_us).expect("a simulated thread") * SPEED)
}

/// The wall clock of the calling thread, in seconds.
pub fn wall_clock() -> i64 {
    (own(|own| own.clocks.wall_ms).expect("a simulated thread") / 1000) as i64
}

/// The clock by which the keys of the calling thread's machine expire.
pub fn server_clock_ms() -> u64 {
    own(|own| own.clocks.server_ms).expect("a simulated thread")
}

struct Thread {
    turns: Sender<Clocks>,
    waits: Receiver<Wait>,
    handle: JoinHandle<()>,
    /// The number of its present wait.
    wait: u64,
    awaits_node: bool,
}

impl Thread {
    fn end(self) {
        drop(self.turns);
        self.handle.join().expect("a simulated thread has failed");
    }
}

/// The threads of one process.
#[derive(Default)]
pub struct Threads {
    running: Vec<Thread>,
    waits: u64,
    pub has_backup_thread: bool,
}

impl Threads {
    /// The thread begins after the next turn of the raft thread.
    pub fn spawn(&mut self, work: impl FnOnce() + Send + 'static) {
        let ((turns, own_turns), (own_waits, waits)) = (channel(), channel());
        let handle = std::thread::spawn(move || {
            let mut own =
                Own { turns: own_turns, waits: own_waits, clocks: Clocks::default(), is_dead: false };
            own.await_turn();
            OWN.set(Some(own));
            work();
            OWN.take();
        });
        self.waits += 1;
        self.running.push(Thread { turns, waits, handle, wait: self.waits, awaits_node: true });
    }

    /// The youngest ends first, as an older one may wait for it.
    pub fn end_all(&mut self) {
        self.running.drain(..).rev().for_each(Thread::end);
        self.has_backup_thread = false;
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.end_all();
        }
    }
}

impl Simulation {
    pub fn wall_clock_ms(&self, host: Host) -> u64 {
        ORIGIN_MS + self.now_us() * SPEED / 1000 + self.machines[host].wall_skew_ms
    }

    /// After a turn of the raft thread.
    pub fn wake_threads(&mut self, host: Host) {
        let process = self.machines[host].process.as_mut().expect("it had a turn");
        for thread in process.threads.running.iter_mut().filter(|thread| thread.awaits_node) {
            thread.awaits_node = false;
            let delay_us = self.waking.long_tailed(100);
            self.queue.after(delay_us, Event::ThreadTurn { host, life: process.life, wait: thread.wait });
        }
    }

    pub fn thread_turn(&mut self, host: Host, life: u64, wait: u64) {
        let (true_us, wall_ms) = (self.now_us(), self.wall_clock_ms(host));
        let machine = &mut self.machines[host];
        let (local_us, server_ms) = (machine.clock.local_us(true_us), machine.server_clock_ms(true_us));
        let clocks = Clocks { host, true_us, local_us, wall_ms, server_ms };
        let (paused_until_us, is_crashing) = (machine.paused_until_us, machine.disk.is_crashing());
        let Some(Process { threads, .. }) = machine.process_of(life).filter(|_| !is_crashing) else { return };
        let Some(at) = threads.running.iter().position(|thread| thread.wait == wait) else { return };
        if true_us < paused_until_us {
            let at_us = paused_until_us.min(true_us + 100_000);
            return self.queue.at(at_us, Event::ThreadTurn { host, life, wait });
        }
        let thread = &mut threads.running[at];
        thread.turns.send(clocks).expect("it waits for its turn");
        let Ok(wanted) = thread.waits.recv() else {
            threads.running.remove(at).end();
            self.serve_restores();
            return self.plan_turns(host);
        };
        threads.waits += 1;
        (thread.wait, thread.awaits_node) = (threads.waits, matches!(wanted, Wait::Node | Wait::Reported(_)));
        let next = Event::ThreadTurn { host, life, wait: thread.wait };
        self.serve_restores();
        match wanted {
            Wait::Time(time_us) => self.queue.after(time_us, next),
            Wait::Node => {}
            Wait::Reported(report) => self.judge_report(host, report),
            Wait::Disk => {
                let time_us = self.disturb_backup(host);
                self.queue.after(time_us, next);
            }
        }
        self.plan_turns(host);
    }
}
