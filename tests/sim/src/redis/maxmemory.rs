//! Evicts keys as a server's `performEvictions` does: before each command, and by a timer while it has not finished.

use super::commands::Master;
use super::dataset::TEXT_DB;
use super::server::{Role, Server, Turn};
use crate::coverage;
use crate::eviction::EVICTIONS;
use crate::random::Random;

/// Memory is counted in keys with a time to live. Each process has a limit of its own.
pub(super) struct Maxmemory {
    keys: usize,
    /// One of [`EVICTIONS`].
    command: &'static [u8],
    /// The last call has run out of time.
    is_unfinished: bool,
    pub evicted: u64,
    random: Random,
}

impl Maxmemory {
    pub fn draw(mut random: Random) -> Maxmemory {
        let (keys, command) = (*random.pick(&[0, 1, 2, 4]), *random.pick(&EVICTIONS));
        Maxmemory { keys, command, is_unfinished: false, evicted: 0, random }
    }
}

impl Server {
    /// The server knows nothing of the gate. Only its role, a pause and a slow script keep it from evicting. The operator
    /// raises the limit when the faults are over.
    pub(super) fn evict(&mut self, turn: &Turn) {
        let is_paused = self.is_paused() || self.pause.is_some();
        let may_evict = matches!(self.role, Role::Master) && !is_paused && self.script.is_none();
        let Some(maxmemory) = self.maxmemory.as_mut().filter(|_| may_evict && self.healed_us.is_none())
        else {
            return;
        };
        let mut keys: Vec<Vec<u8>> = self.dataset.volatile_keys().map(Vec::from).collect();
        let mut victims = Vec::new();
        while keys.len() > maxmemory.keys && (victims.is_empty() || maxmemory.random.chance(500)) {
            victims.push(keys.swap_remove(maxmemory.random.index(keys.len())));
        }
        maxmemory.is_unfinished = keys.len() > maxmemory.keys;
        maxmemory.evicted += victims.len() as u64;
        let command = maxmemory.command;
        for key in victims {
            coverage::mark("key evicted");
            if self.gate.is_open() {
                self.tell_hidden_slots_once();
            }
            self.group.hidden.hides(b"evicted", &key);
            let mut master =
                Master { dataset: &mut self.dataset, stream: &mut self.stream, wall_ms: turn.wall_ms };
            master.write(TEXT_DB, &[command, &key]);
        }
    }

    pub(super) fn go_on_evicting(&mut self, turn: &Turn) {
        let offset = self.stream.offset;
        if self.maxmemory.as_ref().is_some_and(|maxmemory| maxmemory.is_unfinished) {
            self.evict(turn);
        }
        if self.stream.offset > offset {
            coverage::mark("key evicted without a command");
        }
    }
}
