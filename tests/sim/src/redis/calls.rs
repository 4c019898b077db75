//! Models `redis/admin/{groups,changes}.rs`: joins the real `RAFT.STEP`, `RAFT.CHANGES` and `RAFT.TAP` to the simulated
//! server.

use super::commands::{Master, Reply};
use super::dataset::{MAP_DB, TEXT_TAG, fnv};
use super::server::{Server, Turn};
use crate::coverage;
use crate::groups::visitors::Notice;
use redisraft_admin::changes;
use redisraft_consensus::random::split_mix;
use redisraft_frontend::dispatch::routing;
use redisraft_frontend::gate::{Admits, Shows};
use redisraft_frontend::keyspace::{Commands, LocalRedis, Maxmemory, Peek};
use redisraft_frontend::slots::{Hidden, KEY, Map, Slots};
use redisraft_groups::call::{Words, parse, text};
use redisraft_groups::steps::{Context, GroupServer, Steps};
use redisraft_model::bridge::ToNode;
use redisraft_model::bridge::changes::{Call, ChangesOutcome};
use redisraft_model::tap;
use redisraft_resp::parse_long_reply;
use std::collections::BTreeSet;
use std::ffi::CStr;
use std::rc::Rc;

#[derive(Default)]
pub struct Calls {
    /// `raft.move-pause`.
    pub pause_us: u64,
    pub confirms_reads: bool,
    /// A whole scan takes so many calls.
    pub buckets: u64,
    steps: Steps,
    /// The map that the threads of this process have.
    shown: Option<Rc<Map>>,
    /// The connections that have sent `RAFT.CHANGES` or `RAFT.TAP`.
    readers: BTreeSet<u64>,
}

fn array(words: Words) -> redisraft_resp::Reply {
    redisraft_resp::Reply::Array(words.into_iter().map(redisraft_resp::Reply::Bulk).collect())
}

fn error(text: impl Into<String>) -> Reply {
    Reply::Called(redisraft_resp::Reply::Error(text.into()))
}

impl Server {
    pub(super) fn call(&mut self, call: Call, words: &Words, is_own: bool, turn: &mut Turn) {
        let (id, words): (u64, Vec<&[u8]>) = (call.client, words.iter().map(Vec::as_slice).collect());
        if words[0] == b"RAFT.STEP" {
            let reply = self.step(id, &words[1..], is_own, turn);
            return self.reply(id, call.number, reply);
        }
        if words[0] == b"RAFT.RESTORING" {
            let reply = self.restore_step(id, &words[1..], turn);
            return self.reply(id, call.number, reply);
        }
        self.calls.readers.insert(id);
        self.connections.get_mut(&id).expect("it asks").reads_changes = Some(call.number);
        turn.bridge.tell_raft(match words[0] == tap::COMMAND.as_bytes() {
            true => ToNode::Tap(call, tap::Question::decode(&words[1..]).expect("a question")),
            false => ToNode::Changes(call, changes::parse(&words[1..]).expect("a question")),
        });
    }

    fn step(&mut self, id: u64, words: &[&[u8]], is_own: bool, turn: &mut Turn) -> Reply {
        let status = &turn.bridge.status();
        if !self.gate.leads() {
            return routing::redirection(status)
                .map_or(Reply::NoLeader, |it| Reply::Moved { address: it.to_string() });
        }
        if self.gate.admits() != Admits::All || self.is_paused() || self.pause.is_some() {
            return error("TRYAGAIN the leader cannot write now");
        }
        self.hold(id, Shows::Anything, &[]);
        self.expire(turn.wall_ms);
        let (Calls { pause_us, confirms_reads, .. }, epoch) = (&self.calls, self.gate.epoch());
        let (pause_us, confirms_reads, now_us) = (*pause_us, *confirms_reads, turn.now_us);
        let context =
            Context { client: id, is_own, epoch, now_us, pause_us, batch: 512, confirms_reads, status };
        let mut steps = std::mem::take(&mut self.calls.steps);
        self.stream.begin_transaction();
        let taken = steps.take(&mut Local { server: self, turn }, &context, words);
        self.stream.end_transaction();
        self.calls.steps = steps;
        if taken.is_ok() {
            turn.outcome.notices.push(Notice::Took { connection: id, step: words[1].to_vec() });
        }
        taken.map_or_else(|failure| error(failure.reply()), |reply| Reply::Called(array(reply)))
    }

    /// Shows the threads a new map or leadership.
    pub(super) fn show_map(&mut self, turn: &mut Turn) {
        let map = self.group.map.as_ref().filter(|_| self.gate.leads());
        if map.map(Rc::as_ptr) != self.calls.shown.as_ref().map(Rc::as_ptr) {
            self.calls.shown = map.cloned();
            turn.outcome.notices.push(Notice::Shown(map.cloned()));
        }
    }

    pub(super) fn answer_reader(&mut self, call: Call, outcome: &ChangesOutcome) {
        let Some(connection) = self.connections.get_mut(&call.client) else { return };
        let Some(number) = connection.reads_changes.take_if(|number| *number == call.number) else { return };
        if matches!(outcome, ChangesOutcome::Purged { .. }) {
            coverage::mark("log purged under a move");
        }
        let mut bytes = Vec::new();
        let reply = match changes::reply(outcome, |piece| bytes.extend_from_slice(piece)) {
            Ok(()) => Reply::Called(parse_long_reply(&bytes).ok().flatten().expect("a whole reply").0),
            Err(text) => error(text),
        };
        connection.output.push(number, reply);
    }

    pub(super) fn end_readers_waits(&mut self) {
        for connection in self.connections.values_mut() {
            if let Some(number) = connection.reads_changes.take() {
                connection.output.push(number, error(changes::CHANGES_ROLE));
            }
        }
    }

    pub(super) fn forget_reader(&mut self, client: u64, turn: &Turn) {
        if self.calls.readers.remove(&client) {
            turn.bridge.tell_raft(ToNode::ReaderGone { client });
        }
    }
}

/// The server during a step.
struct Local<'a, 'b> {
    server: &'a mut Server,
    turn: &'a Turn<'b>,
}

impl Local<'_, '_> {
    fn master(&mut self) -> Master<'_> {
        Master {
            dataset: &mut self.server.dataset,
            stream: &mut self.server.stream,
            wall_ms: self.turn.wall_ms,
        }
    }

    /// The next cursor, and the keys of one bucket. Each process has an order of its own.
    fn scan(&self, bucket: u64) -> (u64, Words) {
        let (order, buckets) = (fnv(0, &self.server.feed_token), self.server.calls.buckets);
        let keys =
            self.server.dataset.keys().filter(|key| split_mix(&mut fnv(order, key)) % buckets == bucket);
        ((bucket + 1) % buckets, keys.map(Vec::from).collect())
    }
}

impl Commands for Local<'_, '_> {
    fn call(&self, _: u32, command: &[&[u8]]) -> Result<redisraft_resp::Reply, String> {
        use redisraft_resp::Reply::{Array, Bulk, Nil};
        let dataset = &self.server.dataset;
        let page = |(cursor, found): (u64, Words)| Array(vec![Bulk(text(cursor)), array(found)]);
        Ok(match *command {
            [b"SCAN", cursor, ..] => page(self.scan(parse(cursor).expect("a cursor"))),
            [b"HSCAN", ..] => page((0, Vec::new())),
            [b"DUMP", key] => dataset.dump_key(0, key).map_or(Nil, |(dump, _)| Bulk(dump)),
            [b"MGET", ref keys @ ..] => {
                array(keys.iter().flat_map(|key| dataset.bytes(0, key)).map(Vec::from).collect())
            }
            [b"COMMAND" | b"INFO" | b"MODULE", ..] => Array(Vec::new()),
            _ => return Err("ERR unknown command".into()),
        })
    }
}

impl LocalRedis for Local<'_, '_> {
    fn write(&mut self, database: u32, _: Maxmemory, command: &[&[u8]]) -> Result<(), String> {
        self.master().write(database, command);
        Ok(())
    }

    fn replicate(&mut self, database: u32, name: &CStr, arguments: &[&[u8]]) {
        self.server.stream.propagate(database, &[&[name.to_bytes()], arguments].concat());
    }

    fn peek(&self, _: u32, key: &[u8]) -> Option<Peek> {
        let (dump, expiry) = self.server.dataset.dump_key(0, key)?;
        Some(Peek { expiry, string_bytes: dump.strip_prefix(&[TEXT_TAG]).map(<[u8]>::len) })
    }

    fn string(&self, _: u32, _: &[u8]) -> Option<Vec<u8>> {
        unreachable!("a step reads strings by MGET")
    }

    fn sizes(&self) -> Vec<u64> {
        unreachable!("a step reads INFO keyspace")
    }

    fn has_command(&self, _: &str) -> bool {
        true
    }

    fn evictions(&self) -> u64 {
        self.server.maxmemory.as_ref().map_or(0, |maxmemory| maxmemory.evicted)
    }
}

impl GroupServer for Local<'_, '_> {
    fn map(&self) -> Option<Rc<Map>> {
        self.server.group.map.clone()
    }

    fn store(&mut self, map: Map) {
        self.master().write(MAP_DB, &[b"SET", KEY, &map.encode()]);
        let Server { group, dataset, clients, .. } = self.server;
        let hides_others = map.hidden() != *group.hidden.slots();
        group.adopt(Some(map), false, dataset, clients, self.turn.bridge);
        if hides_others {
            self.server.tell_hidden_slots();
        }
        self.server.wake_at_fences();
    }

    fn with_hidden<T>(&mut self, work: impl FnOnce(&mut Hidden) -> T) -> T {
        work(&mut self.server.group.hidden)
    }

    fn announce(&mut self, _: char, event: &CStr, key: &[u8]) {
        assert!(
            !self.server.group.hidden.hides(event.to_bytes(), key),
            "S10: only a served key is announced"
        );
    }

    fn prepare_fence(&mut self, _: &Slots) -> Result<(), String> {
        let Server { registered, connections, .. } = &*self.server;
        match registered.is_empty() && connections.values().all(|one| one.postponed.is_none()) {
            true => Ok(()),
            false => Err("commands are postponed".into()),
        }
    }
}
