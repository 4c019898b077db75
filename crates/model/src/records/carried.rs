//! The entry with which a leader ends its term while a member runs another version of the server.
//!
//! It begins with a `PING`, and goes on with the states of the keys whose values that member may have computed
//! otherwise (`node/repair/versions/`). No client can forge one, because the capture never stores a `PING`.

use crate::dataset::rollback::{KeyState, restoring};
use redisraft_resp::{effects, encode_command};

const WORD: &str = "raft carried ";

/// `gap` says what is missing from `states`, and is empty if nothing is.
pub fn encode(gap: &str, states: Vec<KeyState>) -> Vec<u8> {
    let mut payload = Vec::new();
    encode_command(&mut payload, &[b"PING", format!("{WORD}{gap}").as_bytes()]);
    payload.extend(restoring(states));
    payload
}

/// The `gap` of such an entry, or `None` for the payload of any other.
pub fn gap(payload: &[u8]) -> Option<String> {
    let mut walk = effects(payload);
    let word = walk.step().filter(|effect| effect.is("PING"))?.argument(1)?;
    Some(String::from_utf8_lossy(word.strip_prefix(WORD.as_bytes())?).into_owned())
}
