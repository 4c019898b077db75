//! The program `redis-raft`, without systemd. `scripts/checks/setup.sh` has machines with systemd and the package.

mod addresses;
mod backups;
mod check_server;
mod identities;
mod lab;
mod mistakes;
mod monitoring;
mod ordinary_machines;
mod outages;
mod reload;
mod turns;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::process::Stdio;

use cluster::machine::in_private_network;
use cluster::{seconds, serial};
use rcgen::{CertificateParams, Issuer, KeyPair, date_time_ymd};

use lab::Lab;

const COUNT: &str = "redis-cli -u URL INCR visits";

fn in_lab(name: &str, hosts: &[&'static str], test: impl FnOnce(&mut Lab)) {
    in_private_network(name, || {
        let _serial = serial(seconds(240));
        test(&mut Lab::new(hosts));
    });
}

fn three_nodes_and_a_gateway(lab: &mut Lab) {
    lab.follow("setup.md", "redis-raft init a b c");
    lab.wait_healthy("a", 3);
    assert_eq!(lab.follow("setup.md", COUNT), "1");
}

#[test]
fn lines_of_the_manual_give_a_secure_cluster_that_survives_its_leader() {
    in_lab(
        "lines_of_the_manual_give_a_secure_cluster_that_survives_its_leader",
        &["a", "b", "c", "app"],
        |lab| {
            three_nodes_and_a_gateway(lab);
            let (gateway_token, node_token) = (lab.token.clone(), lab.run("b", "redis-raft token"));

            // Each setting of the package's configuration is on.
            let written = fs::read_to_string(lab.path("b", "raft.conf")).unwrap();
            for line in
                include_str!("../../../packaging/raft.conf").lines().filter(|line| !line.starts_with('#'))
            {
                let has_blank = line.contains(|letter: char| letter.is_uppercase() || letter == '/');
                let wanted = if has_blank { line.split(' ').next().unwrap() } else { line };
                assert!(
                    written.lines().any(|line| line.starts_with(wanted)),
                    "{wanted} is missing in {written}"
                );
            }
            assert!(lab.run("b", "redis-raft cli INFO cluster").contains("cluster_enabled:0"));
            assert!(lab.run("b", "redis-raft cli RAFT.BACKUP NOW").contains("backup-"));

            for (host, name) in
                [("a", "raft.conf"), ("b", "keys/ca.key"), ("c", "keys/node.pem"), ("app", "gateway.conf")]
            {
                assert_eq!(fs::metadata(lab.path(host, name)).unwrap().mode() & 0o777, 0o600, "{name}");
            }
            assert_ne!(lab.outcome("app", "redis-cli -e -h a PING").0, Some(0), "a port without TLS");
            let without_login =
                "redis-cli --tls --cacert a/keys/ca.crt -h a PING; redis-cli -p 6390 GET visits";
            assert_eq!(lab.run("app", without_login).matches("NOAUTH").count(), 2);
            // Neither login of a gateway's token administers the cluster, and its machine has no secret of a node.
            let as_gateway =
                "$(sed -En 's/^raft.cluster-(user|pass)\\w* /--\\1 /p' app/gateway.conf | xargs)";
            for login in
                [format!("-u {}", lab.url.replace("127.0.0.1:6390", "a:6379")), format!("-h a {as_gateway}")]
            {
                for command in
                    ["ACL SETUSER x", "CONFIG GET requirepass", "RAFT.NODE REMOVE c:6379", "SHUTDOWN"]
                {
                    let said =
                        lab.run("app", &format!("redis-cli --tls --cacert a/keys/ca.crt {login} {command}"));
                    assert!(said.contains("NOPERM"), "{command}: {said}");
                }
            }
            let password = lab.run("a", "sed -n 's/^requirepass //p' a/raft.conf");
            let key = lab.run("a", "sed -n 2p a/keys/ca.key");
            assert_eq!(lab.outcome("app", &format!("grep -rF -e {password} -e {key} app")).0, Some(1));

            // A repeated command changes no file, and restarts no server.
            for (host, line) in [
                ("a", "redis-raft init a b c".into()),
                ("b", format!("echo {node_token} | redis-raft join")),
                ("app", format!("REDIS_RAFT_TOKEN={gateway_token} redis-raft gateway")),
            ] {
                let state = |lab: &Lab| {
                    let pid = ["node.pid", "gateway.pid"].map(|name| fs::read(lab.path(host, name)).ok());
                    (lab.files(host), pid)
                };
                let before = state(lab);
                lab.run(host, &line);
                assert_eq!(state(lab), before, "{line}");
            }

            lab.follow("change-password.md", "redis-raft password");
            assert_ne!(lab.run("a", "sed -n 's/^requirepass //p' a/raft.conf"), password);

            let leads = |host: &&str| lab.outcome(host, "redis-raft cli -e RAFT.HEALTH LEADER").0 == Some(0);
            let leader = ["a", "b", "c"].into_iter().find(leads).expect("a leader");
            let (_, _, notes) = lab.outcome(leader, &format!("redis-raft join {node_token}"));
            let start = notes.lines().find(|line| line.ends_with("--daemonize no")).expect(&notes);
            lab.kill(leader);
            lab.wait_for("app", "redis-raft cli GET visits", "1");
            assert_eq!(lab.run("app", COUNT), "2");
            // The line that the program prints for a supervisor starts the node again.
            lab.run(leader, &format!("{start} >/dev/null 2>&1 &"));
            lab.wait_healthy(leader, 3);
            // Its edited `requirepass` has left the passwords of the other nodes alone.
            for host in ["a", "b", "c"] {
                assert_eq!(lab.run(host, "redis-raft cli PING"), "PONG");
            }
        },
    );
}

#[test]
fn nodes_are_added_and_replaced_by_the_lines_of_the_manual() {
    in_lab(
        "nodes_are_added_and_replaced_by_the_lines_of_the_manual",
        &["a", "b", "c", "d", "e", "app"],
        |lab| {
            three_nodes_and_a_gateway(lab);
            // The founder has lost its disk, and kept its configuration. It must not found a second cluster.
            lab.kill("a");
            fs::remove_dir_all(lab.path("a", "data")).unwrap();
            lab.run("a", "redis-raft init a b c");
            assert_eq!(lab.run("a", "redis-raft cli GET visits"), "1");
            lab.wait_healthy("a", 3);

            // A new machine has the address of a lost one, and its operator names it in another way.
            lab.kill("b");
            fs::remove_dir_all(lab.path("b", "")).unwrap();
            lab.run("c", "redis-raft token >token");
            lab.run("b", &format!("redis-raft join token --address {}", lab.machine("b").address()));
            lab.wait_healthy("b", 3);

            lab.kill("c");
            lab.follow("replace-node.md", "redis-raft remove");
            lab.follow("add-node.md", "redis-raft join TOKEN --address d");
            lab.wait_healthy("d", 3);
            lab.run("e", "redis-raft join TOKEN --witness --address e");
            lab.wait_healthy("e", 4);
            assert!(lab.run("a", "redis-raft cli RAFT.STATUS").contains("witness"));

            lab.run("a", "redis-raft cli -e RAFT.NODE REMOVE e:6379");
            lab.wait_for("e", "redis-raft cli RAFT.HEALTH", "removed");
            lab.refuses("e", "redis-raft join TOKEN", "this machine was a witness");
            lab.run("e", "redis-raft join TOKEN --witness");
            lab.wait_healthy("e", 4);

            // New tokens bring the seeds up to date, without a restart.
            let pids = [lab.path("a", "node.pid"), lab.path("app", "gateway.pid")];
            let before = pids.each_ref().map(|path| fs::read(path).unwrap());
            lab.run("d", "redis-raft token");
            lab.run("a", "echo '# an edit' >>a/raft.conf; redis-raft join TOKEN; grep 'an edit' a/raft.conf");
            lab.run("d", "redis-raft token --gateway");
            lab.run("app", "redis-raft gateway TOKEN");
            for line in [
                "redis-raft cli CONFIG GET raft.seeds",
                "grep seeds a/raft.conf",
                "grep seeds app/gateway.conf",
            ] {
                let seeds = lab.run("a", line);
                assert!(seeds.contains("d:6379") && seeds.contains("e:6379"), "{line}: {seeds}");
            }
            assert_eq!(pids.map(|path| fs::read(path).unwrap()), before);
            assert_eq!(lab.run("app", COUNT), "2");
        },
    );
}

#[test]
fn certificates_and_their_authority_are_replaced() {
    in_lab("certificates_and_their_authority_are_replaced", &["a", "b", "app"], |lab| {
        lab.run("a", "redis-raft init a b");
        lab.run("b", "redis-raft join TOKEN");
        assert_eq!(lab.follow("setup.md", COUNT), "1");
        let mut client =
            lab.shell("a", "redis-raft cli").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut replies = BufReader::new(client.stdout.take().unwrap()).lines();
        let mut connection_id = || {
            writeln!(client.stdin.as_ref().unwrap(), "CLIENT ID").unwrap();
            replies.next().unwrap().unwrap().parse::<u64>().unwrap()
        };
        let id = connection_id();

        let read = |name| fs::read_to_string(lab.path("a", name)).unwrap();
        let issuer =
            Issuer::from_ca_cert_pem(&read("keys/ca.crt"), KeyPair::from_pem(&read("keys/ca.key")).unwrap());
        let (key, mut expired) =
            (KeyPair::generate().unwrap(), CertificateParams::new(["a".into()]).unwrap());
        expired.not_after = date_time_ymd(2020, 1, 1);
        let pem = expired.signed_by(&key, &issuer.unwrap()).unwrap().pem() + &key.serialize_pem();
        fs::write(lab.path("a", "keys/node.pem"), pem).unwrap();
        lab.run("a", r#"redis-raft cli -e CONFIG SET tls-cert-file "$PWD/a/keys/node.pem""#);
        lab.refuses("a", "redis-raft token", "`redis-raft renew`");
        lab.run("a", "redis-raft renew");
        lab.wait_healthy("a", 2);
        assert_eq!(connection_id(), id, "the connection has stayed open");
        drop(client.stdin.take());
        client.wait().unwrap();

        // The manual's way to another authority, which here has an RSA key from OpenSSL.
        lab.run("a", &crate::manual::block("tls.md", "/CN=ca"));
        for host in ["a", "b"] {
            lab.run(host, &format!("cat ca.crt >>{host}/keys/ca.crt; redis-raft renew"));
        }
        lab.run("a", "cat ca.key >a/keys/ca.key; redis-raft renew");
        lab.run("b", "redis-raft renew --due; cmp ca.crt b/keys/ca.crt");
        lab.run("a", "redis-raft renew --due; cmp ca.crt a/keys/ca.crt");
        lab.run("a", "redis-raft token");
        lab.kill("b");
        lab.run("b", "redis-raft join TOKEN");
        lab.wait_healthy("a", 2);

        // The gateway did not trust that authority, so it needs a new token.
        lab.run("a", "redis-raft token --gateway");
        lab.run("app", "redis-raft gateway TOKEN");
        assert_eq!(lab.run("app", COUNT), "2");
    });
}

#[test]
fn two_clusters_with_one_authority_become_groups() {
    in_lab("two_clusters_with_one_authority_become_groups", &["a", "d", "e", "f"], |lab| {
        lab.run("a", "redis-raft init a --cluster-clients");
        lab.follow("setup.md", "--beside");
        lab.run("e", "redis-raft join TOKEN");
        assert_eq!(lab.run("a", "redis-raft cli RAFT.GROUP INIT a"), "OK");
        assert_eq!(lab.run("e", "redis-raft cli RAFT.GROUP JOIN b a:6379"), "OK");
        // The key foo has the slot 12182.
        lab.run("a", "redis-raft cli -e SET foo moved");
        lab.run("a", "redis-raft cli -e RAFT.SLOTS MOVE 12182-12182 TO b WAIT");
        lab.wait_for("d", "redis-raft cli RAFT.DEBUG EXEC GET foo", "moved");
        assert_eq!(lab.run("a", "redis-raft cli GET foo"), "moved");
    });
}
