//! What must hold after each step, and at the end.

use std::sync::atomic::Ordering::SeqCst;

use cluster::Value;
use cluster::load::Report;

use super::node::{DUMPED, RECEIVING};
use super::steps::size;
use super::{Outcome, Run, WITNESS, ensure};

/// The most bytes of snapshots for a byte of writes: dumped by a node, and fetched by the witness.
const MOST_DUMPED: f64 = 1.5;
const MOST_FETCHED: f64 = 2.0;
/// So many of the keys that nobody has written are read at the end.
const COLD_SAMPLE: u64 = 2000;

impl Run {
    /// Since the last call there was no election but the run's own, and no two nodes had a child at once.
    pub(super) fn check_calm(&mut self) -> Outcome {
        let terms = self.nodes.iter().filter_map(|node| node.number("raft", "raft_current_term").ok());
        let term = terms.max().ok_or("no node answers")?;
        let expected = std::mem::replace(&mut self.term, term);
        let doubles = std::mem::take(&mut *self.shared.double_forks.lock().expect("the watcher"));
        let at: Vec<u64> = doubles.iter().map(|time| (*time - self.began).as_secs()).collect();
        let verdicts = [
            ensure(
                term <= expected,
                format!("an election that the run did not cause: term {expected} to {term}"),
            ),
            ensure(at.is_empty(), format!("two forks at once, at the seconds {at:?}")),
        ];
        let failures: Vec<String> = verdicts.into_iter().filter_map(Result::err).collect();
        ensure(failures.is_empty(), failures.join("; "))
    }

    pub(super) fn check_dumps(&mut self) -> Outcome {
        let written = self.shared.written_bytes.load(SeqCst);
        let share = |place: usize, words| {
            let bytes: u64 = self.nodes[place].logged_bytes(words).iter().sum();
            bytes.saturating_sub(self.asked_bytes[place]) as f64 / written as f64
        };
        let (dumped, fetched) = (share(0, DUMPED).max(share(1, DUMPED)), share(WITNESS, RECEIVING));
        let [first, second, witness] = self.shared.most_disk_bytes.each_ref().map(|most| most.load(SeqCst));
        let most = format!("{}; {}", size(first.max(second)), size(witness));
        self.row("most disk of a node; of the witness", most, None);
        let shares = format!("{dumped:.2}; {fetched:.2}, over {}", size(written));
        self.row("bytes dumped for a byte of writes; fetched by the witness", shares, None);
        ensure(dumped > 0.0, "no node has logged a dump that the log's growth has caused")?;
        let failure = format!("for a byte of writes {dumped:.2} were dumped, and {fetched:.2} fetched");
        ensure(dumped <= MOST_DUMPED && fetched <= MOST_FETCHED, failure)
    }

    /// The servers' own digests. Both nodes fork for them at once, so the watcher must have ended.
    pub(super) fn check_datasets(&mut self) -> Outcome {
        let (leader, follower) = self.settled_roles()?;
        self.wait_current(follower, leader)?;
        self.say(&self.nodes[leader].call(&["RAFT.STATUS"])?.array().iter().fold(String::new(), add_line));
        let mut answer = Ok(Value::Nil);
        self.wait("the digests", |run| {
            answer = run.nodes[leader].call(&["RAFT.DEBUG", "DIGEST"]);
            // A node that has just begun a snapshot gives no digest.
            answer.as_ref().err().filter(|error| error.contains("try again")).cloned().map_or(Ok(true), Err)
        })?;
        let answer = answer?.text();
        self.say(&answer);
        ensure(answer.starts_with("2 of 2 nodes agree"), answer)
    }

    /// Each hot key has the value of its last write, and the others have that of the dump.
    pub(super) fn check_values(&mut self, place: usize) -> Outcome {
        let (dataset, writes) = (&self.dataset, self.shared.writes.load(SeqCst));
        let hot = (writes.saturating_sub(dataset.hot_keys())..writes).map(|number| dataset.write(number));
        let cold = (dataset.hot_keys()..dataset.keys).step_by((dataset.keys / COLD_SAMPLE).max(1) as usize);
        let expected: Vec<_> = hot.chain(cold.map(|number| dataset.initial(number))).collect();
        let node = &self.nodes[place];
        for part in expected.chunks(50) {
            let mut words = vec!["RAFT.DEBUG", "EXEC", "MGET"];
            words.extend(part.iter().map(|(key, _)| key.as_str()));
            for ((key, value), found) in part.iter().zip(node.call(&words)?.array()) {
                ensure(
                    *found == Value::from(*value),
                    format!("node {} has lost the value of {key}", node.name),
                )?;
            }
        }
        let keys = node.call(&["RAFT.DEBUG", "EXEC", "DBSIZE"])?.integer() as u64;
        ensure(keys > dataset.keys, format!("node {} has only {keys} keys", node.name))
    }

    /// No answered write of the counting clients is lost, doubled or out of order.
    pub(super) fn check_account(&mut self, place: usize, account: &Report) -> Outcome {
        let mut connection = self.nodes[place].connect()?;
        account.verify(&mut |command| {
            connection.call(&[&["RAFT.DEBUG", "EXEC"], command].concat()).expect("a reply")
        });
        ensure(account.answered() > 0, "none was answered")
    }
}

fn add_line(text: String, line: &Value) -> String {
    format!("{text}\n{line}")
}
