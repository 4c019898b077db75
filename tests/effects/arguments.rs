//! Arguments for any command, drawn by the server's own `COMMAND DOCS`.

use std::time::{SystemTime, UNIX_EPOCH};

use cluster::Value;

/// Keys of each type that exist; one more has never been written.
pub const KEYS_OF_A_TYPE: u64 = 3;

/// A command that writes, with its arguments as the server documents them.
pub struct Command {
    /// As in `COMMAND`, in lower case: `name` or `container|name`.
    pub name: String,
    group: String,
    arguments: Vec<Argument>,
}

struct Argument {
    name: String,
    kind: String,
    token: Option<String>,
    flags: Vec<String>,
    parts: Vec<Argument>,
}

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
    // Redis 8.8 replies twice to a `SET` with `GET` and a malformed digest.
    ("ifdeq-digest", &["0123456789abcdef"]),
    ("ifdne-digest", &["0123456789abcdef"]),
    ("max", &["+inf", "+", "[t", "2"]),
    ("milliseconds", &["1", "3", "900000"]),
    ("min", &["-inf", "-", "[f", "0"]),
    ("pattern", &["weight:*", "nothing:*", "#", "hash:*->gone"]),
    ("threshold", &["0", "2", "3-1"]),
];

/// The longest of the short times to live that hard calls and their dataset have.
pub const SHORT_LIFE_MS: u64 = 3;

/// Commands whose documentation does not tell what they take. `|` stands between alternatives.
const TEMPLATES: [(&str, &str); 8] = [
    ("vadd", "VADD vectorset:0|vectorset:1|vectorset:9 VALUES 2 1|3 0|2 a|b|n"),
    ("vrem", "VREM vectorset:0|vectorset:1 a|b"),
    ("vsetattr", "VSETATTR vectorset:0|vectorset:1 a|b {\"b\":2}|{\"c\":3}"),
    ("eval", "EVAL return(redis.call('APPEND',KEYS[1],'x')) 1 string:0|string:9"),
    ("evalsha", "EVALSHA {sha} 1 string:0|string:9"),
    ("function|load", "FUNCTION LOAD {library}"),
    ("function|restore", "FUNCTION RESTORE {functions} FLUSH|REPLACE"),
    ("restore", "RESTORE string:0|list:9 0|900000 {dump} REPLACE"),
];

impl Command {
    /// `docs`: its entry in the reply of `COMMAND DOCS`, if it has one.
    pub fn new(name: &str, docs: Option<&Value>) -> Self {
        let text = |field: &str| docs.and_then(|docs| find(docs, field)).map_or(String::new(), Value::text);
        let arguments = docs.and_then(|docs| find(docs, "arguments"));
        let arguments = arguments.map_or(Vec::new(), |all| all.array().iter().map(Argument::new).collect());
        Self { name: name.to_owned(), group: text("group"), arguments }
    }
}

impl Argument {
    fn new(docs: &Value) -> Self {
        let list = |name: &str| find(docs, name).map_or(&[][..], Value::array);
        let text = |name: &str| find(docs, name).map(Value::text);
        Self {
            name: text("name").unwrap_or_default(),
            kind: text("type").unwrap_or_default(),
            token: text("token"),
            flags: list("flags").iter().map(Value::text).collect(),
            parts: list("arguments").iter().map(Self::new).collect(),
        }
    }

    fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|found| found == flag)
    }
}

/// The value behind `name` in a map, which is an array of names and values in turn.
pub fn find<'v>(map: &'v Value, name: &str) -> Option<&'v Value> {
    map.array().chunks(2).find(|pair| pair[0].text().eq_ignore_ascii_case(name)).map(|pair| &pair[1])
}

/// What templates name in braces, taken from the server.
pub struct Samples(pub Vec<(&'static str, Vec<u8>)>);

/// Draws words: the same seed draws the same ones from the same documentation.
pub struct Generator {
    state: u64,
    /// How often everything is repeated that may be, in the command that is being drawn: as the numbers in it say.
    repetitions: usize,
    /// Calls have more options, and [`HARD_WORDS`].
    is_hard: bool,
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        Self { state: seed ^ 0x9e37_79b9_7f4a_7c15, repetitions: 1, is_hard: false }
    }

    pub fn hard(seed: u64) -> Self {
        Self { is_hard: true, ..Self::new(seed) }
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
    pub fn call(&mut self, command: &Command, samples: &Samples) -> Vec<Vec<u8>> {
        if let Some((_, template)) = TEMPLATES.iter().find(|(name, _)| *name == command.name) {
            return template.split(' ').map(|word| self.filled(word, samples)).collect();
        }
        self.repetitions = 1 + self.below(2) as usize;
        let mut words: Vec<String> = command.name.split('|').map(str::to_owned).collect();
        for argument in &command.arguments {
            self.argument(command, argument, &mut words);
        }
        words.into_iter().map(String::into_bytes).collect()
    }

    fn filled(&mut self, word: &str, samples: &Samples) -> Vec<u8> {
        let sample = samples.0.iter().find(|(name, _)| word == format!("{{{name}}}"));
        sample.map_or_else(
            || self.one_of(&word.split('|').collect::<Vec<_>>()).as_bytes().to_vec(),
            |(_, bytes)| bytes.clone(),
        )
    }

    fn argument(&mut self, command: &Command, argument: &Argument, words: &mut Vec<String>) {
        if argument.has("optional") && self.below(3) > u64::from(self.is_hard) {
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
        let kind = match group {
            "bitmap" | "string" => "string",
            "sorted-set" => "zset",
            "generic" => self.one_of(&["string", "list", "set", "zset", "hash", "stream", "geo"]),
            other => other,
        };
        match self.below(5) {
            0 => format!("{kind}:9"),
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
        if let Some((_, words)) = hard_words.chain(&WORDS).find(|(name, _)| *name == argument.name) {
            return self.one_of(words).to_owned();
        }
        match argument.kind.as_str() {
            "integer" => self.one_of(&["0", "1", "2", "3"]).to_owned(),
            "double" => self.one_of(&["0.5", "1", "2.25"]).to_owned(),
            _ => self.one_of(&["a", "b", "c"]).to_owned(),
        }
    }
}
