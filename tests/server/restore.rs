//! `RAFT.RESTORE`: the running cluster returns to a backup or to a past moment.

use crate::backups::{back_up, load_export};
use cluster::load::noise;
use cluster::{
    Cluster, Connection, Options, PATIENCE, Server, Setup, Value, fetched_server, seconds, serial, wait_for,
};
use std::time::{Instant, UNIX_EPOCH};

const LIBRARY: &str = "#!lua name=shop\nredis.register_function('price', function() return 7 end)";

pub fn run_all(connection: &mut Connection, lines: &str) {
    for line in lines.split(';') {
        let reply = connection.run(line.trim());
        assert!(!reply.is_error(""), "{line}: {reply}");
    }
}

/// A node that stops leading may close the connection, which is an error here.
pub fn ask(cluster: &Cluster, node: usize, line: &str) -> Value {
    let mut connection = cluster.connect(node);
    connection.set_timeout(seconds(3600)).unwrap();
    let words: Vec<&str> = line.split_whitespace().collect();
    connection.call(&words).unwrap_or_else(|error| Value::Error(error.to_string()))
}

/// Sends an order, and returns its reply after checking that it has these `parts`.
pub fn expect(cluster: &Cluster, node: usize, line: &str, parts: &[&str]) -> Value {
    let reply = ask(cluster, node, line);
    parts.iter().for_each(|part| assert!(reply.text().contains(part), "{line}: no '{part}' in {reply}"));
    reply
}

/// The command that a plan or an outcome ends with.
pub fn next(reply: &Value) -> String {
    assert!(!reply.is_error(""), "{reply}");
    reply.array().last().expect("lines").text()
}

/// Plans and confirms. Returns the command that undoes it.
pub fn restore(cluster: &Cluster, node: usize, line: &str, parts: &[&str]) -> String {
    confirm(cluster, node, &next(&expect(cluster, node, line, parts)))
}

/// Returns the command that undoes it.
pub fn confirm(cluster: &Cluster, node: usize, confirmation: &str) -> String {
    next(&expect(cluster, node, confirmation, &["restored: "]))
}

/// A second that lies after all writes so far, and has begun.
pub fn next_second() -> u64 {
    let now = || UNIX_EPOCH.elapsed().unwrap().as_secs();
    let second = now() + 1;
    wait_for("the next second", PATIENCE, || now() >= second);
    second
}

fn assert_no_scratch(server: &Server) {
    let names = std::fs::read_dir(server.directory()).unwrap().map(|file| file.unwrap().file_name());
    assert_eq!(names.filter(|name| name.to_string_lossy().starts_with("raft-restore")).count(), 0);
}

#[test]
fn the_leader_dumps_only_keys_that_it_has_and_asks_for_no_expiry() {
    let _serial = serial(seconds(120));
    let cluster = Cluster::start_calm(1);
    let mut client = cluster.connect(0);
    run_all(&mut client, "MSET a 1 b 2 c 3; PEXPIREAT a 9999999999999; FLUSHALL");
    run_all(&mut client, "SET a 1 PXAT 9999999999999; CONFIG RESETSTAT");
    let plan = next(&ask(&cluster, 0, "RAFT.RESTORE BEFORE-FLUSH BY TRANSACTION"));
    expect(&cluster, 0, &plan, &["0 overwritten, 2 brought back"]);
    let stats = client.run("INFO commandstats").text();
    assert!(stats.contains("cmdstat_dump:calls=2,") && !stats.contains("cmdstat_pexpiretime:"), "{stats}");
}

#[test]
fn a_flush_is_undone_at_a_follower_and_everybody_notices() {
    let _serial = serial(seconds(300));
    let module_arguments = vec!["log-segment-size=64kb".into()];
    let mut cluster =
        Cluster::start_with(&Options { replication: true, module_arguments, ..Options::default() });
    cluster.calm();
    let leader = cluster.leader();
    let (asked, down) = ((leader + 1) % 3, (leader + 2) % 3);
    let replica = Server::start(Setup::plain());
    replica.connect().run(&format!("REPLICAOF 127.0.0.1 {}", cluster.server_at(leader).replication_port()));
    wait_for("the replica", PATIENCE, || replica.field("master_link_status") == "up");
    let mut client = cluster.connect(leader);
    run_all(
        &mut client,
        "SET a old PXAT 99999999999999; XADD s 1-1 f v; XGROUP CREATE s g 0; SELECT 3; SET b old; SELECT 0",
    );
    assert!(client.call(&["FUNCTION", "LOAD", LIBRARY]).unwrap().text() == "shop");
    cluster.kill(down);

    for way in ["TRANSACTION", "SWAP"] {
        let early = format!("RAFT.ONCE {way} 0 RPUSH jobs 1 2");
        run_all(&mut client, &early);
        run_all(&mut client, "FLUSHALL; FUNCTION FLUSH; SET a new; SET c new");
        let [mut watcher, mut blocked, mut tracker, mut listener] = [(); 4].map(|()| cluster.connect(leader));
        run_all(&mut watcher, "WATCH a; MULTI; SET c watched");
        let id = listener.run("CLIENT ID").integer();
        listener.run("SUBSCRIBE __redis__:invalidate");
        run_all(&mut tracker, &format!("CLIENT TRACKING on REDIRECT {id} BCAST PREFIX a"));
        blocked.send(&["BLPOP", "jobs", "0"]).unwrap();
        wait_for("the blocked client", PATIENCE, || {
            client.run("INFO clients").text().contains("blocked_clients:1")
        });

        let parts =
            ["deleted: 1 (\"c\")", "overwritten: 1 (\"a\")", "brought back: 3", "functions: replaced"];
        let confirmation =
            next(&expect(&cluster, asked, &format!("RAFT.RESTORE BEFORE-FLUSH BY {way}"), &parts));
        assert_eq!(client.run("GET a").text(), "new", "a plan changes nothing");
        assert_eq!(client.run(&format!("RAFT.ONCE {way} 1 INCR late")).integer(), 1);
        expect(&cluster, leader, &confirmation, &["no plan"]);
        confirm(&cluster, asked, &confirmation);
        expect(&cluster, asked, &confirmation, &["no plan"]);

        assert_eq!(watcher.run("EXEC"), Value::Nil, "{way}");
        assert_eq!(blocked.receive().unwrap().text(), "jobs 1", "{way}");
        assert!(listener.receive().unwrap().text().starts_with("message __redis__:invalidate"), "{way}");
        assert_eq!(client.run(&format!("RAFT.ONCE {way} 1 INCR late")).integer(), 1);
        assert_eq!(client.run(&early).integer(), 2, "{way}");
        let found = [
            "MGET a c late",
            "PEXPIRETIME a",
            "FCALL price 0",
            "LPOP jobs 9",
            "XREADGROUP GROUP g c STREAMS s 0",
        ];
        assert_eq!(
            found.map(|line| client.run(line).text()),
            ["old (nil) (nil)", "99999999999999", "7", "2", "s "]
        );
        assert!(!client.run("INFO keyspace").text().contains("db15"));
    }

    // An undo needs no log, and is one for the pattern.
    let second = next_second();
    run_all(&mut client, "SET a new; SET a2 new; SET c new");
    let undo = restore(
        &cluster,
        asked,
        &format!("RAFT.RESTORE TIME {second} MATCH a*"),
        &["deleted: 1", "unchanged: 0"],
    );
    assert_eq!(client.run("MGET a a2 c").text(), "old (nil) new");
    let advice = format!("Ask 127.0.0.1:{}, which reaches back to entry 0", cluster.port(leader));
    // The log keeps its last timestamp, so the first segment stays until a later second has begun.
    wait_for(&advice, PATIENCE, || {
        (0..2).for_each(|seed| assert!(client.call(&["SET", "c", &noise(seed, 60_000)]).unwrap().is_ok()));
        run_all(&mut client, "SET c newer");
        cluster.wait_converged();
        assert!(!ask(&cluster, asked, "RAFT.DEBUG COMPACT").is_error(""));
        ask(&cluster, asked, "RAFT.RESTORE ENTRY 1").text().contains(&advice)
    });
    let redo = restore(&cluster, asked, &undo, &["match \"a*\"", "raft-undo"]);
    assert_eq!(client.run("MGET a a2 c").text(), "new new newer");
    restore(&cluster, leader, &redo, &["this node's log"]);
    assert_eq!(client.run("MGET a a2 c").text(), "old (nil) newer");

    // The asked node still has a user that the leader has deleted, as if it lagged.
    let (mut user, granted) = (cluster.connect(asked), "ACL SETUSER ann on nopass ~* +raft.restore");
    user.set_timeout(seconds(200)).unwrap();
    run_all(&mut user, &format!("{granted}; AUTH ann x"));
    run_all(&mut client, granted);
    let confirmation = next(&user.run(&redo));
    run_all(&mut client, "ACL DELUSER ann");
    assert!(user.run(&confirmation).is_error("ERR nothing was restored: by the leader's users"));
    assert!(user.run(&redo).is_error("ERR by the leader's users"));
    assert_eq!(client.run("GET a").text(), "old");

    cluster.restart(down);
    let digest = cluster.wait_converged();
    wait_for("the replica's dataset", PATIENCE, || replica.connect().run("DEBUG DIGEST").text() == digest);
    assert_eq!(replica.libraries(), cluster.server_at(leader).libraries());
    assert_eq!(replica.log_text().matches("Full resync from").count(), 1);
    assert_no_scratch(cluster.server_at(asked));
}

#[test]
fn bad_input_changes_nothing_and_gets_its_reason() {
    let _serial = serial(seconds(300));
    let library = cluster::built::other_module();
    let server_arguments = Some(format!("--loadmodule {} types", library.display()));
    let mut cluster = Cluster::start_with(&Options { size: 1, server_arguments, ..Options::default() });
    let (mut client, home) = (cluster.connect(0), cluster.server_at(0).directory().to_path_buf());
    run_all(&mut client, "SET a old; OTHER.DRAW of-module; SAVE; SET a new; DEL of-module");
    let dump = std::fs::read(home.join("dump.rdb")).unwrap();
    let write = |name: &str, change: fn(&mut Vec<u8>)| {
        let mut bytes = dump.clone();
        change(&mut bytes);
        std::fs::write(home.join(name), bytes).unwrap();
    };
    write("flipped.rdb", |bytes| bytes[30] ^= 1);
    write("cut.rdb", |bytes| bytes.truncate(40));
    write("newer.rdb", |bytes| *bytes = b"REDIS0999\xff\0\0\0\0\0\0\0\0".to_vec());
    write("garbled.rdb", |bytes| *bytes = b"REDIS0009\x63\x01k\xff\0\0\0\0\0\0\0\0".to_vec());
    let digest = cluster.wait_converged();
    for (line, reason) in [
        ("BACKUP flipped.rdb", "damaged"),
        ("BACKUP cut.rdb", "damaged"),
        ("BACKUP newer.rdb", "newer or another server"),
        ("BACKUP garbled.rdb", "cannot be loaded"),
        ("BACKUP none.rdb", "there is no \"none.rdb\""),
        ("BACKUP .", "not a file"),
        ("TIME 2 days ago", "is not covered: the earliest time"),
        ("TIME 2999-01-01", "has not come yet"),
        ("TIME yesterday", "a whole day"),
        ("ENTRY 999999", "there is no entry"),
        ("BEFORE-FLUSH", "no FLUSHALL"),
        ("UNDO 1234", "was not found"),
        ("BACKUP dump.rdb BY SWAP", "values of modules"),
        ("CONFIRM 1234", "no plan"),
    ] {
        assert!(expect(&cluster, 0, &format!("RAFT.RESTORE {line}"), &[reason]).is_error("ERR"));
    }
    for line in ["FACTS", "END 1", "PROOF 00"] {
        expect(&cluster, 0, &format!("RAFT.RESTORING {line}"), &["for the nodes"]);
    }
    assert_no_scratch(cluster.server_at(0));

    let confirmation = next(&ask(&cluster, 0, "RAFT.RESTORE BACKUP dump.rdb"));
    let mut as_user = |rules: &str| {
        run_all(&mut client, &format!("ACL SETUSER ann reset on nopass {rules}"));
        let mut user = cluster.connect(0);
        user.set_timeout(seconds(200)).unwrap();
        run_all(&mut user, "AUTH ann x");
        user
    };
    for rules in [
        "~* +@all -@admin -@dangerous",
        "~* +@all -raft.restore",
        "~a* +raft.restore",
        "%R~* +raft.restore",
        "%W~* +raft.restore",
        "+raft.restore (~* +get)",
    ] {
        assert!(as_user(rules).run("RAFT.RESTORE BACKUP dump.rdb").is_error("NOPERM"), "{rules}");
    }
    assert!(!as_user("~a* +get (~* +raft.restore)").run("RAFT.RESTORE STATUS").is_error(""));
    let mut user = as_user("~* +raft.restore");
    assert!(user.run(&confirmation).text().contains("no plan"));
    assert!(user.run("RAFT.RESTORE CANCEL").is_ok());
    expect(&cluster, 0, &confirmation, &["no plan"]);
    assert_eq!(cluster.digest(0), digest);
    let confirmation = next(&user.run("RAFT.RESTORE BACKUP dump.rdb"));
    assert!(user.run(&confirmation).text().contains("1 overwritten, 1 brought back"));
    assert_eq!(client.run("EXISTS of-module").integer(), 1);
}

#[test]
fn a_leader_that_dies_in_a_swap_leaves_all_or_nothing() {
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start(3);
    let mut client = cluster.client();
    (0..16).for_each(|key| drop(client.repeat(&["SET", &key.to_string(), &noise(key, 400_000)])));
    let past = cluster.wait_converged();
    let (asked, index) = (cluster.follower(), cluster.number(0, "raft_commit_index"));
    client.repeat(&["SET", "0", "new"]);
    let present = cluster.wait_converged();
    let mut plan = Value::Nil;
    wait_for("a plan", seconds(200), || {
        plan = ask(&cluster, asked, &format!("RAFT.RESTORE ENTRY {index} BY SWAP"));
        !plan.is_error("")
    });
    // An election may end the wait of this client, so the outcome is read from the status.
    let status = |cluster: &Cluster| ask(cluster, asked, "RAFT.RESTORE STATUS").text();
    let mut confirming = Vec::new();
    wait_for("the confirmation", PATIENCE, || {
        let mut connection = cluster.connect(asked);
        drop(connection.send(&next(&plan).split(' ').collect::<Vec<_>>()));
        confirming.push(connection);
        let state = status(&cluster);
        state.starts_with("state: restoring") || state.starts_with("state: idle")
    });
    let is_filling = |cluster: &Cluster| ask(cluster, asked, "INFO keyspace").text().contains("db15");
    wait_for("the spare database", seconds(100), || {
        is_filling(&cluster) || status(&cluster).starts_with("state: idle")
    });
    let victim = Some(cluster.leader()).filter(|leader| *leader != asked).unwrap_or((asked + 1) % 3);
    cluster.kill(victim);
    let mut outcome = String::new();
    wait_for("the outcome", seconds(200), || {
        outcome = status(&cluster);
        outcome.starts_with("state: idle")
    });
    cluster.restart(victim);
    let expected = match () {
        _ if outcome.contains("it is not known") => vec![present, past],
        _ if outcome.contains("nothing was restored") => vec![present],
        _ => vec![past],
    };
    wait_for(&outcome, PATIENCE, || expected.contains(&cluster.wait_converged()));
}

/// The number of keys in the spare database 15.
fn staged_keys(connection: &mut Connection) -> u64 {
    let keyspace = connection.run("INFO keyspace").text();
    keyspace.split_once("db15:keys=").map_or(0, |(_, rest)| rest[..rest.find(',').unwrap()].parse().unwrap())
}

const LARGE_KEYS: u64 = 24;

/// Writes keys that take a swap many steps. Returns the last entry.
fn write_large_keys(cluster: &mut Cluster) -> i64 {
    let leader = cluster.leader();
    let mut client = cluster.connect(leader);
    for key in 0..LARGE_KEYS {
        assert!(client.call(&["SET", &format!("large:{key}"), &noise(key, 300_000)]).unwrap().is_ok());
    }
    client.run("RAFT.CHANGES").array()[0].integer() - 1
}

/// Confirms a swap to `entry` at a follower. Pauses that follower when the leader has staged at least `least` keys, but
/// not all keys. Returns the follower, and the connection that awaits the outcome.
fn hold_swap(cluster: &mut Cluster, entry: i64, least: u64) -> (usize, Connection) {
    let (leader, asked) = (cluster.leader(), cluster.follower());
    let mut watcher = cluster.connect(leader);
    for _ in 0..10 {
        let plan = ask(cluster, asked, &format!("RAFT.RESTORE ENTRY {entry} BY SWAP"));
        let mut confirming = cluster.connect(asked);
        confirming.set_timeout(seconds(200)).unwrap();
        confirming.send(&next(&plan).split(' ').collect::<Vec<_>>()).unwrap();
        let begun = Instant::now();
        while staged_keys(&mut watcher) < least && begun.elapsed() < seconds(10) {
            std::thread::yield_now();
        }
        cluster.server(asked).pause();
        // At most one more step is on its way, which cannot be the last one while two large keys are missing.
        let large: String = (0..LARGE_KEYS).map(|key| format!(" large:{key}")).collect();
        run_all(&mut watcher, "SELECT 15");
        if (1..LARGE_KEYS as i64 - 1).contains(&watcher.run(&format!("EXISTS{large}")).integer()) {
            return (asked, confirming);
        }
        cluster.server(asked).resume();
        confirming.receive().unwrap();
    }
    panic!("each swap was over before its node was stopped");
}

/// At the first keyspace event in a database, the module looks up the key that marks a restore's scratch database.
/// Redis 7.0 raises a `keymiss` event for that lookup, while the module is still handling the first event.
#[test]
fn an_expiry_in_database_3_is_announced_and_does_not_crash_the_leader() {
    let _serial = serial(seconds(120));
    let cluster = Cluster::start_with(&Options { size: 1, ..Options::default() });
    let (mut client, mut listener) = (cluster.connect(0), cluster.connect(0));
    run_all(&mut client, "DEBUG SET-ACTIVE-EXPIRE 0; SELECT 3; SET stays 1; SET brief 1 PX 1");
    run_all(&mut client, "CONFIG SET notify-keyspace-events Exm");
    run_all(&mut listener, "PSUBSCRIBE __keyevent@3__:*");
    // The module notices the setting in a timer, which runs several times a second.
    std::thread::sleep(seconds(1));
    run_all(&mut client, "DEBUG SET-ACTIVE-EXPIRE 1");
    assert_eq!(listener.receive().unwrap().text(), "pmessage __keyevent@3__:* __keyevent@3__:expired brief");
    assert_eq!(client.run("DBSIZE").integer(), 1);
}

#[test]
fn staged_keys_and_fields_expire_unnoticed() {
    let _serial = serial(seconds(300));
    for server in [None, Some(fetched_server("valkey-9.1"))] {
        let server_arguments = Some("--notify-keyspace-events KEA".into());
        let mut cluster = Cluster::start_with(&Options { server, server_arguments, ..Options::default() });
        cluster.calm();
        let leader = cluster.leader();
        let mut client = cluster.connect(leader);
        // One of each kind ends every 50 ms. Fields expire since Redis 7.4.
        let sessions = "for i = 1, 2000 do redis.call('SET', 'plain:' .. i, 1, 'PX', i * 50) \
                        redis.call('HSET', 'hash:' .. i, 'f', 1) \
                        redis.pcall('HPEXPIRE', 'hash:' .. i, i * 50, 'FIELDS', 1, 'f') end";
        assert_eq!(client.call(&["EVAL", sessions, "0"]).unwrap(), Value::Nil);
        let entry = write_large_keys(&mut cluster);
        run_all(&mut client, "FLUSHALL");
        let mut listeners: Vec<_> = (0..3).map(|node| cluster.connect(node)).collect();
        listeners.iter_mut().for_each(|listener| run_all(listener, "PSUBSCRIBE __keyevent@15__:*"));

        let (asked, mut confirming) = hold_swap(&mut cluster, entry, 200);
        let mut most = 0;
        wait_for("staged keys to expire", PATIENCE, || {
            let staged = staged_keys(&mut client);
            most = most.max(staged);
            staged + 8 < most
        });
        cluster.server(asked).resume();
        let outcome = confirming.receive().unwrap();
        assert!(outcome.text().starts_with("restored: "), "{outcome}");
        run_all(&mut client, "SELECT 15; SET first 1");
        for listener in &mut listeners {
            assert_eq!(listener.receive().unwrap().array()[3].text(), "first");
        }
    }
}

#[test]
fn write_to_a_spare_database_ends_the_swap_and_stays() {
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start_calm(3);
    let entry = write_large_keys(&mut cluster);
    for changes_leader in [false, true] {
        let leader = cluster.leader();
        run_all(&mut cluster.connect(leader), "FLUSHALL");
        let (asked, mut confirming) = hold_swap(&mut cluster, entry, 2);
        let target = if changes_leader { 3 - leader - asked } else { leader };
        let mut client = cluster.connect(target);
        run_all(&mut client, "SELECT 15");
        let mut administrator = cluster.connect(leader);
        if changes_leader {
            administrator.send(&["RAFT.TRANSFER_LEADER", &cluster.id(target).to_string()]).unwrap();
        }
        // A new leader gets it before it has looked for spare databases.
        let begun = Instant::now();
        while !client.run("SET own kept PX 900000").is_ok() {
            assert!(begun.elapsed() < PATIENCE, "node {target} does not lead");
        }
        assert_eq!(client.run("KEYS *").text(), "own");
        cluster.server(asked).resume();
        let outcome = confirming.receive().unwrap();
        assert!(outcome.is_error("ERR nothing was restored"), "{outcome}");
        assert!(changes_leader || outcome.text().contains("a client has written"), "{outcome}");
        cluster.wait_converged();
        assert_eq!(client.run("GET own").text(), "kept");
        assert!(client.run("PTTL own").integer() > 0);
    }
}

pub fn node_with_backups_and_short_segments(backups: &std::path::Path) -> Cluster {
    let module_arguments = vec!["log-segment-size=64kb".into(), format!("backup-dir={}", backups.display())];
    Cluster::start_with(&Options { size: 1, module_arguments, ..Options::default() })
}

#[test]
fn the_backups_serve_where_the_log_is_purged() {
    let _serial = serial(seconds(300));
    let home = tempfile::tempdir().unwrap();
    let cluster = node_with_backups_and_short_segments(home.path());
    let mut client = cluster.connect(0);
    run_all(&mut client, "SET a 0");
    back_up(cluster.server_at(0));
    run_all(&mut client, "SET a 1");
    let second = next_second();
    run_all(&mut client, "SET a 2; FLUSHALL");
    (0..4).for_each(|seed| assert!(client.call(&["SET", "a", &noise(seed, 60_000)]).unwrap().is_ok()));
    next_second();
    run_all(&mut client, "SET a 3");
    run_all(&mut client, "SET b 0");
    for (target, value) in [("BEFORE-FLUSH".into(), "2"), (format!("TIME {second}"), "1")] {
        let mut plan = Value::Nil;
        // The log is purged only when its entries are saved.
        wait_for("a plan from the backups", PATIENCE, || {
            ask(&cluster, 0, "RAFT.DEBUG COMPACT");
            plan = ask(&cluster, 0, &format!("RAFT.RESTORE {target}"));
            plan.text().contains(".rdb\" and the entries after it")
        });
        confirm(&cluster, 0, &next(&plan));
        assert_eq!(client.run("MGET a b").text(), format!("{value} (nil)"));
    }
    let newest = back_up(cluster.server_at(0));
    expect(&cluster, 0, "RAFT.RESTORE BACKUP latest", &["of this cluster"]);
    expect(
        &cluster,
        0,
        "RAFT.RESTORE TIME 2 days ago",
        &["is not covered: the earliest time", "from its backups"],
    );

    let mut bytes = std::fs::read(&newest).unwrap();
    bytes[30] ^= 1;
    std::fs::write(&newest, bytes).unwrap();
    let by_name = format!("RAFT.RESTORE BACKUP {}", newest.rsplit('/').next().unwrap());
    expect(&cluster, 0, &by_name, &["damaged"]);
    wait_for("the metric", PATIENCE, || cluster.number(0, "raft_backup_unusable_files") == 1);
    expect(&cluster, 0, "RAFT.BACKUP LIST", &[&format!("unusable {newest} was found damaged")]);
    expect(&cluster, 0, &by_name, &["was found damaged"]);
    expect(
        &cluster,
        0,
        "RAFT.RESTORE BACKUP latest",
        &["the latest backup is unusable", "RAFT.RESTORE BACKUP /"],
    );
}

#[test]
fn flush_before_a_gap_is_not_offered_as_the_last() {
    let _serial = serial(seconds(300));
    let home = tempfile::tempdir().unwrap();
    let cluster = node_with_backups_and_short_segments(home.path());
    let mut client = cluster.connect(0);
    // A reader that stays connected would keep the log.
    let last_entry = || ask(&cluster, 0, "RAFT.CHANGES").array()[0].integer() - 1;
    back_up(cluster.server_at(0));
    run_all(&mut client, "SET era older");
    run_all(&mut client, "FLUSHALL");
    let older = last_entry();
    wait_for("the saved flush", PATIENCE, || {
        client.run("RAFT.BACKUP LIST").text().ends_with(&format!(" {}", last_entry()))
    });

    assert!(client.call(&["CONFIG", "SET", "raft.backup-dir", ""]).unwrap().is_ok());
    run_all(&mut client, "SET era newer");
    let lost_second = next_second();
    run_all(&mut client, "FLUSHALL");
    let newer = last_entry();
    wait_for("the purge", PATIENCE, || {
        (0..2).for_each(|seed| assert!(client.call(&["SET", "a", &noise(seed, 60_000)]).unwrap().is_ok()));
        ask(&cluster, 0, "RAFT.DEBUG COMPACT");
        ask(&cluster, 0, &format!("RAFT.CHANGES {newer} COUNT 1")).is_error("PURGED")
    });
    run_all(&mut client, &format!("CONFIG SET raft.backup-dir {}", home.path().display()));
    back_up(cluster.server_at(0));

    let way_on = format!("RAFT.RESTORE ENTRY {}", older - 1);
    assert!(expect(&cluster, 0, "RAFT.RESTORE BEFORE-FLUSH", &["there is a gap", &way_on]).is_error("ERR"));
    for target in [format!("ENTRY {}", newer - 1), format!("TIME {lost_second}"), "UNDO 1234".into()] {
        expect(&cluster, 0, &format!("RAFT.RESTORE {target}"), &["there is a gap", "RAFT.RESTORE ENTRY"]);
    }
    restore(&cluster, 0, &way_on, &["and the entries after it"]);
    assert_eq!(client.run("GET era").text(), "older");

    // Such a folder is left by a cluster that was founded again with its former id.
    assert!(client.call(&["CONFIG", "SET", "raft.backup-dir", ""]).unwrap().is_ok());
    let (own, other) = (std::fs::read_dir(home.path()).unwrap().flatten(), tempfile::tempdir().unwrap());
    let own = own.map(|file| file.path()).find(|path| path.is_dir()).unwrap();
    let name = own.file_name().unwrap().to_str().unwrap();
    std::fs::rename(&own, other.path().join(format!("{}00000000", &name[..name.len() - 8]))).unwrap();
    run_all(&mut client, &format!("CONFIG SET raft.backup-dir {}", other.path().display()));
    expect(&cluster, 0, &way_on, &["AN EARLIER CLUSTER"]);
}

/// The dynamic loader starts Redis 8.0.
#[test]
fn fields_come_back_as_they_were_when_their_first_time_to_live_has_passed() {
    let _serial = serial(seconds(300));
    let changes = [
        "HPERSIST # FIELDS 1 f",
        "HGETEX # PERSIST FIELDS 1 f",
        "HINCRBY # f 2; HPERSIST # FIELDS 1 f",
        "HINCRBYFLOAT # f 2; HEXPIRE # 9000 FIELDS 1 f",
        "HSETEX # FXX FIELDS 1 f 9",
        "HSETEX # FXX KEEPTTL FIELDS 1 f 9; HGETEX # EX 9000 FIELDS 1 f",
        "HEXPIRE # 9000 FIELDS 1 f; HINCRBY # f 2",
        "HINCRBY # f 2; HINCRBY # g 2",
    ];
    for server in ["redis-8.0", "redis-8.8"].map(fetched_server) {
        let cluster =
            Cluster::start_with(&Options { size: 1, server: Some(server.clone()), ..Options::default() });
        let (mut client, mut reads) = (cluster.connect(0), Vec::new());
        let begin = |key: &str| format!("HSET {key} f 5 g 1; HPEXPIRE {key} 1000 FIELDS 1 f");
        run_all(&mut client, "SAVE");
        // If the machine stands still, some fields expire before their change. The cluster says what is right.
        (0..changes.len()).for_each(|at| run_all(&mut client, &begin(&format!("dumped{at}"))));
        run_all(&mut client, "RAFT.DEBUG COMPACT");
        for (at, change) in changes.iter().enumerate() {
            run_all(&mut client, &begin(&format!("logged{at}")));
            for key in ["dumped", "logged"].map(|origin| format!("{origin}{at}")) {
                run_all(&mut client, &change.replace('#', &key));
                reads.extend([format!("HMGET {key} f g"), format!("HPEXPIRETIME {key} FIELDS 2 f g")]);
            }
        }
        wait_for("the last field to expire", PATIENCE, || client.run("HEXISTS logged7 f").integer() == 0);
        let read = |connection: &mut Connection| -> Vec<String> {
            reads.iter().map(|line| format!("{line}: {}", connection.run(line))).collect()
        };
        let (expected, log) = (read(&mut client), cluster.log_directory(0));
        let log = log.to_str().unwrap();
        let (_home, plain) =
            load_export(Setup { server: Some(server), ..Setup::plain() }, &["--all", "--base", log, log]);
        assert_eq!(read(&mut plain.connect()), expected, "the export");
        let undo = restore(&cluster, 0, "RAFT.RESTORE BACKUP dump.rdb", &["deleted: 16"]);
        restore(&cluster, 0, &undo, &["raft-undo"]);
        assert_eq!(read(&mut client), expected, "the undo");
        run_all(&mut client, "FLUSHALL");
        std::fs::remove_dir_all(
            cluster.server_at(0).directory().join(format!("raft-undo-{}", cluster.port(0))),
        )
        .unwrap();
        restore(&cluster, 0, &undo, &["this node's log"]);
        assert_eq!(read(&mut client), expected, "the log");
    }
}
