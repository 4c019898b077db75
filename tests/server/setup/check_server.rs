//! `redis-raft check-server`.

use std::process::Command;

use cluster::built::program;
use cluster::machine::in_private_network;
use cluster::{seconds, serial};

/// Returns whether the program has succeeded, and all that it has printed.
fn check(without: &str, server_arguments: &[&str]) -> (bool, String) {
    let mut command = Command::new(program("redis-raft-setup", "redis-raft"));
    command
        .args(["check-server", &cluster::redis_server(), "--module"])
        .arg(cluster::module_library())
        .arg("--")
        .args(server_arguments)
        .env("REDISRAFT_WITHOUT", without);
    let output = command.output().expect("the program runs");
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn a_supported_server_passes_each_check() {
    in_private_network("a_supported_server_passes_each_check", || {
        let _serial = serial(seconds(400));
        let (has_passed, printed) = check("", &[]);
        assert!(has_passed && printed.ends_with("works with this module\n"), "{printed}");
        assert_eq!(printed.lines().filter(|line| line.starts_with("ok ")).count(), 7, "{printed}");
    });
}

#[test]
fn a_server_in_which_the_module_does_not_load_fails_with_the_reason() {
    in_private_network("a_server_in_which_the_module_does_not_load_fails_with_the_reason", || {
        let _serial = serial(seconds(120));
        let (has_passed, printed) = check("", &["--rename-command", "GET", "FETCH"]);
        assert!(!has_passed && printed.contains("rename-command has moved get"), "{printed}");
    });
}

#[test]
fn a_server_whose_tls_connections_differ_fails_that_check_alone() {
    in_private_network("a_server_whose_tls_connections_differ_fails_that_check_alone", || {
        let _serial = serial(seconds(400));
        let (has_passed, printed) = check("tls_flags", &[]);
        assert!(!has_passed && printed.contains("without these features here: tls_flags"), "{printed}");
        assert!(printed.ends_with("These checks have failed: TLS\n"), "{printed}");
    });
}
