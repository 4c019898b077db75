//! Tokens, which carry all that a further machine needs, so that `join` and `gateway` call no service for it.
//!
//! A token is a prefix that names its kind, and then base64url of a RESP array and that array's CRC-32. The array has
//! the version, the cluster's name, its seeds, four fields that depend on the kind, and the trusted certificates.

use std::io::{ErrorKind, IsTerminal, Read};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use redisraft_resp::{encode_command, parse_reply};

use crate::address::{self, Address};
use crate::certificates::{Authority, Certificates};
use crate::connection::Login;
use crate::{Result, note};

const NODE_PREFIX: &str = "raft-node-";
const GATEWAY_PREFIX: &str = "raft-gateway-";
const VERSION: &[u8] = b"1";
const CLUSTER_CLIENTS: &[u8] = b"cluster-clients";
/// A token with an authority of RSA-4096 has about 5 KB.
const MAX_INPUT_BYTES: u64 = 1 << 20;

/// All that the nodes of a cluster have in common. Whoever has it can do anything in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeToken {
    pub name: String,
    pub seeds: Vec<Address>,
    pub authority: Authority,
    pub administrator: Login,
    pub has_cluster_clients: bool,
}

/// What a gateway needs. It has neither the administrator's password nor the authority's key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayToken {
    pub name: String,
    pub seeds: Vec<Address>,
    pub trusted: Certificates,
    pub gateway: Login,
    pub program: Login,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Token {
    Node(NodeToken),
    Gateway(GatewayToken),
}

impl NodeToken {
    pub fn encode(&self) -> String {
        let Login { user, password } = &self.administrator;
        let clients = if self.has_cluster_clients { CLUSTER_CLIENTS } else { b"" };
        let own = [user.as_bytes(), password.as_bytes(), &self.authority.key, clients];
        encode(NODE_PREFIX, &self.name, &self.seeds, own, &self.authority.trusted)
    }

    pub fn read(words: &[String]) -> Result<NodeToken> {
        match Token::read(words)? {
            Token::Node(token) => Ok(token),
            Token::Gateway(_) => Err("this token is for `redis-raft gateway`. `redis-raft token` on a node \
                                      prints the one for further nodes"
                .into()),
        }
    }
}

impl GatewayToken {
    pub fn encode(&self) -> String {
        let own = [&self.gateway.user, &self.gateway.password, &self.program.user, &self.program.password];
        encode(GATEWAY_PREFIX, &self.name, &self.seeds, own.map(|text| text.as_bytes()), &self.trusted)
    }

    pub fn read(words: &[String]) -> Result<GatewayToken> {
        match Token::read(words)? {
            Token::Gateway(token) => Ok(token),
            Token::Node(_) => Err("this token is for `redis-raft join`, and has the administrator's password: \
                                   keep it off this machine. `redis-raft token --gateway` on a node prints one \
                                   for a gateway"
                .into()),
        }
    }
}

fn encode(prefix: &str, name: &str, seeds: &[Address], own: [&[u8]; 4], trusted: &Certificates) -> String {
    let seeds = address::joined(seeds);
    let mut fields = vec![VERSION, name.as_bytes(), seeds.as_bytes()];
    fields.extend(own);
    fields.extend(trusted.iter().map(|certificate| certificate.as_ref()));
    seal(prefix, &fields)
}

fn seal(prefix: &str, fields: &[&[u8]]) -> String {
    let mut bytes = Vec::new();
    encode_command(&mut bytes, fields);
    bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
    format!("{prefix}{}", URL_SAFE_NO_PAD.encode(bytes))
}

impl Token {
    /// `words` are the token, which a terminal may have broken into lines, or the name of a file, or `-`, or nothing.
    fn read(words: &[String]) -> Result<Token> {
        let given = words.join(" ");
        let text = match given.as_str() {
            "" | "-" => read_stdin().map_err(|error| format!("cannot read the token from stdin: {error}"))?,
            name => match read_file(Path::new(name)) {
                Ok(text) => text,
                Err(error) if error.kind() == ErrorKind::InvalidData => {
                    return Err(format!("cannot read {name}: {error}"));
                }
                // The name of a file may look like the start of a token, so the file is tried first.
                Err(_) if name.contains(NODE_PREFIX) || name.contains(GATEWAY_PREFIX) => given,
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

    /// Finds the token in `text`, which may have the words of a command before it, and quotes around it.
    fn parse(text: &str) -> Result<Token> {
        let starts = [NODE_PREFIX, GATEWAY_PREFIX].map(|prefix| Some((text.find(prefix)?, prefix)));
        let (start, prefix) = starts.into_iter().flatten().min().ok_or_else(|| {
            format!(
                "there is no token, which starts with {NODE_PREFIX} or {GATEWAY_PREFIX}, in what was given. \
                 `redis-raft token` on a node prints it"
            )
        })?;
        let damaged =
            || "the token is cut off or damaged: copy all of it, or have `redis-raft token` print it again";
        let fields = fields(&text[start + prefix.len()..]).ok_or_else(damaged)?;
        if fields.first().is_some_and(|version| version != VERSION) {
            return Err("the token is of a later release: install that release here".into());
        }
        Token::from_fields(prefix, &fields).ok_or_else(|| damaged().into())
    }

    fn from_fields(prefix: &str, fields: &[Vec<u8>]) -> Option<Token> {
        let text = |field: &Vec<u8>| String::from_utf8(field.clone()).ok();
        let login = |user, password| Some(Login { user: text(user)?, password: text(password)? });
        let [_, name, seeds, user, password, third, fourth, trusted @ ..] = fields else { return None };
        let (name, first) = (text(name)?, login(user, password)?);
        let seeds = Address::parse_list(&text(seeds)?).ok().filter(|seeds| !seeds.is_empty())?;
        let trusted = trusted.iter().map(|der| der.clone().into()).collect();
        Some(match prefix {
            NODE_PREFIX => Token::Node(NodeToken {
                name,
                seeds,
                authority: Authority { trusted, key: third.clone() },
                administrator: first,
                has_cluster_clients: fourth == CLUSTER_CLIENTS,
            }),
            _ => Token::Gateway(GatewayToken {
                name,
                seeds,
                trusted,
                gateway: first,
                program: login(third, fourth)?,
            }),
        })
    }
}

/// Joins the lines of `text` until they are a whole array with its checksum. What follows is ignored.
fn fields(text: &str) -> Option<Vec<Vec<u8>>> {
    let is_digit = |letter: char| letter.is_ascii_alphanumeric() || letter == '-' || letter == '_';
    let mut digits = String::new();
    // A token of 8 KB in a terminal of 40 columns has this many lines.
    text.split(|letter| !is_digit(letter)).filter(|piece| !piece.is_empty()).take(200).find_map(|piece| {
        digits.push_str(piece);
        let bytes = URL_SAFE_NO_PAD.decode(&digits).ok()?;
        let (array, checksum) = bytes.split_last_chunk()?;
        (crc32fast::hash(array) == u32::from_be_bytes(*checksum)).then_some(())?;
        parse_reply(array).ok()??.0.into_strings()
    })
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

    fn node_token() -> NodeToken {
        NodeToken {
            name: "shop".into(),
            seeds: Address::parse_list("a,b:7000,fd00::1").unwrap(),
            authority: Authority { trusted: vec![vec![1; 400].into()], key: vec![2; 138] },
            administrator: login("default", "pa$s \"word\""),
            has_cluster_clients: true,
        }
    }

    #[test]
    fn a_token_is_found_however_it_was_pasted_or_saved() {
        let (token, text) = (Token::Node(node_token()), node_token().encode());
        let lines: Vec<_> = text.as_bytes().chunks(80).map(|line| str::from_utf8(line).unwrap()).collect();
        for pasted in [
            text.clone(),
            format!("\u{feff}{text}\r\n"),
            format!("Run this:\n\n    redis-raft join '{text}'\n\nKeep it secret.\n"),
            lines.join("\r\n  "),
            lines.join(" \\\n"),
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
            assert_eq!(NodeToken::read(&words), Ok(node_token()), "{bytes:?}");
        }
        std::fs::write(&file, b"r\0a\0f\0t\0").unwrap();
        assert!(NodeToken::read(&words).unwrap_err().contains(&format!("{}: it is not text", words[0])));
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

    /// Tokens are kept in vaults, so those of version 1 must work with every later release.
    #[test]
    fn the_fields_of_version_1_stay_in_their_places() {
        let text = seal(GATEWAY_PREFIX, &[b"1", b"shop", b"a:6379", b"g", b"one", b"app", b"two", b"der"]);
        let kept = "raft-gateway-KjgNCiQxDQoxDQokNA0Kc2hvcA0KJDYNCmE6NjM3OQ0KJDENCmcNCiQzD\
                    QpvbmUNCiQzDQphcHANCiQzDQp0d28NCiQzDQpkZXINCsECny0";
        assert_eq!(text, kept);
        let token = GatewayToken {
            name: "shop".into(),
            seeds: Address::parse_list("a").unwrap(),
            trusted: vec![b"der".to_vec().into()],
            gateway: login("g", "one"),
            program: login("app", "two"),
        };
        assert_eq!((token.encode(), Token::parse(&text)), (text.clone(), Ok(Token::Gateway(token))));
        let fields: [&[u8]; 8] = [
            b"1",
            b"shop",
            b"a:6379,b:7000,[fd00::1]:6379",
            b"default",
            b"pa$s \"word\"",
            &[2; 138],
            b"cluster-clients",
            &[1; 400],
        ];
        assert_eq!(node_token().encode(), seal(NODE_PREFIX, &fields));
        assert!(Token::parse(&seal(NODE_PREFIX, &[b"2"])).unwrap_err().contains("later release"));
    }

    proptest! {
        #[test]
        fn any_fields_with_a_valid_checksum_give_an_error_or_a_token_that_is_written_back(
            rest in prop::collection::vec(prop_oneof!["[a-c:, \n]{0,4}".prop_map(String::into_bytes), any::<Vec<u8>>()], 0..9),
            prefix in prop::sample::select(vec![NODE_PREFIX, GATEWAY_PREFIX]),
        ) {
            let fields: Vec<&[u8]> = [VERSION].into_iter().chain(rest.iter().map(Vec::as_slice)).collect();
            if let Ok(token) = Token::parse(&seal(prefix, &fields)) {
                let text = match &token {
                    Token::Node(token) => token.encode(),
                    Token::Gateway(token) => token.encode(),
                };
                prop_assert_eq!(Token::parse(&text), Ok(token));
            }
        }

        #[test]
        fn arbitrary_text_is_no_token(text in "(.{0,9}raft-(node|gateway)-)?.{0,200}") {
            prop_assert!(Token::parse(&text).is_err());
        }
    }
}
