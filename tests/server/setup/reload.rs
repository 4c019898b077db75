//! A new process takes a gateway's address over, as at `systemctl reload` and at an upgrade of a package.

use cluster::{PATIENCE, wait_for};

use super::lab::{Lab, Program};
use super::{COUNT, in_lab};

const RELOAD: &str = "redis-raft reload-gateway";

fn node_and_gateway(lab: &mut Lab) {
    lab.run("a", "redis-raft init a");
    assert_eq!(lab.follow("setup.md", COUNT), "1");
}

fn serving_pid(lab: &mut Lab) -> String {
    lab.run("app", r"redis-raft cli INFO server | tr -d '\r' | sed -n 's/^process_id://p'")
}

/// Runs the timer's command until this many processes are left.
fn wait_for_processes(lab: &mut Lab, count: usize) {
    wait_for("the end of former gateways", PATIENCE, || {
        lab.run("app", "redis-raft renew --due");
        lab.pids("app").len() == count
    });
}

#[test]
fn programs_keep_their_connections_when_a_gateway_is_reloaded() {
    in_lab("programs_keep_their_connections_when_a_gateway_is_reloaded", &["a", "app"], |lab| {
        node_and_gateway(lab);
        let (mut first, first_pid) = (Program::at(lab, &lab.url), serving_pid(lab));
        assert_eq!([first.call("MULTI"), first.call("INCR visits")], ["OK", "QUEUED"]);
        lab.run("app", RELOAD);
        let (mut second, second_pid) = (Program::at(lab, &lab.url), serving_pid(lab));
        assert_eq!([second.call("MULTI"), second.call("INCR visits")], ["OK", "QUEUED"]);
        lab.run("app", RELOAD);
        let third_pid = serving_pid(lab);
        assert!(first_pid != second_pid && second_pid != third_pid);
        assert_eq!(lab.run("app", COUNT), "2");

        // The former gateways get the gateway's new login too, which they need when their links are made again.
        let old_login = lab.run("app", "sed -n 's/^raft.cluster-user //p' app/gateway.conf");
        lab.run("a", "redis-raft token --gateway");
        lab.run("app", "redis-raft gateway TOKEN");
        lab.run("a", &format!("redis-raft cli -e ACL DELUSER {old_login}"));
        lab.kill("a");
        lab.run("a", "redis-raft update");
        assert_eq!([first.call("EXEC"), second.call("EXEC")], ["3", "4"]);

        wait_for_processes(lab, 3);
        drop(first);
        wait_for_processes(lab, 2);
        assert!(lab.pids("app").contains(&second_pid));
        drop(second);
        wait_for_processes(lab, 1);
        assert_eq!(lab.run("app", "cat app/gateway.pid"), third_pid);
        assert_eq!(lab.run("app", COUNT), "5");
    });
}

#[test]
fn failed_reload_changes_nothing_and_no_program_stays_at_a_useless_process() {
    in_lab("failed_reload_changes_nothing_and_no_program_stays_at_a_useless_process", &["a", "app"], |lab| {
        node_and_gateway(lab);
        let pid = serving_pid(lab);
        lab.run("app", "cp app/gateway.conf saved");
        for (line, error) in [("maxmemmory 1", "maxmemmory"), ("bind 0.0.0.0", "restart it")] {
            lab.run("app", &format!("cp saved app/gateway.conf; echo '{line}' >>app/gateway.conf"));
            lab.refuses("app", RELOAD, error);
            assert_eq!((lab.pids("app"), serving_pid(lab)), (vec![pid.clone()], pid.clone()));
        }
        lab.run("app", "cp saved app/gateway.conf");

        // At the new process, the id would send this cache's invalidations to another client.
        let (mut cache, mut target, mut other) =
            (Program::at(lab, &lab.url), Program::at(lab, &lab.url), Program::at(lab, &lab.url));
        assert_eq!(cache.call(&format!("CLIENT TRACKING ON REDIRECT {}", target.call("CLIENT ID"))), "OK");
        assert_eq!(other.call("INCR visits"), "2");
        lab.run("app", RELOAD);
        let at_former = "REDISCLI_AUTH=$(cat app/keys/gateway.password) redis-cli -e -h 127.0.0.3 -p 6390 --user redis-raft";
        assert!(lab.run("app", &format!("{at_former} INFO clients")).contains("connected_clients:2\r"));

        // The members refuse the former gateway, as they do when they have become too new for it.
        lab.run("app", &format!("{at_former} CONFIG SET raft.cluster-password wrong"));
        lab.kill("a");
        lab.run("a", "redis-raft update");
        wait_for_processes(lab, 1);
        assert_eq!(lab.run("app", COUNT), "3");
    });
}
