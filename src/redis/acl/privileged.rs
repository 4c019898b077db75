//! The administrators' commands, for those who have the right to the server's own of `@admin @dangerous`.
//!
//! Since Redis 7.2 a module can put its commands into these categories, and the server checks them. On 7.0 they are in none,
//! so that `+@all -@admin -@dangerous` lets everybody run them: there they are checked here.

use crate::redis::ffi::{self, Context, OwnedText, Text};
use crate::redis::{acl, admin, data, sender, topology};
use crate::server::commands::Tree;
use std::ffi::{c_int, CStr};

const COMMANDS: [(&CStr, ffi::CommandFunction); 5] = [
    (c"RAFT.CLUSTER", admin::cluster_command),
    (c"RAFT.NODE", admin::node_command),
    (c"RAFT.TRANSFER_LEADER", admin::transfer_command),
    (c"RAFT.INFO", topology::info_command),
    (c"RAFT.DEBUG", data::debug_command),
];

pub fn register(ctx: Context) -> Result<(), String> {
    for (name, _) in COMMANDS {
        ffi::create_command(ctx, name, run, c"admin allow-stale allow-loading deny-script")?;
        ffi::categorize(ctx, name, c"admin dangerous")?;
    }
    Ok(())
}

unsafe extern "C" fn run(ctx: Context, argv: *mut Text, argc: c_int) -> c_int {
    let words = ffi::arguments(argv, argc);
    sender::learn(ffi::client_id(ctx)); // before `RAFT.CLUSTER INIT` makes this node a leader
    if let Some(refusal) = refusal(ctx, words) {
        return ffi::reply_error(ctx, &refusal);
    }
    let name = ffi::bytes(words[0]);
    match COMMANDS.iter().find(|(own, _)| name.eq_ignore_ascii_case(own.to_bytes())) {
        Some((_, command)) => command(ctx, argv, argc),
        None => ffi::reply_error(ctx, "ERR unknown command"),
    }
}

/// The server has found that the user may run the command. That counts if it has looked at the categories, or if the user
/// was given the command by its name: so a user who is there for nodes that join needs nothing else.
fn refusal(ctx: Context, command: &[Text]) -> Option<String> {
    if ffi::is_since_7_2() {
        return None;
    }
    let administers = [&b"REPLICAOF"[..], b"NO", b"ONE"].map(OwnedText::new);
    let refusal = acl::refusal(ctx, &administers.each_ref().map(|word| word.0))?;
    let [name, subcommand] =
        [0, 1].map(|at| command.get(at).map_or(String::new(), |word| ffi::lossy(*word).to_ascii_lowercase()));
    let rules =
        acl::user_name(ctx).and_then(|user| ffi::call(ctx, &["ACL", "GETUSER", &ffi::lossy(user.0)]).ok());
    let named = [format!("+{name}"), format!("+{name}|{subcommand}")];
    match rules.is_some_and(|rules| is_named(&rules.tree(), &named)) {
        true => None,
        false => Some(refusal.replace("'replicaof'", &format!("'{name}'"))),
    }
}

/// Whether one of the rules stands somewhere in the reply of `ACL GETUSER`. Nothing else in it begins with a `+`.
fn is_named(reply: &Tree, rules: &[String; 2]) -> bool {
    match reply {
        Tree::Array(parts) => parts.iter().any(|part| is_named(part, rules)),
        Tree::Text(text) => {
            text.split(' ').any(|word| rules.iter().any(|rule| word.eq_ignore_ascii_case(rule)))
        }
        _ => false,
    }
}
