//! Starts a new cluster from one node's log and snapshot, after a majority of the nodes is lost for good. The command
//! is `raftlog-tool recover`, and docs/lost-majority.md has the steps.
//!
//! The existing files are never changed. `examine.rs` reads them, `build.rs` writes complete new directories through
//! the log and the snapshot store, and `place.rs` moves these into place:
//!
//! ```text
//!   DIR                 the node's log        DIR.before-recovery-<time>      the same, untouched
//!   DIR.recovering/     half-made      --->   DIR                             what was made for this node
//!                                             DIR.recovered/member-<id>       what was made for the others
//! ```
//!
//! Each new directory has the same entries and snapshot, followed by a membership entry with the new members. That
//! entry's term is higher than any that this node has seen, and META has that term and no vote. The cluster id and the
//! secret are always new.
//!
//! * C1 Nodes of the old and the new cluster never exchange a message. If lost nodes come back, their votes,
//!   acknowledgements and entries count only in the old cluster.
//! * C2 All members begin with the same log and have promised nothing in the new cluster, as after INIT.
//! * C3 Every entry of the old log is kept, whether or not it is known to be committed. So every acknowledged write in
//!   this node's log survives.
//! * C4 A node id that was ever given out is not given out again.

mod build;
mod error;
mod examine;
mod members_file;
mod place;

pub use build::{Beginning, build};
pub use error::RecoverError;
pub use examine::{Found, examine};
pub use members_file::{Line, MembersFileError, parse as parse_members};
pub use place::{KEPT, Recovered, finish, is_interrupted, recover};
