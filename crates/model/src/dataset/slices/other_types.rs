//! How the comparison of datasets reads the servers' newer types and the values of modules.
//!
//! The size of a value does not bound the time of its digest. The server visits every empty index of an array, and a
//! module need not report a size at all. So a slice reads only the types that are listed here.

/// Raise this version with every change to how a slice reads one of these types. Nodes with different versions then do
/// not compare such values, and so cannot seem to differ.
pub const READING_VERSION: u64 = 1;
/// The server's digest takes about half a microsecond for each empty index.
const MAX_EXTRA_EMPTY_INDEXES: u64 = 1024;

/// How a value is read where the server's digest leaves it out, or is not enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// The value's dump is compared, because the dump is the same on all nodes.
    Dump,
    Document,
    Series,
    /// The dump of a Top-K holds addresses, so only its list is compared.
    Ranking,
    /// The server's digest lacks the position of the next insert, and must not be given a [sparse](is_sparse) array.
    Array,
    /// The server's digest has only the direction of each vector, and lacks its [magnitude](rounded_magnitude).
    Vectors,
    /// The module's own digest covers the value.
    Digest,
    /// The server's digest function hashes the value. Its cost grows only with the value's size.
    Native,
}

impl Reading {
    /// `kind` is the reply of `TYPE`. The dump of an unknown type may differ where the values do not, so it is not read.
    pub fn of(kind: &str) -> Option<Reading> {
        match kind {
            "MBbloom--" | "MBbloomCF" | "CMSk-TYPE" | "TDIS-TYPE" => Some(Reading::Dump),
            "ReJSON-RL" => Some(Reading::Document),
            "TSDB-TYPE" => Some(Reading::Series),
            "TopK-TYPE" => Some(Reading::Ranking),
            "array" => Some(Reading::Array),
            "vectorset" => Some(Reading::Vectors),
            "bloomfltr" => Some(Reading::Digest),
            "bitmap" | "pathhash" => Some(Reading::Native),
            _ => None,
        }
    }
}

/// Whether a slice leaves out an array whose `elements` are spread over `indexes`.
pub fn is_sparse(indexes: u64, elements: u64) -> bool {
    indexes > 2 * elements + MAX_EXTRA_EMPTY_INDEXES
}

/// Keeps three digits, because each node computes the magnitude itself, and processors may differ in the last bits.
pub fn rounded_magnitude(magnitude: f64) -> String {
    format!("{magnitude:.2e}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn array_is_sparse_if_it_has_far_more_indexes_than_elements() {
        assert!(is_sparse(1_800_000_000_000, 1) && is_sparse(u64::MAX, 5000));
        assert!(!is_sparse(1000, 1) && !is_sparse(8000, 4000));
    }

    #[test]
    fn magnitudes_that_differ_in_the_last_bits_are_equal() {
        assert_eq!(rounded_magnitude(0.999_999_94), rounded_magnitude(1.000_000_1));
        assert_ne!(rounded_magnitude(1.0), rounded_magnitude(1.01));
    }
}
