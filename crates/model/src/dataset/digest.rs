//! The digest of a dataset, by which nodes compare their data.

use sha1_smol::Sha1;

pub const DIGEST_BYTES: usize = 20;
/// The digest of a whole dataset, as the server computes it.
pub type Digest = [u8; DIGEST_BYTES];

/// Adds bytes as the server's `xorDigest` does. The order of such calls does not matter.
pub fn xor(digest: &mut Digest, bytes: &[u8]) {
    digest.iter_mut().zip(Sha1::from(bytes).digest().bytes()).for_each(|(sum, byte)| *sum ^= byte);
}

/// Adds bytes as the server's `mixDigest` does. The order of such calls matters.
pub fn mix(digest: &mut Digest, bytes: &[u8]) {
    xor(digest, bytes);
    *digest = Sha1::from(*digest).digest().bytes();
}

/// The values of other modules that the server's digest leaves out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ModuleValues {
    /// A digest of the modules' names and versions. Another version may show the same value in another way.
    pub readers: Digest,
    /// All zero if there are no such values.
    pub digest: Digest,
}

/// A placeholder for the digest of a dataset with arrays, which the module does not compute as the server does. The
/// whole digest is then in the [`ModuleValues`]. The placeholder is sent to peers as "no digest".
pub const IN_VALUES: Digest = [0xff; DIGEST_BYTES];

impl ModuleValues {
    /// The values that go with [`IN_VALUES`]. Their `readers` differ from those of a node that has the server's digest.
    pub fn including(self, other_keys: Digest) -> ModuleValues {
        let digest = std::array::from_fn(|at| self.digest[at] ^ other_keys[at]);
        ModuleValues { readers: self.readers.map(|byte| !byte), digest }
    }
}

/// Parses the forty hexadecimal digits of `DEBUG DIGEST`.
pub fn parse(text: &str) -> Option<Digest> {
    redisraft_text::from_hex(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_is_forty_digits() {
        let text = "00ff".repeat(10);
        assert_eq!(parse(&text), Some([0, 255].repeat(10).try_into().expect("twenty bytes")));
        for wrong in
            ["", "00", &text[1..], &format!("{text}0"), &text.replace('f', "g"), &format!("{text}00")]
        {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
