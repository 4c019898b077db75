//! The settings in force, and those that the server is about to set.
//!
//! The server sets configs one at a time, in its own order, so values are *staged* and validated together: at load,
//! once all are set; in `CONFIG SET`, when the server calls *apply* after staging every pair. Valid settings are then
//! published. If any pair is refused, the server stages the old values again, as it read them before.
//!
//! Secrets need care, because the server reads old values through the callback that answers `CONFIG GET`, and restores
//! one only if it differs from the current value. So each secret is shown as a distinct [`Mask`], and staging a mask
//! restores its secret. `CONFIG REWRITE` also writes the mask, and `rewritten_config.rs` takes it out again.

use redisraft_model::settings::{Setting, Settings, SettingsError, Value};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

/// How a secret is shown: its hash under a key that only this process knows.
pub(super) struct Mask {
    key: RandomState,
}

impl Mask {
    pub const START: &'static str = "(hidden ";

    fn of(&self, secret: &Value) -> Value {
        match secret {
            Value::Text(text) if !text.is_empty() => {
                Value::Text(format!("{}{:016x})", Self::START, self.key.hash_one(text)))
            }
            // An empty value need not be hidden.
            other => other.clone(),
        }
    }

    fn is_mask(value: &Value) -> bool {
        matches!(value, Value::Text(text) if text.starts_with(Self::START))
    }
}

/// Called after a change. An error refuses the change: the server restores the old values, and the hook is called
/// again.
pub type Hook = fn(&Settings) -> Result<(), String>;

/// Invariant: outside of a load and of a `CONFIG SET`, `staged` equals `published`.
pub struct Store {
    /// The defaults, overridden by the module's arguments.
    pub given: Settings,
    pub staged: Settings,
    pub published: Arc<Settings>,
    /// The settings that were in force before `published`.
    pub previous: Arc<Settings>,
    mask: Mask,
    pub on_change: Option<Hook>,
    /// The values of `redis.conf` and the command line have been read.
    pub is_loaded: bool,
    /// The values of ignored RedisRaft settings, by their position, which continues after `SETTINGS`.
    pub foreign: HashMap<usize, String>,
}

impl Store {
    pub fn new(given: Settings) -> Self {
        let published = Arc::new(given.clone());
        Store {
            staged: given.clone(),
            given,
            previous: published.clone(),
            published,
            mask: Mask { key: RandomState::new() },
            on_change: None,
            is_loaded: false,
            foreign: HashMap::new(),
        }
    }

    pub fn stage(&mut self, setting: &Setting, value: Value) -> Result<(), SettingsError> {
        if !setting.hidden || !Mask::is_mask(&value) {
            return setting.write(&mut self.staged, value);
        }
        let known = [&*self.published, &*self.previous].map(|settings| setting.read(settings));
        let secret = known.into_iter().find(|secret| self.mask.of(secret) == value).unwrap_or_else(|| {
            log::warn!(
                "raft.{} is a mask, as CONFIG REWRITE of release 0.2 leaves it: that line does not count",
                setting.name
            );
            setting.read(&self.given)
        });
        setting.write(&mut self.staged, secret)
    }

    /// Whether `value` would change a setting that is read only at load. The server's own flag for such settings would also refuse
    /// their present value, and with it a tool that writes back all that `CONFIG GET *` has shown.
    pub fn is_fixed(&self, setting: &Setting, value: &Value) -> bool {
        self.is_loaded && setting.immutable && *value != self.shown(setting)
    }

    /// Whether `value` comes from a `CONFIG SET`, and is not one that the server restores.
    pub fn is_new(&self, setting: &Setting, value: &Value) -> bool {
        self.is_loaded && [&self.published, &self.previous].iter().all(|known| setting.read(known) != *value)
    }

    pub fn shown(&self, setting: &Setting) -> Value {
        let value = setting.shown(&self.staged);
        if setting.hidden { self.mask.of(&value) } else { value }
    }

    /// Publishes the staged settings if they are valid. Returns the hook to call if they have changed.
    pub fn publish(&mut self) -> Result<Option<Hook>, SettingsError> {
        let mut staged = self.staged.clone();
        staged.adapt_defaults();
        staged.validate()?;
        self.staged = staged;
        if self.staged == *self.published {
            return Ok(None);
        }
        self.staged.unusual_times(&self.published).iter().for_each(|line| log::info!("{line}"));
        self.previous = std::mem::replace(&mut self.published, Arc::new(self.staged.clone()));
        Ok(self.on_change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::settings::{Kind, SETTINGS};

    fn setting(name: &str) -> &'static Setting {
        Setting::find(name).unwrap_or_else(|| panic!("no setting {name}"))
    }

    fn text(text: &str) -> Value {
        Value::Text(text.to_owned())
    }

    fn hook(_: &Settings) -> Result<(), String> {
        Ok(())
    }

    #[test]
    fn values_are_in_force_only_once_they_are_sound_together() {
        let mut store = Store { on_change: Some(hook), ..Store::new(Settings::default()) };
        // Each alone would break the rule, in this order even for a moment.
        store.stage(setting("election-timeout"), Value::Number(100)).unwrap();
        assert!(matches!(store.publish(), Err(SettingsError::ElectionTimeoutTooShort { .. })));
        assert_eq!(store.published.election_timeout_ms, 400);
        store.stage(setting("request-timeout"), Value::Number(20)).unwrap();
        assert!(store.publish().unwrap().is_some());
        assert_eq!(store.published.election_timeout_ms, 100);
        assert!(store.publish().unwrap().is_none(), "the hook is for changes only");
    }

    #[test]
    fn a_refused_value_stages_nothing() {
        let mut store = Store::new(Settings::default());
        assert!(store.stage(setting("addr"), text("nonsense")).is_err());
        assert!(store.stage(setting("append-req-max-count"), Value::Number(0)).is_err());
        assert_eq!(store.staged, *store.published);
    }

    /// Restores an old value as the server does: only if it differs from the value shown now.
    fn restore(store: &mut Store, setting: &Setting, backup: Value) {
        if store.shown(setting) != backup {
            store.stage(setting, backup).unwrap();
        }
    }

    #[test]
    fn a_secret_is_never_shown_and_survives_a_rollback() {
        let mut store = Store::new(Settings::default());
        let password = setting("cluster-password");
        for old in ["", "old"] {
            store.stage(password, text(old)).unwrap();
            store.publish().unwrap();
            let backup = store.shown(password);
            store.stage(password, text("new")).unwrap();
            assert!(!store.shown(password).to_string().contains("new"));
            // Another pair of the same CONFIG SET is refused, before and after this one was applied.
            restore(&mut store, password, backup.clone());
            assert_eq!(store.staged.cluster_password, old);
            store.stage(password, text("new")).unwrap();
            store.publish().unwrap();
            restore(&mut store, password, backup);
            store.publish().unwrap();
            assert_eq!(store.published.cluster_password, old);
        }
        assert!(!store.shown(password).to_string().contains("old"));
    }

    #[test]
    fn the_mask_of_another_process_counts_as_not_given() {
        let password = setting("cluster-password");
        let given = Settings { cluster_password: "argument".to_owned(), ..Settings::default() };
        let left_by_rewrite = Store::new(given.clone()).shown(password);
        let mut store = Store::new(given);
        store.stage(password, left_by_rewrite).unwrap();
        assert_eq!(store.staged.cluster_password, "argument");
        store.stage(setting("cluster-user"), text("(hidden x)")).unwrap();
        assert_eq!(store.staged.cluster_user, "(hidden x)");
    }

    #[test]
    fn all_bounds_fit_the_numbers_of_the_server() {
        for setting in SETTINGS {
            if let Kind::Number { default, min, max, .. } = setting.kind {
                assert!(max <= i64::MAX as u64 && (min..=max).contains(&default), "{}", setting.name);
            }
        }
    }
}
