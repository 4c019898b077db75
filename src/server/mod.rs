//! What the server's main thread decides: what a command is, whose replies are held, and what becomes of this server when another
//! node leads. Values and functions without any call of the server: `redis` makes those, and the simulator has its own.

pub mod cluster_views;
pub mod commands;
pub mod forwarding;
pub mod gate;
pub mod options;
pub mod queued;
pub mod roles;
pub mod routing;
pub mod scripts;
pub mod vector_sets;
