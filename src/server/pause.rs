//! Native commands that arrive on a leader during `CLIENT PAUSE`.
//!
//! The server postpones such a command after the filter has seen it, and executes it unseen when the pause ends. That is at the end
//! of a turn, before the module's callback and before the server writes to its clients. So the callback finds out who was resumed,
//! and the gate holds these clients afterwards. The module does not know which commands a pause postpones, as that depends on the
//! flags of scripts: it registers each, and forgets those that have run at once.
//!
//! Invariant: a client is held in every batch in which its postponed command may have run.

use std::collections::BTreeMap;

/// How a postponed command ends if the leadership does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The client gets the redirection for this slot.
    Redirect(u16),
    /// The client is disconnected, because its next commands would run outside of their transaction.
    Disconnect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The command came in this turn, whose batch holds its client.
    Arrived,
    Postponed,
    /// The wait was over at the end of the last turn. If it ended late in that turn, the command runs in this one.
    Resumed,
}

struct Command {
    stage: Stage,
    ending: Ending,
    has_script: bool,
}

/// The commands that the server may have postponed, by client.
#[derive(Default)]
pub struct Postponed(BTreeMap<u64, Command>);

impl Postponed {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Registers a command that the filter has left to the paused server.
    pub fn add(&mut self, client: u64, ending: Ending, has_script: bool) {
        self.0.insert(client, Command { stage: Stage::Arrived, ending, has_script });
    }

    /// The client has sent another command, or has left. Returns whether it must be held for the one before.
    pub fn remove(&mut self, client: u64) -> bool {
        self.0.remove(&client).is_some_and(|command| command.stage != Stage::Arrived)
    }

    /// Whether the server may begin a script that the filter does not see.
    pub fn has_script(&self) -> bool {
        self.0.values().any(|command| command.has_script)
    }

    /// Whether a command may still run although its pause is over. The gate must not be sealed then.
    pub fn are_resuming(&self) -> bool {
        self.0.values().any(|command| command.stage == Stage::Resumed)
    }

    /// The clients to hold before the server writes in the middle of a turn.
    pub fn resumed(&self, is_blocked: impl Fn(u64) -> bool) -> Vec<u64> {
        let has_waited = self.0.iter().filter(|(_, command)| command.stage != Stage::Arrived);
        has_waited.map(|(client, _)| *client).filter(|client| !is_blocked(*client)).collect()
    }

    /// Returns the clients to hold in the batch of this turn. While [`Self::are_resuming`], another turn must follow at once.
    pub fn end_turn(&mut self, is_paused: bool, is_blocked: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut resumed = Vec::new();
        self.0.retain(|client, command| {
            if is_paused && is_blocked(*client) {
                command.stage = Stage::Postponed;
                return true;
            }
            if is_paused && command.stage == Stage::Arrived {
                return false;
            }
            resumed.push(*client);
            std::mem::replace(&mut command.stage, Stage::Resumed) != Stage::Resumed
        });
        resumed
    }

    /// Gives all commands up, because the gate will be closed when the pause ends.
    pub fn take(&mut self) -> Vec<(u64, Ending)> {
        std::mem::take(&mut self.0).into_iter().map(|(client, command)| (client, command.ending)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_clients(clients: u64) -> Postponed {
        let mut postponed = Postponed::default();
        (1..=clients).for_each(|client| postponed.add(client, Ending::Disconnect, client == 1));
        postponed
    }

    #[test]
    fn a_command_is_held_in_both_turns_in_which_it_may_run() {
        let mut postponed = with_clients(2);
        assert_eq!(postponed.resumed(|_| false), [], "the open batch holds both");
        assert_eq!(postponed.end_turn(true, |client| client == 1), [], "2 has run at once");
        assert_eq!(postponed.end_turn(true, |_| true), []);
        assert!(postponed.has_script() && !postponed.are_resuming());
        assert_eq!(postponed.resumed(|_| false), [1]);
        assert_eq!(postponed.end_turn(false, |_| false), [1]);
        assert!(postponed.are_resuming());
        assert_eq!(postponed.end_turn(false, |_| false), [1]);
        assert!(postponed.is_empty());
    }

    #[test]
    fn a_pause_that_ends_in_the_turn_of_the_command_may_have_postponed_it() {
        let mut postponed = with_clients(1);
        assert_eq!(postponed.end_turn(false, |_| false), [1]);
        assert_eq!(postponed.end_turn(true, |_| true), [], "another pause has caught it");
        assert_eq!(postponed.end_turn(true, |_| false), [1], "a milder pause has let it run");
    }

    #[test]
    fn the_next_command_of_a_client_shows_that_the_postponed_one_has_run() {
        let mut postponed = with_clients(2);
        assert!(!postponed.remove(1), "it is held already");
        assert_eq!(postponed.end_turn(true, |_| true), []);
        assert!(postponed.remove(2) && postponed.is_empty());
    }
}
