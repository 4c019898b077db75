//! Finds the commands of the feed that fail. `node/replication/failures/` mends the dataset.
//!
//! The server goes on after such an error, and only counts it. So the count is compared before each command, and at the
//! end of each chunk. A transaction fails as a whole, because its commands pass the filter only when they are queued.
//!
//! Invariant: from a failure until the feed says that it is settled, the dataset is *in doubt*. No read, dump, digest
//! or `RAFT.APPLIED` counts meanwhile.

use redisraft_consensus::Index;
use redisraft_model::bridge::{Bridge, ToNode};
use redisraft_model::dataset::failures::{Cause, Failure, Report, Span};
use std::cell::{Cell, RefCell};

/// The server that executes the feed.
pub trait Host {
    /// How many commands of the feed have failed. The number never decreases.
    fn replicated_errors(&self) -> u64;
}

/// A command of the feed, as far as its errors are concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fed {
    Multi,
    Exec,
    /// This server lacks the command.
    Unknown,
    /// A `SELECT` of a database that this server lacks.
    OtherDatabase,
    Other,
}

/// The commands that the server is executing or queueing.
#[derive(Clone, Copy)]
struct Running {
    span: Span,
    /// What a failure would be put down to.
    cause: Cause,
    is_queued: bool,
    /// The count of errors up to which the span has not failed.
    allowed_errors: u64,
}

#[derive(Default)]
pub struct FeedErrors {
    running: Cell<Option<Running>>,
    /// The failures since the last chunk.
    unreported: RefCell<Vec<Failure>>,
    /// The failures since the dataset was loaded, and how many of them are settled.
    failures: Cell<u64>,
    settled: Cell<u64>,
}

impl FeedErrors {
    /// Called before the server loads another dataset.
    pub fn reset(&self) {
        self.running.take();
        self.unreported.take();
        self.failures.take();
        self.settled.take();
    }

    /// Called before the server takes a command of the feed. Returns the span that it executes now, if it does not only
    /// queue the command.
    #[inline]
    pub fn before(&self, host: &impl Host, command: Fed, span: Span) -> Option<Span> {
        let mut running = match self.running.get() {
            // After a lost connection a transaction begins again.
            Some(running) if running.is_queued && command != Fed::Multi => running,
            _ => {
                let allowed_errors = self.end_span(host);
                Running { span, cause: Cause::Error, is_queued: command == Fed::Multi, allowed_errors }
            }
        };
        running.span.last = span.last;
        match command {
            Fed::Exec => running.is_queued = false,
            Fed::Unknown => running.cause = running.cause.max(Cause::NoCommand),
            Fed::OtherDatabase => running.cause = Cause::NoDatabase,
            Fed::Multi | Fed::Other => {}
        }
        self.running.set(Some(running));
        (!running.is_queued).then_some(running.span)
    }

    /// `RAFT.EFFECT ERRORS`: the leader has had so many errors in the running transaction too.
    pub fn expect(&self, errors: u64) {
        self.running.update(|running| {
            running.map(|it| Running { allowed_errors: it.allowed_errors.saturating_add(errors), ..it })
        });
    }

    /// `RAFT.EFFECT SKIPPED`: the running command stands for a span that the feed has left out.
    pub fn skipped(&self) {
        if let Some(Running { span, .. }) = self.running.take() {
            self.fail(Failure { span, cause: Cause::Skipped });
        }
    }

    /// Returns the count of errors.
    #[inline]
    fn end_span(&self, host: &impl Host) -> u64 {
        let errors = host.replicated_errors();
        if let Some(Running { span, cause, is_queued: false, allowed_errors }) = self.running.take()
            && errors > allowed_errors
        {
            self.fail(Failure { span, cause });
        }
        errors
    }

    #[cold]
    fn fail(&self, failure: Failure) {
        self.unreported.borrow_mut().push(failure);
        self.failures.update(|count| count + 1);
    }

    /// `RAFT.APPLIED index [settled]`. Returns whether the dataset is that of entry `index`.
    pub fn applied(&self, host: &impl Host, bridge: &Bridge, index: Index, settled: Option<u64>) -> bool {
        self.end_span(host);
        self.settled.update(|before| settled.unwrap_or(before));
        match self.is_in_doubt() {
            true => {
                let failures = self.unreported.take();
                bridge.tell_raft(ToNode::Failures(Report::Executed { through: index, failures }))
            }
            false => bridge.set_applied(index),
        }
        !self.is_in_doubt()
    }

    pub fn is_in_doubt(&self) -> bool {
        self.failures.get() > self.settled.get()
    }
}

/// Whether a command of the feed can be left out if `rename-command` has removed it. A server without `SELECT` never
/// leaves database 0. `word` returns a word by its position.
pub fn is_dispensable<'w>(word: impl Fn(usize) -> Option<&'w [u8]>) -> bool {
    let is = |wanted: &[u8]| word(0).is_some_and(|name| name.eq_ignore_ascii_case(wanted));
    is(b"ping") || is(b"select") && word(1) == Some(b"0")
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::bridge::ToRaft;

    struct Server {
        errors: Cell<u64>,
        feed: FeedErrors,
        bridge: Bridge,
    }

    impl Host for Server {
        fn replicated_errors(&self) -> u64 {
            self.errors.get()
        }
    }

    impl Server {
        fn new() -> Server {
            let bridge = Bridge::new(Box::new(|| {}), Box::new(|| {}));
            Server { errors: Cell::new(5), feed: FeedErrors::default(), bridge }
        }

        /// Feeds a command at `offset` of entry 9, which has so many errors.
        fn run(&self, command: Fed, offset: usize, errors: u64) -> Option<Span> {
            let running = self.feed.before(self, command, Span::of_command(9, offset));
            self.errors.update(|before| before + errors);
            running
        }

        /// Ends the chunk. Returns the reported failures, or `None` if the entry counts as applied.
        fn end(&self, settled: Option<u64>) -> Option<Vec<(u32, u32, Cause)>> {
            let (is_applied, mut told) = (self.feed.applied(self, &self.bridge, 9, settled), Vec::new());
            self.bridge.take_for_raft(&mut told);
            assert_eq!((is_applied, self.bridge.applied() == 9), (told.is_empty(), told.is_empty()));
            let ToRaft::Node(ToNode::Failures(Report::Executed { through: 9, failures })) = told.pop()?
            else {
                panic!("another message")
            };
            Some(failures.iter().map(|it| (it.span.first, it.span.last, it.cause)).collect())
        }
    }

    #[test]
    fn each_failure_is_reported_with_its_command_or_its_whole_transaction() {
        let server = Server::new();
        server.run(Fed::Other, 0, 0);
        server.run(Fed::Other, 10, 1);
        assert_eq!(server.run(Fed::Multi, 20, 0).or(server.run(Fed::Unknown, 30, 1)), None);
        assert_eq!(server.run(Fed::Exec, 40, 1), Some(Span { index: 9, first: 20, last: 40 }));
        server.run(Fed::Other, 50, 0);
        server.feed.skipped();
        server.run(Fed::OtherDatabase, 60, 1);
        let expected = [
            (10, 10, Cause::Error),
            (20, 40, Cause::NoCommand),
            (50, 50, Cause::Skipped),
            (60, 60, Cause::NoDatabase),
        ];
        assert_eq!(server.end(None), Some(expected.into()));
    }

    #[test]
    fn the_doubt_ends_only_when_the_feed_has_settled_every_failure() {
        let server = Server::new();
        server.run(Fed::Other, 0, 1);
        server.end(None);
        assert_eq!(server.end(None), Some(Vec::new()));
        server.run(Fed::Other, 10, 1);
        assert_eq!(server.end(Some(1)), Some(vec![(10, 10, Cause::Error)]));
        assert_eq!(server.end(Some(2)), None);
    }

    #[test]
    fn a_transaction_may_have_as_many_errors_as_on_the_leader() {
        for (errors, has_failed) in [(0, false), (2, false), (3, true)] {
            let server = Server::new();
            server.run(Fed::Multi, 0, 0);
            server.run(Fed::Exec, 10, errors);
            server.feed.expect(2);
            assert_eq!(server.end(None).is_some(), has_failed, "{errors}");
        }
    }
}
