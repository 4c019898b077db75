//! The error replies that several folders give or recognize.

use crate::cluster::address::HostPort;
use crate::status::Status;

pub const NO_CLUSTER: &str = "NOCLUSTER No Raft Cluster: start one with RAFT.CLUSTER INIT, or join one with RAFT.CLUSTER JOIN host:port";
pub const REMOVED: &str = "NOCLUSTER This node was removed from its cluster";
pub const NO_LEADER: &str = "CLUSTERDOWN No raft leader";
/// This error and [`LOST_LEADERS`] begin with `ERR`, because libraries repeat a command after `CLUSTERDOWN` or a closed
/// connection.
pub const STOPPED_LEADER: &str = "ERR not executed: the leader crashed or stalled while it ran this command, or another one of the same pipeline. \
    The command is not sent to the next leader: see the log of the former one before you repeat it";
pub const LOST_LEADERS: &str = "ERR not executed: two or more leaders in a row failed while they had this command. \
    The command may be the cause, so it is not sent again: see their logs before you repeat it";
pub const WITNESS: &str = "ERR this node is a witness, and has no dataset: ask another node";
/// Follows `ERR`.
pub const GATEWAY: &str = "this server is a gateway (raft.gateway yes), and no member: ask a member";
pub const OVERSIZED_EFFECTS: &str = "ERR not executed: this command, transaction or script wrote more than an entry of the log may hold (1 GiB, or \
     16777216 words in one command), and the leader has undone it: write the data in several parts";
/// The server's own text for this error.
pub const LOADING: &str = "LOADING Redis is loading the dataset in memory";
pub const NOT_SUPPORTED: &str = "ERR not supported: replication is managed by raft";

/// [`NO_LEADER`]. A gateway adds the reason why no leader serves it.
pub fn no_leader(status: &Status) -> String {
    match status.gateway.as_ref().filter(|gateway| !gateway.blocker.is_empty()) {
        Some(gateway) => format!("{NO_LEADER} serves this gateway: {}", gateway.blocker),
        None => NO_LEADER.into(),
    }
}

/// The redirection to `addr` (`host:port`) for a key of `slot`.
pub fn moved(slot: u16, addr: &str) -> String {
    match HostPort::parse(addr) {
        // Redis writes IPv6 addresses here without brackets; clients split at the last colon.
        Ok(address) => format!("MOVED {slot} {}:{}", address.host, address.port),
        Err(_) => format!("MOVED {slot} {addr}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirections() {
        assert_eq!(moved(42, "localhost:5001"), "MOVED 42 localhost:5001");
        assert_eq!(moved(0, "[::1]:5001"), "MOVED 0 ::1:5001");
    }
}
