//! `raft.slot-rules` on a cluster that is no group.

use super::{CALL, says, send};
use cluster::{Cluster, PATIENCE, Server, Setup, Value, seconds, serial, wait_for};

#[test]
fn a_breach_is_counted_once_and_refused_only_on_request() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start(1);
    let mut client = cluster.client();
    assert!(client.repeat(&["SET", "{a}0", "1"]).is_ok());
    let cases = [
        ("cross_slot", "MSET a 1 b 1", "OK", "CROSSSLOT"),
        ("cross_slot", "WATCH a b; UNWATCH", "OK; OK", "CROSSSLOT; OK"),
        ("cross_slot", "EVAL return(1) 2 a b", "1", "CROSSSLOT"),
        ("cross_slot", "RAFT.ONCE me 1 MSET a 1 b 1", "OK", "CROSSSLOT"),
        (
            "cross_slot",
            "MULTI; GET a; GET b; GET a; EXEC",
            "OK; QUEUED; QUEUED; QUEUED; 1 1 1",
            "OK; QUEUED; CROSSSLOT; QUEUED; EXECABORT",
        ),
        ("database", "SELECT 2; SELECT 0", "OK; OK", "ERR only database 0; OK"),
        ("database", "SWAPDB 2 3", "OK", "ERR only database 0"),
        ("database", &format!("{CALL} 0 SELECT 2"), "OK", "ERR only database 0"),
        ("sort_pattern", "SORT list BY w*", "", "ERR a pattern of SORT"),
        ("undeclared_key", &format!("{CALL} 1 a GET b"), "1", "ERR Script attempted"),
        ("undeclared_key", &format!("RAFT {CALL} 0 GET b"), "1", "ERR Script attempted"),
        ("once_without_keys", "RAFT.ONCE me 2 EVAL return(1) 0", "1", "ERR RAFT.ONCE needs"),
        ("eviction", "CONFIG SET maxmemory-policy allkeys-lru", "OK", "ERR an allkeys-*"),
    ];
    let mut client = cluster.connect(0);
    let total = |cluster: &Cluster| -> u64 {
        let counters = cluster.info(0).into_iter().filter(|(name, _)| name.starts_with("raft_slot_rules_"));
        counters.map(|(_, value)| value.parse::<u64>().expect("a number")).sum()
    };
    for (round, rules) in (0..).zip(["off", "count", "enforce"]) {
        says(&mut client, &format!("CONFIG SET raft.slot-rules {rules}"), "OK");
        for (counter, lines, usual, refused) in cases {
            let count = || cluster.number(0, &format!("raft_slot_rules_{counter}"));
            let before = count();
            says(&mut client, lines, if rules == "enforce" { refused } else { usual });
            assert_eq!(count() - before, i64::from(rules != "off"), "{rules}: {lines}");
        }
        let script = format!("{CALL} 1 a GET {{a}}0");
        says(&mut client, &format!("MGET a {{a}}0; {script}; RAFT.ONCE {rules} 1 {script}"), "1 1; 1; 1");
        says(
            &mut client,
            &format!("{CALL} 1 b GET b; MULTI; {script}; SPUBLISH b m; EXEC"),
            "1; OK; QUEUED; QUEUED; 1 0",
        );
        assert_eq!(total(&cluster), round * cases.len() as u64);
    }

    // A client's own key of the map's name means nothing, also when it is loaded.
    says(
        &mut client,
        "CONFIG SET raft.slot-rules off; SELECT 1; SET __raft_slots__ slots-of-mine",
        "OK; OK; OK",
    );
    cluster.kill(0);
    cluster.restart(0);
    assert!(cluster.client().repeat(&["MSET", "a", "1", "b", "1"]).is_ok());
    says(&mut cluster.connect(0), "SELECT 1; GET __raft_slots__", "OK; slots-of-mine");
}

#[test]
fn an_import_keeps_its_databases_whatever_the_rules() {
    let _serial = serial(seconds(120));
    let (old, new) =
        (crate::import::source(), Server::start(Setup::with_module().module_argument("slot-rules=enforce")));
    let mut node = crate::import::copied(&new, &old);
    says(&mut old.connect(), "SELECT 3; SET k v", "OK; OK");
    wait_for("the stream", PATIENCE, || node.run("INFO keyspace").text().contains("keys=1"));
    assert!(node.run("INFO keyspace").text().contains("db3:"));
}

/// Forms of all data commands of the server, whose every argument is `2`, and some whose keys follow a keyword.
fn forms(table: &[Value]) -> Vec<String> {
    let all = table.iter().flat_map(|entry| entry.array()[9].array().iter().chain([entry])).map(Value::array);
    let is_data =
        |flags: String| ["write", "readonly", "movablekeys"].iter().any(|flag| flags.contains(flag));
    let mut forms = Vec::new();
    for entry in all.filter(|entry| is_data(entry[2].text())) {
        let (name, arity) = (entry[0].text().replace('|', " "), entry[1].integer());
        let least = arity.unsigned_abs() as usize - name.split(' ').count();
        if !["move", "swapdb", "raft.once"].contains(&name.to_lowercase().as_str()) {
            forms.push(name + &" 2".repeat(if arity < 0 { least + 2 } else { least }));
        }
    }
    let with_keywords = [
        "XREAD COUNT 2 STREAMS 2 2 2 2",
        "XREADGROUP GROUP 2 2 BLOCK 2 STREAMS 2 2 2 2",
        "SORT 2 LIMIT 2 2 STORE 2",
        "GEORADIUS 2 2 2 2 m STORE 2",
        "GEORADIUSBYMEMBER 2 2 2 m STOREDIST 2",
        "RAFT.ONCE 2 2 MSET 2 2 2 2",
    ];
    forms.into_iter().chain(with_keywords.map(String::from)).collect()
}

/// Each command is only queued, behind one for the slot of `2`, and with one argument of another slot.
#[test]
fn the_keys_of_every_command_are_those_of_command_getkeys() {
    let _serial = serial(seconds(240));
    let cluster = Cluster::start(1);
    assert!(cluster.client().repeat(&["SET", "2", "2"]).is_ok());
    let mut client = cluster.connect(0);
    says(&mut client, "CONFIG SET raft.slot-rules enforce", "OK");
    let mut found = 0;
    for form in forms(client.run("COMMAND").array()) {
        for (at, _) in form.match_indices(" 2") {
            let line = format!("{} x{}", &form[..at], &form[at + 2..]);
            send(&mut client, &format!("COMMAND GETKEYS {line}; MULTI; GET 2; {line}; DISCARD"));
            let [keys, _, _, reply, _] = [(); 5].map(|()| client.receive().expect("a reply"));
            let is_key = matches!(&keys, Value::Array(keys) if keys.contains(&"x".into()));
            assert_eq!(reply.is_error("CROSSSLOT"), is_key, "{line} has the keys {keys}, and gets {reply}");
            if is_key && !line.starts_with("RAFT") {
                // The script has declared no key, so it executes nothing.
                let reply = client.run(&format!("{CALL} 0 {line}"));
                assert!(reply.text().contains("hash to the same slot"), "{line} in a script: {reply}");
            }
            found += usize::from(is_key);
        }
    }
    assert!(found > 200, "only {found} keys");
}
