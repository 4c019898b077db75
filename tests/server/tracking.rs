//! `CLIENT TRACKING` behind `raft.follower-proxy`: a client gets no value of which it would not hear again.

use std::collections::BTreeSet;

use crate::gateway::{forwarding, ready, setup};
use cluster::{
    CALM, Cluster, Connection, Fault, Options, Value, is_native, require, seconds, serial, wait_for,
};

const CHANNEL: &str = "__redis__:invalidate";

fn start(settings: &[&str]) -> Cluster {
    let arguments = ["follower-proxy=yes", "leader-wait-ms=30000"].iter().chain(settings);
    let module_arguments = arguments.map(|argument| argument.to_string()).collect();
    Cluster::start_with(&Options { module_arguments, proxied: true, ..Options::default() })
}

fn set_election_timeout(cluster: &Cluster, node: usize, timeout_ms: u64) {
    assert!(cluster.connect(node).run(&format!("CONFIG SET raft.election-timeout {timeout_ms}")).is_ok());
}

/// A connection with tracking on, and the one that gets its invalidations.
struct Cache {
    data: Connection,
    listener: Connection,
}

impl Cache {
    fn open(cluster: &Cluster, node: usize, options: &str) -> Cache {
        let [mut data, mut listener] = [(); 2].map(|()| cluster.connect(node));
        let id = listener.run("CLIENT ID").integer();
        listener.run(&format!("SUBSCRIBE {CHANNEL}"));
        let reply = data.run(&format!("CLIENT TRACKING on REDIRECT {id} {options}"));
        assert!(reply.is_ok(), "{options}: {reply}");
        Cache { data, listener }
    }

    fn skip_invalidations(&mut self) {
        self.listener.send(&["PING", "end"]).expect("sent");
        while self.listener.receive().expect("a message").text() != "pong end" {}
    }

    /// Reads up to the invalidation of `key`, or of all keys.
    fn await_invalidation(&mut self, key: &str) {
        loop {
            let keys = self.listener.receive().expect("an invalidation").array()[2].clone();
            if keys == Value::Nil || keys.array().iter().any(|other| other.text() == key) {
                return;
            }
        }
    }
}

/// Sends the commands in one piece, and returns all that arrives up to the reply to a later `PING`.
fn transcript(connection: &mut Connection, lines: &str) -> String {
    connection.send_raw(format!("{}\r\n", lines.replace(';', "\r\n")).as_bytes()).expect("sent");
    let mut received = Vec::new();
    for end in ["replies", "pushes"] {
        connection.send(&["ECHO", end]).expect("sent");
        let next = || Some(connection.receive().expect("a reply").text()).filter(|text| text != end);
        received.extend(std::iter::from_fn(next));
    }
    received.join(", ")
}

#[test]
fn a_client_is_told_of_the_same_keys_as_on_the_leader() {
    let _serial = serial(seconds(300));
    let mut cluster = start(&CALM);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let reads = "GET a;MGET b c;CLIENT CACHING yes;GET d;GET e;CLIENT CACHING no;GET f;CLIENT CACHING yes;\
                 MULTI;STRLEN g;GET h;EXEC;CLIENT CACHING no;MULTI;GET i;EXEC;MULTI;GET j;DISCARD;\
                 EVAL return(redis.call([[GET]],KEYS[1])) 1 k;READONLY;PFCOUNT l;SETNX m 1";
    let writes = "abcdefghijklm".chars().map(|key| format!("SET {key} 1;DEL {key}")).collect::<Vec<_>>();
    let mut modes = vec!["BCAST PREFIX a PREFIX b"];
    if is_native(&mut cluster.connect(leader)) {
        modes.extend(["", "OPTIN", "OPTOUT"]); // Redis 7.0 has no other mode
    }
    let is_checked = cluster.field(follower, "raft_server_checked") == "yes";
    for mode in modes {
        let mut seen_at = |node| {
            cluster.wait_converged();
            let [mut cache, mut writer] = [(); 2].map(|()| cluster.connect(node));
            cache.run("HELLO 3");
            assert!(cache.run(&format!("CLIENT TRACKING on {mode}")).is_ok());
            let reads = if mode.starts_with("BCAST") { "GET a" } else { reads };
            let mut seen = vec![transcript(&mut cache, reads)];
            // The invalidation is there with the reply to the write, whoever has sent it.
            for write in writes.iter().flat_map(|lines| lines.split(';')) {
                writer.run(write);
                seen.push(transcript(&mut cache, "PING"));
            }
            for lines in
                ["READWRITE;CLIENT CACHING yes;GET a", "SET a own", "CLIENT TRACKING off;GET a", "DEL a"]
            {
                seen.push(transcript(&mut cache, lines));
            }
            // On the leader a push may come before or after the replies of its turn.
            let sorted = |line: &String| line.split(", ").map(String::from).collect::<BTreeSet<_>>();
            seen.iter().map(sorted).collect::<Vec<_>>()
        };
        let there = seen_at(leader);
        assert!(there.iter().any(|seen| seen.contains("invalidate a")), "{mode}: {there:?}");
        // A follower that a loaded machine holds up for a second invalidates all keys, or is late.
        let is_same = |_| {
            let here = seen_at(follower);
            here.iter()
                .zip(&there)
                .filter(|(here, there)| here != there)
                .for_each(|pair| println!("{mode}: {pair:?}"));
            here == there
        };
        assert!(!is_checked || (0..5).any(is_same), "{mode}");
    }
}

#[test]
fn cache_at_a_gateway_hears_of_the_keys_that_a_script_has_read_without_declaring_them() {
    let _serial = serial(seconds(120));
    let cluster = forwarding(Options { size: 1, ..Options::default() });
    let gateway = ready(setup(&cluster.ports()));
    let (mut cache, mut writer) = (gateway.connect(), gateway.connect());
    assert!(writer.run("MSET pointer price price 5").is_ok());
    cache.run("HELLO 3");
    assert!(cache.run("CLIENT TRACKING on").is_ok());
    let follow = "return(redis.call([[GET]],redis.call([[GET]],KEYS[1]))) 1 pointer";
    let many = "for i=1,9000 do redis.call('GET','other:'..i) end";
    for lines in [
        format!("EVAL_RO {follow}"),
        format!("EVAL {follow}"),
        format!("RAFT.ONCE c 1 EVAL {follow}"),
        format!("MULTI;EVAL_RO {follow};PING;EXEC"),
    ] {
        // A gateway that a loaded machine holds up for a second invalidates all keys.
        wait_for(&lines, seconds(30), || {
            let seen = transcript(
                &mut cache,
                &lines.replace(" c 1 ", &format!(" c {} ", writer.run("INCR n").integer())),
            );
            assert!(writer.run("SET price 5").is_ok());
            let seen = seen + ", " + &transcript(&mut cache, "PING");
            let seen: Vec<&str> = seen.split(", ").collect();
            assert!(seen.contains(&"5") || seen.contains(&"5 PONG"), "{lines}: {seen:?}");
            seen.iter().filter(|it| it.starts_with("invalidate")).eq(&["invalidate price"])
        });
    }
    let seen = transcript(&mut cache, &format!("EVAL_RO \"{many}\" 0"));
    assert!(seen.contains("invalidate") && !seen.contains("other:"), "all keys are dropped: {seen}");
}

#[test]
fn a_cache_on_a_follower_stays_fresh_whichever_node_leads() {
    let _serial = serial(seconds(120));
    let mut cluster = start(&CALM);
    let (old, node) = (cluster.leader(), cluster.follower());
    let mode = if is_native(&mut cluster.connect(old)) { "NOLOOP" } else { "BCAST" };
    let mut cache = Cache::open(&cluster, node, mode);
    assert!(cache.data.run("SET k 0").is_ok());
    for round in 0..4 {
        cache.skip_invalidations();
        assert_eq!(cache.data.run("GET k").text(), round.to_string());
        match round {
            0 => {}
            1 => cluster.transfer(node),
            2 => cluster.transfer(old),
            _ => {
                // An election that fails is tried again soon.
                (0..3).for_each(|node| set_election_timeout(&cluster, node, 2000));
                cluster.kill(old);
            }
        }
        assert!(cluster.client().repeat(&["SET", "k", &(round + 1).to_string()]).is_ok());
        cache.await_invalidation("k");
    }
}

fn start_with_other_module() -> Cluster {
    let library = cluster::built::other_module();
    let arguments = CALM.iter().chain(&["follower-proxy=yes", "leader-wait-ms=60000"]);
    let module_arguments = arguments.map(|it| it.to_string()).collect();
    let server_arguments = Some(format!("--loadmodule {}", library.display()));
    Cluster::start_with(&Options { module_arguments, server_arguments, ..Options::default() })
}

fn tracks_other_modules(cluster: &Cluster) -> bool {
    is_native(&mut cluster.connect(0)) && cluster.field(0, "raft_server_checked") == "yes"
}

/// Such a read runs outside the client's own command, where the server does not know whose read it is.
#[test]
fn reads_of_other_modules_are_tracked_when_they_have_waited_for_a_leader() {
    let _serial = serial(seconds(120));
    let mut cluster = start_with_other_module();
    require!(tracks_other_modules(&cluster), "native commands on a checked server");
    let (old, successor) = (cluster.leader(), cluster.follower());
    let behind = 3 - old - successor;
    cluster.kill(behind);
    assert!(cluster.connect(old).run("SET key old").is_ok());
    cluster.kill(old);
    set_election_timeout(&cluster, successor, 2000);
    wait_for("the leader to be missed", seconds(60), || cluster.field(successor, "raft_leader_id") == "-1");
    assert!(cluster.connect(successor).run("CONFIG SET raft.follower-proxy no").is_ok());
    let mut cache = Cache::open(&cluster, successor, "");
    cache.data.send(&["OTHER.GET", "key"]).expect("sent");
    wait_for("the read to wait", seconds(60), || {
        cluster.connect(successor).run("INFO clients").text().contains("blocked_clients:1")
    });
    cluster.restart(behind);
    assert_eq!(cache.data.receive().expect("the value").text(), "old");
    cache.skip_invalidations();
    assert!(cluster.client().repeat(&["SET", "key", "new"]).is_ok());
    cache.await_invalidation("key");
}

#[test]
fn reads_of_other_modules_and_of_raft_once_are_tracked_on_each_node() {
    let _serial = serial(seconds(120));
    let mut cluster = start_with_other_module();
    require!(tracks_other_modules(&cluster), "native commands on a checked server");
    for node in [cluster.leader(), cluster.follower()] {
        let mut cache = Cache::open(&cluster, node, "");
        for (read, key) in
            [("OTHER.GET", "a"), ("OTHER.BLOCKGET", "b"), (&format!("RAFT.ONCE {node} 1 GET"), "c")]
        {
            assert_eq!(cache.data.run(&format!("{read} {key}{node}")), Value::Nil);
            assert!(cache.data.run(&format!("SET {key}{node} new")).is_ok());
            cache.await_invalidation(&format!("{key}{node}"));
        }
    }
}

#[test]
fn a_blocked_read_is_tracked_and_follows_the_leader() {
    let _serial = serial(seconds(120));
    let mut cluster = start(&CALM);
    let (old, new) = (cluster.leader(), cluster.follower());
    require!(is_native(&mut cluster.connect(old)), "native commands");
    let mut cache = Cache::open(&cluster, old, "");
    for (round, leader) in [old, new].into_iter().enumerate() {
        cache.skip_invalidations();
        cache.data.send(&["XREAD", "BLOCK", "0", "STREAMS", "s", &format!("{round}-9")]).expect("sent");
        wait_for("the read", seconds(60), || {
            cluster.connect(old).run("INFO clients").text().contains("blocked_clients:1")
        });
        cluster.transfer(leader);
        let mut writer = cluster.connect(leader);
        writer.run(&format!("XADD s {}-1 field value", round + 1));
        assert!(cache.data.receive().expect("the entry").text().ends_with("field value"));
        writer.run(&format!("XADD s {}-2 field value", round + 1));
        cache.await_invalidation("s");
    }
}

#[test]
fn a_cache_that_was_filled_at_the_leader_stays_fresh_after_a_hand_over() {
    let _serial = serial(seconds(120));
    let mut cluster = start(&CALM);
    let (old, new) = (cluster.leader(), cluster.follower());
    let mut writer = cluster.connect(old);
    assert!(writer.run("SET k old").is_ok());
    let modes = if is_native(&mut writer) { &["BCAST", "", "OPTOUT"][..] } else { &["BCAST"] };
    let mut caches: Vec<Cache> = modes.iter().map(|mode| Cache::open(&cluster, old, mode)).collect();
    caches.iter_mut().for_each(|cache| assert_eq!(cache.data.run("GET k").text(), "old"));
    cluster.transfer(new);
    assert!(writer.run("SET k new").is_ok());
    for (cache, mode) in caches.iter_mut().zip(modes) {
        cache.await_invalidation("k");
        assert_eq!(cache.data.run("GET k").text(), "new", "{mode}");
    }
}

#[test]
fn a_node_that_is_cut_off_invalidates_all_keys() {
    let _serial = serial(seconds(120));
    let mut cluster = start(&CALM);
    let ids = cluster.ids();
    for leads in [false, true] {
        let node = if leads { cluster.leader() } else { cluster.follower() };
        assert!(cluster.client().repeat(&["SET", "k", "old"]).is_ok());
        cluster.wait_converged();
        let mode = if leads && is_native(&mut cluster.connect(node)) { "" } else { "BCAST" };
        let mut cache = Cache::open(&cluster, node, mode);
        assert_eq!(cache.data.run("GET k").text(), "old");
        cluster.isolate(&ids, node, Fault::Stall);
        set_election_timeout(&cluster, node, 400);
        cache.await_invalidation("k");
        cluster.calm();
        cluster.proxy().heal_all();
    }
}

/// The reply to the command that fills the window has no place in the output, so the invalidation of its key may come first.
#[test]
fn a_reply_that_an_invalidation_may_have_overtaken_is_followed_by_another() {
    const WINDOW: usize = 1024;
    let _serial = serial(seconds(120));
    let mut cluster = start(&CALM);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.wait_converged();
    let mut cache = Cache::open(&cluster, follower, "BCAST");
    cache.data.send_raw(&b"GET k\r\n".repeat(WINDOW)).expect("sent");
    (0..WINDOW).for_each(|_| assert_eq!(cache.data.receive().expect("a reply"), Value::Nil));
    wait_for("the replies", seconds(60), || cluster.number(follower, "raft_proxy_outstanding_reqs") == 0);
    cluster.connect(leader).run(&format!("PUBLISH {CHANNEL} end"));
    assert_eq!(cache.listener.receive().expect("a message").array()[2], Value::Nil);
}
