//! What a move carries, and when it fails.

use super::{refuses, small};
use cluster::{Cluster, Deployment, Fault, Options, millis, serial};
use redisraft_resp::key_slot;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A write, and a read that must give the same after a move. A server that lacks the write fails both alike.
const VALUES: [(&str, &str); 14] = [
    ("SETBIT bits 77 1", "BITPOS bits 1"),
    ("PEXPIREAT long1 9999999999999", "PEXPIRETIME long1"),
    ("SET text v PXAT 9999999999999", "PEXPIRETIME text"),
    ("SET lasting v", "PTTL lasting"),
    ("RPUSH list c a b", "LRANGE list 0 -1"),
    ("SADD set 1 2 3", "SMEMBERS set"),
    ("ZADD ranks 0.1 a inf b", "ZRANGE ranks 0 -1 WITHSCORES"),
    ("HSET hash f 1 g 2", "HMGET hash f g"),
    ("HPEXPIREAT hash 9999999999999 FIELDS 1 f", "HPEXPIRETIME hash FIELDS 2 f g"),
    ("XADD stream 5-1 f v", "XRANGE stream - +"),
    ("XGROUP CREATE stream workers 0", "XLEN stream"),
    ("XREADGROUP GROUP workers w STREAMS stream >", "XPENDING stream workers"),
    ("VADD vectors VALUES 2 1 2 e", "VEMB vectors e"),
    ("RAFT.ONCE client 1 INCR count", "RAFT.ONCE client 1 INCR count"),
];

#[test]
fn a_cluster_grows_to_two_groups_and_shrinks_with_all_its_values() {
    let _serial = serial(cluster::PATIENCE);
    let mut deployment = Deployment::start(2, &Options { size: 2, ..Options::default() });
    let mut client = deployment.client();
    // The long values do not fit into one chunk.
    let fill = "for i = 1, 3000 do redis.call('SET', i, i) end \
                for i = 1, 8 do redis.call('SET', 'long' .. i, string.rep('x', 200000)) end";
    deployment.order(0, "CONFIG SET rdbcompression no");
    assert!(!client.repeat(&["EVAL", fill, "0"]).is_error(""));
    let expected = VALUES.map(|(write, read)| (client.run(write), client.run(read)).1);
    let size = |group| deployment.run(group, "DBSIZE").integer();
    let keys = size(0);

    assert_eq!(deployment.order(1, "raft.slots balance dryrun"), "would move 8192 slots (8192-16383) to b");
    for (weights, share_of_a) in [("", 1400..1600), ("a=0", 1..2), ("b=0", keys..keys + 1)] {
        assert!(deployment.order(0, &format!("RAFT.SLOTS BALANCE {weights} WAIT")).contains(" done: "));
        deployment.wait_settled();
        // Each group has its table of RAFT.ONCE.
        assert!(
            share_of_a.contains(&size(0)) && size(0) + size(1) == keys + 1,
            "{} and {}",
            size(0),
            size(1)
        );
        assert_eq!(VALUES.map(|(_, read)| client.run(read)), expected, "{weights}");
        assert_eq!(client.run("GET count").text(), "1");
    }
    deployment.order(1, "RAFT.GROUP LEAVE");
    assert_eq!(deployment.run(0, "RAFT.GROUP LIST").array().len(), 1);
    for group in &mut deployment.groups {
        group.wait_converged();
    }
}

#[test]
fn a_move_that_cannot_succeed_names_its_key_and_changes_nothing() {
    let _serial = serial(cluster::PATIENCE);
    let mut source = Cluster::start_proxied(2);
    source.calm();
    let deployment = Deployment::of(vec![source, Cluster::start(1)]);
    deployment.order(0, "CONFIG SET rdbcompression no");
    deployment.order(0, "SETRANGE large 1200000 x");
    deployment.order(0, "SET small 1");
    let fails_for = |slots: &str, reason| {
        refuses(&deployment, 0, &format!("RAFT.SLOTS MOVE {slots} TO b WAIT"), reason);
        deployment.wait_settled();
        assert_eq!([0, 1].map(|group| deployment.run(group, "DBSIZE").integer()), [2, 0]);
        assert_eq!(deployment.order(0, "STRLEN large"), "1200001");
    };
    let fails = |reason| fails_for("0-16383", reason);
    deployment.order(1, "CONFIG SET proto-max-bulk-len 1mb");
    fails("the largest key is 'large' with 1200017 bytes: raise its proto-max-bulk-len");
    deployment.order(1, "CONFIG SET proto-max-bulk-len 512mb maxmemory 1");
    fails("bytes: OOM");
    deployment.order(1, "CONFIG SET maxmemory 0");

    deployment.order(1, "CONFIG SET raft.move-pause 1");
    // No round can be short enough now, even one that misses the writer.
    deployment.groups[0].isolate(&deployment.groups[0].ids(), 0, Fault::Delay(millis(1)));
    let (is_over, mut client) = (AtomicBool::new(false), deployment.client());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            cluster::holds_within(cluster::PATIENCE, || {
                client.run("SETRANGE large 0 y");
                is_over.load(Relaxed)
            })
        });
        fails_for(&key_slot(b"large").to_string(), "raft.move-pause is 1; the largest key is 'large'");
        is_over.store(true, Relaxed);
    });
}

#[test]
fn a_move_fails_if_its_target_evicts_the_keys_that_arrive() {
    let _serial = serial(cluster::PATIENCE);
    let all = small(2);
    let fill = "for i = 1, 300 do redis.call('SET', i, string.rep('x', 100000), 'EX', 9999) end";
    assert!(!all.groups[0].client().repeat(&["EVAL", fill, "0"]).is_error(""));
    all.order(0, "CONFIG SET maxmemory-policy volatile-lru");
    all.order(1, "CONFIG SET maxmemory 20mb maxmemory-policy volatile-lru maxmemory-eviction-tenacity 100");
    refuses(&all, 0, "RAFT.SLOTS MOVE 0-16383 TO b WAIT", "raise its maxmemory");
    all.wait_settled();
    assert_eq!([0, 1].map(|group| all.run(group, "DBSIZE").integer()), [300, 0]);
}

#[test]
fn the_source_gives_out_as_many_keys_at_once_as_its_setting_says() {
    let _serial = serial(cluster::PATIENCE);
    let all = small(2);
    all.groups[0].client().repeat(&["EVAL", "for i = 1, 3000 do redis.call('SET', i, 'value') end", "0"]);
    for batch in [2000, 100] {
        all.order(0, &format!("CONFIG SET raft.move-batch {batch}"));
        let slice = all.groups[0].client().repeat(&["RAFT.STEP", "*", "SCAN", "0-16383", "0 0"]);
        let keys = slice.array()[0].text().matches("value").count();
        assert!((batch..batch + 200).contains(&keys), "{keys} keys for {batch}");
    }
    all.order(0, "RAFT.SLOTS MOVE 0-16383 TO b WAIT");
    assert_eq!(all.order(1, "DBSIZE"), "3000");
}
