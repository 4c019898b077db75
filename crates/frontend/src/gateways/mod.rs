//! Recognizes the commands and logins to which a gateway's own server would give a wrong or partial answer.
//!
//! A gateway looks like a plain master. But its own dataset is empty, it learns of the cluster's users with a delay,
//! and it reaches only one group.

pub mod member_settings;
pub mod notified;
pub mod recorder;
pub mod tap_rights;

use crate::command_table::{Class, Known, Step};
use crate::keyspace::Commands;
use crate::shared_config::Local;
use crate::shared_config::logins::Attempt;
use redisraft_model::server::server_description::ServerDescription;
use redisraft_model::shared_config::rules;
use redisraft_model::status::{State, Status};
use redisraft_resp::Reply;
use redisraft_text::echo;

const AWAITS_USERS: &str = "LOADING this gateway has not yet got the users of its cluster from a member";
const UNKNOWN_RULES: &str = "ERR this gateway's server does not know an ACL rule of this user: give it the version and modules of the members";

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

/// The error for an `AUTH` or `HELLO` whose password the server would call wrong, although it may be right.
pub fn refusal_of_login(
    words: &[&[u8]],
    status: &Status,
    shared: &Local,
    server: &impl Commands,
) -> Option<&'static str> {
    // The status reports that users are shared a moment before the server has those users.
    let awaits_users = !shared.state().is_on() && (status.state != State::Up || status.shares_config);
    Attempt::all_of(|at| words.get(at).copied()).into_iter().find_map(|attempt| {
        let Attempt::Password { user, password } = attempt else { return None };
        let proof = rules::of_password(password);
        if awaits_users {
            let own = server.call(0, &[b"ACL", b"GETUSER", user]).unwrap_or(Reply::Nil);
            return (!accepts(&own, &proof[1..], words.len() > 2)).then_some(AWAITS_USERS);
        }
        let refused = shared.state().users.get(user).filter(|_| shared.refuses(user))?;
        (rules::is_on(&refused.rules) && rules::accepts(&refused.rules, &[&proof])).then_some(UNKNOWN_RULES)
    })
}

/// Whether the server accepts the password with this hash for `user`, a reply of `ACL GETUSER`. `AUTH <password>` without
/// a name fails if the default user needs no password.
fn accepts(user: &Reply, hash: &[u8], is_named: bool) -> bool {
    let has = |field, wanted: &[u8]| {
        user.field(field).is_some_and(|list| list.elements().iter().any(|it| it.bytes() == Some(wanted)))
    };
    has("flags", b"on") && (has("passwords", hash) || is_named && has("flags", b"nopass"))
}
