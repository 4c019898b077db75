//! `repair`: the one command that changes a log, and only with `--apply`.
//!
//! `plan.rs` decides without changing anything, `apply.rs` carries the plan out, and `files.rs` makes each step
//! durable. Files are copied or moved aside first, never deleted.

mod apply;
mod files;
mod plan;

use std::io::Write;
use std::path::{Path, PathBuf};

use redisraft_storage::log::{LogError, Reader, shell_word};
use serde::Serialize;

use crate::cli::{RepairArguments, ReportFormat};
use crate::failure::{CLEAN, DAMAGE, Failure, LOSS};
use crate::lock;
use crate::object::SCHEMA;
use crate::text::{self, Output, file_name};
use plan::{Action, Assessment};

/// The final report.
#[derive(Serialize)]
struct Report {
    schema: u64,
    #[serde(rename = "type")]
    type_name: &'static str,
    /// Whether anything was changed.
    applied: bool,
    /// The damage found before the repair.
    damage: Option<String>,
    /// Whether the damage is a gap between the snapshot and the log.
    snapshot_gap: bool,
    /// Highest index that can be read.
    last_index: u64,
    /// The first entry that cannot be read, or the last index plus one.
    first_damaged_index: u64,
    /// A shell command that exports the readable data.
    #[serde(skip)]
    way_out: String,
    actions: Vec<Action>,
    damaged_meta_copies: usize,
    /// The directory with the original files.
    kept_in: Option<PathBuf>,
    exit_code: u8,
}

/// Replaces the advice in an error about corruption. The log's own advice is to run `verify`, which would recommend
/// `repair` again.
fn beyond_repair(mut failure: Failure) -> Failure {
    if let Failure::Log(LogError::Corrupt { advice, .. }) = &mut failure {
        *advice = "nothing was changed, and this damage cannot be repaired. Do not put an older copy of the file back. \
                   Once the other members have a leader, move this directory aside, and start the node: it joins as a new \
                   one (docs/replace-node.md). If the majority is lost, recover another node, or restore a backup"
            .into();
    }
    failure
}

pub fn run(arguments: &RepairArguments, output: &mut Output) -> Result<u8, Failure> {
    let directory = &arguments.directory;
    // Fail before locking, so that no lock file is created in a directory without a log.
    if !directory.join(redisraft_storage::log::meta::META_NAME).exists() {
        Reader::open(directory)?;
    }
    let _lock = lock::take(directory, !arguments.apply)?;
    let assessment = Assessment::of(directory, arguments.truncate_at).map_err(beyond_repair)?;
    let actions = assessment.plan(arguments)?;
    let gap = assessment.gap(directory);
    let mut report = Report {
        schema: SCHEMA,
        type_name: "repair",
        applied: false,
        damage: gap.clone().or_else(|| assessment.damage()),
        snapshot_gap: gap.is_some(),
        last_index: assessment.last_index,
        first_damaged_index: assessment.first_damaged(),
        way_out: assessment.way_out(directory),
        actions,
        damaged_meta_copies: assessment.reader.damaged_meta_copies(),
        kept_in: None,
        exit_code: CLEAN,
    };
    let known = report.actions.iter().any(|action| matches!(action, Action::Rewrite { .. }));
    if report.damage.is_some() || known && !arguments.apply {
        report.exit_code = DAMAGE;
    }
    if arguments.apply && !report.actions.is_empty() {
        let backup = arguments.backup.as_deref();
        let kept_in = apply::carry_out(directory, &assessment.reader, &report.actions, backup)?;
        report.kept_in = Some(kept_in);
        report.applied = true;
        if matches!(report.actions[0], Action::Lengthen { .. }) {
            if !assessment.reader.meta().distrusted {
                trust_if_alone(directory, &mut report.actions)?;
            }
            return finish(arguments, &report, output);
        }
        report.last_index = apply::check(directory)?;
        let lost = arguments.truncate_at.is_some();
        assert!(
            !lost || Some(report.last_index + 1) == arguments.truncate_at,
            "the cut is where it was wanted"
        );
        if lost {
            report.exit_code = LOSS;
        }
    }
    finish(arguments, &report, output)
}

/// Restores the trust of a sole member. The members could not be read before the segments had their length back.
fn trust_if_alone(directory: &Path, actions: &mut [Action]) -> Result<(), Failure> {
    let mended = Assessment::of(directory, None)?;
    for action in actions {
        match action {
            Action::Lengthen { distrusted, .. } if *distrusted && mended.is_alone_for_certain() => {
                apply::trust(directory, &mended.reader)?;
                *distrusted = false;
            }
            _ => {}
        }
    }
    Ok(())
}

fn finish(arguments: &RepairArguments, report: &Report, output: &mut Output) -> Result<u8, Failure> {
    match arguments.format {
        ReportFormat::Json => {
            serde_json::to_writer(&mut *output.writer, report)?;
            writeln!(output)?;
        }
        ReportFormat::Text => print(arguments, report, output)?,
    }
    Ok(report.exit_code)
}

fn print(arguments: &RepairArguments, report: &Report, output: &mut Output) -> std::io::Result<()> {
    let directory = shell_word(&arguments.directory);
    if let Some(damage) = &report.damage {
        output.styled(text::BAD, "damaged")?;
        writeln!(output, ": {}", damage.replace('\n', "\ndamaged: "))?;
    }
    if report.damaged_meta_copies > 0 {
        let copies = report.damaged_meta_copies;
        writeln!(output, "META: {copies} of its 4 copies damaged; the next start writes them anew")?;
    }
    for action in &report.actions {
        print_action(action, report.applied, output)?;
    }
    if let Some(kept_in) = &report.kept_in {
        writeln!(output, "kept: what was there before is in {}", kept_in.display())?;
    }
    if let Some(Action::Truncate(cut)) = report.actions.last().filter(|_| report.applied) {
        output.styled(text::WARNING, "loss")?;
        let then = match cut.distrusted {
            true => "so it does not vote until it has caught up with the others",
            false => "and as the only member there ever was it goes on without them",
        };
        let last = report.last_index;
        return writeln!(
            output,
            ": the log ends at entry {last} now; acknowledged entries may be gone from this node, {then}"
        );
    }
    if report.applied {
        writeln!(output, "done")?;
    } else if !report.actions.is_empty() {
        writeln!(output, "dry run: nothing was changed; add --apply to do this")?;
    } else if report.damage.is_none() && report.damaged_meta_copies == 0 {
        output.styled(text::GOOD, "clean")?;
        writeln!(output, ": there is nothing to repair in {directory}")?;
    }
    if matches!(report.actions.first(), Some(Action::Lengthen { .. })) {
        return writeln!(
            output,
            "then run `raftlog-tool repair {directory}` again: what was behind the cut is named entry by entry"
        );
    }
    if report.damage.is_some() && !report.snapshot_gap && arguments.truncate_at.is_none() {
        let first = report.first_damaged_index;
        let way_out = match &report.way_out[..] {
            "" => String::new(),
            way_out => format!(
                "take what can be read to a new cluster: run `{way_out}`, load that file by `redis-server --port 7000 --dir \
                 salvage --appendonly yes`, and move in from that server (docs/data.md#move-in); or "
            ),
        };
        writeln!(
            output,
            "the damage cannot be mended without loss. The other nodes have the entries: start this node in its cluster, or \
             remove it and let a new one join. Where there is no other node, {way_out}give up what is damaged and all behind it: \
             raftlog-tool repair --truncate-at {first} --accept-data-loss {directory}"
        )?;
    }
    Ok(())
}

fn print_action(action: &Action, done: bool, output: &mut Output) -> std::io::Result<()> {
    let would = if done { "" } else { "would " };
    let past = |now: &'static str, then: &'static str| if done { then } else { now };
    match action {
        Action::Rewrite { file, offset, what, .. } => writeln!(
            output,
            "known: {would}{} {what}, {} at offset {offset}",
            past("write anew", "wrote anew"),
            file_name(file),
        ),
        Action::Lengthen { file, from, to, distrusted } => writeln!(
            output,
            "cut short: {would}{} {} of {from} bytes its length back, {to} bytes{}",
            past("give", "gave"),
            file_name(file),
            match (distrusted, done) {
                (false, _) => "",
                (true, true) => "; the node does not vote until it has caught up with the others",
                (true, false) =>
                    "; if there are other nodes, this one does not vote until it has caught up with them",
            },
        ),
        Action::ZeroTorn { file, offset, bytes, reason } => writeln!(
            output,
            "torn: {would}{} {bytes} bytes of {} from offset {offset}, never acknowledged ({reason})",
            past("zero", "zeroed"),
            file_name(file),
        ),
        Action::RebuildIndex { file, .. } => writeln!(
            output,
            "index: {would}{} {} anew from its segment",
            past("make", "made"),
            file_name(file)
        ),
        Action::Truncate(cut) => {
            let part = match cut.offset {
                0 => "whole".to_string(),
                offset => format!("from offset {offset}"),
            };
            let (verb, file) = (past("cut", "cut"), file_name(&cut.file));
            writeln!(output, "cut: {would}{verb} entry {} and all after it: {file} {part}", cut.index)?;
            if !cut.moved.is_empty() {
                writeln!(output, "cut: {would}{} {}", past("move aside", "moved aside"), names(&cut.moved))?;
            }
            Ok(())
        }
    }
}

fn names(files: &[PathBuf]) -> String {
    files.iter().map(|file: &PathBuf| file_name(Path::new(file))).collect::<Vec<_>>().join(" ")
}
