//! The sockets of the raft thread, on loopback.

#[path = "../alone/mod.rs"]
mod alone;
#[cfg(feature = "tls")]
#[path = "../certificates/mod.rs"]
mod certificates;
mod support;

mod client;
mod forward;
mod handshake;
mod kill;
mod listener;
mod local;
mod peers;
mod redis;
#[cfg(feature = "tls")]
mod tls;
