//! Records a release into `tests/fixtures/released/`. The README there has the command.

use super::conversations::Story;
use super::nodes::{SOURCE, copy, files};
use super::{Release, backups, formed, forms, frames, recording, stored};
use cluster::{seconds, serial};
use redisraft_net::PROTOCOL_VERSION;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The most frames that are kept of each kind: the shortest frames, and the longest frame below `MAX_FRAME_BYTES`. Only
/// one frame of each length is kept. Frames of node metadata count as a separate kind for each set of keys.
const FRAMES_OF_A_KIND: usize = 12;
const MAX_FRAME_BYTES: usize = 2048;

#[test]
#[ignore = "a program that records the release whose version is in RELEASE"]
fn record() {
    let _serial = serial(seconds(900));
    let release = std::env::var("RELEASE").expect("RELEASE names the version of the release");
    let (module, target) = (crate::upgrade::released_module(&release), recording(&release));
    assert!(!target.join("frames").exists(), "{} is recorded already", target.display());
    let server =
        std::process::Command::new(cluster::redis_server()).arg("--version").output().unwrap().stdout;
    let server = String::from_utf8_lossy(&server);
    assert!(server.contains(" v=7.0."), "every server must load the dumps: set REDIS_SERVER to a Redis 7.0");
    assert_eq!(Release::NEWEST.protocol(), PROTOCOL_VERSION, "extend the stories by the new release");

    let scratch = tempfile::tempdir().unwrap();
    let to = scratch.path();
    stored::record(module.clone(), to);
    let story = Story::play(Some(module.clone()), to, Release::NEWEST);
    story.write(to);
    fs::write(to.join("secret"), forms::hex(&story.secret()) + "\n").unwrap();
    let mut all = story.nodes.tap.frames();
    drop(story);
    all.extend(record_since_0_5(module.clone(), to));
    all.extend(record_since_0_6(module.clone(), to));
    all.extend(frames::record(module.clone()));
    let selected = select(all);
    frames::assert_complete(&selected, Release::NEWEST);
    fs::write(to.join("frames"), selected).unwrap();
    backups::record(module, to);
    assert_anonymous(to);
    copy(to, &target, |_| {});
}

/// Records the story of `since_0_5.rs`, and returns the frames that its nodes have sent.
fn record_since_0_5(module: PathBuf, to: &Path) -> Vec<(u8, Vec<u8>)> {
    let mut story = Story::play_since_0_5(Some(module), Release::NEWEST);
    story.write(to);
    formed::record(&mut story, to);
    story.nodes.tap.frames()
}

/// Records the story of `since_0_6.rs`, and returns the frames that its nodes have sent.
fn record_since_0_6(module: PathBuf, to: &Path) -> Vec<(u8, Vec<u8>)> {
    let story = Story::play_since_0_6(Some(module));
    story.write(to);
    // The tests leave this step out, because a node reports that it is busy only after three seconds.
    story.nodes.server(SOURCE).connect().send(&["DEBUG", "SLEEP", "600"]).unwrap();
    frames::wait_reported(&story.nodes, &["unanswered"]);
    story.nodes.tap.frames()
}

fn select(all: Vec<(u8, Vec<u8>)>) -> Vec<u8> {
    let mut kinds = BTreeMap::<_, BTreeMap<usize, Vec<u8>>>::new();
    for (kind, frame) in all.into_iter().filter(|(_, frame)| frame.len() < MAX_FRAME_BYTES) {
        kinds.entry((kind, frames::keys_of_metadata(&frame))).or_default().insert(frame.len(), frame);
    }
    let select = |mut frames: BTreeMap<usize, Vec<u8>>| {
        let longest = frames.pop_last();
        frames.into_iter().take(FRAMES_OF_A_KIND - 1).chain(longest).flat_map(|(_, frame)| frame)
    };
    kinds.into_values().flat_map(select).collect()
}

fn assert_anonymous(path: &Path) {
    if path.is_dir() {
        return files(path).iter().for_each(|file| assert_anonymous(file));
    }
    let text = String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned();
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    for name in [env!("CARGO_MANIFEST_DIR"), std::env::temp_dir().to_str().unwrap(), host.trim()] {
        assert!(!text.contains(name), "{} names this machine: {name}", path.display());
    }
}
