//! Decides how the filter rewrites a command that touches no data, and that [`super::dispatch`] has left to the server.

use super::unblock::Unblock;
use crate::command_table::Class;
use crate::once;
use crate::registry::{Listing, Query};
use crate::shared_config::IN_TRANSACTION;
use crate::slots::migrations::is_migration;
use redisraft_text::number;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    RunsScript,
    /// The client's user lacks a right to the command.
    IsDenied,
    /// The server has the client between `MULTI` and `EXEC`.
    IsQueuing,
    /// The cluster must agree to this `ACL`, `CONFIG` or `CLIENT KILL`. Asking also notes a change of users that is left
    /// to the server, so it is asked exactly once for each such command.
    IsShared,
    /// This `CONFIG SET` asks for encrypted replication, which the node cannot promise.
    AsksForMissingTls,
    /// The arguments name a section of `INFO` that the module changes, or none.
    ChangesInfo,
    /// The module has work to do before this `SHUTDOWN`.
    DelaysShutdown,
    IsGroup,
    /// The node looks like a plain server to this client.
    IsPlain,
    /// The module answers `PUBSUB` here, because the server knows only its own subscribers.
    CountsSubscribers,
    /// The server looks for keys on threads, where it cannot ask the module.
    ThreadsFindKeys,
    /// This blocked client has got its reply in this turn.
    WasServed(u64),
    /// This client has a forwarded command that may wait for a key.
    WaitsElsewhere(u64),
    /// The module refuses `RAFT.TAP` to the user that this `ACL DRYRUN` names.
    WithholdsTap,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rewrite {
    /// This name is put before the command.
    Wraps(&'static str),
    /// `ACL SETUSER` gets the rights to the wrappers at its end.
    GrantsWrappers,
    /// `COMMAND GETKEYS RAFT.ONCE ..` asks for the inner command.
    UnwrapsOnce,
    /// `CLIENT UNBLOCK` names no client. One that was served stays blocked until the turn ends, so the server would send it
    /// an error after its reply.
    UnblocksNobody,
    /// `ACL DRYRUN <user> RAFT.TAP` is run for `ACL SETUSER` instead, the right that the user lacks: see `admin/past.rs`.
    TriesGrant,
}

/// `word` returns a word by its position. Returns `None` if the command stays as it is.
pub fn rewrite<'w>(
    class: Class,
    word: impl Fn(usize) -> Option<&'w [u8]> + Copy,
    is: impl Fn(Fact) -> bool,
) -> Option<Rewrite> {
    match wrapper(class, word, &is) {
        Some(name) => Some(Rewrite::Wraps(name)),
        None if class == Class::Local => amendment(word, is),
        None => None,
    }
}

fn matches(word: Option<&[u8]>, wanted: &str) -> bool {
    word.is_some_and(|word| word.eq_ignore_ascii_case(wanted.as_bytes()))
}

/// The wrapper of a command that the module answers.
fn wrapper<'w>(
    class: Class,
    word: impl Fn(usize) -> Option<&'w [u8]>,
    is: impl Fn(Fact) -> bool,
) -> Option<&'static str> {
    let has = |at, wanted| matches(word(at), wanted);
    // Scripts may not call the wrapper. A user without the right gets the server's own error, and an entry in `ACL LOG`.
    let may_wrap = || !is(Fact::RunsScript) && !is(Fact::IsDenied);
    let is_query = || Query::parse(&(1..).map_while(&word).collect::<Vec<_>>()).is_some();
    let is_listing =
        || has(1, "list") && Listing::parse(&(1..).map_while(&word).collect::<Vec<_>>()).is_some();
    match class {
        Class::Local
            if (has(0, "acl") || has(0, "config") || has(0, "client") && has(1, "kill"))
                && (is(Fact::IsShared) || has(0, "config") && is(Fact::AsksForMissingTls)) =>
        {
            match is(Fact::IsQueuing) {
                // The server refuses an unknown command, and with it the transaction.
                true => Some(IN_TRANSACTION),
                false => may_wrap().then_some("RAFT.ACL"),
            }
        }
        Class::Local if (has(0, "info") || has(0, "role")) && is(Fact::ChangesInfo) && may_wrap() => {
            Some("RAFT.TOPOLOGY")
        }
        Class::Local if has(0, "pubsub") && is(Fact::CountsSubscribers) && is_query() && may_wrap() => {
            Some("RAFT.TOPOLOGY")
        }
        Class::Local if has(0, "client") && is_listing() && is(Fact::IsPlain) && may_wrap() => {
            Some("RAFT.TOPOLOGY")
        }
        Class::Local if has(0, "acl") && (has(1, "load") || has(1, "save")) && !is(Fact::RunsScript) => {
            Some("RAFT.ACL")
        }
        Class::Local if has(0, "config") && has(1, "rewrite") => Some("RAFT.ACL"),
        Class::Local if Unblock::of(&word).is_some_and(|it| is(Fact::WaitsElsewhere(it.client))) => {
            may_wrap().then_some("RAFT")
        }
        Class::Shutdown if is(Fact::DelaysShutdown) => Some("RAFT.SHUTDOWN"),
        Class::Cluster | Class::Unknown
            if has(0, "cluster")
                && word(1).is_some_and(is_migration)
                && is(Fact::IsGroup)
                && !is(Fact::RunsScript) =>
        {
            Some("RAFT.SLOTS")
        }
        Class::Cluster | Class::ReadonlyMode if !is(Fact::IsPlain) => Some("RAFT.TOPOLOGY"),
        _ => None,
    }
}

/// The change to the arguments of a command that the server runs itself.
fn amendment<'w>(word: impl Fn(usize) -> Option<&'w [u8]>, is: impl Fn(Fact) -> bool) -> Option<Rewrite> {
    let has = |name, second| matches(word(0), name) && matches(word(1), second);
    if has("acl", "setuser") {
        // The server refuses a script's `ACL`. Valkey 9.1 would crash first, as it does if a script's command grows twice.
        (!is(Fact::RunsScript)).then_some(Rewrite::GrantsWrappers)
    } else if (has("command", "getkeys") || has("command", "getkeysandflags")) && is(Fact::ThreadsFindKeys) {
        let asked: Vec<&[u8]> = (2..).map_while(&word).collect();
        once::inner(&asked, |word| word).map(|_| Rewrite::UnwrapsOnce)
    } else if has("acl", "dryrun") && matches(word(3), "raft.tap") {
        is(Fact::WithholdsTap).then_some(Rewrite::TriesGrant)
    } else if has("client", "unblock") {
        word(2).and_then(number).filter(|id| is(Fact::WasServed(*id))).map(|_| Rewrite::UnblocksNobody)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::Fact::*;
    use super::*;
    use std::cell::RefCell;

    /// The verdict with these facts true, and all facts that were asked for.
    fn decide(class: Class, line: &str, facts: &[Fact]) -> (Option<Rewrite>, Vec<Fact>) {
        let asked = RefCell::new(Vec::new());
        let is = |fact| {
            asked.borrow_mut().push(fact);
            facts.contains(&fact)
        };
        (rewrite(class, |at| line.split(' ').nth(at).map(str::as_bytes), is), asked.take())
    }

    #[test]
    fn the_module_answers_for_the_cluster() {
        use Class::{Cluster, Local, ReadonlyMode, Shutdown, Unknown};
        let rows: [(Class, &str, &[Fact], Option<&str>); 37] = [
            (Local, "ACL deluser bob", &[IsShared], Some("RAFT.ACL")),
            (Local, "config set maxmemory 1", &[IsShared], Some("RAFT.ACL")),
            (Local, "config set maxmemory 1", &[IsShared, IsQueuing, IsDenied], Some(IN_TRANSACTION)),
            (Local, "config set maxmemory 1", &[IsShared, IsDenied], None),
            (Local, "config set maxmemory 1", &[IsShared, RunsScript], None),
            (Local, "config set maxmemory 1", &[IsQueuing], None),
            (Local, "config REWRITE", &[], Some("RAFT.ACL")),
            (Local, "acl load", &[], Some("RAFT.ACL")),
            (Local, "acl save", &[], Some("RAFT.ACL")),
            (Local, "acl save", &[RunsScript], None),
            (Local, "role", &[ChangesInfo], Some("RAFT.TOPOLOGY")),
            (Local, "info", &[ChangesInfo], Some("RAFT.TOPOLOGY")),
            (Local, "info", &[ChangesInfo, RunsScript], None),
            (Local, "info", &[ChangesInfo, IsDenied], None),
            (Local, "info memory", &[], None),
            (Local, "pubsub numsub c", &[CountsSubscribers], Some("RAFT.TOPOLOGY")),
            (Local, "pubsub numsub c", &[], None),
            (Local, "pubsub numsub c", &[CountsSubscribers, RunsScript], None),
            (Local, "pubsub numsub c", &[CountsSubscribers, IsDenied], None),
            (Local, "pubsub help", &[CountsSubscribers], None),
            (Local, "client list", &[IsPlain], Some("RAFT.TOPOLOGY")),
            (Local, "client list", &[], None),
            (Local, "client list", &[IsPlain, IsDenied], None),
            (Local, "client list id 7", &[IsPlain], None),
            (Local, "client unblock 7 error", &[WaitsElsewhere(7)], Some("RAFT")),
            (Local, "client unblock 7", &[WaitsElsewhere(7), IsDenied], None),
            (Local, "client unblock 8", &[WaitsElsewhere(7)], None),
            (Shutdown, "shutdown", &[DelaysShutdown], Some("RAFT.SHUTDOWN")),
            (Shutdown, "shutdown now", &[], None),
            (Unknown, "cluster migrateslots", &[IsGroup], Some("RAFT.SLOTS")),
            (Unknown, "cluster migrateslots", &[], None),
            (Cluster, "cluster migrateslots", &[IsGroup], Some("RAFT.SLOTS")),
            (Cluster, "cluster migrateslots", &[IsGroup, RunsScript], Some("RAFT.TOPOLOGY")),
            (Cluster, "cluster slots", &[IsGroup], Some("RAFT.TOPOLOGY")),
            (Cluster, "cluster info", &[IsPlain], None),
            (ReadonlyMode, "readonly", &[IsPlain], None),
            (ReadonlyMode, "readonly", &[], Some("RAFT.TOPOLOGY")),
        ];
        for (class, line, facts, wrapper) in rows {
            assert_eq!(decide(class, line, facts).0, wrapper.map(Rewrite::Wraps), "{line} {facts:?}");
        }
    }

    #[test]
    fn three_commands_of_the_server_get_other_arguments() {
        let rows: [(&str, &[Fact], Option<Rewrite>); 10] = [
            ("acl setuser bob on", &[], Some(Rewrite::GrantsWrappers)),
            ("acl setuser bob on", &[IsShared, IsDenied], Some(Rewrite::GrantsWrappers)),
            ("acl setuser bob on", &[RunsScript], None),
            ("command getkeys raft.once c 1 get k", &[ThreadsFindKeys], Some(Rewrite::UnwrapsOnce)),
            ("command getkeysandflags raft.once c 1 get k", &[ThreadsFindKeys], Some(Rewrite::UnwrapsOnce)),
            ("command getkeys raft.once c 1 get k", &[], None),
            ("command getkeys mset a 1 b 2", &[ThreadsFindKeys], None),
            ("client unblock 7", &[WasServed(7)], Some(Rewrite::UnblocksNobody)),
            ("client unblock 8", &[WasServed(7)], None),
            ("client unblock", &[WasServed(7)], None),
        ];
        for (line, facts, expected) in rows {
            assert_eq!(decide(Class::Local, line, facts).0, expected, "{line} {facts:?}");
        }
        assert_eq!(decide(Class::Unknown, "acl setuser", &[]).0, None);
    }

    #[test]
    fn every_change_of_users_is_noted_once_and_other_commands_cost_nothing() {
        assert_eq!(decide(Class::Local, "acl setuser bob", &[]).1, [IsShared, RunsScript]);
        assert_eq!(decide(Class::Local, "acl load", &[]).1, [IsShared, RunsScript]);
        assert_eq!(decide(Class::Local, "ping", &[]), (None, Vec::new()));
        assert_eq!(decide(Class::Write, "eval script 0", &[]), (None, Vec::new()));
    }
}
