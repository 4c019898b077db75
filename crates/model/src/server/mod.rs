//! The Redis or Valkey that a node runs in: its version, its defects, and what it can hold.

pub mod capabilities;
pub mod defects;
pub mod elements;
pub mod server_description;
pub mod version;
