//! What a secret says of itself. The label is its last four bytes, so it travels and is stored wherever the secret is.
//!
//! ```text
//!   the part that rotations keep 0..16 | random 16..28 | removals 28 | checksum 29..32
//! ```
//!
//! The checksum covers all other bytes, and whether the secret is reserved. A secret of release 0.6.0 has no label.

use crate::tickets::mac;
use redisraft_storage::limits::{SECRET_BYTES, Secret};

const CHECKSUM_AT: usize = SECRET_BYTES - 3;
const REMOVALS_AT: usize = CHECKSUM_AT - 1;

/// The default is what holds for a secret without a label.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Label {
    /// Members keep the secret to themselves, and give [tickets](crate::tickets) to gateways.
    pub is_reserved: bool,
    /// How many nodes had been removed when the secret was made, modulo 256. None of them knows it.
    pub removals: u8,
}

impl Label {
    /// The label of a new cluster's secret.
    pub const FIRST: Label = Label { is_reserved: true, removals: 0 };

    pub fn of(secret: &Secret) -> Label {
        let labels = [true, false].map(|is_reserved| Label { is_reserved, removals: secret[REMOVALS_AT] });
        labels.into_iter().find(|label| label.put_on(*secret) == *secret).unwrap_or_default()
    }

    pub fn put_on(self, mut secret: Secret) -> Secret {
        secret[REMOVALS_AT] = self.removals;
        let kind: &[u8] = if self.is_reserved { b"reserved" } else { b"given to gateways" };
        let checksum = mac(&secret[..CHECKSUM_AT], &[kind]);
        secret[CHECKSUM_AT..].copy_from_slice(&checksum[..SECRET_BYTES - CHECKSUM_AT]);
        secret
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_is_read_back_and_leaves_the_other_bytes_alone() {
        for (is_reserved, removals) in [(true, 0), (true, 255), (false, 1)] {
            let label = Label { is_reserved, removals };
            let secret = label.put_on([1; 32]);
            assert_eq!((Label::of(&secret), &secret[..REMOVALS_AT]), (label, &[1; REMOVALS_AT][..]));
        }
    }

    #[test]
    fn secret_of_the_last_release_is_not_reserved_and_counts_no_removal() {
        assert_eq!(Label::of(&[1; 32]), Label { is_reserved: false, removals: 0 });
    }
}
