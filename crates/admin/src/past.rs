//! Decides who may use the commands that lead to former values, or to the names of keys whatever the right to `SCAN` is.
//!
//! | commands | give |
//! |---|---|
//! | `RAFT.WATCH`, `RAFT.CHANGES`, `RAFT.RESTORE`, `RAFT.STEP`, and `PSYNC` at the replication port | the log |
//! | `RAFT.NODE INVITE`, and `RAFT.TAP` while gateways are trusted | the secret |
//! | `RAFT.USERS` | any user |
//! | `RAFT.CLUSTER JOIN` and `RELOCATE`, `RAFT.GROUP FORM`, `JOIN` and `RESUME` | `raft.cluster-password`, to an address of the caller's choice |
//!
//! No rule that was written for a plain server means to grant that. So a category such as `+@read` or `+@all` is not
//! enough, and a user needs a rule with the command's name. A user that could give itself that rule needs none.

use redisraft_resp::Reply;

/// A user that may run this command can give itself any right.
pub const GRANT: [&[u8]; 3] = [b"ACL", b"SETUSER", b"default"];
/// The same on a server from which `rename-command` has removed `ACL`, and whose rules thus cannot be read.
pub const GRANT_WITHOUT_ACL: [&[u8]; 4] = [b"CONFIG", b"SET", b"requirepass", b"password"];
pub const INVITE: &str = "RAFT.NODE INVITE";

/// The user's own rules and its further selectors, in the reply of `ACL GETUSER`.
pub fn selectors(description: &Reply) -> impl Iterator<Item = &Reply> {
    std::iter::once(description).chain(description.field("selectors").map_or(&[][..], Reply::elements))
}

/// Whether a selector has the rule `+command`, or the same for a first argument. If `command` has a first argument, as
/// `RAFT.NODE INVITE` has, a rule for another one does not count.
pub fn names(selector: &Reply, command: &str) -> bool {
    let rules = selector.field("commands").and_then(Reply::text).unwrap_or_default();
    let mut granted = rules.split(' ').filter_map(|rule| rule.strip_prefix('+'));
    granted.any(|rule| {
        rule.split('|').zip(command.split(' ')).all(|(one, other)| one.eq_ignore_ascii_case(other))
    })
}

/// The error for a user that has `command` only by a category.
pub fn refusal(command: &str) -> String {
    let rule = command.split(' ').next().unwrap_or_default().to_ascii_lowercase();
    format!(
        "NOPERM {command} can lead to deleted values or hidden names, so no category grants it: this user needs the rule \
         +{rule}, which on Redis 7.0 must be in a selector if it follows +@all"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rule_that_grants_the_command_names_it() {
        for (rules, expected) in [
            ("+@all", false),
            ("-@all +@read +@admin", false),
            ("+@all -raft.restore", false),
            ("-@all +raft.restoring", false),
            ("-@all +RAFT.RESTORE", true),
            ("-@all +raft.restore|status", true),
        ] {
            let user = Reply::Array(vec![Reply::Bulk("commands".into()), Reply::Bulk(rules.into())]);
            assert_eq!(selectors(&user).any(|it| names(it, "raft.restore")), expected, "{rules}");
        }
    }

    #[test]
    fn rule_for_another_first_argument_does_not_name_a_subcommand() {
        for (rules, expected) in
            [("+raft.node", true), ("+raft.node|invite", true), ("+raft.node|remove", false)]
        {
            let user = Reply::Array(vec![Reply::Bulk("commands".into()), Reply::Bulk(rules.into())]);
            assert_eq!(names(&user, "RAFT.NODE INVITE"), expected, "{rules}");
        }
    }
}
