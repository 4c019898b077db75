//! `RAFT.RESTORE BACKUP` and `RAFT.CLUSTER INIT FROM` accept the dumps that a plain server loads, and their temporary
//! server has the settings that it needs.

use crate::restore::{next, run_all};
use cluster::{PATIENCE, Server, Setup, Value};
use cluster::{compile_library, encode, fetched_server, seconds, serial, wait_for};
use std::fs;
use std::process::Command;

/// What `redis-cli --rdb -` leaves after a dump.
const TRANSFER_MARK: &[u8] = b"0123456789abcdef0123456789abcdef01234567";
/// The key `a` with the value `old`, and the end mark.
const CONTENT: &[u8] = b"\xfe\0\0\x01a\x03old\xff";

/// Sends `command` with the name of a file that has these bytes.
fn with_file(node: &Server, command: &str, bytes: &[u8]) -> Value {
    fs::write(node.directory().join("given"), bytes).unwrap();
    node.connect().run(&format!("{command} given"))
}

/// Founds a cluster from the dump, and restores it once more. Both must say `note`.
#[track_caller]
fn assert_accepted(setup: Setup, dump: &[u8], note: &str) {
    let node = Server::start(setup);
    let founded = with_file(&node, "RAFT.CLUSTER INIT FROM", dump);
    assert!(!founded.is_error("") && founded.text().contains(note), "{founded}");
    node.wait_leading();
    wait_for("the dataset", PATIENCE, || node.connect().run("GET a").text() == "old");
    let mut client = node.connect();
    run_all(&mut client, "SET a new");
    let plan = with_file(&node, "RAFT.RESTORE BACKUP", dump);
    assert!(plan.text().contains(note), "{plan}");
    run_all(&mut client, &next(&plan));
    assert_eq!(client.run("GET a").text(), "old");
}

/// The output of `redis-cli --rdb -` for a plain server with these arguments.
fn transferred(arguments: &str) -> Vec<u8> {
    let arguments = format!("--repl-diskless-sync-delay 0 {arguments}");
    let plain = Server::start(Setup::plain().server_arguments(arguments.trim()));
    run_all(&mut plain.connect(), "SET a old");
    let output = Command::new("redis-cli").args(["-p", &plain.port().to_string(), "--rdb", "-"]).output();
    output.expect("redis-cli can be started").stdout
}

#[test]
fn dump_from_the_output_of_redis_cli_is_restored() {
    let _serial = serial(seconds(300));
    assert_accepted(Setup::with_module(), &transferred(""), "");
    assert_accepted(Setup::with_module(), &transferred("--rdbchecksum no"), "it has no checksum");
}

#[test]
fn dump_of_a_format_without_checksums_is_restored() {
    let _serial = serial(seconds(300));
    assert_accepted(Setup::with_module(), &[b"REDIS0003", CONTENT].concat(), "it has no checksum");
}

#[test]
fn file_that_is_no_single_whole_dump_is_named_as_what_it_is() {
    let _serial = serial(seconds(300));
    let node = Server::start(Setup::with_module());
    let mut dump = [b"REDIS0009", CONTENT].concat();
    dump.extend(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Redis, &dump).to_le_bytes());
    fs::write(node.directory().join("plain"), &dump).unwrap();
    let packed = |line: &str| {
        Command::new("sh").args(["-c", line]).current_dir(node.directory()).output().unwrap().stdout
    };
    let files = [
        (packed("gzip <plain"), "is compressed by gzip: unpack it"),
        (packed("tar -cf - plain"), "is a tar archive"),
        (b"\x28\xb5\x2f\xfd a frame".to_vec(), "is compressed by zstd"),
        (b"VCS\x01\x01\0\0 a frame of lz4".to_vec(), "is compressed by Valkey's rdbcompression"),
        ([&dump[..], &encode(&["SET", "a", "later"])].concat(), "is an append-only file"),
        ([&dump, TRANSFER_MARK, &dump].concat(), "has a second dump at offset 67"),
        ([&dump[..dump.len() - 1], TRANSFER_MARK].concat(), "is damaged at offset"),
        (b"REDIS0003\xfe\0\0\x01a\x03o".to_vec(), "cannot be loaded"),
    ];
    let assert_refused = |command| {
        for (bytes, reason) in &files {
            let reply = with_file(&node, command, bytes);
            assert!(reply.is_error("ERR") && reply.text().contains(reason), "{reason}: {reply}");
        }
    };
    assert_refused("RAFT.CLUSTER INIT FROM");
    run_all(&mut node.connect(), "RAFT.CLUSTER INIT");
    node.wait_leading();
    assert_refused("RAFT.RESTORE BACKUP");

    // The commands are not executed, even if the file ends as a dump does.
    let disguised = [&dump[..], &encode(&["SET", "b", "later"]), b"#\xff\0\0\0\0\0\0\0\0"].concat();
    let plan = with_file(&node, "RAFT.RESTORE BACKUP", &disguised).text();
    // Redis 8.12 takes the last bytes of the file for the checksum, and refuses it.
    let expected = match cluster::server_name() == "redis-8.12" {
        true => "ERR the past cannot be loaded: Wrong RDB checksum",
        false => "brought back: 1 (\"a\")",
    };
    assert!(plan.contains(expected), "{plan}");
}

#[test]
fn dump_is_restored_right_after_a_cluster_with_shared_users_is_founded() {
    let _serial = serial(seconds(300));
    let node = Server::start(Setup::with_module().module_argument("share-config=yes"));
    run_all(&mut node.connect(), "RAFT.CLUSTER INIT");
    let plan = with_file(&node, "RAFT.RESTORE BACKUP", &[b"REDIS0009", CONTENT, &[0; 8]].concat());
    run_all(&mut node.connect(), &next(&plan));
    assert_eq!(node.connect().run("GET a").text(), "old");
}

/// A module that does not load without `needy.ready yes`.
const NEEDY_MODULE: &str = r#"
static int ready;
static int get(const char *name, void *own) { return ready; }
static int set(const char *name, int value, void *own, void **error) { ready = value; return 0; }
int RedisModule_OnLoad(void **ctx, void **argv, int argc) {
    int (*api)(const char *, void *) = (int (*)(const char *, void *))ctx[0];
    void (*set_attributes)(void *, const char *, int, int);
    int (*register_bool)(void *, const char *, int, unsigned, void *, void *, void *, void *);
    int (*load_settings)(void *);
    api("RedisModule_SetModuleAttribs", &set_attributes);
    api("RedisModule_RegisterBoolConfig", &register_bool);
    api("RedisModule_LoadConfigs", &load_settings);
    set_attributes(ctx, "needy", 1, 1);
    return register_bool(ctx, "ready", 0, 0, get, set, 0, 0) || load_settings(ctx) || !ready;
}
"#;

#[test]
fn temporary_server_gets_the_settings_of_other_modules() {
    let _serial = serial(seconds(300));
    let home = tempfile::tempdir().unwrap();
    let library = compile_library(home.path(), "needy", NEEDY_MODULE);
    let arguments = format!("--loadmodule {} --needy.ready yes", library.display());
    let dump = [b"REDIS0009", CONTENT, &[0; 8]].concat();
    assert_accepted(Setup::with_module().server_arguments(&arguments), &dump, "");
}

#[test]
fn temporary_server_gets_the_locale_that_redis_needs_to_start() {
    let _serial = serial(seconds(300));
    let environment = vec![("LC_ALL".into(), "xx_XX.UTF-8".into())];
    let setup = Setup { server: Some(fetched_server("redis-8.8")), environment, ..Setup::with_module() };
    assert_accepted(
        setup.server_arguments("--locale-collate C"),
        &[b"REDIS0009", CONTENT, &[0; 8]].concat(),
        "",
    );
}

#[test]
fn temporary_server_gets_the_setting_with_which_valkey_reads_a_dump_of_redis() {
    let _serial = serial(seconds(300));
    let setup = Setup { server: Some(fetched_server("valkey-9.1")), ..Setup::with_module() };
    let dump = [b"REDIS0012", CONTENT, &[0; 8]].concat();
    assert_accepted(setup.server_arguments("--rdb-version-check relaxed"), &dump, "");
}
