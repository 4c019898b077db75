//! What a node is doing about restores. It has one plan at a time, and a plan is carried out at most once.

use crate::key_set::KeySet;

/// `RAFT.RESTORE KEPT` keeps at most `MAX_KEPT_BYTES` of keys, and shows them one page at a time.
const MAX_KEPT_BYTES: usize = 64 << 20;
const KEPT_PER_PAGE: usize = 10_000;

/// Keys, each with its database.
pub type KeyList = Vec<(u32, Vec<u8>)>;

/// The first keys of the set, for [`RestoreState::set_kept`].
pub fn first_keys(keys: &KeySet) -> KeyList {
    let mut bytes = 0;
    let fits = |(_, key): &(u32, &[u8])| {
        bytes += key.len() + size_of::<(u32, Vec<u8>)>();
        bytes <= MAX_KEPT_BYTES
    };
    keys.iter().take_while(fits).map(|(database, key)| (database, key.into())).collect()
}

/// The state between the main thread and the workers. `W` wakes the worker of a plan: dropping it discards the plan.
pub struct RestoreState<W> {
    phase: Phase<W>,
    /// The last reply, or what is being done.
    text: String,
    /// The keys that the last plan or restore has left out, if it had `KEEP-LATER`.
    kept: Option<KeyList>,
}

enum Phase<W> {
    Idle,
    /// The id is that of the worker, which may be one that was cancelled.
    Planning(String),
    Planned {
        id: String,
        user: Vec<u8>,
        worker: W,
    },
    Restoring(String),
}

impl<W> Default for RestoreState<W> {
    fn default() -> Self {
        RestoreState {
            phase: Phase::Idle,
            text: "No restore was planned at this node since it started.".into(),
            kept: None,
        }
    }
}

impl<W> RestoreState<W> {
    pub fn status(&self) -> String {
        let state = match self.phase {
            Phase::Idle => "idle",
            Phase::Planning(_) => "planning",
            Phase::Planned { .. } => "planned",
            Phase::Restoring(_) => "restoring",
        };
        format!("state: {state}\n{}", self.text)
    }

    /// Whether worker `id` is still wanted.
    pub fn wants(&self, wanted: &str) -> bool {
        matches!(&self.phase, Phase::Planning(id) | Phase::Planned { id, .. } | Phase::Restoring(id) if id == wanted)
    }

    /// Whether the status is a plan, which names keys.
    pub fn has_plan(&self) -> bool {
        matches!(self.phase, Phase::Planned { .. })
    }

    pub fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    /// A new plan replaces one that was not confirmed.
    pub fn begin(&mut self, id: &str) -> Result<(), String> {
        if matches!(self.phase, Phase::Planning(_) | Phase::Restoring(_)) {
            return Err("this node is busy with another restore: see RAFT.RESTORE STATUS".into());
        }
        (self.phase, self.text) = (Phase::Planning(id.into()), String::new());
        self.kept = None;
        Ok(())
    }

    pub fn report(&mut self, id: &str, text: &str) {
        if self.wants(id) {
            self.text = text.into();
        }
    }

    pub fn set_kept(&mut self, id: &str, keys: KeyList) {
        if self.wants(id) {
            self.kept = Some(keys);
        }
    }

    pub fn kept(&self, offset: usize) -> Result<KeyList, String> {
        let keys = self.kept.as_ref().ok_or("this node has no plan or restore with KEEP-LATER")?;
        Ok(keys.iter().skip(offset).take(KEPT_PER_PAGE).cloned().collect())
    }

    /// Returns `false` if the plan was cancelled meanwhile.
    pub fn offer(&mut self, id: &str, user: Vec<u8>, worker: W, text: &str) -> bool {
        let is_wanted = self.wants(id);
        if is_wanted {
            (self.phase, self.text) = (Phase::Planned { id: id.into(), user, worker }, text.into());
        }
        is_wanted
    }

    pub fn confirm(&mut self, wanted: &str, caller: &[u8]) -> Result<W, String> {
        match std::mem::replace(&mut self.phase, Phase::Restoring(wanted.into())) {
            Phase::Planned { id, user, worker } if id == wanted && user == caller => Ok(worker),
            other => {
                self.phase = other;
                Err(format!(
                    "this user has no plan {wanted} at this node: a plan is confirmed once, where it was made, and before \
                     it expires or another is made; see RAFT.RESTORE STATUS"
                ))
            }
        }
    }

    pub fn cancel(&mut self) -> Result<(), String> {
        match self.phase {
            Phase::Idle => return Err("there is no plan at this node".into()),
            Phase::Restoring(_) => {
                return Err("the restore is confirmed: wait for its end, and undo it".into());
            }
            _ => (self.phase, self.text) = (Phase::Idle, "The plan was cancelled.".into()),
        }
        Ok(())
    }

    /// Discards plan `id` unless it is confirmed.
    pub fn expire(&mut self, id: &str) {
        if self.has_plan() {
            self.end(id, "The plan has expired.");
        }
    }

    pub fn end(&mut self, id: &str, text: &str) {
        if self.wants(id) {
            (self.phase, self.text) = (Phase::Idle, text.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned() -> RestoreState<u8> {
        let mut state = RestoreState::default();
        state.begin("a").unwrap();
        assert!(state.begin("b").is_err() && state.confirm("a", b"ann").is_err());
        assert!(state.offer("a", b"ann".to_vec(), 7, "plan"));
        state
    }

    #[test]
    fn a_plan_is_confirmed_once_and_by_its_user() {
        let mut state = planned();
        assert!(state.confirm("b", b"ann").is_err() && state.confirm("a", b"bob").is_err());
        assert_eq!(state.confirm("a", b"ann"), Ok(7));
        state.expire("a");
        assert!(state.confirm("a", b"ann").is_err() && state.cancel().is_err() && state.begin("b").is_err());
        state.end("a", "done");
        assert_eq!(state.status(), "state: idle\ndone");
    }

    #[test]
    fn a_plan_that_is_gone_cannot_be_confirmed() {
        let ends: [fn(&mut RestoreState<u8>); 3] =
            [|state| state.expire("a"), |state| state.cancel().unwrap(), |state| state.begin("b").unwrap()];
        for end in ends {
            let mut state = planned();
            end(&mut state);
            assert!(state.confirm("a", b"ann").is_err() && !state.wants("a"));
        }
    }

    #[test]
    fn a_cancelled_worker_does_not_disturb_the_next() {
        let mut state = RestoreState::default();
        state.begin("a").and_then(|()| state.cancel()).and_then(|()| state.begin("b")).unwrap();
        assert!(!state.offer("a", Vec::new(), 7, "plan"));
        state.end("a", "cancelled");
        assert_eq!(state.status(), "state: planning\n");
    }
}
