//! Brings the records of `RAFT.ONCE` back that the present has lost, as by `FLUSHALL`.
//!
//! A restore brings back the effects of their commands, so a retry must not be executed again. The records of the present
//! stay as well. A record says only that a command was executed, which is true whether or not the restore is committed. So
//! records are added before the transaction, a few at a time, and clients do not wait for them.

use super::stage::Dataset;
use crate::server::once::{sequence_of, KEYS, USAGE};

/// Some of one database's records: fields and values in turn.
pub struct Retries {
    pub database: u32,
    pub words: Vec<Vec<u8>>,
}

/// Adds the records of `words` that are newer than those of the present.
pub fn remember(data: &mut impl Dataset, database: u32, words: &[&[u8]]) -> Result<(), String> {
    let refused = |error| format!("the table of RAFT.ONCE in database {database} takes no records: {error}");
    for [field, record] in words.as_chunks().0.iter().filter(|[field, _]| *field != USAGE) {
        // The second hash lasts until the first one is as old as the retention, and its size is not counted.
        let (key, known) = match data.field(database, KEYS[0], field).map_err(refused)? {
            None => (KEYS[1], data.field(database, KEYS[1], field).map_err(refused)?),
            known => (KEYS[0], known),
        };
        if sequence_of(record) > known.as_deref().and_then(sequence_of) {
            data.write(database, &[b"HSET", key, field, record]).map_err(refused)?;
        }
    }
    Ok(())
}
