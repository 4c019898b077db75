//! Decides who may use the commands that show former values, or the names of keys whatever the right to `SCAN` is:
//! `RAFT.WATCH`, `RAFT.CHANGES`, `RAFT.RESTORE` and `RAFT.STEP`.
//!
//! No rule that was written for a plain server means to grant that. So a category such as `+@read` or `+@all` is not
//! enough, and a user needs a rule with the command's name. A user that could give itself that rule needs none.

use redisraft_resp::Reply;

/// A user that may run this command can give itself any right.
pub const GRANT: [&[u8]; 3] = [b"ACL", b"SETUSER", b"default"];

/// The user's own rules and its further selectors, in the reply of `ACL GETUSER`.
pub fn selectors(description: &Reply) -> impl Iterator<Item = &Reply> {
    std::iter::once(description).chain(description.field("selectors").map_or(&[][..], Reply::elements))
}

/// Whether a selector has the rule `+command`, or the same for one first argument.
pub fn names(selector: &Reply, command: &str) -> bool {
    let rules = selector.field("commands").and_then(Reply::text).unwrap_or_default();
    let mut granted = rules.split(' ').filter_map(|rule| rule.strip_prefix('+')?.split('|').next());
    granted.any(|name| name.eq_ignore_ascii_case(command))
}

/// The error for a user that has `command` only by a category.
pub fn refusal(command: &str) -> String {
    let (name, rule) = (command.to_ascii_uppercase(), command.to_ascii_lowercase());
    format!(
        "NOPERM {name} can show deleted values or hidden names, so no category grants it: this user needs the rule \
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
}
