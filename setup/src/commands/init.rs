//! `redis-raft init`: the first node of a new cluster.

use std::time::{Duration, Instant};

use redisraft_model::settings::MAX_SEEDS;
use redisraft_resp::info_field;
use redisraft_text::random_hex;

use super::bring_up::{self, LocalData, Start};
use super::invitation::{self, Invitation};
use super::restore::{self, Source};
use super::upkeep::{self, Upkeep};
use super::{members, reset, token};
use crate::address::{self, Address};
use crate::certificates::Authority;
use crate::cli::{ADD_NODE_PAGE, InitArguments, PAGE};
use crate::connection::{Connection, Login, reach};
use crate::files::node::{self, Node};
use crate::files::plan::Plan;
use crate::machine::layout::Layout;
use crate::machine::programs::Programs;
use crate::machine::service::Service;
use crate::machine::{advice, plain_server};
use crate::token::{NodeToken, Token};
use crate::{Result, note, say};

/// How long the `init` of another machine may take to give way.
const GIVING_WAY: Duration = Duration::from_secs(20);

pub fn run(layout: &Layout, arguments: &InitArguments) -> Result<()> {
    let seeds = Address::parse_list(&arguments.hosts.join(" "))?;
    let beside = arguments.beside.as_ref().map(|word| invitation::read(std::slice::from_ref(word)));
    let beside =
        beside.map(|it| it.and_then(|token| Invitation::open(&token, &token.seeds, arguments.start.dry_run)));
    let invitation = beside.transpose()?;
    let beside = invitation.as_ref().map(|it| it.cluster.clone());
    let programs = Programs::find(layout, arguments.start.module.as_deref())?;
    let present = Node::read(layout)?;
    let (is_set_up, founder_file) = (present.is_some(), node::founder_file(layout));
    let is_founded = is_set_up && !founder_file.exists();
    let source = match &arguments.from {
        Some(_) if is_founded => return Err(restore::too_late()),
        Some(from) => Source::given(layout, from, arguments)?,
        // An interrupted restore must not become an empty cluster.
        None if is_set_up && !is_founded => Source::earlier(layout)?,
        None => Source::default(),
    };
    let mut node = match present {
        Some(node) => check_repeated(&node, &seeds, is_founded, beside.as_ref(), arguments).map(|()| node)?,
        None => new_node(seeds.clone(), beside, arguments)?,
    };
    source.give_trust(&mut node, is_set_up, arguments)?;
    let data = match (!is_founded, arguments.keep_data) {
        (true, true) => LocalData::Keep,
        (true, false) => LocalData::RefuseInInit,
        (false, _) => LocalData::RefuseInJoin,
    };
    let start = Start::check(layout, &node, is_set_up, data)?;

    let mut plan = Plan::new(layout);
    node::plan_directories(&mut plan, layout);
    if !is_founded {
        source.prepare(&mut plan, layout, is_set_up, arguments.start.dry_run)?;
    }
    if is_set_up {
        let seeds = if is_part(&seeds, &node.cluster.seeds) { node.cluster.seeds.clone() } else { seeds };
        node.plan_update(&mut plan, layout, seeds, &node.cluster.administrator.password.clone())?;
        node::plan_include(&mut plan, layout)?;
    } else {
        bring_up::plan_new_node(&mut plan, layout, &node, &programs.module)?;
    }
    let mut service = Service::node(layout, &programs.server);
    if !start.carry_out(layout, &plan, &mut service, &arguments.start)? {
        return Ok(());
    }
    let timeout = arguments.start.timeout;
    bring_up::wait_for_server(layout, &node, &mut service, timeout)?;
    if !is_founded {
        if let Some(rival) = find_rival(layout, &node)? {
            reset::take_back(layout, &mut service, &start)?;
            return Err(format!(
                "{} runs `init` too, so this machine has given way, and is as it was. One machine founds the \
                 cluster, and prints the `redis-raft join` for the others",
                rival.short()
            ));
        }
        found(layout, &node, &mut service, timeout, &source)?;
    }
    bring_up::wait_until_ready(&node, &mut service, timeout)?;
    if !is_founded {
        source.finish(layout, &node)?;
        std::fs::remove_file(&founder_file)
            .map_err(|error| format!("{}: {error}", founder_file.display()))?;
    }
    let token = enrol(layout, !is_founded, invitation)?;
    print_next_steps(layout, &node, &token, node.connect().map_err(|failure| node.failed(layout, &failure))?)
}

fn is_part(part: &[Address], whole: &[Address]) -> bool {
    part.iter().all(|address| whole.contains(address))
}

fn new_node(seeds: Vec<Address>, beside: Option<NodeToken>, arguments: &InitArguments) -> Result<Node> {
    check_seeds(&seeds)?;
    let cure = "Name this machine too. Behind NAT, add --address HOST --behind-nat";
    let address = bring_up::own_address(&seeds, arguments.address.as_ref(), arguments.behind_nat, cure)?;
    if !seeds.contains(&address) {
        return Err(format!("--address {} must be one of {}", address.short(), address::listed(&seeds)));
    }
    bring_up::check_reachable_name(&address, &seeds)?;
    for other in seeds.iter().filter(|seed| **seed != address) {
        let peers = other.for_peers()?;
        if reach(&peers).is_ok() {
            return Err(format!(
                "{} runs a node already, as {peers} takes connections. Only one machine runs `init`: have \
                 `redis-raft token` there print the token, and run `redis-raft join` here",
                other.short()
            ));
        }
    }
    let name = arguments.name.clone().map_or_else(|| random_hex(3).map(|word| format!("raft-{word}")), Ok)?;
    let cluster = match beside {
        Some(other) if other.name == name => {
            return Err(format!("--name {name} is the name of the other cluster"));
        }
        Some(other) => NodeToken { name, seeds, has_cluster_clients: true, ..other },
        None => NodeToken {
            authority: Authority::generate(&name)?,
            administrator: Login { user: "default".into(), password: random_hex(16)? },
            has_cluster_clients: arguments.cluster_clients,
            name,
            seeds,
        },
    };
    Ok(Node { cluster, address, is_witness: false })
}

fn check_seeds(seeds: &[Address]) -> Result<()> {
    if !(1..=MAX_SEEDS).contains(&seeds.len()) {
        return Err(format!("name 1 to {MAX_SEEDS} hosts; three survive the failure of one"));
    }
    let mut seen: Vec<(&Address, Vec<_>)> = Vec::new();
    for seed in seeds {
        seed.for_peers()?;
        let found =
            seed.resolve().map_err(|error| format!("{error}: correct it, or add it to DNS or /etc/hosts"))?;
        if let Some((earlier, _)) =
            seen.iter().find(|(_, earlier)| earlier.iter().any(|it| found.contains(it)))
        {
            return Err(format!(
                "{} and {} are the same address: name each node once",
                earlier.short(),
                seed.short()
            ));
        }
        seen.push((seed, found));
    }
    Ok(())
}

/// Fails unless the command asks for the cluster that this machine belongs to. It may correct hosts that have not joined.
fn check_repeated(
    node: &Node,
    seeds: &[Address],
    is_founded: bool,
    beside: Option<&NodeToken>,
    arguments: &InitArguments,
) -> Result<()> {
    let cluster = &node.cluster;
    let has_other_hosts = !is_part(seeds, &cluster.seeds);
    if has_other_hosts {
        check_seeds(seeds)?;
    }
    let names_all_members = || match is_founded {
        true => node
            .connect()
            .and_then(|mut connection| members::list(&mut connection))
            .is_ok_and(|members| members.iter().all(|member| seeds.contains(&member.address))),
        false => seeds.contains(&node.address),
    };
    let difference = if has_other_hosts && !names_all_members() {
        "other hosts"
    } else if arguments.name.as_ref().is_some_and(|name| *name != cluster.name) {
        "another name"
    } else if arguments.address.as_ref().is_some_and(|address| *address != node.address) {
        "another address"
    } else if beside.is_some_and(|other| other.authority.key != cluster.authority.key) {
        "another certificate authority"
    } else if arguments.cluster_clients && !cluster.has_cluster_clients {
        "cluster clients, which need `raft.plain-server no` on each node"
    } else {
        return Ok(());
    };
    Err(format!(
        "this machine is the node {} of the cluster {}, with {}, and this command asks for {difference}. See \
         {ADD_NODE_PAGE}, or \"Start again\" in {PAGE}",
        node.address.short(),
        cluster.name,
        address::listed(&cluster.seeds)
    ))
}

/// The seed to which this machine's `init` must give way.
///
/// Each `init` looks while its own server has the port for peers open. So of two that run at once, one at least sees the
/// other. The higher address gives way at once. The lower one waits for that, as the higher one may not have seen it.
fn find_rival<'a>(layout: &Layout, node: &'a Node) -> Result<Option<&'a Address>> {
    if plain_server::node_has_log(layout)? {
        return Ok(None);
    }
    let (started, own) = (Instant::now(), node.address.to_string());
    let mut rivals: Vec<_> = node.cluster.seeds.iter().filter(|seed| **seed != node.address).collect();
    rivals.sort_by_key(|seed| seed.to_string());
    loop {
        rivals.retain(|seed| seed.for_peers().is_ok_and(|peers| reach(&peers).is_ok()));
        match rivals.first() {
            Some(lowest) if lowest.to_string() > own && started.elapsed() < GIVING_WAY => {
                std::thread::sleep(Duration::from_millis(100));
            }
            lowest => return Ok(lowest.copied()),
        }
    }
}

fn found(layout: &Layout, node: &Node, service: &mut Service, timeout: u64, source: &Source) -> Result<()> {
    let failed = |failure| node.failed(layout, &failure);
    let is_member = service.wait_until(timeout, || {
        let mut connection = node.connect().map_err(failed)?;
        let info = connection.info(&["persistence", "raft"]).map_err(failed)?;
        match info_field(&info, "loading") {
            Some("1") => Err("the server is loading its data".into()),
            _ => Ok(matches!(info_field(&info, "raft_state"), Some("up" | "loading"))),
        }
    })?;
    if is_member { Ok(()) } else { source.found(layout, node) }
}

/// Writes the founder into the ledger, and returns a token for the other nodes.
fn enrol(layout: &Layout, is_new: bool, beside: Option<Invitation>) -> Result<Token> {
    let _lock = upkeep::lock(layout)?;
    let mut upkeep = Upkeep::of_this_node(layout, false)?;
    if is_new {
        upkeep.admin.set(&upkeep::record_name(&upkeep.keys), &[upkeep::OWN_PASSWORD])?;
    }
    beside.map(|mut it| it.accept_beside(&mut upkeep)).transpose()?;
    invitation::await_seeds(&mut upkeep)?;
    invitation::settle(layout, &mut upkeep, None)?;
    token::for_node(&mut upkeep, token::DEFAULT_HOURS)
}

fn print_next_steps(layout: &Layout, node: &Node, token: &Token, mut connection: Connection) -> Result<()> {
    let failed = |failure| node.failed(layout, &failure);
    if info_field(&connection.info(&["memory"]).map_err(failed)?, "maxmemory") == Some("0") {
        advice::propose_maxmemory(layout);
    }
    let members = members::list(&mut connection).map_err(failed)?;
    let mut missing = node.cluster.seeds.clone();
    missing.retain(|seed| members.iter().all(|member| member.address != *seed));
    if node.cluster.seeds.len() < 3 {
        note("\nA cluster of fewer than three nodes stops when one of them fails.");
    }
    if members.len() == 1 && !missing.is_empty() {
        note("\nThe cluster takes writes once a second node has joined.");
    }
    let machines = if missing.is_empty() { "any further node".into() } else { address::listed(&missing) };
    let warning = token::warning(token, token::DEFAULT_HOURS, "do anything in the cluster");
    note(&format!("\nRun this on {machines}, and keep the token secret.\n{warning}\n"));
    say(&format!("redis-raft join {}", token.encode()))?;
    note(&format!(
        "\nThen `{} token --gateway` prints the token for your programs' machines.",
        layout.program()
    ));
    Ok(())
}
