//! Writes the past as an append-only file: a dump, and the commands after it.
//!
//! A server that loads such a file lets no key expire before its end. From a plain dump it would drop a key whose time
//! to live a later command has removed. `frontend/replay/append_only.rs` does the same for the fields of hashes.

use crate::auth::reach;
use crate::command::{Target, Wish};
use crate::files::{SpoolFile, failed};
use crate::gaps::{Gap, gaps};
use crate::job::Restorer;
use crate::leader::Leader;
use crate::moment::{Cut, Found, Moment, Search, local};
use crate::records::shown;
use crate::too_old::TooOld;
use crate::{given_dump, undo};
use bytes::Bytes;
use redisraft_backup::{BackupError, Catalog, Entries, Folder};
use redisraft_frontend::slots::Slots;
use redisraft_model::bridge::ToRuntime;
use redisraft_model::bridge::replicas::{Chunk, ReplicaRequest, Reply};
use redisraft_model::records::origin;
use redisraft_model::status::backups::none_here;
use redisraft_storage::log::Kind;
use redisraft_storage::log::disk::{Disk, FileHandle, Mode, SystemDisk};
use redisraft_storage::snapshot::{Depth, DumpHead, GivenDump, Label, survey};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

/// How often a thread that waits asks whether it is still wanted.
pub const PERIOD: Duration = Duration::from_millis(50);
/// How long a committed entry may stay unreadable. The node fetches a damaged one meanwhile.
const TIMEOUT: Duration = Duration::from_secs(30);
const HEAD_BYTES: u64 = 4096;
/// Used in place of the payload of a membership entry.
const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// Fails when the work is no longer wanted.
pub type CancelCheck<'a> = &'a dyn Fn() -> Result<(), String>;

/// Reads this node's committed entries as an external replica does. The log is kept from the next entry on.
pub struct OwnLog {
    node: Arc<Restorer>,
    reader: u64,
    pub first: u64,
    /// All writes that were answered before the log was opened are among the entries up to this one.
    pub last: u64,
}

impl OwnLog {
    pub fn open(node: &Arc<Restorer>) -> Result<OwnLog, String> {
        /// External replicas count from 0.
        static READERS: AtomicU64 = AtomicU64::new(u64::MAX);
        let mut log =
            OwnLog { node: node.clone(), reader: READERS.fetch_sub(1, Ordering::Relaxed), first: 0, last: 0 };
        let Reply::Held { first, last } =
            log.ask(ReplicaRequest::Hold, &deadline(node, "the leader's entries"))?
        else {
            unreachable!("the reply to Hold")
        };
        (log.first, log.last) = (first, last);
        Ok(log)
    }

    fn ask(&self, request: ReplicaRequest, check: CancelCheck) -> Result<Reply, String> {
        let (reply, receiver) = channel();
        self.node.bridge.tell_raft(ToRuntime::Replica { replica: self.reader, request, reply });
        loop {
            check()?;
            match self.node.receive(&receiver, PERIOD) {
                Ok(Reply::Refused(reason)) => return Err(reason.into()),
                Ok(reply) => return Ok(reply),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    return Err("this node is not a member of a cluster".into());
                }
            }
        }
    }

    /// Waits for one or more entries from `index` on.
    pub fn entries(&self, index: u64, check: CancelCheck) -> Result<Vec<Bytes>, String> {
        match self.ask(ReplicaRequest::Chunk(index), check)? {
            Reply::Chunk(Chunk::Entries(payloads)) => Ok(payloads),
            _ => Err(format!("entry {index} was purged while it was needed; raft.log-keep-size keeps more")),
        }
    }

    /// Visits the committed entries from `from` on and before `end`.
    pub fn read(
        &self,
        (mut from, end): (u64, u64),
        check: CancelCheck,
        mut visit: impl FnMut(u64, &[u8]) -> Result<(), String>,
    ) -> Result<(), String> {
        while from < end {
            let in_time = deadline(&self.node, &format!("entry {from}"));
            for payload in
                self.entries(from, &|| check().and_then(|()| in_time()))?.iter().take((end - from) as usize)
            {
                visit(from, payload)?;
                from += 1;
            }
        }
        Ok(())
    }

    /// The dumps that this log continues, newest first.
    pub fn bases(&self) -> Result<Vec<Base>, String> {
        let Restorer { disk, log_directory, bridge, .. } = &*self.node;
        let found = survey(&**disk, log_directory, &bridge.status().cluster_id, Depth::Length);
        // A snapshot may be replaced at any time, but stays readable once it is open.
        let open = |about: redisraft_storage::snapshot::About| {
            let dump = Dump::open(&**disk, log_directory.join(about.file_name())).ok()?;
            Some(Base { index: about.id.index, dump: Some(dump) })
        };
        let snapshots = found.map_err(|error| error.to_string())?.into_iter().flatten().filter_map(open);
        let all = snapshots.chain([Base { index: 0, dump: None }]);
        Ok(all.filter(|base| base.index + 1 >= self.first).collect())
    }
}

impl Drop for OwnLog {
    fn drop(&mut self) {
        self.node.bridge.tell_raft(ToRuntime::ReplicaGone { replica: self.reader });
    }
}

fn deadline<'n>(node: &'n Restorer, awaited: &str) -> impl Fn() -> Result<(), String> + 'n {
    let (since, reason) = (node.platform.now(), format!("this node cannot read {awaited}: ask another one"));
    move || if node.platform.now() - since < TIMEOUT { Ok(()) } else { Err(reason.clone()) }
}

pub struct Dump {
    file: FileHandle,
    path: PathBuf,
    /// The second in which the server began to write it.
    begun: Option<i64>,
}

impl Dump {
    fn open(disk: &dyn Disk, path: PathBuf) -> Result<Dump, String> {
        let file = disk.open(&path, Mode::Read).map_err(failed("open", &path))?;
        let mut head = vec![0; file.length().map_err(failed("read", &path))?.min(HEAD_BYTES) as usize];
        file.read_at(&mut head, 0).map_err(failed("read", &path))?;
        let begun = DumpHead::parse(&head).and_then(|head| head.begun_s).map(|second| second as i64);
        Ok(Dump { file, path, begun })
    }

    /// Copies the dump if its checksum is right.
    fn write(&self, spool: &mut SpoolFile) -> Result<(), String> {
        Label::read(&self.file, &self.path)
            .map_err(|error| BackupError::of_dump(&self.path, error).to_string())?;
        spool.copy(&self.file, &self.path)
    }
}

/// The dataset after one entry. That before the first entry has no dump.
pub struct Base {
    pub index: u64,
    dump: Option<Dump>,
}

impl Base {
    pub fn write(&self, spool: &mut SpoolFile) -> Result<(), String> {
        self.dump.as_ref().map_or(Ok(()), |dump| dump.write(spool))
    }

    fn begun(&self) -> Option<i64> {
        self.dump.as_ref()?.begun
    }
}

/// What was written to the spool file.
#[derive(Default)]
pub struct Past {
    /// The first lines of the plan.
    pub lines: Vec<String>,
    /// The pattern of the restore that is undone.
    pub pattern: Option<Vec<u8>>,
    /// For an undo: the slots that the original restore left out.
    pub spared: Slots,
    /// The position in the log at which the restored past ends, if the past was read from this cluster's entries.
    pub cut: Option<Cut>,
    /// The client that sent the flush.
    pub author: Option<String>,
    /// As [`Found::expired`].
    pub expired: Vec<Option<Vec<u8>>>,
}

fn read_catalog(node: &Restorer, backups: &str) -> Result<Catalog, String> {
    match (backups, node.bridge.status()) {
        ("", status) => Err(none_here(&status)),
        (_, status) => {
            Catalog::read_from(node.platform.backup_disk(), &node.home.join(backups), &status.cluster_id)
                .map_err(|error| error.to_string())
        }
    }
}

/// Visits the entries from `from` to the last one of `log`. Those that are purged come from the `backups`.
pub fn read_since(
    node: &Restorer,
    log: &OwnLog,
    backups: &str,
    from: u64,
    check: CancelCheck,
    mut visit: impl FnMut(&[u8]) -> Result<(), String>,
) -> Result<(), String> {
    if from < log.first {
        let (catalog, last) = (read_catalog(node, backups), log.first - 1);
        let own = catalog.iter().flat_map(|catalog| &catalog.folders).rfind(|folder| is_own(node, folder));
        let has_all = |own: &&Folder| own.entries().iter().any(|it| *it.start() < from && last <= *it.end());
        let own = own.filter(has_all).ok_or_else(|| {
            format!(
                "KEEP-LATER needs all writes since the mistake, and this node's log and backups lack some of the \
                 entries {from} to {last}: ask another node"
            )
        })?;
        for entry in Entries::new(own, from..=last) {
            let entry = check().and(entry.map_err(marking_suspect(node)))?;
            visit(if entry.kind == Kind::Membership { PING } else { &entry.payload })?;
        }
    }
    log.read((from.max(log.first), log.last + 1), check, |_, payload| visit(payload))
}

/// Tries this node's undo, its log, and then its `backups`.
pub fn write(
    node: &Arc<Restorer>,
    Wish { target, until, .. }: &Wish,
    backups: &str,
    spool: &mut SpoolFile,
    check: CancelCheck,
) -> Result<Past, String> {
    let catalog = || read_catalog(node, backups);
    let moment = match target {
        Target::Moment(moment) => moment,
        Target::Backup(name) => {
            let path = match node.home.join(name) {
                path if name.is_absolute() || path.exists() => path,
                _ => catalog().and_then(|catalog| named(&catalog, name)).map_err(|reason| {
                    format!("there is no {name:?} in {}, and {reason}", node.home.display())
                })?,
            };
            let past = of_backup(node, &path, spool);
            if past.is_err() && !backups.is_empty() {
                node.bridge.suspect_backups.add(&path);
            }
            return past;
        }
    };
    // The undo data has no position in the log, so it cannot be used with `until`.
    if let (Moment::BeforeRestore(id), None) = (moment, until)
        && let Some(past) = undo::write(node, id, spool)?
    {
        return Ok(past);
    }
    of_log(node, moment, spool, check)?.or_else(|miss| {
        let catalog = catalog();
        let past = catalog.as_ref().map_err(String::clone).and_then(|catalog| {
            let files = || catalog.folders.iter().flat_map(Folder::open_files);
            of_catalog(node, catalog, moment, &miss, spool, check)
                .inspect_err(|_| files().for_each(|file| node.bridge.suspect_backups.add(file)))
        });
        past.map_err(|other| {
            let further = further_back(node, moment, miss.cut);
            // Backups that cannot be read may well have the moment.
            let is_known = catalog.is_ok() || backups.is_empty();
            if let Some(error) = too_old(moment, &miss, catalog.as_ref().ok()).filter(|_| is_known) {
                return error.message(further.as_ref().map(|(_, address)| address.as_str()));
            }
            let advice = further
                .map(|(index, address)| format!(". Ask {address}, which reaches back to entry {index}"));
            format!("{}; {other}{}", miss.reason, advice.unwrap_or_default())
        })
    })
}

/// `Some` if the moment is a time before the log and all backups. Backups with a gap or an unusable file keep their own
/// error, because they may reach further back once they are mended.
fn too_old(moment: &Moment, miss: &Miss, catalog: Option<&Catalog>) -> Option<TooOld> {
    let Moment::Time(wanted) = *moment else { return None };
    let Some(catalog) = catalog else { return TooOld::of(wanted, miss.earliest, None) };
    let is_whole =
        catalog.folders.iter().all(|folder| folder.unusable.is_empty() && folder.gaps().is_empty());
    let is_before_all = catalog.backups().all(|backup| wanted <= backup.time);
    let in_backups = catalog.spans().first().map(|span| span.from);
    TooOld::of(wanted, miss.earliest, in_backups).filter(|_| is_whole && is_before_all)
}

/// The path of the backup with this name, or of the `latest`.
fn named(catalog: &Catalog, name: &Path) -> Result<PathBuf, String> {
    let is_latest = name.as_os_str().eq_ignore_ascii_case("latest");
    let found = catalog.backups().filter(|backup| is_latest || backup.path.ends_with(name));
    let found = found.max_by_key(|backup| backup.time);
    let renamed = catalog.folders.iter().flat_map(Folder::renamed_dumps).max().filter(|_| is_latest);
    if let Some((_, path)) = renamed.filter(|(time, _)| found.is_none_or(|found| found.time <= *time)) {
        return Err(format!(
            "the latest backup is compressed or renamed: unpack {}, or name the backup that you mean",
            path.display()
        ));
    }
    let found = found.map(|backup| &backup.path);
    // The names of dumps begin with their times.
    let is_meant = |path: &Path| match found {
        Some(found) => {
            is_latest && path.extension() == found.extension() && path.file_name() > found.file_name()
        }
        None => path.ends_with(name),
    };
    let mut unusable = catalog.folders.iter().flat_map(|folder| &folder.unusable);
    match (found, unusable.find(|(path, _)| is_meant(path))) {
        (Some(found), None) => Ok(found.clone()),
        (Some(found), Some((_, reason))) => Err(format!(
            "the latest backup is unusable: {reason}. The one before it is restored by RAFT.RESTORE BACKUP {}",
            found.display()
        )),
        (None, Some((_, reason))) => Err(reason.clone()),
        (None, None) => Err("no such backup in raft.backup-dir".into()),
    }
}

/// Words an error of the backups. The backup thread looks at a file that seems damaged, and then lists it as such.
fn marking_suspect(node: &Restorer) -> impl Fn(BackupError) -> String + '_ {
    |error| {
        if let BackupError::Damaged { file, .. } = &error {
            node.bridge.suspect_backups.add(file);
        }
        error.to_string()
    }
}

/// The oldest entry and the address of the member that reaches back furthest, if that is far enough. Where the moment's
/// entry is unknown, the member must reach further than this node.
fn further_back(node: &Restorer, moment: &Moment, cut: Option<Cut>) -> Option<(u64, String)> {
    let status = node.bridge.status();
    let needed = match (moment, cut) {
        (Moment::Entry(index), _) => Some(*index),
        (Moment::Time(_), _) | (_, None) => reach(&status).unwrap_or(u64::MAX).checked_sub(1),
        (_, Some(cut)) => Some(cut.index - 1),
    }?;
    let others = status.members.iter().filter(|member| member.id != status.node_id && !member.failed);
    let found: Vec<_> =
        others.filter_map(|member| Some((Leader::reach_of(node, member)?, member.addr.clone()))).collect();
    found.into_iter().filter(|(index, _)| *index <= needed).min()
}

/// The log does not lead to the moment, though it may have the place.
struct Miss {
    cut: Option<Cut>,
    /// The entries after this one were searched.
    base: u64,
    /// The first second that the log can restore, if that is known.
    earliest: Option<i64>,
    reason: String,
}

/// Whether the entries of this folder are those of this node's log. An earlier cluster may have had the same id.
fn is_own(node: &Restorer, folder: &Folder) -> bool {
    let history = node.bridge.identity().map(|identity| origin::history(&identity.secret));
    let name = folder.path.file_name().unwrap_or_default().to_string_lossy();
    // A folder that was copied under another name does not tell.
    let named =
        name.strip_prefix("raft-").and_then(|rest| u32::from_str_radix(rest.split_once('-')?.1, 16).ok());
    named.is_none() || named == history
}

/// The last place of a moment that is no time and no entry, and the bytes of its entry before it.
fn search_catalog(
    node: &Restorer,
    folder: &Folder,
    moment: &Moment,
    check: CancelCheck,
) -> Result<Option<(Found, Bytes)>, String> {
    for chain in folder.entries().into_iter().rev() {
        let (mut search, mut head) = (Search::new(moment.clone(), chain.start() + 1), Bytes::new());
        for entry in Entries::new(folder, chain.start() + 1..=*chain.end()) {
            let entry = check().and(entry.map_err(marking_suspect(node)))?;
            search.take(if entry.kind == Kind::Membership { PING } else { &entry.payload });
            if let Some(cut) = search.cut().filter(|cut| cut.index == entry.index) {
                head = entry.payload.slice(..cut.bytes);
            }
        }
        if let Some(found) = search.finish(i64::MAX)? {
            return Ok(Some((found, head)));
        }
    }
    Ok(None)
}

/// The last flush or the restore that `moment` names, by the backups of this history.
fn find_in_backups(
    node: &Restorer,
    own: Option<&Folder>,
    moment: &Moment,
    miss: &Miss,
    check: CancelCheck,
) -> Result<(Found, Bytes), String> {
    let own = own.ok_or("there is no backup since this cluster was founded or recovered")?;
    let gap = gaps(&own.entries(), miss.base).pop();
    // The log may have an expiry, and only the backups the earlier write that explains it.
    let has_seen = |cut: Cut| {
        matches!(moment, Moment::BeforeWrite { .. })
            && own.entries().iter().any(|chain| *chain.start() < cut.index && cut.index <= *chain.end())
    };
    // Backups that lag would offer an earlier flush.
    let found = search_catalog(node, own, moment, check)?
        .filter(|(found, _)| miss.cut.is_none_or(|cut| cut == found.cut || has_seen(cut)));
    match (found, gap) {
        // U8
        (Some((Found { cut, second, .. }, _)), Some(gap))
            if *moment == Moment::BeforeFlush && cut.index < gap.first =>
        {
            Err(format!(
                "{gap}, and a flush may be among them. The last one before the gap is in entry {}{}: if you mean that one, \
                 use RAFT.RESTORE ENTRY {}, and otherwise ask another node",
                cut.index,
                second.map_or(String::new(), |second| format!(", of {}", local(second))),
                cut.index - 1
            ))
        }
        (Some((Found { cut, .. }, _)), Some(gap))
            if matches!(moment, Moment::BeforeWrite { .. }) && cut.index < gap.first =>
        {
            Err(format!("{gap}, and a write of that key may be among them: ask another node"))
        }
        (Some(found), _) => Ok(found),
        (None, Some(gap)) => Err(format!("the backups do not have it, and {}", way_around(gap))),
        (None, None) => Err("the backups do not have it".into()),
    }
}

fn way_around(gap: Gap) -> String {
    format!(
        "{gap}. Ask another node, put missing files of the backups back, or return to the last moment before the gap by \
         RAFT.RESTORE ENTRY {}",
        gap.first - 1
    )
}

/// The gap that hides a moment which `own` does not cover, unless that is older than all backups.
fn gap_at(own: &Folder, base: u64, wanted: redisraft_backup::Moment) -> Option<Gap> {
    let index = match wanted {
        redisraft_backup::Moment::Entry(index) => index,
        redisraft_backup::Moment::Time(second) => {
            own.backups.iter().rfind(|backup| backup.time < second)?.index
        }
    };
    let chains = own.entries();
    gaps(&chains, base).into_iter().find(|gap| gap.last > index).filter(|_| *chains[0].start() <= index)
}

/// The backups may be of an earlier cluster with the same id, so nothing of this node's log is mixed with them.
fn of_catalog(
    node: &Restorer,
    catalog: &Catalog,
    moment: &Moment,
    miss: &Miss,
    spool: &mut SpoolFile,
    check: CancelCheck,
) -> Result<Past, String> {
    let own = catalog.folders.iter().rfind(|folder| is_own(node, folder));
    let (wanted, found, head) = match moment {
        Moment::Time(second) => (redisraft_backup::Moment::Time(*second), None, Bytes::new()),
        Moment::Entry(index) => (redisraft_backup::Moment::Entry(*index), None, Bytes::new()),
        _ => {
            let (found, head) = find_in_backups(node, own, moment, miss, check)?;
            (redisraft_backup::Moment::Entry(found.cut.index - 1), Some(found), head)
        }
    };
    let past = catalog.at(wanted).map_err(|error| {
        let is_uncovered = matches!(error, BackupError::NotCovered { .. });
        let gap = own.filter(|_| is_uncovered).and_then(|own| gap_at(own, miss.base, wanted));
        marking_suspect(node)(error) + &gap.map_or(String::new(), |gap| format!("; {}", way_around(gap)))
    })?;
    // A later backup was passed over only if it is damaged.
    let later = catalog.backups().filter(|it| (past.backup.index + 1..=past.index).contains(&it.index));
    later.for_each(|backup| node.bridge.suspect_backups.add(&backup.path));
    spool.copy(&past.dump, &past.backup.path)?;
    for entry in past.entries {
        let entry = check().and(entry.map_err(marking_suspect(node)))?;
        spool.write_commands(if entry.kind == Kind::Normal { &entry.payload } else { &[] })?;
    }
    spool.write_commands(&head)?;
    let (second, pattern, spared, author, expired) =
        found.map(|it| (it.second, it.pattern, it.spared, it.author, it.expired)).unwrap_or_default();
    let is_earlier = own.is_none_or(|own| !past.backup.path.starts_with(&own.path));
    let from = format!(
        "from: {:?} and the entries after it, up to entry {}{}",
        past.backup.path,
        past.index,
        if is_earlier { " of AN EARLIER CLUSTER with this id" } else { "" }
    );
    let cut = (!is_earlier).then_some(Cut { index: past.index + 1, bytes: head.len() });
    Ok(Past { lines: vec![name(moment, second), from], pattern, spared, cut, author, expired })
}

fn of_backup(node: &Restorer, path: &Path, spool: &mut SpoolFile) -> Result<Past, String> {
    // Opening a pipe would never end.
    if !path.metadata().map_err(failed("open", path))?.is_file() {
        return Err(format!("{} is not a file", path.display()));
    }
    let dump = Dump::open(&SystemDisk, path.into())?;
    let GivenDump { label, notes, end } = given_dump::prepare(&dump.file, path, spool)?;
    spool.copy_up_to(&dump.file, path, end)?;
    let (label, written) = label.unzip();
    let origin = match label {
        Some(label) if label.cluster_id == node.bridge.status().cluster_id => {
            format!("entry {} of this cluster", label.index)
        }
        Some(label) => format!("ANOTHER CLUSTER, {}", label.cluster_id.escape_default()),
        None => "a dump that does not name its cluster".into(),
    };
    let time =
        written.flatten().or(dump.begun).map_or(String::new(), |second| format!(", of {}", local(second)));
    Ok(Past {
        lines: vec![format!("to: the backup {path:?}{time}"), format!("from: {origin}{notes}")],
        ..Past::default()
    })
}

fn of_log(
    node: &Arc<Restorer>,
    moment: &Moment,
    spool: &mut SpoolFile,
    check: CancelCheck,
) -> Result<Result<Past, Miss>, String> {
    // This one keeps the log while the other one searches it.
    let log = OwnLog::open(node)?;
    let (bases, searched) = (log.bases()?, OwnLog::open(node)?);
    let mut search = Search::new(moment.clone(), searched.first);
    searched.read((searched.first, searched.last + 1), check, |_, payload| {
        search.take(payload);
        Ok(())
    })?;
    let found = search.finish(node.platform.wall_clock())?;
    let begins = |found: &Found| bases.iter().find(|base| found.can_begin_with(base.index, base.begun()));
    let Some((found, base)) = found.as_ref().and_then(|found| Some((found, begins(found)?))) else {
        let since = bases.last().and_then(Base::begun).or(search.earliest());
        let reason = not_covered(moment, &search, bases.last().map(|base| base.index), since);
        let earliest = since.filter(|_| !bases.is_empty()).map(|second| second + 1);
        return Ok(Err(Miss {
            cut: found.map(|found| found.cut),
            base: searched.first - 1,
            earliest,
            reason,
        }));
    };
    base.write(spool)?;
    let Cut { index: cut, bytes } = found.cut;
    log.read((base.index + 1, cut + u64::from(bytes > 0)), check, |index, payload| {
        spool.write_commands(if index == cut { &payload[..bytes] } else { payload })
    })?;
    let from = format!("from: this node's log, up to entry {} of {}", cut - 1, searched.last);
    Ok(Ok(Past {
        lines: vec![name(moment, found.second), from],
        pattern: found.pattern.clone(),
        spared: found.spared.clone(),
        cut: Some(found.cut),
        author: found.author.clone(),
        expired: found.expired.clone(),
    }))
}

fn name(moment: &Moment, second: Option<i64>) -> String {
    let time = |words: &str| second.map_or(String::new(), |second| format!("{words} {}", local(second)));
    match moment {
        Moment::Time(second) => format!("to: {}{}", local(*second), time(", with the writes up to")),
        Moment::Entry(index) => format!("to: entry {index}{}", time(", of")),
        Moment::BeforeFlush => format!("to: just before the last FLUSHALL or FLUSHDB{}", time(", of")),
        Moment::BeforeWrite { key, .. } => {
            format!("to: just before the last write of {}{}", shown(key), time(", of"))
        }
        Moment::BeforeRestore(id) => format!("to: just before restore {id}{}", time(", of")),
    }
}

fn not_covered(moment: &Moment, search: &Search, index: Option<u64>, since: Option<i64>) -> String {
    let is_found = search.cut().is_some();
    let what = match moment {
        Moment::Time(second) => format!("{} is not covered", local(*second)),
        Moment::Entry(index) => format!("entry {index} is not covered"),
        Moment::BeforeFlush if !is_found => "no FLUSHALL or FLUSHDB was found".into(),
        Moment::BeforeWrite { database, key, .. } if !is_found => {
            format!("no write of {} in database {database} was found", shown(key))
        }
        Moment::BeforeRestore(id) if !is_found && search.is_abandoned() => {
            format!(
                "restore {id} was abandoned, and has changed nothing unless that was before this log begins"
            )
        }
        Moment::BeforeRestore(id) if !is_found => format!("restore {id} was not found"),
        _ => "that moment is not covered".into(),
    };
    let time = since.map_or(String::new(), |second| format!(" and to the times after {}", local(second)));
    let reach = index.map_or("has no snapshot that it continues".into(), |index| {
        format!("reaches back to entry {index}{time}")
    });
    format!("{what}: this node's log {reach}")
}
