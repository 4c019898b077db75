//! The state that a server keeps for a connection or for itself: a client of a forwarding node finds it as on the leader.

use cluster::{
    CALM, Cluster, Connection, Options, Value, is_native, require, seconds, serial, slow_script, wait_for,
};

fn start(settings: &[&str]) -> Cluster {
    let arguments = ["follower-proxy=yes", "leader-wait-ms=30000"].iter().chain(settings);
    let module_arguments = arguments.map(|argument| argument.to_string()).collect();
    Cluster::start_with(&Options { module_arguments, ..Options::default() })
}

/// The replies to commands that are sent one by one.
fn replies(connection: &mut Connection, lines: &str) -> Vec<String> {
    lines.split(';').map(|line| connection.run(line).text()).collect()
}

fn last_reply(connection: &mut Connection, lines: &str) -> String {
    replies(connection, lines).pop().expect("a command")
}

fn hash_of(cluster: &Cluster, node: usize, script: &str) -> String {
    cluster.connect(node).run(&format!("EVAL return(redis.sha1hex(ARGV[1])) 0 {script}")).text()
}

#[test]
fn a_script_stays_with_its_client_whichever_node_leads() {
    let _serial = serial(seconds(240));
    let mut cluster = start(&CALM);
    let first = cluster.leader();
    const USER: &str = "ACL SETUSER few on nopass ~* +@all -script -eval -eval_ro";
    for node in 0..3 {
        assert!(cluster.connect(node).run(USER).is_ok());
    }
    // Each client has scripts of its own: one that it loads, one that it runs, and one that another node's client loads.
    let mut clients = [0, 1, 2].map(|node| {
        let mut client = cluster.connect(node);
        let scripts = ["loaded", "run", "queued", "other"].map(|kind| format!("return('{kind}{node}')"));
        let hashes = scripts.each_ref().map(|script| hash_of(&cluster, node, script));
        let [loaded, run, queued, other] = &scripts;
        replies(&mut client, &format!("SCRIPT LOAD {loaded};EVAL {run} 0;MULTI;SCRIPT LOAD {queued};EXEC"));
        cluster.connect((node + 1) % 3).run(&format!("SCRIPT LOAD {other}"));
        assert_eq!(client.run(&format!("SCRIPT EXISTS {}", hashes[3])).text(), "1");
        assert!(client.run("AUTH few any").is_ok());
        (node, client, hashes)
    });
    for round in 0..4 {
        match round {
            0 => {}
            1 => cluster.transfer((first + 1) % 3),
            2 => cluster.transfer((first + 2) % 3),
            // The same node leads again, with an empty cache.
            _ => {
                let leader = cluster.leader();
                cluster.server(leader).terminate();
                cluster.restart(leader);
                assert!(cluster.connect(leader).run(USER).is_ok());
                cluster.transfer(leader);
            }
        }
        for (node, client, [loaded, run, queued, other]) in &mut clients {
            if round == 3 && *node == (first + 2) % 3 {
                continue; // its connection has ended
            }
            wait_for("a leader", seconds(60), || client.run("SET k v").is_ok());
            let lines = format!(
                "MULTI;EVALSHA {loaded} 0;EVALSHA {run} 0;RAFT.ONCE c{node} {round} EVALSHA {other} 0;EXEC"
            );
            assert_eq!(
                last_reply(client, &lines),
                format!("loaded{node} run{node} other{node}"),
                "round {round}"
            );
            let read =
                replies(client, &format!("READONLY;EVALSHA_RO {queued} 0;READWRITE;EVALSHA {queued} 0"));
            assert_eq!([&read[1], &read[3]], [&format!("queued{node}"); 2], "round {round}");
        }
    }
}

#[test]
fn a_script_that_was_flushed_or_refused_does_not_come_back() {
    let _serial = serial(seconds(120));
    let mut cluster = start(&CALM);
    let (old, node) = (cluster.leader(), cluster.follower());
    let scripts = ["return(1)", "return(2)", "return(3)", "redis.set_repl(0)"];
    let hashes = scripts.map(|script| hash_of(&cluster, old, script));
    let (mut at_leader, mut client) = (cluster.connect(old), cluster.connect(node));
    replies(&mut client, &format!("SCRIPT LOAD {};READONLY;EVALSHA_RO {} 0", scripts[0], hashes[0]));
    replies(&mut at_leader, &format!("SCRIPT LOAD {}", scripts[1]));
    assert!(client.run("SCRIPT FLUSH").is_ok());
    assert!(client.run(&format!("EVALSHA_RO {} 0", hashes[0])).is_error("NOSCRIPT"));
    for connection in [&mut at_leader, &mut client] {
        let lines = format!("ACL SETUSER few on nopass +auth;AUTH few any;SCRIPT LOAD {}", scripts[2]);
        assert!(last_reply(connection, &lines).starts_with("NOPERM"));
        assert!(
            last_reply(connection, &format!("AUTH default any;SCRIPT LOAD {}", scripts[3]))
                .starts_with("ERR")
        );
    }
    cluster.transfer(node);
    for connection in [&mut at_leader, &mut client] {
        assert_eq!(connection.run(&format!("SCRIPT EXISTS {}", hashes.join(" "))).text(), "0 0 0 0");
    }
    assert!(client.run("RAFT.FORWARD GIVE return(1)").is_error("ERR RAFT.FORWARD is for the nodes"));
}

#[test]
fn a_slow_script_is_killed_through_the_node_that_has_forwarded_it() {
    let _serial = serial(seconds(120));
    let mut cluster = start(&CALM);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    assert!(
        cluster.connect(leader).run("CONFIG SET busy-reply-threshold 10 raft.main-stall-limit 0").is_ok()
    );
    let (mut slow, mut killer) = (cluster.connect(follower), cluster.connect(follower));
    assert!(killer.run("FUNCTION KILL").is_error("NOTBUSY"));
    slow.send(&["EVAL", &slow_script(seconds(60), "return 1"), "0"]).expect("sent");
    wait_for("the end of the script", seconds(50), || killer.run("SCRIPT KILL").is_ok());
    assert!(slow.receive().expect("a reply").text().contains("killed"));
}

#[test]
fn a_message_counts_the_subscribers_of_its_own_node() {
    let _serial = serial(seconds(120));
    let mut cluster = start(&CALM);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let [there, here] = [leader, follower].map(|node| {
        let mut publisher = cluster.connect(node);
        assert!(publisher.run("ACL SETUSER few on nopass resetchannels +@all").is_ok());
        let lines = [
            "SUBSCRIBE news",
            "SSUBSCRIBE news",
            "PSUBSCRIBE n*;PSUBSCRIBE n*;PSUBSCRIBE ?ews;PSUBSCRIBE old*",
            "PSUBSCRIBE n*;PSUBSCRIBE *;PUNSUBSCRIBE n*",
            "PSUBSCRIBE n*;PUNSUBSCRIBE",
            "PSUBSCRIBE n*;RESET",
            "MULTI;PSUBSCRIBE n*;DISCARD",
            "AUTH few any;PSUBSCRIBE n*",
        ];
        let subscribers = lines.map(|lines| {
            let mut subscriber = cluster.connect(node);
            replies(&mut subscriber, lines);
            subscriber
        });
        let counts = "PUBLISH news x;SPUBLISH news x;PUBLISH other x;MULTI;MGET a b;PUBLISH news x;SPUBLISH news x;EXEC";
        let counts = replies(&mut publisher, counts);
        drop(subscribers);
        wait_for("the subscribers to leave", seconds(60), || {
            replies(&mut publisher, "PUBLISH news x;SPUBLISH news x") == ["0", "0"]
        });
        cluster.wait_converged();
        counts
    });
    assert_eq!((&here, here[0].as_str()), (&there, "4"));
}

#[test]
fn the_state_of_a_connection_and_the_rights_of_its_user_are_as_on_the_leader() {
    let _serial = serial(seconds(120));
    let mut cluster = start(&CALM);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    for node in [leader, follower] {
        let mut admin = cluster.connect(node);
        assert!(
            admin.run("ACL SETUSER few on nopass ~a resetchannels +multi +exec +set +get +publish").is_ok()
        );
        assert!(admin.run("ACL SETUSER stuck on nopass ~* +multi +set +get").is_ok());
    }
    let is_new = is_native(&mut cluster.connect(leader));
    for lines in [
        "AUTH few any;SET a 0;MULTI;SET a 1;SET b 1;EXEC;GET a;DEL a;PUBLISH news x",
        "AUTH stuck any;SET a 0;MULTI;SET a 1;EXEC;GET a",
        "SET a 0;SELECT 1;WATCH a;MULTI;SET a 1;RESET;GET a;EXEC;MULTI;INCR a;EXEC",
        "CLIENT SETNAME mine;GET a;CLIENT GETNAME;RESET;CLIENT GETNAME;ECHO end",
    ] {
        let [there, here] = [leader, follower].map(|node| {
            let mut replies = replies(&mut cluster.connect(node), lines);
            // Redis 7.0 does not tell a module its words for a missing right.
            replies.iter_mut().filter(|_| !is_new).for_each(|reply| reply.truncate(reply.len().min(6)));
            replies
        });
        assert_eq!(here, there, "{lines}");
    }
    if is_new {
        assert!(cluster.connect(follower).run("ACL LOG").text().contains("reason channel"));
    }
}

#[test]
fn a_client_that_touches_no_keys_leaves_them_untouched_on_the_leader() {
    let _serial = serial(seconds(120));
    let mut cluster = start(&CALM);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let [mut quiet, mut other] = [(); 2].map(|()| cluster.connect(follower));
    require!(quiet.run("CLIENT NO-TOUCH on").is_ok(), "CLIENT NO-TOUCH");
    let mut admin = cluster.connect(leader);
    assert!(admin.run("CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0 lfu-decay-time 0").is_ok());
    assert!(other.run("SET k v").is_ok());
    let mut is_touched = |client: &mut Connection| {
        let before = admin.run("OBJECT FREQ k");
        assert_ne!(client.run("GET k"), Value::Nil);
        admin.run("OBJECT FREQ k") != before
    };
    assert_eq!(
        [is_touched(&mut quiet), is_touched(&mut other), is_touched(&mut quiet)],
        [false, true, false]
    );
    quiet.run("RESET");
    assert!(is_touched(&mut quiet));
}
