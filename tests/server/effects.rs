//! Every write command in the server's table must have the same effect on followers as on the leader: alone, in a
//! transaction, in a script and in a function. Clients must get the same replies as from a plain server.
//!
//! The arguments are drawn from the server's `COMMAND DOCS`, and `SEEDS=10` draws more. The test `ties_patterns..` adds
//! equal weights, patterns, keys and fields that live a few milliseconds, other encodings on the leader, and a follower
//! that executes the calls after these times.

#[path = "../effects/cases.rs"]
mod cases;
#[path = "../effects/defects.rs"]
mod defects;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cluster::{
    Cluster, Connection, Options, Server, Setup, Value, full_run, is_native, millis, number_of, seconds,
    serial, wait_for,
};
use redisraft_resp::Reply;
use redisraft_search::arguments::{Generator, SHORT_LIFE_MS, Samples};
use redisraft_search::commands::{self, Command};
use redisraft_search::dataset::{KEYS, LIBRARY, commands_of, describe, unreplicated};
use redisraft_search::trial::{FORMS, Form, is_answered_twice};

/// Added for hard calls: equal weights, members whose scores contradict their names, and keys and fields that are about to expire.
const HARD: &str = "SADD set:2 d e f g h i j k l m 0;MSET weight:a x weight:b x weight:d x weight:e y weight:f y weight:g x;\
    ZADD zset:2 1 q 2 d 3 w 4 h 5 e 6 r 7 t 8 z 9 i 10 o 11 p 12 s 13 f 14 g 15 j 16 k 17 l 18 y 19 x 20 v 21 m;\
    HSET hash:0 gone 1;HSET hash:1 gone 1;HSET hash:2 gone 1;HPEXPIRE hash:0 1 FIELDS 1 gone;HPEXPIRE hash:1 3 FIELDS 2 gone a;\
    HPEXPIRE hash:2 1 FIELDS 2 gone a;PEXPIRE hash:2 9000000;PEXPIRE string:1 3;PEXPIRE list:1 3;PEXPIRE set:1 3;PEXPIRE zset:1 3;\
    PEXPIRE stream:1 3;PEXPIRE geo:1 3;PEXPIRE hyperloglog:1 3;PEXPIRE weight:a 1";

/// Some commands change something only with an option that is not drawn each time, such as `GEORADIUS .. STORE`.
const MOST_WITHOUT_EFFECT: usize = 10;

/// Calls `command` in this form, and returns its own reply.
fn call_in(form: Form, connection: &mut Connection, command: &[Vec<u8>]) -> Value {
    let mut replies: Vec<_> =
        form.wrap(command).iter().map(|words| connection.call(words).expect("a reply")).collect();
    match replies.pop().expect("each form has a command") {
        Value::Array(mut replies) if form == Form::Transaction => replies.remove(0),
        reply => reply,
    }
}

/// The value behind `name` in a map, which is an array of names and values in turn.
pub fn find<'v>(map: &'v Value, name: &str) -> Option<&'v Value> {
    map.array().chunks(2).find(|pair| pair[0].text().eq_ignore_ascii_case(name)).map(|pair| &pair[1])
}

/// The harness reads replies with a parser of its own.
pub fn to_reply(value: &Value) -> Reply {
    match value {
        Value::Nil => Reply::Nil,
        Value::Status(text) => Reply::Status(text.clone()),
        Value::Error(text) => Reply::Error(text.clone()),
        Value::Integer(number) => Reply::Integer(*number),
        Value::Bulk(bytes) => Reply::Bulk(bytes.clone()),
        Value::Array(values) => Reply::Array(values.iter().map(to_reply).collect()),
    }
}

/// The command with which a node describes the keys of the drawn calls in its own dataset.
pub fn description(left_out: &[&str]) -> Vec<String> {
    [vec!["RAFT.DEBUG".to_owned(), "EXEC".to_owned()], describe("*:*", 3, left_out)].concat()
}

/// Nodes that hold different things after some calls of one command.
struct Difference {
    calls: Vec<String>,
    leader: String,
    follower: String,
}

impl Difference {
    fn between(calls: Vec<String>, [leader, follower]: [Vec<String>; 2]) -> Option<Self> {
        let only = |lines: &[String], others: &[String]| -> String {
            let lines = lines.iter().filter(|line| !others.contains(line));
            lines.map(|line| format!("{line:.400}")).collect::<Vec<_>>().join("\n            ")
        };
        (leader != follower).then(|| Self {
            calls,
            leader: only(&leader, &follower),
            follower: only(&follower, &leader),
        })
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { calls, leader, follower } = self;
        write!(formatter, "{}\n  leader:   {leader}\n  follower: {follower}", calls.join("\n"))
    }
}

pub fn send_all(connection: &mut Connection, lines: &str) {
    let commands = commands_of(lines);
    commands.iter().for_each(|command| connection.send(command).expect("sent"));
    // Some servers do not know some of them.
    commands.iter().for_each(|_| drop(connection.receive().expect("a reply")));
}

pub fn prepare(connection: &mut Connection) {
    send_all(connection, &format!("FLUSHALL;FUNCTION FLUSH;{KEYS}"));
    let loaded = connection.call(&["FUNCTION", "LOAD", "REPLACE", LIBRARY]).expect("a reply");
    assert_eq!(loaded.text(), "effects");
}

struct Pair {
    leader: Connection,
    /// Their own datasets, past Raft.
    views: [Connection; 2],
    barriers: u64,
    /// The reply of `INFO server`.
    server: String,
    /// The follower, if it is to execute the calls late. A third node commits them meanwhile.
    late: Option<usize>,
    cluster: Cluster,
}

impl Pair {
    fn start(size: usize) -> Self {
        let module_arguments = vec!["log-fsync=no".to_owned()]; // it is quicker, and nothing crashes here
        let mut cluster = Cluster::start_with(&Options { size, module_arguments, ..Options::default() });
        cluster.calm();
        let (leader, follower) = (cluster.leader(), cluster.follower());
        let views = [cluster.connect(leader), cluster.connect(follower)];
        let mut leader = cluster.connect(leader);
        let server = leader.run("INFO server").text();
        Self { leader, views, barriers: 0, server, late: (size > 2).then_some(follower), cluster }
    }

    /// A pair whose nodes keep their values in different forms, and whose leader deletes only the expired keys and fields that a
    /// command meets.
    fn start_hard() -> Self {
        let mut pair = Self::start(3);
        for setting in ["set", "zset", "hash"].map(|kind| format!("{kind}-max-listpack-entries 0")) {
            pair.leader.run(&format!("CONFIG SET {setting}")); // Redis 7.0 lacks the first
        }
        assert!(pair.leader.run("DEBUG SET-ACTIVE-EXPIRE 0").is_ok());
        for view in &mut pair.views {
            assert!(view.run("CONFIG SET stream-node-max-entries 2").is_ok());
        }
        pair
    }

    /// Runs `work` on the leader. The follower of a hard pair executes it only when all short times to live are over.
    fn lead<T>(&mut self, work: impl FnOnce(&mut Connection) -> T) -> T {
        let Some(late) = self.late else { return work(&mut self.leader) };
        self.cluster.server(late).pause();
        let result = work(&mut self.leader);
        std::thread::sleep(millis(SHORT_LIFE_MS + 1));
        self.cluster.server(late).resume();
        result
    }

    /// What the leader and the follower hold when both have executed the same.
    fn describe(&mut self, command: &str) -> [Vec<String>; 2] {
        self.barriers += 1;
        let barrier = self.barriers.to_string();
        // With the second one the follower hears that the first is committed.
        for key in ["barrier", "next"] {
            let reply = self.leader.call(&["SET", key, &barrier]).expect("a reply");
            assert!(reply.is_ok(), "after {command}: {reply}");
        }
        let follower = &mut self.views[1];
        wait_for("the follower to have executed it", seconds(20), || {
            follower.run("RAFT.DEBUG EXEC GET barrier").text() == barrier
        });
        let question = description(&unreplicated(&self.server, command));
        self.views.each_mut().map(|view| {
            let lines = view.call(&question).expect("a reply");
            let libraries = view.run("RAFT.DEBUG EXEC FUNCTION LIST WITHCODE");
            let libraries = libraries.array().iter().map(|library| find(library, "library_code"));
            let libraries = libraries.map(|code| format!("library {}", code.expect("its code")));
            let mut lines: Vec<String> = lines.array().iter().map(Value::text).chain(libraries).collect();
            lines.sort();
            lines
        })
    }
}

/// The commands of the server that write, those that may, and on demand those that read.
pub fn data_commands(connection: &mut Connection, reads_too: bool) -> Vec<Command> {
    let [table, docs] = ["COMMAND", "COMMAND DOCS"].map(|question| to_reply(&connection.run(question)));
    commands::data_commands(&table, &docs, reads_too)
}

/// What templates need of the server.
pub fn samples(connection: &mut Connection) -> Samples {
    let mut bytes = |command: &[&str]| match connection.call(command).expect("a reply") {
        Value::Bulk(bytes) => bytes,
        other => panic!("{command:?}: {other}"),
    };
    let library = "#!lua name=more\nredis.register_function('more', function() return 1 end)";
    Samples(vec![
        ("dump", bytes(&["DUMP", "list:0"])),
        ("functions", bytes(&["FUNCTION", "DUMP"])),
        ("library", library.as_bytes().to_vec()),
        ("sha", bytes(&["SCRIPT", "LOAD", "return redis.call('APPEND', KEYS[1], 'y')"])),
    ])
}

/// What the calls of a command have shown.
#[derive(Default)]
struct Coverage {
    answered: BTreeSet<String>,
    changed: BTreeSet<String>,
    errors: BTreeMap<String, String>,
}

/// Calls a command several times in each of these forms, and compares.
fn try_command(
    pair: &mut Pair,
    command: &Command,
    forms: &[Form],
    (generator, samples): (&mut Generator, &Samples),
    coverage: &mut Coverage,
) -> Option<Difference> {
    const TRIES: usize = 40;
    const WANTED: usize = 3;
    prepare(&mut pair.leader);
    let is_hard = pair.late.is_some();
    let before = (!is_hard).then(|| pair.describe(&command.name));
    let calls = pair.lead(|leader| {
        let mut calls = Vec::new();
        for form in forms {
            if is_hard {
                send_all(leader, HARD);
            }
            let wanted = calls.len() + WANTED;
            for _ in 0..TRIES {
                let words = generator.call(command, samples);
                match call_in(*form, leader, &words) {
                    Value::Error(error) => drop(coverage.errors.insert(command.name.clone(), error)),
                    _ => calls.push(format!("{form:?}: {}", String::from_utf8_lossy(&words.join(&b' ')))),
                }
                if calls.len() == wanted {
                    break;
                }
            }
        }
        calls
    });
    if calls.is_empty() {
        return None;
    }
    coverage.answered.insert(command.name.clone());
    let held = pair.describe(&command.name);
    if before.is_some_and(|[before, _]| before != held[0]) {
        coverage.changed.insert(command.name.clone());
    }
    Difference::between(calls, held)
}

/// Tries every command that writes.
fn try_all(pair: &mut Pair, generator_of: fn(u64) -> Generator) -> (BTreeSet<String>, Coverage) {
    let mut commands = data_commands(&mut pair.leader, false);
    assert!(commands.len() > 100, "the server lists {} commands that write", commands.len());
    commands.retain(Command::is_callable);
    prepare(&mut pair.leader);
    let samples = samples(&mut pair.leader);
    let (mut coverage, mut differences) = (Coverage::default(), Vec::new());
    for seed in 0..number_of("SEEDS", if full_run() { 30 } else { 1 }) {
        let mut generator = generator_of(seed);
        for command in &commands {
            // All at once takes a quarter of the time; one by one each form meets the whole dataset.
            for forms in FORMS.chunks(if full_run() { 1 } else { FORMS.len() }) {
                let difference = try_command(pair, command, forms, (&mut generator, &samples), &mut coverage);
                // A long run need not end before it is known.
                difference.iter().for_each(|difference| println!("seed {seed}: {difference}"));
                differences.extend(difference);
            }
        }
    }
    assert_none(&differences);
    (commands.into_iter().map(|command| command.name).collect(), coverage)
}

fn assert_none(differences: &[Difference]) {
    let found: Vec<String> = differences.iter().map(Difference::to_string).collect();
    assert!(found.is_empty(), "{} differences:\n{}", found.len(), found.join("\n"));
}

#[test]
fn every_command_that_writes_has_the_same_effect_everywhere() {
    let _serial = serial(seconds(if full_run() { 3600 } else { 600 }));
    let (called, coverage) = try_all(&mut Pair::start(2), Generator::new);
    let unanswered: Vec<_> = called.difference(&coverage.answered).collect();
    let without_effect: Vec<_> = called.difference(&coverage.changed).collect();
    println!("{} commands; without any effect: {without_effect:?}", called.len());
    let errors = &coverage.errors;
    assert!(unanswered.is_empty(), "no call succeeded of {unanswered:?}: the last errors were {errors:?}");
    assert!(without_effect.len() <= MOST_WITHOUT_EFFECT, "too few calls do anything: {without_effect:?}");
}

#[test]
fn ties_patterns_and_short_lives_give_a_late_follower_the_same_result() {
    let _serial = serial(seconds(if full_run() { 3600 } else { 600 }));
    let (mut pair, mut differences) = (Pair::start_hard(), Vec::new());
    for case in &cases::CASES {
        let (name, option) = case.needs.split_once(' ').unwrap_or((case.needs, ""));
        let docs = pair.leader.run(&format!("COMMAND DOCS {name}"));
        if docs.array().is_empty() || !docs.text().contains(option) {
            continue;
        }
        for (view, setting) in pair.views.iter_mut().zip(case.settings).filter(|(_, one)| !one.is_empty()) {
            assert!(view.run(&format!("CONFIG SET {setting}")).is_ok(), "{setting}");
        }
        // A function calls the server as a script does.
        for form in [Form::Alone, Form::Transaction, Form::Script] {
            pair.lead(|leader| {
                prepare(leader);
                send_all(leader, &format!("{HARD};{}", case.setup));
                std::thread::sleep(millis(SHORT_LIFE_MS + 1));
                for words in commands_of(case.calls) {
                    let reply = call_in(form, leader, &words);
                    assert!(!reply.is_error(""), "{form:?}: {}: {reply}", case.calls);
                }
            });
            let calls = vec![format!("{form:?}: {}", case.calls)];
            differences.extend(Difference::between(calls, pair.describe(name)));
        }
    }
    assert_none(&differences);
    let (called, coverage) = try_all(&mut pair, Generator::hard);
    assert!(coverage.answered.len() * 10 > called.len() * 9, "too many errors: {:?}", coverage.errors);
}

/// The module splits `XADD .. MAXLEN n ACKED` into an add and a trim. A server before Redis 8.2 refuses `ACKED`, with
/// or without the module.
#[test]
fn exact_trim_of_acknowledged_entries_acts_as_on_a_plain_server() {
    let _serial = serial(seconds(120));
    let (cluster, plain) = (Cluster::start_calm(1), Server::start(Setup::plain()));
    let mut clients = [cluster.connect(0), plain.connect()];
    let calls = "XTRIM stream:5 MAXLEN 5 ACKED;XADD stream:5 MAXLEN 6 ACKED 10 f v;XADD stream:5 ACKED MAXLEN 99 10 f v;\
        XADD stream:5 MAXLEN 6 ACKED 3 f v;XADD stream:5 MAXLEN -6 ACKED 10 f v;XADD stream:5 MAXLEN 6 LIMIT 1 ACKED 10 f v;\
        XADD new MAXLEN 0 ACKED 1 f v;XADD new NOMKSTREAM MAXLEN 0 ACKED 1 f v;XADD text MAXLEN 0 ACKED 1 f v";
    for (words, call) in commands_of(calls).iter().zip(calls.split(';')) {
        for form in [Form::Alone, Form::Transaction] {
            let [ours, theirs] = clients.each_mut().map(|client| {
                send_all(client, &format!("FLUSHALL;SET text x;{}", cases::STREAM));
                let reply = call_in(form, client, words);
                (reply, ["XRANGE stream:5 - +", "XLEN new", "EXISTS new"].map(|read| client.run(read)))
            });
            assert_eq!(ours, theirs, "{form:?}: {call}");
        }
    }
}

/// Their replies depend on chance, on the moment, or on the memory of one process.
const NOT_COMPARED: [&str; 38] = [
    "lolwut",
    "spop",
    "srandmember",
    "hrandfield",
    "zrandmember",
    "randomkey",
    "scan",
    "sscan",
    "hscan",
    "zscan",
    "keys",
    "ttl",
    "pttl",
    "httl",
    "hpttl",
    "expiretime",
    "pexpiretime",
    "hexpiretime",
    "hpexpiretime",
    "sttl",
    "spttl",
    "sexpiretime",
    "spexpiretime",
    "object|idletime",
    "object|freq",
    "object|refcount",
    "memory|usage",
    "xinfo|stream",
    "xinfo|groups",
    "xinfo|consumers",
    "xpending",
    "dump",
    "function|dump",
    "restore",
    "evalsha",
    "evalsha_ro",
    "xread",
    "digest",
];

const UNORDERED: [&str; 4] = ["sdiff", "sinter", "smembers", "sunion"];

fn sorted(reply: Value) -> Value {
    match reply {
        Value::Array(mut members) => {
            members.sort_by_key(Value::text);
            Value::Array(members)
        }
        other => other,
    }
}

/// Several clients send the same commands to a leader and to a plain server, alone, in transactions, scripts and functions.
#[test]
fn a_leader_answers_like_a_plain_server() {
    let _serial = serial(seconds(if full_run() { 3600 } else { 120 }));
    let mut pair = Pair::start(2);
    let plain = Server::start(Setup::plain().server_arguments("--enable-debug-command yes"));
    let leader = pair.cluster.leader();
    let mut clients: Vec<[Connection; 2]> =
        (0..3).map(|_| [pair.cluster.connect(leader), plain.connect()]).collect();
    let is_native = is_native(&mut clients[0][0]);
    let mut commands = data_commands(&mut clients[0][1], true);
    commands.retain(|command| {
        let name = command.name.as_str();
        let is_left_out = !command.is_callable() || NOT_COMPARED.contains(&name);
        // The graph of a vector set is drawn by chance. On Redis 7.0 a number that was set is kept as a text.
        !is_left_out && !name.starts_with('v') && (is_native || name != "object|encoding")
    });
    assert!(commands.len() > 150, "only {} commands are called", commands.len());
    let (mut compared, mut differences) = (BTreeSet::new(), Vec::new());
    for seed in 0..if full_run() { 100 } else { 3 } {
        for connection in clients[0].iter_mut() {
            prepare(connection);
        }
        let samples = samples(&mut clients[0][1]);
        let mut generator = Generator::new(seed);
        for step in 0..800 {
            let command = generator.one(&commands);
            let words = generator.call(command, &samples);
            if words.iter().any(|word| word == b"*" || word == b"$") {
                continue; // an id by the clock
            }
            if is_answered_twice(&words) {
                continue;
            }
            let form = *generator.one(&FORMS);
            let client = generator.index(clients.len());
            let [ours, theirs] = clients[client].each_mut().map(|connection| {
                let reply = call_in(form, connection, &words);
                // A set of many members has them in an order of each process's own.
                if UNORDERED.contains(&command.name.as_str()) { sorted(reply) } else { reply }
            });
            let line: Vec<_> = words.iter().map(|word| String::from_utf8_lossy(word)).collect();
            if ours != theirs {
                let call = format!("seed {seed}, step {step}, client {client}, {form:?}: {}", line.join(" "));
                differences.push(format!("{call}\n  leader: {ours}\n  plain:  {theirs}"));
            }
            compared.insert(command.name.clone());
        }
        let digest = plain.connect().run("DEBUG DIGEST").text();
        if pair.cluster.wait_converged() != digest
            || pair.cluster.server_at(0).libraries() != plain.libraries()
        {
            differences.push(format!("seed {seed}: the datasets differ"));
        }
    }
    assert!(differences.is_empty(), "{} differences:\n{}", differences.len(), differences.join("\n"));
    assert!(
        compared.len() * 10 > commands.len() * 9,
        "only {} of {} commands",
        compared.len(),
        commands.len()
    );
}

/// The key specifications of each command that this server lists, in the form of `crates/model/src/effects/keys.txt`.
fn key_specifications(connection: &mut Connection) -> BTreeMap<String, String> {
    let table = connection.run("COMMAND");
    let mut open: Vec<&Value> = table.array().iter().collect();
    let mut found = BTreeMap::new();
    while let Some(entry) = open.pop() {
        let parts = entry.array();
        if !parts[9].array().is_empty() {
            open.extend(parts[9].array());
            continue;
        }
        let name = parts[0].text().to_ascii_lowercase();
        // The conditions that `EXEC` takes on Valkey 9.2 are in no log.
        let mut specs: Vec<String> =
            parts[8].array().iter().filter(|_| name != "exec").filter_map(specification).collect();
        specs.dedup();
        found.insert(name, specs.join(" "));
    }
    found
}

/// `None`: it names no key, or counts from the end, as only `MIGRATE` does, which is in no log.
fn specification(spec: &Value) -> Option<String> {
    let part = |name: &str| {
        let part = find(spec, name).expect("part of a key specification");
        (find(part, "type").expect("its type").text(), find(part, "spec").cloned())
    };
    let numbers = |spec: &Value, names: [&str; 3]| {
        names.map(|name| find(spec, name).expect("a number of a key specification").text()).join(",")
    };
    let flags = find(spec, "flags").expect("flags").array();
    if flags.iter().any(|flag| flag.text() == "not_key") {
        return None;
    }
    let begin = match part("begin_search") {
        (kind, Some(spec)) if kind == "index" => find(&spec, "index")?.text(),
        (kind, Some(spec)) if kind == "keyword" => {
            let from = find(&spec, "startfrom")?.text();
            if from.starts_with('-') {
                return None;
            }
            format!("{}@{from}", find(&spec, "keyword")?.text())
        }
        _ => return Some("?".to_owned()),
    };
    let keys = match part("find_keys") {
        (kind, Some(spec)) if kind == "range" => numbers(&spec, ["lastkey", "keystep", "limit"]),
        (kind, Some(spec)) if kind == "keynum" => {
            format!("n{}", numbers(&spec, ["keynumidx", "firstkey", "keystep"]))
        }
        _ => return Some("?".to_owned()),
    };
    Some(format!("{begin}:{keys}"))
}

/// The tool has no server to ask. `UPDATE=1` adds what this server knows; `scripts/build/keys.sh` does so with all of them.
#[test]
fn the_tool_knows_where_the_keys_of_each_command_stand() {
    let _serial = serial(seconds(60));
    let server = Server::start(Setup::plain());
    let specifications = key_specifications(&mut server.connect());
    assert!(specifications.len() > 300, "the server lists {} commands", specifications.len());
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/crates/model/src/effects/keys.txt");
    let text = std::fs::read_to_string(path).expect("the tool's table");
    let (head, lines): (Vec<&str>, Vec<&str>) = text.lines().partition(|line| line.starts_with('#'));
    let known = lines.iter().map(|line| line.split_once(' ').unwrap_or((line, "")));
    let mut known: BTreeMap<String, String> =
        known.map(|(name, specs)| (name.to_owned(), specs.to_owned())).collect();
    if std::env::var_os("UPDATE").is_some() {
        known.extend(specifications.clone());
        let lines = known.iter().map(|(name, specs)| format!("{name} {specs}").trim_end().to_owned());
        let lines: Vec<String> = head.iter().map(|line| (*line).to_owned()).chain(lines).collect();
        std::fs::write(path, lines.join("\n") + "\n").expect("the tool's table is written");
    }
    for (name, specs) in specifications {
        assert_eq!(known.get(&name), Some(&specs), "{name} in {path}: run scripts/build/keys.sh");
    }
}
