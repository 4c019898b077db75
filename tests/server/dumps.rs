//! A forked child's dump contains only the dataset, wherever the server logs to. The child keeps none of the server's
//! connections or locks.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use cluster::{
    Cluster, Connection, Options, PATIENCE, Server, Setup, can_mount, compile_library, millis, require,
    seconds, serial, wait_for,
};

const LIMIT: Duration = seconds(300);
const KEYS: usize = 200;

/// A node alone, with keys, that logs all it can.
fn start(setup: Setup) -> Server {
    let server = Server::start(setup.server_arguments("--loglevel verbose"));
    let created = server.connect().run("RAFT.CLUSTER INIT");
    assert!(created.text().starts_with("OK"), "{created}");
    server.wait_leading();
    let mut connection = server.connect();
    for key in 0..KEYS {
        let reply = connection.call(&["SET", &format!("key:{key}"), &"v".repeat(1 + 10 * key)]);
        assert!(reply.expect("an answer").is_ok());
    }
    server
}

/// Has the server's child write by `command`, which may be refused while another child is at work.
fn write_by(connection: &mut Connection, command: &str, under_way: &str) {
    wait_for(&format!("{command} to begin"), PATIENCE, || {
        std::thread::sleep(millis(20));
        connection.run(command).text().contains("started")
    });
    wait_for(&format!("{command} to end"), PATIENCE, || {
        connection.run("INFO persistence").text().contains(&format!("{under_way}:0"))
    });
}

/// A server without the module finds exactly the keys there.
fn check_loads(directory: &Path, arguments: &str, digest: &str) {
    let plain = Server::start(Setup::plain().directory(directory).server_arguments(arguments));
    let mut connection = plain.connect();
    wait_for("the dump to be loaded", PATIENCE, || {
        connection.run("INFO persistence").text().contains("loading:0")
    });
    assert_eq!(connection.run("DBSIZE").integer(), KEYS as i64);
    assert_eq!(connection.run("DEBUG DIGEST").text(), digest);
}

/// Every way in which this server writes its dataset down, each read back.
fn check_dumps(mut server: Server) {
    let mut connection = server.connect();
    let digest = connection.run("DEBUG DIGEST").text();
    write_by(&mut connection, "BGSAVE", "rdb_bgsave_in_progress");
    assert!(connection.run("INFO persistence").text().contains("rdb_last_bgsave_status:ok"));
    let home = tempfile::tempdir().expect("a directory");
    std::fs::copy(server.directory().join("dump.rdb"), home.path().join("dump.rdb")).expect("the dump");
    check_loads(home.path(), "--save 900 1", &digest);

    write_by(&mut connection, "BGREWRITEAOF", "aof_rewrite_in_progress");
    let written = server.directory().join("appendonlydir");
    let moved = Command::new("cp").arg("-r").arg(&written).arg(home.path()).status();
    assert!(moved.expect("cp can be started").success());
    check_loads(home.path(), "--appendonly yes", &digest);
    std::fs::remove_dir_all(written).expect("the module does not load beside an AOF");

    // The node starts from its own snapshot, and nothing else.
    wait_for("a compacted log", PATIENCE, || connection.run("RAFT.DEBUG COMPACT").is_ok());
    server.kill();
    server.restart();
    server.wait_leading();
    // The digest is that of the server alone, which may not have been given its dataset yet.
    wait_for("the dataset", PATIENCE, || server.connect().run("DEBUG DIGEST").text() == digest);
}

#[test]
fn dumps_hold_no_log_lines_when_the_servers_output_is_a_socket() {
    let _serial = serial(LIMIT);
    check_dumps(start(Setup { output_is_socket: true, ..Setup::with_module() }));
}

#[test]
fn dumps_hold_no_log_lines_when_the_server_logs_to_syslog() {
    let _serial = serial(LIMIT);
    require!(can_mount(), "the right to mount");
    let devices = tempfile::tempdir().expect("a directory");
    let syslog = UnixDatagram::bind(devices.path().join("log")).expect("a socket");
    std::thread::spawn(move || while syslog.recv(&mut [0; 4096]).is_ok() {});
    let path = devices.path().display();
    let mounts = format!(
        "for device in null zero random urandom; do touch {path}/$device && mount --bind /dev/$device {path}/$device; done \
         && mount --rbind {path} /dev"
    );
    let setup = Setup { mounts: Some(mounts), ..Setup::with_module() };
    check_dumps(start(setup.server_arguments("--syslog-enabled yes")));
}

/// A module whose load leaves a child behind that lives for longer than anybody here waits.
const FORKING_MODULE: &str = r#"
#include <unistd.h>
int RedisModule_OnLoad(void **ctx, void **argv, int argc) {
    int (*api)(const char *, void *) = (int (*)(const char *, void *))ctx[0];
    void (*set_attributes)(void *, const char *, int, int);
    int (*fork_child)(void *, void *);
    api("RedisModule_SetModuleAttribs", &set_attributes);
    api("RedisModule_Fork", &fork_child);
    set_attributes(ctx, "forking", 1, 1);
    if (fork_child(0, 0) == 0) {
        sleep(300);
        _exit(0);
    }
    return 0;
}
"#;

#[test]
fn a_child_of_another_module_holds_neither_the_links_nor_the_log_of_its_server() {
    let _serial = serial(LIMIT);
    let home = tempfile::tempdir().expect("a directory");
    let library = compile_library(home.path(), "forking", FORKING_MODULE);
    let server_arguments = Some("--enable-module-command yes".to_string());
    let mut cluster = Cluster::start_with(&Options { server_arguments, ..Options::default() });
    cluster.calm();
    let leader = cluster.leader();
    let loaded = cluster.connect(leader).call(&["MODULE", "LOAD", &library.display().to_string()]);
    assert!(loaded.expect("an answer").is_ok());
    let pid = cluster.server(leader).pid().expect("a running server");
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).expect("its child");
    // The others notice by its connections, and by nobody listening there any more.
    cluster.kill_noticed(leader);
    cluster.leader();
    cluster.restart(leader);
    cluster.wait_converged();
    for child in children.split_whitespace() {
        kill(Pid::from_raw(child.parse().expect("a pid")), Signal::SIGKILL).expect("it lives still");
    }
}
