//! The first half of `RAFT.CLUSTER RELOCATE`: its arguments, and the survey of the new addresses. The node decides what
//! follows from that survey (`node/clones/relocation.rs`).

use crate::membership::{Refusal, no_address, take_last};
use redisraft_model::cluster::address::{self, HostPort};
use redisraft_model::cluster::location::{Location, Stage, Survey};
use redisraft_model::status::Status;
use redisraft_net::client::{Client, ErrorCode, try_port};
use redisraft_resp::Reply;
use std::time::{Duration, Instant};

pub const NO_MEMBER: &str = "this node is not a member of a cluster";
/// The same limit as for `raft.seeds`.
const MAX_ADDRESSES: usize = 64;
/// How long a survey waits for nodes that have just started, and the pause between its attempts.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(250);

/// `RAFT.CLUSTER RELOCATE [host:port ..] [FORCE]`.
pub struct Relocate {
    addresses: Vec<String>,
    force: bool,
}

impl Relocate {
    /// `seeds` are the default addresses.
    pub fn parse(mut words: &[String], seeds: &str) -> Result<Relocate, Refusal> {
        let force = take_last(&mut words, 0, "force");
        let text = if words.is_empty() { seeds.into() } else { words.join(" ") };
        for address in address::split(&text) {
            HostPort::parse(address).map_err(|error| no_address(address, error))?;
        }
        let addresses = address::list(&text);
        match addresses.len() {
            0 => Err("name the new host:port of each member, in the command or in raft.seeds".into()),
            1..=MAX_ADDRESSES => Ok(Relocate { addresses, force }),
            count => Err(format!("{count} addresses are too many: name at most {MAX_ADDRESSES}").into()),
        }
    }

    /// Asks each address which node runs there, and checks the peer ports of the members. `own` returns this node's
    /// location. Blocks.
    pub fn survey(&self, client: &Client, own: impl Fn() -> Option<Location>) -> Result<Survey, String> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let own = own().ok_or(NO_MEMBER)?;
            let mut survey = Survey { force: self.force, ..Survey::default() };
            for answer in
                redisraft_threads::map("raft-seed", &self.addresses, |address| locate(address, client))
            {
                match answer {
                    Ok(location) => survey.found.push(location),
                    Err(failure) => survey.failures.push(failure),
                }
            }
            let members =
                || survey.found.iter().filter(|node| node.cluster_id == own.cluster_id).chain([&own]);
            if members().all(|node| node.stage != Stage::Starting) || Instant::now() >= deadline {
                members().filter(|node| node.id != own.id).try_for_each(|node| check_port(node, client))?;
                return Ok(survey);
            }
            std::thread::sleep(PAUSE);
        }
    }
}

/// Fails if this node needs no relocation. The check comes before any password is sent to other nodes.
pub fn check_is_needed(status: &Status) -> Result<(), &'static str> {
    match Location::of(status).ok_or(NO_MEMBER)?.stage {
        Stage::HasLeader => Err(
            "this node has a leader, and needs no relocation. If another member hears no leader, run the command there",
        ),
        Stage::Starting | Stage::Cloned | Stage::Leaderless => Ok(()),
    }
}

fn locate(address: &str, client: &Client) -> Result<Location, String> {
    match client.call(address, &["RAFT.NODE", "LOCATION"])?.1 {
        Reply::Error(error) => Err(match ErrorCode::of(&error) {
            code if code.lacks_rights() => {
                format!("{address} refused: {error} (set raft.cluster-user and raft.cluster-password)")
            }
            _ => format!("{address} refused: {error}"),
        }),
        reply => {
            let location = reply.bytes().and_then(|text| Location::decode(std::str::from_utf8(text).ok()?));
            location.ok_or_else(|| format!("{address} gives an unreadable answer"))
        }
    }
}

fn check_port(Location { id, addresses, .. }: &Location, client: &Client) -> Result<(), String> {
    try_port(&addresses.peers, client.timeout).map_err(|error| {
        format!(
            "{error}. Node {id} announces that as its port for peers: open the port in the firewall, or correct \
             raft.addr and raft.peer-addr there"
        )
    })
}
