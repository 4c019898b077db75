//! A file for each command, and for what several of them share.

pub mod backup;
pub mod check_server;
pub mod client;
pub mod gateway;
pub mod init;
pub mod join;
pub mod monitor;
pub mod password;
pub mod recover;
pub mod reload;
pub mod remove;
pub mod renew;
pub mod reset;
pub mod status;
pub mod stop;
pub mod token;
pub mod update;
pub mod user;

mod admin;
mod bring_up;
mod invitation;
mod members;
mod restore;
mod upkeep;
