//! This machine: where its files are, which server it has, what runs on it, and how a server is started.

pub mod advice;
pub mod layout;
pub mod plain_server;
pub mod ports;
pub mod processes;
pub mod programs;
pub mod service;
pub mod timer;
