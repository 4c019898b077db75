//! `DEBUG RELOAD` and `DEBUG LOADAOF` rebuild the leader's dataset from its snapshot and log.

use cluster::load::Load;
use cluster::{Cluster, PATIENCE, Server, Setup, millis, seconds, serial, wait_for};

#[test]
fn the_dataset_comes_back_with_its_expired_keys_and_in_the_encodings_of_a_dump() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.leader();
    let mut client = cluster.connect(leader);
    let [add, remove] = ["SADD set 1 2", "SREM set"].map(|start| format!("{start} {}", "x".repeat(100)));
    for line in ["DEBUG SET-ACTIVE-EXPIRE 0", &add, &remove, "SADD expired old", "PEXPIRE expired 1"] {
        assert!(!client.run(line).is_error(""), "{line}");
    }
    std::thread::sleep(millis(5));
    assert!(client.run("DEBUG LOADAOF").is_ok());
    assert_ne!(client.run("OBJECT ENCODING set").text(), "intset", "the log has the same history");
    assert!(client.run("DEBUG RELOAD").is_ok());
    assert_eq!(client.run("OBJECT ENCODING set").text(), "intset");
    // The followers would add to the old set if the leader had dropped it by itself.
    assert_eq!(client.run("SADD expired new").integer(), 1);
    cluster.wait_converged();
    assert_eq!(cluster.server(leader).log_text().matches("reloading the dataset").count(), 2);
}

#[test]
fn reloads_under_load_lose_nothing() {
    let _serial = serial(seconds(180));
    let mut cluster = Cluster::start_calm(3);
    let load = Load::start(&cluster.ports(), 4);
    for command in ["DEBUG RELOAD", "DEBUG LOADAOF"].repeat(3) {
        load.wait_for_more(100);
        wait_for("a reload", PATIENCE, || {
            let leader = cluster.leader();
            cluster.connect(leader).run(command).is_ok()
        });
    }
    load.wait_for_more(100);
    cluster.finish(load);
}

#[test]
fn only_a_leader_reloads_and_only_for_those_who_may_debug() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    assert!(cluster.connect(follower).run("DEBUG RELOAD").is_error("ERR only the leader"));
    let mut client = cluster.connect(leader);
    assert!(
        client.run("ACL SETUSER other on nopass ~* +@all -debug").is_ok()
            && client.run("AUTH other any").is_ok()
    );
    assert!(client.run("DEBUG RELOAD").is_error("NOPERM"));
    for (setting, refusal) in [("no", "ERR DEBUG command not allowed"), ("local", "ERR only the leader")] {
        let server = Server::start(
            Setup::with_module().server_arguments(&format!("--enable-debug-command {setting}")),
        );
        assert!(server.connect().run("DEBUG LOADAOF").is_error(refusal), "{setting}");
    }
}
