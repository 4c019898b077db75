//! `redis-raft stop`: the node waits until the cluster can spare it, and then shuts down.
//!
//! A node *claims* the turn by the name of a connection to its own server, and then looks at each other member. It stops
//! only if no member has a claim, and the cluster serves without it and without all members that are not ready.
//!
//! * T1 A claim is made before the look, and lasts until the server has ended. So of two nodes that ask at once, one at
//!   least sees the other's claim, or sees the other gone.
//! * T2 A claim ends with its connection. So a node that never comes back holds no turn, and nothing is left to expire.
//! * T3 Of two nodes that see each other's claim, the one with the higher address withdraws, so the other goes on.

use std::collections::BTreeSet;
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
use crate::{Result, note};

const CLAIM: &str = "redis-raft-stop";
const POLL: Duration = Duration::from_millis(300);
/// An election takes less. A cluster that has no leader for longer has no service to protect.
const LEADERLESS: Duration = Duration::from_secs(10);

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
    let waited = node.connect().and_then(|mut own| {
        wait_for_turn(&node, &mut own, Duration::from_secs(arguments.patience)).map(|reason| (reason, own))
    });
    note(&match &waited {
        Ok((reason, _)) => format!("The node stops: {reason}."),
        Err(failure) => format!("The node stops without a turn, because it {failure}"),
    });
    // The connection stays open meanwhile (T1).
    processes::end(&[pid])
}

/// What another member is doing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sight {
    Ready,
    Claims,
    Out,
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
fn look_at_all(node: &Node, others: Vec<Address>) -> Vec<(Address, Sight)> {
    let sights: Vec<_> = thread::scope(|scope| {
        let looks: Vec<_> = others.iter().map(|member| scope.spawn(|| look_at(node, member))).collect();
        looks.into_iter().map(|look| look.join().unwrap_or(Sight::Out)).collect()
    });
    others.into_iter().zip(sights).collect()
}

/// Waits until the node may stop, and returns the reason. `own` keeps the name [`CLAIM`], so other nodes go on waiting.
fn wait_for_turn(
    node: &Node,
    own: &mut Connection,
    patience: Duration,
) -> std::result::Result<String, Failure> {
    let (mut leader_seen, mut progress_seen) = (Instant::now(), Instant::now());
    // Each member's first return renews the patience, so the last of several reboots waits long enough.
    let (mut awaited, mut returned) = (BTreeSet::new(), BTreeSet::new());
    let mut last_reason = String::new();
    loop {
        own.call(&["CLIENT", "SETNAME", CLAIM])?;
        let status = own.call(&["RAFT.STATUS", "MAP"])?;
        let number = |name| status.field(name).and_then(Reply::number::<u64>);
        if number("voters").is_none_or(|voters| voters < 3) {
            return Ok("it is in no cluster that can ever spare a voter".into());
        }
        let others = members::list(own)?.into_iter().map(|member| member.address);
        let sights = look_at_all(node, others.filter(|address| *address != node.address).collect());
        let seen =
            |wanted| sights.iter().filter(move |(_, sight)| *sight == wanted).map(|(it, _)| it.to_string());
        let first_claim = seen(Sight::Claims).min();
        let reason = match &first_claim {
            _ if number("leader_id").is_none() => "there is no leader".into(),
            Some(other) => format!("{other} is stopping"),
            None => match may_stop(own, number("node_id").unwrap_or_default(), seen(Sight::Out))? {
                Ok(()) => return Ok("it is its turn".into()),
                Err(reason) => reason,
            },
        };
        if number("leader_id").is_some() {
            leader_seen = Instant::now();
        } else if leader_seen.elapsed() >= LEADERLESS {
            return Ok(reason);
        }
        awaited.extend(seen(Sight::Out));
        for member in seen(Sight::Ready).chain(seen(Sight::Claims)) {
            if awaited.contains(&member) && returned.insert(member) {
                progress_seen = Instant::now();
            }
        }
        if progress_seen.elapsed() >= patience {
            return Ok(format!("it has waited for {} s, although {reason}", patience.as_secs()));
        }
        if first_claim.is_none_or(|other| other < node.address.to_string()) {
            own.call(&["CLIENT", "SETNAME", ""])?;
        }
        if reason != last_reason {
            note(&format!("The node waits for its turn: {reason}"));
            last_reason = reason;
        }
        thread::sleep(POLL);
    }
}

/// Whether the cluster serves without this node and the members that are `out`, or why it does not.
fn may_stop(
    own: &mut Connection,
    id: u64,
    out: impl Iterator<Item = String>,
) -> std::result::Result<Result<()>, Failure> {
    let nodes: Vec<_> = [id.to_string()].into_iter().chain(out).collect();
    let words: Vec<_> =
        ["RAFT.HEALTH", "WITHOUT"].into_iter().chain(nodes.iter().map(String::as_str)).collect();
    match own.call(&words) {
        Ok(_) => Ok(Ok(())),
        Err(Failure::Refused(reason)) => Ok(Err(reason)),
        Err(failure) => Err(failure),
    }
}
