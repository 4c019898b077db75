//! How a node proves, on the client port of another node's server, that it forwards the commands of a user.
//!
//! ```text
//!   RAFT.FORWARD [PIPELINE]                        -> <nonce>, made for this connection
//!   RAFT.FORWARD <user> <database> <proof>         -> +OK: the connection is now this user in this database
//!   RAFT.FORWARD "raft tickets" <user> <database> <gateway's user> <proof> [<user> <proof>] ..      the same, of a gateway
//! ```
//!
//! A gateway proves its own ticket and that of the session's user (`model/tickets.rs`). The session that belongs to no
//! user proves all its tickets, which decide what it may ask the leader.
//!
//! The proof is an HMAC with the cluster's secret, or a ticket, over the nonce, the user, the database and the id of
//! the node that is asked. The proof is of no use on another connection, nor for another node: a process that has taken
//! the port of a dead node cannot pass it on to the next leader.

use super::ForwardedSession;
use crate::PeerIdentity;
use crate::handshake::fresh_nonce;
use hmac::{Hmac, KeyInit, Mac};
use redisraft_model::tickets::{self, Credential, Ticket, Wallet};
use redisraft_storage::limits::Secret;
use redisraft_text::{from_hex, hex};
use sha2::Sha256;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// Makes the nonce of a connection.
///
/// # Errors
/// The system gives no random numbers.
pub fn challenge() -> io::Result<String> {
    Ok(hex(&fresh_nonce()?))
}

/// The proof that goes with `forwarded_session` on the connection to node `asked` that was given `nonce`.
pub fn proof(
    identity: &PeerIdentity,
    asked: u64,
    nonce: &[u8],
    forwarded_session: &ForwardedSession,
) -> String {
    sign(&identity.cluster_id, &identity.secret, asked, nonce, forwarded_session)
}

fn sign(
    cluster_id: &str,
    key: &Secret,
    asked: u64,
    nonce: &[u8],
    forwarded_session: &ForwardedSession,
) -> String {
    hex(&mac(cluster_id, key, asked, nonce, forwarded_session).finalize().into_bytes())
}

/// The command that asks node `asked` for `forwarded_session`.
pub fn admission(
    credential: &Credential,
    asked: u64,
    nonce: &[u8],
    forwarded_session: &ForwardedSession,
) -> Vec<Vec<u8>> {
    let session = [forwarded_session.user.clone(), forwarded_session.database.to_string().into()];
    let mut words = vec![b"RAFT.FORWARD".to_vec()];
    let wallet = match credential {
        Credential::Secret(identity) => {
            words.extend(session);
            words.push(proof(identity, asked, nonce, forwarded_session).into());
            return words;
        }
        Credential::Tickets(wallet) => wallet,
    };
    words.push(tickets::VERB.into());
    words.extend(session);
    let mut add = |user: &[u8], ticket: &Ticket| {
        words.extend([user.into(), sign(&wallet.cluster_id, ticket, asked, nonce, forwarded_session).into()])
    };
    add(&wallet.own.0, &wallet.own.1);
    match forwarded_session.acl_user() {
        Some(user) => add(user, wallet.users.get(user).unwrap_or(&tickets::MISSING)),
        None => wallet.users.iter().for_each(|(user, ticket)| add(user, ticket)),
    }
    words
}

/// The part of `credential` that a new connection proves first, if the whole could be too long for that. A server with
/// a password takes at most ten words from a connection that has not logged in.
pub(super) fn introduction(
    credential: &Credential,
    forwarded_session: &ForwardedSession,
) -> Option<Credential> {
    let Credential::Tickets(wallet) = credential else { return None };
    (forwarded_session.acl_user().is_none() && !wallet.users.is_empty()).then(|| {
        let (cluster_id, own) = (wallet.cluster_id.clone(), wallet.own.clone());
        Credential::Tickets(Arc::new(Wallet { cluster_id, own, users: BTreeMap::new() }))
    })
}

/// Whether `proof` was made with `key` for the node of `identity`. The comparison takes constant time.
pub fn is_proof_of(
    key: &Secret,
    identity: &PeerIdentity,
    nonce: &[u8],
    forwarded_session: &ForwardedSession,
    proof: &[u8],
) -> bool {
    let expected = mac(&identity.cluster_id, key, identity.node_id, nonce, forwarded_session);
    from_hex::<32>(proof).is_some_and(|proof| expected.verify_slice(&proof).is_ok())
}

/// Returns the secret under which `proof` is valid for the node of `identity`.
pub fn proven_secret(
    identity: &PeerIdentity,
    nonce: &[u8],
    forwarded_session: &ForwardedSession,
    proof: &[u8],
) -> Option<Secret> {
    identity.accepted().find(|secret| is_proof_of(secret, identity, nonce, forwarded_session, proof))
}

/// The nonce is prefixed with its length, so that different inputs never give the same bytes. The RESP version is not
/// covered, because `HELLO` sets the version.
fn mac(
    cluster_id: &str,
    key: &Secret,
    asked: u64,
    nonce: &[u8],
    forwarded_session: &ForwardedSession,
) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.update(b"forward");
    mac.update(cluster_id.as_bytes());
    mac.update(&asked.to_le_bytes());
    mac.update(&(nonce.len() as u64).to_le_bytes());
    mac.update(nonce);
    mac.update(&forwarded_session.database.to_le_bytes());
    mac.update(&forwarded_session.user);
    mac
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_proven(
        identity: &PeerIdentity,
        nonce: &[u8],
        forwarded_session: &ForwardedSession,
        proof: &[u8],
    ) -> bool {
        proven_secret(identity, nonce, forwarded_session, proof).is_some()
    }

    #[test]
    fn a_proof_is_for_one_connection_one_user_and_one_database() {
        let identity =
            PeerIdentity { cluster_id: "c".repeat(32), node_id: 1, secret: [7; 32], other_secret: None };
        let forwarded_session =
            ForwardedSession { user: b"alice".to_vec(), database: 1, resp3: false, leaves_untouched: false };
        let nonce = challenge().unwrap();
        let proven = |identity: &PeerIdentity, nonce: &str, forwarded_session: &ForwardedSession| {
            let right = proof(identity, 1, nonce.as_bytes(), forwarded_session);
            is_proven(identity, nonce.as_bytes(), forwarded_session, right.as_bytes())
        };
        assert!(proven(&identity, &nonce, &forwarded_session));
        let right = proof(&identity, 1, nonce.as_bytes(), &forwarded_session);
        let other_nonce = challenge().unwrap();
        assert!(!is_proven(&identity, other_nonce.as_bytes(), &forwarded_session, right.as_bytes()));
        let bob = ForwardedSession { user: b"bob".to_vec(), ..forwarded_session.clone() };
        let elsewhere = ForwardedSession { database: 2, ..forwarded_session.clone() };
        let next_leader = PeerIdentity { node_id: 2, ..identity.clone() };
        assert!(!is_proven(&next_leader, nonce.as_bytes(), &forwarded_session, right.as_bytes()));
        let outsider = PeerIdentity { secret: [8; 32], ..identity.clone() };
        assert!(!is_proven(&identity, nonce.as_bytes(), &bob, right.as_bytes()));
        assert!(!is_proven(&identity, nonce.as_bytes(), &elsewhere, right.as_bytes()));
        let rotating = PeerIdentity { other_secret: Some(identity.secret), ..outsider.clone() };
        assert_eq!(
            proven_secret(&rotating, nonce.as_bytes(), &forwarded_session, right.as_bytes()),
            Some(identity.secret)
        );
        assert!(!is_proven(&outsider, nonce.as_bytes(), &forwarded_session, right.as_bytes()));
        assert!(!is_proven(&identity, nonce.as_bytes(), &forwarded_session, &right.as_bytes()[..62]));
    }
}
