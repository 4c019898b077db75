//! Makes the calls of two runs comparable, and checks the parts that cannot be compared.
//!
//! The *form* of a call is its request and reply, with the bytes masked that depend on chance, the clock or the
//! server's version. Some masked parts have checks of their own: proofs of the secret are recomputed, and slot maps and
//! users must encode to the bytes that they were decoded from.

use super::Release;
use super::nodes::{SOURCE, WITNESS};
use super::stored::CLUSTER_ID;
use super::tap::{Call, Message, is_note};
use hmac::{Hmac, KeyInit, Mac};
use redisraft_frontend::registry::Request;
use redisraft_frontend::slots::Map;
use redisraft_model::records::restore_point::{PointName, RestorePoint};
use redisraft_model::shared_config::UsersAndSettings;
use redisraft_model::tap::{Question, TapResponse};
use redisraft_net::{Delimiter, Endorsement, Tag};
use redisraft_resp::Reply;
use std::collections::BTreeSet;

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The tag that precedes a forwarded command, or `None` if the request has no tag.
fn tag(request: &Message) -> Option<&[u8]> {
    Some(request.words()[0]).filter(|word| word.starts_with(b"raft:"))
}

/// The words of a request after its tag.
pub fn untagged(request: &Message) -> Vec<&[u8]> {
    request.words().split_off(tag(request).iter().count())
}

/// Returns the form of a call. `release` is the release of the recording that is being compared.
pub fn form(call: &Call, release: Release) -> String {
    let (mut request, mut reply) = (call.request.value.clone(), call.reply.value.clone());
    // Only four parts of a tag are the same in each run: the number of writes, the `+` that marks a shared batch, the
    // `!` before an endorser, and the client's host.
    let tag = tag(&call.request).map_or(String::new(), |tag| {
        elements(&mut request).remove(0);
        let tag = std::str::from_utf8(&tag[5..]).unwrap();
        let (tag, client) = tag.split_at(tag.find('@').unwrap_or(tag.len()));
        let (tag, endorser) = tag
            .split_once('!')
            .map_or((tag, String::new()), |(tag, it)| (tag, format!("!{}", hide_dotted(it))));
        let (numbers, writes) = tag.rsplit_once('.').expect("a tag");
        format!(
            "raft:{}.{writes}{endorser}{} ",
            hide_dotted(numbers),
            client.trim_end_matches(char::is_numeric)
        )
    });
    hide_aside(&mut reply);
    match untagged(&call.request)[..] {
        // Each release names its highest version of the protocol.
        [b"PING", version] => {
            assert_eq!(reply, Reply::Status(format!("PONG {}", version.escape_ascii())));
            return "PING <version> -> PONG <version>".into();
        }
        [b"HELLO-RAFT", ..] => {
            hide_hex(at(&mut request, 5));
            (0..2).for_each(|position| hide_hex(at(&mut reply, position)));
            hide_number(at(&mut reply, 2));
        }
        [b"AUTH-RAFT", ..] => {
            hide_hex(at(&mut request, 1));
            hide_number(at(&mut request, 2));
        }
        [b"RAFT.NODE", b"STANDING"] => edit_lines(&mut reply, |line| {
            Some(if line.starts_with("process:") { "process:<name>" } else { line })
        }),
        [b"RAFT.FORWARD", b"PIPELINE" | b"RECEIPTS" | b"BATCHES" | b"DELIMITED" | b"ENDORSED"]
        | [b"RAFT.RESTORING", b"HELLO"] => hide_hex(&mut reply),
        [b"RAFT.FORWARD", b"ENDORSE"] if reply != Reply::Nil => {
            let word = Endorsement::parse(bytes(&mut reply)).expect("an endorsement").encode();
            assert_eq!(word, call.reply.text());
            *bytes(&mut reply) = hide_dotted(&word).into();
        }
        [b"RAFT.FORWARD", b"raft registry", ref words @ ..] => {
            assert_eq!(Request::parse(words).expect("a request").encode(), call.request.bytes);
            match words[0] {
                b"REPORT" => hide_sender(&mut request),
                // Newer servers add fields at the end of the line.
                b"KEYSPACE" => edit_lines(&mut reply, |line| line.split(",avg_ttl").next()),
                b"DATASET" => edit_lines(&mut reply, |line| {
                    let name = line.trim_end().split(':').next()?;
                    ["# Memory", "used_memory", "maxmemory", "# Keyspace", "db0"]
                        .contains(&name)
                        .then_some(name)
                }),
                b"NAMED" => {
                    hide_number(at(&mut request, 3));
                    hide_client(at(&mut request, 4));
                }
                b"CLIENTS" => hide_client(&mut reply),
                _ => {}
            }
        }
        [b"RAFT.FORWARD", b"CLOSE", _, batch] => {
            hide_hex(at(&mut request, 2));
            *bytes(at(&mut request, 3)) = hide_dotted(std::str::from_utf8(batch).unwrap()).into();
        }
        [b"RAFT.FORWARD", b"WATCHED SINCE", ..] => hide_number(at(&mut request, 2)),
        // Mask the hash of the user's rights, because each server describes rights in its own way.
        [b"RAFT.TAP", b"NOTIFY", ..] => hide_number(at(&mut request, 4)),
        [b"RAFT.TAP", ref numbers @ ..] => {
            let again = Question::decode(numbers).expect("a question").encode();
            assert_eq!(&again.each_ref().map(String::as_bytes)[..numbers.len()], numbers);
            // Since 0.5 a question has more than seven numbers. Release 0.4 reads only the first seven.
            elements(&mut request).truncate(1 + if release < Release::V0_5 { 7 } else { 11 });
            // Mask the origin, the next entry, the version of the users, and the time to wait.
            [1, 2, 4, 7].into_iter().for_each(|position| hide_number(at(&mut request, position)));
            list_response(&mut reply, release);
            if release >= Release::V0_5 {
                // The cluster of `since_0_5.rs` has a new secret and a new history id in each run.
                hide_number(at(&mut request, 3));
                hide_number(at(at(&mut reply, 0), 2));
            }
        }
        [b"RAFT.FORWARD", _, _, _] => hide_hex(at(&mut request, 3)),
        [b"RAFT.STEP", _, b"WANT", ..] => hide_hex(at(&mut request, 4)),
        [b"RAFT.STEP", _, b"CANCEL", _] => hide_hex(at(&mut request, 3)),
        // The lists of modules and commands depend on the server.
        [b"RAFT.STEP", _, b"FACTS"] => edit_lines(at(&mut reply, 0), |line| match line.split_once(' ') {
            Some(("server", _)) => Some("server <version>"),
            Some(("module", _)) => None,
            // Releases up to 0.4 neither send nor read this metadata.
            Some(("code" | "setting", _)) if release < Release::V0_5 => None,
            Some(("setting", setting)) => setting.starts_with("raft.follower-proxy ").then_some(line),
            Some(("keys", command)) => command.starts_with("mset ").then_some(line),
            _ => Some(line),
        }),
        // Since 0.4 the reply has a third word, which 0.3 ignores.
        [b"RAFT.STEP", _, b"STATES", ..] if release < Release::V0_4 => elements(&mut reply).truncate(2),
        // Mask the term and the index of the last entry.
        [b"RAFT.STEP", _, b"POINT", b"HOLD" | b"RELEASE", ..] => {
            elements(&mut reply).iter_mut().for_each(hide_number)
        }
        [b"RAFT.STEP", _, b"POINT", b"SAVED", _] => hide_hex(at(&mut request, 4)),
        [b"RAFT.STEP", _, b"POINT", b"LOG", line] => {
            let mut point = RestorePoint::decode(line).expect("a restore point");
            point.name = PointName::new(0, 0);
            point.parts.iter_mut().for_each(|part| part.index = 0);
            *bytes(at(&mut request, 4)) = point.encode().into();
        }
        // The caller reads only the code of this error.
        [b"RAFT.GROUP", b"FORM"] => reply = Reply::Error(call.reply.text().split(' ').take(1).collect()),
        [b"RAFT.CHANGES", ..] => {
            elements(&mut request)[1..].iter_mut().for_each(hide_number);
            hide_number(at(&mut reply, 0));
            list_effects(at(&mut reply, 1));
        }
        // Mask the log indexes.
        [b"RAFT.WATCH", _, _, ..] => {
            hide_number(at(&mut request, 2));
            hide_number(at(&mut reply, 0));
            elements(at(&mut reply, 1)).iter_mut().for_each(|entry| hide_number(at(entry, 0)));
        }
        // Mask the time that is left. Also mask the address behind a note, because the next leader may be unknown.
        [b"BLPOP", b"timed", seconds] => {
            assert!(std::str::from_utf8(seconds).unwrap().parse::<f64>().is_ok_and(|it| it > 0.0));
            *bytes(at(&mut request, 2)) = b"<seconds>".into();
            if let Reply::Error(text) = at(&mut reply, 1) {
                let address = text.split(' ').nth(2).expect("an address").to_owned();
                *text = text.replacen(&address, "<address>", 1);
            }
        }
        [b"RAFT.USERS", _, _, b"PUSH", records] => {
            let mut again = Vec::new();
            UsersAndSettings::decode(records).expect("records of users").encode(&mut again);
            assert_eq!(again, records);
            *bytes(at(&mut request, 4)) = format!("<{} bytes of users>", records.len()).into();
        }
        [b"RAFT.RESTORING", b"PROOF" | b"BEGIN" | b"END", ..] => hide_hex(at(&mut request, 2)),
        [b"RAFT.RESTORING", b"JOB", ..] => {
            hide_hex(at(&mut request, 2));
            hide_number(at(&mut request, 6));
        }
        // The dump of a stream differs between server versions, so its fingerprint differs too.
        [b"RAFT.RESTORING", b"COMPARE", _] => {
            let records = Message::take_all(bytes(at(&mut request, 2)));
            let shown = records.into_iter().map(|Message { mut value, .. }| {
                if bytes(at(&mut value, 1)).starts_with(b"stream:") {
                    bytes(at(&mut value, 3)).fill(0);
                }
                show(&value)
            });
            let sorted: BTreeSet<String> = shown.collect();
            *bytes(at(&mut request, 2)) = Vec::from_iter(sorted).join(" ").into();
        }
        // Mask the size of the staged dumps.
        [b"RAFT.RESTORING", b"COMMIT", ..] => hide_number(at(&mut request, 2)),
        // Mask the second and third numbers: the server's memory and the machine's memory.
        [b"RAFT.RESTORING", b"FACTS"] => bytes(&mut reply)[8..24].fill(0),
        _ => {}
    }
    // The name of a new deployment is random.
    if matches!(call.request.words()[..], [b"RAFT.STEP", _, b"POINT", ..]) {
        hide_hex(at(&mut request, 1));
    }
    let delimiter = if call.reply.delimiter.is_some() { " <delimiter>" } else { "" };
    format!("{tag}{} -> {}{delimiter}", show(&request), show(&reply))
}

fn elements(array: &mut Reply) -> &mut Vec<Reply> {
    match array {
        Reply::Array(elements) => elements,
        other => panic!("no array: {other:?}"),
    }
}

fn at(array: &mut Reply, position: usize) -> &mut Reply {
    &mut elements(array)[position]
}

fn bytes(word: &mut Reply) -> &mut Vec<u8> {
    match word {
        Reply::Bulk(bytes) => bytes,
        other => panic!("no bulk string: {other:?}"),
    }
}

/// Replaces each lower-case hexadecimal digit by `x`. The length and all other bytes stay.
fn hide_hex(word: &mut Reply) {
    bytes(word)
        .iter_mut()
        .filter(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        .for_each(|byte| *byte = b'x');
}

fn hide_number(value: &mut Reply) {
    match value {
        Reply::Integer(number) => *number = 0,
        Reply::Bulk(word) if !word.is_empty() && word.iter().all(u8::is_ascii_digit) => {
            *word = b"<number>".into()
        }
        other => panic!("no number: {other:?}"),
    }
}

/// Replaces each of the dot-separated hexadecimal numbers by one `x`.
pub fn hide_dotted(numbers: &str) -> String {
    let is_number = |word: &str| u64::from_str_radix(word, 16).is_ok_and(|it| format!("{it:x}") == word);
    assert!(numbers.split('.').all(is_number), "{numbers}");
    vec!["x"; numbers.split('.').count()].join(".")
}

/// Masks the connection's nonce at the end of a leader's `-MOVED 0`, `-LATER` or `-NOTE`. Also masks the log index in
/// the note that answers a `WATCH`.
fn hide_aside(answer: &mut Reply) {
    match answer {
        Reply::Array(both) if both.first().is_some_and(is_note) => both.iter_mut().for_each(hide_aside),
        Reply::Error(text) if ["NOTE ", "MOVED 0 ", "LATER "].iter().any(|it| text.starts_with(it)) => {
            let (head, nonce) = text.rsplit_once(' ').unwrap();
            let names_entry = head.strip_prefix("NOTE ").is_some_and(|word| word.parse::<u64>().is_ok());
            let mut nonce = Reply::Bulk(nonce.into());
            hide_hex(&mut nonce);
            *text = format!(
                "{} {}",
                if names_entry { "NOTE <number>" } else { head },
                bytes(&mut nonce).escape_ascii()
            );
        }
        _ => {}
    }
}

/// Reduces a report to its sender's role and current subscriptions. Ended subscriptions are dropped, because timing
/// decides which report lists them.
fn hide_sender(report: &mut Reply) {
    // Mask the origin, the port and the number of clients, and then the versions of the module and the server.
    [3, 5, 8].into_iter().for_each(|position| hide_number(at(report, position)));
    [6, 7].into_iter().for_each(|position| bytes(at(report, position)).clear());
    let counts = elements(report).split_off(9);
    elements(report)
        .extend(counts.chunks(3).filter(|it| it[2] != Reply::Bulk(b"0".into())).flatten().cloned());
}

/// Reduces a line of `CLIENT LIST` to the fields that the module reads or adds. Only two of them keep their values.
fn hide_client(line: &mut Reply) {
    let text = String::from_utf8(bytes(line).clone()).expect("text");
    let fields = text.split(' ').filter_map(|field| match field.split_once('=')?.0 {
        "name" | "server" => Some(field),
        name @ ("id" | "addr" | "flags") => Some(name),
        _ => None,
    });
    *bytes(line) = Vec::from_iter(fields).join(" ").into();
}

/// Replaces the answer to `RAFT.TAP` by an array of its lines, without the parts that differ between runs.
fn list_response(answer: &mut Reply, release: Release) {
    let response = bytes(answer);
    let again = TapResponse::decode(response).expect("news").encode();
    assert_eq!(again.escape_ascii().to_string(), response.escape_ascii().to_string());
    let lines = Message::take_all(response);
    let has_event = lines.iter().any(|line| line.words()[0] == b"EVENT");
    let is_compared = |line: &Message| match line.words()[0] {
        // Since 0.5 every answer has these two lines. Gateways of release 0.4 skip them.
        b"SERVER" | b"WRITES" => release >= Release::V0_5,
        // A busy member omits this line.
        b"CURRENT" => false,
        // The leader may log its classes of notifications at any time, so compare this line only beside an event.
        b"CLASSES" => has_event,
        _ => true,
    };
    let lines = lines.into_iter().filter(is_compared);
    let lines = lines.map(|Message { mut value, .. }| {
        let hidden: &[usize] = match &bytes(at(&mut value, 0))[..] {
            // Mask whether the member keeps up with its leader, and the index of the next entry.
            b"TAPPED" => &[3, 6],
            b"LEADER" | b"TERM" | b"SPLIT" => &[1],
            b"RECEIPT" => &[1, 2],
            // Mask the server's version and its modules.
            b"SERVER" => {
                [3, 4].into_iter().for_each(|position| bytes(at(&mut value, position)).clear());
                &[]
            }
            b"USERS" => return Reply::Status("USERS".into()),
            _ => &[],
        };
        hidden.iter().for_each(|position| hide_number(at(&mut value, *position)));
        value
    });
    *answer = Reply::Array(lines.collect());
}

fn edit_lines(word: &mut Reply, edit: impl Fn(&str) -> Option<&str>) {
    let text = String::from_utf8(bytes(word).clone()).expect("text");
    *bytes(word) = text.split('\n').filter_map(edit).collect::<Vec<_>>().join("\n").into();
}

/// Replaces the entries of `RAFT.CHANGES` by their distinct effects, because timing decides how often the slot map is
/// written, and whether that write is part of a transaction.
fn list_effects(entries: &mut Reply) {
    let mut effects = Vec::new();
    for entry in elements(entries) {
        let [Reply::Integer(_), Reply::Array(of_entry)] = &mut elements(entry)[..] else {
            panic!("no entry")
        };
        effects.append(of_entry);
    }
    effects.retain(|effect| ![r#"["MULTI"]"#, r#"["EXEC"]"#].contains(&&show(effect)[..]));
    for effect in effects.iter_mut().filter(|effect| show(effect).starts_with(r#"["SET", "{m}brief""#)) {
        hide_number(at(effect, 4));
    }
    effects.sort_by_key(show);
    effects.dedup_by_key(|effect| show(effect));
    *entries = Reply::Array(effects);
}

fn show(value: &Reply) -> String {
    match value {
        Reply::Array(elements) => format!("[{}]", elements.iter().map(show).collect::<Vec<_>>().join(", ")),
        Reply::Bulk(word) => show_word(word),
        other => format!("{other:?}"),
    }
}

fn show_word(word: &[u8]) -> String {
    if Map::is_stored_in(word) {
        let map = Map::decode(word).expect("a map");
        assert_eq!(String::from_utf8_lossy(&map.encode()), String::from_utf8_lossy(word));
        return format!("<map of {}>", map.name);
    }
    let checksum = |bytes| crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Redis, bytes).to_le_bytes();
    if word.split_last_chunk().is_some_and(|(dump, sum)| dump.len() > 2 && checksum(dump) == *sum) {
        return "<dump>".into();
    }
    // Sort the records, because they come in the order of the server's hash table.
    let mut rest = word.to_vec();
    let mut records: Vec<_> = Message::take_all(&mut rest).iter().map(|record| show(&record.value)).collect();
    records.sort();
    match word.starts_with(b"*") && rest.is_empty() {
        true => format!("<{}>", records.join(" ")),
        false => format!("\"{}\"", word.escape_ascii()),
    }
}

/// Checks that each tag encodes to the bytes that it was parsed from, and that the tags of a conversation have the same
/// origin and distinct numbers.
pub fn assert_tags(calls: &[Call]) {
    let parse = |word| Tag::parse(word).inspect(|tag| assert_eq!(tag.encode(), word)).expect("a tag").name;
    let names: Vec<_> = calls.iter().filter_map(|call| tag(&call.request)).map(parse).collect();
    let numbers: BTreeSet<u64> = names.iter().map(|name| name.number).collect();
    assert!(
        names.iter().all(|name| name.origin == names[0].origin) && numbers.len() == names.len(),
        "{names:?}"
    );
}

/// Checks that the answer after each request for delimiters ends with the delimiter of that connection's nonce.
pub fn assert_delimiters(calls: &[Call]) {
    for (greeting, next) in calls.iter().zip(calls.iter().skip(1)) {
        if let [b"RAFT.FORWARD", b"DELIMITED" | b"ENDORSED"] = greeting.request.words()[..] {
            assert_eq!(next.reply.delimiter, Some(Delimiter::of(greeting.reply.text().as_bytes())));
        }
    }
}

/// Checks each proof of the secret in a conversation by recomputing the proof without the module's code. Returns the
/// number of proofs.
pub fn assert_proofs(calls: &[Call], secret: &[u8]) -> usize {
    let (mut nonce, mut count) = (Vec::new(), 0);
    let mut check = |proof: &[u8], parts: &[&[u8]]| {
        let mac = Hmac::<sha2::Sha256>::new_from_slice(secret).unwrap().chain_update(parts.concat());
        assert_eq!(String::from_utf8_lossy(proof), hex(&mac.finalize().into_bytes()));
        count += 1;
    };
    let text = |word: &[u8]| String::from_utf8_lossy(word).into_owned();
    let number = |word: &[u8]| text(word).parse::<u64>().unwrap().to_le_bytes();
    let unhex = |word: &[u8]| u128::from_str_radix(&text(word), 16).unwrap().to_be_bytes();
    let [source, witness] = [SOURCE, WITNESS].map(|node| u64::from(node).to_le_bytes());
    let (cluster, mut version, mut transcript) = (CLUSTER_ID.as_bytes(), 0u32, Vec::new());
    for Call { request, reply } in calls {
        let (user, database, proof) = match request.words()[..] {
            [b"RAFT.FORWARD", b"CLOSE" | b"WATCHED SINCE", ..] => continue,
            [b"RAFT.FORWARD", user, database, proof] => (user, text(database).parse().unwrap(), proof),
            [b"RAFT.RESTORING", b"PROOF", proof] => (&b"raft restorer"[..], 0i32, proof),
            ref words => {
                match *words {
                    [b"RAFT.FORWARD", b"PIPELINE" | b"RECEIPTS"] | [b"RAFT.RESTORING", b"HELLO"] => {
                        nonce = reply.text().into()
                    }
                    [b"PING", highest] => version = text(highest).parse().unwrap(),
                    [b"HELLO-RAFT", .., dialler_nonce] => {
                        let [nonce, proof, incarnation] = reply.words()[..] else {
                            panic!("{}", reply.text())
                        };
                        let nonces = [unhex(dialler_nonce), unhex(nonce)].concat();
                        transcript =
                            [&version.to_le_bytes()[..], &nonces, &source, &witness, &number(incarnation)]
                                .concat();
                        check(proof, &[b"accept", &transcript, cluster]);
                    }
                    [b"AUTH-RAFT", proof, incarnation] => {
                        check(proof, &[b"dial", &transcript, &number(incarnation), cluster])
                    }
                    _ => {}
                }
                continue;
            }
        };
        let length = (nonce.len() as u64).to_le_bytes();
        check(proof, &[b"forward", cluster, &source, &length, &nonce, &database.to_le_bytes(), user]);
    }
    count
}
