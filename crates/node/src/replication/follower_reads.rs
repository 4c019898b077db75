//! Reads on a node that does not lead, for connections that said `READONLY` (dissertation 6.4).
//!
//! ```text
//!   main thread            this node                    leader
//!    reads ..7 wait -----> Ask, request 3 ------------>  Read: paired, the lease, or a round
//!                          <------------ Index 3: 412 --  and an AppendEntries, so that 412 is known to be committed
//!    [feed: .. entry 412, RAFT.READ 7]
//!    executes them <------'
//! ```
//!
//! Every write acknowledged before a read was sent is committed. A leader that confirms its leadership after the read
//! arrived therefore names an index that covers those writes. A command in the feed executes the read at one
//! committed position at or after that index (N6). An index stays valid under any later leader, for the reads that are
//! older than its request (`read_requests.rs`).
//!
//! A node asks only the leader of its own term, and only after the reads have arrived. So in every release a request is
//! an endorsement (I19), and a leader that is paired with the sender answers it at once.
//!
//! Readers of `RAFT.CHANGES` share these requests, and need only the index. For them a leader asks itself.

use super::LocalServer;
use super::read_requests::ReadRequests;
use super::role::{Following, ServerRole};
use crate::frames::{Frame, ReadFrame, ReadRequest};
use crate::{Fatal, Node, World};
use redisraft_consensus::{Index, Input, NodeId, Role};

/// Reads up to `through` may be executed after entry `index`.
#[derive(Clone, Copy, Debug)]
struct Grant {
    through: u64,
    index: Index,
}

/// A follower's request, and the read of the core that confirms it.
#[derive(Clone, Copy, Debug)]
struct Asker {
    from: NodeId,
    read: u64,
    request: ReadRequest,
}

pub(crate) struct FollowerReads {
    nonce: u64,
    requests: ReadRequests,
    /// Reads up to here have an index.
    answered: u64,
    /// The oldest and the newest grant that wait to be put into the feed.
    due: Vec<Grant>,
    /// The last grant that was put into the feed.
    given: Option<Grant>,
    /// The number of the last request that is wanted for its index alone.
    wanted: u64,
    /// The number and the index of the last request that was answered.
    latest: (u64, Index),
    /// As the leader: the requests that wait for a round, and the answers that are ready.
    askers: Vec<Asker>,
    ready: Vec<(NodeId, ReadRequest, Index)>,
}

impl FollowerReads {
    /// Repeats the request at once, because the timeout has changed.
    pub fn ask_again(&mut self) {
        self.requests.repeat_at_once();
    }

    pub fn new(nonce: u64) -> FollowerReads {
        FollowerReads {
            nonce,
            requests: ReadRequests::default(),
            answered: 0,
            due: Vec::new(),
            given: None,
            wanted: 0,
            latest: (0, 0),
            askers: Vec::new(),
            ready: Vec::new(),
        }
    }

    /// Has a new request sent, and returns its number for [`Self::index_for`].
    pub fn want_index(&mut self) -> u64 {
        self.wanted = self.requests.next_number();
        self.wanted
    }

    pub fn index_for(&self, request: u64) -> Option<Index> {
        (self.latest.0 >= request).then_some(self.latest.1)
    }

    /// Whether reads are waiting for committed entries to be fed.
    pub fn are_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub fn deadline_us(&self) -> u64 {
        self.requests.deadline_us()
    }

    /// Queues the last grant again, because the server may not have reached it in the old feed.
    pub fn feed_replaced(&mut self) {
        self.due.extend(self.given.filter(|_| self.due.is_empty()));
    }

    /// Drops the followers' requests. They will ask the next leader.
    pub fn leadership_lost(&mut self) {
        self.askers.clear();
        self.ready.clear();
    }

    /// The core has answered reads up to `read`.
    pub fn confirmed(&mut self, read: u64, index: Index) {
        let answered = self.askers.extract_if(.., |asker| asker.read <= read);
        self.ready.extend(answered.map(|asker| (asker.from, asker.request, index)));
    }

    fn answered(&mut self, request: ReadRequest, index: Index, now_us: u64) {
        if request.nonce != self.nonce {
            return;
        }
        let Some(through) = self.requests.answered(request.number, now_us) else { return };
        self.latest = (request.number, index);
        if through <= self.answered {
            return;
        }
        self.answered = through;
        // The oldest grant keeps its index. Otherwise a feed that lags behind the answers would never reach one.
        self.due.truncate(1);
        self.due.push(Grant { through, index });
    }

    /// Takes the newest grant whose index is below `next`, with those before it.
    fn take_due(&mut self, next: Index) -> Option<Grant> {
        let at = self.due.iter().rposition(|grant| grant.index < next)?;
        self.given = self.due.drain(..=at).next_back();
        self.given
    }
}

impl LocalServer {
    /// Puts the reads into the feed, at a position of the log that is committed and not before their index (N6).
    fn grant<W: World>(&mut self, world: &mut W, commit: Index) {
        let is_exact = self.is_exact();
        let ServerRole::Following(Following { feed: Some(feed), connected: true, loading: None, .. }) =
            &mut self.role
        else {
            return;
        };
        // The dataset of a former leader may be ahead of the commit index, or have dirty keys (L5).
        let may_read = feed.is_between_chunks() && feed.next() <= commit + 1 && is_exact;
        if let Some(grant) = may_read.then(|| self.follower_reads.take_due(feed.next())).flatten() {
            let bytes = feed.read(grant.through);
            world.feed_write(bytes);
        }
    }
}

impl Node {
    pub(crate) fn on_read_frame<W: World>(
        &mut self,
        world: &mut W,
        from: NodeId,
        frame: ReadFrame,
    ) -> Result<(), Fatal> {
        match frame {
            // No reply is needed: the sender will soon learn who leads, and ask again.
            ReadFrame::Ask(_) if self.raft.role() != Role::Leader => Ok(()),
            ReadFrame::Ask(request) if self.raft.is_paired_with(from) => {
                self.server.follower_reads.ready.push((from, request, self.raft.commit()));
                Ok(())
            }
            ReadFrame::Ask(request) => {
                let askers = &mut self.server.follower_reads.askers;
                if askers.iter().any(|asker| (asker.from, asker.request) == (from, request)) {
                    return Ok(()); // a round for this request is in progress
                }
                self.server.last_read += 1;
                let read = self.server.last_read;
                askers.push(Asker { from, read, request });
                self.step(world, Input::Read { id: read }, &[])
            }
            ReadFrame::Index { request, index } => {
                self.server.follower_reads.answered(request, index, world.now_us());
                Ok(())
            }
        }
    }

    pub(crate) fn pump_follower_reads<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        self.send_read_indexes(world)?;
        if self.repair.datasets.differs() {
            self.server.follower_reads.requests.give_up();
            return Ok(()); // reads wait for a correct dataset
        }
        match self.next_request(world) {
            Some((leader, ask)) if leader == self.id => {
                self.on_read_frame(world, leader, ask)?;
                self.send_read_indexes(world)?; // with a lease, or alone, it needs no round
            }
            Some((leader, ask)) => world.send(leader, Frame::Read(ask)),
            None => {}
        }
        if self.sharing.ledger.is_applied() {
            self.server.grant(world, self.raft.commit()); // N13
        }
        Ok(())
    }

    fn send_read_indexes<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        for (to, request, index) in std::mem::take(&mut self.server.follower_reads.ready) {
            if to == self.id {
                self.server.follower_reads.answered(request, index, world.now_us());
                continue;
            }
            world.send(to, Frame::Read(ReadFrame::Index { request, index }));
            self.step(world, Input::Inform { peer: to }, &[])?;
        }
        Ok(())
    }

    /// The request that is due, with the leader that it is for.
    fn next_request<W: World>(&mut self, world: &W) -> Option<(NodeId, ReadFrame)> {
        // The reads of a server that is about to lead start over there.
        let through = if self.raft.role() == Role::Leader { 0 } else { world.bridge().reads_wanted() };
        let reads = &mut self.server.follower_reads;
        let leader = self.raft.leader().filter(|_| through > reads.answered || reads.wanted > reads.latest.0);
        let Some(id) = leader else {
            reads.requests.give_up();
            return None;
        };
        let (wanted, timeout_us) = ((through, reads.wanted), self.settings.request_timeout_ms * 1000);
        let number = reads.requests.poll(id, wanted, world.now_us(), timeout_us)?;
        Some((id, ReadFrame::Ask(ReadRequest { nonce: reads.nonce, number })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks for the reads up to `through`, and returns the request.
    fn ask(reads: &mut FollowerReads, through: u64) -> ReadRequest {
        let number = reads.requests.poll(2, (through, 0), 0, 1);
        ReadRequest { nonce: reads.nonce, number: number.expect("no request is under way") }
    }

    #[test]
    fn only_the_answer_to_a_request_of_this_process_counts() {
        let mut reads = FollowerReads::new(7);
        let request = ask(&mut reads, 5);
        reads.answered(ReadRequest { number: request.number + 1, ..request }, 9, 0);
        reads.answered(ReadRequest { nonce: 8, ..request }, 9, 0);
        assert!(!reads.are_due());
        reads.answered(request, 9, 0);
        assert_eq!([9, 10].map(|next| reads.take_due(next).map(|due| due.through)), [None, Some(5)]);
    }

    #[test]
    fn later_answers_do_not_keep_the_oldest_reads_waiting() {
        let mut reads = FollowerReads::new(7);
        for (through, index) in [(1, 10), (2, 20), (3, 30)] {
            let request = ask(&mut reads, through);
            reads.answered(request, index, 0);
        }
        let granted = [11, 21, 31, 41].map(|next| reads.take_due(next).map(|due| due.through));
        assert_eq!(granted, [Some(1), None, Some(3), None]);
    }

    #[test]
    fn an_asker_is_answered_once_and_by_a_read_that_came_after_it() {
        let mut reads = FollowerReads::new(7);
        let request = |number| ReadRequest { nonce: 1, number };
        reads.askers.push(Asker { from: 2, read: 4, request: request(1) });
        reads.askers.push(Asker { from: 3, read: 6, request: request(9) });
        reads.confirmed(5, 100);
        assert_eq!(reads.ready, [(2, request(1), 100)]);
        reads.confirmed(6, 101);
        assert_eq!(reads.ready[1..], [(3, request(9), 101)]);
        reads.leadership_lost();
        assert!(reads.ready.is_empty() && reads.askers.is_empty());
    }
}
