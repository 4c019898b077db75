//! Which gateways are missing, refused or outdated, as one member knows it.
//!
//! The leader lists only the gateways that report to it now. Each member remembers what that list has had, so the
//! knowledge outlives a leader.

use redisraft_model::server::version::{Server, version};
use redisraft_model::status::gateways::{GatewayMetadata, Gateways, MAX_LISTED};
use redisraft_resp::Reply;
use std::collections::BTreeMap;

/// A new leader has heard of all gateways after this time.
const GRACE_US: u64 = 5_000_000;
/// A gateway may have been retired, which nobody tells the members.
const MISSED_US: u64 = 24 * 3600 * 1_000_000;
/// A gateway that is refused tries again well within this time.
const REFUSED_US: u64 = 60_000_000;

#[derive(Default)]
pub struct Roster {
    present: Gateways,
    /// The addresses that have left the leader's list, and when.
    absent: BTreeMap<String, u64>,
    /// The hosts whose gateways were refused, and when that was last.
    refused: BTreeMap<String, u64>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Roll {
    pub count: u64,
    pub missing: Vec<String>,
    /// Hosts without ports, as a gateway tells its port only to a leader that has accepted it.
    pub refused: Vec<String>,
    pub outdated: Vec<String>,
}

/// Keeps the [`MAX_LISTED`] latest.
fn note(times: &mut BTreeMap<String, u64>, name: &str, time_us: u64) {
    let time = times.entry(name.into()).or_default();
    *time = time_us.max(*time);
    if times.len() > MAX_LISTED {
        let oldest = times.iter().min_by_key(|(_, time)| **time).map(|(name, _)| name.clone());
        times.remove(&oldest.unwrap_or_default());
    }
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

impl Roster {
    /// `listed` is the leader's list, or `None` while no leader is heard.
    pub fn review(&mut self, listed: Option<&Gateways>, now_us: u64) {
        self.absent.retain(|_, since_us| now_us < *since_us + MISSED_US);
        self.refused.retain(|_, last_us| now_us < *last_us + REFUSED_US);
        let Some(listed) = listed else { return };
        let is_listed = |address: &String| listed.listed.iter().any(|it| it.address == *address);
        // A list that is cut short does not show that a gateway has left.
        for former in self.present.listed.iter().filter(|it| listed.unlisted == 0 && !is_listed(&it.address))
        {
            note(&mut self.absent, &former.address, now_us);
        }
        self.absent.retain(|address, _| !is_listed(address));
        self.present.clone_from(listed);
    }

    /// This member has refused the `RAFT.TAP` of a client on `host`.
    pub fn note_refusal(&mut self, host: &str, now_us: u64) {
        note(&mut self.refused, host, now_us);
    }

    /// Whether [`Roster::read_acl_log`] can find anything.
    pub fn misses_any(&self) -> bool {
        !self.absent.is_empty()
    }

    /// The server refuses a wrong login or a missing right before the module learns who asks. So such an entry of
    /// `ACL LOG` counts if it is from the host of a gateway that has left.
    pub fn read_acl_log(&mut self, log: &Reply, now_us: u64) {
        for entry in log.elements() {
            let text = |name| entry.field(name).and_then(Reply::text).unwrap_or_default();
            let client = text("client-info");
            let host = client.split(' ').find_map(|word| word.strip_prefix("addr=")).map_or("", host_of);
            let age_us = text("age-seconds").parse().map_or(u64::MAX, |seconds: f64| (seconds * 1e6) as u64);
            let is_of_gateway = text("reason") == "auth" || text("object").eq_ignore_ascii_case("raft.tap");
            if is_of_gateway && age_us < REFUSED_US && self.absent.keys().any(|it| host_of(it) == host) {
                note(&mut self.refused, host, now_us.saturating_sub(age_us));
            }
        }
    }

    /// `module` and `server` are the releases of this member.
    pub fn roll(&self, module: &str, server: Option<Server>, now_us: u64) -> Roll {
        let is_outdated = |it: &&GatewayMetadata| {
            version(&it.module) < version(module)
                || it
                    .server
                    .zip(server)
                    .is_some_and(|(it, own)| it.kind == own.kind && it.version < own.version)
        };
        let missing = self.absent.iter().filter(|(_, since_us)| now_us >= **since_us + GRACE_US);
        Roll {
            count: self.present.listed.len() as u64 + self.present.unlisted,
            missing: missing.map(|(address, _)| address.clone()).collect(),
            refused: self.refused.keys().cloned().collect(),
            outdated: self.present.listed.iter().filter(is_outdated).map(|it| it.address.clone()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gateway(address: &str, module: &str, server: &str) -> GatewayMetadata {
        let (address, module, server) = (address.into(), module.into(), server.parse().ok());
        GatewayMetadata { address, module, server, clients: 0, near: None }
    }

    fn list(addresses: &[&str]) -> Gateways {
        Gateways::of(addresses.iter().map(|address| gateway(address, "0.7.0", "")))
    }

    #[test]
    fn a_gateway_is_missing_for_a_day_but_not_during_a_change_of_leader() {
        let mut roster = Roster::default();
        let mut missing = |listed: Option<Gateways>, second: u64| {
            roster.review(listed.as_ref(), second * 1_000_000);
            roster.roll("0.7.0", None, second * 1_000_000).missing.join(",")
        };
        assert_eq!(missing(Some(list(&["a:1", "b:1"])), 0), "");
        assert_eq!(missing(None, 60), "");
        assert_eq!(missing(Some(list(&[])), 120), "");
        assert_eq!(missing(Some(list(&["a:1"])), 125), "b:1");
        assert_eq!(missing(Some(Gateways { unlisted: 1, ..list(&[]) }), 130), "b:1");
        assert_eq!(missing(None, 86_000), "b:1");
        assert_eq!(missing(None, 87_000), "");
    }

    #[test]
    fn a_gateway_with_an_older_module_or_server_is_outdated() {
        let all = [
            gateway("a:1", "0.9.0", "redis 8.8.0"),
            gateway("b:1", "0.10.0", "redis 8.0.2"),
            gateway("c:1", "0.10.0", "valkey 8.0.2"),
            gateway("d:1", "0.11.0", "redis 8.8.1"),
        ];
        let mut roster = Roster::default();
        roster.review(Some(&Gateways::of(all.into_iter())), 0);
        assert_eq!(roster.roll("0.10.0", "redis 8.8.0".parse().ok(), 0).outdated, ["a:1", "b:1"]);
    }
}
