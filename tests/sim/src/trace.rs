//! Prints the log lines of a replayed seed, each with its simulated time and machine.

use std::cell::Cell;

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

struct Printer;

impl log::Log for Printer {
    fn enabled(&self, _: &log::Metadata) -> bool {
        true
    }

    fn log(&self, record: &log::Record) {
        let (seconds, micros) = (TIME_US.get() / 1_000_000, TIME_US.get() % 1_000_000);
        eprintln!("{seconds:3}.{micros:06} {}{} {}", GROUP.get(), MACHINE.get(), record.args());
    }

    fn flush(&self) {}
}

/// Prints everything from now on.
pub fn print(level: log::LevelFilter) {
    if log::set_logger(&Printer).is_ok() {
        log::set_max_level(level);
    }
}
