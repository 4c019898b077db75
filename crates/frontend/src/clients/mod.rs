//! What the module remembers of each client: one record, which [`crate::dispatch`] decides from.
//!
//! The module API shows little of a connection, so the filter mirrors it here. A client with nothing to remember has no
//! record, and a disconnection removes one record. The gate and forwarded pipelines keep their bytes elsewhere.

pub mod client_list;
pub mod library;
pub mod listeners;
pub mod pause;
pub mod reserved_connections;
pub mod sentinel_policy;
pub mod tracking;
pub mod workers;

use crate::clients::library::Library;
use crate::command_table::{Class, Step};
use crate::gate::Shows;
use crate::slots::check::Stop;
use crate::slots::span::Span;
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};

/// A summary of the commands that the server has queued natively for a client. No filter sees them run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    /// The database that a queued `SELECT` has chosen.
    pub database: Option<i32>,
    /// At least one data command is queued.
    pub has_data: bool,
    pub writes: bool,
    /// The most that one of the commands shows.
    pub shows: Shows,
    /// A command was redirected. The server has discarded the transaction, and the module answers up to its `EXEC`.
    pub is_aborted: bool,
    /// The slots of its commands, wrapped or not. Noted only while slots are checked.
    pub span: Span,
    pub flushes: bool,
    /// A `CLIENT PAUSE` is queued, during which this server lets no module replicate.
    pub pauses: bool,
    /// A group has refused one of its commands whatever the slot, or might have.
    pub is_unfit: bool,
}

impl Transaction {
    pub fn add(&mut self, class: Class, shows: Shows) {
        self.has_data |=
            matches!(class, Class::Read | Class::Write | Class::Blocking { .. } | Class::Publish);
        self.writes |= class.writes() || class == Class::Publish;
        self.shows = self.shows.max(shows);
    }
}

/// A `MULTI` on a node that redirects. Its reply depends on whether the client waits for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoneMulti {
    /// The reply is left out until the next command arrives, or a moment has passed.
    Unanswered,
    /// The client has waited, and was redirected. One that was only slow still gets `-EXECABORT` for its `EXEC`.
    Redirected,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Client {
    /// Present in every transaction, and possibly after a `MULTI` that the server has refused.
    pub transaction: Option<Transaction>,
    pub lone_multi: Option<LoneMulti>,
    /// This server may watch keys for the client, unknown to any other node.
    pub watches: bool,
    /// The slots of these keys, and whether one of them has ceased to be served.
    pub watched: Span,
    pub has_lost_watch: bool,
    /// Why its `EXEC` was discarded, until the wrapper answers that.
    pub stopped_exec: Option<Stop>,
    /// Its `MULTI` or `WATCH` was refused. The commands after it must not run without it, so the client is disconnected
    /// when this node becomes the leader.
    pub is_refused: bool,
    /// It is disconnected, and not freed yet. None of its commands may run.
    pub is_closing: bool,
    /// It has sent `READONLY`.
    pub is_readonly: bool,
    /// It has sent `CLIENT NO-TOUCH on`.
    pub leaves_untouched: bool,
    /// It has asked for the Lua debugger, and expects that its scripts change nothing.
    pub wants_debugger: bool,
    /// It has asked for the topology, so it is no data connection of a Sentinel client.
    pub knows_topology: bool,
    pub library: Library,
    /// The server will report when its user changes.
    pub is_user_watched: bool,
    /// The server may have blocked its last command on keys: the slot of the first, and those of all.
    pub blocked_on: Option<(u16, Span)>,
}

impl Client {
    pub fn is_aborted(&self) -> bool {
        self.transaction.is_some_and(|transaction| transaction.is_aborted)
    }

    /// Whether its transaction cannot go on at another node.
    pub fn has_lost_transaction(&self) -> bool {
        self.is_aborted() || self.has_lost_watch
    }

    pub fn begin_transaction(&mut self) {
        self.transaction.get_or_insert_default();
    }

    pub fn abort_transaction(&mut self) {
        let Transaction { span, is_unfit, .. } = self.transaction.unwrap_or_default();
        self.transaction = Some(Transaction { is_aborted: true, span, is_unfit, ..Transaction::default() });
    }

    pub fn end_watch(&mut self) {
        (self.watches, self.watched, self.has_lost_watch) = (false, Span::Empty, false);
    }

    /// Changes the transaction, if there is one.
    pub fn queue(&mut self, change: impl FnOnce(&mut Transaction)) {
        if let Some(transaction) = &mut self.transaction {
            change(transaction);
        }
    }

    /// The client has sent its next command. Returns `true` if the server must first begin the transaction of a `MULTI`
    /// that has no reply yet.
    pub fn goes_on(&mut self, step: Step) -> bool {
        match (self.lone_multi, step) {
            (Some(LoneMulti::Unanswered), _) => self.begin_transaction(),
            (Some(LoneMulti::Redirected), Step::Exec | Step::Discard) => self.abort_transaction(),
            (Some(LoneMulti::Redirected), Step::Multi | Step::Reset) => {}
            _ => return false,
        }
        self.lone_multi.take() == Some(LoneMulti::Unanswered)
    }

    /// Mirrors a command that the server is about to run. For `EXEC` see [`Clients::end_transaction`].
    pub fn runs(&mut self, step: Step) {
        let is_queuing = self.transaction.is_some();
        match step {
            Step::Multi => self.begin_transaction(),
            Step::Watch => self.watches = true,
            // `UNWATCH` is only queued inside of a transaction, and `DISCARD` does nothing outside of one.
            Step::Unwatch if !is_queuing => self.end_watch(),
            Step::Discard if !is_queuing => {}
            Step::Discard | Step::Reset => {
                self.transaction = None;
                self.end_watch();
            }
            _ => {}
        }
    }
}

#[derive(Default)]
struct Record {
    client: Client,
    /// The hashes of the keys that the queued reads name.
    keys: Vec<u64>,
}

#[derive(Default)]
pub struct Clients {
    records: RefCell<FxHashMap<u64, Record>>,
    /// Clients up to this id may have sent a `WATCH` that the filter could not attribute.
    unseen_watchers: Cell<u64>,
}

impl Clients {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.records.borrow().is_empty()
    }

    /// The record of a client, or the default if it has none.
    #[inline]
    pub fn get(&self, id: u64) -> Client {
        let client = self.records.borrow().get(&id).map_or_else(Client::default, |record| record.client);
        Client { watches: client.watches || self.is_suspected(id), ..client }
    }

    /// Like `get(id).transaction.is_some()`, without a copy of the record.
    #[inline]
    pub fn has_transaction(&self, id: u64) -> bool {
        self.records.borrow().get(&id).is_some_and(|record| record.client.transaction.is_some())
    }

    pub fn change<T>(&self, id: u64, change: impl FnOnce(&mut Client) -> T) -> T {
        let mut records = self.records.borrow_mut();
        let record = records.entry(id).or_default();
        let result = change(&mut record.client);
        if record.client == Client::default() {
            records.remove(&id);
        } else if record.client.transaction.is_none_or(|transaction| transaction.is_aborted) {
            record.keys = Vec::new();
        }
        result
    }

    /// Changes all records, and returns in order of their ids the clients for which `change` returns something.
    pub fn change_all<T>(&self, mut change: impl FnMut(&mut Client) -> Option<T>) -> Vec<(u64, T)> {
        let mut found = Vec::new();
        self.records.borrow_mut().retain(|id, record| {
            found.extend(change(&mut record.client).map(|result| (*id, result)));
            record.client != Client::default()
        });
        found.sort_by_key(|(id, _)| *id);
        found
    }

    /// Records a command that the server queues, with the hashes of the keys that it reads.
    pub fn queue(&self, id: u64, class: Class, shows: Shows, keys: &[u64]) {
        if let Some(Record { client: Client { transaction: Some(transaction), .. }, keys: all }) =
            self.records.borrow_mut().get_mut(&id)
        {
            transaction.add(class, shows);
            all.extend(keys);
        }
    }

    /// Ends the transaction at its `EXEC`, and with it the watch. Returns the hashes of the keys that it reads.
    pub fn end_transaction(&self, id: u64) -> Vec<u64> {
        let keys = self.records.borrow_mut().get_mut(&id).map(|record| std::mem::take(&mut record.keys));
        self.change(id, |client| client.runs(Step::Discard));
        keys.unwrap_or_default()
    }

    pub fn have_transactions(&self) -> bool {
        self.records.borrow().values().any(|record| record.client.transaction.is_some())
    }

    /// Any client up to this id may watch keys.
    pub fn suspect_watchers(&self, newest: u64) {
        self.unseen_watchers.set(newest);
    }

    #[inline]
    pub fn is_suspected(&self, id: u64) -> bool {
        id <= self.unseen_watchers.get()
    }

    /// The client has disconnected.
    pub fn forget(&self, id: u64) {
        self.records.borrow_mut().remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(steps: &[Step]) -> Client {
        let mut client = Client::default();
        steps.iter().for_each(|step| client.runs(*step));
        client
    }

    #[test]
    fn a_watch_ends_where_the_server_ends_it() {
        use Step::{Discard, Multi, Reset, Unwatch, Watch};
        for steps in
            [&[Watch, Unwatch][..], &[Watch, Multi, Discard], &[Watch, Multi, Reset], &[Watch, Reset]]
        {
            assert_eq!(after(steps), Client::default(), "{steps:?}");
        }
        for steps in [&[Watch, Discard][..], &[Watch, Multi, Unwatch]] {
            assert!(after(steps).watches, "{steps:?}");
        }
    }

    #[test]
    fn a_client_with_nothing_to_remember_has_no_record() {
        let clients = Clients::default();
        clients.change(7, |client| [Step::Watch, Step::Multi].map(|step| client.runs(step)));
        clients.queue(7, Class::Read, Shows::Keys, &[1, 2]);
        clients.queue(8, Class::Write, Shows::Anything, &[3]);
        assert!(clients.have_transactions() && clients.get(8) == Client::default());
        assert_eq!(clients.end_transaction(7), [1, 2]);
        assert!(clients.is_empty());
        clients.suspect_watchers(7);
        assert!(clients.get(7).watches && !clients.get(8).watches);
    }

    #[test]
    fn the_exec_of_a_redirected_multi_is_aborted() {
        let mut client = Client { lone_multi: Some(LoneMulti::Redirected), ..Client::default() };
        assert!(!client.goes_on(Step::Other) && client.transaction.is_none());
        assert!(!client.goes_on(Step::Exec) && client.is_aborted() && client.lone_multi.is_none());
        let mut client = Client { lone_multi: Some(LoneMulti::Unanswered), ..Client::default() };
        assert!(client.goes_on(Step::Exec) && client == after(&[Step::Multi]));
    }
}
