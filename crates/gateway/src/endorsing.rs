//! `RAFT.FORWARD ENDORSE`, the one request that a gateway's forwarding links carry to other members than the leader.

use redisraft_consensus::NodeId;
use redisraft_model::bridge::ToLinks;
use redisraft_net::{BatchOutcome, Endorsement, Forward, MEMBER_CONNECTIONS};
use redisraft_resp::{Reply, parse_reply};
use std::ops::Range;

/// The connection to the near member. Its reports are for the [`crate::Endorser`].
pub const ENDORSING_CONNECTION: u64 = MEMBER_CONNECTIONS.start;
/// Each of these times one member at a time.
pub(crate) const TIMING_CONNECTIONS: Range<u64> = ENDORSING_CONNECTION + 1..MEMBER_CONNECTIONS.end;
const COMMAND: &[u8] = b"*2\r\n$12\r\nRAFT.FORWARD\r\n$7\r\nENDORSE\r\n";

/// What has come of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Endorsing {
    Given(Endorsement),
    /// The member leads, knows no leader, has no vote, or is one of more than three voters.
    Withheld,
    /// The member cannot be reached, or has answered with an error.
    Failed,
}

impl Endorsing {
    pub(crate) fn of(outcome: &BatchOutcome) -> Endorsing {
        let BatchOutcome::Replies(replies) = outcome else { return Endorsing::Failed };
        match replies.first().and_then(|reply| parse_reply(reply).ok().flatten()) {
            Some((Reply::Bulk(word), _)) => {
                Endorsement::parse(&word).map_or(Endorsing::Failed, Endorsing::Given)
            }
            Some((Reply::Nil, _)) => Endorsing::Withheld,
            _ => Endorsing::Failed,
        }
    }
}

/// Sends request `number` on `connection` to the server of `node`.
pub(crate) fn request(connection: u64, number: u64, node: NodeId, address: &str) -> ToLinks {
    ToLinks::Forward(Forward::of_publisher(connection, number, node, address, COMMAND))
}
