//! `RAFT.GROUP` and `RAFT.SLOTS` as an administrator meets them.

use super::held::{HeldMove, step};
use super::{refuses, small};
use cluster::{Cluster, Deployment, Options, PATIENCE, fetched_server, serial, wait_for};

const LIBRARY: &str = "#!lua name=tools\nredis.register_function('one', function() return 1 end)";

#[test]
fn what_cannot_be_sharded_is_refused_before_anything_changes() {
    let _serial = serial(cluster::PATIENCE);
    let all = Deployment { groups: vec![Cluster::start(1), Cluster::start(1)] };
    let join = |name| format!("RAFT.GROUP JOIN {name} 127.0.0.1:{}", all.groups[0].port(0));
    refuses(&all, 0, "RAFT.SLOTS BALANCE", "this cluster is not a group");
    refuses(&all, 1, &join("b"), "this cluster is not a group");
    all.order(0, "SET k v");
    for (cause, reason, cure) in [
        ("SWAPDB 0 3", "database 3 has 1 keys", "SWAPDB 0 3"),
        (
            "CONFIG SET maxmemory-policy allkeys-lru",
            "use volatile-lru",
            "CONFIG SET maxmemory-policy noeviction",
        ),
        ("CONFIG SET raft.sentinel-clients some", "add FORCE", "CONFIG SET raft.sentinel-clients auto"),
    ] {
        all.order(0, cause);
        refuses(&all, 0, "RAFT.GROUP INIT a", reason);
        all.order(0, cure);
    }
    all.order(0, "RAFT.GROUP INIT a");
    refuses(&all, 0, "RAFT.GROUP INIT c", "is group a already");
    refuses(&all, 1, &join("a"), "has a group 'a' already");
    all.order(1, "SET k v");
    refuses(&all, 1, &join("b"), "only an empty cluster can join");
    all.order(1, "DEL k");
    all.groups[0].client().repeat(&["FUNCTION", "LOAD", LIBRARY]);
    all.order(1, &join("b"));
    assert_eq!(all.order(1, "FCALL one 0"), "1");
    all.groups[1].client().repeat(&["FUNCTION", "LOAD", "REPLACE", &LIBRARY.replace("'one'", "'two'")]);
    refuses(&all, 0, "RAFT.SLOTS MOVE 5 TO b", "the target lacks the function 'one'");
    all.order(1, "FUNCTION FLUSH");
    for (line, reason) in [
        ("RAFT.SLOTS MOVE 5 TO b", "the target lacks the library 'tools'"),
        ("RAFT.SLOTS MOVE 5 TO a", "owns the slots 5 already"),
        ("RAFT.SLOTS MOVE 5 TO c", "the groups are a, b"),
        ("RAFT.SLOTS MOVE 5 b", "use RAFT.SLOTS MOVE from-to .. TO name"),
        ("RAFT.SLOTS CANCEL x", "there is no move 'x'"),
        ("RAFT.GROUP LEAVE", "owns 16384 slots"),
        ("RAFT.GROUP RESUME", "not suspended"),
        ("RAFT.GROUP FORGET b", "group b answers"),
        ("RAFT.STEP * TAKE 5", "malformed"),
    ] {
        refuses(&all, 0, line, reason);
    }
    refuses(&all, 1, "RAFT.SLOTS TAKE 5 FORCE", "group a answers");
    assert_eq!(all.order(1, "RAFT.SLOTS MOVES"), "");
}

#[test]
fn init_asks_before_it_breaks_counted_commands_and_the_only_group_can_stop_being_one() {
    let _serial = serial(2 * PATIENCE);
    let mut all = Deployment { groups: vec![Cluster::start_calm(2)] };
    all.order(0, "CONFIG SET raft.slot-rules count");
    all.order(0, "MSET a 1 b 1");
    refuses(&all, 0, "RAFT.GROUP INIT a", "(1 with keys of several slots)");
    refuses(&all, 0, &format!("RAFT.GROUP FORM a=127.0.0.1:{}", all.groups[0].port(0)), "several slots");
    all.order(0, "RAFT.GROUP INIT a FORCE");
    assert!(all.run(0, "MSET a 2 b 2").is_error("CROSSSLOT"));
    all.order(0, "RAFT.GROUP LEAVE");
    all.order(0, "MSET a 3 b 3");
    refuses(&all, 0, "RAFT.GROUP LEAVE", "this cluster is not a group");

    let cluster = &mut all.groups[0];
    cluster.transfer(1);
    assert!(cluster.connect(1).run("MOVE a 1").integer() == 1 && cluster.client().run("GET b").text() == "3");
    cluster.kill(0);
    cluster.restart(0);
    cluster.wait_converged();
    cluster.transfer(0);
    assert_eq!(all.order(0, "DEL b c"), "1");
    all.order(0, "FLUSHALL");
    all.order(0, "RAFT.GROUP INIT again");
    assert!(all.run(0, "MSET a 2 b 2").is_error("CROSSSLOT"));
}

#[test]
fn the_last_group_becomes_an_ordinary_cluster_with_all_keys_when_the_others_have_left() {
    let _serial = serial(2 * PATIENCE);
    let all = small(2);
    all.order(0, "SET foo kept");
    all.order(0, "RAFT.SLOTS BALANCE a=0 WAIT");
    all.wait_settled();
    refuses(&all, 1, "RAFT.GROUP LEAVE", "owns 16384 slots");
    all.order(0, "RAFT.GROUP LEAVE");
    all.order(1, "RAFT.GROUP LEAVE");
    assert_eq!(all.order(1, "EXISTS foo bar"), "1");
}

#[test]
fn a_target_that_cannot_load_the_values_is_refused() {
    let _serial = serial(cluster::PATIENCE);
    let [valkey, redis] = ["valkey-8.1", "redis-8.0"].map(fetched_server);
    let start =
        |server| Cluster::start_with(&Options { size: 1, server: Some(server), ..Options::default() });
    let deployment = Deployment::of(vec![start(valkey), start(redis)]);
    refuses(&deployment, 0, "RAFT.SLOTS BALANCE", "may not load the values of valkey 8.1");
}

#[test]
fn the_slots_of_a_lost_group_are_taken_and_it_stops_serving_when_it_returns() {
    let _serial = serial(cluster::PATIENCE);
    let mut all = small(2);
    all.order(0, "SET foo old");
    all.order(0, "RAFT.SLOTS BALANCE WAIT");
    all.wait_settled();
    all.groups[1].kill(0);
    wait_for("b to be silent", PATIENCE, || all.order(0, "RAFT.GROUP LIST").contains("SILENT"));
    refuses(&all, 0, "RAFT.GROUP FORGET b", "may own the slots 8192-16383");
    all.order(0, "RAFT.SLOTS TAKE 8192-16383 FORCE");
    all.order(0, "RAFT.GROUP FORGET b");
    assert_eq!(all.order(0, "SETNX foo new"), "1");

    all.groups[1].restart(0);
    wait_for("b to hear of it", PATIENCE, || all.order(1, "RAFT.GROUP LIST").contains("STRANDED"));
    assert!(all.groups[1].connect(0).run("GET foo").is_error("CLUSTERDOWN"));
    all.order(1, "RAFT.GROUP RESUME");
    refuses(&all, 1, "RAFT.SLOTS BALANCE", "RAFT.SLOTS DISCARD 8192-16383");
    all.order(1, "RAFT.SLOTS DISCARD 8192-16383");
    all.order(1, "RAFT.SLOTS BALANCE WAIT");
    assert_eq!(all.order(1, "GET foo"), "new");
}

#[test]
fn take_does_not_serve_the_copies_of_a_broken_move() {
    let _serial = serial(cluster::PATIENCE);
    let mut all = small(2);
    all.groups[0].client().repeat(&["EVAL", "for i = 1, 1000 do redis.call('SET', '{k}' .. i, i) end", "0"]);
    let _held = HeldMove::begin(&all);
    all.groups[0].kill(0);
    wait_for("a and c to be silent", PATIENCE, || {
        all.order(1, "RAFT.GROUP LIST").matches("SILENT").count() == 2
    });
    all.order(1, "RAFT.SLOTS TAKE 0-16383 FORCE");
    assert_eq!(all.order(1, "DBSIZE"), "0");
    assert!(all.order(1, "RAFT.SLOTS MOVES").contains("move held cancelled"));
}

#[test]
fn a_group_is_not_forgotten_while_another_has_a_fence_for_it() {
    let _serial = serial(cluster::PATIENCE);
    let all = small(2);
    let _held = HeldMove::begin(&all);
    wait_for("c to be silent", PATIENCE, || all.order(1, "RAFT.GROUP LIST").contains("SILENT"));
    refuses(
        &all,
        1,
        "RAFT.GROUP FORGET c",
        "may own the slots 0: restore it, or use RAFT.SLOTS TAKE at group a",
    );
}

#[test]
fn a_wait_for_a_move_fails_if_its_target_is_forgotten() {
    let _serial = serial(cluster::PATIENCE);
    let mut all = small(2);
    // This move waits behind the held one.
    let _held = HeldMove::of(&all, "100-16383");
    wait_for("c to be silent", PATIENCE, || all.order(0, "RAFT.GROUP LIST").contains("SILENT"));
    let mut waiting = all.groups[0].connect(0);
    waiting.send(&["RAFT.SLOTS", "MOVE", "1-99", "TO", "b", "WAIT"]).unwrap();
    wait_for("the move", PATIENCE, || all.order(0, "RAFT.SLOTS MOVES").contains("1-99"));
    // `a` can learn of the move from an exchange of maps, before `b` has replied to the request. Once `b` has answered
    // this later command, its earlier reply has been sent too.
    step(&all, 1, &[b"MAP"]);
    all.groups[1].kill(0);
    wait_for("b to be silent", PATIENCE, || all.order(0, "RAFT.GROUP LIST").matches("SILENT").count() == 2);
    all.order(0, "RAFT.GROUP FORGET b");
    let reply = waiting.receive().unwrap();
    assert!(reply.is_error("ERR") && reply.text().contains("no longer listed"), "{reply}");
}

#[test]
fn groups_that_all_have_new_addresses_find_each_other_by_resume() {
    let _serial = serial(cluster::PATIENCE);
    let mut all = small(2);
    all.groups.iter_mut().for_each(|group| group.kill(0));
    all.groups.iter_mut().for_each(|group| group.restart_elsewhere(0));
    let [a, b] = [0, 1].map(|group| format!("127.0.0.1:{}", all.groups[group].port(0)));
    let lists = |group, address: &str| all.order(group, "RAFT.GROUP LIST").contains(address);
    wait_for("each to know its own address", PATIENCE, || lists(0, &a) && lists(1, &b));
    wait_for("both to lead", PATIENCE, || (0..2).all(|at| !all.run(at, "RAFT.STEP * HELLO").is_error("")));
    all.order(0, &format!("RAFT.GROUP RESUME {b}"));
    assert!(lists(0, &b) && lists(1, &a));
}

#[test]
fn a_cluster_joins_by_its_seeds_as_a_user_with_the_documented_rights() {
    let _serial = serial(cluster::PATIENCE);
    let options = |more: &[String]| {
        let usual = ["cluster-user=peer", "cluster-password=secret", "move-pause=60000"].map(String::from);
        Options { size: 1, module_arguments: [&usual, more].concat(), ..Options::default() }
    };
    let mut all = Deployment::of(vec![Cluster::start_with(&options(&[]))]);
    let seeds = format!("group-seeds=127.0.0.1:{}", all.groups[0].port(0));
    all.groups.push(Cluster::start_with(&options(&["group-name=b".into(), seeds])));
    wait_for("the reason", PATIENCE, || all.groups[1].server_at(0).log_text().contains("WRONGPASS"));
    assert!(all.groups[1].connect(0).run("SET foo early").is_error("CLUSTERDOWN"));
    for group in [1, 0] {
        all.order(group, "ACL SETUSER peer on >secret +raft.step +raft.changes");
    }
    wait_for("b to join", PATIENCE, || !all.run(1, "RAFT.GROUP LIST").is_error(""));
    all.order(0, "SET foo v");
    all.order(0, "RAFT.SLOTS BALANCE WAIT");
    assert_eq!(all.order(1, "GET foo"), "v");
}
