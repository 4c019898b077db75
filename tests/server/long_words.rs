//! A long word costs time and memory in proportion to its length, and an error of the module quotes only its beginning.
//!
//! `WORD_BYTES=10000000 cargo test --test server long_words::each` tries longer words.

use crate::gateway::{forwarding, ready, setup};
use cluster::{Cluster, Options, Server, Setup, Value, free_port, number_of, seconds, serial};

/// No error, and no line of a server's log, may be longer.
const MAX_LINE_BYTES: usize = 2000;

/// Each word of these commands is made long in turn. A command whose error the server words itself is not among them.
const COMMANDS: &str = "\
    RAFT.HEALTH WITHOUT 77, RAFT.CLUSTER INIT id, RAFT.CLUSTER INIT FROM /none TIME 1h, \
    RAFT.CLUSTER INIT FROM /none ENTRY 1, RAFT.CLUSTER INIT FROM /none POINT p GROUP g, \
    RAFT.CLUSTER INIT FROM /none POINT p SLOTS 1-2, RAFT.CLUSTER JOIN none, RAFT.CLUSTER RELOCATE none, \
    RAFT.NODE REMOVE 77, RAFT.NODE ADD none 127.0.0.1:1 127.0.0.1:2, RAFT.NODE ADD 77 127.0.0.1:1 none, \
    RAFT.NODE ADD 77 none, RAFT.RESTORE TIME never MATCH p, RAFT.RESTORE BACKUP none, RAFT.RESTORE UNDO id, \
    RAFT.RESTORE ENTRY 3 UNTIL end KEEP-LATER BY way, RAFT.RESTORE BEFORE-WRITE none KEEP-LATER, RAFT.RESTORE KEPT 0, \
    RAFT.RESTORE CONFIRM id, RAFT.ONCE client 1 GET key, RAFT.CHANGES 1 COUNT 1 BLOCK 1 HISTORY name, \
    RAFT.WATCH key 1 COUNT 1 BLOCK 1 HISTORY name, \
    RAFT.GROUP FORM a=none 0-5, RAFT.GROUP FORM a=127.0.0.1:1 0-5 FROM /none POINT p, RAFT.GROUP INIT ?, \
    RAFT.GROUP JOIN g none, RAFT.GROUP RESUME none, RAFT.GROUP FORGET g, RAFT.SLOTS BALANCE g=1, \
    RAFT.SLOTS MOVE 1-2 TO g, RAFT.SLOTS CANCEL move, RAFT.SLOTS TAKE 1-2 FORCE, RAFT.SLOTS DISCARD 1-2, \
    RAFT.DEBUG COMPACT ASYNC never, RAFT.DEBUG EXEC GET key, RAFT.SHUTDOWN SHUTDOWN never, RAFT.FORWARD a b c, \
    RAFT OBJECT ENCODING key, SENTINEL MASTER name, CLUSTER KEYSLOT key, CLUSTER GETKEYSINSLOT 1 1, \
    CLUSTER REPLICAS id, REPLICAOF 127.0.0.1 port, SHUTDOWN never, INFO raft, WAIT 0 1, SELECT 0, AUTH user password, \
    CLIENT TRACKING on BCAST PREFIX p, CLIENT UNBLOCK 1, CONFIG SET maxmemory much, CONFIG SET raft.seeds none, \
    SUBSCRIBE c, PSUBSCRIBE c*, SSUBSCRIBE c, PUBLISH c m, PUBSUB CHANNELS c*, PUBSUB NUMSUB c, WATCH key, GET key, \
    EVALSHA sha 0, SCRIPT EXISTS sha";

/// The cluster and its gateway.
fn start() -> (Cluster, Server) {
    let mut cluster = forwarding(Options { size: 2, ..Options::default() });
    cluster.calm();
    let gateway = ready(setup(&cluster.ports()));
    (cluster, gateway)
}

#[track_caller]
fn call(server: &Server, words: &[&str]) -> Value {
    let shown: Vec<_> = words.iter().map(|word| format!("{word:.30}")).collect();
    let reply = server.connect().call(words).unwrap_or_else(|error| panic!("{shown:?}: {error}"));
    let text = reply.text();
    assert!(!reply.is_error("") || text.len() <= MAX_LINE_BYTES, "{shown:?}: {text:.200}");
    reply
}

#[test]
fn each_word_may_be_long_and_errors_quote_only_its_beginning() {
    let filler = "x".repeat(number_of("WORD_BYTES", 5000) as usize);
    let _serial = serial(seconds(240 + filler.len() as u64 / 5000));
    let ((cluster, gateway), outsider) = (start(), Server::start(Setup::with_module()));
    let servers = [cluster.server_at(0), cluster.server_at(1), &gateway, &outsider];
    let names = gateway.connect().run("COMMAND LIST FILTERBY PATTERN raft*");
    assert!(names.array().len() > 20, "{names}");
    let with_any_word = names.array().iter().map(|name| format!("{} word", name.text().replace('|', " ")));
    for line in with_any_word.chain(COMMANDS.split(", ").map(str::to_owned)) {
        let words: Vec<&str> = line.split(' ').collect();
        // The server quotes the name of a setting that it does not know.
        for at in if words[0] == "CONFIG" { 3 } else { 1 }..words.len() {
            let long = format!("{}{filler}", words[at]);
            let words = [&words[..at], &[&long], &words[at + 1..]].concat();
            let is_for_outsiders = words[0] == "RAFT.CLUSTER" || words[0] == "REPLICAOF";
            servers[..3 + usize::from(is_for_outsiders)].iter().for_each(|server| drop(call(server, &words)));
        }
    }
    for server in &servers[..2] {
        assert!(call(server, &["ACL", "SETUSER", "user", &format!("({filler}")]).is_error("ERR Unmatched"));
        let address = format!("127.0.0.1:{}1", filler.replace('x', "0"));
        let reply = call(server, &["RAFT.NODE", "ADD", "77", &address, "127.0.0.1:2"]);
        assert!(reply.text().contains("the port must be"), "{:.200}", reply.text());
    }
    for setting in ["raft.ignored-commands", "raft.cluster-name", "raft.backup-dir"] {
        let reply = call(&outsider, &["CONFIG", "SET", setting, &"get,".repeat(20_000)]);
        assert!(reply.text().contains("more than 65536 bytes"), "{setting}: {reply}");
    }
    for server in servers {
        let log = server.log_text();
        log.lines().for_each(|line| assert!(line.len() <= MAX_LINE_BYTES, "{line:.200}"));
    }
}

#[test]
fn pattern_takes_memory_for_a_few_copies_of_its_text() {
    let _serial = serial(seconds(240));
    let ((cluster, gateway), pattern) = (start(), "c".repeat(4_000_000));
    for server in [cluster.server_at(0), cluster.server_at(1), &gateway] {
        let before = server.peak_resident_bytes();
        assert_eq!(call(server, &["PSUBSCRIBE", &pattern]).array()[2].integer(), 1);
        let copies = (server.peak_resident_bytes() - before) / pattern.len() as u64;
        assert!(copies < 16, "{copies} copies");
    }
}

/// In quadratic time this word would take many times longer than a client of the tests waits.
#[test]
fn form_reads_a_long_list_of_slots_in_linear_time() {
    let _serial = serial(seconds(240));
    let server = Server::start(Setup::with_module());
    let reply = call(&server, &["RAFT.GROUP", "FORM", "a=127.0.0.1:1", &"1".repeat(4_000_000)]);
    assert!(reply.text().contains("is neither a slot"), "{reply}");
}

/// In quadratic time this word would take many times longer than a client of the tests waits.
#[test]
fn selector_with_many_rules_is_checked_in_linear_time() {
    let _serial = serial(seconds(240));
    let cluster = forwarding(Options { size: 1, ..Options::default() });
    let selector = format!("({}~')", "~ ".repeat(1_500_000));
    let reply = call(cluster.server_at(0), &["ACL", "SETUSER", "user", &selector]);
    assert!(reply.text().contains("cannot list or save"), "{reply}");
}

#[test]
fn error_of_group_join_names_only_the_first_of_many_addresses() {
    let _serial = serial(seconds(240));
    let cluster = Cluster::start(1);
    let addresses = format!("127.0.0.1:{},", free_port()).repeat(100);
    let reply = call(cluster.server_at(0), &["RAFT.GROUP", "JOIN", "name", &addresses]);
    assert!(reply.text().contains("84 further addresses"), "{reply}");
}
