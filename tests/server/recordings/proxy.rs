//! A proxy in front of all nodes, which can hold a request back or drop it.
//!
//! The addresses are fixed, because the recorded logs and slot maps contain them. A test binds all addresses before it
//! starts a node, so a node on a recorded directory dials only that test's own sockets. Other tests wait until the
//! addresses are free again.

use cluster::{PATIENCE, millis, wait_for};
use redisraft_resp::{Reply, parse_long_reply};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

const NODES: u8 = 8;

/// Where clients and other groups reach a node.
pub fn address(node: u8) -> SocketAddr {
    ([127, 0, 3, node], 9300).into()
}

pub fn peer_address(node: u8) -> SocketAddr {
    ([127, 0, 3, node], 9301).into()
}

/// Removes the first request from `bytes` if it is complete. Returns its bytes, and its words joined by spaces.
pub fn take_request(bytes: &mut Vec<u8>) -> Option<(Vec<u8>, String)> {
    let (value, length) = parse_long_reply(bytes).ok()??;
    Some((bytes.drain(..length).collect(), text(&value)))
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

#[derive(Default)]
struct State {
    /// For each proxied address, the port on 127.0.0.1 at which the server listens.
    routes: BTreeMap<SocketAddr, u16>,
    /// Requests that contain this text are held back.
    held_text: Option<String>,
    has_held: bool,
    /// Whether to drop the next request with `held_text` and close its connection, instead of holding the request.
    cuts: bool,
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
    fn admit(&self, text: &str) -> bool {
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
        let sides = [&dialler, &acceptor];
        let _ = sides.map(|side| side.set_nodelay(true));
        let close = || sides.map(|side| side.shutdown(Shutdown::Both).is_ok());
        thread::scope(|scope| {
            scope.spawn(|| {
                let _ = io::copy(&mut &acceptor, &mut &dialler);
                close()
            });
            let (mut bytes, mut chunk) = (Vec::new(), [0; 1 << 14]);
            while let Ok(length @ 1..) = (&dialler).read(&mut chunk) {
                bytes.extend(&chunk[..length]);
                let mut requests = std::iter::from_fn(|| take_request(&mut bytes));
                if !requests
                    .all(|(request, text)| self.admit(&text) && (&acceptor).write_all(&request).is_ok())
                {
                    break;
                }
            }
            close();
        });
    }
}

pub struct Proxy {
    shared: Shared,
    listening: Option<JoinHandle<()>>,
}

impl Proxy {
    pub fn open() -> Proxy {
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
        Proxy { shared, listening: Some(listening) }
    }

    pub fn route(&self, address: SocketAddr, port: u16) {
        self.shared.lock().routes.insert(address, port);
    }

    pub fn unroute(&self, address: SocketAddr) {
        self.shared.lock().routes.remove(&address);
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
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.lock().is_stopped = true;
        self.listening.take().map(JoinHandle::join);
    }
}
