//! Transactions that another node, which leads, keeps for clients of this one.
//!
//! They begin there with the reply to `MULTI` or `WATCH`. What the leader does not hear of cannot be part of them: it is
//! refused, and the rest is not executed either.

use super::commands::Class;
use crate::link::Guise;
use std::cell::RefCell;
use std::collections::HashMap;

/// What a command does to a client's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Multi,
    Watch,
    Exec,
    Discard,
    Unwatch,
    Other,
}

impl Verb {
    pub fn of(name: &[u8]) -> Verb {
        match name.to_ascii_lowercase().as_slice() {
            b"multi" => Verb::Multi,
            b"watch" => Verb::Watch,
            b"exec" => Verb::Exec,
            b"discard" => Verb::Discard,
            b"unwatch" => Verb::Unwatch,
            _ => Verb::Other,
        }
    }

    /// What comes behind it must not run if it did not.
    pub fn begins(self) -> bool {
        matches!(self, Verb::Multi | Verb::Watch)
    }
}

struct Transaction {
    /// `MULTI` was answered; before that keys are watched.
    queuing: bool,
    guise: Guise,
    /// Something that the leader did not hear of has failed: it must not execute the rest.
    is_spoiled: bool,
}

#[derive(Default)]
pub struct RemoteTransactions(RefCell<HashMap<u64, Transaction>>);

/// What becomes of a command in a transaction.
#[derive(Debug, PartialEq, Eq)]
pub enum Place {
    /// It goes to the leader, for whom it was begun.
    There(Guise),
    /// It is `EXEC`, and the leader is to discard what it has.
    Discard(Guise),
    Refused(String),
}

impl RemoteTransactions {
    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    pub fn has(&self, client: u64) -> bool {
        self.0.borrow().contains_key(&client)
    }

    pub fn is_queuing(&self, client: u64) -> bool {
        self.0.borrow().get(&client).is_some_and(|transaction| transaction.queuing)
    }

    pub fn clients(&self) -> Vec<u64> {
        self.0.borrow().keys().copied().collect()
    }

    pub fn forget(&self, client: u64) {
        self.0.borrow_mut().remove(&client);
    }

    /// A command of it has failed here.
    pub fn spoil(&self, client: u64) {
        if let Some(transaction) = self.0.borrow_mut().get_mut(&client) {
            transaction.is_spoiled = true;
        }
    }

    /// Where a command of this client belongs, who speaks as `guise` now. `None`: it has no transaction.
    pub fn place(&self, client: u64, name: &[u8], class: Class, guise: Guise) -> Option<Place> {
        let mut all = self.0.borrow_mut();
        let transaction = all.get_mut(&client)?;
        if !transaction.queuing {
            return Some(Place::There(guise));
        }
        let begun_as = transaction.guise.clone();
        let verb = Verb::of(name);
        let refusal = match verb {
            Verb::Discard => None,
            Verb::Exec if transaction.is_spoiled || guise != begun_as => {
                return Some(Place::Discard(begun_as))
            }
            _ if guise != begun_as => {
                Some("ERR the database cannot change in a transaction that another node executes".to_string())
            }
            _ if verb != Verb::Other || can_be_queued(name, class) => None,
            _ => {
                let name = String::from_utf8_lossy(name);
                Some(format!("ERR {name} cannot be in a transaction that another node executes"))
            }
        };
        transaction.is_spoiled |= refusal.is_some();
        Some(refusal.map_or(Place::There(begun_as), Place::Refused))
    }

    /// What the leader's reply says of it.
    pub fn note(&self, client: u64, verb: Verb, guise: &Guise, reply: &[u8]) {
        let queuing = self.is_queuing(client);
        let is_ok = reply == b"+OK\r\n";
        match verb {
            Verb::Multi | Verb::Watch if is_ok => {
                let (queuing, guise) = (verb == Verb::Multi, guise.clone());
                self.0.borrow_mut().insert(client, Transaction { queuing, guise, is_spoiled: false });
            }
            // Whatever is said to it, EXEC ends it.
            Verb::Exec if queuing => self.forget(client),
            Verb::Discard if queuing && is_ok => self.forget(client),
            Verb::Unwatch if !queuing && is_ok => self.forget(client),
            _ => {}
        }
    }
}

/// What is answered where it is executed, and does not change the connection.
fn can_be_queued(name: &[u8], class: Class) -> bool {
    let is_harmless = [&b"ping"[..], b"echo", b"time"].iter().any(|word| name.eq_ignore_ascii_case(word));
    is_harmless
        || matches!(
            class,
            Class::Read
                | Class::Write
                | Class::Blocking { .. }
                | Class::Wait
                | Class::Publish
                | Class::Transaction
                | Class::Unknown
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: u64 = 7;

    fn guise(database: i32) -> Guise {
        Guise { user: b"default".to_vec(), database, resp3: false }
    }

    fn place(all: &RemoteTransactions, line: &str, class: Class, database: i32) -> Option<Place> {
        all.place(CLIENT, line.as_bytes(), class, guise(database))
    }

    fn begun() -> RemoteTransactions {
        let all = RemoteTransactions::default();
        assert_eq!(place(&all, "set", Class::Write, 0), None);
        all.note(CLIENT, Verb::Multi, &guise(0), b"+OK\r\n");
        assert_eq!(place(&all, "SET", Class::Write, 0), Some(Place::There(guise(0))));
        all
    }

    #[test]
    fn what_the_leader_does_not_hear_of_spoils_it() {
        for (line, class, database) in [("set", Class::Write, 1), ("subscribe", Class::Local, 0)] {
            let all = begun();
            assert!(matches!(place(&all, line, class, database), Some(Place::Refused(_))), "{line}");
            assert_eq!(place(&all, "EXEC", Class::Local, 0), Some(Place::Discard(guise(0))));
        }
        let all = begun();
        assert_eq!(place(&all, "exec", Class::Local, 1), Some(Place::Discard(guise(0))), "its end elsewhere");
        assert_eq!(place(&all, "discard", Class::Local, 1), Some(Place::There(guise(0))));
    }

    #[test]
    fn it_ends_as_on_the_server() {
        let all = begun();
        all.note(CLIENT, Verb::Discard, &guise(0), b"-ERR wrong number of arguments\r\n");
        assert!(all.is_queuing(CLIENT), "the server goes on queuing");
        all.note(CLIENT, Verb::Unwatch, &guise(0), b"+QUEUED\r\n");
        assert!(all.has(CLIENT));
        all.note(CLIENT, Verb::Exec, &guise(0), b"-EXECABORT\r\n");
        assert!(all.is_empty());
        all.note(CLIENT, Verb::Watch, &guise(0), b"+OK\r\n");
        assert!(all.has(CLIENT) && !all.is_queuing(CLIENT));
        assert_eq!(place(&all, "get", Class::Read, 3), Some(Place::There(guise(3))), "no transaction yet");
        all.note(CLIENT, Verb::Exec, &guise(0), b"-ERR EXEC without MULTI\r\n");
        assert!(all.has(CLIENT), "keys are watched on");
        all.note(CLIENT, Verb::Unwatch, &guise(0), b"+OK\r\n");
        assert!(all.is_empty());
    }
}
