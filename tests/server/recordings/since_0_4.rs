//! The part of the [`Story`] that needs release 0.4: the comparison in slices, the subcommands of `RAFT.FORWARD`, and a
//! gateway.

use super::conversations::{JOINER, Story};
use super::forms::{hex, hide_dotted};
use super::frames::decode_all;
use super::nodes::{GATEWAY, SOURCE, WITNESS};
use super::tap::{Message, address, peer_address};
use cluster::{Connection, PATIENCE, encode, wait_for};
use redisraft_model::dataset::slices::{ItemDigest, decode_items, encode_items};
use redisraft_model::records::receipts::effects_length;
use redisraft_model::tap::{TapResponse, name_of};
use redisraft_node::frames::{Frame, SliceFrame, kinds};
use redisraft_resp::Reply;
use redisraft_storage::log::Reader;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

/// A value of each type. The values are short, because a long value is split into parts that differ between runs.
const COMPARED: [&str; 7] = [
    "SET compared:text v",
    "SET compared:expiring 12 PXAT 9999999999999",
    "RPUSH compared:list a 1",
    "SADD compared:set a 1",
    "ZADD compared:ranks 1.5 a 2 b",
    "HSET compared:hash f v g 1",
    "XADD compared:stream 5-1 f v",
];
/// A write of 8 MiB, which makes the leader split one turn of its event loop over several log entries.
const LONG_WRITE: &str = "redis.call('SET', KEYS[1], string.rep(string.rep('x', 8192), 1024))";

impl Story {
    /// Expects that the joiner is a follower and has purged its log. Rotates the cluster's secret near the end.
    pub fn play_since_0_4(&mut self) {
        self.compare_in_slices();
        self.settle_scripts();
        self.lose_connections();
        self.recall();
        self.serve_gateway();
        let kinds = [" closed\n", " :43\r\n", "raft split ", "raft joined "];
        self.find_control_records("remarks", &kinds);
    }

    /// Collects the digest of each value in `COMPARED`. All releases must compute the same digests, or nodes of
    /// different releases would report equal datasets as different.
    fn compare_in_slices(&mut self) {
        let nodes = &self.nodes;
        COMPARED.iter().for_each(|line| drop(nodes.order(SOURCE, line)));
        nodes.order(SOURCE, "CONFIG SET raft.digest-interval 1");
        nodes.until(SOURCE, "INFO raft", "raft_digest_equal_nodes:2");
        nodes.order(SOURCE, "CONFIG SET raft.digest-interval 0");
        let of_kind = |kind: kinds::Slices| {
            let frames = nodes.tap.frames().into_iter().filter(|(sent, _)| *sent == kind as u8);
            frames.flat_map(|(_, frame)| decode_all(&frame)).collect::<Vec<_>>()
        };
        let (mut asked, mut lines) = (BTreeMap::new(), BTreeSet::new());
        let readouts = of_kind(kinds::Slices::Readout);
        for frame in of_kind(kinds::Slices::Read).into_iter().chain(readouts) {
            match frame {
                Frame::Slices(SliceFrame::Read { id, items, .. }) => {
                    asked.insert(id.number, decode_items(&items).expect("items"));
                }
                Frame::Slices(SliceFrame::Reply { id, readout: Ok(readout) }) => {
                    let read = asked[&id.number].iter().zip(readout.seen);
                    for (item, seen) in read.filter(|(item, _)| item.key.starts_with(b"compared:")) {
                        let ItemDigest::Value(digest) = seen else { panic!("{item:?} is {seen:?}") };
                        let key = item.key.escape_ascii();
                        lines.insert(format!("{key} {} {digest:016x}\n", hex(&encode_items([item]))));
                    }
                }
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(lines.len(), COMPARED.len(), "{lines:?}");
        self.findings.insert("digests", lines.into_iter().collect());
    }

    /// The joiner fetches a script that only the leader has, and gives the script to the leader of a later term.
    fn settle_scripts(&mut self) {
        let hash = self.nodes.order(SOURCE, "SCRIPT LOAD return(7)").text();
        let call = format!("EVALSHA {hash} 1 own:1");
        assert_eq!(self.nodes.order(JOINER, &call).integer(), 7);
        for (from, to) in [(SOURCE, JOINER), (JOINER, SOURCE)] {
            self.nodes.until(from, &format!("RAFT.TRANSFER_LEADER {to}"), "OK");
            self.nodes.server(to).wait_leading();
        }
        assert_eq!(self.nodes.order(JOINER, &call).integer(), 7);
        self.keep("receipts", SOURCE, &[("FORWARD FETCH", ""), ("EVALSHA", ""), ("FORWARD GIVE", "")]);
    }

    /// Keeps the calls that let the joiner resend commands after a lost connection: `RAFT.FORWARD CLOSE`, and the
    /// leader's notes on `WATCH` and on the `$` of `XREAD`.
    fn lose_connections(&mut self) {
        let (nodes, mut client) = (&self.nodes, self.nodes.server(JOINER).connect());
        nodes.tap.cut_at("INCRBY own:count");
        assert_eq!(client.run("INCRBY own:count 42").integer(), 42);

        assert!(client.run("WATCH own:2").is_ok());
        nodes.tap.cut_at("GET own:2");
        let replies = ["GET own:2", "MULTI", "APPEND own:2 w", "EXEC"].map(|line| client.run(line));
        assert!(replies[3].array().len() == 1, "{replies:?}");

        client.send(&["XREAD", "BLOCK", "0", "STREAMS", "compared:stream", "$"]).unwrap();
        nodes.tap.wait_seen(address(SOURCE), "NOTE 5-1");
        nodes.order(SOURCE, "XADD compared:stream 6-1 f w");
        assert_eq!(client.receive().unwrap().text(), "compared:stream 6-1 f w");
        // `RAFT.FORWARD CLOSE` has no tag, and therefore uses a separate connection.
        self.keep_connection("receipts", SOURCE, "FORWARD CLOSE");
        let requests = ["INCRBY own:count", "WATCHED SINCE", "XREAD"];
        self.keep("receipts", SOURCE, &requests.map(|request| (request, "")));
    }

    /// A `BLPOP` is forwarded without a tag, because the witness appears to run release 0.3. When the witness appears
    /// to be upgraded, the joiner recalls the blocked command and sends it again.
    fn recall(&mut self) {
        self.nodes.tap.limit_to_protocol_3(Some(peer_address(WITNESS)));
        self.nodes.start(WITNESS, "witness=yes");
        wait_for("a command without a tag", PATIENCE, || {
            self.nodes.order(JOINER, "GET own:untagged");
            self.nodes.tap.all_calls().iter().any(|call| call.request.text() == "GET own:untagged")
        });
        let mut worker = self.nodes.server(JOINER).connect();
        worker.send(&["BLPOP", "own:jobs", "0"]).unwrap();
        self.nodes.tap.wait_seen(address(SOURCE), "BLPOP");
        self.nodes.tap.limit_to_protocol_3(None);
        self.nodes.start(WITNESS, "witness=yes");
        self.keep("receipts", SOURCE, &[("FORWARD RECALL", ""), ("BLPOP", "MOVED")]);
        self.nodes.order(SOURCE, "RPUSH own:jobs job");
        assert_eq!(worker.receive().unwrap().text(), "own:jobs job");
        self.keep("receipts", SOURCE, &[("BLPOP", "job")]);
    }

    /// Waits for the joiner's first answer to `RAFT.TAP` that contains `text`, and keeps that call. The wait ensures
    /// that the story's later events do not end up in the same answer.
    fn keep_response(&mut self, text: &str) {
        self.keep("gateway", JOINER, &[("RAFT.TAP", text)]);
    }

    /// Waits until the gateway has processed the joiner's first answer that contains `text`, and asks for the next
    /// entries.
    fn wait_until_processed(&self, text: &str) {
        let answer = self.nodes.tap.call(address(JOINER), "RAFT.TAP", text).reply.value;
        let Reply::Bulk(response) = answer else { panic!("no news: {answer:?}") };
        let next = TapResponse::decode(&response).expect("news").next;
        self.nodes.tap.wait_seen(address(JOINER), &format!(" {next} {} ", name_of(&self.secret())));
    }

    /// Makes the joiner send every kind of line in its answers to `RAFT.TAP`.
    fn serve_gateway(&mut self) {
        // First wait until the joiner has all entries so far, and the witness is up.
        self.nodes.order(SOURCE, "SET own:3 v");
        self.nodes.until(JOINER, "RAFT.DEBUG EXEC GET own:3", "v");
        self.nodes.until(WITNESS, "INFO raft", "raft_state:up");
        self.nodes.start_gateway(JOINER);
        self.keep_response("SECRET");
        let mut client = self.nodes.server(GATEWAY).connect();
        assert!(client.run("AUTH peer secret").is_ok());
        self.nodes.tap.cut_at("INCRBY own:count");
        assert_eq!(client.run("INCRBY own:count 1").integer(), 43);
        // Only the question that confirms a login has the origin 0.
        self.keep("gateway", JOINER, &[("RAFT.TAP 0 ", "")]);
        ["RECEIPT", ":43\r\n"].into_iter().for_each(|text| self.keep_response(text));
        // A gateway that gets a subscriber before it has processed an answer asks for the same entries again.
        self.wait_until_processed(":43\r\n");

        client.run("PSUBSCRIBE *");
        self.nodes.order(SOURCE, "PUBLISH news again");
        self.keep_response("MESSAGE");
        self.nodes.order(SOURCE, "SET own:brief v PX 1");
        self.keep_response("LAPSE");

        self.split_turn();
        self.keep_response("SPLIT");

        // Imitate a gateway that was disconnected for so long that the joiner has purged the gateway's next entry.
        let question = format!("RAFT.TAP 1 1 {} {} 2 0 60000000", name_of(&self.secret()), u64::MAX);
        Connection::open_at(address(JOINER)).unwrap().run(&question);
        self.keep_response("UNHEARD");

        self.nodes.until(SOURCE, "RAFT.ROTATE_SECRET", "OK");
        self.keep_response("LOGIN");
        self.nodes.kill(GATEWAY);
    }

    /// Runs [`LONG_WRITE`] at the leader, and repeats it until the joiner has sent the gateway a `SPLIT` line.
    ///
    /// On a busy machine, that write can delay the leader's heartbeats, and the gateway then taps another member for a
    /// while. This function returns when the gateway taps the joiner again.
    fn split_turn(&self) {
        let nodes = &self.nodes;
        let member = format!("raft_gateway_member:{}", address(JOINER));
        let taps_joiner = || nodes.order(GATEWAY, "INFO raft").text().contains(&member);
        let has_told = || nodes.tap.has_seen(address(JOINER), "SPLIT");
        let turn = [encode(&["EVAL", LONG_WRITE, "1", "own:long"]), encode(&["DEL", "own:long"])];
        wait_for("the joiner to tell of a split turn", 3 * PATIENCE, || {
            let mut writer = nodes.server(SOURCE).connect();
            writer.send_raw(&turn.concat()).unwrap();
            assert_eq!([(); 2].map(|()| writer.receive().unwrap())[1].integer(), 1);
            wait_for("the gateway to be told, or to leave", PATIENCE, || has_told() || !taps_joiner());
            wait_for("the gateway to tap the joiner", PATIENCE, taps_joiner);
            has_told()
        });
    }

    /// Collects, as the finding `file`, the last control record in the leader's log that contains each of `kinds`. Only
    /// their text is kept, because the entry of a split turn is too long for a recording.
    pub fn find_control_records(&mut self, file: &'static str, kinds: &[&str]) {
        let mut last = BTreeMap::new();
        wait_for("the remarks to be read", PATIENCE, || {
            let scan = Reader::open(&self.nodes.log(SOURCE)).unwrap().scan(&mut |read| {
                let payload = read.record.payload;
                for control_record in Message::take_all(&mut payload[effects_length(payload)..].to_vec()) {
                    let text = control_record.text();
                    last.extend(kinds.iter().position(|kind| text.contains(kind)).map(|kind| (kind, text)));
                }
                ControlFlow::Continue(())
            });
            scan.is_ok() && last.len() == kinds.len()
        });
        let line = |control_record: String| {
            // Mask the name of the batch, or the number of the turn.
            let name = control_record.split(' ').nth(3).expect("a name");
            format!("{}\n", control_record.replacen(name, &hide_dotted(name), 1).escape_default())
        };
        self.findings.insert(file, last.into_values().map(line).collect());
    }
}
