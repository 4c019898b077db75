//! Many clients at once, and what they have seen.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread;

use cluster::Server;

use super::session::{ENDINGS, STYLES, Session};
use super::workload::{Random, SHARED_LENGTHS, shared_key, shared_value};
use crate::sites::WITNESS;
use crate::sockets::{Endpoint, Transport, Transports};

const CLIENTS: usize = 12;

pub struct Listener {
    node: usize,
    /// The node's plain port.
    pub port: u16,
    transport: Transport,
    pub endpoint: Endpoint,
}

impl Listener {
    pub fn is_witness(&self) -> bool {
        self.node == WITNESS
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "node {} over {:?}", self.node, self.transport)
    }
}

#[derive(Default)]
pub struct Run {
    pub ports: Vec<u16>,
    listeners: Vec<Listener>,
    /// Rises when a hand-over begins and when it ends, so it is odd during one.
    hand_overs: AtomicU64,
    is_over: AtomicBool,
    faults: Mutex<Vec<String>>,
    counts: Mutex<BTreeMap<String, u64>>,
}

impl Run {
    pub fn new(servers: &[&Server], transports: &Transports) -> Self {
        let mut run = Self::default();
        for (node, server) in servers.iter().enumerate() {
            let port = server.port();
            run.ports.push(port);
            for transport in transports.list() {
                run.listeners.push(Listener {
                    node,
                    port,
                    transport,
                    endpoint: transports.endpoint(server, transport),
                });
            }
        }
        let mut client = cluster::Client::new(run.ports.clone());
        for length in SHARED_LENGTHS {
            assert!(
                client
                    .repeat(&[b"SET".to_vec(), shared_key(length).into_bytes(), shared_value(length)])
                    .is_ok()
            );
        }
        run
    }

    /// Runs the clients until `meanwhile` returns or one of them meets a fault. `name` begins the names of their keys.
    pub fn play(&self, name: &str, random: &mut Random, meanwhile: impl FnOnce(&mut Random)) {
        thread::scope(|scope| {
            for client in 0..CLIENTS {
                let random = random.fork();
                scope.spawn(move || {
                    let _end = EndOf(self);
                    self.be_client(&format!("{name}{client}"), random);
                });
            }
            let _end = EndOf(self);
            meanwhile(random);
        });
    }

    pub fn is_over(&self) -> bool {
        self.is_over.load(SeqCst)
    }

    pub fn during_hand_over(&self, hand_over: impl FnOnce()) {
        self.hand_overs.fetch_add(1, SeqCst);
        hand_over();
        self.hand_overs.fetch_add(1, SeqCst);
        self.count("hand-overs".to_owned(), 1);
    }

    /// A value for [`has_handed_over_since`](Self::has_handed_over_since).
    pub fn moment(&self) -> u64 {
        self.hand_overs.load(SeqCst)
    }

    pub fn has_handed_over_since(&self, moment: u64) -> bool {
        moment % 2 == 1 || moment != self.moment()
    }

    /// Whether there were connections of each listener, style and ending.
    pub fn has_covered_all(&self) -> bool {
        let counts = self.counts.lock().expect("counts");
        let listeners = self.listeners.iter().map(Listener::to_string);
        let styles = STYLES.iter().map(|style| format!("{style:?}"));
        let mut names = listeners.chain(styles).chain(ENDINGS.iter().map(|ending| format!("{ending:?}")));
        names.all(|name| counts.contains_key(&name))
    }

    /// Prints the counts, and fails if a client has met a fault.
    pub fn judge(&self, title: &str) {
        let (counts, faults) = (self.counts.lock().expect("counts"), self.faults.lock().expect("faults"));
        println!("{title}: {counts:?}");
        assert!(faults.is_empty(), "{title}:\n{}", faults.join("\n"));
        assert!(counts["replies"] > counts["refusals"] / 20, "{title}: hardly any command was executed");
    }

    fn count(&self, name: String, more: u64) {
        *self.counts.lock().expect("counts").entry(name).or_default() += more;
    }

    /// Opens one connection after the other.
    fn be_client(&self, name: &str, mut random: Random) {
        for number in (0..).take_while(|_| !self.is_over()) {
            let mut listener = random.pick(&self.listeners);
            // A witness refuses most commands, so it gets fewer.
            if listener.is_witness() {
                listener = random.pick(&self.listeners);
            }
            let mut session = Session::open(self, listener, format!("{name}.{number}"), random.fork());
            if let Err(fault) = session.play() {
                return self.faults.lock().expect("faults").push(fault);
            }
            for name in
                [listener.to_string(), format!("{:?}", session.style), format!("{:?}", session.ending)]
            {
                self.count(name, 1);
            }
            self.count("replies".to_owned(), session.answered);
            self.count("refusals".to_owned(), session.refused);
            self.count("closed by a hand-over".to_owned(), session.was_sent_away.into());
        }
    }
}

/// Ends the run when one of its threads ends, also by a panic.
struct EndOf<'a>(&'a Run);

impl Drop for EndOf<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, SeqCst);
    }
}
