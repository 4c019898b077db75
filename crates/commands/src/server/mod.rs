//! The decisions of the server's main thread: how a command is classified, which replies are held, and when the server
//! changes its role. This code never calls the server: `redis` carries the decisions out, and so does the simulator.

pub mod client_list;
pub mod clients;
pub mod commands;
pub mod dispatch;
pub mod forwarding;
pub mod gate;
pub mod gateways;
pub mod guests;
pub mod library;
pub mod listeners;
pub mod once;
pub mod pause;
pub mod proofs;
pub mod refusals;
pub mod registry;
pub mod roles;
pub mod routing;
pub mod scripts;
pub mod self_test;
pub mod sentinel_policy;
pub mod shared_config;
pub mod slots;
pub mod states;
pub mod tracking;
pub mod workers;
