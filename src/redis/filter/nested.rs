//! The second filter, for the commands that arrive while another one runs, and for what all commands must pass.

use super::rewrite::{ignore, refuse};
use super::stages::{is_tag, refuse_debugged, screen, take_tag};
use super::{Filter, facts, mirror, slots};
use crate::redis::clients::slots::inside;
use crate::redis::clients::{Serving, effect, forwarding, late_subscriptions, lone_multi, tracking};
use crate::redis::sys::api::{self};
use crate::redis::sys::callbacks::filter::Filtered;
use crate::redis::sys::output::{self, Client};
use redisraft_frontend::command_table::Class;
use redisraft_frontend::dispatch::{Fact, Verdict, while_busy};
use redisraft_frontend::gate::Shows;
use redisraft_frontend::scripts::Debugging;

/// The second filter. Unlike [`run`](super::run), it also sees the commands that arrive while this module calls the server: those
/// of scripts and other modules, and a `WATCH` that the server executes during a slow script.
///
/// This filter also refuses names with a zero byte. The server compares names only up to that byte, so it takes
/// `SET\0x` for `SET` if both hash to the same bucket, while the table does not. The effects would enter the stream
/// under a name that other servers do not find.
#[inline(always)]
pub fn see_all(filter: &Filter, command: &mut Filtered) {
    examine(filter, command);
    filter.arrivals.end(command);
}

#[inline(always)]
fn examine(filter: &Filter, command: &mut Filtered) {
    let (state, (seen, is_plain)) = (filter.serving, filter.seen.take());
    let was_seen = seen == command.identity();
    if state.forwarding.nodes.makes_trailers() && command.count() > 1 {
        tracking::note_read_of_script(state, command);
    }
    if was_seen && is_plain || command.count() == 0 {
        return; // a command of the log, or a plain one whose whole name `run` has found in the table
    }
    if let Some(client) = command.sender().filter(|_| !was_seen && output::is_yielding()) {
        run_while_busy(filter, command, client);
    }
    if state.slots.checker.is_on() && is_inside(state, command, was_seen) && inside::check(state, command) {
        return;
    }
    let word = |at| command.word(at).unwrap_or_default();
    lone_multi::goes_on(&state.clients, || command.sender_id(), word(0));
    mirror::note(state, command);
    let is_corrected = || {
        command.count() > 1
            && (state.quirks.replicates_wrongly(|at| command.word(at), false)
                || state.table.borrow().needs_care(word(0), command.word(1)))
    };
    if !state.in_plain_call.get() && is_corrected() && state.context.runs_script() && !output::is_yielding() {
        return wrap_in_script(state, command);
    }
    if word(0).contains(&0) || word(1).contains(&0) && state.table.borrow().has_subcommands(word(0)) {
        refuse(state, command);
    }
    late_subscriptions::rename_if_early(state, command);
}

/// Whether a script or another module sends the command, other than in reaction to the log or to this module's own work.
fn is_inside(state: &Serving, command: &Filtered, was_seen: bool) -> bool {
    match was_seen {
        _ if api::take_own_call() => false,
        true => command.sender().is_none() && state.gate.leads(),
        false => state.executing.get() && !output::is_yielding(),
    }
}

/// Decides on a client's command that [`run`](super::run) does not see, because another yields inside the module.
fn run_while_busy(filter: &Filter, command: &mut Filtered, client: Client) {
    filter.arrivals.begin(filter.serving, command, Some(client));
    if command.word(0).is_some_and(is_tag) {
        take_tag(filter.serving, command);
    }
    if let Some(debugging) = Debugging::of(command.word(0).unwrap_or_default(), |at| command.word(at)) {
        refuse_debugged(filter.serving, command, debugging);
    }
    let name = command.word(0).unwrap_or_default();
    // The server answers the capture's `PSYNC` with `-BUSY`, after which the link tries again. An unknown name would end
    // the leadership.
    if let Some(exception) = screen(filter.serving, command, name, command.count()) {
        return exception.rewrite(filter, command);
    }
    let (state, known) = (filter.serving, filter.serving.look_up(&command.words()));
    state.tracking.trackers.borrow_mut().arrives(client.id(), name, || false);
    state.forwarding.came_while_busy(&mut forwarding::host(state), client.id(), name, known.class);
    let outcome = slots::arrives(state, command, &known, client.id(), &state.clients.get(client.id()));
    let verdict = while_busy(&known, |fact| match fact {
        Fact::IsStopped => outcome.is_err(),
        _ => facts::is(state, command, known.class, Some(client.id()), fact),
    });
    if let Verdict::Wraps { .. } = verdict {
        command.insert(0, &filter.raft);
    }
    let shows = if let Verdict::Native(shows) = verdict { shows } else { Shows::Nothing };
    if !state.gate.hold(client, shows, &[]) {
        ignore(command);
    }
}

/// Turns a script's command into `RAFT.EFFECT`, unless the server will refuse it.
fn wrap_in_script(state: &'static Serving, command: &mut Filtered) {
    let words = [0, 1].map(|at| command.word(at).unwrap_or_default());
    let known = state.table.borrow().look_up(words[0], || None, command.count());
    if known.class != Class::Unknown {
        let wrapper = effect::wrap(state, words, known.denies_oom);
        wrapper.iter().enumerate().for_each(|(at, word)| command.replace(at, word));
    }
}
