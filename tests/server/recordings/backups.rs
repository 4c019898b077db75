//! The folders of backups that a release has left: how they are made, and what the code of today finds there.

use super::nodes::{copy, files, Nodes};
use super::{recordings, Release};
use cluster::{seconds, serial, wait_for, PATIENCE};
use redisraft::backup::{Catalog, Moment};
use std::fs;
use std::path::{Path, PathBuf};

const ARGUMENTS: &str = "backup-dir=backups";
/// The last byte in the head of a merged file of entries.
const MERGED: u8 = 2;

pub fn record(module: PathBuf, to: &Path) {
    record_whole(module.clone(), &to.join("backups"));
    while !record_cut(module.clone(), &to.join("cut-backups")) {}
}

/// Founds a cluster of one node, and waits for its first backup. Returns its directory of backups too.
fn found(module: Option<PathBuf>, arguments: &str) -> (Nodes, PathBuf) {
    let mut nodes = Nodes::new(module);
    let directory = nodes.directory(1).join("backups");
    fs::create_dir_all(&directory).unwrap();
    nodes.start(1, arguments);
    nodes.order(1, "RAFT.CLUSTER INIT");
    nodes.until(1, "RAFT.BACKUP NOW", "OK ");
    (nodes, directory)
}

/// The files with this start of their names in the only folder of `directory`, in order. Partial ones are left out.
fn named(directory: &Path, start: &str) -> Vec<PathBuf> {
    let mut found = files(&files(directory)[0]);
    found.retain(|file| name(file).starts_with(start) && !name(file).ends_with(".tmp"));
    found.sort();
    found
}

fn name(file: &Path) -> &str {
    file.file_name().unwrap().to_str().unwrap()
}

fn is_merged(file: &Path) -> bool {
    let bytes = fs::read(file).unwrap();
    bytes[32 + u64::from_le_bytes(bytes[17..25].try_into().unwrap()) as usize] == MERGED
}

pub fn write_and_wait_saved(nodes: &Nodes, line: &str) {
    nodes.order(1, line);
    let second = crate::restore::next_second();
    wait_for("the entries to be saved", PATIENCE, || {
        let saved = nodes.server(1).field("raft_backup_covered_time").parse();
        saved.is_ok_and(|saved: u64| saved + 1 >= second)
    });
}

/// Three backups or more, a merged file of entries, and files of a node that was shut down and of one that was killed.
fn record_whole(module: PathBuf, to: &Path) {
    let arguments = format!("{ARGUMENTS} share-config=yes");
    let (mut nodes, directory) = found(Some(module), &arguments);
    merge(&mut nodes, &directory);
    for (round, stop) in [Nodes::shut_down, Nodes::kill].into_iter().enumerate() {
        nodes.start(1, &arguments);
        nodes.order(1, "INCR rounds");
        nodes.until(1, "RAFT.BACKUP NOW", "OK ");
        write_and_wait_saved(&nodes, &format!("SET after-backup:{round} v"));
        stop(&mut nodes, 1);
    }
    copy(&directory, to, |_| {});
}

/// A merge takes hundreds of files. A node writes one each second, but ten while it waits for a dump.
fn merge(nodes: &mut Nodes, directory: &Path) {
    let logs = || named(directory, "log-");
    nodes.order(1, "INCR files");
    nodes.while_dumping(1, "RAFT.BACKUP NOW", || {
        while !logs().iter().take(2).any(|file| is_merged(file)) {
            let before = logs().len();
            nodes.order(1, "INCR files");
            wait_for("a further file of entries", PATIENCE, || logs().len() > before);
        }
    });
    nodes.shut_down(1);
    // The node would remove them a quarter of an hour later. It saves again what the merged file lacks.
    logs().iter().filter(|file| !is_merged(file)).for_each(|file| fs::remove_file(file).unwrap());
}

/// The newest file of entries loses its end, and the node notes that it had no further entry. Returns `false` if the
/// time of the idle cluster was logged meanwhile, which makes the note needless.
fn record_cut(module: PathBuf, to: &Path) -> bool {
    let (mut nodes, directory) = found(Some(module), ARGUMENTS);
    write_and_wait_saved(&nodes, "SET last v");
    let newest = || named(&directory, "log-").pop().unwrap();
    let cut = newest();
    let bytes = fs::read(&cut).unwrap();
    let summary = u64::from_le_bytes(*bytes.last_chunk().unwrap());
    fs::write(&cut, &bytes[..summary as usize]).unwrap();
    // The node reads the folder anew under another name.
    nodes.order(1, "CONFIG SET raft.backup-dir ./backups");
    wait_for("the note of the end", PATIENCE, || newest() != cut || !named(&directory, "end-").is_empty());
    nodes.kill(1);
    (newest() == cut).then(|| copy(&directory, to, |_| {})).is_some()
}

fn catalog(directory: &Path) -> Catalog {
    Catalog::read(directory, &Catalog::clusters(directory).unwrap().pop_first().expect("a cluster")).unwrap()
}

/// Reads the only folder from its oldest backup to its last entry, and returns the payloads as text.
fn read_to_end(directory: &Path) -> String {
    let copied = tempfile::tempdir().unwrap();
    copy(directory, copied.path(), |_| {});
    named(copied.path(), "backup-")[1..].iter().for_each(|later| fs::remove_file(later).unwrap());
    let catalog = catalog(copied.path());
    let last = catalog.folders[0].last_entry().unwrap_or_else(|gap| panic!("{gap}"));
    let entries = catalog.at(Moment::Entry(last)).unwrap().entries;
    entries.map(|entry| String::from_utf8_lossy(&entry.unwrap().payload).into_owned()).collect()
}

/// The name of the note of the retention, without the digits of its time.
fn retention_note(directory: &Path) -> Option<String> {
    let note = named(directory, "retention-").pop()?;
    let time = name(&note).split('-').nth(1)?;
    Some(name(&note).replace(time, &time.replace(|it: char| it.is_ascii_digit(), "0")))
}

#[test]
fn recorded_backups_lead_to_their_last_entry_and_their_notes_are_understood() {
    let _serial = serial(seconds(120));
    for (recording, release) in recordings() {
        let whole = recording.join("backups");
        let (folder, entries) = (catalog(&whole).folders.remove(0), read_to_end(&whole));
        assert!(folder.verify_all().is_empty() && folder.damaged_files().is_empty() && !entries.is_empty());
        if release < Release::V0_4 {
            continue;
        }
        assert!(is_merged(&named(&whole, "log-")[0]));
        assert!(entries.contains("files") && entries.contains("after-backup:1"));

        // Its head says that the cut file was complete once, so only the note tells that nothing is missing.
        let cut = tempfile::tempdir().unwrap();
        copy(&recording.join("cut-backups"), cut.path(), |_| {});
        assert!(read_to_end(cut.path()).contains("last"));
        fs::remove_file(&named(cut.path(), "end-")[0]).unwrap();
        assert!(catalog(cut.path()).folders[0].last_entry().is_err());

        // A note of the retention counts only for days, so it is compared with a new one.
        let (_nodes, own) = found(None, ARGUMENTS);
        wait_for("the note of the retention", PATIENCE, || retention_note(&own).is_some());
        assert_eq!(retention_note(&whole), retention_note(&own));
    }
}
