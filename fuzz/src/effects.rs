//! The commands in the payload of an entry, as `raftlog-tool` shows them, and as they are rewritten for a server.

use crate::Seeds;
use crate::input::{self, Input};
use crate::memory::within;
use redisraft_frontend::replay::append_only::Replay;
use redisraft_model::dataset::failures::Note;
use redisraft_model::effects::keys;
use redisraft_model::records::failures::Record;
use redisraft_model::records::implicit_deletions::Cause;
use redisraft_model::records::receipts::{Scanner, effects_length, is_control_record};
use redisraft_net::{Aside, BatchName, Delimiter, Endorsement, Framing, Tag};
use redisraft_node::replication::feed::Feed;
use redisraft_resp::encode_command;
use redisraft_text::glob;

/// The tool is a program, not a library: its reader is built here again.
#[path = "../../raftlog-tool/src/effects.rs"]
#[allow(dead_code)]
mod commands;
#[path = "../../raftlog-tool/src/pattern.rs"]
mod pattern;

use commands::{EffectKeys, damage};
use redisraft_resp::{Effect, effects};

/// Payload; with a form of 1 a pattern of a length, the pattern, and what is matched.
pub fn check(data: &[u8]) {
    let mut input = Input(data);
    keys::positions(2, |_| b"get"); // makes its table, once
    within((64 << 10) + 256 * data.len(), || match input.u8() % 4 {
        0 => {
            let length = usize::from(input.u8());
            pattern(input.bytes(length), input.rest());
        }
        _ => [payload, rewritten, receipts, failures].iter().for_each(|check| check(input.rest())),
    });
}

fn payload(bytes: &[u8]) {
    let mut walk = effects(bytes);
    let mut passed = 0;
    while let Some(effect) = walk.step() {
        assert!(bytes[passed..].starts_with(effect.bytes) && !effect.bytes.is_empty());
        passed += effect.bytes.len();
        command(&effect);
    }
    assert_eq!(walk.rest(), &bytes[passed..]);
    match damage(&walk) {
        Some(reason) => assert!(walk.position() == passed && reason.len() < 300),
        None => assert_eq!(passed, bytes.len()),
    }
}

/// The records and the notes of failed commands are read back.
fn failures(bytes: &[u8]) {
    let mut control_record = Vec::new();
    encode_command(&mut control_record, &[&b"PING"[..], &[b"raft failure ", bytes].concat()]);
    for record in [bytes, &control_record].into_iter().filter_map(Record::decode) {
        assert_eq!(Record::decode(&record.encode()), Some(record));
    }
    for note in String::from_utf8_lossy(bytes).lines().filter_map(Note::parse) {
        assert_eq!(Note::parse(note.to_string().trim()), Some(note));
    }
}

/// Control records come after all effects, and the words of a forwarding node are read back.
fn receipts(bytes: &[u8]) {
    let length = effects_length(bytes);
    assert!(length == bytes.len() || is_control_record(&bytes[length..]));
    let (mut control_record, mut found) = (Vec::new(), Vec::new());
    encode_command(&mut control_record, &[&b"PING"[..], &[b"raft receipts ", bytes].concat()]);
    for payload in [bytes, &control_record] {
        Scanner::new(1).read(1, payload, &mut found);
    }
    Endorsement::parse(bytes)
        .into_iter()
        .for_each(|it| assert_eq!(Endorsement::parse(it.encode().as_bytes()), Some(it)));
    Tag::parse(bytes).into_iter().for_each(|tag| assert_eq!(Tag::parse(&tag.encode()), Some(tag)));
    BatchName::parse(bytes).into_iter().for_each(|name| assert!(name.to_string().len() <= bytes.len()));
    Aside::of(bytes, b"nonce");
    let delimiter = Delimiter::of(b"nonce");
    let output = [bytes, delimiter.bytes()].concat();
    let first = output.windows(delimiter.bytes().len()).position(|window| window == delimiter.bytes());
    let found = Framing::new(Some(delimiter)).find(&output).expect("any bytes are an answer");
    assert_eq!(found.map(|bounds| bounds.length), first);
}

/// The feed and an append-only file have whole commands, and those without a rule stay as they are and in order.
fn rewritten(bytes: &[u8]) {
    const REWRITTEN: [&str; 10] =
        ["set", "mset", "move", "copy", "hpersist", "hincrby", "hsetex", "xadd", "xidmprecord", "script"];
    // The capture has parsed the commands of an entry, and the server has written them.
    let (mut logged, mut payload) = (input::commands(bytes), Vec::new());
    logged.retain(|words| !(words.is_empty() || words[0] == b"PING" && words.len() == 2));
    logged.iter().for_each(|words| encode_command(&mut payload, words));
    let keeps_the_others = |logged: &[Vec<&[u8]>], output: &[u8], skipped_words: usize| {
        let (written, mut again) = (input::commands(output), Vec::new());
        written.iter().for_each(|words| encode_command(&mut again, words));
        assert_eq!(again, output, "only whole commands are written");
        let mut written = written.iter();
        let has_rule =
            |words: &[&[u8]]| REWRITTEN.iter().any(|name| words[0].eq_ignore_ascii_case(name.as_bytes()));
        for words in logged.iter().filter(|words| !has_rule(words)) {
            assert!(written.any(|it| it[skipped_words..] == words[..]), "{words:?} is lost");
        }
    };

    let mut file = Vec::new();
    Replay::default().write(&payload, |bytes| std::io::Write::write_all(&mut file, bytes)).expect("memory");
    keeps_the_others(&logged, &file, 0);

    let (mut feed, mut fed) = (Feed::new(b"token".into(), "id".into(), 0, 1), Vec::new());
    feed.begin_chunk(vec![(1, payload.into())], 1, true, &[]);
    while !feed.is_between_chunks() {
        fed.extend(feed.go_on().concat());
    }
    let (deletions, others): (Vec<_>, Vec<_>) =
        logged.into_iter().partition(|words| words.len() > 1 && Cause::of(words[0], 0).is_some());
    keeps_the_others(&others, &fed, 1);
    let fed = input::commands(&fed);
    assert!(fed.iter().rev().skip(1).all(|words| words[0].starts_with(b"token")));

    // Deletions with a cause are merged, and each keeps its spelling.
    let mut announced = fed.iter().flat_map(|words| match &words[..] {
        [_, b"RAFT.EFFECT", b"LAPSE", _, deletion @ ..] => with_name(deletion),
        _ => Vec::new(),
    });
    for word in deletions.iter().flat_map(|words| with_name(words)) {
        assert!(announced.any(|it| it == word), "{word:?} is lost");
    }
}

/// Each argument of a command, beside its name.
fn with_name<'w>(words: &[&'w [u8]]) -> Vec<(&'w [u8], &'w [u8])> {
    words.iter().skip(1).map(|argument| (words[0], *argument)).collect()
}

fn command(effect: &Effect) {
    let arguments: Vec<&[u8]> = effect.arguments().collect();
    assert_eq!(arguments.len(), effect.len());
    assert_eq!(effect.argument(effect.len()), None);
    let positions = effect.key_positions();
    assert!(positions.iter().all(|at| (1..effect.len()).contains(at)), "{positions:?} of {}", effect.len());
    assert!(effect.keys().eq(positions.iter().map(|at| arguments[*at])));
    let _ = (effect.expires_at_ms(), effect.concerns_all_keys());
    // A command that is written as it was read is read as it was written.
    let mut again = Vec::new();
    encode_command(&mut again, &arguments);
    let mut walk = effects(&again);
    assert!(walk.step().is_some_and(|effect| effect.arguments().eq(arguments)));
    assert!(walk.rest().is_empty());
}

/// Against the plain definition, which takes exponential time: so only where both are short.
fn pattern(pattern: &[u8], text: &[u8]) {
    const SHORT: usize = 10;
    let text = &text[..text.len().min(4096)];
    let typed = String::from_utf8_lossy(pattern);
    assert!(pattern::unescape(&typed) == typed.as_bytes() || typed.contains("\\x"));
    let in_hex: String = text.iter().take(SHORT).map(|byte| format!("\\x{byte:02x}")).collect();
    assert!(glob::matches(&pattern::unescape(&in_hex), &text[..text.len().min(SHORT)]));
    let matches = glob::matches(pattern, text);
    if pattern.len() <= SHORT && text.len() <= SHORT && !pattern.contains(&b'[') {
        assert_eq!(matches, plainly(pattern, text), "{pattern:?} on {text:?}");
    }
}

fn plainly(pattern: &[u8], text: &[u8]) -> bool {
    match (pattern, text) {
        ([], text) => text.is_empty(),
        ([b'*', rest @ ..], text) => (0..=text.len()).any(|taken| plainly(rest, &text[taken..])),
        ([b'?', rest @ ..], [_, text @ ..]) => plainly(rest, text),
        ([b'\\', byte, rest @ ..], [first, text @ ..]) => byte == first && plainly(rest, text),
        ([b'\\', _, ..], []) => false,
        ([byte, rest @ ..], [first, text @ ..]) => byte == first && plainly(rest, text),
        (_, []) => false,
    }
}

pub fn seeds() -> Seeds {
    let commands = |commands: &[&str]| [vec![1], input::encoded(commands)].concat();
    vec![
        ("databases", commands(&["SELECT 3", "SET k v PXAT 5000", "SELECT 0"])),
        ("counted", commands(&["ZUNIONSTORE d 2 a b WEIGHTS 1 2", "EVAL script 99 k v", "LMPOP 1 l LEFT"])),
        ("store", commands(&["SORT l LIMIT 0 1 STORE d", "MSET a 1 b 2", "XGROUP CREATE s g 0"])),
        ("expiry", commands(&["RESTORE k 7 data ABSTTL", "EXPIREAT k 7", "BITOP AND d a b"])),
        (
            "fields",
            commands(&["HPERSIST h FIELDS 1 f", "HSETEX h FXX FIELDS 1 f v", "HINCRBY h f 1", "DEL h"]),
        ),
        ("merged", commands(&["SET a 1", "SET b 2", "XADD s IDMP p m MAXLEN ~ 5 LIMIT 9 1-1 f v", "INCR a"])),
        ("lapses", commands(&["dEL a", "dEL b", "DeL c", "hDEL h f", "HdEL h g", "DEL d"])),
        ("broken", [&commands(&["DEL a"])[..], b"*2\r\n$3\r\nGET"].concat()),
        ("pattern", b"\x00\x05u?er*user:12".to_vec()),
    ]
}
