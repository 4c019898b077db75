//! ACL checks for wrapped commands: `RAFT <command>` needs the user's right to the inner command.
//!
//! The server checks the wrapper first, so every user is granted the rights in [`GRANTED`]: at startup, in each
//! `ACL SETUSER` (the filter appends them), and within `ACL LOAD`, before any other command can run. These rights allow
//! nothing by themselves, because the inner command is checked against the same user before it runs.

use crate::redis::sys::api::users::{self, User};
use crate::redis::sys::api::{self, Ctx, OwnedStr, Str};
use crate::redis::sys::internals::procedures;
use redisraft_admin::past;
use redisraft_config::saved_files::GRANTED;

/// Gives every user the rights of [`GRANTED`].
pub fn grant(ctx: &Ctx) {
    if let Err(error) = try_to_grant(ctx) {
        log::error!("cannot grant +raft, so restricted users cannot run data commands: {error}");
    }
}

fn try_to_grant(ctx: &Ctx) -> Result<(), String> {
    // A user's name need not be UTF-8.
    for name in ctx.call(&["ACL", "USERS"])?.strings() {
        let words = [&b"ACL"[..], b"SETUSER", &name].into_iter().chain(GRANTED.map(str::as_bytes));
        ctx.call(&words.collect::<Vec<_>>())?;
    }
    Ok(())
}

/// Returns a `NOPERM` error in the server's wording if the calling user may not run `command`.
pub fn refusal(ctx: &Ctx, command: &[&Str]) -> Option<String> {
    let name = ctx.user_name()?;
    let shown = name.lossy();
    match User::named(name) {
        Some(user) => refusal_for(&user, ctx, command),
        None => {
            Some(format!("NOPERM the rights of '{shown}', a user of another module, cannot be checked here"))
        }
    }
}

/// Like [`refusal`], for a command that the server has checked itself. Returns `None` for another module's user, whose
/// rights only the server knows.
pub fn refusal_of_known(ctx: &Ctx, command: &[&Str]) -> Option<String> {
    refusal_for(&User::named(ctx.user_name()?)?, ctx, command)
}

/// As [`refusal`], for this user.
pub fn refusal_for(user: &User, ctx: &Ctx, command: &[&Str]) -> Option<String> {
    if user.may_run(ctx, command) {
        return None;
    }
    Some(match ctx.keys(command).iter().all(|key| user.may_use(key)) {
        false => {
            "NOPERM this user has no permissions to access one of the keys used as arguments".to_string()
        }
        true => format!(
            "NOPERM this user has no permissions to run the '{}' command",
            command[0].lossy().to_ascii_lowercase()
        ),
    })
}

/// Whether the server lets `user` run `command` in every database that clients use. A group has only database 0.
pub fn allows_in_all_databases(user: &User, ctx: &Ctx, command: &[&Str], is_group: bool) -> bool {
    let count = if users::has_database_rights() && !is_group { i32::MAX } else { 1 };
    (0..count).take_while(|at| ctx.has_database(*at)).all(|at| user.check(|| at, command).is_ok())
}

/// As [`refusal_of_known`], for a command that shows the keys of all databases.
pub fn refusal_in_any_database(ctx: &Ctx, command: &[&Str], is_group: bool) -> Option<String> {
    let user = User::named(ctx.user_name()?)?;
    refusal_for(&user, ctx, command).or_else(|| {
        let name = command[0].lossy().to_ascii_uppercase();
        (!allows_in_all_databases(&user, ctx, command, is_group))
            .then(|| format!("NOPERM {name} needs a user with the right to all databases"))
    })
}

/// The error for the user of this name, if it has `command` only by a category, which grants no view of the past.
pub fn refusal_of_past(ctx: &Ctx, name: &[u8], command: &str) -> Option<String> {
    let user = User::named(OwnedStr::new(name))?;
    let grant = if procedures::exists(b"acl") { &past::GRANT[..] } else { &past::GRANT_WITHOUT_ACL };
    if OwnedStr::with(grant, |grant| user.may_run(ctx, grant)) {
        return None;
    }
    let description = ctx.call(&[&b"ACL"[..], b"GETUSER", name]).ok().map(|reply| reply.to_reply());
    let is_named = description.is_some_and(|all| past::selectors(&all).any(|it| past::names(it, command)));
    (!is_named).then(|| past::refusal(command))
}

/// As [`refusal_of_past`], for the calling user.
pub fn refusal_of_past_to_caller(ctx: &Ctx, command: &str) -> Option<String> {
    refusal_of_past(ctx, ctx.user_name()?.bytes(), command)
}

/// Restricts an administrative command to users who may run the server's own `@admin @dangerous` commands.
///
/// Since Redis 7.2 the command is in these categories, and the server checks them. On 7.0 it is in none, so even
/// `+@all -@admin -@dangerous` would allow it. There the user needs the right to `REPLICAOF`, or to this command by name.
pub fn refusal_of_administrative(ctx: &Ctx, command: &[&Str]) -> Option<String> {
    if api::is_since_7_2() {
        return None;
    }
    let refusal = OwnedStr::with(&["REPLICAOF", "NO", "ONE"], |command| refusal(ctx, command))?;
    let [name, subcommand] =
        [0, 1].map(|at| command.get(at).map_or(String::new(), |word| word.lossy().to_ascii_lowercase()));
    let rules = ctx.user_name().and_then(|user| ctx.call(&["ACL", "GETUSER", &user.lossy()]).ok());
    let asked = format!("{name} {subcommand}");
    match rules.is_some_and(|rules| past::selectors(&rules.to_reply()).any(|it| past::names(it, &asked))) {
        true => None,
        false => Some(refusal.replace("'replicaof'", &format!("'{name}'"))),
    }
}
