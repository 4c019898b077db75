//! `redis-raft stop`: the node waits until the cluster can spare it, and then shuts down.
//!
//! `turn.rs` has the rules, and decides.

use std::thread;
use std::time::{Duration, Instant};

use redisraft_resp::Reply;

use super::members;
use crate::address::Address;
use crate::cli::StopArguments;
use crate::connection::{Connection, Failure};
use crate::files::node::Node;
use crate::machine::layout::Layout;
use crate::machine::service::Service;
use crate::machine::{processes, programs};
use crate::turn::{Look, Sight, Verdict, Wait};
use crate::{Result, note};

const CLAIM: &str = "redis-raft-stop";
const POLL: Duration = Duration::from_millis(300);

pub fn run(layout: &Layout, arguments: &StopArguments) -> Result<()> {
    let (node, server) = (Node::require(layout)?, programs::find_server(layout)?);
    let service = Service::node(layout, &server);
    if arguments.now {
        return service.stop_node_now();
    }
    if layout.has_systemd() && !arguments.from_unit {
        if !layout.drop_in().exists() {
            return Err("this node takes no turns yet: run `redis-raft update` first".into());
        }
        note("The node stops when the cluster can spare it. The unit's journal says what it waits for.");
        return service.systemctl("stop");
    }
    let pid = match arguments.from_unit {
        // The variable is missing if the server has ended by itself.
        true => std::env::var("MAINPID").ok().and_then(|pid| pid.parse().ok()),
        false => processes::of_node(layout)?,
    };
    let Some(pid) = pid else { return Ok(()) };
    let waited = wait_for_turn(layout, node, Duration::from_secs(arguments.patience));
    note(&match &waited {
        Ok((reason, _)) => format!("The node stops: {reason}."),
        Err(failure) => format!("The node stops without a turn, because it {failure}"),
    });
    // The connection stays open meanwhile (T1).
    processes::end(&[pid])
}

fn look_at(node: &Node, member: &Address) -> Sight {
    let look = || {
        let mut connection = node.connect_to(member)?;
        let clients = connection.call(&["CLIENT", "LIST", "TYPE", "normal"])?.text().unwrap_or_default();
        // Any user can give a connection this name, so only the administrator's connections count. The list also has
        // the named clients of other servers, some seconds late.
        let fields = [format!(" name={CLAIM} "), format!(" user={} ", node.cluster.administrator.user)];
        let is_claim = |line: &str| fields.iter().all(|it| line.contains(it)) && !line.contains(" server=");
        match clients.lines().any(is_claim) {
            true => Ok(Sight::Claims),
            false => connection.call(&["RAFT.HEALTH"]).map(|_| Sight::Ready),
        }
    };
    look().unwrap_or(Sight::Out)
}

/// A machine that is off costs a timeout, so all are asked at once.
fn look_at_all(node: &Node, others: Vec<Address>) -> Vec<(String, Sight)> {
    let sights: Vec<_> = thread::scope(|scope| {
        let looks: Vec<_> = others.iter().map(|member| scope.spawn(|| look_at(node, member))).collect();
        looks.into_iter().map(|look| look.join().unwrap_or(Sight::Out)).collect()
    });
    others.iter().map(Address::to_string).zip(sights).collect()
}

/// Waits until the node may stop. Returns the reason, and the connection that holds the claim.
fn wait_for_turn(
    layout: &Layout,
    mut node: Node,
    patience: Duration,
) -> std::result::Result<(String, Connection), Failure> {
    let (started, mut wait) = (Instant::now(), Wait::new(node.address.to_string(), patience));
    let (mut own, mut last_reason) = (node.connect()?, String::new());
    loop {
        // `redis-raft password` and the timer may change the node's login and trust meanwhile.
        node = Node::require(layout).unwrap_or(node);
        let look = match look_around(&node, &mut own, wait.claims()) {
            // `redis-raft remove` closes all connections of the administrator.
            Err(Failure::Broken(_)) => {
                own = node.connect()?;
                look_around(&node, &mut own, wait.claims())?
            }
            look => look?,
        };
        match wait.judge(&look, started.elapsed()) {
            Verdict::Stop { reason } => return Ok((reason, own)),
            Verdict::Claim => {}
            Verdict::Wait { reason } => {
                if reason != last_reason {
                    note(&format!("The node waits for its turn: {reason}"));
                    last_reason = reason;
                }
                thread::sleep(POLL);
            }
        }
    }
}

/// Makes or withdraws the claim, and then looks.
fn look_around(node: &Node, own: &mut Connection, claims: bool) -> std::result::Result<Look, Failure> {
    own.call(&["CLIENT", "SETNAME", if claims { CLAIM } else { "" }])?;
    let status = own.call(&["RAFT.STATUS", "MAP"])?;
    let number = |name| status.field(name).and_then(Reply::number::<u64>);
    let voters = number("voters").unwrap_or_default();
    let members = if voters == 0 { Vec::new() } else { members::in_status(&status)? };
    let others = members.into_iter().map(|member| member.address).filter(|address| *address != node.address);
    let sights = look_at_all(node, others.collect());
    let id = number("node_id").unwrap_or_default().to_string();
    let out = sights.iter().filter(|(_, sight)| *sight == Sight::Out).map(|(address, _)| address.as_str());
    let serves_without =
        match own.call(&Vec::from_iter(["RAFT.HEALTH", "WITHOUT", &id].into_iter().chain(out))) {
            Ok(_) => Ok(()),
            Err(Failure::Refused(reason)) => Err(reason),
            Err(failure) => return Err(failure),
        };
    Ok(Look { voters, has_leader: number("leader_id").is_some(), sights, serves_without })
}
