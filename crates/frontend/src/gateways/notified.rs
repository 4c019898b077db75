//! The subscribers of keyspace notifications at a gateway. `model/records/notifications.rs` says how events get there.
//!
//! * A8 A subscription is answered once the log shows that the leader records the classes of `notify-keyspace-events`. From
//!   then on its client gets each such event, or is disconnected.

use redisraft_model::records::notifications::Classes;
use std::collections::{BTreeMap, BTreeSet};

const PREFIXES: [&[u8]; 2] = [b"__keyspace@", b"__keyevent@"];

/// Whether the command may subscribe to events other than `expired` and `evicted`, which need no record. `word` returns
/// the command's word at a position.
pub fn needs_record<'w>(word: impl Fn(usize) -> Option<&'w [u8]>) -> bool {
    let is = |name: &str| word(0).is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let is_pattern = is("psubscribe");
    (is_pattern || is("subscribe")) && (1..).map_while(&word).any(|it| may_match_recorded(it, is_pattern))
}

fn may_match_recorded(name: &[u8], is_pattern: bool) -> bool {
    if name.starts_with(PREFIXES[1]) && (name.ends_with(b":expired") || name.ends_with(b":evicted")) {
        return false;
    }
    let wildcard = name.iter().position(|byte| b"*?[\\".contains(byte)).filter(|_| is_pattern);
    PREFIXES
        .iter()
        .any(|prefix| name.starts_with(prefix) || wildcard.is_some_and(|at| prefix.starts_with(&name[..at])))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The client is neither read nor written to.
    Hold(u64),
    Release(u64),
    /// Disconnects the client for the given reason.
    Disconnect(u64, &'static str),
}

const MISSED: &str = "the log lacks keyspace notifications that it has subscribed to";
const NOT_BEGUN: &str = "no leader has begun to log the keyspace notifications that it subscribes to";

/// The gateway's state at the time of a call.
#[derive(Clone, Copy)]
pub struct View {
    pub now_us: u64,
    /// The classes of this server's `notify-keyspace-events`.
    pub configured: Classes,
}

#[derive(Default)]
pub struct Notified {
    answered: BTreeSet<u64>,
    /// The clients whose subscription is not answered yet, each with the end of its wait.
    held: BTreeMap<u64, u64>,
    /// The classes that the leader was last seen to record.
    recorded: Classes,
}

impl Notified {
    pub fn is_empty(&self) -> bool {
        self.answered.is_empty() && self.held.is_empty()
    }

    pub fn awaits_record(&self) -> bool {
        !self.held.is_empty()
    }

    pub fn holds(&self, client: u64) -> bool {
        self.held.contains_key(&client)
    }

    /// The server is about to subscribe a client, which may wait for `wait_us`.
    pub fn subscribe(&mut self, view: View, client: u64, wait_us: u64) -> Option<Effect> {
        if self.is_empty() {
            self.recorded = Classes::NONE; // the gateway has not asked for records meanwhile
        }
        if self.answered.contains(&client) || self.holds(client) {
            return None;
        }
        if self.recorded.contains(view.configured) {
            self.answered.insert(client);
            return None;
        }
        self.held.insert(client, view.now_us + wait_us);
        Some(Effect::Hold(client))
    }

    /// The next entries have the events of `classes`, and no others.
    pub fn on_classes(&mut self, view: View, classes: Classes) -> Vec<Effect> {
        let promised = std::mem::replace(&mut self.recorded, classes) & view.configured;
        let mut effects = Vec::new();
        if !classes.contains(promised) {
            effects.extend(
                std::mem::take(&mut self.answered).into_iter().map(|it| Effect::Disconnect(it, MISSED)),
            );
        }
        self.release_if_due(view, &mut effects);
        effects
    }

    fn release_if_due(&mut self, view: View, effects: &mut Vec<Effect>) {
        if self.recorded.contains(view.configured) {
            for client in std::mem::take(&mut self.held).into_keys() {
                self.answered.insert(client);
                effects.push(Effect::Release(client));
            }
        }
    }

    /// Disconnects subscribers that have waited too long, and forgets those for which `has_left`
    /// is true. Called several times a second.
    pub fn look(&mut self, view: View, has_left: impl Fn(u64) -> bool) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.release_if_due(view, &mut effects);
        self.held.retain(|client, until_us| {
            let is_late = view.now_us >= *until_us;
            if is_late {
                effects.extend([Effect::Disconnect(*client, NOT_BEGUN), Effect::Release(*client)]);
            }
            !is_late
        });
        self.answered.retain(|client| !has_left(*client));
        effects
    }

    /// The client has disconnected.
    pub fn forget(&mut self, client: u64) -> Option<Effect> {
        self.answered.remove(&client);
        self.held.remove(&client).map(|_| Effect::Release(client))
    }
}

#[cfg(test)]
mod tests {
    use super::Effect::*;
    use super::*;

    const VIEW: View = View { now_us: 0, configured: Classes(12) };

    fn with_subscriber() -> Notified {
        let mut notified = Notified::default();
        assert_eq!(notified.subscribe(VIEW, 1, 100), Some(Hold(1)));
        assert_eq!(notified.on_classes(VIEW, Classes(4)), []);
        assert_eq!(notified.on_classes(VIEW, Classes(28)), [Release(1)]);
        notified
    }

    #[test]
    fn names_and_patterns_that_may_match_a_recorded_event() {
        for (command, is_needed) in [
            ("SUBSCRIBE a __keyevent@0__:del", true),
            ("psubscribe * __keyspace@*:expired", true),
            ("PSUBSCRIBE __key*__:*", true),
            ("PSUBSCRIBE ?_keyspace@0__:k", true),
            ("PSUBSCRIBE __keyevent@*__:expired news.* __key", false),
            ("SUBSCRIBE * __redis__:invalidate __keyevent@0__:evicted", false),
            ("SSUBSCRIBE __keyspace@0__:k", false),
        ] {
            assert_eq!(
                needs_record(|at| command.split(' ').nth(at).map(str::as_bytes)),
                is_needed,
                "{command}"
            );
        }
    }

    #[test]
    fn subscriber_is_disconnected_when_a_configured_class_is_no_longer_recorded() {
        let mut notified = with_subscriber();
        assert_eq!(notified.subscribe(VIEW, 2, 100), None);
        assert_eq!(notified.on_classes(VIEW, Classes(12)), []);
        assert_eq!(notified.on_classes(VIEW, Classes(8)), [Disconnect(1, MISSED), Disconnect(2, MISSED)]);
        assert_eq!(notified.subscribe(VIEW, 3, 100), Some(Hold(3)));
        assert_eq!(notified.on_classes(VIEW, Classes::NONE), []);
    }

    #[test]
    fn change_of_the_setting_disconnects_nobody() {
        let mut notified = with_subscriber();
        assert_eq!(notified.on_classes(View { configured: Classes(60), ..VIEW }, Classes(28)), []);
        assert_eq!(notified.on_classes(View { configured: Classes::NONE, ..VIEW }, Classes::NONE), []);
    }

    #[test]
    fn first_subscriber_waits_for_a_new_record_and_not_for_ever() {
        let mut notified = with_subscriber();
        assert!(notified.look(VIEW, |_| true).is_empty() && notified.is_empty());
        assert_eq!(notified.subscribe(VIEW, 2, 100), Some(Hold(2)));
        assert_eq!(notified.look(View { now_us: 99, ..VIEW }, |_| false), []);
        let effects = notified.look(View { now_us: 100, ..VIEW }, |_| false);
        assert!(effects == [Disconnect(2, NOT_BEGUN), Release(2)] && notified.is_empty());
    }
}
