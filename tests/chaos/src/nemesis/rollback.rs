//! The fault that makes a leader reload its dataset. The clients' own uncommitted writes rarely do that, because a
//! partial rollback can undo them.

use std::time::Instant;

use cluster::parse_info;

use super::{Active, Nemesis, REPLY, Undo};
use crate::fleet::INFO_PATIENCE;
use crate::plan::{Manner, Shape, Target};
use crate::threads::within;
use crate::violation::Result;

impl Nemesis<'_> {
    /// Isolates the leader from the other nodes, and has it execute `FUNCTION LOAD` before it steps down.
    ///
    /// A partial rollback cannot undo `FUNCTION LOAD`. The command changes no key, so the clients' history is the same
    /// whether or not the command is committed. Each library has a new name, so a node that wrongly keeps a library has
    /// more libraries than the other nodes.
    ///
    /// The observer's leader may have been deposed a moment ago. The partition then ends at once, and does not count.
    pub(super) fn provoke_full_rollback(&mut self, manner: Manner) -> Result<Option<Undo>> {
        let leader = self.leader();
        // Log in first, because a leader without a quorum may hold back its replies.
        let connection = self.fleet.roster.connect(self.fleet.port(leader), INFO_PATIENCE);
        let Some((mut connection, before)) = connection.zip(self.libraries_of(leader)) else {
            return Ok(None);
        };
        let Some(undo) = self.partition(Shape::Isolated(Target::Leader), manner) else { return Ok(None) };
        let is_isolated = self.leader() == leader;
        let name = format!("chaos{}", self.random.draw());
        let library = format!("#!lua name={name}\nredis.register_function('{name}', function() end)");
        self.errands.push(std::thread::spawn(move || {
            // Any outcome is right: another fault may replace the leader, or may heal the partition early.
            let _ =
                connection.set_timeout(REPLY).and_then(|()| connection.call(&["FUNCTION", "LOAD", &library]));
            Ok(())
        }));
        // The chronicle must have the cut, even if it ends here.
        self.active.push(Active { until: Instant::now(), undo, cuts: true });
        self.look();
        let is_executed = || self.libraries_of(leader).filter(|libraries| *libraries > before);
        let has_hit = is_isolated && within(INFO_PATIENCE, is_executed).is_some();
        self.look();
        let undo = self.active.pop().expect("it was just pushed").undo;
        match has_hit {
            true => Ok(Some(undo)),
            false => self.undo(undo).map(|()| None),
        }
    }

    fn libraries_of(&self, node: usize) -> Option<u64> {
        let reply = self.fleet.ask(node, "INFO memory", INFO_PATIENCE)?;
        parse_info(&reply.text()).get("number_of_libraries")?.parse().ok()
    }
}
