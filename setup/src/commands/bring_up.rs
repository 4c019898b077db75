//! What `init`, `join` and `update` share: from a machine in any state to a running node.

use std::path::Path;
use std::time::{Duration, Instant};

use redisraft_model::server::version::{Server, can_follow};
use redisraft_resp::{Reply, info_field};

use super::members::Member;
use crate::address::{self, Address};
use crate::cli::{PAGE, StartArguments};
use crate::connection::{Connection, Failure, reach};
use crate::files::node::{self, Node};
use crate::files::plan::Plan;
use crate::machine::layout::Layout;
use crate::machine::plain_server::{self, PlainServer};
use crate::machine::programs::Programs;
use crate::machine::service::Service;
use crate::machine::{advice, ports, processes};
use crate::{Result, note};

/// How long the other nodes may take to link with a new one.
const SETTLING: Duration = Duration::from_secs(5);

/// What to do about data in this machine's plain Redis.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LocalData {
    Keep,
    /// Refuse it, and offer `--keep-data`.
    RefuseInInit,
    RefuseInJoin,
}

/// What stands between this machine and a running node, once its files are written.
pub enum Start {
    /// The node runs.
    Running,
    /// The node has its log, and is stopped.
    Stopped,
    /// The machine's plain Redis becomes the node.
    Fresh(PlainServer),
}

impl Start {
    /// Looks at the machine, and changes nothing. `is_set_up` says whether the node's files exist.
    pub fn check(layout: &Layout, node: &Node, is_set_up: bool, data: LocalData) -> Result<Start> {
        if is_set_up && plain_server::node_has_log(layout)? {
            let runs = processes::of_node(layout)?.is_some();
            return Ok(if runs { Start::Running } else { Start::Stopped });
        }
        if is_set_up && reach(&node.address.for_peers()?.on_this_machine()).is_ok() {
            return Ok(Start::Running);
        }
        let server = PlainServer::inspect(layout)?;
        check_unused(&server, data)?;
        let ips = ports::listening_ips(&node.address, &node.cluster.seeds);
        for port in node.ports()? {
            // The plain server gives its port up.
            if !server.listens_on(port) {
                ports::check_free(&ips, port, "give this node another port, as HOST:PORT")?;
            }
        }
        Ok(Start::Fresh(server))
    }

    /// Writes the files and starts the node. Returns `false` after a dry run.
    pub fn carry_out(
        &self,
        layout: &Layout,
        plan: &Plan,
        service: &mut Service,
        arguments: &StartArguments,
    ) -> Result<bool> {
        if let Start::Fresh(server) = self
            && let Some(address) = server.place()
        {
            let state = if server.data.is_some() { "keeps its data" } else { "is empty" };
            note(&format!(
                "The {}-server at {address} {state}. It is restarted, and becomes the node.",
                layout.product
            ));
        }
        if arguments.dry_run {
            let command = (!matches!(self, Start::Running)).then(|| service.start_line());
            return plan.show(command.as_deref()).map(|()| false);
        }
        plan.carry_out()?;
        service.enable()?;
        match self {
            Start::Running if !is_outdated(layout)? => {}
            Start::Running if !layout.has_systemd() => {
                return Err(format!(
                    "the running node does not listen where its files say. Run `{} stop`, and repeat this command",
                    layout.program()
                ));
            }
            Start::Running | Start::Stopped => service.start()?,
            Start::Fresh(server) => {
                server.prepare_for_restart(layout)?;
                service.start()?;
            }
        }
        Ok(true)
    }
}

/// Whether the running node would start with another file or other addresses.
fn is_outdated(layout: &Layout) -> Result<bool> {
    let node = Node::require(layout)?;
    let wanted = ports::bound_ips(&node::settings(layout)?.words("bind"));
    let listening = processes::of_node(layout)?.map(processes::listening_addresses).unwrap_or_default();
    // A server that has just started listens nowhere yet.
    if !listening.is_empty() && wanted.iter().any(|ip| !listening.contains(&(*ip, node.address.port).into()))
    {
        return Ok(true);
    }
    // The wait for the server explains why it does not answer.
    let asked = node
        .connect()
        .and_then(|mut it| Ok((it.info(&["server"])?, it.call(&["CONFIG", "GET", "raft.addr"])?)));
    Ok(asked.is_ok_and(|(info, address)| {
        let address =
            address.field("raft.addr").and_then(Reply::text).and_then(|it| Address::parse(&it).ok());
        let file = info_field(&info, "config_file").map(Path::new);
        address != Some(node.address) || layout.has_systemd() && file != Some(&layout.own_config())
    }))
}

/// Fails if this machine's server is older than that of each member. The cluster has the oldest server lead, so every
/// program would lose the commands that this one lacks.
pub fn check_server(programs: &Programs, members: &[Member]) -> Result<()> {
    compare_servers(programs.release()?, &Vec::from_iter(members.iter().filter_map(|member| member.server)))
}

fn compare_servers(own: Server, servers: &[Server]) -> Result<()> {
    match servers.first() {
        Some(theirs) if servers.iter().all(|theirs| !can_follow(own, *theirs)) => Err(format!(
            "this machine has {own}, and the members have {theirs}. Programs would lose the commands that {own} \
             lacks, so install the members' server here first"
        )),
        _ => Ok(()),
    }
}

/// Fails if a removed witness would join as a witness again, although nobody has asked for that.
pub fn check_role(layout: &Layout, node: &Node, wants_witness: bool) -> Result<()> {
    match node.is_witness && !wants_witness {
        true => Err(format!(
            "this machine was a witness. Add --witness, or run `{} reset` first to make it a full node",
            layout.program()
        )),
        false => Ok(()),
    }
}

fn check_unused(server: &PlainServer, data: LocalData) -> Result<()> {
    match (&server.data, data) {
        (_, LocalData::Keep) => Ok(()),
        (Some(found), LocalData::RefuseInInit) => Err(format!(
            "this machine's Redis has data: {found}. Add --keep-data to make it the cluster's data, or see \"Move \
             in\" in {PAGE}"
        )),
        (Some(found), LocalData::RefuseInJoin) => Err(format!(
            "this machine's Redis has data: {found}. A node that joins would lose it. See \"Move in\" in {PAGE}"
        )),
        (None, _) if server.other_clients > 0 => Err(format!(
            "this machine's Redis has no data, but {} connected clients, which would lose their server. Stop \
             them first: `redis-cli CLIENT LIST` shows them",
            server.other_clients
        )),
        (None, _) => Ok(()),
    }
}

/// Adds the files of a new node to `plan`.
pub fn plan_new_node(plan: &mut Plan, layout: &Layout, node: &Node, module: &Path) -> Result<()> {
    let ips = ports::listening_ips(&node.address, &node.cluster.seeds);
    if ips.iter().any(|ip| ip.is_unspecified()) {
        note(&format!(
            "The node listens on all addresses, because this machine cannot tell which of them {} means to the others.",
            node.address.host
        ));
    }
    node.plan(plan, layout, module, &ips)?;
    node::plan_include(plan, layout)
}

/// Chooses the address of this machine's node: `given`, or the one of `seeds` that is here.
pub fn own_address(
    seeds: &[Address],
    given: Option<&Address>,
    is_behind_nat: bool,
    cure: &str,
) -> Result<Address> {
    let calling_ip = || seeds.iter().filter(|seed| seed.own_ips().is_empty()).find_map(Address::calling_ip);
    let hint = || calling_ip().map_or(String::new(), |ip| format!(", whose address is {ip}"));
    if let Some(given) = given {
        given.resolve()?;
        return match given.own_ips().is_empty() && !is_behind_nat {
            true => Err(format!(
                "--address {} is not this machine{}. If a router passes that address on to here, add --behind-nat",
                given.short(),
                hint()
            )),
            false => Ok(given.clone()),
        };
    }
    let own: Vec<_> = seeds.iter().filter(|seed| !seed.own_ips().is_empty()).cloned().collect();
    match own.as_slice() {
        [only] => Ok(only.clone()),
        [] => Err(format!("none of {} is this machine{}. {cure}", address::listed(seeds), hint())),
        _ => Err(format!("{} are all on this machine: choose one with --address", address::listed(&own))),
    }
}

/// Fails if other machines would take `own` for themselves.
pub fn check_reachable_name(own: &Address, seeds: &[Address]) -> Result<()> {
    match seeds.iter().find(|seed| own.is_local_everywhere() && !seed.is_loopback()) {
        Some(other) => Err(format!(
            "{} cannot reach this machine as {}: give its name or address in the network",
            other.short(),
            own.host
        )),
        None => Ok(()),
    }
}

/// Waits until the node answers, and returns a connection to it. A node that was running gets the seeds and the
/// password of its file.
pub fn wait_for_server(
    layout: &Layout,
    node: &Node,
    service: &mut Service,
    timeout: u64,
) -> Result<Connection> {
    let is_known_elsewhere =
        || node.cluster.seeds.iter().any(|seed| *seed != node.address && node.connect_to(seed).is_ok());
    let connection = service.wait_until(timeout, || match node.connect() {
        // A node that catches up has the users of an earlier day. Otherwise waiting does not change a password.
        Err(failure) if failure.is_wrong_login() && is_known_elsewhere() => {
            Err(format!("the node {} has not got its password from the leader yet", node.address))
        }
        Err(failure) if !failure.is_wrong_login() => Err(format!("the node {} {failure}", node.address)),
        result => Ok(result),
    })?;
    let update = |mut connection: Connection| {
        connection.call(&["CONFIG", "SET", "raft.seeds", &address::joined(&node.cluster.seeds)])?;
        node.apply_login(&mut connection).map(|()| connection)
    };
    connection.and_then(update).map_err(|failure| node.failed(layout, &failure))
}

/// Waits until the node serves, and says how the cluster is.
pub fn wait_until_ready(node: &Node, service: &mut Service, timeout: u64) -> Result<()> {
    let mut ready_since = None;
    let status = service.wait_until(timeout, || {
        let ask = || {
            let mut connection = node.connect()?;
            connection.call(&["RAFT.HEALTH"])?;
            Ok::<_, Failure>((connection.info(&["raft"])?, connection.call(&["RAFT.STATUS"])?))
        };
        let (info, status) = ask().map_err(|failure| format!("the node {} {failure}", node.address))?;
        if info_field(&info, "raft_config_shared") != Some("yes") {
            return Err("the cluster does not share its users yet".into());
        }
        let lines: Vec<_> = status.elements().iter().filter_map(Reply::text).collect();
        let is_healthy = lines.first().is_some_and(|verdict| verdict.starts_with("Healthy"));
        let is_alone = info_field(&info, "raft_num_nodes") == Some("1");
        match is_healthy {
            true => Ok(lines[0].clone()),
            false if is_alone && node.cluster.seeds.len() > 1 => Ok("It waits for the other nodes.".into()),
            false
                if ready_since.get_or_insert_with(Instant::now).elapsed()
                    >= SETTLING.min(Duration::from_secs(timeout) / 2) =>
            {
                Ok(lines.join("\n"))
            }
            false => Err("the node serves, but the cluster is not healthy".into()),
        }
    })?;
    note(&format!("The node {} serves in the cluster {}.\n{status}", node.address, node.cluster.name));
    service.note_boot();
    advice::note_overcommit();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_joins_unless_it_is_older_than_that_of_each_member() {
        for (own, members, joins) in [
            ("redis 7.0.15", "redis 8.0.2,redis 8.8.0", false),
            ("redis 8.8.0", "valkey 9.1.0", false),
            ("redis 8.0.2", "redis 8.0.5,redis 8.8.0", true),
            ("valkey 8.0.1", "redis 7.2.4", true),
        ] {
            let servers: Vec<_> = members.split(',').map(|server| server.parse().unwrap()).collect();
            assert_eq!(compare_servers(own.parse().unwrap(), &servers).is_ok(), joins, "{own}");
        }
    }
}
