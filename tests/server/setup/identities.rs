//! Users, tokens, passwords and authorities are narrow, and end.

use super::lab::{Lab, Program};
use super::{COUNT, in_lab, three_nodes_and_a_gateway};

/// What a command answers at the gateway of `app`, on a new connection.
fn ask(lab: &Lab, url: &str, command: &str) -> String {
    let (_, result, error) = lab.outcome("app", &format!("redis-cli --no-auth-warning -u {url} {command}"));
    result + &error
}

/// Runs `line` on all `hosts` at the same moment. Each must succeed.
fn at_once(lab: &Lab, hosts: &[&str], line: &str) {
    std::thread::scope(|scope| {
        for host in hosts {
            scope.spawn(move || {
                let (code, _, notes) = lab.outcome(host, line);
                assert_eq!(code, Some(0), "{host}$ {line}\n{notes}");
            });
        }
    });
}

/// What the timers of these machines do in three minutes.
fn pass_time(lab: &Lab, hosts: &[&str]) {
    (0..3).for_each(|_| at_once(lab, hosts, "redis-raft renew --due"));
}

/// The id of the only listed token whose line has `part`.
fn token_id(lab: &mut Lab, part: &str) -> String {
    let id = lab.run("a", &format!("redis-raft token list | grep '{part}' | cut -c 1-8"));
    assert_eq!(id.len(), 8, "{id}");
    id
}

/// Whether the node `at` accepts the password in that configuration.
fn logs_in(lab: &Lab, at: &str, config: &str) -> bool {
    let password = format!("REDISCLI_AUTH=$(sed -n 's/^raft.cluster-password //p' {config})");
    let ping = format!("{password} redis-cli --tls --cacert {at}/keys/ca.crt -h {at} PING");
    let (_, result, error) = lab.outcome(at, &ping);
    assert!(result == "PONG" || error.contains("WRONGPASS"), "{result} {error}");
    result == "PONG"
}

#[test]
fn programs_are_added_narrowed_rotated_and_removed_without_touching_another() {
    in_lab(
        "programs_are_added_narrowed_rotated_and_removed_without_touching_another",
        &["a", "app"],
        |lab| {
            lab.run("a", "redis-raft init a");
            assert_eq!(lab.follow("setup.md", COUNT), "1");
            let (app, gateway) = (lab.url.clone(), lab.files("app"));
            let billing = lab.follow("users.md", "redis-raft user add");
            assert_eq!(ask(lab, &billing, "SET billing:1 paid"), "OK");
            assert!(ask(lab, &billing, "GET visits").contains("NOPERM"));
            for command in
                ["FLUSHALL", "FLUSHDB", "SWAPDB 0 1", "FUNCTION FLUSH", "MIGRATE 127.0.0.1 6390 k 0 1"]
            {
                assert!(ask(lab, &app, command).contains("NOPERM"), "{command}");
            }
            let cleaner = lab.run("a", "redis-raft user add cleaner --allow-flush");
            assert_eq!(ask(lab, &cleaner, "-n 1 FLUSHDB"), "OK");
            lab.run("a", "redis-raft user narrow cleaner --prefix 'tmp[:*'");
            assert_eq!(ask(lab, &cleaner, "SET 'tmp[:1' 1"), "OK");
            assert!(
                [ask(lab, &cleaner, "FLUSHDB"), ask(lab, &cleaner, "GET visits")]
                    .iter()
                    .all(|it| it.contains("NOPERM"))
            );

            let users = lab.run("a", "redis-raft cli ACL LIST");
            for line in [
                "user add new",
                "user narrow app --prefix x",
                "user rotate app",
                "user remove app",
                "token",
                "token --gateway",
                "password",
                "renew --authority",
            ] {
                let before = lab.files("a");
                let (code, shown, notes) = lab.outcome("a", &format!("redis-raft {line} --dry-run"));
                assert!(
                    code == Some(0) && shown.contains("==> ACL") && notes.contains("dry run"),
                    "{line}: {notes}"
                );
                assert_eq!(lab.files("a"), before, "{line}");
            }
            lab.refuses("a", "redis-raft user add billing", "exists, with other rights");
            lab.refuses("a", "redis-raft user remove default", "is an administrator");
            lab.refuses("a", "redis-raft user rotate biling", "there is no user biling");
            assert_eq!(lab.run("a", "redis-raft cli ACL LIST"), users);

            let second = lab.run("a", "redis-raft user rotate billing --begin");
            assert_eq!([&billing, &second].map(|url| ask(lab, url, "GET billing:1")), ["paid", "paid"]);
            let mut program = Program::at(lab, &second);
            assert_eq!([program.call("MULTI"), program.call("GET billing:1")], ["OK", "QUEUED"]);
            lab.run("a", "redis-raft user rotate billing --finish");
            lab.wait_for("app", &format!("redis-cli -u {billing} PING 2>&1"), "WRONGPASS");
            assert_eq!([ask(lab, &second, "GET billing:1"), program.call("EXEC")], ["paid", "paid"]);
            let third = lab.run("a", "redis-raft user rotate billing");
            lab.wait_for("app", &format!("redis-cli -u {second} PING 2>&1"), "WRONGPASS");
            assert_eq!(ask(lab, &third, "GET billing:1"), "paid");
            assert!(ask(lab, &third, "GET visits").contains("NOPERM"), "a rotation keeps the rights");

            // A token for a second program leaves the gateway's own login alone.
            lab.run("a", "redis-raft token --gateway --user billing");
            let fourth = lab.run("app", "redis-raft gateway TOKEN");
            assert_eq!(ask(lab, &fourth, "GET billing:1"), "paid");
            let id = token_id(lab, "billing");
            lab.run("a", &format!("redis-raft user remove billing; redis-raft token revoke {id}"));
            lab.wait_for("app", &format!("redis-cli -u {third} PING 2>&1"), "WRONGPASS");
            let listed = lab.run("a", "redis-raft user list").to_lowercase();
            assert!(!listed.contains("billing") && !listed.contains("+raft.shutdown"), "{listed}");
            assert_eq!((ask(lab, &app, "INCR visits"), lab.files("app")), ("2".into(), gateway));

            // A rotation ends the URL that the gateway has saved, and the tokens that have not been used yet.
            lab.run("a", "redis-raft token --gateway; redis-raft user rotate app");
            assert_eq!(lab.run("a", "redis-raft token list").matches("URL ended").count(), 2);
            lab.wait_for("app", "redis-raft status && echo healthy", "replaces it.\nhealthy");
            lab.refuses("app", "redis-raft gateway TOKEN", "its user app is rotated");
        },
    );
}

#[test]
fn tokens_expire_or_are_revoked_and_their_machines_go_on() {
    in_lab("tokens_expire_or_are_revoked_and_their_machines_go_on", &["a", "b", "c", "app"], |lab| {
        lab.run("a", "redis-raft init a b >for-node; redis-raft token --gateway >for-gateway");
        lab.run("b", "redis-raft join for-node");
        let url = lab.run("app", "redis-raft gateway for-gateway");
        assert_eq!(lab.run("a", "redis-raft token list").matches("valid for 2").count(), 2);

        for part in ["nodes", "gateways"] {
            let record = format!("redis-raft:token:{}", token_id(lab, part));
            let fields = format!(
                "$(redis-raft cli ACL GETUSER {record} | grep until= | sed 's/until=[0-9]*/until=1/')"
            );
            lab.run("a", &format!("redis-raft cli -e ACL SETUSER {record} resetkeys {fields}"));
        }
        lab.refuses("c", "redis-raft join for-node --address c", "the token has expired:");
        lab.refuses("c", "redis-raft gateway for-gateway", "the token has expired:");
        lab.run("b", "redis-raft renew --due");
        assert!(!lab.run("a", "redis-raft cli ACL USERS").contains("redis-raft:token:"));
        lab.refuses("c", "redis-raft join for-node --address c", "WRONGPASS");
        lab.run("b", "redis-raft join for-node");
        assert_eq!(lab.run("app", "redis-raft gateway for-gateway"), url);

        lab.run("b", "redis-raft token");
        let id = token_id(lab, "nodes");
        lab.run("a", &format!("redis-raft token revoke {id}"));
        lab.refuses("c", "redis-raft join TOKEN --address c", "is revoked");

        // The manual's lines after a theft keep the rights, and the running gateway.
        lab.run("a", "redis-raft user narrow app --prefix visits");
        let (id, pid) = (token_id(lab, "expired, logins valid"), lab.pids("app"));
        for line in crate::manual::block("tokens.md", "revoke ID").replace("ID", &id).lines() {
            let (host, line) = line.trim().split_once("$ ").unwrap();
            lab.run(host, line);
        }
        assert_eq!((lab.run("app", COUNT), lab.pids("app")), ("1".into(), pid));
        assert!(ask(lab, &lab.url, "GET payroll").contains("NOPERM"));
        assert!(ask(lab, &url, "GET visits").contains("WRONGPASS"));
        assert!(!lab.run("a", "redis-raft cli ACL USERS").contains(&id));
    });
}

#[test]
fn gateway_remembers_the_members_and_a_new_token_mends_one_that_has_lost_them() {
    let name = "gateway_remembers_the_members_and_a_new_token_mends_one_that_has_lost_them";
    in_lab(name, &["a", "b", "c", "app"], |lab| {
        lab.run("a", "redis-raft init a");
        lab.follow("setup.md", COUNT);
        let url = lab.url.clone();
        let replace = |lab: &mut Lab, old: &str, new: &str| {
            lab.run(old, "redis-raft token");
            lab.run(new, &format!("redis-raft join TOKEN --address {new}; redis-raft remove {old}"));
            lab.kill(old);
            assert_eq!(
                lab.run(new, &format!("grep ^raft.seeds {new}/raft.conf")),
                format!("raft.seeds {new}:6379")
            );
        };
        let reboot = |lab: &mut Lab| {
            lab.kill("app");
            lab.run("app", r#""$REDIS_RAFT_SERVER" app/gateway.conf"#);
        };
        replace(lab, "a", "b");
        lab.wait_for("app", "redis-raft renew --due; grep seeds app/gateway.conf", "raft.seeds b:6379");
        reboot(lab);
        lab.wait_for("app", "redis-raft cli GET visits", "1");

        lab.kill("app");
        replace(lab, "b", "c");
        reboot(lab);
        lab.wait_for("app", "redis-raft cli RAFT.HEALTH", "b:6379");
        assert!(lab.run("app", "redis-raft cli GET visits").contains("NOPERM"));
        lab.refuses("app", "redis-raft renew", "with a new token");
        let pid = lab.pids("app");
        lab.run("c", "redis-raft token --gateway");
        lab.run("app", "redis-raft gateway TOKEN; grep -x 'raft.seeds c:6379' app/gateway.conf");
        assert_eq!((ask(lab, &url, "INCR visits"), lab.pids("app")), ("2".into(), pid));
    });
}

#[test]
fn removed_machine_logs_in_nowhere_and_its_authority_ends() {
    in_lab("removed_machine_logs_in_nowhere_and_its_authority_ends", &["a", "b", "c", "d", "app"], |lab| {
        three_nodes_and_a_gateway(lab);
        lab.run("c", "redis-raft token >printed-at-c; cp -r c stolen");
        lab.run("a", "redis-raft token >printed-at-a");
        assert!(logs_in(lab, "a", "stolen/raft.conf"));
        lab.refuses("a", "redis-raft remove d", "d is no node of this cluster");
        assert!(lab.run("a", "redis-raft remove c --dry-run").contains("RAFT.NODE REMOVE c:6379"));
        lab.wait_healthy("a", 3);

        at_once(lab, &["a", "b", "c"], "redis-raft remove c");
        lab.run("b", "redis-raft remove c");
        assert!(!logs_in(lab, "a", "stolen/raft.conf") && !logs_in(lab, "b", "c/raft.conf"));
        lab.refuses("d", "redis-raft join printed-at-c --address d", "is revoked");
        pass_time(lab, &["a", "b", "app"]);
        // This line has the serial number. The next has only the name and a time, which a successor may share.
        let former = lab.run("a", "sed -n 2p stolen/keys/ca.crt");
        let trusting = format!("grep -rlF -e {former} a/keys/ca.crt b/keys/ca.crt app/keys/gateway-ca.crt");
        assert_eq!(lab.outcome("a", &trusting), (Some(1), String::new(), String::new()));
        assert_eq!(lab.run("app", COUNT), "2");

        // The removed machine returns only by a valid token, which may be older than the authority.
        lab.refuses("c", "redis-raft join printed-at-c", "is revoked");
        lab.run("c", "redis-raft join printed-at-a");
        lab.wait_healthy("c", 3);
        assert!(!logs_in(lab, "a", "stolen/raft.conf"));

        // A node and a gateway that miss a change of the authority follow afterwards.
        lab.kill("c");
        lab.kill("app");
        at_once(lab, &["a", "b"], "redis-raft renew --authority");
        at_once(lab, &["a", "b"], "redis-raft password");
        pass_time(lab, &["a", "b"]);
        assert!(
            lab.outcome("a", "redis-raft renew").2.contains("trusted until `redis-raft renew` has run on c")
        );
        lab.run("c", r#""$REDIS_RAFT_SERVER" c/redis.conf"#);
        lab.run("app", r#""$REDIS_RAFT_SERVER" app/gateway.conf"#);
        lab.wait_healthy("c", 3);
        lab.wait_for("app", "redis-raft cli GET visits", "2");
        pass_time(lab, &["a", "b", "c", "app"]);
        lab.run("a", "cmp a/keys/ca.crt c/keys/ca.crt; cmp a/keys/ca.key c/keys/ca.key; test $(grep -c BEGIN a/keys/ca.crt) = 1");
        // A program without a gateway still has the certificate of the first day.
        let direct = lab.url.replace("127.0.0.1:6390", "c:6379");
        assert_eq!(ask(lab, &direct, "--tls --cacert stolen/keys/ca.crt INCR visits"), "3");

        // The program waits for a node that has not yet caught up with its own password.
        lab.kill("c");
        lab.run("a", "redis-raft cli -e ACL SETUSER default '>late'");
        lab.run("c", "sed -i 's/^raft.cluster-password .*/raft.cluster-password late/' c/raft.conf");
        lab.machine("c").drop_arriving("iifname eth0 tcp sport != 6379");
        lab.wait_for("c", "redis-raft update --timeout 2 2>&1", "has not got its password");
        lab.machine("c").open_firewall();
        lab.run("c", "redis-raft update");
    });
}

#[test]
fn nodes_with_one_password_and_no_records_get_their_own() {
    in_lab("nodes_with_one_password_and_no_records_get_their_own", &["a", "b", "c"], |lab| {
        // Release 0.6.0 has limited the path length of its authority.
        lab.run(
            "a",
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=old \
                      -addext basicConstraints=critical,CA:TRUE,pathlen:0 -keyout old.key -out old.crt",
        );
        lab.run(
            "a",
            "redis-raft init a b c; cat old.crt >>a/keys/ca.crt; cp old.key a/keys/ca.key; redis-raft renew",
        );
        lab.run("a", "redis-raft token");
        at_once(lab, &["b", "c"], "redis-raft join TOKEN");
        lab.wait_healthy("a", 3);
        lab.run("a", "redis-raft cli -e ACL DELUSER $(redis-raft cli ACL USERS | grep ^redis-raft:)");
        lab.run("a", "redis-raft cli -e CONFIG SET requirepass common; rm ?/keys/node.key");
        lab.run("a", r"sed -Ei 's/^(requirepass|raft.cluster-password) .*/\1 common/' [bc]/raft.conf");
        lab.kill("c");

        lab.refuses("a", "redis-raft password", "WRONGPASS");
        lab.run("a", "REDISCLI_AUTH=common redis-raft password");
        lab.refuses("a", "redis-raft remove c", "may know the password of b");
        lab.wait_for("a", "redis-raft status", "Run `redis-raft update` on b and c");
        lab.run("b", "redis-raft update");
        // A start with a file that has lost the common password would end that.
        lab.kill("b");
        lab.run("b", "redis-raft update; grep -x 'requirepass common' b/raft.conf");
        assert!(logs_in(lab, "a", "c/raft.conf"), "c may come back");
        lab.run("a", "redis-raft remove c");
        assert!(!logs_in(lab, "a", "c/raft.conf"));
        pass_time(lab, &["a", "b"]);
        assert_eq!(lab.outcome("b", "grep -w common b/raft.conf").0, Some(1));

        // A password that is kept in a file of its own is replaced there.
        lab.run("b", "sed -n 's/^raft.cluster-password //p' b/raft.conf | tee former >b/password");
        lab.run("b", r#"sed -i "s,^raft.cluster-password .*,raft.cluster-password-file '$PWD/b/password'," b/raft.conf"#);
        lab.kill("b");
        lab.run("b", "redis-raft update; redis-raft password; if cmp -s former b/password; then false; fi");
        assert_eq!(lab.run("b", "redis-raft cli --cacert old.crt INCR visits"), "1");
        lab.wait_healthy("b", 2);
    });
}
