//! The recordings of whole deployments in `tests/fixtures/released/`: the program that makes them, and the tests that hold
//! the module of today against them.

mod conversations;
mod forms;
mod frames;
mod nodes;
mod recorder;
mod stored;
mod tap;

use std::path::{Path, PathBuf};

/// The releases that `recorder.rs` has recorded.
const RELEASES: [&str; 1] = ["bbd4133a"];

fn recording(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/released").join(release)
}
