//! The names under which `BESIDE prefix` puts the former values of the keys that `KEEP-LATER` leaves alone.
//!
//! * U12 Such a name is in the slot of its key. So the key's group owns it, and one command may name both. A restore
//!   is refused rather than replace another value under such a name.

use crate::records::shown;
use redisraft_resp::key_slot;
use std::collections::HashMap;
use std::sync::LazyLock;

const MAX_PREFIX_BYTES: usize = 200;

/// For each slot, the lowest number that is in it. The numbers below 110,000 reach all slots.
static NUMBERS: LazyLock<HashMap<u16, u32>> = LazyLock::new(|| {
    (0..110_000).rev().map(|number: u32| (key_slot(number.to_string().as_bytes()), number)).collect()
});

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prefix(Vec<u8>);

impl Prefix {
    pub fn parse(word: &[u8]) -> Result<Prefix, String> {
        let is_usable = (1..=MAX_PREFIX_BYTES).contains(&word.len())
            && !word.iter().any(|byte| b"{}".contains(byte))
            && !word.starts_with(crate::mistake::OWN_PREFIX);
        is_usable.then(|| Prefix(word.into())).ok_or_else(|| {
            format!(
                "BESIDE takes a prefix such as former:, of 1 to {MAX_PREFIX_BYTES} bytes, without braces and without \
                 __raft_ at its start. {} is none",
                shown(word)
            )
        })
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn name(&self, key: &[u8]) -> Vec<u8> {
        let opening = key.iter().position(|byte| *byte == b'{');
        let tag_length = opening.and_then(|at| key[at + 1..].iter().position(|byte| *byte == b'}'));
        if tag_length.is_some_and(|length| length > 0) {
            [&self.0[..], key].concat()
        } else if !key.is_empty() && !key.contains(&b'}') {
            [&self.0[..], b"{", key, b"}"].concat()
        } else {
            [&self.0[..], format!("{{{}}}", NUMBERS[&key_slot(key)]).as_bytes(), key].concat()
        }
    }
}

/// The error for a name that another value has, or would get.
pub fn taken(name: &[u8]) -> String {
    format!("the name {} is taken: plan with another prefix after BESIDE, or in parts by MATCH", shown(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_in_the_slot_of_its_key() {
        let prefix = Prefix::parse(b"former:").unwrap();
        assert_eq!(prefix.name(b"jobs"), b"former:{jobs}");
        assert_eq!(prefix.name(b"bull:{mail}:wait"), b"former:bull:{mail}:wait");
        for key in ["", "{", "}", "{}", "a{b", "a}b", "a{}b{c}", "}{a}", "{{a}}"] {
            assert_eq!(key_slot(&prefix.name(key.as_bytes())), key_slot(key.as_bytes()), "{key}");
        }
        assert_eq!(NUMBERS.len(), 16384);
    }
}
