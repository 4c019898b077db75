//! `RAFT.STATUS` for people.
//!
//! The reply is an array of status lines, like that of `HELP`. That is the one form which `redis-cli` prints without
//! quotes and escapes in both protocols, with and without a terminal.

use super::condition::Condition;
use super::{AssessedMember, Overview, count};
use crate::backups;
use redisraft_model::replies::tree::Tree;
use redisraft_model::status::backups::BackupMetadata;
use redisraft_model::status::preflight::{Validity, date};
use redisraft_text::size;

/// At a terminal `redis-cli` puts four more columns before each line, as in `12) `.
pub(super) const MAX_COLUMNS: usize = 96;
/// The last column is left out if no member takes backups.
const HEADINGS: [&str; 9] = ["NODE", "ID", "ROLE", "STATE", "LAG", "MODULE", "SERVER", "DISK FREE", "BACKUP"];
pub(super) const GAP: &str = "  ";
pub const UNKNOWN: &str = "unknown";

/// `own` is this node's verdict on itself.
pub fn reply(overview: &Overview, own: &Result<(), String>) -> Tree {
    Tree::Array(lines(overview, own).into_iter().map(Tree::Status).collect())
}

pub(super) fn lines(overview: &Overview, own: &Result<(), String>) -> Vec<String> {
    if overview.members.is_empty() {
        return wrapped(&format!("UNHEALTHY: {}", overview.reasons(own).join("; ")));
    }
    let mut notes = overview.reasons(own);
    let mut lines = vec![headline(overview, notes.is_empty()), String::new()];
    // No reason against health: a restart node by node may be what makes them equal.
    let differing =
        overview.members.iter().map(|assessed| assessed.member).filter(|member| !member.differs.is_empty());
    notes.extend(
        differing
            .map(|it| format!("{} DIFFERS from the others in {}", it.addr, it.differs.replace(',', ", "))),
    );
    let failing =
        overview.members.iter().map(|assessed| assessed.member).filter(|it| !it.backup.failure.is_empty());
    notes.extend(failing.map(|it| format!("the backups of {} fail: {}", it.addr, it.backup.failure)));
    notes.extend(
        overview
            .members
            .iter()
            .filter_map(|assessed| backups::copy_note(&assessed.member.addr, &assessed.member.backup)),
    );
    let point = overview.members.iter().filter_map(|assessed| assessed.member.backup.newest_point()).max();
    notes.extend(point.map(|point| backups::point_note(point.age_secs(overview.status.wall_clock_secs()))));
    notes.extend(overview.warnings());
    notes.extend(certificate_ends(overview));
    lines.extend(grid(overview));
    if !notes.is_empty() {
        lines.push(String::new());
    }
    lines.extend(notes.iter().flat_map(|note| wrapped(&format!("* {note}"))));
    lines
}

/// They are notes and no column, so the table is the same with and without TLS.
fn certificate_ends(overview: &Overview) -> Vec<String> {
    let now = overview.status.wall_clock_secs();
    let of = |assessed: &AssessedMember| {
        let preflight =
            Some(&assessed.member.reported.preflight).filter(|it| it.validity(now) == Validity::Valid)?;
        Some(format!(
            "the certificates of {} last until {}",
            assessed.member.addr,
            date(preflight.certificate_end()?)
        ))
    };
    overview.members.iter().filter_map(of).collect()
}

fn headline(overview: &Overview, is_healthy: bool) -> String {
    let voters = count(overview.voters().len(), "voter");
    let verdict = if is_healthy { "Healthy" } else { "UNHEALTHY" };
    match overview.failure_tolerance(&[]) {
        _ if overview.status.leader().is_none() => {
            format!("{verdict}: {voters}, and this node hears NO LEADER")
        }
        None => format!("{verdict}: {voters}, and TOO FEW OF THEM WORK"),
        Some(_) if overview.members.iter().any(|assessed| assessed.condition == Condition::Blocked) => {
            format!("{verdict}: {voters}, and COMMANDS ARE NOT ANSWERED")
        }
        Some(0) => format!("{verdict}: {voters}, and ONE MORE FAILURE STOPS THE CLUSTER"),
        Some(failure_tolerance) => format!("{verdict}: {voters}, and {}", super::may_fail(failure_tolerance)),
    }
}

fn cells(overview: &Overview, assessed: &AssessedMember) -> [String; 9] {
    let member = assessed.member;
    let known = |text: Option<String>| text.unwrap_or_else(|| UNKNOWN.into());
    [
        member.addr.clone(),
        member.id.to_string(),
        overview.role(member).into(),
        assessed.condition.word().into(),
        known(overview.lag_ms(assessed).map(duration)),
        known(member.reported.module.clone()),
        known(member.server.map(|server| server.to_string())),
        known(assessed.health().and_then(|health| health.disk_free_bytes).map(size)),
        // If a member has never reported, its backups are shown as unknown, because "off" might be wrong.
        known((assessed.answers() || member.server.is_some()).then(|| backup_age(overview, &member.backup))),
    ]
}

fn backup_age(overview: &Overview, metadata: &BackupMetadata) -> String {
    match metadata {
        BackupMetadata { interval_secs: 0, .. } => "off".into(),
        BackupMetadata { failure, .. } if !failure.is_empty() => "FAILING".into(),
        BackupMetadata { last_time: 0, .. } => "none".into(),
        _ => duration(
            overview.status.backup.now.saturating_sub(metadata.last_time).max(2).saturating_mul(1000),
        ),
    }
}

fn grid(overview: &Overview) -> Vec<String> {
    let mut rows = vec![HEADINGS.map(String::from)];
    rows.extend(overview.members.iter().map(|assessed| cells(overview, assessed)));
    let has_backups = overview.members.iter().any(|assessed| assessed.member.backup.interval_secs != 0);
    aligned(rows, HEADINGS.len() - usize::from(!has_backups))
}

/// Aligns the first `columns` of the rows. Addresses that are too long for the first column, as in Kubernetes, get lines of
/// their own.
pub fn aligned<const N: usize>(rows: Vec<[String; N]>, columns: usize) -> Vec<String> {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let mut widths: Vec<usize> = (0..columns).map(width).collect();
    if widths.iter().sum::<usize>() + GAP.len() * (widths.len() - 1) > MAX_COLUMNS {
        widths[0] = rows[0][0].len();
    }
    let mut lines = Vec::new();
    for mut row in rows {
        if row[0].chars().count() > widths[0] {
            lines.push(std::mem::take(&mut row[0]));
        }
        let padded: Vec<String> =
            row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        lines.push(padded.join(GAP).trim_end().to_owned());
    }
    lines
}

/// Breaks a text at blanks, and indents what follows the first line. A status line must not hold a line end.
pub fn wrapped(text: &str) -> Vec<String> {
    let words = text.split(|char: char| char == ' ' || char.is_control()).filter(|word| !word.is_empty());
    // An address or a setting's name stays whole, so that it can be copied.
    let options = textwrap::Options::new(MAX_COLUMNS)
        .subsequent_indent("  ")
        .break_words(false)
        .word_splitter(textwrap::WordSplitter::NoHyphenation);
    textwrap::wrap(&Vec::from_iter(words).join(" "), options).into_iter().map(String::from).collect()
}

pub fn duration(ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1000, "s")];
    let (length, unit) = units.into_iter().find(|(length, _)| ms >= 2 * length).unwrap_or((1, "ms"));
    format!("{} {unit}", ms / length)
}
