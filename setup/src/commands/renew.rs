//! `redis-raft renew`: a new key and certificate for this node.

use crate::connection::{Connection, Failure};
use crate::files::node::{self, Node};
use crate::files::plan::Plan;
use crate::machine::layout::Layout;
use crate::{Result, note};

pub fn run(layout: &Layout, is_dry_run: bool) -> Result<()> {
    let node = Node::require(layout)?;
    let (authority, failed) = (&node.cluster.authority, |failure| node.failed(layout, &failure));
    let connection = Connection::for_renewal(&node.address, &authority.trusted);
    let running = match connection.and_then(|connection| connection.log_in(&node.cluster.administrator)) {
        Err(Failure::Unreachable(_)) => None,
        result => Some(result.map_err(failed)?),
    };
    let (identity, mut plan) = (authority.issue(&node.address.host)?, Plan::new(layout));
    let last_day = identity.last_day;
    node::plan_identity(&mut plan, layout, identity);
    if is_dry_run {
        return plan.show(None);
    }
    plan.carry_out()?;
    let Some(mut connection) = running else {
        note(&format!(
            "The new certificate is valid until {last_day}. The node is down, and reads it at its start."
        ));
        return Ok(());
    };
    // The server reads its files again when these are set, even to the same value. Open connections stay.
    let (own, trusted) = (node::identity_file(layout), node::authorities_file(layout));
    let (own, trusted) = (own.to_string_lossy(), trusted.to_string_lossy());
    let words = ["CONFIG", "SET", "tls-cert-file", &own, "tls-key-file", &own, "tls-ca-cert-file", &trusted];
    connection.call(&words).and_then(|_| node.connect()).map_err(failed)?;
    note(&format!("The node {} has a new certificate, which is valid until {last_day}.", node.address));
    Ok(())
}
