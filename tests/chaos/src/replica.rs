//! A stock replica outside the cluster. It wanders from node to node, and is read all the time.
//!
//! The lists of the workload only grow. So an element that the replica has shown was committed only if it is still at its
//! place when the cluster has converged.

use std::collections::BTreeSet;
use std::sync::mpsc::{channel, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use crate::fleet::{Fleet, INFO_PATIENCE};
use crate::session::{ask, ask_words};
use crate::violation::{Result, Violation};
use cluster::{Server, Setup, Value};

const PERIOD: Duration = Duration::from_millis(100);
const READS_AT_EACH_NODE: usize = 30;
/// Returns "key position element" for the end of each list.
const READ: &str = "local found = {} for _, key in ipairs(redis.call('SCAN', 0, 'COUNT', 1000000, 'TYPE', 'list')[2]) do \
                    found[#found + 1] = key .. ' ' .. redis.call('LLEN', key) - 1 .. ' ' .. redis.call('LINDEX', key, -1) end \
                    return found";

pub struct Replica {
    server: Server,
    seen: Receiver<String>,
    /// Dropping this ends the thread.
    _running: Sender<()>,
}

impl Replica {
    pub fn start(fleet: &Fleet) -> Replica {
        let mut setup = Setup::plain();
        if let Some(tls) = &fleet.roster.tls {
            setup.arguments.extend_from_slice(&tls.arguments);
            setup = setup.server_arguments("--tls-replication yes");
        }
        let server = Server::start(setup);
        let (port, roster, (_running, stop), (tell, seen)) =
            (server.port(), fleet.roster.clone(), channel(), channel());
        std::thread::spawn(move || {
            let mut known = BTreeSet::new();
            for turn in (0..).take_while(|_| stop.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout)) {
                if turn % READS_AT_EACH_NODE == 0 {
                    let ports = roster.ports();
                    let node = ports[turn / READS_AT_EACH_NODE % ports.len()];
                    match ask(node, "CONFIG GET raft.replication-port", PERIOD) {
                        Some(Value::Array(pair)) if pair[1].text() != "0" => {
                            drop(ask(port, &format!("REPLICAOF 127.0.0.1 {}", pair[1]), INFO_PATIENCE))
                        }
                        _ => {} // it is down, or a witness
                    }
                }
                if let Some(Value::Array(ends)) = ask_words(port, &["EVAL_RO", READ, "0"], INFO_PATIENCE) {
                    ends.iter()
                        .map(Value::text)
                        .filter(|end| known.insert(end.clone()))
                        .for_each(|end| drop(tell.send(end)));
                }
            }
        });
        Replica { server, seen, _running }
    }

    pub fn has_dataset_of(&self, fleet: &Fleet) -> bool {
        let digest = |port| ask(port, "DEBUG DIGEST", INFO_PATIENCE).filter(|reply| !reply.is_error(""));
        digest(self.server.port()).is_some_and(|own| Some(own) == digest(fleet.port(fleet.with_dataset()[0])))
    }

    /// Checks what the replica has shown against a converged cluster. Returns the number of elements.
    ///
    /// # Errors
    /// When it has shown one that the cluster does not have.
    pub fn judge(&self, fleet: &Fleet) -> Result<u64> {
        let mut node = fleet.nodes[fleet.with_dataset()[0]].server.connect();
        self.seen.try_iter().try_fold(0, |count, seen| {
            let (place, element) = seen.rsplit_once(' ').expect("as the script writes it");
            let found = node.run(&format!("RAFT.DEBUG EXEC LINDEX {place}")).text();
            if found == element {
                Ok(count + 1)
            } else {
                Err(Violation::Uncommitted { seen, found })
            }
        })
    }
}
