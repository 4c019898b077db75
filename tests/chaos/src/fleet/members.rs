//! The membership of a fleet: the cluster's bootstrap, what an operator does as nodes come and go, and convergence.

use std::time::Duration;

use super::{Fleet, INFO_PATIENCE};
use crate::effects::{JOINED_BY_SEEDS, REPLACED};
use crate::features::Feature;
use crate::plan::Duty;
use crate::threads::within;
use crate::violation::{Result, Violation};
use cluster::Info;

/// How long a cluster may take to be made, without any fault, on a machine that is busy with other things.
const FOUNDING: Duration = Duration::from_secs(60);
/// How long an operator waits for the reply to a change of the members.
const CHANGE_PATIENCE: Duration = Duration::from_secs(5);

fn is(info: &Info, name: &str, value: &str) -> bool {
    info.get(name).is_some_and(|is| is == value)
}

/// The ids of all members, as one of them knows them.
fn members(info: &Info) -> Vec<String> {
    let others =
        info.iter().filter(|(name, value)| name.starts_with("raft_node") && value.starts_with("id="));
    let others = others.filter_map(|(_, value)| value.strip_prefix("id=")?.split(',').next());
    others.chain(info.get("raft_node_id").map(String::as_str)).map(str::to_owned).collect()
}

impl Fleet {
    /// Runs `INIT` on the first node. The others join by their seeds, or are told to.
    ///
    /// # Errors
    /// When they do not become a cluster.
    pub fn form(&mut self) -> Result<()> {
        self.nodes.iter_mut().for_each(|node| node.server.wait_ready());
        let initialized = self.text(0, "RAFT.CLUSTER INIT", FOUNDING);
        if !initialized.starts_with("OK") {
            return Err(Violation::Setup(format!("RAFT.CLUSTER INIT: {initialized}")));
        }
        let formed = within(FOUNDING, || {
            self.help_outsiders();
            self.has_converged().then_some(())
        });
        formed.ok_or_else(|| self.not_alive("cluster", FOUNDING))?;
        self.note_convergence();
        Ok(())
    }

    /// The addresses of the nodes that may be members, without that of `except`.
    pub fn addresses(&self, except: Option<usize>) -> Vec<String> {
        let is_out = |node: usize| self.nodes.get(node).is_some_and(|node| node.leaving || node.gone);
        let ports = self.roster.ports().into_iter().enumerate();
        let ports = ports.filter(|(node, _)| Some(*node) != except && !is_out(*node));
        ports.map(|(_, port)| format!("127.0.0.1:{}", self.roster.announced(port))).collect()
    }

    /// The command with which a node joins, by way of any other. Those that are not members, or not any more, refuse.
    pub fn join_command(&self, joiner: usize) -> String {
        format!("RAFT.CLUSTER JOIN {}", self.addresses(Some(joiner)).join(" "))
    }

    /// Ends the process of a node that was taken out.
    pub fn retire(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        node.leaving = false;
        node.server.kill();
        node.gone = true;
        node.down += 1;
    }

    /// Does what the manual asks of an operator for nodes that are not members, and nothing that they must do by
    /// themselves. Returns whether a node was taken in.
    pub fn help_outsiders(&mut self) -> bool {
        let infos: Vec<(usize, Info)> =
            self.present().into_iter().filter_map(|node| Some((node, self.info(node)?))).collect();
        let leaders = infos.iter().filter(|(_, info)| is(info, "raft_role", "leader"));
        let leader = leaders.max_by_key(|(_, info)| info.get("raft_current_term")?.parse::<u64>().ok());
        let members = leader.map(|(_, leader)| members(leader));
        let mut has_joined = false;
        for (node, info) in &infos {
            let id = info.get("raft_node_id").filter(|_| is(info, "raft_state", "up"));
            let unknown = members.as_ref().zip(id).is_some_and(|(members, id)| !members.contains(id));
            // Whoever else is missing from the members is missed until the time to agree is over.
            if self.nodes[*node].asked_to_go && (unknown || is(info, "raft_state", "removed")) {
                self.retire(*node);
            } else if is(info, "raft_state", "uninitialized") || is(info, "raft_state", "joining") {
                let lost_id =
                    self.nodes[*node].lost_id.as_ref().filter(|_| !self.has(Feature::ReplaceLostNodes));
                if let (Some(id), Some((leader, _))) = (lost_id, leader)
                    && members.iter().flatten().any(|member| member == id)
                {
                    self.ask(*leader, &format!("RAFT.NODE REMOVE {id}"), CHANGE_PATIENCE);
                }
                has_joined |= self.bring_in(*node);
            }
        }
        has_joined
    }

    /// The node may have started before the password or the members have changed.
    fn bring_in(&self, node: usize) -> bool {
        if let Some(password) =
            self.roster.password().filter(|it| Some(it) != self.nodes[node].joins_with.as_ref())
        {
            self.ask(node, &format!("CONFIG SET raft.cluster-password {password}"), INFO_PATIENCE);
        }
        if self.has(Feature::Seeds) {
            return false;
        }
        let has_joined = self.text(node, &self.join_command(node), CHANGE_PATIENCE).starts_with("OK");
        self.effects.add("nodes that joined later", has_joined.into());
        has_joined
    }

    /// Whether there is one leader, whose members are the present nodes. All follow it, have applied its whole log, have
    /// no damage, and hold equal datasets.
    pub fn has_converged(&self) -> bool {
        let infos: Option<Vec<Info>> = self.present().into_iter().map(|node| self.info(node)).collect();
        let Some(infos) = infos else { return false };
        let leaders: Vec<&Info> = infos.iter().filter(|info| is(info, "raft_role", "leader")).collect();
        let [leader] = leaders[..] else { return false };
        let (Some(id), Some(end)) = (leader.get("raft_node_id"), leader.get("raft_current_index")) else {
            return false;
        };
        let yes_if = |holds| if holds { "yes" } else { "no" };
        let follows = |(node, info): (usize, &Info)| {
            is(info, "raft_state", "up")
                && is(info, "raft_leader_id", id)
                && is(info, "raft_num_nodes", &infos.len().to_string())
                && is(info, "raft_is_voting", yes_if(self.duty(node) != Some(Duty::NoVote)))
                && is(info, "raft_config_shared", yes_if(self.has(Feature::SharedConfig)))
                && is(info, "raft_trusted", "yes")
                && is(info, "raft_first_hole", "")
                && info.get("raft_unloadable_dump").is_none_or(String::is_empty)
                && ["raft_current_index", "raft_commit_index", "raft_last_applied_index"]
                    .iter()
                    .all(|field| is(info, field, end))
        };
        self.present().into_iter().zip(&infos).all(follows) && self.datasets_agree()
    }

    fn datasets_agree(&self) -> bool {
        let datasets: Vec<_> = self.with_dataset().into_iter().map(|node| self.dataset(node)).collect();
        datasets[0].is_some() && datasets.iter().all(|dataset| *dataset == datasets[0])
    }

    /// All present nodes are sound members now, so a minority of the voters may lose its disks again.
    pub fn note_convergence(&mut self) {
        let (has_seeds, replaces) = (self.has(Feature::Seeds), self.has(Feature::ReplaceLostNodes));
        for number in self.present() {
            let id = self.info(number).and_then(|mut info| info.remove("raft_node_id"));
            let node = &mut self.nodes[number];
            self.effects.add(JOINED_BY_SEEDS, (has_seeds && number > 0 && node.id.is_none()).into());
            self.effects.add(REPLACED, (node.lost_id.take().is_some() && has_seeds && replaces).into());
            node.id = id;
            node.damaged_snapshots.clear();
        }
        let voters = self.present().into_iter().filter(|node| self.duty(*node) != Some(Duty::NoVote));
        (self.spare_disks, self.has_lost_data) = ((voters.count() - 1) / 2, false);
    }

    /// The violation of a cluster that does not get `what` done in time.
    pub fn not_alive(&self, what: &'static str, bound: Duration) -> Violation {
        let fields = [
            "state",
            "role",
            "is_voting",
            "num_nodes",
            "current_term",
            "leader_id",
            "current_index",
            "commit_index",
            "last_applied_index",
            "first_hole",
        ];
        let line = |node: usize| {
            let Some(info) = self.info(node) else { return format!("node {node} does not answer") };
            let value =
                |field| format!("{field}:{}", info.get(&format!("raft_{field}")).map_or("?", |it| it));
            let [digest, health] =
                ["DEBUG DIGEST", "RAFT.HEALTH"].map(|it| self.text(node, it, INFO_PATIENCE));
            let libraries = cluster::libraries(|line| self.ask(node, line, INFO_PATIENCE));
            let libraries = libraries.map_or("?".into(), |codes| codes.len().to_string());
            format!(
                "node {node} {} digest {digest} libraries {libraries}: {health}",
                fields.map(value).join(" ")
            )
        };
        let states = self.present().into_iter().map(line).collect::<Vec<_>>().join("\n");
        Violation::NotAlive { what, seconds: bound.as_secs(), states }
    }
}
