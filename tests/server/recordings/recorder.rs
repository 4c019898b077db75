//! Records a release into `tests/fixtures/released/`. The README there has the command.

use super::nodes::{copy, files};
use super::{backups, formed, recording, remarks, stored};
use crate::upgrade::released_module;
use cluster::{seconds, serial};
use std::fs;
use std::path::Path;

#[test]
#[ignore = "a program that records the release whose version is in RELEASE"]
fn record() {
    let _serial = serial(seconds(900));
    let release = std::env::var("RELEASE").expect("RELEASE names the version of the release, or is `trial`");
    let (module, target) = ((release != "trial").then(|| released_module(&release)), recording(&release));
    assert!(!target.exists(), "{} is recorded already", target.display());
    let server =
        std::process::Command::new(cluster::redis_server()).arg("--version").output().unwrap().stdout;
    let server = String::from_utf8_lossy(&server);
    assert!(server.contains(" v=7.0."), "every server must load the dumps: set REDIS_SERVER to a Redis 7.0");

    let scratch = tempfile::tempdir().unwrap();
    let to = scratch.path();
    for record in [stored::record, formed::record, remarks::record, backups::record] {
        record(module.clone(), to);
    }
    assert_anonymous(to);
    copy(to, &target, |_| {});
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
