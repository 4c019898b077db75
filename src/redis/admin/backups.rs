//! `RAFT.BACKUP NOW` and `RAFT.BACKUP LIST`.

use crate::model::bridge::AdminRequest;
use crate::model::status::backups::none_here;
use crate::redis::admin::{tickets, Admin};
use crate::redis::config::module_settings;
use crate::redis::sys::api::{Ctx, Done, Str};
use crate::views::backups;

pub fn backup_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let is = |name: &[u8]| words.len() == 2 && words[1].bytes().eq_ignore_ascii_case(name);
    let (status, is_on) = (state.serving.bridge.status(), !module_settings::current().backup_dir.is_empty());
    if is(b"list") {
        ctx.reply_tree(&backups::list(&status, is_on))
    } else if is(b"now") && is_on {
        tickets::ask(ctx, state, AdminRequest::BackUp)
    } else if is(b"now") {
        ctx.reply_error(&format!("ERR {}", none_here(&status)))
    } else {
        ctx.reply_error("ERR RAFT.BACKUP takes NOW or LIST")
    }
}
