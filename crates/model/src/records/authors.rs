//! How the log says who has sent a `FLUSHALL`, `FLUSHDB` or `SWAPDB`.
//!
//! When the leader's server runs such a command, the main thread puts a *note* into the replication stream, ahead of the
//! effect. The capture logs the note as the output of a receipt (`receipts.rs`), in the entry of that effect. So every
//! reader skips the note, and hides it from `RAFT.CHANGES`.
//!
//! ```text
//!   the stream   RAFT.AUTHOR <text> | FLUSHALL
//!   the entry    FLUSHALL | PING "raft receipts a.<offset of the effect>.0 0 0 <length> <text>\n"
//! ```

use super::receipts::{Logged, Scanner, Writer};
use crate::links::BatchName;
use redisraft_resp::encode_command;
use std::ffi::CStr;

/// The name of a note. Its argument is empty if no client has sent the command.
pub const NOTE: &CStr = c"RAFT.AUTHOR";
/// The origin of a process is a random number, so no process has this one.
const ORIGIN: u64 = 0xa;

/// Whether the log keeps the author of the command with this name.
pub fn is_kept_for(name: &[u8]) -> bool {
    [&b"flushall"[..], b"flushdb", b"swapdb"].iter().any(|known| name.eq_ignore_ascii_case(known))
}

/// Appends the control record for the effect at `offset` of its entry.
pub fn append_control_record(control_records: &mut Vec<u8>, offset: usize, author: &[u8]) {
    let mut writer = Writer::default();
    writer.add(BatchName { origin: ORIGIN, client: offset as u64, number: 0 }, 0, 0, author);
    writer.into_words().iter().for_each(|word| encode_command(control_records, &[b"PING", word]));
}

/// The author of the effect at `offset` of an entry, on one line.
pub fn of(payload: &[u8], offset: usize) -> Option<String> {
    let mut logged = Vec::new();
    Scanner::new(ORIGIN).read(0, payload, &mut logged);
    logged.into_iter().find_map(|logged| match logged {
        Logged::Receipt(receipt) if receipt.client == offset as u64 => {
            Some(String::from_utf8_lossy(&receipt.output).replace(char::is_control, " "))
        }
        _ => None,
    })
}
