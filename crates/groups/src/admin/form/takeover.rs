//! `FORM .. TAKEOVER`: `groups/takeover/` founds the clusters, which then become groups as restored clusters do.

use super::Forming;
use super::nodes::Nodes;
use super::plan::Plan;
use crate::takeover::{self, Access, Taken, WATCH_MINUTES};
use crate::workers::random_name;
use redisraft_model::time::clock;

impl Forming<'_> {
    /// Returns the lines of the reply.
    pub(super) fn take_over(&self, access: &Access) -> Result<Vec<String>, String> {
        let groups = &self.request.groups;
        if let Some(named) = groups.iter().find(|named| named.slots.is_some()) {
            return Err(format!(
                "with TAKEOVER, group {} gets the slots of its master: leave them out",
                named.name
            ));
        }
        let Taken { fenced_at_ms, warnings, .. } =
            takeover::run(groups, self.nodes.client()?, access, self.nodes.is_wanted)?;
        let form = || {
            let candidates = Nodes::each(groups, |named| self.nodes.await_cluster(named))?;
            self.form(&candidates, &Plan::new(&candidates, &random_name()?, false)?)
        };
        let mut lines = form().map_err(|reason| match fenced_at_ms {
            Some(_) => format!(
                "{reason}. All masters were taken over, so the old cluster stays fenced: repeat this command"
            ),
            None => reason,
        })?;
        let waited_ms = fenced_at_ms.map(|at_ms| clock::now_us() / 1000 - at_ms);
        lines.extend(
            waited_ms
                .map(|ms| format!("the old cluster has refused writes for {ms} ms: send its clients here")),
        );
        if !warnings.is_empty() {
            warnings.iter().for_each(|warning| log::warn!("{warning}"));
            lines.extend(warnings);
            lines.push(format!(
                "this node fences an old node again that is back within {WATCH_MINUTES} minutes of a stop"
            ));
        }
        Ok(lines)
    }
}
