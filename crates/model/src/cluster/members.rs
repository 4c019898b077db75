//! The members of the cluster with their addresses, as membership entries carry them.
//!
//! The payload of a membership entry has one RESP command per member, so any tool that prints the log can show it:
//! `MEMBER <id> voter|learner <client host:port> <peer host:port> [memory]`.
//! The line `NEEDS groups` may follow them (`node/membership/needs.rs`), and then a change of the shared configuration
//! (`model/shared_config/mod.rs`).

use super::address::Addresses;
use crate::shared_config::{self, Change};
use redisraft_consensus::{Membership, NodeId};
use std::collections::BTreeMap;
use thiserror::Error;

/// The last word for a member whose log is in memory.
const IN_MEMORY: &[u8] = b"memory";
const NEEDS_GROUPS: &[u8] = b"*2\r\n$5\r\nNEEDS\r\n$6\r\ngroups\r\n";

/// One node, as the cluster knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub voting: bool,
    /// Where clients connect, `host:port`.
    pub address: String,
    /// Where peers connect, `host:port`.
    pub peer_address: String,
    /// The member's log is in memory (`raft.persist no`). After a restart it joins as a new node that replaces this
    /// one.
    pub in_memory: bool,
}

impl Member {
    /// A node that has just been added and does not vote yet.
    pub fn learner(addresses: Addresses, in_memory: bool) -> Member {
        Member { voting: false, address: addresses.clients, peer_address: addresses.peers, in_memory }
    }

    pub fn addresses(&self) -> Addresses {
        Addresses::new(&self.address, &self.peer_address)
    }

    pub fn is_at(&self, addresses: &Addresses) -> bool {
        self.address == addresses.clients && self.peer_address == addresses.peers
    }
}

#[derive(Debug, Error, PartialEq, Eq)]
pub enum MembersError {
    #[error("membership entry: malformed at byte {offset} of {length}")]
    Malformed { offset: usize, length: usize },
    #[error("membership entry: node {id} appears twice")]
    Duplicate { id: NodeId },
}

/// All members by id. Invariant: ids are not 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members(pub BTreeMap<NodeId, Member>);

impl Members {
    pub fn membership(&self) -> Membership {
        let of = |voting| self.0.iter().filter(|(_, m)| m.voting == voting).map(|(id, _)| *id).collect();
        Membership { voters: of(true), learners: of(false) }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.0.len() * 96);
        for (id, member) in &self.0 {
            let role: &[u8] = if member.voting { b"voter" } else { b"learner" };
            let id = id.to_string();
            let addresses = (member.address.as_bytes(), member.peer_address.as_bytes());
            let words: [&[u8]; 6] = [b"MEMBER", id.as_bytes(), role, addresses.0, addresses.1, IN_MEMORY];
            redisraft_resp::encode_command(&mut out, if member.in_memory { &words } else { &words[..5] });
        }
        out
    }

    /// As [`Members::encode`], with the line `NEEDS groups` if the cluster `needs_groups`.
    pub fn encode_with(&self, needs_groups: bool) -> Vec<u8> {
        [&self.encode()[..], if needs_groups { NEEDS_GROUPS } else { &[] }].concat()
    }

    /// Reads what [`Members::encode_with`] wrote; the bytes come from a peer or from the disk.
    pub fn decode(bytes: &[u8]) -> Result<Members, MembersError> {
        let mut members = BTreeMap::new();
        let (mut at, mut args) = (0, Vec::new());
        while at < bytes.len() {
            let malformed = MembersError::Malformed { offset: at, length: bytes.len() };
            if bytes[at..].starts_with(shared_config::START) {
                return Change::decode(&bytes[at..]).map(|_| Members(members)).ok_or(malformed);
            }
            if !members.is_empty() && bytes[at..].starts_with(NEEDS_GROUPS) {
                at += NEEDS_GROUPS.len();
                continue;
            }
            let Ok(Some(used)) =
                redisraft_resp::parse_command(&bytes[at..], &redisraft_resp::Limits::PEER, &mut args)
            else {
                return Err(malformed);
            };
            let (id, member) = decode_member(&bytes[at..], &args).ok_or(malformed)?;
            if members.insert(id, member).is_some() {
                return Err(MembersError::Duplicate { id });
            }
            at += used;
        }
        Ok(Members(members))
    }
}

/// Whether the members of an entry or a snapshot have the line `NEEDS groups`.
pub fn needs_groups(mut payload: &[u8]) -> bool {
    while !payload.starts_with(NEEDS_GROUPS) {
        match redisraft_resp::parse_command(payload, &redisraft_resp::Limits::PEER, &mut Vec::new()) {
            Ok(Some(used)) if !payload.starts_with(shared_config::START) => payload = &payload[used..],
            _ => return false,
        }
    }
    true
}

fn decode_member(bytes: &[u8], args: &[std::ops::Range<usize>]) -> Option<(NodeId, Member)> {
    let text = |i: usize| std::str::from_utf8(&bytes[args.get(i)?.clone()]).ok();
    let in_memory = args.len() == 6 && bytes[args[5].clone()] == *IN_MEMORY;
    if args.len() != 5 && !in_memory || text(0)? != "MEMBER" {
        return None;
    }
    let id: NodeId = text(1)?.parse().ok().filter(|id| *id != 0)?;
    let voting = match text(2)? {
        "voter" => true,
        "learner" => false,
        _ => return None,
    };
    let (address, peer_address) = (text(3)?.to_string(), text(4)?.to_string());
    Some((id, Member { voting, address, peer_address, in_memory }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> Members {
        let member = |voting, port| Member {
            voting,
            address: format!("localhost:{port}"),
            peer_address: format!("localhost:{}", port + 10000),
            in_memory: port == 5003,
        };
        Members(BTreeMap::from([(1, member(true, 5001)), (7, member(false, 5002)), (9, member(true, 5003))]))
    }

    #[test]
    fn what_is_encoded_is_decoded() {
        let members = three();
        assert_eq!(Members::decode(&members.encode()), Ok(members.clone()));
        assert_eq!(members.membership().voters, [1, 9].into());
        assert_eq!(members.membership().learners, [7].into());
    }

    #[test]
    fn every_cut_inside_a_member_is_refused() {
        let bytes = three().encode();
        let whole: Vec<usize> = (0..=bytes.len()).filter(|n| Members::decode(&bytes[..*n]).is_ok()).collect();
        assert_eq!(whole.len(), 4, "none, one, two or three members");
    }

    #[test]
    fn the_need_for_groups_is_read_and_an_unknown_need_is_refused() {
        let (without, with) = (three().encode_with(false), three().encode_with(true));
        assert_eq!(without, three().encode());
        assert!(needs_groups(&with) && !needs_groups(&without));
        assert_eq!(Members::decode(&with), Ok(three()));
        let unknown = String::from_utf8(with).unwrap().replace("groups", "shards");
        assert!(Members::decode(unknown.as_bytes()).is_err());
    }

    #[test]
    fn a_member_twice_is_refused() {
        let bytes = [three().encode(), three().encode()].concat();
        assert_eq!(Members::decode(&bytes), Err(MembersError::Duplicate { id: 1 }));
    }
}
