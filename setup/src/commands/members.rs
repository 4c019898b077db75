//! What a machine learns from the members of a cluster before it changes anything.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use redisraft_model::server::version::Server;
use redisraft_resp::Reply;
use rustls::pki_types::CertificateDer;

use crate::Result;
use crate::address::Address;
use crate::connection::{Connection, Failure, Login, reach};

/// From this difference on, the members report a clock as wrong.
const MAX_CLOCK_DIFFERENCE: Duration = Duration::from_secs(2);

pub struct Member {
    pub id: u64,
    pub address: Address,
    peer_address: Address,
    is_down: bool,
    /// Its server, if that is known and has a dataset.
    pub server: Option<Server>,
}

/// Logs in at the first of `seeds` that `accept` takes. Otherwise the error has the failure of each.
pub fn ask_seeds<T>(
    seeds: &[Address],
    trusted: &[CertificateDer<'static>],
    login: &Login,
    mut accept: impl FnMut(&Address, Connection) -> std::result::Result<T, Failure>,
) -> Result<T> {
    let (mut failures, mut is_outdated) = (String::new(), false);
    for seed in seeds {
        let connection = Connection::encrypted(seed, trusted).and_then(|connection| connection.log_in(login));
        match connection.and_then(|connection| accept(seed, connection)) {
            Ok(result) => return Ok(result),
            Err(failure) => {
                is_outdated |= failure.is_wrong_login() || failure.is_of_another_authority();
                failures += &format!("\n    {seed} {failure}");
            }
        }
    }
    let cure = match is_outdated {
        true => "The token has expired, is revoked, or is of another cluster: have a node print a new one.",
        false => {
            "Make sure that a node runs, that the names resolve here, and that no firewall closes those ports."
        }
    };
    Err(format!("no node of the token's cluster can be used:{failures}\n{cure}"))
}

/// The members, as the node of `connection` knows them. Fails if that node is in no cluster.
pub fn list(connection: &mut Connection) -> std::result::Result<Vec<Member>, Failure> {
    in_status(&connection.call(&["RAFT.STATUS", "MAP"])?)
}

/// The members in the reply to `RAFT.STATUS MAP`.
pub fn in_status(status: &Reply) -> std::result::Result<Vec<Member>, Failure> {
    let member = |map: &Reply| {
        let text = |name| map.field(name)?.text();
        let address = |name| Address::parse(&text(name)?).ok();
        let is_down = text("state").is_some_and(|state| state == "down");
        let is_witness = text("role").is_some_and(|role| role == "witness");
        let server = text("server").and_then(|server| server.parse().ok()).filter(|_| !is_witness);
        Some(Member {
            id: map.field("id")?.number()?,
            address: address("addr")?,
            peer_address: address("peer_addr")?,
            is_down,
            server,
        })
    };
    let members: Vec<_> =
        status.field("members").iter().flat_map(|it| it.elements()).filter_map(member).collect();
    match members.is_empty() {
        true => Err(Failure::Refused("it is no member: it has not joined yet, or it was removed".into())),
        false => Ok(members),
    }
}

/// Fails unless this machine reaches both ports of each member that is up.
pub fn check_ports(members: &[Member], trusted: &[CertificateDer<'static>]) -> Result<()> {
    let failed = |address: &Address, failure| {
        let cure = match (&failure, address.resolve()) {
            (_, Err(_)) => ". Add that name to DNS or /etc/hosts".into(),
            (Failure::Unreachable(_), _) => {
                format!(". Open port {} of every node to the other nodes", address.port)
            }
            _ => String::new(),
        };
        format!("the node at {address} {failure}{cure}")
    };
    for Member { address, peer_address, .. } in members.iter().filter(|member| !member.is_down) {
        Connection::encrypted(address, trusted).map_err(|failure| failed(address, failure))?;
        reach(peer_address).map_err(|failure| failed(peer_address, failure))?;
    }
    Ok(())
}

/// By how much the clock of the server differs from this machine's at least, and whether it is ahead.
pub fn clock_difference(connection: &mut Connection) -> std::result::Result<(Duration, bool), Failure> {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let (before, time, after) = (now(), connection.call(&["TIME"])?, now());
    let part = |index: usize| time.elements().get(index).and_then(Reply::number).unwrap_or_default();
    let theirs = Duration::from_secs(part(0)).saturating_add(Duration::from_micros(part(1)));
    Ok((theirs.saturating_sub(after).max(before.saturating_sub(theirs)), theirs > after))
}

pub fn check_clock(member: &Address, (difference, is_ahead): (Duration, bool)) -> Result<()> {
    match difference >= MAX_CLOCK_DIFFERENCE {
        true => Err(format!(
            "the clock of {} is {} s {} this machine's, and keys expire by these clocks. Synchronise both, for \
             example with `apt install chrony`",
            member.short(),
            difference.as_secs(),
            if is_ahead { "ahead of" } else { "behind" }
        )),
        false => Ok(()),
    }
}
