//! The checks of the fuzz targets. Each takes arbitrary bytes and asserts round trips, bounds or agreement with a
//! model. Nothing may panic, and memory use must depend on the actual input size, never on a length that the input
//! claims.
//!
//! `fuzz_targets/` has an entry point for each target here. `examples/corpus.rs` writes the corpus from real encodings.

pub mod backup;
pub mod capture;
pub mod client;
pub mod command;
pub mod disk;
pub mod effects;
pub mod errors;
pub mod feed;
pub mod groups;
pub mod handshake;
pub mod index;
pub mod input;
pub mod members;
pub mod memory;
pub mod message;
pub mod meta;
pub mod record;
pub mod recovery;
pub mod reply;
pub mod restore;
pub mod server;
pub mod settings;
pub mod snapshot;
pub mod subscriber;
pub mod users;

/// Files of the corpus: a name, and the bytes.
pub type Seeds = Vec<(&'static str, Vec<u8>)>;
