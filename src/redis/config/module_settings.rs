//! Every setting as a module config `raft.<name>`: `redis.conf`, `--raft.name value`, `CONFIG GET/SET/REWRITE`.
//!
//! The module's arguments become the *defaults* of the configs. So a `raft.name` line overrides an argument, and a
//! change saved by `CONFIG REWRITE` survives a restart with the same arguments.
//!
//! Times and sizes are registered as strings, because the server's own numbers take no `1s` or `1.5gb`.

use crate::redis::config::mistakes;
use crate::redis::sys::api::Ctx;
use crate::redis::sys::callbacks::configs::{self, Access, Configs, Form};
use redisraft_config::config_lines::{self, Line};
use redisraft_config::options::Arguments;
use redisraft_config::staged_settings::{Hook, Store};
use redisraft_model::settings::{
    FOREIGN, Kind, SETTINGS, Setting, Settings, Unit, Value, foreign_is_ignored, password_file,
};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

static STORE: LazyLock<Mutex<Store>> = LazyLock::new(|| Mutex::new(Store::new(Settings::default())));

fn store() -> MutexGuard<'static, Store> {
    // A panic cannot leave the store half changed: each change is one assignment.
    STORE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The settings in force. May be called from any thread.
pub fn current() -> Arc<Settings> {
    store().published.clone()
}

/// The settings that were in force before the last change.
pub fn previous() -> Arc<Settings> {
    store().previous.clone()
}

/// The settings that apply where no file has a line for them.
pub fn given() -> Settings {
    store().given.clone()
}

/// Registers the hook that runs on the main thread after each change of the settings.
pub fn set_on_change(hook: Hook) {
    store().on_change = Some(hook);
}

/// Makes all settings known to the server as `raft.<name>`, with `arguments` as their defaults.
pub fn register(ctx: &Ctx, arguments: &Arguments) -> Result<(), String> {
    let mut given = Settings::default();
    for (setting, value) in arguments.iter() {
        setting.write(&mut given, value.clone()).map_err(|error| error.to_string())?;
    }
    given.unusual_times(&Settings::default()).iter().for_each(|line| log::info!("{line}"));
    *store() = Store::new(given.clone());
    for (position, setting) in SETTINGS.iter().enumerate() {
        register_one(ctx, position, setting, &setting.shown(&given))?;
    }
    // The server exits on an unknown setting, so those of RedisRaft are registered and ignored.
    let mut foreign = (SETTINGS.len()..).zip(FOREIGN);
    foreign.try_for_each(|(position, name)| {
        configs::register::<Own>(ctx, position, name, Form::Text(""), Access::Ignored)
    })
}

fn register_one(ctx: &Ctx, position: usize, setting: &Setting, default: &Value) -> Result<(), String> {
    let access = if setting.hidden { Access::Secret } else { Access::Open };
    let register = |form: Form| configs::register::<Own>(ctx, position, setting.name, form, access);
    // A test checks that all bounds in the table fit.
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    match (setting.kind, default) {
        (_, Value::Bool(default)) => register(Form::Bool(*default)),
        (Kind::Number { min, max, unit: Unit::Count, .. }, Value::Number(default)) => {
            register(Form::Number { default: signed(*default), min: signed(min), max: signed(max) })
        }
        (Kind::Enum { names, also, .. }, Value::Choice(default)) => {
            let names: Vec<_> = names.iter().copied().zip(0..).chain(also.iter().copied()).collect();
            register(Form::Choice { default: *default, names: &names })
        }
        _ => register(Form::Text(&default.to_string())),
    }
}

/// Loads the values from `redis.conf` and the command line, and publishes them. Also returns the mistakes that the server
/// has let pass.
pub fn load(ctx: &Ctx, lines: &[Line]) -> Result<(Arc<Settings>, Vec<String>), String> {
    if !configs::load(ctx) {
        return Err(config_lines::refused(lines).unwrap_or_else(|| {
            "a raft.* value in redis.conf or on the command line was refused: see the line above".into()
        }));
    }
    let mut store = store();
    store.is_loaded = true;
    let mistakes = config_lines::review(lines, &mut store.staged);
    store.publish().map_err(|error| error.to_string())?;
    Ok((store.published.clone(), mistakes))
}

/// The configs of this module. Positions after [`SETTINGS`] are those of [`FOREIGN`].
struct Own;

impl Configs for Own {
    fn get(position: usize) -> Value {
        // A foreign value is shown as it was set, so that `CONFIG REWRITE` preserves it.
        let foreign = || Value::Text(store().foreign.get(&position).cloned().unwrap_or_default());
        SETTINGS.get(position).map_or_else(foreign, |setting| store().shown(setting))
    }

    fn set(position: usize, value: Value) -> Result<(), String> {
        let setting = &SETTINGS[position];
        if store().is_fixed(setting, &value) {
            return Err("can't set immutable config".into()); // the server's own text
        }
        if setting.name == "ignored-commands" && store().is_new(setting, &value) {
            mistakes::check_ignored(Ctx::lasting(), &value.to_string())?;
        }
        if setting.name == "cluster-password-file" && store().is_new(setting, &value) {
            Some(value.to_string())
                .filter(|path| !path.is_empty())
                .map(|path| password_file::read(&path))
                .transpose()?;
        }
        store().stage(setting, value).map_err(|reason| reason.to_string())
    }

    fn set_text(position: usize, text: &[u8]) -> Result<(), String> {
        let Some(setting) = SETTINGS.get(position) else {
            if !text.is_empty() {
                log::info!("{}", foreign_is_ignored(FOREIGN[position - SETTINGS.len()]));
            }
            store().foreign.insert(position, String::from_utf8_lossy(text).into_owned());
            return Ok(());
        };
        let text = std::str::from_utf8(text).map_err(|_| format!("{} must be valid UTF-8", setting.name))?;
        Self::set(position, setting.parse(text).map_err(|reason| reason.to_string())?)
    }

    fn apply() -> Result<(), String> {
        // The hook runs without the lock: it may ask for the settings.
        let hook = store().publish().map_err(|reason| reason.to_string())?;
        hook.map_or(Ok(()), |hook| hook(&current()))
    }
}
