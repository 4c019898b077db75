//! Reads the values of the local server.

pub mod dump;
