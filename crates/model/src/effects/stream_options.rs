//! The options of `XADD` and `XTRIM`, as far as they decide whether another server gets the same result.

use std::ops::Range;

/// The positions of some options among the words of a command.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct StreamOptions {
    /// The command trims with `~`.
    pub is_approximate: bool,
    /// The number behind `MAXLEN`.
    pub max_length: Option<usize>,
    /// The id behind `MINID`.
    pub min_id: Option<usize>,
    /// `ACKED` (Redis 8.2): entries that a group still needs are not trimmed.
    pub only_acked: bool,
    /// `DELREF` (Redis 8.2): trimmed entries are no longer pending.
    pub deletes_references: bool,
    /// `LIMIT <count>`.
    pub limits: Vec<Range<usize>>,
    /// `IDMP <producer> <message>` or `IDMPAUTO <producer>` (Redis 8.6).
    pub idempotence: Option<Range<usize>>,
    /// The first word that is no option: the id of an `XADD`.
    pub end: usize,
}

/// Whether `word` is `name` for the server, which compares options only up to a zero byte.
#[inline]
pub fn is_option(word: &[u8], name: &str) -> bool {
    word.split_at_checked(name.len()).is_some_and(|(start, rest)| {
        matches!(rest, [] | [0, ..]) && start.eq_ignore_ascii_case(name.as_bytes())
    })
}

impl StreamOptions {
    /// `word` returns a word of the command by its position.
    pub fn of<'a>(word: impl Fn(usize) -> Option<&'a [u8]>) -> StreamOptions {
        let is = |at, name| word(at).is_some_and(|word| is_option(word, name));
        let mut options = StreamOptions { end: 2, ..StreamOptions::default() };
        loop {
            let at = options.end;
            options.end += if is(at, "maxlen") || is(at, "minid") {
                options.is_approximate = is(at + 1, "~");
                let threshold = at + 1 + usize::from(options.is_approximate || is(at + 1, "="));
                options.max_length = is(at, "maxlen").then_some(threshold);
                options.min_id = is(at, "minid").then_some(threshold);
                threshold + 1 - at
            } else if is(at, "limit") {
                options.limits.push(at..at + 2);
                2
            } else if is(at, "idmp") || is(at, "idmpauto") {
                options.idempotence.insert(at..at + 2 + usize::from(is(at, "idmp"))).len()
            } else if ["acked", "delref", "keepref", "nomkstream"].iter().any(|name| is(at, name)) {
                options.only_acked |= is(at, "acked");
                options.deletes_references |= is(at, "delref");
                1
            } else {
                return options;
            };
        }
    }
}
