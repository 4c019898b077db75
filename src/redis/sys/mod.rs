//! The boundary to the server and the process. All `unsafe` of the module is here.
//!
//! | folder | job |
//! |---|---|
//! | `api/` | the module API |
//! | `callbacks/` | the ways by which the server enters the module |
//! | `internals/` | functions and layouts outside that API, which its `mod.rs` lists |
//! | `output/` | puts the gate before the server's sockets |
//! | `process/` | signals, forks and descriptors |
//!
//! The types do not check three rules of the server: `marks::flush_effects` runs only in the callback at the end of a
//! turn, nothing clears the output of a client that has a `Placeholder`, and no user is deleted during `User::lend`.
//!
//! A context or a string is lent only for the callback that has received it. Timers and blocked clients take closures.
//! A call from one of the module's own threads stops the process (`api/lock.rs`).

pub mod api;
pub mod callbacks;
pub mod internals;
pub mod output;
pub mod process;
