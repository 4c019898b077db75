//! What an operator watches: the server's log, the metrics of redis_exporter, and the alerts and queries of `monitoring/`.
//! The ignored tests need the programs that `scripts/checks/monitoring.sh` fetches.

use crate::latency::{NEVER_SLOW, Stage};
use crate::manual::block;
use cluster::hand_over::is_handed_over;
use cluster::load::{Load, noise};
use cluster::{
    CALM, Cluster, Fault, Filler, Options, PATIENCE, Server, Setup, free_port, holds_within, seconds, serial,
    wait_for,
};
use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, Command, Stdio};

/// Conditions of the alert rules that are commonly used with redis_exporter.
const COMMON_RULES: [&str; 9] = [
    "redis_up == 0",
    "redis_cluster_state == 0",
    "redis_cluster_slots_fail + redis_cluster_slots_pfail > 0",
    r#"(count(redis_instance_info{role="master"}) or vector(0)) != 1"#,
    "count(redis_connected_slaves) - sum(redis_connected_slaves) - 1 != 0",
    "changes(redis_connected_slaves[1m]) > 0",
    "redis_master_link_up == 0",
    "redis_rdb_last_bgsave_status == 0",
    "redis_rejected_connections_total > 0",
];

/// A program with an HTTP port on loopback.
struct Service {
    child: Child,
    address: String,
}

impl Service {
    fn start(program: &str, arguments: &[String], variables: &[(&str, &str)]) -> Service {
        let address = format!("127.0.0.1:{}", free_port());
        let mut command = Command::new(program);
        command
            .arg(format!("--web.listen-address={address}"))
            .args(arguments)
            .envs(variables.iter().copied())
            .stderr(Stdio::null());
        let service =
            Service { child: command.spawn().expect("scripts/checks/monitoring.sh fetches it"), address };
        wait_for(program, PATIENCE, || !service.get("metrics", "").is_empty());
        service
    }

    /// An exporter with the user, the file of passwords and the variables of the manual.
    fn exporter(server: &Server) -> Service {
        create_user(server, "exporter", &rights_in_the_manual());
        let (steps, file) =
            (block("monitoring.md", "REDIS_EXPORTER_"), server.directory().join("exporter.json"));
        let address = server.address().to_string();
        let passwords = steps.split('\'').find(|it| it.starts_with('{')).expect("the passwords");
        std::fs::write(&file, passwords.replace("localhost:6379", &address)).expect("written");
        let steps = steps.replace("/etc/redis-exporter.json", &file.display().to_string());
        let variables = Vec::from_iter(steps.split_whitespace().filter_map(|word| word.split_once('=')));
        Service::start("prometheus-redis-exporter", &[format!("--redis.addr=redis://{address}")], &variables)
    }

    fn get(&self, path: &str, query: &str) -> String {
        let (url, query) = (format!("http://{}/{path}", self.address), format!("query={query}"));
        let output =
            Command::new("curl").args(["-sG", "--noproxy", "*", "--data-urlencode", &query, &url]).output();
        String::from_utf8_lossy(&output.expect("curl").stdout).into_owned()
    }

    fn finds(&self, query: &str) -> bool {
        self.get("api/v1/query", query).contains("\"value\"")
    }

    fn firing(&self) -> BTreeSet<String> {
        let found = self.get("api/v1/query", r#"ALERTS{alertstate="firing"}"#);
        found
            .split("\"alertname\":\"")
            .skip(1)
            .map(|rest| rest.split('"').next().unwrap().to_owned())
            .collect()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The rules that follow `start` in `text`, up to the first word that gives no right.
fn rights_after(text: &str, start: &str) -> Vec<String> {
    let words = text.split_once(start).expect("the user").1.split_whitespace().filter(|word| *word != "\\");
    let rules = words.map(|word| word.trim_matches(['\'', '"']));
    rules.take_while(|rule| rule.starts_with(['+', '~', '&', '%'])).map(String::from).collect()
}

pub fn rights_in_the_manual() -> Vec<String> {
    rights_after(&block("monitoring.md", "ACL SETUSER"), "exporter on '>PASSWORD'")
}

fn create_user(server: &Server, name: &str, rights: &[String]) {
    let line = format!("ACL SETUSER {name} on >PASSWORD {}", rights.join(" "));
    wait_for("the user for monitoring", PATIENCE, || server.connect().run(&line).is_ok());
}

#[test]
fn the_users_for_monitoring_get_all_metrics_and_no_key_or_password() {
    let _serial = serial(seconds(60));
    let in_chart = rights_after(include_str!("../../packaging/chart/scripts/lib.sh"), ">$(<$RUN/exporter)");
    assert_eq!(in_chart, rights_in_the_manual());
    let server = Server::start(Setup::with_module());
    assert!(server.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    server.wait_leading();
    create_user(&server, "exporter", &in_chart);
    let mut exporter = server.connect();
    for line in ["SET session:ann token", "AUTH exporter PASSWORD", "CLIENT SETNAME redis_exporter"] {
        assert!(exporter.run(line).is_ok(), "{line}");
    }
    for line in ["PING", "INFO ALL", "CLUSTER INFO", "LATENCY LATEST", "LATENCY HISTOGRAM", "SLOWLOG LEN"] {
        let reply = exporter.run(line);
        assert!(!reply.is_error("") && !reply.to_string().contains("session:ann"), "{line}: {reply}");
    }
    let of_keys = ["GET session:ann", "TYPE session:ann", "SCAN 0", "RANDOMKEY", "CLUSTER GETKEYSINSLOT 1 1"];
    let of_others =
        ["CONFIG GET *", "SLOWLOG GET", "CLIENT LIST", "ACL LOG", "RAFT.STATUS", "RAFT GET session:ann"];
    for line in of_keys.into_iter().chain(of_others) {
        let reply = exporter.run(line);
        assert!(reply.is_error("NOPERM"), "{line}: {reply}");
    }
}

#[test]
fn planned_work_logs_no_warning_and_no_debug_output() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_with(&Options {
        module_arguments: CALM.map(String::from).into(),
        server_arguments: Some(NEVER_SLOW.into()),
        ..Options::default()
    });
    cluster.client().run("SET key value");
    for node in 0..3 {
        assert!(cluster.connect(node).run("RAFT.DEBUG COMPACT").is_ok());
        wait_for("a healthy cluster", PATIENCE, || {
            cluster.connect(node).run("RAFT.HEALTH CLUSTER").text() == "healthy"
        });
        cluster.server(node).terminate();
        cluster.restart(node);
        cluster.wait_converged();
    }
    let removed = cluster.follower();
    assert!(cluster.client().run(&format!("RAFT.NODE REMOVE {}", cluster.id(removed))).is_ok());
    wait_for("the removal", PATIENCE, || cluster.field(removed, "raft_state") == "removed");
    let text: String = (0..3).map(|node| cluster.server_at(node).log_text()).collect();
    assert!(text.contains(" * <module> <raft> this node leads"), "{text}");
    assert!(text.contains(" * <module> <raft> shutting down: a majority works without "), "{text}");
    // The level of that line depends on reports of peers, which may be half a second old.
    let is_loud = |line: &&str| {
        line.contains("<raft>")
            && !line.contains("shutting down: without ")
            && !line.contains("one more failure stops") // a restart that took ten seconds
            && !line.contains("this server is newer than any")
            && !line.contains("has defects that can harm data")
            && [" # <", " { ", "Some("].iter().any(|mark| line.contains(mark))
    };
    assert_eq!(text.lines().filter(is_loud).collect::<Vec<_>>(), [""; 0]);
}

#[test]
#[ignore = "run by scripts/checks/monitoring.sh"]
fn the_exporter_shows_every_number_of_every_node() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    cluster.client().run("SET key value");
    cluster.wait_converged();
    let (leader, fresh) = (cluster.leader(), cluster.grow());
    let plain = "CONFIG SET raft.plain-server yes raft.follower-proxy yes";
    assert!(cluster.connect((leader + 1) % 3).run(plain).is_ok());
    for node in 0..cluster.size() {
        let exporter = Service::exporter(cluster.server_at(node));
        let text = exporter.get("metrics", "");
        let keys = format!("scrape?target=redis://{}&check-keys=*", cluster.server_at(node).address());
        let scraped = exporter.get(&keys, "");
        assert!(scraped.contains("\nredis_up 1") && !scraped.contains("key=\"key\""), "{scraped}");
        assert!(
            text.contains("\nredis_total_system_memory_bytes "),
            "the alert about memory needs it: {text}"
        );
        let lines = text.lines().filter_map(|line| line.strip_prefix("redis_cluster_")?.split_once(' '));
        let metrics: BTreeMap<&str, f64> =
            lines.map(|(name, value)| (name, value.parse().unwrap())).collect();
        for (name, value) in cluster.info(node) {
            let parts =
                value.split(',').filter_map(|pair| pair.split_once('=')).filter(|(part, _)| *part != "addr");
            let names: Vec<String> = match name.as_str() {
                "raft_git_sha1" | "raft_dbid" | "raft_snapshot_filename" | "raft_digest_last_difference" => {
                    continue;
                }
                "raft_server_degraded" | "raft_server_refused_commands" => continue,
                _ if value.starts_with("id=") => parts.map(|(part, _)| format!("{name}_{part}")).collect(),
                _ => vec![name],
            };
            assert_eq!(names.iter().find(|name| !metrics.contains_key(name.as_str())), None, "node {node}");
        }
        for name in ["raft_node_id", "raft_commit_index", "raft_leader_id"] {
            assert_eq!(metrics[name], cluster.number(node, name) as f64, "{name}");
        }
        let expected =
            if node == fresh { [0., 0., 0.] } else { [3., if node == leader { 4. } else { 1. }, 1.] };
        assert_eq!(["raft_state", "raft_role", "raft_is_voting"].map(|name| metrics[name]), expected);
    }
}

/// Prometheus with the rules of `monitoring/`, whose minutes last four seconds at most.
fn prometheus(home: &std::path::Path, exporters: &[Service]) -> Service {
    let rules = include_str!("../../monitoring/alerts.yml").replace(" 1m", " 4s").replace(" 2m", " 8s");
    let rules = rules.replace(" 10m", " 20s").replace("for: 3m", "for: 4s");
    let mut configuration = include_str!("../../monitoring/prometheus.yml").replace("15s", "1s");
    for (node, exporter) in exporters.iter().enumerate() {
        configuration = configuration.replace(&format!("host-{}:9121", node + 1), &exporter.address);
    }
    std::fs::write(home.join("alerts.yml"), rules).unwrap();
    std::fs::write(home.join("prometheus.yml"), configuration).unwrap();
    let home = home.display();
    Service::start(
        "prometheus",
        &[format!("--config.file={home}/prometheus.yml"), format!("--storage.tsdb.path={home}/data")],
        &[],
    )
}

/// The legend and the expression of each query of the dashboard.
fn dashboard_queries() -> Vec<(String, String)> {
    let dashboard = include_str!("../../monitoring/dashboard.json").replace("\\\"", "'");
    let dashboard = dashboard.replace("$job", "redis-raft").replace("$__rate_interval", "10s");
    let values = |name: &str| -> Vec<String> {
        let key = format!("\"{name}\": \"");
        dashboard.split(&key).skip(1).map(|rest| rest.split('"').next().unwrap().to_owned()).collect()
    };
    values("legendFormat").into_iter().zip(values("expr")).collect()
}

#[test]
#[ignore = "run by scripts/checks/monitoring.sh"]
fn slow_disks_raise_alerts_and_show_on_the_dashboard() {
    let _serial = serial(seconds(300));
    let (stage, home) = (Stage::start(false), tempfile::tempdir().unwrap());
    let exporters = [0, 1, 2].map(|node| Service::exporter(stage.cluster.server_at(node)));
    let prometheus = prometheus(home.path(), &exporters);
    for (nodes, alert) in [(&[1][..], "RaftDiskSlow"), (&[1, 2], "RaftWritesSlow")] {
        stage.set_slow_disks(nodes);
        assert!(stage.delays_until(|| prometheus.firing().contains(alert)), "{alert}");
    }
    let mut queries = dashboard_queries();
    queries.retain(|(_, query)| query.contains("raft_latency_") || query.contains("raft_slow_"));
    assert!(queries.len() > 5);
    queries.push(("the manual's".into(), block("monitoring.md", "histogram_quantile")));
    for (_, query) in queries {
        wait_for(&query, PATIENCE, || prometheus.finds(&format!("({query}) > 0")));
    }
}

#[test]
#[ignore = "run by scripts/checks/monitoring.sh"]
fn alerts_fire_when_and_only_when_something_is_wrong() {
    let _serial = serial(seconds(900));
    let module_arguments = ["log-segment-size=1mb", "append-req-max-size=4kb"].map(String::from).into();
    let mut cluster = Cluster::start_with(&Options {
        proxied: true,
        disk_mb: Some(256),
        module_arguments,
        server_arguments: Some(NEVER_SLOW.into()),
        ..Options::default()
    });
    let (home, exporters) =
        (tempfile::tempdir().unwrap(), [0, 1, 2].map(|node| Service::exporter(cluster.server_at(node))));
    let prometheus = prometheus(home.path(), &exporters);
    let expect = |alerts: &[&str]| {
        let expected: BTreeSet<String> = alerts.iter().map(|name| name.to_string()).collect();
        assert!(
            holds_within(PATIENCE, || prometheus.firing() == expected),
            "{:?} for {expected:?}",
            prometheus.firing()
        );
        for _ in 0..if alerts.is_empty() { 3 } else { 10 } {
            std::thread::sleep(seconds(1));
            assert_eq!(prometheus.firing(), expected);
        }
    };
    let write = |cluster: &Cluster| {
        let mut client = cluster.client();
        (0..1000).for_each(|number| drop(client.repeat(&["SET", "key", &noise(number, 4000)])));
    };

    let limit_memory = |cluster: &Cluster, node: usize, bytes: u64| {
        assert!(cluster.connect(node).run(&format!("CONFIG SET maxmemory {bytes}")).is_ok());
    };

    (0..3).for_each(|node| limit_memory(&cluster, node, 1 << 30));
    let back_up_to = |cluster: &Cluster, directory: &str| {
        for node in 0..3 {
            assert!(
                cluster.connect(node).call(&["CONFIG", "SET", "raft.backup-dir", directory]).unwrap().is_ok()
            );
        }
    };
    let backups = tempfile::tempdir().unwrap();
    back_up_to(&cluster, backups.path().to_str().unwrap());
    let load = Load::start(&cluster.ports(), 1);
    let queries = dashboard_queries();
    assert!(queries.len() > 20);
    for (legend, query) in &queries {
        wait_for(query, PATIENCE, || prometheus.finds(query));
        // Otherwise each new leader adds a line with the same legend.
        let is_by_node = prometheus.get("api/v1/query", query).contains("\"instance\"");
        assert_eq!(is_by_node, legend.contains("{{instance}}"), "{query}");
    }
    assert_eq!(COMMON_RULES.iter().find(|rule| prometheus.finds(rule)), None);
    assert!(is_handed_over(&cluster.client().run("RAFT.TRANSFER_LEADER")));
    std::thread::sleep(seconds(15));
    assert!(
        !prometheus.finds(r#"count_over_time(ALERTS{alertstate="firing"}[1h])"#),
        "a sound cluster is quiet"
    );
    load.stop();

    back_up_to(&cluster, "missing");
    expect(&["RaftBackupFailing", "RaftBackupOld"]);
    back_up_to(&cluster, "");
    expect(&[]);

    limit_memory(&cluster, 0, 2 << 30);
    expect(&["RaftNodesDiffer"]);
    limit_memory(&cluster, 0, 1 << 30);
    expect(&[]);

    let (ids, leader, follower) = (cluster.ids(), cluster.leader(), cluster.follower());
    cluster.isolate(&ids, follower, Fault::Cut);
    cluster.client().run("SET key value");
    expect(&["RaftLinkCut", "RaftNoMargin"]);
    cluster.proxy().heal_all();
    expect(&[]);

    cluster.proxy().set(ids[leader], ids[follower], Fault::Throttle { bytes_per_s: 80_000 });
    write(&cluster);
    expect(&["RaftFollowerBehind", "RaftNoMargin"]);
    cluster.proxy().heal_all();
    expect(&[]);

    let filler = Filler::on(&mut cluster, follower);
    expect(&["RaftDiskAlmostFull", "RaftNoMargin"]);
    write(&cluster);
    expect(&["RaftDiskAlmostFull", "RaftNoMargin", "RaftNodeStalled"]);
    drop(filler);
    expect(&[]);

    (0..3).for_each(|node| limit_memory(&cluster, node, 500_000));
    expect(&["RaftMemoryAlmostFull"]);
    (0..3).for_each(|node| limit_memory(&cluster, node, 0));
    expect(&[]);

    cluster.kill(leader);
    expect(&["RaftNoMargin", "RaftNodeDown"]);
    cluster.kill(follower);
    expect(&["RaftNodeDown", "RaftNoLeader"]);
    cluster.kill(3 - leader - follower);
    expect(&["RaftClusterDown", "RaftNodeDown"]);
    for (_, query) in queries.iter().filter(|(legend, _)| ["ready", "may fail"].contains(&legend.as_str())) {
        assert!(prometheus.get("api/v1/query", query).contains(",\"0\"]"), "{query}");
    }
}
