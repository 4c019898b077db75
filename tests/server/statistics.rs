//! `CONFIG RESETSTAT` changes no decision of the module.

use crate::import::{copied, source};
use cluster::{PATIENCE, Server, Setup, Value, module_library, seconds, serial, wait_for};

#[test]
fn copy_that_differs_from_its_source_is_refused_after_config_resetstat() {
    let _serial = serial(seconds(120));
    // In the second case the reset is queued before the error and runs after the error, unseen by the filter.
    for (before, after) in [(&[][..], "CONFIG RESETSTAT"), (&["MULTI", "CONFIG RESETSTAT"][..], "EXEC")] {
        let (old, new) = (source(), Server::start(Setup::with_module()));
        let (mut admin, mut node) = (old.connect(), copied(&new, &old));
        before.iter().for_each(|line| drop(node.run(line)));
        admin.run("SET key text");
        assert!(admin.run("DEBUG REPLICATE INCR key").is_ok());
        wait_for("the error", PATIENCE, || new.field("unexpected_error_replies") == "1");
        node.run(after);
        assert_eq!(new.field("unexpected_error_replies"), "0");
        for init in ["RAFT.CLUSTER INIT TAKEOVER", "RAFT.CLUSTER INIT"] {
            let reply = node.run(init).text();
            assert!(reply.contains("could not execute some commands"), "{reply}");
        }
    }
}

#[test]
fn own_dump_is_not_mistaken_for_unloaded_data_after_config_resetstat() {
    let _serial = serial(seconds(120));
    let (mut old, home) = (source(), tempfile::tempdir().expect("a temporary directory"));
    old.connect().run("SET key value");
    old.terminate();
    std::fs::copy(old.directory().join("dump.rdb"), home.path().join("dump.rdb")).expect("the dump");
    let new = Server::start(Setup::with_module().directory(home.path()));
    let mut node = new.connect();
    wait_for("the load", PATIENCE, || node.run("SAVE").is_ok());
    let started = node.run("LASTSAVE");
    wait_for("a save in a later second", PATIENCE, || {
        node.run("SAVE").is_ok() && node.run("LASTSAVE") != started
    });
    assert!(node.run("CONFIG RESETSTAT").is_ok());
    let reply = node.run("RAFT.CLUSTER INIT").text();
    assert!(reply.starts_with("OK "), "{reply}");
}

/// Only a server that is starting tolerates a second `loadmodule`.
#[test]
fn second_module_load_is_still_refused_after_config_resetstat() {
    let _serial = serial(seconds(120));
    let server = Server::start(Setup::with_module().server_arguments("--enable-module-command yes"));
    let mut admin = server.connect();
    assert!(admin.run("CONFIG RESETSTAT").is_ok());
    let reply = admin.run(&format!("MODULE LOAD {}", module_library().display()));
    assert!(
        matches!(reply, Value::Error(_)) && server.log_text().contains("raft is loaded already"),
        "{reply}"
    );
}
