//! The state machine by which a leader cleans up the keys of other groups' slots, and fetches the slots that are
//! moving to its own group.
//!
//! The mover pulls the *states* of keys, and learns from the source's log which keys to pull again. Replaying the
//! effects would be wrong: the target's clock may have expired a key that the source has made persistent later.

mod attempt;
pub(super) mod backlog;

use crate::call::{Action, CallResult, Machine, To, bulks, first};
use crate::metadata::GroupMetadata;
use crate::step::Step;
use attempt::Attempt;
use redisraft_frontend::slots::{Map, Slots};
use redisraft_net::client::CallError;

/// Work comes by a change of the map, which ends a rest.
const IDLE_MS: u64 = 60_000;
const RETRY_MS: u64 = 50;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Mover {
    /// Attempts are named by this and their number.
    name: String,
    attempts: u64,
    /// Slots with a large key that is often written. They move last, so that they cannot make the move of other slots
    /// fail.
    deferred: Slots,
    phase: Phase,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Resting,
    AskingForWork,
    Moving(Box<Attempt>),
}

impl Mover {
    /// No other mover of the deployment may ever have this name.
    pub fn new(name: &str) -> Mover {
        Mover { name: name.into(), attempts: 0, deferred: Slots::default(), phase: Phase::Resting }
    }

    fn ask_for_work(&mut self) -> Action {
        self.phase = Phase::AskingForWork;
        let attempt = format!("{}-{}", self.name, self.attempts);
        Action::Step(To::Own, Step::Next { attempt, deferred: self.deferred.clone() })
    }

    fn rest(&mut self, time_ms: u64) -> Action {
        self.phase = Phase::Resting;
        Action::Rest(time_ms)
    }

    /// The name of the last `NEXT` may have been used.
    fn begin_anew(&mut self) -> Action {
        self.attempts += 1;
        if let Phase::Moving(attempt) = &self.phase {
            self.deferred = self.deferred.union(&attempt.busy_slots);
        }
        self.rest(RETRY_MS)
    }

    fn take_work(&mut self, last: CallResult) -> Result<Action, CallError> {
        let work = bulks(last?)?;
        Ok(match work.first().map(Vec::as_slice) {
            Some(b"idle") => {
                self.deferred = Slots::default();
                self.rest(IDLE_MS)
            }
            Some(b"sweeping") => self.ask_for_work(),
            _ => {
                let [_, map, metadata, pause_us] = first(work)?;
                let (map, metadata) = (Map::decode(&map)?, GroupMetadata::decode(&metadata)?);
                let (attempt, action) = Attempt::begin(map, metadata, crate::call::parse(&pause_us)?)?;
                self.phase = Phase::Moving(Box::new(attempt));
                action
            }
        })
    }
}

impl Machine for Mover {
    fn next(&mut self, last: CallResult, now_us: u64) -> Action {
        let action = match &mut self.phase {
            Phase::Resting => Some(self.ask_for_work()),
            Phase::AskingForWork => self.take_work(last).ok(),
            Phase::Moving(attempt) => attempt.next(last, now_us),
        };
        action.unwrap_or_else(|| self.begin_anew())
    }
}
