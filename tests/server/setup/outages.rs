//! `redis-raft status` and `redis-raft recover` on a bad day.

use std::fs;

use cluster::built::program;

use super::in_lab;

#[test]
fn status_leads_from_a_lost_majority_to_a_recovered_cluster() {
    in_lab("status_leads_from_a_lost_majority_to_a_recovered_cluster", &["a", "b", "c"], |lab| {
        std::os::unix::fs::symlink(program("raftlog-tool", "raftlog-tool"), lab.path("bin", "raftlog-tool"))
            .unwrap();
        lab.follow("setup.md", "redis-raft init a b c");
        lab.wait_healthy("a", 3);
        assert!(
            lab.run("a", "redis-raft cli -e SET balance 100; redis-raft status")
                .contains("Healthy: 3 voters")
        );
        assert!(lab.run("a", "redis-raft recover a").contains("nothing needs a recovery"));

        lab.kill("c");
        lab.wait_for("c", "redis-raft status", "Only if c:6379 is gone for good");
        let (code, advice, _) = lab.outcome("a", "redis-raft status");
        let command = format!("redis-raft --dir '{}' remove c:6379", lab.path("a", "").display());
        assert!(code == Some(1) && advice.contains(&command) && !advice.contains("TLS_OPTIONS"), "{advice}");
        assert!(lab.run("a", "redis-raft cli RAFT.STATUS").contains("    redis-raft remove c:6379"));

        // The disk of b is lost, and that of c turns up after the recovery.
        lab.kill("b");
        fs::remove_dir_all(lab.path("b", "data")).unwrap();
        lab.run("c", "mv c/data c/found");
        for host in ["b", "c"] {
            lab.run(
                host,
                r#"mkdir "${REDIS_RAFT_DIR}data"; "$REDIS_RAFT_SERVER" "${REDIS_RAFT_DIR}redis.conf""#,
            );
        }
        lab.wait_for("a", "redis-raft status", "' recover");
        lab.wait_for("b", "redis-raft status 2>&1", "it joins by itself");
        assert!(!lab.outcome("a", "redis-raft status").1.contains("raftlog-tool"));
        lab.kill("c");
        lab.refuses("a", "redis-raft recover d", "d is none of the members");
        lab.refuses("a", "redis-raft recover b --timeout 1", "b is not recovered");
        let advice = lab.run("a", "redis-raft recover");
        assert!(advice.contains("ends with term") && !advice.contains("entry 0"), "{advice}");
        lab.run("a", advice.lines().last().unwrap());
        lab.wait_healthy("b", 2);
        assert_eq!(lab.run("b", "redis-raft cli GET balance"), "100");

        lab.run(
            "c",
            r#"rm -r c/data; mv c/found c/data; "$REDIS_RAFT_SERVER" "${REDIS_RAFT_DIR}redis.conf""#,
        );
        lab.wait_for("c", "redis-raft recover", "is in a new cluster");
        lab.refuses("c", "redis-raft recover c", "is in a new cluster already");
        lab.run("c", "redis-raft recover a; ls -d c/data/raftlog.before-recovery-*");
        lab.wait_healthy("c", 3);
    });
}
