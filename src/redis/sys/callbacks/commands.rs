//! Registers commands.

use super::{Stateless, conjure};
use crate::redis::sys::api::{Ctx, Done, OK, Str, api};
use redis_module::raw::{self, RedisModuleCtx, RedisModuleString};
use std::ffi::{CStr, c_int};

/// # Safety
/// The server calls this for a command that was registered with an `F`.
unsafe extern "C" fn run<F: Fn(&Ctx, &[&Str]) -> Done + Stateless>(
    ctx: *mut RedisModuleCtx,
    argv: *mut *mut RedisModuleString,
    argc: c_int,
) -> c_int {
    let ctx = Ctx::enter(ctx);
    Str::with_all(argv, argc, |words| conjure::<F>()(ctx, words));
    OK
}

fn created(name: &CStr, result: c_int) -> Result<(), String> {
    (result == OK).then_some(()).ok_or_else(|| format!("the server refused to register the command {name:?}"))
}

/// Registers a command that has no keys at fixed positions. The closure gets all its words.
pub fn create<F: Fn(&Ctx, &[&Str]) -> Done + Stateless>(
    ctx: &Ctx,
    name: &CStr,
    flags: &CStr,
    _: F,
) -> Result<(), String> {
    // SAFETY: the strings are copied, and the module is never unloaded.
    created(name, unsafe {
        api!(RedisModule_CreateCommand)(ctx.pointer(), name.as_ptr(), Some(run::<F>), flags.as_ptr(), 0, 0, 0)
    })
}

/// Registers a subcommand, and its container if that is new.
pub fn create_in<F: Fn(&Ctx, &[&Str]) -> Done + Stateless>(
    ctx: &Ctx,
    [container, name]: [&CStr; 2],
    flags: &CStr,
    _: F,
) -> Result<(), String> {
    // SAFETY: as above; the parent is a command of this module.
    unsafe {
        let parent = || api!(RedisModule_GetCommand)(ctx.pointer(), container.as_ptr());
        if parent().is_null() {
            created(
                container,
                api!(RedisModule_CreateCommand)(
                    ctx.pointer(),
                    container.as_ptr(),
                    None,
                    c"".as_ptr(),
                    0,
                    0,
                    0,
                ),
            )?;
        }
        created(
            container,
            api!(RedisModule_CreateSubcommand)(
                parent(),
                name.as_ptr(),
                Some(run::<F>),
                flags.as_ptr(),
                0,
                0,
                0,
            ),
        )
    }
}

/// Declares that a command has keys whose positions the server cannot find. Cluster libraries then ask `COMMAND GETKEYS`.
pub fn declare_unknown_keys(ctx: &Ctx, name: &CStr) -> Result<(), String> {
    declare_keys(ctx, name, |spec| {
        spec.flags = u64::from(raw::REDISMODULE_CMD_KEY_RW | raw::REDISMODULE_CMD_KEY_INCOMPLETE);
        spec.begin_search_type = raw::RedisModuleKeySpecBeginSearchType_REDISMODULE_KSPEC_BS_UNKNOWN;
        spec.find_keys_type = raw::RedisModuleKeySpecFindKeysType_REDISMODULE_KSPEC_FK_UNKNOWN;
    })
}

#[derive(Clone, Copy)]
pub enum KeyUse {
    Reads,
    /// The command reads its keys too.
    Changes,
}

/// Declares that a command uses the keys that follow `keyword`, if it has that word.
pub fn declare_keys_after(
    ctx: &Ctx,
    name: &CStr,
    keyword: &'static CStr,
    key_use: KeyUse,
) -> Result<(), String> {
    declare_keys(ctx, name, |spec| {
        let mode = match key_use {
            KeyUse::Reads => raw::REDISMODULE_CMD_KEY_RO,
            KeyUse::Changes => raw::REDISMODULE_CMD_KEY_RW | raw::REDISMODULE_CMD_KEY_UPDATE,
        };
        spec.flags = u64::from(mode | raw::REDISMODULE_CMD_KEY_ACCESS);
        spec.begin_search_type = raw::RedisModuleKeySpecBeginSearchType_REDISMODULE_KSPEC_BS_KEYWORD;
        (spec.bs.keyword.keyword, spec.bs.keyword.startfrom) = (keyword.as_ptr(), 1);
        spec.find_keys_type = raw::RedisModuleKeySpecFindKeysType_REDISMODULE_KSPEC_FK_RANGE;
        (spec.fk.range.lastkey, spec.fk.range.keystep) = (-1, 1);
    })
}

fn declare_keys(
    ctx: &Ctx,
    name: &CStr,
    fill: impl FnOnce(&mut raw::RedisModuleCommandKeySpec),
) -> Result<(), String> {
    let version = raw::RedisModuleCommandInfoVersion {
        version: 1,
        sizeof_historyentry: size_of::<raw::RedisModuleCommandHistoryEntry>(),
        sizeof_keyspec: size_of::<raw::RedisModuleCommandKeySpec>(),
        sizeof_arg: size_of::<raw::RedisModuleCommandArg>(),
    };
    // SAFETY: zeros mean "none" in both structures, and end the list. The server copies what it keeps.
    created(name, unsafe {
        let mut specs: [raw::RedisModuleCommandKeySpec; 2] = std::mem::zeroed();
        fill(&mut specs[0]);
        let info = raw::RedisModuleCommandInfo {
            version: &version,
            key_specs: specs.as_mut_ptr(),
            ..std::mem::zeroed()
        };
        api!(RedisModule_SetCommandInfo)(api!(RedisModule_GetCommand)(ctx.pointer(), name.as_ptr()), &info)
    })
}

/// Puts a command of the module into ACL categories, if the server supports that.
pub fn categorize(ctx: &Ctx, name: &CStr, categories: &CStr) -> Result<(), String> {
    // SAFETY: the server refuses a null command.
    let result = unsafe {
        let command = api!(RedisModule_GetCommand)(ctx.pointer(), name.as_ptr());
        raw::RedisModule_SetCommandACLCategories.map_or(OK, |set| set(command, categories.as_ptr()))
    };
    (result == OK)
        .then_some(())
        .ok_or_else(|| format!("the server refused to put the command {name:?} into {categories:?}"))
}
