//! Has every node announce the keys and fields that expire or are evicted (`model/records/implicit_deletions.rs`).

use crate::redis::clients::Serving;
use crate::redis::sys::api::{Ctx, Done, How, Str};
use crate::redis::sys::internals::marks;
use crate::redis::sys::internals::notifications::{self, Notification};
use redis_module::raw::KeyType;
use redisraft_model::records::implicit_deletions::{Cause, ImplicitDeletion};
use redisraft_node::replication::causes;

/// Starts to report each expiry and eviction to the capture. To see a field expire takes a callback for every write to
/// a hash or a set, so those events are watched only once notifications are on, or a field may have a time to live.
/// The generic events tell when a watched key gets a time to live.
pub fn watch(state: &'static Serving) {
    let classes = match notifications::are_on() || state.quirks.has_field_expiry.get() {
        true if state.table.borrow().has("spexpireat") => "xehs",
        true => "xeh",
        false => "xe",
    };
    let classes = [classes, if state.watched.needs_events() { "g" } else { "" }].concat();
    notifications::observe(&classes, move |notification @ &Notification { database, event, key }| {
        state.watched.on_event(notification);
        // Leave out implicit deletions in a restore's scratch database, which a gateway would otherwise announce. The
        // capture itself hides those of moves.
        let is_staged = || database != 0 && notifications::is_hidden(notification);
        if let Some(arguments) = causes::arguments(event, key).filter(|_| state.gate.leads() && !is_staged())
        {
            marks::write_note(database, causes::NOTE, &arguments);
        }
    });
}

/// To be called before a command that may give a field a time to live.
pub fn expect_field_expiry(state: &'static Serving) {
    if !state.quirks.has_field_expiry.replace(true) && state.gate.leads() {
        watch(state);
    }
}

/// `RAFT.EFFECT LAPSE <NEW|OLD> <deletion ..>`, sent by the feed: runs a deletion that has a cause, and announces that in place of
/// the command's own event. Nothing is announced of an `OLD` one, which is replayed.
///
/// The event is announced even if the key is missing, because a deposed leader may have expired the key without any
/// subscriber hearing of that. For a hash that is being rolled back the deletion names no field, and only the event is
/// wanted.
pub fn deletion_command(ctx: &Ctx, words: &[&Str]) -> Done {
    let deletion = words.get(3).filter(|_| words.len() > 4 && ctx.is_from_feed());
    let Some((name, cause)) = deletion.and_then(|name| Some((name.bytes(), Cause::of(name.bytes(), 0)?)))
    else {
        return ctx.reply_error("ERR RAFT.EFFECT is the module's own");
    };
    let (name, arguments) = (name.to_ascii_uppercase(), &words[4..]);
    let is_of_fields = cause.deletion().is_none_or(ImplicitDeletion::is_of_fields);
    let keys = if is_of_fields { &arguments[..1] } else { arguments };
    let (database, is_heard) = (ctx.selected_database(), words[2].is("NEW") && notifications::are_on());
    let announce = |class, event, key: &Str| {
        notifications::tell_clients(class, &Notification { database, event, key: key.bytes() })
    };
    let announce_deletion = || {
        if let Some(deletion) = cause.deletion().filter(|_| is_heard) {
            keys.iter().for_each(|key| announce(deletion.class(), deletion.event(), key));
        }
    };
    if is_of_fields && arguments.len() == 1 {
        announce_deletion();
        return ctx.reply_encoded(b":0\r\n");
    }
    let name = std::ffi::CString::new(name).expect("a name of the table");
    let (reply, is_emptied) = notifications::unheard(|| {
        let exists = || {
            is_of_fields
                && is_heard
                && matches!(ctx.kind_of(database, keys[0]), Some(KeyType::Hash | KeyType::Set))
        };
        let existed = exists();
        (ctx.call_as(How::PLAIN, &name, arguments), existed && !exists())
    });
    announce_deletion();
    if is_emptied {
        announce('g', b"del", keys[0]);
    }
    ctx.reply_result(
        reply.ok_or_else(|| format!("ERR cannot run {name:?}: {}", std::io::Error::last_os_error())),
    )
}
