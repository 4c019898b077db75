//! Nodes that talk TLS, with the certificates of their servers.

use crate::certificates::{Authority, settings, text};
use crate::gateway_settings::assert_replies;
use crate::manual::{block, follow};
use crate::unanswered::wait_reply;
use crate::upgrade::former_module;
use cluster::hand_over::is_handed_over;
use cluster::{
    CALM, Connection, Server, Setup, Value, free_port, parse_info, require, seconds, serial, wait_for,
};
use redisraft_net::TlsFiles;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = seconds(120);
const PATIENCE: Duration = seconds(30);

/// A server that tells clients of the port on which it talks TLS.
fn setup(files: &TlsFiles, port: u16, arguments: &str) -> Setup {
    let module = format!("log-filename=raftlog addr=127.0.0.1:{port} {arguments}");
    let module = module.split_whitespace().map(str::to_owned).collect();
    Setup { module: Some(module), ..Setup::plain() }.server_arguments(&settings(files, port))
}

/// One server, and the port on which it talks TLS.
fn node(authority: &Authority, name: &str, arguments: &str) -> (Server, u16) {
    let port = free_port();
    (Server::start(setup(&authority.issue(name), port, arguments)), port)
}

/// Three servers, the first of which has begun a cluster. The authority has their certificates, as long as it lives.
fn three_nodes(authority: &Authority, arguments: &str) -> Vec<(Server, u16)> {
    let node = |number| node(authority, &format!("node{number}"), arguments);
    let nodes = [0, 1, 2].map(node);
    found(&nodes[0].0);
    nodes.into()
}

/// All but the first join it, which is asked on this port.
fn join(nodes: &[(Server, u16)], port: u16) {
    for (server, _) in &nodes[1..] {
        assert!(server.connect().run(&format!("RAFT.CLUSTER JOIN 127.0.0.1:{port}")).is_ok());
    }
    wait_for("all votes", PATIENCE, || {
        let info = parse_info(&nodes[0].0.connect().run("INFO raft").text());
        info["raft_num_voting_nodes"] == nodes.len().to_string()
    });
}

/// Without TLS nobody gets further than a probe.
fn assert_links_need_tls(server: &Server) {
    let mut outsider = Connection::open(server.port() + 10_000).expect("it listens for peers");
    assert_eq!(outsider.run("PING").text(), "PONG");
    let refusal = outsider.run(&format!("HELLO-RAFT 1 {} 2 1 {}", "c".repeat(32), "0".repeat(32))).text();
    assert!(refusal.contains("TLS only"), "{refusal}");
}

fn found(server: &Server) {
    let reply = server.connect().run("RAFT.CLUSTER INIT").text();
    assert!(reply.starts_with("OK "), "{reply}");
}

/// On whoever leads, which may change: until it is done.
fn write(nodes: &[(Server, u16)], key: &str, value: &str) {
    wait_for("a write", PATIENCE, || {
        let ports = nodes.iter().map(|(server, _)| server.port());
        ports.into_iter().any(|port| {
            let reply = Connection::open(port).and_then(|mut leader| leader.call(&["SET", key, value]));
            reply.is_ok_and(|reply| reply.is_ok())
        })
    });
}

fn wait_for_all(nodes: &[(Server, u16)], key: &str, value: &str) {
    wait_for("all nodes to have it", PATIENCE, || {
        nodes.iter().all(|(server, _)| {
            server.connect().run(&format!("RAFT.DEBUG EXEC GET {key}"))
                == Value::Bulk(value.as_bytes().to_vec())
        })
    });
}

#[test]
fn three_nodes_talk_tls_and_nothing_else() {
    let _serial = serial(LIMIT);
    let authority = Authority::new();
    let mut nodes =
        three_nodes(&authority, &format!("tls-enabled=yes leader-wait-ms=30000 {}", CALM.join(" ")));
    let (plain, first) = (nodes[0].0.port(), nodes[0].1);
    let refusal = nodes[1].0.connect().run(&format!("RAFT.CLUSTER JOIN 127.0.0.1:{plain}")).text();
    assert!(refusal.contains("a node is asked on its tls-port"), "{refusal}");
    join(&nodes, first);
    write(&nodes, "key", "value");
    wait_for_all(&nodes, "key", "value");
    // Clients are sent to where TLS is.
    let moved = nodes[1].0.connect().run("GET key").text();
    assert!(moved.ends_with(&format!(" 127.0.0.1:{first}")), "{moved}");
    // Or, if they are to know one node only, by that one.
    for (server, _) in &nodes {
        assert!(server.connect().run("CONFIG SET raft.follower-proxy yes").is_ok());
    }
    assert_eq!(nodes[1].0.connect().run("GET key").text(), "value");
    // The secret of the cluster is not said where others can read it.
    let refusal = nodes[0].0.connect().run("RAFT.NODE INVITE 0 127.0.0.1:1").text();
    assert!(refusal.contains("TLS only"), "{refusal}");
    assert_links_need_tls(&nodes[0].0);

    // An election that fails is tried again soon.
    for (server, _) in &nodes[1..] {
        assert!(server.connect().run("CONFIG SET raft.election-timeout 1000").is_ok());
    }
    nodes[0].0.kill();
    write(&nodes[1..], "key", "of the next leader");
    nodes[0].0.restart();
    wait_for_all(&nodes, "key", "of the next leader");
}

#[test]
fn a_cluster_changes_over_to_tls_while_it_works() {
    let _serial = serial(LIMIT);
    let authority = Authority::new();
    let nodes = three_nodes(&authority, "");
    join(&nodes, nodes[0].0.port());
    for (round, changed) in nodes.iter().enumerate() {
        write(&nodes, "round", &format!("before {round}"));
        assert!(changed.0.connect().run("CONFIG SET raft.tls-enabled yes").is_ok());
        write(&nodes, "round", &format!("after {round}"));
        wait_for_all(&nodes, "round", &format!("after {round}"));
    }
    assert_links_need_tls(&nodes[2].0);
}

#[test]
fn a_node_that_announces_its_plain_port_says_that_nothing_is_forwarded_to_it() {
    turn_on_tls_and_hand_over(true);
}

#[test]
fn a_hand_over_without_a_target_chooses_the_node_that_announces_its_tls_port() {
    turn_on_tls_and_hand_over(false);
}

/// With `names_target`, the hand-over is the command that `RAFT.STATUS` advises.
fn turn_on_tls_and_hand_over(names_target: bool) {
    let _serial = serial(LIMIT);
    let authority = Authority::new();
    let arguments = format!("follower-proxy=yes leader-wait-ms=30000 {}", CALM.join(" "));
    let mut nodes = [0, 1, 2].map(|number| node(&authority, &format!("node{number}"), ""));
    let restart = |server: &mut Server, more: String| {
        let line = format!("log-filename=raftlog {arguments} {more}");
        server.kill();
        server.set_module_arguments(line.split_whitespace().map(str::to_owned).collect());
        server.restart();
    };
    for (server, _) in &mut nodes {
        restart(server, format!("addr=127.0.0.1:{}", server.port()));
    }
    found(&nodes[0].0);
    join(&nodes, nodes[0].0.port());
    assert!(nodes[1].0.connect().run("SET key value").is_ok());
    for (server, _) in &nodes {
        assert_eq!(server.field("raft_obstacle"), "");
        assert!(server.connect().run("CONFIG SET raft.tls-enabled yes").is_ok());
    }
    for (server, _) in &nodes {
        let warning = format!("{} announces a port without TLS", server.port());
        wait_for(&warning, PATIENCE, || nodes[1].0.connect().run("RAFT.STATUS").text().contains(&warning));
        assert_eq!(server.field("raft_obstacle"), "plain-port");
    }
    for (forwards, blocker) in [("no", ""), ("yes", "plain-port")] {
        assert!(nodes[1].0.connect().run(&format!("CONFIG SET raft.follower-proxy {forwards}")).is_ok());
        wait_for("the obstacle to follow", PATIENCE, || nodes[1].0.field("raft_obstacle") == blocker);
    }

    let mut waiting = nodes[1].0.connect();
    waiting.send(&["GET", "key"]).expect("sent");
    wait_reply(&nodes[0].0, "RAFT.STATUS", &["UNHEALTHY", "cannot forward", "No node can forward"]);

    // The way out that the manual names: one follower announces its other port, and is handed the leadership.
    let (mended, port) = &mut nodes[2];
    restart(mended, format!("addr=127.0.0.1:{port} tls-enabled=yes"));
    let (leader, hand_over) = (&nodes[0].0, format!("RAFT.TRANSFER_LEADER 127.0.0.1:{}", nodes[2].1));
    wait_reply(leader, "RAFT.STATUS", &[&format!("redis-cli -h 127.0.0.1 -p {} {hand_over}", leader.port())]);
    let reply = leader.connect().run(if names_target { &hand_over } else { "RAFT.TRANSFER_LEADER" });
    assert!(is_handed_over(&reply), "{reply:?}");
    nodes[2].0.wait_leading();
    for (server, _) in &nodes {
        assert_eq!(server.connect().run("GET key").text(), "value");
    }
    assert_eq!(nodes[2].0.field("raft_obstacle"), "");
    wait_reply(&nodes[2].0, "RAFT.HEALTH CLUSTER", &["healthy"]);
}

/// The certificate with which whoever listens on this port answers.
fn shown_certificate(authority: &Authority, port: u16) -> Vec<u8> {
    let tls = authority.client("visitor");
    let name = crate::certificates::NAME.try_into().expect("a name");
    let mut session = rustls::ClientConnection::new(tls, name).expect("a session");
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    session.complete_io(&mut stream).expect("a handshake");
    session.peer_certificates().expect("a certificate")[0].to_vec()
}

#[test]
fn new_certificates_are_taken_without_a_restart() {
    let _serial = serial(LIMIT);
    let authority = Authority::new();
    let (server, _) = node(&authority, "old", "tls-enabled=yes");
    let peers = server.port() + 10_000;
    // Before there is a cluster - the old one may be why - and in one.
    for name in ["new", "newest"] {
        let renewed = authority.issue(name);
        let certificate = CertificateDer::from_pem_file(&renewed.certificate).expect("a certificate");
        assert_ne!(shown_certificate(&authority, peers), certificate.to_vec());
        let (path, key) = (text(&renewed.certificate), text(&renewed.key));
        assert!(server.connect().run(&format!("CONFIG SET tls-cert-file {path} tls-key-file {key}")).is_ok());
        wait_for("it to be shown", PATIENCE, || shown_certificate(&authority, peers) == certificate.to_vec());
        if name == "new" {
            found(&server);
        }
    }
}

/// As by a tool that renews them in place, and tells nobody.
#[test]
fn renewed_files_are_noticed() {
    let _serial = serial(LIMIT);
    let authority = Authority::new();
    let (server, _) = node(&authority, "node", "tls-enabled=yes");
    found(&server);
    let peers = server.port() + 10_000;
    let read = || CertificateDer::from_pem_file(authority.path("node.crt")).expect("a certificate").to_vec();
    assert_eq!(shown_certificate(&authority, peers), read());
    // A certificate without its key is not used.
    std::fs::rename(authority.issue("other").certificate, authority.path("node.crt")).expect("moved");
    wait_for("a line that says why", PATIENCE, || {
        server.log_text().contains("links between nodes keep the old")
    });
    assert_ne!(shown_certificate(&authority, peers), read());
    assert!(server.field("raft_hazard").contains("a restart may fail"));
    authority.issue("node");
    wait_for("the new one to be shown", PATIENCE, || shown_certificate(&authority, peers) == read());
    wait_for("the hazard to end", PATIENCE, || server.field("raft_hazard").is_empty());
    // One of another authority loads, and only the next handshake would fail.
    let outsider = Authority::new();
    let foreign = outsider.issue("node");
    std::fs::copy(foreign.certificate, authority.path("node.crt")).expect("copied");
    std::fs::copy(foreign.key, authority.path("node.key")).expect("copied");
    wait_for("the doubt", PATIENCE, || server.field("raft_hazard").contains("other nodes may refuse"));
}

#[test]
fn the_second_certificate_of_a_server_is_reported_when_it_expires_first() {
    const DAY: u64 = 86_400;
    let _serial = serial(LIMIT);
    let authority = Authority::new();
    let (server, _) = node(&authority, "node", "");
    found(&server);
    require!(!server.connect().run("CONFIG GET tls-alt-cert-file").array().is_empty(), "tls-alt-cert-file");
    assert_eq!(server.field("raft_certificate_expiring"), "no");
    let now = std::time::UNIX_EPOCH.elapsed().expect("a clock").as_secs();
    let second = authority.issue_for_algorithm("second", now - 80 * DAY, now + DAY, &rcgen::PKCS_RSA_SHA256);
    let (certificate, key) = (text(&second.certificate), text(&second.key));
    let line = format!("CONFIG SET tls-alt-cert-file {certificate} tls-alt-key-file {key}");
    assert!(server.connect().run(&line).is_ok());
    assert_eq!(server.field("raft_certificate_end_time_clients_own"), (now + DAY).to_string());
    assert_eq!(server.field("raft_certificate_expiring"), "yes");
}

#[test]
fn dates_of_certificates_are_shown_at_every_node_while_the_links_are_open() {
    const DAY: u64 = 86_400;
    let _serial = serial(LIMIT);
    let authority = Authority::new();
    let nodes = three_nodes(&authority, &format!("tls-enabled=yes {}", CALM.join(" ")));
    join(&nodes, nodes[0].1);
    let [first, second, third] = [0, 1, 2].map(|node| &nodes[node].0);
    let now = std::time::UNIX_EPOCH.elapsed().expect("a clock").as_secs();
    let says = |server: &Server, command: &str, part: &str| {
        let lines = |reply: Value| match reply {
            Value::Array(lines) => lines.iter().map(|line| line.text().trim().to_owned() + " ").collect(),
            reply => reply.text(),
        };
        wait_for(part, PATIENCE, || lines(server.connect().run(command)).contains(part));
    };

    // The links take renewed files by themselves, and the server only when it is told.
    let (expiring, end) = (authority.issue_for("node1", now - 80 * DAY, now + DAY), (now + DAY).to_string());
    authority.issue_for("node2", now + DAY, now + 2 * DAY);
    says(third, "RAFT.STATUS", "the certificate for peers expires at");
    assert_eq!(second.field("raft_certificate_end_time_peers_own"), end);
    assert_ne!(second.field("raft_certificate_end_time_clients_own"), end);
    assert_eq!(second.field("raft_certificate_expiring"), "yes");
    assert!(
        second.connect().run(&format!("CONFIG SET tls-cert-file {}", text(&expiring.certificate))).is_ok()
    );
    assert_eq!(second.field("raft_certificate_end_time_clients_own"), end);
    says(first, "INFO raft", &format!("_certificate_end_time:{end}"));
    says(first, "RAFT.HEALTH CLUSTER", "the certificate for peers is not valid before");

    authority.issue_for("node2", now - 2 * DAY, now - DAY);
    for server in [first, second, third] {
        says(server, "RAFT.HEALTH CLUSTER", "the certificate for peers has expired");
        says(server, "RAFT.HEALTH", "ready");
    }
    says(third, "RAFT.HEALTH WITHOUT", "OK a majority works without");
    says(third, "RAFT.HEALTH WITHOUT", "a restart may fail");
    says(third, "CLUSTER INFO", "cluster_raft_certificate_invalid:1");
    assert!(third.log_text().contains("has expired"));

    // A young certificate of an hour is in order, and an expiring one no reason against health.
    authority.issue_for("node2", now, now + 3600);
    says(first, "RAFT.HEALTH CLUSTER", "healthy");
    assert_eq!(third.field("raft_certificate_expiring"), "no");
}

#[test]
fn a_server_without_a_plain_port_is_a_node_as_well() {
    let _serial = serial(LIMIT);
    let authority = Authority::new();
    let (files, port) = (authority.issue("node"), free_port());
    let mut server = Server::spawn(setup(&files, port, "tls-enabled=yes").server_arguments("--port 0"));
    let ask = |words: &str| {
        let mut command = Command::new("redis-cli");
        command.args(["--tls", "-p", &port.to_string(), "--cacert"]).arg(authority.path("ca.crt"));
        command.arg("--cert").arg(&files.certificate).arg("--key").arg(&files.key).args(words.split(' '));
        String::from_utf8_lossy(&command.output().expect("redis-cli").stdout).trim().to_string()
    };
    wait_for("the server to answer", PATIENCE, || ask("PING") == "PONG");
    assert!(ask("RAFT.CLUSTER INIT").starts_with("OK "), "{}", server.log_tail(40));
    wait_for("the node to lead", PATIENCE, || ask("DBSIZE") == "0");
    assert_eq!(ask("SET key value"), "OK");
    server.kill();
    server.relaunch();
    wait_for("the node to lead", PATIENCE, || ask("GET key") == "value");
    assert_eq!(ask("INCR counter"), "1");
}

#[test]
fn tls_without_certificates_is_refused() {
    let _serial = serial(LIMIT);
    let mut server = Server::spawn(Setup::with_module().module_argument("tls-enabled=yes"));
    assert_ne!(server.wait_exit(), Some(0));
    let expected = "raft.tls-enabled is yes, but the server has no tls-cert-file";
    assert!(server.log_text().contains(expected), "{}", server.log_tail(20));
    let server = Server::start(Setup::with_module());
    let mut connection = server.connect();
    let refusal = connection.run("CONFIG SET raft.tls-enabled yes").text();
    assert!(refusal.contains(expected), "{refusal}");
    assert_eq!(connection.run("CONFIG GET raft.tls-enabled").array()[1].text(), "no");
    found(&server);
    server.wait_leading();
    assert!(connection.run("SET key value").is_ok());
}

#[test]
fn a_server_that_asks_for_encrypted_replication_does_not_start_without_it() {
    let _serial = serial(LIMIT);
    let files = Authority::new();
    for (setting, module) in
        [("tls-replication", ""), ("tls-cluster", ""), ("tls-replication", "gateway=yes seeds=127.0.0.1:1")]
    {
        let module = Some(module.split_whitespace().map(String::from).collect());
        let options = format!("{} --{setting} yes", settings(&files.issue("node"), free_port()));
        let mut server = Server::spawn(Setup { module, ..Setup::plain() }.server_arguments(&options));
        assert_ne!(server.wait_exit(), Some(0));
        let expected = format!("{setting} yes needs raft.tls-enabled yes");
        assert!(server.log_text().contains(&expected), "{}", server.log_tail(20));
    }
}

#[test]
fn config_set_never_leaves_replication_in_clear_text_while_encryption_is_asked_for() {
    let _serial = serial(LIMIT);
    let authority = Authority::new();
    let (server, _) = node(&authority, "node", "");
    found(&server);
    server.wait_leading();
    let mut admin = server.connect();
    for setting in ["tls-replication", "tls-cluster"] {
        let refusal = &format!("{setting} yes needs raft.tls-enabled yes");
        let (on, off) = (&format!("CONFIG SET {setting} yes"), &format!("CONFIG SET {setting} no"));
        assert_replies(
            &mut admin,
            &[
                (&format!("CONFIG SET hz 11 {setting} yes"), refusal),
                ("CONFIG GET hz", "10"),
                ("CONFIG SET raft.tls-enabled yes", "OK"),
                (&format!("{on} raft.tls-enabled no"), refusal),
                ("MULTI", "OK"),
                ("CONFIG SET raft.tls-enabled no", "QUEUED"),
                (on, "ERR"),
                ("EXEC", "EXECABORT"),
                (on, "OK"),
                ("CONFIG SET raft.tls-enabled no", refusal),
            ],
        );
        assert_links_need_tls(&server);
        assert_replies(&mut admin, &[(off, "OK"), ("CONFIG SET raft.tls-enabled no", "OK")]);
    }
}

/// The step of the upgrade for a node whose `tls-replication yes` the last release has ignored.
#[test]
fn upgraded_node_that_turns_tls_on_replicates_with_nodes_of_the_last_release() {
    let _serial = serial(LIMIT);
    let (library, authority) = (former_module(), Authority::new());
    let mut nodes = ["a", "b", "c"].map(|name| {
        let port = free_port();
        let setup = setup(&authority.issue(name), port, "").server_arguments("--tls-replication yes");
        (Server::start(Setup { module: Some(Vec::new()), library: Some(library.clone()), ..setup }), port)
    });
    found(&nodes[0].0);
    join(&nodes, nodes[0].0.port());
    for upgraded in [2, 1, 0] {
        let server = &mut nodes[upgraded].0;
        server.terminate();
        server.upgrade(None, None);
        server.set_module_arguments(vec!["tls-enabled=yes".into()]);
        server.restart();
        assert_links_need_tls(server);
        write(&nodes, "upgraded", &upgraded.to_string());
        wait_for_all(&nodes, "upgraded", &upgraded.to_string());
    }
}

/// Rewrites a certificate as a `TRUSTED CERTIFICATE`.
fn add_trust(path: &std::path::Path, options: &str) {
    let mut openssl = Command::new("openssl");
    let made =
        openssl.args(["x509", "-trustout", "-in", &text(path)]).args(options.split(' ')).output().unwrap();
    assert!(made.stdout.starts_with(b"-----BEGIN TRUSTED CERTIFICATE"), "{made:?}");
    std::fs::write(path, made.stdout).unwrap();
}

#[test]
fn files_with_byte_order_marks_and_trust_settings_work_as_in_the_server() {
    let _serial = serial(LIMIT);
    let authority = Authority::new();
    let files = [authority.issue("one"), authority.issue("two")];
    add_trust(&authority.path("ca.crt"), "-addtrust serverAuth -addtrust clientAuth -addreject codeSigning");
    add_trust(&files[0].certificate, "-setalias one");
    for path in [&authority.path("ca.crt"), &files[1].certificate, &files[1].key] {
        let saved = format!("\u{feff}{}", std::fs::read_to_string(path).unwrap().replace('\n', "\r\n"));
        std::fs::write(path, saved).unwrap();
    }
    let nodes = files.map(|files| {
        let port = free_port();
        (Server::start(setup(&files, port, "tls-enabled=yes")), port)
    });
    found(&nodes[0].0);
    join(&nodes, nodes[0].1);
    assert_links_need_tls(&nodes[0].0);
    write(&nodes, "k", "v");
}

#[test]
fn an_authority_is_not_trusted_beyond_its_trust_settings() {
    for (options, is_trusted) in [
        ("-addtrust anyExtendedKeyUsage", true),
        ("-addreject emailProtection", true),
        ("-addtrust serverAuth", false),
        ("-addreject serverAuth", false),
        ("-addtrust serverAuth -addtrust clientAuth -addreject anyExtendedKeyUsage", false),
    ] {
        let authority = Authority::new();
        add_trust(&authority.path("ca.crt"), options);
        match redisraft_net::Tls::load(&authority.issue("node")) {
            Ok(tls) => assert!(is_trusted && tls.caveat.is_none(), "{options}"),
            Err(error) => {
                assert!(!is_trusted && error.to_string().contains("trust settings"), "{options}: {error}")
            }
        }
    }
}

#[test]
fn a_witness_passes_its_snapshot_on_by_tls_among_valkey_with_io_threads() {
    let _serial = serial(LIMIT);
    let valkey = cluster::fetched_server("valkey-8.1");
    let authority = Authority::new();
    let mut nodes = [("first", "no"), ("second", "no"), ("witness", "yes")].map(|(name, witness)| {
        let short = "log-segment-size=64kb log-max-file-size=64kb election-timeout=1000";
        let port = free_port();
        let setup =
            setup(&authority.issue(name), port, &format!("tls-enabled=yes witness={witness} {short}"));
        (Server::start(Setup { server: Some(valkey.clone()), io_threads: Some(2), ..setup }), port)
    });
    found(&nodes[0].0);
    join(&nodes, nodes[0].1);
    assert_links_need_tls(&nodes[2].0);
    nodes[1].0.kill();
    (0..10).for_each(|_| write(&nodes[..1], "filler", &"x".repeat(40_000)));
    assert!(nodes[2].0.connect().run("RAFT.DEBUG COMPACT").is_ok());
    write(&nodes[..1], "key", "value");
    nodes[0].0.kill();
    nodes[1].0.restart();
    write(&nodes[1..2], "later", "value");
    wait_for_all(&nodes[1..2], "key", "value");
    assert_eq!(nodes[1].0.field("raft_snapshots_received"), "1");
    let moved = format!(" 127.0.0.1:{}", nodes[1].1);
    wait_for("a redirection", PATIENCE, || nodes[2].0.connect().run("GET key").text().ends_with(&moved));
}

#[test]
fn slots_move_between_groups_that_talk_tls() {
    let _serial = serial(LIMIT);
    let authority = Authority::new();
    let [(a, port), (b, _)] =
        ["a", "b"].map(|name| node(&authority, name, "tls-enabled=yes move-pause=60000"));
    for server in [&a, &b] {
        found(server);
        server.wait_leading();
    }
    let join = format!("RAFT.GROUP JOIN b 127.0.0.1:{port}");
    for (server, line) in
        [(&a, "SET foo v"), (&a, "RAFT.GROUP INIT a"), (&b, &join), (&b, "RAFT.SLOTS BALANCE WAIT")]
    {
        let reply = server.connect().run(line);
        assert!(!reply.is_error(""), "{line}: {reply}");
    }
    assert_eq!(b.connect().run("GET foo").text(), "v");
    wait_for("the verdict", cluster::PATIENCE, || b.connect().run("RAFT.HEALTH ALL").text() == "served");
}

/// Follows the steps of docs/certificates.md. One node then restarts with its old certificates, and `RAFT.STATUS` reports
/// the failing handshake.
#[test]
fn certificate_authority_is_replaced_while_the_cluster_serves() {
    let _serial = serial(LIMIT);
    let (old, new) = (Authority::new(), Authority::new());
    let mut nodes = three_nodes(&old, "tls-enabled=yes");
    join(&nodes, nodes[0].1);
    let files = new.issue("node");
    let authorities = [&old.issue("other"), &files].map(|it| it.authorities_file.clone().expect("a file"));
    let both = new.path("both.crt");
    std::fs::write(&both, authorities.each_ref().map(|path| std::fs::read(path).unwrap()).concat()).unwrap();
    let steps = [
        format!("CONFIG SET tls-ca-cert-file {}", text(&both)),
        format!("CONFIG SET tls-cert-file {} tls-key-file {}", text(&files.certificate), text(&files.key)),
        format!("CONFIG SET tls-ca-cert-file {}", text(&authorities[1])),
    ];
    for step in &steps {
        nodes.iter().for_each(|(server, _)| assert!(server.connect().run(step).is_ok()));
        write(&nodes, "step", step);
        wait_for_all(&nodes, "step", step);
    }
    nodes[2].0.kill();
    nodes[2].0.restart();
    for (server, _) in &nodes {
        crate::advice::wait_reply(server, "RAFT.STATUS", "the TLS handshake fails");
    }
    steps.iter().for_each(|step| assert!(nodes[2].0.connect().run(step).is_ok()));
    write(&nodes, "step", "done");
    wait_for_all(&nodes, "step", "done");
}

#[test]
fn commands_of_the_manual_make_certificates_and_change_their_authority() {
    const PAGE: &str = "tls.md";
    let _serial = serial(LIMIT);
    let [old, new] = [(); 2].map(|()| {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let client = block(PAGE, "/CN=app");
        let script =
            format!("{}\n{}", block(PAGE, "/CN=ca"), &client[..client.find("redis-cli").expect("a call")]);
        let made =
            Command::new("sh").args(["-ec", &script]).current_dir(&directory).output().expect("a shell");
        assert!(made.status.success(), "{made:?}");
        directory
    });
    let homes = [(); 3].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let install = |from: &Path, name: &str, home: &Path, as_name: &str| {
        std::fs::copy(from.join(name), home.join(as_name)).expect("a copy");
    };
    let mut nodes = homes.each_ref().map(|home| {
        let (home, port) = (home.path(), free_port());
        ["ca.crt", "node.crt", "node.key"].into_iter().for_each(|name| install(old.path(), name, home, name));
        let settings = block(PAGE, "tls-port 6381").replace("6381", &port.to_string());
        let settings = settings.replace("/etc/redis", &home.to_string_lossy());
        let of_server = settings.lines().map(str::trim).filter(|line| line.starts_with("tls-"));
        let arguments: Vec<String> = of_server.map(|line| format!("--{line}")).collect();
        let module = Some(vec![format!("addr=127.0.0.1:{port}"), "tls-enabled=yes".into()]);
        let setup = Setup { module, ..Setup::plain() }.directory(home);
        (Server::start(setup.server_arguments(&arguments.join(" "))), port)
    });
    found(&nodes[0].0);
    join(&nodes, nodes[0].1);
    let ping = block(PAGE, "/CN=app").lines().last().expect("a call").to_owned();
    // The client has a certificate of `authority`, and trusts what the node trusts.
    let is_served = |authority: &Path, (server, port): &(Server, u16)| {
        let trusted = format!("--cacert {}/ca.crt", server.directory().display());
        let line = ping.replace("6381", &port.to_string()).replace("--cacert ca.crt", &trusted);
        Command::new("sh").args(["-c", &line]).current_dir(authority).output().expect("a shell").stdout
            == b"PONG\n"
    };

    let steps = [
        ("cat ", [true, true]),
        ("CONFIG SET tls-cert-file", [true, true]),
        ("cp new-ca.crt", [false, true]),
    ];
    for (number, (part, served)) in (1..).zip(steps) {
        for node in &mut nodes {
            let home = node.0.directory().to_owned();
            install(new.path(), "ca.crt", &home, "new-ca.crt");
            if number == 2 {
                ["node.crt", "node.key"].into_iter().for_each(|name| install(new.path(), name, &home, name));
            }
            let step = block("certificates.md", part);
            assert_eq!(follow(&step, &["host-1"], &mut vec![&mut node.0]), "OK\n");
            assert_eq!(
                [&old, &new].map(|authority| is_served(authority.path(), node)),
                served,
                "step {number}"
            );
        }
        // A restart makes new links, whose certificates are checked.
        nodes[2].0.kill();
        nodes[2].0.restart();
        write(&nodes, "step", part);
        wait_for_all(&nodes, "step", part);
    }
}

#[test]
fn deployment_is_formed_over_tls() {
    let _serial = serial(LIMIT);
    let authority = Authority::new();
    let nodes = ["a", "b"].map(|name| node(&authority, name, "tls-enabled=yes"));
    let line = format!("RAFT.GROUP FORM a=127.0.0.1:{} b=127.0.0.1:{}", nodes[0].1, nodes[1].1);
    let reply = nodes[0].0.connect().run(&line).text();
    assert!(reply.starts_with("OK a: 8192 slots"), "{reply}");
    write(&nodes, "foo", "in b");
}
