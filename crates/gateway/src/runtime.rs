//! The threads of a gateway. They pass events to the [`Machine`] and carry its effects out, and decide nothing.

use crate::{Answer, Call, Effect, Event, Issued, Line, LogIn, Machine, View};
use redisraft_model::bridge::{self, AdminRequest, Bridge, ToMain, ToNode};
use redisraft_model::replies::errors::GATEWAY;
use redisraft_model::settings::Settings;
use redisraft_model::shared_config::FromServer;
use redisraft_model::tap::{self, Interest, Listens, SetClasses};
use redisraft_model::time::clock;
use redisraft_net::TOO_OLD;
use redisraft_net::client::{CallError, Client, Connection, ErrorCode, Transport};
use redisraft_net::{Encryption, Forwarded, last_addresses};
use redisraft_resp::Reply;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, mpsc};
use std::time::Duration;

/// How often a call of each [`Line`] checks whether it is still wanted. The tap line always waits, and is rarely closed
/// during a call.
const POLL: [Duration; 2] = [Duration::from_millis(250), Duration::from_millis(10)];
const MAIN_THREAD_POLL: Duration = Duration::from_micros(200);
/// The longest sleep of the timer thread, even without a deadline.
const MAX_SLEEP_US: u64 = 60_000_000;
const NO_PANIC: &str = "a panic ends the process";

/// What the thread of a line does next, in this order.
#[derive(Default)]
struct Work {
    closes: bool,
    call: Option<Call>,
}

#[derive(Default)]
struct Worker {
    work: Mutex<Work>,
    has_work: Condvar,
    /// The number of the call whose answer is wanted, or 0.
    wanted: AtomicU64,
}

impl Worker {
    fn call(&self, call: Call) {
        self.wanted.store(call.number, Ordering::SeqCst);
        self.work.lock().expect(NO_PANIC).call = Some(call);
        self.has_work.notify_one();
    }

    fn close(&self) {
        self.wanted.store(0, Ordering::SeqCst);
        *self.work.lock().expect(NO_PANIC) = Work { closes: true, call: None };
        self.has_work.notify_one();
    }

    fn await_work(&self) -> Work {
        let is_idle = |work: &mut Work| !work.closes && work.call.is_none();
        let mut work = self.has_work.wait_while(self.work.lock().expect(NO_PANIC), is_idle).expect(NO_PANIC);
        std::mem::take(&mut *work)
    }
}

/// The part of the [`View`] that the main thread gives.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Wants {
    pub listens: Listens,
    pub interest: Interest,
    pub barrier: u64,
}

pub struct Gateway {
    bridge: Arc<Bridge>,
    settings: fn() -> Arc<Settings>,
    /// Effects are carried out under this lock, so that they keep their order.
    machine: Mutex<Machine>,
    has_earlier_deadline: Condvar,
    /// One for each [`Line`].
    workers: [Worker; 2],
    logins: mpsc::Sender<LogIn>,
    /// Has its own lock, because the main thread must not wait for the lock of `machine`.
    wants: Mutex<Wants>,
}

impl Gateway {
    pub fn start(bridge: Arc<Bridge>, settings: fn() -> Arc<Settings>) -> Result<Arc<Gateway>, String> {
        let origin =
            getrandom::u64().map_err(|error| format!("the system gives no random numbers: {error}"))?;
        bridge.receipts.set_origin(origin);
        let (logins, to_try) = mpsc::channel();
        let gateway = Arc::new(Gateway {
            bridge,
            settings,
            machine: Mutex::new(Machine::new(origin)),
            has_earlier_deadline: Condvar::new(),
            workers: Default::default(),
            logins,
            wants: Mutex::default(),
        });
        gateway.step(Event::Start);
        let (tapping, confirming, timing) = (gateway.clone(), gateway.clone(), gateway.clone());
        redisraft_threads::spawn("raft-tap", move || tapping.run_line(Line::Tap))?;
        redisraft_threads::spawn("raft-logins", move || confirming.run_line(Line::Logins))?;
        let proving = gateway.clone();
        redisraft_threads::spawn("raft-tickets", move || {
            to_try.iter().for_each(|it| proving.step(Event::LoggedIn(proving.log_in(&it))))
        })?;
        redisraft_threads::spawn("raft-gateway", move || timing.run_timer())?;
        Ok(gateway)
    }

    /// Call this before the server answers a subscription (A6) or `CLIENT TRACKING` (A7).
    pub fn set_wants(&self, wants: Wants) {
        *self.wants.lock().expect(NO_PANIC) = wants;
        self.bridge.tell_raft(ToNode::GatewayWantsChanged);
    }

    /// Handles a request that the main thread would send to a member's `Node`. Returns `false` if the caller must
    /// handle the request as on a server without a node.
    pub fn on_request(&self, request: &ToNode) -> bool {
        match request {
            ToNode::Sharing(FromServer::Confirm(request)) => self.step(Event::ConfirmLogins(*request)),
            ToNode::GatewayWantsChanged => self.step(Event::WantsChanged),
            ToNode::Tickets(request) => self.step(Event::Tickets(request.clone())),
            ToNode::Admin { request_id, request } => {
                let edit = if let AdminRequest::Edit(edit) = request { Some(edit) } else { None };
                match edit.and_then(SetClasses::of_edit) {
                    Some(request) => self.step(Event::SetClasses(*request_id, request)),
                    None => self.bridge.answer(*request_id, bridge::Answer::Refused(GATEWAY.into())),
                }
            }
            _ => return false,
        }
        true
    }

    /// Takes a report of the forwarding links, and passes it on if it is for the main thread.
    pub fn on_forwarded(&self, report: Forwarded) {
        Event::of_refusal(&report).into_iter().for_each(|event| self.step(event));
        let event = Event::of_forwarded(&report);
        if event.is_of_client() {
            self.bridge.tell_main(ToMain::Forwarded(report));
        }
        self.step(event);
    }

    fn step(&self, event: Event) {
        let settings = (self.settings)();
        let mut machine = self.machine.lock().expect(NO_PANIC);
        let Wants { listens, interest, barrier } = *self.wants.lock().expect(NO_PANIC);
        let (origin, deadline_us) = (self.bridge.receipts.origin(), machine.deadline_us());
        let view = View {
            now_us: clock::now_us(),
            settings: &settings,
            listens,
            interest,
            barrier,
            origin,
            known_addresses: last_addresses::known,
        };
        for effect in machine.step(&view, event) {
            match effect {
                Effect::Call(call) => self.workers[call.line as usize].call(call),
                Effect::LogIn(login) => self.logins.send(login).expect(NO_PANIC),
                Effect::Close(line) => self.workers[line as usize].close(),
                Effect::TellLinks(request) => self.bridge.tell_raft(request),
                Effect::Publish(status) => self.bridge.publish(status),
                Effect::TellMain(message) => self.bridge.tell_main(message),
                Effect::TellLogged(logged) => self.bridge.tell_logged(logged),
            }
        }
        if machine.deadline_us() < deadline_us {
            self.has_earlier_deadline.notify_one();
        }
    }

    fn run_timer(&self) {
        loop {
            let machine = self.machine.lock().expect(NO_PANIC);
            let sleep_us = machine.deadline_us().saturating_sub(clock::now_us()).min(MAX_SLEEP_US);
            drop(self.has_earlier_deadline.wait_timeout(machine, Duration::from_micros(sleep_us)));
            self.step(Event::Tick);
        }
    }

    fn run_line(&self, line: Line) {
        let mut connection = None;
        loop {
            let Work { closes, call } = self.workers[line as usize].await_work();
            if closes {
                connection = None;
            }
            if let Some(call) = call {
                let (number, result) = (call.number, self.call(&mut connection, &call));
                self.step(match call.set_classes {
                    Some(_) => Event::ClassesSet { number, result },
                    None => {
                        let result = result.and_then(|it| Answer::of_reply(&it));
                        let members = result.iter().flat_map(|answer| &answer.response.outline.members);
                        members.for_each(|member| last_addresses::prepare(&member.address));
                        Event::Answered { number, result }
                    }
                });
            }
        }
    }

    /// `connection` comes with what it has last presented.
    fn call(
        &self,
        connection: &mut Option<(Connection, Arc<[u8]>)>,
        call: &Call,
    ) -> Result<Reply, CallError> {
        if call.awaits_main_thread {
            self.await_main_thread();
        }
        let timeout = Duration::from_micros(call.timeout_us);
        // The connection for logins is often idle, so the member's `timeout` setting may have closed it.
        connection.take_if(|(connection, _)| call.line == Line::Logins && connection.is_closed());
        let (connection, presented) = match connection {
            Some(connection) => connection,
            None => {
                let client = self.client(timeout, (self.settings)().credentials()?)?;
                let mut opened = client.resolve_and_log_in(&call.address, last_addresses::resolve)?;
                check_release(&mut opened, timeout)?;
                connection.insert((opened, Arc::default()))
            }
        };
        let of_question = || call.question.encode().map(String::into_bytes).into();
        let arguments = call.set_classes.as_ref().map_or_else(of_question, SetClasses::encode);
        let words = [tap::COMMAND.as_bytes()].into_iter().chain(arguments.iter().map(Vec::as_slice));
        let is_new = !Arc::ptr_eq(&std::mem::replace(presented, call.presented.clone()), &call.presented);
        connection.send(&words.chain(is_new.then_some(&*call.presented)).collect::<Vec<_>>(), timeout)?;
        let is_wanted = || self.workers[call.line as usize].wanted.load(Ordering::SeqCst) == call.number;
        let timeout = timeout + Duration::from_micros(call.question.wait_us);
        connection.receive(timeout, POLL[call.line as usize], &is_wanted)
    }

    fn log_in(&self, LogIn { address, login, timeout_us }: &LogIn) -> Result<Option<Issued>, CallError> {
        let timeout = Duration::from_micros(*timeout_us);
        let mut connection =
            self.client(timeout, None)?.resolve_and_log_in(address, last_addresses::resolve)?;
        let mut exchange = |words: &[&[u8]]| {
            connection.send(words, timeout)?;
            connection
                .receive(timeout, timeout, &|| true)?
                .into_result()
                .map_err(|it| CallError::of_reply(&it))
        };
        exchange(&[b"AUTH", &login.user, &login.password])?;
        let reply = match exchange(&[b"RAFT.FORWARD", b"TICKET"]) {
            Err(error) if error.code() == Some(ErrorCode::WrongArity) => return Ok(None),
            reply => reply?,
        };
        let part = |at: usize| reply.elements().get(at)?.bytes();
        let issued = || Some(Issued { ticket: part(0)?.try_into().ok()?, alias: part(1)?.into() });
        issued().map(Some).ok_or_else(|| CallError::permanent("its ticket cannot be read"))
    }

    fn client(&self, timeout: Duration, credentials: Option<(String, String)>) -> Result<Client, CallError> {
        let encryption =
            Encryption::of(&self.bridge).ok_or_else(|| CallError::permanent("this server is stopping"))?;
        Ok(Client { tls: encryption.required().cloned(), credentials, timeout })
    }

    fn await_main_thread(&self) {
        let number = self.bridge.answered() + 1;
        self.bridge.ping(number);
        while self.bridge.answered() < number {
            std::thread::sleep(MAIN_THREAD_POLL);
        }
    }
}

/// A member of release 0.5 answers `RAFT.TAP` as one of 0.6.0 does, but does not know `RAFT.FORWARD ENDORSE`. Newer
/// members refuse that command on this connection with another error.
fn check_release(connection: &mut Connection, timeout: Duration) -> Result<(), CallError> {
    connection.send(&[b"RAFT.FORWARD", b"ENDORSE"], timeout)?;
    match connection.receive(timeout, timeout, &|| true)? {
        Reply::Error(error) if error.starts_with("ERR wrong number") => Err(CallError::permanent(TOO_OLD)),
        // Such a port may close the connection after its first error.
        Reply::Error(error) if ErrorCode::of(&error) == ErrorCode::WrongPort => {
            Err(CallError::of_reply(&error))
        }
        _ => Ok(()),
    }
}
