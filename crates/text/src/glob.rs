//! Patterns for keys and channels, as `KEYS` and `PSUBSCRIBE` have them: bytes, not characters.
//!
//! `*` matches any bytes, and `?` any one byte. `[a-c]` matches one byte of a set, and `[^a-c]` one byte outside the
//! set. `\` escapes the next byte. A pattern is not compiled, because clients choose its length, and a compiled form is
//! many times larger than the text.

/// Whether the whole of `bytes` matches. Time is at most the product of both lengths, and no memory is allocated.
pub fn matches(pattern: &[u8], bytes: &[u8]) -> bool {
    Matching::default().advance(pattern, bytes, usize::MAX).0.expect("no match takes that many steps")
}

/// A match that can be interrupted.
#[derive(Clone, Copy, Debug, Default)]
pub struct Matching {
    /// How much of the pattern has matched how many of the bytes.
    matched: (usize, usize),
    /// The same for the last `*`, with the bytes that it covers so far.
    star: Option<(usize, usize)>,
}

impl Matching {
    /// Goes on until the result is known, or it has taken `most_steps`. Returns the result and the steps taken. A step
    /// reads one byte of the pattern. Each call must get the same `pattern` and `bytes`.
    pub fn advance(&mut self, pattern: &[u8], bytes: &[u8], most_steps: usize) -> (Option<bool>, usize) {
        let mut steps = 0;
        while steps < most_steps {
            let (at, covered) = self.matched;
            let (rest, byte) = (&pattern[at..], bytes.get(covered));
            if let [b'*', behind @ ..] = rest {
                steps += 1;
                if behind.is_empty() {
                    return (Some(true), steps);
                }
                (self.matched, self.star) = ((at + 1, covered), Some((at + 1, covered)));
                continue;
            }
            let Some(byte) = byte else { return (Some(rest.is_empty()), steps + 1) };
            let (is_match, behind) = match_byte(rest, *byte);
            steps += (rest.len() - behind.len()).max(1);
            self.matched = match &mut self.star {
                _ if is_match => (pattern.len() - behind.len(), covered + 1),
                Some(star) => {
                    star.1 += 1;
                    *star
                }
                None => return (Some(false), steps),
            };
        }
        (None, steps)
    }
}

/// The runs of plain bytes in a pattern, which every match contains. The first run is the start of every match, and may
/// be empty. If it is the only one, it is the only match.
pub fn literals(mut pattern: &[u8]) -> Vec<Vec<u8>> {
    let (mut all, mut run) = (Vec::new(), Vec::new());
    loop {
        match pattern {
            [] => break,
            [b'*' | b'?' | b'[', ..] => all.push(std::mem::take(&mut run)),
            [b'\\', own, ..] | [own, ..] => run.push(*own),
        }
        pattern = match_byte(pattern, 0).1;
    }
    all.push(run);
    all
}

/// Returns whether the first element of the pattern matches `byte`, and the rest of the pattern after that element.
fn match_byte(pattern: &[u8], byte: u8) -> (bool, &[u8]) {
    match pattern {
        [] => (false, pattern),
        [b'?', behind @ ..] => (true, behind),
        [b'[', b'^', set @ ..] => {
            let (is_member, behind) = search_set(set, byte);
            (!is_member, behind)
        }
        [b'[', set @ ..] => search_set(set, byte),
        [b'\\', own, behind @ ..] | [own, behind @ ..] => (*own == byte, behind),
    }
}

/// Returns whether the set contains `byte`, and the rest of the pattern after the set. A set without a `]` extends to
/// the end of the pattern.
fn search_set(mut set: &[u8], byte: u8) -> (bool, &[u8]) {
    let mut is_member = false;
    loop {
        let (first, last, behind) = match set {
            [] => return (is_member, set),
            [b']', behind @ ..] => return (is_member, behind),
            [b'\\', only, behind @ ..] => (only, only, behind),
            [first, b'-', last, behind @ ..] => (first, last, behind),
            [only, behind @ ..] => (only, only, behind),
        };
        is_member |= (first.min(last)..=first.max(last)).contains(&&byte);
        set = behind;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, text, expected) in [
            ("user:1", "user:1", true),
            ("user:1", "user:12", false),
            ("user:*", "user:12", true),
            ("*:12", "user:12", true),
            ("*ser*1*", "user:12", true),
            ("u?er:*", "user:", true),
            ("[a-c]x", "bx", true),
            ("[c-a]x", "bx", true),
            ("[^a-c]x", "bx", false),
            ("[^a-c]x", "dx", true),
            ("[a\\]]", "]", true),
            ("\\*", "*", true),
            ("\\*", "x", false),
            ("*", "", true),
            ("", "", true),
            ("?", "", false),
            ("[abc", "b", true),
            ("a\\", "a\\", true),
            ("*a*a*a*a*b", "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", false),
        ] {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
            let mut matching = Matching::default();
            let in_steps = (0..).find_map(|_| matching.advance(pattern.as_bytes(), text.as_bytes(), 1).0);
            assert_eq!(in_steps, Some(expected), "{pattern} {text}");
        }
        assert!(matches(b"\xff*", b"\xff\x00\xfe"));
    }

    #[test]
    fn each_byte_of_a_set_counts_as_a_step() {
        let pattern = format!("*[{}]Z", "A".repeat(500));
        let advanced = Matching::default().advance(pattern.as_bytes(), &[b'k'; 100], 1000);
        assert_eq!(advanced, (None, 1005));
    }

    #[test]
    fn literals_are_the_bytes_between_wildcards_and_sets() {
        for (pattern, expected) in
            [("a:b", "a:b"), ("a:*", "a:|"), ("*b?c[*d]e", "|b|c|e"), ("a\\*b\\", "a*b\\"), ("a[bc", "a|")]
        {
            assert_eq!(literals(pattern.as_bytes()).join(&b'|'), expected.as_bytes(), "{pattern}");
        }
    }
}
