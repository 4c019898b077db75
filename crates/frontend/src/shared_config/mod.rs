//! The main thread's part of the users and settings that all nodes share. It handles the commands that change them, and
//! applies committed changes to the local server.

mod acl_scan;
mod commands;
pub mod file_users;
pub mod gossip;
pub mod join_login;
pub mod kills;
mod local;
pub mod logins;
pub mod mistakes;
pub mod owner;
pub mod rights;
pub mod spreading;
mod survey;

pub use acl_scan::AclScan;
pub use commands::{OPENS_DATA, breaks_listing, edit, is_about_users, is_shared, opens_data, users_of_file};
pub use local::Local;
pub use survey::{Circumstances, Survey};

use crate::keyspace::Commands;
use redisraft_model::shared_config::{Word, roles};
use redisraft_resp::Reply;

/// Takes the place of the command's name. `EXEC` could not wait for the cluster.
pub const IN_TRANSACTION: &str = "shared users and settings cannot be changed in a transaction";

/// Whether a new user may use all channels.
pub fn opens_channels(server: &impl Commands) -> bool {
    server.setting("acl-pubsub-default").is_some_and(|value| value == "allchannels")
}

/// The server's users, and the records of its roles.
fn user_names(server: &impl Commands) -> Vec<Word> {
    let names = |what| server.call(0, &[b"ACL", what]).ok().and_then(Reply::into_strings).unwrap_or_default();
    let roles = server.has_roles().then(|| names(b"ROLES")).into_iter().flatten();
    names(b"USERS").into_iter().chain(roles.map(|role| roles::record_of(&role))).collect()
}
