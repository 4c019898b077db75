//! Clients whose commands this server queues for a transaction, from their `MULTI` on.

use super::commands::Class;
use super::gate::Shows;
use std::cell::RefCell;
use std::collections::HashMap;

/// A summary of the commands that the server has queued natively for a client. No filter sees them run.
#[derive(Debug, Default)]
pub struct Transaction {
    /// The database that a queued `SELECT` has chosen.
    database: Option<i32>,
    /// At least one data command is queued.
    pub has_data: bool,
    pub writes: bool,
    pub publishes: bool,
    /// The most that one of the commands shows, and the hashes of the keys that the reads name.
    pub shows: Shows,
    pub keys: Vec<u64>,
    /// A command was redirected. The server has discarded the transaction, and the module answers up to its `EXEC`.
    is_aborted: bool,
}

impl Transaction {
    pub fn add(&mut self, class: Class, shows: Shows, keys: &[u64]) {
        self.has_data |= matches!(class, Class::Read | Class::Write | Class::Blocking { .. });
        self.writes |= class.writes();
        self.shows = self.shows.max(shows);
        self.keys.extend(keys);
    }
}

/// Contains every client that is in a transaction, and possibly clients whose `MULTI` the server has refused.
#[derive(Default)]
pub struct Queued {
    clients: RefCell<HashMap<u64, Transaction>>,
}

impl Queued {
    /// Records the client's `MULTI`.
    pub fn begin(&self, client: u64) {
        self.clients.borrow_mut().entry(client).or_default();
    }

    /// Removes and returns the transaction when it is executed or discarded, or the client disconnects.
    pub fn end(&self, client: u64) -> Option<Transaction> {
        self.clients.borrow_mut().remove(&client)
    }

    pub fn is_empty(&self) -> bool {
        self.clients.borrow().is_empty()
    }

    /// Whether the client may be in a transaction.
    pub fn has(&self, client: u64) -> bool {
        self.clients.borrow().contains_key(&client)
    }

    /// Returns the client that `sender` finds, if it may be in a transaction. Skips `sender` while no transaction is
    /// open.
    pub fn client(&self, sender: impl Fn() -> Option<u64>) -> Option<u64> {
        let clients = self.clients.borrow();
        if clients.is_empty() {
            return None;
        }
        sender().filter(|client| clients.contains_key(client))
    }

    /// Records a natively queued command.
    pub fn add(&self, client: u64, class: Class, shows: Shows, keys: &[u64]) {
        self.change(client, |transaction| transaction.add(class, shows, keys));
    }

    /// Records a `PUBLISH`, if the client is in a transaction.
    pub fn add_message(&self, client: u64) {
        self.change(client, |transaction| transaction.publishes = true);
    }

    /// A command was redirected, so that `EXEC` must fail.
    pub fn abort(&self, client: u64) {
        self.change(client, |transaction| {
            *transaction = Transaction { is_aborted: true, ..Transaction::default() }
        });
    }

    pub fn is_aborted(&self, client: u64) -> bool {
        self.clients.borrow().get(&client).is_some_and(|transaction| transaction.is_aborted)
    }

    /// A `SELECT` was queued.
    pub fn select(&self, client: u64, database: i32) {
        self.change(client, |transaction| transaction.database = Some(database));
    }

    fn change(&self, client: u64, change: impl FnOnce(&mut Transaction)) {
        if let Some(transaction) = self.clients.borrow_mut().get_mut(&client) {
            change(transaction);
        }
    }

    /// The database of the last queued `SELECT`, or `None` if the client's current database applies.
    pub fn database(&self, client: u64) -> Option<i32> {
        self.clients.borrow().get(&client)?.database
    }
}
