//! A gateway is a whole server: what its settings, its version and its commands do there.

use crate::gateway::{forwarding, ready, setup};
use cluster::{seconds, serial, Cluster, Options, Setup};

fn one_member() -> Cluster {
    forwarding(Options { size: 1, ..Options::default() })
}

#[test]
fn gateway_serves_with_and_without_io_threads() {
    let _serial = serial(seconds(180));
    let cluster = one_member();
    for (count, (threads, fsync)) in (1..).zip([(1, "everysec"), (2, "everysec"), (2, "always")]) {
        let setup = Setup { io_threads: Some(threads), ..setup(&cluster.ports()) };
        let gateway = ready(setup.server_arguments(&format!("--appendfsync {fsync}")));
        let mut client = gateway.connect();
        assert_eq!(client.run("INCR n").integer(), count);
        assert_eq!(client.run("CONFIG GET save").array()[1].text(), "");
    }
}
