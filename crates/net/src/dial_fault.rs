//! The causes for which a peer cannot be dialled, for an operator's diagnosis. A peer of any release refuses a handshake
//! with a text and no code, so the cause is found by that text.

use crate::dialogue::{NO_CLUSTER, TLS_ONLY, WRONG_CLUSTER, WRONG_TARGET};
use crate::handshake::TOO_OLD;
use nix::errno::Errno;
use std::io;

pub(super) const UNKNOWN_SECRET: &str = "it does not know the cluster's secret";
pub(super) const NAME_TIMED_OUT: &str = "its name does not resolve";
pub(super) const NAME_FAILED: &str = "resolving: ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DialFault {
    /// A server without a log answers.
    Empty,
    OtherCluster,
    /// Another member of this cluster answers.
    OtherNode,
    OtherSecret,
    /// Its release is refused.
    TooOld,
    /// Only one side talks TLS, or a certificate is refused.
    Tls,
    UnknownName,
    /// The host refuses the connection.
    PortClosed,
    /// A timeout, a missing route, or any other error.
    Unreachable,
}

impl DialFault {
    /// Classifies a [`PeerStats::last_error`](crate::PeerStats::last_error).
    pub fn of(error: &str) -> DialFault {
        let refused = io::Error::from(Errno::ECONNREFUSED).to_string();
        let texts = [
            (NO_CLUSTER, DialFault::Empty),
            (WRONG_CLUSTER, DialFault::OtherCluster),
            (WRONG_TARGET, DialFault::OtherNode),
            (UNKNOWN_SECRET, DialFault::OtherSecret),
            (TOO_OLD, DialFault::TooOld),
            (TLS_ONLY, DialFault::Tls),
            (": TLS: ", DialFault::Tls),
            (NAME_TIMED_OUT, DialFault::UnknownName),
            (NAME_FAILED, DialFault::UnknownName),
            (refused.as_str(), DialFault::PortClosed),
        ];
        texts
            .iter()
            .find(|(text, _)| error.contains(text))
            .map_or(DialFault::Unreachable, |(_, fault)| *fault)
    }
}
