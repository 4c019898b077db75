//! `RAFT.GROUP FORM .. TAKEOVER`: founds one new cluster for each master of a Redis Cluster that is still taking
//! writes.
//!
//! The node that gets the command is the *coordinator*. Only the coordinator surveys and fences the old nodes. Each new
//! node replicates one master, and runs the takeover of `admin/takeover.rs` up to the fence.
//!
//! ```text
//!   old nodes     take writes ..............................| fenced: replicas, then masters
//!   coordinator   survey, plan      survey, until all logs  | survey  wait for |         then the deployment
//!                 BEGIN             are close behind        |         all logs | COMMIT  is formed
//!   new nodes     |dump ..........| log the stream ............................| found a suspended cluster
//! ```
//!
//! Invariants:
//!
//! * T4: The old cluster is fenced only when every dump is durable and every log is close behind its master.
//! * T5: A cluster is founded only after three checks: every old node has reported the fence, no slot has changed its
//!   master, and every log has its master's stream up to the fence. So no old node can acknowledge a write that the new
//!   clusters lack.
//! * T6: After a failure before the first `COMMIT`, each old node gets its former settings back. After the first
//!   `COMMIT` no fence is lifted.
//! * T7: A repeated command keeps a founded cluster only if the fence from the attempt that founded it is still in
//!   place.
//! * T8: A founded cluster serves no key until the deployment is formed: see `plan.rs`.
//!
//! Each old node is asked to save its fence before the first `COMMIT`. The reply names the nodes that could not.

mod old_cluster;
mod plan;
mod run;
mod step;
#[cfg(test)]
mod tests;
mod watch;

pub use old_cluster::{Listed, OldNode};
pub use plan::{is_first, old_master};
pub use run::{Access, run};
pub use step::{Phase, TakeoverStep};
pub use watch::{Fenced, WATCH_MINUTES};

use crate::admin::Named;
use old_cluster::OldCluster;
use plan::{Part, Plan};
use redisraft_admin::fence::{self, MinReplicas};
use redisraft_admin::takeover::{CATCH_UP_MS, CLOSE_MS, FENCE_MS};

/// The interval between polls of the new nodes: slow during the dumps, and fast otherwise.
const SLOW_POLL_MS: u64 = 20;
const FAST_POLL_MS: u64 = 1;
/// The interval between surveys of the old cluster during the dumps.
const SURVEY_MS: u64 = 1000;
/// How long a new node may take to end an earlier takeover, or to found its cluster.
const BUSY_MS: u64 = 60_000;

/// The coordinator's clock and network. All calls block.
trait Host {
    /// Reads a monotonic clock.
    fn now_ms(&self) -> u64;
    fn sleep(&mut self, time_ms: u64);
    /// Makes each later call fail that has no reply by `until_ms`. With `None`, each call has a long timeout.
    fn set_deadline(&mut self, until_ms: Option<u64>);
    /// Whether the administrator's client still waits.
    fn is_awaited(&self) -> bool;
    /// Reads the state of these old nodes, in parallel.
    fn look(&mut self, addresses: &[&str]) -> Vec<Result<OldNode, String>>;
    /// Checks that a node allows `configure` and its retirement, without changing anything. `look` must have been called
    /// for that node.
    fn check_configurable(&mut self, address: &str) -> Result<(), String>;
    /// Sets the values on these old nodes, in parallel, so that a silent node delays no other node. A node that wakes
    /// up executes these calls in their order.
    fn configure(&mut self, nodes: &[(&str, MinReplicas)]) -> Vec<Result<(), String>>;
    /// Makes these old nodes write their settings to their configuration files, in parallel.
    fn save(&mut self, addresses: &[&str]) -> Vec<Result<(), String>>;
    fn step(&mut self, node: &Named, step: &TakeoverStep) -> Result<Phase, String>;
}

/// The state in which a successful takeover leaves the old cluster.
#[derive(Debug)]
pub struct Taken {
    /// When the old cluster was fenced, or `None` if an earlier attempt fenced it.
    pub fenced_at_ms: Option<u64>,
    /// A warning for each old node that could not save its fence, or may still answer reads.
    pub warnings: Vec<String>,
    old: OldCluster,
}

/// The address of each old node, and whether the node has saved its settings.
type Saves = Vec<(String, Result<(), String>)>;

fn save(host: &mut impl Host, old: &OldCluster) -> Saves {
    let addresses: Vec<&str> = old.nodes.iter().map(|node| node.address.as_str()).collect();
    addresses.iter().map(|address| address.to_string()).zip(host.save(&addresses)).collect()
}

impl Taken {
    fn new(fenced_at_ms: Option<u64>, saves: &Saves, old: OldCluster) -> Taken {
        let warnings = saves.iter().filter_map(|(at, saved)| Some(fence::unsaved(at, saved.as_ref().err()?)));
        Taken { fenced_at_ms, warnings: warnings.collect(), old }
    }
}

struct Coordinator<'c, H> {
    host: &'c mut H,
    /// The old node at which each survey begins.
    seed: &'c str,
    /// The old nodes that this attempt may have fenced, with their former values.
    fenced: Vec<(String, MinReplicas)>,
    fenced_at_ms: Option<u64>,
    saves: Saves,
}

/// Makes each new node a cluster with a map. `seed` is the old node that this server replicates or has replicated.
fn take_over(
    host: &mut impl Host,
    nodes: &[Named],
    seed: Option<&str>,
    fence: MinReplicas,
) -> Result<Taken, String> {
    let phases = phases_at_rest(host, nodes)?;
    let is_formed = |phase: &Phase| matches!(phase, Phase::Founded(map) if !is_first(map));
    if let Some((node, _)) = nodes.iter().zip(&phases).find(|(_, phase)| is_formed(phase)) {
        let old = check_half_formed(host, nodes, &phases, node)?;
        return Ok(Taken::new(None, &save(host, &old), old));
    }
    let seed = seed.ok_or("this node copies no old master: send the command to one of the named nodes")?;
    let first = OldCluster::survey(seed, |addresses| host.look(addresses))?;
    let plan = Plan::new(nodes, &phases, &first, fence)?;
    first.nodes.iter().try_for_each(|node| host.check_configurable(&node.address))?;
    let mut coordinator =
        Coordinator { host, seed, fenced: Vec::new(), fenced_at_ms: None, saves: Vec::new() };
    let last =
        coordinator.prepare(&plan, &first).map_err(|reason| coordinator.give_up(reason, &plan, &first))?;
    coordinator.commit(&plan.parts, &last).map_err(|reason| format!("{reason}. {UNFINISHED}"))?;
    Ok(Taken::new(coordinator.fenced_at_ms, &coordinator.saves, last))
}

/// Checks T7 for a repeated command that finds the node `formed` to be a group already. The fence is recorded only in
/// the first maps of the nodes that are not yet groups. If no such map is left, nothing proves that the groups have
/// every write, and the check fails. Returns the old cluster.
fn check_half_formed(
    host: &mut impl Host,
    nodes: &[Named],
    phases: &[Phase],
    formed: &Named,
) -> Result<OldCluster, String> {
    let maps = phases.iter().map(|phase| if let Phase::Founded(map) = phase { Some(&**map) } else { None });
    let Some(maps) = maps.collect::<Option<Vec<_>>>() else {
        return Err(format!("{formed} is a group already: name only new nodes, each after REPLICAOF"));
    };
    let seed = maps.into_iter().find_map(old_master).ok_or(
        "these nodes are groups already, so nothing was taken over now. They have all writes only if the old cluster \
         has refused writes ever since they were formed. If it has not, start again with empty nodes",
    )?;
    let old = OldCluster::survey(seed, |addresses| host.look(addresses))?;
    plan::standing_fence(nodes, phases, &old).map(|_| old)
}

const UNFINISHED: &str = "Some masters may have been taken over, so the old cluster stays fenced: run REPLICAOF \
                          again on each new node that is in no cluster, and repeat this command";

/// Waits until none of these nodes is busy, and returns their phases.
fn phases_at_rest<'n>(
    host: &mut impl Host,
    nodes: impl IntoIterator<Item = &'n Named>,
) -> Result<Vec<Phase>, String> {
    let until_ms = host.now_ms() + BUSY_MS;
    let at_rest = |node| loop {
        match host.step(node, &TakeoverStep::Poll)? {
            Phase::Busy if host.now_ms() < until_ms => host.sleep(FAST_POLL_MS),
            Phase::Busy => {
                return Err(format!("{node} is still loading, or in a takeover: see its server's log"));
            }
            phase => return Ok(phase),
        }
    };
    nodes.into_iter().map(at_rest).collect()
}

impl<H: Host> Coordinator<'_, H> {
    /// Runs all steps that can still be undone. Returns the survey of the old cluster after it was fenced.
    fn prepare(&mut self, plan: &Plan, first: &OldCluster) -> Result<OldCluster, String> {
        for Part { node, map } in &plan.parts {
            self.host.step(node, &TakeoverStep::Begin(map.clone().into()))?;
        }
        self.await_dumps(&plan.parts, first)?;
        let before = self.catch_up(&plan.parts, first)?;
        let until_ms = self.host.now_ms() + FENCE_MS;
        self.host.set_deadline(Some(until_ms));
        let last = self.stop_writes(plan, &before, until_ms);
        self.host.set_deadline(None);
        last
    }

    /// Fences the old cluster, and checks the conditions of T5. Returns the survey that was made after the fence.
    fn stop_writes(&mut self, plan: &Plan, before: &OldCluster, until_ms: u64) -> Result<OldCluster, String> {
        if !plan.is_resumed {
            self.fence(before, plan.fence)?;
        }
        let last = self.survey_fenced(plan, before)?;
        if !self.await_logs(&plan.parts, &last, until_ms)? {
            return Err(format!("the last writes were not on the new nodes' disks within {FENCE_MS} ms"));
        }
        // The files are written last, so that hardly any failed attempt changes them. The second survey finds a node
        // that has restarted before it could save its fence.
        self.saves = save(self.host, &last);
        self.survey_fenced(plan, before).map(|_| last)
    }

    /// Surveys the old cluster, and checks that every node has the fence.
    fn survey_fenced(&mut self, plan: &Plan, before: &OldCluster) -> Result<OldCluster, String> {
        let last = self.survey(before)?;
        if let Some(open) = last.nodes.iter().find(|node| node.min_replicas != plan.fence) {
            return Err(format!("{} has joined, restarted or been configured meanwhile", open.address));
        }
        Ok(last)
    }

    fn survey(&mut self, first: &OldCluster) -> Result<OldCluster, String> {
        let now = OldCluster::survey(self.seed, |addresses| self.host.look(addresses))?;
        now.check_unchanged(first).map(|()| now)
    }

    /// Whether each new node's dump is durable. With `old`, each log must also have reached its master's offset in that
    /// survey.
    fn have_logged(&mut self, parts: &[Part], old: Option<&OldCluster>) -> Result<bool, String> {
        if !self.host.is_awaited() {
            return Err("its client has left, so nobody would send the writers to the new nodes".into());
        }
        let mut have_all = true;
        for part in parts {
            have_all &= match self.host.step(part.node, &TakeoverStep::Poll)? {
                Phase::Busy => false,
                Phase::Logging(offset) => old.is_none_or(|old| offset >= master(old, part).position.1),
                Phase::Copying(_) | Phase::Founded(_) => return Err(format!("{} has given up", part.node)),
            };
        }
        Ok(have_all)
    }

    /// Waits until all dumps are durable. A dump may take an hour, so the old cluster is checked for changes meanwhile.
    fn await_dumps(&mut self, parts: &[Part], first: &OldCluster) -> Result<(), String> {
        let mut surveyed_ms = self.host.now_ms();
        while !self.have_logged(parts, None)? {
            self.host.sleep(SLOW_POLL_MS);
            if self.host.now_ms() >= surveyed_ms + SURVEY_MS {
                self.change_since(first).map_or(Ok(()), Err)?;
                surveyed_ms = self.host.now_ms();
            }
        }
        Ok(())
    }

    /// Describes how the old cluster has changed since `first`, if it has. A failed survey does not count as a change,
    /// as a silent node or an open migration may be temporary.
    fn change_since(&mut self, first: &OldCluster) -> Option<String> {
        OldCluster::survey(self.seed, |addresses| self.host.look(addresses))
            .ok()?
            .check_unchanged(first)
            .err()
    }

    /// Waits until each log has reached its master's offset in `old`. Returns `false` if `until_ms` comes first.
    fn await_logs(&mut self, parts: &[Part], old: &OldCluster, until_ms: u64) -> Result<bool, String> {
        while !self.have_logged(parts, Some(old))? {
            if self.host.now_ms() >= until_ms {
                return Ok(false);
            }
            self.host.sleep(FAST_POLL_MS);
        }
        Ok(true)
    }

    /// Repeats the survey until all logs reach the surveyed offsets within `CLOSE_MS` (T4). Returns that survey.
    fn catch_up(&mut self, parts: &[Part], first: &OldCluster) -> Result<OldCluster, String> {
        let until_ms = self.host.now_ms() + CATCH_UP_MS;
        while self.host.now_ms() < until_ms {
            let old = self.survey(first)?;
            let since_ms = self.host.now_ms();
            if self.await_logs(parts, &old, until_ms)? && self.host.now_ms() <= since_ms + CLOSE_MS {
                return Ok(old);
            }
        }
        Err("the new nodes do not keep up with the writes: see whether a disk is full, or ask again when there are fewer"
            .into())
    }

    /// Fences all old nodes. The replicas come first, because fencing a replica delays no writer.
    fn fence(&mut self, old: &OldCluster, fence: MinReplicas) -> Result<(), String> {
        for OldNode { address, min_replicas, .. } in &old.nodes {
            log::warn!(
                "{address} refuses writes from now on. If no deployment results, {}",
                min_replicas.way_back()
            );
        }
        self.fenced_at_ms = Some(self.host.now_ms());
        for are_replicas in [true, false] {
            let nodes = || old.nodes.iter().filter(|node| node.slots.is_empty() == are_replicas);
            self.fenced.extend(nodes().map(|node| (node.address.clone(), node.min_replicas)));
            let fences: Vec<_> = nodes().map(|node| (node.address.as_str(), fence)).collect();
            self.host.configure(&fences).into_iter().collect::<Result<(), String>>()?;
        }
        Ok(())
    }

    /// Lifts this attempt's fences (T6). Returns `reason`, followed by the state in which the old cluster is left.
    fn give_up(&mut self, reason: String, plan: &Plan, first: &OldCluster) -> String {
        let fenced = std::mem::take(&mut self.fenced);
        let former: Vec<_> = fenced.iter().map(|(address, values)| (address.as_str(), *values)).collect();
        let mut lifted = self.host.configure(&former);
        for ((address, _), lifted) in former.iter().zip(&mut lifted) {
            // A save whose reply was lost may also have written the file, so the file is saved again in any case.
            if let Some((_, saved)) =
                self.saves.iter().find(|(at, _)| at == address).filter(|_| lifted.is_ok())
            {
                let saved_again = self.host.save(&[address]).remove(0);
                *lifted = if saved.is_ok() { saved_again } else { Ok(()) };
            }
        }
        // A new node sees only that its stream has broken off. A change of the old cluster is the better explanation.
        let reason = self.change_since(first).unwrap_or(reason);
        let stuck = former.iter().zip(lifted).filter_map(|((address, values), lifted)| {
            lifted
                .err()
                .map(|error| format!("{address} may still refuse writes ({error}): {}", values.way_back()))
        });
        let state = match stuck.collect::<Vec<_>>() {
            _ if plan.is_resumed => UNFINISHED.into(),
            stuck if !stuck.is_empty() => stuck.join(". "),
            _ if first.nodes.iter().any(|node| node.min_replicas.is_fence()) => {
                "The old cluster keeps the fence of an earlier takeover: repeat this command, or see docs/redis-cluster.md".into()
            }
            _ => "The old cluster serves as before, and this command can be repeated".into(),
        };
        log::warn!("RAFT.GROUP FORM TAKEOVER is given up: {reason}. {state}");
        format!("{reason}. {state}")
    }

    /// Each node gets its `COMMIT` even if another node has failed, so that a repeated command has little left to copy.
    fn commit(&mut self, parts: &[Part], last: &OldCluster) -> Result<(), String> {
        let commit = |part| TakeoverStep::Commit(master(last, part).position.clone());
        let sent: Vec<_> = parts.iter().map(|part| self.host.step(part.node, &commit(part))).collect();
        sent.into_iter().collect::<Result<Vec<_>, _>>()?;
        let phases = phases_at_rest(self.host, parts.iter().map(|part| part.node))?;
        match parts.iter().zip(phases).find(|(_, phase)| !matches!(phase, Phase::Founded(_))) {
            Some((part, _)) => Err(format!("{} has given up", part.node)),
            None => Ok(()),
        }
    }
}

fn master<'o>(old: &'o OldCluster, part: &Part) -> &'o OldNode {
    old.master_of(&part.map.owned()).expect("each survey is checked against the one of the plan")
}
