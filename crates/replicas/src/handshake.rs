//! The commands with which a replica introduces itself, up to `PSYNC` or `SYNC`.

use crate::HANDSHAKE_TIMEOUT;
use redisraft_resp::{Limits, parse_command};
use std::io::{self, ErrorKind};
use std::time::Instant;

/// The options that a replica has requested.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Wish {
    /// `false` for `SYNC`, which is answered by the dump alone, without an id and offset.
    pub is_psync: bool,
    /// The replication id and offset that the replica has reached.
    pub position: Option<(String, u64)>,
    pub is_dump_only: bool,
}

/// A replica's connection, and the local server that knows its rights. An error text is the reply.
pub trait Connection {
    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<usize>;
    fn send(&mut self, bytes: &[u8]) -> io::Result<()>;
    fn authenticate(&mut self, user: &str, password: &str) -> Result<String, String>;
    /// Checks the password, `protected-mode` and the right to `PSYNC`.
    fn check_rights(&self) -> Result<(), String>;
    /// The reply to `INFO`, with the offset that a replica shows when it has everything.
    fn info(&mut self) -> Result<String, String>;
}

/// Answers commands until the stream is requested by a user who has the right to it.
pub fn run(session: &mut impl Connection) -> io::Result<Wish> {
    let (deadline, mut input, mut wish) = (Instant::now() + HANDSHAKE_TIMEOUT, Vec::new(), Wish::default());
    loop {
        let words = read_command(session, &mut input, deadline)?;
        let Some((name, arguments)) = words.split_first() else { continue };
        let reply = match (name.to_ascii_lowercase().as_str(), arguments) {
            ("ping", []) => Ok("+PONG".into()),
            ("auth", [password]) => session.authenticate("default", password),
            ("auth", [user, password]) => session.authenticate(user, password),
            ("replconf", options) => configure(&mut wish, options),
            ("info", _) => session.check_rights().and_then(|()| session.info()),
            ("psync", [_, _]) | ("sync", []) => match session.check_rights() {
                Ok(()) => {
                    return Ok(Wish {
                        is_psync: !arguments.is_empty(),
                        position: position(arguments),
                        ..wish
                    });
                }
                Err(error) => Err(error),
            },
            _ => Err("ERR this is raft.replication-port, which serves replicas and redis-cli --rdb".into()),
        };
        session.send(format!("{}\r\n", reply.unwrap_or_else(|error| format!("-{error}"))).as_bytes())?;
    }
}

/// `PSYNC` names the next byte that the replica wants, counted from 1.
fn position(arguments: &[String]) -> Option<(String, u64)> {
    let [replid, next] = arguments else { return None };
    Some((replid.clone(), next.parse::<u64>().ok()?.checked_sub(1)?))
}

fn configure(wish: &mut Wish, options: &[String]) -> Result<String, String> {
    for pair in options.as_chunks::<2>().0 {
        match (pair[0].to_ascii_lowercase().as_str(), pair[1].as_str()) {
            ("rdb-only", value) => wish.is_dump_only = value == "1",
            // `redis-cli --replica` asks for an empty dump, and discards whichever it gets.
            ("rdb-filter-only", "") => {}
            ("rdb-filter-only", _) => {
                return Err(
                    "ERR not supported: a dump holds everything; use FUNCTION DUMP for functions alone"
                        .into(),
                );
            }
            (option, _) if redisraft_net::changes_no_stream(option.as_bytes()) => {}
            _ => return Err("ERR Unrecognized REPLCONF option".into()),
        }
    }
    Ok("+OK".into())
}

fn read_command(
    session: &mut impl Connection,
    input: &mut Vec<u8>,
    deadline: Instant,
) -> io::Result<Vec<String>> {
    let (limits, mut ranges, mut piece) = (Limits::UNAUTHENTICATED, Vec::new(), [0; 1024]);
    while Instant::now() < deadline {
        let error = match parse_command(input, &limits, &mut ranges) {
            Ok(Some(length)) => {
                let words = ranges
                    .into_iter()
                    .map(|range| String::from_utf8_lossy(&input[range]).into_owned())
                    .collect();
                input.drain(..length);
                return Ok(words);
            }
            Ok(None) => (input.len() > limits.max_frame_bytes).then(|| "the command is too long".to_string()),
            Err(error) => Some(error.to_string()),
        };
        if let Some(error) = error {
            session
                .send(format!("-ERR Protocol error: {}\r\n", error.replace(['\r', '\n'], " ")).as_bytes())?;
            return Err(io::Error::other(error));
        }
        match session.receive(&mut piece)? {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            length => input.extend_from_slice(&piece[..length]),
        }
    }
    Err(ErrorKind::TimedOut.into())
}
