//! `CLIENT KILL USER`, and the other ways to end the connections of a user.

use super::logins::assert_ends;
use super::{arguments, log_in, ok, refused};
use cluster::{Cluster, Fault, Options, PATIENCE, Server, Setup, seconds, serial, wait_for};

const SHARING: [&str; 2] = ["share-config=yes", "follower-proxy=yes"];

#[test]
fn kill_and_a_lost_channel_close_connections_at_every_member_and_gateway() {
    let _serial = serial(seconds(120));
    let cluster = super::start(2, &SHARING);
    let seeds = format!("seeds=127.0.0.1:{}", cluster.port(0));
    let gateway =
        Server::start(Setup { module: Some(vec!["gateway=yes".into(), seeds]), ..Setup::with_module() });
    let servers = [cluster.server_at(0), cluster.server_at(1), &gateway];
    let mut admin = cluster.connect(1);
    ok(&mut admin, "ACL SETUSER app on >leaked ~* &* +@all");
    ok(&mut admin, "ACL SETUSER other on >secret ~* &* +@all");
    wait_for("the gateway", PATIENCE, || {
        log_in(&gateway, "other secret").is_some_and(|mut it| it.run("SET k v").is_ok())
    });
    let open = |login: &str| {
        servers.map(|server| {
            let mut connection = log_in(server, login).unwrap();
            ok(&mut connection, "SET k v");
            connection
        })
    };
    let (thieves, mut others, of_default) = (open("app leaked"), open("other secret"), open("default any"));

    refused(&mut admin, "CLIENT KILL USER nobody", "No such user");
    ok(&mut admin, "ACL SETUSER app off");
    assert_eq!(admin.run("CLIENT KILL USER app").integer(), 1);
    thieves.into_iter().for_each(|connection| assert_ends(connection, "app"));

    // The user cannot be deleted, and is the caller's own.
    assert!(admin.run("CLIENT KILL USER default").integer() >= 1);
    of_default.into_iter().for_each(|connection| assert_ends(connection, "default"));
    ok(&mut admin, "SET k later");
    others.iter_mut().for_each(|connection| assert_eq!(connection.run("GET k").text(), "later"));

    others.iter_mut().for_each(|connection| drop(connection.run("SUBSCRIBE news")));
    ok(&mut admin, "ACL SETUSER other resetchannels");
    others.into_iter().for_each(|connection| assert_ends(connection, "a subscriber"));

    refused(&mut gateway.connect(), "CLIENT KILL USER other", "closed only at this server");
    assert!(admin.run("CLIENT KILL USER default SKIPME no").integer() >= 1);
    assert_ends(admin, "the caller");
}

#[test]
fn killed_user_gets_nothing_done_at_a_follower_that_lags() {
    let _serial = serial(seconds(120));
    let options = Options { proxied: true, module_arguments: arguments(&SHARING), ..Options::default() };
    let mut cluster = Cluster::start_with(&options);
    cluster.transfer(0);
    let mut admin = cluster.connect(0);
    ok(&mut admin, "ACL SETUSER app on >leaked ~* &* +@all");
    cluster.wait_converged();
    let mut thief = log_in(cluster.server_at(2), "app leaked").unwrap();
    let mut schemer = log_in(cluster.server_at(2), "app leaked").unwrap();
    [&mut thief, &mut schemer].into_iter().for_each(|connection| ok(connection, "SET k old"));

    // Node 2 hears nothing from the leader, misses no heartbeat, and can still forward to it.
    ok(&mut cluster.connect(2), "CONFIG SET raft.election-timeout 60000 raft.request-timeout 20000");
    let own_timeouts = "raft.election-timeout=6000 raft.request-timeout=100";
    assert!(admin.call(&["CONFIG", "SET", "raft.override-config", own_timeouts]).unwrap().is_ok());
    cluster.proxy().set(cluster.id(0), cluster.id(2), Fault::Cut);
    ok(&mut admin, "ACL SETUSER app resetpass >fresh");
    assert!(!admin.run("CLIENT KILL USER app").is_error(""));
    refused(&mut thief, "SET k forged", "NOPERM");
    refused(&mut thief, "PUBLISH news forged", "NOPERM");
    assert_eq!(log_in(cluster.server_at(1), "app fresh").unwrap().run("GET k").text(), "old");
    schemer.send(&["ACL", "SETUSER", "app", ">leaked"]).unwrap();
    cluster.wait_blocked(2, 1);
    cluster.proxy().heal_all();
    [thief, schemer].into_iter().for_each(|connection| assert_ends(connection, "after the lag"));
    // The requests of a node are decided in their order.
    ok(&mut cluster.connect(2), "ACL SETUSER app");
    assert!(log_in(cluster.server_at(0), "app leaked").is_none());
}
