//! Finds out whether the cluster would still accept `raft.cluster-user` and `raft.cluster-password`.
//!
//! Members do not log in at each other, so an outdated password would show only when a node has lost its disk. The check
//! compares hashes with this server's own users. It makes no login, and so leaves nothing in `ACL LOG`.

use redisraft_model::shared_config::Word;
use redisraft_model::shared_config::rules::{self, Part};

/// What the server knows of an existing user.
pub struct Account<'a> {
    /// The user's rules, or `None` if they have not been read.
    pub rules: Option<&'a [Word]>,
    pub may_join: bool,
}

/// Says why a join as `user` would be refused, and what to do. `file` is `raft.cluster-password-file`.
pub fn restart_risk(
    user: &str,
    password: Option<&str>,
    file: &str,
    account: Option<Account>,
) -> Option<String> {
    let user = user.escape_debug();
    let set_user = |rule: &str| format!("Run ACL SETUSER {user} {rule}, or correct raft.cluster-user");
    let set_password = match file {
        "" => {
            "Run CONFIG SET raft.cluster-password PASSWORD at that node, and correct its configuration file"
                .into()
        }
        _ => format!("Write the current password into {}", file.escape_debug()),
    };
    let (cause, cure) = match account {
        None => (format!("raft.cluster-user '{user}' does not exist"), set_user("on '>PASSWORD' +raft.node")),
        Some(Account { rules: Some(rules), .. }) if !rules::is_on(rules) => {
            (format!("the user '{user}' is off"), set_user("on"))
        }
        Some(Account { rules: Some(rules), .. }) if refuses(rules, password) => {
            (format!("raft.cluster-password is not a password of the user '{user}'"), set_password)
        }
        Some(Account { may_join: false, .. }) => {
            (format!("the user '{user}' may not run RAFT.NODE"), set_user("+raft.node"))
        }
        Some(_) => return None,
    };
    Some(format!("{cause}, so the node could not join again after losing its log. {cure}"))
}

/// Whether these rules refuse the password. A user without any password is not refused, because another module may
/// authenticate that user.
fn refuses(rules: &[Word], password: Option<&str>) -> bool {
    let hash = password.map(|password| rules::of_password(password.as_bytes()));
    rules::shortest(rules).iter().any(|rule| rules::part(rule) == Part::Passwords)
        && !rules::accepts(rules, &Vec::from_iter(&hash))
}
