//! `RAFT.TOPOLOGY CLUSTER ..`: what a cluster client asks, and `RAFT.DENIED`: what nobody may do.

use super::acl;
use super::ffi::{self, Context, Text};
use super::main_thread;
use super::wait::{self, Patience};
use super::{crash, data, info};
use crate::node::clock;
use crate::node::status::{GateStats, State};
use crate::resp::key_slot;
use crate::server::cluster_views::{answer, Answer, Reply};
use crate::server::scripts;
use std::ffi::c_int;

pub unsafe extern "C" fn topology_command(ctx: Context, argv: *mut Text, argc: c_int) -> c_int {
    run(ctx, ffi::arguments(argv, argc), Patience::Fresh)
}

/// `words`: `RAFT.TOPOLOGY` and the command that the filter found.
pub fn run(ctx: Context, words: &[Text], patience: Patience) -> c_int {
    let Some(command) = words.get(1) else { return ffi::wrong_arity(ctx) };
    if let Some(refusal) = acl::refusal(ctx, &words[1..]) {
        return ffi::reply_error(ctx, &refusal);
    }
    let state = main_thread::get();
    let status = state.bridge.status();
    let command = ffi::bytes(*command);
    if !command.eq_ignore_ascii_case(b"cluster") {
        return match status.state {
            State::Uninitialized => ffi::reply_error(ctx, "NOCLUSTER No Raft Cluster"),
            _ => {
                if command.eq_ignore_ascii_case(b"readonly") {
                    state.follower_reads.begin(ctx);
                } else if command.eq_ignore_ascii_case(b"readwrite") {
                    state.follower_reads.end(ffi::client_id(ctx));
                }
                ffi::reply_status(ctx, "OK")
            }
        };
    }
    let arguments: Vec<&[u8]> = words[2..].iter().map(|word| ffi::bytes(*word)).collect();
    match answer(&status, &arguments, key_slot) {
        Answer::Now(reply) => send(ctx, &reply),
        Answer::Wait if patience == Patience::Fresh && wait::is_possible(ctx) => {
            wait::begin(ctx, state).map_or_else(|reason| ffi::reply_error(ctx, reason), |()| ffi::OK)
        }
        Answer::Wait => ffi::reply_error(ctx, data::NO_LEADER),
    }
}

fn send(ctx: Context, reply: &Reply) -> c_int {
    match reply {
        Reply::Array(items) => {
            ffi::reply_array(ctx, items.len());
            items.iter().for_each(|item| {
                send(ctx, item);
            });
        }
        Reply::Map(pairs) => {
            ffi::reply_map(ctx, pairs.len());
            for (key, value) in pairs {
                send(ctx, key);
                send(ctx, value);
            }
        }
        Reply::Bulk(text) => {
            ffi::reply_bulk(ctx, text.as_bytes());
        }
        Reply::Integer(value) => {
            ffi::reply_integer(ctx, *value);
        }
        Reply::Error(message) => {
            ffi::reply_error(ctx, message);
        }
    }
    ffi::OK
}

pub unsafe extern "C" fn denied_command(ctx: Context, argv: *mut Text, argc: c_int) -> c_int {
    let command = ffi::arguments(argv, argc).get(1..).unwrap_or_default();
    if command.first().is_some_and(|name| ffi::bytes(*name).eq_ignore_ascii_case(b"exec")) {
        return data::deny_transaction(ctx);
    }
    ffi::reply_error(ctx, denial(&command.iter().map(|word| ffi::bytes(*word)).collect::<Vec<_>>()))
}

/// Why nobody may run this command.
pub fn denial(command: &[&[u8]]) -> &'static str {
    let name = command.first().map_or(Vec::new(), |word| word.to_ascii_lowercase());
    let is_second = |wanted: &[u8]| command.get(1).is_some_and(|word| word.eq_ignore_ascii_case(wanted));
    match name.as_slice() {
        _ if command.iter().take(2).any(|word| word.contains(&0)) => {
            "ERR not supported: a zero byte in the name of a command"
        }
        b"debug" => {
            "ERR not supported: this DEBUG subcommand would change one node's dataset behind raft's back"
        }
        b"script" if is_second(b"debug") => scripts::NO_DEBUGGER,
        b"script" | b"eval" | b"eval_ro" | b"function" => scripts::HIDES_WRITES,
        b"client" => "ERR not supported: CLIENT PAUSE would stop the log on this node, and CLIENT TRACKING works with BCAST only",
        _ => "ERR not supported: replication is managed by raft",
    }
}

/// `RAFT.INFO`.
pub unsafe extern "C" fn info_command(ctx: Context, _: *mut Text, _: c_int) -> c_int {
    ffi::reply_bulk(ctx, info::to_text(&fields()).as_bytes())
}

/// `INFO raft`, and what the server prints of it when it crashes.
pub unsafe extern "C" fn info_section(ctx: *mut redis_module::raw::RedisModuleInfoCtx, crashes: c_int) {
    if crashes != 0 {
        crash::stop_node();
    }
    if crashes != 0 && !main_thread::get().gate.leads() {
        log::error!("{CANNOT_EXECUTE}");
    }
    info::add_to(ctx, &fields());
}

/// The server ends itself by an error in the feed (see `settings`), and names the error and the command; it cannot say what
/// is to be done. Why it ends now it does not tell the module.
const CANNOT_EXECUTE: &str =
    "if the server ends because it was sending an error to its master, which is the raft log: it cannot execute what \
     the other nodes have. Its log and snapshot are whole. Look for 'sending an error' above, and start it with the \
     settings, modules and version of the others (databases, proto-max-bulk-len). If no node can, \
     raft.skip-failing-commands yes leaves such commands out";

fn fields() -> Vec<info::Field> {
    let state = main_thread::get();
    let mut status = (*state.bridge.status()).clone();
    if status.leader_id != Some(status.node_id) {
        // RAFT.APPLIED is handled on this thread: the number is newer here than in what was published.
        status.log.applied_index = state.bridge.applied();
    }
    let lease_left_us = state.bridge.lease_until_us().saturating_sub(clock::now_us());
    let follower_reads = state.follower_reads.served();
    let gate = GateStats {
        lease_left_us,
        follower_reads,
        proxy_reqs: state.forwarding.follower.forwarded.get(),
        proxy_failed_reqs: state.forwarding.follower.failed.get(),
        proxy_outstanding_reqs: state.forwarding.follower.outstanding(),
        ..state.gate.stats()
    };
    info::fields(&state.build, &status, &gate)
}
