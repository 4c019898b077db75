//! Carries out `RAFT.GROUP FORM`, with blocking calls to the named nodes.

use super::backups::FindPoint;
use super::nodes::Nodes;
use super::plan::{Candidate, Contents, Plan, shown};
use super::{FormRequest, Named, Origin};
use crate::step::FormStep;
use crate::takeover::Access;
use crate::workers::{GroupWorkers, random_name};
use redisraft_frontend::slots::Slots;

/// One running `FORM` command.
pub struct Forming<'c> {
    pub(super) nodes: Nodes<'c>,
    pub(super) request: &'c FormRequest,
}

impl<'c> Forming<'c> {
    /// `is_wanted` tells whether the administrator's client still waits.
    pub fn new(
        workers: &'static GroupWorkers,
        request: &'c FormRequest,
        is_wanted: &'c (dyn Fn() -> bool + Sync),
    ) -> Forming<'c> {
        Forming { nodes: Nodes { workers, is_wanted }, request }
    }

    /// Returns the lines of the reply. Only `TAKEOVER` needs `old_cluster`, and only `FROM` needs `find_point`.
    pub fn run(
        &self,
        old_cluster: Result<Access, String>,
        find_point: FindPoint,
    ) -> Result<Vec<String>, String> {
        let found = self.look()?;
        match &self.request.origin {
            Origin::Nodes => {
                let candidates = self.found_clusters(found, |named| {
                    let founded = self.nodes.order(named, &["RAFT.CLUSTER", "INIT"]);
                    founded.map(drop).map_err(|error| format!("{error} (run that there, and FORM again)"))
                })?;
                let plan = Plan::new(&candidates, &random_name()?, self.request.is_forced)?;
                if !self.request.is_forced {
                    Nodes::each(&candidates, |candidate| self.check_keys(candidate, &plan))?;
                    // This comes last, so that the `FORCE` which it asks for deletes no key.
                    plan.check_empty_owners(&candidates)?;
                }
                self.form(&candidates, &plan)
            }
            Origin::Takeover => self.take_over(&old_cluster?),
            Origin::Backups(from) => self.restore(found, from, find_point),
        }
    }

    /// Returns each named group with its cluster, or with `None` if the named node is in no cluster. Changes nothing.
    pub(super) fn look(&self) -> Result<Vec<(Named, Option<Candidate>)>, String> {
        let found = Nodes::each(&self.request.groups, |named| Ok((named.clone(), self.nodes.look(named)?)))?;
        let formed = found.iter().find_map(|(named, it)| Some((named, it.as_ref()?.formed()?)));
        // An interrupted `FORM` cannot leave a formed group and a node without a cluster (F5).
        match formed.zip(found.iter().find(|(_, cluster)| cluster.is_none())) {
            Some(((formed, map), (outside, _))) => Err(format!(
                "{} is group {} of a deployment already, and FORM makes a new one. To add {} to that deployment, \
                 use RAFT.CLUSTER INIT and RAFT.GROUP JOIN",
                formed.address, map.name, outside.address
            )),
            None => Ok(found),
        }
    }

    /// Runs `found_cluster` in parallel for all nodes that are in no cluster, and waits until each cluster has a
    /// leader.
    pub(super) fn found_clusters(
        &self,
        found: Vec<(Named, Option<Candidate>)>,
        found_cluster: impl Fn(&Named) -> Result<(), String> + Sync,
    ) -> Result<Vec<Candidate>, String> {
        Nodes::each(&found, |(named, cluster)| {
            cluster.is_none().then(|| found_cluster(named)).transpose()?;
            self.nodes.await_cluster(named)
        })
    }

    /// Checks F7 for a cluster that has keys but no map. Nothing shows that another cluster has copies of these keys,
    /// so all of them must be in the cluster's own slots.
    fn check_keys(&self, candidate: &Candidate, plan: &Plan) -> Result<(), String> {
        let (name, foreign) =
            (candidate.name(), Slots::all().difference(&plan.owners().slots_of(candidate.name())));
        if !matches!(candidate.contents, Contents::Keys) || foreign.is_empty() {
            return Ok(());
        }
        match self.nodes.census(&candidate.named, &foreign)? {
            none if none.is_empty() => Ok(()),
            found => Err(format!(
                "{name} has keys in the slots {}, which it would not own: correct its slots, or add FORCE to delete \
                 these keys",
                shown(&found)
            )),
        }
    }

    /// Turns each candidate that is not yet a group into one. Returns the lines of the reply.
    pub(super) fn form(&self, candidates: &[Candidate], plan: &Plan) -> Result<Vec<String>, String> {
        let mut open: Vec<&Candidate> = candidates.iter().filter(|it| it.formed().is_none()).collect();
        open.sort_by_key(|it| (plan.joins(it), &it.group.cluster_id)); // F6
        Nodes::each(&open, |it| {
            let is_forced = self.request.is_forced || it.restored().is_some();
            self.nodes.step(&it.named, FormStep::Prepare { is_forced })
        })?;
        let seed = candidates.iter().find(|it| it.name() == plan.owners().at(0).owner);
        let seed = &seed.ok_or("the owner of slot 0 is not named")?.named.address;
        for candidate in &open {
            let made = match plan.joins(candidate) {
                true => self.nodes.join(&candidate.named, seed),
                false => {
                    let (map, is_empty) = (plan.map_of(candidate).encode().into(), candidate.is_empty());
                    self.nodes.step(&candidate.named, FormStep::Become { map, is_empty })
                }
            };
            made.map_err(|error| format!("{error}. Some groups may be formed: send the same command again"))?;
        }
        let head = if open.is_empty() { "OK these groups were formed already" } else { "OK" };
        let line = |it: &Candidate| {
            let slots = plan.owners().slots_of(it.name());
            format!("{}: {} slots ({slots}), cluster {}", it.name(), slots.len(), it.group.cluster_id)
        };
        let counts: Vec<String> =
            candidates.iter().map(|it| format!("{} in {}", it.keys, it.name())).collect();
        let keys = candidates.iter().any(|it| it.keys > 0).then(|| format!("keys: {}", counts.join(", ")));
        Ok([head.into()].into_iter().chain(candidates.iter().map(line)).chain(keys).collect())
    }
}
