//! The keys that a deposed leader asks its leader for, and their states. `node/replication/rollback/` has the rules.

use super::blessing;
use redisraft_resp::encode_command;
use std::fmt;

/// The most keys that a leader reads at once, and the most memory that their values take. Its clients wait meanwhile.
pub const MAX_ASKED_KEYS: usize = 1000;
pub const MAX_STATE_BYTES: u64 = 8 << 20;

/// How much of a key's name the log shows.
const SHOWN_BYTES: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    pub database: u32,
    pub name: Vec<u8>,
}

impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.name[..self.name.len().min(SHOWN_BYTES)].escape_ascii().to_string();
        // The status breaks its lines at blanks, and joins several into one.
        let (shown, rest) =
            (shown.replace(' ', "\\x20"), if self.name.len() > SHOWN_BYTES { ".." } else { "" });
        write!(formatter, "key '{shown}'{rest} of database {}", self.database)
    }
}

/// All that a dataset holds under a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyState {
    pub key: Key,
    /// The reply of `DUMP` with its [`blessing`], or `None` if the key does not exist.
    pub dump: Option<Vec<u8>>,
    /// In milliseconds since 1970, or 0 if the key does not expire.
    pub expiry_ms: u64,
}

/// The commands that give keys these states. Like entries, they begin and end in database 0.
pub fn restoring(states: impl IntoIterator<Item = KeyState>) -> Vec<u8> {
    let (mut out, mut selected) = (Vec::new(), 0);
    let mut select = |out: &mut Vec<u8>, database: u32| {
        if std::mem::replace(&mut selected, database) != database {
            encode_command(out, &[b"SELECT", database.to_string().as_bytes()]);
        }
    };
    for KeyState { key: Key { database, name }, dump, expiry_ms } in states {
        select(&mut out, database);
        let expiry = expiry_ms.to_string();
        match dump.as_deref().map(blessing::split) {
            Some((dump, blessing)) => {
                encode_command(
                    &mut out,
                    &[b"RESTORE", &name, expiry.as_bytes(), dump, b"REPLACE", b"ABSTTL"],
                );
                blessing.into_iter().for_each(|it| encode_command(&mut out, &it.command(&name)));
            }
            None => encode_command(&mut out, &[b"DEL", &name]),
        }
    }
    select(&mut out, 0);
    out
}

/// Why a leader's server has read no state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unread {
    /// Another attempt may succeed.
    NotNow,
    /// The reason, which continues a sentence after "because".
    Refused(String),
}

/// The rollbacks of this process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RollbackStatus {
    /// Those that have restored single keys, and those that have reloaded the dataset.
    pub partial: u64,
    pub full: u64,
    /// The keys that are yet to be restored.
    pub pending_keys: u64,
}

#[cfg(test)]
mod tests {
    use super::blessing::Blessing;
    use super::*;
    use crate::records::timestamp::sample::entry;

    #[test]
    fn a_key_gets_its_blessing_after_its_value() {
        let restored = "RESTORE k 0 dump REPLACE ABSTTL";
        for (value, rest) in [
            (b"dump".to_vec(), ""),
            (Blessing::Set.before(b"dump".into()), ";BLESS SET k NO-EVICT"),
            (Blessing::Cleared.before(b"dump".into()), ";BLESS CLEAR k NO-EVICT"),
        ] {
            let state =
                KeyState { key: Key { database: 0, name: "k".into() }, dump: Some(value), expiry_ms: 0 };
            assert_eq!(restoring([state]), entry(&format!("{restored}{rest}")));
        }
    }
}
