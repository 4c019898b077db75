//! The fault that makes the servers write dumps which have the right checksum and do not load.

use super::{Nemesis, Undo};
use crate::fleet::INFO_PATIENCE;
use crate::former_faults;
use crate::plan::DumpStep;
use crate::threads::within;
use crate::violation::Result;

/// How long a step may take. If it does not come, the leader dies all the same.
const STEP: std::time::Duration = std::time::Duration::from_secs(5);

impl Nemesis<'_> {
    /// Has each node dump wrongly, and kills the leader at `step`.
    pub(super) fn spoil_dumps(&mut self, step: DumpStep) -> Result<Option<Undo>> {
        let (leader, mut nodes) = (self.leader(), self.fleet.with_dataset());
        nodes.retain(|node| former_faults::may_spoil_dumps(&self.fleet.roster, self.fleet.port(*node)));
        let spoilt = |nemesis: &Self| nemesis.fleet.nodes[leader].control.done().spoilt_dumps;
        let before = spoilt(self);
        for node in nodes {
            self.fleet.nodes[node].control.spoil_dumps(true);
            self.errand(node, &["RAFT.DEBUG", "COMPACT"], "OK", "compactions that were made");
        }
        let is_refused =
            |info: cluster::Info| info.get("raft_unloadable_dump").is_some_and(|it| !it.is_empty());
        let has_come = || match step {
            DumpStep::Asked => true,
            DumpStep::Written => spoilt(self) > before,
            DumpStep::Refused | DumpStep::Mended => {
                let reply = self.fleet.ask(leader, "INFO raft", INFO_PATIENCE);
                reply.is_some_and(|reply| is_refused(cluster::parse_info(&reply.text())))
            }
        };
        within(STEP, || has_come().then_some(()));
        if step == DumpStep::Mended {
            self.mend_dumps();
        }
        self.kill(leader);
        self.look();
        self.release(leader)?;
        Ok(Some(Undo::Dumps))
    }

    pub(super) fn mend_dumps(&self) {
        self.fleet.nodes.iter().for_each(|node| node.control.spoil_dumps(false));
    }
}
