//! Passes the committed messages of this group's clients on to the other groups: in order, and at most once.
//!
//! The receiver publishes them in another database than 0, so they are not passed on again. Each group has a queue and a
//! thread of its own, so one that is slow delays neither the others nor a client.
//!
//! A group that may have missed a message is sent a *gap* ([`GAP_CHANNEL`]), at which it disconnects its subscribers. A
//! gap is sent after a failed call, a full queue, a failover of this group, and messages that were passed on while the
//! other group was joining.

use crate::client::GroupClient;
use crate::step::{Step, Word};
use crate::workers::GroupWorkers;
use bytes::Bytes;
use redisraft_frontend::slots::Map;
use redisraft_model::bridge::group_messages::GAP_CHANNEL;
use redisraft_model::effects::touched::is_message;
use redisraft_net::client::{CallError, Executed, RetryPolicy, SystemClock, retry};
use redisraft_resp::effects;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// A queue takes no further entry once it holds this much. An entry keeps more memory than its payload.
const QUEUE_BYTES: usize = 32 << 20;
const ENTRY_OVERHEAD: usize = 256;
const STEP_MESSAGES: usize = 4096;
/// How long messages wait for a leader of the other group, and how long a thread waits for messages.
const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(50);
/// How long a former leader tries to send a gap. Its map no longer changes, and may name a group that is gone.
const FORMER_LEADER_TIMEOUT: Duration = Duration::from_secs(3600);
const GAP: [&[u8]; 3] = [b"SPUBLISH", GAP_CHANNEL, b""];

#[derive(Default)]
struct Queue {
    entries: Vec<Bytes>,
    bytes: usize,
    /// The other group may have missed messages that are not in `entries`.
    has_gap: bool,
}

impl Queue {
    fn is_empty(&self) -> bool {
        self.entries.is_empty() && !self.has_gap
    }

    fn push(&mut self, entry: &Bytes) {
        if self.bytes >= QUEUE_BYTES {
            self.has_gap = true;
        } else {
            self.bytes += entry.len() + ENTRY_OVERHEAD;
            self.entries.push(entry.clone());
        }
    }
}

#[derive(Default)]
struct State {
    by_group: BTreeMap<String, Queue>,
    /// The groups whose threads run.
    running: BTreeSet<String>,
    /// The last map that this node had as leader. The map is kept because the node's entries may be committed after the
    /// node has stepped down.
    map: Option<Arc<Map>>,
    last_message: Option<Instant>,
}

#[derive(Default)]
pub struct Queues {
    state: Mutex<State>,
    filled: Condvar,
}

impl Queues {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder of this lock can panic")
    }

    pub fn map(&self) -> Option<Arc<Map>> {
        self.lock().map.clone()
    }

    /// Stores this leader's map, and queues a gap for each group that may have missed messages.
    pub fn set_map(&self, workers: &'static GroupWorkers, map: &Map) {
        let (mut state, has_failed_over) = (self.lock(), workers.bridge.group_messages.take_failed_over());
        let before = state.map.replace(Arc::new(map.clone()));
        let has_published = state.last_message.is_some_and(|at| at.elapsed() < TIMEOUT);
        for (name, _) in map.others().filter(|_| !map.own().has_left) {
            if has_failed_over || has_published && !has_group(before.as_deref(), name) {
                self.queue(&mut state, workers, name).has_gap = true;
            }
        }
    }

    /// Queues a committed entry that may hold messages, for every other group.
    pub fn pass_on(&self, workers: &'static GroupWorkers, entry: &Bytes) {
        let mut state = self.lock();
        state.last_message = Some(Instant::now());
        let Some(map) = state.map.clone() else { return };
        map.others().for_each(|(name, _)| self.queue(&mut state, workers, name).push(entry));
    }

    /// Returns the queue of a group, and wakes its thread. A thread that cannot start is tried again at the next call.
    fn queue<'s>(&self, state: &'s mut State, workers: &'static GroupWorkers, name: &str) -> &'s mut Queue {
        let start = |name: String| {
            redisraft_threads::spawn("raft-messages", move || workers.messages.serve(workers, &name))
        };
        if !state.running.contains(name) && start(name.into()).is_ok() {
            state.running.insert(name.into());
        }
        self.filled.notify_all();
        state.by_group.entry(name.into()).or_default()
    }

    /// Returns the queue of a group, and waits for entries unless the thread `owes_gap`. After `None` the thread must
    /// end.
    fn take(&self, name: &str, owes_gap: bool) -> Option<Queue> {
        let is_idle = |state: &mut State| !owes_gap && !state.by_group.contains_key(name);
        let waited = self.filled.wait_timeout_while(self.lock(), TIMEOUT, is_idle);
        let (mut state, _) = waited.expect("no holder of this lock can panic");
        let mut queue = state.by_group.remove(name).unwrap_or_default();
        queue.has_gap |= owes_gap;
        if queue.is_empty() || !has_group(state.map.as_deref(), name) {
            state.running.remove(name);
            return None;
        }
        Some(queue)
    }

    fn serve(&self, workers: &'static GroupWorkers, name: &str) {
        let (mut client, mut owes_gap, mut led_at) =
            (GroupClient::for_messages(workers, name), false, Instant::now());
        while let Some(Queue { entries, has_gap, .. }) = self.take(name, owes_gap) {
            let mut words: Vec<&[u8]> = entries.iter().flat_map(|entry| messages_in(entry)).collect();
            if has_gap {
                words.extend(GAP);
            }
            let sent = words
                .chunks(3 * STEP_MESSAGES)
                .try_for_each(|words| send(|step| client.step(step).map(drop), words));
            let of_queue = has_gap.then_some("it is too slow or new, or this group's leader has failed");
            if let Some(reason) =
                sent.as_ref().err().map(CallError::reason).or(of_queue).filter(|_| !owes_gap)
            {
                log::warn!("the subscribers of group {name} may miss messages: {reason}");
            }
            if workers.map().is_some() {
                led_at = Instant::now();
            }
            owes_gap = sent.is_err() && led_at.elapsed() < FORMER_LEADER_TIMEOUT;
            if owes_gap {
                std::thread::sleep(PAUSE);
            }
        }
    }
}

fn has_group(map: Option<&Map>, name: &str) -> bool {
    map.is_some_and(|map| map.others().any(|(other, _)| other == name))
}

/// Repeats the step only if it was not executed. `HELLO` finds out whether the connection has ended since its last use.
fn send(mut step: impl FnMut(&Step) -> Result<(), CallError>, messages: &[&[u8]]) -> Result<(), CallError> {
    let policy =
        RetryPolicy { timeout: TIMEOUT, pause: PAUSE, retries: |error| error.executed == Executed::No };
    let publish = Step::Publish { messages: messages.iter().copied().map(Word::from).collect() };
    retry(policy, &SystemClock, || {
        step(&Step::Hello).map_err(CallError::unsent)?;
        step(&publish)
    })
}

/// The three words of each message in database 0.
fn messages_in(entry: &[u8]) -> Vec<&[u8]> {
    let (mut walk, mut words) = (effects(entry), Vec::new());
    while let Some(effect) = walk.step() {
        if effect.database == 0 && effect.len() == 3 && is_message(effect.name()) {
            words.extend(effect.arguments());
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_resp::encode_command;

    #[test]
    fn messages_of_other_groups_are_not_passed_on_again() {
        let mut entry = Vec::new();
        for line in "publish a 1;SET k v;SELECT 1;PUBLISH b 2;SELECT 0;MULTI;SPUBLISH c 3;EXEC".split(';') {
            encode_command(&mut entry, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        assert_eq!(messages_in(&entry).join(&b' '), b"publish a 1 SPUBLISH c 3");
    }

    #[test]
    fn messages_whose_fate_is_unknown_are_not_sent_again() {
        let (mut failures, mut steps) = (["closed", "", "MOVED 0 a:1", "", "closed"].into_iter(), Vec::new());
        let step = |step: &Step| {
            steps.push(step.verb()[0]);
            failures.next().filter(|it| !it.is_empty()).map_or(Ok(()), |it| Err(CallError::of_reply(it)))
        };
        assert!(send(step, &[]).is_err());
        assert_eq!(steps, b"HHPHP");
    }

    #[test]
    fn a_full_queue_drops_entries() {
        let (mut queue, entry) = (Queue::default(), Bytes::from(vec![0; QUEUE_BYTES / 2]));
        (0..3).for_each(|_| queue.push(&entry));
        assert_eq!((queue.entries.len(), queue.has_gap), (2, true));
    }
}
