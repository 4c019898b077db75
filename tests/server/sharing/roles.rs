//! The ACL roles of Valkey 9.2 are shared like users.

use super::{log_in, ok, refused, wait_field};
use crate::gateway::{forwarding, ready, setup};
use cluster::{CALM, Connection, Options, PATIENCE, Server, Setup, require, seconds, serial, wait_for};

pub fn has_roles() -> bool {
    !Server::start(Setup::plain()).connect().run("ACL ROLES").is_error("")
}

fn may(connection: &mut Connection, line: &str) -> bool {
    !connection.run(line).is_error("NOPERM")
}

#[test]
fn a_role_holds_at_every_server_through_a_hand_over_and_a_restart() {
    let _serial = serial(seconds(240));
    require!(has_roles(), "ACL roles");
    let mut cluster =
        forwarding(Options { module_arguments: CALM.map(String::from).into(), ..Options::default() });
    cluster.transfer(0);
    let gateway = ready(setup(&cluster.ports()));
    let mut admin = cluster.connect(1);
    refused(&mut admin, "ACL SETUSER ann role=app", "role does not exist");
    refused(&mut admin, "ACL SETROLE app on", "SETROLE modifier 'on'");
    refused(&mut admin, "ACL SETROLE a,b +get", "commas");
    ok(&mut admin, "ACL SETROLE app ~app:* +@read");
    ok(&mut cluster.connect(0), "ACL SETROLE app +@write");
    ok(&mut admin, "ACL SETUSER ann on >secret role=app");
    refused(&mut admin, "ACL DELROLE app", "is assigned to one or more users");
    wait_for("the user", PATIENCE, || log_in(&gateway, "ann secret").is_some());
    let mut clients =
        [&gateway, cluster.server_at(0), cluster.server_at(2)].map(|it| log_in(it, "ann secret").unwrap());
    for client in &mut clients {
        ok(client, "SET app:1 v");
        assert!(!may(client, "GET other"));
    }

    cluster.kill(2);
    ok(&mut admin, "ACL SETROLE app -@write");
    assert!(clients[..2].iter_mut().all(|client| !may(client, "SET app:1 w")));
    cluster.restart(2);
    cluster.wait_converged();
    cluster.transfer(2);
    let mut client = log_in(cluster.server_at(2), "ann secret").unwrap();
    assert!(!may(&mut client, "SET app:1 w"));
    assert_eq!(client.run("GET app:1").text(), "v");

    ok(&mut admin, "ACL SETUSER ann resetroles");
    assert_eq!(admin.run("ACL DELROLE app missing").integer(), 1);
    assert!(!may(&mut client, "GET app:1"));
    for server in [&gateway, cluster.server_at(0), cluster.server_at(2)] {
        wait_for("the deletion", PATIENCE, || server.connect().run("ACL ROLES").array().is_empty());
        assert_eq!(super::users(&mut server.connect()), ["ann", "default"]);
    }
}

#[test]
fn the_roles_of_a_file_become_those_of_the_cluster() {
    let _serial = serial(seconds(240));
    require!(has_roles(), "ACL roles");
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("users.acl");
    let write =
        |text: &str| std::fs::write(&file, format!("user default on nopass ~* &* +@all\n{text}")).unwrap();
    write("user ann on >secret role=allkeys,b\nrole allkeys ~a +get\nrole b ~b +get (~c +set)\n");
    let server_arguments = Some(format!("--aclfile {}", file.display()));
    let mut cluster = forwarding(Options { size: 2, server_arguments, ..Options::default() });
    let rights = |server: &Server| {
        let mut client = log_in(server, "ann secret").unwrap();
        ["GET a", "GET b", "SET c v", "GET d"].map(|line| may(&mut client, line))
    };
    assert_eq!(rights(cluster.server_at(1)), [true, true, true, false]);

    write("user ann on >secret role=missing\n");
    refused(&mut cluster.connect(0), "ACL LOAD", "role does not exist");
    write("role d ~d +get\nuser ann on >secret role=d\n");
    ok(&mut cluster.connect(0), "ACL LOAD");
    write("role d ~* +@all\nrole stale +get\nuser ann on >secret role=d,stale\n");
    cluster.kill(1);
    cluster.restart(1);
    wait_field(&cluster, 1, "raft_config_shared", "yes");
    cluster.wait_converged();
    for node in 0..2 {
        assert_eq!(rights(cluster.server_at(node)), [false, false, false, true]);
        assert_eq!(cluster.connect(node).run("ACL ROLES").text(), "d");
    }
}
