//! The user in whose name a node asks the leader, with the rights that the node has checked.
//!
//! A node may lag, so its own check proves nothing. The leader compares those rights with the ones at the end of its log.

use super::rules::{Part, part};
use super::{State, Word, roles};
use sha2::{Digest, Sha256};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedRights {
    pub user: Word,
    /// A digest, or 0 if the node had its own users.
    pub rights: u64,
}

impl State {
    /// For a request of `user` at a server that has this state. A user that is not the cluster's needs none.
    pub fn checked_rights(&self, user: &[u8]) -> Option<CheckedRights> {
        let rights = if self.is_on() { self.rights_of(user)? } else { 0 };
        Some(CheckedRights { user: user.to_vec(), rights })
    }

    pub fn honours(&self, checked_rights: &CheckedRights) -> bool {
        self.rights_of(&checked_rights.user) == Some(checked_rights.rights)
    }

    /// Passwords and `off` are left out, as they end no connection.
    fn rights_of(&self, name: &[u8]) -> Option<u64> {
        let user = self.users.get(name)?;
        let mut hash = Sha256::new().chain_update(user.born.to_le_bytes());
        let rules = super::revocations::rules_of(&user.rules);
        for rule in rules.iter().filter(|rule| !matches!(part(rule), Part::Switch | Part::Passwords)) {
            hash.update((rule.len() as u64).to_le_bytes());
            hash.update(rule);
        }
        let held = roles::held_by(&user.rules).filter(|_| roles::role_of(name).is_none());
        held.for_each(|role| hash.update(self.rights_of(&role).unwrap_or(0).to_le_bytes()));
        Some(u64::from_le_bytes(hash.finalize()[..8].try_into().expect("eight bytes")).max(1))
    }
}
