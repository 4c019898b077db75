//! The digest of a dataset, by which nodes compare their data.

pub const DIGEST_BYTES: usize = 20;
/// The digest of a whole dataset, as the server computes it.
pub type Digest = [u8; DIGEST_BYTES];

/// The values of other modules that the server's digest leaves out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ModuleValues {
    /// A digest of the modules' names and versions. Another version may show the same value in another way.
    pub readers: Digest,
    /// All zero if there are no such values.
    pub digest: Digest,
}
