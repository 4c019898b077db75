//! Finds the commands that fail although their log is sound.
//!
//! If a script's `MOVE` or `COPY` finds an expired key in the target database, Valkey since 8.1 replicates it in that
//! database. Release 0.1 logged this, and the log does not say which database was the source. The server refuses a
//! command whose source is its target, so no other leader logs one, and the feed leaves it out.

use redisraft_model::effects::stream_options::is_option;
use redisraft_text::number;

/// Follows the commands of one feed.
#[derive(Default)]
pub struct ExpectedErrors {
    /// Each entry begins and ends in database 0.
    database: u64,
}

/// Whether [`ExpectedErrors::is_misplaced`] needs all words of this command.
pub fn crosses_databases(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"MOVE") || name.eq_ignore_ascii_case(b"COPY")
}

impl ExpectedErrors {
    /// Takes the next command.
    pub fn before<'w>(&mut self, word: impl Fn(usize) -> Option<&'w [u8]>) {
        if word(0).is_some_and(|name| name.eq_ignore_ascii_case(b"SELECT")) {
            self.database = word(1).and_then(number).unwrap_or(self.database);
        }
    }

    /// Whether this is a `MOVE` or `COPY` of a key onto itself, in the database that it names.
    pub fn is_misplaced<'w>(&self, word: impl Fn(usize) -> Option<&'w [u8]>) -> bool {
        let target = match word(0) {
            Some(name) if name.eq_ignore_ascii_case(b"MOVE") => word(2),
            Some(name) if name.eq_ignore_ascii_case(b"COPY") && word(1) == word(2) => {
                let options = (3..).map_while(|at| word(at).zip(word(at + 1)));
                options.filter(|(option, _)| is_option(option, "db")).last().map(|(_, database)| database)
            }
            _ => None,
        };
        target.and_then(number) == Some(self.database)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words<'a>(line: &'a str) -> impl Fn(usize) -> Option<&'a [u8]> {
        move |at| line.split(' ').nth(at).map(str::as_bytes)
    }

    #[test]
    fn only_a_key_that_goes_onto_itself_is_misplaced() {
        let mut errors = ExpectedErrors::default();
        for (line, is_misplaced) in [
            ("MOVE k 1", false),
            ("move k 0", true),
            ("SELECT 1", false),
            ("MOVE k 1", true),
            ("MOVE k 0", false),
            ("MOVE k 99", false),
            ("COPY k k DB 1", true),
            ("copy k k replace db 2 db 1", true),
            ("COPY k k DB 1 DB 2", false),
            ("COPY k other DB 1", false),
            ("COPY k k", false),
            ("SET k 1", false),
        ] {
            errors.before(words(line));
            assert_eq!(errors.is_misplaced(words(line)), is_misplaced, "{line}");
        }
    }
}
