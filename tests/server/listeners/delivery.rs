//! A subscriber gets each answered message, or is disconnected.

use super::listen;
use cluster::{seconds, serial, Cluster, Connection, Options, CALM};
use std::time::Duration;

/// Node 0 leads.
fn start(size: usize, settings: &[&str]) -> Cluster {
    let module_arguments = CALM.iter().chain(settings).map(|it| it.to_string()).collect();
    Cluster::start_with(&Options { size, proxied: true, module_arguments, ..Options::default() })
}

fn next_message(subscriber: &mut Connection) -> String {
    subscriber.receive().unwrap().array().last().unwrap().text()
}

#[test]
fn only_a_plain_publish_at_the_leader_is_answered_before_its_commit() {
    let _serial = serial(seconds(180));
    let cluster = start(2, &["leader-wait-ms=60000"]);
    let mut subscriber = listen(cluster.port(1), &["SUBSCRIBE news"]);
    let mut forwarded = listen(cluster.port(1), &["PUBLISH other first"]);
    let mut queued = listen(cluster.port(0), &["MULTI", "PUBLISH news queued"]);
    let mut at_leader = listen(cluster.port(0), &["SUBSCRIBE news"]);
    cluster.stall_commits(&cluster.ids(), 0);
    forwarded.send(&["PUBLISH", "news", "forwarded"]).unwrap();
    assert_eq!(next_message(&mut at_leader), "forwarded");
    assert_eq!(cluster.connect(0).run("PUBLISH news plain").integer(), 1);
    queued.send(&["EXEC"]).unwrap();
    let early = [&mut forwarded, &mut queued].map(|publisher| {
        publisher.set_timeout(Duration::from_millis(300)).unwrap();
        publisher.receive().ok()
    });
    assert_eq!(early, [None, None]);
    cluster.proxy().heal_all();
    for mut publisher in [forwarded, queued] {
        publisher.set_timeout(cluster::PATIENCE).unwrap();
        assert_eq!(publisher.receive().unwrap().text(), "1");
    }
    assert_eq!([(); 3].map(|()| next_message(&mut subscriber)), ["forwarded", "plain", "queued"]);
}
