//! Servers for amd64 and arm64 in one cluster. `scripts/checks/arm64.sh` runs this, with the other kind in `MIXED_SERVER`.

use cluster::load::Load;
use cluster::{Cluster, PATIENCE, mixed_in, parse_info, seconds, serial, wait_for};

/// Followers compute these results again. A compiler for arm64 may fuse a product and a sum, which rounds differently.
const ARITHMETIC: &str = "for i = 1, 300 do \
        for k = 1, 3 do redis.call('ZINCRBY', 'z' .. k, math.random() * 100, i) end \
        redis.call('PFADD', 'seen', '\\200\\255' .. math.random()) \
        redis.call('INCRBYFLOAT', 'sum', math.random()) \
    end \
    for _, store in ipairs({'ZINTERSTORE', 'ZUNIONSTORE'}) do \
        redis.call(store, store, 3, 'z1', 'z2', 'z3', 'WEIGHTS', '0.1', '0.3', '1.7') \
    end \
    return redis.call('PFCOUNT', 'seen')";

fn is_arm64(cluster: &Cluster, node: usize) -> bool {
    parse_info(&cluster.connect(node).run("INFO server").text())["os"].ends_with("aarch64")
}

#[test]
#[ignore = "needs the servers of scripts/checks/arm64.sh"]
fn each_leader_is_killed_and_returns_with_its_files_on_the_other_architecture() {
    let _serial = serial(seconds(600));
    let mut cluster = Cluster::start(3);
    assert_ne!(is_arm64(&cluster, 0), is_arm64(&cluster, 1), "MIXED_SERVER is of the other kind");
    let load = Load::start(&cluster.ports(), 2);
    for node in 0..3 {
        cluster.transfer(node);
        assert!(cluster.client().repeat(&["EVAL", ARITHMETIC, "0"]).integer() > 0);
        wait_for("a snapshot", PATIENCE, || cluster.connect(node).run("RAFT.DEBUG COMPACT").is_ok());
        load.wait_for_more(100);

        let was_arm64 = is_arm64(&cluster, node);
        cluster.kill(node);
        load.wait_for_more(100);
        let (server, library) = if node == 1 { (None, None) } else { mixed_in() };
        cluster.server(node).upgrade(server, library);
        cluster.restart(node);
        cluster.wait_voting(3);
        assert_ne!(is_arm64(&cluster, node), was_arm64);
    }
    assert!(cluster.client().repeat(&["EVAL", ARITHMETIC, "0"]).integer() > 0);
    cluster.finish(load);
}
