//! A command's way through the filter, the server's own checks and the wrapper. The real `frontend/dispatch/` decides.

use super::commands::{Master, Reply, Request, Step, Watched, keys_read};
use super::output::client;
use super::server::{LEADER_WAIT_US, Poisoned, Role, Server, Turn};
use super::slots::Checked;
use crate::coverage;
use redisraft_frontend::clients::pause::Ending;
use redisraft_frontend::command_table::{Class, Known};
use redisraft_frontend::dispatch::wrapped::{self, Elsewhere, Execution};
use redisraft_frontend::dispatch::{self, Exec, Fact, Verdict, dispatch};
use redisraft_frontend::gate::Shows;
use redisraft_frontend::slots::check::Command;
use redisraft_model::bridge::changes::Call;

/// A request that has passed the filter.
pub(super) struct Filtered {
    pub request: Request,
    pub is_wrapped: bool,
}

impl Server {
    pub(super) fn reply(&mut self, id: u64, number: u64, reply: Reply) {
        self.connections.get_mut(&id).expect("it has asked").output.push(number, reply);
    }

    pub(super) fn hold(&mut self, id: u64, shows: Shows, keys: &[u64]) {
        self.gate.command_ended(|| self.stream.offset);
        let may_run = self.gate.hold(client(id), shows, keys, || self.connections[&id].output.has_replies());
        assert!(may_run, "B4: a suspended client is read");
    }

    /// `id` is 0 for a script.
    fn is(&self, id: u64, fact: Fact) -> bool {
        match fact {
            Fact::ShowsSenders => self.runs_natively,
            Fact::IsPaused => self.pause.is_some(),
            Fact::IsBusy | Fact::IsInCommand | Fact::RunsScript => self.script.is_some(),
            Fact::Blocks => true,
            Fact::IsNode => self.proxy.forwarding.nodes.has(id),
            Fact::IsQueuing => self.connections[&id].queue.is_some(),
            _ => false,
        }
    }

    /// The server has read a request.
    pub(super) fn filter(&mut self, id: u64, request: Request, turn: &mut Turn) {
        if self.takes_tag(id, &request, turn) {
            return;
        }
        let known = request.step.known();
        let is_wrapped = match self.script.as_ref().is_some_and(|script| script.is_wrapped) {
            true => self.filter_while_busy(id, &request, &known, turn),
            false => self.filter_as_usual(id, &request, &known, turn),
        };
        let is_exec = !is_wrapped && request.step == Step::Exec;
        if let Some(Err(reply)) = is_exec.then(|| self.admit_exec(id, &known)) {
            let connection = self.connections.get_mut(&id).expect("it asks");
            (connection.queue, connection.watched) = (None, None);
            return self.reply(id, request.number, reply);
        }
        if !is_wrapped && known.class == Class::Transaction {
            self.mirror(id, &request);
        }
        self.process(id, Filtered { request, is_wrapped }, turn);
    }

    /// Notes a `MULTI` or a `WATCH` in the client's record.
    fn mirror(&self, id: u64, request: &Request) {
        let command = Checked::of(request);
        self.clients.change(id, |client| {
            client.runs(command.known().step);
            client.watched = client.watched.with(command.span());
        });
    }

    /// Returns whether the request is wrapped.
    fn filter_as_usual(&mut self, id: u64, request: &Request, known: &Known, turn: &mut Turn) -> bool {
        self.registered.remove(id);
        let is_claimed = self.is_claimed(id, &request.step, known, turn);
        let (record, admits) = (self.clients.get(id), self.gate.admits());
        self.note_own(id, request, is_claimed, turn);
        let is_stopped = self.is_stopped(id, request);
        let is = |fact| match fact {
            Fact::IsForwarded => is_claimed,
            Fact::IsStopped => is_stopped,
            _ => self.is(id, fact),
        };
        let verdict = dispatch(known, Some(&record), admits, is);
        let ending = dispatch::postponed(known, &record, admits, is, || 0);
        let keys = keys_read(request.bundle, &request.step).unwrap_or_default();
        match verdict {
            Verdict::Native(shows) => self.hold(id, shows, &keys),
            Verdict::Queues(shows) => {
                self.clients.queue(id, known.class, shows, &keys);
                self.hold(id, Shows::Nothing, &[]);
            }
            Verdict::Wraps { .. } | Verdict::Aborts => {
                if verdict == Verdict::Aborts {
                    self.abort_transaction(id);
                }
                self.hold(id, Shows::Nothing, &[]);
                return true;
            }
            _ => panic!("{request:?} gets {verdict:?}"),
        }
        ending.into_iter().for_each(|ending| self.registered.add(id, ending));
        false
    }

    /// The same for the second filter, which alone sees a request while the module runs a slow script.
    fn filter_while_busy(&mut self, id: u64, request: &Request, known: &Known, turn: &mut Turn) -> bool {
        coverage::mark("command came during a script inside the module");
        self.forwarding(turn, |all, host| all.came_while_busy(host, id, request.step.name(), known.class));
        let is_stopped = self.is_stopped(id, request);
        let verdict =
            dispatch::while_busy(known, |fact| fact == Fact::IsStopped && is_stopped || self.is(id, fact));
        self.hold(id, if let Verdict::Native(shows) = verdict { shows } else { Shows::Nothing }, &[]);
        matches!(verdict, Verdict::Wraps { .. })
    }

    /// Holds the client at `EXEC`. The error is the reply if the transaction is discarded.
    fn admit_exec(&mut self, id: u64, known: &Known) -> Result<(), Reply> {
        let stop = self.stop_of_exec(id);
        let is = |fact| if fact == Fact::IsStopped { stop.is_some() } else { self.is(id, fact) };
        let verdict = dispatch::exec(known, false, &self.clients.get(id), self.gate.admits(), is);
        let keys = self.clients.end_transaction(id);
        let Exec::Runs { shows, may_be_postponed } = verdict else {
            if verdict == Exec::IsDenied && !self.gate.is_open() {
                return Err(self.unexecuted(id, Reply::Aborted));
            }
            let stop = stop.filter(|_| verdict == Exec::IsDenied);
            return Err(stop.map_or(Reply::Aborted, |stop| self.refuse(id, stop)));
        };
        if may_be_postponed {
            self.registered.add(id, Ending::Disconnect);
        }
        self.hold(id, shows, &keys);
        Ok(())
    }

    /// The server refuses, postpones, queues or runs a command.
    pub(super) fn process(&mut self, id: u64, command: Filtered, turn: &mut Turn) {
        self.evict(turn);
        let Filtered { request, is_wrapped } = &command;
        let class = request.step.known().class;
        let is_postponed = self.postpones(id, &command);
        if let (Step::OfNode(words), false) = (&request.step, *is_wrapped || is_postponed) {
            return self.run_for_node(id, words, turn);
        }
        let connection = self.connections.get_mut(&id).expect("it asks");
        if self.script.is_some() && (*is_wrapped || class != Class::Transaction) {
            coverage::mark("command refused during a slow script");
            connection.is_spoiled = connection.queue.is_some();
            return connection.output.push(request.number, Reply::Busy);
        }
        if is_postponed {
            coverage::mark(if *is_wrapped { "wrapped command paused" } else { "native command paused" });
            connection.paused = Some(command);
            return;
        }
        if let Some(queue) = connection.queue.as_mut().filter(|_| request.step != Step::Exec) {
            connection.output.push(request.number, Reply::Queued);
            return queue.push(command);
        }
        if *is_wrapped {
            return self.run_wrapped(id, command.request, true, turn);
        }
        if matches!(class, Class::Read | Class::Write) && self.pause.is_none() && turn.random.chance(20) {
            coverage::mark("command postponed");
            connection.postponed = Some(command.request);
            return;
        }
        self.execute(id, command, turn);
    }

    /// `is_fresh`: the request has not waited for a leader yet.
    pub(super) fn run_wrapped(&mut self, id: u64, request: Request, is_fresh: bool, turn: &mut Turn) {
        let record = self.clients.get(id);
        if record.is_closing
            || !record.is_aborted() && self.forward(id, &request, is_fresh, turn)
            || self.stops_wrapped(id, &request, is_fresh, turn)
        {
            return;
        }
        match self.admit_wrapped(id, &request) {
            dispatch::Turn::Executes(_) => {
                match wrapped::execution(&request.step.known(), self.facts_of_wrapped(id, &request, is_fresh))
                {
                    Execution::SendsHere => self.redirect_to_self(id, &request, turn),
                    Execution::Blocks => self.pop_or_block(id, request, turn),
                    _ => self.execute(id, Filtered { request, is_wrapped: true }, turn),
                }
            }
            dispatch::Turn::IsRefused => self.reply(id, request.number, Reply::Refused),
            dispatch::Turn::Elsewhere => self.elsewhere(id, request, is_fresh, turn),
        }
    }

    fn admit_wrapped(&mut self, id: u64, request: &Request) -> dispatch::Turn {
        let turn = dispatch::turn(&request.step.known(), self.gate.admits());
        match turn {
            dispatch::Turn::Executes(shows) => {
                self.hold(id, shows, &keys_read(request.bundle, &request.step).unwrap_or_default())
            }
            dispatch::Turn::IsRefused => coverage::mark("write refused in an outage"),
            dispatch::Turn::Elsewhere => {}
        }
        turn
    }

    pub(super) fn execute(&mut self, id: u64, command: Filtered, turn: &mut Turn) {
        let (request, known) = (&command.request, command.request.step.known());
        if let Step::Call { words, is_own } = &request.step {
            return self.call(Call { client: id, number: request.number }, words, *is_own, turn);
        }
        if known.class != Class::Transaction {
            assert!(self.gate.is_open(), "D2: {request:?} runs behind a gate that is not open");
            turn.outcome.executed.push((request.origin, request.number));
        } else if command.is_wrapped {
            self.mirror(id, request);
        }
        if let (Step::Poison { value, .. }, true, None) =
            (&request.step, self.may_be_poisoned, &turn.outcome.poisoned)
        {
            turn.outcome.poisoned = Some(Poisoned {
                value: *value,
                connection: id,
                poison_command: self.proxy.forwarding.nodes.poison_command(id),
                deliveries: turn.outcome.deliveries.len(),
            });
        }
        if known.is_script && !command.is_wrapped {
            coverage::mark("command of a script filtered");
            let inner = Step::Increment.known();
            let verdict = dispatch(&inner, None, self.gate.admits(), |fact| self.is(0, fact));
            assert_eq!(verdict, Verdict::Native(inner.shows), "D4: a script is refused after it has begun");
        }
        let connection = self.connections.get_mut(&id).expect("it asks");
        match request.step {
            Step::Multi => {
                (connection.queue, connection.is_spoiled) = (Some(Vec::new()), false);
                self.reply(id, request.number, Reply::Ok);
            }
            Step::Exec => self.execute_transaction(id, request.number, turn),
            Step::WatchOnly => {
                connection.watched = Some(Watched::new(&self.dataset, request.bundle));
                self.reply(id, request.number, Reply::Ok);
            }
            _ => {
                if let Some(request) = self.runs_slowly(id, command, turn) {
                    self.apply(id, request, turn);
                }
            }
        }
    }

    fn execute_transaction(&mut self, id: u64, number: u64, turn: &mut Turn) {
        self.expire(turn.wall_ms);
        let connection = self.connections.get_mut(&id).expect("it asks");
        let mut queue = connection.queue.take().expect("P3: EXEC comes without its MULTI");
        let is_changed = connection.watched.take().is_some_and(|watched| watched.is_changed(&self.dataset));
        if is_changed || connection.is_spoiled {
            return self.reply(id, number, Reply::Aborted);
        }
        let Filtered { request, is_wrapped } =
            queue.pop().expect("P3: EXEC comes without the command before it");
        if is_wrapped && !matches!(self.admit_wrapped(id, &request), dispatch::Turn::Executes(_)) {
            return self.reply(id, number, Reply::Refused);
        }
        coverage::mark("queued transaction executed");
        self.apply(id, Request { number, ..request }, turn);
    }

    /// The gate is not told what a command writes. Some commands yield: the server then writes to its clients, also
    /// the reply to this command, before the effects are in the stream.
    pub(super) fn apply(&mut self, id: u64, request: Request, turn: &mut Turn) {
        self.expire(turn.wall_ms);
        let (offset, yields) = (self.stream.offset, turn.random.chance(30));
        let connection = self.connections.get_mut(&id).expect("it asks");
        let mut master =
            Master { dataset: &mut self.dataset, stream: &mut self.stream, wall_ms: turn.wall_ms };
        let reply = master.execute(request.bundle, &request.step, &mut connection.watched);
        connection.output.push(request.number, reply);
        self.publish_result(&request.step);
        if yields {
            coverage::mark("server wrote to clients in the middle of a command");
            let end = std::mem::replace(&mut self.stream.offset, offset);
            self.send_released(turn);
            self.write_replies(true, turn);
            self.stream.offset = end;
        }
        if matches!(request.step, Step::Push { .. }) {
            self.serve_workers(turn);
        }
    }

    fn facts_of_wrapped(&self, id: u64, request: &Request, is_fresh: bool) -> impl Fn(wrapped::Fact) -> bool {
        // `Step::Watch` is a read with a `WATCH` before it, which no follower answers.
        let follows = matches!(self.role, Role::Replica(_)) && request.step != Step::Watch;
        let (is_paused, is_readonly) = (self.pause.is_some(), self.clients.get(id).is_readonly);
        move |fact| match fact {
            wrapped::Fact::HasWaited => !is_fresh,
            wrapped::Fact::CanBlock | wrapped::Fact::Blocks => true,
            wrapped::Fact::IsPaused => is_paused,
            wrapped::Fact::Follows => follows,
            wrapped::Fact::IsReadonly => is_readonly,
            _ => false,
        }
    }

    /// Whether this follower answers the request from its own dataset.
    pub(super) fn is_read_here(&self, id: u64, request: &Request) -> bool {
        wrapped::is_read_here(&request.step.known(), self.facts_of_wrapped(id, request, true))
    }

    fn elsewhere(&mut self, id: u64, request: Request, is_fresh: bool, turn: &mut Turn) {
        let status = turn.bridge.status();
        let is = self.facts_of_wrapped(id, &request, is_fresh);
        let verdict = wrapped::elsewhere(&request.step.known(), &status, is_fresh, is);
        let is_node = self.proxy.forwarding.nodes.has(id);
        assert!(!is_node, "P2: a forwarded command waits, or is redirected like a client's");
        let connection = self.connections.get_mut(&id).expect("it asks");
        let reply = match verdict {
            Elsewhere::ReadHere => {
                connection.reading = true;
                return self.reads.ask(id, request, turn.now_us + LEADER_WAIT_US, turn.bridge);
            }
            Elsewhere::Redirect(address) => {
                coverage::mark("client redirected");
                Reply::Moved { address: address.to_string() }
            }
            Elsewhere::Wait => {
                connection.waiting = Some((request, turn.now_us + LEADER_WAIT_US));
                return;
            }
            _ => Reply::NoLeader,
        };
        connection.output.push(request.number, reply);
    }
}
