//! Removes the backups that have expired, the entries before the oldest one that stays, and what a crash left behind.
//!
//! The retention is a setting of each node, but a removal is for good, and concerns all that use the folder. So each
//! node notes its retention there every day, and the longest one of the last three days counts. A node that restarts
//! with a shorter one in its file thus warns first. `CONFIG SET` replaces the node's own note, but a shorter value does
//! so only after [`GRACE`], as it may be a slip. `schedule.rs` decides which backups have expired.

use crate::clock::{Second, utc};
use crate::error::BackupError;
use crate::folder::note_of;
use crate::names::{Name, RetentionNote};
use crate::schedule::Schedule;
use crate::writer::{Between, Writer};
use redisraft_storage::log::disk::Mode;
use std::path::PathBuf;
use std::time::Duration;

const DAY: Second = 86_400;
/// How long a note of the retention counts.
const NOTE_LIFE: Second = 3 * DAY;
/// For how long a retention stays in force after `CONFIG SET` has shortened it.
const GRACE: Duration = Duration::from_secs(600);

/// A new value of the setting that is not in force yet.
#[derive(Clone, Copy)]
struct Change {
    /// The retention that holds meanwhile.
    former: Second,
    /// On the monotonic clock.
    due: Duration,
}

#[derive(Default)]
pub(super) struct Retention {
    /// The node's setting in the last round.
    own: Option<Second>,
    change: Option<Change>,
    /// How many backups only a longer retention has kept then.
    spared: usize,
}

impl Retention {
    pub fn run(
        &mut self,
        writer: &mut Writer,
        setting: Schedule,
        (now, monotonic): (Second, Duration),
        between: Between,
    ) -> Result<(), BackupError> {
        self.notice_change(writer, setting, (now, monotonic));
        let was_set = self.change.take_if(|change| monotonic >= change.due).is_some();
        let own = Schedule { retention: self.change.map_or(setting.retention, |it| it.former), ..setting };
        renew_note(writer, own.retention, was_set, now)?;
        thin_out_points(writer, between)?;
        let (folder, times) = (&writer.folder, writer.folder.times());
        let notes = folder.retentions.iter().filter(|note| (now - note.time).abs() < NOTE_LIFE);
        let longer = notes.filter(|note| note.seconds > own.retention).max_by_key(|it| (it.seconds, it.time));
        let schedule = Schedule { retention: longer.map_or(own.retention, |note| note.seconds), ..own };
        let expired = schedule.expired(&times, now);
        let spared = own.expired(&times, now).saturating_sub(expired);
        if let Some(note) = longer.filter(|_| spared > self.spared) {
            log::warn!(
                "raft.backup-retention is {}, but node {} has had {} for {}. So {spared} older backups stay, at least until \
                 {}. To keep them, give all nodes the longer retention in their configuration files",
                period(own.retention),
                note.node,
                period(note.seconds),
                folder.path.display(),
                utc(note.time + NOTE_LIFE)
            );
        }
        self.spared = spared;
        let Some(kept) = folder.backups.get(expired) else { return Ok(()) };
        // A good copy may be put in the place of a damaged dump, and needs its entries while the retention has their time.
        let is_needed = kept.time > now - schedule.retention;
        let damaged = folder.unusable.keys().filter_map(|path| match Name::of(path)? {
            Name::Dump { index, .. } if is_needed => Some(index),
            _ => None,
        });
        let first_needed = damaged.fold(kept.index, u64::min);
        let reason = format!("it is beyond the retention of {}", period(schedule.retention));
        remove_oldest(writer, expired, first_needed, &reason, between).map(drop)
    }

    /// Starts the wait of a new value that is shorter than the one in force, and says what it will remove.
    fn notice_change(&mut self, writer: &Writer, setting: Schedule, (now, monotonic): (Second, Duration)) {
        let Some(before) = self.own.replace(setting.retention).filter(|it| *it != setting.retention) else {
            return;
        };
        // The node's note may be from before a restart, and longer than any setting of this process.
        let notes = writer.folder.retentions.iter();
        let noted = notes.filter(|note| note.node == writer.node && (now - note.time).abs() < NOTE_LIFE);
        let former =
            noted.map(|note| note.seconds).fold(self.change.map_or(before, |it| it.former), Second::max);
        let is_shorter = setting.retention < former;
        let due = if is_shorter { monotonic + GRACE } else { monotonic };
        let was_waiting = self.change.replace(Change { former, due }).is_some();
        if is_shorter {
            let then = now + GRACE.as_secs() as Second;
            log::warn!(
                "raft.backup-retention is shortened from {0} to {1}. In {2} minutes, at {3}, that removes {4}. To take it \
                 back, run CONFIG SET raft.backup-retention {0}",
                period(former),
                period(setting.retention),
                GRACE.as_secs() / 60,
                utc(then),
                describe_loss(&writer.folder.times(), setting, then)
            );
        } else if was_waiting {
            log::info!("the shorter raft.backup-retention is taken back, and has removed nothing");
        }
    }
}

/// Names the backups that have expired at the time `then`.
fn describe_loss(times: &[Second], schedule: Schedule, then: Second) -> String {
    match schedule.expired(times, then) {
        0 => "none of the present backups".into(),
        count => format!(
            "{count} of the {} backups, and with them all moments from {} to {}",
            times.len(),
            utc(times[0]),
            utc(times[count])
        ),
    }
}

/// With `was_set`, the note replaces the node's longer ones too.
fn renew_note(writer: &mut Writer, seconds: Second, was_set: bool, now: Second) -> Result<(), BackupError> {
    let (folder, node) = (&mut writer.folder, writer.node);
    let path = |note: &RetentionNote| folder.path.join(Name::Retention(*note).to_string());
    let is_current =
        |note: &RetentionNote| (note.node, note.seconds) == (node, seconds) && (now - note.time).abs() < DAY;
    let is_obsolete = |note: &&RetentionNote| {
        let is_replaced = note.node == node && !is_current(note) && (was_set || note.seconds <= seconds);
        is_replaced || (now - note.time).abs() >= NOTE_LIFE
    };
    let obsolete: Vec<PathBuf> = folder.retentions.iter().filter(is_obsolete).map(path).collect();
    // A full disk may refuse the note, and must not keep backups from expiring.
    let new = path(&RetentionNote { time: now, node, seconds });
    let is_made =
        !folder.retentions.iter().any(is_current) && folder.disk.open(&new, Mode::CreateNew).is_ok();
    for path in &obsolete {
        writer.remove(path, 0, &mut |_| ())?;
    }
    match is_made || !obsolete.is_empty() {
        true => writer.folder.refresh(),
        false => Ok(()),
    }
}

/// One note goes each minute, so the removals are not logged.
fn thin_out_points(writer: &mut Writer, between: Between) -> Result<(), BackupError> {
    let notes = writer.folder.notes_of_surplus_points();
    for note in &notes {
        writer.remove(note, 0, between)?;
    }
    match notes.is_empty() {
        true => Ok(()),
        false => writer.folder.refresh(),
    }
}

fn period(seconds: Second) -> String {
    let (unit, name) =
        [(DAY, "d"), (3600, "h")].into_iter().find(|(unit, _)| seconds % unit == 0).unwrap_or((1, "s"));
    format!("{}{name}", seconds / unit)
}

/// Removes the `count` oldest backups if the next one is intact (K5, K10), and the entries and restore points before
/// `first_needed`. Returns the number of bytes freed.
pub(super) fn remove_oldest(
    writer: &mut Writer,
    count: usize,
    first_needed: u64,
    reason: &str,
    between: Between,
) -> Result<u64, BackupError> {
    let (folder, kept) = (&writer.folder, writer.folder.backups[count].clone());
    // Dumps go first: a crash in between must leave none that seems to lead further than it does.
    let dumps = folder.backups[..count].iter().map(|it| (it.path.clone(), it.bytes));
    let logs = folder.logs.iter().filter(|log| log.summary.last < first_needed);
    let points = folder.notes_of_points_before(first_needed).map(|path| (path, 0));
    let files: Vec<(PathBuf, u64)> =
        dumps.chain(logs.map(|it| (it.path.clone(), it.bytes))).chain(points).collect();
    // What replaces the backups may have rotted since it was written.
    if count > 0 && !writer.verify_survivor(&kept, between)? {
        return Ok(0);
    }
    writer.remove_all(&files, reason, between)
}

/// Removes the partial files that nobody is writing, and the notes that say nothing any more. This node must not be
/// writing any.
pub(super) fn remove_leftovers(
    writer: &mut Writer,
    now: Second,
    between: Between,
) -> Result<(), BackupError> {
    let folder = &writer.folder;
    let oldest = folder.backups.first().map_or(0, |backup| backup.index);
    let abandoned = folder.partials.iter().filter(|name| match **name {
        Name::Partial { time, node } => node == writer.node || time < now - DAY,
        Name::PartialEntries { first, node, .. } => node == writer.node || first < oldest,
        Name::PartialPoint { name, node } => node == writer.node || name.time < now - DAY,
        _ => false,
    });
    // Their lengths are not known.
    let partials = abandoned.map(|name| (folder.path.join(name.to_string()), u64::from(u32::MAX)));
    let orphans = folder.noted.iter().filter(|path| !folder.unusable.contains_key(*path));
    let path_of = |name: Name| folder.path.join(name.to_string());
    let ends = folder.ends.iter().filter(|note| !folder.disk.exists(&path_of(note.file())));
    let outdated = folder.resumed.iter().filter(|index| **index < folder.last_known());
    let names = ends.map(|note| Name::End(*note)).chain(outdated.map(|&index| Name::Resumed { index }));
    let notes = orphans.map(|path| note_of(path)).chain(names.map(path_of));
    let files: Vec<(PathBuf, u64)> = partials.chain(notes.map(|path| (path, 0))).collect();
    writer.remove_all(&files, "it is a leftover", between).map(drop)
}
