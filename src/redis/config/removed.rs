//! Checks at load which commands `rename-command` has removed. `config/removed_commands.rs` says what follows from that.

use crate::redis::sys::api::Ctx;
use redisraft_config::removed_commands::{SETTINGS_FOR_UNLINK, refusal, warnings};
use redisraft_resp::Reply;
use std::sync::atomic::{AtomicBool, Ordering};

static LACKS_UNLINK: AtomicBool = AtomicBool::new(false);

/// Returns an error if the module cannot work, and logs what it cannot do otherwise.
pub fn check(ctx: &Ctx, may_lack_ping_and_select: bool) -> Result<(), String> {
    if ctx.call(&["COMMAND", "COUNT"]).is_err() {
        return Err("rename-command has removed or moved COMMAND, but the module learns the server's commands from it: keep the \
                    command, and use ACLs"
            .into());
    }
    let has = |name: &str| {
        let info = ctx.call(&["COMMAND", "INFO", name]).map(|info| info.to_reply());
        matches!(info, Ok(Reply::Array(entries)) if entries != [Reply::Nil])
    };
    refusal(has, may_lack_ping_and_select).map_or(Ok(()), Err)?;
    warnings(has).iter().for_each(|line| log::warn!("{line}"));
    LACKS_UNLINK.store(!has("unlink"), Ordering::Relaxed);
    Ok(())
}

/// The server settings that the module owns because a command is removed: name, value, reason.
pub fn owned_settings() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    let names = SETTINGS_FOR_UNLINK.into_iter().filter(|_| LACKS_UNLINK.load(Ordering::Relaxed));
    names.map(|name| (name, "no", "the server would replicate UNLINK, which rename-command has removed"))
}
