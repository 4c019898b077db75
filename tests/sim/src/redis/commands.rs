//! The clients' commands, and their execution on a master.
//!
//! Clients work on *bundles*: a register and a counter in one database, and a list in another, that transactions read
//! and write together.

use super::dataset::{Dataset, LIST_DB, TEXT_DB};
use super::stream::Stream;
use crate::jobs::QUEUE;
use redisraft_frontend::command_table::{self, Class, Known};
use redisraft_frontend::gate::Shows;
use redisraft_groups::call::Words;
use redisraft_model::effects::touched::name_of;

/// The bundles from here on are those of groups. Each lies in database 0, under one hash tag.
pub const FIRST_TAGGED: u32 = 1_000_000;
/// The bytes of a request's arguments: its kind, and five numbers.
const ARGUMENT_BYTES: usize = 48;

/// One request: a command, or a whole transaction, sent at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The connection on which its client has sent it.
    pub origin: u64,
    /// Tells a client's requests apart.
    pub number: u64,
    pub bundle: u32,
    pub step: Step,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Get,
    Set {
        value: u64,
    },
    SetExpiring {
        value: u64,
        ttl_ms: u64,
    },
    Delete,
    Increment,
    Append {
        value: u64,
    },
    /// `MULTI`, read all three, `EXEC`; at a server that does not lead, a script that reads them.
    ReadAll,
    /// `MULTI`, set, increment, append, `EXEC`.
    WriteAll {
        value: u64,
    },
    /// `WATCH` the register and read it.
    Watch,
    /// `MULTI`, set the register, `EXEC`: a compare-and-set with what `Watch` saw.
    CompareAndSet {
        value: u64,
    },
    /// The commands of a transaction that a client sends one by one. `WatchOnly` watches the register.
    WatchOnly,
    Multi,
    Exec,
    /// `RPUSH` of a job to the one queue.
    Push {
        value: u64,
    },
    /// `BLPOP` on that queue. In this and the next two variants, `value` is a unique number that identifies the
    /// request.
    Pop {
        value: u64,
        timeout_ms: u64,
    },
    /// `PUBLISH`, by the client of a gateway.
    Publish {
        value: u64,
    },
    /// A read or a write that kills the server. It does nothing where `atlas_allows_end` forbids the end of the
    /// process.
    Poison {
        value: u64,
        writes: bool,
    },
    /// What a forwarding node adds to the requests of its clients: a tag, an errand, or the command that spoils a transaction.
    OfNode(Words),
    /// `RAFT.STEP`, `RAFT.CHANGES`, `RAFT.TAP` or `RAFT.RESTORING`, by a thread of the server's own process or of another one.
    Call {
        words: Words,
        is_own: bool,
    },
}

impl Step {
    pub fn may_write(&self) -> bool {
        matches!(self.known().class, Class::Write | Class::Blocking { .. } | Class::Publish)
    }

    /// Whether the step touches no bundle. The reply to such a step is not checked for linearizability, but against the
    /// committed log.
    pub fn is_outside_bundles(&self) -> bool {
        matches!(self, Step::Push { .. } | Step::Pop { .. } | Step::Publish { .. } | Step::Poison { .. })
    }

    /// The name, as far as it makes a difference to the module.
    pub fn name(&self) -> &'static [u8] {
        match self {
            Step::WatchOnly => b"WATCH",
            Step::Multi => b"MULTI",
            Step::Exec => b"EXEC",
            Step::Publish { .. } => b"PUBLISH",
            Step::OfNode(words) if words[0] == b"RAFT.FORWARD" => b"RAFT.FORWARD",
            _ => b"DATA",
        }
    }

    /// What the table of commands says.
    pub fn known(&self) -> Known {
        let (class, shows) = match self {
            Step::Get | Step::ReadAll | Step::Watch => (Class::Read, Shows::Keys),
            Step::WatchOnly | Step::Multi => (Class::Transaction, Shows::Nothing),
            Step::OfNode(words) if words[0] != b"RAFT.FORWARD" => (Class::Unknown, Shows::Nothing),
            Step::Exec | Step::Call { .. } | Step::OfNode(_) => (Class::Local, Shows::Nothing),
            Step::Pop { .. } => (Class::Blocking { write: true }, Shows::Anything),
            Step::Publish { .. } => (Class::Publish, Shows::Nothing),
            Step::Poison { writes: false, .. } => (Class::Read, Shows::Keys),
            _ => (Class::Write, Shows::Anything),
        };
        let is_script = matches!(self, Step::WriteAll { .. });
        let (step, is_plain) =
            (command_table::Step::of(self.name()), matches!(class, Class::Read | Class::Write) && !is_script);
        Known { class, step, shows, is_script, is_plain, ..Known::UNKNOWN }
    }
}

impl Request {
    /// The one word that follows the name when the request is forwarded.
    pub fn arguments(&self) -> [u8; ARGUMENT_BYTES] {
        let (kind, value, ttl_ms) = match self.step {
            Step::Get => (0, 0, 0),
            Step::Set { value } => (1, value, 0),
            Step::SetExpiring { value, ttl_ms } => (2, value, ttl_ms),
            Step::Delete => (3, 0, 0),
            Step::Increment => (4, 0, 0),
            Step::Append { value } => (5, value, 0),
            Step::ReadAll => (6, 0, 0),
            Step::WriteAll { value } => (7, value, 0),
            Step::WatchOnly => (8, 0, 0),
            Step::Multi => (9, 0, 0),
            Step::Exec => (10, 0, 0),
            Step::Push { value } => (11, value, 0),
            Step::Pop { value, timeout_ms } => (12, value, timeout_ms),
            Step::Publish { value } => (13, value, 0),
            Step::Poison { value, writes } => (14 + u64::from(writes), value, 0),
            Step::Watch | Step::CompareAndSet { .. } | Step::Call { .. } | Step::OfNode(_) => {
                (u64::MAX, 0, 0)
            }
        };
        let numbers = [self.origin, self.number, self.bundle.into(), kind, value, ttl_ms];
        numbers.map(u64::to_le_bytes).as_flattened().try_into().expect("six numbers")
    }

    pub fn of_node(words: Words) -> Request {
        Request { origin: 0, number: 0, bundle: 0, step: Step::OfNode(words) }
    }

    /// The request of a forwarded command, which is in RESP.
    pub fn decode(command: &[u8]) -> Request {
        let mut walk = redisraft_resp::effects(command);
        let command = walk.step().expect("a whole command");
        match command.name().starts_with(b"RAFT.") {
            true => Request::of_node(command.arguments().map(Vec::from).collect()),
            false => Request::of_arguments(command.argument(1).expect("a request has its arguments")),
        }
    }

    pub fn of_arguments(arguments: &[u8]) -> Request {
        let [origin, number, bundle, kind, value, ttl_ms] = std::array::from_fn(|at| {
            u64::from_le_bytes(arguments[8 * at..][..8].try_into().expect("a number"))
        });
        let step = match kind {
            0 => Step::Get,
            1 => Step::Set { value },
            2 => Step::SetExpiring { value, ttl_ms },
            3 => Step::Delete,
            4 => Step::Increment,
            5 => Step::Append { value },
            6 => Step::ReadAll,
            7 => Step::WriteAll { value },
            8 => Step::WatchOnly,
            9 => Step::Multi,
            10 => Step::Exec,
            11 => Step::Push { value },
            12 => Step::Pop { value, timeout_ms: ttl_ms },
            13 => Step::Publish { value },
            14 | 15 => Step::Poison { value, writes: kind == 15 },
            _ => panic!("a transaction is forwarded only command by command"),
        };
        Request { origin, number, bundle: bundle as u32, step }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Ok,
    Number(u64),
    Register(Option<u64>),
    All {
        register: Option<u64>,
        counter: u64,
        list: Vec<u64>,
    },
    /// `EXEC` found the watched key changed.
    Aborted,
    Moved {
        address: String,
    },
    /// Certainly not executed.
    NoLeader,
    /// Certainly not executed: no majority can write.
    Refused,
    /// Certainly not executed: a slow script is running.
    Busy,
    Queued,
    /// A redirection or a note for a forwarding node.
    Aside(String),
    /// The end of an answer to a forwarding node.
    Delimiter,
    /// Certainly not executed: the error of the check of its slot.
    Stopped(String),
    /// To a [`Step::Call`].
    Called(redisraft_resp::Reply),
}

impl Reply {
    /// One line of RESP. Those that forwarding reads or writes itself are as on a real server.
    pub fn encode(&self) -> String {
        let text = |number: &Option<u64>| number.map_or(String::new(), |number| number.to_string());
        let line = match self {
            Reply::Ok => "+OK".into(),
            Reply::Queued => "+QUEUED".into(),
            Reply::Aborted => "-EXECABORT".into(),
            Reply::Refused => "-MISCONF".into(),
            Reply::Busy => "-BUSY".into(),
            Reply::NoLeader => "-CLUSTERDOWN".into(),
            Reply::Number(number) => format!("+: {number}"),
            Reply::Register(register) => format!("+$ {}", text(register)),
            Reply::All { register, counter, list } => list
                .iter()
                .fold(format!("+* {} {counter}", text(register)), |line, value| format!("{line} {value}")),
            Reply::Stopped(error) | Reply::Aside(error) => format!("-{error}"),
            Reply::Moved { .. } | Reply::Called(_) | Reply::Delimiter => {
                panic!("{self:?} is passed on by a forwarding node")
            }
        };
        line + "\r\n"
    }

    pub fn decode(line: &str) -> Reply {
        let number = |word: &&str| word.parse().expect("a number");
        match &line.split(' ').collect::<Vec<_>>()[..] {
            ["+OK"] => Reply::Ok,
            ["+QUEUED"] => Reply::Queued,
            ["-EXECABORT", ..] => Reply::Aborted,
            ["-MISCONF"] => Reply::Refused,
            ["-BUSY"] => Reply::Busy,
            ["-CLUSTERDOWN" | "-TRYAGAIN", ..] | ["-ERR", "not", "executed:", ..] => Reply::NoLeader,
            ["-MOVED", _, address] => Reply::Moved { address: address.to_string() },
            ["+:", word] => Reply::Number(number(word)),
            ["+$", register] => Reply::Register(register.parse().ok()),
            ["+*", register, counter, list @ ..] => Reply::All {
                register: register.parse().ok(),
                counter: number(counter),
                list: list.iter().map(number).collect(),
            },
            _ => panic!("{line} is no reply"),
        }
    }

    /// Whether the reply says that the request was not executed.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Reply::Moved { .. } | Reply::NoLeader | Reply::Refused | Reply::Busy)
    }
}

/// The register of a connection's `WATCH`, and the version that it had.
#[derive(Clone, Copy)]
pub struct Watched {
    bundle: u32,
    version: u64,
}

impl Watched {
    pub fn new(dataset: &Dataset, bundle: u32) -> Watched {
        Watched { bundle, version: dataset.version(TEXT_DB, &key('r', bundle)) }
    }

    pub fn dirty(self) -> Watched {
        Watched { version: u64::MAX, ..self }
    }

    pub fn is_changed(self, dataset: &Dataset) -> bool {
        dataset.version(TEXT_DB, &key('r', self.bundle)) != self.version
    }
}

fn key(kind: char, bundle: u32) -> Vec<u8> {
    match bundle {
        FIRST_TAGGED.. => format!("{kind}:{{{bundle}}}").into_bytes(),
        _ => format!("{kind}:{bundle}").into_bytes(),
    }
}

fn list_db(bundle: u32) -> u32 {
    if bundle < FIRST_TAGGED { LIST_DB } else { TEXT_DB }
}

pub fn slot_of(bundle: u32) -> u16 {
    redisraft_resp::key_slot(&key('r', bundle))
}

pub fn keys_of(bundle: u32, step: &Step) -> Vec<Vec<u8>> {
    let kinds = match step {
        Step::Multi | Step::Exec | Step::Call { .. } | Step::OfNode(_) => "",
        Step::Push { .. } | Step::Pop { .. } => return vec![QUEUE.into()],
        Step::Publish { .. } => "",
        Step::ReadAll | Step::WriteAll { .. } => "rcl",
        Step::Increment => "c",
        Step::Append { .. } => "l",
        _ => "r",
    };
    kinds.chars().map(|kind| key(kind, bundle)).collect()
}

/// What a step that only reads looks at, by name.
pub fn keys_read(bundle: u32, step: &Step) -> Option<Vec<u64>> {
    (step.known().class == Class::Read)
        .then(|| keys_of(bundle, step).iter().map(|key| name_of(key)).collect())
}

/// What a step that only reads is answered.
pub fn read(dataset: &Dataset, bundle: u32, step: &Step) -> Option<Reply> {
    let register = || dataset.text(TEXT_DB, &key('r', bundle));
    match step {
        Step::Get | Step::Watch => Some(Reply::Register(register())),
        Step::ReadAll => Some(Reply::All {
            register: register(),
            counter: dataset.text(TEXT_DB, &key('c', bundle)).unwrap_or(0),
            list: dataset.list(list_db(bundle), &key('l', bundle)),
        }),
        _ => None,
    }
}

/// A master at work: its dataset, and the stream that its effects go to.
pub struct Master<'a> {
    pub dataset: &'a mut Dataset,
    pub stream: &'a mut Stream,
    pub wall_ms: u64,
}

impl Master<'_> {
    /// Deletes what is past its time. True: something was.
    pub fn expire(&mut self) -> bool {
        let expired = self.dataset.expired(self.wall_ms);
        for (db, key) in &expired {
            self.write(*db, &[b"DEL", key]);
        }
        !expired.is_empty()
    }

    pub fn write(&mut self, db: u32, words: &[&[u8]]) -> u64 {
        let reply = self.dataset.apply(db, words);
        if !matches!(words[0], b"DEL" | b"UNLINK") || reply > 0 {
            self.stream.propagate(db, words);
        }
        reply
    }

    pub fn execute(&mut self, bundle: u32, step: &Step, watched: &mut Option<Watched>) -> Reply {
        let (register, counter, list) = (key('r', bundle), key('c', bundle), key('l', bundle));
        if *step == Step::Watch {
            *watched = Some(Watched::new(self.dataset, bundle));
        }
        match step {
            Step::Get | Step::Watch | Step::ReadAll => {
                read(self.dataset, bundle, step).expect("a step that only reads")
            }
            Step::WatchOnly | Step::Multi | Step::Exec => unreachable!("the server keeps the transaction"),
            Step::Call { .. } | Step::OfNode(_) => unreachable!("the module answers a call"),
            Step::Push { value } => {
                Reply::Number(self.write(LIST_DB, &[b"RPUSH", QUEUE, value.to_string().as_bytes()]))
            }
            Step::Pop { value, .. } => {
                Reply::Register(Some(self.write(LIST_DB, &[b"LPOP", QUEUE, value.to_string().as_bytes()])))
            }
            Step::Publish { .. } | Step::Poison { .. } => Reply::Ok,
            Step::Set { value } => self.set(&register, *value, None),
            Step::SetExpiring { value, ttl_ms } => self.set(&register, *value, Some(self.wall_ms + ttl_ms)),
            Step::Delete => Reply::Number(self.write(TEXT_DB, &[b"DEL", &register])),
            Step::Increment => Reply::Number(self.write(TEXT_DB, &[b"INCR", &counter])),
            Step::Append { value } => {
                Reply::Number(self.write(list_db(bundle), &[b"RPUSH", &list, value.to_string().as_bytes()]))
            }
            Step::WriteAll { value } => {
                self.stream.begin_transaction();
                self.set(&register, *value, None);
                let count = self.write(TEXT_DB, &[b"INCR", &counter]);
                self.write(list_db(bundle), &[b"RPUSH", &list, value.to_string().as_bytes()]);
                self.stream.end_transaction();
                Reply::Number(count)
            }
            Step::CompareAndSet { value } => {
                if watched.take().is_none_or(|watched| watched.is_changed(self.dataset)) {
                    return Reply::Aborted;
                }
                self.stream.begin_transaction();
                self.set(&register, *value, None);
                self.stream.end_transaction();
                Reply::Ok
            }
        }
    }

    fn set(&mut self, register: &[u8], value: u64, expires_at_ms: Option<u64>) -> Reply {
        let value = value.to_string();
        match expires_at_ms.map(|at| at.to_string()) {
            None => self.write(TEXT_DB, &[b"SET", register, value.as_bytes()]),
            Some(at) => self.write(TEXT_DB, &[b"SET", register, value.as_bytes(), b"PXAT", at.as_bytes()]),
        };
        Reply::Ok
    }
}
