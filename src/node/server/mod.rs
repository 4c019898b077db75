//! The local server as the driver sees it: its role, the stream that it sends while it leads, and the feed while it follows.

pub mod batches;
pub mod capabilities;
pub mod capture;
pub mod feed;
pub mod follower_reads;
mod following;
mod leading;
pub(super) mod load_snapshot;
pub mod outage;
pub mod role;
mod translator;
mod version;

pub use version::{Kind, Server};

pub const DIGEST_BYTES: usize = 20;
/// The digest of a whole dataset, as the server computes it.
pub type Digest = [u8; DIGEST_BYTES];
