//! Models `redis/clients/slots/`: keeps the map, and carries out what the real check of a command's slot decides.

use super::commands::{Reply, Request, Step, keys_of};
use super::dataset::{Dataset, MAP_DB};
use super::server::{LEADER_WAIT_US, Server, Turn};
use crate::coverage;
use redisraft_frontend::clients::Clients;
use redisraft_frontend::command_table::Known;
use redisraft_frontend::gate::Shows;
use redisraft_frontend::slots::check::{Checker, Command, Layout, Stop, is_checked_on_arrival};
use redisraft_frontend::slots::span::Span;
use redisraft_frontend::slots::{Hidden, KEY, Map, errors};
use redisraft_model::bridge::Bridge;
use redisraft_model::effects::touched::name_of;
use redisraft_node::replication::moves;
use std::rc::Rc;

/// A request as the check sees it.
pub(super) struct Checked {
    known: Known,
    keys: Vec<Vec<u8>>,
}

impl Checked {
    pub fn of(request: &Request) -> Checked {
        Checked { known: request.step.known(), keys: keys_of(request.bundle, &request.step) }
    }
}

impl Command for Checked {
    fn known(&self) -> &Known {
        &self.known
    }

    fn words(&self) -> Vec<&[u8]> {
        unreachable!("no simulated command has a rule for its words")
    }

    fn for_each_key(&self, visit: impl FnMut(&[u8])) {
        self.keys.iter().map(Vec::as_slice).for_each(visit)
    }

    fn is_once(&self) -> bool {
        false
    }
}

#[derive(Default)]
pub struct Group {
    pub checker: Checker,
    pub map: Option<Rc<Map>>,
    pub hidden: Hidden,
    /// The leadership whose capture knows the hidden slots.
    told_epoch: u64,
    /// The version of the map's key that `map` is of.
    version: u64,
}

impl Group {
    /// Takes the map that the feed or a load has brought.
    pub fn read_if_stale(&mut self, dataset: &Dataset, clients: &Clients, bridge: &Bridge) {
        if self.version != dataset.version(MAP_DB, KEY) {
            let map = dataset.bytes(MAP_DB, KEY).map(|bytes| Map::decode(bytes).expect("a map"));
            let fences = |map: Option<&Map>| map.map_or(0, |map| map.fences);
            let has_missed_fence = fences(map.as_ref()) != fences(self.map.as_deref());
            self.adopt(map, has_missed_fence, dataset, clients, bridge);
        }
    }

    pub fn adopt(
        &mut self,
        map: Option<Map>,
        has_missed_fence: bool,
        dataset: &Dataset,
        clients: &Clients,
        bridge: &Bridge,
    ) {
        let layout = map.as_ref().map(|map| Layout {
            standings: map.standings(&bridge.status().cluster_id),
            is_moving: map.is_moving(),
            has_foreign_keys: map.has_foreign_keys(),
        });
        self.checker.adopt(clients, layout, has_missed_fence);
        self.hidden.follow(map.as_ref());
        (self.map, self.version) = (map.map(Rc::new), dataset.version(MAP_DB, KEY));
    }

    /// The reply to a read at a follower, if the check stops it.
    pub fn stops_read(&self, request: &Request) -> Option<Reply> {
        let stop = self.checker.is_on().then(|| self.checker.arrives(&Checked::of(request), None))?.err()?;
        coverage::mark("read at a follower stopped for its slot");
        Some(self.refusal(stop))
    }

    fn refusal(&self, stop: Stop) -> Reply {
        errors::for_client(stop, self.map.as_deref(), self.checker.is_group())
            .map_or(Reply::Aborted, Reply::Stopped)
    }
}

impl Server {
    /// Tells the capture which slots are hidden.
    pub(super) fn tell_hidden_slots(&mut self) {
        self.group.told_epoch = self.gate.epoch();
        let arguments = moves::arguments(self.group.hidden.slots().runs());
        let words = [moves::SLOTS.to_bytes()].into_iter().chain(arguments.iter().map(String::as_bytes));
        self.stream.propagate(0, &words.collect::<Vec<_>>());
    }

    /// The real module tells them when it begins to lead. Here each write of a hidden key comes after this call.
    pub(super) fn tell_hidden_slots_once(&mut self) {
        if !self.group.hidden.slots().is_empty() && self.group.told_epoch != self.gate.epoch() {
            self.tell_hidden_slots();
        }
    }

    /// Checks a request that arrives.
    pub(super) fn is_stopped(&self, id: u64, request: &Request) -> bool {
        let checker = &self.group.checker;
        checker.is_on()
            && self.clients.change(id, |client| {
                is_checked_on_arrival(&request.step.known(), self.gate.leads(), client.transaction.is_some())
                    && checker.arrives(&Checked::of(request), client.transaction.as_mut()).is_err()
            })
    }

    /// Why the `EXEC` of this client must not run.
    pub(super) fn stop_of_exec(&self, id: u64) -> Option<Stop> {
        let checker = Some(&self.group.checker).filter(|checker| checker.is_on())?;
        let stop = checker.exec(&self.clients.get(id), Span::Empty, self.script.is_some()).err()?;
        match stop {
            Stop::WatchLost => coverage::mark("watch lost with its slot"),
            Stop::Fenced(_) | Stop::Foreign(_) => coverage::mark("slot lost between a command and its EXEC"),
            _ => {}
        }
        Some(stop)
    }

    pub(super) fn abort_transaction(&mut self, id: u64) {
        assert!(self.group.checker.is_on(), "a transaction outlives its leadership");
        coverage::mark("transaction aborted for its slot");
        let connection = self.connections.get_mut(&id).expect("it asks");
        (connection.queue, connection.watched) = (None, None);
        self.clients.change(id, |client| {
            client.abort_transaction();
            client.end_watch();
        });
    }

    /// Checks a wrapped request when it runs. Returns whether it is answered, or waits at a fence.
    pub(super) fn stops_wrapped(
        &mut self,
        id: u64,
        request: &Request,
        is_fresh: bool,
        turn: &mut Turn,
    ) -> bool {
        let checker = &self.group.checker;
        let is_checked = checker.is_on() && self.gate.is_open();
        let stop = is_checked.then(|| checker.runs(&Checked::of(request), None).err()).flatten();
        let reply = match (stop, self.clients.get(id).is_aborted()) {
            (None, false) => return false,
            (None, true) if request.step == Step::Exec => {
                self.clients.change(id, |client| client.transaction = None);
                Reply::Aborted
            }
            (None, true) => Reply::NoLeader,
            (Some(Stop::Fenced(_)), _) if is_fresh => {
                let is_in_transaction = self.clients.get(id).transaction.is_some();
                if let Some(error) = self.proxy.forwarding.nodes.turn_away_shared(id, is_in_transaction) {
                    self.reply(id, request.number, Reply::Aside(error));
                    return true;
                }
                coverage::mark("client waited at a fence");
                let connection = self.connections.get_mut(&id).expect("it asks");
                connection.waiting = Some((request.clone(), turn.now_us + LEADER_WAIT_US));
                self.forwarding(turn, |all, host| all.nodes.park(host, id, &[]));
                return true;
            }
            (Some(stop), _) => self.refuse(id, stop),
        };
        self.reply(id, request.number, reply);
        true
    }

    /// The reply waits until the map is committed (S2).
    pub(super) fn refuse(&mut self, id: u64, stop: Stop) -> Reply {
        self.hold(id, Shows::Keys, &[name_of(KEY)]);
        self.group.refusal(stop)
    }

    pub(super) fn wake_at_fences(&mut self) {
        for connection in self.connections.values_mut() {
            let is_over = |(request, _): &mut (Request, u64)| {
                !self.group.checker.is_fenced(Checked::of(request).span())
            };
            if let Some((request, _)) = connection.waiting.take_if(is_over) {
                (connection.waking, self.turns_again) = (Some(request), true);
            }
        }
    }
}
