//! The two functions that the server looks up in the module's file.

use crate::redis::sys::api::logger::{self, log_line};
use crate::redis::sys::api::{Ctx, ERR, OK, OwnedStr, Str, info};
use redis_module::raw::{self, RedisModuleCtx, RedisModuleString};
use redisraft_config::secret_arguments::masks;
use std::ffi::{CStr, c_int};

const MODULE_VERSION: c_int = 1;

/// Makes `$load` the function that loads the module. It gets the module's arguments.
macro_rules! export {
    ($load:path) => {
        /// # Safety
        /// The server calls this when it loads the module.
        #[allow(unsafe_code)]
        #[unsafe(no_mangle)]
        unsafe extern "C" fn RedisModule_OnLoad(
            ctx: *mut redis_module::raw::RedisModuleCtx,
            argv: *mut *mut redis_module::raw::RedisModuleString,
            argc: std::ffi::c_int,
        ) -> std::ffi::c_int {
            // SAFETY: these are the arguments that the server has passed.
            unsafe { $crate::redis::sys::callbacks::load::on_load(ctx, argv, argc, $load) }
        }
    };
}
pub(in crate::redis) use export;

/// # Safety
/// The first three arguments are those that the server passes to a module's load function.
pub unsafe fn on_load(
    ctx: *mut RedisModuleCtx,
    argv: *mut *mut RedisModuleString,
    argc: c_int,
    load: fn(&Ctx, &[&Str]) -> Result<(), String>,
) -> c_int {
    let init = |name: &CStr| {
        raw::Export_RedisModule_Init(ctx, name.as_ptr(), MODULE_VERSION, raw::REDISMODULE_APIVER_1 as c_int)
            == OK
    };
    let failure = if init(c"raft") {
        logger::install();
        let result = Str::with_all(argv, argc, |words| load(Ctx::enter(ctx), words));
        mask_passwords(argv, argc);
        let Err(reason) = result else { return OK };
        format!("raft cannot be loaded: {}", reason.replace(['\r', '\n'], " "))
    } else if info::is_starting(Ctx::enter(ctx))
        && [c"raft-again", c"raft-again-2", c"raft-again-3"].into_iter().any(init)
    {
        // `CONFIG REWRITE` writes `loadmodule` to the main file even if it came from an included file or the command
        // line, so failing here would stop the next startup. The duplicate is an empty module under another name.
        log_line(
            c"notice",
            "loadmodule stands more than once for raft, in the configuration file, one that it includes, or on the command \
             line: the first one counts, take the others out",
        );
        mask_passwords(argv, argc);
        return OK;
    } else {
        "raft is loaded already: take the other loadmodule out".into()
    };
    log_line(c"warning", &failure);
    ERR
}

/// Replaces each password in `argv` with a mask. That works because the server copies the arguments that it keeps from
/// `argv` only after the load function has returned.
///
/// # Safety
/// `argv` has `argc` strings, holds one reference to each, and none of them is borrowed.
unsafe fn mask_passwords(argv: *mut *mut RedisModuleString, argc: c_int) {
    let find = |words: &[&Str]| masks(&Vec::from_iter(words.iter().map(|word| word.bytes())));
    for (position, mask) in Str::with_all(argv, argc, find) {
        drop(OwnedStr::own(argv.add(position).replace(OwnedStr::new(mask).share())));
    }
}

/// Refuses `MODULE UNLOAD`: the server would keep accepting writes without replicating them.
#[unsafe(no_mangle)]
extern "C" fn RedisModule_OnUnload(_: *mut RedisModuleCtx) -> c_int {
    log_line(
        c"warning",
        "raft cannot be unloaded while the server runs: take the node out by RAFT.NODE REMOVE, then start the server without \
         the module",
    );
    ERR
}
