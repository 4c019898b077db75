//! Answers the gateways that tap this member's log (`model/tap.rs`). A question waits here until it has a response.
//!
//! * A1 A gateway is told only of committed entries, in their order. Where one is left out, it is told that.
//! * A2 It is told of no entry before it has the users of that entry, and this member's server has them too (N13).
//! * A3 The secret goes only to a connection whose login is confirmed, and that has not outlived a rotation. So a changed
//!   password and a rotation shut a gateway out, as they do a former member.

use super::log_view::LogView;
use super::studies::{ENTRY_BYTES, LONG_BYTES, Parts, Studies, Work};
use super::writes;
use crate::{Fatal, World};
use redisraft_consensus::{Index, Term};
use redisraft_model::bridge::changes::{Call, ChangesOutcome};
use redisraft_model::bridge::{Bridge, ToMain};
use redisraft_model::effects::touched::is_message;
use redisraft_model::records::implicit_deletions;
use redisraft_model::records::notifications::{Classes, Demand};
use redisraft_model::records::receipts::{Logged, Scanner};
use redisraft_model::shared_config::{Change, State};
use redisraft_model::status::Status;
use redisraft_model::tap::{self, Heard, Outline, Question, SecretUpdate, TapResponse};
use redisraft_storage::log::{Entry, LogError};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// So much of the log is read for one gateway in one turn. An answer ends with the entry that brings it to this size.
const CHUNK_BYTES: usize = 256 << 10;
/// No further gateway reads in a turn that has done so much work (E4).
const TURN_STEPS: usize = 1 << 20;
/// What was found in so much of the log is kept for other gateways.
const KEPT_BYTES: usize = 8 << 20;
/// A response that nobody waits for is sent when the question is this old.
const GATHER_US: u64 = 20_000;
/// By default a server disconnects the subscribers of a longer message. A gateway does so without getting it.
const MAX_MESSAGE_BYTES: usize = 32 << 20;
/// The size limit for all messages of one entry together, because an answer cannot end inside an entry.
const MAX_ENTRY_MESSAGE_BYTES: usize = 2 * MAX_MESSAGE_BYTES;
/// The log keeps no entries for a gateway that has not asked again this long after an answer. Its host may be gone.
const SILENCE_US: u64 = 60_000_000;
/// A gateway with caches is answered this often, so that it can prove within a second that it keeps up (A7).
const PROOF_US: u64 = 250_000;
/// A member that lags behind its leader by more than this does not tell a gateway that it is up to date.
const MAX_LAG_MS: u64 = 1000;
/// The leader goes on logging notifications for this long after their gateway was last heard, because the gateway may
/// be moving to another member.
pub(crate) const DEMAND_US: u64 = 30_000_000;

/// What the node knows in a turn in which gateways wait.
pub(super) struct View<'a, W> {
    pub log: LogView<'a, W>,
    pub now_us: u64,
    pub committed: Index,
    /// The committed users and settings, if the server has them (N13).
    pub users: Option<&'a State>,
    /// The change that leads from a version to `users`.
    pub users_since: &'a dyn Fn(u64) -> Change,
    /// The answer to a request for a read index, once it has come.
    pub index_for: &'a dyn Fn(u64) -> Option<Index>,
    pub secret: &'a [u8],
}

/// A question, and its answer so far.
struct Waiting {
    call: Call,
    question: Question,
    since_us: u64,
    due_us: u64,
    /// The request for a read index, if the answer must be confirmed, and that index.
    request: Option<u64>,
    read_index: Option<Index>,
    response: TapResponse,
    /// The size of the receipts in `response`. Messages, keys and notifications leave at once.
    bytes: usize,
    /// The last [`Heard::Classes`] in `response`.
    classes: Option<Classes>,
    /// The last entry of the answer if it is long, and the term before it. `response` still lacks what it has.
    long: Option<(Arc<Searched>, Term)>,
}

/// One connection of a gateway.
struct Tap {
    /// The name of the secret at its first question (A3).
    first_secret: u64,
    /// The first request for a read index since the secret was last sent on this connection. A response with other
    /// content may end each question before a distant leader has answered, so the next question waits for the same
    /// request.
    secret_request: Option<u64>,
    /// The outline of its last answer.
    told: Option<Arc<Outline>>,
    /// The last entry that it no longer needs.
    passed: Option<Index>,
    answered_us: u64,
    waiting: Option<Waiting>,
}

#[derive(Default)]
pub(crate) struct Taps {
    by_client: BTreeMap<u64, Tap>,
    /// The status from which `outline` was made. Equal outlines are the same `Arc`.
    status: Arc<Status>,
    outline: Arc<Outline>,
    /// The secret that was used last, and its name.
    secret: (Vec<u8>, u64),
    /// The classes of notifications that gateways have asked for, each with the end of that demand.
    demanded: BTreeMap<Classes, u64>,
    /// See [`Demand::requests`].
    requests: u16,
    studies: Studies<KEPT_BYTES, Arc<Searched>>,
    /// The client that reads first in the next turn, if the last turn had no work left for it.
    left_out: Option<u64>,
}

impl Taps {
    pub fn demand(&self, now_us: u64) -> Demand {
        let current = self.demanded.iter().filter(|(_, until_us)| now_us < **until_us);
        Demand { classes: current.map(|(classes, _)| *classes).reduce(|a, b| a | b), requests: self.requests }
    }

    fn note_interest(&mut self, question: &Question, now_us: u64) {
        let interest = question.interest;
        if question.confirms {
            let is_outdated = |earlier: &Question| {
                earlier.origin == question.origin && !earlier.confirms && !earlier.interest.covers(interest)
            };
            let waiting = self.by_client.values_mut().filter_map(|tap| tap.waiting.as_mut());
            waiting.filter(|it| is_outdated(&it.question)).for_each(|it| it.hurry(now_us));
        } else if let Some(classes) = interest.classes {
            self.demanded.retain(|_, until_us| now_us < *until_us);
            let until_us = self.demanded.entry(classes).or_default();
            *until_us = (now_us + question.wait_us + DEMAND_US).max(*until_us);
            self.requests = self.requests.wrapping_add(interest.awaits_record.into());
        }
    }

    pub fn deadline_us(&self) -> u64 {
        let waiting = self.by_client.values().filter_map(|tap| tap.waiting.as_ref());
        let own_us = if self.left_out.is_some() { 0 } else { self.studies.deadline_us() };
        waiting.map(|waiting| waiting.due_us).fold(own_us, u64::min)
    }

    /// The log keeps the entries after each of these, as it does for a slow follower.
    pub fn passed(&self) -> impl Iterator<Item = &Index> {
        self.by_client.values().filter_map(|tap| tap.passed.as_ref())
    }

    pub fn forget(&mut self, client: u64) {
        self.by_client.remove(&client);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_client.is_empty() && self.studies.is_empty() && self.left_out.is_none()
    }

    fn name_of(&mut self, secret: &[u8]) -> u64 {
        if self.secret.0 != secret {
            self.secret = (secret.to_vec(), tap::name_of(secret));
        }
        self.secret.1
    }

    /// `want_index` asks for a read index, and returns the number of that request.
    pub(super) fn on_call(
        &mut self,
        (call, question): (Call, Question),
        secret: &[u8],
        now_us: u64,
        want_index: impl FnOnce() -> u64,
    ) {
        self.note_interest(&question, now_us);
        let name = self.name_of(secret);
        let request = (question.confirms || question.secret != name).then(want_index);
        let max_wait_us = if question.interest.keys && request.is_none() { PROOF_US } else { u64::MAX };
        let new = Tap {
            first_secret: name,
            secret_request: None,
            told: None,
            passed: None,
            answered_us: now_us,
            waiting: None,
        };
        let tap = self.by_client.entry(call.client).or_insert(new);
        let request =
            request.map(|new| if question.confirms { new } else { *tap.secret_request.get_or_insert(new) });
        tap.passed = question.next.checked_sub(1).filter(|_| !question.confirms);
        tap.waiting = Some(Waiting {
            call,
            question,
            since_us: now_us,
            due_us: now_us + question.wait_us.min(max_wait_us),
            request,
            read_index: None,
            response: TapResponse { next: question.next, ..TapResponse::default() },
            bytes: 0,
            classes: None,
            long: None,
        });
    }

    /// Makes the outline anew if the status is another one.
    pub(super) fn look(&mut self, status: Arc<Status>, outline: impl FnOnce(&Status) -> Outline) {
        if !Arc::ptr_eq(&self.status, &status) {
            let outline = outline(&status);
            self.status = status;
            if *self.outline != outline {
                self.outline = Arc::new(outline);
            }
        }
    }

    /// Lets the questions read the log, as far as the work of a turn allows.
    fn read<W: World>(&mut self, view: &View<W>) -> Result<(), Fatal> {
        let (first, mut work) = (self.left_out.take().unwrap_or(0), Work::up_to(TURN_STEPS));
        for clients in [first..u64::MAX, 0..first] {
            for (client, tap) in self.by_client.range_mut(clients) {
                let Some(waiting) = &mut tap.waiting else { continue };
                if work.is_spent() {
                    self.left_out.get_or_insert(*client);
                } else {
                    waiting.advance(view, &mut self.studies, &mut work)?;
                }
            }
        }
        self.studies.tidy(&view.log);
        Ok(())
    }

    /// Advances the questions, and sends the answers.
    pub(super) fn turn<W: World>(&mut self, view: &View<W>) -> Result<(), Fatal> {
        self.read(view)?;
        let secret = self.name_of(view.secret);
        for tap in self.by_client.values_mut() {
            let Some(waiting) = &mut tap.waiting else {
                tap.passed.take_if(|_| view.now_us >= tap.answered_us + SILENCE_US);
                continue;
            };
            let (question, is_confirmed) = (waiting.question, waiting.response.is_confirmed);
            let users = view.users.filter(|users| users.version > question.users);
            let lacks_secret = question.secret != secret && !question.confirms;
            let needs_login = lacks_secret && tap.first_secret != secret;
            let is_told = tap.told.as_ref().is_some_and(|told| Arc::ptr_eq(told, &self.outline));
            let has_response = waiting.request.is_none() && (!is_told || users.is_some());
            if !(is_confirmed || needs_login || has_response || view.now_us >= waiting.due_us) {
                continue;
            }
            let mut ended = tap.waiting.take().expect("it was there above");
            let mut response = std::mem::take(&mut ended.response);
            response.users = users.map(|_| (view.users_since)(question.users));
            response.outline = Outline::clone(&self.outline);
            response.outline.is_fit &= view.users.is_some() && question.next <= view.committed + 1;
            response.is_current = question.interest.keys
                && response.next > view.committed
                && self.status.log.lag_ms.is_some_and(|lag_ms| lag_ms <= MAX_LAG_MS);
            if view.users.is_none() {
                response =
                    TapResponse { outline: response.outline, next: question.next, ..TapResponse::default() };
            // A2
            } else if needs_login {
                response.secret = SecretUpdate::NeedsLogin;
            } else if lacks_secret && is_confirmed {
                response.secret = SecretUpdate::Is(view.secret.try_into().expect("the length of a secret"));
                tap.secret_request = None;
            }
            (tap.told, tap.answered_us) = (Some(self.outline.clone()), view.now_us);
            ended.send(&view.log, response);
        }
        Ok(())
    }
}

impl Waiting {
    fn hurry(&mut self, due_us: u64) {
        self.due_us = self.due_us.min(due_us);
    }

    /// What a long entry has for the gateway may be long too, so another thread adds and encodes it (E4).
    fn send<W: World>(mut self, log: &LogView<W>, response: TapResponse) {
        // A response that A2 has emptied ends before the long entry.
        let long = self.long.take().filter(|_| response.next > self.question.next);
        let is_long = long.is_some();
        self.response = response;
        let finish = move |bridge: &Bridge| {
            if let Some((searched, previous_term)) = long {
                self.scan(previous_term, &searched.parts, 0);
                self.tell(&searched);
            }
            bridge.group_messages.add_gap(&mut self.response.heard);
            bridge.tell_main(ToMain::Changes(self.call, ChangesOutcome::TapResponse(self.response.encode())));
        };
        if is_long { log.run_aside(Box::new(finish)) } else { finish(log.bridge()) }
    }

    fn advance<W: World>(
        &mut self,
        view: &View<W>,
        studies: &mut Studies<KEPT_BYTES, Arc<Searched>>,
        work: &mut Work,
    ) -> Result<(), Fatal> {
        if view.users.is_none() {
            return Ok(()); // A2
        }
        if let Some(request) = self.request {
            self.read_index = self.read_index.or((view.index_for)(request));
            self.response.is_confirmed = self.read_index.is_some_and(|index| index <= view.committed);
        }
        if self.question.next == 0 {
            // A member that lags would begin with messages of the past.
            if self.response.is_confirmed {
                self.skip_to_end(view);
            }
            return Ok(());
        }
        if self.question.confirms {
            if let Some(index) = self.read_index.filter(|_| self.question.interest.keys) {
                self.response.next = index + 1; // A9
            }
            return Ok(());
        }
        if self.response.next < view.log.first_index() {
            self.response.heard.push(Heard::Gap);
            self.response.logged.push(Logged::Gap);
            self.skip_to_end(view);
            self.hurry(view.now_us);
        }
        self.read(view, studies, work)
    }

    fn skip_to_end<W>(&mut self, view: &View<W>) {
        self.response.logged.extend(view.log.raft.term_at(view.committed).map(Logged::Term));
        self.response.next = view.committed + 1;
    }

    /// A1.
    fn read<W: World>(
        &mut self,
        view: &View<W>,
        studies: &mut Studies<KEPT_BYTES, Arc<Searched>>,
        work: &mut Work,
    ) -> Result<(), Fatal> {
        let mut read_bytes = 0;
        while self.response.next <= view.committed {
            if read_bytes.max(self.bytes) >= CHUNK_BYTES {
                self.hurry(view.now_us);
                break;
            }
            let (searched, payload_bytes) = match studies.get(&view.log, self.response.next, work, study) {
                Ok(Some(studied)) => (studied.result, studied.payload_bytes),
                // A turn follows when the entry is ready, or has been repaired.
                Ok(None) | Err(LogError::Damaged(_)) => break,
                Err(error) => return Err(error.into()),
            };
            let previous_term = view.log.raft.term_at(self.response.next - 1).unwrap_or(0);
            if payload_bytes > LONG_BYTES {
                (self.long, self.response.next) =
                    (Some((searched.clone(), previous_term)), self.response.next + 1);
                self.hurry(view.now_us);
                break;
            }
            read_bytes += payload_bytes + ENTRY_BYTES;
            work.done += payload_bytes;
            let (heard, known) = (&searched.heard, self.response.logged.len());
            self.scan(previous_term, &searched.parts, view.now_us);
            // A gateway answers a `PUBLISH` only when it has the receipt.
            let is_awaited = self.response.logged.len() > known
                && heard.iter().any(|it| it.is_for(tap::Listens::Messages));
            let has_response = self.tell(searched);
            // A barrier may wait for any entry, even one without keys.
            if is_awaited || has_response || self.question.interest.keys {
                self.hurry(view.now_us);
            } else if !heard.is_empty() || !self.response.heard.is_empty() {
                // The gateway may have a subscriber by now. It then asks for these entries again.
                self.hurry(self.since_us + GATHER_US);
            }
            self.response.next += 1;
        }
        Ok(())
    }

    /// Adds to the answer what the gateway's clients want from the next entry. Returns whether a client is waiting for
    /// what was added.
    fn tell(&mut self, searched: &Searched) -> bool {
        let Question { listens, interest, .. } = self.question;
        let (Parts { effects, control_records, .. }, mut has_response) = (&searched.parts, false);
        if interest.keys {
            // Invalidations go before messages, so that a client that reacts to a message does not read a stale cache.
            self.response
                .heard
                .extend(searched.invalidation.get_or_init(|| writes::invalidation(effects)).clone());
        }
        let with_notifications = || writes::with_notifications(&searched.heard, effects, control_records);
        let all =
            interest.classes.map_or(&searched.heard, |_| searched.notified.get_or_init(with_notifications));
        for heard in all.iter().filter(|heard| heard.is_for(listens)) {
            match *heard {
                // A gateway that wants no classes misses nothing, and needs no notice.
                Heard::Classes(Classes::NONE) if interest.classes == Some(Classes::NONE) => continue,
                Heard::Classes(classes) if self.classes.replace(classes) == Some(classes) => continue,
                Heard::Classes(_) => has_response |= interest.awaits_record,
                _ => has_response = true,
            }
            self.response.heard.push(heard.clone());
        }
        has_response
    }

    /// Takes the control records of the next entry. The gateway knows the term of the entry before.
    fn scan(&mut self, previous_term: Term, parts: &Parts, now_us: u64) {
        let (mut scanner, known) = (Scanner::new(self.question.origin), self.response.logged.len());
        scanner.read(previous_term, &[], &mut self.response.logged);
        self.response.logged.truncate(known);
        scanner.read(parts.term, &parts.control_records, &mut self.response.logged);
        for logged in &self.response.logged[known..] {
            self.due_us = self.due_us.min(match logged {
                // Its client has the reply from the leader, unless a term or a last receipt follows.
                Logged::Receipt(receipt) if !receipt.is_last => {
                    self.bytes += receipt.output.len() + ENTRY_BYTES;
                    self.since_us + GATHER_US
                }
                _ => now_us,
            });
        }
    }
}

/// What all gateways need of an entry.
struct Searched {
    /// The entry's messages, expiries and evictions.
    heard: Vec<Heard>,
    parts: Parts,
    /// Each of these two fields is computed when a gateway first needs it. `notified` is `heard` with the
    /// notifications.
    invalidation: OnceLock<Option<Heard>>,
    notified: OnceLock<Vec<Heard>>,
}

fn study(entry: Entry, _: &Bridge) -> Arc<Searched> {
    let parts = Parts::of(entry);
    let heard = search(&parts.effects);
    Arc::new(Searched { heard, parts, invalidation: OnceLock::new(), notified: OnceLock::new() })
}

fn search(effects: &[u8]) -> Vec<Heard> {
    let (mut effects, mut heard) = (redisraft_resp::effects(effects), Vec::new());
    let mut message_bytes = 0;
    while let Some(effect) = effects.step() {
        let database = effect.database;
        heard.extend(implicit_deletions::of_effect(&effect).map(|(deletion, key)| Heard::ImplicitDeletion {
            database,
            deletion,
            key: key.into(),
        }));
        if let (true, Some(channel), Some(payload)) =
            (is_message(effect.name()), effect.argument(1), effect.argument(2))
        {
            message_bytes += effect.bytes.len();
            if effect.bytes.len() > MAX_MESSAGE_BYTES || message_bytes > MAX_ENTRY_MESSAGE_BYTES {
                // All subscribers are disconnected here, so none would hear the rest.
                heard.push(Heard::Gap);
                break;
            }
            let is_sharded = effect.is("SPUBLISH");
            heard.push(Heard::Message { is_sharded, channel: channel.into(), payload: payload.into() });
        }
    }
    heard
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_one_entry_end_with_a_gap_at_the_limit() {
        let (mut entry, payload) = (Vec::new(), vec![0; MAX_ENTRY_MESSAGE_BYTES / 3]);
        (0..3).for_each(|_| redisraft_resp::encode_command(&mut entry, &[b"PUBLISH", b"c", &payload]));
        assert!(matches!(search(&entry)[..], [Heard::Message { .. }, Heard::Message { .. }, Heard::Gap]));
    }
}
