//! Draws a few calls, and the data that they meet.

use crate::Words;
use crate::arguments::{Generator, Samples};
use crate::client::words;
use crate::commands::Command;
use crate::dataset::{KEYS, commands_of};

/// How a command is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Alone,
    Transaction,
    Script,
    /// By [`LIBRARY`](crate::dataset::LIBRARY).
    Function,
}

pub const FORMS: [Form; 4] = [Form::Alone, Form::Transaction, Form::Script, Form::Function];

impl Form {
    /// What a client sends to call `command` in this form.
    pub fn wrap(self, command: &[Vec<u8>]) -> Vec<Words> {
        let behind = |first: &[&str]| vec![[&words(first), command].concat()];
        match self {
            Self::Alone => behind(&[]),
            Self::Transaction => vec![words(&["MULTI"]), command.to_vec(), words(&["EXEC"])],
            Self::Script => behind(&["EVAL", "return redis.call(unpack(ARGV))", "0"]),
            Self::Function => behind(&["FCALL", "run", "0"]),
        }
    }
}

/// Added to [`KEYS`]: deleted entries at the end of a stream and among the pending ones, and infinite scores.
const SCARS: &str = "XADD stream:1 5-1 a 1;XDEL stream:1 5-1;XDEL stream:0 1-1;ZADD zset:1 inf c -inf a";

/// The values, fields, members, groups and consumers that both the data and the calls have.
const VALUES: [&str; 7] = ["10", "text", "a", "b", "c", "n", "g"];

pub(crate) struct Trial {
    pub setup: Vec<Words>,
    pub calls: Vec<(Form, Words)>,
}

/// Draws trials.
pub(crate) struct Deck {
    /// The commands that make all keys.
    data: Vec<Words>,
    samples: Samples,
}

impl Deck {
    pub fn new(samples: Samples) -> Deck {
        Deck { data: [commands_of(KEYS), commands_of(SCARS)].concat(), samples }
    }

    /// A call of the last of `commands`, behind a call of each other one or none. `options` are those of their whole group.
    pub fn draw(&self, generator: &mut Generator, commands: [&Command; 2], options: &[&str]) -> Trial {
        generator.favour_a_key();
        let mut calls = Vec::new();
        for command in &commands[generator.index(2)..] {
            // No client waits in a transaction or script.
            let form = *generator.one(&FORMS[usize::from(command.may_block)..]);
            calls.push((form, generator.call(command, &self.samples)));
        }
        let is_key = |word: &Vec<u8>| word.contains(&b':') && word.last().is_some_and(u8::is_ascii_digit);
        let named = || calls.iter().flat_map(|(_, call)| &call[1..]).cloned();
        let keys: Words = named().filter(is_key).collect();
        let values: Words =
            named().filter(|word| VALUES.iter().any(|value| value.as_bytes() == word)).collect();
        let setup = self.data.iter().filter(|command| command.iter().any(|word| keys.contains(word)));
        let mut trial = Trial { setup: setup.cloned().collect(), calls };
        let own = commands[1].tokens();
        for candidates in [keys, values] {
            // A server may replicate one command as another, whose options count then.
            let options = if own.is_empty() || generator.index(3) == 0 { options } else { &own };
            if !candidates.is_empty() && !options.is_empty() && generator.index(2) == 0 {
                trial.respell(generator.one(&candidates), generator.one(options));
            }
        }
        trial
    }
}

/// A plain Redis since 8.4 replies twice to a `SET` with `GET` and a malformed digest. The module gives the error alone.
pub fn is_answered_twice(call: &[Vec<u8>]) -> bool {
    let options = call.get(3..).filter(|_| call[0].eq_ignore_ascii_case(b"set")).unwrap_or_default();
    options.iter().any(|word| word == b"GET")
        && options.windows(2).any(|pair| pair[0].starts_with(b"IFD") && pair[1].len() != 16)
}

impl Trial {
    fn respell(&mut self, old: &[u8], option: &str) {
        let commands = self.setup.iter_mut().chain(self.calls.iter_mut().map(|(_, call)| call));
        commands.flatten().filter(|word| *word == old).for_each(|word| *word = option.into());
    }

    /// Whether a plain server should have the same results as the leader.
    pub fn is_comparable(&self) -> bool {
        !self.calls.iter().any(|(_, call)| {
            let has = |wanted: &str| call[1..].iter().any(|word| word == wanted.as_bytes());
            match call[0].to_ascii_lowercase().as_slice() {
                // These depend on chance, on the order of a hash table, or on the clock.
                b"spop" => true,
                b"sort" => has("BY"),
                b"xadd" => has("*"),
                b"xreadgroup" => has("CLAIM"),
                // A plain server loses this key, or crashes. The module keeps it.
                b"restore" => has(&i64::MAX.to_string()),
                b"set" => is_answered_twice(call),
                // A plain Valkey 9.0 may garble its reply for a key of another type.
                b"hpersist" => self.setup.iter().any(|command| {
                    command.contains(&call[1]) && !command[0].starts_with(b"H") && command[0] != b"PEXPIRE"
                }),
                _ => false,
            }
        })
    }

    /// Whether it may meet the keys that another trial has moved or copied.
    pub fn uses_other_database(&self) -> bool {
        self.calls.iter().any(|(_, call)| call[0] == b"move" || call[0] == b"copy")
    }

    /// The commands as a person would type them.
    pub fn show(&self) -> String {
        let line = |command: &Words| command.join(&b' ').escape_ascii().to_string();
        let setup: Vec<_> = self.setup.iter().map(line).collect();
        let calls = self.calls.iter().map(|(form, call)| format!("\n  {form:?}: {}", line(call)));
        format!("  {}{}", setup.join("; "), calls.collect::<String>())
    }
}
