//! Parses the replies of servers, seeds and the kernel: `INFO`, `CLIENT LIST`, `CLUSTER NODES`, `DEBUG DIGEST`,
//! capabilities, and the files of control groups.

use crate::Seeds;
use crate::input::Input;
use crate::memory::within;
use redisraft_admin::bootstrap::Standing;
use redisraft_admin::import::Source;
use redisraft_frontend::clients::client_list::Client;
use redisraft_groups::takeover::{Listed, Phase, TakeoverStep};
use redisraft_introspection::replication;
use redisraft_machine::memory::Memory;
use redisraft_model::cluster::address::HostPort;
use redisraft_model::cluster::location::Location;
use redisraft_model::dataset::digest;
use redisraft_model::server::capabilities::Capabilities;
use redisraft_model::server::version::Server;
use redisraft_model::status::{State, Status};
use redisraft_resp::{info_field, parse_reply};
use std::path::Path;

/// A form, and then a text or replies.
pub fn check(data: &[u8]) {
    let mut input = Input(data);
    let (form, text) = (input.u8() % 6, String::from_utf8_lossy(input.rest()));
    within((64 << 10) + 256 * data.len(), || match form {
        0 => info(&text),
        1 => {
            client(&text);
            cluster_node(&text);
        }
        2 => {
            standing(&text);
            location(&text);
            takeover(&text);
        }
        3 => dataset_digest(&text),
        4 => control_groups(&text),
        _ => capabilities(input.rest()),
    });
}

fn info(text: &str) {
    let named = text.parse::<Server>().ok();
    for server in Server::from_info(text).into_iter().chain(named) {
        assert_eq!(server.to_string().parse(), Ok(server), "what is shown is the same server");
    }

    let source = Source { address: "source:1".into(), info: text.into() };
    let has = |line: &str| text.lines().any(|it| it == line);
    if let Ok(offset) = source.end_of("id") {
        assert!(has("role:master") && has("master_replid:id"), "only the master of this stream is copied");
        assert_eq!(source.check_copied(&("id".into(), offset)), Ok(()));
        assert!(offset == 0 || source.check_copied(&("id".into(), offset - 1)).is_err());
        assert_eq!(source.check_quiet(&source, "id"), Ok(()));
    }
    assert!(source.check_takeover().is_err() || Server::from_info(text).is_some());
    let _ = source.check_kind(Server::from_info(text));
    assert!(source.check_whole().is_err() || info_field(text, "cluster_enabled") != Some("1"));

    // Only the sections Replication and Cluster are rewritten.
    let shown = replication::info(text, &Status { state: State::Up, ..Status::default() }, true, false);
    let others = |text: &str| {
        let mut section = "";
        let lines = text.split("\r\n").filter(|line| {
            section = line.strip_prefix("# ").unwrap_or(section);
            !["Replication", "Cluster"].contains(&section)
        });
        lines.map(String::from).collect::<Vec<_>>()
    };
    assert_eq!(others(&shown), others(text));
}

/// A client chooses its name, which has no blank. It cannot pass for another field.
fn client(text: &str) {
    let _ = text.lines().filter_map(Client::parse).count();
    let name = text.replace(' ', "");
    let line = format!("id=7 name={name} idle=3 flags=x qbuf=20 qbuf-free=9 argv-mem=1 cmd=EXEC user={name}");
    let Client { id, flags, command, idle_s, input_bytes, .. } = Client::parse(&line).expect("it has an id");
    assert_eq!((id, &flags[..], &command[..], idle_s, input_bytes), (7, "x", "exec", 3, 21));
}

/// An address that is parsed from `CLUSTER NODES` must be valid, because the module connects to it.
fn cluster_node(text: &str) {
    if let Some(address) = Listed::parse(text).and_then(|node| node.address) {
        assert!(HostPort::parse(&address).is_ok());
    }
}

fn takeover(text: &str) {
    fn slices(words: &[Vec<u8>]) -> Vec<&[u8]> {
        words.iter().map(Vec::as_slice).collect()
    }
    let words: Vec<&[u8]> = text.split('|').take(4).map(str::as_bytes).collect();
    if let Ok(step) = TakeoverStep::decode(&words) {
        assert_eq!(TakeoverStep::decode(&slices(&step.encode())), Ok(step));
    }
    if let Ok(phase) = Phase::decode(&words) {
        assert_eq!(Phase::decode(&slices(&phase.encode())), Ok(phase));
    }
}

/// Appends a valid reply to the input. The parser takes the first line with each name, so the input can override any
/// field.
fn location(text: &str) {
    let text = format!("{text}\ncluster:c\nid:1\naddr:a:1\npeer_addr:a:2\nstage:copy\n");
    if let Some(location) = Location::decode(&text).filter(|_| !text.contains('\r')) {
        assert_eq!(Location::decode(&location.encode()), Some(location));
    }
}

fn standing(text: &str) {
    let Some(standing) = Standing::decode(text.as_bytes()) else { return };
    // A carriage return at the end of a value counts as a part of the line's end.
    if !text.contains('\r') {
        assert_eq!(
            Standing::decode(standing.encode().as_bytes()),
            Some(standing),
            "what is encoded comes back"
        );
    }
}

fn dataset_digest(text: &str) {
    let is_digest = text.len() == 40 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let shown = digest::parse(text).map(|bytes| bytes.map(|byte| format!("{byte:02x}")).concat());
    assert_eq!(shown, is_digest.then(|| text.to_ascii_lowercase()));
}

/// The text stands for each file of the control groups. The crate `procfs` parses the tables of the host and the process.
fn control_groups(text: &str) {
    let files = |path: &Path| match path.ends_with("meminfo") || path.ends_with("status") {
        true => std::fs::read_to_string(path).ok(),
        false => Some(text.into()),
    };
    assert!(Memory::read(&files).is_some(), "no text of a control group hides the host's memory");
}

/// The replies of two servers to the questions of a joiner.
fn capabilities(mut replies: &[u8]) {
    let mut next = |_: &[&str]| {
        let (reply, length) = parse_reply(replies).ok()??;
        replies = &replies[length..];
        Some(reply)
    };
    let (own, other) = (Capabilities::of(&mut next), Capabilities::of(&mut next));
    assert_eq!(own.shortcoming(&own, true), None, "a server can hold its own dataset");
    assert!(own.shortcoming(&other, false).is_none() || own.shortcoming(&other, true).is_some());
    if own.databases.zip(other.databases).is_some_and(|(own, needed)| own < needed) {
        assert!(own.shortcoming(&other, false).is_some());
    }
}

pub fn seeds() -> Seeds {
    let replies = |databases: u8| {
        format!(
            "*2\r\n$9\r\ndatabases\r\n$1\r\n{databases}\r\n*1\r\n*4\r\n+name\r\n+bf\r\n+path\r\n+/bf.so\r\n*0\r\n\
             $10\r\n\x0c\x0012345678\r\n"
        )
    };
    let seeds = [
        (
            "info",
            "\x00# Server\r\nredis_version:7.2.4\r\nvalkey_version:9.1.0-rc1\r\n\r\n# Replication\r\nrole:master\r\n\
             slave0:ip=h\r\nmaster_replid:id\r\nmaster_repl_offset:99\r\n\r\n# Cluster\r\ncluster_enabled:0\r\n",
        ),
        ("replica", "\x00role:slave\r\nmaster_replid:id\r\nmaster_repl_offset:99\r\n"),
        ("version", "\x00redis 8.8.0"),
        ("client", "\x01id=3 addr=127.0.0.1:1 name= idle=0 flags=N qbuf=26 argv-mem=10 cmd=client|list\n"),
        (
            "node",
            "\x0107c37dfeb235213a872192d90877d0cd55635b91 h:1@2 myself,master - 0 0 1 connected 0-9 [5->-x]",
        ),
        ("commit", "\x02COMMIT|id|7"),
        ("phase", "\x02LOGGING|7"),
        ("standing", "\x02name:a\nfounds:no\nprocess:1\nterms:a:1/1\npledge:a:1\nstage:member\ndetail:id\n"),
        ("digest", "\x030123456789abcdefABCD0123456789abcdefABCD"),
        ("memory", "\x040::/group"),
        ("found-deep-group", &format!("\x040::{}", "/g".repeat(1500))),
        ("capabilities", &format!("\x05{}{}", replies(1), replies(2))),
    ];
    seeds.map(|(name, text)| (name, text.into())).into()
}
