//! `backups`, and `export` and `find` in a backup directory.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use redisraft_backup::{Dump, Writer};
use redisraft_model::records::timestamp::Timestamp;
use redisraft_storage::log::disk::{Disk, Mode, SystemDisk};
use redisraft_storage::log::{Entry, Kind};
use redisraft_storage::snapshot::Id;

use crate::support::*;

/// Adds a backup of entry 10, and a write in each of two seconds. Returns the backup's path.
fn fill(directory: &Path, cluster_id: &str) -> PathBuf {
    fill_with(directory, cluster_id, "SET k second")
}

fn fill_with(directory: &Path, cluster_id: &str, last_write: &str) -> PathBuf {
    fill_with_dump(directory, cluster_id, last_write, b"REDIS0009\xff\0\0\0\0\0\0\0\0")
}

fn fill_with_dump(directory: &Path, cluster_id: &str, last_write: &str, bytes: &[u8]) -> PathBuf {
    let path = directory.join("snapshot");
    std::fs::write(&path, bytes).expect("write");
    let id = Id { index: 10, term: 1, bytes: bytes.len() as u64, crc: crc32fast::hash(bytes) };
    let dump = Dump {
        file: SystemDisk.open(&path, Mode::Read).expect("open"),
        path,
        id,
        written: Some(1_700_000_000),
        config: Vec::new(),
    };
    let mut writer = Writer::open(Arc::new(SystemDisk), directory, cluster_id, 1, 1).expect("a folder");
    let backup = writer.store(&dump, 1_700_000_000, &mut |_| ()).expect("a backup");
    let time =
        |second: u64| Timestamp { time_ms: (1_700_000_000 + second) * 1000, origin: 1, offset: 1 }.encode();
    let payloads = [time(1), effects(&["SET k first"]), time(2), effects(&[last_write])];
    let entry = |(payload, index): (Vec<u8>, u64)| Entry::new(index, 1, Kind::Normal, payload.into());
    let entries: Vec<Entry> = payloads.into_iter().zip(11..).map(entry).collect();
    writer.append(&backup.reach(), &entries).and_then(|_| writer.complete()).expect("entries");
    backup.path
}

#[test]
fn a_backup_directory_is_listed_searched_and_exported() {
    let home = tempfile::tempdir().expect("tempdir");
    let (backup, directory) = (fill(home.path(), "one"), home.path().to_str().expect("text"));
    let folder = &json(&run(0, &["backups", "--verify", "--format", "json", directory]))["folders"][0];
    assert_eq!(folder["times"].to_string(), r#"[["2023-11-14T22:13:21Z","2023-11-14T22:13:22Z"]]"#);
    assert_eq!(
        (folder["entries"].to_string(), folder["backups"][0]["index"].as_u64()),
        ("[[10,14]]".into(), Some(10))
    );
    let found = run(0, &["find", "--key", "k", "--since", "@1700000002", directory]);
    assert!(lines(&found).len() == 1 && found.starts_with("14 term 1"), "{found}");
    let exported = tool(&["export", "--until", "@1700000002", directory]).stdout;
    assert_eq!(exported, [std::fs::read(backup).expect("read"), effects(&["SET k first"])].concat());
    assert!(
        complaint(2, &["export", "--until", "@1700000003", directory])
            .contains("they cover 2023-11-14T22:13:21Z")
    );
    assert!(
        complaint(2, &["export", "--all", "--from", "11", directory]).contains("leave --base and --from out")
    );
}

#[test]
fn backup_is_called_verified_only_if_the_servers_loader_has_read_it() {
    let verify = |code: i32, dump: &[u8], checker: &str| {
        let home = tempfile::tempdir().expect("tempdir");
        fill_with_dump(home.path(), "one", "SET k v", &[dump, b"\xff\0\0\0\0\0\0\0\0"].concat());
        let output =
            tool(&["backups", "--verify", "--checker", checker, home.path().to_str().expect("text")]);
        let report = String::from_utf8(output.stdout).expect("text");
        assert_eq!(
            (output.status.code(), report.ends_with("\nverified\n")),
            (Some(code), code == 0),
            "{report}"
        );
        report
    };
    verify(0, b"REDIS0009", "redis-check-rdb");
    // A set of integers cannot be one byte long.
    let report = verify(1, b"REDIS0009\xfe\x02\x0b\x03set\x01x", "redis-check-rdb");
    assert!(report.contains("refuses key \"set\" of database 2"), "{report}");
    assert!(verify(2, b"REDIS9999", "redis-check-rdb").contains("format REDIS9999"));
    assert!(verify(2, b"REDIS0009", "/nowhere").contains("cannot start /nowhere"));
}

#[test]
fn error_suggests_a_subdirectory_that_has_backups() {
    let home = tempfile::tempdir().expect("tempdir");
    let of_node = home.path().join("node-1");
    std::fs::create_dir(&of_node).expect("a directory");
    fill(&of_node, "one");
    let said = complaint(2, &["backups", home.path().to_str().expect("text")]);
    assert!(said.contains(&format!("has no backups: name {}", of_node.display())), "{said}");
}

#[test]
fn damaged_backups_and_those_of_several_clusters_are_not_exported() {
    let home = tempfile::tempdir().expect("tempdir");
    let directory = home.path().to_str().expect("text");
    assert!(complaint(2, &["backups", directory]).contains("has no backups"));
    let [backup, _] = ["one", "two"].map(|cluster_id| fill(home.path(), cluster_id));
    assert!(complaint(2, &["export", "--all", directory]).contains("has backups of several clusters: name"));
    let folder = backup.parent().expect("a folder");
    for file in std::fs::read_dir(folder).expect("list") {
        let flip = |bytes: &mut Vec<u8>| {
            let at = bytes.windows(6).position(|word| word == b"second").unwrap_or(8);
            bytes[at] ^= 1
        };
        change(&file.expect("a file").path(), flip);
    }
    run(0, &["backups", directory]);
    let report = run(1, &["backups", "--verify", directory]);
    assert!(
        report.contains("-10.rdb is damaged") && report.contains("entry 14 has a wrong checksum"),
        "{report}"
    );
    assert!(
        complaint(1, &["export", "--all", folder.to_str().expect("text")]).contains("-10.rdb is damaged")
    );
}

/// A copy of the backups that release 0.3.0 has left, and its files: two dumps, and four files of entries.
fn released_backups() -> (tempfile::TempDir, Vec<PathBuf>) {
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures/released/0.3.0/backups");
    let list = |path: &Path| std::fs::read_dir(path).expect("list").map(|file| file.expect("a file"));
    let (home, folder) = (tempfile::tempdir().expect("tempdir"), list(&recorded).next().expect("a folder"));
    let copy = home.path().join(folder.file_name());
    std::fs::create_dir(&copy).expect("a folder");
    let mut files = Vec::new();
    for file in list(&folder.path()) {
        files.push(copy.join(file.file_name()));
        std::fs::copy(file.path(), copy.join(file.file_name())).expect("a copy");
    }
    files.sort();
    (home, files)
}

#[test]
fn backups_of_release_0_3_are_listed_verified_and_exported_whole() {
    let (home, files) = released_backups();
    let directory = home.path().to_str().expect("text");
    let folder = &json(&run(0, &["backups", "--verify", "--format", "json", directory]))["folders"][0];
    assert_eq!(folder["entries"].to_string(), "[[4,32]]");
    assert_eq!(folder["times"].to_string(), r#"[["2026-12-28T07:02:29Z","2026-12-28T07:02:41Z"]]"#);
    // Without the second dump, the first one and all entries give the same keys.
    for _ in 0..2 {
        let export = tool(&["export", "--all", directory]);
        let text = String::from_utf8_lossy(&export.stdout);
        assert!(
            export.status.success() && (0..12).all(|n| text.contains(&format!("value:{}:{}", n / 3, n % 3)))
        );
        drop(std::fs::remove_file(&files[1]));
    }
}

#[test]
fn gap_fails_verification_export_and_search_and_names_the_way_on() {
    let remove = |path: &Path| std::fs::remove_file(path).expect("remove");
    let empty = |path: &Path| change(path, Vec::clear);
    let cut = |path: &Path| change(path, |bytes| bytes.truncate(60));
    let flip = |path: &Path| change(path, |bytes| bytes[110] ^= 1);
    type Harm<'a> = &'a dyn Fn(&Path);
    let cases: [(usize, Harm, &str); 6] = [
        (3, &remove, "11"),
        (4, &remove, "17"),
        (4, &cut, "17"),
        (4, &flip, "17"),
        (5, &empty, "25"),
        (5, &flip, "25"),
    ];
    for (file, harm, last_whole) in cases {
        let (home, files) = released_backups();
        let (directory, advice) = (home.path().to_str().expect("text"), format!("--to {last_whole}"));
        harm(&files[file]);
        assert!(run(1, &["backups", "--verify", directory]).contains("damage "), "{file}");
        let export = tool(&["export", "--all", directory]);
        assert!(export.status.code() == Some(1) && text(&export.stderr).contains(&advice), "{export:?}");
        assert!(tool(&["export", "--to", last_whole, directory]).status.success());
        complaint(1, &["find", "--key", "none", directory]);
    }
}

#[test]
fn older_cluster_is_not_exported_for_a_newer_one_whose_dumps_are_lost() {
    let (home, files) = released_backups();
    let directory = home.path().to_str().expect("text");
    files[..2].iter().for_each(|dump| change(dump, Vec::clear));
    assert!(complaint(1, &["export", "--all", directory]).contains("has no usable backup"));
    fill(home.path(), "older");
    assert!(run(1, &["backups", directory]).contains("has no usable backup"));
    assert!(complaint(2, &["export", "--all", directory]).contains("has backups of several clusters: name"));
}

#[test]
fn copy_that_was_interrupted_after_its_dumps_is_neither_verified_nor_exported_whole() {
    let (home, files) = released_backups();
    let directory = home.path().to_str().expect("text");
    files[2..].iter().for_each(|file| std::fs::remove_file(file).expect("remove"));
    assert!(run(1, &["backups", "--verify", directory]).contains("lacks the entries 5 to 11"));
    let said = complaint(1, &["export", "--all", directory]);
    assert!(said.contains("may have been interrupted") && said.contains("--to 11"), "{said}");
    assert!(tool(&["export", "--to", "11", directory]).status.success());
}

#[test]
fn backups_of_a_cluster_and_its_clone_in_one_folder_are_exported_only_up_to_their_difference() {
    let home = tempfile::tempdir().expect("tempdir");
    let directory = home.path().to_str().expect("text");
    ["SET k production", "SET k staging"].iter().for_each(|write| _ = fill_with(home.path(), "one", write));
    assert!(run(1, &["backups", "--verify", directory]).contains("disagree about entry 14"));
    assert!(complaint(1, &["export", "--all", directory]).contains("--to 13"));
    assert!(complaint(1, &["find", "--key", "none", directory]).contains("disagree about entry 14"));
    assert!(tool(&["export", "--to", "13", directory]).status.success());
}
