//! What a member reports to gateways about its server, and what a gateway's own server lacks in comparison.

use super::version::{Server, can_follow};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerDescription {
    pub release: Option<Server>,
    /// The number of databases that clients may select. A group has one.
    pub databases: u64,
    /// The other modules that were loaded from a file.
    pub modules: BTreeSet<String>,
    /// The cluster is one of several groups, or has been: other groups may hold keys.
    pub has_other_groups: bool,
}

/// A feature that clients have at a member, but lack at a gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortcoming {
    /// A word for `INFO`.
    pub name: &'static str,
    /// A line for the log, with the remedy.
    pub text: String,
}

impl ServerDescription {
    /// What a gateway with this server lacks.
    pub fn shortcomings(&self, member: &ServerDescription) -> Vec<Shortcoming> {
        let mut found = Vec::new();
        let mut add = |name, text| found.push(Shortcoming { name, text });
        if let Some((own, other)) = self.release.zip(member.release).filter(|it| !can_follow(it.0, it.1)) {
            let effect = "refuses the commands and the ACL rules that it does not know";
            add("server", format!("this gateway runs {own}, and {effect}: give it the members' {other}"));
        }
        let (own, other) = (self.databases, member.databases);
        if own < other {
            add(
                "databases",
                format!("this gateway has {own} databases, and the members have more: set databases {other}"),
            );
        }
        let names = Vec::from_iter(member.modules.difference(&self.modules).map(String::as_str)).join(", ");
        if !names.is_empty() {
            add(
                "modules",
                format!(
                    "this gateway refuses the commands of modules that only the members have: load {names}"
                ),
            );
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateway_has_shortcomings_only_where_its_server_offers_less_than_a_member() {
        let server = |release: &str, databases, module: Option<&str>| ServerDescription {
            release: release.parse().ok(),
            databases,
            modules: module.map(String::from).into_iter().collect(),
            has_other_groups: false,
        };
        let (less, more) = (server("redis 7.2.1", 4, None), server("redis 8.0.2", 16, Some("bf")));
        let names: Vec<_> = less.shortcomings(&more).iter().map(|it| it.name).collect();
        assert_eq!(names, ["server", "databases", "modules"]);
        assert_eq!([more.shortcomings(&less), more.shortcomings(&more)], [[], []]);
    }
}
