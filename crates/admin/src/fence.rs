//! The *fence* by which a takeover makes an old server refuse writes: a very high `min-replicas-to-write`.
//!
//! Unlike a pause, the fence never ends by itself, and neither Sentinel nor Redis Cluster treats it as a failure. A
//! replica ignores the setting until it is promoted.
//!
//! A supervisor restarts a server that has crashed or was sent `SHUTDOWN`. So the last step before a takeover commits
//! *saves* the fence to the server's configuration file, and `groups/takeover/watch.rs` covers servers that lose it
//! all the same.
//!
//! A fenced server still answers reads, which are stale once the cluster exists. So it is then *retired*: see
//! `retirement.rs`.

use redisraft_resp::Reply;
use std::fmt;

/// The command that saves a fence, or its removal.
pub const SAVE: [&str; 2] = ["CONFIG", "REWRITE"];
pub const SETTINGS: [&str; 2] = ["min-replicas-to-write", "min-replicas-max-lag"];
/// The lowest `min-replicas-to-write` of a fence. No server has this many replicas.
const FENCE_REPLICAS: u64 = 1_000_000;
/// A `min-replicas-max-lag` of 0 would turn `min-replicas-to-write` off.
const FENCE_LAG_S: u64 = 10;
/// The number of different fences. It is limited because the settings are signed 32-bit integers.
const FENCE_NUMBERS: u64 = 2_000_000_000;

/// A server's values of [`SETTINGS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MinReplicas {
    pub count: u64,
    pub lag_s: u64,
}

impl MinReplicas {
    /// The fence with this number. The number shows which takeover has set a fence.
    pub fn fence(number: u64) -> MinReplicas {
        MinReplicas { count: FENCE_REPLICAS + number % FENCE_NUMBERS, lag_s: FENCE_LAG_S }
    }

    pub fn is_fence(self) -> bool {
        self.count >= FENCE_REPLICAS && self.lag_s > 0
    }

    /// `setting` reads one of the server's settings.
    pub fn read(mut setting: impl FnMut(&str) -> Result<String, String>) -> Result<MinReplicas, String> {
        let mut number = |name| setting(name)?.parse().map_err(|_| format!("{name} is not a number"));
        Ok(MinReplicas { count: number(SETTINGS[0])?, lag_s: number(SETTINGS[1])? })
    }

    /// Like [`read`](Self::read). `ask` sends a command to the server at `address`.
    pub fn ask(
        address: &str,
        ask: &mut impl FnMut(&[&str]) -> Result<Reply, String>,
    ) -> Result<MinReplicas, String> {
        MinReplicas::read(|name| {
            let value = ask(&["CONFIG", "GET", name])?.field(name).and_then(Reply::text);
            value.ok_or_else(|| format!("{address} does not answer CONFIG GET as a Redis server does"))
        })
    }

    /// What an operator does to lift a fence from a server that had these values before. If they are the fence of an
    /// interrupted attempt, that attempt has logged the original values.
    pub fn way_back(self) -> String {
        let values = if self.is_fence() { MinReplicas { count: 0, ..self } } else { self };
        format!("run {values} there, and then CONFIG REWRITE if it has a configuration file")
    }

    /// The command that gives a server these values.
    pub fn command(self) -> Vec<String> {
        self.to_string().split(' ').map(String::from).collect()
    }
}

/// The warning about an old server that could not save its fence.
pub fn unsaved(address: &str, reason: &str) -> String {
    format!(
        "{address} has not saved its fence, and takes writes again if it restarts: stop it for good by its supervisor, \
         and not by SHUTDOWN ({reason})"
    )
}

impl fmt::Display for MinReplicas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CONFIG SET {} {} {} {}", SETTINGS[0], self.count, SETTINGS[1], self.lag_s)
    }
}
