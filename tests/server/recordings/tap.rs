//! A proxy in front of all nodes. The proxy records what the nodes send each other, and can hold a request back.
//!
//! The addresses are fixed, because the recorded logs and slot maps contain them. A test binds all addresses before it
//! starts a node, so a node on a recorded directory dials only that test's own sockets. Other tests wait until the
//! addresses are free again.
//!
//! The proxy can imitate a node of 0.3, by refusing receipts or by announcing protocol 3. The nodes then send what they
//! would send to that release. The proxy also refuses the requests of `RAFT.FORWARD` beyond the [`Service`] that a
//! story allows.

use cluster::{PATIENCE, encode, millis, wait_for};
use redisraft_net::Delimiter;
use redisraft_resp::{Reply, parse_long_reply};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, JoinHandle};

const NODES: u8 = 8;
const UNKNOWN_SERVICE: &[u8] = b"-ERR wrong number of arguments for 'raft.forward' command\r\n";
/// How long a [distant](Tap::make_distant) node takes to answer `RAFT.FORWARD ENDORSE`.
const DISTANCE_MS: u64 = 100;

/// The last service of `RAFT.FORWARD` that the proxy lets through.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    /// As in release 0.4.
    #[default]
    Receipts,
    /// As in release 0.5.0. Later nodes share no batch without delimiters. So the proxy asks the leader for `BATCHES`
    /// in place of `DELIMITED`, and adds the delimiters itself. They are not recorded.
    Batches,
    /// As in release 0.5.1.
    Delimited,
    /// As in release 0.6. This includes the request `ENDORSE`.
    Endorsed,
}

impl Service {
    fn refuses(self, request: &str) -> bool {
        match request {
            "RAFT.FORWARD BATCHES" | "RAFT.FORWARD DELIMITED" => self < Service::Batches,
            "RAFT.FORWARD ENDORSED" | "RAFT.FORWARD ENDORSE" => self < Service::Endorsed,
            _ => false,
        }
    }
}

/// Where clients and other groups reach a node.
pub fn address(node: u8) -> SocketAddr {
    ([127, 0, 3, node], 9300).into()
}

pub fn peer_address(node: u8) -> SocketAddr {
    ([127, 0, 3, node], 9301).into()
}

/// A request, a reply or a frame.
#[derive(Clone)]
pub struct Message {
    /// The bytes on the wire, with the delimiter.
    pub bytes: Vec<u8>,
    pub value: Reply,
    pub delimiter: Option<Delimiter>,
}

impl Message {
    /// Removes the first message from `bytes`, with its delimiter if one follows. With `needs_delimiter`, a message is
    /// complete only once its delimiter has arrived.
    fn take(bytes: &mut Vec<u8>, needs_delimiter: bool) -> Option<Message> {
        let (value, length) = parse_long_reply(bytes).ok()??;
        let rest = &bytes[length..];
        let delimiter = rest.get(1..).map(Delimiter::of).filter(|it| rest.starts_with(it.bytes()));
        if needs_delimiter && delimiter.is_none() {
            return None;
        }
        let end = length + delimiter.map_or(0, |it| it.bytes().len());
        Some(Message { bytes: bytes.drain(..end).collect(), value, delimiter })
    }

    /// Removes all complete messages from the start of `bytes`, and returns them.
    pub fn take_all(bytes: &mut Vec<u8>) -> Vec<Message> {
        std::iter::from_fn(|| Message::take(bytes, false)).collect()
    }

    /// Joins each `-NOTE` of a leader and the following reply into an array, so that each request has one answer.
    pub fn join_notes(answers: &[Message]) -> Vec<Message> {
        let (mut joined, mut answers) = (Vec::new(), answers.iter().cloned());
        while let Some(answer) = answers.next() {
            joined.extend(match is_note(&answer.value) {
                true => answers.next().map(|reply| Message {
                    bytes: [answer.bytes, reply.bytes].concat(),
                    value: Reply::Array(vec![answer.value, reply.value]),
                    delimiter: reply.delimiter.filter(|it| answer.delimiter == Some(*it)),
                }),
                false => Some(answer),
            });
        }
        joined
    }

    /// All strings and numbers of the message, joined by spaces.
    pub fn text(&self) -> String {
        text(&self.value)
    }

    pub fn words(&self) -> Vec<&[u8]> {
        let Reply::Array(values) = &self.value else { panic!("no array: {}", self.text()) };
        values
            .iter()
            .filter_map(|it| if let Reply::Bulk(word) = it { Some(&word[..]) } else { None })
            .collect()
    }
}

pub fn is_note(answer: &Reply) -> bool {
    matches!(answer, Reply::Error(text) if text.starts_with("NOTE "))
}

fn text(value: &Reply) -> String {
    match value {
        Reply::Status(text) | Reply::Error(text) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into(),
        Reply::Nil => String::new(),
        Reply::Array(values) => values.iter().map(text).collect::<Vec<_>>().join(" "),
    }
}

#[derive(Clone)]
pub struct Call {
    pub request: Message,
    pub reply: Message,
}

struct Connection {
    to: SocketAddr,
    requests: Vec<Message>,
    replies: Vec<Message>,
    /// The number of calls before the last [`Tap::forget_calls`].
    forgotten: usize,
}

#[derive(Default)]
struct State {
    /// For each proxied address, the port on 127.0.0.1 at which the server listens.
    routes: BTreeMap<SocketAddr, u16>,
    connections: Vec<Connection>,
    /// Requests that contain this text are held back.
    held_text: Option<String>,
    has_held: bool,
    /// Whether to drop the next request with `held_text` and close its connection, instead of holding the request.
    cuts: bool,
    refuses_receipts: bool,
    /// For new connections.
    service: Service,
    distant: Option<SocketAddr>,
    /// New links to this address agree on protocol 3.
    of_protocol_3: Option<SocketAddr>,
    is_stopped: bool,
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<State>>);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks while the request is held back. Returns `true` to deliver the request, or `false` to close its
    /// connection.
    fn admit(&self, request: &Message) -> bool {
        let text = request.text();
        loop {
            let mut state = self.lock();
            if state.is_stopped || state.held_text.as_ref().is_none_or(|held| !text.contains(held)) {
                return true;
            }
            if std::mem::take(&mut state.cuts) {
                state.held_text = None;
                return false;
            }
            state.has_held = true;
            drop(state);
            thread::sleep(millis(5));
        }
    }

    fn carry(&self, dialler: TcpStream, to: SocketAddr) {
        let Some(port) = self.lock().routes.get(&to).copied() else { return };
        let Ok(acceptor) = TcpStream::connect(("127.0.0.1", port)) else { return };
        let mut state = self.lock();
        let number = state.connections.len();
        state.connections.push(Connection { to, requests: Vec::new(), replies: Vec::new(), forgotten: 0 });
        let (refuses_receipts, is_of_protocol_3) = (state.refuses_receipts, state.of_protocol_3 == Some(to));
        let (service, is_distant) = (state.service, state.distant == Some(to));
        drop(state);
        let names_version = |message: &Message, word| is_of_protocol_3 && message.text().starts_with(word);
        let (has_asked_for_delimiters, delimiter) = (OnceLock::new(), OnceLock::new());
        let translates = service == Service::Batches;
        thread::scope(|scope| {
            scope.spawn(|| {
                let needs_delimiter = || !translates && delimiter.get().is_some();
                pump(&acceptor, &dialler, needs_delimiter, |reply| {
                    self.lock().connections[number].replies.push(reply.clone());
                    let bytes = if names_version(reply, "PONG ") { b"+PONG 3\r\n" } else { &reply.bytes[..] };
                    let end = delimiter.get().filter(|_| translates).map_or(&[][..], Delimiter::bytes);
                    if let (Some(()), Reply::Bulk(nonce)) = (has_asked_for_delimiters.get(), &reply.value) {
                        delimiter.get_or_init(|| Delimiter::of(nonce));
                    }
                    (&dialler).write_all(&[bytes, end].concat()).is_ok()
                })
            });
            let needs_delimiter = || false;
            pump(&dialler, &acceptor, needs_delimiter, |request| {
                let text = request.text();
                if service.refuses(&text) || refuses_receipts && text == "RAFT.FORWARD RECEIPTS" {
                    return (&dialler).write_all(UNKNOWN_SERVICE).is_ok();
                }
                match &text[..] {
                    "RAFT.FORWARD DELIMITED" | "RAFT.FORWARD ENDORSED" => {
                        has_asked_for_delimiters.get_or_init(|| ());
                    }
                    "RAFT.FORWARD ENDORSE" if is_distant => thread::sleep(millis(DISTANCE_MS)),
                    _ => {}
                }
                let translated = (translates && text == "RAFT.FORWARD DELIMITED")
                    .then(|| Message::take_all(&mut encode(&["RAFT.FORWARD", "BATCHES"])).remove(0));
                let request = translated.as_ref().unwrap_or(request);
                self.lock().connections[number].requests.push(request.clone());
                if names_version(request, "PING ") {
                    return (&acceptor).write_all(&encode(&["PING", "3"])).is_ok();
                }
                self.admit(request) && (&acceptor).write_all(&request.bytes).is_ok()
            });
        });
    }
}

/// Reads messages until `from` ends or `pass_on` fails, and then closes both sides.
fn pump(
    mut from: &TcpStream,
    to: &TcpStream,
    needs_delimiter: impl Fn() -> bool,
    pass_on: impl Fn(&Message) -> bool,
) {
    let (mut bytes, mut chunk) = (Vec::new(), [0; 1 << 14]);
    let _ = to.set_nodelay(true);
    while let Ok(length @ 1..) = from.read(&mut chunk) {
        bytes.extend(&chunk[..length]);
        if !std::iter::from_fn(|| Message::take(&mut bytes, needs_delimiter())).all(|it| pass_on(&it)) {
            break;
        }
    }
    let _ = [from, to].map(|side| side.shutdown(Shutdown::Both));
}

pub struct Tap {
    shared: Shared,
    listening: Option<JoinHandle<()>>,
}

impl Tap {
    pub fn open() -> Tap {
        let bind = |address: SocketAddr| {
            let mut listener = None;
            wait_for(&format!("{address} to be free"), 5 * PATIENCE, || {
                listener = TcpListener::bind(address).ok();
                listener.is_some()
            });
            listener.inspect(|it| it.set_nonblocking(true).unwrap()).unwrap()
        };
        let listeners: Vec<_> =
            (1..=NODES).flat_map(|node| [address(node), peer_address(node)]).map(bind).collect();
        let shared = Shared::default();
        let own = shared.clone();
        let listening = thread::spawn(move || {
            while !own.lock().is_stopped {
                for listener in &listeners {
                    while let Ok((dialler, _)) = listener.accept() {
                        let (own, to) = (own.clone(), listener.local_addr().unwrap());
                        thread::spawn(move || own.carry(dialler, to));
                    }
                }
                thread::sleep(millis(5));
            }
        });
        Tap { shared, listening: Some(listening) }
    }

    pub fn route(&self, address: SocketAddr, port: u16) {
        self.shared.lock().routes.insert(address, port);
    }

    pub fn unroute(&self, address: SocketAddr) {
        self.shared.lock().routes.remove(&address);
    }

    pub fn refuse_receipts(&self) {
        self.shared.lock().refuses_receipts = true;
    }

    pub fn allow(&self, service: Service) {
        self.shared.lock().service = service;
    }

    /// Delays `RAFT.FORWARD ENDORSE` on new connections to `address`. A gateway times the members with that request.
    pub fn make_distant(&self, address: SocketAddr) {
        self.shared.lock().distant = Some(address);
    }

    /// Hides all calls made so far from later searches for calls.
    pub fn forget_calls(&self) {
        self.shared.lock().connections.iter_mut().for_each(|it| it.forgotten = it.requests.len());
    }

    /// Makes new links to `address` agree on protocol 3. Replaces the previous address; `None` lifts the limit.
    pub fn limit_to_protocol_3(&self, address: Option<SocketAddr>) {
        self.shared.lock().of_protocol_3 = address;
    }

    /// Holds back the requests that contain `text`. Replaces the previous text, so other held requests are delivered.
    pub fn hold(&self, text: &str) {
        let mut state = self.shared.lock();
        (state.held_text, state.has_held) = (Some(text.into()), false);
    }

    pub fn wait_held(&self) {
        let text = self.shared.lock().held_text.clone().expect("a text");
        wait_for(&format!("a request with '{text}'"), PATIENCE, || self.shared.lock().has_held);
    }

    pub fn release(&self) {
        self.shared.lock().held_text = None;
    }

    /// Drops the next request that contains `text`, and closes its connection.
    pub fn cut_at(&self, text: &str) {
        let mut state = self.shared.lock();
        (state.held_text, state.cuts) = (Some(text.into()), true);
    }

    /// Waits for a request or an answer at `to` that contains `text`. The call need not be complete.
    pub fn wait_seen(&self, to: SocketAddr, text: &str) {
        wait_for(&format!("'{text}' at {to}"), PATIENCE, || self.has_seen(to, text));
    }

    pub fn has_seen(&self, to: SocketAddr, text: &str) -> bool {
        let has_it =
            |it: &Connection| it.requests.iter().chain(&it.replies).any(|it| it.text().contains(text));
        self.shared.lock().connections.iter().any(|it| it.to == to && has_it(it))
    }

    /// The calls to the addresses that `is_wanted` accepts, grouped by connection.
    fn calls(&self, is_wanted: impl Fn(SocketAddr) -> bool) -> Vec<Vec<Call>> {
        let calls = |it: &Connection| {
            let pairs = it.requests.iter().cloned().zip(Message::join_notes(&it.replies));
            pairs.skip(it.forgotten).map(|(request, reply)| Call { request, reply }).collect()
        };
        self.shared.lock().connections.iter().filter(|it| is_wanted(it.to)).map(calls).collect()
    }

    /// All calls so far to the nodes' client ports.
    pub fn all_calls(&self) -> Vec<Call> {
        self.calls(|to| to.port() == address(1).port()).concat()
    }

    /// Waits for a call at `to` whose request and reply contain the given texts. Returns the calls on the same
    /// connection, up to and including the matching call.
    pub fn conversation(&self, to: SocketAddr, request: &str, reply: &str) -> Vec<Call> {
        let is_it = |call: &Call| {
            let is_refused =
                matches!(call.reply.value, Reply::Error(_)) && !["ERR", "MOVED", "LATER"].contains(&reply);
            !is_refused && call.request.text().contains(request) && call.reply.text().contains(reply)
        };
        let mut found = None;
        wait_for(&format!("'{request}' to be answered with '{reply}' at {to}"), PATIENCE, || {
            let connections = self.calls(|it| it == to);
            found =
                connections.iter().find_map(|calls| Some(calls[..=calls.iter().position(is_it)?].to_vec()));
            found.is_some()
        });
        found.unwrap()
    }

    /// Like [`Tap::conversation`], but returns only the matching call.
    pub fn call(&self, to: SocketAddr, request: &str, reply: &str) -> Call {
        self.conversation(to, request, reply).pop().unwrap()
    }

    /// All frames so far, each with its kind.
    pub fn frames(&self) -> Vec<(u8, Vec<u8>)> {
        let frame = |message: &Message| match message.words()[..] {
            [b"RAFT", kind, _, _] => {
                Some((std::str::from_utf8(kind).ok()?.parse().ok()?, message.bytes.clone()))
            }
            _ => None,
        };
        self.shared.lock().connections.iter().flat_map(|it| &it.requests).filter_map(frame).collect()
    }
}

impl Drop for Tap {
    fn drop(&mut self) {
        self.shared.lock().is_stopped = true;
        self.listening.take().map(JoinHandle::join);
    }
}
