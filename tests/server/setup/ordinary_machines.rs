//! Machines as people really have them, and commands as their tools send them.

use std::fs;
use std::thread;

use cluster::redis_server;

use super::in_lab;

/// What guides on hardening, on caches and on Unix sockets, and `CONFIG REWRITE`, leave in a configuration.
const TUNED: &[u8] = b"# Gr\xf6\xdfe\r
port 0
rename-command FLUSHALL \"\"
rename-command CONFIG \"\"
maxmemory 100mb
maxmemory-policy allkeys-lru
user default on nopass ~* &* +@all
daemonize yes
";

#[test]
fn tuned_server_on_a_unix_socket_becomes_a_node_that_evicts_nothing() {
    in_lab("tuned_server_on_a_unix_socket_becomes_a_node_that_evicts_nothing", &["a"], |lab| {
        let (data, config) = (lab.path("a", "data"), lab.path("a", "redis.conf"));
        fs::create_dir_all(&data).unwrap();
        let places = format!("dir \"{0}\"\nunixsocket \"{0}/socket\"\n", data.display());
        let text = [TUNED, places.as_bytes()].concat();
        fs::write(&config, &text).unwrap();
        let start = r#""$REDIS_RAFT_SERVER" "${REDIS_RAFT_DIR}redis.conf""#;

        // No file says where this server listens.
        lab.run("a", &format!("{start} --unixsocket elsewhere"));
        lab.wait_for("a", "redis-cli -s a/data/elsewhere PING", "PONG");
        lab.refuses("a", "redis-raft init a --keep-data", "does not answer as");
        lab.kill("a");

        lab.run("a", start);
        lab.wait_for("a", "redis-cli -s a/data/socket SET balance 100", "OK");
        lab.refuses("a", "redis-raft init a", "has data: 1 key");
        let (code, _, notes) =
            lab.outcome("a", "LANG=xx_XX.UTF-8 LC_COLLATE=xx_XX redis-raft init a --keep-data");
        assert!(code == Some(0) && notes.contains("leaves out `maxmemory-policy allkeys-lru`"), "{notes}");
        assert_eq!(lab.run("a", "redis-raft cli GET balance"), "100");
        assert!(lab.run("a", "redis-raft cli CONFIG GET maxmemory-policy").ends_with("noeviction"));
        assert!(lab.run("a", "redis-cli -s a/data/socket GET balance").contains("NOAUTH"));

        lab.run(
            "a",
            "redis-raft cli -e CONFIG REWRITE; redis-raft cli -e RAFT.BACKUP NOW; touch a/data/other.rdb",
        );
        lab.refuses("a", "redis-raft reset", "WITH ITS DATA AND ITS BACKUPS");
        lab.run("a", "redis-raft reset --yes; redis-raft reset --yes");
        assert_eq!((lab.pids("a"), fs::read(&config).unwrap()), (vec![], text));
        assert_eq!(lab.run("a", "find a -type f | sort | xargs"), "a/data/other.rdb a/redis.conf");
        assert_eq!(lab.run("a", "redis-raft init a >/dev/null; redis-raft cli DBSIZE"), "0");
    });
}

#[test]
fn init_on_all_machines_at_once_makes_one_cluster() {
    const HOSTS: [&str; 3] = ["a", "b", "c"];
    in_lab("init_on_all_machines_at_once_makes_one_cluster", &HOSTS, |lab| {
        // Each server starts only when all commands have looked for the others, and have found none.
        let script = format!(
            "#!/bin/sh\ncase $1 in *.conf) until [ $(ls \"${{1%/*/*}}\"/?/raft.conf | wc -l) = 3 ]; do sleep 0.05; done; \
             sleep 1; esac\nexec '{}' \"$@\"\n",
            redis_server()
        );
        fs::write(lab.path("bin", "together"), script).unwrap();
        lab.run("a", "chmod +x bin/together");
        let outcomes = thread::scope(|scope| {
            let lab = &*lab;
            let init =
                |host| scope.spawn(move || lab.outcome(host, "redis-raft init a b c --server together"));
            HOSTS.map(init).map(|init| init.join().unwrap())
        });
        let (founders, others): (Vec<_>, Vec<_>) =
            HOSTS.into_iter().zip(&outcomes).partition(|(_, (code, ..))| *code == Some(0));
        let [(founder, (_, join, _))] = founders[..] else { panic!("{outcomes:#?}") };
        for (host, (_, _, error)) in others {
            assert!(error.contains("has given way"), "{error}");
            lab.run(host, join);
        }
        lab.wait_healthy(founder, 3);
    });
}
