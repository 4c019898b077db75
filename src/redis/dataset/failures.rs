//! The server's part in finding commands of the log that fail (`node/replication/failures/`).

use crate::redis::sys::api::{Ctx, replicated_errors};
use redisraft_frontend::replay::feed_errors::Host;

impl Host for Ctx {
    #[inline]
    fn replicated_errors(&self) -> u64 {
        replicated_errors::count(self)
    }
}
