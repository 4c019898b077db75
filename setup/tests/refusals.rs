//! What the program says before it starts a server. `tests/server/setup/` of the repository has the clusters.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// Stands for a server in the two questions that are asked before a start.
const SERVER: &str = r#"#!/bin/sh
case $1 in --version) echo "Redis server v=$VERSION sha=0" ;; *) echo "$ABOUT_TLS" ;; esac"#;
const HAS_TLS: &str = "argument couldn't be parsed into an integer";

/// The exit code, and all that was printed. Asserts that no file is written.
fn run(home: &Path, line: &str, version: &str, about_tls: &str) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_redis-raft"));
    command.args(line.split(' ')).env_clear().envs([("VERSION", version), ("ABOUT_TLS", about_tls)]);
    for (variable, name) in [("DIR", "node"), ("SERVER", "server"), ("MODULE", "server")] {
        command.env(format!("REDIS_RAFT_{variable}"), home.join(name));
    }
    let output = command.stdin(Stdio::null()).output().expect("the program runs");
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
    assert!(!home.join("node").exists(), "`{line}` has written files");
    (output.status.code().expect("an exit code"), printed)
}

#[test]
fn a_mistake_is_named_with_what_to_do_and_changes_nothing() {
    let home = tempfile::tempdir().unwrap();
    let server = home.path().join("server");
    fs::write(&server, SERVER).unwrap();
    fs::set_permissions(&server, fs::Permissions::from_mode(0o755)).unwrap();
    for (line, code, part) in [
        ("init", 2, "<HOST>"),
        ("init ,", 1, "name 1 to 64 hosts"),
        ("init 127.0.0.1 --name a:b", 2, "give one word"),
        ("init redis://127.0.0.1", 1, "is a URL"),
        ("init 127.0.0.1:60000", 1, "choose one up to 55535"),
        ("init 127.0.0.1 127.0.0.1:6379", 1, "name each node once"),
        ("init 127.0.0.1,127.0.0.2", 1, "are all on this machine: choose one with --address"),
        ("init 127.0.0.1 --address 127.0.0.2", 1, "must be one of 127.0.0.1"),
        ("init 127.0.0.1 --module missing.so", 1, "there is no module missing.so"),
        ("init 127.0.0.1 --server ./missing", 1, "there is no program ./missing"),
        ("init 127.0.0.1 --dir a*", 1, "without *, ? and ["),
        ("join", 1, "there is no token"),
        ("join TOKEN", 1, "the argument is no token"),
        ("join raft-node-KjgNCiQx", 1, "cut off or damaged"),
        ("token", 1, "this machine is no node"),
        ("token --user ann", 2, "--gateway"),
        ("token revoke app", 2, "the eight digits"),
        ("user add a:b", 2, "give one word"),
        ("user add ann --prefix a*b", 2, "the first characters of the keys"),
        ("user add ann --prefix a: --allow-flush", 2, "cannot be used with"),
        ("remove c", 1, "this machine is no node"),
        ("password", 1, "this machine is no node"),
        ("check-server", 2, "<PATH>"),
        ("check-server /no/redis-server", 1, "there is no program /no/redis-server"),
        ("check-server /bin/true", 1, "/bin/true is no Redis or Valkey server"),
        ("renew", 1, "this machine is no node"),
        ("cli --help", 0, "Run redis-cli with"),
        ("man joni", 1, "there is no command joni"),
        ("man join", 0, ".TH redis-raft-join"),
        ("completions bash", 0, "--keep-data"),
    ] {
        let (actual, printed) = run(home.path(), line, "8.0.2", HAS_TLS);
        assert!(actual == code && printed.contains(part), "`{line}` exits with {actual}: {printed}");
    }
    for (version, about_tls, part) in [
        ("6.0.16", HAS_TLS, "needs redis 7.0.6 or newer"),
        ("7.2.4", "Bad directive", "was built without TLS"),
    ] {
        let (code, printed) = run(home.path(), "init 127.0.0.1", version, about_tls);
        assert!(code == 1 && printed.contains(part), "{printed}");
    }
}
