//! What decides whether one group can hold the keys of another.

use super::call::parse;
use crate::link::client::CallError;
use crate::model::capabilities::{Capabilities, Lack, Transfer};

/// Sent as lines of a name and a value. Unknown names are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Facts(String);

impl Facts {
    /// The server of a member with a dataset. Any of them may come to lead.
    pub const SERVER: &str = "server";
    pub const MODULE: &str = "module";
    pub const LIBRARY: &str = "library";
    pub const FUNCTION: &str = "function";
    /// A setting that bounds the length of a word: its name and its value.
    pub const LIMIT: &str = "limit";
    /// A write whose keys have fixed positions: its name, the first, the last, and the step.
    pub const KEYS: &str = "keys";

    pub fn add(&mut self, name: &str, value: impl std::fmt::Display) {
        self.0 += &format!("{name} {value}\n");
    }

    pub fn all<'f>(&'f self, name: &'f str) -> impl Iterator<Item = &'f str> {
        self.0.lines().filter_map(move |line| line.strip_prefix(name)?.strip_prefix(' '))
    }

    pub fn encode(self) -> Vec<u8> {
        self.0.into_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Result<Facts, CallError> {
        parse(bytes).map(Facts)
    }

    /// The longest word that the server takes, and the setting that says so.
    pub fn word_limit(&self) -> Option<(usize, String)> {
        let limits = self.all(Facts::LIMIT).filter_map(|limit| limit.split_once(' '));
        limits.filter_map(|(setting, bytes)| Some((bytes.parse().ok()?, setting.into()))).min()
    }

    /// Checks that the group with these facts can take keys from `source`.
    pub fn check_source(&self, source: &Facts) -> Result<(), String> {
        match self.capabilities().lack(&source.capabilities(), Transfer::Commands) {
            None => Ok(()),
            Some(Lack::Modules(names)) => Err(format!(
                "the target lacks the module '{}' of the source: load it on all its nodes",
                names[0]
            )),
            Some(lack) => Err(lack.to_string()),
        }
    }

    fn capabilities(&self) -> Capabilities {
        let names = |kind| self.all(kind).map(String::from).collect();
        Capabilities {
            releases: self.all(Facts::SERVER).filter_map(|release| release.parse().ok()).collect(),
            modules: Some(names(Facts::MODULE)),
            libraries: names(Facts::LIBRARY),
            functions: names(Facts::FUNCTION),
            ..Capabilities::default()
        }
    }
}
