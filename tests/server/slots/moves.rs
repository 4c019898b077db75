//! A slot moves back and forth between two real groups, under clients of every kind that follow only `-MOVED`.

use super::{says, send};
use cluster::{CALM, Cluster, Connection, Options, PATIENCE, Value, number_of, seconds, serial, wait_for};
use redisraft_resp::key_slot;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

struct Traveller {
    port: u16,
    /// Each is used again, as in a pool, so what a redirection leaves behind shows.
    connections: BTreeMap<u16, Connection>,
    followers: [u16; 2],
}

impl Traveller {
    /// The last reply to a pipeline, or `None` after a redirection.
    fn attempt(&mut self, lines: &str) -> Option<String> {
        let connection = self
            .connections
            .entry(self.port)
            .or_insert_with_key(|port| Connection::open(*port).expect("a server"));
        send(connection, lines);
        let replies: Vec<Value> = lines.split("; ").map(|_| connection.receive().expect(lines)).collect();
        let Some(error) = replies.iter().find(|reply| reply.is_error("")) else {
            return replies.last().map(Value::text);
        };
        assert!(error.is_error("MOVED"), "{lines}: {error}");
        self.port = error.text().rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
        None
    }

    fn run(&mut self, lines: &str) -> String {
        std::iter::repeat_with(|| self.attempt(lines)).flatten().next().expect("it goes on")
    }
}

/// Each does its `n`th round, and returns what must be `n`.
const WAYS: [fn(&mut Traveller, u64) -> String; 9] = [
    |it, _| it.run("MULTI; INCR {k}multi; EXEC"),
    |it, _| it.run("EVAL return(redis.call('INCR','{k}undeclared')) 1 k"),
    |it, n| {
        assert_eq!(it.run(&format!("RAFT.ONCE me {n} INCR {{k}}once")), n.to_string());
        it.run(&format!("RAFT.ONCE me {n} INCR {{k}}once"))
    },
    |it, n| loop {
        if it.attempt("UNWATCH; WATCH {k}watched; GET {k}watched").is_some()
            && let Some(reply) =
                it.attempt("MULTI; HINCRBY {k}hash f 1; EXEC").filter(|reply| reply != "(nil)")
        {
            it.run(&format!("SET {{k}}watched {n}"));
            return reply;
        }
    },
    |it, n| {
        it.run(&format!("SET {{k}}read {n} EX 1000"));
        it.port = it.followers[n as usize % 2];
        it.run("READONLY; GET {k}read")
    },
    |it, n| {
        it.run(&format!("SET {{k}}from {n}"));
        it.run("RENAME {k}from {k}to");
        assert_eq!(it.run("EXISTS {k}from"), "0");
        it.run("GETDEL {k}to")
    },
    |it, n| {
        it.run(&format!("XADD {{k}}stream MAXLEN 9 {n}-0 f v"));
        assert_eq!(it.run("XREADGROUP GROUP g c STREAMS {k}stream >"), format!("{{k}}stream {n}-0 f v"));
        assert_eq!(it.run(&format!("XACK {{k}}stream g {n}-0")), "1");
        n.to_string()
    },
    |it, n| {
        it.run(&format!("RPUSH {{k}}ping {n}"));
        it.run("BLPOP {k}pong 0").replace("{k}pong ", "")
    },
    |it, _| it.run("BLMOVE {k}ping {k}pong LEFT RIGHT 0"),
];

#[test]
fn clients_of_every_kind_lose_and_repeat_nothing() {
    let _serial = serial(seconds(400));
    let module_arguments =
        ["leader-wait-ms=60000", "move-pause=60000"].iter().chain(&CALM).map(|it| it.to_string()).collect();
    let options = Options { size: 2, module_arguments, ..Options::default() };
    let mut groups = [(); 2].map(|()| Cluster::start_with(&options));
    let leaders = groups.each_mut().map(Cluster::serving_leader);
    let (port, followers) = (groups[0].port(leaders[0]), [0, 1].map(|at| groups[at].port(1 - leaders[at])));
    let mut administrators = [0, 1].map(|at| groups[at].connect(leaders[at]));
    says(&mut administrators[0], "XGROUP CREATE {k}stream g $ MKSTREAM", "OK");

    let (is_over, rounds) = (Arc::new(AtomicBool::new(false)), Arc::new(WAYS.map(|_| AtomicU64::new(0))));
    for (at, line) in
        ["RAFT.GROUP INIT a".into(), format!("RAFT.GROUP JOIN b 127.0.0.1:{port}")].iter().enumerate()
    {
        let reply = administrators[at].run(line);
        assert!(!reply.is_error(""), "{line}: {reply}");
    }
    let start = |(at, way): (usize, fn(&mut Traveller, u64) -> String)| {
        let (is_over, rounds) = (is_over.clone(), rounds.clone());
        std::thread::spawn(move || {
            let mut traveller = Traveller { port, connections: BTreeMap::new(), followers };
            for n in 1.. {
                let result = way(&mut traveller, n);
                if is_over.load(Relaxed) {
                    return;
                }
                assert_eq!(result, n.to_string(), "way {at}");
                rounds[at].store(n, Relaxed);
            }
        })
    };
    let threads: Vec<_> = WAYS.into_iter().enumerate().map(start).collect();

    let mut target = 0;
    for _ in 0..number_of("MOVES", 6) {
        target = 1 - target;
        let reply = administrators[target].run(&format!(
            "RAFT.SLOTS MOVE {} TO {}",
            key_slot(b"k"),
            ["a", "b"][target]
        ));
        assert!(!reply.is_error(""), "{reply}");
        wait_for("the move", PATIENCE, || !administrators[target].run("GET k").is_error(""));
        assert!(administrators[1 - target].run("GET k").is_error("MOVED"));
        let before = rounds.each_ref().map(|it| it.load(Relaxed));
        wait_for("two rounds of each client", PATIENCE, || {
            assert!(!threads.iter().any(|thread| thread.is_finished()), "a client has failed");
            rounds.iter().zip(before).all(|(now, before)| now.load(Relaxed) >= before + 2)
        });
    }
    is_over.store(true, Relaxed);
    send(&mut administrators[target], "RPUSH {k}ping end; RPUSH {k}pong end");
    threads.into_iter().for_each(|thread| thread.join().expect("a client"));
}
