//! An administrator's connection, over which a command reads the ledger and changes users. A dry run shows the changes.

use std::time::Duration;

use redisraft_resp::{Reply, info_field};

use super::members;
use crate::address::Address;
use crate::certificates::Certificates;
use crate::connection::{Connection, Failure, Login};
use crate::files::node::Node;
use crate::files::plan::DRY_RUN;
use crate::ledger::{self, Ledger, User};
use crate::machine::layout::Layout;
use crate::{Result, note, say};

/// Every change may be repeated. Another machine's command, or an election, can interrupt one.
const ATTEMPTS: u32 = 4;
const PAUSE: Duration = Duration::from_millis(300);

pub struct Admin {
    pub address: Address,
    pub is_dry_run: bool,
    /// The connection leads to this machine's node.
    is_local: bool,
    trusted: Certificates,
    login: Login,
    connection: Connection,
}

/// The cluster at one moment, as one member knows it.
pub struct View {
    pub ledger: Ledger,
    pub members: Vec<Address>,
    pub leader: Option<Address>,
    /// The number of nodes in all groups. `None` if the cluster is no group.
    pub nodes_of_groups: Option<usize>,
    /// The member's clock, in seconds since 1970.
    pub now: u64,
}

impl View {
    /// The records of the members, and of the nodes of other groups.
    pub fn current_nodes(&self, cluster: &str) -> impl Iterator<Item = User<'_>> {
        let is_member = |node: &User| node.address().is_some_and(|it| self.members.contains(&it));
        self.ledger.nodes().filter(move |node| !node.is_of(cluster) || is_member(node))
    }

    /// Whether every node that shares these users has a record.
    pub fn is_complete(&self, cluster: &str) -> bool {
        self.ledger.unenrolled(cluster, &self.members).is_empty()
            && self.nodes_of_groups.is_none_or(|count| self.current_nodes(cluster).count() >= count)
    }

    pub fn has_expired(&self, token: User) -> bool {
        token.number("until").is_none_or(|until| until <= self.now)
    }
}

impl Admin {
    pub fn of_node(layout: &Layout, node: &Node, is_dry_run: bool) -> Result<Admin> {
        let connection = node.connect().map_err(|failure| node.failed(layout, &failure))?;
        Ok(Admin::over(connection, node, is_dry_run))
    }

    /// `connection` leads to `node`, and has its login.
    pub fn over(connection: Connection, node: &Node, is_dry_run: bool) -> Admin {
        let (trusted, login) = (node.cluster.authority.trusted.clone(), node.cluster.administrator.clone());
        Admin { address: node.address.clone(), is_dry_run, is_local: true, trusted, login, connection }
    }

    /// Logs in at the first of `seeds` that is a member.
    pub fn at_seeds(
        seeds: &[Address],
        trusted: &Certificates,
        login: &Login,
        is_dry_run: bool,
    ) -> Result<Admin> {
        members::ask_seeds(seeds, trusted, login, |seed, mut connection| {
            members::list(&mut connection)?;
            let (trusted, login) = (trusted.clone(), login.clone());
            Ok(Admin { address: seed.clone(), is_dry_run, is_local: false, trusted, login, connection })
        })
    }

    pub fn ask<T>(
        &mut self,
        mut question: impl FnMut(&mut Connection) -> std::result::Result<T, Failure>,
    ) -> Result<T> {
        let mut result = question(&mut self.connection);
        for _ in 1..ATTEMPTS {
            match &result {
                Err(Failure::Refused(error)) if !is_passing(error) => break,
                Err(_) => std::thread::sleep(PAUSE),
                Ok(_) => break,
            }
            result = self.reconnect().and_then(|()| question(&mut self.connection));
        }
        result.map_err(|failure| format!("the node {} {failure}", self.address))
    }

    fn reconnect(&mut self) -> std::result::Result<(), Failure> {
        let connect = if self.is_local { Connection::to_own_node } else { Connection::encrypted };
        self.connection = connect(&self.address, &self.trusted)?.log_in(&self.login)?;
        Ok(())
    }

    pub fn view(&mut self) -> Result<View> {
        self.ask(|connection| {
            let status = connection.call(&["RAFT.STATUS", "MAP"])?;
            let members = members::in_status(&status)?;
            if info_field(&connection.info(&["raft"])?, "raft_config_shared") != Some("yes") {
                let reason = "the cluster does not share its users: see docs/users.md#turn-sharing-on";
                return Err(Failure::Refused(reason.into()));
            }
            let leader_id = status.field("leader_id").and_then(Reply::number);
            let nodes = |group: &Reply| group.field("nodes")?.number::<usize>();
            Ok(View {
                leader: members.iter().find(|it| Some(it.id) == leader_id).map(|it| it.address.clone()),
                members: members.into_iter().map(|member| member.address).collect(),
                nodes_of_groups: status
                    .field("groups")
                    .map(|it| it.elements().iter().filter_map(nodes).sum()),
                ledger: Ledger::of_list(&connection.call(&["ACL", "LIST"])?),
                now: connection.call(&["TIME"])?.elements().first().and_then(Reply::number).unwrap_or(0),
            })
        })
    }

    /// Sends a command that changes something. Passwords must stand in it as hashes.
    pub fn change(&mut self, words: &[&str]) -> Result<()> {
        if self.is_dry_run {
            let shown = words.iter().map(|word| match word.split_once('=') {
                _ if word.starts_with(['#', '!']) => format!("{}(hash)", &word[..1]),
                Some((name, value)) if value.len() > 40 => format!("{name}=.."),
                _ => word.to_string(),
            });
            return say(&format!("==> {}\n", Vec::from_iter(shown).join(" ")));
        }
        let reply = self.ask(|connection| connection.call(words))?.text();
        if let Some(reply) = reply.filter(|text| text.starts_with("PENDING")) {
            note(&format!("Not every group has this change yet: {reply}"));
        }
        Ok(())
    }

    pub fn set(&mut self, user: &str, rules: &[impl AsRef<str>]) -> Result<()> {
        self.change(&Vec::from_iter(
            ["ACL", "SETUSER", user].into_iter().chain(rules.iter().map(AsRef::as_ref)),
        ))
    }

    pub fn delete(&mut self, user: &str) -> Result<()> {
        self.change(&["ACL", "DELUSER", user])
    }

    /// Takes the passwords with these rules from `user`.
    pub fn end_passwords(&mut self, user: &str, passwords: &[&str]) -> Result<()> {
        // A server refuses to remove a password that is gone already.
        let rules = Vec::from_iter(passwords.iter().flat_map(|it| [it.to_string(), ledger::without(it)]));
        if rules.is_empty() { Ok(()) } else { self.set(user, &rules) }
    }

    /// Closes the connections of `user` at all members and gateways.
    pub fn disconnect(&mut self, user: &str) -> Result<()> {
        self.change(&["CLIENT", "KILL", "USER", user])?;
        // If that is our own user, the leader takes no further change from this connection.
        self.reconnect().map_err(|failure| format!("the node {} {failure}", self.address))
    }

    /// Ends the output of a dry run.
    pub fn conclude(&self, result: impl FnOnce() -> Result<()>) -> Result<()> {
        if self.is_dry_run {
            note(DRY_RUN);
            return Ok(());
        }
        result()
    }
}

fn is_passing(error: &str) -> bool {
    ["may have been made or not", "no answer yet", "send it again", "TRYAGAIN", "CLUSTERDOWN"]
        .iter()
        .any(|it| error.contains(it))
}
