//! Records the text of the control records in a log, and tests that the current module still writes that text.
//!
//! Only the text is recorded, because the entry of a split turn is too long for a recording.

use super::nodes::{GATEWAY, Nodes, SOURCE};
use super::proxy::take_request;
use super::recordings;
use cluster::{PATIENCE, encode, seconds, serial, wait_for};
use redisraft_model::records::receipts::effects_length;
use redisraft_storage::log::Reader;
use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

/// A write of 8 MiB, which makes the leader split one turn of its event loop over several log entries.
const LONG_WRITE: &str = "redis.call('SET', KEYS[1], string.rep(string.rep('x', 8192), 1024))";
/// A part of the text of each kind of control record.
const KINDS: [&str; 4] = [" closed\n", ":43\r\n", "raft split ", "raft joined "];

pub fn record(module: Option<PathBuf>, to: &Path) {
    fs::write(to.join("remarks"), written_by(module)).unwrap();
}

/// Makes a leader log a control record of each kind. Returns a line for each kind.
fn written_by(module: Option<PathBuf>) -> String {
    let mut nodes = Nodes::leader_with_gateway(module, "share-config=yes follower-proxy=yes");
    nodes.proxy.cut_at("INCRBY count");
    assert_eq!(nodes.order(GATEWAY, "INCRBY count 43").integer(), 43);
    nodes.kill(GATEWAY);
    let mut writer = nodes.server(SOURCE).connect();
    writer
        .send_raw(&[encode(&["EVAL", LONG_WRITE, "1", "long"]), encode(&["DEL", "long"])].concat())
        .unwrap();
    assert_eq!([(); 2].map(|()| writer.receive().unwrap())[1].integer(), 1);

    let mut last = BTreeMap::new();
    wait_for("a control record of each kind", PATIENCE, || {
        let scan = Reader::open(&nodes.log(SOURCE)).unwrap().scan(&mut |read| {
            let payload = read.record.payload;
            let mut control_records = payload[effects_length(payload)..].to_vec();
            while let Some((_, text)) = take_request(&mut control_records) {
                last.extend(KINDS.iter().position(|kind| text.contains(kind)).map(|kind| (kind, text)));
            }
            ControlFlow::Continue(())
        });
        scan.is_ok() && last.len() == KINDS.len()
    });
    let line = |text: String| {
        // Mask the name of the batch, or the number of the turn.
        let name = text.split(' ').nth(3).expect("a name");
        let mask = Vec::from_iter(name.split('.').map(|_| "x")).join(".");
        format!("{}\n", text.replacen(name, &mask, 1).escape_default())
    };
    last.into_values().map(line).collect()
}

#[test]
fn control_records_are_written_as_the_last_release_has_recorded_them() {
    let _serial = serial(seconds(120));
    let (recording, _) = recordings().last().expect("a recording");
    let files = ["remarks", "delimited-remarks"].map(|name| fs::read_to_string(recording.join(name)));
    let recorded = String::from_iter(files.into_iter().flatten());
    for line in written_by(None).lines() {
        assert!(recorded.lines().any(|it| it == line), "{line} is not among\n{recorded}");
    }
}
