//! The commands that the module refuses for every user, and why.

use crate::clients::listeners::{begins_to_listen, needs_the_log};
use crate::command_table::Class;
use crate::gateways::{member_server, needs_dataset};
use crate::scripts;
use redisraft_model::replies::errors::{LOADING, NOT_SUPPORTED, REMOVED, WITNESS};
use redisraft_model::status::Status;
use redisraft_text::number;

pub const GROUP_HAS_LEFT: &str =
    "CLUSTERDOWN this group has left its deployment, and gets no messages: subscribe at another group";

pub const FOLLOWS_PAUSE: &str = "not supported: Valkey would not replicate this write after CLIENT PAUSE; make the pause the last command";

/// `DEBUG` subcommands that change neither the dataset nor the replication stream. Their replies describe this node's
/// own dataset and are not linearizable.
const DEBUG_ALLOWED: &[&[u8]] = &[
    b"allocsize-slots-assert",
    b"bitmap-raw",
    b"client-enforce-reply-list",
    b"client-eviction",
    b"dict-resizing",
    b"digest",
    b"digest-value",
    b"error",
    b"help",
    b"htstats",
    b"htstats-key",
    b"jmap",
    b"keysizes-hist-assert",
    b"listpack",
    b"log",
    b"mallctl",
    b"mallctl-str",
    b"object",
    b"pause-cron",
    b"protocol",
    b"quicklist",
    b"quicklist-packed-threshold",
    b"replybuffer",
    b"script",
    b"sdslen",
    b"set-active-expire",
    b"set-disable-deny-scripts",
    b"sleep",
    b"stream-stats-assert",
    b"stringmatch-len",
    b"stringmatch-test",
    b"structsize",
    b"ziplist",
];

/// What a refusal depends on besides the words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// This node was removed, so that no message of the cluster reaches it.
    IsRemoved,
    /// This node's group has left its deployment, so that no message of the other groups reaches it.
    HasLeft,
    /// This node is a witness, whose server has no dataset and executes no message of the cluster.
    IsWitness,
    /// This server is a gateway, and has no dataset.
    IsGateway,
    /// This server is a gateway, and the members do not serve this database.
    MembersLackDatabase(u64),
    /// Single keys are being rolled back, so the dataset is one that never existed.
    RollsBack,
    /// On a follower a pause would stop the feed, and Redis 7.0 would filter the postponed commands twice.
    CanPause,
    /// The server tracks keys by the client that reads them. On Redis 7.0 the reader is the module's own client, unless
    /// the server is a gateway and reads nothing itself.
    CanTrackKeys,
}

/// `word` returns a word of the command by its position.
pub fn is_refused<'w>(
    class: Class,
    word: impl Fn(usize) -> Option<&'w [u8]> + Copy,
    is: impl Fn(Fact) -> bool,
) -> bool {
    let has = |at, wanted: &[u8]| word(at).is_some_and(|word| word.eq_ignore_ascii_case(wanted));
    match class {
        Class::Replication | Class::Refused => true,
        Class::Debug if needs_dataset(word) => is(Fact::IsGateway),
        Class::Debug => word(1).is_some() && !DEBUG_ALLOWED.iter().any(|allowed| has(1, allowed)),
        Class::Local if begins_to_listen(word) && is(Fact::IsRemoved) => true,
        Class::Local if needs_the_log(word) && is(Fact::HasLeft) => true,
        Class::Local if is_beyond_witness(word) && is(Fact::IsWitness) => true,
        Class::Local if needs_dataset(word) && is(Fact::IsGateway) => true,
        Class::Local if has(0, b"select") && is(Fact::IsGateway) => {
            word(1).and_then(number).is_some_and(|database| is(Fact::MembersLackDatabase(database)))
        }
        Class::Local if saves(word) => is(Fact::RollsBack),
        Class::Local if has(0, b"client") && has(1, b"pause") => !is(Fact::CanPause),
        Class::Local if has(0, b"client") && has(1, b"tracking") => {
            tracks_keys(word) && !is(Fact::CanTrackKeys)
        }
        Class::Local if has(0, b"script") => scripts::hides_writes(word) || scripts::begins_debugging(word),
        _ => false,
    }
}

/// Whether a witness would seem to carry the command out: with a subscription that stays silent, or an empty dump.
fn is_beyond_witness<'w>(word: impl Fn(usize) -> Option<&'w [u8]> + Copy) -> bool {
    saves(word) || needs_the_log(word)
}

fn saves<'w>(word: impl Fn(usize) -> Option<&'w [u8]>) -> bool {
    word(0).is_some_and(|name| name.eq_ignore_ascii_case(b"save") || name.eq_ignore_ascii_case(b"bgsave"))
}

/// Whether a `CLIENT TRACKING` says `on`, without `BCAST`.
fn tracks_keys<'w>(word: impl Fn(usize) -> Option<&'w [u8]>) -> bool {
    word(2).is_some_and(|word| word.eq_ignore_ascii_case(b"on"))
        && !(3..).map_while(word).any(|word| word.eq_ignore_ascii_case(b"bcast"))
}

/// The error for an administrator's command that reads this node's dataset, or loads one on its machine.
pub fn lack_of_dataset(status: &Status) -> Option<&'static str> {
    status.node_role.is_witness.then_some(WITNESS)
}

/// The error for `SYNC` and `PSYNC`, which says where a replica should connect.
pub fn denial_of_sync(name: &[u8], status: &Status, replication_port: u64) -> Option<String> {
    let advice = || match replication_port {
        _ if status.node_role.is_witness => "this node is a witness, and has no dataset".to_string(),
        _ if status.gateway.is_some() => "this server is a gateway, and has no dataset".to_string(),
        0 => "set raft.replication-port for replicas and redis-cli --rdb".to_string(),
        port => format!("replicas and redis-cli --rdb connect to port {port} of this host"),
    };
    let is_sync = name.eq_ignore_ascii_case(b"sync") || name.eq_ignore_ascii_case(b"psync");
    is_sync.then(|| format!("{NOT_SUPPORTED}; {}", advice()))
}

/// The error for a command that is refused whoever sends it.
pub fn denial(class: Class, command: &[&[u8]], is_removed: bool, status: &Status) -> &'static str {
    if class == Class::Refused {
        return super::reviewed::error(command);
    }
    let name = command.first().map_or(Vec::new(), |word| word.to_ascii_lowercase());
    let is_second = |wanted: &[u8]| command.get(1).is_some_and(|word| word.eq_ignore_ascii_case(wanted));
    if status.gateway.is_some() && needs_dataset(|at| command.get(at).copied()) {
        return "ERR this server is a gateway, and has no dataset: ask a member";
    }
    match name.as_slice() {
        _ if command.iter().take(2).any(|word| word.contains(&0)) => {
            "ERR not supported: a zero byte in the name of a command"
        }
        _ if is_removed && begins_to_listen(|at| command.get(at).copied()) => REMOVED,
        _ if status.node_role.is_witness && is_beyond_witness(|at| command.get(at).copied()) => WITNESS,
        b"save" | b"bgsave" => LOADING,
        b"subscribe" | b"psubscribe" | b"ssubscribe" => GROUP_HAS_LEFT,
        b"select" if member_server(status).is_some() => "ERR DB index is out of range",
        b"debug" => {
            "ERR not supported: this DEBUG subcommand may change one node's dataset behind raft's back"
        }
        b"script" if is_second(b"debug") => scripts::NO_DEBUGGER,
        b"script" | b"eval" | b"eval_ro" | b"function" => scripts::HIDES_WRITES,
        b"client" if is_second(b"pause") => {
            "ERR not supported: CLIENT PAUSE would stop the log on this node; it works on a leader since Redis 7.2"
        }
        b"client" if is_second(b"tracking") => {
            "ERR not supported: on Redis 7.0 CLIENT TRACKING works with BCAST only, as on any server that hides who sends a command"
        }
        _ => NOT_SUPPORTED,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_dump_is_saved_in_the_middle_of_a_rollback() {
        for name in [&b"SAVE"[..], b"bgsave"] {
            let is_refused = |rolls_back| {
                is_refused(
                    Class::Local,
                    |at| (at == 0).then_some(name),
                    |fact| fact == Fact::RollsBack && rolls_back,
                )
            };
            assert_eq!([true, false].map(is_refused), [true, false]);
            assert_eq!(denial(Class::Local, &[name], false, &Status::default()), LOADING);
        }
    }
}
