//! What decides whether one group can hold the keys of another.

use super::call::parse;
use crate::link::client::CallError;
use crate::model::version::{can_follow, Server};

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
        let servers = |facts: &Facts| {
            facts.all(Facts::SERVER).filter_map(|it| it.parse().ok()).collect::<Vec<Server>>()
        };
        for theirs in servers(source) {
            if let Some(own) = servers(self).into_iter().find(|own| !can_follow(*own, theirs)) {
                return Err(format!(
                    "the target runs {own}, which may not load the values of {theirs}: give it that server, or a newer version of it"
                ));
            }
        }
        for (kind, advice) in [
            (Facts::MODULE, "load it on all its nodes"),
            (Facts::LIBRARY, "use FUNCTION LOAD there"),
            (Facts::FUNCTION, "use FUNCTION LOAD REPLACE there"),
        ] {
            if let Some(name) = source.all(kind).find(|name| self.all(kind).all(|own| own != *name)) {
                return Err(format!("the target lacks the {kind} '{name}' of the source: {advice}"));
            }
        }
        Ok(())
    }
}
