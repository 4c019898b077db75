//! `backups`, and a backup directory in the place of a log for `export` and `find`.

use std::io::Write;
use std::ops::{ControlFlow, RangeInclusive};
use std::path::Path;

use redisraft_backup::{Backup, BackupError, Catalog, Entries, Folder, Gap, Second, Unread};
use redisraft_model::records::restore_point::{Part, RestorePoint};
use redisraft_restore::new_cluster::directories_with_backups;
use redisraft_storage::log::record::{RecordHeader, RecordType};
use redisraft_storage::log::scan::Record;
use redisraft_storage::log::{Entry, Kind, Log, ReadRecord};
use redisraft_text::size;
use serde::Serialize;

use crate::checker;
use crate::cli::{BackupsArguments, ReportFormat};
use crate::failure::{CLEAN, DAMAGE, Failure};
use crate::object::SCHEMA;
use crate::source::{EntryState, Item};
use crate::text::{self, Output, file_name};
use crate::time::{self, Clock};

/// The catalog of `directory` if that has backups and no log, and the files that it skips, which are also reported. Fails
/// if the backups are of several clusters.
pub fn instead_of_log(directory: &Path) -> Result<Option<(Catalog, Unread)>, Failure> {
    // A directory that cannot be listed is reported by the reader of logs.
    let clusters = Catalog::clusters(directory).ok().filter(|_| !Log::exists(directory)).unwrap_or_default();
    let mut catalogs = catalogs(directory, clusters)?;
    match &catalogs[..] {
        [Catalog { folders, without_backup, .. }] if folders.is_empty() => {
            Err(Failure::Damage(unread(directory, &catalogs).before(damage(&without_backup[0]).join(". "))))
        }
        [] => Ok(None),
        [_] => {
            let unread = unread(directory, &catalogs);
            unread.summary().inspect(|summary| eprintln!("raftlog-tool: skipped: {summary}"));
            Ok(catalogs.pop().map(|catalog| (catalog, unread)))
        }
        _ => Err(name_one(directory, catalogs.iter().flat_map(all_folders))),
    }
}

fn catalogs(
    directory: &Path,
    clusters: impl IntoIterator<Item = String>,
) -> Result<Vec<Catalog>, BackupError> {
    let mut all =
        clusters.into_iter().map(|id| Catalog::read(directory, &id)).collect::<Result<Vec<_>, _>>()?;
    all.retain(|catalog| all_folders(catalog).next().is_some());
    Ok(all)
}

fn all_folders(catalog: &Catalog) -> impl Iterator<Item = &Folder> {
    catalog.folders.iter().chain(&catalog.without_backup)
}

/// The files in `directory` that look like backups, and that none of its `catalogs` reads.
fn unread(directory: &Path, catalogs: &[Catalog]) -> Unread {
    Unread::under(directory, &Vec::from_iter(catalogs.iter().flat_map(all_folders)))
}

/// What is known to be wrong with a folder, without reading all its bytes.
fn damage(folder: &Folder) -> Vec<String> {
    let no_backup = folder.backups.is_empty().then(|| {
        let path = folder.path.display();
        format!(
            "{path} has no usable backup, so nothing of it can be restored; add one of another node or copy"
        )
    });
    let gaps = folder.gaps().into_iter().map(|gap| format!("{gap}, or {}", export_up_to(gap.last_whole())));
    folder.damaged_files().into_iter().chain(no_backup).chain(gaps).collect()
}

/// The way on for who accepts the loss of the entries after `index`.
pub fn export_up_to(index: u64) -> String {
    format!("export up to there with --to {index}")
}

/// Adds to an error the advice to export only the usable entries, if the error tells where those end.
pub fn with_way_on(error: BackupError) -> Failure {
    match error.last_whole() {
        Some(index) => Failure::Damage(format!("{error}, or {}", export_up_to(index))),
        None => error.into(),
    }
}

/// The folder of a catalog that has only one history.
pub fn only_folder<'c>(catalog: &'c Catalog, directory: &Path) -> Result<&'c Folder, Failure> {
    match &catalog.folders[..] {
        [folder] if catalog.without_backup.is_empty() => Ok(folder),
        _ => Err(name_one(directory, all_folders(catalog))),
    }
}

fn name_one<'f>(directory: &Path, folders: impl Iterator<Item = &'f Folder>) -> Failure {
    let paths: Vec<String> = folders.map(|folder| folder.path.display().to_string()).collect();
    Failure::Usage(format!(
        "{} has backups of several clusters: name {}",
        directory.display(),
        paths.join(" or ")
    ))
}

/// Visits the saved entries within `indexes` as if they were read from a log. Their times need the entries before them.
/// A gap among them is the error, after all the rest was visited. So are files of two histories.
pub fn read(
    folder: &Folder,
    indexes: &RangeInclusive<u64>,
    visit: &mut dyn FnMut(Item<'_>) -> Result<ControlFlow<()>, Failure>,
) -> Result<(), Failure> {
    for (backup, end) in folder.chains().into_iter().filter(|(_, end)| end.index >= *indexes.start()) {
        let mut clock = Clock::after(backup.term, backup.written);
        for entry in Entries::new(folder, backup.index + 1..=end.index.min(*indexes.end())) {
            let entry = entry?;
            let read = as_record(&folder.path, &entry);
            if visit(Item { time: clock.time_of(&read), read, state: Some(EntryState::Live) })?.is_break() {
                return Ok(());
            }
        }
    }
    folder.check_one_history(indexes.clone())?;
    let hides_some = |gap: &Gap| {
        gap.missing.start() <= indexes.end() && gap.next_backup.is_none_or(|index| index >= *indexes.start())
    };
    folder.gaps().into_iter().find(hides_some).map_or(Ok(()), |gap| Err(BackupError::Gap(gap).into()))
}

fn as_record<'e>(file: &'e Path, entry: &'e Entry) -> ReadRecord<'e> {
    let record_type = match entry.kind {
        Kind::Normal => RecordType::Normal,
        Kind::NoOp => RecordType::NoOp,
        Kind::Membership => RecordType::Membership,
    };
    let Entry { index, term, ref payload, payload_crc, .. } = *entry;
    let header = RecordHeader {
        crc: 0,
        length: payload.len() as u32,
        index,
        term,
        record_type: record_type as u8,
        flags: 0,
        zero: 0,
        prev_crc: 0,
    };
    let record = Record { record_type, offset: 0, header, payload, payload_crc };
    ReadRecord { file, segment_sequence: 0, record, hole: None }
}

#[derive(Serialize)]
struct Report {
    schema: u64,
    folders: Vec<FolderReport>,
    /// The files that look like backups, and that no restore reads.
    skipped: Vec<String>,
}

#[derive(Serialize)]
struct FolderReport {
    path: String,
    cluster_id: String,
    backups: Vec<BackupReport>,
    /// The restore points to which the folder can restore its group, oldest first.
    points: Vec<PointReport>,
    /// The first and the last of each run.
    times: Vec<[String; 2]>,
    entries: Vec<[u64; 2]>,
    /// The last entry that any file shows. It is beyond `entries` if they end in a gap.
    last_known: u64,
    /// Entries that no backup precedes. They are no damage, as the retention removes a backup before its entries.
    entries_without_backup: Option<[u64; 2]>,
    damage: Vec<String>,
    /// The dumps about which the server's loader could say nothing.
    unverified: Vec<String>,
}

#[derive(Serialize)]
struct BackupReport {
    file: String,
    time: String,
    index: u64,
    term: u64,
    bytes: u64,
}

#[derive(Serialize)]
struct PointReport {
    name: String,
    time: String,
    /// The group that this folder belongs to.
    group: String,
    groups: Vec<PartReport>,
}

#[derive(Serialize)]
struct PartReport {
    name: String,
    cluster_id: String,
    index: u64,
}

pub fn run(arguments: &BackupsArguments, output: &mut Output) -> Result<u8, Failure> {
    let catalogs = catalogs(&arguments.directory, Catalog::clusters(&arguments.directory)?)?;
    let folders = catalogs.iter().flat_map(all_folders);
    let folders = folders.map(|folder| report(folder, arguments)).collect::<Result<Vec<_>, _>>()?;
    let (unread, directory) = (unread(&arguments.directory, &catalogs), arguments.directory.display());
    if folders.is_empty() {
        return Err(Failure::Usage(match directories_with_backups(&arguments.directory) {
            Some(choices) => format!("{directory} has no backups: name {choices}"),
            None => unread.before(format!("{directory} has no backups")),
        }));
    }
    let skipped = unread.lines();
    let is_damaged = !skipped.is_empty() || folders.iter().any(|folder| !folder.damage.is_empty());
    let is_unverified = folders.iter().any(|folder| !folder.unverified.is_empty());
    if arguments.format == ReportFormat::Json {
        serde_json::to_writer(&mut *output.writer, &Report { schema: SCHEMA, folders, skipped })?;
        writeln!(output)?;
    } else {
        folders
            .iter()
            .try_for_each(|folder| print(folder, arguments.verify && skipped.is_empty(), output))?;
        skipped.iter().try_for_each(|line| output.styled(text::BAD, &format!("skipped  {line}\n")))?;
    }
    match (is_damaged, is_unverified) {
        (true, _) => Ok(DAMAGE),
        (false, true) => Err(Failure::Usage(format!("not all dumps are verified: {}", checker::ADVICE))),
        (false, false) => Ok(CLEAN),
    }
}

fn report(folder: &Folder, arguments: &BackupsArguments) -> Result<FolderReport, BackupError> {
    let shown = |second: Second| {
        let time = jiff::Timestamp::from_second(second).unwrap_or(jiff::Timestamp::MAX);
        if arguments.format == ReportFormat::Json { time.to_string() } else { time::local(time) }
    };
    let backup = |Backup { path, index, term, time, bytes, .. }: &Backup| BackupReport {
        file: file_name(path),
        time: shown(*time),
        index: *index,
        term: *term,
        bytes: *bytes,
    };
    let part =
        |it: &Part| PartReport { name: it.group.clone(), cluster_id: it.cluster_id.clone(), index: it.index };
    let point = |point: &RestorePoint| PointReport {
        name: point.name.to_string(),
        time: shown(point.name.time),
        group: point.part_of(&folder.cluster_id).map(|own| own.group.clone()).unwrap_or_default(),
        groups: point.parts.iter().map(part).collect(),
    };
    let (mut damage, mut unverified) = (damage(folder), Vec::new());
    if arguments.verify {
        for error in folder.load_all(&checker::find(arguments.checker.as_deref())) {
            match error {
                BackupError::Unverified { .. } => unverified.push(error.to_string()),
                BackupError::Damaged { .. } | BackupError::Diverged { .. } => damage.push(error.to_string()),
                _ => return Err(error),
            }
        }
    }
    Ok(FolderReport {
        path: folder.path.display().to_string(),
        cluster_id: folder.cluster_id.clone(),
        backups: folder.backups.iter().map(backup).collect(),
        points: folder.points().into_iter().map(point).collect(),
        times: folder.spans().iter().map(|span| [span.from, span.to].map(shown)).collect(),
        entries: folder.entries().iter().map(|chain| [*chain.start(), *chain.end()]).collect(),
        last_known: folder.last_known(),
        entries_without_backup: folder.entries_without_backup().map(|run| [*run.start(), *run.end()]),
        damage,
        unverified,
    })
}

fn print(folder: &FolderReport, is_verified: bool, output: &mut Output) -> std::io::Result<()> {
    writeln!(output, "folder   {}", folder.path)?;
    for BackupReport { file, time, index, bytes, .. } in &folder.backups {
        writeln!(output, "backup   {time}  entry {index}  {}  {file}", size(*bytes))?;
    }
    for PointReport { name, group, groups, .. } in &folder.points {
        let indexes: Vec<String> =
            groups.iter().map(|part| format!("{}={}", part.name, part.index)).collect();
        writeln!(output, "point    {name}  group {group}  entries {}", indexes.join(" "))?;
    }
    folder.times.iter().try_for_each(|[from, to]| writeln!(output, "times    {from} to {to}"))?;
    folder.entries.iter().try_for_each(|[from, to]| writeln!(output, "entries  {from} to {to}"))?;
    if let Some([from, to]) = folder.entries_without_backup {
        writeln!(
            output,
            "unused   the entries {from} to {to}: the backup before them has expired, or is lost"
        )?;
    }
    folder.damage.iter().try_for_each(|line| output.styled(text::BAD, &format!("damage   {line}\n")))?;
    folder
        .unverified
        .iter()
        .try_for_each(|line| output.styled(text::WARNING, &format!("unread   {line}\n")))?;
    match is_verified && folder.damage.is_empty() && folder.unverified.is_empty() {
        true => output.styled(text::GOOD, "verified\n"),
        false => Ok(()),
    }
}
