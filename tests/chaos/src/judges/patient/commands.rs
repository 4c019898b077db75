//! The random commands of [twins](super::twin).
//!
//! Each reply depends only on the client's earlier commands. So no command reads the clock or picks at random, and hashes
//! and sets stay small enough to keep their order on every server.

use redisraft_sim::random::Random;

pub type Command = Vec<String>;

/// In these templates, `@name` is a key, `#` is a digit, `$` is any value, and `sha` is the hash of the script that the
/// connection has loaded.
const READS: &str = "GET @text, STRLEN @text, GETRANGE @text # -1, MGET @text @count @none, BITCOUNT @text, GET @none, \
    EXISTS @text @list, TYPE @hash, EXPIRETIME @text, LRANGE @list 0 -1, LINDEX @list #, LPOS @list # COUNT 0, \
    HGETALL @hash, HMGET @hash # #, SMEMBERS @set, SMISMEMBER @set # #, ZSCORE @sorted #, ZRANGE @sorted 0 -1 WITHSCORES, \
    XRANGE @stream - +, XREAD COUNT 2 STREAMS @stream 0, PING, ECHO $";
const WRITES: &str = "SET @text $, SET @text $ NX, SET @text $ GET, APPEND @text #, GETDEL @text, SETBIT @text # 1, \
    INCRBY @count #, EVALSHA sha 1 @count, INCRBYFLOAT @float 0.25, RENAME @text @other, COPY @other @text REPLACE, \
    DEL @list @float, RPUSH @list $ #, LPOP @list, RPOP @list 2, LMOVE @list @list LEFT RIGHT, LSET @list # $, \
    HSET @hash # #, HINCRBY @hash # #, HDEL @hash #, SADD @set # #, SREM @set # #, ZADD @sorted # #, \
    ZINCRBY @sorted 0.5 #, ZPOPMIN @sorted, ZMPOP 1 @sorted MAX, XADD @stream MAXLEN 4 1-* # $, PUBLISH @channel $, \
    PUBLISH @channel #";
/// The server answers these commands with an error. The last two also make a transaction abort.
const MISTAKES: &str =
    "LPUSH @count #, HGETALL @sorted, INCRBY @count many, SET @text # NEVER, GET, NOSUCHCOMMAND #";
/// Templates that only some servers can run, each with the name of a command that the server must have. `pair` is the
/// fieldset of [`PREPARE`].
pub const NEWER: [(&str, &str); 5] = [
    ("bless", "BLESS SET @text NO-EVICT, BLESS CLEAR @text NO-EVICT, BLESS GET @text, BLESS GET @other"),
    ("himport", "HIMPORT SET @record pair # $, HMGET @record a b"),
    ("lmovem", "LMOVEM @list @list LEFT RIGHT COUNT 2 OBO"),
    ("zmove", "ZMOVE @sorted @moved MIN, ZRANGE @moved 0 -1 WITHSCORES"),
    ("phset", "PHSET @paths /# FIELDS 1 a #, PHGET @paths /# a"),
];
/// Each connection begins with this command, if its server has that.
pub const PREPARE: [&str; 5] = ["HIMPORT", "PREPARE", "pair", "a", "b"];
const EXPIRIES: &str = "EXPIREAT @text 9000000000, PERSIST @text";
const SESSION: &str = "SELECT 0, SELECT 1, SELECT 9, HELLO 2, HELLO 3";
/// Each script gets a counter and a hash as its keys, and a value as its argument.
const SCRIPTS: [&str; 5] = [
    "return {redis.call('INCR', KEYS[1]), {ARGV[1], {}}, false, true, redis.status_reply('FINE')}",
    "redis.setresp(3) redis.call('HINCRBY', KEYS[2], 0, 1) return redis.call('HGETALL', KEYS[2])",
    "return {{double = redis.call('INCR', KEYS[1]) / 4}, {big_number = '12345678901234567890123'}}",
    "redis.call('INCR', KEYS[1]) return redis.error_reply('OWN error after a write')",
    "return redis.call('GET', KEYS[1])",
];
/// Some values look like replies, to mislead a parser.
const VALUES: [&str; 6] = ["", "17", "plain", "\0ü", "\r\n+OK\r\n", "-MOVED 0 127.0.0.1:1\r\n"];
/// A value of this length does not fit into the server's first buffer for replies.
const LONG_BYTES: usize = 17_000;
const MAX_PIPELINE: u64 = 10;

/// A gateway sends the commands of each kind on a connection of their own.
#[derive(Clone, Copy)]
pub enum Kind {
    Read,
    Write,
    Script,
}

pub struct Commands {
    pub random: Random,
    /// The prefix of all keys.
    pub prefix: String,
    pub sha: String,
    /// False if `maxmemory` may evict a key that has a time to live.
    pub sets_expiries: bool,
    /// The part of [`NEWER`] that all members have.
    pub newer: Vec<(&'static str, &'static str)>,
}

impl Commands {
    pub fn pipeline(&mut self) -> Vec<Command> {
        let length = self.random.between(1, MAX_PIPELINE);
        (0..length)
            .map(|_| if self.random.chance(60) { self.one_of(SESSION) } else { self.on_data() })
            .collect()
    }

    /// A short pipeline that shares its connection to the leader with other commands of this kind.
    pub fn of_kind(&mut self, kind: Kind) -> Vec<Command> {
        (0..self.random.between(1, 3)).map(|_| self.one_of_kind(kind)).collect()
    }

    pub fn transaction(&mut self) -> Vec<Command> {
        let mut commands = Vec::new();
        if self.random.chance(500) {
            commands.push(self.one_of("WATCH @count, WATCH @count @hash"));
            commands.push(self.one_of("GET @count, INCR @count, SET @text $, UNWATCH"));
        }
        commands.push(self.one_of("MULTI"));
        for _ in 0..self.random.below(5) {
            commands.push(if self.random.chance(100) {
                self.one_of("BLPOP @list 0")
            } else {
                self.on_data()
            });
        }
        commands.push(self.one_of("EXEC, EXEC, EXEC, EXEC, DISCARD"));
        commands
    }

    fn on_data(&mut self) -> Command {
        match self.random.below(20) {
            0 => self.one_of(MISTAKES),
            1 if self.sets_expiries => self.one_of(EXPIRIES),
            1..=3 => self.one_of_kind(Kind::Script),
            9..=12 if !self.newer.is_empty() => {
                let (_, templates) = *self.random.pick(&self.newer);
                self.one_of(templates)
            }
            4..=10 => self.one_of_kind(Kind::Read),
            _ => self.one_of_kind(Kind::Write),
        }
    }

    fn one_of_kind(&mut self, kind: Kind) -> Command {
        match kind {
            Kind::Script => {
                let mut command = self.one_of("EVAL 2 @count @hash $");
                command.insert(1, (*self.random.pick(&SCRIPTS)).to_owned());
                command
            }
            Kind::Read => self.one_of(READS),
            Kind::Write => self.one_of(WRITES),
        }
    }

    fn one_of(&mut self, templates: &str) -> Command {
        let template = *self.random.pick(&templates.split(", ").collect::<Vec<_>>());
        template.split(' ').map(|word| self.fill_in(word)).collect()
    }

    fn fill_in(&mut self, word: &str) -> String {
        match word {
            "#" => self.random.below(10).to_string(),
            "$" if self.random.chance(10) => "x".repeat(LONG_BYTES),
            "$" => (*self.random.pick(&VALUES)).to_owned(),
            "sha" => self.sha.clone(),
            _ => word.replace('@', &self.prefix),
        }
    }
}
