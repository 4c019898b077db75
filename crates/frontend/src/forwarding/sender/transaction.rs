//! The transaction that the leader keeps for a client of this node, from `MULTI` or `WATCH` on.
//!
//! A command that the leader cannot queue is refused here, and `EXEC` then discards the others.

use super::selections::Selections;
use crate::command_table::Class;
use crate::forwarding::command::{can_be_queued, is_for_scripts};
use redisraft_net::{ForwardedSession, selected_database};
use std::rc::Rc;

/// The kinds of command that forwarding tells apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Multi,
    Watch,
    Exec,
    Discard,
    Unwatch,
    Publish,
    /// A command that may wait for a key.
    Block,
    /// See `replay.rs`.
    Since,
    Other,
}

impl Verb {
    pub fn of(name: &[u8], class: Class) -> Verb {
        let is = |wanted: &[u8]| name.eq_ignore_ascii_case(wanted);
        match class {
            Class::Publish => Verb::Publish,
            // With a wrong number of arguments `EXEC` still ends a transaction. The others do nothing then.
            _ if is(b"exec") => Verb::Exec,
            Class::Unknown => Verb::Other,
            _ if is(b"multi") => Verb::Multi,
            _ if is(b"watch") => Verb::Watch,
            _ if is(b"discard") => Verb::Discard,
            _ if is(b"unwatch") => Verb::Unwatch,
            _ => Verb::Other,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TransactionStage {
    #[default]
    None,
    Watching,
    Queuing,
}

impl TransactionStage {
    /// The stage after a command that succeeds.
    pub fn after(self, verb: Verb) -> TransactionStage {
        match (self, verb) {
            (_, Verb::Multi) => TransactionStage::Queuing,
            (TransactionStage::None, Verb::Watch) => TransactionStage::Watching,
            (TransactionStage::Queuing, Verb::Exec | Verb::Discard)
            | (TransactionStage::Watching, Verb::Unwatch) => TransactionStage::None,
            _ => self,
        }
    }
}

#[derive(Default)]
pub struct Transaction {
    stage: TransactionStage,
    /// The session of the last `MULTI`.
    begun_as: Option<Rc<ForwardedSession>>,
    /// This node has refused a command since that `MULTI`.
    is_spoiled: bool,
    /// The number of commands that were queued since that `MULTI`.
    queued: usize,
    selections: Selections,
}

/// Where a command goes.
#[derive(Debug, PartialEq, Eq)]
pub enum Destination {
    Leader(Verb, Rc<ForwardedSession>),
    /// The `EXEC` of a spoiled transaction. An unknown command goes before it, so that the leader discards the others.
    Abort(Rc<ForwardedSession>),
    Refused(String),
}

impl Transaction {
    pub fn is_open(&self) -> bool {
        self.stage != TransactionStage::None
    }

    pub(super) fn stage(&self) -> TransactionStage {
        self.stage
    }

    pub fn is_queuing(&self) -> bool {
        self.stage == TransactionStage::Queuing
    }

    /// Whether a command that this node's server would execute itself belongs to the transaction.
    pub fn takes(&self, name: &[u8], class: Class) -> bool {
        let is_never_queued =
            || [&b"quit"[..], b"reset", b"auth", b"hello"].iter().any(|word| name.eq_ignore_ascii_case(word));
        match self.stage {
            TransactionStage::None => false,
            TransactionStage::Watching => Verb::of(name, class) != Verb::Other,
            TransactionStage::Queuing => !is_never_queued(),
        }
    }

    pub fn spoil(&mut self) {
        self.is_spoiled = true;
    }

    /// Decides on a command of a client that now speaks as `forwarded_session`.
    pub fn destination(
        &mut self,
        words: &[&[u8]],
        class: Class,
        forwarded_session: Rc<ForwardedSession>,
    ) -> Destination {
        let name = words[0];
        let is_for_scripts = is_for_scripts(name, || words.get(1).copied(), class);
        let verb = Verb::of(name, class);
        let Some(begun_as) = self.begun_as.clone().filter(|_| self.is_queuing()) else {
            return Destination::Leader(verb, forwarded_session);
        };
        let refusal = match verb {
            Verb::Discard => None,
            Verb::Exec if self.is_spoiled || forwarded_session != begun_as => {
                return Destination::Abort(begun_as);
            }
            _ if forwarded_session != begun_as => {
                Some("ERR the database cannot change in a transaction that another node executes".to_string())
            }
            _ if verb != Verb::Other || is_for_scripts || can_be_queued(name, class) => None,
            _ => {
                let name = String::from_utf8_lossy(name);
                Some(format!("ERR {name} cannot be in a transaction that another node executes"))
            }
        };
        self.is_spoiled |= refusal.is_some();
        refusal.map_or(Destination::Leader(verb, begun_as), Destination::Refused)
    }

    /// To be called for the `EXEC` of this transaction, before [`Transaction::note`].
    pub fn take_selections(&mut self) -> Selections {
        std::mem::take(&mut self.selections)
    }

    pub(super) fn note(&mut self, verb: Verb, encoded: &[u8], forwarded_session: &Rc<ForwardedSession>) {
        if verb == Verb::Multi && !self.is_queuing() {
            *self = Transaction { begun_as: Some(forwarded_session.clone()), ..Transaction::default() };
        } else if self.is_queuing() && !matches!(verb, Verb::Multi | Verb::Watch) {
            if let Some(database) = selected_database(encoded) {
                self.selections.add(self.queued, database, forwarded_session.database);
            }
            self.queued += 1;
        }
        self.stage = self.stage.after(verb);
    }

    /// All commands are answered, and their replies have led to `stage`.
    pub(super) fn settle(&mut self, stage: TransactionStage) {
        self.stage = stage;
    }
}
