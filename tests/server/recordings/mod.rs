//! The recorder of the deployments in `tests/fixtures/released/`, and the tests that check the current module against
//! these recordings.
//!
//! A *story* is a scripted scenario that runs on real servers. The README beside the recordings explains the other
//! terms.

mod backups;
mod conversations;
mod formed;
mod forms;
mod frames;
mod nodes;
mod recorder;
mod since_0_4;
mod since_0_5;
mod since_0_6;
mod stored;
mod tap;

use std::path::{Path, PathBuf};

/// The releases that `recorder.rs` has recorded, each with the name of its directory.
const RELEASES: &[(&str, Release)] =
    &[("0.3.0", Release::V0_3), ("0.4.0", Release::V0_4), ("0.5.0", Release::V0_5), ("0.6.0", Release::V0_6)];

/// The release that made a recording. A recording lacks what later releases have added, on the wire and on disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Release {
    V0_3,
    V0_4,
    V0_5,
    V0_6,
}

impl Release {
    /// The release that the recorder's stories cover.
    const NEWEST: Release = Release::V0_6;

    /// The release's version of the peer protocol.
    fn protocol(self) -> u32 {
        match self {
            Release::V0_3 => 3,
            Release::V0_4 | Release::V0_5 | Release::V0_6 => 4,
        }
    }
}

fn recording(version: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/released").join(version)
}

/// The directory of each recording, with its release.
fn recordings() -> impl Iterator<Item = (PathBuf, Release)> {
    RELEASES.iter().map(|(version, release)| (recording(version), *release))
}
