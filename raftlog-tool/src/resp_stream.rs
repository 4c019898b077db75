//! Commands of many entries as one stream, with a `SELECT` wherever the database changes and nowhere else.

use std::io::{self, Write};

use redisraft_frontend::replay::append_only::Replay;
use redisraft_model::records::implicit_deletions::without_causes;
use redisraft_model::records::receipts::is_control_record;
use redisraft_resp::{Effect, encode_command};

/// Where a stream of commands is. Starts in database 0.
#[derive(Default)]
pub struct RespStream {
    database: u64,
    pub commands: u64,
    /// Set if the commands are to rebuild a dataset, and not only to be shown.
    pub replay: Option<Replay>,
}

impl RespStream {
    /// Writes a command, and before it the `SELECT` it needs. Timestamps, receipts and the `SELECT`s of the log are left out.
    pub fn write(&mut self, effect: &Effect, output: &mut dyn Write) -> io::Result<()> {
        let is_no_data = crate::time::is_timestamp(effect.bytes) || is_control_record(effect.bytes);
        if effect.is("SELECT") || effect.is_empty() || is_no_data {
            return Ok(());
        }
        self.select(effect.database, output)?;
        self.commands += 1;
        let command = without_causes(effect.bytes);
        match &mut self.replay {
            Some(replay) => replay.write(&command, |bytes| output.write_all(bytes)),
            None => output.write_all(&command),
        }
    }

    /// Goes back to database 0.
    pub fn end(&mut self, output: &mut dyn Write) -> io::Result<()> {
        self.select(0, output)
    }

    fn select(&mut self, database: u64, output: &mut dyn Write) -> io::Result<()> {
        if self.database == database {
            return Ok(());
        }
        self.database = database;
        let mut bytes = Vec::new();
        encode_command(&mut bytes, &[b"SELECT", database.to_string().as_bytes()]);
        output.write_all(&bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_resp::effects;

    #[test]
    fn the_database_is_selected_only_where_it_changes() {
        let command = |words: &[&str]| {
            let mut out = Vec::new();
            encode_command(&mut out, &words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
            out
        };
        let (select, back, set) =
            (command(&["SELECT", "2"]), command(&["SELECT", "0"]), command(&["SET", "k", "v"]));
        let entry = [&select[..], &set, &back].concat();
        let (mut stream, mut out) = (RespStream::default(), Vec::new());
        for payload in [&set, &entry, &entry, &set, &entry] {
            let mut walk = effects(payload);
            while let Some(effect) = walk.step() {
                stream.write(&effect, &mut out).expect("written");
            }
        }
        stream.end(&mut out).expect("written");
        let expected = [&set[..], &select, &set, &set, &back, &set, &select, &set, &back].concat();
        assert_eq!((out, stream.commands), (expected, 5));
    }
}
