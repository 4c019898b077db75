//! A file for each command, and for what several of them share.

pub mod check_server;
pub mod client;
pub mod gateway;
pub mod init;
pub mod join;
pub mod recover;
pub mod renew;
pub mod reset;
pub mod status;
pub mod stop;
pub mod token;
pub mod update;

mod bring_up;
mod members;
mod restore;
