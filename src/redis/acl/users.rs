//! Clients whose user matters beyond one command: it is told here when that changes, which `RESET` does too. The server tells
//! nothing of `RESET` itself.

use crate::redis::ffi::{self, api, Context, OwnedText};
use crate::redis::main_thread;
use std::cell::RefCell;
use std::collections::HashSet;
use std::ffi::c_void;
use std::ptr::null_mut;

#[derive(Default)]
pub struct Users {
    watched: RefCell<HashSet<u64>>,
}

impl Users {
    /// Authenticates the client as whom it is already, to be told when that changes.
    pub fn watch(&self, ctx: Context) {
        // Once: the server tells of a change when it is asked a second time, although there is none.
        if !self.watched.borrow_mut().insert(ffi::client_id(ctx)) {
            return;
        }
        // A failure (a user that was disabled meanwhile) only leaves `RESET` unheard of.
        become_user(ctx, ffi::bytes(name(ctx).0), Some(changed));
    }

    /// The client is gone.
    pub fn forget(&self, client: u64) {
        self.watched.borrow_mut().remove(&client);
    }
}

/// Name of the calling client's user. Whoever is let through to a command has one; for others see `acl::user_name`.
pub fn name(ctx: Context) -> OwnedText {
    // SAFETY: there is a user; the string is ours to free.
    OwnedText(unsafe { api!(RedisModule_GetCurrentUserName)(ctx) })
}

type Changed = unsafe extern "C" fn(u64, *mut c_void);

/// Makes the calling client this user. False: there is none, or it is disabled.
pub fn become_user(ctx: Context, name: &[u8], changed: Option<Changed>) -> bool {
    // SAFETY: the name is copied; the callback is a function of this file and ignores its private data. It cannot be
    // called after this client is gone, which is a change as well.
    let result = unsafe {
        api!(RedisModule_AuthenticateClientWithACLUser)(
            ctx,
            name.as_ptr().cast(),
            name.len(),
            changed,
            null_mut(),
            null_mut(),
        )
    };
    result == ffi::OK
}

unsafe extern "C" fn changed(client: u64, _: *mut c_void) {
    let state = main_thread::get();
    state.users.forget(client);
    state.follower_reads.end(client);
    state.forwarding.follower.user_changed(state, client);
}
