//! A *disturber* is a client of the gateway that misbehaves. Its own replies are not judged.
//!
//! It has the user, database and protocol of a [tenant](super::tenants), and sends its commands just before the tenant
//! does, so that both share a connection to the leader. It connects anew each time, because the gateway sets a client
//! apart that has had long replies.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::time::Duration;

use redisraft_sim::random::Random;

use super::commands::{Command, Kind};
use super::tenants::{MAX_OUTPUT_BYTES, MAX_QUERY_BYTES, MAX_WORD_BYTES};
use crate::effects::{DISTURBANCES, Effects, LIMITED};
use crate::fleet::Place;
use cluster::{Connection, Value, encode};

/// The share of a tenant's pipelines that are disturbed.
const PER_MILLE: u64 = 700;
/// A disturber gives up if it cannot connect or send within this time.
const TIMEOUT: Duration = Duration::from_secs(3);
/// For so long a disturber reads before it closes its connection.
const GLANCE: Duration = Duration::from_millis(5);
/// A disturber that does not vanish reads nothing until so many later ones have stayed too.
const UNREAD: usize = 4;

const LONG_KEY: &str = "patient:disturbing:long";
const COUNTER: &str = "patient:disturbing:count";
/// The length of the value of `LONG_KEY`. Three such values are below the limit of a client's replies, and four above.
const LONG_BYTES: usize = MAX_OUTPUT_BYTES * 2 / 7;
/// The module's parser of replies refuses a line of this length.
const HUGE_ERROR_BYTES: usize = 1_200_000;
/// What follows the line break in an error: further replies, the beginnings of some, and bytes that are no reply.
const FORGERIES: [&str; 8] =
    ["+forged", ":1\r\n:2\r\n:3", "-MOVED 0 127.0.0.1:1", "$9", "*3", "$100000", "no reply", "\r\n"];

struct Disturbance {
    kind: Kind,
    bytes: Vec<u8>,
    exceeds_limit: bool,
}

impl Disturbance {
    fn draw(random: &mut Random) -> Disturbance {
        let within = |kind, bytes| Disturbance { kind, bytes, exceeds_limit: false };
        let beyond = |kind, bytes| Disturbance { kind, bytes, exceeds_limit: true };
        let script = |text: &str, argument: &str| encode(&["EVAL", text, "1", COUNTER, argument]);
        let write = *random.pick(&["", "redis.call('INCR', KEYS[1])"]);
        let two_lines = format!("wrong\r\n{}", random.pick(&FORGERIES));
        // The server unescapes the words of a first line. Not every server leaves a line break in a script's own error.
        let first_line = format!("#!lua \"flags={}\"\nreturn 1", two_lines.escape_default());
        // Long replies are rare, because their receipts would make the members take snapshots all the time.
        match random.below(50) {
            0..=11 => within(Kind::Script, script(&format!("{write} error(ARGV[1])"), &two_lines)),
            12..=25 => within(Kind::Script, script(&first_line, "")),
            26..=36 => within(Kind::Write, encode(&["FUNCTION", "LOAD", &first_line])),
            37..=42 => within(Kind::Write, encode(&["INCR", COUNTER]).repeat(20)),
            43 => {
                let text = "return redis.error_reply(string.rep('e', ARGV[1]))";
                within(Kind::Script, script(text, &HUGE_ERROR_BYTES.to_string()))
            }
            44 => within(Kind::Read, encode(&["GET", LONG_KEY]).repeat(3)),
            45 => within(Kind::Write, [&["INCR", COUNTER][..], &["GETEX", LONG_KEY]].map(encode).concat()),
            46 => beyond(Kind::Read, encode(&["MGET", LONG_KEY, LONG_KEY, LONG_KEY, LONG_KEY])),
            47 => {
                let text = format!("{write} return string.rep('r', ARGV[1])");
                beyond(Kind::Script, script(&text, &(MAX_OUTPUT_BYTES + 1).to_string()))
            }
            48 => within(Kind::Write, encode(&["SETRANGE", LONG_KEY, &MAX_WORD_BYTES.to_string(), "x"])),
            _ => {
                let limit = *random.pick(&[MAX_QUERY_BYTES, MAX_WORD_BYTES]);
                beyond(Kind::Read, encode(&["GET", &format!("{LONG_KEY}{}", "k".repeat(limit))]))
            }
        }
    }
}

pub struct Disturber {
    place: Place,
    random: Random,
    effects: Effects,
    /// The connections whose replies wait, oldest first, and whether each has exceeded a limit.
    unread: VecDeque<(Connection, bool)>,
}

impl Disturber {
    pub fn new(place: &Place, random: Random, effects: &Effects) -> Disturber {
        Disturber { place: place.clone(), random, effects: effects.clone(), unread: VecDeque::new() }
    }

    /// May send a disturbance, and returns its kind then. `session` are the tenant's `SELECT` and `HELLO`.
    pub fn disturb(&mut self, session: &[Command]) -> Option<Kind> {
        if self.unread.len() >= UNREAD {
            self.read_oldest();
        }
        self.random.chance(PER_MILLE).then_some(())?;
        let Disturbance { kind, bytes, exceeds_limit } = Disturbance::draw(&mut self.random);
        let mut connection = self.place.connect(TIMEOUT)?;
        session.iter().try_for_each(|command| connection.call(command).ok().map(drop))?;
        if connection.call(&["EXISTS", LONG_KEY]).ok()? == Value::Integer(0) {
            connection.call(&["SETRANGE", LONG_KEY, &LONG_BYTES.to_string(), "x"]).ok()?;
        }
        // The gateway may disconnect a client in the middle of a word that is too long.
        connection.send_raw(&bytes).ok().or(exceeds_limit.then_some(()))?;
        self.effects.add(DISTURBANCES, 1);
        let vanishes = self.random.chance(300);
        self.unread.extend((!vanishes).then_some((connection, exceeds_limit)));
        Some(kind)
    }

    fn read_oldest(&mut self) {
        let Some((mut connection, exceeds_limit)) = self.unread.pop_front() else { return };
        let reply = connection.set_timeout(GLANCE).and_then(|()| connection.receive());
        let is_closed = reply.is_err_and(|error| error.kind() != ErrorKind::TimedOut);
        self.effects.add(LIMITED, u64::from(exceeds_limit && is_closed));
    }
}
