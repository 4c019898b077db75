//! Arguments for any command, drawn by the server's own `COMMAND DOCS`.

use crate::Words;
use crate::commands::{Argument, Command};
use std::time::{SystemTime, UNIX_EPOCH};

/// Keys of each type that exist; one more has never been written.
const KEYS_OF_A_TYPE: u64 = 3;

/// Words for arguments that are no free choice, by the name of the argument.
const WORDS: [(&str, &[&str]); 48] = [
    ("ascii", &["x"]),
    ("attributes", &["{\"a\":1}"]),
    ("by-pattern", &["nosort"]),
    ("comparison-value", &["10"]),
    ("consumer", &["c", "d"]),
    ("consumername", &["c", "e"]),
    ("count", &["1", "2"]),
    ("db", &["1"]),
    ("destination-db", &["1"]),
    ("encoding", &["u8", "i5"]),
    ("entries-added", &["7"]),
    ("entries_added", &["7"]),
    ("entries-read", &["1"]),
    ("entries_read", &["1"]),
    ("entriesread", &["1"]),
    ("field", &["a", "b", "n"]),
    ("function", &["append"]),
    ("get-pattern", &["#"]),
    ("group", &["g"]),
    ("groupname", &["g", "h"]),
    ("id", &["1-1", "2-1", "3-1", ">", "*", "0"]),
    ("ifeq-value", &["10"]),
    ("iid", &["i", "j"]),
    ("index1", &["0"]),
    ("index2", &["1"]),
    ("json", &["{\"b\":2}"]),
    ("last-id", &["9-1"]),
    ("latitude", &["38.1", "37.5"]),
    ("library-name", &["effects"]),
    ("longitude", &["13.3", "15.1"]),
    ("max", &["+inf", "+", "[c", "2"]),
    ("max-deleted-id", &["1-1"]),
    ("max_deleted_entry_id", &["1-1"]),
    ("member", &["a", "b", "c", "n"]),
    ("milliseconds", &["900000", "5000000"]),
    ("min", &["-inf", "-", "[a", "0"]),
    ("min-idle-time", &["0"]),
    ("operation", &["AND", "OR", "XOR"]),
    ("pattern", &["nosort", "#"]),
    ("pivot", &["a", "b"]),
    ("radius", &["500"]),
    ("seconds", &["1000", "5000"]),
    ("start", &["0", "1"]),
    ("stream-id", &["1-1", "2-1"]),
    ("subcommand", &["ENCODING", "TODENSE"]),
    ("threshold", &["2", "2-1"]),
    ("timeout", &["0.01"]),
    ("value", &["10", "text", "1"]),
];

/// Words of a hard call, which make its result depend on an order or on the clock if they can.
const HARD_WORDS: [(&str, &[&str]); 10] = [
    ("by-pattern", &["weight:*", "nothing:*", "hash:*->a"]),
    ("field", &["a", "b", "n", "gone", "gone"]),
    ("get-pattern", &["#", "weight:*", "hash:*->gone"]),
    // A plain Redis 8.8 replies twice to a `SET` with `GET` and a malformed digest.
    ("ifdeq-digest", &["0123456789abcdef"]),
    ("ifdne-digest", &["0123456789abcdef"]),
    ("max", &["+inf", "+", "[t", "2"]),
    ("milliseconds", &["1", "3", "900000"]),
    ("min", &["-inf", "-", "[f", "0"]),
    ("pattern", &["weight:*", "nothing:*", "#", "hash:*->gone"]),
    ("threshold", &["0", "2", "3-1"]),
];

/// Words of an odd call, which meet the scars of its data.
const ODD_WORDS: [(&str, &[&str]); 10] = [
    ("id", &["1-1", "2-1", "3-1", "5-1", "7-1", "7-*", ">", "*", "0"]),
    ("ifdeq-digest", &[DIGEST_OF_10, "0123456789abcdef"]),
    ("ifdne-digest", &[DIGEST_OF_10, "0123456789abcdef"]),
    ("ifne-value", &["10", "text"]),
    ("increment", &["1", "-1", "300"]),
    ("offset", &["0", "1", "40"]),
    ("start", &["0", "1", "-1"]),
    ("threshold", &["0", "2", "2-1", "4", "5-1"]),
    ("value", &["10", "10", "text", "1"]),
    ("weight", &["0", "1", "2", "inf"]),
];

/// The reply of `DIGEST` for the value `10`.
const DIGEST_OF_10: &str = "d0698444ed39c832";

/// The extremes of each kind of number. None is a short time to live, or makes a server allocate much.
const EXTREMES: [(&str, &[&str]); 3] = [
    ("double", &["0", "inf", "-inf", "1e308"]),
    ("integer", &["0", "-1", "9223372036854775807"]),
    ("unix-time", &["0", "1", "9223372036854775807"]),
];

const ODD_RESTORE: &str =
    "RESTORE string:0|list:9 0|900000|9223372036854775807 {dump} REPLACE|ABSTTL REPLACE";

/// The longest of the short times to live that hard calls and their dataset have.
pub const SHORT_LIFE_MS: u64 = 3;

/// Commands whose documentation does not tell what they take. `|` stands between alternatives.
const TEMPLATES: [(&str, &str); 9] = [
    ("himport|set", "HIMPORT SET hash:0|hash:2|hash:9|string:0 pair 1|x 2"),
    ("vadd", "VADD vectorset:0|vectorset:1|vectorset:9 VALUES 2 1|3 0|2 a|b|n"),
    ("vrem", "VREM vectorset:0|vectorset:1 a|b"),
    ("vsetattr", "VSETATTR vectorset:0|vectorset:1 a|b {\"b\":2}|{\"c\":3}"),
    ("eval", "EVAL return(redis.call('APPEND',KEYS[1],'x')) 1 string:0|string:9"),
    ("evalsha", "EVALSHA {sha} 1 string:0|string:9"),
    ("function|load", "FUNCTION LOAD {library}"),
    ("function|restore", "FUNCTION RESTORE {functions} FLUSH|REPLACE"),
    ("restore", "RESTORE string:0|list:9 0|900000 {dump} REPLACE"),
];

/// What templates name in braces, taken from the server.
pub struct Samples(pub Vec<(&'static str, Vec<u8>)>);

/// Draws words: the same seed draws the same ones from the same documentation.
pub struct Generator {
    state: u64,
    /// How often everything is repeated that may be, in the command that is being drawn: as the numbers in it say.
    repetitions: usize,
    /// Calls have more options, and [`HARD_WORDS`].
    is_hard: bool,
    /// Calls have repeated and swapped options, [`ODD_WORDS`], [`EXTREMES`], and at times a key of another type.
    is_odd: bool,
    /// Most keys have this number, so that consecutive calls meet.
    favourite: Option<u64>,
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        Self {
            state: seed ^ 0x9e37_79b9_7f4a_7c15,
            repetitions: 1,
            is_hard: false,
            is_odd: false,
            favourite: None,
        }
    }

    pub fn hard(seed: u64) -> Self {
        Self { is_hard: true, ..Self::new(seed) }
    }

    pub fn odd(seed: u64) -> Self {
        Self { is_odd: true, ..Self::new(seed) }
    }

    pub(crate) fn favour_a_key(&mut self) {
        self.favourite = Some(self.below(KEYS_OF_A_TYPE));
    }

    /// True in one of `times` odd calls.
    fn is_odd_one_in(&mut self, times: u64) -> bool {
        self.is_odd && self.below(times) == 0
    }

    fn below(&mut self, limit: u64) -> u64 {
        // xorshift64*
        self.state ^= self.state >> 12;
        self.state ^= self.state << 25;
        self.state ^= self.state >> 27;
        (self.state.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) % limit
    }

    pub fn index(&mut self, length: usize) -> usize {
        self.below(length as u64) as usize
    }

    pub fn one<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[self.index(all.len())]
    }

    fn one_of<'a, T: ?Sized>(&mut self, all: &[&'a T]) -> &'a T {
        all[self.below(all.len() as u64) as usize]
    }

    /// The words of one call.
    pub fn call(&mut self, command: &Command, samples: &Samples) -> Words {
        if let Some((_, template)) = TEMPLATES.iter().find(|(name, _)| *name == command.name) {
            let template = if self.is_odd && command.name == "restore" { ODD_RESTORE } else { template };
            return template.split(' ').map(|word| self.filled(word, samples)).collect();
        }
        self.repetitions = 1 + self.below(2) as usize;
        let (mut pieces, mut options) =
            (vec![command.name.split('|').map(str::to_owned).collect()], Vec::new());
        for argument in &command.arguments {
            let is_option = argument.has("optional");
            for _ in 0..1 + u8::from(is_option && self.is_odd_one_in(3)) {
                let mut words = Vec::new();
                self.argument(command, argument, &mut words);
                if !words.is_empty() && (is_option || argument.token.is_some()) {
                    options.push(pieces.len());
                }
                pieces.push(words);
            }
        }
        if !options.is_empty() && self.is_odd_one_in(4) {
            pieces.swap(*self.one(&options), *self.one(&options));
        }
        pieces.into_iter().flatten().map(String::into_bytes).collect()
    }

    fn filled(&mut self, word: &str, samples: &Samples) -> Vec<u8> {
        let sample = samples.0.iter().find(|(name, _)| word == format!("{{{name}}}"));
        sample.map_or_else(
            || self.one_of(&word.split('|').collect::<Vec<_>>()).as_bytes().to_vec(),
            |(_, bytes)| bytes.clone(),
        )
    }

    fn argument(&mut self, command: &Command, argument: &Argument, words: &mut Vec<String>) {
        if argument.has("optional") && self.below(3) > u64::from(self.is_hard || self.is_odd_one_in(2)) {
            return;
        }
        let repetitions = if argument.has("multiple") { self.repetitions } else { 1 };
        for repetition in 0..repetitions {
            if repetition == 0 || argument.has("multiple_token") {
                words.extend(argument.token.clone().filter(|token| !token.is_empty()));
            }
            match argument.kind.as_str() {
                "pure-token" => {}
                "oneof" => {
                    let chosen = self.below(argument.parts.len() as u64) as usize;
                    self.argument(command, &argument.parts[chosen], words);
                }
                "block" => argument.parts.iter().for_each(|part| self.argument(command, part, words)),
                "key" => words.push(self.key(&command.group)),
                _ => words.push(self.value(argument)),
            }
        }
    }

    fn key(&mut self, group: &str) -> String {
        let kind = match if self.is_odd_one_in(16) { "generic" } else { group } {
            "bitmap" | "string" => "string",
            "sorted-set" => "zset",
            "generic" => self.one_of(&["string", "list", "set", "zset", "hash", "stream", "geo"]),
            other => other,
        };
        match (self.below(5), self.favourite) {
            (0, _) => format!("{kind}:9"),
            (2.., Some(favourite)) => format!("{kind}:{favourite}"),
            _ => format!("{kind}:{}", self.below(KEYS_OF_A_TYPE)),
        }
    }

    fn value(&mut self, argument: &Argument) -> String {
        if argument.name.starts_with("num") {
            return self.repetitions.to_string();
        }
        if argument.token.as_deref() == Some("BLOCK") {
            return "10".to_owned();
        }
        let extremes = EXTREMES.iter().find(|(kind, _)| *kind == argument.kind);
        if let Some((_, words)) = extremes.filter(|_| self.is_odd_one_in(8)) {
            return self.one_of(words).to_owned();
        }
        if argument.kind == "unix-time" || argument.name.starts_with("unix-time") {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970");
            if self.is_hard && argument.name.contains("milliseconds") && self.below(2) == 0 {
                return (now.as_millis() as u64 + self.below(SHORT_LIFE_MS)).to_string();
            }
            let later = now.as_secs() + 1000 + self.below(1000);
            let factor = if argument.name.contains("milliseconds") { 1000 } else { 1 };
            return (later * factor).to_string();
        }
        let hard_words = HARD_WORDS.iter().filter(|_| self.is_hard);
        let odd_words = ODD_WORDS.iter().filter(|_| self.is_odd);
        if let Some((_, words)) =
            hard_words.chain(odd_words).chain(&WORDS).find(|(name, _)| *name == argument.name)
        {
            return self.one_of(words).to_owned();
        }
        match argument.kind.as_str() {
            "integer" => self.one_of(&["0", "1", "2", "3"]).to_owned(),
            "double" => self.one_of(&["0.5", "1", "2.25"]).to_owned(),
            _ => self.one_of(&["a", "b", "c"]).to_owned(),
        }
    }
}
