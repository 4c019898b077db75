//! `RAFT.CHANGES`: the committed writes, at any node.

use cluster::damage::raftlog_tool;
use cluster::{
    CALM, Cluster, Connection, Fault, Options, PATIENCE, Server, Setup, Value, seconds, serial, wait_for,
};
use std::process::{Child, Command};

fn start(size: usize, further: &[&str]) -> Cluster {
    let module_arguments =
        CALM.iter().chain(&["leader-wait-ms=20000"]).chain(further).map(|it| it.to_string()).collect();
    Cluster::start_with(&Options {
        size,
        proxied: true,
        replication: true,
        module_arguments,
        ..Options::default()
    })
}

/// The next index, and the effects of each entry as one line.
fn parts(reply: &Value) -> (i64, Vec<String>) {
    let [next, entries] = reply.array() else { panic!("{reply}") };
    let line =
        |entry: &Value| entry.array()[1].array().iter().map(Value::text).collect::<Vec<_>>().join("; ");
    (next.integer(), entries.array().iter().map(line).collect())
}

fn changes(connection: &mut Connection, arguments: &str) -> (i64, Vec<String>) {
    parts(&connection.run(format!("RAFT.CHANGES {arguments}").trim()))
}

fn block_at_the_end(connection: &mut Connection) {
    let next = changes(connection, "").0.to_string();
    connection.send(&["RAFT.CHANGES", &next, "BLOCK", "0"]).unwrap();
}

#[track_caller]
fn assert_error(reply: Value, start: &str) {
    assert!(reply.is_error(start), "{reply}");
}

/// The program of docs/changes.md.
pub struct Consumer(Child, tempfile::NamedTempFile);

impl Consumer {
    pub fn start(index: i64, ports: &[u16]) -> Consumer {
        let page = include_str!("../../docs/changes.md");
        let program = page.split("```python").nth(1).unwrap().split("```").next().unwrap();
        let (output, mut python) =
            (tempfile::NamedTempFile::new().unwrap(), Command::new("/usr/bin/python3"));
        python
            .args(["-c", program, &index.to_string()])
            .args(ports.iter().map(|it| format!("127.0.0.1:{it}")));
        Consumer(python.stdout(output.reopen().unwrap()).spawn().expect("python3"), output)
    }

    pub fn printed(&self) -> String {
        std::fs::read_to_string(self.1.path()).unwrap()
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

#[test]
fn every_node_gives_the_same_entries_and_the_consumer_of_the_docs_outlives_failovers() {
    let _serial = serial(seconds(240));
    let mut cluster = start(3, &[]);
    cluster.transfer(0);
    let (mut writer, mut readers) = (cluster.connect(0), [0, 1, 2].map(|node| cluster.connect(node)));
    let (first, history) = (changes(&mut writer, "").0, writer.run("RAFT.CHANGES HISTORY").text());
    for line in [
        "SADD s a", "SPOP s", "GET k", "MULTI", "INCR a", "INCR b", "EXEC", "SELECT 3", "SET k v", "SELECT 0",
    ] {
        assert!(!writer.run(line).is_error(""));
    }
    let expected = ["SADD s a", "SREM s a", "MULTI; INCR a; INCR b; EXEC", "SELECT 3; SET k v; SELECT 0"];
    for reader in &mut readers {
        assert_eq!(changes(reader, &format!("{first} HISTORY {history}")).1, expected);
    }
    let mut next = first;
    for (round, entry) in expected.iter().enumerate() {
        let page = changes(&mut readers[round % 3], &format!("{next} COUNT 1"));
        assert_eq!(page.1, [*entry]);
        next = page.0;
    }
    assert!(changes(&mut readers[1], &format!("{next} BLOCK 1")).1.is_empty());
    assert_error(readers[1].run("RAFT.CHANGES 1000000"), "HISTORY");
    let queued = ["MULTI", "RAFT.CHANGES", "EXEC"].map(|line| writer.run(line));
    assert_error(queued[2].array()[0].clone(), "ERR not allowed inside");

    readers.iter_mut().for_each(block_at_the_end);
    (0..3).for_each(|node| cluster.wait_blocked(node, 1));
    assert!(writer.run("SET awaited 1").is_ok());
    readers.iter_mut().for_each(|reader| assert_eq!(parts(&reader.receive().unwrap()).1, ["SET awaited 1"]));
    block_at_the_end(&mut readers[0]);
    cluster.wait_blocked(0, 1);
    cluster.transfer(1);
    assert_error(readers[0].receive().unwrap(), "TRYAGAIN");

    let consumer = Consumer::start(first, &[1, 2, 0].map(|node| cluster.port(node)));
    let pushed = || {
        let text = consumer.printed();
        text.split("b'RPUSH', b'list', b'")
            .skip(1)
            .filter_map(|rest| rest.split('\'').next())
            .collect::<Vec<_>>()
            .join(" ")
    };
    let mut client = cluster.client();
    for node in [1, 2] {
        cluster.transfer(node);
        for number in 0..20 {
            client.repeat(&["RPUSH", "list", &format!("{node}.{number}")]);
            if number == 5 {
                wait_for("the consumer", PATIENCE, || pushed().contains(&format!("{node}.0")));
                cluster.kill(node);
            }
        }
        cluster.restart(node);
        cluster.wait_converged();
    }
    wait_for("the last write", PATIENCE, || pushed().ends_with("2.19"));
    assert_eq!(pushed(), client.repeat(&["LRANGE", "list", "0", "-1"]).text());
}

#[test]
fn a_reader_needs_its_right_to_the_end_and_gets_nothing_from_a_node_that_lags() {
    let _serial = serial(seconds(180));
    let mut cluster = start(3, &[]);
    cluster.transfer(0);
    let mut admin = cluster.connect(0);
    assert!(admin.run("CONFIG SET raft.share-config yes").is_ok());
    let mut log_in = |user: &str, rights: &str| {
        assert!(admin.run(&format!("ACL SETUSER {user} on >secret {rights}")).is_ok());
        let mut connection = cluster.connect(2);
        wait_for("the user", PATIENCE, || connection.run(&format!("AUTH {user} secret")).is_ok());
        connection
    };
    assert_error(log_in("app", "~* +@all -@admin").run("RAFT.CHANGES 1"), "NOPERM");
    let [mut demoted, mut gone] = ["demoted", "gone"].map(|user| log_in(user, "+raft.changes"));
    block_at_the_end(&mut demoted);
    cluster.wait_blocked(2, 1);
    assert!(admin.run("ACL SETUSER demoted -raft.changes").is_ok() && admin.run("SET k v").is_ok());
    assert_error(demoted.receive().unwrap(), "NOPERM");

    assert_eq!(changes(&mut gone, "1").1.last().unwrap(), "SET k v");
    assert!(cluster.connect(2).run("CONFIG SET raft.leader-wait-ms 0").is_ok());
    cluster.proxy().set(cluster.id(0), cluster.id(2), Fault::Cut);
    assert_eq!(admin.run("ACL DELUSER gone").integer(), 1);
    assert_error(gone.run("RAFT.CHANGES 1"), "CLUSTERDOWN");
}

#[test]
fn a_reader_goes_on_from_a_dump_keeps_its_log_and_notices_another_history() {
    let _serial = serial(seconds(180));
    assert_error(Server::start(Setup::with_module()).connect().run("RAFT.CHANGES"), "NOCLUSTER");
    let mut cluster = start(1, &["log-segment-size=64kb", "log-max-cache-size=0"]);
    let leader = cluster.serving_leader();
    let (mut writer, mut reader) = (cluster.connect(leader), cluster.connect(leader));
    let (history, directory) = (reader.run("RAFT.CHANGES HISTORY").text(), tempfile::tempdir().unwrap());
    changes(&mut reader, "");
    assert!(writer.run("SET dumped 1").is_ok());
    let port = cluster.server_at(leader).replication_port();
    let dump = Command::new("redis-cli")
        .args(["-p", &port.to_string(), "--rdb", "copy.rdb"])
        .current_dir(&directory)
        .output();
    assert!(dump.unwrap().status.success());
    let check = Command::new("redis-check-rdb").arg("copy.rdb").current_dir(&directory).output().unwrap();
    let first = match String::from_utf8_lossy(&check.stdout).split("raft-entry = '").nth(1) {
        Some(rest) => rest.split('\'').next().unwrap().parse::<i64>().unwrap() + 1,
        None => cluster.number(leader, "raft_snapshot_last_idx") + 1, // the server is newer than the tool
    };

    // The last value is so long that a thread of its own reads it.
    let lines = [600_000, 600_000, 600_000, 5 << 20].map(|bytes| format!("SET k {}", "v".repeat(bytes)));
    lines.iter().for_each(|line| assert!(writer.run(line).is_ok()));
    assert!(writer.run("RAFT.DEBUG COMPACT").is_ok());
    // A reply also ends before an entry that the disk has not yet delivered.
    let (mut next, mut read) = (first, Vec::new());
    wait_for("a reply of about a megabyte", PATIENCE, || {
        (next, read) = changes(&mut reader, &first.to_string());
        read.len() != 1
    });
    assert_eq!(read.len(), 2, "about a megabyte");
    while read.len() < lines.len() {
        let page = changes(&mut reader, &next.to_string());
        assert!(!page.1.is_empty());
        next = page.0;
        read.extend(page.1);
    }
    assert!(read == lines);
    drop(reader);
    wait_for("the purge", PATIENCE, || {
        assert!(writer.run("INCR n").integer() > 0 && writer.run("RAFT.DEBUG COMPACT").is_ok());
        cluster.connect(leader).run(&format!("RAFT.CHANGES {first} COUNT 1")).is_error("PURGED")
    });

    let (next, id) = (changes(&mut writer, "").0, cluster.field(leader, "raft_dbid"));
    cluster.kill(leader);
    // The second recovery gives the cluster its former id.
    let log = cluster.log_directory(leader);
    for id in [&"b".repeat(32), &id] {
        let output = raftlog_tool(&[
            "recover",
            "--single",
            "--apply",
            &format!("--new-cluster-id={id}"),
            log.to_str().unwrap(),
        ]);
        assert_eq!(output.status.code(), Some(6), "{output:?}");
    }
    cluster.restart(leader);
    cluster.serving_leader();
    assert_error(
        cluster.connect(leader).run(&format!("RAFT.CHANGES {next} HISTORY {history}")),
        &format!("HISTORY this cluster has the history {id}-"),
    );
}
