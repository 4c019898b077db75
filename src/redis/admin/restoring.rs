//! `RAFT.RESTORING`: the leader's server as `src/restore/stage/` needs it, for a node that has proven the cluster's secret.

use crate::limits::Secret;
use crate::link::{challenge, proven_secret};
use crate::node::clock;
use crate::redis::admin::Admin;
use crate::redis::clients::Serving;
use crate::redis::config::module_settings;
use crate::redis::sys::api::users::ModuleUser;
use crate::redis::sys::api::{self, info, timers, CallReply, Ctx, Done, How, OwnedStr, Str};
use crate::redis::sys::internals::symbols;
use crate::resp::info_field;
use crate::restore::stage::{seal, Caller, Dataset, Stage, Value, SEAL_KEY};
use crate::restore::{flatten, guise, Facts};
use crate::server::dispatch::Admits;
use crate::server::gate::Shows;
use redis_module::raw::KeyType;
use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::time::Duration;

const OWN: &str = "ERR RAFT.RESTORING is for the nodes of this cluster";

/// A client that has said hello.
#[derive(Clone)]
enum Proof {
    /// With the nonce.
    Awaited(String),
    Given(Secret),
}

#[derive(Default)]
pub struct Restoring {
    stage: RefCell<Stage>,
    callers: RefCell<HashMap<u64, Proof>>,
    /// A client without a user could send no long words. This one has no rights.
    user: OnceCell<Option<ModuleUser>>,
}

fn can_write(serving: &Serving) -> bool {
    serving.gate.admits() == Admits::All && !api::is_paused() && !serving.is_in_command()
}

pub fn step_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let words: Vec<&[u8]> = words[1..].iter().map(|word| word.bytes()).collect();
    step(ctx, state, &words).map_or_else(
        |error| ctx.reply_error(&error.replace(['\r', '\n'], " ")),
        |reply| ctx.reply_bulk(&reply),
    )
}

fn step(ctx: &Ctx, state: &'static Admin, words: &[&[u8]]) -> Result<Vec<u8>, String> {
    let (Restoring { stage, callers, user }, serving, client) =
        (&state.restoring, state.serving, ctx.client_id());
    let identity = serving.bridge.identity().filter(|_| ctx.can_block()).ok_or(OWN)?;
    let known = callers.borrow().get(&client).cloned();
    match (words, known) {
        ([b"HELLO"], None) => {
            let nonce =
                challenge().map_err(|error| format!("ERR the system gives no random numbers: {error}"))?;
            callers.borrow_mut().insert(client, Proof::Awaited(nonce.clone()));
            Ok(nonce.into_bytes())
        }
        ([b"PROOF", proof], Some(Proof::Awaited(nonce))) => {
            let secret = proven_secret(&identity, nonce.as_bytes(), &guise(), proof).ok_or(OWN)?;
            user.get_or_init(|| ModuleUser::new(c"raft-restorer", &[c"on"]).ok())
                .as_ref()
                .filter(|user| user.admit(ctx))
                .ok_or(OWN)?;
            callers.borrow_mut().insert(client, Proof::Given(secret));
            Ok(Vec::new())
        }
        (_, Some(Proof::Given(secret))) if identity.accepted().all(|accepted| accepted != secret) => {
            Err("TRYAGAIN the cluster's secret has been rotated".into())
        }
        (_, Some(Proof::Given(_))) if !can_write(serving) => {
            Err("TRYAGAIN this node does not lead, or cannot write now".into())
        }
        (_, Some(Proof::Given(_))) => {
            serving.gate.hold_caller(ctx, Shows::Anything, &[]);
            let caller = Caller { client, epoch: serving.gate.epoch(), now_us: clock::now_us() };
            let mut server = Server { ctx, serving };
            stage.borrow_mut().step(&mut server, caller, words).map_err(|reason| format!("ERR {reason}"))
        }
        _ => Err(OWN.into()),
    }
}

/// Called several times a second. Clears away what a restore has left, be it under another leader.
pub fn look(ctx: &Ctx, state: &'static Admin) {
    let (Restoring { stage, callers, .. }, serving) = (&state.restoring, state.serving);
    callers.borrow_mut().retain(|client, _| symbols::is_connected(*client));
    if !serving.gate.leads() {
        stage.borrow_mut().forget();
    } else if can_write(serving)
        && stage.borrow().is_due(serving.gate.epoch(), clock::now_us(), symbols::is_connected)
    {
        timers::after(ctx, Duration::ZERO, move |ctx| {
            if !can_write(serving) {
                return;
            }
            let mut server = Server { ctx, serving };
            stage.borrow_mut().sweep_if_due(
                &mut server,
                serving.gate.epoch(),
                clock::now_us(),
                symbols::is_connected,
            );
        });
    }
}

struct Server<'c> {
    ctx: &'c Ctx,
    serving: &'static Serving,
}

impl<'c> Server<'c> {
    fn call(&self, database: u32, replicates: bool, words: &[&[u8]]) -> Result<CallReply<'c>, String> {
        let ctx = self.ctx;
        let call = || {
            (ctx.selected_database() == database as i32)
                .then(|| ctx.call_words(How { replicates, ..How::PLAIN }, words))
        };
        match ctx.in_database(database as i32, call).flatten() {
            Some(reply) if reply.is_error() => Err(reply.text()),
            reply => reply.ok_or_else(|| {
                format!("the leader cannot run {} in database {database}", words[0].escape_ascii())
            }),
        }
    }

    fn words(&self, database: u32, command: &[&[u8]]) -> Result<Vec<Vec<u8>>, String> {
        let mut words = Vec::new();
        flatten(&mut self.call(database, false, command)?.encoded(), &mut words)
            .map_err(|error| error.to_string())?;
        Ok(words)
    }

    fn has(&self, name: &str) -> bool {
        self.serving.table.borrow().has(name)
    }

    /// The numbers of all databases, each with its number of keys.
    fn sizes(&self) -> impl Iterator<Item = (u32, u64)> + '_ {
        (0..).take_while(|at| self.ctx.has_database(*at)).map(|at| (at as u32, self.ctx.size_of(at)))
    }
}

fn number(word: &[u8]) -> u64 {
    String::from_utf8_lossy(word).parse().unwrap_or(0)
}

impl Dataset for Server<'_> {
    fn facts(&mut self) -> Result<Facts, String> {
        if let Some(name) = ["dump", "pexpiretime", "restore", "scan"].iter().find(|name| !self.has(name)) {
            return Err(format!(
                "a restore needs {}, which rename-command has removed",
                name.to_ascii_uppercase()
            ));
        }
        let memory = self.ctx.call(&["INFO", "memory"])?.text();
        let memory = |name| number(info_field(&memory, name).unwrap_or_default().trim().as_bytes());
        let has_index =
            self.has("ft._list") && !self.words(0, &[b"FT._LIST"]).is_ok_and(|names| names.is_empty());
        // A follower stops at a database that it lacks.
        let status = self.serving.bridge.status();
        let are_alike =
            !status.members.iter().flat_map(|it| it.differs.split(',')).any(|name| name == "databases");
        Ok(Facts {
            databases: self.sizes().count() as u32,
            sizes: self.sizes().filter(|(_, keys)| *keys > 0).collect(),
            used_memory: memory("used_memory"),
            memory_limit: Some(memory("maxmemory"))
                .filter(|limit| *limit > 0)
                .unwrap_or(memory("total_system_memory")),
            stall_limit_ms: module_settings::current().main_stall_limit_ms,
            can_swap: ["swapdb", "flushdb", "set", "get"].iter().all(|name| self.has(name))
                && !has_index
                && are_alike,
        })
    }

    fn value(&mut self, database: u32, key: &[u8]) -> Result<Option<Value>, String> {
        let dump = self.call(database, false, &[b"DUMP", key])?;
        if dump.is_null() {
            return Ok(None);
        }
        Ok(Some((dump.bytes().to_vec(), number(&self.words(database, &[b"PEXPIRETIME", key])?.concat()))))
    }

    fn field(&mut self, database: u32, key: &[u8], field: &[u8]) -> Result<Option<Vec<u8>>, String> {
        Ok(self.words(database, &[b"HGET", key, field])?.pop().filter(|value| !value.is_empty()))
    }

    fn scan(&mut self, database: u32, cursor: u64, pattern: &[u8]) -> Result<(u64, Vec<Vec<u8>>), String> {
        let mut keys = self.words(
            database,
            &[b"SCAN", cursor.to_string().as_bytes(), b"MATCH", pattern, b"COUNT", b"1000"],
        )?;
        Ok((number(&keys.swap_remove(0)), keys))
    }

    fn functions(&mut self) -> Vec<u8> {
        self.words(0, &[b"FUNCTION", b"DUMP"]).unwrap_or_default().concat()
    }

    fn lasting_keys(&mut self, database: u32) -> u64 {
        let line = info::field::<String>(self.ctx, "keyspace", &format!("db{database}")).unwrap_or_default();
        let count = |name| {
            line.split(',').find_map(|part| part.strip_prefix(name)).map_or(0, |it| number(it.as_bytes()))
        };
        count("keys=") - count("expires=")
    }

    fn evicted_keys(&mut self) -> u64 {
        info::field(self.ctx, "stats", "evicted_keys").unwrap_or(0)
    }

    fn sealed(&mut self) -> Vec<u32> {
        let has_key = |database: u32| {
            self.ctx.kind_of(database as i32, &OwnedStr::new(SEAL_KEY)) == Some(KeyType::String)
        };
        let is_sealed = |database: &u32| {
            has_key(*database)
                && self.words(*database, &[b"GET", SEAL_KEY]).is_ok_and(|it| it.concat() == seal(*database))
        };
        self.sizes()
            .skip(1)
            .filter(|(_, keys)| *keys > 0)
            .map(|(database, _)| database)
            .filter(is_sealed)
            .collect()
    }

    fn write(&mut self, database: u32, words: &[&[u8]]) -> Result<(), String> {
        self.call(database, true, words).map(drop)
    }

    fn delete(&mut self, database: u32, keys: &[&[u8]]) {
        let name: &[u8] = if self.has("unlink") { b"UNLINK" } else { b"DEL" };
        self.write(database, &[&[name], keys].concat())
            .expect("a leader can delete keys of its own databases");
    }

    fn log_deletion(&mut self, key: &[u8]) {
        self.ctx.replicate(c"DEL", &[&OwnedStr::new(key)]);
    }
}
