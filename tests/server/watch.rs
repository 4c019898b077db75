//! `RAFT.WATCH`: the changes of some keys, at any node or gateway.

use crate::gateway::{forwarding, ready, setup};
use cluster::{
    CALM, Cluster, Connection, Deployment, Options, PATIENCE, Server, Setup, Value, millis, require, seconds,
    serial, wait_for,
};
use std::process::Command;

fn options(size: usize) -> Options {
    Options { size, module_arguments: CALM.map(String::from).into(), ..Options::default() }
}

/// Node 0 leads.
fn with_gateway(size: usize) -> (Cluster, Server) {
    let mut cluster = forwarding(options(size));
    cluster.transfer(0);
    let gateway = ready(setup(&cluster.ports()));
    (cluster, gateway)
}

/// The next index, and the changes of each entry as one line.
#[track_caller]
fn parts(reply: &Value) -> (i64, Vec<String>) {
    let [next, entries] = reply.array() else { panic!("{reply}") };
    let line = |entry: &Value| {
        let changes = entry.array()[1].array().iter().map(|change| change.text().trim().to_owned());
        changes.collect::<Vec<_>>().join("; ")
    };
    (next.integer(), entries.array().iter().map(line).collect())
}

fn end(connection: &mut Connection) -> i64 {
    parts(&connection.run("RAFT.WATCH *")).0
}

/// All changes from `index` on, whichever entries they are in.
#[track_caller]
fn changes_since(connection: &mut Connection, pattern: &str, mut index: i64) -> String {
    let mut all = Vec::new();
    loop {
        let (next, entries) = parts(&connection.run(&format!("RAFT.WATCH {pattern} {index}")));
        if entries.is_empty() {
            return all.join("; ");
        }
        index = next;
        all.extend(entries);
    }
}

fn block_at_the_end(connection: &mut Connection, pattern: &str) {
    let index = end(connection).to_string();
    connection.send(&["RAFT.WATCH", pattern, &index, "BLOCK", "0"]).unwrap();
}

/// Unlike `Cluster::wait_blocked`, it does not count a gateway's tap.
fn wait_watchers(cluster: &Cluster, node: usize, count: usize) {
    let is_watcher = |line: &&str| line.contains(" flags=b ") && line.to_lowercase().contains(" cmd=raft ");
    let watchers = || cluster.connect(node).run("CLIENT LIST").text().lines().filter(is_watcher).count();
    wait_for("the watchers", PATIENCE, || watchers() == count);
}

#[track_caller]
fn write(connection: &mut Connection, lines: &str) {
    for line in lines.split(';') {
        let reply = connection.run(line);
        assert!(!reply.is_error(""), "{line}: {reply}");
    }
}

#[track_caller]
fn assert_error(reply: Value, start: &str) {
    assert!(reply.is_error(start), "{reply}");
}

/// A wait that began again at each hand-over would never end here.
#[test]
fn a_write_that_the_module_has_never_heard_of_disturbs_only_watchers_and_caches_of_its_key() {
    let _serial = serial(seconds(120));
    let server_arguments = format!("--loadmodule {} types", cluster::built::other_module().display());
    let cluster = forwarding(Options { server_arguments: Some(server_arguments.clone()), ..options(1) });
    let gateway = ready(setup(&cluster.ports()).server_arguments(&server_arguments));
    let (mut listener, mut cache, mut client) = (gateway.connect(), gateway.connect(), cluster.connect(0));
    let id = listener.run("CLIENT ID").integer();
    listener.run("SUBSCRIBE __redis__:invalidate");
    assert!(cache.run(&format!("CLIENT TRACKING on REDIRECT {id} BCAST PREFIX config:")).is_ok());
    // A gateway that has just begun to listen, or that stalls on a busy machine, invalidates all keys. Repeat such a run.
    let is_exact = (0..10).any(|_| {
        let index = end(&mut client);
        write(&mut cache, "OTHER.FILL other 3;OTHER.DRAW other;OTHER.DRAW config:mine");
        let changes = changes_since(&mut client, "config:*", index);
        assert!(changes.split("; ").all(|change| change.starts_with("written config:mine")), "{changes}");
        listener.send(&["PING", "end"]).unwrap();
        let messages = std::iter::repeat_with(|| listener.receive().unwrap().text());
        let heard = Vec::from_iter(messages.take_while(|message| message != "pong end"));
        !heard.is_empty() && heard.iter().all(|message| message.ends_with("invalidate config:mine"))
    });
    assert!(is_exact);
}

#[test]
fn a_watch_ends_at_its_timeout_while_the_leader_keeps_changing() {
    let _serial = serial(seconds(120));
    let (mut cluster, gateway) = with_gateway(3);
    let clients = [cluster.connect(0), cluster.connect(1), gateway.connect()].map(|mut connection| {
        let line = format!("RAFT.WATCH quiet:* {} BLOCK 4000", end(&mut connection));
        connection.set_timeout(2 * PATIENCE).unwrap();
        std::thread::spawn(move || connection.run(&line))
    });
    wait_for("the end of each watch", PATIENCE, || {
        let other = 1 - cluster.leader().min(1);
        cluster.transfer(other);
        std::thread::sleep(millis(300));
        clients.iter().all(|client| client.is_finished())
    });
    for client in clients {
        assert_eq!(parts(&client.join().unwrap()).1, [""; 0]);
    }
}

#[test]
fn a_watch_without_a_leader_ends_at_its_timeout() {
    let _serial = serial(seconds(120));
    let (mut cluster, gateway) = with_gateway(3);
    let index = end(&mut cluster.connect(0));
    assert!(cluster.connect(0).run("CONFIG SET raft.leader-wait-ms 3600000").is_ok());
    wait_for("the gateway to take the setting", PATIENCE, || {
        gateway.connect().run("CONFIG GET raft.leader-wait-ms").array()[1].text() == "3600000"
    });
    let line = format!("RAFT.WATCH * {index} BLOCK 200");
    // First a leader that steps down, and then the same node as a follower that has started anew.
    assert!(cluster.connect(0).run("CONFIG SET raft.election-timeout 1500").is_ok());
    (1..3).for_each(|node| cluster.kill(node));
    wait_for("the leader to step down", PATIENCE, || cluster.field(0, "raft_role") != "leader");
    assert_error(cluster.connect(0).run(&line), "CLUSTERDOWN");
    assert_error(gateway.connect().run(&line), "CLUSTERDOWN");
    cluster.kill(0);
    cluster.restart(0);
    wait_for("the node", PATIENCE, || cluster.connect(0).run(&line).is_error("CLUSTERDOWN"));
}

#[test]
fn each_node_and_gateway_gives_the_changes_of_the_matching_keys_with_their_causes() {
    let _serial = serial(seconds(180));
    let (cluster, gateway) = with_gateway(2);
    let mut writer = cluster.connect(0);
    let mut watchers = [cluster.connect(0), cluster.connect(1), gateway.connect()];
    write(&mut watchers[2], "HELLO 3");
    let (first, history) = (end(&mut writer), writer.run("RAFT.CHANGES HISTORY").text());
    write(&mut writer, "SET a1 1;SET b 1;MSET b 2 a2 2 a3 3;MULTI;DEL b a1;RENAME a2 b;EXEC;GETDEL a3");
    write(&mut writer, "SELECT 1;SET a1 elsewhere;FLUSHDB;SELECT 0;SADD b2 m;SUNIONSTORE a4 b2;SET b 3");
    let expected = [
        "written a1 SET a1 1",
        "written a2 SET a2 2; written a3 SET a3 3",
        "deleted a1; deleted a2",
        "deleted a3",
        "written a4",
    ];
    let mut next = first;
    for (round, entry) in expected.iter().enumerate() {
        let page =
            parts(&watchers[round % 3].run(&format!("RAFT.WATCH a* {next} COUNT 1 HISTORY {history}")));
        assert_eq!(page.1, [*entry]);
        next = page.0;
    }
    for watcher in &mut watchers {
        assert_eq!(watcher.run("RAFT.WATCH a* HISTORY").text(), history);
        let (moved_on, entries) = parts(&watcher.run(&format!("RAFT.WATCH a* {next} BLOCK 1")));
        assert!(moved_on > next && entries.is_empty(), "{moved_on} {entries:?}");
        assert_error(watcher.run("RAFT.WATCH a* 1 HISTORY other"), "HISTORY");
        assert_error(watcher.run("RAFT.WATCH a* 1000000"), "HISTORY");
        assert_error(watcher.run("RAFT.WATCH a* BLOCK 5"), "ERR BLOCK needs an index");
        assert_error(watcher.run("RAFT.WATCH"), "ERR the pattern is missing");
        let queued = ["MULTI", "RAFT.WATCH a*", "EXEC"].map(|line| watcher.run(line));
        assert_error(queued[2].array()[0].clone(), "ERR not allowed inside");
        watcher
            .send_raw(format!("SET piped 1\r\nRAFT.WATCH piped {moved_on} BLOCK 0\r\nPING\r\n").as_bytes())
            .unwrap();
        let [_, watched, pong] = [(); 3].map(|()| watcher.receive().unwrap());
        assert_eq!(
            (parts(&watched).1, pong.text()),
            (vec!["written piped SET piped 1".into()], "PONG".into())
        );
    }

    write(&mut writer, "DEL a4;SET a5 v PX 1");
    wait_for("the expiry", PATIENCE, || writer.run("EXISTS a5").integer() == 0);
    write(&mut writer, "SET a6 v EX 9999;CONFIG SET maxmemory-policy volatile-random maxmemory 1b");
    wait_for("the eviction", PATIENCE, || writer.run("EXISTS a6").integer() == 0);
    write(&mut writer, "CONFIG SET maxmemory 0;SWAPDB 0 1;SELECT 5;FLUSHALL");
    for watcher in &mut watchers {
        let changes = changes_since(watcher, "a*", next);
        let kinds = changes.split("; ").filter(|change| !change.starts_with("written"));
        assert_eq!(Vec::from_iter(kinds), ["deleted a4", "expired a5", "evicted a6", "unknown", "flushed"]);
        write(watcher, "SELECT 1");
        assert_eq!(
            changes_since(watcher, "*", first),
            "written a1 SET a1 elsewhere; flushed; unknown; flushed"
        );
    }
}

#[test]
fn a_watcher_needs_only_the_right_to_read_its_keys_and_learns_nothing_of_others() {
    let _serial = serial(seconds(180));
    let (cluster, gateway) = with_gateway(2);
    let mut admin = cluster.connect(0);
    let first = end(&mut admin);
    write(
        &mut admin,
        "MSET app:a 1 secret 2;RENAME secret app:b;RPUSH hidden x;LMOVE hidden app:c LEFT LEFT;FLUSHDB",
    );
    let visible = "written app:a SET app:a 1; written app:b; written app:c; flushed";
    let mut users = 0;
    let mut log_in = |admin: &mut Connection, rules: &[&str]| {
        users += 1;
        let name = format!("user{users}");
        assert!(admin.call(&[&["ACL", "SETUSER", &name, "on", ">secret"], rules].concat()).unwrap().is_ok());
        [cluster.connect(0), cluster.connect(1), gateway.connect()].map(|mut connection| {
            wait_for("the user", PATIENCE, || connection.run(&format!("AUTH {name} secret")).is_ok());
            connection
        })
    };
    let mut waiting = log_in(&mut admin, &["+raft.watch", "%R~app:*"]);
    for rules in [
        &["+raft.watch", "%R~app:*"][..],
        &["+@all", "~app:*", "%W~*"],
        &["+del", "~*", "(+raft.watch ~app:*)"],
        &["+@all", "-acl", "~*", "(+raft.watch ~app:*)"],
    ] {
        for mut watcher in log_in(&mut admin, rules) {
            assert_eq!(changes_since(&mut watcher, "*", first), visible, "{rules:?}");
            assert_eq!(changes_since(&mut watcher, "secret", first), "flushed", "{rules:?}");
        }
    }
    for rules in [&["+get", "~*"][..], &["+@read", "-scan", "~*"], &["+@all", "-@dangerous", "~*"]] {
        for mut watcher in log_in(&mut admin, rules) {
            assert_error(watcher.run(&format!("RAFT.WATCH * {first}")), "NOPERM");
        }
    }
    assert_error(waiting[0].run("RAFT.CHANGES 1"), "NOPERM");

    let mut block = |admin: &mut Connection, lines: &str| {
        waiting.iter_mut().for_each(|watcher| block_at_the_end(watcher, "*"));
        wait_watchers(&cluster, 0, 2);
        wait_watchers(&cluster, 1, 1);
        write(admin, lines);
        waiting.each_mut().map(|watcher| watcher.receive().unwrap())
    };
    for reply in block(&mut admin, "SET secret 1;ACL SETUSER user1 %R~new;SET new 1;SET app:d 1") {
        assert_eq!(parts(&reply).1[0], "written new SET new 1");
    }
    for reply in block(&mut admin, "ACL SETUSER user1 -raft.watch;SET app:d 2") {
        assert_error(reply, "NOPERM");
    }
}

#[test]
fn no_category_grants_a_command_that_shows_the_past() {
    let _serial = serial(seconds(120));
    let cluster = Cluster::start_with(&options(1));
    let [mut admin, mut user] = [(); 2].map(|()| cluster.connect(0));
    write(&mut admin, "SET token used;DEL token;ACL SETUSER ann on >secret +@all -acl|setuser -scan ~*");
    write(&mut user, "AUTH ann secret");
    for line in ["RAFT.WATCH * 1", "RAFT.CHANGES 1", "RAFT.RESTORE STATUS", "RAFT.STEP"] {
        let name = line.split(' ').next().unwrap();
        assert_error(user.run(line), &format!("NOPERM {name} can lead to deleted values"));
        assert!(admin.call(&["ACL", "SETUSER", "ann", &format!("(+{name} ~*)")]).unwrap().is_ok());
        for reply in [user.run(line), admin.run(line)] {
            assert!(!reply.is_error("NOPERM"), "{line}: {reply}");
        }
    }
}

#[test]
fn a_blocked_watcher_outlives_a_hand_over_and_a_crash_of_the_leader() {
    let _serial = serial(seconds(240));
    let (mut cluster, gateway) = with_gateway(3);
    let mut watchers = [cluster.connect(0), cluster.connect(2), gateway.connect()];
    let mut writer = gateway.connect();
    watchers.iter_mut().for_each(|watcher| block_at_the_end(watcher, "k"));
    wait_watchers(&cluster, 0, 2);
    write(&mut writer, "SET other 1");
    cluster.transfer(1);
    write(&mut writer, "SET other 2;SET k 1");
    for watcher in &mut watchers {
        let (next, entries) = parts(&watcher.receive().unwrap());
        assert_eq!(entries, ["written k SET k 1"]);
        watcher.send(&["RAFT.WATCH", "k", &next.to_string(), "BLOCK", "0"]).unwrap();
    }
    wait_watchers(&cluster, 1, 1);
    cluster.kill_noticed(1);
    cluster.serving_leader();
    write(&mut writer, "SET k 2");
    for watcher in &mut watchers {
        assert_eq!(parts(&watcher.receive().unwrap()).1, ["written k SET k 2"]);
    }
}

#[test]
fn a_follower_that_does_not_forward_answers_and_a_long_wait_moves_the_index_on() {
    let _serial = serial(seconds(180));
    assert_error(Server::start(Setup::with_module()).connect().run("RAFT.WATCH *"), "NOCLUSTER");
    let mut cluster = Cluster::start_with(&options(2));
    (0..2).for_each(|node| write(&mut cluster.connect(node), "CONFIG SET raft.leader-wait-ms 20000"));
    cluster.transfer(0);
    let (mut writer, mut watcher) = (cluster.connect(0), cluster.connect(1));
    let (first, long) = (end(&mut writer), "v".repeat(1 << 20));
    block_at_the_end(&mut watcher, "k");
    wait_watchers(&cluster, 1, 1);
    write(&mut writer, &format!("MSET other {long} third v"));
    let (next, entries) = parts(&watcher.receive().unwrap());
    assert!(next > first && entries.is_empty(), "{next} {entries:?}");
    let limit = ["CONFIG", "SET", "client-output-buffer-limit", "normal 200kb 0 0"];
    assert!(watcher.call(&limit).unwrap().is_ok());
    assert!(changes_since(&mut watcher, "other", first) == format!("written other SET other {long}"));

    block_at_the_end(&mut writer, "k");
    wait_watchers(&cluster, 0, 1);
    cluster.transfer(1);
    let reply = writer.receive().unwrap();
    assert!(reply.is_error("MOVED") || reply.is_error("CLUSTERDOWN"), "{reply}");
}

#[test]
fn a_key_that_moves_to_another_group_is_neither_written_nor_deleted() {
    let _serial = serial(seconds(180));
    let module_arguments = vec!["follower-proxy=yes".into()];
    let all = Deployment::start(2, &Options { size: 1, module_arguments, ..Options::default() });
    let gateway = ready(setup(&all.groups[0].ports()));
    assert_error(gateway.connect().run("RAFT.WATCH *"), "ERR RAFT.WATCH covers all keys");
    all.order(0, "SET {k}moved v");
    let mut watchers = [0, 1].map(|group| all.groups[group].connect(0));
    let firsts = watchers.each_mut().map(end);
    all.order(0, &format!("RAFT.SLOTS MOVE 1-16000 TO {} WAIT", Deployment::name(1)));
    all.wait_settled();
    all.order(1, "DEL {k}moved");
    for (group, expected) in [&["unknown"][..], &["unknown", "deleted {k}moved"]].into_iter().enumerate() {
        let changes = changes_since(&mut watchers[group], "*", firsts[group]);
        let mut changes = Vec::from_iter(changes.split("; "));
        changes.sort_by_key(|change| *change != "unknown");
        changes.dedup();
        assert_eq!(changes, expected);
    }
}

#[test]
fn fields_that_expire_are_told_apart_at_the_leader_that_set_their_time_and_at_the_next() {
    let _serial = serial(seconds(180));
    let mut cluster = Cluster::start_with(&options(2));
    cluster.transfer(0);
    let mut watcher = cluster.connect(1);
    require!(watcher.run("COMMAND INFO hpexpire").text().contains("hpexpire"), "fields that expire");
    let first = end(&mut watcher);
    let mut expire = |field: &str| {
        let is_expired = |changes: String| changes.ends_with(&format!("fields-expired h HDEL h {field}"));
        wait_for("the expiry", PATIENCE, || is_expired(changes_since(&mut watcher, "h", first)));
    };
    write(&mut cluster.connect(0), "HSET h a 1 b 2 c 3 d 4;HDEL h d;HPEXPIRE h 100 FIELDS 1 a");
    expire("a");
    write(&mut cluster.connect(0), "DEBUG SET-ACTIVE-EXPIRE 0;HPEXPIRE h 100 FIELDS 1 b");
    cluster.transfer(1);
    expire("b");
    assert!(changes_since(&mut watcher, "h", first).contains("written h HDEL h d"));
}

/// The servers do not sample their keys, which is what a million other keys with a time to live come to.
#[test]
fn a_watched_key_expires_although_no_command_or_sample_meets_it() {
    let _serial = serial(seconds(180));
    let mut cluster = Cluster::start_with(&options(2));
    cluster.transfer(0);
    (0..2).for_each(|node| write(&mut cluster.connect(node), "DEBUG SET-ACTIVE-EXPIRE 0"));
    let (mut writer, mut watcher) = (cluster.connect(0), cluster.connect(1));
    write(&mut writer, "SET web:older v PX 1;SET lock v PX 1;SET other v PX 1");
    let first = writer.run("RAFT.CHANGES").array()[0].integer();
    let mut await_expiry = |pattern: &str, key: &str| {
        let expiry = format!("expired {key}");
        wait_for(&expiry, PATIENCE, || changes_since(&mut watcher, pattern, first).contains(&expiry));
    };
    await_expiry("web:*", "web:older");
    await_expiry("lock", "lock");
    write(&mut writer, "SET web:new v PX 100");
    await_expiry("web:*", "web:new");
    write(&mut writer, "MULTI;SET unwatched v PX 2000;RENAME unwatched web:renamed;EXEC");
    await_expiry("web:*", "web:renamed");
    assert_eq!(writer.run("DBSIZE").integer(), 1, "a key that nobody watches is left to the server");
    write(&mut writer, "SELECT 1;SET web:swapped v PX 1;SWAPDB 0 1");
    await_expiry("web:*", "web:swapped");
    write(&mut writer, "SELECT 0;SET web:inherited v PX 2000");
    cluster.transfer(1);
    await_expiry("web:*", "web:inherited");
}

#[test]
fn a_watcher_with_the_worst_pattern_ends_on_time_and_others_get_the_changes_of_a_long_entry() {
    let _serial = serial(seconds(180));
    let (cluster, gateway) = with_gateway(2);
    let (mut writer, mut watcher) = (cluster.connect(0), gateway.connect());
    let first = end(&mut writer);
    let keys = String::from_iter((0..20_000).map(|key| format!(" tenant:17:session:{key:020} v")));
    write(&mut writer, &format!("MSET{keys} config:level 1"));
    // The match would take 400 million steps.
    let reply = watcher.run(&format!("RAFT.WATCH *[{}] {first} BLOCK 1", "A".repeat(509)));
    let (next, entries) = parts(&reply);
    assert!(next < end(&mut writer) && entries == [""], "{reply}");
    for mut watcher in [watcher, cluster.connect(1)] {
        assert_eq!(changes_since(&mut watcher, "config:*", next), "written config:level SET config:level 1");
    }
}

#[test]
fn a_watcher_that_waits_is_told_a_later_index_and_does_not_hold_an_erasure_up() {
    let _serial = serial(seconds(180));
    let cluster = Cluster::start_with(&options(1));
    let [mut admin, mut watcher] = [(); 2].map(|()| cluster.connect(0));
    block_at_the_end(&mut watcher, "job:*");
    wait_watchers(&cluster, 0, 1);
    write(&mut admin, "SET customer personal;DEL customer;RAFT.DEBUG COMPACT ERASE;SET job:1 new");
    let (next, entries) = parts(&watcher.receive().unwrap());
    assert_eq!(entries, [""; 0]);
    assert_eq!(changes_since(&mut watcher, "job:*", next), "written job:1 SET job:1 new");
}

/// Uses the recipes, with the ports of a gateway and of a member as arguments. Only the test lets a lease end.
const USER_OF_RECIPES: &str = r#"
import concurrent.futures
r, member = (redis.Redis(port=int(port), decode_responses=True) for port in sys.argv[1:])
def wait_blocked():
    while r.info("clients")["blocked_clients"] == 0:
        time.sleep(0.01)
def until(views, expected):
    while next(views) != expected:
        pass

register(r, "web", "a", "10.0.0.1", ttl=9999)
register(r, "mail", "c", "10.0.0.3", ttl=9999)
views = instances(r, "web")
assert next(views) == {"a": "10.0.0.1"}
register(r, "web", "b", "10.0.0.2", ttl=9999)
assert next(views) == {"a": "10.0.0.1", "b": "10.0.0.2"}
r.pexpire("service:web:a", 1)
until(views, {"b": "10.0.0.2"})
r.flushall()
assert next(views) == {}

assert campaign(r, "report", "a", ttl=9999)[0] == 1
rival = concurrent.futures.ThreadPoolExecutor().submit(campaign, r, "report", "b", ttl=9999)
wait_blocked()
try:
    member.execute_command("RAFT.TRANSFER_LEADER")
except redis.ResponseError as error:
    print(error)  # a busy machine may be too slow for it
resign(r, "report", "b")
assert campaign(r, "report", "a", ttl=9999)[0] == 1 and not rival.done()
r.pexpire("leader:{report}", 1)
assert rival.result()[0] == 2
resign(r, "report", "b")
assert campaign(r, "report", "a")[0] == 3
register(r, "web", "d", "10.0.0.4", ttl=9999)
assert next(views) == {"d": "10.0.0.4"}
"#;

#[test]
fn the_recipes_of_the_manual_work_as_they_stand() {
    let _serial = serial(seconds(180));
    let (cluster, gateway) = with_gateway(2);
    let blocks = include_str!("../../docs/coordination.md").split("```python").skip(1);
    let program: String =
        blocks.map(|block| block.split("```").next().unwrap()).chain([USER_OF_RECIPES]).collect();
    let ports = [gateway.port(), cluster.port(0)].map(|port| port.to_string());
    let output = Command::new("timeout")
        .args(["150", "/usr/bin/python3", "-c", &program])
        .args(ports)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
