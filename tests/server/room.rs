//! The warnings that disk or memory will not suffice for the next snapshot.

use cluster::load::noise;
use cluster::{PATIENCE, Server, Setup, can_mount, require, seconds, serial, wait_for};
use std::fs;

const MIB: u64 = 1 << 20;

fn number(server: &Server, field: &str) -> i64 {
    server.field(field).parse().expect("a number")
}

/// The notes of `RAFT.STATUS`, each on one line.
fn status(server: &Server) -> String {
    server.connect().run("RAFT.STATUS").text().split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The second node has a disk of 32 MiB as its `dir`, and sees a control group whose files the test writes.
#[test]
fn shortages_of_disk_and_memory_are_shown_at_every_node_until_there_is_room() {
    require!(can_mount(), "a disk of its own");
    let _serial = serial(seconds(120));
    let group = tempfile::tempdir().expect("a directory");
    let limit_memory = |bytes: u64| {
        let (usage, limit) = (100 * MIB, 100 * MIB + bytes);
        let of_version_1 = [("memory/memory.limit_in_bytes", limit), ("memory/memory.usage_in_bytes", usage)];
        fs::create_dir_all(group.path().join("memory")).expect("a directory");
        for (name, number) in
            [("memory.max", limit), ("memory.current", usage)].into_iter().chain(of_version_1)
        {
            fs::write(group.path().join(name), number.to_string()).expect("written");
            fs::write(group.path().join(name).with_file_name("memory.stat"), "").expect("written");
        }
    };
    limit_memory(64 * MIB);
    let setup = || {
        let settings = ["log-segment-size=256kb", "log-max-file-size=8mb"].into_iter().chain(cluster::CALM);
        settings.fold(Setup::with_module(), Setup::module_argument)
    };
    let mounts = format!(
        "mount -t tmpfs -o size=32m tmpfs \"$PWD\" && cd \"$PWD\" && mount --bind {} /sys/fs/cgroup",
        group.path().display()
    );
    let (leader, small) = (Server::start(setup()), Server::start(Setup { mounts: Some(mounts), ..setup() }));
    assert_eq!(number(&small, "raft_disk_needed_bytes"), -1);
    assert!(leader.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    leader.wait_leading();
    assert!(leader.connect().call(&["SET", "key", &noise(1, 2 << 20)]).expect("a reply").is_ok());
    assert!(small.connect().run(&format!("RAFT.CLUSTER JOIN {}", leader.address())).text().starts_with("OK"));
    wait_for("the key", PATIENCE, || small.connect().run("RAFT.DEBUG EXEC EXISTS key").text() == "1");
    assert!(small.connect().run("RAFT.DEBUG COMPACT").is_ok());
    wait_for("the forecast for 8 MiB of log and 2 of dump", PATIENCE, || {
        (10..12).contains(&((number(&small, "raft_disk_needed_bytes") + 100_000) >> 20))
    });
    assert_eq!(number(&small, "raft_memory_free_bytes"), 64 << 20);
    assert!(!status(&leader).contains("snapshot"), "{}", status(&leader));

    let filler = format!("/proc/{}/cwd/filler", small.pid().expect("it runs"));
    let free = number(&small, "raft_disk_free_bytes") as u64;
    fs::write(&filler, vec![1; (free - 9 * MIB) as usize]).expect("there is room");
    limit_memory(4096);
    let note = format!("* at {}, the next snapshot needs ", small.address());
    for server in [&leader, &small] {
        wait_for("both warnings", PATIENCE, || status(server).matches(&note).count() == 2);
        let text = status(server);
        assert!(text.starts_with("Healthy") && text.contains("on the log's disk"), "{text}");
        assert!(text.contains("4096 B are left: raise the group's limit"), "{text}");
    }
    let metrics = small.connect().run("CLUSTER INFO").text();
    assert!(
        metrics.contains("raft_disk_shortage:1\r") && metrics.contains("raft_memory_shortage:1\r"),
        "{metrics}"
    );
    assert_eq!(leader.field("raft_disk_shortage") + &leader.field("raft_memory_shortage"), "");

    fs::remove_file(&filler).expect("removed");
    limit_memory(64 * MIB);
    wait_for("their end", PATIENCE, || !status(&leader).contains("snapshot"));
    assert_eq!(small.log_text().matches("<raft> the next snapshot needs").count(), 2, "each is logged once");
}
