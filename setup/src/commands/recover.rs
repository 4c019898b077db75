//! `redis-raft recover`: a new cluster from the log of one node, after a majority is lost for good.
//!
//! The operator names that node, and gives each remaining node the same command. So no two nodes recover, however their
//! commands overlap. The others keep their logs until the named node leads a new cluster.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use redisraft_resp::{Reply, info_field};
use redisraft_storage::log::directory::Directory;
use redisraft_storage::log::disk::SystemDisk;

use super::{bring_up, members};
use crate::address::{self, Address};
use crate::cli::RecoverArguments;
use crate::connection::{Connection, Failure};
use crate::files::node::Node;
use crate::machine::layout::Layout;
use crate::machine::service::Service;
use crate::machine::{plain_server, programs};
use crate::{Result, note, say};

/// With this exit code `raftlog-tool` says that it has recovered.
const RECOVERED: i32 = 6;

/// What a node says of its cluster and its log.
struct Standing {
    /// `None` if the node has no log.
    cluster_id: Option<String>,
    has_leader: bool,
    info: String,
}

impl Standing {
    fn ask(mut connection: Connection) -> std::result::Result<Standing, Failure> {
        let status = connection.call(&["RAFT.STATUS", "MAP"])?;
        Ok(Standing {
            cluster_id: status.field("cluster_id").and_then(Reply::text),
            has_leader: status.field("leader_id").and_then(Reply::number::<u64>).is_some(),
            info: connection.info(&["raft"])?,
        })
    }

    fn number(&self, name: &str) -> u64 {
        info_field(&self.info, name).and_then(|value| value.parse().ok()).unwrap_or_default()
    }
}

pub fn run(layout: &Layout, arguments: &RecoverArguments) -> Result<()> {
    let (node, server) = (Node::require(layout)?, programs::find_server(layout)?);
    let (failed, log) = (|failure| node.failed(layout, &failure), plain_server::log_directory(layout)?);
    let mut service = Service::node(layout, &server);
    if Directory::in_recovery(&log).is_some()
        && arguments.source.as_ref() == Some(&node.address)
        && !arguments.dry_run
    {
        note("Finishing an interrupted recovery.");
        return recover(layout, &node, &mut service, &log, arguments.timeout);
    }
    let own = node.connect().and_then(Standing::ask).map_err(failed)?;
    if own.has_leader {
        return say("This node's cluster has a leader, so nothing needs a recovery here.");
    }
    if own.cluster_id.is_none() {
        return say(
            "This node has no log. Unless it was removed, it joins by itself once a node that has one is recovered.",
        );
    }
    let members = node.connect().and_then(|mut connection| members::list(&mut connection)).map_err(failed)?;
    let members: Vec<_> = members.into_iter().map(|member| member.address).collect();
    let ask = |member: &Address| node.connect_to(member).and_then(Standing::ask);
    let others = members.iter().filter(|member| **member != node.address);
    let others: Vec<_> = others.filter_map(|member| Some((member, ask(member).ok()?))).collect();
    let (survivors, elsewhere): (Vec<_>, Vec<_>) =
        others.iter().partition(|(_, it)| it.cluster_id == own.cluster_id);
    if let Some((member, _)) = survivors.iter().find(|(_, standing)| standing.has_leader) {
        return Err(format!(
            "{} has a leader, so the cluster is not lost: only this node is cut off",
            member.short()
        ));
    }
    let recovered = elsewhere.iter().find(|(_, standing)| standing.has_leader).map(|(member, _)| *member);
    let Some(source) = &arguments.source else {
        return match recovered {
            Some(source) => say(&format!(
                "{0} is in a new cluster. This sets this node's log aside, and lets the node join there:\n    {1} recover {0}",
                source.short(),
                layout.program()
            )),
            None => advise(layout, &node, &own, &log),
        };
    };
    if !members.contains(source) {
        return Err(format!("{} is none of the members {}", source.short(), address::listed(&members)));
    }
    if *source == node.address {
        if let Some(other) = recovered {
            return Err(format!(
                "{0} is in a new cluster already. To join it: {1} recover {0}",
                other.short(),
                layout.program()
            ));
        }
        check_source(&node, &own, &survivors, members.len())?;
        if arguments.dry_run {
            return say(&format!(
                "This would stop the node, and begin a new cluster from {}.",
                log.display()
            ));
        }
        return recover(layout, &node, &mut service, &log, arguments.timeout);
    }
    if arguments.dry_run {
        return say(&format!(
            "This would wait until {} is recovered, set {} aside, and join.",
            source.short(),
            log.display()
        ));
    }
    let is_recovered = service.wait_only_until(arguments.timeout, || match ask(source) {
        Ok(theirs) if theirs.has_leader && theirs.cluster_id != own.cluster_id => Ok(()),
        // A node without a log knows only its own password.
        Err(failure) if !failure.is_wrong_login() => Err(format!("{} {failure}", source.short())),
        _ => Err(format!("{0} is not recovered: run `redis-raft recover {0}` there", source.short())),
    })?;
    is_recovered.map_err(|reasons| format!("{reasons}\nNothing has changed on this machine."))?;
    service.stop_node_now()?;
    let directory = Directory::at(&log);
    let aside = directory.unused_name("before-recovery", None);
    directory.move_out(&SystemDisk, &aside).map_err(|error| error.to_string())?;
    note(&format!("The former log is kept as {}.", aside.display()));
    start(layout, &node, &mut service, arguments.timeout)
}

/// Fails if this node is not the one to recover, as far as the running nodes show that.
fn check_source(
    node: &Node,
    own: &Standing,
    survivors: &[&(&Address, Standing)],
    members: usize,
) -> Result<()> {
    if node.is_witness {
        return Err("this node is a witness, which cannot be the only voter: see docs/witness.md".into());
    }
    if let Some((member, _)) =
        survivors.iter().find(|(_, it)| it.number("raft_commit_index") > own.number("raft_current_index"))
    {
        return Err(format!(
            "{} has answered writes that this node lacks: recover from that node",
            member.short()
        ));
    }
    match (survivors.len() + 1) * 2 > members {
        true => {
            Err("most members run and have their logs, so no majority is lost: see `redis-raft status`"
                .into())
        }
        false => Ok(()),
    }
}

fn advise(layout: &Layout, node: &Node, own: &Standing, log: &Path) -> Result<()> {
    let output = log_tool(layout, &["dump", "--last", "1", "--format", "jsonl"], log)?;
    if !output.status.success() {
        return Err(format!("cannot read the log: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    let entry = String::from_utf8_lossy(&output.stdout);
    let number = |name: &str| -> Option<u64> {
        entry
            .split_once(&format!("\"{name}\":"))?
            .1
            .split(|it: char| !it.is_ascii_digit())
            .next()?
            .parse()
            .ok()
    };
    let of_snapshot = (own.number("raft_snapshot_last_term"), own.number("raft_snapshot_last_idx"));
    let (term, index) = number("term").zip(number("index")).unwrap_or(of_snapshot);
    say(&format!(
        "The log of {own} ends with term {term}, entry {index}. Nothing has changed.\n\n\
         If you can get a lost node back, do that, as nothing is lost then. Otherwise choose the remaining node with the\n\
         highest term, and among equals the highest entry. WRITES THAT ITS LOG LACKS ARE LOST. If that is {own}, run this on\n\
         each remaining node:\n    {program} recover {own}",
        own = node.address.short(),
        program = layout.program(),
    ))
}

fn recover(layout: &Layout, node: &Node, service: &mut Service, log: &Path, timeout: u64) -> Result<()> {
    programs::find_log_tool()?;
    service.stop_node_now()?;
    let output = log_tool(layout, &["recover", "--single", "--apply"], log)?;
    if output.status.code() != Some(RECOVERED) {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(format!("the recovery has failed, and the node is stopped: {}", said.trim()));
    }
    note(String::from_utf8_lossy(&output.stdout).trim());
    start(layout, node, service, timeout)?;
    note(&format!(
        "\nFor each new machine, run `{} token` here, and `redis-raft join TOKEN --address HOST` there. Each gateway \
         restarts by its timer, within a minute. Keep the lost machines from starting with their old logs, or they \
         form a second cluster.",
        layout.program()
    ));
    Ok(())
}

fn start(layout: &Layout, node: &Node, service: &mut Service, timeout: u64) -> Result<()> {
    service.start()?;
    bring_up::wait_for_server(layout, node, service, timeout)?;
    bring_up::wait_until_ready(node, service, timeout)
}

/// Runs `raftlog-tool` as the server's user, who must own the files that it makes.
fn log_tool(layout: &Layout, arguments: &[&str], log: &Path) -> Result<Output> {
    let tool = programs::find_log_tool()?;
    let mut command = Command::new(&tool);
    command.args(arguments).arg(log).current_dir("/").stdin(Stdio::null());
    if let Some(user) = &layout.user {
        command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
    }
    command.output().map_err(|error| format!("cannot run {}: {error}", tool.display()))
}
