//! The *registry* is the leader's table of the other servers and their subscriptions. With the registry, a server that
//! forwards answers `PUBSUB` and `PUBLISH` for the whole cluster, and one that poses as a standalone Redis also
//! `CLIENT LIST`. `RAFT.STATUS` lists the gateways from it.
//!
//! ```text
//!   a follower or gateway                                      the leader
//!    SUBSCRIBE c -> Subscriptions -> Reporter -- REPORT c 1 --> Registry -> the count of PUBLISH, the list of gateways
//!    the confirmation leaves <--------------------- +OK -------'
//!    PUBSUB, INFO keyspace --------> Reporter -- the query ---> Registry and the leader's own server
//! ```
//!
//! The registry is not in the log. Each server sends all its subscriptions on a new forwarding connection, and then the
//! changes. The subscriptions end with that connection.
//!
//! | file | job |
//! |---|---|
//! | `subscriptions.rs` | what the clients of this server have subscribed to |
//! | `named_clients.rs` | the clients of this server that have a name, and their lines at other servers |
//! | `reporter.rs` | when this server reports, and which clients wait for that |
//! | `request.rs` | the commands between the two servers |
//! | `table.rs` | the registry itself |
//! | `coverage.rs` | whose subscribers a client is told of |
//! | `counts.rs` | numbers of subscribers by name |

mod counts;
mod coverage;
mod named_clients;
mod reporter;
mod request;
mod subscriptions;
mod table;
#[cfg(test)]
mod tests;

pub use counts::{Kind, Subscription};
pub use coverage::Coverage;
pub use named_clients::{Listing, line_elsewhere, named_lines};
pub use reporter::{Effect, Host, Leader, Outcome, Reporter, View};
pub use request::{NOT_LEADING, Query, Report, Request, Role, Sender, VERB};
pub use subscriptions::{Change, Subscriptions};
pub use table::Registry;
