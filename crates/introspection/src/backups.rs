//! The reply of `RAFT.BACKUP LIST`. It comes from the published status, so it never waits for a disk.

use crate::status::table::duration;
use redisraft_model::replies::tree::Tree;
use redisraft_model::status::Status;
use redisraft_model::status::backups::{BackupMetadata, CopyJobStatus, Listed, Listing, none_here};

/// A restore point is taken each minute, so at this age some attempts have failed.
const LATE_POINT_SECS: u64 = 180;

/// One line for each backup, each restore point, and each run of covered times and entries. The first word of a line
/// says which kind it is. `is_on` tells whether `raft.backup-dir` is set, which the status may not show yet.
pub fn list(status: &Status, is_on: bool) -> Tree {
    let (metadata, listing) = (&status.backup.metadata, &status.backup.listing);
    match listing {
        _ if !is_on || status.members.is_empty() => Tree::Error(format!("ERR {}", none_here(status))),
        None if metadata.failure.is_empty() => {
            Tree::Error("ERR raft.backup-dir has not been read yet".into())
        }
        None => Tree::Error(format!("ERR {}", metadata.failure)),
        Some(listing) => {
            let failure = (!metadata.failure.is_empty()).then(|| format!("failing {}", metadata.failure));
            let line = |text: String| Tree::Status(text.replace(char::is_control, " "));
            Tree::Array(lines(listing).chain(failure).chain(copy_line(&metadata.copy)).map(line).collect())
        }
    }
}

fn copy_line(copy: &CopyJobStatus) -> Option<String> {
    match (copy.time, copy.failure.as_str()) {
        (0, "") => None,
        (time, "") => Some(format!("copied {}", jiff::Timestamp::from_second(time as i64).ok()?)),
        (_, failure) => Some(format!("uncopied {failure}")),
    }
}

/// The note in `RAFT.STATUS` for a member whose backups are not being copied elsewhere as they should be.
pub fn copy_note(address: &str, metadata: &BackupMetadata) -> Option<String> {
    let failure = &metadata.copy.failure;
    (!failure.is_empty()).then(|| format!("the backups of {address} are not copied: {failure}"))
}

/// The note in `RAFT.STATUS` about the newest restore point.
pub fn point_note(age_secs: u64) -> String {
    let age = duration(age_secs.max(2).saturating_mul(1000));
    match age_secs > LATE_POINT_SECS {
        true => format!("the last restore point is {age} old, and one is OVERDUE: RAFT.BACKUP ALL says why"),
        false => format!("the last restore point is {age} old"),
    }
}

fn lines(listing: &Listing) -> impl Iterator<Item = String> + '_ {
    let utc = |second: &i64| jiff::Timestamp::from_second(*second).unwrap_or_default();
    let backup = move |Listed { path, index, time, bytes }: &Listed| {
        format!("backup {} entry {index} bytes {bytes} {}", utc(time), path.display())
    };
    let times = listing.times.iter().map(move |(from, to)| format!("times {} to {}", utc(from), utc(to)));
    let entries = listing.entries.iter().map(|(from, to)| format!("entries {from} to {to}"));
    let unusable = listing.unusable.iter().map(|reason| format!("unusable {reason}"));
    let gaps = listing.gaps.iter().map(|gap| format!("gap {gap}"));
    let points = listing.points.iter().map(|point| format!("point {} {}", point.name, point.indexes()));
    listing.backups.iter().map(backup).chain(points).chain(gaps).chain(times).chain(entries).chain(unusable)
}
