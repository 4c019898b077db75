//! A stock replica outside the cluster. It wanders from node to node, and is read all the time.
//!
//! The lists of the workload only grow. So an element that the replica has shown was committed only if it is still at its
//! place when the cluster has converged.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use crate::fleet::Fleet;
use crate::roster::Roster;
use crate::threads::{Worker, within};
use crate::violation::{Result, Violation};
use cluster::{Connection, PATIENCE, Server, Setup, Value};

const PERIOD: Duration = Duration::from_millis(150);
const READS_AT_EACH_NODE: usize = 20;
/// Returns "key position element" for the last element of each list, except the lists of patient and impatient clients.
const READ: &str = "local found = {} for _, key in ipairs(redis.call('SCAN', 0, 'COUNT', 1000000, 'TYPE', 'list')[2]) do \
                    if not key:find('patient:') then \
                    found[#found + 1] = key .. ' ' .. redis.call('LLEN', key) - 1 .. ' ' .. redis.call('LINDEX', key, -1) end \
                    end return found";

pub struct Replica {
    _worker: Worker<()>,
    pub server: Server,
    seen: Receiver<String>,
}

/// Makes the replica follow the node at `port`. Returns `None` if that node is down, or a witness.
fn follow(replica: &mut Connection, roster: &Roster, port: u16) -> Option<Value> {
    let Value::Array(pair) = roster.ask(port, "CONFIG GET raft.replication-port", PERIOD)? else {
        return None;
    };
    let source = Some(pair[1].text()).filter(|source| source != "0")?;
    replica.call(&["CONFIG", "SET", "masterauth", &roster.password().unwrap_or_default()]).ok()?;
    replica.call(&["REPLICAOF", "127.0.0.1", &source]).ok()
}

impl Replica {
    pub fn start(fleet: &Fleet) -> Replica {
        let mut setup = fleet.with_other_module(Setup::plain());
        if let Some(tls) = &fleet.roster.tls {
            setup.arguments.extend_from_slice(&tls.arguments);
            setup = setup.server_arguments("--tls-replication yes");
        }
        let server = Server::start(setup);
        let (mut replica, roster, (tell, seen)) = (server.connect(), fleet.roster.clone(), channel());
        let _worker = Worker::start(move |goes_on| {
            let (mut known, mut next_node, mut reads_left) = (BTreeSet::new(), 0, 0);
            while goes_on() {
                if reads_left == 0 {
                    let ports = roster.ports();
                    let follows = follow(&mut replica, &roster, ports[next_node % ports.len()]).is_some();
                    (next_node, reads_left) = (next_node + 1, if follows { READS_AT_EACH_NODE } else { 1 });
                }
                if let Ok(Value::Array(ends)) = replica.call(&["EVAL_RO", READ, "0"]) {
                    let new = ends.iter().map(Value::text).filter(|end| known.insert(end.clone()));
                    new.for_each(|end| drop(tell.send(end)));
                }
                reads_left -= 1;
                std::thread::sleep(PERIOD);
            }
        });
        Replica { _worker, server, seen }
    }

    /// Checks the replica against a converged cluster. Returns the number of elements that it has shown.
    ///
    /// # Errors
    /// When it has shown one that the cluster does not have, or does not get the cluster's dataset within `bound`.
    pub fn judge(&self, fleet: &Fleet, bound: Duration) -> Result<u64> {
        let (port, mut connection, mut count) = (fleet.port(fleet.with_dataset()[0]), None, 0);
        for seen in self.seen.try_iter() {
            let (place, element) = seen.rsplit_once(' ').expect("as the script writes it");
            let line = format!("RAFT.DEBUG EXEC LINDEX {place}");
            let found = within(bound, || {
                let mut node = connection.take().or_else(|| fleet.roster.connect(port, PATIENCE))?;
                let reply =
                    node.call(&line.split(' ').collect::<Vec<_>>()).ok().filter(|it| !it.is_error(""))?;
                connection = Some(node);
                Some(reply.text())
            });
            let found = found.ok_or_else(|| fleet.not_alive("read of a node's own dataset", bound))?;
            if found != element {
                return Err(Violation::Uncommitted { seen, found });
            }
            count += 1;
        }
        let agrees = within(bound, || fleet.has_dataset_of(&self.server).then_some(count));
        agrees.ok_or_else(|| fleet.not_alive("agreement of the external replica", bound))
    }
}
