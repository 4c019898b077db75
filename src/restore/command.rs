//! The words of `RAFT.RESTORE`.

use super::given_time::GivenTime;
use super::moment::Moment;
use super::plan::Way;
use super::records::shown;
use crate::text::number;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

const USAGE: &str =
    "write RAFT.RESTORE TIME time | ENTRY index | BEFORE-FLUSH | BACKUP file | UNDO id, then perhaps MATCH \
                     pattern and BY TRANSACTION|SWAP; or RAFT.RESTORE CONFIRM id | CANCEL | STATUS";

#[derive(Debug, PartialEq, Eq)]
pub enum RestoreCommand {
    Plan(Wish),
    Confirm(String),
    Cancel,
    Status,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Wish {
    pub target: Target,
    pub pattern: Option<Vec<u8>>,
    pub way: Option<Way>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Target {
    Moment(Moment),
    Backup(PathBuf),
}

fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

/// An id becomes the name of a file.
fn id(word: &[u8]) -> Result<String, String> {
    match (1..=32).contains(&word.len()) && word.iter().all(u8::is_ascii_hexdigit) {
        true => Ok(String::from_utf8_lossy(word).to_ascii_lowercase()),
        false => {
            Err(format!("{} is not the id of a restore, which is in the last line of its plan", shown(word)))
        }
    }
}

impl RestoreCommand {
    /// `words` follow the name of the command.
    pub fn parse(words: &[&[u8]]) -> Result<RestoreCommand, String> {
        let moment = Target::Moment;
        let (target, options) = match words {
            [verb] if is(verb, "status") => return Ok(RestoreCommand::Status),
            [verb] if is(verb, "cancel") => return Ok(RestoreCommand::Cancel),
            [verb, word] if is(verb, "confirm") => return id(word).map(RestoreCommand::Confirm),
            [verb, rest @ ..] if is(verb, "before-flush") => (moment(Moment::BeforeFlush), rest),
            [verb, word, rest @ ..] if is(verb, "undo") => (moment(Moment::BeforeRestore(id(word)?)), rest),
            [verb, file, rest @ ..] if is(verb, "backup") => {
                (Target::Backup(OsStr::from_bytes(file).into()), rest)
            }
            [verb, word, rest @ ..] if is(verb, "entry") => {
                let index = number(word).filter(|index| (1..u64::MAX).contains(index));
                let index = index.ok_or_else(|| format!("{} is not the index of an entry", shown(word)))?;
                (moment(Moment::Entry(index)), rest)
            }
            // A time needs no quotes.
            [verb, rest @ ..] if is(verb, "time") && !rest.is_empty() => {
                let end = rest.iter().position(|word| is(word, "match") || is(word, "by"));
                let (time, rest) = rest.split_at(end.unwrap_or(rest.len()));
                let text = time.join(&b' ');
                let given = GivenTime::parse(&String::from_utf8_lossy(&text));
                let given = given.map_err(|reason| format!("{}: {reason}", shown(&text)))?;
                (moment(Moment::Time(given.second.as_second())), rest)
            }
            _ => return Err(USAGE.into()),
        };
        let mut wish = Wish { target, pattern: None, way: None };
        for option in options.chunks(2) {
            match option {
                [name, pattern] if is(name, "match") && wish.pattern.is_none() => {
                    wish.pattern = Some(pattern.to_vec())
                }
                [name, way] if is(name, "by") && is(way, "transaction") && wish.way != Some(Way::Swap) => {
                    wish.way = Some(Way::Transaction)
                }
                [name, way] if is(name, "by") && is(way, "swap") && wish.way != Some(Way::Transaction) => {
                    wish.way = Some(Way::Swap)
                }
                _ => return Err(format!("{USAGE}. {} does not fit there", shown(&option.join(&b' ')))),
            }
        }
        Ok(RestoreCommand::Plan(wish))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<RestoreCommand, String> {
        RestoreCommand::parse(&line.split_whitespace().map(str::as_bytes).collect::<Vec<_>>())
    }

    #[test]
    fn a_time_ends_at_the_first_option() {
        let target = Target::Moment(Moment::Time(1_798_031_100));
        let wish = Wish { target, pattern: Some(b"by".to_vec()), way: Some(Way::Transaction) };
        assert_eq!(
            parse("time 23 Dec 2026 13:05:00.1 UTC MATCH by BY transaction"),
            Ok(RestoreCommand::Plan(wish))
        );
    }

    #[test]
    fn wrong_words_get_their_reason() {
        for (line, reason) in [
            ("", "write RAFT.RESTORE"),
            ("TIME", "write RAFT.RESTORE"),
            ("TIME 10 minutes", "'10 minutes ago'"),
            ("ENTRY 0", "not the index"),
            ("ENTRY 18446744073709551615", "not the index"),
            ("UNDO ../x", "not the id"),
            ("CONFIRM ab MATCH x", "write RAFT.RESTORE"),
            ("BEFORE-FLUSH MATCH", "write RAFT.RESTORE"),
            ("BEFORE-FLUSH BY SWAP BY transaction", "\"BY transaction\" does not fit"),
            ("BEFORE-FLUSH MATCH a MATCH b", "write RAFT.RESTORE"),
        ] {
            assert!(parse(line).is_err_and(|found| found.contains(reason)), "{line}: {:?}", parse(line));
        }
    }
}
