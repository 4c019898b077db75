//! Members name the gateways that are missing, refused or outdated, in `INFO` and as metrics.

use crate::gateway::{forwarding, ready, setup};
use cluster::{Options, PATIENCE, Setup, fetched_server, seconds, serial, wait_for};

#[test]
fn members_name_a_gateway_that_is_outdated_and_then_missing_and_refused() {
    let _serial = serial(seconds(180));
    let mut cluster =
        forwarding(Options { size: 2, server: Some(fetched_server("redis-8.8")), ..Options::default() });
    cluster.calm();
    let as_user = || {
        let mut setup = Setup { server: Some(fetched_server("redis-8.0")), ..setup(&cluster.ports()) };
        setup.module.as_mut().unwrap().extend(["cluster-user=gateway".into(), "cluster-password=one".into()]);
        setup
    };
    assert!(cluster.client().run("ACL SETUSER gateway on >one +raft.tap").is_ok());
    let gateway = ready(as_user());
    let (address, port) = (format!("127.0.0.1:{}", gateway.port()), gateway.port());
    let shows = |name: &str, value: &str, metric: &str| {
        for node in 0..2 {
            wait_for(name, 2 * PATIENCE, || cluster.field(node, &format!("raft_gateways_{name}")) == value);
            let metrics = cluster.connect(node).run("CLUSTER INFO").text();
            assert!(metrics.contains(&format!("cluster_raft_gateways_{name}:1\r\n")), "{metrics}");
            assert!(metrics.contains(&format!("cluster_raft_gateway_{name}_{metric}:1\r\n")), "{metrics}");
        }
    };
    shows("outdated", &address, &format!("127_0_0_1_{port}"));
    let names = ["raft_gateways", "raft_gateways_missing", "raft_gateways_refused"];
    assert_eq!(names.map(|name| cluster.field(0, name)), ["1", "", ""]);

    assert_eq!(cluster.client().run("ACL DELUSER gateway").integer(), 1);
    shows("missing", &address, &format!("127_0_0_1_{port}"));
    shows("refused", "127.0.0.1", "127_0_0_1");

    assert!(cluster.client().run("ACL SETUSER gateway on >one +raft.tap").is_ok());
    wait_for("the gateway's return", 2 * PATIENCE, || cluster.field(0, "raft_gateways_missing").is_empty());
}
