//! The work of the backup thread. Each round reads the directory, saves new entries, removes what has expired or lacks
//! room, and takes a backup if one is due.
//!
//! Every decision follows from what the directory holds, so it does not matter who has written that, or whether a
//! process died in the middle. A node saves entries if the last ones are its own, or if nobody else has saved them in
//! time. Nodes that share a directory thus keep one copy. On a file system that shows the files of other hosts late, they
//! write some things twice.
//!
//! * K6 Nothing is added to or removed from a folder that has other entries than this node's log.

use crate::clock::{Second, utc};
use crate::directory::{Directory, Mount};
use crate::entries::HEADER_BYTES;
use crate::error::{BackupError, Gap};
use crate::folder::{Folder, Reach};
use crate::merge::Merger;
use crate::retention::{Retention, remove_leftovers};
use crate::room::{Need, Room, Space};
use crate::schedule::{self, Schedule, Turn, timeout_for_entries};
use crate::scrub::Scrub;
use crate::writer::{Dump, Writer};
use redisraft_model::bridge::backups::{Place, Report, View};
use redisraft_model::status::backups::{Listed, Listing};
use redisraft_model::time::stopwatch::Stopwatch;
use redisraft_storage::log::Entry;
use redisraft_storage::snapshot::Loader;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The time between two rounds, and so the age of the newest entries that the directory lacks.
const PERIOD: Duration = Duration::from_secs(1);
/// The same while a snapshot is awaited.
const SHORT_PERIOD: Duration = Duration::from_millis(100);
/// Backups count as failing once something has prevented them for this long. An election takes less.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a folder that is ahead of the cluster, and for entries that the node does not give.
const TIMEOUT: Duration = Duration::from_secs(60);
/// At most this much of the time between two reads of the folder counts as time in which the folder was ahead. In a
/// longer gap the whole process may have stood still, so that the node could not learn of newer entries.
const LONGEST_GAP_US: u64 = 10_000_000;

/// The node and the clocks. `model/bridge/backups.rs` describes the requests.
pub trait Source {
    /// Returns `None` if there is nothing to back up.
    fn look(&self, report: Option<Report>) -> Option<View>;
    fn entries(&self, wanted: RangeInclusive<u64>) -> Vec<Entry>;
    fn dump(&self, wanted: u64) -> Result<Option<Dump>, BackupError>;
    /// `mount` is that of the directory which `path` has named before, and becomes that of this one.
    fn open(&self, path: &Path, mount: &mut Option<Mount>) -> Result<Rc<dyn Directory>, BackupError>;
    /// The files that restores have reported as suspect since the last call.
    fn take_suspect_files(&self) -> Vec<PathBuf>;
    fn loader(&self) -> Arc<dyn Loader>;
    /// Monotonic.
    fn now(&self) -> Duration;
    fn wall_clock(&self) -> Second;
}

pub struct BackupWorker<S> {
    source: S,
    /// The server's `dir`.
    home: PathBuf,
    writer: Option<Writer>,
    /// That of the last directory that was opened at this place.
    mount: Option<Mount>,
    state: State,
}

/// A backup whose snapshot is awaited.
#[derive(Clone, Copy)]
struct Attempt {
    wanted: u64,
    time: Second,
    request_id: Option<u64>,
}

/// What is known about one place.
#[derive(Default)]
struct State {
    view: View,
    report: Report,
    directory: Option<Rc<dyn Directory>>,
    /// When entries were last saved, and why that failed.
    saved_at: Duration,
    entries_failure: Option<String>,
    /// The ends of the folder's chains that the log has confirmed.
    confirmed: Vec<Reach>,
    /// For how long the folder has had entries that the cluster lacks. Only the time counts in which the node
    /// would have heard of those entries from its leader.
    ahead: Option<Stopwatch<LONGEST_GAP_US, LONGEST_GAP_US>>,
    /// The last entry that this node has saved.
    own_end: Option<u64>,
    /// An entry that was committed at that time, and is not saved yet.
    awaited: Option<(u64, Duration)>,
    /// The dump that is being copied. The entries after it are saved meanwhile.
    copying: Option<Reach>,

    turn: Option<Turn>,
    attempt: Option<Attempt>,
    blocked_since: Option<Duration>,
    /// Why the last attempt failed, and the entry and time of the folder's newest backup then. Any later backup ends the failure.
    dump_failure: Option<(String, Option<(u64, Second)>)>,
    /// The attempts that have failed or were caused by a gap, since the schedule last had its way.
    extra_attempts: u32,
    rests_until: Duration,

    retention: Retention,
    retention_failure: Option<String>,
    scrub: Scrub,
    merger: Merger,

    room: Room,
    /// The chains that end before this entry are not continued, because the disk cannot hold their next entries.
    resumes_at: u64,
    /// The last entries could not be saved for lack of room.
    lacks_room: bool,
    /// The log lacks disk space, and removing backups cannot free enough. The log then keeps no entries for the
    /// backups.
    is_log_short: bool,
}

impl<S: Source> BackupWorker<S> {
    pub fn new(source: S, home: PathBuf) -> BackupWorker<S> {
        BackupWorker { source, home, writer: None, mount: None, state: State::default() }
    }

    /// Opens the folder unless it is open, in the directory that the path names now.
    fn open(&mut self) -> Result<(), BackupError> {
        if let Some(Err(displaced)) = self.state.directory.as_ref().map(|it| it.check()) {
            log::warn!("raft.backup-dir {displaced}. The backups that were taken so far are not moved");
            (self.writer, self.state) = (None, State { view: self.state.view.clone(), ..State::default() });
        }
        if self.writer.is_none() {
            let Place { directory, cluster_id, history, node } = &self.state.view.place;
            let path = self.home.join(directory);
            self.state.directory = None;
            let directory = self.source.open(&path, &mut self.mount)?;
            let writer = Writer::open(directory.disk(), &path, cluster_id, *history, *node)?;
            self.writer.insert(writer).loader = Some(self.source.loader());
            self.state.directory = Some(directory);
        }
        Ok(())
    }

    /// Returns the pause before the next round, or `None` if there is no work until the node says so.
    pub fn round(&mut self) -> Option<Duration> {
        let view = self.source.look(None);
        if view.as_ref().is_none_or(|view| view.place != self.state.view.place) {
            (self.writer, self.mount, self.state) = (None, None, State::default());
        }
        self.state.view = view?;
        let opened = self.open().map_err(|error| error.to_string());
        let (source, state) = (&self.source, &mut self.state);
        let result = opened.and_then(|()| {
            let writer = self.writer.as_mut().expect("it was just opened");
            writer.sync_names();
            let is_level = state.read(source, writer)?;
            state.remove_leftovers(source, writer);
            state.save_entries(source, writer, is_level);
            state.look_for_damage(source, writer);
            if is_level {
                state.remove_expired(source, writer);
                state.merge(source, writer);
            }
            state.back_up(source, writer, is_level);
            match is_level {
                true => writer.folder.note_own_gap().map_err(|error| error.to_string()),
                false => Ok(()),
            }
        });
        if let Err(failure) = result {
            state.report.outcome = state.view.asked.map(|request_id| (request_id, Err(failure.clone())));
            (state.entries_failure, state.attempt) = (Some(failure), None);
            // The folder is made again if its directory is there.
            self.writer.take_if(|writer| !writer.folder.disk.exists(&writer.folder.path));
        }
        state.tell(source, self.writer.as_ref().map(|writer| &writer.folder));
        Some(if state.attempt.is_some() { SHORT_PERIOD } else { PERIOD })
    }
}

impl State {
    fn schedule(&self) -> Schedule {
        Schedule {
            interval: self.view.interval_secs as Second,
            retention: self.view.retention_secs as Second,
        }
    }

    /// Reports to the node, and looks at it again.
    fn tell(&mut self, source: &impl Source, folder: Option<&Folder>) {
        let gap = folder.and_then(|folder| self.gap(folder));
        let end = folder.and_then(|folder| self.end(folder));
        let dump_failure = self.dump_failure.as_ref().map(|(failure, _)| failure);
        let failures = [self.entries_failure.as_ref(), dump_failure, self.retention_failure.as_ref()];
        let last_time = folder.and_then(|folder| schedule::newest(&folder.times(), source.wall_clock()));
        let listing = folder.map(|folder| Arc::new(listing(folder)));
        let is_new = |gap: &&String| self.report.listing.as_ref().is_none_or(|it| !it.gaps.contains(gap));
        listing.iter().flat_map(|it| &it.gaps).filter(is_new).for_each(|gap| log::warn!("{gap}"));
        self.report = Report {
            place: self.view.place.clone(),
            listing,
            last_time: last_time.unwrap_or(0) as u64,
            failure: failures.into_iter().flatten().next().cloned().or(gap).unwrap_or_default(),
            is_busy: self.attempt.is_some(),
            copy: self
                .directory
                .as_ref()
                .map(|it| it.copy_job_status(source.wall_clock()))
                .unwrap_or_default(),
            saved: match folder {
                _ if self.is_log_short => Some(self.view.commit),
                Some(Folder { needs_sync: true, .. }) => self.report.saved,
                _ => end.map(|end| end.index),
            },
            outcome: self.report.outcome.take(),
        };
        self.look(source);
    }

    /// Repeats the last report, as a sign of life.
    fn look(&mut self, source: &impl Source) {
        let view = source.look(Some(self.report.clone()));
        self.report.outcome = None;
        match view.filter(|view| view.place == self.view.place) {
            Some(view) => self.view = view,
            // The entries of another node, in another cluster perhaps, must not get into this folder.
            None => self.view.commit = 0,
        }
    }

    /// The first end of a chain that the log continues.
    fn end(&self, folder: &Folder) -> Option<Reach> {
        let ends = folder.chains().into_iter().map(|(_, end)| end);
        let first = self.view.base.max(self.resumes_at);
        ends.chain(self.copying.map(|dump| folder.follow(dump))).find(|end| end.index >= first)
    }

    fn gap(&self, folder: &Folder) -> Option<String> {
        let (_, end) = folder.chains().pop().filter(|_| self.end(folder).is_none())?;
        Some(format!(
            "the log no longer has the entries after {}: no time is covered until the next backup",
            end.index
        ))
    }

    /// Reads the folder, and compares its ends with the log (K6). Returns `false` while it has entries that the node
    /// lacks, which another node may have saved.
    fn read(&mut self, source: &impl Source, writer: &mut Writer) -> Result<bool, String> {
        writer.folder.refresh().map_err(|error| error.to_string())?;
        self.look(source);
        let foreign = |index: u64| {
            format!(
                "{} has an entry {index} that this cluster does not have: were old log directories put back, or does a \
                 copy of the cluster use it? Move that folder away",
                writer.folder.path.display()
            )
        };
        let ends: Vec<Reach> = writer.folder.chains().into_iter().map(|(_, end)| end).collect();
        if ends.last().is_none_or(|end| end.index < self.resumes_at) {
            // The backup after the skipped entries is lost, so the log may continue an earlier one again.
            self.resumes_at = 0;
        }
        self.confirmed.retain(|end| ends.contains(end));
        for end in &ends {
            let is_new = end.index <= self.view.commit && !self.confirmed.contains(end);
            if let Some(entry) = is_new.then(|| source.entries(end.index..=end.index).pop()).flatten() {
                if entry.term != end.term || end.crc.is_some_and(|crc| crc != entry.payload_crc) {
                    return Err(foreign(end.index));
                }
                self.confirmed.push(*end);
            }
        }
        let last = ends.last().map_or(0, |end| end.index);
        let is_ahead = self.view.current.is_some_and(|current| current < last);
        let now_us = source.now().as_micros() as u64;
        self.ahead = is_ahead.then(|| self.ahead.unwrap_or(Stopwatch::started(now_us)));
        match self.ahead.as_mut().map(|ahead| ahead.read(now_us, self.view.is_leader_exempt)) {
            Some(lasted_us) if Duration::from_micros(lasted_us) >= TIMEOUT => Err(foreign(last)),
            _ => Ok(last <= self.view.commit),
        }
    }

    /// The log gets its room also while the node lags, which a full disk may be the cause of.
    fn save_entries(&mut self, source: &impl Source, writer: &mut Writer, is_level: bool) {
        self.awaited.take_if(|_| !is_level);
        let spared = self.make_room(source, writer, Need::Log, 0);
        self.is_log_short = spared.is_err();
        let result = spared.and_then(|()| if is_level { self.append(source, writer) } else { Ok(()) });
        self.room.note(Need::Entries, &result, source.now());
        self.lacks_room =
            result.as_ref().is_err_and(|it| it.is_full() || matches!(it, BackupError::NoRoom { .. }));
        self.entries_failure = result.err().map(|error| error.to_string());
        self.saved_at = source.now();
        if let Some((index, _)) = self.awaited.filter(|(_, since)| self.saved_at - *since >= TIMEOUT) {
            self.entries_failure
                .get_or_insert(format!("entry {index} has waited for more than a minute to be saved"));
        }
    }

    /// Saves the committed entries in a file of their own, if it is this node's turn.
    fn append(&mut self, source: &impl Source, writer: &mut Writer) -> Result<(), BackupError> {
        let (now, commit) = (source.now(), self.view.commit);
        let Some(end) = self.end(&writer.folder) else {
            self.awaited = None;
            return Ok(());
        };
        self.awaited.take_if(|(index, _)| *index <= end.index);
        if commit <= end.index {
            // A node that lags, or hears no leader, does not know the last entry.
            let is_last = self.view.current == Some(end.index) && commit == end.index;
            return if is_last { writer.folder.note_end(commit) } else { Ok(()) };
        }
        let (_, since) = *self.awaited.get_or_insert((commit, now));
        let is_own = self.own_end == Some(end.index);
        if !is_own && self.entries_failure.is_none() && now - since < timeout_for_entries(self.view.rank) {
            return Ok(());
        }
        // What was written before the room ran out is saved all the same.
        let written = self.write_entries(source, writer, end, commit);
        let end = match writer.complete().and(writer.folder.refresh()).and(written) {
            Err(BackupError::NoRoom { .. }) if self.room.needs_new_dump && self.skip(&writer.folder) => {
                return self.append(source, writer);
            }
            result => result?,
        };
        self.own_end = Some(end.index);
        self.confirmed.push(end);
        self.awaited.take_if(|(index, _)| *index <= end.index);
        Ok(())
    }

    /// Gives up the entries up to the next backup, for which no removal can make room. Entries are saved in order, so
    /// they would keep all later ones from being saved. Returns `false` if there is no such backup yet.
    fn skip(&mut self, folder: &Folder) -> bool {
        let Some(end) = self.end(folder) else { return false };
        let Some((backup, next)) = folder.chains().into_iter().find(|(it, _)| it.index > end.index) else {
            return false;
        };
        log::warn!(
            "the disk of the backups has no room for the entries after {}, so saving goes on after {}",
            end.index,
            backup.path.display()
        );
        (self.resumes_at, self.own_end) = (backup.index, Some(next.index));
        true
    }

    /// Writes the entries after `end`, up to `last` at most. Returns the new end.
    fn write_entries(
        &mut self,
        source: &impl Source,
        writer: &mut Writer,
        mut end: Reach,
        last: u64,
    ) -> Result<Reach, BackupError> {
        while end.index < last {
            let entries = source.entries(end.index + 1..=last);
            self.look(source);
            if entries.is_empty() || self.view.commit == 0 {
                break;
            }
            let bytes = entries.iter().map(|entry| (entry.payload.len() + HEADER_BYTES) as u64).sum::<u64>();
            self.make_room(source, writer, Need::Entries, bytes + writer.unsynced())?;
            end = writer.append(&end, &entries)?;
        }
        Ok(end)
    }

    fn make_room(
        &mut self,
        source: &impl Source,
        writer: &mut Writer,
        need: Need,
        bytes: u64,
    ) -> Result<(), BackupError> {
        let (mut room, space, mut looked_at) = (std::mem::take(&mut self.room), self.space(), source.now());
        let result = room.make(writer, (need, bytes), (&space, source.now()), &mut |_| {
            if source.now() - looked_at >= PERIOD {
                looked_at = source.now();
                self.look(source);
            }
        });
        self.room = room;
        result
    }

    /// A function that measures the directory's disk.
    fn space(&self) -> impl Fn() -> Space + use<> {
        let directory = self.directory.clone().expect("a writer has its directory");
        let reserves = (self.view.reserve_bytes, self.view.append_reserve_bytes);
        move || {
            let (reserve, append_reserve) = if directory.is_beside_log() { reserves } else { (0, 0) };
            Space { free: directory.free_bytes().unwrap_or(u64::MAX), reserve, append_reserve }
        }
    }

    /// Keeps the entries and the reports going during long work.
    fn between(&mut self, source: &impl Source, writer: &mut Writer) {
        if source.now() - self.saved_at >= PERIOD {
            match self.read(source, writer) {
                Ok(is_level) => self.save_entries(source, writer, is_level),
                Err(failure) => (self.entries_failure, self.saved_at) = (Some(failure), source.now()),
            }
            self.tell(source, Some(&writer.folder));
        }
    }

    /// A disk that cannot be read says nothing of its files, which have another turn.
    fn look_for_damage(&mut self, source: &impl Source, writer: &mut Writer) {
        let (mut scrub, suspect_files) = (std::mem::take(&mut self.scrub), source.take_suspect_files());
        if let Err(error) =
            scrub.run(writer, &suspect_files, source.wall_clock(), &mut |it| self.between(source, it))
        {
            log::error!("a backup cannot be verified: {error}");
        }
        self.scrub = scrub;
    }

    fn remove_expired(&mut self, source: &impl Source, writer: &mut Writer) {
        let (mut retention, schedule) = (std::mem::take(&mut self.retention), self.schedule());
        let clocks = (source.wall_clock(), source.now());
        let result = retention.run(writer, schedule, clocks, &mut |it| self.between(source, it));
        self.retention = retention;
        self.retention_failure =
            self.retention_failure.take().or(result.err().map(|error| error.to_string()));
    }

    fn remove_leftovers(&mut self, source: &impl Source, writer: &mut Writer) {
        let result = remove_leftovers(writer, source.wall_clock(), &mut |it| self.between(source, it));
        self.retention_failure = result.err().map(|error| error.to_string());
    }

    /// In a shared folder that is left to the node that saves the entries.
    fn merge(&mut self, source: &impl Source, writer: &mut Writer) {
        if self.end(&writer.folder).is_some_and(|end| self.own_end == Some(end.index)) {
            let (mut merger, space) = (std::mem::take(&mut self.merger), self.space());
            merger.run(writer, source.now(), |bytes| space().lack(bytes) == 0, &mut |it| {
                self.between(source, it)
            });
            self.merger = merger;
        }
    }

    fn back_up(&mut self, source: &impl Source, writer: &mut Writer, is_level: bool) {
        let (now, time, schedule) = (source.now(), source.wall_clock(), self.schedule());
        let newest = writer.folder.backups.last().map(|backup| (backup.index, backup.time));
        self.dump_failure.take_if(|(_, then)| *then != newest);
        let is_scheduled = schedule.is_due(&writer.folder.times(), time);
        // The entries after the last backup can be removed only once there is a newer backup.
        let is_crowded = self.lacks_room
            && !self.is_log_short
            && (writer.folder.backups.len() == 1 || self.room.needs_new_dump);
        let is_due =
            is_scheduled || is_crowded || self.dump_failure.is_some() || self.end(&writer.folder).is_none();
        let View { blocker, current, asked, rank, is_peer_busy, .. } = self.view;
        if !is_due && asked.is_none() && self.attempt.is_none() {
            (self.turn, self.blocked_since) = (None, None);
            return;
        }
        self.blocked_since = blocker.map(|_| self.blocked_since.unwrap_or(now));
        if let Some(blocker) = blocker {
            if self.blocked_since.is_some_and(|since| now - since >= BLOCKED_TIMEOUT) {
                self.report.outcome = asked.map(|request_id| (request_id, Err(blocker.into())));
                self.dump_failure = is_due.then(|| (blocker.into(), newest));
                self.attempt = None;
            }
            return;
        }
        let Some(current) = current.filter(|_| is_level) else { return };
        if self.attempt.is_none() {
            let turn = self.turn.get_or_insert(Turn::new(now.max(self.rests_until), rank));
            if asked.is_none()
                && !(turn.has_come(now, rank, is_peer_busy, schedule) && now >= self.rests_until)
            {
                return;
            }
            (self.turn, self.attempt) = (None, Some(Attempt { wanted: current, time, request_id: asked }));
            self.tell(source, Some(&writer.folder));
        }
        let Attempt { wanted, time, request_id } = self.attempt.expect("set above");
        // A new leader may have cut the wanted entry off.
        let Some(result) = self.store(source, writer, wanted.min(current), time).transpose() else { return };
        let is_urgent = self.room.note(Need::Dump, &result, source.now());
        let is_extra = result.is_err() || !is_scheduled && request_id.is_none();
        self.extra_attempts = if is_extra { self.extra_attempts + 1 } else { 0 };
        self.rests_until =
            if is_extra && !is_urgent { source.now() + schedule.pause(self.extra_attempts) } else { now };
        let result = result.map(|path| path.display().to_string()).map_err(|error| error.to_string());
        self.dump_failure = result.clone().err().map(|failure| (failure, newest));
        (self.attempt, self.report.outcome) = (None, request_id.map(|request_id| (request_id, result)));
    }

    /// Returns `None` while the node makes the snapshot.
    fn store(
        &mut self,
        source: &impl Source,
        writer: &mut Writer,
        wanted: u64,
        time: Second,
    ) -> Result<Option<PathBuf>, BackupError> {
        let Some(dump) = source.dump(wanted)? else { return Ok(None) };
        self.look(source);
        if self.view.commit < dump.id.index {
            return Ok(None); // the place has changed
        }
        // A dump that is ahead of all saved entries looks like an interrupted copy, so the entries go first.
        let behind = self.end(&writer.folder).filter(|end| end.index < dump.id.index);
        if let Some(end) = behind.filter(|_| self.entries_failure.is_none()) {
            self.own_end = Some(end.index);
            self.save_entries(source, writer, true);
        }
        self.make_room(source, writer, Need::Dump, dump.id.bytes + dump.config.len() as u64)?;
        if self.end(&writer.folder).is_none() {
            self.own_end = Some(dump.id.index);
        }
        self.copying = Some(Reach::of_dump(dump.id.index, dump.id.term, dump.written));
        let stored = writer.store(&dump, time, &mut |writer| self.between(source, writer));
        self.copying = None;
        let backup = stored?;
        log::info!("backup of entry {} at {}: {}", backup.index, utc(time), backup.path.display());
        writer.folder.refresh().map(|()| Some(backup.path))
    }
}

fn listing(folder: &Folder) -> Listing {
    let listed = |it: &crate::Backup| Listed {
        path: it.path.clone(),
        index: it.index,
        time: it.time,
        bytes: it.bytes,
    };
    let times: Vec<(Second, Second)> = folder.spans().iter().map(|span| (span.from, span.to)).collect();
    // A time of the future, which a wrong clock has left behind, must not hide that nothing new is saved.
    let last = folder.chains().pop().and_then(|(_, end)| end.tick).map(|tick| tick.second);
    let is_covered = |time: &Second| times.iter().any(|(from, to)| (from..=to).contains(&time));
    Listing {
        backups: folder.backups.iter().map(listed).collect(),
        entries: folder.entries().into_iter().map(RangeInclusive::into_inner).collect(),
        unusable: folder.damaged_files(),
        gaps: folder.gaps().iter().map(Gap::to_string).collect(),
        points: folder.points().into_iter().cloned().collect(),
        covered_time: last.filter(is_covered).unwrap_or(0) as u64,
        times,
    }
}
