//! What the clients of the search send: commands of the whole table, with odd options, alone, in transactions and in scripts.

use cluster::{Connection, PATIENCE, Value, wait_for};

use super::table::{Entry, entries};
use redisraft_search::arguments::{Generator, Samples};

pub type Words = Vec<Vec<u8>>;

/// `string:2`, `set:2` and a field of `hash:2` have expired, and are deleted by the first command that meets them.
const DATASET: &str = "FLUSHALL;FUNCTION FLUSH;MSET string:0 10 string:1 text;PEXPIREAT string:1 9000000000000;\
    RPUSH list:0 a b c;RPUSH list:1 0 1 2;RPUSH list:2 c;SADD set:0 a b c;SADD set:1 0 1;SADD set:2 a;ZADD zset:0 1 a 2 b 3 c;\
    ZADD zset:1 1 b 2 n;ZADD zset:2 0 a;HSET hash:0 a 1 b 2;HSET hash:1 a x;HSET hash:2 a 1 b 2;XADD stream:0 1-1 a 1;\
    XADD stream:0 2-1 a 2;XGROUP CREATE stream:0 g 0;XREADGROUP GROUP g c COUNT 1 STREAMS stream:0 >;XADD stream:1 1-1 a 1;\
    XGROUP CREATE stream:1 g $;GEOADD geo:0 13.3 38.1 a 15.1 37.5 b;GEOADD geo:1 13.3 38.1 c;PFADD hyperloglog:0 a b c;\
    PFADD hyperloglog:1 a;PFCOUNT hyperloglog:1;VADD vectorset:0 VALUES 2 1 0 a;ARSET array:0 0 a b c;SELECT 1;\
    SET string:0 one;RPUSH list:0 one;SELECT 0;SET string:2 gone PX 1;HPEXPIRE hash:2 1 FIELDS 1 a";

const LIBRARY: &str = "#!lua name=effects\n\
    local function run(keys, words) return redis.pcall(unpack(words)) end\n\
    redis.register_function('run', run)\n\
    redis.register_function{function_name = 'look', callback = run, flags = {'no-writes'}}\n\
    redis.register_function('append', function(keys) return redis.call('APPEND', keys[1], 'x') end)";

/// They end or reconfigure the server, fork it, or disturb other clients. `DEBUG` and `RAFT.DEBUG` are outside of the promise.
const DISTURBING: &str = "shutdown debug save bgsave bgrewriteaof pfselftest config|set config|rewrite client|kill \
    client|pause client|unblock script|kill function|kill module|load module|loadex module|unload sentinel|failover \
    cluster|failover hotkeys";
/// They do not get exactly one reply. The server does not answer a failed `AUTH` behind an unsent reply.
const UNCOUNTED: &str = "subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe monitor multi quit \
    auth hello client|reply sync psync replconf";
/// Their replies differ from one time to the next, although the server has no tip that says so.
const VARYING: &str = "xinfo memory|usage object|refcount object|encoding lolwut vrandmember vinfo vlinks script \
    function|stats";

const ODD_WORDS: [&str; 12] =
    ["NX", "XX", "GET", "STORE", "BY", "COUNT", "WITHSCORES", "REPLACE", "-1", "", "string:0", "list:9"];

/// What the documentation does not lead to. `$` stands for a new value.
const READS: [&str; 9] = [
    "SORT_RO list:1 BY nosort GET string:*",
    "SORT set:1 BY hash:*->a ALPHA GET hash:*->a",
    "MGET string:0 string:1 string:9 derived indexed",
    "GET derived",
    "KEYS *",
    "SLOWLOG GET 100",
    "OTHER.GET string:1 string:0",
    "OTHER.YIELDGET string:0",
    "OTHER.BLOCKGET string:0",
];
const WRITES: [&str; 14] = [
    "SET string:0 $",
    "RPUSH list:9 $",
    "ZADD zset:9 1 $",
    "XADD stream:1 * a $",
    "HSET hash:0 a $",
    "PEXPIRE string:0 1",
    "SET indexed $",
    "SET source $",
    "EVAL redis.call('SET','string:1',ARGV[1])redis.call('PUBLISH','news',ARGV[1]) 0 $",
    "OTHER.SET string:0 $",
    "OTHER.MAY string:0 $",
    "OTHER.YIELDSET string:1 $",
    "OTHER.BLOCKSET string:0 $",
    "OTHER.BLOCKSET string:9 $",
];

pub struct Call {
    pub words: Words,
    /// The same dataset gives the same reply, but for the order of its elements.
    pub is_repeatable: bool,
}

impl Call {
    /// Whether it meets an expired key is a matter of chance.
    pub fn may_meet_any_key(&self) -> bool {
        self.words.iter().any(|word| word == b"scan" || word == b"randomkey")
    }
}

pub fn words_of(line: &str) -> Words {
    line.split(' ').map(Into::into).collect()
}

fn plain(line: &str) -> Call {
    Call { words: words_of(line), is_repeatable: false }
}

/// Gives the leader the dataset with which each round begins.
pub fn prepare(connection: &mut Connection) {
    let mut commands: Vec<Words> = DATASET.split(';').map(words_of).collect();
    commands.push(["FUNCTION", "LOAD", LIBRARY].map(Into::into).to_vec());
    let bytes: Vec<Vec<u8>> = commands.iter().map(|words| cluster::encode(words)).collect();
    connection.send_raw(&bytes.concat()).expect("sent");
    for _ in &commands {
        let reply = connection.receive().expect("a reply");
        assert!(!matches!(reply, Value::Error(_)) || reply.is_error("ERR unknown command"), "{reply}");
    }
    // Redis 7.0 reads the clock twice, and deletes the key at once if the millisecond has ended in between.
    wait_for("a key that outlives its PEXPIRE", PATIENCE, || {
        let [before, _, after] = ["DBSIZE", "PEXPIRE set:2 1", "DBSIZE"].map(|line| connection.run(line));
        if before != after {
            connection.run("SADD set:2 a");
        }
        before == after
    });
    std::thread::sleep(cluster::millis(2));
}

pub struct Workload {
    pub random: Generator,
    table: Vec<Entry>,
    samples: Samples,
    /// Positions in the table that are drawn before any is drawn again.
    deck: Vec<usize>,
    /// How often the deck was filled.
    pub decks: usize,
    /// Names of `RAFT.ONCE` are not used twice.
    sequence: usize,
    /// A plain Redis 8.0 fails an assertion when a module's thread causes a push or a line of `MONITOR`.
    pub module_has_threads: bool,
}

impl Workload {
    pub fn new(connection: &mut Connection, seed: u64) -> Self {
        let mut table = entries(connection);
        table.retain(|entry| {
            let is_ours = entry.name().starts_with("raft") && !entry.is_among("raft.health raft.info");
            let is_left_out = entry.is_among(DISTURBING) || entry.is_among(UNCOUNTED) || entry.may_connect();
            !is_ours && !is_left_out && !entry.name().starts_with("other.")
        });
        prepare(connection);
        let mut bytes = |command: &[&str]| match connection.call(command).expect("a reply") {
            Value::Bulk(bytes) => bytes,
            other => panic!("{command:?}: {other}"),
        };
        let samples = Samples(vec![
            ("dump", bytes(&["DUMP", "list:0"])),
            ("functions", bytes(&["FUNCTION", "DUMP"])),
            (
                "library",
                b"#!lua name=more\nredis.register_function('more', function() return 1 end)".to_vec(),
            ),
            ("sha", bytes(&["SCRIPT", "LOAD", "return redis.call('APPEND', KEYS[1], 'y')"])),
        ]);
        let module_has_threads = !connection.run("INFO server").text().contains("redis_version:8.0.");
        let random = Generator::new(seed);
        Self { random, table, samples, deck: Vec::new(), decks: 0, sequence: 0, module_has_threads }
    }

    pub fn one_in(&mut self, count: usize) -> bool {
        self.random.index(count) == 0
    }

    /// What one client sends. The values that it writes contain `mark`.
    pub fn session(&mut self, mark: &str, only_reads: bool) -> Vec<Call> {
        let mut calls = Vec::new();
        for (line, one_in) in [("HELLO 3", 4), ("SELECT 1", 12), ("READONLY", 12)] {
            calls.extend(self.one_in(one_in).then(|| plain(line)));
        }
        for _ in 0..=self.random.index(3) {
            match self.random.index(8) {
                0 => calls.extend(self.transaction(mark, only_reads)),
                _ => calls.push(self.wrapped(mark, only_reads)),
            }
        }
        calls
    }

    fn transaction(&mut self, mark: &str, only_reads: bool) -> Vec<Call> {
        let watch = self.one_in(2).then(|| plain("WATCH string:0 list:0 hash:0 zset:0 set:2"));
        let queued: Vec<Call> = (0..self.random.index(3)).map(|_| self.wrapped(mark, only_reads)).collect();
        let exec = Call { is_repeatable: queued.iter().all(|call| call.is_repeatable), ..plain("EXEC") };
        watch.into_iter().chain([plain("MULTI")]).chain(queued).chain([exec]).collect()
    }

    /// A call as it is, or by way of a script, a function or `RAFT.ONCE`.
    fn wrapped(&mut self, mark: &str, only_reads: bool) -> Call {
        const SCRIPT: &str = "return(redis.pcall(unpack(ARGV)))";
        let call = self.call(mark, only_reads);
        let caller = match self.random.index(16) {
            0 | 1 => format!("EVAL {SCRIPT}"),
            2 => format!("EVAL_RO {SCRIPT}"),
            3 => "FCALL run".to_owned(),
            4 => "FCALL_RO look".to_owned(),
            5 if !only_reads => {
                self.sequence += 1;
                let once = words_of(&format!("RAFT.ONCE client {}", self.sequence));
                return Call { words: [once, call.words].concat(), ..call };
            }
            _ => return call,
        };
        // A script declares its keys, none, or another one.
        let keys: Words = match self.random.index(4) {
            0 => Vec::new(),
            1 => words_of("unused"),
            _ => call.words.iter().filter(|word| word.contains(&b':')).cloned().collect(),
        };
        Call { words: [words_of(&format!("{caller} {}", keys.len())), keys, call.words].concat(), ..call }
    }

    fn call(&mut self, mark: &str, only_reads: bool) -> Call {
        if self.one_in(6) {
            let line = self.random.one(if only_reads { &READS[..] } else { &WRITES });
            let line = if self.module_has_threads { line.to_string() } else { line.replace(".BLOCK", ".") };
            return Call {
                words: words_of(&line.replace('$', mark)),
                is_repeatable: !line.starts_with("SLOWLOG"),
            };
        }
        let position = if only_reads { self.any_read() } else { self.next_of_deck() };
        let entry = &self.table[position];
        let mut words = self.random.call(&entry.command, &self.samples);
        if entry.has("write") {
            let is_value = |word: &[u8]| [&b"text"[..], b"n", b"c"].contains(&word);
            words.iter_mut().filter(|word| is_value(word)).for_each(|word| *word = mark.into());
        }
        let is_of_data =
            ["@read", "@write", "@keyspace", "@scripting"].iter().any(|category| entry.has(category));
        let is_repeatable = is_of_data && !entry.has("nondeterministic_output") && !entry.is_among(VARYING);
        let name_length = entry.name().split('|').count();
        if words.len() > name_length && self.one_in(5) {
            self.make_odd(&mut words, name_length);
        }
        Call { words, is_repeatable }
    }

    fn any_read(&mut self) -> usize {
        loop {
            let position = self.random.index(self.table.len());
            if self.table[position].has("readonly") {
                return position;
            }
        }
    }

    fn next_of_deck(&mut self) -> usize {
        if self.deck.is_empty() {
            self.deck = (0..self.table.len()).collect();
            self.decks += 1;
        }
        let card = self.random.index(self.deck.len());
        self.deck.swap_remove(card)
    }

    /// The server compares options as C strings without regard to case, and often lets the last of two win.
    fn make_odd(&mut self, words: &mut Words, name_length: usize) {
        let position = name_length + self.random.index(words.len() - name_length);
        match self.random.index(5) {
            0 => words[position].extend(b"\0x"),
            1 => words[position].make_ascii_lowercase(),
            2 => words.extend_from_within(position..),
            3 => words.insert(position, (*self.random.one(&ODD_WORDS)).into()),
            _ => words.extend([(); 2].map(|()| (*self.random.one(&ODD_WORDS)).into())),
        }
    }
}
