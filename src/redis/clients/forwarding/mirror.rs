//! Mirrors the scripts of this node's server. The filter sees script commands before the server has accepted them, so
//! the server is asked at the end of the turn.

use crate::redis::clients::Serving;
use crate::redis::config::module_settings;
use crate::redis::sys::api::{self, Ctx, How};
use crate::redis::sys::callbacks::filter::Filtered;
use redisraft_frontend::forwarding::{Hash, Use, hash_of};
use redisraft_resp::Reply;
use std::cell::{Cell, RefCell};

enum UnconfirmedChange {
    Brought { hash: Hash, body: Vec<u8>, is_kept: bool },
    Flushed,
}

#[derive(Default)]
pub struct Mirror {
    /// Each with the client that has sent the command.
    scripts: RefCell<Vec<(Option<u64>, UnconfirmedChange)>>,
    /// The `SCRIPT LOAD` that the filter sees is this node's own.
    is_loading: Cell<bool>,
}

impl Mirror {
    /// Puts a script that this node knows into its server. The script does not become one that a client has loaded.
    pub fn load(&self, ctx: &Ctx, body: &[u8]) {
        self.is_loading.set(true);
        ctx.call_words(How::PLAIN, &[&b"SCRIPT"[..], b"LOAD", body]);
        self.is_loading.set(false);
    }
}

/// To be called for `EVAL`, `EVAL_RO` and `SCRIPT`, whoever sends them to this node's server.
pub fn note_script(state: &Serving, command: &Filtered) {
    if !module_settings::current().forwards() || state.mirror.is_loading.get() {
        return;
    }
    let words: Vec<&[u8]> = (0..4).map_while(|at| command.word(at)).collect();
    let unconfirmed = match Use::of(&words) {
        Some(Use::Brings { body, is_kept }) => {
            let hash = hash_of(body);
            if !is_kept && state.forwarding.has_loaded(&hash) {
                return;
            }
            UnconfirmedChange::Brought { hash, body: body.to_vec(), is_kept }
        }
        Some(Use::Flushes) => UnconfirmedChange::Flushed,
        _ => return,
    };
    state.mirror.scripts.borrow_mut().push((command.sender_id(), unconfirmed));
}

pub fn end_turn(ctx: &Ctx, state: &Serving) {
    if state.mirror.scripts.borrow().is_empty() {
        return;
    }
    let (done, waiting): (Vec<_>, _) =
        state.mirror.scripts.take().into_iter().partition(|(client, _)| client.is_none_or(api::has_run_all));
    state.mirror.scripts.replace(waiting);
    if done.iter().any(|(_, unconfirmed)| matches!(unconfirmed, UnconfirmedChange::Flushed)) {
        let loaded = state.forwarding.sender().scripts().loaded();
        for hash in loaded.iter().filter(|hash| !has_script(ctx, hash)) {
            state.forwarding.sender().scripts().forget(hash);
        }
    }
    for (_, unconfirmed) in done {
        match unconfirmed {
            UnconfirmedChange::Brought { hash, body, is_kept } if has_script(ctx, &hash) => {
                let mut sender = state.forwarding.sender();
                sender.scripts().learn(hash, &body, is_kept);
                sender.scripts().note_loaded(&hash);
            }
            _ => {}
        }
    }
}

fn has_script(ctx: &Ctx, hash: &Hash) -> bool {
    let reply = ctx.call_words(How::PLAIN, &[&b"SCRIPT"[..], b"EXISTS", hash]);
    reply.is_some_and(|reply| reply.to_reply() == Reply::Array(vec![Reply::Integer(1)]))
}
