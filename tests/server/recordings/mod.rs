//! The recordings of whole deployments in `tests/fixtures/released/`: the program that makes them, and the tests that hold
//! the module of today against them.

mod backups;
mod conversations;
mod forms;
mod frames;
mod nodes;
mod recorder;
mod since_0_4;
mod stored;
mod tap;

use std::path::{Path, PathBuf};

/// The releases that `recorder.rs` has recorded: the commit of each, and its version of the peer protocol.
const RELEASES: &[(&str, u32)] = &[
    ("bbd4133a", 3), // 0.3.0
    ("fc8e4cf0", 4), // 0.4.0
];

/// The protocol of release 0.4. Earlier recordings lack what that release has added, on the wire and on disk.
const SINCE_0_4: u32 = 4;

fn recording(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/released").join(release)
}

/// The directory of each recording, with its protocol.
fn recordings() -> impl Iterator<Item = (PathBuf, u32)> {
    RELEASES.iter().map(|(commit, protocol)| (recording(commit), *protocol))
}
