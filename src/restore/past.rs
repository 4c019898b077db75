//! The second server, which loads the past and hands out its keys.
//!
//! It is this server's own program with the other modules, but without this one. It listens only on a Unix socket in a
//! private directory, and the kernel ends it with the thread that has started it.

use super::files::failed;
use super::history::{Check, PERIOD};
use super::ownership::{map_in, was_own, MAP_DATABASE};
use super::platform::Stream;
use super::program;
use super::records::{flatten, Record};
use super::retries::Retries;
use super::stage::{is_kept, seal, SEAL_KEY};
use crate::model::tree::Tree;
use crate::resp::encode_command;
use crate::server::once;
use crate::server::slots::{self, Map};
use crate::text::number;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The name of the file that the server loads.
pub const PAST_FILE: &str = "appendonly.aof";
/// The settings that decide what a command of the log does, or how a value is encoded. The last are those of modules.
pub const COPIED_SETTINGS: [&str; 13] = [
    "databases",
    "rdbcompression",
    "proto-max-bulk-len",
    "hash-max-listpack-*",
    "set-max-*",
    "zset-max-listpack-*",
    "list-max-listpack-size",
    "list-compress-depth",
    "stream-node-max-*",
    "hll-sparse-max-bytes",
    "bf-*",
    "cf-*",
    "ts-*",
];
const OWN_SETTINGS: &str = "port 0\nunixsocket socket\nunixsocketperm 600\nsave \"\"\nappendonly yes\nappendfsync no\n\
                            aof-load-truncated no\nauto-aof-rewrite-percentage 0\ncrash-memcheck-enabled no\nloglevel warning\n";
/// A server that takes longer for one reply is given up.
const TIMEOUT: Duration = Duration::from_secs(600);

/// What the second server needs to be like this one.
pub struct Recipe {
    /// Lines of its configuration, as words.
    lines: Vec<Vec<Vec<u8>>>,
    /// An address in the code of this server's program.
    code_address: usize,
}

/// Leaves out this module, and those that a server loads by itself.
fn load_line(module: &Tree) -> Option<Vec<Vec<u8>>> {
    let (Tree::Text(name), Tree::Text(path)) = (module.field("name")?, module.field("path")?) else {
        return None;
    };
    if path.is_empty() || name == "lua" || name == "raft" || name.starts_with("raft-again") {
        return None;
    }
    let path = if path.contains('/') { std::path::absolute(path).ok()? } else { Path::new(path).into() };
    let mut line = vec![b"loadmodule".to_vec(), path.into_os_string().into_vec()];
    if let Some(Tree::Array(arguments)) = module.field("args") {
        line.extend(arguments.iter().filter_map(|word| match word {
            Tree::Text(word) => Some(word.clone().into_bytes()),
            _ => None,
        }));
    }
    Some(line)
}

impl Recipe {
    /// From the replies to `CONFIG GET` of [`COPIED_SETTINGS`], and to `MODULE LIST`.
    pub fn new(settings: &[Vec<u8>], modules: &Tree, code_address: usize) -> Recipe {
        let is_set = |pair: &&[Vec<u8>]| !pair[1].is_empty();
        let mut lines: Vec<_> = settings.chunks_exact(2).filter(is_set).map(<[_]>::to_vec).collect();
        if let Tree::Array(modules) = modules {
            lines.extend(modules.iter().filter_map(load_line));
        }
        Recipe { lines, code_address }
    }

    fn text(&self) -> String {
        let quoted = |word: &Vec<u8>| format!("\"{}\"", word.escape_ascii());
        let line = |words: &Vec<Vec<u8>>| words.iter().map(quoted).collect::<Vec<_>>().join(" ") + "\n";
        self.lines.iter().map(line).collect::<String>() + OWN_SETTINGS
    }
}

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // The server may have reaped it already, along with a child of its own.
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = self.0.kill().and_then(|()| self.0.wait());
        }
    }
}

/// The connection to a second server, which ends with it.
pub struct Running {
    socket: UnixStream,
    _process: Process,
}

impl Read for Running {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.socket.read(bytes)
    }
}

impl Write for Running {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}

pub struct PastServer(BufReader<Box<dyn Stream>>);

/// Why the server has ended, by the end of its log and the first bytes of its input.
fn explain(log: &str, magic: &[u8]) -> String {
    let is_newer = log.contains("Can't handle RDB format version")
        || magic.starts_with(b"VALKEY") && log.contains("Bad file format");
    if is_newer {
        return format!(
            "the dump is of a newer or another server than this node's: its format is {}",
            magic.escape_ascii()
        );
    }
    let is_advice = |line: &&str| line.contains("WARNING") || line.contains("Server initialized");
    let lines = log.lines().filter(|line| !is_advice(line) && !line.trim().is_empty());
    let said: Vec<&str> =
        lines.map(|line| line.split_once(" # ").map_or(line, |(_, text)| text)).take(4).collect();
    match said.is_empty() {
        true => "the server that loads the past has ended without a word, perhaps for lack of memory".into(),
        false => format!("the past cannot be loaded: {}", said.join("; ")),
    }
}

/// Starts the server, and waits until it has loaded [`PAST_FILE`]. It needs its directory no longer then.
pub fn start(home: &Path, recipe: &Recipe, tie: fn(&mut Command), check: Check) -> Result<Running, String> {
    let (mut magic, unwritable) = (Vec::new(), failed("write to", home));
    File::open(home.join(PAST_FILE))
        .and_then(|file| file.take(9).read_to_end(&mut magic))
        .map_err(failed("read", home))?;
    fs::write(home.join("conf"), recipe.text()).map_err(&unwritable)?;
    let log = File::create(home.join("log")).map_err(&unwritable)?;
    let mut command = program::command(recipe.code_address, home)?;
    command.arg("./conf").env_remove("NOTIFY_SOCKET").stdin(Stdio::null());
    tie(command.stdout(log.try_clone().map_err(&unwritable)?).stderr(log));
    let mut process =
        Process(command.spawn().map_err(|error| format!("cannot start a second server: {error}"))?);
    // If memory runs out, the kernel ends this one first.
    let _ = fs::write(format!("/proc/{}/oom_score_adj", process.0.id()), "1000");
    // The path of a socket must be short.
    let directory = File::open(home).map_err(failed("open", home))?;
    let socket = format!("/proc/self/fd/{}/socket", directory.as_raw_fd());
    while matches!(process.0.try_wait(), Ok(None)) {
        check()?;
        match connect(Path::new(&socket)) {
            Ok(socket) => return Ok(Running { socket, _process: process }),
            Err(_) => std::thread::sleep(PERIOD),
        }
    }
    Err(explain(&String::from_utf8_lossy(&fs::read(home.join("log")).unwrap_or_default()), &magic))
}

impl PastServer {
    pub fn new(stream: Box<dyn Stream>) -> PastServer {
        PastServer(BufReader::with_capacity(1 << 16, stream))
    }

    fn ask(&mut self, commands: &[Vec<&[u8]>]) -> Result<Vec<Vec<u8>>, String> {
        ask(&mut self.0, commands)
            .map_err(|error| format!("the server that holds the past has failed: {error}"))
    }

    pub fn functions(&mut self) -> Result<Vec<u8>, String> {
        Ok(self.ask(&[vec![b"FUNCTION", b"DUMP"]])?.concat())
    }

    fn databases(&mut self) -> Result<Vec<u32>, String> {
        let keyspace = self.ask(&[vec![b"INFO", b"keyspace"]])?.concat();
        let database = |line: &str| line.strip_prefix("db")?.split_once(':')?.0.parse().ok();
        Ok(String::from_utf8_lossy(&keyspace).lines().filter_map(database).collect())
    }

    /// Selects the database, and returns the string of this key, or an empty one.
    fn select(&mut self, database: u32, key: &[u8]) -> Result<Vec<u8>, String> {
        Ok(self.ask(&[vec![b"SELECT", database.to_string().as_bytes()], vec![b"MGET", key]])?.swap_remove(1))
    }

    pub fn map(&mut self) -> Result<Option<Map>, String> {
        match self.databases()?.contains(&MAP_DATABASE) {
            true => map_in(&self.select(MAP_DATABASE, slots::KEY)?),
            false => Ok(None),
        }
    }

    /// Visits the keys of `pattern` in all databases, some at a time, each with the memory that it takes. Returns the
    /// tables of `RAFT.ONCE`, which are not among them.
    pub fn export(
        &mut self,
        pattern: &[u8],
        mut visit: impl FnMut(&[(Record, u64)]) -> Result<(), String>,
    ) -> Result<Vec<Retries>, String> {
        let (mut retries, map) = (Vec::new(), self.map()?);
        for database in self.databases()? {
            // At that moment another restore may have been filling this database.
            if self.select(database, SEAL_KEY)? == seal(database) {
                continue;
            }
            for key in once::KEYS {
                retries.extend(self.fields(key)?.into_iter().map(|words| Retries { database, words }));
            }
            let mut cursor = Some(b"0".to_vec());
            while let Some(at) = cursor {
                let mut keys = self.ask(&[vec![b"SCAN", &at, b"MATCH", pattern, b"COUNT", b"1000"]])?;
                cursor = Some(keys.remove(0)).filter(|next| next != b"0");
                keys.retain(|key| !is_kept(key) && was_own(map.as_ref(), database, key));
                self.visit_keys(database, &keys, &mut visit)?;
            }
        }
        Ok(retries)
    }

    /// The fields and values of a hash, some at a time.
    fn fields(&mut self, key: &[u8]) -> Result<Vec<Vec<Vec<u8>>>, String> {
        let is_hash = self.ask(&[vec![b"TYPE", key]])? == [b"hash"];
        let (mut batches, mut cursor) = (Vec::new(), is_hash.then(|| b"0".to_vec()));
        while let Some(at) = cursor {
            let mut words = self.ask(&[vec![b"HSCAN", key, &at, b"COUNT", b"1000"]])?;
            cursor = Some(words.remove(0)).filter(|next| next != b"0");
            batches.push(words);
        }
        Ok(batches)
    }

    fn visit_keys(
        &mut self,
        database: u32,
        keys: &[Vec<u8>],
        visit: &mut impl FnMut(&[(Record, u64)]) -> Result<(), String>,
    ) -> Result<(), String> {
        /// The values that are asked for at once take about this much memory.
        const BATCH_BYTES: u64 = 8 << 20;
        let sizes =
            self.ask(&keys.iter().map(|key| vec![&b"MEMORY"[..], b"USAGE", key]).collect::<Vec<_>>())?;
        let mut rest = keys.iter().zip(sizes.iter().map(|size| number::<u64>(size).unwrap_or(0))).peekable();
        // The visitor also learns that no key has matched, so that it can end a long search.
        visit(&[])?;
        while rest.peek().is_some() {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while let Some((key, size)) = rest.next_if(|_| bytes < BATCH_BYTES) {
                batch.push((key, size));
                bytes += size;
            }
            let questions =
                batch.iter().flat_map(|(key, _)| [vec![&b"DUMP"[..], key], vec![b"PEXPIRETIME", key]]);
            let answers = self.ask(&questions.collect::<Vec<_>>())?;
            // A key may have expired meanwhile.
            let found = batch
                .iter()
                .zip(answers.chunks_exact(2))
                .filter(|(_, it)| !it[0].is_empty() && it[1] != b"-2");
            let records = found.map(|((key, size), it)| {
                (Record { database, key, expiry: number(&it[1]).unwrap_or(0), value: &it[0] }, *size)
            });
            visit(&records.collect::<Vec<_>>())?;
        }
        Ok(())
    }
}

/// Fails while the server is loading.
fn connect(socket: &Path) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    ask(&mut BufReader::new(&stream), &[vec![b"DBSIZE"]])?;
    Ok(stream)
}

fn ask(stream: &mut BufReader<impl Stream>, commands: &[Vec<&[u8]>]) -> io::Result<Vec<Vec<u8>>> {
    let (mut bytes, mut words) = (Vec::new(), Vec::new());
    commands.iter().for_each(|command| encode_command(&mut bytes, command));
    stream.get_mut().write_all(&bytes)?;
    commands.iter().try_for_each(|_| flatten(stream, &mut words)).map(|()| words)
}
