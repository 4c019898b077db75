//! A *blessing* protects a key from eviction, since Redis 8.12. `DUMP` leaves it out, and `RESTORE` keeps that of the key
//! which it replaces.
//!
//! So the module stores and sends a value as the reply of `DUMP`, after an optional marker byte. No dump begins with that byte.

use redisraft_resp::Reply;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blessing {
    Set = 255,
    Cleared = 254,
}

/// The command whose reply [`may_be_any`] reads. A server without blessings answers it with an error.
pub const ANY: [&[u8]; 6] = [b"BLESS", b"SCAN", b"0", b"NO-EVICT", b"COUNT", b"1"];

/// Whether the selected database may have a blessed key.
pub fn may_be_any(reply: &Reply) -> bool {
    matches!(reply.elements(), [cursor, keys] if cursor.bytes() != Some(b"0") || !keys.elements().is_empty())
}

/// The command whose reply [`Blessing::of`] reads. It fails if the key is missing.
pub fn question(key: &[u8]) -> [&[u8]; 3] {
    [b"BLESS", b"GET", key]
}

/// Whether a `BLESS` has failed only because its key is missing, as when that has just expired.
pub fn lacks_key(error: &str) -> bool {
    error == "ERR no such key"
}

/// Fails if a reply of `BLESS` has any other error, because a blessing would then be lost.
pub fn check(reply: &Reply) -> Result<(), String> {
    match reply {
        Reply::Error(error) if !lacks_key(error) => Err(format!("BLESS has failed: {error}")),
        _ => Ok(()),
    }
}

impl Blessing {
    pub fn of(reply: &Reply) -> Blessing {
        if reply.elements().is_empty() { Blessing::Cleared } else { Blessing::Set }
    }

    /// The command that gives an existing key this state. A server does not replicate one that changes nothing.
    pub fn command(self, key: &[u8]) -> [&[u8]; 4] {
        [b"BLESS", if self == Blessing::Set { b"SET" } else { b"CLEAR" }, key, b"NO-EVICT"]
    }

    pub fn before(self, mut dump: Vec<u8>) -> Vec<u8> {
        dump.insert(0, self as u8);
        dump
    }

    /// Like [`Blessing::before`], but the value of a key without a blessing is its plain dump.
    pub fn before_if_set(self, dump: Vec<u8>) -> Vec<u8> {
        if self == Blessing::Set { self.before(dump) } else { dump }
    }
}

/// Splits a value into its dump and its blessing, which is `None` if there is no marker byte.
pub fn split(value: &[u8]) -> (&[u8], Option<Blessing>) {
    let blessing =
        [Blessing::Set, Blessing::Cleared].into_iter().find(|it| value.first() == Some(&(*it as u8)));
    (&value[usize::from(blessing.is_some())..], blessing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_key_is_the_only_error_that_passes() {
        let errors = ["ERR no such key", "OOM command not allowed"].map(|text| Reply::Error(text.into()));
        assert_eq!(errors.each_ref().map(|reply| check(reply).is_ok()), [true, false]);
        assert_eq!(check(&Reply::Integer(1)), Ok(()));
    }
}
