//! The stages of a rotation of the secret, as a start finds them.

use crate::support::{identity, options};
use redisraft_storage::log::disk::SystemDisk;
use redisraft_storage::log::{Log, Reader, Secrets};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

#[test]
fn only_the_newest_former_secrets_are_kept() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("log");
    let (mut log, mut writer) =
        Log::create_inline(Arc::new(SystemDisk), &path, identity(), options()).unwrap();
    for new in (100..=120).map(|byte| [byte; 32]) {
        log.store_secrets(Secrets::Switched { old: log.identity().secret, new });
        while writer.run_once() {}
        log.take_stored_secrets().expect("a result").unwrap();
    }
    let newest: Vec<_> = (110..120).rev().map(|byte| [byte; 32]).collect();
    assert_eq!(log.former_secrets(), newest);
    assert_eq!(Reader::open(&path).unwrap().meta().former_secrets, newest);
}

#[test]
fn each_stage_outlasts_a_restart_and_meta_has_the_secret_in_use() {
    let home = tempfile::tempdir().unwrap();
    let (path, old, new) = (home.path().join("log"), identity().secret, [0xa5; 32]);
    let file = path.join("ROTATION");
    let reopened = || Log::open_inline(Arc::new(SystemDisk), &path, options()).unwrap();
    drop(Log::create_inline(Arc::new(SystemDisk), &path, identity(), options()).unwrap());
    for stage in [
        Secrets::Prepared { old, new: [1; 32] },
        Secrets::One(old),
        Secrets::Prepared { old, new: [2; 32] },
        Secrets::Prepared { old, new },
        Secrets::Switched { old, new },
        Secrets::One(new),
    ] {
        // A crash has left this.
        fs::write(path.join("ROTATION.tmp"), "torn").unwrap();
        let (mut log, mut writer, _) = reopened();
        log.store_secrets(stage);
        assert!(log.take_stored_secrets().is_none());
        while writer.run_once() {}
        log.take_stored_secrets().expect("a result").unwrap();
        drop((log, writer));
        assert_eq!(Reader::open(&path).unwrap().meta().secret, stage.used());
        assert_eq!(file.exists(), stage.other().is_some());
        let (log, ..) = reopened();
        assert_eq!(log.secrets().unwrap(), stage);
        assert_eq!(log.former_secrets(), Vec::from_iter((stage.used() == new).then_some(old)));
        let Ok(bytes) = fs::read(&file) else { continue };
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        for at in [0, 8, 12, 44, bytes.len() - 1] {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            for damaged in [&flipped, &bytes[..at]] {
                fs::write(&file, damaged).unwrap();
                assert_eq!(log.secrets().unwrap(), Secrets::One(stage.used()));
            }
        }
        fs::write(&file, bytes).unwrap();
    }
}
