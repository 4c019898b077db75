//! A *fieldset* is a list of hash field names that `HIMPORT PREPARE` stores for one connection.
//!
//! A command that is forwarded, or that runs inside the module, runs on another connection, which lacks the fieldset. So
//! the fields are *packed* into the word that names the fieldset. The leader runs such a command by [`SCRIPT`], because a
//! script can prepare a fieldset of its own.

use redisraft_resp::{effects, encode_command};
use rustc_hash::FxHashMap;

const PACKED: &[u8] = b"\0raft\0";
/// The position of the fieldset's name in `HIMPORT SET`.
pub const NAME: usize = 3;

/// The script that runs a packed `HIMPORT SET`. Its arguments are the number of fields, the fields, and the values.
pub const SCRIPT: &str = "\
local last = ARGV[1] + 1
local prepared = redis.pcall('HIMPORT', 'PREPARE', 'fields', unpack(ARGV, 2, last))
return prepared.err and prepared or redis.pcall('HIMPORT', 'SET', KEYS[1], 'fields', unpack(ARGV, last + 1))";

/// The packed fields, by client and name.
#[derive(Default)]
pub struct Fieldsets(FxHashMap<u64, FxHashMap<Vec<u8>, Vec<u8>>>);

impl Fieldsets {
    pub fn prepare(&mut self, client: u64, name: &[u8], fields: &[&[u8]]) {
        let mut packed = PACKED.to_vec();
        encode_command(&mut packed, fields);
        self.0.entry(client).or_default().insert(name.into(), packed);
    }

    pub fn discard(&mut self, client: u64, name: &[u8]) {
        self.0.get_mut(&client).and_then(|all| all.remove(name));
    }

    /// The client has discarded all its fieldsets, or has disconnected.
    pub fn forget(&mut self, client: u64) {
        self.0.remove(&client);
    }

    /// Returns the packed fields if the command is an `HIMPORT SET` that names a fieldset which this client has prepared.
    pub fn packed<'w>(&self, client: u64, word: impl Fn(usize) -> Option<&'w [u8]>) -> Option<&[u8]> {
        self.0.get(&client)?.get(name_in(word)?).map(Vec::as_slice)
    }
}

fn name_in<'w>(word: impl Fn(usize) -> Option<&'w [u8]>) -> Option<&'w [u8]> {
    (word(0)?.eq_ignore_ascii_case(b"himport") && word(1)?.eq_ignore_ascii_case(b"set"))
        .then(|| word(NAME))?
}

/// The fields of an `HIMPORT SET`, if they are packed.
pub fn unpacked<'w>(word: impl Fn(usize) -> Option<&'w [u8]>) -> Option<Vec<&'w [u8]>> {
    Some(effects(name_in(word)?.strip_prefix(PACKED)?).step()?.arguments().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_carries_the_last_fields_of_its_own_client() {
        let mut fieldsets = Fieldsets::default();
        fieldsets.prepare(1, b"person", &[b"old"]);
        fieldsets.prepare(1, b"person", &[b"name", b"\r\n"]);
        let mut words: [&[u8]; 4] = [b"himport", b"SET", b"key", b"person"];
        assert_eq!(unpacked(|at| words.get(at).copied()), None);
        assert_eq!(fieldsets.packed(2, |at| words.get(at).copied()), None);
        words[NAME] = fieldsets.packed(1, |at| words.get(at).copied()).unwrap();
        assert_eq!(unpacked(|at| words.get(at).copied()), Some(vec![&b"name"[..], b"\r\n"]));
    }
}
