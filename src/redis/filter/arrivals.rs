//! Reports each command of a forwarding node to `Nodes`, and recognises a command that the server filters a second
//! time.
//!
//! Redis 7.0 filters a command again after it has postponed the command. The words are then the same objects as before.
//! So the filter keeps a reference to one word, which ensures that no word of a later command gets the same address.

use crate::redis::clients::{Serving, forwarding};
use crate::redis::sys::api::{self, OwnedStr};
use crate::redis::sys::callbacks::filter::Filtered;
use crate::redis::sys::output::{self, Client};
use redisraft_frontend::forwarding::{Arrival, is_wrapped};
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};

/// The filters put at most this many words before a command's name.
const MAX_WRAPPERS: usize = 3;

#[derive(Default)]
pub struct Arrivals {
    /// The node whose command is being filtered, if the server may postpone that command.
    may_be_postponed: Cell<Option<u64>>,
    /// For each client, the first word of its command that the server may have postponed.
    names: RefCell<FxHashMap<u64, OwnedStr>>,
}

impl Arrivals {
    /// To be called before any word of the command is changed.
    #[inline(always)]
    pub fn begin(&self, state: &'static Serving, command: &Filtered, client: Option<Client>) {
        let nodes = &state.forwarding.nodes;
        let Some(client) = client.filter(|_| !nodes.is_empty()) else { return };
        let (id, is_nested) = (client.id(), output::is_yielding());
        if !is_nested {
            nodes.check_effects(&mut forwarding::host(state));
        }
        let arrival = || {
            let mut names = self.names.borrow_mut();
            let name = if names.is_empty() { None } else { names.remove(&id) };
            let mut words = (0..=MAX_WRAPPERS).map_while(|at| command.get(at));
            let is_repeated = name.is_some_and(|name| words.any(|word| word.is_same_object(&name)));
            Arrival { is_repeated, is_nested }
        };
        if nodes.arrive(&mut forwarding::host(state), id, arrival) && (is_nested || api::is_paused()) {
            self.may_be_postponed.set(Some(id));
        }
    }

    /// To be called when the words of the command are final. The wrappers of data commands are shared by all commands.
    #[inline]
    pub fn end(&self, command: &Filtered) {
        let Some(id) = self.may_be_postponed.take() else { return };
        let name = (0..=MAX_WRAPPERS).map_while(|at| command.get(at)).find(|word| !is_wrapped(word.bytes()));
        self.names.borrow_mut().extend(name.map(|name| (id, name.retain())));
    }

    pub fn forget(&self, client: u64) {
        self.names.borrow_mut().remove(&client);
    }
}
