//! A message reaches the subscribers of all groups.

use cluster::{Cluster, Connection, Deployment, PATIENCE, seconds, serial, wait_for};

/// Each subscriber's next messages are these. One that came twice would show at the next call.
#[track_caller]
fn hear(subscribers: &mut [Connection], messages: &[&str]) {
    for subscriber in subscribers {
        messages.iter().for_each(|it| assert_eq!(subscriber.receive().unwrap().array()[2].text(), *it));
    }
}

#[test]
fn messages_reach_all_groups_once_and_in_order_across_a_change_of_leader() {
    let _serial = serial(seconds(240));
    let mut deployment = Deployment::of([1, 3, 1].map(Cluster::start_calm).into());
    wait_for("b to know c", PATIENCE, || deployment.groups[1].field(0, "raft_groups") == "3");
    let mut subscribers =
        [(0, 0), (1, 2), (2, 0)].map(|(group, node)| deployment.groups[group].connect(node));
    for subscriber in &mut subscribers {
        assert!(["SUBSCRIBE news", "SSUBSCRIBE part"].iter().all(|line| !subscriber.run(line).is_error("")));
    }
    let (mut at_a, long) = (deployment.groups[0].connect(0), "x".repeat(3 << 20));
    for line in [
        "PUBLISH news 1",
        "MULTI",
        "SET k v",
        "PUBLISH news 2",
        "EXEC",
        "SPUBLISH part 3",
        "EVAL redis.call('publish','news',4) 0",
        &format!("PUBLISH news {long}"),
    ] {
        assert!(!at_a.run(line).is_error(""));
    }
    hear(&mut subscribers, &["1", "2", "3", "4", &long]);
    for leader in [1, 0] {
        deployment.groups[1].transfer(leader);
        at_a.run("PUBLISH news to-b");
        hear(&mut subscribers, &["to-b"]);
        deployment.groups[1].connect(2).run("PUBLISH news from-b");
        hear(&mut subscribers, &["from-b"]);
    }
    deployment.groups[2].kill(0);
    at_a.run("PUBLISH news last");
    hear(&mut subscribers[..2], &["last"]);
}
