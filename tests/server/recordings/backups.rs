//! Records the backup folders of a release, and tests that the current code can read them.

use super::nodes::{Nodes, copy, files};
use super::{Release, recordings};
use cluster::{PATIENCE, seconds, serial, wait_for};
use redisraft_backup::{Catalog, Moment};
use std::fs;
use std::path::{Path, PathBuf};

const ARGUMENTS: &str = "backup-dir=backups";
/// The last byte of the header has this value if a file of entries was merged from several files.
const MERGED: u8 = 2;

pub fn record(module: Option<PathBuf>, to: &Path) {
    record_whole(module.clone(), &to.join("backups"));
    while !record_cut(module.clone(), &to.join("cut-backups")) {}
}

/// Founds a cluster of one node, and waits for its first backup. Returns the cluster and its backup directory.
fn found(module: Option<PathBuf>, arguments: &str) -> (Nodes, PathBuf) {
    let mut nodes = Nodes::new(module);
    let directory = nodes.directory(1).join("backups");
    fs::create_dir_all(&directory).unwrap();
    nodes.start(1, arguments);
    nodes.order(1, "RAFT.CLUSTER INIT");
    nodes.until(1, "RAFT.BACKUP NOW", "OK ");
    (nodes, directory)
}

/// The sorted files whose names begin with `start`, in the only folder of `directory`. Skips unfinished `.tmp` files.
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

/// Sets `key` at node 1, and waits until a finished file of entries has that write.
pub fn write_and_wait_saved(nodes: &Nodes, key: &str) {
    nodes.order(1, &format!("SET {key} v"));
    let has_key =
        |file: &PathBuf| fs::read(file).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(key));
    let directory = nodes.directory(1).join("backups");
    wait_for("the write to be saved", PATIENCE, || named(&directory, "log-").iter().any(has_key));
}

/// Records at least three backups, a merged file of entries, and the files that a node leaves when it is shut down and
/// when it is killed.
fn record_whole(module: Option<PathBuf>, to: &Path) {
    let arguments = format!("{ARGUMENTS} share-config=yes");
    let (mut nodes, directory) = found(module, &arguments);
    merge(&mut nodes, &directory);
    for (round, stop) in [Nodes::shut_down, Nodes::kill].into_iter().enumerate() {
        nodes.start(1, &arguments);
        nodes.order(1, "INCR rounds");
        nodes.until(1, "RAFT.BACKUP NOW", "OK ");
        write_and_wait_saved(&nodes, &format!("after-backup:{round}"));
        stop(&mut nodes, 1);
    }
    copy(&directory, to, |_| {});
}

/// Makes the node merge its files of entries, which takes hundreds of files. A stalled dump speeds that up: a node
/// normally writes one file a second, but ten a second while it waits for a dump.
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
    // The node itself would remove the replaced files only after 15 minutes. Removing the other unmerged files is safe,
    // because the restarted node saves again the entries that the merged file lacks.
    logs().iter().filter(|file| !is_merged(file)).for_each(|file| fs::remove_file(file).unwrap());
}

/// Cuts the summary off the newest file of entries, and records the `end-` note in which the node confirms that the
/// file has lost no entry. Returns `false` if the idle cluster has logged the time meanwhile, because that entry starts
/// a newer file, which makes the note unnecessary.
fn record_cut(module: Option<PathBuf>, to: &Path) -> bool {
    let (mut nodes, directory) = found(module, ARGUMENTS);
    write_and_wait_saved(&nodes, "last");
    let newest = || named(&directory, "log-").pop().unwrap();
    let cut = newest();
    let bytes = fs::read(&cut).unwrap();
    let summary = u64::from_le_bytes(*bytes.last_chunk().unwrap());
    fs::write(&cut, &bytes[..summary as usize]).unwrap();
    // Another spelling of the same path makes the node read the folder again.
    nodes.order(1, "CONFIG SET raft.backup-dir ./backups");
    wait_for("the note of the end", PATIENCE, || newest() != cut || !named(&directory, "end-").is_empty());
    nodes.kill(1);
    (newest() == cut).then(|| copy(&directory, to, |_| {})).is_some()
}

fn catalog(directory: &Path) -> Catalog {
    Catalog::read(directory, &Catalog::clusters(directory).unwrap().pop_first().expect("a cluster")).unwrap()
}

/// Reads the only folder in `directory`, from the oldest backup to the last entry. Returns the payloads as text.
fn read_to_end(directory: &Path) -> String {
    let copied = tempfile::tempdir().unwrap();
    copy(directory, copied.path(), |_| {});
    named(copied.path(), "backup-")[1..].iter().for_each(|later| fs::remove_file(later).unwrap());
    let catalog = catalog(copied.path());
    let last = catalog.folders[0].last_entry().unwrap_or_else(|gap| panic!("{gap}"));
    let entries = catalog.at(Moment::Entry(last)).unwrap().entries;
    entries.map(|entry| String::from_utf8_lossy(&entry.unwrap().payload).into_owned()).collect()
}

/// The file name of the newest retention note, with the digits of its timestamp replaced by zeros.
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

        // The header of the truncated file says that the file was once complete. So only the `end-` note shows that no
        // entry is missing.
        let cut = tempfile::tempdir().unwrap();
        copy(&recording.join("cut-backups"), cut.path(), |_| {});
        assert!(read_to_end(cut.path()).contains("last"));
        fs::remove_file(&named(cut.path(), "end-")[0]).unwrap();
        assert!(catalog(cut.path()).folders[0].last_entry().is_err());

        // A retention note expires after three days, so the effect of the recorded note cannot be tested. Compare its
        // name with the name of a new note instead.
        let (_nodes, own) = found(None, ARGUMENTS);
        wait_for("the note of the retention", PATIENCE, || retention_note(&own).is_some());
        assert_eq!(retention_note(&whole), retention_note(&own));
    }
}
