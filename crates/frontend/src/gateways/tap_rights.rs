//! Decides who may use `RAFT.TAP`, beyond the server's own check.
//!
//! While a cluster trusts its gateways, the command gives them the cluster's secret. A rule such as `+@all -raft.node` was written to withhold that secret,
//! and may be older than the command. So a category alone does not grant `RAFT.TAP`.

use redisraft_resp::Reply;

/// A user that may run this command gets the secret by joining.
pub const JOIN: [&str; 2] = ["RAFT.NODE", "INVITE"];
pub const REFUSAL: &str =
    "NOPERM RAFT.TAP is for gateways: this user needs the rule +raft.tap, or the right to RAFT.NODE";

/// `description` returns the reply of `ACL GETUSER`.
pub fn may_tap(may_join: bool, description: impl FnOnce() -> Option<Reply>) -> bool {
    may_join || description().is_some_and(|user| has_rule(&user, "+raft.tap"))
}

/// Whether the reply of `ACL GETUSER` contains `rule`. Only rules begin with `+` there.
pub fn has_rule(user: &Reply, rule: &str) -> bool {
    user.elements().iter().any(|part| has_rule(part, rule))
        || user.text().is_some_and(|text| text.split(' ').any(|word| word.eq_ignore_ascii_case(rule)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn category_alone_does_not_grant_the_secret() {
        for (rules, may_join, expected) in [
            ("+@all", true, true),
            ("+@all -raft.node", false, false),
            ("-@all +@admin -raft.node ~+raft.tap", false, false),
            ("-@all +RAFT.TAP", false, true),
        ] {
            let user = Reply::Array(vec![Reply::Bulk("commands".into()), Reply::Bulk(rules.into())]);
            assert_eq!(may_tap(may_join, || Some(user)), expected, "{rules}");
        }
    }
}
