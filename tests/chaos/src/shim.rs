//! The shim that makes one process's disk, clock and connections fail. It is built from `shim/faults.c`, and controlled
//! through a file.
//!
//! On Valkey the shim works only if the module's path contains `redisraft`, or the file name in `REDISRAFT_SO`.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::time::{ClockId, clock_gettime};

use crate::violation::{Result, Violation};

const SOURCE: &str = include_str!("../shim/faults.c");

/// Compiles the shim into `directory`.
///
/// # Errors
/// When there is no C compiler, or it refuses.
pub fn build(directory: &Path) -> Result<PathBuf> {
    let (source, library) = (directory.join("faults.c"), directory.join("faults.so"));
    let failed = |reason: String| Violation::Setup(format!("the shim for disk and clock: {reason}"));
    fs::write(&source, SOURCE).map_err(|error| failed(error.to_string()))?;
    let mut compiler = Command::new("cc");
    compiler.args(["-std=gnu2x", "-O2", "-shared", "-fPIC", "-o"]).arg(&library).arg(&source).arg("-ldl");
    let output = compiler.output().map_err(|error| failed(format!("cc cannot be started: {error}")))?;
    match output.status.success() {
        true => Ok(library),
        false => Err(failed(String::from_utf8_lossy(&output.stderr).into_owned())),
    }
}

/// What syncs of the log do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sync {
    Fine,
    Fails,
    Slow { delay_us: u64 },
    Hangs,
}

/// What writes to the log do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Write {
    Fine,
    Fails,
    /// The first half arrives, behind it stands what stood there before; the caller is told that it failed.
    Half,
    NoSpace,
}

/// How often the shim has done something.
#[derive(Clone, Copy, Debug, Default)]
pub struct Done {
    pub spoilt_dumps: u64,
    pub resets: u64,
    pub failed_syncs: u64,
    pub slow_syncs: u64,
    pub hung_syncs: u64,
    pub failed_writes: u64,
    /// Among the failed ones.
    pub writes_without_space: u64,
    pub torn_writes: u64,
    pub shifted_times: u64,
    pub shifted_steady_times: u64,
}

/// The control file of one process. The process may come and go; what is set stays.
pub struct Control {
    path: PathBuf,
    file: File,
}

/// Fields of the file, 8 bytes each, as `struct control` has them.
#[derive(Clone, Copy)]
enum Field {
    SyncMode,
    WriteMode,
    DelayUs,
    ClockOffsetUs,
    ClockDriftPpm,
    DriftFromUs,
    ResetPort,
    ResetCountdown,
    NearPort,
    SpoilsDumps,
    SlowWriteUs,
    SpoiltDumps,
    Resets,
    FailedSyncs,
    SlowSyncs,
    HungSyncs,
    FailedWrites,
    WritesWithoutSpace,
    TornWrites,
    ShiftedTimes,
    ShiftedSteadyTimes,
    SteadyNow,
    /// The first of offset, drift and beginning, which are there twice.
    Steady,
}

const FIELD_BYTES: u64 = 8;
const STEADY_FIELDS: u64 = 3;
const FIELDS: u64 = Field::Steady as u64 + 2 * STEADY_FIELDS;

impl Control {
    /// Makes a control file under which nothing fails.
    ///
    /// # Errors
    /// When it cannot be made.
    pub fn create(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(path)?;
        file.set_len(FIELDS * FIELD_BYTES)?;
        Ok(Self { path: path.to_owned(), file })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Delays what a gateway forwards to all members but the one with this port.
    pub fn stand_beside(&self, port: u16) {
        self.put(Field::NearPort, port.into());
    }

    fn put(&self, field: Field, value: i64) {
        self.put_at(field as u64, value);
    }

    fn get(&self, field: Field) -> u64 {
        self.get_at(field as u64) as u64
    }

    fn put_at(&self, field: u64, value: i64) {
        let written = self.file.write_all_at(&value.to_ne_bytes(), field * FIELD_BYTES);
        written.expect("a control file of a few bytes can be written");
    }

    fn get_at(&self, field: u64) -> i64 {
        let mut bytes = [0; FIELD_BYTES as usize];
        let read = self.file.read_exact_at(&mut bytes, field * FIELD_BYTES);
        read.expect("a control file has all its fields");
        i64::from_ne_bytes(bytes)
    }

    pub fn set_sync(&self, sync: Sync) {
        if let Sync::Slow { delay_us } = sync {
            self.put(Field::DelayUs, i64::try_from(delay_us).expect("a delay of less than 292,000 years"));
        }
        let mode = match sync {
            Sync::Fine => 0,
            Sync::Fails => 1,
            Sync::Slow { .. } => 2,
            Sync::Hangs => 3,
        };
        self.put(Field::SyncMode, mode);
    }

    pub fn spoil_dumps(&self, spoils: bool) {
        self.put(Field::SpoilsDumps, spoils.into());
    }

    /// Makes the server need this long for each write of the key `slow:count`.
    pub fn slow_writes(&self, delay_ms: u32) {
        self.put(Field::SlowWriteUs, i64::from(delay_ms) * 1000);
    }

    pub fn set_write(&self, write: Write) {
        let mode = match write {
            Write::Fine => 0,
            Write::Fails => 1,
            Write::Half => 2,
            Write::NoSpace => 3,
        };
        self.put(Field::WriteMode, mode);
    }

    /// The clock of the time of day jumps by so much, and runs fast or slow from now on.
    pub fn set_clock(&self, offset_ms: i64, drift_ppm: i64) {
        let now = clock_gettime(ClockId::CLOCK_MONOTONIC).expect("a monotonic clock");
        self.put(Field::ClockDriftPpm, 0);
        self.put(Field::ClockOffsetUs, offset_ms * 1000);
        self.put(Field::DriftFromUs, now.tv_sec() * 1_000_000 + now.tv_nsec() / 1000);
        self.put(Field::ClockDriftPpm, drift_ppm);
    }

    /// The clock of elections and leases jumps ahead by so much, and runs fast or slow from now on. It is never set back, not
    /// when it runs right again either.
    pub fn set_steady_clock(&self, jump_ms: u32, drift_ppm: i64) {
        let now = clock_gettime(ClockId::CLOCK_BOOTTIME).expect("Linux has this clock since 2.6.39");
        let now_us = now.tv_sec() * 1_000_000 + now.tv_nsec() / 1000;
        let used = self.get(Field::SteadyNow);
        let [before, after] = [used, 1 - used].map(|which| Field::Steady as u64 + which * STEADY_FIELDS);
        let [offset_us, former_ppm, from_us] = [0, 1, 2].map(|field| self.get_at(before + field));
        let drifted_us = (now_us - from_us) * former_ppm / 1_000_000;
        let state = [offset_us + drifted_us + i64::from(jump_ms) * 1000, drift_ppm, now_us];
        (after..).zip(state).for_each(|(field, value)| self.put_at(field, value));
        self.put(Field::SteadyNow, 1 - used as i64);
    }

    /// Both clocks run right.
    pub fn mend_clocks(&self) {
        self.set_clock(0, 0);
        self.set_steady_clock(0, 0);
    }

    /// Makes the shim reset one forwarding connection to `port`, at the last of the next `calls` reads and writes.
    pub fn order_reset(&self, port: u16, calls: u64) {
        self.put(Field::ResetPort, port.into());
        self.put(Field::ResetCountdown, calls as i64);
    }

    pub fn cancel_reset(&self) {
        self.put(Field::ResetCountdown, 0);
    }

    pub fn done(&self) -> Done {
        Done {
            spoilt_dumps: self.get(Field::SpoiltDumps),
            resets: self.get(Field::Resets),
            failed_syncs: self.get(Field::FailedSyncs),
            slow_syncs: self.get(Field::SlowSyncs),
            hung_syncs: self.get(Field::HungSyncs),
            failed_writes: self.get(Field::FailedWrites),
            writes_without_space: self.get(Field::WritesWithoutSpace),
            torn_writes: self.get(Field::TornWrites),
            shifted_times: self.get(Field::ShiftedTimes),
            shifted_steady_times: self.get(Field::ShiftedSteadyTimes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a program says under the shim, and whether it succeeded. `log` is where its disk may fail.
    fn run(shim: &Path, control: &Control, log: &Path, program: &[&str]) -> (bool, String) {
        let mut command = Command::new(program[0]);
        command.args(&program[1..]).env("LD_PRELOAD", shim);
        let output = command.env("CHAOS_CONTROL", control.path()).env("CHAOS_LOG", log).output();
        let output = output.expect("the program can be started");
        (output.status.success(), String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// Without an argument: how far CLOCK_BOOTTIME is ahead of CLOCK_MONOTONIC, in seconds. With one: a block of `b` into
    /// that file.
    const PROBE: &str = r#"
        #define _GNU_SOURCE
        #include <fcntl.h>
        #include <stdio.h>
        #include <string.h>
        #include <time.h>
        #include <unistd.h>
        int main(int count, char **words) {
            char block[4096];
            struct timespec steady, monotonic;
            if (count > 1) return pwrite(open(words[1], O_RDWR), memset(block, 'b', 4096), 4096, 0) != 4096;
            clock_gettime(CLOCK_BOOTTIME, &steady);
            clock_gettime(CLOCK_MONOTONIC, &monotonic);
            printf("%ld", (long)(steady.tv_sec - monotonic.tv_sec));
        }"#;

    fn build_probe(directory: &Path) -> String {
        let (source, program) = (directory.join("probe.c"), directory.join("probe"));
        fs::write(&source, PROBE).expect("a file");
        let built = Command::new("cc").args(["-std=gnu2x", "-o"]).arg(&program).arg(&source).status();
        assert!(built.expect("there is a C compiler").success());
        program.to_str().expect("a name of letters").to_owned()
    }

    #[test]
    fn the_clock_of_elections_runs_fast_and_slow_and_never_back() {
        let home = tempfile::tempdir().expect("a directory");
        let directory = fs::canonicalize(home.path()).expect("a directory");
        let (shim, probe) = (build(&directory).expect("the shim is built"), build_probe(&directory));
        let control = Control::create(&directory.join("control")).expect("a control file");
        let ahead = || run(&shim, &control, &directory, &[&probe]).1.parse::<i64>().expect("seconds");
        let asleep = ahead();
        assert_eq!(control.done().shifted_steady_times, 0);
        control.set_steady_clock(600_000, 0);
        assert!(ahead() >= asleep + 599, "ten minutes ahead");
        control.set_steady_clock(600_000, 90_000);
        control.set_steady_clock(0, -90_000);
        control.set_steady_clock(0, 0);
        assert!(ahead() >= asleep + 1199, "what it is ahead, it keeps");
        assert!(control.done().shifted_steady_times > 0);
    }

    #[test]
    fn of_a_write_that_is_torn_the_first_half_arrives() {
        let home = tempfile::tempdir().expect("a directory");
        let directory = fs::canonicalize(home.path()).expect("a directory");
        let (shim, probe) = (build(&directory).expect("the shim is built"), build_probe(&directory));
        let control = Control::create(&directory.join("control")).expect("a control file");
        let path = directory.join("block");
        fs::write(&path, [b'a'; 4096]).expect("a file");
        control.set_write(Write::Half);
        let write =
            || run(&shim, &control, &directory, &[&probe, path.to_str().expect("a name of letters")]).0;
        assert!(!write(), "the caller hears of it");
        assert_eq!(fs::read(&path).expect("a file"), [[b'b'; 2048], [b'a'; 2048]].concat());
        assert_eq!(control.done().torn_writes, 1);
        control.set_write(Write::Fine);
        assert!(write());
        assert_eq!(fs::read(&path).expect("a file"), [b'b'; 4096]);
    }

    #[test]
    fn the_clock_is_shifted_and_syncs_below_the_log_fail() {
        let home = tempfile::tempdir().expect("a directory");
        let directory = fs::canonicalize(home.path()).expect("a directory");
        let shim = build(&directory).expect("the shim is built");
        let control = Control::create(&directory.join("control")).expect("a control file");
        let log = directory.join("log");
        fs::create_dir(&log).expect("a directory");

        let clock = || run(&shim, &control, &log, &["date", "+%s"]).1.parse::<i64>().expect("seconds");
        let before = clock();
        control.set_clock(-7_200_000, 0);
        assert!(clock() < before - 3600, "two hours back");
        control.set_clock(0, 0);
        assert!(clock() >= before);
        assert!(control.done().shifted_times > 0);

        let write = |directory: &Path| {
            let output = format!("of={}", directory.join("file").display());
            run(
                &shim,
                &control,
                &log,
                &["dd", "if=/dev/zero", &output, "bs=4096", "count=1", "conv=fdatasync"],
            )
            .0
        };
        assert!(write(&log));
        control.set_sync(Sync::Fails);
        assert!(!write(&log), "the sync fails");
        assert!(write(&directory), "elsewhere nothing does");
        control.set_sync(Sync::Slow { delay_us: 1000 });
        assert!(write(&log));
        let done = control.done();
        assert!(done.failed_syncs > 0 && done.slow_syncs > 0 && done.hung_syncs == 0);
    }
}
