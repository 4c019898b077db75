//! A TCP proxy between peers that applies faults to directed pairs of nodes.
//!
//! Every node has one front: the address that the others are told as its `peer-addr`. A front cannot know who
//! dials, so it reads the hello with which each peer connection opens,
//! `HELLO-RAFT <version> <cluster> <own id> <target id> <nonce>`, and takes the dialler's id from it. Messages of
//! a to b travel only on the connection that a has dialled: a fault of the pair (a, b) is a fault of that connection,
//! in both of its directions.
//!
//! TLS hides the hello. There a front asks the kernel which server has dialled, and nodes are named by their peer ports
//! instead of their ids.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use super::watchdog;
use super::wire::{self, Value};

/// What happens to the traffic of a directed pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Connections are closed and new ones are closed as soon as they have said who they are.
    Cut,
    /// Connections stay open and carry nothing: what is sent is held until the pair is healed or cut.
    Stall,
    /// Every byte arrives this much later.
    Delay(Duration),
    /// A slow link.
    Throttle { bytes_per_s: usize },
    /// Now and then a connection ends, at any byte: one of so many times that something has come to be carried on.
    Tear { one_of: u64 },
}

/// Connections that [`Fault::Tear`] and [`Fault::Cut`] have ended, and what [`Fault::Stall`] and [`Fault::Delay`] have
/// held back.
#[derive(Clone, Copy, Debug)]
pub struct Disturbed {
    pub torn: u64,
    pub cut: u64,
    pub stalled: u64,
    pub delayed: u64,
}

/// The first byte of TLS.
const TLS_HANDSHAKE: u8 = 0x16;

/// The ids of the node that has dialled and of its target.
type Pair = (u64, u64);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Default)]
struct Shared {
    faults: Mutex<HashMap<Pair, Fault>>,
    faults_changed: Condvar,
    /// The delay of each pair that has no fault, in microseconds.
    distance_us: AtomicU64,
    /// The sockets on which threads wait for bytes. A cut wakes those threads by a shutdown.
    inputs: Mutex<Vec<(Pair, Weak<TcpStream>)>>,
    /// The ports of the open fronts.
    fronts: Mutex<Vec<u16>>,
    /// The ports behind the fronts.
    targets: Mutex<Vec<u16>>,
    stopped: AtomicBool,
    /// Connections that have said a valid hello, so that a test can assert that its traffic goes through here.
    introduced: AtomicUsize,
    torn: AtomicU64,
    cut: AtomicU64,
    stalled: AtomicU64,
    delayed: AtomicU64,
    /// What has come to be carried on, counted for [`Fault::Tear`].
    carried: AtomicU64,
}

impl Shared {
    fn fault(&self, pair: Pair) -> Option<Fault> {
        lock(&self.faults).get(&pair).copied()
    }

    fn change_faults<T>(&self, change: impl FnOnce(&mut HashMap<Pair, Fault>) -> T) {
        change(&mut lock(&self.faults));
        self.faults_changed.notify_all();
        lock(&self.inputs).retain(|(pair, input)| {
            let Some(input) = input.upgrade() else { return false };
            if self.is_stopped() || self.fault(*pair) == Some(Fault::Cut) {
                let _ = input.shutdown(Shutdown::Read);
            }
            true
        });
    }

    /// Whether the pair is cut, which ends a connection.
    fn ends(&self, pair: Pair) -> bool {
        let is_cut = self.fault(pair) == Some(Fault::Cut);
        self.cut.fetch_add(u64::from(is_cut), Ordering::Relaxed);
        is_cut
    }

    fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// How much of `length` bytes is carried on before the connection ends; `None`: all, and it goes on.
    fn torn_after(&self, pair: Pair, length: usize) -> Option<usize> {
        let Some(Fault::Tear { one_of }) = self.fault(pair) else { return None };
        // SplitMix64 (Steele et al. 2014).
        let mut mixed =
            self.carried.fetch_add(1, Ordering::Relaxed).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        if !mixed.is_multiple_of(one_of) {
            return None;
        }
        self.torn.fetch_add(1, Ordering::Relaxed);
        Some((mixed >> 32) as usize % length)
    }
}

/// The fronts of all nodes. Dropping it closes every connection.
#[derive(Default)]
pub struct Proxy {
    shared: Arc<Shared>,
}

impl Proxy {
    /// Opens a front for the node that listens for its peers on 127.0.0.1:`target`; returns the front's port.
    ///
    /// # Panics
    /// When no port can be bound.
    pub fn front(&self, target: u16) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port for the proxy");
        let port = listener.local_addr().expect("the address of a bound socket").port();
        lock(&self.shared.fronts).push(port);
        lock(&self.shared.targets).push(target);
        let shared = Arc::clone(&self.shared);
        thread::spawn(move || {
            for dialler in listener.incoming().take_while(|_| lock(&shared.fronts).contains(&port)).flatten()
            {
                let shared = Arc::clone(&shared);
                thread::spawn(move || drop(carry(&shared, dialler, target)));
            }
        });
        port
    }

    /// Stops listening on a port that [`front`](Self::front) has returned.
    pub fn close_front(&self, port: u16) {
        lock(&self.shared.fronts).retain(|open| *open != port);
        // A connection wakes the thread that accepts.
        drop(TcpStream::connect(("127.0.0.1", port)));
    }

    /// Puts each node into a zone of its own. Healing does not end this delay.
    pub fn set_distance(&self, one_way: Duration) {
        self.shared.distance_us.store(one_way.as_micros() as u64, Ordering::Relaxed);
    }

    /// Applies `fault` to what `from` sends to `to` (ids of nodes).
    pub fn set(&self, from: u64, to: u64, fault: Fault) {
        self.shared.change_faults(|faults| faults.insert((from, to), fault));
    }

    pub fn heal(&self, from: u64, to: u64) {
        self.shared.change_faults(|faults| faults.remove(&(from, to)));
    }

    pub fn heal_all(&self) {
        self.shared.change_faults(|faults| faults.clear());
    }

    /// How many connections have introduced themselves so far.
    pub fn introduced(&self) -> usize {
        self.shared.introduced.load(Ordering::Relaxed)
    }

    /// What has come of the faults so far.
    pub fn disturbed(&self) -> Disturbed {
        let Shared { torn, cut, stalled, delayed, .. } = &*self.shared;
        let [torn, cut, stalled, delayed] =
            [torn, cut, stalled, delayed].map(|count| count.load(Ordering::Relaxed));
        Disturbed { torn, cut, stalled, delayed }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::Relaxed);
        self.heal_all();
        let fronts = lock(&self.shared.fronts).clone();
        fronts.into_iter().for_each(|port| self.close_front(port));
    }
}

/// One connection from hello to end.
fn carry(shared: &Arc<Shared>, mut dialler: TcpStream, target: u16) -> io::Result<()> {
    dialler.set_read_timeout(Some(Duration::from_secs(5)))?;
    let mut first = [0];
    dialler.peek(&mut first)?;
    let (hello, pair) = match first {
        [TLS_HANDSHAKE] => (Vec::new(), (peer_port_of(shared, &dialler)?.into(), target.into())),
        _ => read_hello(&mut dialler)?,
    };
    shared.introduced.fetch_add(1, Ordering::Relaxed);
    if shared.ends(pair) {
        return Ok(());
    }
    let mut acceptor = TcpStream::connect(SocketAddr::from(([127, 0, 0, 1], target)))?;
    dialler.set_read_timeout(None)?;
    dialler.set_nodelay(true)?;
    acceptor.set_nodelay(true)?;
    let back = (acceptor.try_clone()?, dialler.try_clone()?);
    let returning = {
        let shared = Arc::clone(shared);
        thread::spawn(move || pump(&shared, pair, back.0, back.1, Vec::new()))
    };
    wait_while_stalled(shared, pair);
    let (input, output) = (dialler.try_clone()?, acceptor.try_clone()?);
    pump(shared, pair, input, output, hello);
    let _ = acceptor.flush();
    let _ = returning.join();
    shared.ends(pair);
    Ok(())
}

/// The peer port of the server that has the other end of this connection.
fn peer_port_of(shared: &Shared, dialler: &TcpStream) -> io::Result<u16> {
    // The columns of proc(5): the local and the remote address are 1 and 2, and the inode is 9.
    let table = fs::read_to_string("/proc/self/net/tcp")?;
    let socket = |local: u16, remote: u16| {
        let (local, remote) = (format!(":{local:04X}"), format!(":{remote:04X}"));
        // Closed connections stay in the table for a minute, so it may have many thousands of rows.
        let lines = table.lines().filter(|line| line.contains(&local));
        let mut rows = lines.map(|line| line.split_whitespace().collect::<Vec<_>>());
        let row = rows.find(|row| row[1].ends_with(&local) && row[2].ends_with(&remote))?;
        Some(std::path::PathBuf::from(format!("socket:[{}]", row[9])))
    };
    let other_end = socket(dialler.peer_addr()?.port(), dialler.local_addr()?.port());
    let files = |pid| -> HashSet<_> {
        let entries = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        entries.filter_map(|entry| fs::read_link(entry.path()).ok()).collect()
    };
    let targets = lock(&shared.targets).clone();
    let find = || {
        let other_end = other_end?;
        let files = watchdog::children().into_iter().map(files).find(|files| files.contains(&other_end))?;
        targets.into_iter().find(|port| socket(*port, 0).is_some_and(|listener| files.contains(&listener)))
    };
    find().ok_or_else(|| io::Error::other("no server has the other end"))
}

/// Reads up to the hello, which follows the dialler's version: all bytes, and the pair (dialler, target) that the hello names.
fn read_hello(dialler: &mut TcpStream) -> io::Result<(Vec<u8>, Pair)> {
    let (mut bytes, mut read) = (Vec::new(), 0);
    loop {
        while let Some((Value::Array(words), length)) = wire::parse(&bytes[read..])? {
            read += length;
            if words.first().is_none_or(|name| name.text() != "PING") {
                return pair_of(&words).map(|pair| (bytes, pair));
            }
        }
        let mut chunk = [0; 4096];
        let length = dialler.read(&mut chunk)?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        bytes.extend_from_slice(&chunk[..length]);
    }
}

fn pair_of(hello: &[Value]) -> io::Result<Pair> {
    let words: Vec<String> = hello.iter().map(Value::text).collect();
    let id = |word: Option<&String>| word.and_then(|word| word.parse::<u64>().ok());
    match (words.first().map(String::as_str), id(words.get(3)), id(words.get(4))) {
        (Some("HELLO-RAFT"), Some(from), Some(to)) => Ok((from, to)),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, format!("not a hello: {words:?}"))),
    }
}

fn wait_while_stalled(shared: &Shared, pair: Pair) {
    if shared.fault(pair) == Some(Fault::Stall) {
        shared.stalled.fetch_add(1, Ordering::Relaxed);
    }
    drop(
        shared
            .faults_changed
            .wait_while(lock(&shared.faults), |faults| faults.get(&pair) == Some(&Fault::Stall)),
    );
}

/// Carries bytes from `input` to `output` until either ends or the pair is cut, then closes both.
fn pump(shared: &Arc<Shared>, pair: Pair, input: TcpStream, output: TcpStream, first: Vec<u8>) {
    let input = Arc::new(input);
    lock(&shared.inputs).push((pair, Arc::downgrade(&input)));
    let (sender, receiver) = channel();
    let closing = output.try_clone();
    let writer = {
        let shared = Arc::clone(shared);
        thread::spawn(move || write_in_time(&shared, pair, output, &receiver))
    };
    if first.is_empty() || sender.send((due(shared, pair), first)).is_ok() {
        read_until_cut(shared, pair, &input, &sender);
    }
    drop(sender);
    let _ = writer.join();
    let _ = input.shutdown(Shutdown::Both);
    if let Ok(output) = closing {
        let _ = output.shutdown(Shutdown::Both);
    }
}

/// When bytes that are read now may leave.
fn due(shared: &Shared, pair: Pair) -> Instant {
    match shared.fault(pair) {
        Some(Fault::Delay(delay)) => {
            shared.delayed.fetch_add(1, Ordering::Relaxed);
            Instant::now() + delay
        }
        _ => Instant::now() + Duration::from_micros(shared.distance_us.load(Ordering::Relaxed)),
    }
}

fn read_until_cut(shared: &Shared, pair: Pair, mut input: &TcpStream, sender: &Sender<(Instant, Vec<u8>)>) {
    let mut chunk = vec![0; 1 << 16];
    while !shared.is_stopped() && shared.fault(pair) != Some(Fault::Cut) {
        match input.read(&mut chunk) {
            Ok(0) => return,
            Ok(length) => {
                let torn_after = shared.torn_after(pair, length);
                let carried = chunk[..torn_after.unwrap_or(length)].to_vec();
                if sender.send((due(shared, pair), carried)).is_err() || torn_after.is_some() {
                    return;
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return,
        }
    }
}

fn write_in_time(
    shared: &Shared,
    pair: Pair,
    mut output: TcpStream,
    receiver: &Receiver<(Instant, Vec<u8>)>,
) {
    for (due, bytes) in receiver {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        if let Some(Fault::Throttle { bytes_per_s }) = shared.fault(pair) {
            thread::sleep(Duration::from_secs_f64(bytes.len() as f64 / bytes_per_s as f64));
        }
        wait_while_stalled(shared, pair);
        let cut = shared.is_stopped() || shared.fault(pair) == Some(Fault::Cut);
        if cut || output.write_all(&bytes).is_err() {
            return;
        }
    }
}
