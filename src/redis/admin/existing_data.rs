//! The data that a server has before it is in a cluster: in memory, and in files that it has not loaded.

use crate::redis::sys::api::{Ctx, info};
use redisraft_machine::existing_data::{self, LoadedDump, Places};
use redisraft_model::shared_config::Change;
use redisraft_resp::info_databases;
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

/// The dump that the server has loaded at startup, if there was one. Not set after `MODULE LOAD`, when it had all its data.
static LOADED: OnceLock<Option<LoadedDump>> = OnceLock::new();
/// `rdb_last_save_time` when the module was loaded. Before the first save, that is the server's start time.
static FIRST_SAVE_TIME_S: OnceLock<Option<u64>> = OnceLock::new();

/// Records which dump the server is about to load. Call this while the module loads, which at startup comes first.
pub fn note(ctx: &Ctx) -> Result<(), String> {
    let places = places(ctx)?;
    FIRST_SAVE_TIME_S.get_or_init(|| info::field(ctx, "persistence", "rdb_last_save_time"));
    if info::is_starting(ctx) {
        LOADED.get_or_init(|| LoadedDump::at(places.directory.join(places.dump)));
    }
    Ok(())
}

/// The users and settings in the dump that the server is about to load.
pub fn shared_config(ctx: &Ctx) -> Result<Option<Change>, String> {
    let Places { directory, dump, .. } = places(ctx)?;
    Ok(info::is_starting(ctx).then(|| existing_data::shared_config(&directory.join(dump))).flatten())
}

/// Returns an error that describes the server's keys and functions, if it has any.
pub fn has_none(ctx: &Ctx) -> Result<(), String> {
    let keyspace = ctx.call(&["INFO", "keyspace"])?.text();
    let mut found: Vec<String> = info_databases(&keyspace).map(|database| database.line.into()).collect();
    let libraries = ctx.call(&["FUNCTION", "LIST"])?.to_reply().elements().len();
    if libraries > 0 {
        found.push(format!("{libraries} libraries of functions"));
    }
    match found.is_empty() {
        true => Ok(()),
        false => Err(format!("this server holds data ({})", found.join("; "))),
    }
}

/// Returns an error that names data which a new cluster would lack, and says how to load it.
pub fn is_all_loaded(ctx: &Ctx, holds_data: bool) -> Result<(), String> {
    let Some(loaded) = LOADED.get() else { return Ok(()) };
    let found = places(ctx)?.left_out(loaded.as_ref(), last_save(ctx), holds_data);
    found.map_or(Ok(()), |(path, remedy)| {
        Err(format!(
            "{} holds data that this server has not loaded. To begin with it: {remedy}. To begin without it: add FORCE",
            path.display()
        ))
    })
}

fn places(ctx: &Ctx) -> Result<Places, String> {
    let text = |name: &str| ctx.config_get(name);
    Ok(Places {
        directory: text("dir")?.into(),
        dump: text("dbfilename")?,
        append_directory: text("appenddirname")?,
        append_file: text("appendfilename")?,
    })
}

/// When the server last wrote its dump, if it did.
fn last_save(ctx: &Ctx) -> Option<SystemTime> {
    let field = |name| info::field::<u64>(ctx, "persistence", name);
    // `CONFIG RESETSTAT` clears `rdb_saves`, so that count is used only to detect a save in the server's first second.
    let is_saved =
        |time_s: &u64| FIRST_SAVE_TIME_S.get() != Some(&Some(*time_s)) || field("rdb_saves") != Some(0);
    let time_s = field("rdb_last_save_time").filter(is_saved)?;
    Some(SystemTime::UNIX_EPOCH + Duration::from_secs(time_s))
}
