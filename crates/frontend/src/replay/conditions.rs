//! `SET` with `IFEQ`, `IFNE`, `IFDEQ` or `IFDNE`. The module tests the condition itself, and a server never gets one that holds.
//!
//! * Redis 8.4 to 8.10 may overwrite another key when the condition holds while the table of keys shrinks.
//! * Redis and Valkey leave every word `GET` out of the `SET` that they replicate, even the one that is compared.
//!
//! So the log has only the write. A `SET` whose condition fails keeps that condition, and the server gives the reply or the error.

use redisraft_model::effects::stream_options::is_option;

pub const SYNTAX_ERROR: &str = "ERR syntax error";

/// The server refuses a digest of another length.
const DIGEST_CHARACTERS: usize = 16;

/// The options of `SET` and `MSETEX` that take a time.
pub const TIMES: [&str; 4] = ["ex", "px", "exat", "pxat"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Test {
    /// The option, in lower case.
    pub name: &'static str,
    pub compares_digest: bool,
    pub wants_equal: bool,
}

const TESTS: [Test; 4] = [
    Test { name: "ifeq", compares_digest: false, wants_equal: true },
    Test { name: "ifne", compares_digest: false, wants_equal: false },
    Test { name: "ifdeq", compares_digest: true, wants_equal: true },
    Test { name: "ifdne", compares_digest: true, wants_equal: false },
];

impl Test {
    /// `found` is the key's value or digest, or `None` if there is no such key.
    pub fn holds(self, found: Option<&[u8]>, operand: &[u8]) -> bool {
        match found {
            None => !self.wants_equal,
            Some(digest) if self.compares_digest => {
                operand.len() == DIGEST_CHARACTERS && digest.eq_ignore_ascii_case(operand) == self.wants_equal
            }
            Some(value) => (value == operand) == self.wants_equal,
        }
    }
}

/// What a server accepts behind a condition. The server cannot check that in a `SET` from which the condition is removed.
#[derive(Clone, Copy)]
pub struct Syntax {
    /// The same condition again. The last one counts.
    pub takes_repetition: bool,
    pub takes_nx_or_xx: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    pub test: Test,
    /// The position of the word that is compared.
    pub operand: usize,
    /// The positions of the words that the `SET` is run without if the condition holds.
    pub words: Vec<usize>,
}

impl Condition {
    /// The positions of the words that the `SET` is run without if the condition fails. Redis 8.4 to 8.8 reply with the value and
    /// then with an error if `GET` comes with a malformed digest. Without `GET` the client gets the error alone.
    pub fn words_if_failed<'a>(&self, word: impl Fn(usize) -> Option<&'a [u8]>) -> Vec<usize> {
        if !self.test.compares_digest
            || word(self.operand).is_some_and(|digest| digest.len() == DIGEST_CHARACTERS)
        {
            return Vec::new();
        }
        let options = (3..).map_while(|at| Some((at, word(at)?))).filter(|(at, _)| !self.words.contains(at));
        options.filter(|(_, option)| is_option(option, "get")).map(|(at, _)| at).collect()
    }

    /// The condition of a `SET`, or the error for one that contradicts another option. `word` returns a word by its position.
    pub fn of<'a>(
        word: impl Fn(usize) -> Option<&'a [u8]>,
        syntax: Syntax,
    ) -> Result<Option<Condition>, &'static str> {
        let (mut found, mut has_nx_or_xx, mut at) = (None::<Condition>, false, 3);
        while let Some(option) = word(at) {
            // Most commands have no condition, and should not pay for four comparisons of each option.
            let may_be_test = option.first().is_some_and(|first| first.eq_ignore_ascii_case(&b'i'));
            let test = TESTS.iter().find(|test| may_be_test && is_option(option, test.name));
            if let Some(&test) = test.filter(|_| word(at + 1).is_some()) {
                let contradicts = |earlier: &Condition| earlier.test != test || !syntax.takes_repetition;
                if has_nx_or_xx || found.as_ref().is_some_and(contradicts) {
                    return Err(SYNTAX_ERROR);
                }
                let mut words = found.map_or_else(Vec::new, |earlier| earlier.words);
                words.extend([at, at + 1]);
                found = Some(Condition { test, operand: at + 1, words });
                at += 1;
            } else if TIMES.iter().any(|name| is_option(option, name)) {
                at += 1;
            } else if is_option(option, "nx") || is_option(option, "xx") {
                if found.is_some() && !syntax.takes_nx_or_xx {
                    return Err(SYNTAX_ERROR);
                }
                has_nx_or_xx = true;
            }
            at += 1;
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STRICT: Syntax = Syntax { takes_repetition: false, takes_nx_or_xx: false };
    const LENIENT: Syntax = Syntax { takes_repetition: true, takes_nx_or_xx: true };

    #[test]
    fn a_condition_is_found_among_words_that_are_spelled_like_options() {
        for (line, syntax, expected) in [
            ("SET ifeq ifeq NX EX 5", STRICT, Ok(None)),
            ("SET k v EX IFEQ GET", STRICT, Ok(None)),
            ("SET k v GET IFEQ", STRICT, Ok(None)),
            ("SET k v IFEQ GET GET", STRICT, Ok(Some(("ifeq", 4, vec![3, 4])))),
            ("SET k v PX 5 IfNe\0x NX", STRICT, Ok(Some(("ifne", 6, vec![5, 6])))),
            ("SET k v IFEQ a GET IFEQ b XX", LENIENT, Ok(Some(("ifeq", 7, vec![3, 4, 6, 7])))),
            ("SET k v IFEQ a IFEQ b", STRICT, Err(SYNTAX_ERROR)),
            ("SET k v IFEQ a XX", STRICT, Err(SYNTAX_ERROR)),
            ("SET k v XX IFEQ a", LENIENT, Err(SYNTAX_ERROR)),
            ("SET k v IFEQ a IFDNE b", LENIENT, Err(SYNTAX_ERROR)),
        ] {
            let found = Condition::of(|at| line.split(' ').nth(at).map(str::as_bytes), syntax);
            let found = found.map(|found| found.map(|it| (it.test.name, it.operand, it.words)));
            assert_eq!(found, expected, "{line}");
        }
    }

    #[test]
    fn only_a_malformed_digest_loses_the_option_get() {
        for (line, expected) in [
            ("SET get get GET IFDNE get get", vec![3, 6]),
            ("SET k v GET IFDEQ 0123456789abcdef", vec![]),
            ("SET k v GET IFEQ short", vec![]),
        ] {
            let word = |at| line.split(' ').nth(at).map(str::as_bytes);
            let condition = Condition::of(word, STRICT).unwrap().unwrap();
            assert_eq!(condition.words_if_failed(word), expected, "{line}");
        }
    }

    #[test]
    fn each_test_holds_where_the_server_would_write() {
        let digest = Some("0123456789abcdef");
        for (found, operand, expected) in [
            (None, "a", [false, true, false, true]),
            (Some("a"), "a", [true, false, false, false]),
            (digest, "0123456789abcdef", [true, false, true, false]),
            (digest, "0123456789ABCDEF", [false, true, true, false]),
            (digest, "0123456789abcde0", [false, true, false, true]),
            (digest, "short", [false, true, false, false]),
        ] {
            let holds = TESTS.map(|test| test.holds(found.map(str::as_bytes), operand.as_bytes()));
            assert_eq!(holds, expected, "{found:?} and {operand}");
        }
    }
}
