//! What the tool reads from the commands of an entry: their keys, their times to live, and what is wrong with them.

use std::ops::Range;

use redisraft_resp::{Effect, EffectWalk, RespError};

use redisraft_model::effects::keys;

/// Why a walk has ended before the end of its payload. Returns `None` if all bytes are commands.
pub fn damage(walk: &EffectWalk) -> Option<String> {
    Some(match (walk.error(), walk.position()) {
        (None, _) if walk.rest().is_empty() => return None,
        (None, _) => format!("{} bytes that are the beginning of a command", walk.rest().len()),
        (Some(error @ RespError::Unexpected { .. }), 0) => error.to_string(),
        (Some(error), position) => format!("after {position} bytes of commands: {error}"),
    })
}

/// What a command does to keys.
pub trait EffectKeys<'p> {
    /// Whether it changes a whole database, so that it concerns every key: `FLUSHALL`, `FLUSHDB`, `SWAPDB`.
    fn concerns_all_keys(&self) -> bool;
    /// Positions of the keys among the arguments.
    fn key_positions(&self) -> Vec<usize>;
    fn keys(&self) -> impl Iterator<Item = &'p [u8]>;
    /// The point in time, in milliseconds since 1970, at which this command lets its key, or what is in it, expire.
    fn expires_at_ms(&self) -> Option<u64>;
}

impl<'p> EffectKeys<'p> for Effect<'p, '_> {
    fn concerns_all_keys(&self) -> bool {
        ["FLUSHALL", "FLUSHDB", "SWAPDB"].iter().any(|name| self.is(name))
    }

    fn key_positions(&self) -> Vec<usize> {
        keys::positions(self.len(), |at| self.argument(at).unwrap_or_default())
    }

    fn keys(&self) -> impl Iterator<Item = &'p [u8]> {
        self.key_positions().into_iter().filter_map(|at| self.argument(at))
    }

    fn expires_at_ms(&self) -> Option<u64> {
        if self.is("PEXPIREAT") || self.is("HPEXPIREAT") {
            return self.number(2);
        }
        if self.is("EXPIREAT") || self.is("HEXPIREAT") {
            return self.number::<u64>(2).map(|seconds| seconds.saturating_mul(1000));
        }
        let find = |mut words: Range<usize>, word: &str| {
            words.find(|at| {
                self.argument(*at).is_some_and(|argument| argument.eq_ignore_ascii_case(word.as_bytes()))
            })
        };
        let options = if self.is("SET") {
            Some(3..self.len())
        } else if self.is("MSETEX") {
            let pairs = self.number::<usize>(1).unwrap_or_default().min(self.len());
            Some(2 + 2 * pairs..self.len())
        } else if self.is("HSETEX") {
            Some(2..find(2..self.len(), "FIELDS").unwrap_or(self.len()))
        } else {
            None
        };
        if let Some(options) = options {
            let after = |word: &str| self.number::<u64>(find(options.clone(), word)? + 1);
            return after("PXAT").or_else(|| Some(after("EXAT")?.saturating_mul(1000)));
        }
        let absolute =
            self.is("RESTORE") && self.arguments().any(|word| word.eq_ignore_ascii_case(b"ABSTTL"));
        self.number(2).filter(|at| absolute && *at > 0)
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use redisraft_resp::{effects, encode_command};

    /// The payload of an entry that holds these commands, whose words are separated by spaces.
    pub fn payload(commands: &[&str]) -> Vec<u8> {
        let mut out = Vec::new();
        for command in commands {
            encode_command(&mut out, &command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        out
    }

    fn keys(command: &str) -> String {
        let payload = payload(&[command]);
        let mut walk = effects(&payload);
        let effect = walk.step().expect("a command");
        effect.keys().map(|key| String::from_utf8_lossy(key).into_owned()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn what_is_no_command_is_told_with_its_reason() {
        for broken in [
            &b"*2\r\n$3\r\nGET\r\n"[..],
            b"*1\r\n$99999999999\r\nx\r\n",
            b"*+1\r\n",
            b"*1",
            b"junk",
            b"*99999999999\r\n",
        ] {
            let mut walk = effects(broken);
            assert!(walk.step().is_none());
            assert_eq!((walk.rest(), damage(&walk).is_some()), (broken, true));
        }
        assert_eq!(damage(&effects(b"")), None);
    }

    #[test]
    fn keys_stand_where_each_command_has_them() {
        for (command, expected) in [
            ("SET k v", "k"),
            ("del a b c", "a b c"),
            ("MSET a 1 b 2", "a b"),
            ("RENAME a b", "a b"),
            ("BITOP AND d a b", "d a b"),
            ("XGROUP CREATE s g 0", "s"),
            ("ZUNIONSTORE d 2 a b WEIGHTS 1 2", "d a b"),
            ("EVAL script 1 k v", "k"),
            ("EVAL script 99 k v", "k v"),
            ("EVAL script", ""),
            ("SORT l LIMIT 0 1 STORE d", "l d"),
            ("SORT l STORE", "l"),
            ("FLUSHALL", ""),
            ("SELECT 3", ""),
            ("SET", ""),
            ("JSON.SET doc $ 1", "doc"),
            ("AVERYLONGCOMMANDNAMETHATNOBODYHASANDNOSERVEREVERWILL k", "k"),
            ("MSETEX 2 a 1 b 2 EX 5", "a b"),
            ("MSETEX 2 a 1 b", "a b"),
            ("MSETEX x a 1", ""),
            ("GEORADIUS g 1 1 1 m STORE d", "g d"),
            ("COPY a b DB 3", "a b"),
            ("XREADGROUP GROUP g c STREAMS a b > >", "a b"),
            ("FUNCTION DELETE f", ""),
            ("XGROUP", ""),
        ] {
            assert_eq!(keys(command), expected, "{command}");
        }
    }

    #[test]
    fn absolute_times_are_found() {
        for (command, expected) in [
            ("SET k v PXAT 5000", Some(5000)),
            ("SET k v exat 5", Some(5000)),
            ("SET PXAT PXAT", None),
            ("SET k PXAT 7", None),
            ("MSETEX 1 PXAT 3 PXAT 7", Some(7)),
            ("MSETEX 99 PXAT 3", None),
            ("HSETEX k EXAT 7 FIELDS 1 PXAT 3", Some(7000)),
            ("HSETEX k FIELDS 1 PXAT 3", None),
            ("PEXPIREAT k 7", Some(7)),
            ("EXPIREAT k 7", Some(7000)),
            ("RESTORE k 7 data ABSTTL", Some(7)),
            ("RESTORE k 0 data ABSTTL", None),
            ("RESTORE k 7 data", None),
            ("APPEND k v", None),
        ] {
            let payload = payload(&[command]);
            assert_eq!(effects(&payload).step().expect("a command").expires_at_ms(), expected, "{command}");
        }
    }
}
