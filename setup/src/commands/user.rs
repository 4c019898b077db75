//! `redis-raft user`: the logins of programs. Each is an ordinary ACL user, whose random passwords nothing stores.

use super::admin::Admin;
use super::password;
use crate::cli::UserCommand;
use crate::connection::{Failure, Login};
use crate::files::gateway::{self, Gateway};
use crate::files::node::{self, Node};
use crate::ledger::{self, Ledger, User};
use crate::machine::layout::Layout;
use crate::{Result, note, say};

/// All commands but an administrator's. Job queues list their workers by `CLIENT LIST`.
const COMMANDS: [&str; 3] = ["+@all", "-@admin", "+client|list"];
/// These commands reach beyond the keys that they name, or beyond the cluster.
const NO_FLUSH: [&str; 6] =
    ["-flushall", "-flushdb", "-swapdb", "-migrate", "-function|flush", "-function|restore"];

pub fn run(layout: &Layout, command: &UserCommand, is_dry_run: bool) -> Result<()> {
    let node = Node::require(layout)?;
    let mut admin = Admin::of_node(layout, &node, is_dry_run)?;
    let ledger = admin.view()?.ledger;
    let existing = |admin: &mut Admin, name: &str| {
        program(admin, &ledger, name)?
            .ok_or_else(|| format!("there is no user {name}: `redis-raft user list` shows all"))
    };
    match command {
        UserCommand::Add { name, prefixes, allow_flush } => {
            if let Some(user) = program(&mut admin, &ledger, name)? {
                check_repeated(&mut admin, user, prefixes, *allow_flush)?;
            }
            let login =
                add_password(&mut admin, &ledger, name, prefixes, *allow_flush, password::generate()?)?;
            admin.conclude(|| print_url(layout, &node, login))
        }
        UserCommand::Narrow { name, prefixes } => {
            let user = existing(&mut admin, name)?;
            let mut rules = NO_FLUSH.map(String::from).to_vec();
            if user.rules.iter().any(|rule| rule.starts_with('(') || rule.starts_with("role=")) {
                return Err(format!("{name} has rights by a selector or a role: narrow it by ACL SETUSER"));
            }
            if !prefixes.is_empty() {
                rules.extend(
                    ["resetkeys".into(), "resetchannels".into()].into_iter().chain(patterns(prefixes)),
                );
            }
            admin.set(name, &rules)?;
            let ledger = admin.view()?.ledger;
            admin.conclude(|| list(&ledger, |user| user.name == name))
        }
        UserCommand::Rotate { name, begin, finish } => {
            let user = existing(&mut admin, name)?;
            let mut former = Vec::from_iter(user.passwords());
            let login = match finish {
                true => former.pop().and(None),
                false => Some(add_password(&mut admin, &ledger, name, &[], false, password::generate()?)?),
            };
            if !begin && !former.is_empty() {
                admin.end_passwords(name, &former)?;
                // A server does not know which password a connection has used, and the program has the newest by now.
                if !finish {
                    admin.disconnect(name)?;
                }
            }
            admin.conclude(|| {
                note(&match (begin, finish) {
                    (true, _) => format!(
                        "The former passwords are valid until `redis-raft user rotate {name} --finish`."
                    ),
                    (_, true) => {
                        format!("Only the newest password of {name} logs in. Open connections stay.")
                    }
                    _ => format!("Only the new password of {name} logs in, and its connections are closed."),
                });
                login.map_or(Ok(()), |login| print_url(layout, &node, login))
            })
        }
        UserCommand::Remove { name } => {
            let exists = program(&mut admin, &ledger, name)?.is_some();
            if exists {
                admin.delete(name)?;
            }
            admin.conclude(|| {
                note(&match exists {
                    true => {
                        format!("The user {name} is removed, and its connections are closed. Its keys stay.")
                    }
                    false => format!("There is no user {name}. `redis-raft user list` shows all."),
                });
                Ok(())
            })
        }
        UserCommand::List => list(&ledger, |user| user.name != node.cluster.administrator.user),
    }
}

/// The user of that name, if there is one. Fails unless the name is free for a program, or a program's.
pub fn program<'a>(admin: &mut Admin, ledger: &'a Ledger, name: &str) -> Result<Option<User<'a>>> {
    let user = ledger.user(name);
    match name == gateway::OWN_USER || user.is_some() && may_run(admin, name, &["ACL", "SETUSER", name])? {
        true => Err(format!("{name} is an administrator, and no program: choose another name")),
        false => Ok(user),
    }
}

/// A user that another machine has just removed may run nothing.
fn may_run(admin: &mut Admin, user: &str, words: &[&str]) -> Result<bool> {
    admin.ask(|connection| match connection.call(&[&["ACL", "DRYRUN", user], words].concat()) {
        Err(Failure::Refused(error)) if error == format!("ERR User '{user}' not found") => Ok(false),
        reply => Ok(reply?.bytes() == Some(b"OK")),
    })
}

/// Gives the program `name` a further password. The rights count only for a new user.
pub fn add_password(
    admin: &mut Admin,
    ledger: &Ledger,
    name: &str,
    prefixes: &[String],
    may_flush: bool,
    password: String,
) -> Result<Login> {
    let mut rules = vec![ledger::password_rule(&password)];
    match ledger.user(name) {
        Some(user) => check_usable(user)?,
        None => {
            let refused = NO_FLUSH.into_iter().filter(|_| !may_flush);
            rules
                .extend(["on", "resetchannels"].into_iter().chain(COMMANDS).chain(refused).map(String::from));
            rules.extend(patterns(prefixes));
        }
    }
    admin.set(name, &rules)?;
    Ok(Login { user: name.into(), password })
}

/// Fails if a new password would not log in, or would lock the user's clients out.
pub fn check_usable(user: User) -> Result<()> {
    match (user.has("on"), user.has("nopass")) {
        (true, false) => Ok(()),
        (false, _) => Err(format!("the user {0} is off: run `redis-raft cli ACL SETUSER {0} on`", user.name)),
        (_, true) => Err(format!("the user {} takes any password: give it one by ACL SETUSER", user.name)),
    }
}

/// A repeated `add` gives a further password, but only for the rights that it asks for.
fn check_repeated(admin: &mut Admin, user: User, prefixes: &[String], may_flush: bool) -> Result<()> {
    let (own, asked) = (Vec::from_iter(user.rules.iter().filter(|it| is_pattern(it))), patterns(prefixes));
    let has_same_keys = own.iter().all(|it| asked.contains(it)) && asked.iter().all(|it| own.contains(&it));
    match has_same_keys && may_run(admin, user.name, &["SWAPDB", "0", "0"])? == may_flush {
        true => Ok(()),
        false => Err(format!(
            "the user {} exists, with other rights. `redis-raft user rotate` gives it a new password, and `redis-raft \
             user narrow` other keys",
            user.name
        )),
    }
}

fn is_pattern(rule: &str) -> bool {
    rule.starts_with(['~', '%', '&'])
}

/// The rules for the keys and channels that begin with one of `prefixes`, or for all if there is none.
fn patterns(prefixes: &[String]) -> Vec<String> {
    let all = [String::new()];
    let prefixes = if prefixes.is_empty() { &all } else { prefixes };
    let escaped = prefixes.iter().map(|it| it.replace('\\', r"\\").replace('?', r"\?").replace('[', r"\["));
    escaped.flat_map(|prefix| [format!("~{prefix}*"), format!("&{prefix}*")]).collect()
}

fn print_url(layout: &Layout, node: &Node, login: Login) -> Result<()> {
    note(&format!(
        "Give the program this URL, which works at every gateway, and is not shown again. Without a gateway, write \
         rediss:// and {}, and trust {}.\n",
        node.address,
        node::authorities_file(layout).display()
    ));
    say(&Gateway::new(gateway::DEFAULT_PORT, login).url())
}

fn list(ledger: &Ledger, is_wanted: impl Fn(&User) -> bool) -> Result<()> {
    let users = Vec::from_iter(ledger.users().filter(|it| !ledger::is_record(it.name) && is_wanted(it)));
    let width = users.iter().map(|user| user.name.len()).max().unwrap_or(0).max(4);
    say(&format!("{:width$}  PASSWORDS  RIGHTS", "USER"))?;
    for user in users {
        // The module adds rights to its own commands to every user.
        let is_shown = |it: &&String| {
            let rule = it.to_ascii_lowercase();
            is_pattern(it)
                || rule == "off"
                || rule.starts_with(['+', '-', '(']) && !rule.starts_with("+raft")
                || rule == "+raft.tap"
        };
        let rights = Vec::from_iter(user.rules.iter().filter(is_shown).map(String::as_str)).join(" ");
        say(&format!("{:width$}  {:<9}  {rights}", user.name, user.passwords().count()))?;
    }
    Ok(())
}
