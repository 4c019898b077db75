//! The words and the replies of `RAFT.CHANGES`, most of which `RAFT.WATCH` shares. `node/timeline/changes.rs` has the
//! rules.

use bytes::Bytes;
use redisraft_model::bridge::changes::{
    Change, ChangeKind, ChangesOutcome, Question, Selection, ShownCommand, Wanted,
};
use redisraft_model::records::implicit_deletions::without_causes;
use redisraft_model::replies::errors::{NO_CLUSTER, NO_LEADER};
use redisraft_resp::{CommandWalk, Limits, write_array_header, write_bulk, write_bulk_header};
use redisraft_text::echo;

const FORMS: &str = "RAFT.CHANGES takes [index] [COUNT n] [BLOCK ms] [HISTORY name], or HISTORY alone";
pub const CHANGES_ROLE: &str = "TRYAGAIN this node is changing its role or its dataset: ask again";
const LAGS: &str = "TRYAGAIN this node lacks committed entries: ask again, or ask another node";
const START_OVER: &str = "begin anew from a full copy";
/// Longer bytes of an entry are not copied into a reply.
const SHORT_BYTES: usize = 16 << 10;

/// Reads the words after the command's name. The error is the reply.
pub fn parse(words: &[&[u8]]) -> Result<Question, String> {
    read_question(words, FORMS)
}

/// `forms` describes the command in a syntax error.
pub(crate) fn read_question(words: &[&[u8]], forms: &str) -> Result<Question, String> {
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let (wanted, options) = match words {
        [word] if is(word, "history") => (Wanted::History, &words[1..]),
        [word, rest @ ..] if !word.first().is_some_and(u8::is_ascii_alphabetic) => {
            // The first entry is 1, and users of SCAN and XREAD begin at 0.
            (Wanted::From(number("the index", word, 0)?.max(1)), rest)
        }
        _ => (Wanted::End, words),
    };
    let mut question = Question { wanted, count: u64::MAX, block_us: 0, history: None, filter: None };
    for option in options.chunks(2) {
        match option {
            [name, count] if is(name, "count") => question.count = number("COUNT", count, 1)?,
            [name, time] if is(name, "block") => {
                let time_ms = number("BLOCK, in milliseconds,", time, 0)?;
                question.block_us = if time_ms == 0 { u64::MAX } else { time_ms.saturating_mul(1000) };
            }
            [name, history] if is(name, "history") => question.history = Some(echo(history)),
            _ => return Err(format!("ERR syntax error at '{}': {forms}", echo(option[0]))),
        }
    }
    Ok(question)
}

fn number(what: &str, word: &[u8], least: u64) -> Result<u64, String> {
    let number = redisraft_text::number(word);
    let error = || format!("ERR {what} must be a whole number of {least} or more, not '{}'", echo(word));
    number.filter(|number| *number >= least).ok_or_else(error)
}

/// Passes the reply to `send` in pieces, which are the same in RESP2 and RESP3. The error is the reply otherwise.
pub fn reply(outcome: &ChangesOutcome, mut send: impl FnMut(&[u8])) -> Result<(), String> {
    let error = match outcome {
        ChangesOutcome::Entries { next, entries } => {
            send_entries(*next, entries, send);
            return Ok(());
        }
        // A reply without entries would tell the watcher that it has all changes. It gets an entry without changes.
        ChangesOutcome::Watched { next, entries, is_current: false } if entries.is_empty() => {
            send_entries(*next, &[(next - 1, Bytes::new())], send);
            return Ok(());
        }
        ChangesOutcome::Watched { next, entries, .. } => {
            send_changes(*next, entries, send);
            return Ok(());
        }
        ChangesOutcome::History(name) => {
            send(format!("${}\r\n{name}\r\n", name.len()).as_bytes());
            return Ok(());
        }
        ChangesOutcome::OtherHistory(own) => format!(
            "HISTORY this cluster has the history {own}, so it is another or a restored one: {START_OVER}"
        ),
        ChangesOutcome::Beyond { wanted, next } => format!(
            "HISTORY the next index is {next}, so {wanted} is of another cluster or from before a restore: {START_OVER}"
        ),
        ChangesOutcome::Purged { wanted, first } => format!(
            "PURGED {first} is the first index of this node's log, which lacks {wanted}: ask another node, or {START_OVER}"
        ),
        ChangesOutcome::TapResponse(response) => {
            let mut header = Vec::new();
            write_bulk_header(&mut header, response.len());
            [&header[..], response, b"\r\n"].into_iter().for_each(send);
            return Ok(());
        }
        ChangesOutcome::NoLeader => NO_LEADER.into(),
        ChangesOutcome::Lags => LAGS.into(),
        ChangesOutcome::NoNode => NO_CLUSTER.into(),
    };
    Err(error)
}

/// A payload is a row of arrays of bulk strings already, so it needs only their number before it.
fn send_entries(next: u64, entries: &[(u64, Bytes)], mut send: impl FnMut(&[u8])) {
    let mut out = Vec::new();
    begin(&mut out, next, entries.len());
    for (index, payload) in entries {
        let payload = &without_causes(payload);
        begin(&mut out, *index, count_effects(payload).expect("an entry holds whole commands"));
        append(&mut out, payload, &mut send);
    }
    send(&out);
}

fn send_changes(next: u64, entries: &[(u64, Selection)], mut send: impl FnMut(&[u8])) {
    let mut out = Vec::new();
    begin(&mut out, next, entries.len());
    for (index, selection) in entries {
        begin(&mut out, *index, selection.positions.len());
        let bytes = |span: &_| selection.changes.bytes(*span);
        for Change { kind, key, command, .. } in selection.iter() {
            let key = bytes(key);
            write_array_header(&mut out, 3);
            write_bulk(&mut out, name_of(*kind).as_bytes());
            write_bulk(&mut out, key);
            match command {
                ShownCommand::None => write_array_header(&mut out, 0),
                ShownCommand::Effect(effect) => append(&mut out, &without_causes(bytes(effect)), &mut send),
                ShownCommand::Set(value) => {
                    write_array_header(&mut out, 3);
                    write_bulk(&mut out, b"SET");
                    write_bulk(&mut out, key);
                    write_bulk_header(&mut out, bytes(value).len());
                    append(&mut out, bytes(value), &mut send);
                    out.extend_from_slice(b"\r\n");
                }
            }
        }
    }
    send(&out);
}

fn name_of(kind: ChangeKind) -> &'static str {
    match kind {
        ChangeKind::Written => "written",
        ChangeKind::Deleted => "deleted",
        ChangeKind::Expired => "expired",
        ChangeKind::Evicted => "evicted",
        ChangeKind::FieldsExpired => "fields-expired",
        ChangeKind::Flushed => "flushed",
        ChangeKind::Unknown => "unknown",
    }
}

/// Begins the pair of an index and an array of `count` elements.
fn begin(out: &mut Vec<u8>, index: u64, count: usize) {
    out.extend_from_slice(format!("*2\r\n:{index}\r\n").as_bytes());
    write_array_header(out, count);
}

fn append(out: &mut Vec<u8>, bytes: &[u8], send: &mut impl FnMut(&[u8])) {
    if bytes.len() <= SHORT_BYTES {
        out.extend_from_slice(bytes);
    } else {
        send(&std::mem::take(out));
        send(bytes);
    }
}

fn count_effects(mut payload: &[u8]) -> Option<usize> {
    let mut count = 0;
    while !payload.is_empty() {
        let (mut walk, header) = CommandWalk::begin(payload, &Limits::STREAM).ok()??;
        let length = walk.advance(&payload[header..], &Limits::STREAM).ok().filter(|_| walk.is_over())?;
        payload = &payload[header + length..];
        count += 1;
    }
    Some(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parsed(line: &str) -> Result<Question, String> {
        parse(&line.split_whitespace().map(str::as_bytes).collect::<Vec<_>>())
    }

    #[test]
    fn options_come_in_any_order_and_case() {
        let question = Question {
            wanted: Wanted::From(7),
            count: 2,
            block_us: 5000,
            history: Some("h".into()),
            filter: None,
        };
        assert_eq!(parsed("7 History h block 5 COUNT 2"), Ok(question));
        assert_eq!(parsed("7 BLOCK 0").unwrap().block_us, u64::MAX);
        for (line, wanted) in [
            ("", Wanted::End),
            ("HISTORY h", Wanted::End),
            ("history", Wanted::History),
            ("0", Wanted::From(1)),
        ] {
            assert_eq!(parsed(line).unwrap().wanted, wanted, "{line}");
        }
    }

    #[test]
    fn an_error_names_the_wrong_word() {
        for line in ["-1", "$", "1,000", "now", "1 2", "1 COUNT", "1 COUNT 0", "1 BLOCK 5s", "1 HISTORY"] {
            let word = line.rsplit(' ').next().unwrap();
            assert!(parsed(line).unwrap_err().contains(&format!("'{word}'")), "{line}");
        }
    }

    #[test]
    fn a_watcher_that_is_not_current_gets_an_entry_without_changes() {
        for (is_current, expected) in [(true, "*2 :9 *0 "), (false, "*2 :9 *1 *2 :8 *0 ")] {
            let (outcome, mut sent) =
                (ChangesOutcome::Watched { next: 9, entries: vec![], is_current }, vec![]);
            reply(&outcome, |piece| sent.extend_from_slice(piece)).unwrap();
            assert_eq!(sent, expected.replace(' ', "\r\n").as_bytes());
        }
    }

    proptest! {
        #[test]
        fn any_words_give_an_error_or_a_question_that_can_be_answered(line in "((count|block|history|0|[0-9]{1,21}|.{1,70}) ){0,6}") {
            prop_assert!(!parsed(&line).is_ok_and(|it| it.count == 0 || it.wanted == Wanted::From(0)));
        }
    }
}
