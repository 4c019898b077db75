//! Checks that forwarding bounds the gateway's memory, and closes its idle connections to the leader.
//!
//! A run ends with a burst at the gateway, which would expose a missing bound. The burst has many clients at once, and
//! one pipeline whose replies together exceed `MAX_GATEWAY_BYTES`.

use std::time::Duration;

use crate::effects::{BURSTS, IDLE_CLUSTERS};
use crate::fleet::{Fleet, INFO_PATIENCE};
use crate::roster::Roster;
use crate::threads::within;
use crate::violation::{Result, Violation};
use cluster::{Connection, Server, Value, encode};

/// The promised memory limit of a gateway whose clients read their replies promptly.
const MAX_GATEWAY_BYTES: u64 = 100_000_000;
const CLIENTS: usize = 40;
const LONG_REPLIES: usize = 150;
const LONG_BYTES: usize = 1_000_000;
/// The pause between two calls of `CLIENT LIST` at a node.
const PERIOD: Duration = Duration::from_millis(400);

/// Sends the burst, and checks memory and connections. Call this after all other clients have disconnected.
///
/// # Errors
/// When [`judge_memory`] or [`judge_connections`] fails, or the burst is not served within `bound`.
pub fn judge(fleet: &Fleet, gateway: &Server, bound: Duration) -> Result<()> {
    let served = within(bound, || burst(&fleet.roster, gateway.port(), bound));
    served.ok_or_else(|| fleet.not_alive("service of a burst at the gateway", bound))?;
    judge_memory(gateway)?;
    fleet.effects.add(BURSTS, 1);
    fleet.present().into_iter().try_for_each(|node| judge_connections(&fleet.roster, node, bound))?;
    fleet.effects.add(IDLE_CLUSTERS, 1);
    Ok(())
}

/// Returns `None` if a command was refused, as during an election.
fn burst(roster: &Roster, port: u16, patience: Duration) -> Option<()> {
    let served = |client: &mut Connection| client.receive().ok().filter(|it| !it.is_error("")).map(drop);
    let mut clients: Vec<Connection> =
        (0..CLIENTS).map(|_| roster.connect(port, patience)).collect::<Option<_>>()?;
    clients.iter_mut().try_for_each(|client| client.send(&["BLPOP", "burst:empty", "0.2"]).ok())?;
    clients.iter_mut().try_for_each(served)?;
    let client = &mut clients[0];
    client.send(&["SETRANGE", "burst:long", &LONG_BYTES.to_string(), "end"]).ok()?;
    served(client)?;
    client.send_raw(&encode(&["GET", "burst:long"]).repeat(LONG_REPLIES)).ok()?;
    (0..LONG_REPLIES).try_for_each(|_| served(client))
}

/// # Errors
/// When the resident memory of the gateway has exceeded the limit at any time.
pub fn judge_memory(gateway: &Server) -> Result<()> {
    match gateway.peak_resident_bytes() {
        0 => Err(Violation::Setup("the gateway has ended".to_owned())),
        1..MAX_GATEWAY_BYTES => Ok(()),
        bytes => Err(Violation::GatewayMemory { bytes, limit: MAX_GATEWAY_BYTES }),
    }
}

/// # Errors
/// When the node still has a client after `bound`, other than this judge and the gateway's tap.
pub fn judge_connections(roster: &Roster, node: usize, bound: Duration) -> Result<()> {
    let mut left = vec!["the node does not answer".to_owned()];
    let emptied = within(bound, || {
        let list = roster.ask(roster.ports()[node], "CLIENT LIST TYPE normal", INFO_PATIENCE);
        let list = list.filter(|it| matches!(it, Value::Bulk(_)))?.text().to_lowercase();
        let is_expected = |line: &str| line.contains(" cmd=client|list ") || line.contains(" user=gateway ");
        left = list.lines().filter(|line| !is_expected(line)).map(str::to_owned).collect();
        if !left.is_empty() {
            std::thread::sleep(PERIOD);
        }
        left.is_empty().then_some(())
    });
    emptied.ok_or_else(|| Violation::IdleConnections { node, count: left.len(), first: left.swap_remove(0) })
}
