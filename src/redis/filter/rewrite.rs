//! Changes the words of a command, as the table in `mod.rs` lists it.

use super::{Filter, facts};
use crate::redis::admin::gateway_logins;
use crate::redis::clients::{Serving, listeners};
use crate::redis::sys::api::{OwnedStr, client_list};
use crate::redis::sys::callbacks::filter::Filtered;
use redisraft_admin::past;
use redisraft_config::saved_files::GRANTED;
use redisraft_frontend::command_table::Class;
use redisraft_frontend::dispatch::Verdict;
use redisraft_frontend::dispatch::local::{self, Rewrite};
use redisraft_frontend::dispatch::refusals::{FOLLOWS_PAUSE, denial};
use redisraft_frontend::once;
use redisraft_frontend::shared_config::IN_TRANSACTION;
use redisraft_frontend::shared_config::logins::Attempt;

/// Does nothing without arguments. The module refuses to load without this command.
pub const NO_OPERATION: &str = "REPLCONF";

/// Carries the verdict out on the words. Returns whether the command has another name now.
pub fn rewrite(filter: &Filter, command: &mut Filtered, class: Class, verdict: Verdict) -> bool {
    let (state, count) = (filter.serving, command.count());
    match verdict {
        Verdict::Aborts => {
            command.discard_transaction();
            if let Some(sender) = command.sender() {
                state.clients.change(sender.id(), |client| {
                    client.abort_transaction();
                    client.end_watch();
                });
            }
            command.insert(0, &filter.raft);
        }
        Verdict::Refuses => refuse(state, command),
        Verdict::Wraps { denies_oom: true } => command.insert(0, &filter.raft_denyoom),
        Verdict::Wraps { denies_oom: false } => command.insert(0, &filter.raft),
        Verdict::Fails => {}
        _ => return rewrite_local(filter, command, class),
    }
    command.count() > count
}

/// Rewrites a command that touches no data. Returns whether it has another name now.
fn rewrite_local(filter: &Filter, command: &mut Filtered, class: Class) -> bool {
    if class == Class::Unknown && is_ping_of_feed(filter.serving, command) {
        replace_whole(command, NO_OPERATION);
        return true;
    }
    if class == Class::Shutdown && filter.serving.gateway.is_some() {
        while let Some(at) = (1..command.count()).find(|at| command.has(*at, "save")) {
            command.replace(at, &OwnedStr::new("NOSAVE"));
        }
    }
    if class == Class::Local
        && filter.serving.gateway.is_some()
        && command.word(0).is_some_and(Attempt::is_made_by)
    {
        return gateway_logins::rewrite(filter.admin, command);
    }
    let rewrite =
        local::rewrite(class, |at| command.word(at), |fact| facts::of_local(filter.admin, command, fact));
    match rewrite {
        Some(Rewrite::Wraps(IN_TRANSACTION)) => make_unknown(command, IN_TRANSACTION),
        Some(Rewrite::TriesGrant) => {
            (3..command.count()).rev().for_each(|position| command.delete(position));
            past::GRANT.iter().for_each(|word| command.insert(command.count(), &OwnedStr::new(word)))
        }
        Some(Rewrite::Wraps(wrapper)) => command.insert(0, &OwnedStr::new(wrapper)),
        Some(Rewrite::GrantsWrappers) => {
            GRANTED.iter().for_each(|rule| command.insert(command.count(), &OwnedStr::new(rule)))
        }
        Some(Rewrite::UnwrapsOnce) => (0..once::INNER).for_each(|_| command.delete(2)),
        Some(Rewrite::UnblocksNobody) => command.replace(2, &OwnedStr::new("0")),
        None => {}
    }
    matches!(rewrite, Some(Rewrite::Wraps(_)))
}

/// The `PING` that keeps the feed alive has no token.
fn is_ping_of_feed(state: &Serving, command: &Filtered) -> bool {
    let is_feed = |id| client_list::of_type(state.context, "master").iter().any(|master| master.id == id);
    command.count() == 1 && command.has(0, "ping") && command.sender_id().is_some_and(is_feed)
}

/// In a transaction the server itself must refuse the command, or the others would be executed. So it gets an unknown
/// name, whose text gives the reason.
pub fn refuse(state: &'static Serving, command: &Filtered) {
    let words: Vec<&[u8]> = (0..).map_while(|at| command.word(at)).collect();
    let class = state.look_up(&command.words()).class;
    let name = match command.sender().and_then(|client| state.clients.get(client.id()).transaction) {
        Some(transaction) if transaction.pauses && class.writes() => FOLLOWS_PAUSE,
        Some(_) => denial(class, &words, listeners::is_removed(state), &state.bridge.status())
            .trim_start_matches("ERR "),
        None => "RAFT.DENIED",
    };
    command.insert(0, &OwnedStr::new(name));
}

/// Makes the server refuse the command as unknown, with `reason` for its name. The server's error would repeat the
/// arguments, which may hold a password.
pub fn make_unknown(command: &mut Filtered, reason: &str) {
    (1..command.count()).rev().for_each(|position| command.delete(position));
    command.insert(0, &OwnedStr::new(reason));
}

/// Turns the command into `PING`. After an error the feed is not executed, because the server would log every further
/// error.
pub fn ignore(command: &mut Filtered) {
    replace_whole(command, "PING");
}

pub fn replace_whole(command: &mut Filtered, name: &str) {
    (1..command.count()).rev().for_each(|position| command.delete(position));
    command.replace(0, &OwnedStr::new(name));
}

pub fn capture_psync(secret: &[u8], command: &mut Filtered) {
    if command.word(1) == Some(secret) {
        command.check_sender();
        command.delete(0);
        command.replace(0, &OwnedStr::new("PSYNC"));
    }
}
