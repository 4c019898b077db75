//! What decides whether one group can hold the keys of another.

use crate::call::parse;
use redisraft_model::server::capabilities::{Capabilities, Lack, Transfer};
use redisraft_net::client::CallError;
use std::collections::BTreeMap;

/// Sent as lines of a name and a value. Unknown names are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct GroupMetadata(String);

impl GroupMetadata {
    /// The server of a member with a dataset. Any of them may come to lead.
    pub const SERVER: &str = "server";
    pub const MODULE: &str = "module";
    pub const LIBRARY: &str = "library";
    pub const FUNCTION: &str = "function";
    /// The name of a library and the SHA-256 of its code.
    pub const CODE: &str = "code";
    /// The name and the value of a setting that `settings.rs` lists.
    pub const SETTING: &str = "setting";
    /// A setting that bounds the length of a word: its name and its value.
    pub const LIMIT: &str = "limit";
    /// A write whose keys have fixed positions: its name, the first, the last, and the step.
    pub const KEYS: &str = "keys";
    /// The key for the records of `RAFT.ONCE` in the group's log.
    pub const SEAL: &str = "seal";

    pub fn add(&mut self, name: &str, value: impl std::fmt::Display) {
        self.0 += &format!("{name} {value}\n");
    }

    pub fn all<'f>(&'f self, name: &'f str) -> impl Iterator<Item = &'f str> {
        self.0.lines().filter_map(move |line| line.strip_prefix(name)?.strip_prefix(' '))
    }

    pub fn encode(self) -> Vec<u8> {
        self.0.into_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Result<GroupMetadata, CallError> {
        parse(bytes).map(GroupMetadata)
    }

    /// The longest word that the server takes, and the setting that says so.
    pub fn word_limit(&self) -> Option<(usize, String)> {
        let limits = self.all(GroupMetadata::LIMIT).filter_map(|limit| limit.split_once(' '));
        limits.filter_map(|(setting, bytes)| Some((bytes.parse().ok()?, setting.into()))).min()
    }

    /// Checks that the group with this metadata can take keys from `source`.
    pub fn check_source(&self, source: &GroupMetadata) -> Result<(), String> {
        match self.capabilities().lack(&source.capabilities(), Transfer::Commands) {
            None => self.check_code(source),
            Some(Lack::Modules(names)) => Err(format!(
                "the target lacks the module '{}' of the source: load it on all its nodes",
                names[0]
            )),
            Some(lack) => Err(lack.to_string()),
        }
    }

    fn check_code(&self, source: &GroupMetadata) -> Result<(), String> {
        let own = self.code_hashes();
        let differs = |(name, hash): &(&str, &str)| own.get(name).is_some_and(|own| own != hash);
        match source.code_hashes().into_iter().find(differs) {
            None => Ok(()),
            Some((name, _)) => Err(format!(
                "the library '{name}' has other code at the target than at the source: use FUNCTION LOAD REPLACE where it is outdated"
            )),
        }
    }

    pub fn code_hashes(&self) -> BTreeMap<&str, &str> {
        self.all(GroupMetadata::CODE).filter_map(|line| line.split_once(' ')).collect()
    }

    fn capabilities(&self) -> Capabilities {
        let names = |kind| self.all(kind).map(String::from).collect();
        Capabilities {
            releases: self.all(GroupMetadata::SERVER).filter_map(|release| release.parse().ok()).collect(),
            modules: Some(names(GroupMetadata::MODULE)),
            libraries: names(GroupMetadata::LIBRARY),
            functions: names(GroupMetadata::FUNCTION),
            ..Capabilities::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_of_a_library_is_compared_if_both_groups_report_it() {
        let [one, other, unreported] =
            ["code shop 01", "code shop 02", ""].map(|code| GroupMetadata(format!("library shop\n{code}\n")));
        assert!(one.check_source(&other).is_err_and(|error| error.contains("'shop' has other code")));
        for (target, source) in [(&one, &one), (&one, &unreported), (&unreported, &one)] {
            assert_eq!(target.check_source(source), Ok(()));
        }
    }
}
