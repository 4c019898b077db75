//! What follows if `rename-command` has removed a command.
//!
//! A follower stops at a command of the log that it does not know, and so does every node at its next start. The module therefore
//! refuses to load without a command that can get into the log although no client has sent it. Other commands cost a feature.

use redisraft_frontend::replay::results::NEEDS;

/// Commands without which no cluster works, each with its use.
const ALWAYS: [(&str, &str); 10] = [
    ("client", "the module pauses and closes clients with it"),
    ("config", "the module reads and sets the server's settings with it"),
    ("del", "the server replicates expired and evicted keys with it"),
    ("exec", "the server replicates transactions and scripts with it"),
    ("info", "the module reads the server's state with it"),
    ("mset", "the module gives several SETs to a follower with it"),
    ("multi", "the server replicates transactions and scripts with it"),
    ("psync", "the module reads the server's writes with it"),
    ("replconf", "the module reads the server's writes with it"),
    ("replicaof", "the module changes the server's role with it"),
];

/// Commands that the module sends to a follower's server, each with its use. Where the module loads without them, its filter
/// leaves them out of the feed.
const FED: [(&str, &str); 2] = [
    ("ping", "the module keeps its link to a follower's server alive with it"),
    ("select", "the module tells a follower the database with it"),
];

/// Each command with those that a server replicates by it. `UNLINK` is not among them: see [`SETTINGS_FOR_UNLINK`].
const IN_PLACE_OF: [(&str, &[&str]); 21] = [
    ("hdel", &["hexpire", "hpexpire", "hexpireat", "hpexpireat", "hgetex", "hsetex", "hgetdel"]),
    ("hpersist", &["hgetex"]),
    ("hpexpireat", &["hexpire", "hpexpire", "hexpireat", "hgetex", "hpersist"]),
    ("hset", &["hincrbyfloat"]),
    ("lmove", &["blmove"]),
    ("lmovem", &["blmovem"]),
    ("lpop", &["blpop", "lmpop", "blmpop"]),
    ("persist", &["getex"]),
    ("pexpireat", &["expire", "pexpire", "expireat", "getex"]),
    ("restore", &["himport"]),
    ("rpop", &["brpop", "lmpop", "blmpop"]),
    ("rpoplpush", &["brpoplpush"]),
    ("set", &["setex", "psetex", "getset", "incrbyfloat", "increx"]),
    ("spexpireat", &["sexpire", "spexpire", "sexpireat"]),
    ("srem", &["spop", "sexpire", "spexpire", "sexpireat", "spexpireat", "saddex"]),
    ("xclaim", &["xreadgroup", "xautoclaim"]),
    ("xgroup", &["xreadgroup", "xautoclaim", "xclaim"]),
    ("zadd", &["geoadd"]),
    ("zmove", &["bzmove"]),
    ("zpopmax", &["bzpopmax", "zmpop", "bzmpop"]),
    ("zpopmin", &["bzpopmin", "zmpop", "bzmpop"]),
];

/// With these settings a server replicates some deletions by `UNLINK`. The module keeps them off if that command is removed.
pub const SETTINGS_FOR_UNLINK: [&str; 4] =
    ["lazyfree-lazy-expire", "lazyfree-lazy-eviction", "lazyfree-lazy-server-del", "lazyfree-lazy-user-del"];

/// The commands that keep the table of `RAFT.ONCE`.
pub const ONCE_NEEDS: [&str; 3] = ["hget", "hset", "rename"];

/// The commands by which a group stores its map and moves keys.
const GROUP_NEEDS: [&str; 12] =
    ["set", "del", "scan", "dump", "mget", "mset", "restore", "unlink", "type", "hscan", "hget", "hset"];
/// The commands of every restore, and those that one by swap needs as well.
const RESTORE_NEEDS: [&str; 4] = ["dump", "pexpiretime", "restore", "scan"];
const SWAP_NEEDS: [&str; 5] = ["swapdb", "select", "flushdb", "set", "get"];

/// A feature that checks for its commands each time it is used, as a node may be restarted with others.
#[derive(Clone, Copy)]
pub enum Feature {
    Group,
    Restore,
    Swap,
}

impl Feature {
    /// `has` tells whether the server has a command, named in lower case.
    pub fn check(self, has: impl Fn(&str) -> bool) -> Result<(), String> {
        let (feature, needs): (_, &[&str]) = match self {
            Feature::Group => ("a group", &GROUP_NEEDS),
            Feature::Restore => ("a restore", &RESTORE_NEEDS),
            Feature::Swap => ("a swap", &SWAP_NEEDS),
        };
        needs.iter().find(|name| !has(name)).map_or(Ok(()), |name| {
            Err(format!("{feature} needs {}, which rename-command has removed", name.to_ascii_uppercase()))
        })
    }
}

/// The commands that a feature needs, and what happens without one of them.
const FEATURES: [(&[&str], &str); 8] = [
    (&["acl"], "a command that runs inside the module needs a user with the right to all commands"),
    (&["debug"], "the dataset of this node is not compared if its server is an unknown one"),
    (&["function"], "this node cannot join a cluster, as it cannot tell whether it is empty"),
    (&["module"], "a node that joins is not checked for the modules of this one"),
    (&["select"], "this node stops if the log holds a write to another database than 0"),
    (&ONCE_NEEDS, "RAFT.ONCE is refused"),
    (&["type"], "a blocking command that runs inside the module goes on waiting after an error"),
    (&["xinfo"], "an XREAD with BLOCK and $ that runs inside the module reads the stream from its start"),
];

fn upper<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(str::to_ascii_uppercase).collect::<Vec<_>>().join(", ")
}

/// Why the module cannot load. `has` tells whether the server has a command, named in lower case, under that name.
pub fn refusal(has: impl Fn(&str) -> bool, may_lack_ping_and_select: bool) -> Option<String> {
    let missing = |name: &str| format!("rename-command has removed or moved {}", name.to_ascii_uppercase());
    let fed = FED.iter().filter(|_| !may_lack_ping_and_select);
    if let Some((name, usage)) = ALWAYS.iter().chain(fed).find(|(name, _)| !has(name)) {
        return Some(format!("{}, but {usage}: keep the command, and use ACLs", missing(name)));
    }
    // A server that has `HGETEX` has `HSETEX` too.
    let newer = has("hgetex").then_some(("hsetex", &["hincrbyfloat"][..]));
    IN_PLACE_OF.iter().chain(&newer).filter(|(name, _)| !has(name)).find_map(|(name, others)| {
        let others = upper(others.iter().copied().filter(|other| has(other)));
        (!others.is_empty()).then(|| {
            format!(
                "{}, but the server needs it to replicate {others}: keep the command and use ACLs, or remove {others} too",
                missing(name)
            )
        })
    })
}

/// A line for each feature that does not work on this server.
pub fn warnings(has: impl Fn(&str) -> bool) -> Vec<String> {
    let line = |(needs, consequence): (&[&str], &str)| {
        let missing = upper(needs.iter().copied().filter(|name| !has(name)));
        (!missing.is_empty()).then(|| format!("rename-command has removed {missing}: {consequence}"))
    };
    let results = NEEDS
        .iter()
        .filter(|needs| has(needs.witness))
        .filter_map(|needs| line((needs.commands, &format!("nodes may differ after {}", needs.purpose))));
    FEATURES.into_iter().filter_map(line).chain(results).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const REDIS_7_0: &str = include_str!("../../../tests/fixtures/command-7.0.15.txt");

    fn without(removed: &str) -> impl Fn(&str) -> bool + '_ {
        move |name| {
            !removed.split(' ').any(|gone| gone == name)
                && REDIS_7_0.lines().any(|line| line.split(' ').next() == Some(name))
        }
    }

    #[test]
    fn commands_of_newer_servers_are_not_missed() {
        assert_eq!(refusal(without(""), false), None);
        assert_eq!(warnings(without("")), [""; 0]);
    }

    #[test]
    fn a_command_is_needed_while_the_server_has_one_that_it_stands_for() {
        let reason = refusal(without("lpop lmpop"), false).expect("BLPOP is there");
        assert!(reason.contains("LPOP, but the server needs it to replicate BLPOP, BLMPOP:"), "{reason}");
        assert_eq!(refusal(without("lpop lmpop blpop blmpop"), false), None);
        assert!(refusal(without("select"), false).is_some() && refusal(without("select"), true).is_none());
        assert!(refusal(without("del"), true).is_some_and(|reason| reason.contains("DEL, but")));
    }

    #[test]
    fn a_feature_that_lacks_a_command_is_named() {
        let removed = "flushall flushdb keys bgsave shutdown unlink debug rpush";
        assert_eq!(refusal(without(removed), false), None);
        let expected = [
            "rename-command has removed DEBUG: the dataset of this node is not compared if its server is an unknown one",
            "rename-command has removed RPUSH: nodes may differ after SORT with STORE",
        ];
        assert_eq!(warnings(without(removed)), expected);
    }
}
