//! What the gateways that are connected to this member have proven. `admin/tickets.rs` checks the proofs.

use crate::redis::sys::api::users::User;
use crate::redis::sys::api::{Ctx, OwnedStr};
use redisraft_frontend::gateways::audience::Audience;
use redisraft_frontend::gateways::tickets::Proven;
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};

pub const UNPROVEN: &str = "NOPERM no user that has logged in at this gateway may ask for that";

#[derive(Default)]
pub struct Tickets {
    /// The logins of each forwarding connection that lacks the secret. The first one is the gateway's own.
    pub forwarding: RefCell<FxHashMap<u64, Vec<Proven>>>,
    /// By the connection that taps this member.
    pub audiences: RefCell<FxHashMap<u64, Audience>>,
    /// When the logins of unshared users are checked again.
    pub due_us: Cell<u64>,
}

impl Tickets {
    pub fn forget(&self, client: u64) {
        self.forwarding.borrow_mut().remove(&client);
        self.audiences.borrow_mut().remove(&client);
    }

    /// Whether the calling node may do what one of these commands does. A node that has the secret may act as any user.
    pub fn allow_any(&self, ctx: &Ctx, commands: &[&[&[u8]]]) -> bool {
        let may_run = |proven: &Proven| {
            let user = User::named(OwnedStr::new(&proven.user));
            user.is_some_and(|user| {
                commands.iter().any(|it| OwnedStr::with(it, |words| user.may_run(ctx, words)))
            })
        };
        self.forwarding.borrow().get(&ctx.client_id()).is_none_or(|logins| logins[1..].iter().any(may_run))
    }
}
