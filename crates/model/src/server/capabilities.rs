//! Decides whether one server can hold the data of another: before a join, an import, a move of slots and a restore.

use super::version::{Kind, Server, can_follow};
use redisraft_resp::Reply;
use std::collections::BTreeSet;
use std::fmt;

/// Valkey 9 numbers its dump formats from 80, and treats these as foreign.
const FOREIGN_TO_VALKEY: std::ops::Range<u16> = 12..80;

/// The capabilities that a server reports. A field is `None` or empty if they are not known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// The release of each server that holds the data, or may come to hold it.
    pub releases: Vec<Server>,
    pub databases: Option<u64>,
    /// The modules loaded from a file. Built-in modules follow from the server's version.
    pub modules: Option<BTreeSet<String>>,
    /// The libraries of functions, and the functions in them.
    pub libraries: BTreeSet<String>,
    pub functions: BTreeSet<String>,
    /// The format of the server's dumps. It reads older formats too.
    pub dump_format: Option<u16>,
    /// The server tries to load formats that it does not know.
    pub reads_unknown_formats: bool,
}

/// The form in which data arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transfer {
    /// Commands of the log, which may carry the dumps of single keys.
    Commands,
    /// A snapshot, and commands after it.
    Snapshot,
    /// The replication stream of a server that is imported.
    Import,
}

/// The first reason why a server cannot hold some data. It is displayed with what to do: for a move if only moves
/// compare that capability, and otherwise for a join.
#[derive(Debug, PartialEq, Eq)]
pub enum Lack {
    Release { own: Server, source: Server },
    Databases { own: u64, needed: u64 },
    Modules(Vec<String>),
    Library(String),
    Function(String),
    DumpFormat { own: u16, needed: u16 },
}

impl Capabilities {
    /// A server of which only the release is known, if that.
    pub fn of_release(release: Option<Server>) -> Capabilities {
        Capabilities { releases: release.into_iter().collect(), ..Capabilities::default() }
    }

    /// Queries a server. `ask` sends it one command.
    pub fn of(mut ask: impl FnMut(&[&str]) -> Option<Reply>) -> Capabilities {
        let databases = ask(&["CONFIG", "GET", "databases"]);
        let modules = ask(&["MODULE", "LIST"]);
        let check = ask(&["CONFIG", "GET", "rdb-version-check"]);
        let dump = ask(&["FUNCTION", "DUMP"]);
        Capabilities {
            databases: databases.as_ref().and_then(setting).and_then(|text| text.parse().ok()),
            modules: modules.as_ref().and_then(module_names),
            dump_format: dump.as_ref().and_then(dump_format),
            reads_unknown_formats: check.as_ref().and_then(setting).is_some_and(|value| value == "relaxed"),
            ..Capabilities::default()
        }
    }

    /// What this server lacks for the data of `source`. What either side does not report is not compared.
    pub fn lack(&self, source: &Capabilities, transfer: Transfer) -> Option<Lack> {
        let understands = if transfer == Transfer::Import { can_import } else { can_follow };
        for source in source.releases.iter().copied() {
            if let Some(own) = self.releases.iter().copied().find(|own| !understands(*own, source)) {
                return Some(Lack::Release { own, source });
            }
        }
        if let Some((own, needed)) = self.databases.zip(source.databases).filter(|(own, needed)| own < needed)
        {
            return Some(Lack::Databases { own, needed });
        }
        if let (Some(own), Some(needed)) = (&self.modules, &source.modules)
            && !needed.is_subset(own)
        {
            return Some(Lack::Modules(needed.difference(own).cloned().collect()));
        }
        if let Some(name) = source.libraries.difference(&self.libraries).next() {
            return Some(Lack::Library(name.clone()));
        }
        if let Some(name) = source.functions.difference(&self.functions).next() {
            return Some(Lack::Function(name.clone()));
        }
        let (own, needed) =
            (self.dump_format?, source.dump_format.filter(|_| transfer == Transfer::Snapshot)?);
        let is_foreign = own >= FOREIGN_TO_VALKEY.end && FOREIGN_TO_VALKEY.contains(&needed);
        (!self.reads_unknown_formats && (needed > own || is_foreign))
            .then_some(Lack::DumpFormat { own, needed })
    }

    /// The [lack](Capabilities::lack) of a server that is to join or copy the server `of`, as text.
    /// `by_dump` says that the data will arrive as a snapshot.
    pub fn shortcoming(&self, of: &Capabilities, by_dump: bool) -> Option<String> {
        Some(self.lack(of, if by_dump { Transfer::Snapshot } else { Transfer::Commands })?.to_string())
    }
}

impl fmt::Display for Lack {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Lack::Release { own, source } => write!(
                out,
                "the target runs {own}, which may not load the values of {source}: give it that server, or a newer version of it"
            ),
            Lack::Databases { own, needed } => {
                write!(
                    out,
                    "this server has {own} databases, but that one has {needed}: set databases {needed}"
                )
            }
            Lack::Modules(names) => {
                write!(out, "this server lacks modules that are loaded there: {}", names.join(", "))
            }
            Lack::Library(name) => {
                write!(out, "the target lacks the library '{name}' of the source: use FUNCTION LOAD there")
            }
            Lack::Function(name) => write!(
                out,
                "the target lacks the function '{name}' of the source: use FUNCTION LOAD REPLACE there"
            ),
            Lack::DumpFormat { own, needed } => write!(
                out,
                "this server cannot load the cluster's snapshot, which has RDB format {needed}: its own format is {own}. \
                 Use the server version that the cluster runs"
            ),
        }
    }
}

/// As [`can_follow`], but Redis since 7.2 may also import Valkey up to 8, which has kept the dump format of Redis 7.2.
fn can_import(own: Server, source: Server) -> bool {
    let is_unchanged_fork = (own.kind, source.kind) == (Kind::Redis, Kind::Valkey) && source.version[0] < 9;
    can_follow(own, source) || is_unchanged_fork && own.version >= [7, 2, 0]
}

/// The format in a reply to `FUNCTION DUMP`: the two bytes before the eight-byte checksum.
fn dump_format(reply: &Reply) -> Option<u16> {
    let Reply::Bulk(dump) = reply else { return None };
    let at = dump.len().checked_sub(10)?;
    Some(u16::from_le_bytes([dump[at], dump[at + 1]]))
}

/// The value in a reply to `CONFIG GET` of one setting.
fn setting(reply: &Reply) -> Option<String> {
    reply.elements().get(1)?.text()
}

/// The names in a reply to `MODULE LIST`, of modules that came from a file.
pub fn module_names(reply: &Reply) -> Option<BTreeSet<String>> {
    let Reply::Array(modules) = reply else { return None };
    let is_from_file = |module: &&Reply| {
        module.field("path").and_then(Reply::bytes).is_some_and(|path| path.contains(&b'/'))
    };
    Some(modules.iter().filter(is_from_file).filter_map(|module| module.field("name")?.text()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(databases: u64, modules: &[&str], dump_format: u16) -> Capabilities {
        let modules = Some(modules.iter().map(|name| name.to_string()).collect());
        let (databases, dump_format) = (Some(databases), Some(dump_format));
        Capabilities { databases, modules, dump_format, ..Capabilities::default() }
    }

    #[test]
    fn a_server_must_have_what_the_other_has() {
        let own = server(16, &["raft", "bf"], 11);
        for (of, word) in [
            (server(16, &["raft"], 10), None),
            (server(17, &["raft"], 11), Some("databases 17")),
            (server(16, &["raft", "search"], 11), Some("search")),
            (server(1, &[], 12), Some("format 12")),
            (Capabilities::default(), None),
        ] {
            let found = own.shortcoming(&of, true);
            assert_eq!(found.is_some(), word.is_some(), "{found:?}");
            assert!(
                word.is_none_or(|word| found.as_ref().is_some_and(|text| text.contains(word))),
                "{found:?}"
            );
        }
        assert_eq!(own.shortcoming(&server(1, &[], 12), false), None, "it is given no dump");
        assert_eq!(Capabilities::default().shortcoming(&own, true), None);
    }

    #[test]
    fn the_source_of_an_import_may_be_older_but_not_newer() {
        let release = |text: &str| Capabilities::of_release(text.parse().ok());
        for (source, own, is_newer) in [
            ("redis 6.2.14", "redis 7.0.6", false),
            ("redis 7.0.15", "redis 7.0.6", false),
            ("redis 7.2.0", "redis 7.0.15", true),
            ("redis 7.2.6", "valkey 9.1.0", false),
            ("redis 7.4.0", "valkey 9.1.0", true),
            ("valkey 8.0.1", "redis 7.0.15", true),
            ("valkey 8.1.1", "redis 8.0.2", false),
            ("valkey 9.0.0", "redis 8.8.0", true),
        ] {
            assert_eq!(
                release(own).lack(&release(source), Transfer::Import).is_some(),
                is_newer,
                "{source} to {own}"
            );
        }
        assert!(release("redis 8.0.2").lack(&release("valkey 8.1.1"), Transfer::Commands).is_some());
    }

    #[test]
    fn valkey_9_reads_old_dumps_and_its_own() {
        let mut own = server(16, &[], 80);
        let refused = |own: &Capabilities| -> Vec<u16> {
            [10, 11, 12, 14, 79, 80, 81]
                .into_iter()
                .filter(|format| own.shortcoming(&server(16, &[], *format), true).is_some())
                .collect()
        };
        assert_eq!(refused(&own), [12, 14, 79, 81]);
        own.reads_unknown_formats = true;
        assert_eq!(refused(&own), []);
    }

    #[test]
    fn replies_are_read() {
        let bulk = |text: &str| Reply::Bulk(text.into());
        let format = |dump: &[u8]| dump_format(&Reply::Bulk(dump.into()));
        assert_eq!(format(b"\x0b\x004D\xe13\xf2\xe0KS"), Some(11));
        assert_eq!((format(b"x\x50\x00........"), format(b"short")), (Some(80), None));
        assert_eq!(setting(&Reply::Array(vec![bulk("databases"), bulk("16")])), Some("16".into()));
        assert_eq!(setting(&Reply::Array(vec![])), None);
        let module = |name, path| {
            let fields = [bulk("name"), bulk(name), bulk("ver"), Reply::Integer(1), bulk("path"), bulk(path)];
            Reply::Array(fields.into())
        };
        let list =
            Reply::Array(vec![module("raft", "/x/y.so"), module("vectorset", ""), module("lua", "lua")]);
        assert_eq!(module_names(&list), Some(BTreeSet::from(["raft".to_string()])));
        assert_eq!(module_names(&Reply::Error("NOPERM".into())), None);
    }
}
