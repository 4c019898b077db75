//! The check of the slot: what a client's command meets with `raft.slot-rules`, and on a group.
//!
//! Only a debug build has `RAFT.DEBUG MAP`, by which `stage.rs` holds a fence.

#[cfg(debug_assertions)]
mod fences;
#[cfg(debug_assertions)]
mod map;
mod moves;
#[cfg(debug_assertions)]
mod restores;
mod rules;
#[cfg(debug_assertions)]
mod stage;
#[cfg(debug_assertions)]
mod tools;
#[cfg(debug_assertions)]
mod users;
#[cfg(debug_assertions)]
mod views;

use cluster::{Connection, encode};

/// A script that runs its arguments as a command. The number of its keys must follow.
const CALL: &str = "EVAL return(redis.call(unpack(ARGV)))";

/// Sends commands, which `; ` separates, as one pipeline.
fn send(connection: &mut Connection, lines: &str) {
    let commands = lines.split("; ").flat_map(|line| encode(&line.split(' ').collect::<Vec<_>>()));
    connection.send_raw(&commands.collect::<Vec<_>>()).expect("sent");
}

/// Reads these replies. Of an error only the beginning is compared.
#[track_caller]
fn expect(connection: &mut Connection, replies: &str, about: &str) {
    for expected in replies.split("; ") {
        let reply = connection.receive().map_err(|error| error.to_string());
        let fits = reply
            .as_ref()
            .is_ok_and(|it| it.text() == expected || !expected.is_empty() && it.is_error(expected));
        assert!(fits, "{about}: expected '{expected}' of '{replies}', got {:?}", reply.map(|it| it.text()));
    }
}

#[track_caller]
fn says(connection: &mut Connection, lines: &str, replies: &str) {
    send(connection, lines);
    expect(connection, replies, lines);
}
