//! No byte leaves before its commit: commits are stalled, and clients watch their sockets.
//!
//! `REDIS_SERVER` chooses the server of all these tests. Without it each test names the servers that it needs.
//!
//! The sockets are TCP, a Unix socket and TLS, with and without I/O threads. `tests/other-module/` stands in for
//! modules that yield, block, and write from timers and threads.

mod bounds;
mod cases;
mod deposed;
mod messages;
mod reads;
mod scripts;
mod search;
mod self_test;
mod stage;
mod table;
mod transports;
mod workload;

use crate::sockets::client;
