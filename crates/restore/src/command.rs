//! The words of `RAFT.RESTORE`.

use crate::beside::Prefix;
use crate::given_time::GivenTime;
use crate::mistake::Until;
use crate::moment::{Moment, local};
use crate::plan::Way;
use crate::receipt::{has_kept_later, undo_command};
use crate::records::shown;
use redisraft_text::{check_path_length, number};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

const USAGE: &str = "write RAFT.RESTORE TIME time [UNTIL time] | ENTRY index [UNTIL index] | BEFORE-FLUSH | \
                     BEFORE-WRITE key | BACKUP file | UNDO id [FORCE], then perhaps KEEP-LATER [BESIDE prefix], \
                     MATCH pattern and BY TRANSACTION|SWAP; or RAFT.RESTORE CONFIRM id | CANCEL | STATUS | KEPT [offset]";

#[derive(Debug, PartialEq, Eq)]
pub enum RestoreCommand {
    Plan(Wish),
    Confirm(String),
    Cancel,
    Status,
    Kept { offset: usize },
}

#[derive(Debug, PartialEq, Eq)]
pub struct Wish {
    pub target: Target,
    pub pattern: Option<Vec<u8>>,
    pub way: Option<Way>,
    /// With `KEEP-LATER`: the end of the mistake.
    pub until: Option<Until>,
    /// With `KEEP-LATER`: the keys that stay get their former values beside them, under this prefix.
    pub beside: Option<Prefix>,
    /// An `UNDO` may return more keys than its restore has changed.
    pub force: bool,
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

fn entry(word: &[u8]) -> Result<u64, String> {
    let index = number(word).filter(|index| (1..u64::MAX).contains(index));
    index.ok_or_else(|| format!("{} is not the index of an entry", shown(word)))
}

fn is_keep_later(word: &[u8]) -> bool {
    ["keep-later", "keeplater", "keep_later"].iter().any(|name| is(word, name))
}

/// Joins the words up to the next option, so that a time needs no quotes. Also returns the remaining words.
fn before_option<'a, 'w>(words: &'a [&'w [u8]]) -> (Vec<u8>, &'a [&'w [u8]]) {
    let is_option = |word: &&[u8]| {
        ["match", "by", "until", "beside"].iter().any(|name| is(word, name)) || is_keep_later(word)
    };
    let (first, rest) = words.split_at(words.iter().position(is_option).unwrap_or(words.len()));
    (first.join(&b' '), rest)
}

fn second(text: &[u8]) -> Result<i64, String> {
    let given = GivenTime::parse(&String::from_utf8_lossy(text));
    Ok(given.map_err(|reason| format!("{}: {reason}", shown(text)))?.second.as_second())
}

impl Target {
    /// The end of the mistake that begins at this target. `given` follows `UNTIL`.
    fn until(&self, given: Option<&[u8]>) -> Result<Until, String> {
        let Target::Moment(moment) = self else {
            return Err("a dump does not tell what was written since: for KEEP-LATER name the mistake by BEFORE-FLUSH, \
                        BEFORE-WRITE, TIME or ENTRY, which use the backups too"
                .into());
        };
        match (moment, given) {
            (Moment::Entry(start), Some(word)) => match entry(word)? {
                last if last > *start => Ok(Until::Entry(last)),
                last => Err(format!(
                    "ENTRY names the last good entry, and UNTIL the last wrong one: to take back entry {last}, write \
                     ENTRY {} UNTIL {last}",
                    last - 1
                )),
            },
            (Moment::Time(start), Some(text)) => match second(text)? {
                last if last >= *start => Ok(Until::Time(last)),
                last => Err(format!("UNTIL {} is before TIME {}", local(last), local(*start))),
            },
            (Moment::Entry(_) | Moment::Time(_), None) => {
                Err("KEEP-LATER needs the end of the mistake: add UNTIL with its last entry or second. BEFORE-FLUSH and \
                     BEFORE-WRITE key find a single command by themselves"
                    .into())
            }
            (_, Some(_)) => Err("UNTIL goes only with TIME or ENTRY".into()),
            (_, None) => Ok(Until::Transaction),
        }
    }
}

impl Wish {
    fn with_options(target: Target, mut options: &[&[u8]]) -> Result<Wish, String> {
        let (mut wish, mut keeps_later, mut end) =
            (Wish { target, pattern: None, way: None, until: None, beside: None, force: false }, false, None);
        while let [name, after_name @ ..] = options {
            let (option, mut rest) = options.split_at(options.len().min(2));
            match option {
                _ if is_keep_later(name) => (keeps_later, rest) = (true, after_name),
                _ if is(name, "force") && matches!(wish.target, Target::Moment(Moment::BeforeRestore(_))) => {
                    (wish.force, rest) = (true, after_name)
                }
                [_, _] if is(name, "until") && end.is_none() => {
                    let (text, after) = before_option(after_name);
                    (end, rest) = (Some(text), after);
                }
                [_, prefix] if is(name, "beside") && wish.beside.is_none() => {
                    wish.beside = Some(Prefix::parse(prefix)?)
                }
                [_, pattern] if is(name, "match") && wish.pattern.is_none() => {
                    wish.pattern = Some(pattern.to_vec())
                }
                [_, way] if is(name, "by") && is(way, "transaction") && wish.way != Some(Way::Swap) => {
                    wish.way = Some(Way::Transaction)
                }
                [_, way] if is(name, "by") && is(way, "swap") && wish.way != Some(Way::Transaction) => {
                    wish.way = Some(Way::Swap)
                }
                _ => return Err(format!("{USAGE}. {} does not fit there", shown(&option.join(&b' ')))),
            }
            options = rest;
        }
        wish.until = (keeps_later || end.is_some()).then(|| wish.target.until(end.as_deref())).transpose()?;
        match wish.beside.is_some() && wish.until.is_none() {
            true => {
                Err("BESIDE goes only with KEEP-LATER, as any other restore replaces the later writes".into())
            }
            false => Ok(wish),
        }
    }

    /// Sets the database of a `BEFORE-WRITE` key to the one that the caller has selected.
    pub fn select(&mut self, selected: u32) {
        if let Target::Moment(Moment::BeforeWrite { database, .. }) = &mut self.target {
            *database = selected;
        }
    }

    /// Refuses an `UNDO` that would return keys which its restore has left alone.
    pub(super) fn check_undo(&self) -> Result<(), String> {
        match &self.target {
            Target::Moment(Moment::BeforeRestore(id))
                if has_kept_later(id) && self.until.is_none() && !self.force =>
            {
                Err(format!(
                    "restore {id} has changed only the keys of a mistake, and {} takes that back. Without KEEP-LATER \
                     the other keys would lose their later writes too: add FORCE if you mean that",
                    undo_command(id)
                ))
            }
            _ => Ok(()),
        }
    }

    /// The line of a plan without `KEEP-LATER` that says how to keep the later writes.
    pub(super) fn advice(&self) -> String {
        let way = match &self.target {
            Target::Moment(Moment::Time(_)) => {
                "add UNTIL <last second of the mistake> KEEP-LATER to your command"
            }
            Target::Moment(Moment::Entry(_)) => {
                "add UNTIL <last entry of the mistake> KEEP-LATER to your command"
            }
            Target::Moment(_) => "add KEEP-LATER to your command",
            Target::Backup(_) => "plan with BEFORE-FLUSH KEEP-LATER or BEFORE-WRITE <key> KEEP-LATER",
        };
        format!("To take back only a mistake and keep the writes since, {way}.")
    }
}

impl RestoreCommand {
    /// `words` follow the name of the command.
    pub fn parse(words: &[&[u8]]) -> Result<RestoreCommand, String> {
        let moment = Target::Moment;
        let (target, options) = match words {
            [verb] if is(verb, "status") => return Ok(RestoreCommand::Status),
            [verb] if is(verb, "cancel") => return Ok(RestoreCommand::Cancel),
            [verb] if is(verb, "kept") => return Ok(RestoreCommand::Kept { offset: 0 }),
            [verb, word] if is(verb, "kept") => {
                let offset =
                    number(word).ok_or_else(|| format!("{} is not a number of keys to skip", shown(word)))?;
                return Ok(RestoreCommand::Kept { offset });
            }
            [verb, word] if is(verb, "confirm") => return id(word).map(RestoreCommand::Confirm),
            [verb, rest @ ..] if is(verb, "before-flush") => (moment(Moment::BeforeFlush), rest),
            [verb, word, rest @ ..] if is(verb, "undo") => (moment(Moment::BeforeRestore(id(word)?)), rest),
            [verb, file, rest @ ..] if is(verb, "backup") => {
                check_path_length(file)?;
                (Target::Backup(OsStr::from_bytes(file).into()), rest)
            }
            [verb, key, rest @ ..] if is(verb, "before-write") => {
                (moment(Moment::BeforeWrite { database: 0, key: key.to_vec(), counts_expiry: true }), rest)
            }
            [verb, word, rest @ ..] if is(verb, "entry") => (moment(Moment::Entry(entry(word)?)), rest),
            [verb, rest @ ..] if is(verb, "time") && !rest.is_empty() => {
                let (text, rest) = before_option(rest);
                (moment(Moment::Time(second(&text)?)), rest)
            }
            _ => return Err(USAGE.into()),
        };
        Wish::with_options(target, options).map(RestoreCommand::Plan)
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
        let wish = Wish {
            target,
            pattern: Some(b"by".to_vec()),
            way: Some(Way::Transaction),
            until: None,
            beside: None,
            force: false,
        };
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
            ("BEFORE-FLUSH FORCE", "\"FORCE\" does not fit"),
            ("BEFORE-FLUSH BESIDE a", "only with KEEP-LATER"),
            ("BEFORE-FLUSH KEEP-LATER BESIDE {a}", "without braces"),
            ("BEFORE-FLUSH KEEP-LATER BESIDE __raft_a", "without braces"),
            ("BEFORE-FLUSH MATCH", "write RAFT.RESTORE"),
            ("BEFORE-FLUSH BY SWAP BY transaction", "\"BY transaction\" does not fit"),
            ("BEFORE-FLUSH MATCH a MATCH b", "write RAFT.RESTORE"),
        ] {
            assert!(parse(line).is_err_and(|found| found.contains(reason)), "{line}: {:?}", parse(line));
        }
    }
}
