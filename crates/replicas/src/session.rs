//! One external replica: its rights, its dump, and its stream.

use crate::Port;
use crate::handshake::{Connection, Wish};
use redisraft_model::bridge::ToRuntime;
use redisraft_model::bridge::replicas::{Base, Chunk, Cursor, ReplicaRequest, Reply};
use redisraft_model::shared_config;
use redisraft_net::BlockingStream;
use redisraft_net::client::{CallError, Client, ErrorCode, RetryPolicy, Retryability, SystemClock, retry};
use redisraft_storage::log::disk::Mode;
use redisraft_storage::snapshot::{Label, config_field, copy_with_config};
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// A replica that neither reads nor sends anything for this long is cut off, as by a stock master's `repl-timeout`.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How often a waiting thread looks at its socket.
const PERIOD: Duration = Duration::from_secs(1);
/// How often the user's rights are checked again.
const RIGHTS_PERIOD: Duration = Duration::from_secs(5);
/// Shorter chunks are sent in one write, and followed by `PAUSE`, because each request wakes the raft thread.
const SHORT_BYTES: usize = 64 << 10;
const PAUSE: Duration = Duration::from_millis(1);
/// A replica keeps its position after this error, and asks again.
const TRY_AGAIN: &str = "NOMASTERLINK";
/// Asks for the rights as the server knows them, without a confirmation by the cluster.
const AS_KNOWN: &str = "-1";

pub(super) struct Session<'p> {
    port: &'p Port,
    replica: u64,
    stream: BlockingStream,
    remote: SocketAddr,
    /// A client of the local server with the replica's credentials.
    user: Client,
    looked_at: Instant,
    /// When the rights were last confirmed for the stream. `None` during the handshake.
    checked_at: Option<Instant>,
    /// How often the shared users had changed before the rights were last checked.
    user_changes: u64,
}

impl<'p> Session<'p> {
    pub fn new(
        port: &'p Port,
        replica: u64,
        stream: BlockingStream,
        remote: SocketAddr,
        user: Client,
    ) -> Self {
        let user_changes = port.bridge.user_changes();
        Session {
            port,
            replica,
            stream,
            remote,
            user,
            looked_at: Instant::now(),
            checked_at: None,
            user_changes,
        }
    }

    /// With `confirm` the server asks the cluster as well, because it may not know yet that the user is deleted (N14).
    /// The reason of an error is the reply for the replica. Only a refusal of the user is permanent.
    fn ask_for_rights(&self, how: &str) -> Result<(), CallError> {
        let origin = if self.remote.ip().to_canonical().is_loopback() { "local" } else { "remote" };
        match self.user.ask(&self.port.server.to_string(), &["RAFT.ACL", "PSYNC", origin, how]) {
            Ok(redisraft_resp::Reply::Status(_)) => Ok(()),
            Ok(redisraft_resp::Reply::Error(reply)) => Err(match ErrorCode::of(&reply) {
                code if code.lacks_rights() || code == ErrorCode::Denied => {
                    CallError::of_reply(&reply).with_retryability(Retryability::Permanent)
                }
                _ => CallError::transient(format_args!(
                    "{TRY_AGAIN} the server cannot check rights now: {reply}"
                )),
            }),
            Ok(_) | Err(_) => {
                Err(CallError::transient(format_args!("{TRY_AGAIN} the server does not answer")))
            }
        }
    }

    /// Serves the replica until it leaves, and logs why it did.
    pub fn replicate(mut self, wish: Wish) {
        let (counters, remote) = (&self.port.counters, self.remote);
        self.checked_at = Some(Instant::now());
        counters.replicas.fetch_add(1, Relaxed);
        let result = self
            .synchronize(&wish)
            .and_then(|cursor| if wish.is_dump_only { Ok(()) } else { self.follow(cursor) });
        counters.replicas.fetch_sub(1, Relaxed);
        match result {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::TimedOut => {
                counters.too_slow.fetch_add(1, Relaxed);
                log::warn!(
                    "replica {remote} is too slow, and was cut off: {error}. Speed up its link, or raise raft.log-keep-size"
                );
            }
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                log::error!("replica {remote} gets no dump: {error}")
            }
            Err(error) => log::info!("replica {remote} is disconnected: {error}"),
        }
    }

    fn synchronize(&mut self, wish: &Wish) -> io::Result<Cursor> {
        if let Err(error) = self.ask_for_rights("confirm") {
            return self.send(format!("-{error}\r\n").as_bytes()).and(Err(io::Error::other(error)));
        }
        // A replica takes empty lines as signs of life while it waits for the answer.
        match self.ask(ReplicaRequest::Start(wish.position.clone()), b"\n") {
            Ok(Reply::Continue(cursor)) => {
                log::info!("replica {} continues at entry {}", self.remote, cursor.index);
                self.port.counters.partial_syncs.fetch_add(1, Relaxed);
                self.send(b"+CONTINUE\r\n").map(|()| cursor)
            }
            Ok(Reply::Base(base)) => {
                self.send_dump(&base, wish).map(|()| Cursor { index: base.about.id.index + 1, skip: 0 })
            }
            Ok(other) => unreachable!("{other:?} does not start a stream"),
            Err(error) => self.send(format!("-{TRY_AGAIN} {error}\r\n").as_bytes()).and(Err(error)),
        }
    }

    fn send_dump(&mut self, Base { about, replid, offset, time_ms }: &Base, wish: &Wish) -> io::Result<()> {
        let (id, path) = (about.id, self.port.log_directory.join(about.file_name()));
        let file = self.port.disk.open(&path, Mode::Read)?;
        let (time, offset) =
            (Label::time(time_ms.map(|time_ms| (time_ms / 1000) as i64)), offset.to_string());
        // The `repl-` fields replace those of the local server's own stream. A replica that starts from this dump continues.
        let further = [
            ("raft-time", time.as_str()),
            ("repl-stream-db", "0"),
            ("repl-id", replid),
            ("repl-offset", &offset),
        ];
        let label =
            Label { cluster_id: about.cluster_id.clone(), index: id.index, term: id.term }.encode(&further);
        log::info!("replica {} is sent the dataset of entry {} (time: {time})", self.remote, id.index);
        self.port.counters.full_syncs.fetch_add(1, Relaxed);
        let answer = if wish.is_psync { format!("+FULLRESYNC {replid} {offset}\r\n") } else { String::new() };
        let config = config_field(shared_config::backed_up(&about.members));
        self.send(format!("{answer}${}\r\n", id.bytes + (config.len() + label.len()) as u64).as_bytes())?;
        let mut failure = ErrorKind::InvalidData;
        let send = |bytes: &[u8]| self.send(bytes).inspect_err(|error| failure = error.kind());
        copy_with_config(&file, &path, id, (&config, &label), send)
            .map_err(|error| io::Error::new(failure, error.to_string()))
    }

    fn follow(&mut self, Cursor { mut index, mut skip }: Cursor) -> io::Result<()> {
        loop {
            let reply = self.ask(ReplicaRequest::Chunk(index), b"")?;
            if matches!(reply, Reply::Chunk(Chunk::Ended)) {
                return Err(io::Error::other(
                    "it must load the dataset anew, as the log begins another stream",
                ));
            }
            let Reply::Chunk(Chunk::Entries(mut payloads)) = reply else {
                let reason =
                    format!("it needs entry {index}, which was purged; raft.log-keep-size keeps more");
                return Err(io::Error::new(ErrorKind::TimedOut, reason));
            };
            index += payloads.len() as u64;
            payloads[0] = payloads[0].slice(std::mem::take(&mut skip)..);
            // Only the last entry of a chunk can be long.
            let long = payloads.pop_if(|payload| payload.len() >= SHORT_BYTES).unwrap_or_default();
            let short = payloads.concat();
            self.send(&short)?;
            self.send(&long)?;
            if short.len() + long.len() < SHORT_BYTES {
                std::thread::sleep(PAUSE);
            }
        }
    }

    /// Waits for the raft thread's reply, and sends `sign_of_life` meanwhile.
    fn ask(&mut self, request: ReplicaRequest, sign_of_life: &[u8]) -> io::Result<Reply> {
        let (reply, receiver) = channel();
        self.port.bridge.tell_raft(ToRuntime::Replica { replica: self.replica, request, reply });
        loop {
            match receiver.recv_timeout(PERIOD) {
                Ok(Reply::Refused(reason)) => return Err(io::Error::other(reason)),
                Ok(reply) => return Ok(reply),
                Err(RecvTimeoutError::Timeout) => self.send(sign_of_life)?,
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(io::Error::other("this node is not a member of a cluster"));
                }
            }
        }
    }

    /// Fails if the replica has left or has lost its rights. Returns whether it has sent anything.
    fn look(&mut self) -> io::Result<bool> {
        // Nothing is sent between a change of the shared users and the next check.
        let user_changes = self.port.bridge.user_changes();
        if self.checked_at.is_some() && user_changes != self.user_changes {
            let timeout = TIMEOUT.saturating_sub(self.looked_at.elapsed());
            let policy = RetryPolicy { timeout, pause: PERIOD, retries: CallError::is_transient };
            retry(policy, &SystemClock, || self.ask_for_rights(AS_KNOWN)).map_err(io::Error::other)?;
            self.user_changes = user_changes;
        }
        let Some(checked_at) = self.checked_at.filter(|_| self.looked_at.elapsed() >= PERIOD) else {
            return Ok(false);
        };
        self.looked_at = Instant::now();
        if checked_at.elapsed() >= RIGHTS_PERIOD {
            if let Some(error) = self.ask_for_rights(AS_KNOWN).err().filter(|error| !error.is_transient()) {
                return Err(io::Error::other(error));
            }
            self.checked_at = Some(Instant::now());
        }
        self.stream.discard_input()
    }
}

impl Connection for Session<'_> {
    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.read(buffer)
    }

    fn authenticate(&mut self, user: &str, password: &str) -> Result<String, String> {
        self.user.credentials = Some((user.into(), password.into()));
        match self.ask_for_rights(AS_KNOWN) {
            Err(error) if error.code() != Some(ErrorCode::NoPerm) => Err(error.into()),
            _ => Ok("+OK".into()),
        }
    }

    fn check_rights(&self) -> Result<(), String> {
        Ok(self.ask_for_rights(AS_KNOWN)?)
    }

    fn info(&mut self) -> Result<String, String> {
        let mut text = "# Replication\r\nrole:master\r\n".to_string();
        let reply =
            self.ask(ReplicaRequest::Position, b"").map_err(|error| format!("{TRY_AGAIN} {error}"))?;
        if let Reply::Position(Some((replid, offset))) = reply {
            text += &format!("master_replid:{replid}\r\nmaster_repl_offset:{offset}\r\n");
        }
        Ok(format!("${}\r\n{text}", text.len()))
    }

    fn send(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        let mut alive_at = Instant::now();
        while alive_at.elapsed() < TIMEOUT {
            redisraft_storage::halt::pass();
            // A replica that loads its dump reads nothing, but sends empty lines.
            if self.look()? {
                alive_at = Instant::now();
            }
            match if bytes.is_empty() { self.stream.flush().map(|()| 0) } else { self.stream.write(bytes) } {
                Ok(_) if bytes.is_empty() => return Ok(()),
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(length) => (bytes, alive_at) = (&bytes[length..], Instant::now()),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(error) => return Err(error),
            }
        }
        Err(io::Error::new(ErrorKind::TimedOut, format!("it has read nothing for {} s", TIMEOUT.as_secs())))
    }
}
