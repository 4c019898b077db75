//! The Redis module itself: the only code that calls the server.
//!
//! Its callbacks run on the server's main thread. It decides little: it gathers facts for `frontend/`, and carries the
//! verdicts out. Each layer imports only those below it, which `tests/tidy.rs` checks:
//!
//! | layer | job |
//! |---|---|
//! | `load.rs`, `commands.rs`, `event_loop.rs`, `host.rs`, `main_thread.rs` | the entry points; only they name the global state, and they hand out its parts |
//! | `filter/` | sees each command before the server does |
//! | `introspection/` | describes the cluster |
//! | `admin/` | the administrator's commands |
//! | `dataset/` | dumps, digests and rollbacks of the dataset |
//! | `clients/` | clients' commands. `data.rs` routes them; the files below it re-enter it only by `Serving::run_again` |
//! | `acl.rs` | rights |
//! | `config/` | settings |
//! | `sys/` | safe wrappers of the server; the only `unsafe` |
//!
//! The main thread waits for the raft thread only at shutdown, and before a fork until the fork is announced to the
//! peers. It waits for another server only while it questions the source of an import (`admin/import.rs`).
//!
//! It touches the disk only for rare work. It reads the configuration and `dir` at the start and at `INIT`, reads the
//! `aclfile`, corrects the files of `ACL SAVE` and `CONFIG REWRITE`, and removes the remains of a dump.

mod acl;
mod admin;
mod clients;
mod commands;
mod config;
mod dataset;
mod event_loop;
mod filter;
mod host;
mod introspection;
mod load;
mod main_thread;
#[allow(unsafe_code)]
#[allow(unsafe_op_in_unsafe_fn, reason = "the `# Safety` of a callback covers its whole body")]
mod sys;
