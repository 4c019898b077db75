//! What goes wrong on the first day: each mistake is named before a file changes, and no data is lost.

use std::fs;

use cluster::compile_library;

use super::in_lab;

/// Puts the wall clock five minutes ahead.
const FAST_CLOCK: &str = r#"
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME) time->tv_sec += 300;
    return result;
}"#;

/// Starts a plain server from the machine's main configuration, as Debian's package does.
const START_PLAIN: &str = r#"
mkdir -p "$REDIS_RAFT_DIR/data"
printf 'bind 127.0.0.1\ndir "%s"\ndaemonize yes\n' "${REDIS_RAFT_DIR}data" >"${REDIS_RAFT_DIR}redis.conf"
"$REDIS_RAFT_SERVER" "${REDIS_RAFT_DIR}redis.conf"
until redis-cli -e PING; do sleep 0.05; done"#;

#[test]
fn mistakes_are_named_before_anything_changes() {
    in_lab("mistakes_are_named_before_anything_changes", &["a", "b", "c", "d"], |lab| {
        lab.refuses(
            "a",
            "redis-raft init b c",
            "none of b and c is this machine, whose address is 10.99.0.1",
        );
        lab.refuses("a", "redis-raft init a b cc", "the name cc does not resolve");
        lab.refuses("a", "redis-raft init 127.0.0.1 b c", "b cannot reach this machine as 127.0.0.1");
        lab.refuses("a", "redis-raft cli PING", "neither a node nor a gateway");
        let shown = lab.run("a", "redis-raft init a b c --dry-run");
        assert!(shown.contains("raft.conf (mode 600)") && shown.contains("requirepass (hidden)"), "{shown}");
        assert!(!shown.contains("PRIVATE KEY") && !lab.path("a", "").exists());

        lab.run(
            "a",
            "redis-raft init a b d; redis-raft init a b c >token; grep -x 'raft.seeds.*c:6379' a/raft.conf",
        );
        lab.refuses("a", "redis-raft init b c d", "this command asks for other hosts");
        lab.refuses("a", "redis-raft init a b c --from token", "nothing is restored");
        lab.refuses("b", "redis-raft init a b c", "a runs a node already");
        lab.refuses("b", "head -c 500 token | redis-raft join", "cut off");
        lab.refuses("b", "redis-raft gateway token", "this token is for `redis-raft join`");
        lab.refuses("d", "redis-raft join token", "give its name or address with --address");
        lab.refuses("d", "redis-raft join token --address b", "--address b is not this machine");
        let clock = compile_library(&lab.path("a", ".."), "clock", FAST_CLOCK);
        let name = clock.file_name().unwrap().display();
        lab.refuses("b", &format!("LD_PRELOAD=./{name} redis-raft join token"), "s behind this machine's");
        for (port, part) in
            [(16379, "Open port 16379"), (6379, "a:6379 cannot be reached: no packet comes back")]
        {
            lab.machine("a").drop_arriving(&format!("ip saddr 10.99.0.2 tcp dport {port}"));
            lab.refuses("b", "redis-raft join token", part);
        }
        lab.machine("a").open_firewall();

        // A server that is not the machine's own has the port.
        lab.run("b", r#"mkdir b; "$REDIS_RAFT_SERVER" --dir b --port 16379 --daemonize yes"#);
        lab.wait_for("b", "redis-cli -p 16379 PING", "PONG");
        lab.refuses("b", "redis-raft join token", "port 16379 is in use");
        lab.run("a", "redis-raft token --gateway");
        lab.refuses("b", "redis-raft gateway TOKEN --port 16379", "choose another with --port");
        lab.refuses("b", "redis-raft join TOKEN", "this token is for `redis-raft gateway`");
        lab.refuses("a", "redis-raft token --gateway --user default", "is an administrator");
        lab.kill("b");

        // Only the node can find that the others do not reach it.
        lab.machine("b").drop_arriving("tcp dport 16379");
        lab.wait_for("b", "redis-raft join token --timeout 6 2>error || grep -A1 'after 6 s' error", "16379");
        lab.machine("b").open_firewall();
        lab.run("b", "redis-raft join token");

        lab.run("d", "redis-raft init d");
        lab.refuses("b", "redis-raft join TOKEN", "the token is of another cluster");
        lab.run("a", "redis-raft token --gateway");
        lab.run("c", "redis-raft gateway TOKEN");
        lab.run("d", "redis-raft token --gateway");
        lab.refuses("c", "redis-raft gateway TOKEN", "this machine has a gateway to the cluster");
    });
}

#[test]
fn data_of_the_machines_own_server_is_never_lost() {
    in_lab("data_of_the_machines_own_server_is_never_lost", &["a", "b", "c"], |lab| {
        for host in ["a", "b"] {
            lab.run(host, START_PLAIN);
            lab.run(host, &format!("redis-cli -n 3 SET key of-{host}"));
        }
        lab.refuses(
            "a",
            "redis-raft init a b",
            "has data: 1 key, in the server at 127.0.0.1:6379. Add --keep-data",
        );
        lab.run("a", "redis-raft init a b --keep-data");
        lab.refuses("b", "redis-raft join TOKEN", "has data: 1 key");
        lab.run("b", "redis-cli SAVE");
        lab.kill("b");
        lab.refuses("b", "redis-raft join TOKEN", "has data: the dump");

        // A restore that has failed is not forgotten.
        lab.run("c", "echo damaged >dump.rdb; if redis-raft init c --from dump.rdb || redis-raft init c; then false; fi");
        lab.run("c", "mv b/data/dump.rdb dump.rdb; redis-raft init c");
        assert_eq!(lab.run("c", "redis-raft cli -n 3 GET key"), "of-b");
        // The backups of a cluster have its users, whose passwords the new token lacks.
        lab.run("c", "redis-raft cli -e RAFT.BACKUP NOW");
        lab.kill("c");
        lab.run("c", "mv c/backups backups; rm -r c; redis-raft init c --from backups");
        assert_eq!(lab.run("c", "redis-raft cli -n 3 GET key"), "of-b");
        lab.kill("c");
        lab.run("c", "rm c/raft.conf");
        lab.refuses("c", "redis-raft init c", "has the Raft log of a cluster");

        lab.run("a", "redis-raft token");
        lab.run("b", "echo 'appendonly yes' >b/redis.conf");
        lab.refuses("b", "redis-raft join TOKEN", "redis.conf:1 has `appendonly`");
        lab.run("b", START_PLAIN);
        let mut subscriber = lab.shell("b", "exec redis-cli SUBSCRIBE news >/dev/null").spawn().unwrap();
        lab.wait_for("b", "redis-cli PUBSUB CHANNELS", "news");
        lab.refuses("b", "redis-raft join TOKEN", "1 connected clients");
        subscriber.kill().and_then(|()| subscriber.wait()).unwrap();
        lab.wait_for("b", "redis-cli INFO clients", "connected_clients:1\r");
        lab.run("b", "redis-raft join TOKEN");
        lab.wait_for("b", "redis-raft cli -n 3 RAFT.DEBUG EXEC GET key", "of-a");
    });
}

#[test]
fn init_goes_on_after_an_interruption_behind_any_file() {
    in_lab("init_goes_on_after_an_interruption_behind_any_file", &["a"], |lab| {
        let (_, _, notes) = lab.outcome("a", "redis-raft init a");
        let written: Vec<_> = notes
            .lines()
            .skip_while(|line| *line != "Wrote:")
            .skip(1)
            .map_while(|line| line.strip_prefix("    "))
            .collect();
        assert!(written.len() == 6 && written[0].ends_with("founding"), "{notes}");
        let whole = lab.files("a");
        for count in 1..=written.len() {
            lab.kill("a");
            fs::remove_dir_all(lab.path("a", "")).unwrap();
            fs::create_dir_all(lab.path("a", "keys")).unwrap();
            for path in &written[..count] {
                fs::write(path, whole.get(std::path::Path::new(path)).cloned().unwrap_or_default()).unwrap();
            }
            lab.run("a", "redis-raft init a");
            assert_eq!(lab.run("a", "redis-raft cli INCR visits"), "1", "after {count} files");
            assert!(lab.files("a").keys().eq(whole.keys()), "after {count} files");
        }
    });
}
