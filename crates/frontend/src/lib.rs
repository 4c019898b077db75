//! The decisions of the server's main thread: how a command is classified, where it runs, which replies are held, and
//! when the server changes its role. This code never calls the server: `redis/` carries the decisions out, and so does
//! the simulator.
//!
//! | folder | job |
//! |---|---|
//! | `dispatch/` | decides whether and how each command runs |
//! | `gate/` | holds each reply until what it shows is committed |
//! | `forwarding/` | lets the leader execute commands that were sent to another node |
//! | `clients/` | what the module remembers of each client |
//! | `replay/` | makes commands deterministic |
//! | `slots/` | the slots of Redis Cluster on several groups |
//! | `shared_config/` | applies and changes the users and settings that all nodes share |
//! | `registry/` | the leader's table of the other servers and their subscriptions |
//! | `gateways/` | the commands, logins and keyspace events that a gateway needs help with |
//! | `keyspace/` | the traits through which this code reads and writes the local server |
//!
//! This crate is internal to redis-raft, and changes without notice.
#![forbid(unsafe_code)]

pub mod clients;
pub mod command_docs;
mod command_names;
pub mod command_table;
pub mod cursors;
pub mod dispatch;
pub mod forwarding;
pub mod gate;
pub mod gateways;
pub mod keyspace;
pub mod once;
pub mod registry;
pub mod replay;
pub mod roles;
pub mod scripts;
pub mod shared_config;
pub mod slots;
