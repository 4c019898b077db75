//! `RAFT.STEP <recipient> <step ..>`: what a leader's main thread does for the moves, map syncs and commands of all groups.
//!
//! The recipient is `<deployment>/<group>`, or `*` from a caller that does not know these names. The reply is an array
//! of words, and the caller of [`Steps::take`] holds the reply until all earlier writes are committed (S2).
//! `groups/step.rs` lists the steps.

mod chunk;
mod forming;
mod founding;
mod source;
mod target;

pub use founding::check_dataset;
pub use source::{CHUNK_KEYS, FIRST_CURSOR};

use crate::call::{Words, malformed, suspension, text};
use crate::step::{Step, slices};
use redisraft_frontend::keyspace::{LocalRedis, Maxmemory};
use redisraft_frontend::slots::{DATABASE, Ending, Hidden, Map, Node};
use redisraft_model::effects::touched::is_message;
use redisraft_model::records::implicit_deletions::ImplicitDeletion;
use redisraft_model::status::Status;
use redisraft_net::client::CallError;
use std::ffi::CStr;
use std::rc::Rc;

/// A source asks the target to close an attempt whose fence has stood for so many times `raft.move-pause`.
const OVERDUE_PAUSES: u64 = 4;

/// The server of a leader whose gate is open for writes, with the state of its group.
pub trait GroupServer: LocalRedis {
    fn map(&self) -> Option<Rc<Map>>;
    fn store(&mut self, map: Map);
    /// The hidden keys according to the stored map.
    fn with_hidden<T>(&mut self, work: impl FnOnce(&mut Hidden) -> T) -> T;
    /// Sends a keyspace notification. `class` is its letter in `notify-keyspace-events`.
    fn announce(&mut self, class: char, event: &CStr, key: &[u8]);
    /// Tells why a command that has passed the check might still run behind this fence.
    fn prepare_fence(&mut self, slots: &redisraft_frontend::slots::Slots) -> Result<(), String>;
}

pub struct Context<'c> {
    pub client: u64,
    /// The client is a thread of this process.
    pub is_own: bool,
    /// The leadership.
    pub epoch: u64,
    pub now_us: u64,
    /// `raft.move-pause`.
    pub pause_us: u64,
    /// `raft.move-batch`.
    pub batch: usize,
    /// A majority confirms each read, and not a lease or nobody.
    pub confirms_reads: bool,
    pub status: &'c Status,
}

impl Context<'_> {
    fn nodes(&self) -> Vec<Node> {
        self.status.member(self.status.node_id).map_or(Vec::new(), |own| Node::all(self.status, own))
    }
}

/// What a leader remembers between steps. All of it ends with the leadership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Steps {
    epoch: u64,
    target: target::Target,
    /// The attempt of the last fence, and when this leader first reported it.
    fence: Option<(String, u64)>,
}

/// How a step names the group that it is meant for.
pub fn recipient(map: &Map, group: &str) -> String {
    format!("{}/{group}", map.deployment)
}

pub const NO_GROUP: &str = "this cluster is not a group: make it one by RAFT.GROUP INIT or RAFT.GROUP JOIN";

impl Steps {
    pub fn take(
        &mut self,
        server: &mut impl GroupServer,
        context: &Context,
        words: &[&[u8]],
    ) -> Result<Words, CallError> {
        if self.epoch != context.epoch {
            *self = Steps { epoch: context.epoch, ..Steps::default() };
        }
        let ([meant, step @ ..], stored) = (words, server.map()) else { return Err(malformed()) };
        if *meant != b"*" && stored.as_ref().is_none_or(|map| recipient(map, &map.name).as_bytes() != *meant)
        {
            return Err(CallError::transient("this node belongs to another group, or to none"));
        }
        // A step that is malformed or forbidden is told so only by a group that serves.
        let step = Step::decode(step)
            .and_then(|step| Some(step).filter(|it| it.is_public() || context.is_own).ok_or_else(malformed));
        if let Ok(step) = &step
            && let Some(reply) = founding::take(server, context, step)?
        {
            return Ok(reply);
        }
        let stored = stored.ok_or_else(|| NO_GROUP.to_string())?;
        if stored.is_suspended(&context.status.cluster_id) {
            return Err(CallError::transient(suspension(&stored)));
        }
        let step = &step?;
        if let Step::Scan { .. } | Step::States { .. } = step {
            if !context.confirms_reads {
                prove_leadership(server);
            }
            return source::take(server, stored.own().generation, context.batch, step);
        }
        let mut map = (*stored).clone();
        map.set_nodes(context.nodes());
        let reply = self.change(server, context, &mut map, step);
        if map != *stored {
            assert_eq!(map.defect(), None, "{map:?}");
            store(server, readable(map)?);
        }
        reply
    }

    /// The map is stored afterwards, also after an error.
    fn change(
        &mut self,
        server: &mut impl GroupServer,
        context: &Context,
        map: &mut Map,
        step: &Step,
    ) -> Result<Words, CallError> {
        match step {
            Step::Sync { map: theirs, attempt, is_overdue } => {
                hear(map, theirs)?;
                if map.is_arriving(attempt) && *is_overdue {
                    map.give_up(Ending::Setback, &self.target.overdue());
                }
                if !attempt.is_empty() && !map.is_arriving(attempt) {
                    prove_leadership(server); // S6: a former leader may not know of the attempt
                }
            }
            Step::Fence { map: theirs } => {
                let theirs = hear(map, theirs)?;
                if let Some(fence) = map.fence_for(&theirs).filter(|fence| !map.is_fenced_for(&fence.attempt))
                {
                    if map.fence.is_some() {
                        return Err(CallError::transient("it has a fence for another move"));
                    }
                    server.prepare_fence(&fence.slots).map_err(CallError::transient)?;
                    map.put_up(fence);
                }
            }
            Step::Admit { .. } if !map.served().contains(0) => {
                return Err(CallError::transient("slot 0 is moving"));
            }
            Step::Admit { map: newcomer } => {
                let newcomer = of_deployment(map, newcomer)?;
                return Ok(vec![map.admit(&newcomer.name, newcomer.own().clone())?.encode()]);
            }
            Step::Want { map: theirs, name, slots } => {
                hear(map, theirs)?;
                map.want(name, slots)?;
            }
            Step::Cancel { name } => map.cancel(name)?,
            Step::Publish { messages } => {
                for message in
                    slices(messages).as_chunks::<3>().0.iter().filter(|message| is_message(message[0]))
                {
                    // In another database than 0, so that it is not passed on again. It is delivered at most once.
                    _ = server.write(DATABASE as u32, Maxmemory::Ignored, message);
                }
                return Ok(Vec::new());
            }
            Step::Point(step) => return step.take(server, context.status),
            Step::Tell { group } => return Ok(self.tell(context, map, group)),
            Step::Hear { map: theirs, attempt } => {
                let theirs = of_deployment(map, theirs)?;
                map.merge_answer(&theirs, attempt);
                set_silence(map, &theirs.name, "");
            }
            Step::Silent { group, reason } => set_silence(map, group, reason),
            Step::Leave => map.leave()?,
            Step::Forget { group } => map.forget(group)?,
            Step::Take { slots } => {
                map.prepare_taking(slots)?;
                // The clean-up cannot be left to the mover, which may wait long for the lost group.
                match map.to_clean_up.overlaps(slots) {
                    true => self.target.clean_up(server, map)?,
                    false => map.take(slots)?,
                }
            }
            Step::Discard { slots } => map.discard(slots)?,
            Step::Next { attempt, deferred } => {
                return self.target.next(server, context, map, attempt, deferred);
            }
            Step::InAttempt { attempt, puts, step } => {
                return self.target.take(server, context, map, (attempt, *puts), step);
            }
            // A group that serves resumes nothing, and the others are taken before this.
            Step::Resume { .. }
            | Step::Hello
            | Step::Map
            | Step::Metadata
            | Step::Functions
            | Step::Form(_)
            | Step::Need
            | Step::Describe { .. }
            | Step::Libraries { .. }
            | Step::Settings { .. }
            | Step::Create { .. }
            | Step::Scan { .. }
            | Step::States { .. } => return Err(malformed()),
        }
        Ok(vec![map.encode()])
    }

    /// The arguments of a `SYNC` with this group.
    fn tell(&mut self, context: &Context, map: &Map, group: &str) -> Words {
        let Some(fence) = map.fence.as_ref().filter(|fence| fence.target == group) else {
            return vec![map.encode(), Vec::new(), text(false)];
        };
        self.fence.take_if(|(attempt, _)| *attempt != fence.attempt);
        let (attempt, since_us) = self.fence.get_or_insert_with(|| (fence.attempt.clone(), context.now_us));
        vec![
            map.encode(),
            text(attempt),
            text(context.now_us - *since_us >= OVERDUE_PAUSES * context.pause_us),
        ]
    }
}

/// Logs an effect that changes nothing. A leader that was deposed cannot commit it, and so never replies.
fn prove_leadership(server: &mut impl LocalRedis) {
    server.replicate(DATABASE as u32, c"DEL", &[b"nothing"]);
}

/// Refuses a map that no node could read again, as one with a counter of another group at its limit.
fn readable(map: Map) -> Result<Map, CallError> {
    Map::decode(&map.encode()).map_err(|error| format!("the step is refused, as afterwards {error}"))?;
    Ok(map)
}

/// Stores a map, and announces the expiries and evictions in the slots that this group begins to serve (S10).
fn store(server: &mut impl GroupServer, map: Map) {
    let due = server.with_hidden(|hidden| hidden.due(&map));
    let are_gone: Vec<bool> = due.iter().map(|(key, _)| server.peek(0, key).is_none()).collect();
    // Followers announce only the deletion of a key that exists. This one is still hidden.
    for ((key, _), _) in due.iter().zip(&are_gone).filter(|(_, is_gone)| **is_gone) {
        server.replicate(0, c"SET", &[key, b""]);
    }
    server.store(map);
    for ((key, deletion), is_gone) in due.iter().zip(are_gone) {
        let events: &[(char, &CStr)] = match (deletion, is_gone) {
            (ImplicitDeletion::Fields, false) => &[('h', c"hexpired")],
            (ImplicitDeletion::Fields, true) => &[('h', c"hexpired"), ('g', c"del")],
            (ImplicitDeletion::Members, false) => &[('s', c"sexpired")],
            (ImplicitDeletion::Members, true) => &[('s', c"sexpired"), ('g', c"del")],
            (ImplicitDeletion::Expired, true) => &[('x', c"expired")],
            (ImplicitDeletion::Evicted, true) => &[('e', c"evicted")],
            (_, false) => &[], // it was rolled back
        };
        events.iter().for_each(|(class, event)| server.announce(*class, event, key));
        if is_gone {
            server.replicate(0, c"DEL", &[key]);
        }
    }
}

fn of_deployment(map: &Map, theirs: &[u8]) -> Result<Map, CallError> {
    let theirs = Map::decode(theirs)?;
    match theirs.deployment == map.deployment {
        true => Ok(theirs),
        false => {
            Err(format!("the groups {} and {} belong to different deployments", map.name, theirs.name).into())
        }
    }
}

/// Merges another group's map, and returns it. Fails if that shows this group to be outdated.
fn hear(map: &mut Map, theirs: &[u8]) -> Result<Map, CallError> {
    let theirs = of_deployment(map, theirs)?;
    map.merge(&theirs);
    match map.cluster_id {
        Some(_) => Ok(theirs),
        None => Err(CallError::transient(format!("group {} was replaced, or has lost its past", map.name))),
    }
}

/// Only the first reason is kept, so that a silent group causes no stream of writes.
fn set_silence(map: &mut Map, name: &str, reason: &str) {
    if let Some(group) = map.groups.get_mut(name).filter(|group| group.is_silent() == reason.is_empty()) {
        group.silence = reason.into();
    }
}
