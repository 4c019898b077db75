//! Each client gets its reply, or its connection is closed. Clients give up soon, and leave their connections here.

use std::io::ErrorKind;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::roster::Roster;
use crate::threads::lock;
use crate::violation::{Result, Violation};
use cluster::Connection;

struct Request {
    port: u16,
    connection: Connection,
    text: String,
    missing_replies: usize,
}

/// The connections whose replies have not come in time.
#[derive(Clone, Default)]
pub struct Overdue(Arc<Mutex<Vec<Request>>>);

impl Overdue {
    pub fn add(&self, port: u16, connection: Connection, request: &[u8], missing_replies: usize) {
        let text = request.escape_ascii().to_string();
        lock(&self.0).push(Request { port, connection, text, missing_replies });
    }
}

/// Waits for the overdue replies after all faults. Returns the number of requests.
///
/// # Errors
/// When a connection stays open and silent for `bound`.
pub fn judge(roster: &Roster, bound: Duration) -> Result<u64> {
    let mut requests = std::mem::take(&mut *lock(&roster.overdue.0));
    for Request { port, connection, text, missing_replies } in &mut requests {
        let received = connection
            .set_timeout(bound)
            .and_then(|()| (0..*missing_replies).try_for_each(|_| connection.receive().map(drop)));
        if received.is_err_and(|error| error.kind() == ErrorKind::TimedOut) {
            return Err(Violation::Silent { port: *port, request: text.clone(), seconds: bound.as_secs() });
        }
    }
    Ok(requests.len() as u64)
}
