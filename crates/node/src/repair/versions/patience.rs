//! How long a node leaves an election to others, whose datasets may be better than its own.
//!
//! The wait is bounded, because a cluster must find a leader even if all its nodes are in doubt.

/// The longest wait, from the time that a majority is heard.
const WAIT_US: u64 = 3_000_000;

pub(super) struct View {
    pub now_us: u64,
    /// Another node with a dataset leads.
    pub has_leader: bool,
    pub hears_majority: bool,
    /// Another voter with a dataset may campaign.
    pub has_rival: bool,
}

#[derive(Default)]
pub(super) struct Patience {
    since_us: Option<u64>,
    is_over: bool,
}

impl Patience {
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// `view` is `None` while the node has no reason to wait.
    pub fn look(&mut self, view: Option<View>) {
        match view.filter(|view| !view.has_leader) {
            None => *self = Patience::default(),
            Some(View { now_us, hears_majority, has_rival, .. }) => {
                self.since_us = hears_majority.then(|| self.since_us.unwrap_or(now_us));
                let has_waited = self.since_us.is_some_and(|since_us| now_us - since_us >= WAIT_US);
                self.is_over |= hears_majority && !has_rival || has_waited;
            }
        }
    }
}
