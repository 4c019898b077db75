//! Command filters, which see and rewrite the words of a command before the server does.

use super::{Stateless, conjure, registered};
use crate::redis::sys::api::{Ctx, OwnedStr, Str, api, lock};
use crate::redis::sys::internals::{sender, symbols};
use crate::redis::sys::output::Client;
use redis_module::raw::{self, RedisModuleCommandFilterCtx};
use std::ffi::c_int;
use std::marker::PhantomData;

/// The command that a filter sees.
pub struct Filtered<'a>(*mut RedisModuleCommandFilterCtx, PhantomData<&'a ()>);

/// Filters run in the order of their registration. Unless `sees_own`, this one sees nothing while the module calls the server.
pub fn register<F: Fn(&mut Filtered) + Stateless>(ctx: &Ctx, sees_own: bool, _: F) -> Result<(), String> {
    /// # Safety
    /// The server calls this for a filter that was registered with an `F`.
    unsafe extern "C" fn call_back<F: Fn(&mut Filtered) + Stateless>(
        command: *mut RedisModuleCommandFilterCtx,
    ) {
        lock::enter();
        conjure::<F>()(&mut Filtered(command, PhantomData));
    }
    let flags = if sees_own { 0 } else { raw::REDISMODULE_CMDFILTER_NOSELF as c_int };
    // SAFETY: the module is never unloaded.
    registered(
        !unsafe { api!(RedisModule_RegisterCommandFilter)(ctx.pointer(), Some(call_back::<F>), flags) }
            .is_null(),
    )
}

impl<'a> Filtered<'a> {
    /// The same for all filters that see this command.
    pub fn identity(&self) -> usize {
        self.0 as usize
    }

    #[inline]
    pub fn count(&self) -> usize {
        // SAFETY: the context is alive.
        unsafe { api!(RedisModule_CommandFilterArgsCount)(self.0) as usize }
    }

    #[inline]
    pub fn get(&self, at: usize) -> Option<&Str> {
        // SAFETY: the server checks the position. Only `replace` and `delete` free a word.
        unsafe {
            let word = api!(RedisModule_CommandFilterArgGet)(self.0, c_int::try_from(at).ok()?);
            (!word.is_null()).then(|| Str::at(word as *mut _))
        }
    }

    #[inline]
    pub fn word(&self, at: usize) -> Option<&[u8]> {
        self.get(at).map(Str::bytes)
    }

    /// Whether the word at this position is `wanted`, in any case.
    pub fn has(&self, at: usize, wanted: &str) -> bool {
        self.get(at).is_some_and(|word| word.is(wanted))
    }

    pub fn words(&self) -> Vec<&Str> {
        (0..).map_while(|at| self.get(at)).collect()
    }

    pub fn replace(&mut self, at: usize, word: &OwnedStr) {
        assert!(at < self.count());
        // SAFETY: the string is given away with a reference of its own.
        unsafe { api!(RedisModule_CommandFilterArgReplace)(self.0, at as c_int, word.share()) };
    }

    /// The last word cannot be deleted.
    #[inline]
    pub fn delete(&mut self, at: usize) {
        if self.count() > 1 {
            // SAFETY: the server checks the position.
            unsafe { api!(RedisModule_CommandFilterArgDelete)(self.0, at as c_int) };
        }
    }

    pub fn insert(&self, at: usize, word: &OwnedStr) {
        // SAFETY: the server checks the position. The string is given away with a reference of its own.
        unsafe { api!(RedisModule_CommandFilterArgInsert)(self.0, at as c_int, word.share()) };
    }

    /// The id of the sender, which may be the internal client of a script or a module. Returns `None` on Redis 7.0 until
    /// `redis/sys/internals/sender.rs` has learnt where to find it.
    #[inline]
    pub fn sender_id(&self) -> Option<u64> {
        // SAFETY: the context is alive.
        unsafe { sender::of(self.0) }
    }

    /// The connected client that has sent the command, or `None` if a script or module is calling.
    #[inline]
    pub fn sender(&self) -> Option<Client<'a>> {
        // SAFETY: the context is alive, and the server frees no client while it filters its command.
        unsafe { sender::connected(self.0) }
    }

    /// As [`Filtered::sender`], but `None` for another module's call also on a server that does not show senders.
    pub fn proven_sender(&self) -> Option<Client<'a>> {
        // SAFETY: the context is alive.
        self.sender().filter(|client| sender::are_shown() || unsafe { sender::has_sent(*client, self.0) })
    }

    /// Checks once whether the server shows senders. The command must come from a connected client.
    pub fn check_sender(&self) {
        // SAFETY: the context is alive.
        unsafe { sender::check(self.0) }
    }

    /// Discards the transaction of the connected sender.
    pub fn discard_transaction(&self) {
        // SAFETY: a client that sends a command is not executing its transaction.
        if let Some(client) = self.sender() {
            unsafe { symbols::discard_transaction(client) };
        }
    }
}
