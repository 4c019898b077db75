//! `RAFT.RESTORE .. KEEP-LATER` reverts one mistake. The plan for a flush names the client that has sent the flush.

use crate::backups::back_up;
use crate::gateway;
use crate::restore::{ask, confirm, expect, next, next_second, restore, run_all};
use crate::upgrade::{former_module, upgrade};
use cluster::load::noise;
use cluster::{Cluster, Connection, Options, PATIENCE, fetched_server, seconds, serial, wait_for};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

fn single_node() -> Cluster {
    Cluster::start_with(&Options { size: 1, ..Options::default() })
}

fn last_entry(cluster: &Cluster) -> i64 {
    ask(cluster, 0, "RAFT.CHANGES").array()[0].integer() - 1
}

#[test]
fn flush_is_reverted_across_a_change_of_leader_and_later_writes_stay() {
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start_calm(3);
    for (flush, way) in [("FLUSHALL", "TRANSACTION"), ("FLUSHDB", "SWAP"), ("FLUSHALL", "SWAP")] {
        let leader = cluster.leader();
        let (asked, successor, mut client) = ((leader + 1) % 3, (leader + 2) % 3, cluster.connect(leader));
        let retried = format!("RAFT.ONCE {flush}-{way} 0 INCRBY visits 500");
        run_all(
            &mut client,
            "FLUSHALL; MSET a old gone old late old late-gone old; SET ttl old PXAT 99999999999999",
        );
        run_all(&mut client, &format!("{retried}; SELECT 3; SET visits old; SELECT 0; {flush}"));
        run_all(&mut client, "INCR visits; SET new 1 PXAT 88888888888888; SET gone 1; DEL gone");
        expect(&cluster, asked, "RAFT.RESTORE BEFORE-FLUSH", &["deleted: 1", "add KEEP-LATER"]);
        let parts = ["deleted: 0", "overwritten: 0", "written since: 2 (\"gone\", \"visits\")"];
        let plan = expect(&cluster, asked, &format!("RAFT.RESTORE before-flush keep-later BY {way}"), &parts);
        run_all(&mut client, "MSET late new late-gone new; DEL late-gone");
        cluster.transfer(successor);
        let undo = next(&expect(&cluster, asked, &next(&plan), &["restored: ", "4 kept"]));

        let (mut client, read) = (cluster.connect(successor), "MGET a ttl visits new gone late late-gone");
        assert_eq!(client.run(&retried).integer(), 500);
        assert_eq!(client.run(read).text(), "old old 1 1 (nil) new (nil)", "{flush} {way}");
        let expiries = ["ttl", "new"].map(|key| client.run(&format!("PEXPIRETIME {key}")).integer());
        assert_eq!(expiries, [99999999999999, 88888888888888]);
        assert_eq!(ask(&cluster, asked, "RAFT.RESTORE KEPT 1").text(), "0 late 0 late-gone 0 visits");
        run_all(&mut client, "SET a newer; SELECT 3");
        assert_eq!(client.run("GET visits").text(), "old");

        restore(&cluster, asked, &undo, &["overwritten: 0"]);
        run_all(&mut client, "SELECT 0");
        assert_eq!(client.run(read).text(), "newer (nil) 1 1 (nil) new (nil)", "{flush} {way}");
        cluster.wait_converged();
    }
}

#[test]
fn jobs_of_queues_that_were_written_since_come_back_beside_the_present_ones() {
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start_calm(2);
    let leader = cluster.leader();
    let (asked, mut client) = (1 - leader, cluster.connect(leader));
    for (mistake, moment) in [
        ("FLUSHALL", "BEFORE-FLUSH BY TRANSACTION"),
        ("DEL celery quiet {drained} same other", "BEFORE-WRITE other MATCH [^f]*"),
        ("FLUSHALL", "BEFORE-FLUSH BY SWAP"),
    ] {
        run_all(
            &mut client,
            "FLUSHALL; LPUSH celery 1 2; LPUSH quiet 1; LPUSH {drained} 1; MSET same 1 other 1",
        );
        run_all(&mut client, &format!("PEXPIREAT quiet 99999999999999; {mistake}"));
        run_all(&mut client, "LPUSH celery 3; LPUSH {drained} 2; RPOP {drained}; SET same 1");
        let line = format!("RAFT.RESTORE {moment} KEEP-LATER");
        expect(&cluster, asked, &line, &["add BESIDE former:"]);
        let parts = ["brought back: 4", "beside them: 2 (\"former:{celery}\", \"former:{drained}\")"];
        let plan = expect(&cluster, asked, &format!("{line} BESIDE former:"), &parts);
        run_all(&mut client, "LPUSH quiet 2");
        let undo = next(&expect(&cluster, asked, &next(&plan), &["4 brought back (3 of them beside"]));
        let lists = ["celery", "former:{celery}", "quiet", "former:{quiet}", "former:{drained}"];
        let jobs = lists.map(|list| client.run(&format!("LRANGE {list} 0 -1")).text());
        assert_eq!(jobs, ["3", "2 1", "2", "1", "1"], "{moment}");
        assert_eq!(client.run("PEXPIRETIME former:{quiet}").integer(), 99999999999999);
        assert_eq!(client.run("DBSIZE").integer(), 7);

        let script = crate::manual::block("restore.md", "LMOVE");
        client.call(&["EVAL", script.split('"').nth(1).unwrap(), "2", "former:{celery}", "celery"]).unwrap();
        restore(&cluster, asked, &undo, &[]);
        assert_eq!(client.run("LRANGE celery 0 -1").text(), "3 2 1");
        assert_eq!(client.run("DBSIZE").integer(), 3, "{moment}: {}", client.run("KEYS *"));
        cluster.wait_converged();
    }
}

#[test]
fn former_values_replace_no_key_and_respect_maxmemory_and_the_rights_of_users() {
    let _serial = serial(seconds(300));
    let cluster = single_node();
    let mut client = cluster.connect(0);
    run_all(
        &mut client,
        "SETRANGE a:large 20000000 x; LPUSH b:jobs 1; FLUSHALL; SET a:large 1; LPUSH b:jobs 2",
    );
    let refuses = |line: &str, part: &str| {
        let reply = ask(&cluster, 0, line).to_string();
        assert!(reply.contains("ERR") && reply.contains(part), "{line}: {reply}");
    };
    let line = "RAFT.RESTORE BEFORE-FLUSH KEEP-LATER BESIDE b:former:";
    for way in ["TRANSACTION", "SWAP"] {
        let plan = expect(&cluster, 0, &format!("{line} BY {way}"), &["beside them: 2"]);
        run_all(&mut client, "SET b:former:{b:jobs} mine");
        refuses(&next(&plan), "nothing was restored: the name \"b:former:{b:jobs}\" is taken");
        assert_eq!(
            (client.run("DBSIZE").integer(), client.run("GETDEL b:former:{b:jobs}").text()),
            (3, "mine".into())
        );
        if way == "TRANSACTION" {
            run_all(&mut client, "SET b:former:{a:large} mine");
            refuses(line, "is taken");
            run_all(&mut client, "DEL b:former:{a:large}; CONFIG SET maxmemory 15mb");
            refuses(line, "raise maxmemory");
            run_all(&mut client, "CONFIG SET maxmemory 0");
        }
    }

    run_all(
        &mut client,
        "FLUSHALL; LPUSH a:jobs 1; LPUSH b:jobs 1; FLUSHALL; LPUSH a:jobs 2; LPUSH b:jobs 2",
    );
    run_all(&mut client, "ACL SETUSER b on >secret ~b:* +@all");
    let mut narrow = cluster.connect(0);
    run_all(&mut narrow, "AUTH b secret");
    assert!(narrow.run(&format!("{line} MATCH b:*")).to_string().contains("NOPERM"));
    restore(&cluster, 0, &format!("{line} MATCH b:*"), &["beside them: 1"]);
    assert_eq!(narrow.run("LMOVE b:former:{b:jobs} b:jobs LEFT RIGHT").text(), "1");
    assert_eq!(client.run("DBSIZE").integer(), 2);
}

#[test]
fn wrong_writes_are_found_by_key_entry_or_time() {
    let _serial = serial(seconds(300));
    let cluster = single_node();
    let mut client = cluster.connect(0);
    client.set_timeout(seconds(200)).unwrap();
    run_all(&mut client, "SELECT 2");
    for (mistake, moment, expected) in [
        ("DEL a b c", "BEFORE-WRITE a", "old later old (nil)"),
        ("MULTI; RENAME a d; SET b wrong; EXEC", "BEFORE-WRITE d", "old later old (nil)"),
        ("PEXPIRE a 1", "BEFORE-WRITE a", "old later old (nil)"),
        ("DEL a; MSET b wrong c wrong d wrong", "TIME <second> UNTIL <last second>", "old later old (nil)"),
        (
            "DEL a; MSET c wrong d wrong",
            "ENTRY <entry> UNTIL <last entry> MATCH [ad]",
            "old later wrong (nil)",
        ),
        ("SWAPDB 2 5", "ENTRY <entry> UNTIL <last entry>", "old later old (nil)"),
    ] {
        run_all(&mut client, "FLUSHALL; MSET a old b old c old d other; MOVE d 5");
        let second = || if moment.starts_with("TIME") { next_second() } else { 1 };
        let moment = moment.replace("<second>", &second().to_string());
        let moment = moment.replace("<entry>", &last_entry(&cluster).to_string());
        run_all(&mut client, mistake);
        let moment = moment.replace("<last second>", &(second() - 1).to_string());
        let moment = moment.replace("<last entry>", &last_entry(&cluster).to_string());
        wait_for("the key to be gone", PATIENCE, || client.run("EXISTS a").integer() == 0);
        run_all(&mut client, "SET b later");
        let plan = client.run(&format!("RAFT.RESTORE {moment} KEEP-LATER"));
        assert_eq!(
            plan.text().contains("sent by: user \"default\""),
            mistake.starts_with("SWAPDB"),
            "{plan}"
        );
        confirm(&cluster, 0, &next(&plan));
        assert_eq!(client.run("MGET a b c d").text(), expected, "{mistake}");
        if mistake == "DEL a b c" {
            let again = client.run(&format!("RAFT.RESTORE {moment} KEEP-LATER")).text();
            assert!(again.contains("takes back: 1 DEL") && again.contains("deleted: 0"), "{again}");
        }
    }
}

/// Plans and confirms with `KEEP-LATER`. Returns the command that undoes it.
fn take_back(cluster: &Cluster, moment: &str) -> String {
    restore(cluster, 0, &format!("RAFT.RESTORE {moment} KEEP-LATER"), &[])
}

/// Valkey logs these deletions like the end of a time to live.
#[test]
fn expiry_in_the_past_is_taken_back_on_valkey() {
    let _serial = serial(seconds(300));
    let server = Some(fetched_server("valkey-9.1"));
    let cluster = Cluster::start_with(&Options { size: 1, server, ..Options::default() });
    let mut client = cluster.connect(0);
    for (last_good, mistake, moment) in [
        ("MSET a good b good", "EXPIREAT a 3600", "BEFORE-WRITE a"),
        ("MSET a good b good", "SET a wrong PXAT 1", "ENTRY <entry> UNTIL <last entry>"),
        ("SET b good; SET a good EX 9999", "GETEX a EXAT 1", "BEFORE-WRITE a"),
        ("MSET a good b good", "HEXPIREAT h 1 FIELDS 1 f", "BEFORE-WRITE h"),
        ("MSET a good b good", "HPEXPIRE h 1 FIELDS 1 f", "BEFORE-WRITE h"),
    ] {
        run_all(&mut client, &format!("MSET a old b old; HSET h f old g old; HSET h f good; {last_good}"));
        let moment = moment.replace("<entry>", &last_entry(&cluster).to_string());
        run_all(&mut client, mistake);
        wait_for("the deletion", PATIENCE, || {
            client.run("EXISTS a").integer() + client.run("HLEN h").integer() == 2
        });
        take_back(&cluster, &moment.replace("<last entry>", &last_entry(&cluster).to_string()));
        assert_eq!(
            [client.run("MGET a b").text(), client.run("HGET h f").text()],
            ["good good", "good"],
            "{mistake}"
        );
    }
}

#[test]
fn end_of_a_time_to_live_is_not_the_last_write_of_its_key() {
    let _serial = serial(seconds(300));
    let cluster = single_node();
    let mut client = cluster.connect(0);
    // The log does not show that `a` has got a deadline.
    run_all(&mut client, "SET b old; MULTI; SET x wrong PX 100; RENAME x a; DEL b; EXEC");
    wait_for("the expiry", PATIENCE, || client.run("EXISTS a").integer() == 0);
    take_back(&cluster, "BEFORE-WRITE a");
    assert_eq!(client.run("MGET a b").text(), "(nil) old");
}

#[test]
fn reading_a_hyperloglog_is_no_write() {
    let _serial = serial(seconds(300));
    let cluster = single_node();
    let mut client = cluster.connect(0);
    run_all(&mut client, "PFADD monday ann; PFADD week bob; FLUSHALL; PFMERGE week monday");
    take_back(&cluster, "BEFORE-FLUSH");
    assert_eq!(["monday", "week"].map(|key| client.run(&format!("PFCOUNT {key}")).integer()), [1, 0]);
    run_all(&mut client, "PFADD monday wrong; PFCOUNT monday");
    take_back(&cluster, "BEFORE-WRITE monday");
    assert_eq!(client.run("PFCOUNT monday").integer(), 1);
}

#[test]
fn undo_without_keep_later_discards_writes_to_other_keys_only_with_force() {
    let _serial = serial(seconds(300));
    let cluster = single_node();
    let mut client = cluster.connect(0);
    run_all(&mut client, "MSET a old other old; DEL a");
    let undo = take_back(&cluster, "BEFORE-WRITE a");
    let plain = undo.strip_suffix(" KEEP-LATER").unwrap();
    run_all(&mut client, "SET other new");
    assert!(expect(&cluster, 0, plain, &[&undo, "add FORCE"]).is_error("ERR"));
    restore(&cluster, 0, &undo, &[]);
    assert_eq!(client.run("MGET a other").text(), "(nil) new");
    // Now only the log has the first restore.
    assert!(expect(&cluster, 0, plain, &["add FORCE"]).is_error("ERR"));
    restore(&cluster, 0, &format!("{plain} FORCE"), &["overwritten: 1 (\"other\")"]);
    assert_eq!(client.run("MGET a other").text(), "(nil) old");
}

/// A key that is set and then deleted leaves the dataset unchanged, but must still count as written.
#[test]
fn keys_that_are_deleted_during_the_restore_stay_deleted() {
    const KEYS: i64 = 2_000;
    let _serial = serial(seconds(300));
    let cluster = single_node();
    let (mut client, mut writer) = (cluster.connect(0), cluster.connect(0));
    for way in ["TRANSACTION", "SWAP"] {
        let fill = format!("for i = 1, {KEYS} do redis.call('SET', i, 'old') end");
        client.call(&["EVAL", &fill, "0"]).unwrap();
        run_all(&mut client, "FLUSHALL");
        let plan = ask(&cluster, 0, &format!("RAFT.RESTORE BEFORE-FLUSH KEEP-LATER BY {way}"));
        let is_over = AtomicBool::new(false);
        let delete = |key: i64| {
            let script = "redis.call('SET', KEYS[1], 'new') return redis.call('DEL', KEYS[1])";
            writer.send(&["EVAL", script, "1", &key.to_string()]).unwrap();
            std::thread::sleep(std::time::Duration::from_micros(500));
            key
        };
        let deleted = std::thread::scope(|scope| {
            let deleting = scope.spawn(|| (1..KEYS).map(delete).find(|_| is_over.load(Relaxed)));
            confirm(&cluster, 0, &next(&plan));
            is_over.store(true, Relaxed);
            deleting.join().unwrap().unwrap_or(KEYS - 1)
        });
        (0..deleted).for_each(|_| assert_eq!(writer.receive().unwrap().integer(), 1));
        assert_eq!(client.run("DBSIZE").integer(), KEYS - deleted, "{way}");
    }
}

#[test]
fn bad_input_and_a_later_flush_are_refused_with_a_reason() {
    let _serial = serial(seconds(300));
    let cluster = single_node();
    let mut client = cluster.connect(0);
    run_all(&mut client, "SET a old; DEL a");
    for (line, reason) in [
        ("KEPT", "no plan or restore with KEEP-LATER"),
        ("KEPT -1", "not a number of keys"),
        ("TIME 1 second ago KEEP-LATER", "add UNTIL"),
        ("TIME now UNTIL 1 hour ago", "is before TIME"),
        ("TIME now UNTIL 2999-01-01", "has not come yet"),
        ("ENTRY 3 UNTIL 3", "write ENTRY 2 UNTIL 3"),
        ("ENTRY 1 UNTIL 9999", "UNTIL names no entry"),
        ("BEFORE-FLUSH UNTIL 3", "only with TIME or ENTRY"),
        ("BACKUP latest KEEP-LATER", "does not tell what was written"),
        ("BEFORE-WRITE b KEEP-LATER", "no write of \"b\" in database 0"),
        ("BEFORE-WRITE a KEEP-LATER MATCH b", "nothing to take back"),
        ("BEFORE-WRITE a KEEP-LATER BY SWAP", "only a flush"),
    ] {
        assert!(expect(&cluster, 0, &format!("RAFT.RESTORE {line}"), &[reason]).is_error("ERR"));
    }
    let order = "RAFT.RESTORE BEFORE-WRITE a KEEP-LATER";
    let plan = expect(&cluster, 0, order, &["brought back: 1"]);
    run_all(&mut client, "FLUSHALL");
    expect(&cluster, 0, &next(&plan), &["nothing was restored", "flushed or swapped meanwhile"]);
    expect(&cluster, 0, order, &["brought back: 0", "a later flush or swap: 1 (\"a\")"]);
    assert_eq!(client.run("DBSIZE").integer(), 0);
}

#[test]
fn later_writes_are_read_from_the_backups_where_the_log_is_purged() {
    let _serial = serial(seconds(300));
    let home = tempfile::tempdir().unwrap();
    let cluster = crate::restore::node_with_backups_and_short_segments(home.path());
    let mut client = cluster.connect(0);
    back_up(cluster.server_at(0));
    run_all(&mut client, "MSET a old b old; FLUSHALL; SET b new; DEL b");
    let deletion = last_entry(&cluster);
    wait_for("the purge", PATIENCE, || {
        (0..2).for_each(|seed| assert!(client.call(&["SET", "c", &noise(seed, 60_000)]).unwrap().is_ok()));
        ask(&cluster, 0, "RAFT.DEBUG COMPACT");
        ask(&cluster, 0, &format!("RAFT.CHANGES {deletion} COUNT 1")).is_error("PURGED")
    });
    restore(&cluster, 0, "RAFT.RESTORE BEFORE-FLUSH KEEP-LATER", &["the entries after it", "sent by: user"]);
    assert_eq!(client.run("MGET a b").text(), "old (nil)");
}

/// Logs in as `ann`. Returns the text by which plans and logs identify this client.
fn log_in(client: &mut Connection) -> String {
    wait_for("the user", PATIENCE, || client.run("AUTH ann secret-of-ann").is_ok());
    let info = client.run("CLIENT INFO").text();
    format!("user \"ann\" at {}", info.split(' ').find_map(|it| it.strip_prefix("addr=")).unwrap())
}

#[test]
fn plan_names_the_client_that_has_flushed() {
    flushes_are_traced_to_their_clients(None);
}

#[test]
fn plan_names_the_client_that_has_flushed_on_valkey() {
    flushes_are_traced_to_their_clients(Some(fetched_server("valkey-9.1")));
}

fn flushes_are_traced_to_their_clients(server: Option<std::path::PathBuf>) {
    let _serial = serial(seconds(150));
    let mut cluster = gateway::forwarding(Options { size: 2, server, ..Options::default() });
    cluster.calm();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let gateway = gateway::ready(gateway::setup(&cluster.ports()));
    let mut denied = cluster.connect(leader);
    run_all(&mut denied, "ACL SETUSER ann on >secret-of-ann ~* +@all; ACL SETUSER bob on nopass; AUTH bob x");
    let (script, through) = ("EVAL redis.call('FLUSHDB') 0", ", through a follower or gateway at 127.0.0.1");
    for (mut client, flush, way) in [
        (cluster.connect(leader), "FLUSHALL", ""),
        (cluster.connect(leader), script, ""),
        (cluster.connect(leader), "MULTI; FLUSHALL ASYNC; EXEC", ""),
        (cluster.connect(follower), "FLUSHDB", through),
        (gateway.connect(), "FLUSHALL", through),
        (gateway.connect(), script, through),
    ] {
        let named = log_in(&mut client);
        let author = if (flush, way) == (script, through) { "user \"ann\"".into() } else { named } + way;
        run_all(&mut client, &format!("SET a 1; {flush}"));
        assert!(denied.run("FLUSHALL").is_error("NOPERM"));
        expect(&cluster, follower, "RAFT.RESTORE BEFORE-FLUSH", &[&format!("sent by: {author} ")]);
    }
    assert!(!ask(&cluster, follower, "RAFT.CHANGES 1").text().contains("user \"ann\""));

    let (mut pipelining, mut administrator) = (gateway.connect(), cluster.connect(leader));
    let lines = [
        format!("SWAPDB was sent by {}{through}", log_in(&mut pipelining)),
        format!("RAFT.NODE REMOVE was sent by {}", log_in(&mut administrator)),
        "ACL SETUSER was sent by user \"default\" at 127.0.0.1:".into(),
    ];
    pipelining.send_raw(b"SET a 1\r\nSET a 2\r\nSWAPDB 0 1\r\n").unwrap();
    administrator.run("RAFT.NODE REMOVE 12345");
    let log = || cluster.server_at(leader).log_text();
    lines.iter().for_each(|line| wait_for(line, PATIENCE, || log().contains(line)));
    assert!(!log().contains("secret-of-ann"));
}

#[test]
fn follower_restores_with_keep_later_under_leaders_of_both_releases() {
    let _serial = serial(seconds(300));
    let mut cluster =
        Cluster::start_with(&Options { size: 2, library: Some(former_module()), ..Options::default() });
    upgrade(&mut cluster, 1, false);
    cluster.calm();
    for (leader, follower) in [(0, 1), (1, 0)] {
        cluster.wait_converged();
        cluster.transfer(leader);
        run_all(&mut cluster.connect(leader), &format!("MSET a old{leader} b old; FLUSHALL; SET b new"));
        cluster.wait_converged();
        restore(&cluster, follower, "RAFT.RESTORE BEFORE-FLUSH KEEP-LATER", &["brought back: 1"]);
        assert_eq!(ask(&cluster, leader, "MGET a b").text(), format!("old{leader} new"));
    }
    cluster.wait_converged();
}
