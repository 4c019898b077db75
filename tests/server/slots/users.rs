//! Real groups have the same users. The test writes their maps.

use super::says;
use super::stage::node;
use crate::backups::back_up;
use crate::sharing::roles::has_roles;
use crate::sharing::{log_in, users};
use cluster::{CALM, Cluster, Options, PATIENCE, Server, Setup, require, seconds, serial, wait_for};
use redisraft_frontend::slots::{Group, Map};

const ARGUMENTS: [&str; 3] = ["share-config=yes", "cluster-user=peer", "cluster-password=first"];
const PEER: &str = "--user peer on >first +raft.node +raft.info +raft.users";

fn start(size: usize, user: &str) -> Cluster {
    let module_arguments = CALM.iter().chain(&ARGUMENTS).map(|it| it.to_string()).collect();
    let server_arguments = Some(PEER.into());
    let mut cluster =
        Cluster::start_with(&Options { size, module_arguments, server_arguments, ..Options::default() });
    cluster.transfer(0);
    says(&mut cluster.connect(0), &format!("ACL SETUSER {user} on >secret +@all"), "OK");
    cluster
}

fn report(cluster: &Cluster) -> Group {
    let nodes = cluster.ports().into_iter().flat_map(node).collect();
    Group { cluster_id: cluster.field(0, "raft_dbid"), nodes, ..Group::default() }
}

fn store(cluster: &Cluster, map: &Map) {
    assert!(cluster.connect(0).call(&[&b"RAFT.DEBUG"[..], b"MAP", &map.encode()]).unwrap().is_ok());
}

fn wait_users(server: &Server, names: &str) {
    wait_for(names, PATIENCE, || users(&mut server.connect()).join(" ") == names);
}

fn is_pending(server: &Server, line: &str, reason: &str) {
    let reply = server.connect().run(line).text();
    assert!(reply.starts_with("PENDING") && reply.contains(reason), "{line}: {reply}");
}

#[test]
fn users_hold_in_groups_that_join_were_down_or_are_restored_and_none_comes_back() {
    let _serial = serial(seconds(300));
    let (mut a, mut b, c) = (start(1, "ann"), start(1, "own"), start(3, "own"));
    let mut map = Map::new("d", "a", &report(&a).cluster_id, report(&a).nodes);
    let mut of_b = map.admit("b", report(&b)).unwrap();
    says(&mut b.connect(0), "ACL SETUSER ann on >own +@all", "OK");
    let [mut own_ann, mut peer] = ["ann own", "peer first"].map(|it| log_in(b.server_at(0), it).unwrap());
    store(&a, &map);
    store(&b, &of_b);
    says(&mut b.connect(0), "ACL SETUSER bob on >secret +@all", "OK");
    assert!(
        own_ann.call(&["PING"]).is_err() && peer.call(&["PING"]).is_ok(),
        "the deployment's users decide"
    );
    assert_eq!([&a, &b].map(|it| users(&mut it.connect(0)).join(" ")), ["ann bob default peer"; 2]);
    let mut killed = log_in(b.server_at(0), "bob secret").unwrap();
    assert_eq!(a.connect(0).run("CLIENT KILL USER bob").integer(), 0);
    assert!(killed.call(&["PING"]).is_err(), "a kill reaches all groups");
    let home = tempfile::tempdir().unwrap();
    says(&mut b.connect(0), &format!("CONFIG SET raft.backup-dir {}", home.path().display()), "OK");
    std::fs::copy(back_up(b.server_at(0)), home.path().join("dump.rdb")).unwrap();

    // Each changes users while the other is down, and only b can call afterwards.
    b.kill(0);
    for line in ["ACL DELUSER ann bob", "ACL SETUSER bob on >new +@all", "ACL SETUSER peer >second"] {
        is_pending(a.server_at(0), line, "group b: cannot connect");
    }
    assert!(a.connect(0).run("CLIENT KILL USER bob").text().contains("may be open in others"));
    a.kill(0);
    b.restart(0);
    b.server_at(0).wait_leading();
    let mut former_bob = log_in(b.server_at(0), "bob secret").unwrap();
    for line in ["ACL SETUSER ann ~k", "ACL SETUSER ann ~l", "ACL SETUSER eve"] {
        is_pending(b.server_at(0), line, "group a");
    }
    let given =
        a.server_at(0).setup().module.iter().flatten().map(|it| it.replace("=first", "=second")).collect();
    a.server(0).set_module_arguments(given);
    a.restart(0);
    [&a, &b].iter().for_each(|it| wait_users(it.server_at(0), "bob default eve peer"));
    assert!(former_bob.call(&["PING"]).is_err() && log_in(b.server_at(0), "bob secret").is_none());

    // A late joiner needs several pages. Its follower deletes a user in all groups.
    says(&mut a.connect(0), &format!("ACL SETUSER eve ~{}", "k".repeat(140_000)), "OK");
    store(&c, &map.admit("c", report(&c)).unwrap());
    of_b.merge(&map);
    store(&a, &map);
    store(&b, &of_b);
    wait_users(c.server_at(1), "bob default eve peer");
    let open = [&a, &b, &c].map(|it| log_in(it.server_at(0), "bob new").unwrap());
    says(&mut c.connect(1), "ACL DELUSER bob eve nobody", "2");
    open.into_iter().for_each(|mut connection| assert!(connection.call(&["PING"]).is_err()));

    // A clone of b learns of the deletions, and tells nothing.
    let setup = ARGUMENTS.iter().fold(Setup::with_module(), |it, word| it.module_argument(word));
    let clone = Server::start(setup.directory(home.path()));
    assert!(clone.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    wait_users(&clone, "default peer");
    is_pending(&clone, "ACL SETUSER tester", "RAFT.GROUP RESUME");

    says(&mut c.connect(2), "CONFIG SET raft.share-config no", "OK");
    is_pending(a.server_at(0), "ACL SETUSER last", "group c has raft.share-config no");
    says(&mut c.connect(0), "CONFIG SET raft.share-config yes", "OK");
    [a.server_at(0), b.server_at(0), c.server_at(2)]
        .iter()
        .for_each(|it| wait_users(it, "default last peer"));
    wait_users(&clone, "default last peer tester");
}

#[test]
fn what_two_groups_revoke_of_one_user_while_they_are_apart_stays_revoked() {
    let _serial = serial(seconds(300));
    let (mut a, mut b) = (start(1, "ann"), start(1, "own"));
    let mut map = Map::new("d", "a", &report(&a).cluster_id, report(&a).nodes);
    let of_b = map.admit("b", report(&b)).unwrap();
    store(&a, &map);
    store(&b, &of_b);
    says(&mut b.connect(0), "ACL SETUSER ann >second >third ~k", "OK");

    b.kill(0);
    is_pending(a.server_at(0), "ACL SETUSER ann <secret -dbsize", "group b");
    a.kill(0);
    b.restart(0);
    b.server_at(0).wait_leading();
    is_pending(b.server_at(0), "ACL SETUSER ann <second -time", "group a");
    a.restart(0);
    for group in [&a, &b] {
        // A login that is revoked before it is confirmed gets no reply.
        let is_refused = |password: &&str| {
            !group.connect(0).call(&["AUTH", "ann", password]).is_ok_and(|reply| reply.is_ok())
        };
        wait_for("both revocations", PATIENCE, || {
            ["secret", "second"].iter().all(is_refused) && !is_refused(&"third")
        });
        let mut ann = log_in(group.server_at(0), "ann third").unwrap();
        assert!(ann.run("DBSIZE").is_error("NOPERM") && ann.run("TIME").is_error("NOPERM"));
        let listed = ann.run("ACL LIST").text();
        assert!(listed.contains(" ~k ") && !listed.contains("revoked"), "{listed}");
    }
    says(&mut a.connect(0), "ACL SETUSER ann >second +time", "OK");
    assert!(!log_in(b.server_at(0), "ann second").unwrap().run("TIME").is_error(""));
}

#[test]
fn a_user_who_was_given_a_deleted_role_does_not_get_the_next_one_of_that_name() {
    let _serial = serial(seconds(300));
    require!(has_roles(), "ACL roles");
    let (mut a, mut b) = (start(1, "ann"), start(1, "own"));
    let mut map = Map::new("d", "a", &report(&a).cluster_id, report(&a).nodes);
    let of_b = map.admit("b", report(&b)).unwrap();
    store(&a, &map);
    store(&b, &of_b);
    says(&mut b.connect(0), "ACL SETROLE staff ~* +get", "OK");

    b.kill(0);
    is_pending(a.server_at(0), "ACL DELROLE staff", "group b");
    a.kill(0);
    b.restart(0);
    b.server_at(0).wait_leading();
    is_pending(b.server_at(0), "ACL SETUSER zed on >secret role=staff", "group a");
    a.restart(0);
    wait_users(a.server_at(0), "ann default peer zed");
    wait_for("the deletion", PATIENCE, || b.connect(0).run("ACL ROLES").array().is_empty());

    says(&mut a.connect(0), "ACL SETROLE staff ~* +@all", "OK");
    for group in [&a, &b] {
        assert!(log_in(group.server_at(0), "zed secret").unwrap().run("DBSIZE").is_error("NOPERM"));
    }
}
