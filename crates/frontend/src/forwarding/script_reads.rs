//! How the leader tells a sender which keys a forwarded script has read, for a client that caches the reply (P6).
//!
//! The sender asks by the spelling of the command's name, as in `eVaL`, which every release executes as usual. The leader
//! then puts a *trailer* between the reply and its delimiter. So the keys are in the receipt of the reply too. In a
//! transaction the trailer follows the reply to `EXEC`.
//!
//! ```text
//!   <reply> <key> <its length> .. <the length of all that> <END>       each length has four bytes
//! ```
//!
//! A reply without a trailer says nothing of the keys. The leader is of the last release, or the keys were too many.

use crate::{once, scripts};
use std::collections::BTreeSet;

/// A reply ends with a line break, so none ends with this.
const END: &[u8] = b"\xfbreads\xfb";
/// The trailer of a script that writes goes into the log.
const MAX_BYTES: usize = 64 << 10;

/// Whether the command runs a script. `word` returns a word by its position.
pub(super) fn runs_script<'w>(word: impl Fn(usize) -> Option<&'w [u8]>) -> bool {
    let name = if word(0).is_some_and(once::is_named) { word(once::INNER) } else { word(0) };
    name.is_some_and(is_script)
}

fn is_script(name: &[u8]) -> bool {
    scripts::is_writing(name) || scripts::is_read_only(name)
}

/// The spelling of a command's name that asks for a trailer.
pub(super) fn asking(name: &[u8]) -> Vec<u8> {
    let letter = |(at, byte): (usize, &u8)| match at % 2 {
        0 => byte.to_ascii_lowercase(),
        _ => byte.to_ascii_uppercase(),
    };
    name.iter().enumerate().map(letter).collect()
}

#[inline]
pub(super) fn asks(name: &[u8]) -> bool {
    matches!(name, [b'a'..=b'z', b'A'..=b'Z', ..])
        && (is_script(name) || once::is_named(name))
        && name == asking(name)
}

/// The keys that the leader collects for one trailer.
#[derive(Default)]
pub(super) struct Reads {
    keys: BTreeSet<Vec<u8>>,
    bytes: usize,
    is_incomplete: bool,
}

impl Reads {
    pub fn add(&mut self, key: &[u8]) {
        if self.is_incomplete || self.keys.contains(key) {
            return;
        }
        self.bytes += key.len() + size_of::<u32>();
        match self.bytes <= MAX_BYTES {
            true => drop(self.keys.insert(key.to_vec())),
            false => self.give_up(),
        }
    }

    /// The script may have read a key that was not added.
    pub fn give_up(&mut self) {
        *self = Reads { is_incomplete: true, ..Reads::default() };
    }

    pub fn trailer(self) -> Option<Vec<u8>> {
        let length = |bytes: usize| (bytes as u32).to_le_bytes();
        let keys = self.keys.iter().flat_map(|key| key.iter().copied().chain(length(key.len())));
        (!self.is_incomplete).then(|| keys.chain(length(self.bytes)).chain(END.iter().copied()).collect())
    }
}

/// Divides the leader's answer into the reply, and the keys of its trailer if it has one.
#[inline]
pub(super) fn split(answer: &[u8]) -> (&[u8], Option<Vec<&[u8]>>) {
    let Some((reply, mut list)) = answer.strip_suffix(END).and_then(split_last) else {
        return (answer, None);
    };
    let mut keys = Vec::new();
    while let Some((rest, key)) = split_last(list) {
        keys.push(key);
        list = rest;
    }
    (reply, Some(keys))
}

/// Takes a string off the end, where its length follows it.
fn split_last(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, length) = bytes.split_last_chunk()?;
    rest.split_at_checked(rest.len().checked_sub(u32::from_le_bytes(*length) as usize)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_senders_spelling_of_a_script_asks_for_a_trailer() {
        for name in ["EVAL", "evalsha_ro", "Fcall", "RAFT.ONCE"].map(str::as_bytes) {
            assert!(!asks(name) && asks(&asking(name)));
        }
        assert!(!asks(b"gEt") && !asks(b"eVAL"));
    }

    #[test]
    fn trailer_has_each_key_once_whatever_its_bytes() {
        let mut reads = Reads::default();
        [&b""[..], b"a b\r\n", END, b"a b\r\n"].into_iter().for_each(|key| reads.add(key));
        let answer = [&b"+OK\r\n"[..], &reads.trailer().unwrap()].concat();
        assert_eq!(split(&answer), (&b"+OK\r\n"[..], Some(vec![END, b"a b\r\n", b""])));
        assert_eq!(split(&Reads::default().trailer().unwrap()), (&b""[..], Some(vec![])));
        assert_eq!(split(b"+OK\r\n"), (&b"+OK\r\n"[..], None));
    }

    #[test]
    fn too_many_keys_give_no_trailer() {
        let mut reads = Reads::default();
        reads.add(&vec![0; MAX_BYTES]);
        reads.add(b"short");
        assert_eq!(reads.trailer(), None);
    }
}
