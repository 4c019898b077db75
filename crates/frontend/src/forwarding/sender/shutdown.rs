//! Ends forwarding before this node stops, so that the leader executes no command whose reply is not passed on (P5).

use super::Sender;
use super::transaction::Verb;
use crate::command_table::Class;
use crate::forwarding::host::{Effect, Handles, Host};
use redisraft_model::bridge::ToLinks;
use std::time::Duration;

/// A shutdown ends a blocking command that has been at the leader for longer than this.
const BLOCKED_AFTER: Duration = Duration::from_millis(200);

/// A shutdown goes on forwarding for this long after the reply to a blocking command. A queue's worker records the job
/// that it has popped with its next command, and Celery drops the job if that fails.
const FOLLOW_UP: Duration = Duration::from_millis(200);

/// The new commands that are not forwarded, because of a shutdown.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Withheld {
    #[default]
    None,
    Blocking,
    All,
}

#[derive(Default)]
pub(super) struct Shutdown {
    withheld: Withheld,
    /// When a blocking command last came back from the leader.
    unblocked_at: Option<Duration>,
}

impl Shutdown {
    pub fn withholds(&self, class: Class) -> bool {
        match self.withheld {
            Withheld::None => false,
            Withheld::Blocking => matches!(class, Class::Blocking { .. }),
            Withheld::All => true,
        }
    }

    pub fn note_unblocked(&mut self, now: Duration) {
        self.unblocked_at = Some(now);
    }

    /// See [`FOLLOW_UP`].
    fn expects_follow_up(&self, now: Duration) -> bool {
        self.unblocked_at.is_some_and(|at| now < at + FOLLOW_UP)
    }
}

impl<H: Handles> Sender<H> {
    /// Withholds new commands for a shutdown, and returns whether the earlier ones are answered. Blocking commands are
    /// ended, because otherwise the leader could pop an element for a node that exits before delivering it. `is_late`:
    /// no time is left for [`FOLLOW_UP`].
    pub fn drain(&mut self, host: &mut impl Host<H>, is_late: bool) -> bool {
        let (mut is_drained, mut may_follow_up) = (true, self.shutdown.expects_follow_up(host.now()));
        for client in self.clients.values_mut() {
            let Some(first) = client.pipeline.first().filter(|first| !first.is_withheld) else { continue };
            is_drained = false;
            may_follow_up |= first.verb == Verb::Block;
            let is_blocked =
                first.verb == Verb::Block && client.attempts.since_sent(host.now()) >= BLOCKED_AFTER;
            // A command in doubt has no connection to end.
            let is_open = |connection: &u64| self.connections.carries(*connection, client.batch);
            if let Some(connection) = client.connection.filter(|it| is_blocked && is_open(it)) {
                client.is_hung_up = true;
                self.connections.spend(connection);
                host.carry_out(Effect::TellRaft(ToLinks::HangUp { client: connection }));
            }
        }
        may_follow_up &= !is_late;
        if self.shutdown.withheld != Withheld::All {
            self.shutdown.withheld = if may_follow_up { Withheld::Blocking } else { Withheld::All };
        }
        is_drained && !may_follow_up
    }

    /// Whether a shutdown has anything to wait for.
    pub fn has_work(&self, host: &impl Host<H>) -> bool {
        self.outstanding() > 0 || self.shutdown.expects_follow_up(host.now())
    }

    /// The shutdown was aborted.
    pub fn resume(&mut self) {
        self.shutdown.withheld = Withheld::None;
        for client in self.clients.values_mut() {
            client.pipeline.commands().for_each(|command| command.is_withheld = false);
        }
    }
}
