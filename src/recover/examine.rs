//! Examines one node's log and snapshot without changing them.

use super::error::RecoverError;
use redisraft_consensus::NodeId;
use redisraft_model::cluster::members::Members;
use redisraft_storage::log::disk::Disk;
use redisraft_storage::log::record::RecordType;
use redisraft_storage::log::{CorruptEntry, HardState, LogError, ReadRecord, Reader, Torn};
use redisraft_storage::snapshot::{About, Depth, SnapshotError, survey};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

/// The segment and offset of a record, which sort in log order.
pub(super) type RecordPosition = (u32, u64);

/// The findings of [`examine`].
#[derive(Debug)]
pub struct Found {
    pub cluster_id: String,
    pub node_id: NodeId,
    pub hard_state: HardState,
    /// An operator has cut this log: it may lack entries that this very node had acknowledged.
    pub distrusted: bool,
    /// The number of damaged copies of META.
    pub damaged_meta_copies: usize,
    /// The recovered log begins after this entry (index, term).
    pub base: (u64, u64),
    /// The last recovered entry (index, term), or the base if there is none.
    pub last: (u64, u64),
    /// Entries up to this one are known to have been committed. Later ones may have been, too.
    pub committed: u64,
    pub snapshot: Option<About>,
    /// The log does not hold the snapshot's entry, so only the snapshot is recovered.
    pub snapshot_alone: bool,
    /// Snapshots that are damaged and not needed.
    pub damaged_snapshots: Vec<String>,
    /// Entries that are damaged and not needed, because the snapshot holds them or a later leader has replaced them.
    pub damaged_entries: Vec<CorruptEntry>,
    /// The newest membership, committed or not.
    pub members: Members,
    /// Every node id that was given out, as far as this node knows.
    pub used_ids: BTreeSet<NodeId>,
    pub torn: Option<Torn>,
    /// (place of the record, smallest index that it or a later truncation drops), in order.
    truncations: Vec<(RecordPosition, u64)>,
}

/// A run of entries of one term.
struct TermRun {
    term: u64,
    first: u64,
    /// The entry after `first`, if there is one. A leader appends it only when it knows that `first` is committed.
    served: Option<u64>,
}

/// The facts that the scan has gathered.
struct Gathered {
    base: (u64, u64),
    last_index: u64,
    runs: Vec<TermRun>,
    truncations: Vec<(RecordPosition, u64)>,
    /// The index and members of each membership entry, in order.
    memberships: Vec<(u64, Members)>,
    seen: BTreeSet<NodeId>,
    /// The entries whose payloads are lost.
    corrupt_entries: Vec<(RecordPosition, CorruptEntry)>,
    /// Index of the snapshot, and the term of the entry there.
    at_snapshot: (u64, Option<u64>),
    failure: Option<RecoverError>,
}

/// Reads the log and the snapshots of a directory, and verifies every checksum. The log must not be written meanwhile.
///
/// Fails if the log is missing or in a newer format, if a needed entry or snapshot is damaged, or on an I/O error. It
/// accepts all damage that `raftlog-tool repair` leaves as harmless, because that tool is the advice for the rest.
pub fn examine(disk: &Arc<dyn Disk>, directory: &Path) -> Result<Found, RecoverError> {
    let reader = Reader::open_on(disk.clone(), directory).map_err(|error| damaged(directory, error))?;
    let meta = reader.meta().clone();
    let cluster_id = String::from_utf8_lossy(&meta.owner.cluster_id).into_owned();
    let log_base = (meta.base_index, meta.base_term);
    let (mut snapshot, mut damaged_snapshots) = (None, Vec::new());
    for pair in survey(disk.as_ref(), directory, &cluster_id, Depth::Checksum)? {
        match pair {
            Ok(about) => snapshot = snapshot.or(Some(about)),
            Err(error) if snapshot.is_none() => damaged_snapshots.push(error),
            Err(_) => {} // older than one that is intact
        }
    }
    if snapshot.as_ref().map_or(0, |about| about.id.index) < log_base.0 {
        let missing = RecoverError::SnapshotMissing { directory: directory.to_path_buf(), base: log_base.0 };
        return Err(damaged_snapshots.into_iter().next().map_or(missing, RecoverError::Snapshot));
    }
    let position = snapshot.as_ref().map(|about| (about.id.index, about.id.term));
    let mut gathered = Gathered::new(log_base, position.map_or(0, |at| at.0));
    let end = reader
        .scan_past_damage(&mut |read| gathered.take(&read))
        .map_err(|error| damaged(directory, error))?;
    if let Some(failure) = gathered.failure {
        return Err(failure);
    }
    let held = |at: (u64, u64)| at == log_base || gathered.at_snapshot.1 == Some(at.1);
    let snapshot_alone = position.is_some_and(|at| !held(at));
    let log_last = (gathered.last_index, end.sequence.last_term());
    let (base, last) = match position {
        Some(at) if snapshot_alone => (at, at),
        // The new log begins behind the snapshot, and so leaves the damaged entries out.
        Some(at) if end.holes().any(|corrupt_entry| corrupt_entry.index <= at.0) => (at, log_last),
        _ => (log_base, log_last),
    };
    let mut used_ids = std::mem::take(&mut gathered.seen);
    let mut members = Members::default();
    if let Some(about) = &snapshot {
        let file = directory.join(about.file_name()).with_extension("about");
        let of_snapshot = Members::decode(&about.members);
        members =
            of_snapshot.map_err(|source| RecoverError::Members { file, index: about.id.index, source })?;
        used_ids.extend(about.used_ids.iter().chain(members.0.keys()));
    }
    let in_log = gathered
        .memberships
        .pop()
        .filter(|(index, _)| !snapshot_alone && *index > position.map_or(0, |at| at.0));
    let found = Found {
        cluster_id,
        node_id: meta.owner.node_id,
        hard_state: meta.hard_state,
        distrusted: meta.distrusted,
        damaged_meta_copies: reader.damaged_meta_copies(),
        base,
        last,
        committed: gathered.committed(position.map_or(0, |at| at.0)).min(last.0),
        snapshot,
        snapshot_alone,
        damaged_snapshots: damaged_snapshots.iter().map(SnapshotError::to_string).collect(),
        damaged_entries: gathered
            .corrupt_entries
            .iter()
            .map(|(_, corrupt_entry)| corrupt_entry.clone())
            .collect(),
        members: in_log.map_or(members, |(_, members)| members),
        used_ids,
        torn: end.torn,
        truncations: smallest_to_come(gathered.truncations),
    };
    match gathered
        .corrupt_entries
        .into_iter()
        .find(|(place, corrupt_entry)| found.is_live(*place, corrupt_entry.index))
    {
        Some((_, corrupt_entry)) => Err(damaged(directory, lost(corrupt_entry))),
        None => Ok(found),
    }
}

/// Adds to a damage error the advice to repair first. Other errors are passed on.
pub(super) fn damaged(directory: &Path, error: LogError) -> RecoverError {
    match error {
        LogError::Corrupt { .. } | LogError::Foreign { .. } | LogError::Damaged(_) => {
            RecoverError::Damaged { directory: directory.to_path_buf(), source: Box::new(error) }
        }
        other => RecoverError::Log(other),
    }
}

/// The error for a damaged entry that the recovery needs.
pub(super) fn lost(CorruptEntry { index, file, offset, expected, found, .. }: CorruptEntry) -> LogError {
    let advice = "no snapshot holds this entry".into();
    LogError::Corrupt { file, offset, index: Some(index), expected, found, advice }
}

/// For each truncation the smallest index that it or a later one drops.
fn smallest_to_come(mut truncations: Vec<(RecordPosition, u64)>) -> Vec<(RecordPosition, u64)> {
    let mut smallest = u64::MAX;
    for truncation in truncations.iter_mut().rev() {
        smallest = smallest.min(truncation.1);
        truncation.1 = smallest;
    }
    truncations
}

impl Found {
    /// Whether the entry of a record is one of those that are recovered.
    pub(super) fn is_live(&self, place: RecordPosition, index: u64) -> bool {
        let later = self.truncations.partition_point(|truncation| truncation.0 <= place);
        let dropped = self.truncations.get(later).is_some_and(|truncation| truncation.1 <= index);
        !dropped && !self.snapshot_alone && index > self.base.0
    }

    /// A term above all that this node has seen.
    pub fn next_term(&self) -> u64 {
        self.hard_state.term.max(self.last.1) + 1
    }
}

impl Gathered {
    fn new(base: (u64, u64), snapshot_index: u64) -> Gathered {
        Gathered {
            base,
            last_index: base.0,
            // Where the log begins in the middle of a term, this term began before it.
            runs: vec![TermRun { term: base.1, first: base.0, served: None }],
            truncations: Vec::new(),
            memberships: Vec::new(),
            seen: BTreeSet::new(),
            corrupt_entries: Vec::new(),
            at_snapshot: (snapshot_index, None),
            failure: None,
        }
    }

    fn take(&mut self, read: &ReadRecord) -> ControlFlow<()> {
        let header = &read.record.header;
        let index = header.index;
        self.corrupt_entries.extend(
            read.hole
                .map(|corrupt_entry| ((read.segment_sequence, read.record.offset), corrupt_entry.clone())),
        );
        match read.record.record_type {
            RecordType::Truncate => {
                self.truncations.push(((read.segment_sequence, read.record.offset), index));
                self.truncate(index);
            }
            kind @ (RecordType::Normal | RecordType::NoOp | RecordType::Membership)
                if index > self.base.0 =>
            {
                self.last_index = index;
                if index == self.at_snapshot.0 {
                    self.at_snapshot.1 = Some(header.term);
                }
                self.count(index, header.term);
                if kind == RecordType::Membership && read.hole.is_none() {
                    match Members::decode(read.record.payload) {
                        Ok(members) => {
                            self.seen.extend(members.0.keys());
                            self.memberships.push((index, members));
                        }
                        Err(source) => {
                            let file = read.file.to_path_buf();
                            self.failure = Some(RecoverError::Members { file, index, source });
                            return ControlFlow::Break(());
                        }
                    }
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn count(&mut self, index: u64, term: u64) {
        match self.runs.last_mut().filter(|run| run.term == term) {
            Some(run) => drop(run.served.get_or_insert(index)),
            None => self.runs.push(TermRun { term, first: index, served: None }),
        }
    }

    fn truncate(&mut self, from: u64) {
        self.last_index = from.saturating_sub(1).max(self.base.0);
        self.memberships.retain(|(index, _)| *index < from);
        if self.at_snapshot.0 >= from {
            self.at_snapshot.1 = None;
        }
        self.runs.retain(|run| run.first < from || run.first == self.base.0);
        if let Some(run) = self.runs.last_mut() {
            run.served = run.served.filter(|index| *index < from);
        }
    }

    /// The last index known to be committed. A snapshot holds only committed entries, and a log is purged only up to a
    /// snapshot. A leader takes commands and proposes memberships only once the first entry of its term, and thus all
    /// before it, is committed.
    fn committed(&self, snapshot_index: u64) -> u64 {
        let begun = self.runs.iter().rev().find(|run| run.served.is_some()).map_or(0, |run| run.first);
        begun.max(snapshot_index).max(self.base.0)
    }
}
