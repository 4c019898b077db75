//! Runs `ACL SAVE` and `CONFIG REWRITE`. `config/saved_files.rs` cleans what they write.

use crate::redis::config::{config_file, module_settings, server_settings};
use crate::redis::sys::api::{Ctx, Done, How, Str};
use redisraft_config::config_lines::Line;
use redisraft_config::rewritten_config::Files;
use redisraft_config::saved_files::{GRANTED, OwnLine, clean, own_rules, replace};
use redisraft_config::secret_arguments::MASK;
use redisraft_resp::Reply;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Runs `ACL SAVE` or `CONFIG REWRITE` and cleans the file. The caller has checked the user's rights.
/// `on_users_saved` is called if the file has got the server's users.
pub fn save(ctx: &Ctx, command: &[&Str], on_users_saved: impl FnOnce()) -> Done {
    let is_config = command[0].bytes().eq_ignore_ascii_case(b"config");
    let name = if is_config { c"CONFIG" } else { c"ACL" };
    let Some(reply) = ctx.call_as(How::PLAIN, name, &command[1..]) else {
        return ctx.reply_error(&format!("ERR {}", io::Error::last_os_error()));
    };
    if !reply.is_error() {
        let path = match is_config {
            true => config_file::path(ctx),
            false => ctx.config_get("aclfile").ok().map(PathBuf::from),
        };
        let module = if is_config { own_line(ctx) } else { None };
        let password = module_settings::given().cluster_password;
        if let Some((path, Err(error))) =
            path.as_ref().map(|path| (path, clean(path, module.as_ref(), &password)))
        {
            if is_config && !password.is_empty() {
                return ctx.reply_error(&format!(
                    "ERR {} has {MASK} in place of the argument cluster-password ({error}): run CONFIG REWRITE again",
                    path.display()
                ));
            }
            log::warn!(
                "{} has users with {}, which a server without this module does not know: take that out before such a server \
                 reads it ({error})",
                path.display(),
                GRANTED.join(" ")
            );
        }
        if is_config {
            path.as_deref().inspect(|path| correct(path));
            tell_what_is_owned(ctx);
        }
        if !is_config || ctx.config_get("aclfile").is_ok_and(|path| path.is_empty()) {
            on_users_saved();
        }
        let rules = path.map(|path| fs::read(path).map_or(Default::default(), |text| own_rules(&text)));
        if let Some(rules) = rules.filter(|rules| !rules.is_empty()) {
            log::info!(
                "the saved users have rights to commands of this module: before a server reads them without it, take out {}",
                Vec::from_iter(rules).join(" ")
            );
        }
    }
    reply.forward(ctx)
}

/// Makes the configuration files give the running settings (`config/rewritten_config.rs`).
fn correct(path: &Path) {
    let (lines, running, given) =
        (config_file::lines(path), module_settings::current(), module_settings::given());
    let corrected = fs::read(path).and_then(|text| {
        let corrected = Files { path, text: &text, lines: &lines }.corrected(&running, &given);
        if corrected == text { Ok(()) } else { replace(path, &corrected) }
    });
    match corrected {
        Ok(()) => config_file::warn_of_overridden(path, &config_file::lines(path)),
        Err(error) => log::warn!(
            "cannot correct {}, which now overrides the files that it includes, and lacks any raft.cluster-password: {error}",
            path.display()
        ),
    }
}

fn own_line(ctx: &Ctx) -> Option<OwnLine> {
    let modules = ctx.call(&["MODULE", "LIST"]).ok()?.to_reply();
    let own = modules
        .elements()
        .iter()
        .find(|module| module.field("name").and_then(Reply::bytes) == Some(b"raft"))?;
    let arguments: Vec<String> = own.field("args")?.elements().iter().filter_map(Reply::text).collect();
    Some(OwnLine { path: own.field("path")?.text().unwrap_or_default(), arguments: arguments.join(" ") })
}

/// Logs the lines to remove before a server without the module reads the file, as it would refuse or misapply them.
fn tell_what_is_owned(ctx: &Ctx) {
    let Some(path) = config_file::path(ctx) else { return };
    let lines = config_file::lines(&path);
    let is_owned = |line: &Line| {
        let value = line.value.trim_matches('"');
        line.name == "replicaof"
            || server_settings::owned().any(|(name, own, _)| name == line.name && own == value)
    };
    let mut names: Vec<String> = lines
        .into_iter()
        .filter(|line| line.file == path && is_owned(line))
        .map(|line| format!("{} {}", line.name, line.value))
        .collect();
    names.sort();
    log::info!(
        "{} was written. Before a server reads it without this module, take out loadmodule, raft.*{}{}",
        path.display(),
        if names.is_empty() { "" } else { ", " },
        names.join(", ")
    );
}
