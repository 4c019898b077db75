//! The moment after this node's leadership in which Sentinel clients switch to the next master.
//!
//! At `+switch-master` some libraries close their connections to the former master, and send the unanswered commands to the
//! new one. If this node had forwarded those, they would be executed twice. So it forwards nothing for a moment, and then
//! drops the commands of the clients that have hung up.

use std::time::Duration;

/// The time that a library has to act on the event. node-redis first asks the Sentinels again.
pub const SWITCH_TIME: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Switch {
    #[default]
    None,
    /// No other node is known to have led since this one.
    Led,
    Until(Duration),
    /// The time has just passed.
    Over,
}

impl Switch {
    /// The state at `now`. `is_succeeded`: another node is known to lead.
    pub fn at(
        self,
        now: Duration,
        is_succeeded: bool,
        has_sentinel_clients: impl FnOnce() -> bool,
    ) -> Switch {
        match self {
            Switch::Led if !is_succeeded => self,
            Switch::Led if has_sentinel_clients() => Switch::Until(now + SWITCH_TIME),
            Switch::Until(end) if now < end => self,
            Switch::Until(_) => Switch::Over,
            Switch::None | Switch::Led | Switch::Over => Switch::None,
        }
    }
}
