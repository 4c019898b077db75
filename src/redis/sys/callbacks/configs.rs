//! Module configs: settings that the server reads from its file and command line, and serves in `CONFIG`.

use crate::redis::sys::api::{Ctx, ERR, Locked, OK, OwnedStr, Str, api, lock};
use redis_module::raw::{self, RedisModuleCtx, RedisModuleString};
use redisraft_model::settings::Value;
use std::cell::RefCell;
use std::collections::HashMap;
use std::ffi::{CString, c_char, c_int, c_longlong, c_void};

type Error = *mut *mut RedisModuleString;

/// The owner of the values. A config is known by the position that it was registered with.
pub trait Configs {
    fn get(position: usize) -> Value;
    fn set(position: usize, value: Value) -> Result<(), String>;
    fn set_text(position: usize, text: &[u8]) -> Result<(), String>;
    /// Called for each changed config after all pairs of one `CONFIG SET` are set.
    fn apply() -> Result<(), String>;
}

/// The kind of a config, with its default.
pub enum Form<'a> {
    Bool(bool),
    Number {
        default: i64,
        min: i64,
        max: i64,
    },
    Text(&'a str),
    /// The server shows a value by the first of its names.
    Choice {
        default: usize,
        names: &'a [(&'a str, usize)],
    },
}

#[derive(Clone, Copy)]
pub enum Access {
    Open = raw::REDISMODULE_CONFIG_DEFAULT as isize,
    /// Not listed by a pattern, and redacted in logs.
    Secret = (raw::REDISMODULE_CONFIG_SENSITIVE | raw::REDISMODULE_CONFIG_HIDDEN) as isize,
    /// Not listed by a pattern, and read only at load.
    Ignored = (raw::REDISMODULE_CONFIG_IMMUTABLE | raw::REDISMODULE_CONFIG_HIDDEN) as isize,
}

/// Registers `raft.<name>` while the module is loaded.
pub fn register<C: Configs>(
    ctx: &Ctx,
    position: usize,
    name: &str,
    form: Form,
    access: Access,
) -> Result<(), String> {
    let c_string = |text: &str| CString::new(text).map_err(|error| error.to_string());
    let (own_name, flags, data) = (c_string(name)?, access as u32, position as *mut c_void);
    let (ctx, at, apply) = (ctx.pointer(), own_name.as_ptr(), Some(apply::<C> as _));
    // SAFETY: the server copies names and defaults before it returns, and never follows `data`.
    let status = unsafe {
        match form {
            Form::Bool(default) => api!(RedisModule_RegisterBoolConfig)(
                ctx,
                at,
                default.into(),
                flags,
                Some(get_int::<C>),
                Some(set_bool::<C>),
                apply,
                data,
            ),
            Form::Number { default, min, max } => {
                let (get, set) = (Some(get_number::<C> as _), Some(set_number::<C> as _));
                api!(RedisModule_RegisterNumericConfig)(
                    ctx, at, default, flags, min, max, get, set, apply, data,
                )
            }
            Form::Text(default) => {
                let (get, set) = (Some(get_text::<C> as _), Some(set_text::<C> as _));
                api!(RedisModule_RegisterStringConfig)(
                    ctx,
                    at,
                    c_string(default)?.as_ptr(),
                    flags,
                    get,
                    set,
                    apply,
                    data,
                )
            }
            Form::Choice { default, names } => {
                let values: Vec<c_int> = names.iter().map(|(_, choice)| *choice as c_int).collect();
                let owned = names.iter().map(|(name, _)| c_string(name)).collect::<Result<Vec<_>, _>>()?;
                let mut names: Vec<*const c_char> = owned.iter().map(|name| name.as_ptr()).collect();
                let (get, set) = (Some(get_int::<C> as _), Some(set_choice::<C> as _));
                let (names, count, register) =
                    (names.as_mut_ptr(), values.len() as c_int, api!(RedisModule_RegisterEnumConfig));
                register(
                    ctx,
                    at,
                    default as c_int,
                    flags,
                    names,
                    values.as_ptr(),
                    count,
                    get,
                    set,
                    apply,
                    data,
                )
            }
        }
    };
    (status == OK)
        .then_some(())
        .ok_or_else(|| format!("the server refused to register the config raft.{name}"))
}

/// Sets all configs from the file and the command line. Returns `false` if a value is refused, which the server logs.
pub fn load(ctx: &Ctx) -> bool {
    // SAFETY: plain call.
    unsafe { api!(RedisModule_LoadConfigs)(ctx.pointer()) == OK }
}

/// # Safety
/// The server calls this for a config of [`register`], while it holds its global lock.
unsafe extern "C" fn get_number<C: Configs>(_: *const c_char, position: *mut c_void) -> c_longlong {
    lock::enter();
    match C::get(position as usize) {
        Value::Bool(value) => value.into(),
        Value::Number(number) => number.try_into().unwrap_or(c_longlong::MAX),
        Value::Choice(choice) => choice as c_longlong,
        Value::Text(_) => 0,
    }
}

/// # Safety
/// The server calls this for a config of [`register`], while it holds its global lock.
unsafe extern "C" fn get_int<C: Configs>(name: *const c_char, position: *mut c_void) -> c_int {
    get_number::<C>(name, position) as c_int
}

/// # Safety
/// The server calls this for a config of [`register`], while it holds its global lock.
unsafe extern "C" fn get_text<C: Configs>(_: *const c_char, position: *mut c_void) -> *mut RedisModuleString {
    /// The last string of each config: the server copies it, but never frees it.
    static GIVEN: Locked<RefCell<HashMap<usize, OwnedStr>>> = Locked::new();
    lock::enter();
    let text = OwnedStr::new(C::get(position as usize).to_string());
    let pointer = text.pointer();
    GIVEN.get_or_init(RefCell::default).borrow_mut().insert(position as usize, text);
    pointer
}

/// # Safety
/// The server calls this for a config of [`register`], while it holds its global lock. `error` is null or writable.
unsafe extern "C" fn set_bool<C: Configs>(
    _: *const c_char,
    value: c_int,
    position: *mut c_void,
    error: Error,
) -> c_int {
    status(error, || C::set(position as usize, Value::Bool(value != 0)))
}

/// The server has checked the range, which has no negative numbers.
///
/// # Safety
/// The server calls this for a config of [`register`], while it holds its global lock. `error` is null or writable.
unsafe extern "C" fn set_number<C: Configs>(
    _: *const c_char,
    value: c_longlong,
    position: *mut c_void,
    error: Error,
) -> c_int {
    status(error, || C::set(position as usize, Value::Number(value as u64)))
}

/// # Safety
/// The server calls this for a config of [`register`], while it holds its global lock. `error` is null or writable.
unsafe extern "C" fn set_choice<C: Configs>(
    _: *const c_char,
    value: c_int,
    position: *mut c_void,
    error: Error,
) -> c_int {
    status(error, || C::set(position as usize, Value::Choice(value as usize)))
}

/// # Safety
/// The server calls this for a config of [`register`], while it holds its global lock. `error` is null or writable.
unsafe extern "C" fn set_text<C: Configs>(
    _: *const c_char,
    value: *mut RedisModuleString,
    position: *mut c_void,
    error: Error,
) -> c_int {
    status(error, || {
        C::set_text(position as usize, if value.is_null() { &[] } else { Str::at(value).bytes() })
    })
}

/// # Safety
/// The server calls this for a config of [`register`], while it holds its global lock. `error` is null or writable.
unsafe extern "C" fn apply<C: Configs>(_: *mut RedisModuleCtx, _: *mut c_void, error: Error) -> c_int {
    status(error, C::apply)
}

/// Hands the reason of a refusal to the server, which shows and frees it. `error` is null when it restores old values.
///
/// # Safety
/// The caller has the server's lock. `error` is null or writable.
unsafe fn status(error: Error, work: impl FnOnce() -> Result<(), String>) -> c_int {
    lock::enter();
    let Err(reason) = work() else { return OK };
    if !error.is_null() {
        *error = OwnedStr::new(reason).share();
    }
    ERR
}
