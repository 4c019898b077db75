//! The second server, which loads the past and hands out its keys.
//!
//! It is this server's own program with the other modules, but without this one. It listens only on a Unix socket in a
//! private directory, and the kernel ends it with the thread that has started it.

use crate::failures;
use crate::files::failed;
use crate::history::{CancelCheck, PERIOD};
use crate::ownership::{MAP_DATABASE, map_in, was_own};
use crate::platform::Stream;
use crate::program::Program;
use crate::records::Record;
use crate::retries::Retries;
use crate::stage::{SEAL_KEY, is_kept, seal};
use redisraft_frontend::keyspace::key_states::TYPES;
use redisraft_frontend::keyspace::{Cursor, Scan};
use redisraft_frontend::once;
use redisraft_frontend::slots::{self, Map};
use redisraft_model::dataset::blessing::{self, Blessing};
use redisraft_resp::{Reply, blocking, info_databases, info_field};
use redisraft_storage::snapshot::{VALKEY_STREAM, plain_compression};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The name of the append-only file that the server loads.
pub const PAST_FILE: &str = "appendonly.aof";
/// The name of the dump that the server saves, and that it loads if there is no [`PAST_FILE`].
pub const DUMP_FILE: &str = "dump.rdb";
const LOG_FILE: &str = "log";
/// A server that has this setting needs this value. Valkey 9.2 would otherwise leave out of its log why it has refused a
/// command, which `failures.rs` reads there. The log lies beside the data in the private directory.
const SHOWS_ERRORS: [&str; 2] = ["hide-user-data-from-log", "no"];
/// The settings that the second server needs to be like this one.
pub const COPIED_SETTINGS: &[&str] = &[
    // Without these it may not start, or not load a dump.
    "locale-collate",
    "ignore-warnings",
    "extended-redis-compatibility",
    "rdb-version-check",
    "databases",
    SHOWS_ERRORS[0],
    // These decide what a command of the log does, or how a value is encoded.
    "rdbcompression",
    "proto-max-bulk-len",
    "hash-max-listpack-*",
    "hash-*-template-*",
    "set-max-*",
    "zset-max-listpack-*",
    "list-max-listpack-size",
    "list-compress-depth",
    "stream-node-max-*",
    "stream-idmp-*",
    "array-*",
    "hll-sparse-max-bytes",
    // These belong to modules. Most modules put their name and a dot before the name of a setting.
    "bf-*",
    "cf-*",
    "ts-*",
    "*.*",
];
const OWN_SETTINGS: &str = "port 0\nunixsocket socket\nunixsocketperm 600\nsave \"\"\nappendfsync no\n\
                            aof-load-truncated no\nauto-aof-rewrite-percentage 0\ncrash-memcheck-enabled no\nloglevel warning\n";
/// A server that takes longer for one reply is given up.
const TIMEOUT: Duration = Duration::from_secs(600);

/// What the second server needs to be like this one.
pub struct Recipe {
    /// Lines of its configuration, as words.
    lines: Vec<Vec<Vec<u8>>>,
    program: Program,
    /// This node has `raft.skip-failing-commands yes`.
    skips_errors: bool,
}

/// The name of a module, and the line that loads it. Leaves out this module, and those that a server loads by itself.
fn load_line(module: &Reply) -> Option<(String, Vec<Vec<u8>>)> {
    let (name, path) = (module.field("name")?.text()?, module.field("path")?.text()?);
    if path.is_empty() || name == "lua" || name == "raft" || name.starts_with("raft-again") {
        return None;
    }
    let path = if path.contains('/') { std::path::absolute(path).ok()? } else { path.into() };
    let mut line = vec![b"loadmodule".to_vec(), path.into_os_string().into_vec()];
    let arguments = module.field("args").map_or(&[][..], Reply::elements);
    line.extend(arguments.iter().filter_map(Reply::bytes).map(Vec::from));
    Some((name, line))
}

impl Recipe {
    /// From the replies to `CONFIG GET` of [`COPIED_SETTINGS`], and to `MODULE LIST`.
    pub fn new(settings: &[Vec<u8>], modules: &Reply, code_address: usize) -> Recipe {
        let (names, loads): (Vec<_>, Vec<_>) = modules.elements().iter().filter_map(load_line).unzip();
        // A server does not start with a setting of a module that it does not load.
        let is_wanted = |pair: &&[Vec<u8>; 2]| {
            let module = pair[0].iter().position(|byte| *byte == b'.').map(|dot| &pair[0][..dot]);
            let is_loaded = |module: &[u8]| names.iter().any(|it| module.eq_ignore_ascii_case(it.as_bytes()));
            !pair[1].is_empty() && module.is_none_or(is_loaded)
        };
        let lines = settings
            .as_chunks::<2>()
            .0
            .iter()
            .filter(is_wanted)
            .map(|pair| pair.to_vec())
            .chain(loads)
            .collect();
        let skips_errors = settings
            .as_chunks::<2>()
            .0
            .iter()
            .any(|pair| pair[0] == b"raft.skip-failing-commands" && pair[1] == b"yes");
        Recipe { lines, program: Program::Own(code_address), skips_errors }
    }

    /// A recipe that runs the server at the absolute `path`, for a process that is not a server itself.
    pub fn of_program(path: PathBuf, mut lines: Vec<Vec<Vec<u8>>>) -> Recipe {
        // Only Valkey hides by default. A program that does not run is reported at its start.
        let version = Command::new(&path).arg("--version").output();
        if version.is_ok_and(|it| it.stdout.starts_with(b"Valkey")) {
            lines.push(SHOWS_ERRORS.map(Vec::from).into());
        }
        Recipe { lines, program: Program::File(path), skips_errors: false }
    }

    fn text(&self, has_commands: bool) -> String {
        let quoted = |word: &Vec<u8>| format!("\"{}\"", word.escape_ascii());
        let line = |words: &Vec<Vec<u8>>| words.iter().map(quoted).collect::<Vec<_>>().join(" ") + "\n";
        let wanted = self.lines.iter().rfind(|words| words[0] == b"rdbcompression").and_then(|it| it.get(1));
        let wanted = String::from_utf8_lossy(wanted.map_or(&[], Vec::as_slice)).to_ascii_lowercase();
        let may_hide = self.lines.iter().any(|words| words[0] == SHOWS_ERRORS[0].as_bytes());
        format!(
            "{}{}{OWN_SETTINGS}rdbcompression {}\nappendonly {}\n",
            self.lines.iter().map(line).collect::<String>(),
            if may_hide { SHOWS_ERRORS.join(" ") + "\n" } else { String::new() },
            plain_compression(&wanted),
            if has_commands { "yes" } else { "no" }
        )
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
    process: Process,
}

impl Running {
    /// A client on the same connection, for commands other than `SAVE`.
    pub fn client(&self) -> Result<PastServer, String> {
        let socket = self.socket.try_clone();
        let socket = socket.map_err(|error| format!("cannot call the temporary server: {error}"))?;
        Ok(PastServer::new(Box::new(socket)))
    }

    /// Has the server write a dump in its directory `home`, however long that takes. `written` is called with the
    /// number of bytes so far.
    pub fn save(
        &mut self,
        home: &Path,
        written: &dyn Fn(u64) -> Result<(), String>,
    ) -> Result<PathBuf, String> {
        let broken = |error: io::Error| format!("the temporary server has failed while it saved: {error}");
        let partial = home.join(format!("temp-{}.rdb", self.process.0.id()));
        self.socket
            .set_read_timeout(Some(PERIOD))
            .and_then(|()| self.write_all(b"SAVE\r\n"))
            .map_err(broken)?;
        let mut reply = Vec::new();
        loop {
            written(partial.metadata().map_or(0, |about| about.len()))?;
            match BufReader::new(&self.socket).read_until(b'\n', &mut reply) {
                Ok(_) => break,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(broken(error)),
            }
        }
        if reply != b"+OK\r\n" {
            return Err(format!(
                "the temporary server cannot save its dump in {}: check the free disk space and memory",
                home.display()
            ));
        }
        self.socket.set_read_timeout(Some(TIMEOUT)).map_err(broken)?;
        Ok(home.join(DUMP_FILE))
    }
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

pub struct PastServer {
    stream: Box<dyn Stream>,
    /// `None` until the server has been asked.
    has_jemalloc: Option<bool>,
}

/// Why the server has ended, by the end of its log and the first bytes of its input.
fn explain(log: &str, magic: &[u8]) -> String {
    let is_unknown =
        ["Bad file format", "Wrong signature", "RDB stream envelope"].iter().any(|it| log.contains(it));
    if is_unknown && magic.starts_with(VALKEY_STREAM) {
        return "the dump is compressed by Valkey's rdbcompression, which this node's server cannot read: let the \
                Valkey that wrote it SAVE with rdbcompression yes"
            .into();
    }
    let is_newer =
        log.contains("Can't handle RDB format version") || is_unknown && magic.starts_with(b"VALKEY");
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

/// Starts the server, and waits until it has loaded [`PAST_FILE`] or [`DUMP_FILE`]. After that the server no longer
/// needs its directory. Fails if the server has skipped a command.
pub fn start(
    home: &Path,
    recipe: &Recipe,
    tie: fn(&mut Command),
    check: CancelCheck,
) -> Result<Running, String> {
    let (mut magic, unwritable) = (Vec::new(), failed("write to", home));
    let has_commands = home.join(PAST_FILE).exists();
    File::open(home.join(if has_commands { PAST_FILE } else { DUMP_FILE }))
        .and_then(|file| file.take(9).read_to_end(&mut magic))
        .map_err(failed("read", home))?;
    fs::write(home.join("conf"), recipe.text(has_commands)).map_err(&unwritable)?;
    let log = File::create(home.join(LOG_FILE)).map_err(&unwritable)?;
    let mut command = recipe.program.command(home)?;
    command.arg("./conf").env_remove("NOTIFY_SOCKET").stdin(Stdio::null());
    tie(command.stdout(log.try_clone().map_err(&unwritable)?).stderr(log));
    let mut process =
        Process(command.spawn().map_err(|error| format!("cannot start a second server: {error}"))?);
    // If memory runs out, the kernel ends this one first.
    let _ = fs::write(format!("/proc/{}/oom_score_adj", process.0.id()), "1000");
    let directory = File::open(home).map_err(failed("open", home))?;
    while matches!(process.0.try_wait(), Ok(None)) {
        check()?;
        match connect(&directory).and_then(when_loaded) {
            Ok(socket) => {
                let log = fs::read(home.join(LOG_FILE)).map_err(failed("read", home))?;
                if !recipe.skips_errors {
                    failures::check(&String::from_utf8_lossy(&log))?;
                }
                return Ok(Running { socket, process });
            }
            Err(_) => std::thread::sleep(PERIOD),
        }
    }
    Err(explain(&String::from_utf8_lossy(&fs::read(home.join(LOG_FILE)).unwrap_or_default()), &magic))
}

/// The bytes that the server in `home` has loaded, and their total. Returns `None` unless that server is loading.
pub fn loaded(home: &Path) -> Option<(u64, u64)> {
    let mut socket = connect(&File::open(home).ok()?).ok()?;
    let info = pipeline(&mut socket, &[vec![b"INFO", b"persistence"]]).ok()?.pop()?.text()?;
    let number = |name| info_field(&info, name)?.parse::<u64>().ok();
    number("loading_loaded_bytes").zip(number("loading_total_bytes"))
}

fn has_failed(error: io::Error) -> String {
    format!("the server that holds the past has failed: {error}")
}

impl PastServer {
    pub fn new(stream: Box<dyn Stream>) -> PastServer {
        PastServer { stream, has_jemalloc: None }
    }

    pub(super) fn pipeline(&mut self, commands: &[Vec<&[u8]>]) -> Result<Vec<Reply>, String> {
        pipeline(&mut self.stream, commands).map_err(has_failed)
    }

    /// Like [`PastServer::pipeline`], but an error is a reply.
    pub(super) fn pipeline_with_errors(&mut self, commands: &[Vec<&[u8]>]) -> Result<Vec<Reply>, String> {
        blocking::pipeline(&mut self.stream, commands).map_err(has_failed)
    }

    pub(super) fn call(&mut self, words: &[&[u8]]) -> Result<Reply, String> {
        Ok(self.pipeline(&[words.to_vec()])?.remove(0))
    }

    pub fn functions(&mut self) -> Result<Vec<u8>, String> {
        Ok(self.call(&[b"FUNCTION", b"DUMP"])?.into_bytes().unwrap_or_default())
    }

    fn databases(&mut self) -> Result<Vec<u32>, String> {
        let keyspace = self.call(&[b"INFO", b"keyspace"])?.text().unwrap_or_default();
        Ok(info_databases(&keyspace).map(|it| it.database).collect())
    }

    pub fn count_keys(&mut self) -> Result<u64, String> {
        let keyspace = self.call(&[b"INFO", b"keyspace"])?.text().unwrap_or_default();
        Ok(info_databases(&keyspace).map(|it| it.count("keys")).sum())
    }

    /// Selects the database, and returns the string of this key, or an empty one.
    fn select(&mut self, database: u32, key: &[u8]) -> Result<Vec<u8>, String> {
        self.call(&[b"SELECT", database.to_string().as_bytes()])?;
        // Unlike `GET`, this takes a key of any type.
        Ok(self.call(&[b"MGET", key])?.into_strings().unwrap_or_default().concat())
    }

    /// Whether one of these fields of a key exists. `None` stands for the key itself.
    pub fn has_any(&mut self, database: u32, key: &[u8], parts: &[Option<Vec<u8>>]) -> Result<bool, String> {
        self.call(&[b"SELECT", database.to_string().as_bytes()])?;
        let is_hash = self.call(&[b"TYPE", key])?.bytes() == Some(b"hash");
        let questions = parts.iter().filter_map(|part| match part {
            None => Some(vec![&b"EXISTS"[..], key]),
            Some(field) => is_hash.then(|| vec![&b"HEXISTS"[..], key, field]),
        });
        Ok(self.pipeline(&questions.collect::<Vec<_>>())?.contains(&Reply::Integer(1)))
    }

    pub(super) fn next_page(
        &mut self,
        scan: Scan,
        cursor: &mut Cursor,
    ) -> Result<Option<Vec<Vec<u8>>>, String> {
        cursor.advance(|at| scan.page(at, 1000, |words| self.call(words)))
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
            let mut cursor = Cursor::START;
            while let Some(mut keys) = self.next_page(Scan::Matching(pattern), &mut cursor)? {
                keys.retain(|key| !is_kept(key) && was_own(map.as_ref(), database, key));
                self.visit_keys(database, &keys, &mut visit)?;
            }
        }
        Ok(retries)
    }

    /// The fields and values of a hash, some at a time.
    pub(super) fn fields(&mut self, key: &[u8]) -> Result<Vec<Vec<Vec<u8>>>, String> {
        let (mut batches, mut cursor) = (Vec::new(), Cursor::START);
        if self.call(&[b"TYPE", key])?.bytes() == Some(b"hash") {
            while let Some(words) = self.next_page(Scan::Fields(key), &mut cursor)? {
                batches.push(words);
            }
        }
        Ok(batches)
    }

    /// The memory of each value. Without jemalloc, `MEMORY USAGE` of Redis since 8.6 can crash on a module's value, so
    /// only the server's own types are measured there.
    fn sizes(&mut self, keys: &[Vec<u8>]) -> Result<Vec<Option<u64>>, String> {
        if self.has_jemalloc.is_none() {
            let memory = self.call(&[b"INFO", b"memory"])?.text().unwrap_or_default();
            self.has_jemalloc =
                Some(info_field(&memory, "mem_allocator").is_some_and(|it| it.starts_with("jemalloc")));
        }
        let are_safe = match self.has_jemalloc == Some(true) {
            true => vec![true; keys.len()],
            false => {
                let kinds = self.pipeline(&Vec::from_iter(keys.iter().map(|key| vec![&b"TYPE"[..], key])))?;
                kinds.iter().map(|kind| kind.text().is_some_and(|kind| TYPES.contains(&&kind[..]))).collect()
            }
        };
        let safe = keys.iter().zip(&are_safe).filter(|(_, is_safe)| **is_safe);
        let questions = Vec::from_iter(safe.map(|(key, _)| vec![&b"MEMORY"[..], b"USAGE", key]));
        let mut sizes = self.pipeline(&questions)?.into_iter();
        Ok(are_safe.into_iter().map(|is_safe| is_safe.then(|| sizes.next()?.number()).flatten()).collect())
    }

    pub(super) fn visit_keys(
        &mut self,
        database: u32,
        keys: &[Vec<u8>],
        visit: &mut impl FnMut(&[(Record, u64)]) -> Result<(), String>,
    ) -> Result<(), String> {
        /// The values that are asked for at once take about this much memory.
        const BATCH_BYTES: u64 = 8 << 20;
        const NO_SUCH_KEY: Reply = Reply::Integer(-2);
        /// A value that could not be measured counts as this much of a batch.
        const UNMEASURED_BYTES: u64 = BATCH_BYTES / 16;
        let mut rest = keys.iter().zip(self.sizes(keys)?).peekable();
        // The visitor also learns that no key has matched, so that it can end a long search.
        visit(&[])?;
        let has_blessed = blessing::may_be_any(&self.pipeline_with_errors(&[blessing::ANY.to_vec()])?[0]);
        while rest.peek().is_some() {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while let Some((key, size)) = rest.next_if(|_| bytes < BATCH_BYTES) {
                batch.push((key, size));
                bytes += size.unwrap_or(UNMEASURED_BYTES);
            }
            let questions =
                batch.iter().flat_map(|(key, _)| [vec![&b"DUMP"[..], key], vec![b"PEXPIRETIME", key]]);
            let questions: Vec<_> = questions.collect();
            // These come first, so that a key which has expired for them has no dump either.
            let asked = batch.iter().filter(|_| has_blessed).map(|(key, _)| blessing::question(key).to_vec());
            let blessings = self.pipeline_with_errors(&asked.collect::<Vec<_>>())?;
            blessings.iter().try_for_each(blessing::check)?;
            let mut answers = self.pipeline(&questions)?;
            for (reply, [dump, _]) in blessings.iter().zip(answers.as_chunks_mut().0) {
                if let Reply::Bulk(dump) = dump {
                    *dump = Blessing::of(reply).before_if_set(std::mem::take(dump));
                }
            }
            // A key may have expired meanwhile.
            let found =
                batch.iter().zip(answers.as_chunks().0).filter(|(_, [_, expiry])| *expiry != NO_SUCH_KEY);
            let records = found.filter_map(|((key, size), [dump, expiry])| {
                let (expiry, value) = (expiry.number().unwrap_or(0), dump.bytes()?);
                Some((Record { database, key, expiry, value }, size.unwrap_or(value.len() as u64)))
            });
            visit(&records.collect::<Vec<_>>())?;
        }
        Ok(())
    }
}

fn connect(directory: &File) -> io::Result<UnixStream> {
    // Connect through the directory's descriptor, because the path of a socket must be short.
    let stream = UnixStream::connect(format!("/proc/self/fd/{}/socket", directory.as_raw_fd()))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// Fails while the server is loading.
fn when_loaded(stream: UnixStream) -> io::Result<UnixStream> {
    pipeline(&mut &stream, &[vec![b"DBSIZE"]])?;
    Ok(stream)
}

/// Sends all commands, and then reads their replies. An error reply is an `Err`.
fn pipeline(stream: &mut impl Stream, commands: &[Vec<&[u8]>]) -> io::Result<Vec<Reply>> {
    let replies = blocking::pipeline(stream, commands)?.into_iter();
    replies.map(|reply| reply.into_result().map_err(io::Error::other)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server that sends these bytes one at a time.
    struct Trickle(&'static [u8]);

    impl Read for Trickle {
        fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
            self.0.read(&mut bytes[..1])
        }
    }

    impl Write for Trickle {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn second_server_never_compresses_a_whole_dump() {
        for (given, used) in [("no", "no"), ("lz4", "yes")] {
            let text = Recipe::new(&["rdbcompression".into(), given.into()], &Reply::Nil, 0).text(true);
            let last = text.lines().rfind(|line| line.contains("rdbcompression"));
            assert_eq!(last, Some(&*format!("rdbcompression {used}")));
        }
    }

    #[test]
    fn without_jemalloc_only_the_servers_own_types_are_measured() {
        let mut server = PastServer::new(Box::new(Trickle(
            b"$20\r\nmem_allocator:libc\r\n\r\n+MBbloom--\r\n+hash\r\n:70\r\n+string\r\n:50\r\n",
        )));
        assert_eq!(server.sizes(&[b"filter".into(), b"fields".into()]), Ok(vec![None, Some(70)]));
        assert_eq!(server.sizes(&[b"text".into()]), Ok(vec![Some(50)]), "the allocator is asked for once");
    }

    #[test]
    fn a_pipeline_needs_a_whole_reply_to_each_command_and_no_error() {
        let ask = |replies| {
            pipeline(&mut Trickle(replies), &[vec![b"A"], vec![b"B"]]).map_err(|error| error.to_string())
        };
        let array = Reply::Array(vec![Reply::Bulk(b"\r\n".into()), Reply::Nil]);
        assert_eq!(ask(b"*2\r\n$2\r\n\r\n\r\n$-1\r\n:-1\r\n"), Ok(vec![array, Reply::Integer(-1)]));
        assert_eq!(ask(b"+OK\r\n-ERR no\r\n"), Err("ERR no".into()));
        assert_eq!(ask(b"+OK\r\n$3\r\na"), Err("unexpected end of file".into()));
    }
}
