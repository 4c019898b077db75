//! Puts the commands that are due into batches, at the end of each turn and in the middle of a long one.
//!
//! Commands that no leader has executed are sent again until `leader-wait-ms` is over. A node that begins to lead sends the
//! remaining commands to its own server in the same way.

use super::Sender;
use super::attempts::Leader;
use super::batch::ForwardedBatch;
use super::client::Client;
use super::connections::SharingKey;
use super::pipeline::Refusal;
use super::pool::Purpose;
use super::receipts::Receipts;
use super::sentinel_pause::SentinelPause;
use super::sharing::{FULL_BATCH_COMMANDS, MAX_SHARED_CUTS, MAX_SHARED_LOSSES};
use crate::dispatch::routing::{leader_elsewhere, redirection};
use crate::forwarding::host::{Disconnect, Effect, Fact, Handles, Host, is_on};
use bytes::Bytes;
use redisraft_consensus::Term;
use redisraft_model::bridge::ToLinks;
use redisraft_model::replies::errors::no_leader;
use redisraft_model::status::Status;
use redisraft_net::{BatchName, Forward, ForwardedSession, Switch, Tag};
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::hash::BuildHasher;
use std::rc::Rc;
use std::time::Duration;

/// A leader that has declined commands is not asked again for this long.
const DECLINED_FOR: Duration = Duration::from_secs(1);

/// What the sender has learned about the present leader.
#[derive(Default)]
pub(super) struct Leadership {
    /// The last node that has declined users' commands, and the last that has declined messages, each with the time.
    pub declined: [Option<(u64, Duration)>; 2],
    /// The leader of this term takes no shared batches.
    pub cannot_share: Option<Term>,
    /// The leader of this term takes no batches for several databases.
    pub cannot_switch: Option<Term>,
    pub sentinel_pause: SentinelPause,
    missing_since: Option<Duration>,
}

impl Leadership {
    fn note(&mut self, target: Option<&Target>, now: Duration) -> Leader {
        let since = self.missing_since.unwrap_or(now);
        self.missing_since = target.is_none().then_some(since);
        target.map_or(Leader::MissingSince(since), |target| Leader::Known(target.node))
    }

    pub fn missing_since(&self) -> Option<Duration> {
        self.missing_since
    }

    fn has_declined(&self, node: u64, forwarded_session: &ForwardedSession, now: Duration) -> bool {
        self.declined[Purpose::of(forwarded_session) as usize]
            .is_some_and(|(other, at)| other == node && now < at + DECLINED_FOR)
    }
}

/// The server that executes commands now, which may be this node's.
pub(super) struct Target<'s> {
    pub node: u64,
    address: &'s str,
    term: Term,
}

impl<'s> Target<'s> {
    pub fn of<H: Handles>(host: &impl Host<H>, status: &'s Status) -> Option<Target<'s>> {
        let address =
            if host.admits().is_open() { status.leader_addr.as_deref() } else { leader_elsewhere(status) };
        Some(Target { node: status.leader_id?, address: address?, term: status.term })
    }
}

/// The answer to a command that could not be forwarded. The client may be able to reach the leader itself.
pub(super) fn refusal<H: Handles>(host: &impl Host<H>) -> Refusal {
    let status = host.status();
    let address = Target::of(host, &status).map(|target| target.address).or(redirection(&status));
    let address = address.filter(|_| status.gateway.is_none()); // its clients take it for a plain server
    address.map_or_else(|| Refusal::Error(no_leader(&status)), |address| Refusal::Moved(address.into()))
}

/// A batch that has not been sent.
struct Draft {
    batch: ForwardedBatch,
    forward: Forward,
}

/// One pass over the clients that are due.
struct Round<'s> {
    target: Option<Target<'s>>,
    term: Term,
    now: Duration,
    /// The shared batches that take further clients.
    drafts: FxHashMap<SharingKey, Draft>,
}

impl Draft {
    /// Adds the client's next commands.
    fn add<H: Handles>(&mut self, client: &mut Client<H>, now: Duration) {
        let mut database = self.forward.forwarded_session.database;
        let may_write = client.pipeline.send().map(|command| {
            if command.forwarded_session.database != database {
                database = command.forwarded_session.database;
                self.forward.switches.push((self.forward.commands.len(), Switch { database }));
            }
            self.forward.commands.push(command.encoded.clone());
            command.may_write
        });
        self.batch.add(client.id, may_write);
        client.note_sent(self.forward.number, self.batch.node, self.batch.term, now);
    }
}

impl<H: Handles> Sender<H> {
    /// Sends the commands that are due, except those of the client whose command is running.
    pub(super) fn send_due(&mut self, host: &mut impl Host<H>, running: Option<u64>) {
        self.pacing.note_all_sent();
        if self.clients.is_empty() && self.due.is_empty() || self.awaits_sentinel_clients(host, running) {
            return;
        }
        let (status, now) = (host.status(), host.now());
        let target = Target::of(host, &status);
        let node = target.as_ref().map(|target| target.node);
        let mut round = Round { target, term: status.term, now, drafts: FxHashMap::default() };
        let mut due = std::mem::take(&mut self.due).into_iter();
        while let Some(id) = self.connections.pool.next_in_line(node, now).or_else(|| due.next()) {
            match running == Some(id) {
                true => self.due.push(id),
                false => {
                    self.update(host, id, |sender, host, client| sender.advance(host, client, &mut round))
                }
            }
        }
        let mut drafts: Vec<Draft> = round.drafts.into_values().collect();
        drafts.sort_unstable_by_key(|draft| draft.forward.number);
        drafts.into_iter().for_each(|draft| self.send(host, draft));
    }

    /// Whether nothing may be sent yet: see [`SentinelPause`].
    fn awaits_sentinel_clients(&mut self, host: &mut impl Host<H>, running: Option<u64>) -> bool {
        let pause = &mut self.leadership.sentinel_pause;
        if *pause == SentinelPause::None {
            return false;
        }
        let is_succeeded = leader_elsewhere(&host.status()).is_some();
        *pause = pause.at(host.now(), is_succeeded, || is_on(host) && host.is(Fact::HasSentinelClients));
        if *pause == SentinelPause::Over {
            let mut gone: Vec<u64> = self.clients.keys().copied().collect();
            gone.retain(|id| running != Some(*id) && host.is(Fact::HasHungUp(*id)));
            for id in gone {
                self.disconnect(host, id);
            }
        }
        matches!(self.leadership.sentinel_pause, SentinelPause::Until(_))
    }

    /// Another node leads, or none.
    pub fn leader_changed(&mut self, host: &mut impl Host<H>) {
        self.awaits_sentinel_clients(host, None); // the time begins with Sentinel's event
        if self.counts.forwarded > 0 {
            let (status, now) = (host.status(), host.now());
            host.carry_out(Effect::TellRaft(ToLinks::ForwardTo { address: status.leader_addr.clone() }));
            self.leadership.note(Target::of(host, &status).as_ref(), now);
            self.clients.values_mut().for_each(|client| client.attempts.end_pause(now));
        }
    }

    /// Refuses the client's first commands if no leader will take them, and sends the next commands.
    fn advance(
        &mut self,
        host: &mut impl Host<H>,
        client: &mut Client<H>,
        round: &mut Round,
    ) -> Result<(), Disconnect> {
        let Round { target, term, now, drafts } = round;
        let (target, term, now) = (target.as_ref(), *term, *now);
        client.note_term(target.map(|_| term));
        let awaits_login = target.is_some() && host.is(Fact::AwaitsLogin(client.id));
        let is_held = awaits_login || host.is(Fact::AwaitsSubscription(client.id));
        while let Some(first) = client.pipeline.first().filter(|first| !first.is_withheld) {
            let is_declined = !client.pipeline.continues()
                && target
                    .is_some_and(|it| self.leadership.has_declined(it.node, &first.forwarded_session, now));
            if let Some(reply) = client.early_reply(target.is_some(), now) {
                client.end_wait(host, reply)?;
                continue;
            }
            if let Some(error) = client.pipeline.poison_refusal(term) {
                client.pipeline.drop_replay_before_exec();
                client.refuse(host, &Refusal::Error(error.into()))?;
                continue;
            }
            match (client.pipeline.aborted().cloned(), target) {
                (Some(refusal), _) => client.refuse(host, &refusal)?,
                _ if is_declined => {
                    let refusal = refusal(host);
                    client.fall_back(host, &refusal)?
                }
                // A removed node will hear of no leader.
                _ if client.attempts.is_over(self.leadership.note(target, now), now)
                    || target.is_none() && (host.is(Fact::IsRemoved) || client.is_overdue_watcher(now))
                    || awaits_login && !client.attempts.may_await_login(now) =>
                {
                    client.check_presence(host)?;
                    let refusal = refusal(host);
                    client.refuse(host, &refusal)?
                }
                (_, Some(target)) if client.attempts.may_send(now) && !is_held => {
                    client.check_presence(host)?;
                    if self.is_behind_in_reading(host, client.id, now) {
                        client.write_early(host, now);
                        break;
                    }
                    let has_connection =
                        client.connection.is_some() && (client.node, client.term) == (target.node, term);
                    if client.pipeline.continues() && !has_connection {
                        self.release(host, client);
                        client.rewind(&mut self.scripts)?;
                    }
                    self.dispatch(host, client, target, drafts, now);
                    break;
                }
                _ => break,
            }
        }
        Ok(())
    }

    fn is_behind_in_reading(&mut self, host: &impl Host<H>, id: u64, now: Duration) -> bool {
        if self.flow.has_backlog(id) {
            self.measure_backlog(host, id, 0, now);
        }
        !self.flow.has_room(id, now)
    }

    /// Puts the client's next commands into a batch, or first settles its scripts (P8).
    fn dispatch(
        &mut self,
        host: &mut impl Host<H>,
        client: &mut Client<H>,
        target: &Target,
        drafts: &mut FxHashMap<SharingKey, Draft>,
        now: Duration,
    ) {
        if client.term != target.term {
            client.losses = 0;
        }
        client.pipeline.plan_switches(self.leadership.cannot_switch != Some(target.term));
        let scripts = client.unsettled_scripts(&self.scripts, target.term);
        if !scripts.is_empty() {
            let commands = scripts.iter().map(|script| script.settling_command()).collect();
            match self.send_own(host, client.id, commands, target, true) {
                Some(number) => {
                    client.note_sent(number, target.node, target.term, now);
                    client.settling = scripts;
                }
                None => client.lacks = Some(Purpose::Publisher),
            }
            return;
        }
        let forwarded_session = client.pipeline.first().expect("a command is due").forwarded_session.clone();
        let purpose = Purpose::of(&forwarded_session);
        let is_sent = match client.pipeline.lane().filter(|_| self.may_share(client, target, now)) {
            Some(lane) => {
                let key = SharingKey { forwarded_session, lane, node: target.node, term: target.term };
                self.add_to_shared(host, client, target, (key, drafts), now)
            }
            None => self.send_exclusive(host, client, target, &forwarded_session, now),
        };
        client.lacks = is_sent.is_none().then_some(purpose);
    }

    /// Whether the client may share a batch. That needs receipts, because a lost connection would otherwise disconnect
    /// all its clients.
    fn may_share(&self, client: &Client<H>, target: &Target, now: Duration) -> bool {
        self.leadership.cannot_share != Some(target.term)
            && client.losses < MAX_SHARED_LOSSES
            && client.cuts < MAX_SHARED_CUTS
            && !self.long_readers.has(client.id, now)
    }

    /// Returns `None` if there is no connection.
    fn add_to_shared(
        &mut self,
        host: &mut impl Host<H>,
        client: &mut Client<H>,
        target: &Target,
        (key, drafts): (SharingKey, &mut FxHashMap<SharingKey, Draft>),
        now: Duration,
    ) -> Option<()> {
        if !drafts.contains_key(&key) {
            let connection = self.connections.share(&key, now)?;
            let mut draft = self.draft(host, connection, &key.forwarded_session, target, true);
            draft.forward.tag.iter_mut().for_each(|tag| tag.is_shared = true);
            drafts.insert(key.clone(), draft);
        }
        let draft = drafts.get_mut(&key).expect("it was found or made");
        draft.add(client, now);
        if key.lane.has_flush {
            draft.forward.tag.iter_mut().for_each(|tag| tag.client_address = host.address_of(client.id));
        }
        if draft.forward.commands.len() >= FULL_BATCH_COMMANDS || key.lane.has_flush {
            self.send(host, drafts.remove(&key).expect("it was found or made"));
        }
        Some(())
    }

    /// Returns `None` if there is no connection.
    fn send_exclusive(
        &mut self,
        host: &mut impl Host<H>,
        client: &mut Client<H>,
        target: &Target,
        forwarded_session: &Rc<ForwardedSession>,
        now: Duration,
    ) -> Option<()> {
        let lend = || self.connections.lend(forwarded_session, target.node, client.pipeline.is_brief(), now);
        let connection = client.connection.or_else(lend)?;
        client.connection = Some(connection);
        self.connections.set_held(connection, true);
        let mut draft = self.draft(host, connection, forwarded_session, target, true);
        draft.forward.continues = client.pipeline.continues();
        client.pipeline.shorten_timeout(now);
        draft.add(client, now);
        self.send(host, draft);
        Some(())
    }

    /// Sends commands that this node has made itself, whose replies go to `client`. Returns the number of their batch,
    /// or `None` if there is no connection. Without `is_for_client`, the commands do not wait in the pool's queue, and
    /// get no tag.
    pub(super) fn send_own(
        &mut self,
        host: &mut impl Host<H>,
        client: u64,
        commands: Vec<Bytes>,
        target: &Target,
        is_for_client: bool,
    ) -> Option<u64> {
        let forwarded_session = Rc::new(ForwardedSession::publisher());
        let connection = self.connections.lend(&forwarded_session, target.node, is_for_client, host.now())?;
        let mut draft = self.draft(host, connection, &forwarded_session, target, is_for_client);
        draft.batch.add(client, commands.iter().map(|_| false));
        draft.forward.commands = commands;
        self.send(host, draft);
        Some(self.last_batch)
    }

    /// Begins an empty batch on a connection.
    fn draft(
        &mut self,
        host: &impl Host<H>,
        connection: u64,
        forwarded_session: &ForwardedSession,
        target: &Target,
        is_tagged: bool,
    ) -> Draft {
        self.last_batch += 1;
        let (number, now) = (self.last_batch, host.now());
        let name = BatchName::new(host.receipts().origin(), number, number, self.stir_noise(now));
        self.connections.begin_batch(connection, number, now);
        Draft {
            batch: ForwardedBatch::new(
                connection,
                target.node,
                target.term,
                Receipts::new(is_tagged.then_some(name)),
            ),
            forward: Forward {
                client: connection,
                number,
                node: target.node,
                address: target.address.into(),
                forwarded_session: forwarded_session.clone(),
                commands: Vec::new(),
                switches: Vec::new(),
                continues: false,
                tag: is_tagged.then_some(Tag {
                    name,
                    term: target.term,
                    writes: 0,
                    is_shared: false,
                    client_address: None,
                    endorser: None,
                }),
            },
        }
    }

    fn send(&mut self, host: &mut impl Host<H>, Draft { batch, mut forward }: Draft) {
        if let Some(tag) = &mut forward.tag {
            tag.writes = batch.writes();
            host.pairing().endorsement().into_iter().for_each(|endorsement| tag.endorse(endorsement)); // P26
            host.receipts().set_awaited(true);
        }
        if batch.writes() > 0 {
            self.pacing.note_writes(forward.number, batch.waiting().count());
        }
        self.batches.insert(forward.number, batch);
        host.carry_out(Effect::TellRaft(ToLinks::Forward(forward)));
    }

    pub(super) fn stir_noise(&mut self, now: Duration) -> u32 {
        self.noise = FxBuildHasher.hash_one((self.noise, now));
        self.noise as u32
    }
}
