//! The names in a backup directory. A file with any other name is the operator's, and is never touched.

use crate::clock::Second;
use crate::entries::MAX_NUMBER;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use redisraft_model::records::restore_point::PointName;
use std::path::Path;

const TIME: &str = "%Y%m%dT%H%M%SZ";
/// Added to the name of a file, for the note that it was found damaged.
pub(super) const DAMAGED: &str = ".damaged";
const FOLDER: &str = "raft-";

/// The name of a file in a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Name {
    Dump {
        time: Second,
        index: u64,
    },
    /// A dump that node `node` is writing, or was when it died.
    Partial {
        time: Second,
        node: u64,
    },
    Entries {
        first: u64,
        salt: u32,
    },
    /// The same while node `node` writes it.
    PartialEntries {
        first: u64,
        salt: u32,
        node: u64,
    },
    Retention(RetentionNote),
    End(EndNote),
    /// An empty file whose name says that a node has found a gap right before the dump of this entry, and nothing after
    /// that dump. The name sorts after those of the files of entries, so a copy in the order of names gets it last.
    Resumed {
        index: u64,
    },
    /// The note of a restore point.
    Point(PointName),
    /// The note of a restore point while node `node` is writing it.
    PartialPoint {
        name: PointName,
        node: u64,
    },
}

/// An empty file whose name says that a file of entries, whose end is lost, had no entry after `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndNote {
    pub first: u64,
    pub salt: u32,
    pub last: u64,
}

impl EndNote {
    pub fn file(&self) -> Name {
        Name::Entries { first: self.first, salt: self.salt }
    }
}

/// An empty file whose name says that node `node` had a retention of `seconds` at `time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RetentionNote {
    pub time: Second,
    pub node: u64,
    pub seconds: Second,
}

impl Name {
    pub fn of(path: &Path) -> Option<Name> {
        Name::parse(path.file_name()?.to_str()?)
    }

    /// The name of a dump, a file of entries or a restore point that is a part of `text`, as of `log-..entries.gz`. The
    /// note of a damaged file outlives that file, and is no copy of it.
    pub fn within(text: &str) -> Option<Name> {
        let between = |(start, end): (&str, &str)| {
            let rest = &text[text.rfind(start)?..];
            Name::parse(&rest[..rest.find(end)? + end.len()])
        };
        let kinds = [("backup-", ".rdb"), ("log-", ".entries"), ("point-", ".note")];
        kinds.into_iter().find_map(between).filter(|_| !text.ends_with(DAMAGED))
    }

    pub fn parse(text: &str) -> Option<Name> {
        let (stem, extension) = text.split_once('.')?;
        let time =
            |text| Some(Offset::UTC.to_timestamp(DateTime::strptime(TIME, text).ok()?).ok()?.as_second());
        let entry = |text: &str| text.parse().ok().filter(|index| *index <= MAX_NUMBER);
        let name = match (&stem.split('-').collect::<Vec<_>>()[..], extension) {
            (["backup", at, index], "rdb") => Name::Dump { time: time(at)?, index: entry(index)? },
            (["partial", at, node], "tmp") => Name::Partial { time: time(at)?, node: node.parse().ok()? },
            (["log", first, salt], "entries") => Name::Entries {
                first: entry(first).filter(|first| *first > 0)?,
                salt: u32::from_str_radix(salt, 16).ok()?,
            },
            (["log", first, salt, node], "tmp") => Name::PartialEntries {
                first: entry(first)?,
                salt: u32::from_str_radix(salt, 16).ok()?,
                node: node.parse().ok()?,
            },
            (["retention", at, node, seconds], "note") => Name::Retention(RetentionNote {
                time: time(at)?,
                node: node.parse().ok()?,
                seconds: seconds.parse::<u32>().ok()?.into(),
            }),
            (["end", first, salt, last], "note") => Name::End(EndNote {
                first: entry(first)?,
                salt: u32::from_str_radix(salt, 16).ok()?,
                last: entry(last)?,
            }),
            (["resumed", index], "note") => Name::Resumed { index: entry(index)? },
            (["point", at, serial], "note") => Name::Point(format!("{at}-{serial}").parse().ok()?),
            (["point", at, serial, node], "tmp") => {
                Name::PartialPoint { name: format!("{at}-{serial}").parse().ok()?, node: node.parse().ok()? }
            }
            _ => return None,
        };
        (name.to_string() == text).then_some(name)
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let at = |time: &Second| Timestamp::from_second(*time).unwrap_or_default().strftime(TIME);
        match self {
            Name::Dump { time, index } => write!(f, "backup-{}-{index}.rdb", at(time)),
            Name::Partial { time, node } => write!(f, "partial-{}-{node}.tmp", at(time)),
            Name::Entries { first, salt } => write!(f, "log-{first:020}-{salt:08x}.entries"),
            Name::PartialEntries { first, salt, node } => write!(f, "log-{first:020}-{salt:08x}-{node}.tmp"),
            Name::Retention(RetentionNote { time, node, seconds }) => {
                write!(f, "retention-{}-{node}-{seconds}.note", at(time))
            }
            Name::End(EndNote { first, salt, last }) => write!(f, "end-{first:020}-{salt:08x}-{last}.note"),
            Name::Resumed { index } => write!(f, "resumed-{index}.note"),
            Name::Point(name) => write!(f, "point-{name}.note"),
            Name::PartialPoint { name, node } => write!(f, "point-{name}-{node}.tmp"),
        }
    }
}

/// The folder of one history of a cluster. A cluster id may have any visible character, such as a slash.
pub(super) fn folder(cluster_id: &str, history: u32) -> String {
    let escape = |byte: u8| match byte.is_ascii_alphanumeric() {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02x}"),
    };
    format!("{FOLDER}{}-{history:08x}", cluster_id.bytes().map(escape).collect::<String>())
}

/// The cluster whose folder has this name.
pub(super) fn cluster_of(name: &str) -> Option<String> {
    let (escaped, history) = name.strip_prefix(FOLDER)?.split_once('-')?;
    let mut parts = escaped.split('%');
    let mut cluster_id = parts.next()?.to_string();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        cluster_id.push(u8::from_str_radix(code, 16).ok()?.into());
        cluster_id.push_str(rest);
    }
    (folder(&cluster_id, u32::from_str_radix(history, 16).ok()?) == name).then_some(cluster_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_a_node_would_write_are_ours() {
        for (name, text) in [
            (Name::Dump { time: 1_797_984_002, index: 7 }, "backup-20261223T000002Z-7.rdb"),
            (Name::Partial { time: 0, node: 3 }, "partial-19700101T000000Z-3.tmp"),
            (Name::Entries { first: 8, salt: 10 }, "log-00000000000000000008-0000000a.entries"),
            (Name::PartialEntries { first: 8, salt: 10, node: 3 }, "log-00000000000000000008-0000000a-3.tmp"),
            (
                Name::Retention(RetentionNote { time: 0, node: 3, seconds: 60 }),
                "retention-19700101T000000Z-3-60.note",
            ),
            (Name::End(EndNote { first: 8, salt: 10, last: 9 }), "end-00000000000000000008-0000000a-9.note"),
            (Name::Resumed { index: 9 }, "resumed-9.note"),
            (Name::Point(PointName::new(0, 10)), "point-19700101T000000Z-0000000a.note"),
            (
                Name::PartialPoint { name: PointName::new(0, 10), node: 3 },
                "point-19700101T000000Z-0000000a-3.tmp",
            ),
        ] {
            assert_eq!((name.to_string().as_str(), Name::parse(text)), (text, Some(name)));
            assert_eq!(Name::parse(&format!("{text}.gz")), None);
        }
        for text in ["dump.rdb", "backup-20261223T000002Z-07.rdb", "backup-old-7.rdb", "log-8-a.entries"] {
            assert_eq!(Name::parse(text), None, "{text}");
        }
        assert_eq!(Name::parse(&Name::Entries { first: u64::MAX, salt: 1 }.to_string()), None);
    }

    #[test]
    fn a_name_is_found_inside_a_longer_one() {
        let name = Name::Entries { first: 8, salt: 10 };
        for text in [format!("{name}.gz"), format!(".{name}.Xq3zTw"), format!("log-old-{name}")] {
            assert_eq!(Name::within(&text), Some(name), "{text}");
        }
        assert_eq!([&format!("{name}{DAMAGED}"), "log-8-a.entries.gz"].map(Name::within), [None; 2]);
    }

    #[test]
    fn any_cluster_id_makes_one_folder() {
        assert_eq!(folder("../a-%", 255), "raft-%2e%2e%2fa%2d%25-000000ff");
        assert_eq!(cluster_of(&folder("../a-%", 255)).as_deref(), Some("../a-%"));
        assert_eq!(cluster_of("raft-old-copy"), None);
    }
}
