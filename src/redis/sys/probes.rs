//! What the module has not found in this server, and does without. Every such fallback is recorded here, so that `INFO`
//! and `RAFT.STATUS` show it.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex, MutexGuard};

/// What is lost, by the name of the feature.
static DEGRADED: Mutex<BTreeMap<&str, String>> = Mutex::new(BTreeMap::new());

fn degraded() -> MutexGuard<'static, BTreeMap<&'static str, String>> {
    DEGRADED.lock().expect("no holder of this lock can panic")
}

/// Runs `find`. If that fails, the module does without `feature`, and `loss` says what a user will notice.
///
/// No supported server needs these fallbacks. Tests reach them by listing features, with commas, in the variable
/// `REDISRAFT_WITHOUT`.
pub fn probe<T>(feature: &'static str, loss: &str, find: impl FnOnce() -> Result<T, String>) -> Option<T> {
    static WITHHELD: LazyLock<String> =
        LazyLock::new(|| std::env::var("REDISRAFT_WITHOUT").unwrap_or_default());
    let found = match WITHHELD.split(',').any(|name| name == feature) {
        true => Err("REDISRAFT_WITHOUT turns that feature off".into()),
        false => find(),
    };
    found.map_err(|reason| degrade(feature, format!("{loss}: {reason}"))).ok()
}

/// `loss` says what a user will notice. It is logged the first time.
pub fn degrade(feature: &'static str, loss: impl Into<String>) {
    degraded().entry(feature).or_insert_with(|| {
        let loss = loss.into();
        log::warn!("{loss}");
        loss
    });
}

pub fn degraded_features() -> Vec<&'static str> {
    degraded().keys().copied().collect()
}

/// One line, which is empty if everything works.
pub fn losses() -> String {
    Vec::from_iter(degraded().values().map(String::as_str)).join("; ")
}
