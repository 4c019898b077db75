//! The stock commands and tools for slots, on two real groups.

use super::says;
use cluster::{Cluster, Connection, PATIENCE, fetched_server, seconds, serial, wait_for};
use redisraft_frontend::slots::{Map, Slots};
use std::path::Path;
use std::process::Command;

/// Runs `<program> --cluster <action> <node> <options>`, which must succeed, and returns what it has printed.
#[track_caller]
fn tool(program: &Path, action: &str, port: u16, options: &str) -> String {
    let mut command = Command::new(program);
    command.args(["--cluster", action, &format!("127.0.0.1:{port}")]).args(options.split_whitespace());
    let output = command.output().expect("the tool");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    // valkey-cli exits with 0 after a migration that was refused.
    assert!(output.status.success() && !said.contains("failed"), "{action} {options}: {output:?}");
    said
}

fn wait_state(connection: &mut Connection, line: &str, state: &str) {
    wait_for(state, PATIENCE, || {
        connection.run(line).array()[0].text().contains(&format!(" state {state} "))
    });
}

#[test]
fn stock_commands_and_tools_check_and_move_slots() {
    let _serial = serial(seconds(240));
    let [mut a, mut b] = [2, 1].map(Cluster::start_calm);
    let (leader, only) = (a.serving_leader(), b.serving_leader());
    let (mut at_a, mut at_b, port) = (a.connect(leader), b.connect(only), a.port(leader));
    says(&mut at_a, "CLUSTER GETSLOTMIGRATIONS; SET foo 1; SET bar 2", "ERR unknown subcommand; OK; OK");
    for node in [&mut at_a, &mut at_b] {
        says(node, "CONFIG SET raft.move-pause 60000 raft.leader-wait-ms 60000", "OK");
    }
    assert!(!at_a.run("RAFT.GROUP INIT a").is_error(""));
    assert!(!at_b.run(&format!("RAFT.GROUP JOIN b 127.0.0.1:{port}")).is_error(""));
    let [id_a, id_b] = [&mut at_a, &mut at_b].map(|node| node.run("CLUSTER MYID").text());
    let b_owns = |count: i64| {
        wait_for(&format!("b to own {count} slots"), PATIENCE, || {
            [(&a, 0, 16384 - count), (&a, 1, 16384 - count), (&b, 0, count)].iter().all(
                |(group, node, count)| {
                    ["raft_slots_owned", "raft_slots_unswept"].map(|name| group.number(*node, name))
                        == [*count, 0]
                },
            )
        });
        let said = tool(Path::new("redis-cli"), "check", port, "");
        assert!(said.contains("2 keys in 2 masters") && said.contains("All 16384 slots covered"), "{said}");
    };

    let migrate = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 9 12182 12182 NODE {id_b}");
    let mut user = a.connect(leader);
    says(
        &mut at_a,
        "ACL SETUSER app on >secret +cluster; ACL SETUSER mover on >secret +raft.slots",
        "OK; OK",
    );
    says(
        &mut user,
        &format!("AUTH app secret; {migrate}; AUTH mover secret; {migrate}"),
        "OK; NOPERM; OK; OK",
    );
    wait_state(&mut at_a, "CLUSTER GETSLOTMIGRATIONS", "success");
    b_owns(11);
    says(&mut at_b, "GET foo; CLUSTER CANCELSLOTMIGRATIONS", "1; ERR No migrations ongoing");
    let name = at_a.run("CLUSTER MIGRATION IMPORT 0 9").text();
    wait_state(&mut at_a, &format!("CLUSTER MIGRATION STATUS ID {name}"), "completed");
    b_owns(1);

    let program = fetched_server("valkey-9.1").with_file_name("env/bin/valkey-cli");
    for (action, options, count) in [
        (
            "reshard",
            format!("--cluster-from {id_a} --cluster-to {id_b} --cluster-slots 100 --cluster-yes"),
            101,
        ),
        ("rebalance", String::new(), 8192),
        ("rebalance", format!("--cluster-weight {id_b}=0"), 0),
    ] {
        tool(&program, action, port, &format!("{options} --cluster-use-atomic-slot-migration"));
        b_owns(count);
    }

    // A move from a group that is down stays open. It cannot be asked for then, so it is put into the map.
    (0..2).for_each(|node| a.kill(node));
    let log = at_b.run("RAFT.CHANGES 1");
    let mut effects = log.array()[1].array().iter().flat_map(|entry| entry.array()[1].array());
    let stored = effects.rfind(|effect| effect.text().starts_with("SET __raft_slots__")).expect("a map");
    let mut map = Map::decode(stored.array()[2].text().as_bytes()).unwrap();
    map.want("open", &Slots::of([(20, 29)])).unwrap();
    assert!(at_b.call(&[&b"RAFT.DEBUG"[..], b"MAP", &map.encode()]).unwrap().is_ok());
    says(&mut at_b, "CLUSTER MIGRATION CANCEL ALL", "1");
    wait_state(&mut at_b, "CLUSTER MIGRATION STATUS ID open", "canceled");
}
