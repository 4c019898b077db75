//! No node goes on after a command of the log has failed, unless sound logs have that failure.

use crate::removed::without;
use crate::restore::{ask, run_all};
use cluster::{Cluster, Options, PATIENCE, Server, Setup, encode, fetched_server, seconds, serial, wait_for};
use redisraft_storage::log::{Entry, Kind, Log, WriteRequest};

/// A cluster of one whose server has the stand-in for other modules.
fn lone_voter() -> Cluster {
    let library = cluster::built::other_module();
    let server_arguments = Some(format!("--loadmodule {} types", library.display()));
    Cluster::start_with(&Options { size: 1, server_arguments, ..Options::default() })
}

/// Ends the only node, and appends an entry with these commands to its log. Returns the entry's index.
fn append(cluster: &mut Cluster, commands: &str) -> u64 {
    cluster.kill(0);
    let mut log = Log::open(&cluster.log_directory(0), Default::default(), Box::new(|| ())).expect("a log").0;
    let words = commands.split(';').map(|line| line.split_whitespace().collect::<Vec<_>>());
    let payload: Vec<u8> = words.flat_map(|words| encode(&words)).collect();
    let index = log.last_index() + 1;
    let entries = vec![Entry::new(index, log.hard_state().term, Kind::Normal, payload.into())];
    log.submit(WriteRequest { id: 1, entries, ..WriteRequest::default() });
    wait_for("the disk", PATIENCE, || log.durable().expect("a disk") == 1);
    index
}

/// Waits until the server has ended for a command of the log.
fn assert_ends(server: &mut Server, what: &str) {
    wait_for(&format!("the server to end at {what}"), PATIENCE, || server.has_exited());
    let log = server.log_text();
    assert!(log.contains("panicked sending an error to its"), "{what}: {log}");
}

#[test]
fn a_voter_ends_at_a_command_that_fails_wherever_that_stands() {
    let _serial = serial(seconds(240));
    for commands in [
        "NEWER k",
        "MOVE text 99",
        "MULTI; INCR text; BF.MADD filter 1; EXEC",
        "MULTI; BF.MADD filter 1; INCR text; EXEC",
        // The server would refuse to queue this, and discard the transaction.
        "MULTI; BF.MADD filter 1; GET; SET a 1; EXEC",
        "RESTORE filter 0 newer-format ABSTTL REPLACE ABSTTL",
    ] {
        let mut cluster = lone_voter();
        append(&mut cluster, &format!("SET text word; {commands}"));
        cluster.server(0).relaunch();
        assert_ends(cluster.server(0), commands);
    }
}

#[test]
fn what_valkey_has_misplaced_in_a_log_of_release_0_1_is_left_out_with_a_warning() {
    let _serial = serial(seconds(120));
    let mut cluster = lone_voter();
    // As Valkey 8.1 replicates two scripts of database 0 that find an expired key in database 1.
    let index = append(
        &mut cluster,
        "MSET moved 1 copied 2; MULTI; SELECT 1; UNLINK moved; move moved 1; SET a 3; EXEC; \
         MULTI; UNLINK copied; copy copied copied db 1 replace; SET b 4; EXEC; SELECT 0; MOVE copied 1",
    );
    cluster.restart(0);
    cluster.server(0).wait_leading();
    let mut connection = cluster.connect(0);
    run_all(&mut connection, "SELECT 1");
    assert_eq!(connection.run("MGET a b copied").text(), "3 4 2");
    assert_eq!(cluster.server(0).log_text().matches("a MOVE or COPY of the log is left out").count(), 2);
    run_all(&mut connection, "DEL a");
    let plan = ask(&cluster, 0, &format!("RAFT.RESTORE ENTRY {index}"));
    assert!(!plan.is_error(""), "{plan}");
}

#[test]
fn failing_commands_are_skipped_only_while_the_setting_says_so() {
    let _serial = serial(seconds(120));
    let mut cluster = lone_voter();
    let index = append(&mut cluster, "SET text word; INCR text; SET last 1");
    let mut arguments = cluster.server(0).setup().module.clone().expect("a module");
    arguments.push("skip-failing-commands=yes".into());
    cluster.server(0).set_module_arguments(arguments);
    cluster.restart(0);
    cluster.server(0).wait_leading();
    let mut connection = cluster.connect(0);
    assert_eq!(connection.run("GETDEL last").text(), "1");
    for (skips, behaviour) in [("no", "panic-on-replicas"), ("yes", "ignore")] {
        run_all(&mut connection, &format!("CONFIG SET raft.skip-failing-commands {skips}"));
        let plan = ask(&cluster, 0, &format!("RAFT.RESTORE ENTRY {index}"));
        assert_eq!(plan.is_error(""), skips == "no", "{plan}");
        assert_eq!(plan.text().contains("refused a logged 'incr'"), skips == "no", "{plan}");
        assert_eq!(connection.run("CONFIG GET propagation-error-behavior").array()[1].text(), behaviour);
    }
}

#[test]
fn valkey_follows_without_ping_and_select() {
    let _serial = serial(seconds(120));
    let setup = || {
        let setup = Setup { server: Some(fetched_server("valkey-9.1")), ..Setup::with_module() };
        cluster::CALM.into_iter().fold(setup, Setup::module_argument)
    };
    let leader = Server::start(setup());
    assert!(leader.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    leader.wait_leading();
    run_all(&mut leader.connect(), "MULTI; SET a 1; SET b 2; EXEC");
    let mut follower = Server::spawn(setup().server_arguments(&without("PING SELECT")));
    wait_for("the server", PATIENCE, || follower.log_text().contains("Ready to accept connections"));
    let mut connection = follower.connect();
    run_all(&mut connection, &format!("RAFT.CLUSTER JOIN 127.0.0.1:{}", leader.port()));
    wait_for("its vote", PATIENCE, || follower.field("raft_is_voting") == "yes");
    run_all(&mut leader.connect(), "SET c 3");
    wait_for("the writes", PATIENCE, || connection.run("RAFT.DEBUG EXEC MGET a b c").text() == "1 2 3");
    wait_for("a PING of the idle feed", PATIENCE, || {
        connection.run("CLIENT LIST TYPE master").text().contains("cmd=replconf")
    });
    assert!(connection.run("PING").is_error("ERR unknown command"));
    let mut writer = leader.connect();
    run_all(&mut writer, "SELECT 1");
    writer.send(&["SET", "d", "4"]).expect("sent");
    assert_ends(&mut follower, "a write to database 1");
}
