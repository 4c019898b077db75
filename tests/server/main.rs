//! The module as users run it: real processes, sockets, disks and faults. One file for each subject.
#![cfg(feature = "redis")]

#[path = "../certificates/mod.rs"]
mod certificates;
mod raw_replies;

mod blocked;
mod clients;
mod clock;
mod commands;
mod config_files;
mod crash;
mod damage;
mod determinism;
mod dialogue;
mod digest;
mod discovery;
mod dumps;
mod effects;
mod failover;
mod faults;
mod forwarding;
mod gate;
mod harness;
mod import;
mod io_threads;
mod join;
mod leadership;
mod learner;
mod listeners;
mod membership;
mod memory;
mod monitoring;
mod move_in;
mod native;
mod once;
mod partition;
mod pause;
mod readonly;
mod reads;
mod recover;
mod released;
mod reload;
mod removed;
mod replicas;
mod rights;
mod seeds;
mod sentinel;
mod snapshot;
mod space;
mod start;
mod takeover;
mod tls;
mod tracking;
mod upgrade;
mod vanish;
mod versions;
