//! Recognizes the commands to which a gateway's own server would give a wrong or partial answer.
//!
//! A gateway looks like a plain master. But its own dataset is empty, it does not know the cluster's passwords
//! (`logins.rs`), and it reaches only one group. `tickets.rs` and `audience.rs` are a member's side.

pub mod audience;
pub mod logins;
pub mod member_settings;
pub mod notified;
pub mod recorder;
pub mod roster;
pub mod tickets;

use crate::command_table::{Class, Known, Step};
use redisraft_model::server::server_description::ServerDescription;
use redisraft_model::status::Status;
use redisraft_text::echo;

/// The settings whose option `save` makes a signal write a dump.
pub const SHUTDOWN_SETTINGS: [&str; 2] = ["shutdown-on-sigint", "shutdown-on-sigterm"];

/// The subcommands of `DEBUG` that look at the local dataset.
const DEBUG_OF_DATASET: [&str; 10] = [
    "bitmap-raw",
    "digest",
    "digest-value",
    "htstats",
    "htstats-key",
    "listpack",
    "object",
    "quicklist",
    "sdslen",
    "ziplist",
];

fn matches(word: Option<&[u8]>, names: &[&str]) -> bool {
    word.is_some_and(|word| names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes())))
}

/// The server of the tapped member. `None` on a member, and before the first contact.
pub fn member_server(status: &Status) -> Option<&ServerDescription> {
    status.gateway.as_ref()?.server.as_ref()
}

/// Whether a command that is not forwarded would describe or store the gateway's own, empty dataset.
pub fn needs_dataset<'w>(word: impl Fn(usize) -> Option<&'w [u8]>) -> bool {
    matches(word(0), &["save", "bgsave", "bgrewriteaof", "hotkeys"])
        || matches(word(0), &["function"]) && matches(word(1), &["stats"])
        || matches(word(0), &["debug"]) && matches(word(1), &DEBUG_OF_DATASET)
}

/// The options of a shutdown with `nosave` in place of `save`. A gateway would refuse to restart if it found a dump.
pub fn without_save(options: &str) -> String {
    let options = options.split(' ').map(|option| if option == "save" { "nosave" } else { option });
    options.collect::<Vec<_>>().join(" ")
}

/// Whether a data command is about all keys, as `DBSIZE`, `SCAN`, `FLUSHALL` and `FT.SEARCH` are. Any read or write that
/// cannot name a key counts, except `FUNCTION`: each group has its own libraries.
#[inline]
pub fn covers_all_keys(known: &Known, name: &[u8]) -> bool {
    known.keys.is_none()
        && (!known.has_movable_keys || known.step == Step::WatchLog)
        && matches!(known.class, Class::Read | Class::Write | Class::Blocking { .. })
        && !matches(Some(name), &["function"])
}

/// The error for a command that [covers all keys](covers_all_keys), if the leader has only a part of them.
pub fn refusal_of_partial(name: &[u8], status: &Status) -> Option<String> {
    member_server(status).filter(|server| server.has_other_groups)?;
    let name = echo(name).to_ascii_uppercase();
    Some(format!(
        "ERR {name} covers all keys, but this gateway reaches only one of several groups: send it to a member of each group"
    ))
}
