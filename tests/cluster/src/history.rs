//! Clients that record their reads, writes and compare-and-sets of registers, for the checker of linearizability.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use linearizability::{Event, Operation, Verdict, judge};

use super::client::{Client, Failure};
use super::wire::Value;

/// Operations on one register before the workers go on to the next.
const OPERATIONS_PER_REGISTER: u64 = 64;
const COMPARE_AND_SET: &str = "local found = redis.call('GET', KEYS[1]) or '0' \
    if found == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2]) return 1 end return 0";

/// Clients that read and write a sequence of registers and note what they see.
pub struct Recorder {
    stop: Arc<AtomicBool>,
    events: Arc<Mutex<Vec<(u64, Event)>>>,
    workers: Vec<JoinHandle<()>>,
}

impl Recorder {
    /// Starts `count` workers. Each asks the servers in another order at first, so that several are asked.
    pub fn start(ports: &[u16], count: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let events = Arc::new(Mutex::new(Vec::new()));
        let (operations, values) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let origin = Instant::now();
        let workers = (0..count).map(|worker| {
            let mut ports = ports.to_vec();
            let first = worker % ports.len();
            ports.rotate_left(first);
            let mut client = Client::new(ports);
            client.reply_timeout = Duration::from_millis(700);
            let (stop, events) = (Arc::clone(&stop), Arc::clone(&events));
            let (operations, values) = (Arc::clone(&operations), Arc::clone(&values));
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let number = operations.fetch_add(1, Ordering::Relaxed);
                    let register = number / OPERATIONS_PER_REGISTER;
                    let value = values.fetch_add(1, Ordering::Relaxed) + 1;
                    if let Some(event) = perform(&mut client, register, number, value, origin) {
                        events.lock().unwrap_or_else(PoisonError::into_inner).push((register, event));
                    }
                }
            })
        });
        let workers = workers.collect();
        Self { stop, events, workers }
    }

    /// Operations noted so far.
    pub fn count(&self) -> usize {
        self.events.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Stops the workers and checks the history of each register. Returns the number of operations.
    ///
    /// # Panics
    /// When a worker has failed, or a history is not linearizable.
    pub fn verify(mut self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        for worker in std::mem::take(&mut self.workers) {
            worker.join().expect("a worker failed");
        }
        let events = std::mem::take(&mut *self.events.lock().unwrap_or_else(PoisonError::into_inner));
        let registers = events.iter().map(|(register, _)| *register).max().map_or(0, |last| last + 1);
        let mut histories = vec![Vec::new(); usize::try_from(registers).expect("a count of registers")];
        for (register, event) in events {
            histories[usize::try_from(register).expect("counted above")].push(event);
        }
        for (register, history) in histories.iter().enumerate() {
            assert_eq!(judge(history), Verdict::Linearizable, "register {register}: {history:#?}");
        }
        histories.iter().map(Vec::len).sum()
    }
}

/// A test that failed leaves nobody behind who loads the next one.
impl Drop for Recorder {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// One operation; `None` when it certainly had no effect, or was a read without a reply.
fn perform(client: &mut Client, register: u64, number: u64, value: u64, origin: Instant) -> Option<Event> {
    let key = format!("register:{register}");
    let now_us = || u64::try_from(origin.elapsed().as_micros()).expect("a test is shorter than that");
    let sent_us = now_us();
    let text = value.to_string();
    // Half of the operations read; a compare-and-set guesses the value of a moment ago, and is often wrong.
    let expected = value.saturating_sub(1 + value % 3);
    let (reply, unknown) = match number % 6 {
        0 | 1 => (client.call(&["SET", &key, &text]), Some(Operation::SetRegister { value })),
        2 => (
            client.call(&["EVAL", COMPARE_AND_SET, "1", &key, &expected.to_string(), &text]),
            Some(Operation::CompareAndSet { expected: (expected > 0).then_some(expected), value }),
        ),
        _ => (client.call(&["GET", &key]), None),
    };
    match reply {
        Ok(reply) => {
            let operation = match (unknown, reply) {
                (None, Value::Nil) => Operation::ReadRegister { found: None },
                (None, found) => Operation::ReadRegister {
                    found: Some(found.text().parse().expect("a value that was written")),
                },
                (Some(Operation::CompareAndSet { expected, value }), reply) => match reply.integer() {
                    1 => Operation::CompareAndSet { expected, value },
                    _ => Operation::CompareFailed { expected },
                },
                (Some(write), reply) => {
                    assert!(reply.is_ok(), "SET was answered with {reply}");
                    write
                }
            };
            Some(Event { sent_us, answered_us: Some(now_us()), operation })
        }
        Err(Failure::Unknown(_)) => unknown.map(|operation| Event { sent_us, answered_us: None, operation }),
        Err(Failure::Refused(_)) => None,
    }
}
