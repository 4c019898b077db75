//! `RAFT.GROUP FORM` creates a deployment from new nodes, and from clusters that are empty, restored or loaded from
//! dumps.

use crate::backups::back_up;
use crate::upgrade::former_module;
use cluster::{Cluster, Deployment, Options, PATIENCE, Server, Setup, Value};
use cluster::{encode, millis, number_of, seconds, serial, wait_for};
use redisraft_frontend::slots::{Map, Slots};
use redisraft_resp::key_slot;

const LIBRARY: &str = "#!lua name=shop\nredis.register_function('one', function() return 1 end)";

pub fn single(module_arguments: &[&str]) -> Options {
    let all = ["move-pause=60000", "leader-wait-ms=60000"].iter().chain(module_arguments);
    Options { size: 1, module_arguments: all.map(|it| it.to_string()).collect(), ..Options::default() }
}

/// Starts one node for each group. The nodes belong to no cluster yet.
pub fn apart(count: usize, options: &Options) -> Deployment {
    Deployment { groups: (0..count).map(|_| Cluster::start_apart(options)).collect() }
}

/// Builds the `RAFT.GROUP FORM` command that names the first node of each group. The first groups get the ranges in
/// `slots`.
pub fn command(deployment: &Deployment, slots: &[&str], options: &str) -> String {
    let group = |(at, group): (usize, &Cluster)| {
        format!("{}=127.0.0.1:{} {} ", Deployment::name(at), group.port(0), slots.get(at).unwrap_or(&""))
    };
    format!(
        "RAFT.GROUP FORM {}{options}",
        deployment.groups.iter().enumerate().map(group).collect::<String>()
    )
}

/// Sends a command to the first node. Retries while there is no leader, as in a cluster that was just founded.
pub fn send(deployment: &Deployment, line: &str) -> Value {
    let mut reply = Value::Nil;
    wait_for("a leader at the first node", PATIENCE, || {
        let mut connection = deployment.groups[0].connect(0);
        connection.set_timeout(3 * PATIENCE).unwrap();
        reply = connection.run(line);
        !["CLUSTERDOWN", "LOADING", "MOVED"].iter().any(|code| reply.is_error(code))
    });
    reply
}

#[track_caller]
pub fn form(deployment: &Deployment, slots: &[&str], options: &str) -> String {
    let reply = send(deployment, &command(deployment, slots, options)).text();
    assert!(reply.starts_with("OK"), "{reply}");
    reply
}

#[track_caller]
pub fn refuse(deployment: &Deployment, slots: &[&str], options: &str, reason: &str) {
    let reply = send(deployment, &command(deployment, slots, options));
    assert!(reply.is_error("ERR") && reply.text().contains(reason), "{reply}");
}

pub fn set_keys(deployment: &Deployment, value: &str) {
    let mut client = deployment.client();
    (0..60).for_each(|key| assert!(client.run(&format!("SET key{key} {value}")).is_ok()));
}

/// Asserts that each key of [`set_keys`] has this value, and that no group holds an extra copy of such a key.
#[track_caller]
pub fn assert_keys(deployment: &Deployment, value: &str) {
    let mut client = deployment.client();
    (0..60).for_each(|key| assert_eq!(client.run(&format!("GET key{key}")).text(), value, "key{key}"));
    deployment.wait_settled();
    let held = |group| deployment.order(group, "RAFT.DEBUG EXEC KEYS key*").split_whitespace().count();
    assert_eq!((0..deployment.groups.len()).map(held).sum::<usize>(), 60);
}

/// Starts a node that loads this dump and belongs to no cluster.
fn with_dump(file: &std::path::Path) -> Cluster {
    let mut cluster = Cluster::start_apart(&single(&[]));
    cluster.kill(0);
    std::fs::copy(file, cluster.server_at(0).directory().join("dump.rdb")).unwrap();
    cluster.restart(0);
    cluster
}

/// Starts a node from a plain server's dump. The dump has a function library, and the keys of [`set_keys`] that are in
/// `slots`.
fn with_plain_dump(slots: &str) -> Cluster {
    let (plain, slots) = (Server::start(Setup::plain()), slots.parse::<Slots>().unwrap());
    let mut connection = plain.connect();
    for key in (0..60).map(|key| format!("key{key}")).filter(|key| slots.contains(key_slot(key.as_bytes()))) {
        assert!(connection.run(&format!("SET {key} dumped")).is_ok());
    }
    assert_eq!(connection.call(&["FUNCTION", "LOAD", LIBRARY]).unwrap().text(), "shop");
    assert!(connection.run("SAVE").is_ok());
    with_dump(&plain.directory().join("dump.rdb"))
}

#[test]
fn new_nodes_become_groups_with_equal_shares_by_one_command() {
    let _serial = serial(seconds(240));
    let mut deployment = apart(3, &single(&["share-config=yes", "election-timeout=20000"]));
    let seed = format!("CONFIG SET raft.seeds 127.0.0.1:{}", deployment.groups[1].port(0));
    let follower = deployment.groups[1].grow();
    assert!(deployment.groups[1].connect(follower).run(&seed).is_ok());

    // The replies keep their order, although the server does not block this client.
    let (mut connection, line) = (deployment.groups[0].connect(0), command(&deployment, &[], ""));
    let words: Vec<&str> = line.split_whitespace().collect();
    connection.set_timeout(3 * PATIENCE).unwrap();
    connection.send_raw(&[encode(&["ECHO", "1"]), encode(&words), encode(&["ECHO", "2"])].concat()).unwrap();
    let [before, reply, after] = [(); 3].map(|()| connection.receive().unwrap().text());
    assert_eq!([before, after, connection.run("ECHO 3").text()], ["1", "2", "3"]);
    assert!(reply.starts_with("OK a: 5461 slots (0-5460)") && reply.contains("b: 5462 slots"), "{reply}");

    deployment.groups[1].wait_voting(2);
    set_keys(&deployment, "new");
    assert!(form(&deployment, &[], "").starts_with("OK these groups were formed already"));
    refuse(&deployment, &["0-9"], "", "in which group a has the slots 0-5460");
    deployment.order(2, "RAFT.SLOTS MOVE 0-999 TO c WAIT");
    assert_keys(&deployment, "new");
    wait_for("shared users", PATIENCE, || deployment.run(2, "ACL SETUSER ann on").is_ok());

    deployment.groups.push(Cluster::start_apart(&single(&[])));
    refuse(&deployment, &[], "", "FORM makes a new one");
    assert_eq!(deployment.groups[3].field(0, "raft_state"), "uninitialized");
}

#[test]
fn form_from_plain_dumps_deletes_keys_of_other_slots_only_with_force() {
    let _serial = serial(seconds(240));
    let [low, high] = ["0-8191", "8192-16383"];
    let groups = vec![with_plain_dump(low), with_plain_dump("0-16383"), Cluster::start_apart(&single(&[]))];
    let deployment = Deployment { groups };
    refuse(&deployment, &[], "", "the slots 0-16383 have two owners, a and b");
    refuse(&deployment, &[low, "8193-16383"], "", "the slots 8192 have no owner");
    refuse(&deployment, &[high, low], "", "a has keys in the slots");
    refuse(&deployment, &[low, high], "", "b has keys in the slots");
    assert!(deployment.run(0, "RAFT.GROUP LIST").text().contains("is not a group"));
    assert!(form(&deployment, &[low, high], "FORCE").contains("c: 0 slots"));
    assert_keys(&deployment, "dumped");
    // Slots can move to the empty cluster only if `FORM` has given it the library.
    deployment.order(0, "RAFT.SLOTS BALANCE WAIT");
    assert_keys(&deployment, "dumped");
}

#[test]
fn form_counts_the_keys_and_gives_slots_to_a_node_without_its_dump_only_with_force() {
    let _serial = serial(seconds(240));
    let slots = ["0-8191", "8192-16383"];
    let forgotten =
        || Deployment { groups: vec![with_plain_dump(slots[0]), Cluster::start_apart(&single(&[]))] };
    let mut deployment = forgotten();
    let refusal = format!("b=127.0.0.1:{} would own slots without any key", deployment.groups[1].port(0));
    (0..2).for_each(|_| refuse(&deployment, &slots, "", &refusal));
    deployment.groups[1] = with_plain_dump(slots[1]);
    let low = (0..60).filter(|key| key_slot(format!("key{key}").as_bytes()) < 8192).count();
    assert!(form(&deployment, &slots, "").ends_with(&format!("keys: {low} in a, {} in b", 60 - low)));
    assert_keys(&deployment, "dumped");
    assert!(form(&forgotten(), &slots, "FORCE").ends_with(&format!("keys: {low} in a, 0 in b")));
}

#[test]
fn restored_groups_are_formed_only_from_backups_that_have_all_slots() {
    let _serial = serial(seconds(240));
    let (original, home) = (apart(2, &single(&[])), tempfile::tempdir().unwrap());
    form(&original, &[], "");
    let back_up_group = |group: usize| {
        original.order(group, &format!("CONFIG SET raft.backup-dir {}", home.path().display()));
        back_up(original.groups[group].server_at(0))
    };
    set_keys(&original, "saved");
    let early = [0, 1].map(back_up_group);
    original.order(0, "RAFT.SLOTS MOVE 0-4095 TO b WAIT");
    original.wait_settled();
    let late = [0, 1].map(back_up_group);

    let mut copy = Deployment { groups: [&late[0], &early[1]].map(|it| with_dump(it.as_ref())).into() };
    refuse(&copy, &[], "FORCE", "slots 0-4095 have no owner: group b has received slots after its backup");
    copy.groups = [&early[0], &late[1]].map(|it| with_dump(it.as_ref())).into();
    assert!(form(&copy, &[], "").contains("a: 4096 slots (4096-8191)"));
    assert_keys(&copy, "saved");
    set_keys(&copy, "changed");
    assert_keys(&original, "saved");
}

/// Returns this group's version of the initial map, in which `a` and `b` each own half of the slots.
fn first_map(deployment: &Deployment, group: usize) -> String {
    let alone = |group| {
        let reply = deployment.run(group, "RAFT.STEP * CANDIDATE");
        Map::decode(reply.array()[0].text().as_bytes()).unwrap().own().clone()
    };
    let mut map = Map::new("begun", "a", &alone(group).cluster_id, Vec::new());
    map.name = Deployment::name(group).into();
    map.owners = map.owners.with(&Slots::of([(8192, 16383)]), "b", 1);
    map.groups = [("a".into(), alone(0)), ("b".into(), alone(1))].into();
    String::from_utf8(map.encode()).unwrap()
}

#[test]
fn repeated_form_finishes_the_deployment_that_was_begun() {
    let _serial = serial(seconds(240));
    let deployment = Deployment { groups: [(); 2].map(|()| Cluster::start_with(&single(&[]))).into() };
    let become_group = |group: usize, map: &str| {
        deployment.groups[group].client().repeat(&["RAFT.STEP", "*", "BECOME", map, "true"]).text()
    };
    let maps = [0, 1].map(|group| first_map(&deployment, group));
    assert!(become_group(0, &maps[1]).contains("another cluster has this address"));
    deployment.order(1, "RAFT.STEP * PREPARE false");
    assert_eq!([(); 2].map(|()| become_group(1, &maps[1])), ["", ""]);
    assert!(become_group(1, &maps[1].replace("begun", "rival")).contains("has become group b meanwhile"));

    // A client writes to the cluster that is not a group yet. The slot of `foo` is 12182.
    deployment.order(0, "SET foo early");
    assert!(become_group(0, &maps[0]).contains("has got 1 keys meanwhile"));
    refuse(&deployment, &[], "", "a has keys in the slots 12182");
    deployment.order(0, "DEL foo");
    form(&deployment, &[], "");
    assert!(deployment.order(0, "RAFT.STEP * MAP").contains(" begun a "));
    set_keys(&deployment, "whole");
    assert_keys(&deployment, "whole");
}

fn kill_during_form(round: u64) {
    let mut deployment = apart(3, &single(&[]));
    let (line, victim) = (command(&deployment, &[], ""), round as usize % 3);
    let mut first = deployment.groups[0].connect(0);
    first.send(&line.split_whitespace().collect::<Vec<_>>()).unwrap();
    std::thread::sleep(millis(round * 37 % 250));
    deployment.groups[victim].kill(0);
    deployment.groups[victim].restart(0);
    // The first command may still be running.
    wait_for("a FORM that succeeds", PATIENCE, || {
        let reply = send(&deployment, &line).text();
        println!("round {round}: {reply}");
        reply.starts_with("OK")
    });
    set_keys(&deployment, "whole");
    deployment.order(0, "RAFT.SLOTS MOVE 5000-11000 TO c WAIT");
    assert_keys(&deployment, "whole");
}

/// Set `ROUNDS=60` to kill each node at many different moments.
#[test]
fn form_can_be_repeated_after_a_crash() {
    let rounds = number_of("ROUNDS", 1);
    let _serial = serial(seconds(240 * rounds));
    (3..3 + rounds).for_each(kill_during_form);
}

#[test]
fn form_gives_no_user_more_than_its_rights() {
    let _serial = serial(seconds(120));
    let deployment = Deployment { groups: vec![Cluster::start_with(&single(&[]))] };
    let as_user = |rights: &str, line: &str| {
        deployment.order(0, &format!("ACL SETUSER ann reset on nopass {rights}"));
        let mut connection = deployment.groups[0].connect(0);
        assert!(connection.run("AUTH ann any").is_ok());
        connection.run(line)
    };
    assert!(as_user("+raft.group", &command(&deployment, &[], "")).is_error("NOPERM"));
    assert!(
        as_user("+raft.group +raft.cluster", &command(&deployment, &[], "FROM backups")).is_error("NOPERM")
    );
    for step in ["CANDIDATE", "CENSUS 0-9 0", "PREPARE true", "BECOME map false"] {
        assert!(as_user("+raft.step", &format!("RAFT.STEP * {step}")).is_error("NOPERM"), "{step}");
    }
    deployment.order(0, "ACL SETUSER joiner on >secret +raft.node +raft.step");
    deployment.order(0, "CONFIG SET raft.cluster-user joiner raft.cluster-password secret");
    refuse(&deployment, &[], "", "raft.cluster-user needs");
    deployment.order(0, "ACL SETUSER joiner +raft.group");
    deployment.order(0, "CONFIG SET raft.sentinel-clients all");
    refuse(&deployment, &[], "", "has Sentinel clients");
    form(&deployment, &[], "FORCE");
}

#[test]
fn nodes_of_both_releases_form_a_deployment_whichever_is_asked() {
    let _serial = serial(seconds(240));
    for libraries in [[None, Some(former_module())], [Some(former_module()), None]] {
        let groups = libraries.map(|library| Cluster::start_apart(&Options { library, ..single(&[]) }));
        let deployment = Deployment { groups: groups.into() };
        form(&deployment, &[], "");
        set_keys(&deployment, "formed");
        assert_keys(&deployment, "formed");
    }
}
