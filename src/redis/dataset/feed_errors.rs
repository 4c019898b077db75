//! The real server for `frontend/replay/feed_errors.rs`.

use crate::redis::config::server_settings;
use crate::redis::sys::api::{Ctx, replicated_errors};
use redisraft_frontend::replay::feed_errors::Host;

impl Host for Ctx {
    fn replicated_errors(&self) -> u64 {
        replicated_errors::count(self)
    }

    fn survive_errors(&self, survives: bool) {
        server_settings::own_errors(self, survives);
    }
}
