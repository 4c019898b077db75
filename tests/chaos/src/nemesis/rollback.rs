//! The fault that makes a leader reload its dataset. The clients' own uncommitted writes rarely do that, because a
//! partial rollback can undo them.

use super::{Nemesis, Undo, REPLY};
use crate::fleet::INFO_PATIENCE;
use crate::plan::{Manner, Shape, Target, FULL_ROLLBACK};

impl Nemesis<'_> {
    /// Isolates the leader from the other nodes, and sends `FUNCTION LOAD` to the leader before it steps down.
    ///
    /// A partial rollback cannot undo `FUNCTION LOAD`. The command changes no key, so the clients' history is the same
    /// whether or not the command is committed. Each library has a new name, so a node that wrongly keeps a library has
    /// more libraries than the other nodes.
    pub(super) fn provoke_full_rollback(&mut self, manner: Manner) -> Option<Undo> {
        // Log in first, because a leader without a quorum may hold back its replies.
        let mut connection = self.fleet.roster.connect(self.fleet.port(self.leader()), INFO_PATIENCE)?;
        connection.set_timeout(REPLY).ok()?;
        let undo = self.partition(Shape::Isolated(Target::Leader), manner)?;
        let name = format!("chaos{}", self.done.get(FULL_ROLLBACK).unwrap_or(&0));
        let library = format!("#!lua name={name}\nredis.register_function('{name}', function() end)");
        self.errands.push(std::thread::spawn(move || {
            // Any outcome is right: another fault may have replaced the leader, or may heal the partition early.
            connection.call(&["FUNCTION", "LOAD", &library]).ok();
            Ok(())
        }));
        Some(undo)
    }
}
