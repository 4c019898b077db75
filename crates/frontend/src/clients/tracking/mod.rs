//! Keeps the caches of clients with `CLIENT TRACKING` fresh across changes of leader.
//!
//! The server that a client is connected to sends it the invalidations. On a follower the feed causes them.
//!
//! * The keys of a forwarded read enter this server's table when the place of its reply is reserved. A write that this server has
//!   executed before is committed, so the read sees it. A later one is invalidated after the reply. A reply without such a
//!   place is followed by the invalidation of its keys.
//! * The leader names the keys that a forwarded script has read: see `frontend/forwarding/script_reads.rs`.
//! * The reply to a forwarded write waits until this server has executed it: see
//!   `frontend/forwarding/sender/catch_up.rs`.
//! * A node that does not get the log in time has nothing to tell. It invalidates all keys instead, again and again.
//! * An invalidation does not wait long behind a reply that is missing: see `late_invalidations.rs`.
//!
//! A gateway has no feed. It is told the changed keys by the member that it taps: see `gateway/caches.rs`.

pub mod late_invalidations;

use crate::command_table::Class;
use crate::scripts;
use redisraft_model::status::Status;
use redisraft_text::number;
use rustc_hash::{FxHashMap, FxHashSet};

/// A follower that needs longer to execute a committed entry is behind.
const MAX_LAG_MS: u64 = 1000;
/// The time between two invalidations of all keys on a node that stays behind.
const REPEAT_US: u64 = 1_000_000;

/// Whether the server of a node that does not lead executes the cluster's writes soon after their commit. A gateway
/// always counts as keeping up, because `gateway/caches.rs` handles its lag.
pub fn keeps_up(status: &Status) -> bool {
    status.gateway.is_some()
        || status.leader().is_some()
            && !status.node_role.is_witness
            && status.trouble.is_empty()
            && status.log.lag_ms.is_some_and(|lag_ms| lag_ms <= MAX_LAG_MS)
}

/// Whether the server would track the keys of this command. For a script it tracks those that the script reads.
/// The command inside `RAFT.ONCE` may be a read.
pub fn reads_keys(name: &[u8], class: Class) -> bool {
    matches!(class, Class::Read | Class::Blocking { write: false })
        || scripts::is_writing(name)
        || name.eq_ignore_ascii_case(b"pfcount")
        || crate::once::is_named(name)
}

/// The reads whose keys the server tracks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Also stands for a mode that is not known, because a needless invalidation does no harm.
    All,
    OptIn,
    OptOut,
    /// None: the server tells of every key.
    Broadcast,
}

impl Mode {
    /// The mode that the options of `CLIENT TRACKING on` ask for.
    pub fn of(options: &[&[u8]]) -> Mode {
        let has = |wanted: &[u8]| options.iter().any(|word| word.eq_ignore_ascii_case(wanted));
        [(&b"bcast"[..], Mode::Broadcast), (b"optin", Mode::OptIn), (b"optout", Mode::OptOut)]
            .into_iter()
            .find_map(|(option, mode)| has(option).then_some(mode))
            .unwrap_or(Mode::All)
    }
}

/// The client that the options of `CLIENT TRACKING on` name in `REDIRECT`.
pub fn target_of(mut options: &[&[u8]]) -> Option<u64> {
    loop {
        options = match options {
            [option, id, ..] if option.eq_ignore_ascii_case(b"redirect") => return number(id),
            [option, _, rest @ ..] if option.eq_ignore_ascii_case(b"prefix") => rest,
            _ => options.split_first()?.1,
        }
    }
}

/// `CLIENT CACHING` holds for the next command or transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Caching {
    NotGiven,
    Given,
    InUse,
}

struct Tracker {
    mode: Mode,
    caching: Caching,
}

/// The clients that may have tracking on. The filter sees their commands before the server accepts or refuses them.
#[derive(Default)]
pub struct Trackers {
    clients: FxHashMap<u64, Tracker>,
    /// Only the server knows whether these have it on.
    stale: FxHashSet<u64>,
    /// The connected clients that were named in a `REDIRECT`.
    targets: FxHashSet<u64>,
}

impl Trackers {
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// The client has sent `CLIENT TRACKING on`. `is_on`: it tracks already, so the server refuses some changes of mode.
    /// `is_queued`: the command is in a transaction, which may be discarded.
    pub fn turn_on(&mut self, client: u64, wanted: Mode, is_on: bool, is_queued: bool) {
        let mode = match self.clients.get(&client).map(|tracker| tracker.mode) {
            Some(old) if is_on && !is_queued && [old, wanted].contains(&Mode::Broadcast) => old,
            Some(old) if (is_on || is_queued) && old != wanted => Mode::All,
            _ => wanted,
        };
        let caching =
            self.clients.get(&client).filter(|_| is_on).map_or(Caching::NotGiven, |old| old.caching);
        self.clients.insert(client, Tracker { mode, caching });
        self.stale.insert(client);
    }

    /// A client has asked that its invalidations go to `target`.
    pub fn redirect_to(&mut self, target: u64) {
        self.targets.insert(target);
    }

    pub fn is_target(&self, client: u64) -> bool {
        self.targets.contains(&client)
    }

    /// Whether the server may send invalidations to the client.
    pub fn may_hear(&self, client: u64) -> bool {
        self.clients.contains_key(&client) || self.is_target(client)
    }

    /// The client has sent a command that may turn tracking off.
    pub fn mark_stale(&mut self, client: u64) {
        if self.clients.contains_key(&client) {
            self.stale.insert(client);
        }
    }

    /// `is_on` says whether a client has tracking on, or `None` while its commands have not run.
    pub fn settle(&mut self, is_on: impl Fn(u64) -> Option<bool>) {
        let Trackers { clients, stale, .. } = self;
        stale.retain(|client| {
            let is_on = is_on(*client);
            if is_on == Some(false) {
                clients.remove(client);
            }
            is_on.is_none()
        });
    }

    /// The client has sent `CLIENT CACHING <word>`, and has the right to.
    pub fn give_caching(&mut self, client: u64, word: &[u8]) {
        let Some(tracker) = self.clients.get_mut(&client) else { return };
        if word.eq_ignore_ascii_case(if tracker.mode == Mode::OptIn { b"yes" } else { b"no" }) {
            tracker.caching = Caching::Given;
        }
    }

    /// To be called for each command, before anything else.
    pub fn arrives(&mut self, client: u64, name: &[u8], is_queuing: impl FnOnce() -> bool) {
        let Some(tracker) = self.clients.get_mut(&client) else { return };
        tracker.caching = match tracker.caching {
            Caching::Given if !name.eq_ignore_ascii_case(b"client") => Caching::InUse,
            Caching::InUse if !is_queuing() => Caching::NotGiven,
            caching => caching,
        };
    }

    /// Whether the client tracks keys, in another mode than `BCAST`. `is_on` asks the server.
    pub fn tracks(&self, client: u64, is_on: impl FnOnce() -> bool) -> bool {
        self.clients.get(&client).is_some_and(|tracker| tracker.mode != Mode::Broadcast)
            && (!self.stale.contains(&client) || is_on())
    }

    /// Whether a client that tracks keys does so for its present command.
    pub fn caches(&self, client: u64) -> bool {
        self.clients.get(&client).is_some_and(|tracker| match tracker.mode {
            Mode::OptIn => tracker.caching == Caching::InUse,
            Mode::OptOut => tracker.caching != Caching::InUse,
            mode => mode == Mode::All,
        })
    }

    /// The client has disconnected.
    pub fn forget(&mut self, client: u64) {
        self.clients.remove(&client);
        self.targets.remove(&client);
    }
}

/// Decides when all keys are invalidated.
#[derive(Default)]
pub struct Flushes {
    is_asked: bool,
    /// The last flush since the node has fallen behind.
    behind_us: Option<u64>,
}

impl Flushes {
    /// A cache may miss the invalidation of a reply.
    pub fn ask(&mut self) {
        self.is_asked = true;
    }

    pub fn is_due(&mut self, keeps_up: bool, now_us: u64) -> bool {
        let is_behind = !keeps_up && self.behind_us.is_none_or(|last_us| now_us >= last_us + REPEAT_US);
        self.behind_us = if is_behind { Some(now_us) } else { self.behind_us.filter(|_| !keeps_up) };
        std::mem::take(&mut self.is_asked) || is_behind
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::status::MemberStatus;

    #[test]
    fn a_mode_that_the_server_may_refuse_tracks_no_fewer_keys() {
        use Mode::{All, Broadcast, OptIn, OptOut};
        for (old, wanted, is_on, is_queued, expected) in [
            (All, OptIn, false, false, OptIn),
            (All, Broadcast, false, false, Broadcast),
            (Broadcast, All, true, false, Broadcast),
            (Broadcast, OptIn, true, true, All),
            (OptOut, Broadcast, true, false, OptOut),
            (OptOut, Broadcast, false, true, All),
            (OptOut, OptIn, true, false, All),
            (OptIn, OptIn, true, false, OptIn),
        ] {
            let mut trackers = Trackers::default();
            trackers.turn_on(7, old, false, false);
            trackers.turn_on(7, wanted, is_on, is_queued);
            assert_eq!(trackers.clients[&7].mode, expected, "{old:?} to {wanted:?}, {is_on}, {is_queued}");
        }
    }

    #[test]
    fn caching_holds_for_one_command_or_transaction() {
        for (mode, word) in [(Mode::OptIn, &b"yes"[..]), (Mode::OptOut, b"no")] {
            let mut trackers = Trackers::default();
            trackers.turn_on(7, mode, false, false);
            trackers.give_caching(7, word);
            let commands =
                [("client", false), ("multi", false), ("get", true), ("exec", true), ("get", false)];
            let are_special = commands.map(|(name, is_queuing)| {
                trackers.arrives(7, name.as_bytes(), || is_queuing);
                trackers.caches(7) == (mode == Mode::OptIn)
            });
            assert_eq!(are_special, [false, true, true, true, false], "{mode:?}");
        }
    }

    #[test]
    fn a_client_is_dropped_once_the_server_has_its_tracking_off() {
        let mut trackers = Trackers::default();
        trackers.turn_on(7, Mode::All, false, true);
        trackers.settle(|_| None);
        assert!(!trackers.tracks(7, || false) && !trackers.is_empty());
        trackers.settle(|_| Some(true));
        assert!(trackers.tracks(7, || false));
        trackers.mark_stale(7);
        trackers.settle(|_| Some(false));
        assert!(trackers.is_empty());
    }

    #[test]
    fn all_keys_are_invalidated_at_once_and_each_second_while_the_node_is_behind() {
        let mut flushes = Flushes::default();
        let turns =
            [(true, 0), (false, 1), (false, REPEAT_US), (false, REPEAT_US + 1), (true, REPEAT_US + 2)];
        assert_eq!(
            turns.map(|(keeps_up, us)| flushes.is_due(keeps_up, us)),
            [false, true, false, true, false]
        );
        assert!(flushes.is_due(false, REPEAT_US + 3));
        flushes.ask();
        assert_eq!([(); 2].map(|()| flushes.is_due(true, REPEAT_US + 4)), [true, false]);
    }

    #[test]
    fn a_node_keeps_up_while_it_hears_a_leader_and_executes_its_log() {
        let members = vec![MemberStatus { id: 1, ..MemberStatus::default() }];
        let mut sound = Status { leader_id: Some(1), members, ..Status::default() };
        sound.log.lag_ms = Some(MAX_LAG_MS);
        assert!(keeps_up(&sound));
        let problems: [fn(&mut Status); 4] = [
            |status| status.leader_id = None,
            |status| status.leader_is_silent = true,
            |status| status.trouble = "x".into(),
            |status| status.log.lag_ms = Some(MAX_LAG_MS + 1),
        ];
        for problem in problems {
            let mut status = sound.clone();
            problem(&mut status);
            assert!(!keeps_up(&status), "{status:?}");
        }
    }
}
