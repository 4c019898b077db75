//! `redis-raft monitor`. The ignored test needs the exporter that `scripts/checks/monitoring.sh` fetches.

use super::in_lab;
use crate::monitoring::rights_in_the_manual;

#[test]
#[ignore = "run by scripts/checks/monitoring.sh"]
fn the_exporter_of_each_node_has_tls_and_a_login_that_reads_no_key() {
    in_lab("the_exporter_of_each_node_has_tls_and_a_login_that_reads_no_key", &["a", "b"], |lab| {
        lab.refuses("a", "redis-raft monitor", "this machine is no node");
        lab.run("a", "redis-raft init a b");
        lab.run("b", "redis-raft join TOKEN");
        lab.run("a", "redis-raft cli -e SET secret-key value");
        lab.refuses("a", "PATH=$PWD/bin redis-raft monitor", "apt install prometheus-redis-exporter");
        let before = lab.files("a");
        assert!(lab.run("a", "redis-raft monitor --dry-run").contains(&rights_in_the_manual().join(" ")));
        assert!(lab.files("a") == before && !lab.run("a", "redis-raft cli ACL USERS").contains("exporter"));

        let lines = [lab.follow("monitoring.md", "redis-raft monitor"), lab.run("b", "redis-raft monitor")];
        for (host, line) in ["a", "b"].into_iter().zip(&lines) {
            lab.run(
                host,
                &format!("cd {host}; {line} --web.listen-address 127.0.0.1:9121 >/dev/null 2>&1 &"),
            );
        }
        // Neither a repeated command nor a new password or authority shuts the running exporters out.
        assert_eq!(lab.run("a", "redis-raft monitor"), lines[0]);
        lab.run("a", "redis-raft password; redis-raft renew --authority");
        lab.run("b", "redis-raft renew");
        lab.run("a", "redis-raft renew --due");
        let get = |path: &str| format!("curl -s --noproxy '*' 'http://127.0.0.1:9121/{path}'");
        for host in ["a", "b"] {
            lab.wait_for(host, &get("metrics"), "\nredis_cluster_raft_num_voting_nodes 2");
            assert!(lab.run(host, &get("metrics")).contains("\nredis_total_system_memory_bytes "));
            let scraped = lab.run(host, &get(&format!("scrape?target=rediss://{host}:6379&check-keys=*")));
            assert!(scraped.contains("\nredis_up 1") && !scraped.contains("secret-key"), "{scraped}");
        }
        lab.run("a", "redis-raft remove b");
        assert_eq!(lab.run("a", "redis-raft cli ACL USERS | grep -c exporter"), "1");
        lab.wait_for("a", &get("metrics"), "\nredis_cluster_raft_num_voting_nodes 1");
    });
}
