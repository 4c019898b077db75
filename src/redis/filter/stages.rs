//! The stages of [`run`](super::run), in their order.

use super::rewrite::{NO_OPERATION, capture_psync, ignore, make_unknown, replace_whole, rewrite};
use super::{Filter, facts, slots};
use crate::redis::admin::logins;
use crate::redis::clients::slots::mark_stale;
use crate::redis::clients::{Serving, effect, forwarding, keys, listeners, lone_multi, replays, wind_down};
use crate::redis::sys::api::OwnedStr;
use crate::redis::sys::callbacks::filter::Filtered;
use crate::redis::sys::internals::{io_jobs, procedures};
use crate::redis::sys::output::{self, Client};
use crate::redis::sys::process::crash_note;
use redisraft_frontend::clients::Client as Record;
use redisraft_frontend::command_table::{Known, Step};
use redisraft_frontend::dispatch::{Fact, Verdict, dispatch, postponed};
use redisraft_frontend::forwarding::{LocalTransactions, Word};
use redisraft_frontend::gate::{Admits, Shows};
use redisraft_frontend::replay::feed_errors::{Fed, is_dispensable};
use redisraft_frontend::scripts::Debugging;
use redisraft_frontend::slots::KEY;
use redisraft_frontend::slots::check::{CheckOutcome, Pass};
use redisraft_frontend::slots::span::Span;
use redisraft_model::dataset::failures;
use redisraft_model::effects::corrections::is_correction;
use redisraft_net::Tag;
use redisraft_resp::key_slot;

/// Removes the token from a command of the feed. The log is executed as it is: no rule for clients applies to it.
#[inline]
pub fn pass_from_feed(filter: &Filter, command: &mut Filtered, span: failures::Span) {
    let (ctx, name) = (filter.serving.context, command.word(1).unwrap_or_default());
    let database = || command.word(2).and_then(redisraft_text::number);
    let (kind, is_dispensed) = match filter.serving.table.borrow().fed(name) {
        Fed::Unknown if is_dispensable(|at| command.word(at + 1)) => (Fed::Other, true),
        // Redis replicates some writes by commands that it hides from clients, such as `BITCONVERT`.
        Fed::Unknown if procedures::exists(name) => (Fed::Other, false),
        _ if name.eq_ignore_ascii_case(b"SELECT") && database().is_some_and(|it| !ctx.has_database(it)) => {
            (Fed::OtherDatabase, false)
        }
        kind => (kind, false),
    };
    crash_note::set_running(filter.feed_errors.before(ctx, kind, span));
    filter.serving.follower_reads.feed_is_in_entry();
    replays::note_entry(filter.serving, span.index);
    if command.word(2) == Some(KEY) {
        mark_stale(filter.serving);
        listeners::note_gap(filter.serving, command, 1); // its channel has the name of that key
    }
    if is_dispensed {
        replace_whole(command, NO_OPERATION);
    } else if is_correction(|at| command.word(at + 1)) {
        command.replace(0, &OwnedStr::new("TRY"));
        command.insert(0, &OwnedStr::new(effect::NAME.to_bytes()));
    } else {
        command.delete(0);
    }
    filter.settle(command);
}

#[inline]
pub fn is_tag(word: &[u8]) -> bool {
    word.starts_with(Tag::PREFIX.as_bytes())
}

/// Takes the tag or the switch off a command of a forwarding node.
pub fn take_tag(state: &'static Serving, command: &mut Filtered) {
    let word = command.word(0).unwrap_or_default();
    let client = command.sender().and_then(output::at_gate);
    let (nodes, host) = (&state.forwarding.nodes, &mut forwarding::host(state));
    if client.is_some_and(|client| {
        nodes.take_tag(host, client, word) || nodes.take_switch(host, client.id, word, state.slots.is_group())
    }) {
        command.delete(0);
    }
}

/// Notes which clients have asked for the debugger, and turns their scripts into that request. It is refused on every
/// path, and discards a transaction.
pub fn refuse_debugged(state: &Serving, command: &mut Filtered, debugging: Debugging) {
    let Some(id) = command.sender().map(Client::id) else { return };
    match debugging {
        Debugging::Script if state.clients.get(id).wants_debugger => {
            replace_whole(command, "SCRIPT");
            command.insert(1, &OwnedStr::new("DEBUG"));
            command.insert(2, &OwnedStr::new("YES"));
        }
        Debugging::Script => {}
        // A forwarding node sends the scripts of many clients.
        _ if state.forwarding.nodes.has(id) => {}
        _ => state.clients.change(id, |client| client.wants_debugger = debugging == Debugging::Begins),
    }
}

/// A command that does not go the usual way, whatever its class.
#[derive(Clone, Copy)]
pub enum Exception {
    /// It comes on a reserved connection, and is no probe.
    BeyondMaxClients,
    EndedLogin,
    CapturePsync,
}

#[inline(always)]
pub fn screen(state: &'static Serving, command: &Filtered, name: &[u8], count: usize) -> Option<Exception> {
    let reserved = &state.reserved_connections;
    if !reserved.is_empty()
        && command.sender().is_some_and(|client| reserved.refuse(client.id(), |at| command.word(at)))
    {
        Some(Exception::BeyondMaxClients)
    } else if logins::refuse_or_note(state, command, name) {
        Some(Exception::EndedLogin)
    } else {
        (count == 4 && name.eq_ignore_ascii_case(b"RAFT.PSYNC")).then_some(Exception::CapturePsync)
    }
}

impl Exception {
    pub fn rewrite(self, filter: &Filter, command: &mut Filtered) {
        match self {
            Exception::BeyondMaxClients => command.insert(0, &OwnedStr::new("RAFT.FULL")),
            Exception::EndedLogin => make_unknown(command, logins::ENDED),
            Exception::CapturePsync => capture_psync(&filter.capture_secret, command),
        }
    }
}

#[cold]
pub fn divert(filter: &Filter, command: &mut Filtered, exception: Exception) {
    exception.rewrite(filter, command);
    if !matches!(exception, Exception::CapturePsync) {
        filter.settle(command);
    }
}

/// Begins the transaction of a lone `MULTI` that the command follows, and looks the command up.
#[inline(always)]
pub fn classify(state: &Serving, command: &Filtered, name: &[u8], count: usize) -> Known {
    lone_multi::goes_on(&state.clients, || command.sender_id(), name);
    state.table.borrow().look_up(name, || command.word(1), count)
}

#[inline(always)]
pub fn forward_in_burst(filter: &Filter, command: &Filtered) {
    command.insert(0, &filter.raft);
    filter.settle(command);
}

/// What the features that follow a client's commands have made of this one.
pub struct Noted<'c> {
    client: Option<Client<'c>>,
    /// The client's record, as it was before this command.
    record: Option<Record>,
    admits: Admits,
    /// The wrapper that forwarding asks for.
    claim: Option<Word>,
    slot_check: CheckOutcome,
    /// It would take a job just before a hand-over.
    is_withheld: bool,
}

/// Shows the command to the client's record, forwarding, the check of its slot and the wind-down.
#[inline(always)]
pub fn note<'c>(
    state: &'static Serving,
    command: &Filtered,
    name: &[u8],
    known: &Known,
    client: Option<Client<'c>>,
) -> Noted<'c> {
    client.into_iter().for_each(io_jobs::settle);
    let (id, admits) = (client.map(Client::id), state.gate.admits());
    let record = id.map(|id| arrives(state, id, name));
    let claim =
        state.forwarding.claim(&mut forwarding::host(state), || id, name, |at| command.word(at), known.class);
    // A slow script stays the possible poison command, in place of its own commands and of those that arrive meanwhile.
    if let Some(client) = client.filter(|_| !output::is_yielding()) {
        output::poison::set_running(
            state.forwarding.nodes.poison_command(client.id()).map(|it| (client, it)),
        );
    }
    let sender = id.zip(record.as_ref());
    if let Some((id, record)) = sender.filter(|(_, record)| LocalTransactions::concerns(record, known)) {
        let committed =
            state.forwarding.local_position(&forwarding::host(state), id).filter(|_| claim.is_none());
        let words = (0..command.count()).map(|at| command.word(at).unwrap_or_default());
        state.forwarding.local.note((id, record), known, words, committed);
    }
    let slot_check =
        sender.map_or(Ok(Pass::AsItIs), |(id, record)| slots::arrives(state, command, known, id, record));
    let is_withheld =
        id.is_some_and(|id| wind_down::arrives(state, id, known, || command.word(1).unwrap_or_default()));
    Noted { client, record, admits, claim, slot_check, is_withheld }
}

/// Returns the record of a client that has sent a command, so that its previous one waits no longer.
#[inline]
fn arrives(state: &Serving, client: u64, name: &[u8]) -> Record {
    let record = state.clients.get(client);
    if record.blocked_on.is_some() {
        state.clients.change(client, |client| client.blocked_on = None);
    }
    state.pause.forget(client);
    let is_queuing = || record.transaction.is_some() || state.forwarding.is_queuing(client);
    state.tracking.trackers.borrow_mut().arrives(client, name, is_queuing);
    record
}

impl<'c> Noted<'c> {
    /// The client, if its command is a plain read or write that the server runs as it came.
    #[inline(always)]
    pub fn client_if_ordinary(
        &self,
        state: &'static Serving,
        command: &Filtered,
        known: &Known,
    ) -> Option<Client<'c>> {
        let (client, record) = self.client.zip(self.record.as_ref())?;
        let is_unclaimed = self.claim.is_none() && self.slot_check == Ok(Pass::AsItIs) && !self.is_withheld;
        (is_unclaimed && facts::is_ordinary(state, command, known, Some(client.id()), record))
            .then_some(client)
    }
}

/// The fast path: the gate holds the reply, and nothing is rewritten.
#[inline(always)]
pub fn pass_ordinary(filter: &Filter, command: &mut Filtered, known: &Known, client: Client) {
    let hold = |shows, keys: &[u64]| filter.serving.gate.hold(client, shows, keys);
    match with_shown(filter.serving, command, known, known.shows, hold) {
        true => filter.settle(command),
        false => ignore(command),
    }
}

#[inline(always)]
pub fn decide(state: &'static Serving, command: &Filtered, known: &Known, noted: &Noted) -> Verdict {
    dispatch(known, noted.record.as_ref(), noted.admits, |fact| match fact {
        Fact::IsStopped => noted.slot_check.is_err(),
        Fact::IsAdapted => noted.slot_check == Ok(Pass::Adapted),
        Fact::IsWithheld => noted.is_withheld,
        Fact::IsForwarded => matches!(noted.claim, Some(Word::Raft | Word::Later)),
        Fact::IsUnsupported if noted.claim.is_some() => true,
        _ => facts::is(state, command, known.class, noted.client.map(Client::id), fact),
    })
}

/// Rewrites the command as the verdict says, and reports it to the gate.
#[inline(always)]
pub fn carry_out(filter: &Filter, command: &mut Filtered, known: &Known, noted: Noted, verdict: Verdict) {
    let state = filter.serving;
    let is_rewritten = match verdict {
        Verdict::Imports => return,
        Verdict::Native(_) if known.is_plain => false,
        Verdict::Wraps { .. } if noted.claim == Some(Word::Later) => {
            replace_whole(command, "RAFT.DENIED");
            true
        }
        _ => rewrite(filter, command, known.class, verdict),
    };
    if let Some((client, record)) = noted.client.zip(noted.record) {
        if known.step == Step::Pause && state.quirks.pause_stops_modules {
            state.clients.change(client.id(), |client| client.queue(|it| it.pauses = true));
        }
        // A wrapper holds its own reply when it runs, and a refusal shows nothing.
        let held = if is_rewritten { Verdict::Native(Shows::Nothing) } else { verdict };
        if !hold(state, command, known, client, held) {
            return ignore(command);
        }
        let is = |fact| facts::is(state, command, known.class, Some(client.id()), fact);
        let slot = || keys::slot_of(state.context, &command.words());
        if let Some(ending) =
            (!is_rewritten).then(|| postponed(known, &record, noted.admits, is, slot)).flatten()
        {
            state.pause.add(state.context, client.id(), ending);
        }
    }
    filter.seen.set((command.identity(), known.is_plain && !is_rewritten && noted.client.is_some()));
}

/// Runs `then` with what the command shows, and the hashes of these keys.
#[inline(always)]
fn with_shown(
    state: &Serving,
    command: &Filtered,
    known: &Known,
    shows: Shows,
    then: impl FnOnce(Shows, &[u64]) -> bool,
) -> bool {
    let word = |at| command.get(at).expect("a position below the count");
    match shows {
        Shows::Keys => keys::with_keys(state.context, known, command.count(), word, then),
        _ => then(shows, &[]),
    }
}

/// Reports a client's command to the gate. Returns `false` if the command must not run.
fn hold(state: &Serving, command: &Filtered, known: &Known, client: Client, verdict: Verdict) -> bool {
    let shown = |shows, then: &dyn Fn(Shows, &[u64]) -> bool| with_shown(state, command, known, shows, then);
    match verdict {
        Verdict::Native(shows) => shown(shows, &|shows, keys| state.gate.hold(client, shows, keys)),
        Verdict::Blocks(shows) => {
            let words = command.words();
            state.wind_down.workers.may_block(client.id(), || wind_down::has_timeout(state, &words));
            let keys = state.context.keys(&words);
            let slots = (
                keys.first().map_or(0, |key| key_slot(key.bytes())),
                Span::of(keys.iter().map(|key| key.bytes())),
            );
            state.clients.change(client.id(), |client| client.blocked_on = Some(slots));
            shown(shows, &|shows, keys| state.gate.hold(client, shows, keys))
        }
        Verdict::Queues(shows) => shown(shows, &|shows, keys| {
            state.clients.queue(client.id(), known.class, shows, keys);
            state.gate.hold(client, Shows::Nothing, &[])
        }),
        _ => state.gate.hold(client, Shows::Nothing, &[]),
    }
}
