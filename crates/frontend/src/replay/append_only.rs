//! Rewrites the commands of the log for an append-only file, so that their effect does not depend on when it is loaded.
//!
//! A server that loads such a file lets no key expire before its end. But Redis 7.4 and later hide each *field* whose time
//! has passed by today's clock, though it was alive when the command was executed.
//!
//! | command | as it is, it would | so the file has |
//! |---|---|---|
//! | `HPERSIST` | skip the field, which is then lost | a far-away expiry before it |
//! | `HINCRBY` | count from 0 | a script that keeps the field alive meanwhile, unless no field can have a time |
//! | `HSETEX .. FXX` | do nothing | no condition: the log has the command only if that held |
//! | `XADD .. IDMP` | be a duplicate of a message whose name the leader had forgotten | what `node/replication/translator.rs` feeds |
//! | a record about failures | do nothing | a script that writes it to the server's log, beside the failures that it is about |
//!
//! Every other logged command sets or removes a time without looking at the clock, or is logged by its result
//! (`frontend/replay/results.rs`). That includes `RESTORE`, and the dump at the start of the file.

use crate::replay::field_expiry::lets_fields_expire;
use redisraft_model::effects::stream_options::{StreamOptions, is_option};
use redisraft_model::records::failures::Record;
use redisraft_resp::{Effect, effects, encode_command};
use std::ops::RangeInclusive;

/// The first format of Redis whose fields can expire, and the types of such hashes.
const FIRST_FORMAT: &[u8] = b"0012";
const EXPIRING_HASHES: RangeInclusive<u8> = 22..=25;
/// An expiry near the latest that the server accepts, in milliseconds since 1970.
const FAR_AWAY: &[u8] = b"70000000000000";
/// `HINCRBY`, with [`FAR_AWAY`] as its last argument. The server does not show a time that has passed, but any other one
/// of the past does as well.
const INCREMENT: &str = "\
local function expire(at) return redis.call('HPEXPIREAT', KEYS[1], at, 'FIELDS', 1, ARGV[1])[1] end
local at = redis.call('HPEXPIRETIME', KEYS[1], 'FIELDS', 1, ARGV[1])[1]
local is_held = at ~= -1 and expire(ARGV[3]) == 1
redis.call('HINCRBY', KEYS[1], ARGV[1], ARGV[2])
if is_held then expire(math.max(at, 1)) end";

const TO_LOG: &[u8] = b"redis.log(redis.LOG_WARNING, ARGV[1])";

/// One file. The default one begins without a dump.
#[derive(Default)]
pub struct Replay {
    fields_expire: bool,
    /// The name of [`INCREMENT`], once the file has loaded it.
    script: Option<String>,
}

impl Replay {
    /// For a file that begins with these bytes of a dump.
    pub fn after(dump: &[u8]) -> Replay {
        let format = dump.strip_prefix(b"REDIS").and_then(|rest| rest.get(..FIRST_FORMAT.len()));
        Replay { fields_expire: format.is_some_and(|format| format >= FIRST_FORMAT), ..Replay::default() }
    }

    /// Passes `commands` to `write`, as the file must have them.
    pub fn write<E>(
        &mut self,
        commands: &[u8],
        mut write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let (mut walk, mut written) = (effects(commands), 0);
        while let Some(effect) = walk.step() {
            if let Some(rewritten) = self.rewrite(&effect) {
                write(&commands[written..effect.offset]).and_then(|()| write(&rewritten))?;
                written = walk.position();
            }
        }
        write(&commands[written..])
    }

    /// Returns `None` if the command stays as it is.
    fn rewrite(&mut self, effect: &Effect) -> Option<Vec<u8>> {
        let word = |at: usize| effect.argument(at);
        let words = || effect.arguments().collect::<Vec<_>>();
        let (name, mut out) = (word(0)?, Vec::new());
        let is = |wanted: &str| effect.is(wanted);
        self.fields_expire |= match is("restore") || is("restore-asking") {
            true => word(3)?.first().is_some_and(|kind| EXPIRING_HASHES.contains(kind)),
            false => lets_fields_expire(name),
        };
        if let Some(record @ (Record::Mended { .. } | Record::Gap | Record::Lost(_))) =
            Record::decode(effect.bytes)
        {
            encode_command(&mut out, &[b"EVAL", TO_LOG, b"0", record.word().as_bytes()]);
        } else if is("hpersist") {
            encode_command(&mut out, &[&[b"HPEXPIREAT", word(1)?, FAR_AWAY], &words()[2..]].concat());
            encode_command(&mut out, &words());
        } else if is("hincrby") && self.fields_expire {
            let arguments = [b"1", word(1)?, word(2)?, word(3)?, FAR_AWAY];
            let script = self.script.get_or_insert_with(|| {
                encode_command(&mut out, &[b"SCRIPT", b"LOAD", INCREMENT.as_bytes()]);
                sha1_smol::Sha1::from(INCREMENT).digest().to_string()
            });
            encode_command(&mut out, &[&[b"EVALSHA", script.as_bytes()], &arguments[..]].concat());
        } else if is("hsetex") {
            let mut words = words();
            words.remove(condition(&words)?);
            encode_command(&mut out, &words);
        } else if is("xadd") {
            let StreamOptions { idempotence, limits, end, .. } = StreamOptions::of(word);
            let idempotence = idempotence?;
            // The leader has replaced `*` by the id of a new entry. The second command fails unless the first was skipped.
            if !word(end)?.starts_with(b"*") {
                let is_plain = |at: &usize| !limits.iter().chain([&idempotence]).any(|it| it.contains(at));
                encode_command(&mut out, &words());
                encode_command(&mut out, &(0..).filter(is_plain).map_while(word).collect::<Vec<_>>());
            }
        } else {
            if is("script") {
                self.script = None;
            }
            return None;
        }
        Some(out)
    }
}

/// The position of `FXX` in an `HSETEX`, whose options may stand before or after its fields.
fn condition(words: &[&[u8]]) -> Option<usize> {
    let mut at = 2;
    while !is_option(words.get(at)?, "fxx") {
        at += match is_option(words[at], "fields") {
            true => 2 + 2 * redisraft_text::number::<u32>(words.get(at + 1)?)? as usize,
            false => 1,
        };
    }
    Some(at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::records::timestamp::sample::entry;

    fn assert_rewritten(dump: &str, commands: &str, expected: &str) {
        let (mut replay, mut out) = (Replay::after(dump.as_bytes()), Vec::new());
        replay.script = Some("sha".into());
        replay.write(&entry(commands), |bytes| std::io::Write::write_all(&mut out, bytes)).unwrap();
        assert_eq!(out.escape_ascii().to_string(), entry(expected).escape_ascii().to_string());
    }

    #[test]
    fn no_command_of_the_file_depends_on_the_clock() {
        for (commands, expected) in [
            (
                "SET a 1; hpersist h FIELDS 2 f g; DEL a",
                "SET a 1; HPEXPIREAT h 70000000000000 FIELDS 2 f g; hpersist h FIELDS 2 f g; DEL a",
            ),
            ("HSETEX h fxx PXAT 7 FIELDS 1 f v", "HSETEX h PXAT 7 FIELDS 1 f v"),
            ("HSETEX fxx FIELDS 1 fxx fxx FXX", "HSETEX fxx FIELDS 1 fxx fxx"),
            ("HSETEX h FIELDS 1 FXX v", "HSETEX h FIELDS 1 FXX v"),
            ("XADD s IDMP p m 1-1 f v", "XADD s IDMP p m 1-1 f v; XADD s 1-1 f v"),
            ("XADD s IDMPAUTO p * f v; XADD s 2-1 f v", "XADD s 2-1 f v"),
        ] {
            assert_rewritten("", commands, expected);
        }
    }

    #[test]
    fn an_increment_stays_as_it_is_while_no_field_can_expire() {
        let (plain, scripted) = ("HINCRBY h f 2", "EVALSHA sha 1 h f 2 70000000000000");
        for (dump, before, increment) in [
            ("", "RESTORE k 0 \x04hash", plain),
            ("REDIS0011", "PEXPIREAT h 7", plain),
            ("VALKEY080", "PING", plain),
            ("REDIS0012", "PING", scripted),
            ("", "HPEXPIREAT h 7 FIELDS 1 f", scripted),
            ("", "HSETEX h PXAT 7 FIELDS 1 f 1", scripted),
            ("", "RESTORE h 0 \x19hash", scripted),
        ] {
            assert_rewritten(dump, &format!("{before}; {plain}"), &format!("{before}; {increment}"));
        }
    }
}
