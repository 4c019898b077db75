//! `find`: the commands that wrote a key.

use std::io::Write;
use std::ops::ControlFlow;

use redisraft_storage::log::record::RecordType;
use serde::Serialize;

use crate::backups;
use crate::cli::{FindArguments, ListFormat};
use crate::failure::{CLEAN, Failure, despite_damage};
use crate::object::{CommandObject, SCHEMA};
use crate::progress::Progress;
use crate::select::Filter;
use crate::source::{Item, Source};
use crate::text::{self, Output};
use redisraft_resp::{Effect, effects};

/// A command that was found. The key is in `command`, unless it concerns all keys.
#[derive(Serialize)]
struct FoundCommand<'r> {
    schema: u64,
    #[serde(rename = "type")]
    type_name: &'static str,
    index: u64,
    term: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    /// Position among the commands of the entry, from 1.
    position: usize,
    #[serde(flatten)]
    command: CommandObject<'r>,
}

pub fn run(arguments: &FindArguments, output: &mut Output) -> Result<u8, Failure> {
    let (directory, selection) = (&arguments.directory, &arguments.selection);
    let filter = Filter::new(selection, Some(&arguments.key), false);
    if let Some((catalog, _)) = backups::instead_of_log(directory)? {
        let folder = backups::only_folder(&catalog, directory)?;
        selection.say_if_reversed();
        for (flag, given) in [("--since", selection.since), ("--until", selection.until)] {
            given.inspect(|given| crate::time::say(given, flag));
        }
        return search(arguments, &filter, output, &mut |_, visit| {
            backups::read(folder, filter.indexes(), visit)
        });
    }
    let mut source = Source::open(directory, Progress::beside_data(directory))?;
    selection.say_times(&mut source)?;
    search(arguments, &filter, output, &mut |what, visit| source.read(what, visit))
        .inspect(|_| source.note_torn())
}

type Visit<'v> = dyn FnMut(Item<'_>) -> Result<ControlFlow<()>, Failure> + 'v;

/// `read` makes one pass over the entries, and is told its purpose.
fn search(
    arguments: &FindArguments,
    filter: &Filter,
    output: &mut Output,
    read: &mut dyn FnMut(&'static str, &mut Visit) -> Result<(), Failure>,
) -> Result<u8, Failure> {
    let mut skip = 0;
    if let Some(last) = arguments.last {
        let mut count = 0u64;
        let counting = read("counting", &mut |item| {
            each(filter, &item, &mut |_, _| {
                count += 1;
                Ok(())
            })
        });
        despite_damage(counting)?;
        skip = count.saturating_sub(last);
    }
    let mut found = 0u64;
    let read = read("searching", &mut |item| {
        each(filter, &item, &mut |position, effect| {
            if skip > 0 {
                skip -= 1;
                return Ok(());
            }
            found += 1;
            print(arguments, &item, position, effect, output)
        })
    });
    output.flush()?;
    read?;
    if found == 0 {
        eprintln!("raftlog-tool: no command in {} writes such a key", arguments.directory.display());
    }
    Ok(CLEAN)
}

/// Calls `take` for every command of an entry that wrote the key, and for those that concern all keys.
fn each(
    filter: &Filter,
    item: &Item,
    take: &mut dyn FnMut(usize, &Effect) -> Result<(), Failure>,
) -> Result<ControlFlow<()>, Failure> {
    if !filter.takes_record(item) || item.read.record.record_type != RecordType::Normal {
        return Ok(ControlFlow::Continue(()));
    }
    let mut walk = effects(item.read.record.payload);
    let mut position = 0;
    while let Some(effect) = walk.step() {
        position += 1;
        if filter.takes_command(&effect) || filter.concerns(&effect) {
            take(position, &effect)?;
        }
    }
    Ok(ControlFlow::Continue(()))
}

fn print(
    arguments: &FindArguments,
    item: &Item,
    position: usize,
    effect: &Effect,
    output: &mut Output,
) -> Result<(), Failure> {
    let header = &item.read.record.header;
    if arguments.format == ListFormat::Jsonl {
        let command = CommandObject::of(effect);
        let (index, term) = (header.index, header.term);
        let time = item.time.map(|time| time.to_string());
        let found = FoundCommand { schema: SCHEMA, type_name: "find", index, term, time, position, command };
        serde_json::to_writer(&mut *output.writer, &found)?;
    } else {
        output.styled(text::INDEX, &header.index.to_string())?;
        write!(output, " term {} ", header.term)?;
        output.styled(text::QUIET, &format!("[{}] ", effect.database))?;
        output.command(effect, arguments.values)?;
        output.time(item.time)?;
    }
    Ok(output.write_all(b"\n")?)
}
