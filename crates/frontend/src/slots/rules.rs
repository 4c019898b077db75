//! What a group refuses whichever slots it owns, and the commands that reach further than their keys.

use super::span::Span;
use redisraft_model::bridge::group_messages::GAP_CHANNEL;
use redisraft_model::effects::stream_options::is_option;

/// The reason why a command cannot run on several groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Breach {
    CrossSlot,
    Database,
    SortPattern,
    /// A script uses a key outside the slot of its `KEYS`.
    UndeclaredKey,
    OnceWithoutKeys,
    ReservedChannel,
    Eviction,
}

impl Breach {
    pub const COUNT: usize = Breach::Eviction as usize + 1;

    /// The breaches that every group refuses, each with what the commands have done.
    pub const REFUSED_BY_GROUPS: [(Breach, &str); 5] = [
        (Breach::CrossSlot, "with keys of several slots"),
        (Breach::Database, "for another database than 0"),
        (Breach::SortPattern, "with a pattern of SORT"),
        (Breach::OnceWithoutKeys, "in RAFT.ONCE without a key"),
        (Breach::ReservedChannel, "for the channel __raft_slots__"),
    ];

    pub fn error(self) -> &'static str {
        match self {
            Breach::CrossSlot => "CROSSSLOT Keys in request don't hash to the same slot",
            Breach::Database => {
                "ERR only database 0 is allowed in cluster mode, and this command would reach another: see docs/slots.md"
            }
            Breach::SortPattern => {
                "ERR a pattern of SORT may name keys of other slots: begin it with the hash tag of the sorted key"
            }
            Breach::UndeclaredKey => {
                "ERR Script attempted to access keys that do not hash to the same slot: pass a key with their hash tag in KEYS"
            }
            Breach::OnceWithoutKeys => {
                "ERR RAFT.ONCE needs a command with a key, or its retry could go to another group"
            }
            Breach::ReservedChannel => {
                "ERR groups use the shard channel __raft_slots__ themselves: choose another name"
            }
            Breach::Eviction => {
                "ERR an allkeys-* maxmemory-policy would evict the map of slots: use noeviction or a volatile-* policy"
            }
        }
    }
}

/// The commands of which more than the keys must be checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    Select,
    /// `MOVE` and `SWAPDB`.
    TwoDatabases,
    Copy,
    Sort,
    ConfigSet,
    Spublish,
    FlushAll,
    FlushDb,
    /// `SCAN`, `KEYS`, `RANDOMKEY` and `BLESS SCAN`.
    ListsKeys,
}

impl Rule {
    /// `name` is in lower case, and that of a subcommand has the form `container|subcommand`.
    pub fn of(name: &str) -> Option<Rule> {
        Some(match name {
            "select" => Rule::Select,
            "move" | "swapdb" => Rule::TwoDatabases,
            "copy" => Rule::Copy,
            "sort" | "sort_ro" => Rule::Sort,
            "config|set" => Rule::ConfigSet,
            "spublish" => Rule::Spublish,
            "flushall" => Rule::FlushAll,
            "flushdb" => Rule::FlushDb,
            "scan" | "keys" | "randomkey" | "bless|scan" => Rule::ListsKeys,
            _ => return None,
        })
    }

    pub fn flushes(self) -> bool {
        matches!(self, Rule::FlushAll | Rule::FlushDb)
    }

    /// `words` begin with the name. The server has only one way to write the number 0.
    pub fn breach(self, words: &[&[u8]]) -> Option<Breach> {
        let evicts = |pair: &[&[u8]; 2]| is_option(pair[0], POLICY) && sparing_policy(pair[1]).is_some();
        match (self, words) {
            (Rule::Select, [_, number]) => (*number != b"0").then_some(Breach::Database),
            (Rule::Spublish, [_, GAP_CHANNEL, _]) => Some(Breach::ReservedChannel),
            (Rule::TwoDatabases, _) => Some(Breach::Database),
            (Rule::Copy, [_, _, _, options @ ..]) => options
                .windows(2)
                .any(|pair| is_option(pair[0], "db") && pair[1] != b"0")
                .then_some(Breach::Database),
            (Rule::Sort, [_, key, options @ ..]) => of_sort(Span::of_key(key), options),
            (Rule::ConfigSet, [_, _, pairs @ ..]) => {
                pairs.as_chunks::<2>().0.iter().any(evicts).then_some(Breach::Eviction)
            }
            _ => None,
        }
    }
}

pub const POLICY: &str = "maxmemory-policy";

/// For a policy that may evict the map: the one that does the same to keys with a time to live only.
pub fn sparing_policy(policy: &[u8]) -> Option<String> {
    let policy = String::from_utf8_lossy(policy).to_ascii_lowercase();
    policy.strip_prefix("allkeys-").map(|order| format!("volatile-{order}"))
}

/// The server overlooks the key after `STORE` if an earlier one is named like an option, so this looks at it too.
fn of_sort(span: Span, mut options: &[&[u8]]) -> Option<Breach> {
    while let [option, argument, rest @ ..] = options {
        let (has_pattern, stores) =
            (is_option(option, "by") || is_option(option, "get"), is_option(option, "store"));
        if has_pattern && ![Span::Empty, span].contains(&of_pattern(argument)) {
            return Some(Breach::SortPattern);
        }
        if stores && span.with(Span::of_key(argument)) == Span::Any {
            return Some(Breach::CrossSlot);
        }
        options = if has_pattern || stores { rest } else { &options[1..] };
    }
    None
}

/// The server puts an element in the place of the first `*`, and looks for no key without one.
fn of_pattern(pattern: &[u8]) -> Span {
    let find = |bytes: &[u8], wanted| bytes.iter().position(|byte| *byte == wanted);
    let Some(fixed) = find(pattern, b'*').map(|star| &pattern[..star]) else { return Span::Empty };
    match find(fixed, b'{').and_then(|open| find(&fixed[open + 1..], b'}')) {
        Some(1..) => Span::of_key(fixed),
        _ => Span::Any,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_as_the_server_reads_them() {
        for (expected, lines) in [
            (None, "select 0;copy a b;copy db 1;copy a b DB 0 REPLACE;config|set x dir allkeys-lru"),
            (
                None,
                "sort a;sort a BY nosort GET #;sort a BY {a}* GET x{a}*->f STORE {a}*;sort by STORE {by}*",
            ),
            (None, "config|set x maxmemory-policy volatile-lru;config|set x maxmemory-policy"),
            (Some(Breach::Database), "select 1;move a 1;swapdb 0 1;copy a b DB 0 db 1;copy a b db\0x 1"),
            (
                Some(Breach::SortPattern),
                "sort a BY *;sort a LIMIT 0 1 get {b}*;sort_ro a GET *{a};sort a BY {a*}",
            ),
            (Some(Breach::SortPattern), "sort {}a BY {}a*;sort a ALPHA by\0 w*"),
            (Some(Breach::CrossSlot), "sort by STORE by STORE b"),
            (Some(Breach::Eviction), "config|set x hz 1 MAXMEMORY-POLICY AllKeys-LFU"),
        ] {
            for line in lines.split(';') {
                let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
                assert_eq!(
                    Rule::of(line.split(' ').next().unwrap()).unwrap().breach(&words),
                    expected,
                    "{line}"
                );
            }
        }
    }
}
