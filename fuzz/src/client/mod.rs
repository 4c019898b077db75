//! What the module reads of its clients' commands: what a command is, whether it blocks, what scripts hide, `CLUSTER`,
//! `RAFT.ONCE`, `RAFT.CHANGES`, `RAFT.WATCH`, names of members, logins, requests to the registry, and the ports for
//! Sentinel clients and for replicas.

mod registry;
mod replica;

use crate::Seeds;
use crate::errors::one_short_line;
use crate::memory::within;
use redisraft_frontend::command_table::{Class, CommandTable, reply_of};
use redisraft_frontend::replay::vector_sets;
use redisraft_frontend::scripts;
use redisraft_introspection::sentinel::events::Event;
use redisraft_introspection::sentinel::session::{MAX_BUFFER_BYTES, Session};
use redisraft_introspection::sentinel::views::{Port, View};
use redisraft_introspection::{Answer, cluster};
use redisraft_model::replies::tree::Tree;
use redisraft_model::settings::Settings;
use redisraft_model::status::{MemberStatus, State, Status};
use redisraft_resp::encode_command;
use std::sync::LazyLock;

/// A line of the server's table: its words, flags joined by commas.
struct Known {
    name: &'static str,
    second: Option<&'static str>,
    arity: i64,
    flags: &'static str,
}

const FIXTURE: &str = include_str!("../../../tests/fixtures/command-7.0.15.txt");

/// The table of redis-server 7.0.15; subcommands follow their container.
static KNOWN: LazyLock<Vec<Known>> = LazyLock::new(|| {
    let lines = FIXTURE.lines();
    let words = lines.filter(|line| !line.starts_with('#')).map(|line| line.split(' ').collect::<Vec<_>>());
    words
        .map(|words| {
            let (name, second) = words[0].split_once('|').map_or((words[0], None), |(a, b)| (a, Some(b)));
            Known { name, second, arity: words[1].parse().expect("a number"), flags: words[2] }
        })
        .collect()
});

static TABLE: LazyLock<CommandTable> =
    LazyLock::new(|| CommandTable::parse(&reply_of(FIXTURE), "").expect("the server's own"));

/// The words of a command, with a line break between two.
pub fn check(data: &[u8]) {
    let words: Vec<&[u8]> = data.split(|byte| *byte == b'\n').collect();
    LazyLock::force(&TABLE);
    registry::check(&words);
    // Two sessions, whose replies may be much longer than their commands.
    within(12 * MAX_BUFFER_BYTES + 64 * data.len(), || sentinel_port(&follower(), &words));
    within((64 << 10) + 64 * data.len(), || {
        classes(&words);
        streams(&words);
        vectors(&words);
        hidden_writes(&words);
        views(&words);
        once(&words);
        members(&words);
        member_name(words[0]);
        changes(&words);
        watch(&words);
        logins(&words);
        results(&words);
        replica::check(&words);
    });
}

fn members(words: &[&[u8]]) {
    use redisraft_admin::membership::{Addition, Init, Invitation, Join};
    use redisraft_restore::new_cluster::InitFrom;
    let words: Vec<String> = words.iter().take(8).map(|word| String::from_utf8_lossy(word).into()).collect();
    assert!(!Init::parse(&words).is_ok_and(|init| init.force && init.takeover));
    assert!(!InitFrom::parse(&words).is_ok_and(|from| from.path.as_os_str().is_empty()));
    assert!(!Join::parse(&words).is_ok_and(|join| join.addresses.is_empty()));
    assert!(redisraft_admin::relocation::Relocate::parse(&words, "").is_err() || !words.is_empty());
    assert!(Addition::parse(&words, Some(Invitation { lacks_tls: true })).is_err());
    assert!(Addition::parse(&words, None).is_err() || words.len() >= 2);
}

fn member_name(word: &[u8]) {
    use redisraft_introspection::status::names::Name;
    match Name::parse(&String::from_utf8_lossy(word)).and_then(|name| name.find(&follower())) {
        Ok(id) => assert!([1, 2].contains(&id)),
        Err(error) => one_short_line(&error),
    }
}

/// The words follow `RAFT.CHANGES`.
fn changes(words: &[&[u8]]) {
    use redisraft_model::bridge::changes::Wanted;
    match redisraft_admin::changes::parse(words) {
        Ok(question) => {
            let index = String::from_utf8_lossy(words[0]).parse::<u64>().ok().map(|index| index.max(1));
            assert_eq!(if let Wanted::From(index) = question.wanted { Some(index) } else { None }, index);
            let has = |option: &[u8]| words.iter().any(|word| word.eq_ignore_ascii_case(option));
            assert!(question.count > 0 && (question.block_us == 0 || has(b"block")));
        }
        Err(error) => assert!(error.starts_with("ERR ") && error.len() < 400, "{error:?}"),
    }
}

/// The words follow `RAFT.WATCH`, which takes those of `RAFT.CHANGES` behind its pattern.
fn watch(words: &[&[u8]]) {
    match redisraft_admin::watch::parse(words) {
        Ok((pattern, question)) => {
            assert_eq!(
                (pattern, Ok(&question)),
                (words[0], redisraft_admin::changes::parse(&words[1..]).as_ref())
            );
            let command = [&[&b"RAFT.WATCH"[..]], words].concat();
            let timeout_ms = redisraft_frontend::dispatch::timeouts::timeout_ms(&TABLE, &command);
            assert!(timeout_ms.is_none() || question.block_us > 0);
        }
        Err(error) => assert!(error.starts_with("ERR ") && error.len() < 400, "{error:?}"),
    }
}

/// Each password by which the server may log a client in is seen.
fn logins(words: &[&[u8]]) {
    use redisraft_frontend::shared_config::logins::Attempt;
    let attempts = Attempt::all_of(|at| words.get(at).copied());
    assert!(attempts.is_empty() || Attempt::is_made_by(words[0]));
    let hello = [&[&b"HELLO"[..], b"3"], words, &[b"auth", b"ann", b"secret"]].concat();
    let last = Attempt::Password { user: b"ann", password: b"secret" };
    assert!(Attempt::all_of(|at| hello.get(at).copied()).contains(&last));
}

/// The module reads the words that a plan names, before the server has checked more than their number.
fn results(words: &[&[u8]]) {
    use redisraft_frontend::replay::results::{Plan, Planner, fewest_planned_words};
    use redisraft_frontend::slots::rules::Rule;
    let name = String::from_utf8_lossy(words[0]).to_ascii_lowercase();
    if let Some(breach) = Rule::of(&name).and_then(|rule| rule.breach(words)) {
        one_short_line(breach.error());
    }
    let Some(plan) = Planner::of(None).plan(|at| words.get(at).copied(), true) else { return };
    assert!(words.len() >= fewest_planned_words(&name));
    let places = match plan {
        Plan::StoresList(at) | Plan::StoresSortedSet(at) | Plan::TrimsAckedTo(at) => vec![at],
        Plan::TrimsBelow(at) | Plan::LivesTooLong(at) => vec![at],
        Plan::StoresWeighted(places) | Plan::Omits(places) => places,
        Plan::SetsIf(condition) => [condition.words, vec![condition.operand]].concat(),
        Plan::Imports => vec![redisraft_frontend::replay::fieldsets::NAME],
        Plan::Trims { min_id, .. } => min_id.into_iter().collect(),
        Plan::ChangesFields { fields, .. } => fields,
        Plan::RemovesMembers | Plan::GrowsString | Plan::AlwaysReplicated | Plan::Refused(_) => Vec::new(),
    };
    assert!(words.len() < 2 || places.iter().all(|at| (1..words.len()).contains(at)), "{places:?}");
}

/// Clients can write anything into the table of `RAFT.ONCE`. The words: client, sequence, a stored value, the command.
fn once(words: &[&[u8]]) {
    use redisraft_frontend::keyspace::Seal;
    use redisraft_frontend::once::{OnceRequest, Usage};
    assert!(redisraft_frontend::forwarding::stream_ids(words).len() <= words.len() / 2);
    let [client, sequence, stored, command @ ..] = words else { return };
    if let Ok(usage) = Usage::parse(Some(stored), 1000) {
        assert!(Usage::parse(Some(usage.with(client, stored, Some(sequence)).as_bytes()), 1000).is_ok());
    }
    let seal = Seal::new(&[1; 32], false);
    assert_eq!(seal.open(client, &seal.close(client, stored)), seal.open(client, stored));
    assert!(Seal::decode(&String::from_utf8_lossy(stored)).is_none() || stored.len() == 64);
    let Ok(request) = OnceRequest::new(b"user", false, client, sequence, command) else { return };
    let is_given = matches!(request.first_reply(stored), Ok(Some(reply)) if !reply.starts_with(b"-EXECUTED"));
    assert!(!is_given, "a reply ends with a line feed");
    assert_eq!(request.first_reply(&request.record(b":1\r\n")), Ok(Some(&b":1\r\n"[..])));
}

/// The class against the server's own table, line by line.
fn classes(words: &[&[u8]]) {
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let takes_subcommands = |known: &Known| KNOWN.iter().any(|k| k.name == known.name && k.second.is_some());
    let found = KNOWN.iter().find(|known| {
        is(words[0], known.name)
            && match (known.second, words.get(1)) {
                (Some(second), Some(word)) => is(word, second),
                (Some(_), None) => false,
                (None, word) => word.is_none() || !takes_subcommands(known),
            }
    });
    let (count, class) = (words.len() as i64, TABLE.classify(words[0], words.get(1).copied(), words.len()));
    let Some(known) = found.filter(|k| if k.arity > 0 { count == k.arity } else { count >= -k.arity }) else {
        return assert_eq!(class, Class::Unknown);
    };
    assert_ne!(class, Class::Unknown);
    let has = |flag| known.flags.split(',').any(|found| found == flag);
    let is_write = matches!(class, Class::Write | Class::Blocking { write: true });
    assert!(!has("write") || is_write, "{} writes past the log", known.name);
    assert_eq!(TABLE.look_up(words[0], || words.get(1).copied(), words.len()).denies_oom, has("denyoom"));
}

/// The timeout stands behind `BLOCK`, among the options, which end where the streams begin.
fn streams(words: &[&[u8]]) {
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let Some(timeout) = TABLE.stream_timeout(words) else { return };
    assert!(timeout < words.len() && is(words[timeout - 1], "block"));
    assert!(TABLE.blocks(words));
    let mut options = words[1..timeout - 1].iter();
    while let Some(option) = options.next() {
        let values = if is(option, "group") { 2 } else { usize::from(is(option, "count")) };
        assert!(values > 0 || is(option, "noack"), "BLOCK is no option there");
        (0..values).for_each(|_| assert!(options.next().is_some(), "BLOCK is a value there"));
    }
}

/// Only `NOTHREAD` comes and only `CAS` goes, and the other words stay in their order. A word goes by its place here.
fn vectors(words: &[&[u8]]) {
    const NOTHREAD: usize = usize::MAX;
    let places: Vec<usize> = (0..words.len()).collect();
    let bytes = |place: usize| if place == NOTHREAD { b"NOTHREAD" } else { words[place] };
    let Some(changed) = vector_sets::unthreaded(&places, bytes, NOTHREAD) else { return };
    let kept: Vec<usize> = changed.iter().copied().filter(|place| *place != NOTHREAD).collect();
    assert!(kept.windows(2).all(|pair| pair[0] < pair[1]));
    // The server reads them up to a zero byte.
    let is = |place: usize, name: &[u8]| {
        words[place].split(|byte| *byte == 0).next().is_some_and(|word| word.eq_ignore_ascii_case(name))
    };
    assert!(places.iter().filter(|place| kept.binary_search(place).is_err()).all(|place| is(*place, b"cas")));
    assert_eq!(changed.len() - kept.len(), usize::from(is(0, b"vsim")), "one NOTHREAD in a search only");
}

/// A script that names `set_repl`, whatever stands around it, is found where a command brings one.
fn hidden_writes(words: &[&[u8]]) {
    let names_it = |script: &[u8]| {
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
        script.split(|byte| !is_part(byte)).any(|word| word == b"set_repl")
    };
    let script = words.get(1).copied().unwrap_or_default();
    let command = [b"EVAL", script, b"0"];
    assert_eq!(scripts::hides_writes(|at| command.get(at).copied()), names_it(script));
    let hides = scripts::hides_writes(|at| words.get(at).copied());
    assert!(!hides || words.iter().any(|word| names_it(word)));
    let debugs = scripts::begins_debugging(|at| words.get(at).copied());
    // Newer servers take more arguments than the one that the table comes from.
    let class = || TABLE.classify(words[0], words.get(1).copied(), words.len());
    assert!(!debugs || matches!(class(), Class::Local | Class::Unknown));
}

fn follower() -> Status {
    let member =
        |id, addr: &str| MemberStatus { id, addr: addr.to_owned(), voting: true, ..Default::default() };
    Status {
        state: State::Up,
        cluster_id: "0123456789abcdef0123456789abcdef".to_owned(),
        node_id: 2,
        leader_id: Some(1),
        members: vec![member(1, "[::1]:5001"), member(2, "localhost:5002")],
        ..Status::default()
    }
}

/// `CLUSTER <words ..>`, asked of nodes that know a leader, know none, and belong to no cluster.
fn views(words: &[&[u8]]) {
    let mut status = follower();
    let ask = |status: &Status| cluster::answer(status, None, words, false);
    let led = ask(&status);
    assert_ne!(led, Answer::Wait, "a leader is known");
    status.leader_id = None;
    let lost = ask(&status);
    status.state = State::Uninitialized;
    for answer in [led, lost, ask(&status)] {
        if let Answer::Now(Tree::Error(line)) = answer {
            assert!(line.len() < 1000 && !line.contains(['\r', '\n']), "{line:?}");
        }
    }
}

/// The words as one command, then as raw lines. The replies do not depend on the pieces in which the bytes arrive.
fn sentinel_port(status: &Status, words: &[&[u8]]) {
    let view = View { status, settings: &Settings::default(), port: Port::Sentinel };
    let mut bytes = Vec::new();
    encode_command(&mut bytes, words);
    bytes.extend(words.join(&b"\r\n"[..]));
    let [whole, in_pieces] = [bytes.len(), 7].map(|length| {
        let mut session = Session::new(1);
        for piece in bytes.chunks(length) {
            if !session.is_over() {
                session.input.extend_from_slice(piece);
                session.serve(&view, 0);
            }
        }
        session.publish(&Event { channel: "+switch-master", message: "m".into() });
        assert!(!session.is_waiting() && session.output.len() < 2 * MAX_BUFFER_BYTES);
        session
    });
    assert!(whole.is_over() || in_pieces.is_over() || whole.output == in_pieces.output);
}

pub fn seeds() -> Seeds {
    let lines = [
        ("write", "SET\nkey\nvalue"),
        ("subcommand", "OBJECT\nENCODING\nkey"),
        ("streams", "XREADGROUP\nGROUP\ng\nc\nNOACK\nBLOCK\n5\nSTREAMS\nk\n>"),
        ("vector", "VADD\nk\nREDUCE\n1\nVALUES\n2\n5\n6\nCAS\ncas\nEF\n3"),
        ("search", "VSIM\nk\nVALUES\n2\n1\n0\nFILTER\n.a > 1"),
        ("script", "FUNCTION\nLOAD\nREPLACE\n#!lua name=a redis.set_repl(0)"),
        ("debugger", "SCRIPT\nDEBUG\nSYNC"),
        ("debugger-and-more", "SCRIPT\nDEBUG\nSYNC\nVALUES\n0\n5\n6"),
        ("changes", "0\nCOUNT\n5\nBLOCK\n0\nHISTORY\nabc"),
        ("watch", "app:*\n0\nCOUNT\n5\nBLOCK\n0\nHISTORY\nabc"),
        ("member", "::1:5001@15001"),
        ("login", "HELLO\n3\nAUTH\nann\nsecret"),
        ("sort", "SORT\nk\nBY\nw*\nLIMIT\n0\n1\nSTORE\nd"),
        ("fields", "HEXPIRE\nk\n5\nNX\nFIELDS\n2\na\nb"),
        ("trim", "XTRIM\nk\nMAXLEN\n~\n5\nLIMIT\n9\nACKED"),
        (
            "replica",
            "PING\nSYNC\nAUTH ann secret\nREPLCONF rdb-only 1 rdb-filter-only x\nINFO\nPSYNC id 15\n",
        ),
        ("replica-without-password", "AUTH wrong\nINFO\nPSYNC ? -1\n"),
        ("report", "REPORT\n7\ngateway\n6379\n0.5.0\nredis 8.8.0\n2\nchannel\na\n1\npattern\na*\n2"),
        ("pubsub", "PUBSUB\nSHARDCHANNELS\na*"),
        ("slots", "SLOTS"),
        ("sentinel", "HELLO 3\nSENTINEL REPLICAS mymaster\nPSUBSCRIBE [-+]s*\nUNSUBSCRIBE\nINFO\n"),
        ("replicas", "REPLICAS\nc356cbaed2f99a897958a23567ebe5bcd8a30831"),
    ];
    lines.map(|(name, words)| (name, words.as_bytes().to_vec())).into()
}
