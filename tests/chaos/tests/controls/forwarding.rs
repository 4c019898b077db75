//! Tests that make the judges of forwarding fail: those of twins, caches, impatient clients, poison commands and
//! resources.

use cluster::{PATIENCE, holds_within, millis, seconds, serial, wait_for};
use redisraft_chaos::features::Feature;
use redisraft_chaos::judges::caches::{Caches, Mode};
use redisraft_chaos::judges::impatient::{Outcome, fault};
use redisraft_chaos::judges::patient::Patients;
use redisraft_chaos::judges::poison::PoisonCommand;
use redisraft_chaos::judges::{logs, resources};
use redisraft_chaos::plan::Poison;
use redisraft_chaos::threads::within;

use super::nodes::formed;
use super::{assert_found, plain};

#[test]
fn cache_that_tracks_the_wrong_keys_stays_stale() {
    let _serial = serial(seconds(180));
    let (mut fleet, _directory) = formed(1, &[Feature::Forwarding]);
    fleet.start_gateway(PATIENCE).unwrap();
    let (mut leader, mut round) = (fleet.places()[0].connect(PATIENCE).unwrap(), 0);
    // Retry, because the round may end before a client has heard that its write was answered.
    wait_for("a stale key", seconds(120), || {
        round += 1;
        let caches = Caches::start(&fleet, round, &[Mode::WrongPrefix], millis(300), PATIENCE);
        wait_for("a write", PATIENCE, || !leader.run(&format!("KEYS tracked:{round}:*")).array().is_empty());
        caches.judge(&fleet).is_err_and(|found| found.to_string().contains("WrongPrefix still holds"))
    });
}

/// The twin of the gateway is disconnected while its commands wait at a paused leader, which then executes them.
#[test]
fn twin_that_retries_blindly_differs_from_a_plain_server() {
    let _serial = serial(seconds(180));
    let (mut fleet, _directory) = formed(1, &[Feature::Forwarding]);
    fleet.start_gateway(PATIENCE).unwrap();
    fleet.plan.retries_blindly = true;
    let (mut patients, mut admin) =
        (Patients::start(&fleet, 0), fleet.places()[1].connect(PATIENCE).unwrap());
    wait_for("a wrong reply", seconds(120), || {
        let list = admin.run("CLIENT LIST").text();
        let twin = list.lines().find(|line| line.contains("name=twin"));
        if let Some(id) = twin.and_then(|line| line.split(' ').next()?.strip_prefix("id=")) {
            fleet.nodes[0].server.pause();
            std::thread::sleep(millis(300));
            admin.run(&format!("CLIENT KILL ID {id}"));
            fleet.nodes[0].server.resume();
        }
        holds_within(millis(500), || patients.has_twin_ended())
    });
    wait_for("the end of the others", PATIENCE, || patients.dismiss());
    assert_found(patients.stop(&fleet, PATIENCE), "a plain server's reply to");
}

#[test]
fn judge_finds_reordered_doubled_and_lost_writes_of_impatient_clients() {
    let outcomes = [Outcome::Answered, Outcome::Abandoned { term: 1 }, Outcome::Answered, Outcome::Refused];
    for list in [&[(0, 1), (2, 2)][..], &[(0, 1), (1, 1), (2, 2)], &[(0, 1), (2, 1), (1, 1)]] {
        assert_eq!(fault(&outcomes, list), None);
    }
    for (list, words) in [
        (&[(0, 1), (2, 2), (1, 2)][..], "after the answered write 2"),
        (&[(0, 1), (1, 1), (1, 2), (2, 2)], "executed twice"),
        (&[(0, 1), (2, 2), (3, 2)], "refused, and executed"),
        (&[(2, 1), (0, 1)], "out of order"),
        (&[(0, 1)], "write 2 is lost"),
    ] {
        assert!(fault(&outcomes, list).is_some_and(|found| found.contains(words)), "{words}");
    }
}

/// The test acts as a gateway that resends the command after each restart.
#[test]
fn judge_finds_a_command_that_kills_too_many_servers() {
    let _serial = serial(seconds(180));
    let (mut fleet, _directory) = formed(1, &[]);
    for (poison, allowed) in [(Poison::Crash, 1), (Poison::SilentDeath, 2)] {
        let command = PoisonCommand::new(poison, 1);
        for _ in 0..=allowed {
            command.judge(&[fleet.nodes[0].server.log_text()]).unwrap();
            fleet.start_if_free(0).unwrap();
            let ended = within(PATIENCE, || {
                fleet.roster.ask_words(fleet.port(0), &command.words(), PATIENCE);
                fleet.nodes[0].server.has_exited().then_some(())
            });
            ended.expect("the command ends the server");
        }
        assert_found(command.judge(&[fleet.nodes[0].server.log_text()]), "servers, and may cost");
    }
    logs::find_crashes(&fleet).unwrap();
}

#[test]
fn endless_script_may_reach_a_second_leader_only_if_the_first_was_deposed_before_its_stall() {
    let command = PoisonCommand::new(Poison::EndlessScript, 1);
    let log = |rest: &str| format!("the shim executes {}\n{rest}", command.words()[4]);
    let (stalled, deposed) =
        (log("the server stands still\nnode 2 leads (term 2)"), log("node 2 leads (term 2)"));
    command.judge(&[deposed.clone(), stalled.clone()]).unwrap();
    assert_found(command.judge(&[stalled, log("")]), "has ended 2 servers");
    assert_found(command.judge(&[deposed.clone(), deposed, log("")]), "has ended 3 servers");
}

#[test]
fn judge_finds_an_earlier_memory_peak_and_an_idle_connection() {
    let _serial = serial(seconds(120));
    let (server, roster) = plain();
    resources::judge_memory(&server).unwrap();
    let mut client = server.connect();
    assert!(client.run("SET long start").is_ok());
    assert!(client.run("SETRANGE long 110000000 end").integer() > 0);
    assert!(client.run("FLUSHALL SYNC").is_ok());
    assert_found(resources::judge_memory(&server), "bytes of memory");
    assert_found(resources::judge_connections(&roster, 0, millis(1)), "still has 1 connections");
    drop(client);
    resources::judge_connections(&roster, 0, PATIENCE).unwrap();
}
