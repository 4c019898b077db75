//! The capabilities that decide whether one server can hold another's dataset. They are checked before a node joins.

use crate::resp::Reply;
use std::collections::BTreeSet;

/// Valkey 9 numbers its dump formats from 80, and treats these as foreign.
const FOREIGN_TO_VALKEY: std::ops::Range<u16> = 12..80;

/// The capabilities that a server reports. A field is `None` if the server does not report it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    pub databases: Option<u64>,
    /// The modules loaded from a file. Built-in modules follow from the server's version.
    pub modules: Option<BTreeSet<String>>,
    /// The format of the server's dumps. It reads older formats too.
    pub dump_format: Option<u16>,
    /// The server tries to load formats that it does not know.
    pub reads_unknown_formats: bool,
}

impl Capabilities {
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
        }
    }

    /// Explains why this server cannot hold the data of a server with the capabilities `of`, and what to do.
    /// `by_dump` says that the data will arrive as a dump.
    pub fn shortcoming(&self, of: &Capabilities, by_dump: bool) -> Option<String> {
        if let (Some(own), Some(needed)) = (self.databases, of.databases) {
            if own < needed {
                return Some(format!(
                    "this server has {own} databases, but that one has {needed}: set databases {needed}"
                ));
            }
        }
        if let (Some(own), Some(needed)) = (&self.modules, &of.modules) {
            let missing: Vec<&str> = needed.difference(own).map(String::as_str).collect();
            if !missing.is_empty() {
                let missing = missing.join(", ");
                return Some(format!("this server lacks modules that are loaded there: {missing}"));
            }
        }
        let (own, needed) = (self.dump_format?, of.dump_format.filter(|_| by_dump)?);
        let is_foreign = own >= FOREIGN_TO_VALKEY.end && FOREIGN_TO_VALKEY.contains(&needed);
        (!self.reads_unknown_formats && (needed > own || is_foreign)).then(|| {
            format!(
                "this server cannot load the cluster's snapshot, which has RDB format {needed}: its own \
                 format is {own}. Use the server version that the cluster runs"
            )
        })
    }
}

/// The format in a reply to `FUNCTION DUMP`: the two bytes before the eight-byte checksum.
fn dump_format(reply: &Reply) -> Option<u16> {
    let Reply::Bulk(dump) = reply else { return None };
    let at = dump.len().checked_sub(10)?;
    Some(u16::from_le_bytes([dump[at], dump[at + 1]]))
}

/// The value in a reply to `CONFIG GET` of one setting.
fn setting(reply: &Reply) -> Option<String> {
    match reply {
        Reply::Array(pair) => text(pair.get(1)?),
        _ => None,
    }
}

/// The names in a reply to `MODULE LIST`, of modules that came from a file.
pub fn module_names(reply: &Reply) -> Option<BTreeSet<String>> {
    let Reply::Array(modules) = reply else { return None };
    let from_file = |module: &Reply| {
        let Reply::Array(fields) = module else { return None };
        let field = |name: &str| {
            let at = fields.iter().step_by(2).position(|field| text(field).as_deref() == Some(name))?;
            text(fields.get(2 * at + 1)?)
        };
        field("path").filter(|path| path.contains('/')).and_then(|_| field("name"))
    };
    Some(modules.iter().filter_map(from_file).collect())
}

/// A bulk string or a status as text.
pub fn text(reply: &Reply) -> Option<String> {
    match reply {
        Reply::Bulk(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
        Reply::Status(text) => Some(text.clone()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(databases: u64, modules: &[&str], dump_format: u16) -> Capabilities {
        let modules = Some(modules.iter().map(|name| name.to_string()).collect());
        let (databases, dump_format) = (Some(databases), Some(dump_format));
        Capabilities { databases, modules, dump_format, reads_unknown_formats: false }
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
