//! The main thread's part of the shared configuration: the commands that change it, and the server that follows it.

mod acl_scan;
mod commands;
pub mod gossip;
mod local;
pub mod logins;
pub mod mistakes;
pub mod owner;
pub mod rights;
pub mod spreading;
mod survey;

pub use acl_scan::AclScan;
pub use commands::{breaks_listing, edit, is_about_users, is_shared, opens_data, users_of_file, OPENS_DATA};
pub use local::Local;
pub use survey::{Circumstances, Survey};

use crate::model::shared_config::Word;
use crate::resp::Reply;

/// Takes the place of the command's name. `EXEC` could not wait for the cluster.
pub const IN_TRANSACTION: &str = "shared users and settings cannot be changed in a transaction";

/// The local server.
pub trait Server {
    /// Runs a command with all rights. Returns the strings of an array, or the error without its code.
    fn call(&self, words: &[&[u8]]) -> Result<Vec<Word>, String>;

    /// The reply of `ACL GETUSER`, with all strings as bulks.
    fn user(&self, name: &[u8]) -> Reply;

    fn setting(&self, name: &str) -> Option<String> {
        String::from_utf8(self.call(&[b"CONFIG", b"GET", name.as_bytes()]).ok()?.pop()?).ok()
    }

    /// Whether a new user may use all channels.
    fn opens_channels(&self) -> bool {
        self.setting("acl-pubsub-default").is_some_and(|value| value == "allchannels")
    }
}
