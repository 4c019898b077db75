//! `CLIENT TRACKING` behind `raft.follower-proxy`: a client gets no value of which it would not hear again.

use cluster::{is_native, seconds, serial, wait_for, Cluster, Connection, Fault, Options, Value, CALM};

const CHANNEL: &str = "__redis__:invalidate";

fn start(settings: &[&str]) -> Cluster {
    let arguments = ["follower-proxy=yes", "leader-wait-ms=30000"].iter().chain(settings);
    let module_arguments = arguments.map(|argument| argument.to_string()).collect();
    Cluster::start_with(&Options { module_arguments, proxied: true, ..Options::default() })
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

#[test]
fn a_client_that_tracks_keys_is_redirected_and_one_with_bcast_is_served() {
    let _serial = serial(seconds(120));
    let mut cluster = start(&CALM);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut writer = cluster.connect(leader);
    for options in ["BCAST", "BCAST PREFIX k NOLOOP"] {
        assert!(writer.run("SET k old").is_ok());
        cluster.wait_converged();
        let mut cache = Cache::open(&cluster, follower, options);
        assert!(cache.data.run("CLIENT TRACKING on").is_error("ERR"), "the mode cannot change");
        assert_eq!(cache.data.run("GET k").text(), "old");
        assert!(writer.run("SET k new").is_ok());
        cache.await_invalidation("k");
    }
    if !is_native(&mut writer) {
        return; // Redis 7.0 has no other mode
    }
    for options in ["", "OPTIN", "OPTOUT", "NOLOOP"] {
        let mut cache = Cache::open(&cluster, follower, options).data;
        // The server refuses these, and tracking stays as it is.
        for line in ["CLIENT TRACKING on BCAST", "CLIENT TRACKING off nonsense", "CLIENT TRACKING maybe"] {
            assert!(cache.run(line).is_error("ERR"), "{line}");
        }
        assert!(cache.run("READONLY").is_ok());
        for line in ["GET k", "SET k v", "EVAL return(redis.call('GET','k')) 0", "XREAD STREAMS s 0"] {
            assert!(cache.run(line).is_error("MOVED"), "{options}: {line}");
        }
        cache.send_raw(b"MULTI\r\nGET k\r\nEXEC\r\n").expect("sent");
        let [_, get, exec] = [(); 3].map(|()| cache.receive().expect("a reply"));
        assert!(get.is_error("MOVED") && exec.is_error("EXECABORT"), "{options}: {get}, {exec}");
        assert_eq!(cache.run("PUBLISH news x").integer(), 0);
        assert!(cache.run("CLIENT TRACKING off").is_ok());
        assert_eq!(cache.run("GET k").text(), "new");
    }
    // Tracking begins behind forwarded commands, and inside a forwarded WATCH.
    let mut late = cluster.connect(follower);
    late.send_raw(b"WATCH k\r\nGET k\r\nCLIENT TRACKING on\r\nGET k\r\nMULTI\r\nGET k\r\nEXEC\r\n")
        .expect("sent");
    let replies = [(); 7].map(|()| late.receive().expect("a reply").text());
    let words = replies.each_ref().map(|reply| reply.split(' ').next().unwrap_or_default());
    assert_eq!(words, ["OK", "new", "OK", "MOVED", "OK", "MOVED", "EXECABORT"]);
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
    assert!(writer.run(&format!("RAFT.TRANSFER_LEADER {}", cluster.id(new))).is_ok());
    assert!(writer.run("SET k new").is_ok());
    for (cache, mode) in caches.iter_mut().zip(modes) {
        cache.await_invalidation("k");
        let reply = cache.data.run("GET k");
        assert!(
            if *mode == "BCAST" { reply.text() == "new" } else { reply.is_error("MOVED") },
            "{mode}: {reply}"
        );
    }
}

#[test]
fn a_node_that_is_cut_off_invalidates_all_keys() {
    let _serial = serial(seconds(120));
    let mut cluster = start(&["election-timeout=2000"]);
    let ids = cluster.ids();
    for leads in [false, true] {
        let node = if leads { cluster.leader() } else { cluster.follower() };
        assert!(cluster.client().repeat(&["SET", "k", "old"]).is_ok());
        cluster.wait_converged();
        let mode = if leads && is_native(&mut cluster.connect(node)) { "" } else { "BCAST" };
        let mut cache = Cache::open(&cluster, node, mode);
        assert_eq!(cache.data.run("GET k").text(), "old");
        cluster.isolate(&ids, node, Fault::Stall);
        cache.await_invalidation("k");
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
