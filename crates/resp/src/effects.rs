//! The commands of a log entry, each with its database and its transaction.
//!
//! The payload of a normal entry is a piece of a replication stream: RESP arrays of bulk strings, which begin and end in
//! database 0.

use crate::{Limits, RespError, parse_command};
use std::ops::Range;
use std::str::FromStr;

/// Walks over the commands of `payload`, or of any other sequence of commands.
pub fn effects(payload: &[u8]) -> EffectWalk<'_> {
    EffectWalk { payload, position: 0, database: 0, transaction: None, arguments: Vec::new(), error: None }
}

/// A position in a payload. It is not an `Iterator`, because all its commands share one buffer for their arguments.
#[derive(Debug)]
pub struct EffectWalk<'p> {
    payload: &'p [u8],
    position: usize,
    database: u64,
    /// The offset of the `MULTI` that is open.
    transaction: Option<usize>,
    arguments: Vec<Range<usize>>,
    error: Option<RespError>,
}

/// One command of a payload. Its arguments include its name.
#[derive(Debug)]
pub struct Effect<'p, 'w> {
    /// The database that it works in. For a `SELECT`, the one before.
    pub database: u64,
    /// The whole command, as RESP.
    pub bytes: &'p [u8],
    /// Its offset in the payload.
    pub offset: usize,
    /// The offset of its transaction's `MULTI`. Outside a transaction, its own offset.
    pub transaction_offset: usize,
    arguments: &'w [Range<usize>],
}

impl<'p> EffectWalk<'p> {
    /// Returns the next command, or `None` if the [rest](Self::rest) does not begin with a whole one.
    pub fn step(&mut self) -> Option<Effect<'p, '_>> {
        let (rest, offset) = (self.rest(), self.position);
        let parsed = parse_command(rest, &Limits::STREAM, &mut self.arguments);
        let length = parsed.map_err(|error| self.error = Some(error)).ok()??;
        self.position += length;
        let effect = Effect {
            database: self.database,
            bytes: &rest[..length],
            offset,
            transaction_offset: self.transaction.unwrap_or(offset),
            arguments: &self.arguments,
        };
        if effect.is("SELECT") {
            self.database = effect.number(1).unwrap_or(self.database);
        } else if effect.is("MULTI") {
            self.transaction = Some(offset);
        } else if effect.is("EXEC") {
            self.transaction = None;
        }
        Some(effect)
    }

    /// The length of the commands so far.
    pub fn position(&self) -> usize {
        self.position
    }

    /// The bytes after the commands so far.
    pub fn rest(&self) -> &'p [u8] {
        &self.payload[self.position..]
    }

    /// The database that the next command would work in.
    pub fn database(&self) -> u64 {
        self.database
    }

    /// Why the walk has ended, if the rest is invalid and not merely incomplete.
    pub fn error(&self) -> Option<&RespError> {
        self.error.as_ref()
    }
}

impl<'p> Effect<'p, '_> {
    /// The number of arguments.
    pub fn len(&self) -> usize {
        self.arguments.len()
    }

    pub fn is_empty(&self) -> bool {
        self.arguments.is_empty()
    }

    pub fn argument(&self, position: usize) -> Option<&'p [u8]> {
        self.arguments.get(position).map(|range| &self.bytes[range.clone()])
    }

    pub fn arguments(&self) -> impl Iterator<Item = &'p [u8]> + '_ {
        self.arguments.iter().map(|range| &self.bytes[range.clone()])
    }

    /// The name as it was sent. It is empty for an array without elements.
    pub fn name(&self) -> &'p [u8] {
        self.argument(0).unwrap_or_default()
    }

    /// Whether it has this name, in any case.
    pub fn is(&self, name: &str) -> bool {
        self.name().eq_ignore_ascii_case(name.as_bytes())
    }

    pub fn number<T: FromStr>(&self, position: usize) -> Option<T> {
        std::str::from_utf8(self.argument(position)?).ok()?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encode_command;

    #[test]
    fn each_command_knows_its_database_and_its_transaction() {
        let (mut payload, mut offsets) = (Vec::new(), Vec::new());
        for line in ["select 3", "multi", "SET k v", "SELECT 0", "EXEC", "DEL k"] {
            offsets.push(payload.len());
            encode_command(&mut payload, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        let mut walk = effects(&payload);
        for (at, (database, first)) in
            [(0, 0), (3, 1), (3, 1), (3, 1), (0, 1), (0, 5)].into_iter().enumerate()
        {
            let Effect { database: found, offset, transaction_offset, .. } = walk.step().expect("a command");
            assert_eq!((found, offset, transaction_offset), (database, offsets[at], offsets[first]));
        }
        assert!(walk.step().is_none() && walk.rest().is_empty() && walk.error().is_none());
    }

    #[test]
    fn an_incomplete_rest_differs_from_an_invalid_one() {
        for (rest, is_invalid) in [("*2\r\n$3\r\nGET\r\n", false), ("junk", true)] {
            let payload = format!("*1\r\n$4\r\nPING\r\n{rest}");
            let mut walk = effects(payload.as_bytes());
            assert!(walk.step().is_some() && walk.step().is_none());
            assert_eq!(
                (walk.position(), walk.rest(), walk.error().is_some()),
                (14, rest.as_bytes(), is_invalid)
            );
        }
    }
}
