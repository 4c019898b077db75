//! `RAFT.BACKUP`.

use crate::redis::admin::{Admin, groups, replies, requests};
use crate::redis::config::module_settings;
use crate::redis::sys::api::{Ctx, Done, Str};
use redisraft_groups::admin::{AdminCommand, GroupRequest};
use redisraft_introspection::backups;
use redisraft_model::bridge::AdminRequest;
use redisraft_model::status::backups::none_here;

const NO_GROUP: &str =
    "ERR RAFT.BACKUP ALL is for several groups, and this cluster is not a group: use RAFT.BACKUP NOW";

pub fn backup_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let is = |name: &[u8]| words.len() == 2 && words[1].bytes().eq_ignore_ascii_case(name);
    let (status, is_on) = (state.serving.bridge.status(), !module_settings::current().backup_dir.is_empty());
    if is(b"list") {
        ctx.reply_tree(&backups::list(&status, is_on))
    } else if is(b"now") && is_on {
        requests::ask(ctx, state, AdminRequest::BackUp)
    } else if is(b"now") {
        ctx.reply_error(&format!("ERR {}", none_here(&status)))
    } else if is(b"all") && state.serving.gate.leads() && !state.serving.slots.is_group() {
        ctx.reply_error(NO_GROUP)
    } else if is(b"all") {
        groups::answer(ctx, state, Ok(GroupRequest::AdminCommand(AdminCommand::BackUpAll)), replies::plain)
    } else {
        ctx.reply_error("ERR RAFT.BACKUP takes NOW, ALL or LIST")
    }
}
