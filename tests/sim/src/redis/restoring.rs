//! Models `redis/admin/restoring.rs`: joins the real authentication and stage of `RAFT.RESTORING` to the simulated
//! server.

use super::commands::{Master, Reply};
use super::keyspace;
use super::server::{Server, Turn};
use crate::coverage;
use crate::restores::mistakes::FLUSH;
use crate::threads::SPEED;
use redisraft_frontend::gate::{Admits, Shows};
use redisraft_frontend::keyspace::{Commands, LocalRedis, Maxmemory, Peek};
use redisraft_model::bridge::Bridge;
use redisraft_model::shared_config::CheckedRights;
use redisraft_model::status::Status;
use redisraft_restore::auth::{OWN, RestoreAuth, Situation, Verdict};
use redisraft_restore::stage::{Caller, Dataset, Stage, Written};
use redisraft_restore::step::Step;
use std::ffi::CStr;
use std::sync::Arc;

#[derive(Default)]
pub struct Restoring {
    auth: RestoreAuth,
    stage: Stage,
    /// The database that an administrator is about to flush.
    doomed: Option<u32>,
}

/// Models the keyspace events of a replicated command.
fn notify(stage: &mut Stage, db: u32, words: &[Vec<u8>]) {
    let keys = match &words[0][..] {
        b"FLUSHDB" => return stage.note_flush(),
        b"PUBLISH" | b"PING" | b"RAFT.MARK" => return,
        b"MOVE" => vec![(db, 1), (redisraft_text::number(&words[2]).expect("a database"), 1)],
        b"RENAME" | b"LMOVE" => vec![(db, 1), (db, 2)],
        b"COPY" => vec![(db, 2)],
        _ => vec![(db, 1)],
    };
    keys.into_iter().for_each(|(db, at)| stage.note_event(db, &words[0], &words[at]));
}

impl Server {
    fn can_write(&self) -> bool {
        self.gate.admits() == Admits::All && !self.is_paused() && self.pause.is_none()
    }

    pub fn flush_soon(&mut self, db: u32) {
        self.restoring.as_mut().expect("the seed has restores").doomed = Some(db);
    }

    pub(super) fn flush_if_asked(&mut self, turn: &Turn) {
        if let Some(db) = self.restoring.as_mut().and_then(|it| it.doomed.take()).filter(|_| self.can_write())
        {
            self.in_transaction(turn, |local| local.master.write(db, FLUSH));
        }
    }

    pub(super) fn restore_step(&mut self, client: u64, words: &[&[u8]], turn: &Turn) -> Reply {
        let mut restoring = self.restoring.take().expect("the seed has restores");
        let reply = self.take_step(&mut restoring, client, words, turn);
        self.restoring = Some(restoring);
        Reply::Called(reply.map_or_else(redisraft_resp::Reply::Error, redisraft_resp::Reply::Bulk))
    }

    fn take_step(
        &mut self,
        Restoring { auth, stage, .. }: &mut Restoring,
        client: u64,
        words: &[&[u8]],
        turn: &Turn,
    ) -> Result<Vec<u8>, String> {
        let node = Situation {
            identity: &turn.bridge.identity().ok_or(OWN)?,
            status: &turn.bridge.status(),
            can_write: self.can_write(),
            checked_rights: &|name| Some(CheckedRights { user: name.into(), rights: 0 }),
        };
        match auth.judge(client, words, &node)? {
            Verdict::Reply(reply) => Ok(reply),
            Verdict::Proven => Ok(Vec::new()),
            Verdict::Pass(step) => {
                self.hold(client, Shows::Anything, &[]);
                self.expire(turn.wall_ms);
                let caller = Caller { client, epoch: self.gate.epoch(), now_us: turn.now_us * SPEED };
                let watched = self.stream.watched.take();
                watched.iter().flatten().for_each(|(db, words)| notify(stage, *db, words));
                let reply = self.in_transaction(turn, |local| stage.step(local, caller, &step));
                // As on a real server, the subscription to keyspace events never ends.
                self.stream.watched = (watched.is_some() || step == Step::Watch).then(Vec::new);
                reply.map_err(|reason| format!("ERR {reason}"))
            }
        }
    }

    /// Clears away what a restore has left.
    pub(super) fn look_at_restores(&mut self, turn: &Turn) {
        let Some(mut restoring) = self.restoring.take() else { return };
        let connected: Vec<u64> = self.connections.keys().copied().collect();
        let is_connected = |client| connected.contains(&client);
        let (epoch, now_us, offset) = (self.gate.epoch(), turn.now_us * SPEED, self.stream.offset);
        restoring.auth.forget_closed(is_connected);
        if !self.gate.leads() {
            restoring.stage.forget();
        } else if self.can_write() && restoring.stage.is_due(epoch, now_us, is_connected) {
            self.in_transaction(turn, |local| {
                restoring.stage.clean_up_if_due(local, epoch, now_us, is_connected)
            });
        }
        if self.stream.offset > offset {
            coverage::mark("spare database swept");
        }
        self.restoring = Some(restoring);
    }

    fn in_transaction<T>(&mut self, turn: &Turn, work: impl FnOnce(&mut Local) -> T) -> T {
        let evicted = self.maxmemory.as_ref().map_or(0, |maxmemory| maxmemory.evicted);
        self.stream.begin_transaction();
        let master = Master { dataset: &mut self.dataset, stream: &mut self.stream, wall_ms: turn.wall_ms };
        let result = work(&mut Local { master, bridge: turn.bridge, evicted });
        self.stream.end_transaction();
        result
    }
}

/// The server during a step.
struct Local<'a> {
    master: Master<'a>,
    bridge: &'a Bridge,
    evicted: u64,
}

impl Commands for Local<'_> {
    fn call(&self, db: u32, words: &[&[u8]]) -> Result<redisraft_resp::Reply, String> {
        if words == [&b"INFO"[..], b"memory"] {
            return Ok(redisraft_resp::Reply::Bulk(format!("total_system_memory:{}", u32::MAX).into()));
        }
        let reply = redisraft_resp::parse_long_reply(&keyspace::read(self.master.dataset, db, words));
        Ok(reply.ok().flatten().expect("a whole reply").0)
    }
}

impl LocalRedis for Local<'_> {
    fn write(&mut self, db: u32, _: Maxmemory, words: &[&[u8]]) -> Result<(), String> {
        match *words {
            [b"RESTORE", key, _, _, b"ABSTTL"] if self.master.dataset.dump_key(db, key).is_some() => {
                return Err("BUSYKEY".into());
            }
            _ => self.master.write(db, words),
        };
        Ok(())
    }

    fn replicate(&mut self, db: u32, name: &CStr, arguments: &[&[u8]]) {
        self.master.stream.propagate(db, &[&[name.to_bytes()], arguments].concat());
    }

    fn peek(&self, db: u32, key: &[u8]) -> Option<Peek> {
        self.master.dataset.dump_key(db, key).map(|(_, expiry)| Peek { expiry, string_bytes: None })
    }

    fn string(&self, db: u32, key: &[u8]) -> Option<Vec<u8>> {
        self.master.dataset.bytes(db, key).map(Vec::from)
    }

    fn sizes(&self) -> Vec<u64> {
        keyspace::sizes(self.master.dataset)
    }

    fn has_command(&self, name: &str) -> bool {
        name != "ft._list"
    }

    fn evictions(&self) -> u64 {
        self.evicted
    }
}

impl Dataset for Local<'_> {
    /// No client selects a spare database.
    fn take_written(&mut self) -> Written {
        Written::new()
    }

    fn status(&self) -> Arc<Status> {
        self.bridge.status()
    }

    fn stall_limit_ms(&self) -> u64 {
        0
    }
}
