//! Waiting for a condition, at little cost to the servers that are polled.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use crate::PATIENCE;
use crate::wire::{Connection, Value};

const SHORTEST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

thread_local! {
    /// The connections of [`poll`] by port, or `None` while this thread does not wait. They are closed when the wait ends,
    /// because tests count the clients of a server.
    static KEPT: RefCell<Option<BTreeMap<u16, Connection>>> = const { RefCell::new(None) };
}

/// Waits until `condition` holds.
///
/// # Panics
/// After `timeout`, or after [`PATIENCE`] if that is longer, naming `what` was waited for.
pub fn wait_for(what: &str, timeout: Duration, condition: impl FnMut() -> bool) {
    let timeout = timeout.max(PATIENCE);
    assert!(holds_within(timeout, condition), "timed out after {timeout:?} waiting for: {what}");
}

/// Whether `condition` comes to hold within `timeout`. It is checked every 10 ms at first. The pause grows to 50 ms within
/// half a second if the condition asks a cluster for `INFO raft`, which is expensive, and within two seconds otherwise.
pub fn holds_within(timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let is_outermost = KEPT.with_borrow(Option::is_none);
    if is_outermost {
        KEPT.set(Some(BTreeMap::new()));
    }
    let started = Instant::now();
    let holds = loop {
        if condition() {
            break true;
        }
        let waited = started.elapsed();
        if waited >= timeout {
            break false;
        }
        let polls = KEPT.with_borrow(|kept| kept.as_ref().is_some_and(|kept| !kept.is_empty()));
        std::thread::sleep((waited / if polls { 10 } else { 40 }).clamp(SHORTEST_PAUSE, LONGEST_PAUSE));
    };
    if is_outermost {
        KEPT.set(None);
    }
    holds
}

/// Sends a command that changes nothing to the server at `port`. All calls during one wait share a connection.
pub(crate) fn poll(port: u16, command: &[&str]) -> io::Result<Value> {
    poll_within(REPLY_TIMEOUT, port, command)
}

fn poll_within(timeout: Duration, port: u16, command: &[&str]) -> io::Result<Value> {
    let call = |mut connection: Connection| {
        connection.set_timeout(timeout)?;
        let reply = connection.call(command)?;
        // An error may be about this connection alone, as NOAUTH is.
        if !matches!(reply, Value::Error(_)) {
            KEPT.with_borrow_mut(|kept| kept.as_mut()?.insert(port, connection));
        }
        io::Result::Ok(reply)
    };
    match KEPT.with_borrow_mut(|kept| kept.as_mut()?.remove(&port)).map(call) {
        Some(Ok(reply)) => Ok(reply),
        Some(Err(error)) if error.kind() == io::ErrorKind::TimedOut => Err(error),
        // The server may have closed the kept connection, or have restarted.
        Some(Err(_)) | None => call(Connection::open(port)?),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_wait_reuses_its_connection_replaces_a_closed_one_and_closes_it_at_the_end() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        // Answers with the number of the connection, and closes each after two replies.
        let server = std::thread::spawn(move || {
            for (number, stream) in listener.incoming().take(3).enumerate() {
                let mut stream = stream.expect("a connection");
                for _ in 0..2 {
                    if stream.read_exact(&mut crate::encode(&["PING"])).is_ok() {
                        stream.write_all(format!(":{number}\r\n").as_bytes()).expect("a reply");
                    }
                }
            }
        });
        let ask = || poll_within(PATIENCE, port, &["PING"]).expect("a reply").integer();
        let mut connections = Vec::new();
        wait_for("three replies", PATIENCE, || {
            connections.push(ask());
            connections.len() == 3
        });
        connections.push(ask());
        assert_eq!(connections, [0, 0, 1, 2]);
        server.join().expect("the server ends");
    }
}
