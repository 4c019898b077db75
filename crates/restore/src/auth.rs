//! Decides who may take which step of `RAFT.RESTORING`.
//!
//! A client first proves the cluster's secret, which alone opens nothing. Then it names its job by a [`Claim`]. The node of
//! a job sends the *job token*, a hash of that claim, to its peers in its node metadata. Only that node knows the
//! random number in the claim.
//!
//! * U5 A step is taken only while a member vouches for its job, and one that writes only if that job is confirmed.
//! * U6 The job's user has the right to it by the leader's own users, which have every answered change (N13). The node of
//!   the job may lag.

use crate::gaps::unbroken_after;
use crate::records::shown;
use crate::step::{MALFORMED, Step};
use redisraft_model::shared_config::CheckedRights;
use redisraft_model::status::Status;
use redisraft_net::{ForwardedSession, PeerIdentity, challenge, proven_secret};
use redisraft_resp::encode_command;
use redisraft_storage::limits::Secret;
use redisraft_text::number;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::ffi::CStr;

pub const OWN: &str = "ERR RAFT.RESTORING is for the nodes of this cluster";

/// No ACL user has a blank in its name.
pub fn forwarded_session() -> ForwardedSession {
    ForwardedSession { user: b"raft restorer".to_vec(), ..ForwardedSession::publisher() }
}

/// The server takes the words after this one for keys of `RAFT.RESTORE`.
pub const KEYS_FOLLOW: &CStr = c"ALL-KEYS";

/// What the server must allow a user, in each database. A user needs all keys, as a plan names them too. No pattern short
/// of `*` matches both of these.
pub fn rights_probe() -> [&'static [u8]; 5] {
    [b"RAFT.RESTORE", b"STATUS", KEYS_FOLLOW.to_bytes(), b"", b"\x01any key\x02"]
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub id: String,
    pub checked_rights: CheckedRights,
    pub is_confirmed: bool,
    pub token: u128,
}

impl Claim {
    pub fn words(&self) -> [Vec<u8>; 5] {
        let Claim { id, checked_rights: CheckedRights { user, rights }, is_confirmed, token } = self;
        let [rights, is_confirmed, token] = [rights.to_string(), is_confirmed.to_string(), token.to_string()];
        [id.clone().into(), user.clone(), rights.into(), is_confirmed.into(), token.into()]
    }

    pub(super) fn parse(words: &[&[u8]]) -> Option<Claim> {
        let [id, name, rights, is_confirmed, token] = words else { return None };
        let checked_rights = CheckedRights { user: name.to_vec(), rights: number(rights)? };
        Some(Claim {
            id: number(id)?,
            checked_rights,
            is_confirmed: number(is_confirmed)?,
            token: number(token)?,
        })
    }

    pub fn job_token(&self) -> String {
        let mut bytes = Vec::new();
        encode_command(&mut bytes, &self.words().each_ref().map(Vec::as_slice));
        redisraft_text::hex(&Sha256::digest(bytes))
    }
}

/// The oldest entry that a node can return to, by its log or its backups, and after which it has no gap.
pub fn reach(status: &Status) -> Option<u64> {
    let base = status.log.current_index.saturating_sub(status.log.entries);
    let saved = status.backup.listing.iter().flat_map(|listing| &listing.entries);
    let chains: Vec<_> = saved.map(|(first, last)| *first..=*last).collect();
    let unbroken = unbroken_after(&chains, base);
    let logged = if base == 0 { Some(0) } else { status.snapshot.last_index };
    logged.into_iter().chain(chains.iter().map(|chain| *chain.start()).find(|first| *first >= unbroken)).min()
}

/// This node, at the time of a step.
pub struct Situation<'s> {
    pub identity: &'s PeerIdentity,
    pub status: &'s Status,
    /// It leads, and its gate is open for writes.
    pub can_write: bool,
    /// The checked rights of the user of this name, if it has the right to restore.
    pub checked_rights: &'s dyn Fn(&[u8]) -> Option<CheckedRights>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict<'w> {
    Reply(Vec<u8>),
    /// The client has proven the secret. The reply is empty.
    Proven,
    /// The step is one for the stage.
    Pass(Step<'w>),
}

/// A client that has said hello.
enum Visitor {
    /// With the nonce.
    Awaited(String),
    Proven(Secret, Option<Claim>),
}

#[derive(Default)]
pub struct RestoreAuth(HashMap<u64, Visitor>);

impl RestoreAuth {
    /// `words` follow the name of the command. An error is the reply.
    pub fn judge<'w>(
        &mut self,
        client: u64,
        words: &[&'w [u8]],
        node: &Situation,
    ) -> Result<Verdict<'w>, String> {
        match (Step::decode(words), self.0.get_mut(&client)) {
            (Some(Step::Hello), None) => {
                let nonce = challenge()
                    .map_err(|error| format!("ERR the system gives no random numbers: {error}"))?;
                self.0.insert(client, Visitor::Awaited(nonce.clone()));
                Ok(Verdict::Reply(nonce.into_bytes()))
            }
            (Some(Step::Proof(proof)), Some(Visitor::Awaited(nonce))) => {
                let secret =
                    proven_secret(node.identity, nonce.as_bytes(), &forwarded_session(), proof).ok_or(OWN)?;
                self.0.insert(client, Visitor::Proven(secret, None));
                Ok(Verdict::Proven)
            }
            (_, Some(Visitor::Proven(secret, _))) if node.identity.accepted().all(|it| it != *secret) => {
                Err("TRYAGAIN the cluster's secret has been rotated".into())
            }
            (Some(Step::Reach), Some(Visitor::Proven(..))) => {
                Ok(Verdict::Reply(reach(node.status).map_or(Vec::new(), |index| index.to_string().into())))
            }
            (Some(Step::Job(job)), Some(Visitor::Proven(_, claim @ None))) => {
                *claim = Some(job);
                Ok(Verdict::Reply(Vec::new()))
            }
            (step, Some(Visitor::Proven(_, Some(claim)))) => {
                check(claim, step.as_ref(), node)?;
                step.map(Verdict::Pass).ok_or_else(|| format!("ERR {MALFORMED}"))
            }
            _ => Err(OWN.into()),
        }
    }

    pub fn forget_closed(&mut self, is_connected: impl Fn(u64) -> bool) {
        self.0.retain(|client, _| is_connected(*client));
    }
}

fn check(claim: &Claim, step: Option<&Step>, node: &Situation) -> Result<(), String> {
    if !node.can_write {
        return Err("TRYAGAIN this node does not lead, or cannot write now".into());
    }
    let (job_token, CheckedRights { user: name, .. }) = (claim.job_token(), &claim.checked_rights);
    if node.status.members.iter().all(|member| member.job_token != job_token) {
        return Err("TRYAGAIN no member has announced this restore".into());
    }
    let is_of_job = match step {
        Some(
            Step::LeaderInfo
            | Step::Slots { .. }
            | Step::Functions
            | Step::Compare { .. }
            | Step::List { .. }
            | Step::Names { .. },
        ) => true,
        Some(Step::Begin { id, .. } | Step::End { id }) => claim.is_confirmed && *id == claim.id,
        _ => claim.is_confirmed,
    };
    if !is_of_job {
        return Err("ERR this step needs a restore that is confirmed".into());
    }
    // A restore whose user has lost the right must still be abandoned.
    let is_end = matches!(step, Some(Step::End { .. }));
    if !is_end && (node.checked_rights)(name).as_ref() != Some(&claim.checked_rights) {
        return Err(format!(
            "ERR by the leader's users, {} has no right to RAFT.RESTORE on all keys and databases, or other rights than at \
             the plan: grant it there, or let the node that was asked lead, and plan again",
            shown(name)
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::status::MemberStatus;
    use redisraft_model::status::backups::Listing;
    use redisraft_net::proof;

    const IDENTITY: PeerIdentity =
        PeerIdentity { cluster_id: String::new(), node_id: 1, secret: [7; 32], other_secret: None };

    fn claim(is_confirmed: bool) -> Claim {
        Claim {
            id: "7".into(),
            checked_rights: CheckedRights { user: b"ann".into(), rights: 3 },
            is_confirmed,
            token: 99,
        }
    }

    /// Proves the secret, names `claimed`, and sends `line`. A member vouches for `vouched`. `rights` are the leader's.
    fn step<'w>(
        claimed: Option<Claim>,
        vouched: &Claim,
        rights: Option<u64>,
        line: &'w str,
    ) -> Result<Verdict<'w>, String> {
        let members = vec![MemberStatus { job_token: vouched.job_token(), ..MemberStatus::default() }];
        let (status, mut auth) = (Status { members, ..Status::default() }, RestoreAuth::default());
        let checked_rights = |name: &[u8]| Some(CheckedRights { user: name.into(), rights: rights? });
        let node = Situation {
            identity: &IDENTITY,
            status: &status,
            can_write: true,
            checked_rights: &checked_rights,
        };
        let Verdict::Reply(nonce) = auth.judge(1, &[b"HELLO"], &node)? else { panic!("no nonce") };
        auth.judge(1, &[b"PROOF", proof(&IDENTITY, 1, &nonce, &forwarded_session()).as_bytes()], &node)?;
        if let Some(words) = claimed.map(|claim| claim.words()) {
            auth.judge(1, &[&[&b"JOB"[..]][..], &words.each_ref().map(Vec::as_slice)].concat(), &node)?;
        }
        auth.judge(1, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>(), &node)
    }

    #[test]
    fn a_step_needs_a_job_that_a_member_vouches_for() {
        let (planned, confirmed) = (claim(false), claim(true));
        for (claimed, vouched, line, passes) in [
            (None, &confirmed, "FACTS", false),
            (Some(Claim { token: 98, ..claim(true) }), &confirmed, "FACTS", false),
            (Some(claim(false)), &planned, "COMPARE x", true),
            (Some(claim(false)), &planned, "BEGIN 7 all", false),
            (Some(claim(false)), &planned, "COMMIT 0 x y", false),
            (Some(claim(true)), &planned, "BEGIN 7 all", false),
            (Some(claim(true)), &confirmed, "BEGIN 7 all", true),
            (Some(claim(true)), &confirmed, "END 8", false),
            (Some(claim(true)), &confirmed, "UNKNOWN", false),
        ] {
            assert_eq!(
                matches!(step(claimed, vouched, Some(3), line), Ok(Verdict::Pass(_))),
                passes,
                "{line}"
            );
        }
    }

    #[test]
    fn reach_ends_at_a_gap() {
        let mut status = Status::default();
        (status.log.current_index, status.log.entries, status.snapshot.last_index) = (50, 20, Some(35));
        for (entries, expected) in [(vec![(5, 40)], 5), (vec![(5, 9), (20, 40)], 20), (vec![(5, 9)], 35)] {
            status.backup.listing = Some(Listing { entries, ..Listing::default() }.into());
            assert_eq!(reach(&status), Some(expected));
        }
    }

    #[test]
    fn a_user_that_the_leader_has_deleted_can_only_abandon() {
        for rights in [None, Some(4)] {
            let step = |line| step(Some(claim(true)), &claim(true), rights, line);
            for line in ["LIST 0 0 all", "BEGIN 7 all", "COMMIT 0 x y"] {
                assert!(step(line).is_err_and(|error| error.contains("has no right")), "{line}");
            }
            assert_eq!(step("END 7"), Ok(Verdict::Pass(Step::End { id: "7" })));
        }
    }
}
