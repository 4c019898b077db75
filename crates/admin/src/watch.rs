//! The words of `RAFT.WATCH`, and which changes its user may see. The raft thread applies the pattern
//! (`node/timeline/filters.rs`). Only the server knows the rights, so they are applied here, to each answer.
//!
//! A user sees the changes of a key only if one of its selectors names the command (`past.rs`), and allows reading that
//! key.

use crate::changes::read_question;
use crate::past;
use redisraft_model::bridge::changes::{ChangesOutcome, Filter, Question, Wanted};
use redisraft_resp::Reply;
use std::ffi::CStr;

const NAME: &str = "RAFT.WATCH";
/// The server takes the word after this one for a key that the command reads. Only the checks of rights use that form.
pub const KEY_FOLLOWS: &CStr = c"RIGHT TO KEY";

const FORMS: &str =
    "RAFT.WATCH takes pattern [index] [COUNT n] [BLOCK ms] [HISTORY name], or pattern and HISTORY alone";
const NO_INDEX: &str = "ERR BLOCK needs an index to wait at: RAFT.WATCH with the pattern alone gives one";
const LOST_RIGHT: &str = "NOPERM this user has no permissions to run the 'raft.watch' command";
/// A node keeps the pattern for a while, and a match takes a time that may grow with its length.
const MAX_PATTERN_BYTES: usize = 512;
/// After changes that it may not see, a watcher waits only this much longer. It must learn its new index.
const PROGRESS_US: u64 = 1_000_000;

/// The present rights of the watcher's user.
pub trait Rights {
    fn allows(&self, database: u32, command: &[&[u8]]) -> bool;
    /// The reply of `ACL GETUSER`.
    fn description(&self) -> Option<Reply>;
}

#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// The client goes on waiting, for the answer to a new [`Watch::question`].
    Asks,
    Replies(ChangesOutcome),
    Refuses(String),
}

/// One call of `RAFT.WATCH`.
pub struct Watch {
    question: Question,
    filter: Filter,
    blocks_until_us: u64,
}

/// Reads the words after the command's name, and returns the pattern and the rest. The error is the reply.
pub fn parse<'w>(words: &[&'w [u8]]) -> Result<(&'w [u8], Question), String> {
    let (pattern, rest) =
        words.split_first().ok_or_else(|| format!("ERR the pattern is missing: {FORMS}"))?;
    if pattern.len() > MAX_PATTERN_BYTES {
        let bytes = pattern.len();
        return Err(format!(
            "ERR the pattern has {bytes} bytes, and may have {MAX_PATTERN_BYTES}: end it with *"
        ));
    }
    match read_question(rest, FORMS)? {
        Question { wanted: Wanted::End, block_us: 1.., .. } => Err(NO_INDEX.into()),
        question => Ok((pattern, question)),
    }
}

impl Watch {
    /// `words` follow the command's name. The error is the reply.
    pub fn new(words: &[&[u8]], database: u32, user: &impl Rights, now_us: u64) -> Result<Watch, String> {
        let (pattern, question) = parse(words)?;
        let filter = Filter { database, pattern: pattern.into(), readable: None };
        let mut watch = Watch { blocks_until_us: now_us.saturating_add(question.block_us), question, filter };
        watch.filter.readable = watch.readable(user)?;
        Ok(watch)
    }

    pub fn question(&self, now_us: u64) -> Question {
        // Without any time left, the question would be that of a call without `BLOCK`, which has no deadline.
        let block_us = self.blocks_until_us.saturating_sub(now_us).max(self.question.block_us.min(1));
        Question { block_us, filter: Some(self.filter.clone()), ..self.question.clone() }
    }

    /// Takes the raft thread's answer to the last question.
    pub fn receive(&mut self, outcome: ChangesOutcome, user: &impl Rights, now_us: u64) -> Next {
        if !user.allows(self.filter.database, &[NAME.as_bytes(), &self.filter.pattern]) {
            return Next::Refuses(LOST_RIGHT.into());
        }
        // The raft thread may have selected the keys by former rights.
        match self.readable(user) {
            Err(refusal) => return Next::Refuses(refusal),
            Ok(readable) if readable != self.filter.readable => {
                self.filter.readable = readable;
                return Next::Asks;
            }
            Ok(_) => {}
        }
        let ChangesOutcome::Watched { next, mut entries, is_current } = outcome else {
            return Next::Replies(outcome);
        };
        entries.iter_mut().for_each(|(_, selection)| selection.retain(|key| self.may_watch(key, user)));
        entries.retain(|(_, selection)| !selection.positions.is_empty());
        let may_end = is_current || self.question.block_us > 0;
        if !entries.is_empty() || may_end && now_us >= self.blocks_until_us {
            return Next::Replies(ChangesOutcome::Watched { next, entries, is_current });
        }
        self.question.wanted = Wanted::From(next);
        self.blocks_until_us = self.blocks_until_us.min(now_us + PROGRESS_US);
        Next::Asks
    }

    fn may_watch(&self, key: &[u8], user: &impl Rights) -> bool {
        user.allows(self.filter.database, &[NAME.as_bytes(), KEY_FOLLOWS.to_bytes(), key])
    }

    /// The patterns of the keys that the user may watch. An administrator has none, unless they spare the main thread
    /// work. The error is the reply.
    fn readable(&self, user: &impl Rights) -> Result<Option<Vec<Vec<u8>>>, String> {
        let is_administrator = user.allows(self.filter.database, &past::GRANT);
        if is_administrator && self.may_watch(&self.filter.pattern, user) {
            return Ok(None);
        }
        let description = user.description().unwrap_or(Reply::Nil);
        let selectors = past::selectors(&description).filter(|it| is_administrator || past::names(it, NAME));
        let keys = Vec::from_iter(selectors.filter_map(|selector| selector.field("keys")?.bytes()));
        if keys.is_empty() {
            return Err(past::refusal(NAME));
        }
        let rules = keys.into_iter().flat_map(|keys| keys.split(|byte| *byte == b' '));
        let patterns = rules.filter(|rule| !rule.starts_with(b"%W~"));
        Ok(Some(
            patterns.filter_map(|rule| Some(rule.splitn(2, |byte| *byte == b'~').nth(1)?.into())).collect(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::bridge::changes::{Change, ChangeKind, Changes, Selection, ShownCommand};
    use redisraft_text::glob;

    /// A user that may run these commands on the keys that match `keys`.
    struct User {
        commands: &'static str,
        keys: &'static str,
        rules: &'static str,
    }

    const READER: User = User { commands: "RAFT.WATCH ACL", keys: "a*", rules: "+@all" };

    impl Rights for User {
        fn allows(&self, _: u32, command: &[&[u8]]) -> bool {
            let key = command.last().filter(|_| command[0] != b"ACL" && command.len() == 3);
            self.commands.split(' ').any(|name| name.as_bytes() == command[0])
                && key.is_none_or(|key| glob::matches(self.keys.as_bytes(), key))
        }

        fn description(&self) -> Option<Reply> {
            let texts = |words: &[&str]| Vec::from_iter(words.iter().map(|it| Reply::Bulk((*it).into())));
            let selector = Reply::Array(texts(&["commands", "+@read", "keys", "%W~w* %R~s~*"]));
            let root = texts(&["commands", self.rules, "keys", &format!("~{}", self.keys), "selectors"]);
            Some(Reply::Array([root, vec![Reply::Array(vec![selector])]].concat()))
        }
    }

    fn watch(line: &str, user: &User) -> Result<Watch, String> {
        Watch::new(&Vec::from_iter(line.split_whitespace().map(str::as_bytes)), 0, user, 0)
    }

    /// Entry 8, which deletes `a1`, `a2` and `b1` and then flushes, with the changes at these positions.
    fn watched(positions: &[u32], is_current: bool) -> ChangesOutcome {
        let mut changes = Changes { effects: "a1 a2 b1 ".into(), all: Vec::new() };
        let change = |key: &[u8]| Change {
            kind: if key.is_empty() { ChangeKind::Flushed } else { ChangeKind::Deleted },
            database: Some(0),
            key: changes.span_of(key),
            command: ShownCommand::None,
        };
        changes.all = changes.effects.split(|byte| *byte == b' ').map(change).collect();
        let selection = Selection { changes: changes.into(), positions: positions.to_vec().into() };
        let entries = Vec::from_iter((!positions.is_empty()).then_some((8, selection)));
        ChangesOutcome::Watched { next: 9, entries, is_current }
    }

    #[test]
    fn an_error_says_what_is_wrong() {
        for (line, words) in [
            ("", "the pattern is missing"),
            ("a* BLOCK 5", "BLOCK needs an index"),
            ("a* b*", "'b*': RAFT.WATCH takes"),
            ("a* 1 COUNT 0", "'0'"),
            (&"a".repeat(513), "513 bytes"),
        ] {
            assert!(watch(line, &READER).err().unwrap().contains(words), "{line}");
        }
    }

    #[test]
    fn a_user_sees_the_keys_that_it_may_read_and_each_flush() {
        let next = watch("*1 1", &READER).unwrap().receive(watched(&[0, 2, 3], true), &READER, 0);
        assert_eq!(next, Next::Replies(watched(&[0, 3], true)));
    }

    #[test]
    fn hidden_changes_end_a_blocking_call_only_at_the_end_of_its_time() {
        let mut blocked = watch("* 1 BLOCK 0", &READER).unwrap();
        assert_eq!(blocked.receive(watched(&[2], true), &READER, 5), Next::Asks);
        let question = blocked.question(5);
        assert_eq!((question.wanted, question.block_us), (Wanted::From(9), PROGRESS_US));
        assert_eq!(blocked.question(2 * PROGRESS_US).block_us, 1);
        let next = blocked.receive(watched(&[2], false), &READER, 2 * PROGRESS_US);
        assert_eq!(next, Next::Replies(watched(&[], false)));
    }

    #[test]
    fn hidden_changes_end_another_call_only_when_it_is_current() {
        let mut call = watch("* 1", &READER).unwrap();
        assert_eq!(call.receive(watched(&[2], false), &READER, 5), Next::Asks);
        assert_eq!(call.question(5).block_us, 0);
        assert_eq!(call.receive(watched(&[2], true), &READER, 5), Next::Replies(watched(&[], true)));
    }

    #[test]
    fn a_call_starts_over_if_the_raft_thread_has_filtered_by_former_rights() {
        assert_eq!(watch("ab* 1", &READER).unwrap().filter.readable, None);
        let (mut wide, promoted) = (watch("* 1", &READER).unwrap(), User { keys: "*", ..READER });
        assert_eq!(wide.filter.readable, Some(vec![b"a*".into(), b"s~*".into()]));
        assert_eq!(wide.receive(watched(&[0], true), &promoted, 0), Next::Asks);
        let question = wide.question(0);
        assert_eq!((question.wanted, question.filter.unwrap().readable), (Wanted::From(1), None));
    }

    #[test]
    fn only_the_selectors_that_name_the_command_grant_it_to_a_user_that_cannot_change_users() {
        let named = User { commands: "RAFT.WATCH", rules: "-@all +raft.watch", ..READER };
        assert_eq!(watch("* 1", &named).unwrap().filter.readable, Some(vec![b"a*".into()]));
        let (by_category, without) = (User { rules: "+@all -acl", ..named }, User { commands: "", ..named });
        assert_eq!(watch("a* 1", &by_category).err(), Some(past::refusal(NAME)));
        for (user, expected) in [
            (by_category, Next::Refuses(past::refusal(NAME))),
            (without, Next::Refuses(LOST_RIGHT.into())),
            (named, Next::Asks),
        ] {
            assert_eq!(watch("a* 1", &READER).unwrap().receive(watched(&[0], true), &user, 0), expected);
        }
    }
}
