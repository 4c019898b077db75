//! Makes each judge fail, by a falsified input or a server that really misbehaves. The control of two leaders in one term
//! is in `judges/observer.rs`.

mod deadlines;
mod former_faults;
mod forwarding;
mod health;
mod nodes;
mod patient;
mod scans;
mod tenants;
mod watcher;

use std::sync::{Arc, Mutex};
use std::time::Instant;

use cluster::{PATIENCE, Server, Setup, Value, encode, millis, seconds, serial};
use linearizability::Operation;
use redisraft_chaos::client::Client;
use redisraft_chaos::judges::changes::Stream;
use redisraft_chaos::judges::logins::Intrusions;
use redisraft_chaos::judges::warden::Connections;
use redisraft_chaos::judges::{mistake, restore, silence, succession};
use redisraft_chaos::record::Record;
use redisraft_chaos::roster::Roster;
use redisraft_chaos::session::Session;
use redisraft_chaos::summary::Summary;
use redisraft_chaos::violation::Result;
use redisraft_chaos::workload::Workload;
use redisraft_sim::random::Random;

#[track_caller]
fn assert_found<T>(verdict: Result<T>, words: &str) {
    let Err(violation) = verdict else { panic!("the judge has not found: {words}") };
    assert!(violation.to_string().contains(words), "{violation}");
}

/// A server without the module, which keeps none of its promises.
fn plain() -> (Server, Roster) {
    let (server, roster) = (Server::start(Setup::plain()), Roster::default());
    roster.add(server.port());
    (server, roster)
}

fn client(roster: &Roster) -> Client {
    let session = Session::new(roster.clone(), Random::new(1, 1), PATIENCE, Arc::default());
    let workload = Arc::new(Mutex::new(Workload::new(0)));
    Client { number: 0, session, record: Arc::default(), workload, think_us: 0 }
}

#[test]
fn freed_lock_and_long_backlog_are_found() {
    succession::judge_lock("lock", &Value::Integer(1)).unwrap();
    assert_found(succession::judge_lock("lock", &Value::Integer(0)), "has freed the lock");
    succession::judge_backlog(100, &[0, 60]).unwrap();
    assert_found(succession::judge_backlog(100, &[0, 40]), "6000 ms of writes left");
}

#[test]
fn lost_write_is_not_linearizable() {
    let mut record = Record::default();
    record.answered(0, Operation::SetRegister { value: 1 }, Instant::now());
    record.judge().unwrap();
    std::thread::sleep(millis(2));
    record.answered(0, Operation::ReadRegister { found: None }, Instant::now());
    assert_found(record.judge(), "not linearizable");
}

#[test]
fn client_reports_a_strange_reply_and_a_transaction_that_ran_without_multi() {
    let _serial = serial(seconds(60));
    let (server, roster) = plain();
    assert!(client(&roster).read(0).unwrap());
    assert!(server.connect().run("SET r:0 text").is_ok());
    assert_found(client(&roster).read(0), "GET was answered with text");
    let replies = [Value::Error("LOADING".into()), Value::Status("OK".into()), Value::Error("ERR".into())];
    assert_found(client(&roster).executed(&replies), "its MULTI was refused");
}

#[test]
fn client_without_a_reply_or_a_close_is_found() {
    let _serial = serial(seconds(60));
    let (mut server, roster) = plain();
    let leave_waiting = || {
        let mut session = Session::new(roster.clone(), Random::new(1, 1), millis(10), Arc::default());
        // Some of them are closed by the client.
        (0..20).for_each(|_| drop(session.send(&encode(&["BLPOP", "empty", "0"]), 1)));
    };
    leave_waiting();
    assert_found(silence::judge(&roster, millis(50)), "neither answered nor closed");
    leave_waiting();
    server.kill();
    assert!(silence::judge(&roster, PATIENCE).unwrap() > 0);
}

#[test]
fn revoked_login_that_is_served_or_kept_is_found() {
    let _serial = serial(seconds(60));
    let (server, roster) = plain();
    let mut admin = server.connect();
    let intrude = || {
        let mut intrusions = Intrusions::default();
        cluster::wait_for("a visit", PATIENCE, || {
            intrusions.visit(&roster, server.port()) && intrusions.count() > 0
        });
        intrusions
    };
    roster.revoke(Some(("app".into(), "former".into())));
    assert!(admin.run("ACL SETUSER app on >former ~* +@all").is_ok());
    assert_found(intrude().judge(PATIENCE), "was served");
    assert!(admin.run("ACL SETUSER app resetkeys").is_ok());
    assert_found(intrude().judge(millis(100)), "was revoked before it was made");
    let intrusions = intrude();
    assert_eq!(admin.run("ACL DELUSER app").integer(), 1);
    assert!(intrusions.judge(PATIENCE).unwrap() > 0);

    roster.revoke(None);
    assert_found(intrude().judge(PATIENCE), "the login of no password");
}

#[test]
fn user_that_is_served_after_its_deletion_is_found() {
    let _serial = serial(seconds(60));
    let (server, roster) = plain();
    assert!(server.connect().run("ACL SETUSER app on >secret ~* +@all").is_ok());
    let mut verdict = Ok(0);
    // The warden gives up on a server that is slow.
    cluster::wait_for("a reply", PATIENCE, || {
        verdict = Connections::open(&roster, &[server.port()], "app").expect_refusals();
        verdict.is_err()
    });
    assert_found(verdict, "the deletion of app was answered");
}

#[test]
fn user_that_is_served_after_it_is_turned_off_is_found_unless_it_is_killed() {
    let _serial = serial(seconds(60));
    let (server, roster) = plain();
    let verdict = |ending: &str| {
        let mut admin = server.connect();
        assert!(admin.run("ACL SETUSER app on >secret ~* +@all").is_ok());
        let open = Connections::open(&roster, &[server.port()], "app");
        assert!(admin.run("ACL SETUSER app off").is_ok() && !admin.run(ending).is_error(""));
        open.expect_refusals()
    };
    // The warden gives up on a server that is slow.
    cluster::wait_for("a reply", PATIENCE, || verdict("PING").is_err());
    verdict("CLIENT KILL USER app").unwrap();
}

#[test]
fn changes_with_a_gap_a_duplicate_or_an_uncommitted_entry_are_found() {
    let reply = |next: i64, entries: &[(i64, &str)]| {
        let entry =
            |&(index, effects): &(i64, &str)| Value::Array(vec![Value::Integer(index), effects.into()]);
        Value::Array(vec![Value::Integer(next), Value::Array(entries.iter().map(entry).collect())])
    };
    let then = |asked, next, entries: &[(i64, &str)]| {
        let mut stream = Stream::from(1);
        stream.accept(1, &reply(5, &[(2, "a"), (4, "b")])).unwrap();
        stream.accept(asked, &reply(next, entries))
    };
    assert_eq!(then(3, 7, &[(4, "b"), (6, "c")]).unwrap(), (7, vec!["c".into()]));
    assert_found(then(5, 7, &[(4, "b"), (6, "c")]), "has given these entries");
    assert_found(then(5, 7, &[(6, "c"), (6, "c")]), "has given these entries");
    assert_found(then(5, 6, &[(6, "c")]), "has given these entries");
    assert_found(then(3, 5, &[(3, "left out"), (4, "b")]), "as entry 3, and an earlier one None");
    assert_found(then(3, 5, &[(4, "committed")]), "as entry 4");
    assert_found(then(3, 5, &[]), "None as entry 4");
    assert_found(Stream::from(1).accept(1, &Value::Error("HISTORY".into())), "was answered with");
}

#[test]
fn restore_that_is_partial_or_contradicts_its_reply_is_found() {
    let (done, refused) = ("restored: 1 keys deleted", "ERR nothing was restored: no leader");
    assert!(restore::judge(done, restore::PAST).unwrap());
    assert!(
        !restore::judge(refused, restore::PRESENT).unwrap() && !restore::judge("", restore::PAST).unwrap()
    );
    for (reply, found) in [(done, restore::PRESENT), (refused, restore::PAST), ("", "past past (nil) (nil)")]
    {
        assert_found(restore::judge(reply, found), "a restore was answered");
    }
}

#[test]
fn restore_that_discards_writes_after_a_mistake_is_found() {
    let _serial = serial(seconds(120));
    let (cluster, roster) = (cluster::Cluster::start(1), Roster::default());
    roster.add(cluster.port(0));
    let verdict = mistake::attempt(&roster, client(&roster).session, cluster.port(0), "k", "MATCH k:*");
    assert_found(verdict, "past in key 30, instead of later");
}

#[test]
fn restore_that_puts_no_former_value_beside_a_kept_key_is_found() {
    let _serial = serial(seconds(120));
    let (cluster, roster) = (cluster::Cluster::start(1), Roster::default());
    roster.add(cluster.port(0));
    let attempt =
        |prefix, option| mistake::attempt(&roster, client(&roster).session, cluster.port(0), prefix, option);
    assert!(matches!(attempt("right", mistake::OPTIONS[1]), Ok(restore::Outcome::Restored)));
    assert_found(attempt("wrong", "KEEP-LATER BESIDE elsewhere:"), "(nil) beside key 30, instead of past");
}

#[test]
fn run_without_faults_proves_nothing() {
    assert_found(Summary::default().prove(false), "no fault was done");
}
