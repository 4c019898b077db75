//! The commands over all keys, which on a group must leave out the map and the keys of other groups.

use crate::redis::acl;
use crate::redis::clients::Serving;
use crate::redis::sys::api::{Ctx, Done, How, OwnedStr, Str};
use redisraft_resp::{Part, Reply};

/// `RANDOMKEY` answers nil after it has drawn this many keys of other groups.
const MAX_DRAWS: usize = 1000;

pub fn run(ctx: &Ctx, state: &'static Serving, command: &[&Str]) -> Done {
    if command[0].is("flushall") || command[0].is("flushdb") {
        return flush(ctx, command);
    }
    if let Some(refusal) = acl::refusal_of_known(ctx, command) {
        return ctx.reply_error(&refusal);
    }
    // Another module may call without a user.
    let how = How { as_user: ctx.user_name().is_some(), replicates: true, ..How::PLAIN };
    let name = command[0].c_str().expect("the table has this name");
    for _ in 0..MAX_DRAWS {
        let reply = match ctx.call_as(how, name, &command[1..]) {
            Some(reply) if !reply.is_error() => reply.to_reply(),
            failure => {
                return ctx
                    .reply_result(failure.ok_or_else(|| format!("ERR {}", std::io::Error::last_os_error())));
            }
        };
        match &reply {
            Reply::Bulk(key) if state.slots.checker.lists(key) => return ctx.reply_bulk(key),
            Reply::Bulk(_) => {}
            Reply::Array(parts) => return reply_listing(ctx, state, parts),
            _ => break,
        }
    }
    ctx.reply_part(Part::Null)
}

/// `parts` are keys, or the cursor and the keys of `SCAN`.
fn reply_listing(ctx: &Ctx, state: &Serving, parts: &[Reply]) -> Done {
    if let [Reply::Bulk(cursor), Reply::Array(keys)] = parts {
        ctx.reply_part(Part::Array(2));
        ctx.reply_bulk(cursor);
        return reply_listing(ctx, state, keys);
    }
    let keys = parts.iter().filter_map(|part| match part {
        Reply::Bulk(key) if state.slots.checker.lists(key) => Some(key),
        _ => None,
    });
    let keys: Vec<_> = keys.collect();
    keys.iter().fold(ctx.reply_part(Part::Array(keys.len() as _)), |_, key| ctx.reply_bulk(key))
}

/// Runs `FLUSHALL` as `FLUSHDB`. Newer servers free the memory on a thread by themselves, but not for a module.
fn flush(ctx: &Ctx, command: &[&Str]) -> Done {
    if let Some(refusal) = acl::refusal(ctx, command) {
        return ctx.reply_error(&refusal);
    }
    let later = OwnedStr::new("ASYNC");
    let options = if command.len() == 1 { &[&*later][..] } else { &command[1..] };
    let reply = ctx.call_as(How { replicates: true, ..How::PLAIN }, c"FLUSHDB", options);
    ctx.reply_result(
        reply.ok_or_else(|| "ERR a group runs FLUSHALL as FLUSHDB, which this server lacks".into()),
    )
}
