//! What an entry means for the readers of `RAFT.WATCH`: a change for each key that an effect writes.
//!
//! * E3 A change shows nothing of another key. An effect that names several keys is divided if each part depends only on
//!   its own words, and is otherwise not shown.
//!
//! An effect whose keys are not known concerns every watcher, as [`ChangeKind::Unknown`].

use crate::replication::moves;
use bytes::Bytes;
use redisraft_model::bridge::changes::{Change, ChangeKind, Changes, ShownCommand, Span};
use redisraft_model::bridge::group_messages::GAP_CHANNEL as MAP_OF_SLOTS;
use redisraft_model::effects::access::{self, Access, Name};
use redisraft_model::records::implicit_deletions::{Cause, ImplicitDeletion};
use redisraft_resp::Effect;

pub(super) fn search(effects: &Bytes) -> Changes {
    let (mut walk, mut is_move) = (redisraft_resp::effects(effects), false);
    let mut found = Found(Changes { effects: effects.clone(), all: Vec::new() });
    while let Some(effect) = walk.step() {
        let is_mark = effect.database == u64::from(moves::DATABASE) && effect.len() == 2 && effect.is("DEL");
        match effect.argument(1) {
            Some(mark @ (moves::BEGIN | moves::END)) if is_mark => is_move = mark == moves::BEGIN,
            _ if is_move => {}
            _ => found.add_effect(&effect),
        }
    }
    if !walk.rest().is_empty() {
        found.add_for_all(ChangeKind::Unknown, None);
    }
    found.0
}

struct Found(Changes);

impl Found {
    fn add_effect(&mut self, effect: &Effect) {
        let Some(mut names) = access::written(effect) else { return self.add_unnamed(effect) };
        let is = |commands: &[&str]| commands.iter().any(|name| effect.is(name));
        let cause = Cause::of(effect.name(), effect.bytes.len());
        if is(&["DEL", "UNLINK", "GETDEL", "DELEX", "DELIFEQ"]) {
            let kind = match cause.and_then(Cause::deletion) {
                Some(ImplicitDeletion::Expired) => ChangeKind::Expired,
                Some(ImplicitDeletion::Evicted) => ChangeKind::Evicted,
                _ => ChangeKind::Deleted,
            };
            names.into_iter().for_each(|name| self.add(kind, name, ShownCommand::None));
        } else if is(&["MSET", "MSETNX"]) {
            for (name, value) in names.into_iter().zip(effect.arguments().skip(2).step_by(2)) {
                self.add(ChangeKind::Written, name, ShownCommand::Set(self.0.span_of(value)));
            }
        } else if names.len() == 1 && names_no_other_key(effect) {
            let kind = if cause.is_some() { ChangeKind::FieldsExpired } else { ChangeKind::Written };
            self.add(kind, names[0], ShownCommand::Effect(self.0.span_of(effect.bytes)));
        } else {
            names.dedup();
            if names.len() == 2 && is(&["RENAME", "RENAMENX", "MOVE"]) {
                self.add(ChangeKind::Deleted, names.remove(0), ShownCommand::None);
            }
            names.into_iter().for_each(|name| self.add(ChangeKind::Written, name, ShownCommand::None));
        }
    }

    fn add_unnamed(&mut self, effect: &Effect) {
        if effect.is("FLUSHALL") {
            self.add_for_all(ChangeKind::Flushed, None);
        } else if effect.is("FLUSHDB") {
            self.add_for_all(ChangeKind::Flushed, Some(effect.database as u32));
        } else if effect.is("SWAPDB") {
            [1, 2].into_iter().for_each(|at| self.add_for_all(ChangeKind::Unknown, effect.number(at)));
        } else {
            self.add_for_all(ChangeKind::Unknown, None);
        }
    }

    fn add(&mut self, kind: ChangeKind, (database, key): Name, command: ShownCommand) {
        if (database, key) == (moves::DATABASE, MAP_OF_SLOTS) {
            // Keys may have come from another group, or have left for one.
            self.add_for_all(ChangeKind::Unknown, Some(0));
        } else if !key.starts_with(moves::OWN_PREFIX) {
            let key = self.0.span_of(key);
            self.0.all.push(Change { kind, database: Some(database), key, command });
        }
    }

    fn add_for_all(&mut self, kind: ChangeKind, database: Option<u32>) {
        let change = Change { kind, database, key: Span::default(), command: ShownCommand::None };
        if self.0.all.last() != Some(&change) {
            self.0.all.push(change);
        }
    }
}

/// E3, for an effect that writes one key.
fn names_no_other_key(effect: &Effect) -> bool {
    match access::of(effect) {
        Some(Access::Changes { read, .. }) => read.is_empty(),
        Some(_) => true,
        // It is a module's command, one of the server's that store a result, or a newer one.
        None => {
            access::is_of_one_key_module(effect) && !effect.is("CMS.MERGE") && !effect.is("TDIGEST.MERGE")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::records::timestamp::sample::entry;

    /// The changes in database 0, without those of keys that begin with `b`.
    fn shown(effects: &str) -> String {
        let changes = search(&entry(effects).into());
        let describe = |change: &Change| {
            let command = match change.command {
                ShownCommand::None => String::new(),
                ShownCommand::Effect(effect) => {
                    let mut walk = redisraft_resp::effects(changes.bytes(effect));
                    walk.step().unwrap().name().escape_ascii().to_string()
                }
                ShownCommand::Set(value) => format!("={}", changes.bytes(value).escape_ascii()),
            };
            format!("{:?} {} {command}", change.kind, changes.bytes(change.key).escape_ascii())
                .trim()
                .to_owned()
        };
        let is_shown =
            |it: &&Change| it.database.unwrap_or(0) == 0 && !changes.bytes(it.key).starts_with(b"b");
        changes.all.iter().filter(is_shown).map(describe).collect::<Vec<_>>().join(", ")
    }

    fn assert_shown(cases: &[(&str, &str)]) {
        cases.iter().for_each(|(effects, expected)| assert_eq!(shown(effects), *expected, "{effects}"));
    }

    #[test]
    fn each_cause_has_its_kind() {
        assert_shown(&[
            ("MULTI;SET a 1;INCR b;HDEL a2 f;EXEC;PUBLISH a m", "Written a SET, Written a2 HDEL"),
            ("DEL a;dEL a;uNLINK a;DeL a", "Deleted a, Expired a, Expired a, Evicted a"),
            ("hDEL a f;HdEL a g", "FieldsExpired a hDEL, FieldsExpired a HdEL"),
            ("JSON.SET a $ 1;XGROUP CREATE a g 0", "Written a JSON.SET, Written a XGROUP"),
        ]);
    }

    #[test]
    fn no_change_shows_another_key() {
        assert_shown(&[
            ("MSET a 1 b 2 a2 3;MSETNX b 4 a3 5", "Written a =1, Written a2 =3, Written a3 =5"),
            ("UNLINK b a a2", "Deleted a, Deleted a2"),
            ("RENAME a b;RENAME b a2;MOVE a3 1", "Deleted a, Written a2, Deleted a3"),
            ("SELECT 1;MOVE a 0;COPY b a2 DB 0", "Written a, Written a2"),
            ("LMOVE a a LEFT RIGHT;SMOVE b a2 m;SMOVE a3 b m", "Written a, Written a2, Written a3"),
            ("SUNIONSTORE a b;SUNIONSTORE b a;BITOP NOT a2 b", "Written a, Written a2"),
            ("SORT b STORE a;GEOSEARCHSTORE a2 b;CMS.MERGE a3 1 b", "Written a, Written a2, Written a3"),
            ("JSON.MSET a $ 1 b $ 2;MSETEX 2 a2 1 b 2 PXAT 5", "Written a, Written a2"),
        ]);
    }

    #[test]
    fn what_names_no_key_concerns_every_watcher_of_its_database() {
        assert_shown(&[
            ("SELECT 1;SET a 1;FLUSHDB;SWAPDB 1 2;FUNCTION FLUSH", ""),
            ("FLUSHDB ASYNC;SET a 1;SELECT 1;FLUSHALL", "Flushed, Written a SET, Flushed"),
            ("SWAPDB 3 0", "Unknown"),
            ("TS.ADD b 1 1;OTHER b", "Unknown"),
            ("SELECT 1;SET __raft_slots__ map", "Unknown"),
        ]);
    }

    #[test]
    fn moves_and_own_keys_are_left_out() {
        let mark = |key| format!("SELECT 1;DEL __raft_move_{key}__;SELECT 0");
        let effects = format!("{};DEL a;{};HSET __raft_once__ f v;DEL b a2", mark("begin"), mark("end"));
        assert_eq!(shown(&effects), "Deleted a2");
    }
}
