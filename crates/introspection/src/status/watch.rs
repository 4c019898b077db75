//! What the server's log says about the failure tolerance, and about the lack of a leader.

use super::Overview;
use super::outage::Outage;
use crate::health;
use log::Level;
use redisraft_model::status::{Role, Status};

/// The time between two looks.
const LOOK_US: u64 = 1_000_000;
/// If the failure tolerance is 0 for less time than this, the cause is taken to be a restart.
const LONGEST_RESTART_US: u64 = 10_000_000;

/// A leader warns once when failures have reduced the failure tolerance to 0, and logs when it rises again.
#[derive(Clone, Copy, Debug, Default)]
pub struct Watch {
    look_us: u64,
    used_up_us: Option<u64>,
    has_warned: bool,
}

impl Watch {
    pub fn look(&mut self, status: &Status, now_us: u64) -> Option<(Level, String)> {
        if now_us < self.look_us {
            return None;
        }
        self.look_us = now_us + LOOK_US;
        let overview = Overview::of(status);
        let failure_tolerance = overview.may_fail();
        // A cluster of one or two voters never tolerates a failure.
        let is_watched = status.role == Role::Leader && overview.voters().len() > 2;
        if failure_tolerance > 0 || !is_watched {
            self.used_up_us = None;
            let is_back = std::mem::take(&mut self.has_warned) && is_watched;
            return is_back.then(|| (Level::Info, format!("{} again", super::may_fail(failure_tolerance))));
        }
        let has_lasted = now_us >= *self.used_up_us.get_or_insert(now_us) + LONGEST_RESTART_US;
        (has_lasted && !std::mem::replace(&mut self.has_warned, true)).then(|| {
            (Level::Warn, format!("one more failure stops the cluster: {}", overview.problems().join("; ")))
        })
    }
}

/// Logs the cause when a member has had no leader for longer than a restart takes, and logs each change of that cause.
#[derive(Clone, Copy, Debug, Default)]
pub struct OutageWatch {
    /// `None` while there is a leader.
    look_us: Option<u64>,
    logged: Option<Outage>,
}

impl OutageWatch {
    pub fn look(&mut self, status: &Status, now_us: u64) -> Option<String> {
        // A clone has already logged that it is one.
        if status.leader().is_some() || status.members.is_empty() || status.is_clone {
            *self = OutageWatch::default();
            return None;
        }
        if now_us < *self.look_us.get_or_insert(now_us + LONGEST_RESTART_US) {
            return None;
        }
        self.look_us = Some(now_us + LONGEST_RESTART_US);
        let outage = Overview::of(status).outage();
        (std::mem::replace(&mut self.logged, outage) != outage).then(|| health::no_leader(status))
    }
}

/// What a voter says as it shuts down. It warns if it takes the majority away from others, who still serve.
pub fn at_shutdown(status: &Status) -> Option<(Level, String)> {
    let overview = Overview::of(status);
    if !status.is_voting() || overview.voters().len() == 1 || status.leader_id.is_none() {
        return None;
    }
    Some(match overview.without(&[status.node_id]) {
        Ok(rest) => (Level::Info, format!("shutting down: {rest}")),
        Err(lack) => (Level::Warn, format!("shutting down: {lack}")),
    })
}
