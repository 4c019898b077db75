//! A map by the names of commands, which ignores case as the server does.

use rustc_hash::FxHashMap;

/// Every command is looked up here, so a short name is packed into a number, which needs no copy and no `memcmp`.
pub struct CommandNames<T> {
    /// The values with their lower-case names.
    entries: Vec<(Box<[u8]>, T)>,
    /// Positions in `entries`. A fast hash is safe: clients cannot insert names, so they cannot pile up collisions.
    short: FxHashMap<u128, usize>,
    /// The positions of the few names that are too long for `short`.
    long: Vec<usize>,
}

/// The name in lower case behind a leading 1, which keeps names apart that differ in leading zero bytes.
#[inline]
fn packed(name: &[u8]) -> Option<u128> {
    let pack = || name.iter().fold(1, |packed, byte| packed << 8 | u128::from(byte.to_ascii_lowercase()));
    (name.len() < size_of::<u128>()).then(pack)
}

impl<T> Default for CommandNames<T> {
    fn default() -> Self {
        CommandNames { entries: Vec::new(), short: FxHashMap::default(), long: Vec::new() }
    }
}

impl<T> CommandNames<T> {
    #[inline]
    fn position(&self, name: &[u8]) -> Option<usize> {
        match packed(name) {
            Some(packed) => self.short.get(&packed).copied(),
            None => self.long.iter().copied().find(|at| self.entries[*at].0.eq_ignore_ascii_case(name)),
        }
    }

    #[inline]
    pub fn get(&self, name: &[u8]) -> Option<&T> {
        self.position(name).map(|at| &self.entries[at].1)
    }

    pub fn insert(&mut self, name: &[u8], value: T) {
        if let Some(at) = self.position(name) {
            self.entries[at].1 = value;
            return;
        }
        match packed(name) {
            Some(packed) => _ = self.short.insert(packed, self.entries.len()),
            None => self.long.push(self.entries.len()),
        }
        self.entries.push((name.to_ascii_lowercase().into(), value));
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The lower-case names with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &T)> {
        self.entries.iter().map(|(name, value)| (&**name, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    /// Few different bytes, so that names are alike. The lengths lie on both sides of the limit for packing.
    fn name() -> impl Strategy<Value = Vec<u8>> {
        let start = prop::collection::vec(prop::sample::select(&b"\0\x01aA@`\xe1"[..]), 0..3);
        (start, prop::sample::select(&[0, 14, 15, 16, 70][..]))
            .prop_map(|(start, length)| [start, vec![b'x'; length]].concat())
    }

    proptest! {
        #[test]
        fn names_are_equal_exactly_if_they_differ_only_in_case(
            inserted in prop::collection::vec(name(), 0..60),
            asked in prop::collection::vec(name(), 60),
        ) {
            let (mut names, mut expected) = (CommandNames::default(), BTreeMap::new());
            for (value, name) in inserted.iter().enumerate() {
                names.insert(name, value);
                expected.insert(name.to_ascii_lowercase(), value);
            }
            for name in asked {
                prop_assert_eq!(names.get(&name), expected.get(&name.to_ascii_lowercase()));
            }
            let listed: BTreeMap<_, _> = names.iter().map(|(name, value)| (name.to_vec(), *value)).collect();
            prop_assert_eq!((names.iter().count(), listed), (expected.len(), expected));
        }
    }
}
