//! Decides when a node that is asked to stop has its turn. `commands/stop.rs` gathers the facts.
//!
//! A node *claims* the turn by the name of a connection to its own server, and then looks at each other member. It stops
//! only if no member has a claim, and the cluster serves without it and without all members that are not ready.
//!
//! * T1 A claim is made before the look, and lasts until the server has ended. So of two nodes that ask at once, one at
//!   least sees the other's claim, or sees the other gone.
//! * T2 A claim ends with its connection. So a node that never comes back holds no turn, and nothing is left to expire.
//! * T3 Of two nodes that see each other's claim, the one with the higher address withdraws. It looks on without a claim
//!   until the other has gone, because a claim that came and went could be there at each look of the other.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use crate::Result;

/// An election takes less. A cluster that has no leader for longer has no service to protect.
const LEADERLESS: Duration = Duration::from_secs(10);

/// What another member is doing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sight {
    Ready,
    Claims,
    Out,
}

/// The state of the cluster, as a waiting node has found it by asking each member once.
pub struct Look {
    pub voters: u64,
    pub has_leader: bool,
    /// The address of each other member, and what it is doing.
    pub sights: Vec<(String, Sight)>,
    /// `Ok` if the cluster would still serve without this node and without the members that are not ready. The error
    /// has the reason why it would not.
    pub serves_without: Result<()>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Stop {
        reason: String,
    },
    /// The node looks again at once, and this time with a claim.
    Claim,
    Wait {
        reason: String,
    },
}

/// The state of one node that waits for its turn. Its times are measured from the start of the wait.
#[derive(Default)]
pub struct Wait {
    address: String,
    patience: Duration,
    claims: bool,
    leader_seen: Duration,
    progress_seen: Duration,
    /// The members that have been seen out.
    awaited: BTreeSet<String>,
    returned: BTreeSet<String>,
}

impl Wait {
    pub fn new(address: String, patience: Duration) -> Wait {
        Wait { address, patience, ..Wait::default() }
    }

    /// Whether the node holds its claim from now on, and during its next look.
    pub fn claims(&self) -> bool {
        self.claims
    }

    pub fn judge(&mut self, look: &Look, now: Duration) -> Verdict {
        if look.voters < 3 {
            return Verdict::Stop { reason: "it is in no cluster that can ever spare a voter".into() };
        }
        let seen = |wanted| look.sights.iter().filter(move |(_, sight)| *sight == wanted).map(|(it, _)| it);
        let first_claim = seen(Sight::Claims).min();
        let is_first = first_claim.is_none_or(|other| *other > self.address);
        let has_claimed =
            mem::replace(&mut self.claims, is_first && look.has_leader && look.serves_without.is_ok());
        let reason = match (first_claim, &look.serves_without) {
            _ if !look.has_leader => "there is no leader".into(),
            (Some(other), _) => format!("{other} is stopping"),
            (None, Err(reason)) => reason.clone(),
            (None, Ok(())) if has_claimed => return Verdict::Stop { reason: "it is its turn".into() },
            (None, Ok(())) => return Verdict::Claim,
        };
        if look.has_leader {
            self.leader_seen = now;
        } else if now >= self.leader_seen + LEADERLESS {
            return Verdict::Stop { reason };
        }
        // Each member's first return renews the patience, so the last of several reboots waits long enough.
        self.awaited.extend(seen(Sight::Out).cloned());
        for member in seen(Sight::Ready).chain(seen(Sight::Claims)) {
            if self.awaited.contains(member) && self.returned.insert(member.clone()) {
                self.progress_seen = now;
            }
        }
        if now >= self.progress_seen + self.patience {
            let seconds = self.patience.as_secs();
            return Verdict::Stop { reason: format!("it has waited for {seconds} s, although {reason}") };
        }
        Verdict::Wait { reason }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(300);

    /// Where a simulated node is. A look takes one step for each other member, so the looks of nodes overlap.
    #[derive(Clone, PartialEq)]
    enum Stage {
        Looking(Vec<(String, Sight)>),
        Stopping,
        Down,
        Restarted,
    }

    fn sight_of(stage: &Stage, wait: &Wait) -> Sight {
        match stage {
            Stage::Looking(_) | Stage::Stopping if wait.claims() => Sight::Claims,
            Stage::Down => Sight::Out,
            _ => Sight::Ready,
        }
    }

    fn look(voters: usize, sights: Vec<(String, Sight)>) -> Look {
        let out = 1 + sights.iter().filter(|(_, sight)| *sight == Sight::Out).count();
        let serves_without = if 2 * out < voters { Ok(()) } else { Err("no majority would be left".into()) };
        Look { voters: voters as u64, has_leader: true, sights, serves_without }
    }

    fn next_stage(stages: &[Stage], node: usize, waits: &mut [Wait]) -> Stage {
        match stages[node].clone() {
            Stage::Looking(mut sights) if sights.len() + 1 < stages.len() => {
                let other = (node + 1 + sights.len()) % stages.len();
                sights.push((other.to_string(), sight_of(&stages[other], &waits[other])));
                Stage::Looking(sights)
            }
            Stage::Looking(sights) => match waits[node].judge(&look(stages.len(), sights), Duration::ZERO) {
                Verdict::Stop { .. } => Stage::Stopping,
                Verdict::Claim | Verdict::Wait { .. } => Stage::Looking(Vec::new()),
            },
            Stage::Stopping => Stage::Down,
            Stage::Down | Stage::Restarted => Stage::Restarted,
        }
    }

    proptest! {
        #[test]
        fn all_nodes_restart_and_a_majority_stays_up_in_any_order_of_their_steps(
            voters in 3..=5usize,
            order in prop::collection::vec(0..60usize, 0..300),
        ) {
            let mut stages = vec![Stage::Looking(Vec::new()); voters];
            let mut waits = Vec::from_iter((0..voters).map(|node| Wait::new(node.to_string(), PATIENCE)));
            for node in order.into_iter().chain(0..1000).map(|number| number % voters) {
                stages[node] = next_stage(&stages, node, &mut waits);
                let out = stages.iter().filter(|stage| matches!(stage, Stage::Stopping | Stage::Down)).count();
                prop_assert!(2 * out < voters);
            }
            prop_assert!(stages.iter().all(|stage| *stage == Stage::Restarted));
        }
    }

    #[test]
    fn only_the_first_return_of_a_member_renews_the_patience() {
        let mut wait = Wait::new("a".into(), PATIENCE);
        let mut stops_at = |seconds, b, c| {
            let look = look(3, vec![("b".into(), b), ("c".into(), c)]);
            matches!(wait.judge(&look, Duration::from_secs(seconds)), Verdict::Stop { .. })
        };
        assert!(!stops_at(0, Sight::Out, Sight::Claims));
        assert!(!stops_at(200, Sight::Ready, Sight::Out));
        assert!(!stops_at(400, Sight::Out, Sight::Out));
        assert!(!stops_at(499, Sight::Ready, Sight::Out));
        assert!(stops_at(500, Sight::Ready, Sight::Out));
    }

    #[test]
    fn node_stops_without_a_turn_after_ten_seconds_without_a_leader() {
        let mut wait = Wait::new("a".into(), PATIENCE);
        let leaderless = Look { has_leader: false, ..look(3, Vec::new()) };
        assert!(matches!(wait.judge(&leaderless, LEADERLESS / 2), Verdict::Wait { .. }));
        assert_eq!(
            wait.judge(&leaderless, LEADERLESS),
            Verdict::Stop { reason: "there is no leader".into() }
        );
    }
}
