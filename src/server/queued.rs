//! Clients whose commands this server queues for a transaction, from their `MULTI` on.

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
    pub has_script: bool,
    pub has_writing_script: bool,
    /// The hashes of the keys that the queued reads name.
    keys_read: Vec<u64>,
    reads_anything: bool,
    /// A command was redirected. The server has discarded the transaction, and the module answers up to its `EXEC`.
    is_aborted: bool,
}

impl Transaction {
    /// The hashes of the keys that the transaction reads, or `None` if it may read any key.
    pub fn keys_read(self) -> Option<Vec<u64>> {
        (!self.reads_anything).then_some(self.keys_read)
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

    /// Records a natively queued command that may write.
    pub fn add_write(&self, client: u64) {
        self.change(client, |transaction| {
            transaction.has_data = true;
            transaction.writes = true;
        });
    }

    /// Records a natively queued read with the hashes of its keys. `None` means that it may read any key.
    pub fn add_read(&self, client: u64, keys: Option<Vec<u64>>) {
        self.change(client, |transaction| {
            transaction.has_data = true;
            transaction.reads_anything |= keys.is_none();
            transaction.keys_read.extend(keys.into_iter().flatten());
        });
    }

    /// Records that the last queued command runs a script.
    pub fn add_script(&self, client: u64, may_write: bool) {
        self.change(client, |transaction| {
            transaction.has_script = true;
            transaction.has_writing_script |= may_write;
        });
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
