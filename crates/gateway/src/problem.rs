//! Why a gateway cannot use a member or a seed, and what its operator can do about that.

use crate::knowledge::Foreign;
use redisraft_model::settings::Settings;
use redisraft_net::TOO_OLD;
use redisraft_net::client::{CallError, Cause, ErrorCode};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Problem {
    /// The first call of a connection has failed, and did not ask for entries.
    NoContact(CallError),
    /// Another call has failed.
    Lost(CallError),
    Foreign(Foreign),
    NoLeader,
    /// The member hears a leader, but its log or its users are behind.
    Lags,
    /// The member hears a leader, but that leader has not confirmed the gateway's login within this many microseconds.
    Unconfirmed(u64),
    LoginUnconfirmed,
}

impl Problem {
    /// Whether `other` needs no line of its own in the log. The text of a timeout differs each time.
    pub fn is_like(&self, other: &Problem) -> bool {
        match (self, other) {
            (Problem::NoContact(own), Problem::NoContact(other)) => own.cause == other.cause,
            _ => self == other,
        }
    }

    /// A TLS handshake that takes too long fails with [`Cause::Protocol`], because a server without TLS is silent too.
    pub fn is_timeout(&self) -> bool {
        let (Problem::NoContact(error) | Problem::Lost(error)) = self else { return false };
        matches!(error.cause, Cause::Timeout | Cause::Protocol)
    }

    /// The description, which is shown after the member's address.
    pub fn describe(&self, settings: &Settings) -> String {
        match self {
            Problem::NoContact(error) if error.cause == Cause::Disconnected && !settings.tls_enabled => {
                format!("{error}. If that is a port for TLS, set raft.tls-enabled yes")
            }
            Problem::NoContact(error) | Problem::Lost(error) => match error.code() {
                Some(ErrorCode::WrongPort) => format!("{error}. In raft.seeds, name a member's port for clients"),
                Some(ErrorCode::UnknownCommand) => {
                    format!("it runs a server without the module: correct the host and port in raft.seeds. Or {TOO_OLD}")}
                Some(ErrorCode::NoAuth) => {
                    "it needs a login: set raft.cluster-user, which needs +raft.tap, and raft.cluster-password".into()
                }
                Some(ErrorCode::NoPerm) => {
                    let error = error.reason().trim_end_matches('.');
                    format!("{error}. Check raft.cluster-user, which needs +raft.tap, and raft.cluster-password")
                }
                _ => error.to_string(),
            },
            Problem::Foreign(Foreign::Name(text)) => format!("it {text}"),
            Problem::Foreign(Foreign::History) => {
                "it belongs to another cluster than before, or to a restored one: restart this gateway if that is meant"
                    .into()
            }
            Problem::Foreign(Foreign::Release) => format!("its cluster has a member that is too old: {TOO_OLD}"),
Problem::NoLeader => "it has no leader, and RAFT.STATUS there says why".into(),
            Problem::Lags => "it does not keep up with its leader, and RAFT.STATUS there says why".into(),
            Problem::Unconfirmed(wait_us) => format!(
                "its leader has not confirmed this gateway's login within {} ms: see RAFT.STATUS there, or raise \
                 raft.election-timeout on this gateway",
                wait_us / 1000
            ),
            Problem::LoginUnconfirmed => "no leader has confirmed a login there".into(),
        }
    }
}
