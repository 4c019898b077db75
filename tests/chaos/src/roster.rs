//! How the threads of a run reach the nodes: their ports, and the passwords that are and were valid.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::judges::silence::Overdue;
use crate::threads::lock;
use crate::tls::Tls;
use cluster::{Connection, Value, free_port};

#[derive(Clone, Copy)]
struct Node {
    /// On this plain port the run itself asks and commands.
    port: u16,
    /// The port for clients, which differs with TLS.
    announced: u16,
    runs_former_release: bool,
}

/// A user and its password. `None` stands for a connection that does not log in.
pub type Login = Option<(String, String)>;

#[derive(Default)]
struct Shared {
    nodes: Vec<Node>,
    /// The passwords of `default`: the present one, and then all that some node may have.
    passwords: Vec<String>,
    /// The logins that the cluster has refused since an answered change, oldest first.
    revoked: Vec<Login>,
    is_closed: bool,
}

/// What became of a change of users or shared settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Made,
    Refused,
    Unknown,
}

/// How long an administrator waits for the reply to such a change.
const CHANGE_PATIENCE: Duration = Duration::from_secs(3);
/// A connection takes longer only if its packets are dropped.
const MIN_CONNECT_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Default)]
pub struct Roster {
    shared: Arc<Mutex<Shared>>,
    pub tls: Option<Tls>,
    /// The nodes have seeds, so those outside the cluster know that their users are not their own.
    pub has_seeds: bool,
    pub overdue: Overdue,
}

impl Roster {
    pub fn new(tls: Option<Tls>, has_seeds: bool) -> Roster {
        Roster { tls, has_seeds, ..Roster::default() }
    }

    /// Adds the server with this plain port.
    pub fn add(&self, port: u16) {
        let announced = if self.tls.is_some() { free_port() } else { port };
        lock(&self.shared).nodes.push(Node { port, announced, runs_former_release: false });
    }

    /// The run is over. No connection is made any more, because others may take the ports.
    pub fn close(&self) {
        lock(&self.shared).is_closed = true;
    }

    pub fn is_closed(&self) -> bool {
        lock(&self.shared).is_closed
    }

    /// The plain ports, by the numbers of their nodes.
    pub fn ports(&self) -> Vec<u16> {
        lock(&self.shared).nodes.iter().map(|node| node.port).collect()
    }

    fn node(&self, port: u16) -> Option<Node> {
        lock(&self.shared).nodes.iter().copied().find(|node| [node.port, node.announced].contains(&port))
    }

    /// The announced port of the server that has `port`.
    pub fn announced(&self, port: u16) -> u16 {
        self.node(port).map_or(port, |node| node.announced)
    }

    /// Whether this node has the module of the former release.
    pub fn runs_former_release(&self, port: u16) -> bool {
        self.node(port).is_some_and(|node| node.runs_former_release)
    }

    /// To be called while the node is down.
    pub fn set_release(&self, node: usize, is_former: bool) {
        lock(&self.shared).nodes[node].runs_former_release = is_former;
    }

    /// The present password of `default`.
    pub fn password(&self) -> Option<String> {
        lock(&self.shared).passwords.first().cloned()
    }

    /// A change that adds this password is about to be sent.
    pub fn propose(&self, password: &str) {
        let passwords = &mut lock(&self.shared).passwords;
        passwords.insert(passwords.len().min(1), password.to_owned());
    }

    /// The cluster has this password, and everybody uses it from now on.
    pub fn adopt(&self, password: &str) {
        let passwords = &mut lock(&self.shared).passwords;
        passwords.retain(|other| other != password);
        passwords.insert(0, password.to_owned());
    }

    pub fn revoke(&self, login: Login) {
        lock(&self.shared).revoked.push(login);
    }

    pub fn revoked(&self) -> Vec<Login> {
        lock(&self.shared).revoked.clone()
    }

    /// A plain connection that has not logged in.
    pub fn open(&self, port: u16, patience: Duration) -> Option<Connection> {
        let open = || Connection::open_within(([127, 0, 0, 1], port).into(), patience.max(MIN_CONNECT_TIME));
        let mut connection = (!self.is_closed()).then(|| open().ok())??;
        connection.set_timeout(patience).ok()?;
        Some(connection)
    }

    /// A plain connection of `default`.
    pub fn connect(&self, port: u16, patience: Duration) -> Option<Connection> {
        self.log_in(self.open(port, patience)?)
    }

    /// A connection of `default` as clients make it, with TLS if the run has that.
    pub fn connect_client(&self, port: u16, patience: Duration) -> Option<Connection> {
        let Some(tls) = self.tls.as_ref().filter(|_| !self.is_closed()) else {
            return self.connect(port, patience);
        };
        let mut connection = tls.open(self.announced(port)).ok()?;
        connection.set_timeout(patience).ok()?;
        self.log_in(connection)
    }

    fn log_in(&self, mut connection: Connection) -> Option<Connection> {
        let passwords = lock(&self.shared).passwords.clone();
        for password in &passwords {
            if connection.call(&["AUTH", "default", password]).ok()?.is_ok() {
                return Some(connection);
            }
        }
        passwords.is_empty().then_some(connection)
    }

    /// Asks the node at `port` once, and waits for its reply for so long.
    pub fn ask(&self, port: u16, line: &str, patience: Duration) -> Option<Value> {
        self.ask_words(port, &line.split_whitespace().collect::<Vec<_>>(), patience)
    }

    /// [`ask`](Self::ask) with arguments that may hold blanks.
    pub fn ask_words(&self, port: u16, words: &[&str], patience: Duration) -> Option<Value> {
        self.connect(port, patience)?.call(words).ok()
    }

    /// Sends a change of shared users or settings.
    ///
    /// Outside a cluster, a node without seeds would make the change for itself alone. It refuses one that is wrapped
    /// in `RAFT.ACL`.
    pub fn change(&self, port: u16, line: &str) -> Change {
        let Some(mut connection) = self.connect(port, CHANGE_PATIENCE) else { return Change::Refused };
        let wrapper = (!self.has_seeds).then_some("RAFT.ACL");
        let words: Vec<&str> = wrapper.into_iter().chain(line.split(' ')).collect();
        let is_open = |text: &str| text.contains("may have been made") || text.contains("no answer yet");
        match connection.call(&words) {
            Ok(Value::Error(text)) if !is_open(&text) => Change::Refused,
            Ok(Value::Error(_)) | Err(_) => Change::Unknown,
            Ok(_) => Change::Made,
        }
    }
}
