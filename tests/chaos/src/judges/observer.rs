//! Looks at all nodes all the time: who leads, and that no term has two leaders. After each rollback it has the datasets
//! compared, before a restart or a later write can mend a wrong one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::effects::{
    Counts, ENDORSED, EVICTED, FORWARDED, FULL_ROLLBACKS, PARTIAL_ROLLBACKS, RECOVERED, ROLLBACKS_COMPARED,
};
use crate::roster::Roster;
use crate::threads::{Worker, lock};
use crate::violation::Violation;
use cluster::parse_info;

const PERIOD: Duration = Duration::from_millis(120);
/// A node that takes longer is passed over.
const PATIENCE: Duration = Duration::from_millis(200);
const COMPARISON_PATIENCE: Duration = Duration::from_secs(2);

/// What has been seen so far.
#[derive(Default)]
pub struct View {
    /// The leader of each term, by its id.
    leaders: BTreeMap<u64, u64>,
    /// The id of each node that has one.
    pub ids: BTreeMap<usize, u64>,
    /// Who said last that it leads.
    pub leader: Option<usize>,
    /// The counters of each node's process, when it was last asked.
    counters: BTreeMap<(usize, &'static str), u64>,
    /// Their sums over all nodes and restarts.
    pub sums: Counts,
    violation: Option<Violation>,
}

impl View {
    /// How often another node, or the same one again, has come to lead.
    pub fn leader_changes(&self) -> u64 {
        (self.leaders.len() as u64).saturating_sub(1)
    }

    fn rollbacks(&self) -> u64 {
        [PARTIAL_ROLLBACKS, FULL_ROLLBACKS].iter().filter_map(|kind| self.sums.get(kind)).sum()
    }

    /// The leader and the number of rollbacks so far, unless the datasets were compared after all of them.
    fn due_comparison(&self) -> Option<(usize, u64)> {
        let compared = self.sums.get(ROLLBACKS_COMPARED).copied().unwrap_or(0);
        self.leader.zip(Some(self.rollbacks()).filter(|rollbacks| *rollbacks > compared))
    }

    /// Takes the reply of a `RAFT.DEBUG DIGEST` that was sent after so many rollbacks. It counts only if no node is missing.
    fn note_comparison(&mut self, rollbacks: u64, reply: &str) {
        let words: Vec<&str> = reply.split(' ').collect();
        if matches!(words[..], [equal, "of", all, "nodes", "agree", ..] if equal == all) {
            self.sums.insert(ROLLBACKS_COMPARED, rollbacks);
        } else if reply.contains(" at entry ") && reply.contains("differ") {
            self.violation.get_or_insert(Violation::Rollback(reply.into()));
        }
    }

    fn note(&mut self, node: usize, text: &str) {
        let info = parse_info(text);
        let number = |name: &str| info.get(name).and_then(|value| value.parse::<u64>().ok());
        let (Some(id), Some(term)) = (number("raft_node_id"), number("raft_current_term")) else { return };
        if id == 0 {
            return;
        }
        self.ids.insert(node, id);
        for (field, effect) in [
            ("raft_proxy_reqs", FORWARDED),
            ("raft_proxy_recovered_reqs", RECOVERED),
            ("raft_endorsed_batches", ENDORSED),
            ("evicted_keys", EVICTED),
            ("raft_partial_rollbacks", PARTIAL_ROLLBACKS),
            ("raft_full_rollbacks", FULL_ROLLBACKS),
        ] {
            let count = number(field).unwrap_or(0);
            let before = self.counters.insert((node, effect), count).unwrap_or(0);
            // A process that was started again counts anew.
            *self.sums.entry(effect).or_default() += count.checked_sub(before).unwrap_or(count);
        }
        if info.get("raft_role").is_none_or(|role| role != "leader") {
            return;
        }
        let first = *self.leaders.entry(term).or_insert(id);
        if first != id {
            self.violation.get_or_insert(Violation::TwoLeaders { term, first, second: id });
        }
        if self.leaders.keys().next_back() == Some(&term) {
            self.leader = Some(node);
        }
    }
}

fn look(roster: &Roster, view: &Mutex<View>, patience: Duration) {
    for (node, port) in roster.ports().into_iter().enumerate() {
        if let Some(reply) = roster.ask(port, "INFO raft stats", patience) {
            lock(view).note(node, &reply.text());
        }
    }
}

/// The threads that look and compare, until it is dropped.
pub struct Observer {
    view: Arc<Mutex<View>>,
    workers: [Worker<()>; 2],
}

impl Observer {
    pub fn start(roster: Roster) -> Observer {
        let view = Arc::<Mutex<View>>::default();
        let seen = Arc::clone(&view);
        let (judged, asked) = (Arc::clone(&view), roster.clone());
        let comparing = Worker::start(move |goes_on| {
            while goes_on() {
                let due = lock(&judged).due_comparison();
                if let Some((leader, rollbacks)) = due {
                    let reply = asked.ask(asked.ports()[leader], "RAFT.DEBUG DIGEST", COMPARISON_PATIENCE);
                    reply.iter().for_each(|reply| lock(&judged).note_comparison(rollbacks, &reply.text()));
                }
                std::thread::sleep(3 * PERIOD);
            }
        });
        let looking = Worker::start(move |goes_on| {
            while goes_on() {
                look(&roster, &seen, PATIENCE);
                std::thread::sleep(PERIOD);
            }
        });
        Observer { view, workers: [looking, comparing] }
    }

    /// Looks once more, with patience. A rollback may come in the last moment of a run, when the periodic looks of a
    /// busy machine pass its node over.
    pub fn look_again(&self, roster: &Roster) {
        look(roster, &self.view, COMPARISON_PATIENCE);
    }

    /// Freezes the view. The observer opens no more connections.
    pub fn stop_looking(&self) {
        self.workers.iter().for_each(Worker::ask_to_stop);
    }

    pub fn view(&self) -> MutexGuard<'_, View> {
        lock(&self.view)
    }

    /// # Errors
    /// When what was seen may not be.
    pub fn check(&self) -> Result<(), Violation> {
        self.view().violation.clone().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_leaders_of_a_term_are_noticed_and_one_after_the_other_is_fine() {
        let said = |id: u64, term: u64, role: &str| {
            format!("raft_node_id:{id}\r\nraft_current_term:{term}\r\nraft_role:{role}\r\n")
        };
        let mut view = View::default();
        view.note(0, &said(7, 1, "leader"));
        view.note(1, &said(8, 2, "leader"));
        view.note(2, &said(9, 2, "follower"));
        view.note(0, &said(7, 1, "leader"));
        assert!(view.violation.is_none() && view.leader == Some(1) && view.leader_changes() == 1);
        view.note(2, &said(9, 2, "leader"));
        assert!(matches!(view.violation, Some(Violation::TwoLeaders { term: 2, first: 8, second: 9 })));
    }

    #[test]
    fn a_rollback_is_compared_until_all_nodes_have_taken_part() {
        let mut view = View::default();
        view.note(
            1,
            "raft_node_id:7\r\nraft_current_term:1\r\nraft_role:leader\r\nraft_partial_rollbacks:2\r\n",
        );
        view.note_comparison(2, "2 of 3 nodes agree at entry 9");
        assert_eq!(view.due_comparison(), Some((1, 2)));
        view.note_comparison(2, "3 of 3 nodes agree at entry 9");
        assert!(view.due_comparison().is_none() && view.violation.is_none());
        view.note_comparison(2, "ERR the dataset of node 3 differs at entry 9: it will be replaced");
        assert!(matches!(view.violation, Some(Violation::Rollback(_))));
    }

    #[test]
    fn what_is_forwarded_is_counted_over_restarts() {
        let mut view = View::default();
        for count in [0, 5, 7, 2] {
            view.note(0, &format!("raft_node_id:7\r\nraft_current_term:1\r\nraft_proxy_reqs:{count}\r\n"));
        }
        assert_eq!(view.sums[FORWARDED], 9);
    }
}
