//! The [`LocalRedis`] of the server that the module runs in.

use crate::redis::admin::Admin;
use crate::redis::clients::once;
use crate::redis::sys::api::{Ctx, How, OwnedStr, evictions};
use crate::redis::sys::internals::module_memory;
use redisraft_frontend::command_table::Class;
use redisraft_frontend::keyspace::{Commands, LocalRedis, Maxmemory, Peek, Seal};
use redisraft_resp::Reply;
use std::ffi::CStr;

/// Groups, restores and the shared configuration each add a trait for their own state.
pub struct ThisServer<'c> {
    pub ctx: &'c Ctx,
    pub state: &'c Admin,
}

impl ThisServer<'_> {
    fn run(&self, database: u32, how: How, words: &[&[u8]]) -> Result<Reply, String> {
        let (ctx, selected) = (self.ctx, database as i32);
        let call = || (ctx.selected_database() == selected).then(|| ctx.call_words(how, words));
        match ctx.in_database(selected, call).flatten() {
            Some(reply) => reply.to_reply().into_result(),
            None => Err(format!("the leader cannot run {} in database {database}", words[0].escape_ascii())),
        }
    }
}

impl Commands for ThisServer<'_> {
    fn call(&self, database: u32, words: &[&[u8]]) -> Result<Reply, String> {
        let outer = self.state.serving.in_own_call.replace(true);
        let reply = self.run(database, How::PLAIN, words);
        self.state.serving.in_own_call.set(outer);
        reply
    }

    fn module_value_bytes(&self, database: u32, key: &[u8], samples: usize) -> Option<u64> {
        self.ctx.in_database(database as i32, || module_memory::bytes_of(self.ctx, key, samples))
    }

    fn seal(&self) -> Seal {
        once::seal(self.state.serving)
    }

    fn has_roles(&self) -> bool {
        self.state.serving.table.borrow().classify(b"acl", Some(b"roles"), 2) != Class::Unknown
    }

    fn has_blessings(&self) -> bool {
        self.has_command("bless")
    }
}

impl LocalRedis for ThisServer<'_> {
    fn write(&mut self, database: u32, maxmemory: Maxmemory, words: &[&[u8]]) -> Result<(), String> {
        let respects_maxmemory = maxmemory == Maxmemory::Respected;
        self.run(database, How { replicates: true, respects_maxmemory, ..How::PLAIN }, words).map(drop)
    }

    fn replicate(&mut self, database: u32, name: &CStr, arguments: &[&[u8]]) {
        let replicate = || OwnedStr::with(arguments, |arguments| self.ctx.replicate(name, arguments));
        self.ctx.in_database(database as i32, replicate);
    }

    fn peek(&self, database: u32, key: &[u8]) -> Option<Peek> {
        let (expiry, string_bytes) = self.ctx.in_database(database as i32, || self.ctx.peek(key))?;
        Some(Peek { expiry, string_bytes })
    }

    fn string(&self, database: u32, key: &[u8]) -> Option<Vec<u8>> {
        self.ctx.string_of(database as i32, key)
    }

    fn sizes(&self) -> Vec<u64> {
        (0..).take_while(|at| self.ctx.has_database(*at)).map(|at| self.ctx.size_of(at)).collect()
    }

    fn has_command(&self, name: &str) -> bool {
        self.state.serving.table.borrow().has(name)
    }

    fn evictions(&self) -> u64 {
        evictions::count(self.ctx)
    }
}
