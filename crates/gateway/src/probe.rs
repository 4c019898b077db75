//! Finds out whether the leader would serve a command of this gateway.
//!
//! A *probe* is a forwarded batch on a new connection of the forwarding links, which is closed after the reply. So a
//! probe needs all that a client's command needs: the leader's name and port, TLS, room below `maxclients`, the secret
//! and `raft.follower-proxy`. The result decides only what the gateway reports. Commands are attempted in any case.

use crate::events::{Effect, View};
use redisraft_model::bridge::ToLinks;
use redisraft_model::links::PROBE_CONNECTION;
use redisraft_model::tap::Leader;
use redisraft_net::client::ErrorCode;
use redisraft_net::{BatchOutcome, DECLINED, Forward};

/// Every release answers this with [`DECLINED`], or with a nonce.
const COMMAND: &[u8] = b"*1\r\n$12\r\nRAFT.FORWARD\r\n";
/// The pause after a success. Each probe costs the leader a handshake.
pub(super) const PERIOD_US: u64 = 5_000_000;
/// The pause after a failure doubles from `MIN_PAUSE_US` to `MAX_PAUSE_US`.
const MIN_PAUSE_US: u64 = 100_000;
const MAX_PAUSE_US: u64 = 1_000_000;
/// A leader at its `maxclients` still serves open connections. The gateway is assumed to have an open connection for
/// this long after a reply.
const SERVED_US: u64 = 2_000_000;
/// A probe's time limit, in units of `raft.connection-timeout`. The links allow one unit each for the name lookup and
/// the handshake, and have no limit of their own for the reply.
pub const TIMEOUTS: u64 = 3;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProbeFailure {
    #[error("has raft.follower-proxy no: a gateway needs yes on all members")]
    Declined,
    #[error("has reached its maxclients: raise that, or close connections there")]
    Full,
    #[error("refuses this gateway: {0}")]
    Refused(String),
    #[error(
        "cannot be reached: {0}. A gateway must reach each member at its raft.addr, with raft.tls-enabled yes if that is a \
         port for TLS"
    )]
    Unreachable(String),
    #[error("does not answer")]
    Silent,
}

/// Sends probe `number` to the server of `node`.
pub fn request(number: u64, node: u64, address: &str) -> ToLinks {
    ToLinks::Forward(Forward::of_publisher(PROBE_CONNECTION, number, node, address, COMMAND))
}

pub(crate) fn result_of(outcome: &BatchOutcome) -> Result<(), ProbeFailure> {
    let refusal = |error: &str| match ErrorCode::of(error) {
        ErrorCode::Full => ProbeFailure::Full,
        _ if error == DECLINED => ProbeFailure::Declined,
        _ => ProbeFailure::Refused(error.into()),
    };
    match outcome {
        BatchOutcome::Replies(replies) => match replies.first().and_then(|reply| reply.strip_prefix(b"-")) {
            Some(error) => Err(refusal(String::from_utf8_lossy(error).trim_end())),
            None => Ok(()),
        },
        BatchOutcome::Declined => Err(ProbeFailure::Declined),
        BatchOutcome::Refused(error) => Err(refusal(error)),
        BatchOutcome::NotSent(reason) | BatchOutcome::Unknown(reason) => {
            Err(ProbeFailure::Unreachable(reason.clone()))
        }
        _ => Err(ProbeFailure::Silent),
    }
}

#[derive(Default)]
pub(super) struct Prober {
    leader: Option<Leader>,
    /// The result of the last probe of this leader in this term.
    result: Option<Result<(), ProbeFailure>>,
    /// The number of the last probe, and whether it is under way.
    number: u64,
    is_probing: bool,
    /// When the probe under way is given up, or else when the next one begins.
    due_us: u64,
    ended_us: u64,
    pause_us: u64,
    served_until_us: u64,
}

impl Prober {
    pub fn deadline_us(&self) -> u64 {
        self.leader.as_ref().map_or(u64::MAX, |_| self.due_us)
    }

    /// Why the leader would not serve a command, if there is a leader.
    pub fn blocker(&self) -> Option<String> {
        let Leader { id, address, .. } = self.leader.as_ref()?;
        match &self.result {
            Some(Ok(())) => None,
            Some(Err(failure)) => Some(format!("the leader, node {id} at {address}, {failure}")),
            None => Some(format!("the leader, node {id} at {address}, has not answered this gateway yet")),
        }
    }

    pub fn set_leader(&mut self, leader: Option<&Leader>, effects: &mut Vec<Effect>) {
        if self.leader.as_ref().map(|it| (it.term, &it.address)) != leader.map(|it| (it.term, &it.address)) {
            self.close(effects);
            *self = Prober { leader: leader.cloned(), number: self.number, ..Prober::default() };
        }
    }

    pub fn on_batch_served(&mut self, now_us: u64) {
        self.served_until_us = now_us + SERVED_US;
    }

    /// Brings the next probe forward. The failure alone proves nothing, because it may concern only that batch's user
    /// or connection.
    pub fn on_batch_failed(&mut self) {
        if !self.is_probing {
            self.due_us = self.due_us.min(self.ended_us + self.pause_us.max(MIN_PAUSE_US));
        }
    }

    pub fn on_result(
        &mut self,
        number: u64,
        result: Result<(), ProbeFailure>,
        now_us: u64,
        effects: &mut Vec<Effect>,
    ) {
        if !self.is_probing || number != self.number {
            return;
        }
        self.close(effects);
        self.pause_us =
            if result.is_ok() { 0 } else { (2 * self.pause_us).clamp(MIN_PAUSE_US, MAX_PAUSE_US) };
        self.due_us = now_us + if result.is_ok() { PERIOD_US } else { self.pause_us };
        self.ended_us = now_us;
        let is_served = result == Err(ProbeFailure::Full) && now_us < self.served_until_us;
        let before = self.result.replace(if is_served { Ok(()) } else { result });
        match (self.blocker(), &before) {
            (Some(blocker), _) if before != self.result => {
                log::warn!("this gateway cannot serve: {blocker}")
            }
            (None, Some(Err(_))) => log::info!("the leader serves this gateway again"),
            _ => {}
        }
    }

    /// Begins a probe, or gives one up, if it is time to.
    pub fn advance(&mut self, view: &View, effects: &mut Vec<Effect>) {
        let Some(leader) = self.leader.as_ref().filter(|_| view.now_us >= self.due_us) else { return };
        if self.is_probing {
            return self.on_result(self.number, Err(ProbeFailure::Silent), view.now_us, effects);
        }
        (self.number, self.is_probing) = (self.number + 1, true);
        self.due_us = view.now_us + TIMEOUTS * view.settings.connection_timeout_ms * 1000;
        effects.push(Effect::TellLinks(request(self.number, leader.id, &leader.address)));
    }

    fn close(&mut self, effects: &mut Vec<Effect>) {
        if std::mem::take(&mut self.is_probing) {
            effects.push(Effect::TellLinks(ToLinks::EndForward { client: PROBE_CONNECTION }));
        }
    }
}
