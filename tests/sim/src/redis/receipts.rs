//! Models `redis/clients/forwarding/leader_side.rs` and `redis/admin/watches.rs`: what a server does for the nodes
//! that forward to it, and for transactions that outlive its leadership.

use super::commands::{Reply, Request, Step, Watched, keys_of};
use super::output::client;
use super::server::{Server, Turn};
use crate::coverage;
use redisraft_frontend::forwarding::{Arrival, Disconnect, LocalTransactions, SINCE};
use redisraft_groups::call::{Words, parse};
use redisraft_model::bridge::receipts::WatchQuestion;
use redisraft_model::bridge::{Answer, RequestId, ToNode};
use redisraft_model::effects::touched::name_of;
use redisraft_model::records::receipts::Logged;
use redisraft_net::{BatchName, Delimiter, Tag};

/// When nothing is wrong any more and a leader is heard, the log tells the outcome of a command within this time.
const MAX_DOUBT_US: u64 = 5_000_000;

/// A client is disconnected when the connection of one command was lost so often.
const MAX_LOSSES: u32 = 4;

pub fn nonce_of(connection: u64) -> String {
    format!("nonce-{connection}")
}

pub fn delimiter_of(connection: u64) -> Delimiter {
    Delimiter::of(nonce_of(connection).as_bytes())
}

impl Server {
    /// The simulator sends a tag as a separate request. The tag's arrival counts as the arrival of the next command.
    pub(super) fn takes_tag(&mut self, id: u64, request: &Request, turn: &mut Turn) -> bool {
        if !std::mem::take(&mut self.connections.get_mut(&id).expect("it asks").follows_tag) {
            let arrival = Arrival { is_repeated: false, is_nested: self.script.is_some() };
            self.check_effects(turn);
            self.forwarding(turn, |all, host| all.nodes.arrive(host, id, || arrival));
        }
        match &request.step {
            Step::OfNode(words) if words[0].starts_with(Tag::PREFIX.as_bytes()) => {
                assert!(self.forwarding(turn, |all, host| all.nodes.take_tag(host, client(id), &words[0])));
                self.connections.get_mut(&id).into_iter().for_each(|one| one.follows_tag = true);
                true
            }
            Step::OfNode(_) => false,
            _ => {
                let connection = self.connections.get_mut(&id).expect("it asks");
                (connection.serves, connection.output.origin) = (request.origin, request.origin);
                false
            }
        }
    }

    pub(super) fn note_own(&mut self, id: u64, request: &Request, is_claimed: bool, turn: &mut Turn) {
        let (record, known) = (self.clients.get(id), request.step.known());
        if LocalTransactions::concerns(&record, &known) {
            let arguments = request.arguments();
            self.forwarding(turn, |all, host| {
                let committed = all.local_position(host, id).filter(|_| !is_claimed);
                all.local.note(
                    (id, &record),
                    &known,
                    [request.step.name(), &arguments].into_iter(),
                    committed,
                )
            });
        }
    }

    pub(super) fn run_for_node(&mut self, id: u64, words: &Words, turn: &mut Turn) {
        let can_run =
            !self.proxy.forwarding.nodes.is_barred(id) && self.gate.is_open() && self.script.is_none();
        match &words[..] {
            // The probe of a gateway.
            [name] if name == b"RAFT.FORWARD" => self.reply(id, 0, Reply::Ok),
            [_] => {
                self.connections.get_mut(&id).expect("it asks").is_spoiled = true;
                self.reply(id, 0, Reply::Stopped("ERR unknown command".into()))
            }
            _ if !can_run => self.send_back(id),
            [_, verb, since, arguments] if verb == SINCE => {
                self.expire(turn.wall_ms);
                let Request { bundle, step, .. } = Request::of_arguments(arguments);
                let keys = keys_of(bundle, &step).iter().map(|key| name_of(key)).collect();
                let since = parse(since).expect("an index");
                let question =
                    WatchQuestion { since, keys, epoch: self.gate.epoch(), offset: self.stream.offset };
                let request_id = self.new_request_id();
                self.connections.get_mut(&id).expect("it asks").request_id = Some(request_id);
                turn.bridge.tell_raft(ToNode::Watched(request_id, question));
            }
            [_, _, nonce, batch] => {
                coverage::mark("connection closed by the leader for a node");
                let batch = BatchName::parse(batch).expect("the name of a batch");
                self.forwarding(turn, |all, host| all.nodes.close(host, nonce, batch));
                self.reply(id, 0, Reply::Ok);
            }
            _ => panic!("{words:?} is no command of a node"),
        }
    }

    fn send_back(&mut self, id: u64) {
        let error = self.proxy.forwarding.nodes.redirect(id, &[], None);
        self.reply(id, 0, Reply::Aside(error));
    }

    /// The answer to a command that was not executed: `usual`, unless a forwarding node has sent it.
    pub(super) fn unexecuted(&self, id: u64, usual: Reply) -> Reply {
        self.proxy.forwarding.nodes.unexecuted(id, None).map_or(usual, Reply::Aside)
    }

    /// Returns whether a connection has waited for this answer.
    pub(super) fn answer_watcher(&mut self, request_id: RequestId, answer: &Answer) -> bool {
        let mut connections = self.connections.iter_mut();
        let Some((&id, connection)) = connections.find(|(_, one)| one.request_id == Some(request_id)) else {
            return false;
        };
        connection.request_id = None;
        match answer {
            Answer::Count(0) => coverage::mark("watch checked in the log"),
            Answer::Count(_) => {
                coverage::mark("watched key changed at another leader");
                connection.watched = connection.watched.map(Watched::dirty);
            }
            _ => {
                self.send_back(id);
                return true;
            }
        }
        self.reply(id, 0, Reply::Ok);
        true
    }

    fn check_effects(&mut self, turn: &mut Turn) {
        if self.script.is_none() {
            self.forwarding(turn, |all, host| all.nodes.check_effects(host));
        }
    }

    pub(super) fn delimit_ended(&mut self, turn: &mut Turn) {
        self.check_effects(turn);
        let is_nested = self.script.is_some();
        self.forwarding(turn, |all, host| all.nodes.delimit_ended(host, is_nested));
    }

    pub(super) fn log_receipts(&mut self, turn: &mut Turn) {
        self.forwarding(turn, |all, host| all.nodes.end_turn(host));
        for (id, connection) in self.connections.iter() {
            if let Some(request) = connection.postponed_request() {
                turn.outcome.unlogged.extend(self.proxy.forwarding.nodes.has(*id).then_some(request));
            }
        }
    }

    /// Counts a lost connection to the leader for each unanswered request of this origin.
    pub fn count_loss(&mut self, origin: u64) {
        let clients = self.connections.values_mut().filter(|one| one.serves == origin);
        let unanswered = clients.flat_map(|one| &mut one.forwarded);
        unanswered.for_each(|(_, losses)| *losses += 1);
    }

    /// Records that a shutdown ends the blocking command of the client with this origin.
    pub fn note_hang_up(&mut self, origin: u64) {
        self.forwarded_client(origin).into_iter().for_each(|client| client.is_hung_up = true);
    }

    pub(super) fn take_logged(&mut self, logged: Vec<Logged>, turn: &mut Turn) {
        log::debug!("reads from the log: {logged:?}");
        self.proxy.has_skipped_entries |= logged.contains(&Logged::Gap);
        self.forwarding(turn, |all, host| all.sender().logged(host, logged));
    }

    /// A command of a surviving node's client is answered, but for the bounds that the manual states.
    pub(super) fn judge_disconnection(&self, id: u64, reason: Disconnect, turn: &mut Turn) {
        let Some(connection) = self.connections.get(&id) else { return };
        log::debug!("disconnects client {id} of origin {}: {reason}", connection.serves);
        match reason {
            Disconnect::Gap => {
                coverage::mark("doubt ended by a gap");
                let has_rejoined = connection.tagged_by.is_some_and(|it| it != turn.bridge.receipts.origin());
                assert!(
                    self.proxy.has_skipped_entries || has_rejoined,
                    "P12: client {id} lacks a receipt, and no entry was skipped"
                );
            }
            Disconnect::NoReply => {
                coverage::mark("doubt ended without a reply");
                let unanswered = connection.forwarded.iter().map(|(number, _)| *number);
                turn.outcome.lacked_reply.push((connection.serves, unanswered.collect()));
            }
            Disconnect::TimedOut => {
                coverage::mark("doubt ended by its time");
                // The operator needs seconds to sort out clones, and there may be no leader until then.
                let sound_us = self.healed_us.map(|at_us| at_us.max(self.proxy.leaderless_us));
                let is_late = sound_us.is_some_and(|at_us| turn.now_us > at_us + MAX_DOUBT_US);
                assert!(!is_late, "client {id} stays in doubt, and nothing is wrong");
            }
            Disconnect::NoReceipts => panic!("client {id} is not answered, and all members give receipts"),
            Disconnect::UnknownDatabase => unreachable!("no transaction has a SELECT"),
            Disconnect::Busy => assert!(self.is_busy(), "client {id} is not answered, and no script is slow"),
            Disconnect::Repeated => {
                let losses = connection.forwarded.front().map_or(0, |(_, losses)| *losses);
                assert!(losses >= MAX_LOSSES, "client {id} is given up after {losses} lost connections");
            }
            Disconnect::HungUp => assert!(connection.closed, "client {id} is given up, and is still there"),
            Disconnect::Shutdown => assert!(
                connection.is_hung_up,
                "client {id} is not answered, and no shutdown has ended its wait"
            ),
            Disconnect::Transaction | Disconnect::Loading | Disconnect::UserChanged => {}
        }
    }
}
