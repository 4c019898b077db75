//! The recordings of whole deployments in `tests/fixtures/released/`: the program that makes them, and the tests that hold
//! the module of today against them.

mod backups;
mod conversations;
mod formed;
mod forms;
mod frames;
mod nodes;
mod recorder;
mod since_0_4;
mod since_0_5;
mod stored;
mod tap;

use std::path::{Path, PathBuf};

/// The releases that `recorder.rs` has recorded, each with its commit.
const RELEASES: &[(&str, Release)] = &[
    ("bbd4133a", Release::V0_3), // 0.3.0
    ("fc8e4cf0", Release::V0_4), // 0.4.0
    ("29c49bef", Release::V0_5), // 0.5.0
];

/// A recording lacks what later releases have added, on the wire and on disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Release {
    V0_3,
    V0_4,
    V0_5,
}

impl Release {
    /// The release that the recorder's stories cover.
    const NEWEST: Release = Release::V0_5;

    /// Its version of the peer protocol.
    fn protocol(self) -> u32 {
        match self {
            Release::V0_3 => 3,
            Release::V0_4 | Release::V0_5 => 4,
        }
    }
}

fn recording(commit: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/released").join(commit)
}

/// The directory of each recording, with its release.
fn recordings() -> impl Iterator<Item = (PathBuf, Release)> {
    RELEASES.iter().map(|(commit, release)| (recording(commit), *release))
}
