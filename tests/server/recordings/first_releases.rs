//! Real servers open the directories of releases 0.1.0 and 0.2.0, each of which is that of one member of three.

use super::nodes::place_log;
use super::recording;
use cluster::damage::raftlog_tool;
use cluster::machine::in_private_network;
use cluster::{PATIENCE, Server, Setup, seconds, serial, wait_for};

/// The node dials the addresses in its log, so it runs in a private network.
#[test]
fn server_opens_the_data_of_0_1_and_0_2_and_serves_it_after_a_recovery() {
    in_private_network("server_opens_the_data_of_0_1_and_0_2_and_serves_it_after_a_recovery", || {
        let _serial = serial(seconds(240));
        for version in ["0.1.0", "0.2.0"] {
            let home = tempfile::tempdir().unwrap();
            let log = home.path().join("raftlog");
            place_log(&recording(version).join("raftlog"), &log);
            let mut server = Server::start(
                Setup::with_module().module_argument("log-segment-size=1mb").directory(home.path()),
            );
            wait_for(&format!("the keys of the snapshot of {version}"), PATIENCE, || {
                server
                    .connect()
                    .call(&["RAFT.DEBUG", "EXEC", "EXISTS", "list", "hash"])
                    .is_ok_and(|it| it.text() == "2")
            });
            server.terminate();

            // The other members were not recorded, so the node commits its entries only as a cluster of its own.
            let recovered = raftlog_tool(&["recover", "--single", "--apply", log.to_str().unwrap()]);
            assert_eq!(recovered.status.code(), Some(6), "{version}: {recovered:?}");
            server.restart();
            server.wait_leading();
            let mut client = server.connect();
            for number in 1..=20 {
                assert_eq!(
                    client.run(&format!("GET key:{number}")).text(),
                    format!("value:{number}"),
                    "{version}"
                );
            }
            assert!(client.run("SET written today").is_ok(), "{version}");
        }
    });
}
