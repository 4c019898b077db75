//! `RAFT.RESTORE`: checks the caller, and hands the order to `src/restore/`.

use crate::redis::admin::tickets::{self, Form, LONG_MS};
use crate::redis::admin::Admin;
use crate::redis::config::module_settings;
use crate::redis::sys::api::users::User;
use crate::redis::sys::api::{Ctx, Done, OwnedStr, Str};
use crate::redis::sys::internals::symbols;
use crate::restore::{Local, Order, Recipe, COPIED_SETTINGS};
use crate::server::tree::Tree;
use crate::server::views::NO_CLUSTER;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

pub fn restore_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    run(ctx, state, words).unwrap_or_else(|reason| ctx.reply_error(&format!("ERR {reason}")))
}

fn run(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Result<Done, String> {
    let order = Order::parse(&words[1..].iter().map(|word| word.bytes()).collect::<Vec<_>>())?;
    let user = ctx.user_name().map_or(Vec::new(), |name| name.bytes().to_vec());
    // A plan names keys, too. No pattern short of `*` matches both of these.
    let has_all_keys =
        |user: User| ["", "\u{1}any key\u{2}"].iter().all(|key| user.may_use(&OwnedStr::new(key)));
    if !User::named(OwnedStr::new(&user)).is_none_or(has_all_keys) {
        return Ok(ctx.reply_error("NOPERM RAFT.RESTORE needs the right to read and write all keys"));
    }
    if !state.serving.roles.is_member() {
        return Ok(ctx.reply_error(NO_CLUSTER));
    }
    let restorer = state.restorer;
    Ok(match order {
        Order::Status => tickets::reply_lines(ctx, &restorer.status()),
        Order::Cancel => restorer.cancel().map(|()| ctx.reply_status("OK"))?,
        Order::Confirm(id) => {
            tickets::block(ctx, state, Form::Lines, LONG_MS, |ticket| restorer.confirm(&id, &user, ticket))
        }
        Order::Plan(wish) => {
            let directory = module_settings::current().backup_dir.clone();
            let backups = (!directory.is_empty()).then(|| directory.into());
            let local = Local { user, recipe: recipe(ctx)?, backups };
            tickets::block(ctx, state, Form::Lines, LONG_MS, |ticket| restorer.plan(wish, local, ticket))
        }
    })
}

fn recipe(ctx: &Ctx) -> Result<Recipe, String> {
    let settings = ctx.call(&[&["CONFIG", "GET"][..], &COPIED_SETTINGS].concat())?.strings();
    let is_set = |pair: &&[Vec<u8>]| !pair[1].is_empty();
    let mut lines: Vec<Vec<Vec<u8>>> = settings.chunks_exact(2).filter(is_set).map(<[_]>::to_vec).collect();
    if let Ok(Tree::Array(modules)) = ctx.call(&["MODULE", "LIST"]).map(|reply| reply.tree()) {
        lines.extend(modules.iter().filter_map(load_line));
    }
    Ok(Recipe { lines, code_address: symbols::code_address() })
}

/// Leaves out this module, and those that a server loads by itself.
fn load_line(module: &Tree) -> Option<Vec<Vec<u8>>> {
    let (Tree::Text(name), Tree::Text(path)) = (module.field("name")?, module.field("path")?) else {
        return None;
    };
    if path.is_empty() || name == "lua" || name == "raft" || name.starts_with("raft-again") {
        return None;
    }
    let path = if path.contains('/') { std::path::absolute(path).ok()? } else { Path::new(path).into() };
    let mut line = vec![b"loadmodule".to_vec(), path.into_os_string().into_vec()];
    if let Some(Tree::Array(arguments)) = module.field("args") {
        line.extend(arguments.iter().filter_map(|word| match word {
            Tree::Text(word) => Some(word.clone().into_bytes()),
            _ => None,
        }));
    }
    Some(line)
}
