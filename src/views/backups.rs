//! The reply of `RAFT.BACKUP LIST`. It comes from the published status, so it never waits for a disk.

use crate::model::status::backups::none_here;
use crate::model::status::backups::{Listed, Listing};
use crate::model::status::Status;
use crate::model::tree::Tree;

/// One line for each backup and for each run of covered times and entries. Its first word says which it is.
/// `is_on` tells whether `raft.backup-dir` is set, which the status may not show yet.
pub fn list(status: &Status, is_on: bool) -> Tree {
    let (facts, listing) = (&status.backup.facts, &status.backup.listing);
    match listing {
        _ if !is_on || status.members.is_empty() => Tree::Error(format!("ERR {}", none_here(status))),
        None if facts.failure.is_empty() => Tree::Error("ERR raft.backup-dir has not been read yet".into()),
        None => Tree::Error(format!("ERR {}", facts.failure)),
        Some(listing) => {
            let failure = Some(format!("failing {}", facts.failure)).filter(|_| !facts.failure.is_empty());
            let line = |text: String| Tree::Status(text.replace(char::is_control, " "));
            Tree::Array(lines(listing).chain(failure).map(line).collect())
        }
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
    listing.backups.iter().map(backup).chain(gaps).chain(times).chain(entries).chain(unusable)
}
