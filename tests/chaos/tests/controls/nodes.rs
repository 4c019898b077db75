//! The controls of the judges that look at a cluster.

use std::fs;
use std::process::Command;
use std::time::Duration;

use cluster::{PATIENCE, millis, seconds, serial, wait_for};
use redisraft_chaos::chronicle::Chronicle;
use redisraft_chaos::features::Feature;
use redisraft_chaos::fleet::Fleet;
use redisraft_chaos::judges::observer::Observer;
use redisraft_chaos::judges::patient::Patients;
use redisraft_chaos::judges::replica::Replica;
use redisraft_chaos::judges::settings::Settings;
use redisraft_chaos::judges::warden::Users;
use redisraft_chaos::judges::{backups, changes, logins, logs};
use redisraft_chaos::nemesis::Nemesis;
use redisraft_chaos::roster::Change;
use tempfile::TempDir;

use super::assert_found;
use crate::written;

/// The bound for a judge that must fail.
const BRIEFLY: Duration = millis(100);

pub fn formed(nodes: usize, others: &[Feature]) -> (Fleet, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::spawn_all(directory.path(), &written(1, nodes, others, &[])).unwrap();
    fleet.form().unwrap();
    (fleet, directory)
}

/// Runs a command at a node that is alone.
#[track_caller]
fn run(fleet: &Fleet, line: &str) {
    let reply = fleet.ask(0, line, PATIENCE).unwrap();
    assert!(!reply.is_error(""), "{line}: {reply}");
}

#[test]
fn user_that_outlives_its_line_in_the_files_is_found() {
    let _serial = serial(seconds(120));
    let (mut fleet, _directory) = formed(1, &[]);
    let record = fleet.log(0).join("USERS");
    cluster::wait_for("the record", PATIENCE, || record.exists());
    fleet.nodes[0].server.kill();
    fleet.start_if_free(0).unwrap();
    fleet.nodes[0].server.wait_ready();
    let users = Users { deleted: fleet.take_dropped_users(), ..Users::default() };
    users.judge(&fleet, PATIENCE).unwrap();
    let deletion = "is deleted in the cluster";
    cluster::wait_for(deletion, PATIENCE, || fleet.nodes[0].server.log_text().contains(deletion));
    run(&fleet, &format!("ACL SETUSER {} on", users.deleted[0]));
    assert_found(users.judge(&fleet, BRIEFLY), "node 0 has it");
}

#[test]
fn users_and_settings_that_contradict_the_answered_changes_are_found() {
    let _serial = serial(seconds(120));
    let (fleet, _directory) = formed(1, &[]);
    run(&fleet, "ACL SETUSER app on");
    let users = |kept: &str, deleted: &str| Users {
        kept: vec![kept.into()],
        deleted: vec![deleted.into()],
        tried: 0,
    };
    users("app", "other").judge(&fleet, PATIENCE).unwrap();
    assert_found(users("default", "app").judge(&fleet, BRIEFLY), "node 0 has it");
    assert_found(users("other", "another").judge(&fleet, BRIEFLY), "it lacks other");
    run(&fleet, &format!("SET {} other", logins::KEY));
    assert_found(users("app", "other").judge(&fleet, BRIEFLY), "has its write");

    run(&fleet, "CONFIG SET maxmemory-samples 7");
    let mut settings = Settings::default();
    settings.note("maxmemory-samples", "3", Change::Made);
    settings.note("maxmemory-samples", "7", Change::Refused);
    assert_found(settings.judge(&fleet, BRIEFLY), "was answered");
    settings.note("maxmemory-samples", "7", Change::Unknown);
    settings.judge(&fleet, PATIENCE).unwrap();
}

#[test]
fn mirror_and_replica_with_other_data_are_found() {
    let _serial = serial(seconds(120));
    let (fleet, _directory) = formed(1, &[]);
    let (reader, replica) = (changes::Reader::start(&fleet).unwrap(), Replica::start(&fleet));
    run(&fleet, "RPUSH list shown");
    reader.judge(&fleet, PATIENCE).unwrap();
    assert_eq!(reader.mirror.connect().run("RPUSH list shown").integer(), 2);
    assert_found(reader.judge(&fleet, BRIEFLY), "give another dataset");

    wait_for("a read of the replica", PATIENCE, || replica.judge(&fleet, PATIENCE).unwrap() > 0);
    let mut connection = replica.server.connect();
    assert!(connection.run("CONFIG SET replica-read-only no").is_ok());
    assert!(connection.run("SET extra key").is_ok());
    assert_found(replica.judge(&fleet, seconds(2)), "agreement of the external replica");
    assert_eq!(connection.run("RPUSH list uncommitted").integer(), 2);
    let has_shown =
        || replica.judge(&fleet, BRIEFLY).is_err_and(|it| it.to_string().contains("list 1 uncommitted"));
    wait_for("the element to be found", PATIENCE, has_shown);
}

#[test]
fn mirror_and_replica_with_another_function_or_none_are_found() {
    let _serial = serial(seconds(120));
    let (fleet, _directory) = formed(1, &[]);
    let (reader, replica) = (changes::Reader::start(&fleet).unwrap(), Replica::start(&fleet));
    fleet.load_library().unwrap();
    reader.judge(&fleet, PATIENCE).unwrap();
    replica.judge(&fleet, PATIENCE).unwrap();
    let other = "#!lua name=kept\nredis.register_function('kept', function() return 2 end)";
    assert!(!reader.mirror.connect().call(&["FUNCTION", "LOAD", "REPLACE", other]).unwrap().is_error(""));
    assert_found(reader.judge(&fleet, BRIEFLY), "give another dataset");
    let mut connection = replica.server.connect();
    assert!(
        connection.run("CONFIG SET replica-read-only no").is_ok() && connection.run("FUNCTION FLUSH").is_ok()
    );
    assert_found(replica.judge(&fleet, BRIEFLY), "agreement of the external replica");
}

#[test]
fn backups_that_are_stale_damaged_or_behind_are_found() {
    let _serial = serial(seconds(120));
    let (fleet, _directory) = formed(1, &[]);
    run(&fleet, "SET key saved");
    assert_eq!(backups::judge(&fleet, PATIENCE).unwrap(), 1);
    run(&fleet, "CONFIG SET raft.backup-dir nowhere");
    wait_for("backups to fail", PATIENCE, || {
        fleet.info(0).is_some_and(|it| it["raft_backup_failing"] == "1")
    });
    run(&fleet, "SET key later");
    let directory = fleet.backup_dir(0);
    assert_found(backups::rebuild(&fleet, 0, &directory, BRIEFLY), "they rebuild another dataset");
    assert_found(backups::judge(&fleet, seconds(2)), "they do not reach entry");

    let folder = fs::read_dir(&directory).unwrap().next().unwrap().unwrap().path();
    let mut files = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
    let dump = files.find(|path| path.extension().is_some_and(|it| it == "rdb")).unwrap();
    let mut bytes = fs::read(&dump).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&dump, bytes).unwrap();
    assert_found(backups::rebuild(&fleet, 0, &directory, BRIEFLY), "damage");
}

#[test]
fn crashed_node_and_damaged_or_different_logs_are_found() {
    let _serial = serial(seconds(120));
    let [(mut fleet, _one), (mut other, _other)] = [(); 2].map(|()| formed(1, &[]));
    run(&fleet, "SET key in-the-first-log");
    run(&other, "SET key another");
    other.kill_all();
    fleet.tend().and(logs::find_crashes(&fleet)).unwrap();
    let pid = fleet.nodes[0].server.pid().unwrap().to_string();
    assert!(Command::new("sh").args(["-c", "kill -ABRT $0", &pid]).status().unwrap().success());
    wait_for("the crash", PATIENCE, || fleet.nodes[0].server.has_exited());
    assert_found(fleet.tend(), "ended by itself");
    assert_found(logs::find_crashes(&fleet), "reports a crash");

    logs::compare(&[fleet.log(0), fleet.log(0)], 0).unwrap();
    assert_found(logs::compare(&[fleet.log(0), other.log(0)], 0), "raftlog-tool diff");
    cluster::damage::flip_bit(&fleet.log(0), b"in-the-first-log");
    assert_found(logs::compare(&[fleet.log(0)], 1), "raftlog-tool verify");
}

#[test]
fn nodes_that_differ_and_clients_that_are_not_served_are_found() {
    let _serial = serial(seconds(120));
    let (mut fleet, _directory) = formed(3, &[Feature::Witness]);
    let observer = Observer::start(fleet.roster.clone());
    let mut nemesis =
        Nemesis::new(&mut fleet, &observer, Box::new(|| unreachable!("no script is slow")), BRIEFLY);
    let is_written = |node| nemesis.fleet.ask(node, "SET key value", PATIENCE).is_some_and(|it| it.is_ok());
    wait_for("a write", PATIENCE, || (0..3).any(is_written));
    wait_for("convergence", PATIENCE, || nemesis.converge().is_ok());
    // The witness now counts as a node that has applied the whole log, and has another dataset.
    nemesis.fleet.plan.features.remove(&Feature::Witness);
    assert_found(nemesis.converge(), "no agreement of all nodes");
    assert_found(nemesis.await_service(&mut || false), "no service");
}

#[test]
fn patient_client_that_is_closed_or_gets_a_wrong_reply_is_found() {
    let _serial = serial(seconds(120));
    let (fleet, _directory) = formed(1, &[Feature::Forwarding]);
    let ask = |line: &str| fleet.ask(0, line, PATIENCE).unwrap().text();
    let verdict = |round: usize, disturb: &dyn Fn(&str)| {
        let (mut patients, counter) = (Patients::start(&fleet, round), format!("patient:{round}:0:1"));
        let value = || ask(&format!("GET {counter}"));
        wait_for("both clients", PATIENCE, || {
            value() != "(nil)" && ask("CLIENT LIST").contains("name=taker")
        });
        disturb(&counter);
        wait_for("their end", PATIENCE, || patients.dismiss());
        patients.stop(&fleet, PATIENCE)?.judge(&fleet, &Chronicle::default())
    };
    verdict(0, &|_| ()).unwrap();
    assert_found(verdict(1, &|_| drop(ask("CLIENT KILL TYPE normal"))), "its connection was closed");
    let repeat_write = |counter: &str| {
        let list = ask("CLIENT LIST");
        let writer = list.lines().find(|line| line.contains("name=writer")).unwrap();
        let id = writer.split(' ').find_map(|word| word.strip_prefix("id=")).unwrap();
        ask(&format!("INCR {counter}"));
        wait_for("the writer to leave", PATIENCE, || ask(&format!("CLIENT LIST ID {id}")).is_empty());
    };
    assert_found(verdict(2, &repeat_write), "patient client");
}
