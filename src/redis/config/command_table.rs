//! Reads the server's commands into a table.

use crate::redis::sys::api::Ctx;
use crate::redis::sys::internals::command_flags;
use redisraft_config::ignored_commands;
use redisraft_frontend::command_table::{CommandTable, renamed};
use redisraft_model::effects::keys;
use redisraft_model::settings::Settings;

pub fn read(ctx: &Ctx, settings: &Settings) -> Result<CommandTable, String> {
    // A gateway ignores no commands, because ignored commands would run on its empty dataset.
    let ignored = ignored_commands::listed(if settings.gateway { "" } else { &settings.ignored_commands });
    let mut commands = ctx.call(&["COMMAND"])?.to_reply();
    keys::learn(&commands);
    command_flags::complete(&mut commands)?;
    let mut table = CommandTable::parse(&commands, &ignored).map_err(|error| error.to_string())?;
    let blocking = table.blocking_names();
    let words =
        Vec::from_iter(["COMMAND", "DOCS", "SET"].into_iter().chain(blocking.iter().map(String::as_str)));
    table.learn_options(&ctx.call(&words)?.to_reply());
    let names = table.names();
    let words: Vec<&str> = ["COMMAND", "INFO"].into_iter().chain(names.iter().map(String::as_str)).collect();
    let moved = renamed(&names, &ctx.call(&words)?.to_reply()).map_err(|error| error.to_string())?;
    match moved.is_empty() {
        true => Ok(table),
        false => Err(format!(
            "rename-command has moved {}: a command under another name would pass by raft; remove rename-command and \
             use ACLs",
            moved.join(", ")
        )),
    }
}
