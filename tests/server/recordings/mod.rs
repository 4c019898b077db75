//! The recorder of the deployments in `tests/fixtures/released/`, and the tests that check the current module against
//! these recordings.
//!
//! The README beside the recordings lists their files.

mod backups;
mod first_releases;
mod formed;
mod nodes;
mod proxy;
mod recorder;
mod remarks;
mod stored;

use std::path::{Path, PathBuf};

/// The releases that `recorder.rs` has recorded, each with the name of its directory.
const RELEASES: &[(&str, Release)] =
    &[("0.3.0", Release::V0_3), ("0.4.0", Release::V0_4), ("0.5.0", Release::V0_5), ("0.6.0", Release::V0_6)];

/// The release that made a recording. A recording lacks what later releases have added.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Release {
    V0_3,
    V0_4,
    V0_5,
    V0_6,
}

fn recording(version: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/released").join(version)
}

/// The directory of each recording, with its release.
fn recordings() -> impl Iterator<Item = (PathBuf, Release)> {
    RELEASES.iter().map(|(version, release)| (recording(version), *release))
}
