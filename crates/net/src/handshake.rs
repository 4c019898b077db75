//! Mutual proof of the cluster secret, before any frame.
//!
//! ```text
//!   dialler                                                       acceptor
//!   PING <highest version>                                         ->
//!                                     <-  +PONG <highest version>
//!   HELLO-RAFT 1 <cluster> <own id> <target id> <nonce d>  ->
//!                                     <-  *3 <nonce a> <HMAC(secret, "accept" | transcript)> <incarnation>
//!   AUTH-RAFT <HMAC(secret, "dial" | transcript)> <incarnation>    ->
//!                                     <-  +OK                             (from here on: frames)
//! ```
//!
//! **Versions.** Both sides speak the lower of their highest versions. The version travels in the `PING`, and the hello
//! never changes. The dialler sends both at once, which saves a round trip.
//!
//! **Incarnations.** Cluster id, node id and secret are in the log's directory, so a copy of that proves them too. So each
//! side also names its process.
//!
//! **Farewells.** A node that was down at its removal has a secret that no longer counts. If the hello names a removed
//! id, the acceptor's answer has a further word for each of its former secrets: `HMAC(that secret, "removed" |
//! transcript)`. The dialler believes a farewell only under a secret that it accepts, so a former member cannot make a
//! member leave.
//!
//! The transcript holds the protocol version, both nonces, both ids, the incarnations that have been named, the cluster
//! id and, under TLS, the session's channel binding. A man in the middle has two sessions, and no proof is valid in
//! both. Each side contributes a fresh nonce, which prevents replay. The labels differ, which prevents reflection.
//! Nonces and proofs travel as lower-case hexadecimal.

use crate::tls::Binding;
use hmac::{Hmac, KeyInit, Mac};
pub use redisraft_model::links::{Incarnation, PeerIdentity, is_cluster_id};
use redisraft_resp::encode_command;
use redisraft_storage::limits::Secret;
use redisraft_text::{from_hex, hex, number};
use sha2::Sha256;
use std::collections::BTreeSet;
use std::io;

/// The highest version of the peer protocol that this node speaks. A version defines the kinds of frames and their
/// forms. A link uses the lower version of its two sides.
/// `redisraft_node::frames::kinds` lists the kinds of each. Each minor release raises it.
pub const PROTOCOL_VERSION: u32 = 5;
/// The version of the last release, which is the lowest that this node speaks.
pub const OLDEST_VERSION: u32 = 4;
/// The refusal of an older node or gateway. Either side may show it, so it names neither.
pub const TOO_OLD: &str = "a release before 0.6.0 cannot work beside a release after 0.6.0: upgrade through 0.6.0, or with all nodes stopped";
/// The first argument of the hello, which names its form.
pub(super) const HELLO_FORM: &str = "1";
pub(super) const HELLO: &[u8] = b"HELLO-RAFT";
pub(super) const AUTH: &[u8] = b"AUTH-RAFT";
const NONCE_BYTES: usize = 16;

/// Stands for an incarnation that is not known. No process draws it.
pub const NO_INCARNATION: Incarnation = 0;

/// The authenticated process that has dialled this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Caller {
    pub id: u64,
    pub incarnation: Incarnation,
}

/// What a node needs in order to tell removed nodes of their removal.
#[derive(Default)]
pub struct Farewells {
    /// The ids whose removal is committed.
    pub removed: BTreeSet<u64>,
    pub former_secrets: Vec<Secret>,
}

pub(super) type Nonce = [u8; NONCE_BYTES];

pub(super) fn fresh_nonce() -> io::Result<Nonce> {
    let mut nonce = Nonce::default();
    getrandom::fill(&mut nonce).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(nonce)
}

/// The values that both proofs cover.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transcript {
    /// The protocol version that both sides speak.
    pub version: u32,
    pub dialler_nonce: Nonce,
    pub acceptor_nonce: Nonce,
    pub dialler_id: u64,
    pub acceptor_id: u64,
    /// The acceptor's proof does not cover this one, which is named later.
    pub dialler_incarnation: Incarnation,
    pub acceptor_incarnation: Incarnation,
    pub binding: Option<Binding>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Accept,
    Dial,
    /// The acceptor, which says that the dialler was removed.
    Farewell,
}

impl Transcript {
    /// The proof of `side`, as text.
    pub fn proof(&self, identity: &PeerIdentity, side: Side) -> String {
        hex(&self.mac(identity, &identity.secret, side).finalize().into_bytes())
    }

    /// The words with which `side` proves itself: the proof and the incarnation.
    pub fn credentials(&self, identity: &PeerIdentity, side: Side) -> [String; 2] {
        let incarnation = match side {
            Side::Accept | Side::Farewell => self.acceptor_incarnation,
            Side::Dial => self.dialler_incarnation,
        };
        [self.proof(identity, side), incarnation.to_string()]
    }

    /// The further words of the acceptor's answer. A dialler of the last release would refuse them.
    pub fn farewells(&self, identity: &PeerIdentity, known: &Farewells) -> Vec<String> {
        let is_told = self.version > OLDEST_VERSION && known.removed.contains(&self.dialler_id);
        let farewell = |secret| hex(&self.mac(identity, secret, Side::Farewell).finalize().into_bytes());
        known.former_secrets.iter().filter(|_| is_told).map(farewell).collect()
    }

    /// Whether `proof` is the one of `side`; takes the same time for every wrong one.
    pub fn verify(&self, identity: &PeerIdentity, side: Side, proof: &[u8]) -> bool {
        let Some(proof) = from_hex::<32>(proof) else { return false };
        identity.accepted().any(|secret| self.mac(identity, &secret, side).verify_slice(&proof).is_ok())
    }

    /// All parts but the label have a fixed length, and the last may be missing: no two transcripts give the same bytes.
    fn mac(&self, identity: &PeerIdentity, secret: &Secret, side: Side) -> Hmac<Sha256> {
        let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("HMAC takes keys of any length");
        mac.update(match side {
            Side::Accept => b"accept",
            Side::Dial => b"dial",
            Side::Farewell => b"removed",
        });
        mac.update(&self.version.to_le_bytes());
        mac.update(&self.dialler_nonce);
        mac.update(&self.acceptor_nonce);
        mac.update(&self.dialler_id.to_le_bytes());
        mac.update(&self.acceptor_id.to_le_bytes());
        mac.update(&self.acceptor_incarnation.to_le_bytes());
        if side == Side::Dial {
            mac.update(&self.dialler_incarnation.to_le_bytes());
        }
        mac.update(identity.cluster_id.as_bytes());
        mac.update(self.binding.as_ref().map_or(&[], |binding| binding.as_slice()));
        mac
    }
}

/// The version that is spoken with a node whose highest one is `theirs`.
pub(super) fn common_version(theirs: u32) -> u32 {
    theirs.min(PROTOCOL_VERSION)
}

pub(super) fn incarnation_in(word: &[u8]) -> Option<Incarnation> {
    number(word).filter(|incarnation| *incarnation != NO_INCARNATION)
}

/// The dialler's first bytes: `PING` and the hello.
pub(super) fn hello(identity: &PeerIdentity, target: u64, nonce: &Nonce) -> Vec<u8> {
    let mut out = Vec::new();
    encode_command(&mut out, &[b"PING", PROTOCOL_VERSION.to_string().as_bytes()]);
    let (own, target) = (identity.node_id.to_string(), target.to_string());
    let nonce = hex(nonce);
    encode_command(
        &mut out,
        &[
            HELLO,
            HELLO_FORM.as_bytes(),
            identity.cluster_id.as_bytes(),
            own.as_bytes(),
            target.as_bytes(),
            nonce.as_bytes(),
        ],
    );
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> PeerIdentity {
        PeerIdentity { cluster_id: "c".repeat(32), node_id: 1, secret: [7; 32], other_secret: None }
    }

    #[test]
    fn every_part_of_the_transcript_is_bound() {
        let base = Transcript {
            version: PROTOCOL_VERSION,
            dialler_nonce: [1; 16],
            acceptor_nonce: [2; 16],
            dialler_id: 1,
            acceptor_id: 2,
            dialler_incarnation: 5,
            acceptor_incarnation: 6,
            binding: None,
        };
        let proof = base.proof(&identity(), Side::Dial);
        assert!(base.verify(&identity(), Side::Dial, proof.as_bytes()));
        assert!(!base.verify(&identity(), Side::Accept, proof.as_bytes()));
        let swapped = Transcript {
            dialler_nonce: base.acceptor_nonce,
            acceptor_nonce: base.dialler_nonce,
            dialler_id: 2,
            acceptor_id: 1,
            ..base
        };
        for other in [
            Transcript { version: OLDEST_VERSION, ..base },
            Transcript { dialler_nonce: [3; 16], ..base },
            Transcript { acceptor_nonce: [3; 16], ..base },
            Transcript { dialler_id: 3, ..base },
            Transcript { acceptor_id: 3, ..base },
            Transcript { dialler_incarnation: 7, ..base },
            Transcript { acceptor_incarnation: 7, ..base },
            Transcript { binding: Some([0; 32]), ..base },
            swapped,
        ] {
            assert!(!other.verify(&identity(), Side::Dial, proof.as_bytes()));
        }
        let other_secret = PeerIdentity { secret: [8; 32], ..identity() };
        assert!(!base.verify(&other_secret, Side::Dial, proof.as_bytes()));
        let other_cluster = PeerIdentity { cluster_id: "d".repeat(32), ..identity() };
        assert!(!base.verify(&other_cluster, Side::Dial, proof.as_bytes()));
        assert!(!base.verify(&identity(), Side::Dial, &proof.as_bytes()[..62]));
        assert!(!base.verify(&identity(), Side::Dial, b""));
    }

    #[test]
    fn the_secret_is_not_printed() {
        assert!(!format!("{:?}", identity()).contains("7, 7"));
    }
}
