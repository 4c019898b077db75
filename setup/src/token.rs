//! Tokens, with which a further machine becomes a node or a gateway.
//!
//! A token has a login, and a key. The cluster keeps the secrets for the machine sealed to that key, in the record of
//! that login (`ledger.rs`). So a token is worthless once the record is deleted.
//!
//! A token is a prefix that names its kind, and then base64url of a RESP array and that array's CRC-32. The array has
//! the version, the cluster's name, its seeds, the login, two fields that depend on the kind, and the trusted
//! certificates.

use std::io::{ErrorKind, IsTerminal, Read};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use redisraft_model::settings::MAX_SEEDS;
use redisraft_resp::{encode_command, parse_reply};

use crate::address::{self, Address};
use crate::certificates::{Authority, Certificates};
use crate::connection::Login;
use crate::{Result, ledger, note};

const NODE_PREFIX: &str = "raft-node-";
const GATEWAY_PREFIX: &str = "raft-gateway-";
/// The first digits of every array.
const ARRAY_START: &str = "Kj";
const CLUSTER_CLIENTS: &[u8] = b"cluster-clients";
/// A token with an authority of RSA-4096 has about 5 KB.
const MAX_INPUT_BYTES: u64 = 1 << 20;
/// So many places of a text that look like the start of a token are tried.
const MAX_STARTS: usize = 8;

/// What a node gets for its token. Whoever has it can do anything in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeToken {
    pub name: String,
    pub seeds: Vec<Address>,
    pub authority: Authority,
    /// Each node has a password of its own.
    pub administrator: Login,
    pub has_cluster_clients: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    pub name: String,
    pub seeds: Vec<Address>,
    pub trusted: Certificates,
    pub login: Login,
    pub kind: Kind,
    pub secret: Secret,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    Node { has_cluster_clients: bool },
    Gateway { program: String },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Secret {
    /// The private key that decrypts the sealed fields of this token's record in the ledger.
    Key(Vec<u8>),
    /// The authority's key or the program's password. A token of version 1, from release 0.6.0, has no record.
    Itself(Vec<u8>),
}

fn seal(prefix: &str, fields: &[&[u8]]) -> String {
    let mut bytes = Vec::new();
    encode_command(&mut bytes, fields);
    bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
    format!("{prefix}{}", URL_SAFE_NO_PAD.encode(bytes))
}

impl Token {
    /// The name under which it is listed and revoked. `None` for a token without a record.
    pub fn id(&self) -> Option<&str> {
        self.login.user.strip_prefix(&ledger::name(ledger::TOKEN, ""))
    }

    pub fn encode(&self) -> String {
        let (version, secret) = match &self.secret {
            Secret::Itself(secret) => (b"1", secret.as_slice()),
            Secret::Key(key) => (b"2", key.as_slice()),
        };
        let (prefix, of_kind) = match &self.kind {
            Kind::Node { has_cluster_clients: true } => (NODE_PREFIX, [secret, CLUSTER_CLIENTS]),
            Kind::Node { has_cluster_clients: false } => (NODE_PREFIX, [secret, b""]),
            Kind::Gateway { program } => (GATEWAY_PREFIX, [program.as_bytes(), secret]),
        };
        let (seeds, mut fields) = (address::joined(&self.seeds), vec![version.as_slice()]);
        fields.extend([&self.name, &seeds, &self.login.user, &self.login.password].map(|it| it.as_bytes()));
        fields.extend(of_kind);
        fields.extend(self.trusted.iter().map(|certificate| certificate.as_ref()));
        seal(prefix, &fields)
    }

    /// `words` are the token, which a terminal may have broken into lines, or the name of a file, or `-`, or nothing.
    pub fn read(words: &[String]) -> Result<Token> {
        let given = words.join(" ");
        let text = match given.as_str() {
            "" | "-" => read_stdin().map_err(|error| format!("cannot read the token from stdin: {error}"))?,
            name => match read_file(Path::new(name)) {
                Ok(text) => text,
                Err(error) if error.kind() == ErrorKind::InvalidData => {
                    return Err(format!("cannot read {name}: {error}"));
                }
                // The name of a file may look like the start of a token, so the file is tried first.
                Err(_) if has_prefix(&digits(name, "-")) => given,
                // The word is not shown, because it may be a part of a token.
                Err(error) => {
                    return Err(format!(
                        "the argument is no token, which starts with {NODE_PREFIX} or {GATEWAY_PREFIX}, and no file \
                         ({error}). `redis-raft token` on a node prints the token"
                    ));
                }
            },
        };
        Token::parse(&text)
    }

    /// Finds the token in `text`, which may have prompts and other words around it.
    fn parse(text: &str) -> Result<Token> {
        // Word processors put a dash in the place of two hyphens, or of one.
        let readings = [digits(text, "--"), digits(text, "-")];
        if !readings.iter().any(|digits| has_prefix(digits)) {
            return Err(format!(
                "there is no token, which starts with {NODE_PREFIX} or {GATEWAY_PREFIX}, in what was given. \
                 `redis-raft token` on a node prints one"
            ));
        }
        let mut found = Vec::new();
        for (digits, prefix) in readings.iter().flat_map(|it| [(it, NODE_PREFIX), (it, GATEWAY_PREFIX)]) {
            let rests = digits.match_indices(prefix).map(|(start, _)| &digits[start + prefix.len()..]);
            let rests = rests.filter(|rest| rest.starts_with(ARRAY_START)).take(MAX_STARTS);
            found.extend(rests.filter_map(fields).map(|fields| (prefix, fields)));
        }
        let damaged =
            "the token is cut off or damaged: copy all of it, or have `redis-raft token` print a new one";
        let (prefix, fields) = found.first().ok_or(damaged)?;
        if found.iter().any(|other| *other != found[0]) {
            return Err("there are several tokens in what was given: give only one".into());
        }
        if fields.first().is_some_and(|version| version != b"1" && version != b"2") {
            return Err("the token is of a later release: install that release here".into());
        }
        let token = Token::from_fields(prefix, fields).ok_or(damaged)?;
        match token.seeds.len() {
            ..=MAX_SEEDS => Ok(token),
            count => Err(format!(
                "the token names {count} nodes, and {MAX_SEEDS} are the most: have `redis-raft token` print a new one"
            )),
        }
    }

    fn from_fields(prefix: &str, fields: &[Vec<u8>]) -> Option<Token> {
        let text = |field: &Vec<u8>| String::from_utf8(field.clone()).ok();
        let [version, name, seeds, user, password, third, fourth, trusted @ ..] = fields else { return None };
        let (kind, secret) = match prefix {
            NODE_PREFIX => (Kind::Node { has_cluster_clients: fourth == CLUSTER_CLIENTS }, third.clone()),
            _ => (Kind::Gateway { program: text(third)? }, fourth.clone()),
        };
        Some(Token {
            name: text(name)?,
            seeds: Address::parse_list(&text(seeds)?).ok().filter(|seeds| !seeds.is_empty())?,
            trusted: trusted.iter().map(|der| der.clone().into()).collect(),
            login: Login { user: text(user)?, password: text(password)? },
            kind,
            secret: if version == b"1" { Secret::Itself(secret) } else { Secret::Key(secret) },
        })
    }
}

fn has_prefix(digits: &str) -> bool {
    digits.contains(NODE_PREFIX) || digits.contains(GATEWAY_PREFIX)
}

/// The characters of `text` that a token can have, without a terminal's colours and the line ends of a JSON string.
fn digits(text: &str, dash: &str) -> String {
    let text = text.replace("\\n", "").replace("\\r", "");
    let mut pieces = text.split("\x1b[");
    let first = pieces.next();
    let uncoloured = pieces.filter_map(|it| Some(it.split_once(|end: char| end.is_ascii_alphabetic())?.1));
    let text: String = first.into_iter().chain(uncoloured).collect();
    let mut text =
        text.replace(['\u{2010}', '\u{2011}', '\u{2212}'], "-").replace(['\u{2013}', '\u{2014}'], dash);
    text.retain(|letter| letter.is_ascii_alphanumeric() || letter == '-' || letter == '_');
    text
}

/// The fields of the array with which `digits` begin, if its checksum is right. What follows is ignored.
fn fields(digits: &str) -> Option<Vec<Vec<u8>>> {
    let filled = format!("{digits}AAA");
    let bytes = URL_SAFE_NO_PAD.decode(&filled[..filled.len() / 4 * 4]).ok()?;
    let fields = parse_reply(&bytes).ok()??.0.into_strings()?;
    digits.starts_with(&seal("", &Vec::from_iter(fields.iter().map(Vec::as_slice)))).then_some(fields)
}

fn read_stdin() -> std::io::Result<String> {
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return read_text(stdin);
    }
    note("Paste the token, and press Enter:");
    let mut text = String::new();
    // A pasted token may have several lines. An empty line ends one that stays incomplete.
    while stdin.read_line(&mut text)? > 1 && Token::parse(&text).is_err() {}
    Ok(text)
}

fn read_file(path: &Path) -> std::io::Result<String> {
    read_text(std::fs::File::open(path)?)
}

fn read_text(source: impl Read) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    source.take(MAX_INPUT_BYTES).read_to_end(&mut bytes)?;
    Ok(redisraft_text::file::text(&bytes)?)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn login(user: &str, password: &str) -> Login {
        Login { user: user.into(), password: password.into() }
    }

    fn node_token() -> Token {
        Token {
            name: "shop".into(),
            seeds: Address::parse_list("a,b:7000,fd00::1").unwrap(),
            // These bytes are written as hyphens.
            trusted: vec![[[0xfb, 0xef, 0xbe].repeat(2), vec![0]].concat().repeat(60).into()],
            login: login("default", "pa$s \"word\""),
            kind: Kind::Node { has_cluster_clients: true },
            secret: Secret::Key(vec![2; 32]),
        }
    }

    #[test]
    fn a_token_is_found_however_it_was_pasted_or_saved() {
        let (token, text) = (node_token(), node_token().encode());
        let lines: Vec<_> = text.as_bytes().chunks(80).map(|line| str::from_utf8(line).unwrap()).collect();
        for pasted in [
            text.clone(),
            format!("\u{feff}{text}\r\n"),
            format!("Run this:\n\n    redis-raft join '{text}'\n\nKeep it secret.\n"),
            lines.join("\r\n  "),
            lines.join(" \\\n"),
            lines.join("\n> "),
            format!("{{\"stdout\": \"{}\\n\"}}", lines.join("\\n")),
            format!(
                "root@raft-node-1:~# redis-raft token\n{text}\nroot@raft-node-1:~# redis-raft join {text}"
            ),
            lines.join("\x1b[0m\n\x1b[0;33m"),
            text.replace('-', "-\n"),
            text.replace("--", "\u{2013}"),
            text.replace('-', "\u{2011}"),
        ] {
            assert_eq!(Token::parse(&pasted).as_ref(), Ok(&token), "{pasted}");
        }
        let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(Token::parse(&read_text(utf16.as_slice()).unwrap()), Ok(token));
    }

    #[test]
    fn a_token_is_read_from_each_saved_form_of_its_file_and_a_file_that_is_no_text_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let words = [file.path().display().to_string()];
        for bytes in redisraft_text::file::saved_forms(&(node_token().encode() + "\n")) {
            std::fs::write(&file, &bytes).unwrap();
            assert_eq!(Token::read(&words), Ok(node_token()), "{bytes:?}");
        }
        std::fs::write(&file, b"r\0a\0f\0t\0").unwrap();
        assert!(Token::read(&words).unwrap_err().contains(&format!("{}: it is not text", words[0])));
    }

    #[test]
    fn a_token_that_is_cut_or_changed_anywhere_is_refused() {
        let text = node_token().encode();
        for position in NODE_PREFIX.len()..text.len() {
            let other = if &text[position..=position] == "A" { "B" } else { "A" };
            for wrong in
                [text[..position].into(), format!("{}{other}{}", &text[..position], &text[position + 1..])]
            {
                assert!(Token::parse(&wrong).unwrap_err().contains("cut off or damaged"), "at {position}");
            }
        }
    }

    #[test]
    fn two_tokens_and_too_many_seeds_are_refused() {
        let seeds = (1..=40_000).map(|port| Address { host: "a".into(), port }).collect();
        let long = Token { seeds, ..node_token() }.encode();
        assert!(Token::parse(&long).unwrap_err().contains("names 40000 nodes"));
        assert!(Token::parse(&format!("{} {long}", node_token().encode())).unwrap_err().contains("several"));
    }

    /// Tokens are kept in vaults, so those of version 1 must work with every later release.
    #[test]
    fn the_fields_of_version_1_stay_in_their_places() {
        let text = seal(GATEWAY_PREFIX, &[b"1", b"shop", b"a:6379", b"g", b"one", b"app", b"two", b"der"]);
        let kept = "raft-gateway-KjgNCiQxDQoxDQokNA0Kc2hvcA0KJDYNCmE6NjM3OQ0KJDENCmcNCiQzD\
                    QpvbmUNCiQzDQphcHANCiQzDQp0d28NCiQzDQpkZXINCsECny0";
        assert_eq!(text, kept);
        let token = Token {
            name: "shop".into(),
            seeds: Address::parse_list("a").unwrap(),
            trusted: vec![b"der".to_vec().into()],
            login: login("g", "one"),
            kind: Kind::Gateway { program: "app".into() },
            secret: Secret::Itself(b"two".into()),
        };
        assert_eq!(Token::parse(&text), Ok(token));
        let fields: [&[u8]; 8] = [
            b"1",
            b"shop",
            b"a:6379,b:7000,[fd00::1]:6379",
            b"default",
            b"pa$s \"word\"",
            &[2; 138],
            b"cluster-clients",
            &node_token().trusted[0],
        ];
        let token = Token { secret: Secret::Itself(vec![2; 138]), ..node_token() };
        assert_eq!(Token::parse(&seal(NODE_PREFIX, &fields)), Ok(token));
        assert!(Token::parse(&seal(NODE_PREFIX, &[b"3"])).unwrap_err().contains("later release"));
    }

    proptest! {
        #[test]
        fn any_fields_with_a_valid_checksum_give_an_error_or_a_token_that_is_written_back(
            rest in prop::collection::vec(prop_oneof!["[a-c:, \n]{0,4}".prop_map(String::into_bytes), any::<Vec<u8>>()], 0..9),
            prefix in prop::sample::select(vec![NODE_PREFIX, GATEWAY_PREFIX]),
        ) {
            let fields: Vec<&[u8]> = [&b"2"[..]].into_iter().chain(rest.iter().map(Vec::as_slice)).collect();
            if let Ok(token) = Token::parse(&seal(prefix, &fields)) {
                let text = token.encode();
                prop_assert_eq!(Token::parse(&text), Ok(token));
            }
        }

        #[test]
        fn arbitrary_text_is_no_token(text in "(.{0,9}raft-(node|gateway)-)?.{0,200}") {
            prop_assert!(Token::parse(&text).is_err());
        }
    }
}
