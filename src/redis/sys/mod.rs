//! The boundary to the server and the process. All `unsafe` of the module is here.
//!
//! | folder | job |
//! |---|---|
//! | `api/` | the module API |
//! | `callbacks/` | the ways by which the server enters the module |
//! | `internals/` | functions and layouts outside that API, which its `mod.rs` lists |
//! | `output/` | puts the gate before the server's sockets |
//! | `probes.rs` | what the module does without in this server |
//! | `process/` | signals, forks and descriptors |
//!
//! The types do not check these rules of the server:
//!
//! * `marks::flush_effects` and `thread_reads::end_turn` run only in the callback at the end of a turn, and
//!   `symbols::end_transaction` only between two commands.
//! * Nothing clears the output of a client that has a `Placeholder`.
//! * A command that the module calls frees nothing that the server is using for its caller: neither the user of
//!   `User::lend`, nor the client whose command a filter sees.
//!
//! A context, a string or a connection is lent only for the callback that has received it, and a client that is looked up
//! only to a closure. Timers and blocked clients take closures. No command can run while a value of the dataset is open.
//! A call from one of the module's own threads stops the process (`api/lock.rs`).

pub mod api;
pub mod callbacks;
pub mod internals;
pub mod output;
pub mod probes;
pub mod process;
