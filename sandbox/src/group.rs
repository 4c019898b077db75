//! The nodes of one Raft cluster: which of them run, and which one leads. A sandbox has one such group, or several.

use crate::Result;
use crate::control::GroupName;
use crate::server::Server;

pub struct Group {
    /// `None` if the sandbox is one ordinary cluster.
    pub name: Option<GroupName>,
    pub nodes: Vec<Server>,
}

impl Group {
    /// Returns " of group b" for use in a message, or nothing if the sandbox has no groups.
    pub fn of(&self) -> String {
        self.name.map_or(String::new(), |name| format!(" of group {name}"))
    }

    pub fn next_running(&self, leader: usize) -> Result<usize> {
        let mut others = (leader + 1..self.nodes.len()).chain(0..leader);
        others
            .find(|index| self.nodes[*index].is_running())
            .ok_or_else(|| format!("no follower{} runs", self.of()))
    }

    fn running(&self) -> usize {
        self.nodes.iter().filter(|node| node.is_running()).count()
    }

    pub fn has_majority(&self) -> bool {
        2 * self.running() > self.nodes.len()
    }

    pub fn failure_tolerance(&self) -> String {
        let (head, whole) =
            self.name.map_or((String::new(), "cluster"), |name| (format!("Group {name}: "), "group"));
        head + &match (self.running(), self.nodes.len()) {
            (1, 1) => "The only node runs.".into(),
            (3, _) => "All 3 nodes run, and one may fail.".into(),
            (2, _) => format!("2 of 3 nodes run: one more failure stops the {whole}."),
            (1, _) => "1 of 3 nodes runs, which is no majority: commands wait or fail until `resume`.".into(),
            _ => "No node runs: commands wait or fail until `resume`.".into(),
        }
    }

    pub fn leader(&self) -> Result<usize> {
        let leads = |node: &Server| node.is_running() && node.call("RAFT.HEALTH LEADER").is_ok();
        match (0..self.nodes.len()).filter(|index| leads(&self.nodes[*index])).collect::<Vec<_>>()[..] {
            [leader] => Ok(leader),
            [] => Err(format!("no node{} leads", self.of())),
            _ => Err("a former leader has not yet stepped down".into()),
        }
    }

    pub fn leading_node(&self) -> Result<&Server> {
        Ok(&self.nodes[self.leader()?])
    }

    /// Checks that all nodes are healthy and name the same leader. A node that was just resumed may still name a former
    /// leader.
    pub fn check(&self) -> Result<()> {
        let leader = self.leading_node()?.field("raft_node_id")?;
        for node in &self.nodes {
            node.call("RAFT.HEALTH READY")?;
            node.call("RAFT.HEALTH CLUSTER")?;
            if node.field("raft_leader_id")? != leader {
                return Err(format!("node {} has not heard of the leader", node.port));
            }
        }
        Ok(())
    }
}
