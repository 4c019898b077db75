//! Classifies commands by the server's own command table (`COMMAND`), so that the module needs no list of them.
//!
//! The flag `write` makes a command a write, `readonly` a read, and either with `blocking` a blocking command. Any
//! other command is local if it is [`reviewed`] or a module's: it affects the connection or this server, not the dataset.
//! [`exception`] lists the commands whose flags are not enough, with reasons. Every command of every client is
//! classified, so this takes one lookup (two with a subcommand) and no allocation.

use crate::clients::workers::takes_job;
use crate::command_docs;
use crate::command_names::CommandNames;
use crate::dispatch::reviewed;
use crate::gate::{Shows, exemptions};
use crate::replay::feed_errors::Fed;
use crate::replay::field_expiry::lets_fields_expire;
use crate::replay::modules::Care;
use crate::replay::results;
use crate::scripts;
use crate::slots::rules::Rule;
use redisraft_resp::Reply;

/// How the module handles a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Class {
    /// The server itself will refuse it: unknown, unknown subcommand, or wrong number of arguments. Leave it alone.
    Unknown,
    /// Not about the dataset: connection, pub/sub, administration of this server. Leave it alone.
    Local,
    Read,
    Write,
    /// `PUBLISH`, `SPUBLISH`: replicated, but messages are not part of the dataset: delivered at once, as in Redis.
    Publish,
    /// May wait for a key if [`CommandTable::blocks`] says so. `write` tells whether it is a write or a read.
    Blocking {
        write: bool,
    },
    /// `MULTI` and `WATCH`: redirected on a node that does not lead, native on a leader.
    Transaction,
    /// Would change the replication topology, and is refused.
    Replication,
    /// Nobody has reviewed it, or it cannot work: see [`reviewed`].
    Refused,
    /// `REPLCONF`: left to the server, because the module's own replication links use it.
    ReplConf,
    /// `CLUSTER`: answered by the module.
    Cluster,
    /// `READONLY`, `READWRITE`, `ASKING`: a property of the connection, kept by the module.
    ReadonlyMode,
    Debug,
    /// `WAIT`, `WAITAOF`: answered by the module. Calling WAIT from a module crashes the server.
    Wait,
    Shutdown,
}

impl Class {
    /// Whether the command may change the dataset.
    pub fn writes(self) -> bool {
        matches!(self, Class::Write | Class::Blocking { write: true })
    }

    /// Whether the command belongs on the leader.
    pub fn is_data(self) -> bool {
        use Class::{Blocking, Publish, Read, Transaction, Wait, Write};
        matches!(self, Read | Write | Publish | Blocking { .. } | Wait | Transaction)
    }
}

/// The commands that decisions know by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Multi,
    Watch,
    Unwatch,
    Exec,
    Discard,
    Reset,
    Quit,
    /// `CLIENT PAUSE`.
    Pause,
    /// `RAFT <command>`.
    Wrapper,
    /// `RAFT.ONCE`.
    Once,
    /// `RAFT.WATCH`.
    WatchLog,
    Other,
}

impl Step {
    /// `name` is in any case, and that of a subcommand has the form `container|subcommand`.
    pub fn of(name: &[u8]) -> Step {
        const NAMES: [(&[u8], Step); 11] = [
            (b"multi", Step::Multi),
            (b"watch", Step::Watch),
            (b"unwatch", Step::Unwatch),
            (b"exec", Step::Exec),
            (b"discard", Step::Discard),
            (b"reset", Step::Reset),
            (b"quit", Step::Quit),
            (b"client|pause", Step::Pause),
            (b"raft", Step::Wrapper),
            (b"raft.once", Step::Once),
            (b"raft.watch", Step::WatchLog),
        ];
        NAMES
            .iter()
            .find(|(known, _)| name.eq_ignore_ascii_case(known))
            .map_or(Step::Other, |(_, step)| *step)
    }
}

/// Why a `COMMAND` reply cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TableError {
    #[error("the reply of COMMAND is not an array of commands")]
    NotATable,
    #[error("entry {position} in the reply of COMMAND is not [name, arity, [flag ..], ..]")]
    InvalidEntry { position: usize },
}

/// The properties of a command in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Known {
    pub class: Class,
    pub step: Step,
    /// The server refuses the command when memory is full, and also the `EXEC` of a transaction that contains it.
    pub denies_oom: bool,
    /// The command belongs to a module.
    pub is_foreign: bool,
    /// The command runs a script or a function.
    pub is_script: bool,
    /// The worker of a queue may take a job with it.
    pub takes_job: bool,
    /// What its reply may show.
    pub shows: Shows,
    /// An ordinary read or write, which can take the filter's fast path.
    pub is_plain: bool,
    /// With this number of words, some forms of the command have a [`results::Plan`].
    pub may_need_plan: bool,
    /// What a write of another module needs.
    pub care: Care,
    /// The server refuses the command to a script.
    pub denies_scripts: bool,
    /// The positions of the first and last key (from the end, if negative), and the step between keys. `None` if the
    /// command has no keys, or their positions depend on its options.
    pub keys: Option<(usize, i64, usize)>,
    /// The positions of its keys depend on its options.
    pub has_movable_keys: bool,
    /// What a group checks besides its keys.
    pub rule: Option<Rule>,
}

impl Known {
    /// A command that the server refuses. Its error shows only the command's own words.
    pub const UNKNOWN: Known = Known {
        class: Class::Unknown,
        step: Step::Other,
        denies_oom: false,
        is_foreign: false,
        is_script: false,
        takes_job: false,
        shows: Shows::Nothing,
        is_plain: false,
        may_need_plan: false,
        care: Care::NONE,
        denies_scripts: false,
        keys: None,
        has_movable_keys: false,
        rule: None,
    };

    /// The positions of the keys among `count` words, including the name. Returns `None` if the table does not give
    /// them.
    pub fn keys(&self, count: usize) -> Option<impl Iterator<Item = usize>> {
        let (first, last, step) = self.keys?;
        let last = if last < 0 { count.checked_add_signed(last as isize)? } else { last as usize };
        Some((first..=last.min(count - 1)).step_by(step))
    }
}

/// Whether the command needs the filter's slow path: commands that run or load scripts, let fields expire, or are
/// replicated wrongly by some servers, and the flushes, which block their client since Redis 7.4. Like them, `SWAPDB`
/// is forwarded with the address of its client. `HIMPORT` needs its client's fieldset.
fn is_looked_for(name: &str) -> bool {
    let bytes = name.as_bytes();
    let is_replicated_wrongly = matches!(name, "move" | "copy" | "vadd");
    let is_script = scripts::is_writing(bytes) || scripts::is_read_only(bytes) || name == "function";
    matches!(name, "flushall" | "flushdb" | "swapdb" | "himport")
        || is_script
        || is_replicated_wrongly
        || lets_fields_expire(bytes)
}

struct Entry {
    /// The number of words including the name, as in `COMMAND`: exact if positive, a minimum if negative.
    arity: i64,
    known: Known,
    /// Decides [`Known::may_need_plan`] at each lookup.
    fewest_planned_words: usize,
    /// The subcommands by their lower-case name, or `None` if the command has none.
    subcommands: Option<Names>,
}

type Names = CommandNames<Entry>;

/// The server's commands and their properties.
pub struct CommandTable {
    entries: Names,
    /// The lower-case options of `XREAD` and `XREADGROUP`, each with its number of words including its name.
    stream_options: Vec<(Box<[u8]>, usize)>,
    /// The lower-case options of `SET`.
    set_options: Vec<Box<[u8]>>,
    /// The blocking commands whose timeout has a fixed position.
    timeouts: Vec<(String, usize)>,
    refused: Vec<String>,
}

/// The stream options that every supported server has.
const STREAM_OPTIONS: [(&str, usize); 4] = [("block", 2), ("count", 2), ("group", 3), ("noack", 1)];

impl CommandTable {
    /// Reads the reply of `COMMAND`. `ignored` holds the names of data commands that are to run locally, separated by
    /// commas or blanks (`name` or `container|subcommand`); it has effect only on reads, writes and unreviewed commands.
    pub fn parse(reply: &Reply, ignored: &str) -> Result<Self, TableError> {
        let Reply::Array(commands) = reply else { return Err(TableError::NotATable) };
        let ignored: Vec<String> = ignored
            .split(|character: char| character == ',' || character.is_whitespace())
            .filter(|name| !name.is_empty())
            .map(str::to_ascii_lowercase)
            .collect();
        let mut entries = Names::default();
        for (position, command) in commands.iter().enumerate() {
            let (name, entry) =
                parse_entry(command, &ignored).ok_or(TableError::InvalidEntry { position })?;
            entries.insert(name.as_bytes(), entry);
        }
        let stream_options =
            STREAM_OPTIONS.map(|(name, words)| (name.as_bytes().into(), words)).into_iter().collect();
        let refused = refused_among(&entries);
        Ok(CommandTable { entries, stream_options, set_options: Vec::new(), timeouts: Vec::new(), refused })
    }

    /// Adds the options listed in the reply of `COMMAND DOCS` for `SET` and the [`Self::blocking_names`].
    pub fn learn_options(&mut self, docs: &Reply) {
        let options_of = |name| {
            let arguments = docs.field(name).and_then(|command| command.field("arguments"));
            arguments.map_or(&[][..], Reply::elements).iter().flat_map(options)
        };
        for (option, words) in options_of("xread").chain(options_of("xreadgroup")) {
            if !self.stream_options.iter().any(|(known, _)| **known == *option) {
                self.stream_options.push((option, words));
            }
        }
        self.set_options = options_of("set").map(|(option, _)| option).collect();
        let with_timeout =
            |name: String| command_docs::timeout(docs.field(&name)?).map(|timeout| (name, timeout));
        self.timeouts = self.blocking_names().into_iter().filter_map(with_timeout).collect();
    }

    /// The commands of the class [`Class::Refused`], sorted. A container stands for its subcommands if all are refused.
    pub fn refused_names(&self) -> &[String] {
        &self.refused
    }

    pub fn blocking_names(&self) -> Vec<String> {
        let blocks = |name: &String| {
            self.find(name.as_bytes(), None)
                .is_some_and(|it| matches!(it.known.class, Class::Blocking { .. }))
        };
        self.names().into_iter().filter(blocks).collect()
    }

    pub fn documented_timeout(&self, name: &[u8]) -> Option<usize> {
        self.timeouts.iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes())).map(|it| it.1)
    }

    /// Whether this server's `SET` has the option, which is named in lower case.
    pub fn set_has_option(&self, name: &str) -> bool {
        self.set_options.iter().any(|option| **option == *name.as_bytes())
    }

    /// Whether a command of class [`Class::Blocking`] may wait. `XREAD` and `XREADGROUP` need the option `BLOCK` before
    /// `STREAMS`; all others may always wait.
    pub fn blocks<A: AsRef<[u8]>>(&self, arguments: &[A]) -> bool {
        let Some(name) = arguments.first() else { return false };
        let name = name.as_ref();
        let reads_streams = name.eq_ignore_ascii_case(b"xread") || name.eq_ignore_ascii_case(b"xreadgroup");
        !reads_streams || self.stream_timeout(arguments).is_some()
    }

    /// The position of the timeout in an `XREAD` or `XREADGROUP`. The options are parsed, because a group may be named
    /// `block`.
    pub fn stream_timeout<A: AsRef<[u8]>>(&self, arguments: &[A]) -> Option<usize> {
        let mut options = self.given_options(arguments);
        let position = options.find(|(_, name)| name.eq_ignore_ascii_case(b"block"))?.0;
        Some(position + 1).filter(|timeout| *timeout < arguments.len())
    }

    /// The group of an `XREADGROUP`. If the option is repeated, the last one counts.
    pub fn stream_group<'a>(&self, arguments: &[&'a [u8]]) -> Option<&'a [u8]> {
        let options = self.given_options(arguments).filter(|(_, name)| name.eq_ignore_ascii_case(b"group"));
        arguments.get(options.last()?.0 + 1).copied()
    }

    /// Whether a blocked `XREAD` or `XREADGROUP` can succeed without a write. `CLAIM` can, as it takes entries that
    /// another consumer has left idle. Any other newer option is assumed to do the same.
    pub fn is_served_by_time<A: AsRef<[u8]>>(&self, arguments: &[A]) -> bool {
        let is_known =
            |name: &[u8]| STREAM_OPTIONS.iter().any(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
        self.given_options(arguments).any(|(_, name)| !is_known(name))
    }

    /// The options of an `XREAD` or `XREADGROUP` with their positions, up to `STREAMS` or the first unknown word.
    fn given_options<'a, A: AsRef<[u8]>>(
        &'a self,
        arguments: &'a [A],
    ) -> impl Iterator<Item = (usize, &'a [u8])> {
        let mut next = 1;
        std::iter::from_fn(move || {
            let (position, name) = (next, arguments.get(next)?.as_ref());
            let (_, words) =
                self.stream_options.iter().find(|(known, _)| name.eq_ignore_ascii_case(known))?;
            next += words;
            Some((position, name))
        })
    }

    /// The class of a command by its first two words and its number of words, the name included.
    pub fn classify(&self, name: &[u8], second: Option<&[u8]>, argc: usize) -> Class {
        self.look_up(name, || second, argc).class
    }

    /// Like [`Self::classify`], but returns all properties. Calls `second` only if the command has subcommands.
    #[inline]
    pub fn look_up<'w>(&self, name: &[u8], second: impl FnOnce() -> Option<&'w [u8]>, argc: usize) -> Known {
        let Some(mut entry) = self.entries.get(name) else { return Known::UNKNOWN };
        if let Some(subcommands) = &entry.subcommands {
            match second().map(|second| subcommands.get(second)) {
                Some(Some(found)) => entry = found,
                Some(None) => return Known::UNKNOWN,
                None => {}
            }
        }
        let enough = match usize::try_from(entry.arity) {
            Ok(exact) => argc == exact,
            Err(_) => argc as u64 >= entry.arity.unsigned_abs(),
        };
        match enough {
            true => Known { may_need_plan: argc >= entry.fewest_planned_words, ..entry.known },
            false => Known::UNKNOWN,
        }
    }

    pub fn has(&self, name: &str) -> bool {
        self.entries.get(name.as_bytes()).is_some()
    }

    /// Whether the command belongs to a module.
    pub fn is_foreign(&self, name: &[u8], second: Option<&[u8]>) -> bool {
        self.find(name, second).is_some_and(|entry| entry.known.is_foreign)
    }

    /// Whether a script's command must run inside this module, because it needs [`Care`].
    pub fn needs_care(&self, name: &[u8], second: Option<&[u8]>) -> bool {
        self.find(name, second)
            .is_some_and(|entry| entry.known.care != Care::NONE && !entry.known.denies_scripts)
    }

    /// Whether the command is a write of the server's own that never waits before it runs.
    pub fn is_immediate_write(&self, name: &[u8]) -> bool {
        let known = self.find(name, None).map(|entry| entry.known);
        known.is_some_and(|known| known.class == Class::Write && !known.is_foreign && !known.is_script)
    }

    /// The kind of a command of the log.
    pub fn fed(&self, name: &[u8]) -> Fed {
        // Redis 8 does not list the internal forms that Search replicates, such as `_FT.CREATE`.
        let entry = self.entries.get(name).or_else(|| self.entries.get(name.strip_prefix(b"_")?));
        match entry.map(|entry| &entry.known) {
            None => Fed::Unknown,
            Some(Known { step: Step::Multi, .. }) => Fed::Multi,
            Some(Known { step: Step::Exec, .. }) => Fed::Exec,
            Some(_) => Fed::Other,
        }
    }

    fn find(&self, name: &[u8], second: Option<&[u8]>) -> Option<&Entry> {
        let entry = self.entries.get(name)?;
        let subcommand = entry.subcommands.as_ref().zip(second).and_then(|(names, word)| names.get(word));
        Some(subcommand.unwrap_or(entry))
    }

    /// Whether the server also uses the second word to look this command up.
    pub fn has_subcommands(&self, name: &[u8]) -> bool {
        self.entries.get(name).is_some_and(|entry| entry.subcommands.is_some())
    }

    /// The lower-case names of the commands of modules.
    pub fn foreign_names(&self) -> impl Iterator<Item = Vec<u8>> + '_ {
        self.entries.iter().filter(|(_, entry)| entry.known.is_foreign).map(|(name, _)| name.to_vec())
    }

    /// The names of all commands, without subcommands, sorted.
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<String> =
            self.entries.iter().map(|(name, _)| String::from_utf8_lossy(name).into_owned()).collect();
        names.sort();
        names
    }
}

fn refused_among(entries: &Names) -> Vec<String> {
    let mut names = Vec::new();
    for (name, entry) in entries.iter() {
        let (name, inner) = (String::from_utf8_lossy(name), entry.subcommands.as_ref().map(refused_among));
        match inner {
            Some(inner) if entry.subcommands.iter().any(|all| all.iter().count() > inner.len()) => {
                names.extend(inner.iter().map(|last_word| format!("{name}|{last_word}")))
            }
            Some(_) => names.push(name.into_owned()),
            None => names.extend((entry.known.class == Class::Refused).then(|| name.into_owned())),
        }
    }
    names.sort();
    names
}

/// The commands that `rename-command` has moved: `names` whose place in the reply of `COMMAND INFO <names ..>` is nil.
/// `COMMAND` lists a renamed command under its old name, so its new name would pass as unknown and its effects would
/// not be waited for: a server that has any cannot be served. (A command that was removed is not listed at all.)
pub fn renamed(names: &[String], info: &Reply) -> Result<Vec<String>, TableError> {
    match info {
        Reply::Array(infos) if infos.len() == names.len() => {
            let moved = names.iter().zip(infos).filter(|(_, info)| **info == Reply::Nil);
            Ok(moved.map(|(name, _)| name.clone()).collect())
        }
        _ => Err(TableError::NotATable),
    }
}

/// The token and word count of an argument in the reply of `COMMAND DOCS`, or of each of its alternatives. `STREAMS` is
/// left out, because it ends the options.
fn options(argument: &Reply) -> Vec<(Box<[u8]>, usize)> {
    let alternatives = match (argument.field("type").and_then(Reply::bytes), argument.field("arguments")) {
        (Some(b"oneof"), Some(Reply::Array(alternatives))) => alternatives,
        _ => std::slice::from_ref(argument),
    };
    let name = |argument: &Reply| match argument.field("token").and_then(Reply::bytes) {
        Some(token) if token != b"STREAMS" => Some(token.to_ascii_lowercase()),
        _ => None,
    };
    alternatives.iter().filter_map(|one| Some((name(one)?.into(), words_of(one)))).collect()
}

/// How many words an argument takes, if it is given once.
fn words_of(argument: &Reply) -> usize {
    let token = usize::from(argument.field("token").is_some());
    match (argument.field("type").and_then(Reply::bytes), argument.field("arguments")) {
        (Some(b"pure-token"), _) => 1,
        (Some(b"block"), Some(Reply::Array(parts))) => token + parts.iter().map(words_of).sum::<usize>(),
        _ => token + 1,
    }
}

/// One element of the reply of `COMMAND`: name, arity, flags, 3 x keys, ACL categories, tips, key specifications,
/// subcommands (in the same form, their names as `container|subcommand`).
fn parse_entry(command: &Reply, ignored: &[String]) -> Option<(String, Entry)> {
    let Reply::Array(parts) = command else { return None };
    let [name, Reply::Integer(arity), Reply::Array(flags), ..] = parts.as_slice() else {
        return None;
    };
    let name = name.text()?.to_ascii_lowercase();
    if *arity == 0 {
        return None;
    }
    let mut subcommands = Names::default();
    if let Some(Reply::Array(listed)) = parts.get(9) {
        for subcommand in listed {
            let (full_name, entry) = parse_entry(subcommand, ignored)?;
            let (_, last_word) = full_name.rsplit_once('|')?;
            subcommands.insert(last_word.as_bytes(), entry);
        }
    }
    let has_flag = |flag: &str| flags.iter().any(|found| found.bytes() == Some(flag.as_bytes()));
    let mut class = exception(&name).unwrap_or_else(|| class_by_flags(has_flag));
    let is_unreviewed = class == Class::Local && !has_flag("module") && !reviewed::is_reviewed(&name);
    if reviewed::unsupported(&name).is_some() || is_unreviewed && !is_ignored(&name, ignored) {
        class = Class::Refused;
    }
    let is_data = matches!(class, Class::Read | Class::Write | Class::Blocking { .. });
    let mut shows = match class {
        _ if class.writes() => Shows::Anything,
        _ if is_data => exemptions::of_read(&name, has_flag("module")),
        _ => exemptions::of_local(&name),
    };
    if is_data && is_ignored(&name, ignored) {
        (class, shows) = (Class::Local, Shows::Nothing);
    }
    let subcommands = (!subcommands.is_empty()).then_some(subcommands);
    let keys = if has_flag("movablekeys") || parts.get(8).is_some_and(are_no_keys) {
        None
    } else {
        parts.get(3..6).and_then(key_positions)
    };
    let container = name.split('|').next().unwrap_or(&name);
    let is_plain =
        matches!(class, Class::Read | Class::Write) && !has_flag("module") && !is_looked_for(container);
    let known = Known {
        class,
        step: Step::of(name.as_bytes()),
        denies_oom: has_flag("denyoom"),
        is_foreign: has_flag("module"),
        is_script: scripts::is_writing(name.as_bytes()) || scripts::is_read_only(name.as_bytes()),
        takes_job: class.is_data() && takes_job(name.as_bytes()),
        shows,
        is_plain,
        may_need_plan: false,
        care: if has_flag("module") && class.writes() { Care::of(&name) } else { Care::NONE },
        denies_scripts: has_flag("noscript"),
        keys,
        has_movable_keys: has_flag("movablekeys"),
        rule: Rule::of(&name),
    };
    let fewest_planned_words = results::fewest_planned_words(&name);
    Some((name, Entry { arity: *arity, known, fewest_planned_words, subcommands }))
}

/// Whether the key specifications describe only words that route a command, such as the channel of `SPUBLISH`.
fn are_no_keys(specifications: &Reply) -> bool {
    let is_no_key = |one: &Reply| {
        one.field("flags")
            .is_some_and(|flags| flags.elements().iter().any(|flag| flag.bytes() == Some(b"not_key")))
    };
    matches!(specifications, Reply::Array(all) if !all.is_empty() && all.iter().all(is_no_key))
}

/// First key, last key, step.
fn key_positions(parts: &[Reply]) -> Option<(usize, i64, usize)> {
    let [Reply::Integer(first), Reply::Integer(last), Reply::Integer(step)] = parts else { return None };
    Some((usize::try_from(*first).ok()?, *last, usize::try_from(*step).ok()?))
        .filter(|(first, _, step)| *first > 0 && *step > 0)
}

fn is_ignored(name: &str, ignored: &[String]) -> bool {
    let container = name.split('|').next().unwrap_or(name);
    ignored.iter().any(|ignored| ignored == name || ignored == container)
}

fn class_by_flags(has_flag: impl Fn(&str) -> bool) -> Class {
    // No server lists "may_replicate". `redis/sys/internals/command_flags.rs` adds it for the commands of modules.
    let write = has_flag("write") || has_flag("may_replicate");
    let read = has_flag("readonly");
    if has_flag("blocking") && (write || read) {
        Class::Blocking { write }
    } else if write {
        Class::Write
    } else if read {
        Class::Read
    } else {
        Class::Local
    }
}

/// The class of a command whose flags are not enough to classify it. Subcommands are named in full.
fn exception(name: &str) -> Option<Class> {
    // These have no flag, but reveal the data that `FUNCTION LOAD` or `BLESS` wrote.
    if matches!(name, "function|list" | "function|dump" | "bless|get" | "bless|scan") {
        return Some(Class::Read);
    }
    let container = name.split('|').next().unwrap_or(name);
    Some(match container {
        "multi" | "watch" => Class::Transaction,
        "replicaof" | "slaveof" | "psync" | "sync" | "failover" => Class::Replication,
        "replconf" => Class::ReplConf,
        "cluster" => Class::Cluster,
        "readonly" | "readwrite" | "asking" => Class::ReadonlyMode,
        "debug" => Class::Debug,
        "wait" | "waitaof" => Class::Wait,
        "shutdown" => Class::Shutdown,
        // These have no flag, because their access depends on the script. The `_ro` forms are flagged as reads.
        "eval" | "evalsha" | "fcall" => Class::Write,
        // Flagged as a read, but it writes the cached cardinality into the key and replicates that.
        "pfcount" => Class::Write,
        // Flagged as a read, but it rebuilds the filter and replicates itself.
        "cf.compact" => Class::Write,
        // Its client waits for the log even without `BLOCK`.
        "raft.watch" => Class::Blocking { write: false },
        "publish" | "spublish" => Class::Publish,
        // Only "may replicate" on some servers; the script cache is each node's own, as in Redis.
        "script" => Class::Local,
        // Flagged as a read, but it only prints the version and a picture.
        "lolwut" => Class::Local,
        _ => return None,
    })
}

/// Builds a reply of `COMMAND` from the lines of `tests/fixtures/command-*.txt`.
#[doc(hidden)]
pub fn reply_of(fixture: &str) -> Reply {
    let mut commands: Vec<Vec<Reply>> = Vec::new();
    for line in fixture.lines().filter(|line| !line.starts_with('#')) {
        let words: Vec<&str> = line.split(' ').collect();
        let [name, arity, flags] = words[..] else { panic!("{line}") };
        let flags = flags.split(',').filter(|flag| *flag != "-");
        let mut entry = vec![
            Reply::Bulk(name.into()),
            Reply::Integer(arity.parse().expect("a number")),
            Reply::Array(flags.map(|flag| Reply::Status(flag.to_owned())).collect()),
        ];
        entry.extend([Reply::Integer(0), Reply::Integer(0), Reply::Integer(0)]);
        entry.extend((0..4).map(|_| Reply::Array(Vec::new())));
        if name.contains('|') {
            let Some(Reply::Array(subcommands)) = commands.last_mut().and_then(|last| last.last_mut()) else {
                panic!("{line}")
            };
            subcommands.push(Reply::Array(entry));
        } else {
            commands.push(entry);
        }
    }
    Reply::Array(commands.into_iter().map(Reply::Array).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table of redis-server 7.0.15, one command a line: name, arity, flags joined by commas (`-` = none);
    /// subcommands follow their container.
    const FIXTURE: &str = include_str!("../../../tests/fixtures/command-7.0.15.txt");

    fn table() -> CommandTable {
        CommandTable::parse(&reply_of(FIXTURE), "").unwrap()
    }

    fn classify(table: &CommandTable, line: &str) -> Class {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        table.classify(words[0], words.get(1).copied(), words.len())
    }

    #[test]
    fn commands_of_each_class() {
        let table = table();
        let blocking_write = Class::Blocking { write: true };
        for (class, lines) in [
            (
                Class::Read,
                "get k;MGET a b;keys *;scan 0;dbsize;randomkey;ttl k;object encoding k;memory usage k",
            ),
            (
                Class::Read,
                "eval_ro s 0;evalsha_ro s 0;fcall_ro f 0;sort_ro k;xinfo stream k;touch k;dump k;lcs a b",
            ),
            (
                Class::Write,
                "set k v;SeT k v;eval s 0;evalsha s 0;fcall f 0;pfcount k;sort k;swapdb 0 1;flushall",
            ),
            (Class::Write, "move k 1;migrate h 1 k 0 1;function load c;function delete l;function flush"),
            (
                Class::Write,
                "xgroup create k g 0;getex k;spop k;restore k 0 v;georadius k 1 1 1 m;pfdebug a k",
            ),
            (blocking_write, "blpop k 0;brpoplpush a b 0;blmove a b left right 0;bzmpop 0 1 k min"),
            (blocking_write, "xreadgroup group g c streams k >"),
            (Class::Blocking { write: false }, "xread streams k 0"),
            (
                Class::Local,
                "ping;echo x;select 1;hello;auth p;client id;config get *;acl list;info;command;command count",
            ),
            (Class::Publish, "publish c m;spublish c m"),
            (Class::Local, "subscribe c;pubsub numpat;monitor;reset;quit;time;role;lolwut"),
            (Class::Read, "function list;function dump"),
            (Class::Local, "function stats;script load s;script flush;slowlog get"),
            (
                Class::Local,
                "exec;discard;unwatch;memory stats;save;bgsave;lastsave;latency latest;module list",
            ),
            (Class::Transaction, "multi;watch k"),
            (Class::Replication, "replicaof no one;slaveof h 1;psync ? -1;sync;failover"),
            (Class::ReplConf, "replconf capa psync2"),
            (Class::Cluster, "cluster slots;CLUSTER Nodes;cluster meet h 1"),
            (Class::ReadonlyMode, "readonly;readwrite;asking"),
            (Class::Debug, "debug sleep 0"),
            (Class::Wait, "wait 1 0"),
            (Class::Shutdown, "shutdown;shutdown nosave"),
            (
                Class::Unknown,
                "nonsense;get;get a b;set k;cluster nonsense;cluster;config;object;debug;wait 1;multi x",
            ),
            (
                Class::Unknown,
                "object nonsense k;object encoding;function;xgroup nonsense k;client|id;raft;cluster|slots",
            ),
        ] {
            for line in lines.split(';') {
                assert_eq!(classify(&table, line), class, "{line}");
            }
        }
        assert_eq!(table.classify(&[b'x'; 1 << 20], None, 1), Class::Unknown);
        assert_eq!(table.classify(b"config", Some(&[b'x'; 1 << 20]), 2), Class::Unknown);
        assert_eq!(table.classify(b"", None, 1), Class::Unknown);
    }

    /// All classes as reviewed: a change of the rules shows here. Rewritten by `UPDATE=1 cargo test`.
    #[test]
    fn the_class_of_every_command_is_as_reviewed() {
        let table = table();
        let mut lines = Vec::new();
        for (name, entry) in table.entries.iter() {
            let name = String::from_utf8_lossy(name);
            match &entry.subcommands {
                None => lines.push(format!("{name} {:?}", entry.known.class)),
                Some(subcommands) => lines.extend(subcommands.iter().map(|(last_word, entry)| {
                    format!("{name}|{} {:?}", String::from_utf8_lossy(last_word), entry.known.class)
                })),
            }
        }
        lines.sort();
        let found = lines.join("\n") + "\n";
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/command-classes-7.0.15.txt");
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(path, &found).unwrap();
        }
        assert_eq!(found, std::fs::read_to_string(path).unwrap());
    }

    #[test]
    fn no_command_that_writes_is_left_alone() {
        for line in FIXTURE.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            if line.starts_with('#') || !words[2].split(',').any(|flag| flag == "write") {
                continue;
            }
            let arity: i64 = words[1].parse().unwrap();
            let (name, second) = match words[0].split_once('|') {
                Some((name, second)) => (name, Some(second.as_bytes())),
                None => (words[0], Some(&b"x"[..])),
            };
            let class = table().classify(name.as_bytes(), second, arity.unsigned_abs() as usize);
            assert!(matches!(class, Class::Write | Class::Blocking { write: true }), "{line}: {class:?}");
        }
    }

    #[test]
    fn a_listed_may_replicate_flag_is_a_write() {
        let module = Reply::Array(vec![
            Reply::Bulk("graph.query".into()),
            Reply::Integer(-2),
            Reply::Array(vec![Reply::Status("module".to_owned()), Reply::Status("may_replicate".to_owned())]),
            Reply::Integer(1),
            Reply::Integer(-1),
            Reply::Integer(1),
        ]);
        let Reply::Array(mut commands) = reply_of(FIXTURE) else { unreachable!() };
        commands.push(module);
        let table = CommandTable::parse(&Reply::Array(commands), "").unwrap();
        assert_eq!(classify(&table, "graph.query q"), Class::Write);
        let keys = |count| {
            table.look_up(b"graph.query", || None, count).keys(count).map(Iterator::collect::<Vec<_>>)
        };
        assert_eq!(keys(4), Some(vec![1, 2, 3]));
        assert!(table.look_up(b"get", || None, 2).keys(2).is_none(), "the lines of the fixture do not say");
        assert_eq!(classify(&table, "publish c m"), Class::Publish);
    }

    #[test]
    fn ignored_commands_are_local_but_refused_ones_stay_refused() {
        let table =
            CommandTable::parse(&reply_of(FIXTURE), "GET, object|freq blpop,replicaof xgroup").unwrap();
        for line in ["get k", "object freq k", "blpop k 0", "xgroup destroy k g"] {
            assert_eq!(classify(&table, line), Class::Local, "{line}");
        }
        assert_eq!(classify(&table, "object encoding k"), Class::Read);
        assert_eq!(classify(&table, "replicaof no one"), Class::Replication);
        assert_eq!(classify(&table, "get"), Class::Unknown);
    }

    #[test]
    fn a_new_command_runs_only_if_it_is_a_read_a_write_a_modules_or_ignored() {
        let newer = "new.get 2 readonly\nnew.set 3 write\nnew.tool 1 module\nnewer 1 admin\nallowed 1 admin\n\
                     acl -2 -\nacl|list 2 admin\nacl|newer 2 admin\nbackup -2 -\nbackup|start 2 admin";
        let table = CommandTable::parse(&reply_of(newer), "allowed backup").unwrap();
        for (class, lines) in [
            (Class::Read, "new.get k"),
            (Class::Write, "new.set k v"),
            (Class::Local, "new.tool;allowed;acl list"),
            (Class::Refused, "newer;acl newer;backup start"),
        ] {
            lines.split(';').for_each(|line| assert_eq!(classify(&table, line), class, "{line}"));
        }
        assert_eq!(table.refused_names(), ["acl|newer", "backup", "newer"]);
        assert!(reviewed::error(&[b"BACKUP", b"Start"]).contains("RAFT.BACKUP"));
        assert!(reviewed::error(&[b"newer"]).contains("newer than the module"));
    }

    #[test]
    fn a_command_with_a_long_name_is_known() {
        let name = "module.".repeat(64);
        let flags = Reply::Array(vec![Reply::Status("write".into())]);
        let command = Reply::Array(vec![Reply::Bulk(name.clone().into()), Reply::Integer(1), flags]);
        let (mut table, (_, entry)) = (table(), parse_entry(&command, &[]).expect("an entry"));
        table.entries.insert(name.as_bytes(), entry);
        assert_eq!(table.classify(name.to_uppercase().as_bytes(), None, 1), Class::Write);
    }

    #[test]
    fn xread_blocks_only_with_block() {
        for (line, expected) in [
            ("blpop k 0", true),
            ("XREAD BLOCK 0 STREAMS k $", true),
            ("xread count 1 Block 0 streams k $", true),
            ("xread streams block 0", false),
            ("xread count block streams k 0", false),
            ("xread count 2 streams k 0", false),
            ("xread block", false),
            ("xread nonsense block 0 streams k 0", false),
            ("xreadgroup group block c streams k >", false),
            ("xreadgroup group g c noack block 5 streams k >", true),
            ("xread", false),
        ] {
            let words: Vec<&str> = line.split(' ').collect();
            assert_eq!(table().blocks(&words), expected, "{line}");
        }
        assert!(!table().blocks::<&[u8]>(&[]));
    }

    /// The options of Redis 8.4, and an invented one.
    #[test]
    fn options_are_learned_from_the_server() {
        let text = |text: &str| Reply::Bulk(text.into());
        let option = |kind: &str, token: &str, parts: Vec<Reply>| {
            let fields = ["type", kind, "token", token, "arguments"].map(text);
            Reply::Array(fields.into_iter().chain([Reply::Array(parts)]).collect())
        };
        let word = || Reply::Array(vec![text("type"), text("string")]);
        let either = vec![option("integer", "LIMIT", vec![]), option("pure-token", "FRESH", vec![])];
        let alternatives = vec![text("type"), text("oneof"), text("arguments"), Reply::Array(either)];
        let arguments = vec![
            option("block", "GROUP", vec![word(), word()]),
            option("integer", "CLAIM", vec![]),
            Reply::Array(alternatives),
            option("block", "STREAMS", vec![word(), word()]),
        ];
        let command = Reply::Array(vec![text("arguments"), Reply::Array(arguments)]);
        let mut table = table();
        table.learn_options(&Reply::Array(vec![text("xreadgroup"), command]));
        for (line, timeout, by_time) in [
            ("xreadgroup group g c claim 5 block 0 streams k >", Some(7), true),
            ("xreadgroup group g c Limit block fresh block 5 streams k >", Some(8), true),
            ("xreadgroup group claim claim block 5 streams k >", Some(5), false),
            ("xreadgroup group g c streams claim block 5 >", None, false),
        ] {
            let words: Vec<&str> = line.split(' ').collect();
            assert_eq!(table.stream_timeout(&words), timeout, "{line}");
            assert_eq!(table.is_served_by_time(&words), by_time, "{line}");
        }
    }

    #[test]
    fn what_is_not_a_table_is_refused() {
        let Err(error) = CommandTable::parse(&Reply::Nil, "") else { panic!() };
        assert_eq!(error, TableError::NotATable);
        let Err(error) = CommandTable::parse(&Reply::Array(vec![Reply::Integer(1)]), "") else { panic!() };
        assert_eq!(error, TableError::InvalidEntry { position: 0 });
    }

    #[test]
    fn renamed_commands_are_found() {
        let names = ["get".to_owned(), "set".to_owned()];
        let info = Reply::Array(vec![Reply::Array(Vec::new()), Reply::Nil]);
        assert_eq!(renamed(&names, &info).unwrap(), ["set"]);
        assert!(renamed(&names, &Reply::Array(Vec::new())).is_err());
    }
}
