//! A second [`Story`], which covers what release 0.5 has added. The story begins with a new cluster that is not yet a
//! group, and that accepts shared forwarded batches. `formed.rs` records the directories that the story leaves.

use super::Release;
use super::conversations::{JOINER, Story};
use super::nodes::{GATEWAY, Nodes, SOURCE, TARGET};
use super::stored::SLOT;
use super::tap::{Service, address};
use cluster::{Connection, encode};
use std::fs;
use std::path::PathBuf;

const ARGUMENTS: &str = "share-config=yes follower-proxy=yes";
/// The conversations of this story.
pub const CONVERSATIONS: [&str; 8] =
    ["batches", "registry", "interest", "location", "keep-later", "form", "moved-slots", "points"];
/// Matches a question of `RAFT.TAP` in which the gateway listens to everything (2), and confirms no login (0).
const LONG_POLL: &str = " 2 0 ";
/// Matches the end of a question of `RAFT.TAP` that sets `confirms` and asks for changed keys. A gateway holds the
/// reply to a tracking client's write until such a question is answered.
const BARRIER: &str = " 1 40000000 1 1 9 0";

/// Sends these commands in one write, and returns their replies.
pub fn pipeline<const COUNT: usize>(client: &mut Connection, lines: [&str; COUNT]) -> [String; COUNT] {
    client.send_raw(&lines.map(|line| encode(&Vec::from_iter(line.split(' ')))).concat()).unwrap();
    lines.map(|_| client.receive().unwrap().text())
}

impl Story {
    pub fn play_since_0_5(module: Option<PathBuf>, release: Release) -> Story {
        let nodes = Nodes::leader_with_gateway(module, Service::Batches, ARGUMENTS);
        let mut story = Story::new(nodes, release);
        story.share_batches();
        story.report_subscriptions();
        story.notify_and_invalidate();
        story.add_follower();
        story.keep_later();
        story.form();
        story.restore_without_moved_slot();
        story.take_point();
        story
    }

    pub fn log_in_at_gateway(&self) -> Connection {
        let mut client = self.nodes.server(GATEWAY).connect();
        assert!(client.run("AUTH peer secret").is_ok());
        client
    }

    /// Keeps shared batches of writes, of a read and of a flush, and a batch that the leader cuts short with `-LATER`
    /// after a long reply.
    fn share_batches(&mut self) {
        let mut client = self.log_in_at_gateway();
        assert_eq!(pipeline(&mut client, ["INCRBY shared 5", "INCRBY shared 2"]), ["5", "7"]);
        self.keep_connection("batches", SOURCE, "INCRBY shared 2");
        assert_eq!(client.run("GET shared").text(), "7");
        assert!(client.run("FLUSHALL").is_ok());
        self.nodes.order(SOURCE, "SETRANGE long 100000 v");
        assert_eq!(pipeline(&mut client, ["GET long", "DEL long"])[1], "1");
        self.keep("batches", SOURCE, &[("GET shared", ""), ("FLUSHALL", ""), ("DEL long", "LATER")]);
    }

    /// Keeps the gateway's reports of subscriptions, and its queries. The gateway has one subscription at a time,
    /// because a report on a new connection repeats all current subscriptions.
    fn report_subscriptions(&mut self) {
        let (mut subscriber, mut client) = (self.log_in_at_gateway(), self.log_in_at_gateway());
        for (prefix, kind, queries) in [
            ("", "channel", &["PUBSUB CHANNELS n*", "PUBSUB NUMSUB news other"][..]),
            ("P", "pattern", &["PUBSUB NUMPAT"]),
            ("S", "shard", &["PUBSUB SHARDCHANNELS", "PUBSUB SHARDNUMSUB news"]),
        ] {
            subscriber.run(&format!("{prefix}SUBSCRIBE news"));
            self.keep("registry", SOURCE, &[(&format!("{kind} news 1"), "")]);
            for query in queries {
                client.run(query);
                self.keep("registry", SOURCE, &[(query, "")]);
            }
            subscriber.run(&format!("{prefix}UNSUBSCRIBE news"));
        }
        self.nodes.order(SOURCE, "SET counted v");
        self.nodes.until(GATEWAY, "INFO keyspace", "db0:keys=1");
        self.keep("registry", SOURCE, &[("KEYSPACE", "db0:keys=1")]);
    }

    /// The gateway asks for keyspace notifications, and then for changed keys too.
    fn notify_and_invalidate(&mut self) {
        let (mut subscriber, mut cache) = (self.log_in_at_gateway(), self.log_in_at_gateway());
        assert!(cache.run("CONFIG SET notify-keyspace-events $E").is_ok());
        self.keep("interest", SOURCE, &[("RAFT.TAP NOTIFY", "")]);
        subscriber.run("SUBSCRIBE __keyevent@0__:set");
        // Wait for the event of each write. The gateway then has all earlier entries, and its next question asks for
        // what its clients currently want.
        let mut write = |nodes: &Nodes, keys: &[&str]| {
            subscriber.run("PING");
            for key in keys {
                nodes.order(SOURCE, &format!("SET {key} v"));
                assert_eq!(subscriber.receive().unwrap().text(), format!("message __keyevent@0__:set {key}"));
            }
        };
        write(&self.nodes, &["first", "announced"]);
        self.nodes.order(SOURCE, "ACL SETUSER newcomer on >newcomer ~* +get");
        self.keep("interest", SOURCE, &[(LONG_POLL, "announced"), (LONG_POLL, "newcomer")]);
        write(&self.nodes, &["second"]);

        assert!(cache.run("CLIENT TRACKING on BCAST").is_ok());
        write(&self.nodes, &["third", "invalidated"]);
        self.nodes.tap.wait_seen(address(SOURCE), "CURRENT");
        // Use `ASYNC`, because Redis 8 answers a plain flush in a later turn of its event loop, which adds a receipt.
        assert!(cache.run("FLUSHALL ASYNC").is_ok());
        self.keep("interest", SOURCE, &[(LONG_POLL, "invalidated"), (LONG_POLL, "ALLKEYS"), (BARRIER, "")]);
    }

    fn add_follower(&mut self) {
        self.nodes.join(JOINER, SOURCE, &format!("{ARGUMENTS} election-timeout=20000"));
        let mut subscriber = self.nodes.server(JOINER).connect();
        subscriber.run("SUBSCRIBE followed");
        self.keep("registry", SOURCE, &[("channel followed 1", "")]);
        // This is the only call that `RAFT.CLUSTER RELOCATE` makes. Send the call directly, because a real relocation
        // would wait for ten seconds.
        Connection::open_at(address(SOURCE)).unwrap().run("RAFT.NODE LOCATION");
        self.keep("location", SOURCE, &[("LOCATION", "")]);
    }

    /// Runs a write at the leader. Returns a log index that includes this write, and no later write.
    fn write_up_to(&self, line: &str) -> i64 {
        self.nodes.order(SOURCE, line);
        self.nodes.order(SOURCE, "RAFT.CHANGES").array()[0].integer() - 1
    }

    fn keep_restoring(&mut self, name: &'static str, steps: &[&str]) {
        steps.iter().for_each(|step| self.keep(name, SOURCE, &[(&format!("RAFT.RESTORING {step}"), "")]));
    }

    /// The follower undoes a `SWAPDB` with `KEEP-LATER`. The swapped key is written again between the plan of the
    /// restore and its confirmation.
    fn keep_later(&mut self) {
        let [before, after] = ["SET kept before", "SWAPDB 0 2"].map(|line| self.write_up_to(line));
        let confirmation =
            self.nodes.plan_restore(JOINER, &format!("ENTRY {before} UNTIL {after} KEEP-LATER"));
        self.nodes.order(SOURCE, "SET kept later");
        self.nodes.order(JOINER, &confirmation);
        self.keep_restoring("keep-later", &["NAMES 2", "KEEP-LATER", "ADD", "WATCH", "KEEP ", "COMMIT"]);
    }

    /// The cluster becomes group `a`. A new node becomes group `b`, with the one slot that moves later.
    fn form(&mut self) {
        self.nodes.start(TARGET, ARGUMENTS);
        self.nodes.order(TARGET, &format!("RAFT.CLUSTER INIT {}", "b".repeat(32)));
        self.nodes.calm(TARGET);
        self.nodes.order(TARGET, "CONFIG SET notify-keyspace-events $E");
        let a = format!("a={} 0-{} {}-16383", address(SOURCE), SLOT - 1, SLOT + 1);
        self.nodes.until(
            TARGET,
            &format!("RAFT.GROUP FORM {a} b={} {SLOT}-{SLOT}", address(TARGET)),
            "b: 1 slots",
        );
        self.keep("form", SOURCE, &[("RAFT.GROUP FORM", "ERR")]);
        self.keep(
            "form",
            SOURCE,
            &[" CANDIDATE", " CENSUS ", " PREPARE ", " BECOME "].map(|step| (step, "")),
        );
    }

    /// The follower restores to a moment at which its group did not yet own `SLOT`.
    fn restore_without_moved_slot(&mut self) {
        let before = self.write_up_to("SET restored before");
        self.nodes.order(SOURCE, "SET restored after");
        self.nodes.order(TARGET, "SET {m}moved v");
        self.nodes.order(TARGET, &format!("RAFT.SLOTS MOVE {SLOT}-{SLOT} TO a"));
        [SOURCE, TARGET]
            .into_iter()
            .for_each(|node| drop(self.nodes.until(node, "RAFT.SLOTS MOVES", " done")));
        self.nodes.tap.forget_calls();
        self.nodes.order(JOINER, &self.nodes.plan_restore(JOINER, &format!("ENTRY {before} MATCH *ored")));
        self.keep_restoring("moved-slots", &["SLOTS", "LIST", "COMMIT"]);
    }

    fn take_point(&mut self) {
        for node in [SOURCE, TARGET] {
            fs::create_dir(self.nodes.directory(node).join("backups")).unwrap();
            self.nodes.order(node, "CONFIG SET raft.backup-dir backups");
        }
        self.nodes.until(SOURCE, "RAFT.BACKUP ALL", "OK ");
        let steps = [("POINT HOLD 0", ""), ("POINT RELEASE", ""), ("POINT LOG", ""), ("POINT SAVED", "1 1")];
        self.keep("points", TARGET, &steps);
    }
}
