//! No reply and no log shows a password, and only the intended users get the cluster's secret.

use crate::gateway::{ready, setup, wait_health};
use crate::gateway_settings::{assert_replies, one_member};
use cluster::{Connection, Server, Setup, module_library, seconds, serial};
use redisraft_model::tickets::Presented;

const PASSWORD: &str = "hunter2";

#[track_caller]
fn assert_hidden(server: &Server, client: &mut Connection) {
    for line in ["HELLO 2", "MODULE LIST", "INFO everything", "RAFT.INFO", "CONFIG GET *", "SLOWLOG GET -1"] {
        assert!(!client.run(line).to_string().contains(PASSWORD), "{line} shows the password");
    }
    assert!(!server.log_text().contains(PASSWORD), "{}", server.log_text());
}

#[test]
fn password_argument_is_hidden_and_survives_config_rewrite() {
    let _serial = serial(seconds(180));
    let (cluster, directory) = (one_member(), tempfile::tempdir().unwrap());
    let rule = format!(">{PASSWORD} x");
    assert!(
        cluster.connect(0).call(&["ACL", "SETUSER", "gateway", "on", &rule, "+raft.tap"]).unwrap().is_ok()
    );
    let file = directory.path().join("redis.conf");
    for argument in [format!("\"cluster-password={PASSWORD} x\""), format!("cluster-password '{PASSWORD} x'")]
    {
        let setup = Setup { arguments: vec![file.display().to_string()], ..Setup::plain() };
        let (library, seed) = (module_library(), cluster.port(0));
        let module = format!(
            "loadmodule {} gateway=yes {argument} cluster-user=gateway seeds=127.0.0.1:{seed}\n",
            library.display()
        );
        // The file has the `loadmodule` line twice, because the server also lists the arguments of a repeated line.
        std::fs::write(&file, format!("port {}\nbind 127.0.0.1\n{module}{module}", setup.port)).unwrap();
        let mut gateway = ready(setup);
        assert_hidden(&gateway, &mut gateway.connect());
        assert!(gateway.connect().run("CONFIG REWRITE").is_ok());
        gateway.kill();
        gateway.restart();
        wait_health(&gateway, "ready");
        assert_hidden(&gateway, &mut gateway.connect());
    }
}

#[test]
fn password_argument_of_module_load_is_hidden_on_a_member() {
    let _serial = serial(seconds(120));
    let server = Server::start(
        Setup::plain().server_arguments("--enable-module-command yes --slowlog-log-slower-than 0"),
    );
    let (mut client, library) = (server.connect(), module_library());
    let load = format!("MODULE LOAD {} cluster-password={PASSWORD} log-segment-size=1mb", library.display());
    assert_replies(&mut client, &[(&load, "OK"), ("RAFT.CLUSTER INIT", "OK"), ("MODULE LIST", "size=1mb")]);
    assert_hidden(&server, &mut client);
}

#[test]
fn error_about_a_malformed_argument_shows_no_password() {
    let _serial = serial(seconds(120));
    for arguments in [
        "cluster-password hunter2",
        "cluster-password:hunter2",
        "cluster-password=my|hunter2",
        "cluster-user|cluster-password|hunter2",
        "gateway=yes cluster-password=hunter2",
    ] {
        let mut server =
            Server::spawn(arguments.split('|').fold(Setup::with_module(), Setup::module_argument));
        assert_eq!(server.wait_exit(), Some(1));
        let log = server.log_text();
        assert!(log.contains("module argument") && !log.contains(PASSWORD), "{log}");
    }
}

#[test]
fn password_in_a_refused_transaction_is_neither_echoed_nor_logged() {
    let _serial = serial(seconds(120));
    let cluster = one_member();
    let gateway = ready(setup(&cluster.ports()));
    for server in [&gateway, cluster.server_at(0)] {
        let mut client = server.connect();
        assert_replies(&mut client, &[("CONFIG SET slowlog-log-slower-than 0", "OK"), ("MULTI", "OK")]);
        for line in [format!("ACL SETUSER ann >{PASSWORD}"), format!("CONFIG SET requirepass {PASSWORD}")] {
            let reply = client.run(&line);
            assert!(reply.is_error("ERR") && !reply.text().contains(PASSWORD), "{reply}");
        }
        assert!(client.run("EXEC").is_error("EXECABORT"));
        assert_hidden(server, &mut client);
    }
}

#[test]
fn only_a_user_that_may_grant_rights_or_is_explicitly_granted_raft_tap_may_be_a_gateway() {
    const TAP: &str = "RAFT.TAP 1 0 0 0 0 0 60000000 1 0 0 0";
    let _serial = serial(seconds(120));
    let cluster = one_member();
    let (mut admin, mut earlier) = (cluster.connect(0), cluster.connect(0));
    for (rules, is_allowed) in [
        ("+@all", true),
        ("+@all -acl", false),
        ("+@all -acl -raft.node", false),
        ("-@all +raft.tap", true),
        ("+@all -acl -raft.node +raft.node|remove", false),
        ("-@all +@admin -acl -raft.node", false),
        ("+@all -acl -raft.node (+raft.tap)", true),
        ("+@all -raft.tap", false),
    ] {
        assert!(admin.run(&format!("ACL SETUSER ann reset on >a {rules}")).is_ok());
        for client in [&mut earlier, &mut cluster.connect(0)] {
            assert!(client.run("AUTH ann a").is_ok());
            let words = TAP.split(' ').map(Vec::from).chain([Presented::default().encode()]);
            let reply = client.call(&words.collect::<Vec<_>>()).unwrap();
            let outcome = (reply.text().contains("GRANT"), reply.is_error("NOPERM"));
            assert_eq!(outcome, (is_allowed, !is_allowed), "{rules}");
        }
        assert_eq!(admin.run(&format!("ACL DRYRUN ann {TAP}")).is_ok(), is_allowed, "{rules}");
    }
}

#[test]
fn replicaof_does_not_repeat_the_password_of_a_url() {
    let _serial = serial(seconds(120));
    let server = Server::start(Setup::with_module());
    let reply =
        server.connect().run(&format!("REPLICAOF redis://ann:{PASSWORD}@127.0.0.1 {}", server.port()));
    assert!(reply.is_error("ERR 'redis://(hidden)@127.0.0.1' is not a host"), "{reply}");
    assert!(!server.log_text().contains(PASSWORD));
}
