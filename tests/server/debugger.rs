//! `redis-cli --ldb` ignores the refusal of `SCRIPT DEBUG`, and sends a script whose writes it expects to be discarded.

use crate::gateway::{forwarding, ready, setup};
use crate::gateway_settings::assert_replies;
use cluster::{Options, seconds, serial};

#[test]
fn a_connection_that_has_asked_for_the_debugger_runs_no_script() {
    const REFUSAL: &str = "not supported: SCRIPT DEBUG";
    const DELETE: &str = "return(redis.call('DEL','orders'))";
    let _serial = serial(seconds(180));
    let mut cluster = forwarding(Options { size: 2, ..Options::default() });
    cluster.calm();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let gateway = ready(setup(&cluster.ports()));
    let hash = cluster.connect(leader).run(&format!("SCRIPT LOAD {DELETE}")).text();
    let eval = format!("EVAL {DELETE} 0");
    for (server, end) in [
        (cluster.server_at(leader), "SCRIPT DEBUG NO"),
        (cluster.server_at(follower), "RESET"),
        (&gateway, "SCRIPT DEBUG NO"),
    ] {
        let mut client = server.connect();
        client.send_raw(b"SET orders all\r\nSCRIPT DEBUG YES\r\n").expect("sent");
        client.send(&["EVAL", DELETE, "0"]).expect("sent");
        for part in ["OK", REFUSAL, REFUSAL] {
            let reply = client.receive().expect("a reply");
            assert!(reply.text().contains(part), "{reply}");
        }
        assert_replies(
            &mut client,
            &[
                (&format!("EVALSHA {hash} 0"), REFUSAL),
                (&format!("RAFT.ONCE c 1 {eval}"), REFUSAL),
                ("MULTI", "OK"),
                ("SET orders none", "QUEUED"),
                (&eval, "ERR"),
                ("EXEC", "EXECABORT"),
                ("GET orders", "all"),
            ],
        );
        assert_eq!(server.connect().run("EVAL return(7) 0").integer(), 7);
        assert!(!client.run(end).is_error(""));
        assert_eq!(client.run(&eval).integer(), 1);
    }
}
