//! `SELECT` in a forwarded transaction.
//!
//! The leader executes it like any queued command, which changes the database of the connection to the leader. Whether
//! it has run is known only from the reply to `EXEC`. So the client is blocked until that reply, and this node then
//! selects the same database for it. A `SELECT` of the client's own database changes nothing, and needs no wait.
//!
//! * P25 A `SELECT` changes the database of no other client. Its batch is not shared, no command follows its `EXEC` in
//!   that batch, and the connection's next batch begins with a handshake (`net/forwarding/session.rs`). A batch that
//!   switches between databases (`pipeline.rs`) is not shared either, and is followed by a handshake too.

use crate::forwarding::host::{Disconnect, Effect, Fact, Handles, Host};
use redisraft_resp::{Part, ReplyEnd, parse_part};
use redisraft_text::number;

/// The `SELECT`s of a transaction that may change its client's database, each with its position among the queued
/// commands.
#[derive(Debug, Default)]
pub struct Selections(Vec<(usize, i32)>);

impl Selections {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// `own` is the database in which the transaction has begun.
    pub fn add(&mut self, position: usize, database: i32, own: i32) {
        if database != own || !self.is_empty() {
            self.0.push((position, database));
        }
    }

    /// Gives the client the database in which `reply`, the reply to its `EXEC`, has left the transaction.
    pub fn apply<H: Handles>(
        &self,
        host: &mut impl Host<H>,
        client: u64,
        reply: &[u8],
    ) -> Result<(), Disconnect> {
        match self.last_executed(reply)? {
            None => {}
            Some(database) if host.is(Fact::HasDatabase(database)) => {
                host.carry_out(Effect::Select(client, database))
            }
            Some(_) => return Err(Disconnect::UnknownDatabase),
        }
        Ok(())
    }

    fn last_executed(&self, reply: &[u8]) -> Result<Option<i32>, Disconnect> {
        let Ok(Some((Part::Array(1..), mut start))) = parse_part(reply) else { return Ok(None) };
        let (mut next, mut last) = (0, None);
        for &(position, database) in &self.0 {
            for _ in next..position {
                let length = ReplyEnd::default().find(&reply[start..]).ok().flatten();
                start += length.ok_or(Disconnect::UnknownDatabase)?;
            }
            next = position;
            if reply[start..].starts_with(b"+OK\r\n") {
                last = Some(database);
            }
        }
        Ok(last)
    }
}

/// Makes a `SELECT` fail at the leader if it would fail on this node's server, which may have fewer databases.
pub fn keep_in_range<H: Handles>(host: &impl Host<H>, words: &mut [&[u8]]) {
    if let [name, database] = words {
        let is_lacking = |database| !host.is(Fact::HasDatabase(database));
        if name.eq_ignore_ascii_case(b"select") && number(database).is_some_and(is_lacking) {
            *database = b"-1";
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_select_that_has_succeeded_counts() {
        let mut selections = Selections::default();
        selections.add(0, 0, 0);
        assert!(selections.is_empty(), "the client's own database");
        [(1, 5), (3, 0)].into_iter().for_each(|(position, database)| selections.add(position, database, 0));
        for (reply, expected) in [
            ("*4\r\n+OK\r\n+OK\r\n*1\r\n+OK\r\n+OK\r\n", Ok(Some(0))),
            ("*4\r\n+OK\r\n+OK\r\n+OK\r\n-ERR\r\n", Ok(Some(5))),
            ("*4\r\n+OK\r\n-ERR\r\n+OK\r\n-ERR\r\n", Ok(None)),
            ("*-1\r\n", Ok(None)),
            ("_\r\n", Ok(None)),
            ("-EXECABORT\r\n", Ok(None)),
            ("*4\r\n-ERR a\r\nb\r\n+OK\r\n+OK\r\n+OK\r\n", Err(Disconnect::UnknownDatabase)),
        ] {
            assert_eq!(selections.last_executed(reply.as_bytes()), expected, "{reply}");
        }
    }
}
