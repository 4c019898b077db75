//! Prints the log lines of a replayed seed, each with its simulated time and machine. The lines of a rollback are also
//! coverage marks, as nothing else tells why a node reloads.

use crate::coverage;
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

thread_local! {
    static TIME_US: Cell<u64> = const { Cell::new(0) };
    static GROUP: Cell<&'static str> = const { Cell::new("m") };
    static MACHINE: Cell<usize> = const { Cell::new(0) };
}

pub fn set_time(now_us: u64) {
    TIME_US.set(now_us);
}

/// The name of a group takes the place of the `m` before the number of a machine.
pub fn set_group(name: &'static str) {
    GROUP.set(name);
}

pub fn set_machine(host: usize) {
    MACHINE.set(host);
}

/// A part of a line, and its mark.
const MARKS: [(&str, &str); 8] = [
    ("asking again", "keys asked for again"),
    ("takes more than", "reload for a long value"),
    ("server's stream", "reload for a lost stream"),
    ("has the type", "reload for a value of a module"),
    ("it has executed", "reload for an unknown effect"),
    ("the log goes on with", "reload for an unknown committed effect"),
    ("this node leads", "reload of a node that leads"),
    ("another release", "reload for another server"),
];

static PRINTS: AtomicBool = AtomicBool::new(false);

struct Printer;

impl log::Log for Printer {
    fn enabled(&self, _: &log::Metadata) -> bool {
        true
    }

    fn log(&self, record: &log::Record) {
        if record.target().ends_with("::rollback") {
            let line = record.args().to_string();
            MARKS.iter().filter(|(part, _)| line.contains(part)).for_each(|(_, mark)| coverage::mark(mark));
        }
        if !PRINTS.load(Relaxed) {
            return;
        }
        let (seconds, micros) = (TIME_US.get() / 1_000_000, TIME_US.get() % 1_000_000);
        eprintln!("{seconds:3}.{micros:06} {}{} {}", GROUP.get(), MACHINE.get(), record.args());
    }

    fn flush(&self) {}
}

/// Prints everything from now on.
pub fn print(level: log::LevelFilter) {
    listen();
    PRINTS.store(true, Relaxed);
    log::set_max_level(level);
}

/// Takes the lines that are coverage marks from now on.
pub fn listen() {
    if log::set_logger(&Printer).is_ok() {
        log::set_max_level(log::LevelFilter::Info);
    }
}
