//! A deposed leader releases the replies whose entries the next leader commits, and no others.

use cluster::{Fault, PATIENCE, wait_for};

use super::client::Client;
use super::stage::{CHOSEN, FOLLOWER, LEADER, NATIVE, Plan, Stage, VALKEY, on_each};

const OTHER: usize = 2;

fn plans() -> [Plan; 3] {
    let plan = Plan { all_transports: true, size: 3, ..Plan::DEFAULT };
    [(CHOSEN, false), (NATIVE, true), (VALKEY, true)].map(|(server, io_threads)| Plan {
        server,
        io_threads,
        ..plan
    })
}

/// On each transport a client whose `INCR` of a key of its own is executed, and whose reply the gate keeps.
fn counters(stage: &mut Stage, name: &str) -> Vec<Client> {
    let transports = stage.transports();
    let count = |(number, transport)| {
        let mut client = stage.connect(LEADER, transport);
        client.send(&format!("INCR {name}{number}"));
        stage.wait_local(&format!("GET {name}{number}"), "1");
        client
    };
    transports.into_iter().enumerate().map(count).collect()
}

#[test]
fn a_leader_that_was_paused_answers_what_has_reached_its_successor() {
    on_each(plans(), |stage| {
        stage.configure("raft.leader-wait-ms 600000");
        stage.run("RPUSH jobs job");
        let mut subscriber = stage.client();
        subscriber.run("SUBSCRIBE news");
        let mut last = stage.client();
        last.run("HELLO 3;SUBSCRIBE nothing");
        stage.stall();
        let mut reader = stage.sender("GET k");
        let mut worker = stage.sender("BRPOP jobs 0");
        stage.wait_local("LLEN jobs", "0");
        let mut script = stage.client();
        script.send_words(&["EVAL", "redis.call('SET', 's', 1) redis.call('PUBLISH', 'news', 'it')", "0"]);
        stage.wait_local("GET s", "1");
        stage.settle();
        let mut kept = counters(stage, "kept");
        // A command from an I/O thread may run after its turn's mark. Its own mark then comes without an entry, and only a
        // later entry confirms it. Redis keeps a subscriber on the main thread.
        if stage.plan.io_threads {
            last.send("SET last 1");
            stage.wait_local("GET last", "1");
        }
        stage.settle();
        wait_for("the entries to reach the others", PATIENCE, || {
            let [first, others @ ..] =
                [LEADER, FOLLOWER, OTHER, LEADER].map(|node| stage.cluster.last_index(node));
            others == [first; 3]
        });
        stage.cluster.isolate(&stage.ids, LEADER, Fault::Cut);
        let mut lost = counters(stage, "lost");
        stage.assert_silent(kept.iter_mut().chain(&mut lost).chain([
            &mut reader,
            &mut worker,
            &mut subscriber,
        ]));

        stage.cluster.server(LEADER).pause();
        for node in [FOLLOWER, OTHER] {
            assert!(stage.cluster.connect(node).run("CONFIG SET raft.election-timeout 500").is_ok());
        }
        wait_for("a successor to commit", PATIENCE, || {
            [FOLLOWER, OTHER].iter().any(|node| stage.cluster.connect(*node).run("SET k new").is_ok())
        });
        stage.cluster.server(LEADER).resume();
        stage.heal();

        worker.expect("*2\r\n$4\r\njobs\r\n$3\r\njob\r\n");
        reader.expect("$3\r\nold\r\n");
        script.expect("$-1\r\n");
        subscriber.expect("*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$2\r\nit\r\n");
        for client in &mut kept {
            client.expect(":1\r\n");
            assert_eq!(client.run("PING"), "+PONG\r\n");
        }
        lost.iter_mut().for_each(|client| assert_eq!(client.rest(), b""));
        assert_eq!(stage.cluster.client().run("EXISTS kept0 lost0 jobs").integer(), 1);
        stage.cluster.wait_converged();
    });
}

/// The leader steps down because it hears nobody, and learns only later what has become of its entries.
#[test]
fn a_suspended_client_is_not_read_until_its_reply_has_left() {
    on_each(plans().into_iter().take(1), |stage| {
        stage.configure("raft.leader-wait-ms 600000");
        stage.stall();
        let mut clients = counters(stage, "n");
        stage.settle();
        stage.depose();
        for client in &mut clients {
            client.send("PING");
        }
        stage.assert_silent(&mut clients);
        for node in [FOLLOWER, OTHER] {
            assert!(stage.cluster.connect(node).run("CONFIG SET raft.election-timeout 500").is_ok());
        }
        stage.heal();
        clients.iter_mut().for_each(|client| client.expect(":1\r\n+PONG\r\n"));
        assert_eq!(stage.cluster.client().run("GET n0").text(), "1");
    });
}
