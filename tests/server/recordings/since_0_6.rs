//! A third [`Story`], which covers what releases 0.5.1 and 0.6 have added.
//!
//! Timing decides whether a gateway's read is endorsed. So the story begins with a leader that appears to run release
//! 0.5.1, and allows endorsements only for its last steps.

use super::conversations::{JOINER, Story, kind, names, read};
use super::forms::untagged;
use super::frames::wait_reported;
use super::nodes::{GATEWAY, Nodes, SOURCE};
use super::since_0_5::pipeline;
use super::tap::{Call, Service, address, is_note};
use super::{Release, recordings};
use cluster::{PATIENCE, wait_for};
use redisraft_resp::Reply;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// With `plain-server`, the leader tells a gateway its own named clients.
const ARGUMENTS: &str = "share-config=yes follower-proxy=yes plain-server=yes";
/// The conversations of this story.
pub const CONVERSATIONS: [&str; 6] = ["delimited", "select", "watch", "clients", "endorsed", "deadline"];

/// Like [`kind`], but each request to the registry is a kind of its own.
fn exact_kind(call: &Call) -> String {
    match untagged(&call.request)[..] {
        [b"RAFT.FORWARD", b"raft registry", verb, ..] => {
            format!("RAFT.FORWARD registry {}", verb.escape_ascii())
        }
        _ => kind(call),
    }
}

/// Whether the call's answers are a `-NOTE` and then a `-MOVED`.
fn is_noted_and_redirected(call: &Call) -> bool {
    let Reply::Array(answers) = &call.reply.value else { return false };
    matches!(&answers[..], [note, Reply::Error(text)] if is_note(note) && text.starts_with("MOVED "))
}

impl Story {
    pub fn play_since_0_6(module: Option<PathBuf>) -> Story {
        let nodes = Nodes::leader_with_gateway(module, Service::Delimited, ARGUMENTS);
        let mut story = Story::new(nodes, Release::V0_6);
        story.delimit();
        story.select_in_transaction();
        story.watch();
        story.list_memory_and_clients();
        story.add_near_member();
        story.endorse();
        story.hand_over_during_pop();
        story.assert_new_kinds_are_kept();
        story
    }

    /// Checks that each kind of call with a command of the module is kept by this story, or is in an earlier recording.
    fn assert_new_kinds_are_kept(&self) {
        let mut kept: BTreeSet<_> = self.conversations.values().flatten().map(exact_kind).collect();
        for (recording, _) in recordings().filter(|(_, release)| *release < Release::V0_6) {
            for name in names(&recording) {
                kept.extend(read(&recording, &name).iter().map(exact_kind));
            }
        }
        let mut missing: BTreeSet<_> = self.nodes.tap.all_calls().iter().map(exact_kind).collect();
        missing.retain(|it| it.starts_with("RAFT") && !kept.contains(it));
        assert!(missing.is_empty(), "the story must keep a call of each kind: {missing:?}");
    }

    /// Runs `step` until the proxy has seen a call that `is_wanted` accepts, and adds that call to the conversation
    /// `name`.
    fn keep_after(
        &mut self,
        name: &'static str,
        mut step: impl FnMut(&Nodes),
        is_wanted: impl Fn(&Call) -> bool,
    ) {
        let mut found = None;
        wait_for(&format!("the next call of '{name}'"), PATIENCE, || {
            step(&self.nodes);
            found = self.nodes.tap.all_calls().into_iter().find(&is_wanted);
            found.is_some()
        });
        self.conversations.entry(name).or_default().extend(found);
    }

    /// Keeps shared batches whose answers have delimiters, and the receipt of such a batch.
    fn delimit(&mut self) {
        let mut client = self.log_in_at_gateway();
        assert_eq!(pipeline(&mut client, ["INCRBY shared 5", "INCRBY shared 2"]), ["5", "7"]);
        self.keep_connection("delimited", SOURCE, "INCRBY shared 2");
        assert_eq!(client.run("INCRBY shared 36").integer(), 43);
        self.find_control_records("delimited-remarks", &[":43\r\n"]);
        assert_eq!(client.run("GET shared").text(), "43");
        self.nodes.order(SOURCE, "SETRANGE long 100000 v");
        assert_eq!(pipeline(&mut client, ["GET long", "DEL long"])[1], "1");
        self.keep("delimited", SOURCE, &[("GET shared", ""), ("DEL long", "LATER")]);
    }

    /// Keeps a transaction with `SELECT` and `INFO`, and the proof for the database that it has selected. No server has
    /// the section `none`, so all give the same reply.
    fn select_in_transaction(&mut self) {
        let mut client = self.log_in_at_gateway();
        let lines = ["MULTI", "INCRBY selected 3", "SELECT 1", "INFO none", "EXEC"];
        let replies = lines.map(|line| client.run(line));
        assert_eq!(replies[4].array().len(), 3, "{replies:?}");
        assert_eq!(client.run("INCRBY selected 4").integer(), 4);
        self.keep("select", SOURCE, &lines.map(|line| (line, "")));
        self.keep("select", SOURCE, &[("RAFT.FORWARD peer 1 ", "")]);
    }

    /// A gateway has no log, so it forwards `RAFT.WATCH`.
    fn watch(&mut self) {
        let next = self.nodes.order(SOURCE, "RAFT.WATCH watched").array()[0].integer();
        assert!(self.nodes.server(SOURCE).connect().run("SET watched v").is_ok());
        let changes = self.log_in_at_gateway().run(&format!("RAFT.WATCH watched {next} BLOCK 0"));
        assert!(changes.text().contains("SET watched v"), "{changes}");
        self.keep("watch", SOURCE, &[("RAFT.WATCH watched", "written")]);
    }

    fn list_memory_and_clients(&mut self) {
        self.nodes.until(GATEWAY, "INFO memory keyspace", "db0:");
        self.keep("clients", SOURCE, &[("DATASET", "db0:")]);
        let mut at_leader = self.nodes.server(SOURCE).connect();
        assert!(at_leader.run("CLIENT SETNAME direct").is_ok());
        self.nodes.until(GATEWAY, "CLIENT LIST", "name=direct");
        let mut at_gateway = self.log_in_at_gateway();
        assert!(at_gateway.run("CLIENT SETNAME worker").is_ok());
        self.keep("clients", SOURCE, &[("CLIENTS", "name=direct"), ("name=worker", "")]);
    }

    /// Adds a follower that is much nearer than the leader. The gateway starts anew, so that all its connections allow
    /// endorsements.
    fn add_near_member(&mut self) {
        self.nodes.kill(GATEWAY);
        self.nodes.join(JOINER, SOURCE, &format!("{ARGUMENTS} election-timeout=20000"));
        self.wait_for_links_of_joiner();
        self.nodes.tap.allow(Service::Endorsed);
        self.nodes.tap.make_distant(address(SOURCE));
        self.nodes.start_gateway(JOINER);
        self.nodes.until(GATEWAY, "INFO raft", &format!("raft_gateway_near_id:{JOINER}"));
    }

    /// Keeps the handshake, both answers to `RAFT.FORWARD ENDORSE`, an endorsed read, and the report `NEAR`.
    fn endorse(&mut self) {
        let mut client = self.log_in_at_gateway();
        assert_eq!(client.run("INCRBY endorsed 1").integer(), 1);
        self.keep_connection("endorsed", SOURCE, "INCRBY endorsed");
        let asks = |call: &Call| call.request.text() == "RAFT.FORWARD ENDORSE";
        self.keep_after("endorsed", |_| {}, |call| asks(call) && call.reply.value == Reply::Nil);
        self.keep_after("endorsed", |_| {}, |call| asks(call) && matches!(call.reply.value, Reply::Bulk(_)));
        // A batch leaves without an endorsement if the near member answers late.
        self.keep_after(
            "endorsed",
            |_| assert_eq!(client.run("GET endorsed").text(), "1"),
            |call| call.request.words()[0].contains(&b'!') && call.reply.text() == "1",
        );
        // A question makes the gateway report at once.
        client.run("INFO keyspace");
        self.keep("endorsed", SOURCE, &[("registry NEAR", "")]);
        wait_reported(&self.nodes, &["answers_each_ask", "gateway_near"]);
    }

    /// A leader that hands over notes that a pop with a timeout has found nothing. The next leader gets the time that
    /// is left. The hand-overs are repeated if the gateway has closed the connection before the note.
    fn hand_over_during_pop(&mut self) {
        let mut worker = self.log_in_at_gateway();
        worker.send(&["BLPOP", "timed", "6000"]).unwrap();
        self.nodes.tap.wait_seen(address(SOURCE), "BLPOP timed");
        let hand_over_and_back = |nodes: &Nodes| {
            for (from, to) in [(SOURCE, JOINER), (JOINER, SOURCE)] {
                // The note needs a majority that has confirmed the leader since the pop has come.
                nodes.order(from, "SET confirmed v");
                nodes.until(from, &format!("RAFT.TRANSFER_LEADER {to}"), "OK");
                nodes.server(to).wait_leading();
            }
        };
        self.keep_after("deadline", hand_over_and_back, is_noted_and_redirected);
        self.nodes.order(SOURCE, "RPUSH timed job");
        assert_eq!(worker.receive().unwrap().text(), "timed job");
        self.keep("deadline", SOURCE, &[("BLPOP timed", "job")]);
    }
}
