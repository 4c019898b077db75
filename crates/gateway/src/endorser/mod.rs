//! Gets the near member's endorsement for each batch without writes. The leader can then answer that batch without
//! first asking its followers whether it still leads.
//!
//! The [`Endorser`] runs on the raft thread, and all messages for the forwarding links pass through it. One request to
//! the near member is under way at a time, and the batches that come meanwhile share the next one.
//!
//! * G3: A batch gets only an endorsement that was requested after the batch had come. That is a gateway's part of P26.
//! * G4: The messages for one connection keep their order, and a change of leader overtakes no batch. A message that
//!   needs no endorsement waits only behind a batch of its own connection.
//! * G5: A batch waits for at most half of a round trip to the leader. Once an answer takes longer than that or has no
//!   endorsement, batches are sent without waiting, until a later request brings an endorsement in time.

use crate::endorsing::{self, ENDORSING_CONNECTION, Endorsing};
use redisraft_model::bridge::ToLinks;
use redisraft_model::status::{Distances, NearMember};
use redisraft_net::{Forward, Forwarded};
use std::collections::BTreeSet;

/// A request that is overdue (G5) by this much is given up, and its connection is closed.
const GIVE_UP_US: u64 = 3_000_000;
/// The pause after a request that has brought no endorsement.
const PAUSE_US: u64 = 250_000;
/// The connection to the near member is closed when it has been idle for this long.
const IDLE_US: u64 = 10_000_000;

/// A message that has not been passed on to the forwarding links yet.
struct Queued {
    message: ToLinks,
    /// Set while the message is a batch that waits for an endorsement.
    wait: Option<Wait>,
}

#[derive(Clone, Copy)]
struct Wait {
    since_us: u64,
    /// The number of the first request that is sent after the batch has come. Earlier requests cannot endorse it (G3).
    first_request: u64,
}

#[derive(Clone, Copy, Default)]
enum Connection {
    #[default]
    Closed,
    /// Request number `last_request` has been sent, and has no answer yet.
    Asking {
        since_us: u64,
    },
    Idle {
        since_us: u64,
    },
    Failed,
}

/// The caller's contract:
///
/// 1. Each message for the links is given to [`Endorser::push`], in order.
/// 2. Each report on [`ENDORSING_CONNECTION`] is given to [`Endorser::on_report`], and to nobody else.
/// 3. [`Endorser::advance`] follows these calls before the thread sleeps, and is called at [`Endorser::deadline_us`].
#[derive(Default)]
pub struct Endorser {
    near: Option<NearMember>,
    /// How long a batch may wait for its endorsement: half of a round trip to the leader (G5).
    patience_us: u64,
    queue: Vec<Queued>,
    connection: Connection,
    last_request: u64,
    /// The last request has brought no endorsement in time. Batches then still cause requests, but do not wait for them.
    is_unreliable: bool,
    pause_until_us: u64,
}

impl Endorser {
    pub fn push(&mut self, message: ToLinks, now_us: u64) {
        if matches!(message, ToLinks::ForwardTo { .. }) {
            self.queue.iter_mut().for_each(|queued| queued.wait = None); // G4
        }
        let only_reads =
            matches!(&message, ToLinks::Forward(Forward { tag: Some(tag), .. }) if tag.writes == 0);
        let wait = only_reads.then_some(Wait { since_us: now_us, first_request: self.last_request + 1 });
        self.queue.push(Queued { message, wait });
    }

    pub fn on_report(&mut self, report: &Forwarded, now_us: u64) {
        let Connection::Asking { since_us } = self.connection else { return };
        if report.number != self.last_request {
            return;
        }
        let Endorsing::Given(endorsement) = Endorsing::of(&report.outcome) else {
            return self.on_failure(now_us);
        };
        self.connection = Connection::Idle { since_us: now_us };
        self.is_unreliable = now_us >= since_us + self.patience_us;
        for Queued { message, wait } in &mut self.queue {
            let is_covered = wait.take_if(|wait| wait.first_request <= report.number).is_some(); // G3
            if let (true, ToLinks::Forward(Forward { tag: Some(tag), .. })) = (is_covered, message) {
                tag.endorse(endorsement);
            }
        }
    }

    /// Moves the queued messages that need not wait any longer to `for_links`, which the caller passes to the forwarding
    /// links. Also adds the messages that ask the near member for an endorsement, or close the connection to it.
    /// `distances` are those that the gateway has last published.
    pub fn advance(&mut self, distances: &Distances, now_us: u64, for_links: &mut Vec<ToLinks>) {
        self.follow(distances, for_links);
        self.expire(now_us, for_links);
        let (mut is_wanted, mut held) = (false, BTreeSet::new());
        let is_free = |Queued { message, wait }: &mut Queued| {
            // The main thread may hear that the near member leads before the distances show it.
            let is_of_use =
                |near: &NearMember| matches!(message, ToLinks::Forward(batch) if batch.node != near.id);
            wait.take_if(|_| !self.near.as_ref().is_some_and(is_of_use));
            is_wanted |= wait.is_some();
            wait.take_if(|wait| self.is_unreliable || now_us >= wait.since_us + self.patience_us); // G5
            let Some(connection) = connection_of(message) else { return true };
            if wait.is_some() {
                held.insert(connection);
            }
            !held.contains(&connection) // G4
        };
        for_links.extend(self.queue.extract_if(.., is_free).map(|queued| queued.message));
        let may_ask = !matches!(self.connection, Connection::Asking { .. }) && now_us >= self.pause_until_us;
        if let Some(near) = self.near.as_ref().filter(|_| is_wanted && may_ask) {
            self.last_request += 1;
            self.connection = Connection::Asking { since_us: now_us };
            for_links.push(endorsing::request(
                ENDORSING_CONNECTION,
                self.last_request,
                near.id,
                &near.address,
            ));
        }
    }

    /// When [`Endorser::advance`] must next be called, or `u64::MAX` if nothing can time out.
    pub fn deadline_us(&self) -> u64 {
        let of_connection = match self.connection {
            Connection::Closed | Connection::Failed => u64::MAX,
            Connection::Asking { since_us } if self.is_unreliable => since_us + self.patience_us + GIVE_UP_US,
            Connection::Asking { since_us } => since_us + self.patience_us,
            Connection::Idle { since_us } => since_us + IDLE_US,
        };
        let oldest = self.queue.iter().find_map(|queued| queued.wait);
        oldest.map_or(of_connection, |wait| of_connection.min(wait.since_us + self.patience_us))
    }

    /// Adopts `distances`. If the near member has changed or is gone, closes the connection and forgets its failures.
    fn follow(&mut self, distances: &Distances, for_links: &mut Vec<ToLinks>) {
        self.patience_us = distances.leader_us.unwrap_or(0) / 2;
        let [own, new] =
            [&self.near, &distances.near].map(|near| near.as_ref().map(|it| (it.id, &it.address)));
        if own != new {
            self.close(for_links);
            (self.near, self.is_unreliable, self.pause_until_us) = (distances.near.clone(), false, 0);
        }
    }

    fn expire(&mut self, now_us: u64, for_links: &mut Vec<ToLinks>) {
        if let Connection::Asking { since_us } = self.connection {
            self.is_unreliable |= now_us >= since_us + self.patience_us;
            if now_us >= since_us + self.patience_us + GIVE_UP_US {
                self.on_failure(now_us);
            }
        }
        match self.connection {
            Connection::Failed => self.close(for_links),
            Connection::Idle { since_us } if now_us >= since_us + IDLE_US => self.close(for_links),
            _ => {}
        }
    }

    fn on_failure(&mut self, now_us: u64) {
        (self.connection, self.is_unreliable) = (Connection::Failed, true);
        self.pause_until_us = now_us + PAUSE_US;
    }

    fn close(&mut self, for_links: &mut Vec<ToLinks>) {
        if !matches!(std::mem::take(&mut self.connection), Connection::Closed) {
            for_links.push(ToLinks::EndForward { client: ENDORSING_CONNECTION });
        }
    }
}

fn connection_of(message: &ToLinks) -> Option<u64> {
    match message {
        ToLinks::Forward(Forward { client, .. })
        | ToLinks::HangUp { client }
        | ToLinks::Resume { client }
        | ToLinks::Abandon { client }
        | ToLinks::EndForward { client } => Some(*client),
        ToLinks::ForwardTo { .. } | ToLinks::Encrypt(_) | ToLinks::Prove(_) | ToLinks::TellEncryption(_) => {
            None
        }
    }
}

#[cfg(test)]
mod tests;
