//! The calls between nodes and between groups. The recorder plays a story on the recorded directories with the released
//! module, and the tests play the same story with the current module. Both runs must send the same bytes, except for
//! the parts that `forms.rs` masks.

use super::forms::{assert_delimiters, assert_proofs, assert_tags, form, untagged};
use super::nodes::{Nodes, SOURCE, TARGET, WITNESS, files};
use super::stored::SLOT;
use super::tap::{Call, Message, address, peer_address};
use super::{RELEASES, Release, recordings, since_0_5, since_0_6};
use cluster::{PATIENCE, Server, Setup, require, seconds, serial, wait_for};
use redisraft_resp::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// A node that joins group `a`, and the two nodes that become group `c`.
pub const JOINER: u8 = 4;
const FOUNDER: u8 = 5;
const SUPPORTER: u8 = 6;

pub struct Story {
    pub nodes: Nodes,
    pub conversations: BTreeMap<&'static str, Vec<Call>>,
    /// What the nodes have computed or logged outside of calls, as lines of text that are the same in each run.
    pub findings: BTreeMap<&'static str, String>,
    release: Release,
}

/// The kind of a call: the name of its command, and its subcommand or step.
pub fn kind(call: &Call) -> String {
    let words = untagged(&call.request);
    let step = match words[0] {
        b"RAFT.FORWARD" if words.len() == 1 => b"",
        // In a proof of the secret, the second word is a lower-case user name, not a subcommand. `PIPELINE` is not a
        // kind of its own either, because a node sends it in place of `RECEIPTS`.
        b"RAFT.FORWARD" if words[1] != b"PIPELINE" && words[1][0].is_ascii_uppercase() => words[1],
        b"RAFT.NODE" | b"RAFT.RESTORING" => words[1],
        b"RAFT.STEP" => words[2],
        b"RAFT.USERS" => words[3],
        _ => b"",
    };
    format!("{} {}", words[0].escape_ascii(), step.escape_ascii())
}

impl Story {
    pub fn new(nodes: Nodes, release: Release) -> Story {
        Story { nodes, conversations: BTreeMap::new(), findings: BTreeMap::new(), release }
    }

    pub fn play(module: Option<PathBuf>, recording: &Path, release: Release) -> Story {
        let mut story = Story::new(Nodes::recorded(module, recording, release), release);
        let handshake = story.nodes.tap.conversation(peer_address(WITNESS), "AUTH-RAFT", "OK");
        story.conversations.insert("handshake", handshake);
        story.finish_move();
        story.join();
        story.forward();
        story.restore();
        if release >= Release::V0_4 {
            story.play_since_0_4();
        }
        story.form_by_seeds();
        story.grow();
        let kept: BTreeSet<_> = story.conversations.values().flatten().map(kind).collect();
        let sent: BTreeSet<_> = story.nodes.tap.all_calls().iter().map(kind).collect();
        assert_eq!(
            Vec::from_iter(sent.difference(&kept)),
            [""; 0],
            "the story must keep a call of each kind"
        );
        story
    }

    /// Saves the story's calls, and the text of its `findings`, as files in the directory `to`.
    pub fn write(&self, to: &Path) {
        self.conversations.iter().for_each(|(name, calls)| write(to, name, calls));
        self.findings.iter().for_each(|(name, lines)| fs::write(to.join(name), lines).unwrap());
    }

    fn assert_findings(&self, recording: &Path) {
        for (name, lines) in &self.findings {
            assert_eq!(fs::read_to_string(recording.join(name)).unwrap(), *lines, "{name}");
        }
    }

    /// The secret of group `a`, taken from the reply to the joiner's `INVITE`.
    pub fn secret(&self) -> Vec<u8> {
        self.nodes.tap.call(address(SOURCE), "INVITE", "").reply.words()[1].to_vec()
    }

    /// For each pair in `texts`, adds a call to the conversation `name`: the first call at `node` whose request
    /// contains the first text, and whose reply contains the second text.
    pub fn keep(&mut self, name: &'static str, node: u8, texts: &[(&str, &str)]) {
        let calls = texts.iter().map(|(request, reply)| self.nodes.tap.call(address(node), request, reply));
        self.conversations.entry(name).or_default().extend(calls);
    }

    /// Adds the calls of one connection at `node` to the conversation `name`, up to and including the call whose
    /// request contains `request`.
    pub fn keep_connection(&mut self, name: &'static str, node: u8, request: &str) {
        let calls = self.nodes.tap.conversation(address(node), request, "");
        self.conversations.entry(name).or_default().extend(calls);
    }

    fn finish_move(&mut self) {
        // Hold the target's `HELLO` back, so that the source asks about its fence before the target can report.
        self.nodes.tap.hold("/a HELLO");
        self.nodes.start(TARGET, "");
        self.keep("move", TARGET, &[("AUTH", ""), (" HELLO", ""), (" SYNC ", "")]);
        self.nodes.tap.hold(" FENCE ");
        self.nodes.calm(TARGET);
        self.nodes.tap.wait_held();
        if self.release >= Release::V0_4 {
            // This key expires only during the fence, when the source reads the key for the target.
            self.nodes.order(SOURCE, "DEBUG SET-ACTIVE-EXPIRE 0");
            self.nodes.order(SOURCE, "SET {m}brief v PX 1");
        }
        self.nodes.order(SOURCE, "SET {m}late v");
        self.nodes.order(SOURCE, "DEL {m}text:log");
        self.nodes.tap.release();
        let scans = ["0 0", "1 0", "2 0"].map(|cursor| format!(" SCAN {SLOT} {cursor}"));
        self.keep("move", SOURCE, &[(" FACTS", ""), ("RAFT.CHANGES", "")]);
        self.keep("move", SOURCE, &scans.each_ref().map(|scan| (scan.as_str(), "")));
        self.keep(
            "move",
            SOURCE,
            &[(" FENCE ", ""), ("RAFT.CHANGES", "{m}late"), (" STATES ", ""), (" SYNC ", "")],
        );
        self.nodes.until(SOURCE, "RAFT.SLOTS MOVES", " done");
        if self.release >= Release::V0_4 {
            self.keep("move", SOURCE, &[(" STATES ", "expired")]);
            self.nodes.order(SOURCE, "DEBUG SET-ACTIVE-EXPIRE 1");
        }
        self.keep("users", TARGET, &[(" PULL ", "SAME")]);

        // The recorded source has forwarding on. Since 0.5, a move begins only if both groups agree on that setting.
        self.nodes.order(TARGET, "CONFIG SET raft.follower-proxy yes");
        self.nodes.tap.hold(" SCAN ");
        self.nodes.order(SOURCE, "RAFT.SLOTS MOVE 1-2 4-4 TO b");
        let wish = self.nodes.tap.call(address(TARGET), " WANT ", "").request;
        self.nodes.order(SOURCE, &format!("RAFT.SLOTS CANCEL {}", wish.words()[4].escape_ascii()));
        self.nodes.tap.release();
        self.keep("move", TARGET, &[(" WANT ", ""), (" CANCEL ", "")]);
    }

    fn join(&mut self) {
        self.nodes.join(JOINER, SOURCE, "log-segment-size=64kb");
        let questions =
            ["STANDING", "GET databases", "MODULE LIST", "GET rdb-version", "FUNCTION DUMP", "RAFT.INFO"];
        self.keep("join", SOURCE, &questions.map(|request| (request, "")));
        self.keep("join", SOURCE, &[("INVITE", "ERR"), ("INVITE", "")]);
        // These replies describe the server and its machine, so they are replaced by nil.
        for call in &mut self.conversations.get_mut("join").unwrap()[1..questions.len()] {
            call.reply = Message { bytes: b"$-1\r\n".into(), value: Reply::Nil, delimiter: None };
        }
    }

    /// A node asks for receipts only once it knows the protocol version of every member.
    pub fn wait_for_links_of_joiner(&self) {
        wait_for("the joiner's links", PATIENCE, || {
            !self.nodes.order(JOINER, "RAFT.INFO").text().contains("state=disconnected")
        });
    }

    fn forward(&mut self) {
        self.nodes.until(JOINER, "CONFIG GET raft.sentinel-name", "shop");
        self.wait_for_links_of_joiner();
        let mut client = self.nodes.server(JOINER).connect();
        let lines = "SET own:1 v; WATCH own:1; MULTI; APPEND own:1 w; EXEC; AUTH log log; GET own:1";
        lines.split(';').for_each(|line| assert!(!client.run(line).is_error(""), "{line}"));
        self.keep_connection("forwarding", SOURCE, "GET own:1");
        self.nodes.order(JOINER, "PUBLISH news hello");
        self.keep_connection("forwarding", SOURCE, "PUBLISH news");
        self.keep("groups", TARGET, &[(" PUBLISH ", "")]);
    }

    fn restore(&mut self) {
        let nodes = &self.nodes;
        // The source must have deleted the moved keys before the moment that the restore goes back to.
        nodes.until(SOURCE, "RAFT.DEBUG EXEC EXISTS {m}late", "0");
        nodes.until(SOURCE, "FLUSHALL", "OK");
        nodes.order(SOURCE, "SET own:2 v");
        nodes.until(JOINER, "RAFT.DEBUG EXEC GET own:2", "v");
        nodes.tap.cut_at("RAFT.RESTORING ADD");
        let confirmation = nodes.plan_restore(JOINER, "BEFORE-FLUSH");
        assert!(nodes.server(JOINER).connect().run(&confirmation).is_error("ERR nothing was restored"));
        nodes.order(JOINER, &nodes.plan_restore(JOINER, "BEFORE-FLUSH"));
        // A node that has purged its log asks the other nodes how far back they can restore (`REACH`).
        wait_for("the joiner to purge its log", PATIENCE, || {
            nodes.order(SOURCE, &format!("SET filler {}", "x".repeat(70_000)));
            let mut connection = nodes.server(JOINER).connect();
            connection.run("RAFT.DEBUG COMPACT");
            connection.run("RAFT.RESTORE ENTRY 1").text().contains("reaches back")
        });
        for last in ["FUNCTIONS", "END", "COMMIT", "REACH"] {
            self.keep_connection("restore", SOURCE, &format!("RAFT.RESTORING {last}"));
        }
    }

    fn form_by_seeds(&mut self) {
        let arguments =
            format!("seeds={},{} bootstrap=2 election-timeout=20000", address(FOUNDER), address(SUPPORTER));
        [FOUNDER, SUPPORTER].into_iter().for_each(|node| self.nodes.start(node, &arguments));
        self.keep("seeds", FOUNDER, &[("STANDING", "stage:fresh")]);
        self.keep("seeds", SUPPORTER, &[("STANDING", &format!("pledge:{}", address(FOUNDER)))]);
        self.nodes.until(SUPPORTER, "INFO raft", "raft_is_voting:yes");
    }

    fn grow(&mut self) {
        self.nodes.order(FOUNDER, &format!("RAFT.GROUP JOIN c {}", address(SOURCE)));
        self.keep("groups", SOURCE, &[(" MAP", ""), ("* FUNCTIONS", ""), (" ADMIT ", "")]);
        self.keep("users", FOUNDER, &[(" PULL ", "OFF")]);
        // Make the new group fetch the users from `a` rather than `b`, and only after the new group has answered a
        // `PULL` itself.
        self.nodes.kill(TARGET);
        self.nodes.tap.hold(" a PULL ");
        self.nodes.order(FOUNDER, "CONFIG SET raft.share-config yes");
        self.keep("users", FOUNDER, &[(" PULL ", "NEW")]);
        self.nodes.tap.release();
        self.keep("users", SOURCE, &[(" PULL ", "deleted"), (" snapshot", "")]);
        self.nodes.until(FOUNDER, "ACL USERS", "snapshot");
        self.nodes.server(SOURCE).connect().run("ACL DELUSER log");
        self.keep("users", FOUNDER, &[(" PUSH ", "OK")]);
    }
}

fn write(to: &Path, name: &str, calls: &[Call]) {
    let (requests, replies): (Vec<_>, Vec<_>) =
        calls.iter().map(|call| (&call.request.bytes[..], &call.reply.bytes[..])).unzip();
    fs::write(to.join(format!("{name}-dialler")), requests.concat()).unwrap();
    fs::write(to.join(format!("{name}-acceptor")), replies.concat()).unwrap();
}

/// The names of the conversations in a recording.
pub fn names(recording: &Path) -> Vec<String> {
    let name_of = |file: &PathBuf| Some(file.file_name()?.to_str()?.strip_suffix("-dialler")?.to_owned());
    files(recording).iter().filter_map(name_of).collect()
}

pub fn read(recording: &Path, name: &str) -> Vec<Call> {
    let [requests, replies] = ["dialler", "acceptor"].map(|side| {
        let mut bytes = fs::read(recording.join(format!("{name}-{side}"))).unwrap();
        let messages = Message::take_all(&mut bytes);
        assert!(bytes.is_empty(), "{name}-{side} ends with {} bytes that are no message", bytes.len());
        messages
    });
    let replies = Message::join_notes(&replies);
    assert_eq!(requests.len(), replies.len(), "{name}");
    requests.into_iter().zip(replies).map(|(request, reply)| Call { request, reply }).collect()
}

#[test]
fn nodes_and_groups_call_and_answer_as_recorded() {
    let _serial = serial(seconds(240) * RELEASES.len() as u32);
    assert_calls(recordings().filter(|(_, release)| *release < Release::V0_4).collect());
}

#[test]
fn nodes_groups_and_gateways_call_and_answer_as_recorded_since_0_4() {
    let _serial = serial(seconds(240) * RELEASES.len() as u32);
    require!(Server::start(Setup::with_module()).field("raft_server_checked") == "yes", "slices");
    assert_calls(recordings().filter(|(_, release)| *release >= Release::V0_4).collect());
}

#[test]
fn calls_that_0_5_has_added_are_made_and_answered_as_recorded() {
    let _serial = serial(seconds(240) * RELEASES.len() as u32);
    for (recording, release) in recordings().filter(|(_, release)| *release >= Release::V0_5) {
        let story = Story::play_since_0_5(None, release);
        for name in since_0_5::CONVERSATIONS {
            assert_same_forms(name, &read(&recording, name), &story.conversations[name], release);
        }
    }
}

#[test]
fn calls_that_0_6_has_added_are_made_and_answered_as_recorded() {
    let _serial = serial(seconds(240));
    let (story, own) = (Story::play_since_0_6(None), tempfile::tempdir().unwrap());
    // The story's own calls count as a recording too, which checks that the next release can be recorded.
    story.write(own.path());
    let released = recordings().filter(|(_, release)| *release >= Release::V0_6);
    for (recording, release) in released.chain([(own.path().to_owned(), Release::NEWEST)]) {
        for name in since_0_6::CONVERSATIONS {
            assert_same_forms(name, &read(&recording, name), &story.conversations[name], release);
        }
        story.assert_findings(&recording);
    }
}

fn assert_same_forms(name: &str, recorded: &[Call], own: &[Call], release: Release) {
    [recorded, own].into_iter().for_each(assert_tags);
    [recorded, own].into_iter().for_each(assert_delimiters);
    for (number, (recorded, own)) in recorded.iter().zip(own).enumerate() {
        let (recorded, own) = (form(recorded, release), form(own, release));
        assert!(recorded == own, "call {number} of {name} differs\nrecorded: {recorded}\n   today: {own}");
    }
    assert_eq!(recorded.len(), own.len(), "{name}");
}

fn assert_calls(recordings: Vec<(PathBuf, Release)>) {
    assert!(!recordings.is_empty());
    for (recording, release) in recordings {
        let story = Story::play(None, &recording, release);
        let secret = story.secret();
        assert_eq!(fs::read_to_string(recording.join("secret")).unwrap().trim(), super::forms::hex(&secret));
        let of_later_stories = [&since_0_5::CONVERSATIONS[..], &since_0_6::CONVERSATIONS[..]].concat();
        for name in names(&recording)
            .into_iter()
            .filter(|name| of_later_stories.iter().all(|it| *it != name.as_str()))
        {
            let (recorded, own) = (read(&recording, &name), &story.conversations[&name[..]]);
            assert_eq!(assert_proofs(&recorded, &secret), assert_proofs(own, &secret), "{name}");
            // In the first story, timing decides which notifications and keys the gateway asks for. So the fields that
            // 0.5 has added to `RAFT.TAP` are compared only in the story of `since_0_5.rs`.
            let release = if name == "gateway" { Release::V0_4 } else { release };
            assert_same_forms(&name, &recorded, own, release);
        }
        story.assert_findings(&recording);
    }
}
