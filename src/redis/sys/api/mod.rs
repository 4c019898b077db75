//! Safe wrappers of the module API. Functions that the API has had since Redis 7.0.6 are assumed to exist.

/// A function of the module API, to be named inside an unsafe block: the pointers are set while the module is
/// loaded and never change afterwards.
macro_rules! api {
    ($function:ident) => {
        redis_module::raw::$function
            .expect(concat!(stringify!($function), " is part of the module API since Redis 7.0"))
    };
}
pub(super) use api;

pub mod blocked;
mod call;
pub mod client_list;
mod clients;
mod context;
pub mod evictions;
pub mod expiry;
pub mod fork;
pub mod info;
pub(super) mod lock;
pub mod logger;
pub mod replicated_errors;
mod reply;
pub mod script;
mod strings;
pub mod timers;
pub mod users;

pub use call::{CallReply, How, take_own_call};
pub use clients::*;
pub use context::{Ctx, add_latency_sample, is_paused, is_since_7_2, reset_dataset};
pub use lock::Locked;
pub use reply::Done;
pub use strings::{OwnedStr, Str};

use std::ffi::c_int;

pub(super) const OK: c_int = redis_module::raw::REDISMODULE_OK as c_int;
pub(super) const ERR: c_int = redis_module::raw::REDISMODULE_ERR as c_int;
