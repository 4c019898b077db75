//! The server's part in finding commands of the log that fail (`node/replication/failures/`).

use crate::redis::clients::Serving;
use crate::redis::sys::api::{Ctx, replicated_errors};
use redisraft_frontend::replay::feed_errors::Host;
use redisraft_frontend::replay::modules::key_positions;
use redisraft_model::dataset::failures::ModuleKeys;
use std::sync::Arc;

impl Host for Ctx {
    #[inline]
    fn replicated_errors(&self) -> u64 {
        replicated_errors::count(self)
    }
}

/// Tells the raft thread where the commands of other modules have their keys.
pub fn examine(ctx: &Ctx, state: &Serving) {
    let names: Vec<Vec<u8>> = state.table.borrow().foreign_names().collect();
    let with_positions = |name: Vec<u8>| {
        let info = ctx.call(&[&b"COMMAND"[..], b"INFO", &name]).ok()?.to_reply();
        Some((name, key_positions(info.elements().first()?)?))
    };
    let keys = ModuleKeys(names.into_iter().filter_map(with_positions).collect());
    *state.bridge.module_keys.lock().expect("no holder of this lock can panic") = Arc::new(keys);
}
