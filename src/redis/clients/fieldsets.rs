//! Makes `HIMPORT` work at every node and gateway: see `frontend/replay/fieldsets.rs`.

use crate::redis::clients::Serving;
use crate::redis::sys::api::{OwnedStr, Str};
use crate::redis::sys::internals::interception::{Intercepted, intercept};
use crate::redis::sys::internals::symbols;
use redisraft_frontend::once;
use redisraft_frontend::replay::fieldsets::NAME;

/// From now on the fieldsets of connected clients are mirrored.
pub fn start(state: &'static Serving) {
    let mirror = |name, note: fn(&Serving, u64, &Intercepted)| {
        intercept(name, move |command| {
            let client = command.ctx.client_id();
            if symbols::is_connected(client) {
                note(state, client, &command);
            }
            command.run()
        })
    };
    mirror("himport|prepare", |state, client, command| {
        if !command.run_aside(2, command.words[2]).is_error() {
            let fields = Vec::from_iter(command.words[3..].iter().map(|word| word.bytes()));
            state.fieldsets.borrow_mut().prepare(client, command.words[2].bytes(), &fields);
        }
    });
    mirror("himport|discard", |state, client, command| {
        state.fieldsets.borrow_mut().discard(client, command.words[2].bytes())
    });
    mirror("himport|discardall", |state, client, _| state.fieldsets.borrow_mut().forget(client));
}

/// For a wrapped `HIMPORT SET`, which may be inside `RAFT.ONCE`: the position of its fieldset among `words`, and the word for
/// that place.
pub fn packed(state: &Serving, client: u64, words: &[&Str]) -> Option<(usize, OwnedStr)> {
    let command = once::inner(&words[1..], |word| word.bytes()).unwrap_or(&words[1..]);
    let packed = OwnedStr::new(state.fieldsets.borrow().packed(client, |at| Some(command.get(at)?.bytes()))?);
    Some((words.len() - command.len() + NAME, packed))
}
