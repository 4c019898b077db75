//! Decides whose subscribers a client is told of.
//!
//! A plain client may reach any member that forwards, as through a load balancer, so such a member counts for the whole
//! cluster. Some cluster clients add up the answers of all members instead. They send `READONLY` to a follower, which
//! then leaves the counting to the leader.

use redisraft_model::settings::Settings;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// The subscribers of this server, as on a node of a Redis Cluster.
    Own,
    /// Those of all members and gateways.
    All,
    /// None, because the leader's answer has them.
    Nobody,
}

impl Coverage {
    /// `is_readonly`: this server does not lead, and the client has sent it `READONLY`.
    pub fn of(settings: &Settings, is_group: bool, is_readonly: bool) -> Coverage {
        match () {
            _ if settings.gateway => Coverage::All,
            // A group has only cluster clients.
            _ if is_group || !(settings.follower_proxy || settings.plain_server) => Coverage::Own,
            _ if is_readonly => Coverage::Nobody,
            _ => Coverage::All,
        }
    }
}
