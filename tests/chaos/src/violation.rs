//! What a run can find.

/// Why a run has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Violation {
    /// The run itself could not be made.
    #[error("cannot run: {0}")]
    Setup(String),
    #[error("node {node} ended by itself, and no fault explains it:\n{last_lines}")]
    Ended { node: usize, last_lines: String },
    #[error("the log of the server {node} reports a crash: {line}")]
    Crash { node: usize, line: String },
    #[error("two leaders in term {term}: nodes {first} and {second}")]
    TwoLeaders { term: u64, first: u64, second: u64 },
    #[error("the comparison after a rollback: {0}")]
    Rollback(String),
    #[error("client {client}: {command} was answered with {reply}")]
    Reply { client: usize, command: String, reply: String },
    #[error("client {client}: its MULTI was refused and the commands behind it were run: {replies}")]
    RanWithoutMulti { client: usize, replies: String },
    #[error("no {what} within {seconds} s after all faults were over:\n{states}")]
    NotAlive { what: &'static str, seconds: u64, states: String },
    #[error("what clients saw of bundle {bundle} is not linearizable: see history.txt")]
    NotLinearizable { bundle: u32 },
    #[error(
        "whether what clients saw of bundle {bundle} is linearizable could not be decided: see history.txt"
    )]
    Undecided { bundle: u32 },
    #[error("raftlog-tool {command} on the logs of the nodes, all of which had converged:\n{output}")]
    Logs { command: String, output: String },
    #[error(
        "the external replica has shown the list, position and element {seen}, where the cluster has {found}"
    )]
    Uncommitted { seen: String, found: String },
    #[error("the deletion of {user} was answered, and {what}")]
    DeletedUser { user: String, what: String },
    #[error("the login of {login} was revoked before it was made, and {what}")]
    RevokedLogin { login: String, what: String },
    #[error("node {node} does not have the users or settings that the answered changes leave: {what}")]
    Unshared { node: usize, what: String },
    #[error("RAFT.CHANGES: {0}")]
    Changes(String),
    #[error("a write that followers cannot execute: {0}")]
    Defect(String),
    #[error("for the next leader: {0}")]
    Succession(String),
    #[error("RAFT.WATCH: {0}")]
    Watch(String),
    #[error(
        "port {port} has neither answered nor closed a connection, {seconds} s after all faults: {request}"
    )]
    Silent { port: u16, request: String, seconds: u64 },
    #[error("a restore was answered with {reply:?}, and its keys then had {found}")]
    Restore { reply: String, found: String },
    #[error("the backups of node {node}: {what}")]
    Backups { node: usize, what: String },
    #[error("the patient client {client} of {place}: {what}")]
    Patient { place: String, client: i64, what: String },
    #[error("patient clients have seen {count} things that nothing in chronicle.txt allows:\n{first}")]
    Unexcused { count: usize, first: String },
    #[error("the queue {key} of patient clients: {what}")]
    Jobs { key: String, what: String },
    #[error(
        "a cache at {place} with the mode {mode} still holds {key}, {age:.1?} after its write was answered"
    )]
    StaleCache { place: String, mode: String, key: String, age: std::time::Duration },
    #[error("the impatient client of {place} with the list {key}: {what}")]
    Impatient { place: String, key: String, what: String },
    #[error("{command}, sent to {place} at {sent:.1} s, {what}")]
    Deadline { place: String, command: String, sent: f64, what: String },
    #[error("{command}: {what}")]
    Scan { command: String, what: String },
    #[error("one command has ended {count} servers, and may cost {allowed}: {command}")]
    Spread { command: String, count: usize, allowed: usize },
    #[error("the gateway has used {bytes} bytes of memory, and must stay below {limit}")]
    GatewayMemory { bytes: u64, limit: u64 },
    #[error("node {node} still has {count} connections long after the last client, such as: {first}")]
    IdleConnections { node: usize, count: usize, first: String },
    #[error(
        "node {node} says Healthy after {seconds:.1} s without an answered write, from {began:.1} s of its round on"
    )]
    FalseHealth { node: usize, seconds: f64, began: f64 },
    #[error("the run proves nothing: {0}")]
    Vacuous(String),
}

pub type Result<T> = std::result::Result<T, Violation>;

pub fn setup_failed(what: &str) -> impl Fn(std::io::Error) -> Violation + '_ {
    move |error| Violation::Setup(format!("{what}: {error}"))
}
