//! `export`: entries as one stream of commands that rebuilds the dataset.

use std::io::Write;
use std::ops::ControlFlow;
use std::time::{SystemTime, UNIX_EPOCH};

use jiff::{SignedDuration, Timestamp};
use redisraft_backup::{BackupError, Catalog, Moment, Past, Unread, utc};
use redisraft_model::shared_config::Change;
use redisraft_restore::past_dump::Progress::Reading;
use redisraft_storage::log::record::RecordType;
use redisraft_storage::log::{Kind, shell_word};

use crate::base::Base;
use crate::cli::ExportArguments;
use crate::effects::{EffectKeys, damage};
use crate::failure::{CLEAN, Failure};
use crate::progress::{Progress, Steps};
use crate::resp_stream::RespStream;
use crate::source::{HOLE_ADVICE, Source};
use crate::text::{Output, grouped};
use crate::time::{self, Crossings};
use crate::users::Users;
use crate::{backups, rdb};
use redisraft_resp::effects;

/// How far the leader's clock may be ahead of this machine's without being taken for wrong.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_secs(10);
/// The most ends that are offered for a time that is ambiguous.
const MAX_CHOICES: usize = 8;

pub fn run(arguments: &ExportArguments, output: &mut Output) -> Result<u8, Failure> {
    arguments.until.inspect(|until| time::say(until, "--until"));
    let export = |output: &mut Output, steps: &Steps| match backups::instead_of_log(&arguments.directory)? {
        Some((catalog, unread)) => of_backups(&catalog, &unread, arguments, output, steps),
        None if arguments.point.is_some() => Err(Failure::Usage(format!(
            "{} has no backups, and only backups list restore points: name a raft.backup-dir",
            arguments.directory.display()
        ))),
        None => of_log(arguments, output, steps),
    };
    match (&arguments.rdb, &arguments.add_users_to) {
        (Some(target), _) => rdb::write(target, arguments, |output, steps| Ok(export(output, steps)?.users))?,
        (None, Some(dump)) => {
            let mut nowhere = Output { writer: &mut std::io::sink(), colour: false };
            export(&mut nowhere, &Steps::hidden())?.users.add_to(dump, output)?
        }
        (None, None) => export(output, &Steps::hidden())?.note(),
    }
    Ok(CLEAN)
}

fn of_log(arguments: &ExportArguments, output: &mut Output, steps: &Steps) -> Result<Export, Failure> {
    let mut source = Source::open(&arguments.directory, Progress::beside_data(&arguments.directory))?;
    let base = arguments.base.as_ref().map(|path| Base::open(path, &source)).transpose()?;
    let to =
        arguments.until.map(|until| last_before(until.second, &mut source)).transpose()?.or(arguments.to);
    let from = base.as_ref().map(|base| first_after(base, to, &source)).transpose()?.or(arguments.from);
    let (from, to) = range(from, to, &source)?;
    source.outline.narrow(&(from..=to));
    let mut export = Export::begin(base, output)?;
    let total = to.min(source.outline.last_index).saturating_sub(from);
    let needs_users = arguments.add_users_to.is_some() || arguments.rdb.is_some();
    let read = source.read_entries("exporting", &mut |read| {
        let header = &read.record.header;
        steps.show(Reading { done: header.index.saturating_sub(from), total });
        let next = if header.index < to { ControlFlow::Continue(()) } else { ControlFlow::Break(()) };
        if read.record.record_type == RecordType::Membership && (from..=to).contains(&header.index) {
            export.users.take(Change::behind_members(read.record.payload));
        }
        let is_needed = match read.record.record_type {
            RecordType::Normal => true,
            RecordType::Membership => read.hole.is_some() && needs_users,
            _ => false,
        };
        if !(from..=to).contains(&header.index) || !is_needed {
            return Ok(next);
        }
        if let Some(hole) = read.hole {
            let last = header.index - 1;
            return Err(Failure::Damage(format!("{hole}; {HOLE_ADVICE}; or export up to --to {last}")));
        }
        let place = || format!("{} at offset {}", read.file.display(), read.record.offset);
        export.write(header.index, read.record.payload, place, output).map(|()| next)
    });
    export.end(read, (from, to.min(source.outline.last_index)), output)
}

/// Exports a moment of a backup directory: the dump before it, and the entries up to it.
fn of_backups(
    catalog: &Catalog,
    unread: &Unread,
    arguments: &ExportArguments,
    output: &mut Output,
    steps: &Steps,
) -> Result<Export, Failure> {
    let directory = &arguments.directory;
    if arguments.base.is_some() || arguments.from.is_some() {
        let text = "has backups, whose export begins with the right one: leave --base and --from out";
        return Err(Failure::Usage(format!("{} {text}", directory.display())));
    }
    let moment = match (arguments.until, arguments.to, arguments.point) {
        (Some(until), ..) => Moment::Time(until.second.as_second()),
        (_, Some(index), _) => Moment::Entry(index),
        (.., Some(name)) => {
            Moment::Entry(backups::only_folder(catalog, directory)?.point(name).map_err(Failure::Usage)?.1)
        }
        (None, None, None) => Moment::Entry(
            unread.checked_end(backups::only_folder(catalog, directory)?).map_err(backups::with_way_on)?,
        ),
    };
    let Past { backup, dump, index, entries } = catalog.at(moment).map_err(backups::with_way_on)?;
    eprintln!("raftlog-tool: the export begins with {}, and ends with entry {index}", backup.path.display());
    // Only the operator can tell whether the newest files are missing.
    if let Some(span) = catalog.spans().pop().filter(|_| arguments.all) {
        eprintln!("raftlog-tool: the last time in these backups is {}", utc(span.to));
    }
    let base = Base { file: dump, path: backup.path, end: None, index: backup.index, shared: None };
    let mut export = Export::begin(Some(base), output)?;
    let total = index - backup.index;
    let entries = (backup.index..).zip(entries);
    let mut entries = entries.inspect(|(last, _)| steps.show(Reading { done: last - backup.index, total }));
    let read = entries.try_for_each(|(last_whole, entry)| match entry {
        Ok(entry) if entry.kind == Kind::Normal => {
            export.write(entry.index, &entry.payload, || directory.display().to_string(), output)
        }
        Ok(entry) => {
            export.users.take(Change::behind_members(&entry.payload));
            Ok(())
        }
        Err(error @ BackupError::Damaged { .. }) => Err(Failure::Damage(format!(
            "{error}; add the files of the same folder of another node or copy, or {}",
            backups::export_up_to(last_whole)
        ))),
        Err(error) => Err(error.into()),
    });
    export.end(read, (backup.index + 1, index), output)
}

/// The commands that have been written.
struct Export {
    stream: RespStream,
    users: Users,
    /// The first and the last entry.
    range: (u64, u64),
    now_ms: u64,
    entries: u64,
    expired: u64,
}

impl Export {
    fn begin(base: Option<Base>, output: &mut Output) -> Result<Export, Failure> {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_millis() as u64);
        let mut stream = RespStream::default();
        let mut users = Users::default();
        users.take(base.as_ref().and_then(Base::shared));
        stream.replay = Some(base.map(|base| base.write(output)).transpose()?.unwrap_or_default());
        Ok(Export { stream, users, range: (0, 0), now_ms, entries: 0, expired: 0 })
    }

    /// Writes the commands of a normal entry. `place` says where it was read.
    fn write(
        &mut self,
        index: u64,
        payload: &[u8],
        place: impl Fn() -> String,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let mut walk = effects(payload);
        while let Some(effect) = walk.step() {
            self.expired += u64::from(effect.expires_at_ms().is_some_and(|at| at <= self.now_ms));
            self.stream.write(&effect, output)?;
        }
        if let Some(reason) = damage(&walk) {
            return Err(Failure::Damage(format!(
                "{}: entry {index} is not whole commands: {reason}; export up to --to {} instead",
                place(),
                index - 1
            )));
        }
        self.entries += u64::from(!time::is_timestamp(payload));
        Ok(())
    }

    /// `read` is the result of reading the entries of `range`.
    fn end(
        mut self,
        read: Result<(), Failure>,
        range: (u64, u64),
        output: &mut Output,
    ) -> Result<Export, Failure> {
        self.stream.end(output)?;
        output.flush()?;
        read.map(|()| Export { range, ..self })
    }

    fn note(&self) {
        note(&self.stream, self.entries, self.expired, self.range);
        self.users.note();
    }
}

/// The last entry before the leader's clock reached `until`, if it did so exactly once.
fn last_before(until: Timestamp, source: &mut Source) -> Result<u64, Failure> {
    let crossings = Crossings::of(until, source)?;
    let horizon = Timestamp::now() + CLOCK_TOLERANCE;
    let (directory, wanted) = (source.directory.display(), time::local(until));
    if let Some(step) = crossings.step_back() {
        let ends = crossings.forward.iter().take(MAX_CHOICES).map(|next| format!("--to {}", next.index - 1));
        let all = crossings.last.filter(|last| last.time < until).map(|_| "--all".to_string());
        return Err(Failure::Usage(format!(
            "{directory} does not say which writes were before {wanted}: {step}, and either time may be the wrong one. \
             Look at the entries with `dump`, and choose: {}",
            ends.chain(all).collect::<Vec<_>>().join(" or ")
        )));
    }
    Err(Failure::Usage(match (crossings.forward.first(), crossings.untimed, crossings.last) {
        (Some(next), Some(index), _) => format!(
            "{directory} does not say whether entry {index} was before {wanted}: that entry is purged or has no time, and the next known time is {}; name a later time, or use --to",
            time::local(next.time)
        ),
        (Some(next), None, _) if until <= horizon && next.time > horizon => format!(
            "{directory} does not say whether entry {} was before {wanted}: its time, {}, has not come yet, so the leader's clock \
             or this machine's is wrong. Look at the entries with `dump`, and use --to",
            next.index,
            time::local(next.time)
        ),
        (Some(next), None, _) => {
            let last =
                crossings.before.map(|last| format!("entry {}, of {}", last.index, time::local(last.time)));
            let (last, time) = (last.unwrap_or("no entry".into()), time::local(next.time));
            eprintln!("raftlog-tool: the export ends with {last}; the next is of {time}");
            return Ok(next.index - 1);
        }
        (None, _, Some(last)) => format!(
            "the last time in {directory} is {}, before {wanted}; take the log of a node that is up to date, or use --all if nothing was written since",
            time::local(last.time)
        ),
        (None, _, None) => {
            format!("{directory} holds no times, as leaders of release 0.1 log none; use --to")
        }
    }))
}

/// The first entry that `base` lacks, if the log leads from there to entry `to`.
fn first_after(base: &Base, to: Option<u64>, source: &Source) -> Result<u64, Failure> {
    let (path, index, first) = (base.path.display(), base.index, source.outline.first_index);
    let to = to.unwrap_or(source.outline.last_index);
    Err(Failure::Usage(match () {
        _ if index > to => {
            format!("{path} is of entry {index}, later than the wanted entry {to}; take an older backup")
        }
        _ if index + 1 < first => format!(
            "{path} is of entry {index}, and the log begins at entry {first}; take a newer backup, and raise raft.log-keep-size"
        ),
        _ => return Ok(index + 1),
    }))
}

/// First and last index, checked against what is there.
fn range(from: Option<u64>, wanted: Option<u64>, source: &Source) -> Result<(u64, u64), Failure> {
    let outline = &source.outline;
    let (first, last) = (outline.first_index, outline.last_index);
    let directory = shell_word(&source.directory);
    let from = from.unwrap_or(1);
    if from < first {
        return Err(Failure::Usage(begins_late(source, wanted)));
    }
    // With `--all`, damage that ends the log is an error.
    let to = wanted.unwrap_or(u64::MAX);
    if wanted.is_some() && to > last {
        if let Some(failure) = outline.failure() {
            return Err(failure);
        }
        return Err(Failure::Usage(format!(
            "{directory} ends at entry {last}, before --to {to}; take the log of a node that holds it"
        )));
    }
    if from > to.saturating_add(1) {
        return Err(Failure::Usage(format!("--from {from} is greater than --to {to}")));
    }
    Ok((from, to))
}

/// Explains why an export cannot start at the first entry, and how to rebuild the dataset instead.
fn begins_late(source: &Source, to: Option<u64>) -> String {
    let (directory, first) = (source.directory.display(), source.outline.first_index);
    let begins = format!("{directory} begins at entry {first}: what was before was purged");
    let Some(about) = &source.snapshots.newest else {
        return format!(
            "{begins}, and no intact snapshot holds it; give --from {first} to export the rest alone"
        );
    };
    let (index, file) = (about.id.index, about.file_name());
    if to.is_some_and(|to| to < index) {
        return format!(
            "{begins}; the snapshot {file} is of entry {index}, later than wanted: the dataset of entry {} cannot be rebuilt from \
             here; another node, or a backup, may have an older snapshot (--base)",
            to.unwrap_or(0)
        );
    }
    let end = to.map_or("--all".into(), |to| format!("--to {to}"));
    format!(
        "{begins}; the snapshot holds everything up to entry {index}. Add --base {directory} to begin with it. Or start a plain server with a copy of \
         {directory}/{file} as its dump.rdb, and give it what follows: \
         raftlog-tool export --from {} {end} {directory}",
        index + 1
    )
}

fn note(stream: &RespStream, entries: u64, expired: u64, (from, to): (u64, u64)) {
    let commands = grouped(stream.commands);
    eprintln!("raftlog-tool: {commands} commands of {} entries in {from}..={to}", grouped(entries));
    if expired > 0 {
        eprintln!(
            "raftlog-tool: {} commands set a time to live that is over now: sent by a client, they remove the key at \
             once, and later commands do not find it; load the export as an append only file for the exact \
             dataset (see `raftlog-tool help export`)",
            grouped(expired)
        );
    }
}
