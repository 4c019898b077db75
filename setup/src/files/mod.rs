//! The files of a node and of a gateway: what they hold, how they are read back, and how they are written.

pub mod config;
pub mod gateway;
pub mod node;
pub mod plan;

use std::path::Path;

use crate::Result;

pub fn read(path: &Path) -> Result<String> {
    let text = std::fs::read(path).and_then(|bytes| Ok(redisraft_text::file::text(&bytes)?));
    text.map_err(|error| format!("cannot read {}: {error}", path.display()))
}
