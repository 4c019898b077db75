//! What a rotation needs of its surroundings, and how a secret is named and sealed.

use crate::frames::{PublicKey, Sealed};
use redisraft_consensus::NodeId;
use redisraft_storage::limits::Secret;
use redisraft_storage::log::Secrets;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

/// One half of a key exchange.
pub trait KeyShare: Send {
    fn public(&self) -> PublicKey;
    /// The value that only the two sides know, or `None` if `theirs` is not a valid key.
    fn agree(self: Box<Self>, theirs: &PublicKey) -> Option<[u8; 32]>;
}

/// The randomness, the disk and the links of a node, as far as they concern its secrets.
pub trait Keyring {
    /// Bytes that nobody can predict.
    fn random(&mut self) -> Secret;
    fn key_share(&mut self) -> Option<Box<dyn KeyShare>>;
    /// Starts to write the next stage to disk. One write is under way at a time.
    fn store(&mut self, secrets: Secrets);
    /// Returns the result of that write once. After success the links and the server go by these secrets. After an
    /// error nothing has changed.
    fn take_stored(&mut self) -> Option<Result<(), String>>;
    /// Whether a forwarded command or transaction still depends on a proof of the secret that was used before.
    fn forwards_under_former_secret(&self) -> bool;
    /// Lets the links tell these nodes that they were removed, under each secret that this node has used before.
    fn bid_farewell(&mut self, removed: BTreeSet<NodeId>);
}

/// Tells secrets apart, and does not help to find one.
pub(super) fn name(secret: &Secret) -> u64 {
    let hash = Sha256::new().chain_update("name").chain_update(secret).finalize();
    u64::from_le_bytes(hash[..8].try_into().expect("eight bytes"))
}

/// Seals `secret` for the holder of the key `to`. The old secret does not open it, so a former member that reads the
/// link learns nothing (N23).
pub(super) fn seal(secret: &Secret, share: Box<dyn KeyShare>, to: PublicKey) -> Option<Sealed> {
    let open = Sealed { from: share.public(), to, bytes: *secret };
    Some(Sealed { bytes: padded(&open, &share.agree(&to)?), ..open })
}

/// The result is arbitrary if the seal was damaged: compare its name.
pub(super) fn unseal(sealed: &Sealed, share: Box<dyn KeyShare>) -> Option<Secret> {
    Some(padded(sealed, &share.agree(&sealed.from)?))
}

/// Each pad is used once, as the sender's share is.
fn padded(Sealed { from, to, bytes }: &Sealed, agreed: &[u8; 32]) -> Secret {
    let pad = Sha256::new()
        .chain_update("seal")
        .chain_update(agreed)
        .chain_update(from)
        .chain_update(to)
        .finalize();
    std::array::from_fn(|at| bytes[at] ^ pad[at])
}
