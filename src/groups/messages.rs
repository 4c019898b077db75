//! Passes the committed messages of this group's clients on to the other groups: in order, and at most once.
//!
//! The receiver publishes them in another database than 0, so they are not passed on again. Each group has a queue and a
//! thread of its own, so one that is slow delays neither the others nor a client.

use super::call::To;
use super::client::GroupClient;
use super::step::{Step, Word};
use super::workers::GroupWorkers;
use crate::link::client::{retry, CallError, Executed, RetryPolicy, SystemClock};
use crate::model::bridge::Relay;
use crate::model::touched::is_message;
use crate::resp::effects;
use crate::server::slots::Map;
use crate::threads;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

/// A queue takes no further entry once it holds this much. An entry keeps more memory than its payload.
const QUEUE_BYTES: usize = 32 << 20;
const ENTRY_OVERHEAD: usize = 256;
const STEP_MESSAGES: usize = 4096;
/// How long messages wait for a leader of the other group, and how long a thread waits for messages.
const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Default)]
struct Queue {
    entries: Vec<Bytes>,
    bytes: usize,
    has_overflowed: bool,
}

impl Queue {
    fn push(&mut self, entry: &Bytes) {
        self.has_overflowed = self.bytes >= QUEUE_BYTES;
        if !self.has_overflowed {
            self.bytes += entry.len() + ENTRY_OVERHEAD;
            self.entries.push(entry.clone());
        }
    }
}

#[derive(Default)]
struct Queues {
    /// Invariant: a group has a queue exactly while its thread runs.
    by_group: Mutex<BTreeMap<String, Queue>>,
    filled: Condvar,
}

pub fn relay(workers: &'static GroupWorkers) -> Relay {
    let queues = Arc::new(Queues::default());
    Box::new(move |entry| {
        let is_member =
            |map: &Arc<Map>| !map.own().has_left && !map.is_suspended(&workers.bridge.status().cluster_id);
        let Some(map) = workers.map().filter(is_member) else { return };
        let mut by_group = queues.lock();
        for (name, _) in map.others() {
            let start = || {
                let (queues, name) = (queues.clone(), name.to_string());
                threads::spawn("raft-messages", move || queues.serve(workers, &name))
            };
            if by_group.contains_key(name) || start().is_ok() {
                by_group.entry(name.into()).or_default().push(&entry);
            }
        }
        queues.filled.notify_all();
    })
}

impl Queues {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Queue>> {
        self.by_group.lock().expect("no holder of this lock can panic")
    }

    /// Waits for entries. After `None` the thread must end.
    fn take(&self, name: &str) -> Option<Queue> {
        let waited = self.filled.wait_timeout_while(self.lock(), TIMEOUT, |it| it[name].entries.is_empty());
        let (mut by_group, _) = waited.expect("no holder of this lock can panic");
        let queue = by_group.remove(name).filter(|queue| !queue.entries.is_empty())?;
        by_group.insert(name.into(), Queue::default());
        Some(queue)
    }

    fn serve(&self, workers: &'static GroupWorkers, name: &str) {
        let (mut client, mut was_losing) = (GroupClient::new(workers, To::Group(name.into())), false);
        while let Some(Queue { entries, has_overflowed, .. }) = self.take(name) {
            let words: Vec<&[u8]> = entries.iter().flat_map(|entry| messages_in(entry)).collect();
            let sent = words
                .chunks(3 * STEP_MESSAGES)
                .try_for_each(|words| send(|step| client.step(step).map(drop), words));
            let loss =
                sent.as_ref().err().map(CallError::reason).or(has_overflowed.then_some("it is too slow"));
            if let Some(reason) = loss.filter(|_| !was_losing) {
                log::warn!("the subscribers of group {name} may miss messages: {reason}");
            }
            was_losing = loss.is_some();
        }
    }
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
    use crate::resp::encode_command;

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
        assert_eq!((queue.entries.len(), queue.has_overflowed), (2, true));
    }
}
