//! Judges a write that fails or crashes on the servers that are fed it (`tests/other-module/src/defects.rs`).
//!
//! While its leader lives, the write must be kept, and no loss may be reported. If the leader is killed, the write must
//! be kept or be reported as lost, with its key. No server may crash twice at one write.

use crate::plan::Defect;
use crate::violation::{Result, Violation};

/// The beginning of the module's line in a server's log. The key and the defect follow.
const BREAKS: &str = "the other module breaks ";
/// More than a leader logs of one key.
const LARGE_BYTES: &str = "9000000";

/// Whether this log line announces a crash.
pub fn announces_crash(line: &str) -> bool {
    line.starts_with(BREAKS) && !line.ends_with("FAIL")
}

pub struct BrokenWrite {
    defect: Defect,
    pub key: String,
}

/// What the cluster says when it has converged again.
pub struct Outcome {
    /// The last byte of the key.
    pub last_byte: String,
    /// The reply to `RAFT.STATUS`.
    pub status: String,
    pub logs: Vec<String>,
}

impl BrokenWrite {
    /// `id` distinguishes this write from the run's others.
    pub fn new(defect: Defect, id: u64) -> BrokenWrite {
        BrokenWrite { defect, key: format!("defect:{id:016x}") }
    }

    /// The command that prepares the key, and the write itself.
    pub fn commands(&self) -> [Vec<&str>; 2] {
        let (offset, how) = match self.defect {
            Defect::Fails => ("0", "FAIL"),
            Defect::FailsOnLargeKey => (LARGE_BYTES, "FAIL"),
            Defect::Crashes => ("0", "CRASH"),
            Defect::Asserts => ("0", "ASSERT"),
        };
        [vec!["SETRANGE", &self.key, offset, "a"], vec!["OTHER.BREAK", &self.key, "b", how]]
    }

    /// Returns the number of the loss that was reported, if any.
    ///
    /// # Errors
    /// When the outcome breaks a rule above.
    pub fn judge(&self, outcome: &Outcome, was_leader_lost: bool) -> Result<Option<String>> {
        let failed = |what: &str| {
            Err(Violation::Defect(format!("{:?} on {}: {what}: {}", self.defect, self.key, outcome.status)))
        };
        let crashes =
            |log: &String| log.lines().filter(|it| announces_crash(it) && it.contains(&self.key)).count();
        let loss = outcome.status.rsplit_once("ACKNOWLEDGE ").and_then(|(_, rest)| rest.split(' ').next());
        match (outcome.last_byte == "b", loss) {
            _ if outcome.logs.iter().any(|log| crashes(log) > 1) => failed("a server has crashed twice"),
            (_, Some(_)) if !was_leader_lost => failed("a loss is reported, although the leader had the key"),
            (false, _) if loss.is_none() || !outcome.status.contains(&self.key) => {
                failed("the answered write is lost, and its key is not named")
            }
            _ => Ok(loss.map(String::from)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_may_be_lost_only_with_its_leader_and_with_a_report() {
        let write = BrokenWrite::new(Defect::Crashes, 1);
        let (report, crash) =
            (format!("{} ACKNOWLEDGE 7", write.key), format!("{BREAKS}{} by CRASH\n", write.key));
        for (last_byte, status, crashes, was_leader_lost, is_right) in [
            ("b", "", 1, false, true),
            ("b", "", 2, false, false),
            ("a", "", 1, true, false),
            ("a", "other ACKNOWLEDGE 7", 1, true, false),
            ("a", &report, 1, true, true),
            ("a", &report, 1, false, false),
        ] {
            let outcome = Outcome {
                last_byte: last_byte.into(),
                status: status.into(),
                logs: vec![crash.repeat(crashes)],
            };
            assert_eq!(
                write.judge(&outcome, was_leader_lost).is_ok(),
                is_right,
                "{last_byte} {status} {crashes}"
            );
        }
    }
}
