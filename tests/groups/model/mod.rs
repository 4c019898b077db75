//! A deployment in one value. Maps, steps, movers and envoys are the real ones. Raft, the gate, the server and the
//! connections are modelled. A broken promise panics.
//!
//! A machine gets a reply as soon as the gate releases it. A slow reply needs no event, as the next request may be slow.
//!
//! Raft does not run here: each of two to four groups is a log with a tail that may be lost. A leader executes at once,
//! a reply waits until the tail before it is committed, and an election keeps any start of the tail. A deposed leader
//! may still answer reads. A request whose connection breaks may come late, twice or never.
//!
//! Each commit is checked. No two groups serve a slot. Its newest owner has each committed write exactly once, and the
//! records of `RAFT.ONCE`. No group is suspended, or has keys that its map does not account for. A key may expire at
//! any group that has it, and is gone only when that is announced, once.
//!
//! Not modelled: the check of a command's slot, the threads and sockets of `groups/client.rs` and `groups/workers.rs`,
//! fields that expire, and groups that join or leave. `TAKE`, `FORGET` and `RESUME` have single tests, and are not
//! searched.

mod clients;
mod group;
mod server;
mod shared;

pub use clients::Write;
pub use shared::{Shared, fingerprint};

use clients::Truth;
use group::{Entry, Group, Leader, Request, Taken};
use redisraft_frontend::slots::{Map, Node, Slots};
use redisraft_groups::call::{Action, CallResult, Machine, To, error_of};
use redisraft_groups::map_sync::MapSync;
use redisraft_groups::mover::Mover;
use redisraft_groups::step::Step;
use redisraft_net::client::CallError;
use redisraft_resp::Reply;
use server::{Data, Key};
use shared::Memo;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

/// The names of the groups, which are also the ids of their clusters.
pub const NAMES: [&str; 4] = ["a", "b", "c", "d"];
/// `raft.move-pause`.
pub const PAUSE_US: u64 = 500_000;

/// What stays the same in a run.
pub struct Setup {
    /// Without this a deposed leader answers reads.
    pub confirms_reads: bool,
    /// A whole scan takes so many calls.
    pub buckets: u64,
    /// The bytes of a dump beside its counter.
    pub padding: usize,
    pub entries_in_a_reply: usize,
    /// A defect: the gate does not hold the replies of these steps.
    pub unheld: &'static [&'static [u8]],
    pub memos: Memos,
}

#[derive(Default)]
pub struct Memos {
    steps: Memo<Taken>,
    writes: Memo<Entry>,
    changes: Memo<Shared<Answer>>,
    machines: Memo<(Shared<Job>, Shared<Action>)>,
    checks: Memo<()>,
}

impl Default for Setup {
    fn default() -> Setup {
        let memos = Memos::default();
        Setup {
            confirms_reads: true,
            buckets: 1,
            padding: 0,
            entries_in_a_reply: usize::MAX,
            unheld: &[],
            memos,
        }
    }
}

#[derive(Clone)]
pub struct Answer(CallResult);

impl Answer {
    fn nil() -> Shared<Answer> {
        Answer(Ok(Reply::Nil)).into()
    }

    fn error(error: &str) -> Shared<Answer> {
        Answer(Err(error_of(error))).into()
    }
}

impl Hash for Answer {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        fn of(reply: &Reply) -> u64 {
            match reply {
                Reply::Nil => 0,
                Reply::Bulk(bytes) => fingerprint((1, bytes)),
                Reply::Array(parts) => parts.iter().fold(2, |before, part| fingerprint((before, of(part)))),
                other => fingerprint(format!("{other:?}")),
            }
        }
        self.0.as_ref().map(of).map_err(CallError::reply).hash(hasher);
    }
}

#[derive(Clone, Hash)]
enum Job {
    Mover(Mover),
    MapSync(MapSync),
}

/// A machine with its connections.
#[derive(Clone, Hash)]
pub struct Thread {
    pub group: usize,
    /// The group of an envoy; a mover has its own.
    pub partner: usize,
    job: Shared<Job>,
    pub action: Shared<Action>,
    /// The reply to `action`, and the end of the log that releases it.
    pub held: Option<(Shared<Answer>, u64)>,
    /// The connection to its own server, and an error on it that is not read yet.
    client: u64,
    unread: Option<Shared<Answer>>,
    /// The node of the other group that it is connected to.
    line: Option<u64>,
    /// The group whose log it reads, and the lowest index that it may ask for.
    pub reads: Option<(usize, u64)>,
}

impl Thread {
    fn new(group: usize, partner: usize, node: u64) -> Shared<Thread> {
        let job = match partner == group {
            true => Job::Mover(Mover::new(&format!("{}{node}", NAMES[group]))),
            false => Job::MapSync(MapSync::new(NAMES[partner])),
        };
        let (job, action) = (job.into(), Action::Rest(0).into());
        Thread { group, partner, job, action, held: None, client: 0, unread: None, line: None, reads: None }
            .into()
    }

    /// The group that `action` goes to.
    pub fn callee(&self) -> usize {
        match &*self.action {
            Action::Step(To::Group(name), _) | Action::Changes(To::Group(name), _) => {
                usize::from(name.as_bytes()[0] - b'a')
            }
            _ => self.group,
        }
    }

    pub fn step(&self) -> &[u8] {
        name_of(&self.action)
    }

    fn request(&self) -> Request {
        Request { group: self.callee(), client: self.client, action: self.action.clone() }
    }

    fn answer(&mut self, setup: &Setup, answer: Shared<Answer>, now_us: u64) {
        if answer.0.is_err() && self.callee() == self.group && self.partner == self.group {
            (self.client, self.unread) = (self.client + 1, None);
        }
        (self.job, self.action) = setup.memos.machines.get((&self.job, &answer, now_us), || {
            let mut job = self.job.clone();
            let action = match &mut *job {
                Job::Mover(mover) => mover.next(answer.0.clone(), now_us),
                Job::MapSync(map_sync) => map_sync.next(answer.0.clone(), now_us),
            };
            (job, action.into())
        });
        self.held = None;
        if answer.0.is_err() || matches!(*self.action, Action::Rest(_)) {
            self.line = None;
        }
        if matches!(self.step(), b"NEXT" | b"OWN") {
            self.reads = None;
        }
    }
}

fn name_of(action: &Action) -> &[u8] {
    match action {
        Action::Step(_, step) | Action::Send(_, step) => step.verb(),
        Action::Changes(..) => b"RAFT.CHANGES",
        Action::Rest(_) => b"rest",
    }
}

/// What becomes of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Way {
    Plain,
    /// The leader finds any fence overdue.
    Overdue,
    OutOfMemory,
    /// It reaches the deposed leader, if there is one.
    Deposed,
    /// The caller sees its connection fail, and the request may still arrive.
    Broken,
}

#[derive(Clone, Hash)]
pub struct World {
    pub groups: Vec<Shared<Group>>,
    pub threads: Vec<Shared<Thread>>,
    /// Requests whose callers have given up.
    pub late: Shared<Vec<Request>>,
    pub now_us: u64,
    truth: Shared<Truth>,
}

/// The maps of groups that know each other. The first has all slots.
pub fn maps(count: usize) -> Vec<Map> {
    let alone = |name: &str| {
        let status = group::status(name, 1);
        Map::new("shop", name, name, Node::all(&status, &status.members[0]))
    };
    let mut first = alone(NAMES[0]);
    let admit = |name: &&str| first.admit(name, alone(name).own().clone()).unwrap();
    let mut maps: Vec<Map> = NAMES[1..count].iter().map(admit).collect();
    maps.iter_mut().for_each(|map| map.merge(&first));
    maps.insert(0, first);
    maps
}

/// The step by which an administrator at the group of `map` asks for a move.
pub fn wish(map: &Map, name: &str, slots: &Slots) -> Shared<Action> {
    order(Step::Want { map: map.encode().into(), name: name.into(), slots: slots.clone() })
}

pub fn order(step: Step<'static>) -> Shared<Action> {
    Action::Step(To::Own, step).into()
}

impl World {
    pub fn new(count: usize, keys: &[Key]) -> World {
        let truth = Truth { counters: keys.iter().map(|key| (key.clone(), 1)).collect(), ..Truth::default() };
        let mut counters = truth.counters.clone();
        let group = |map: Map| {
            let (map, counters) = (Rc::new(map).into(), std::mem::take(&mut counters));
            Group::new(Data { map, counters, hidden: Shared::default(), once: Default::default() }.into())
                .into()
        };
        World {
            groups: maps(count).into_iter().map(group).collect(),
            threads: (0..count * count).map(|at| Thread::new(at / count, at % count, 1)).collect(),
            late: Shared::default(),
            now_us: 0,
            truth: truth.into(),
        }
    }

    /// Returns `false` if the write is refused.
    pub fn write(&mut self, setup: &Setup, group: usize, write: &Write) -> bool {
        let entry = self.groups[group].leader.execute(setup, write);
        (!entry.effects.is_empty()).then(|| self.groups[group].append(entry)).is_some()
    }

    /// Returns `false` if the order is refused.
    pub fn order(&mut self, setup: &Setup, group: usize, action: Shared<Action>) -> bool {
        self.take(setup, &Request { group, client: u64::MAX, action }, Way::Plain).0.is_ok()
    }

    pub fn deliver_late(&mut self, setup: &Setup, at: usize) {
        let request = self.late.remove(at);
        self.take(setup, &request, Way::Plain);
    }

    fn take(&mut self, setup: &Setup, request: &Request, way: Way) -> Shared<Answer> {
        let group = &mut *self.groups[request.group];
        let (steps, entry, answer) = group.leader.take(setup, request, way, self.now_us);
        group.leader.steps = steps;
        group.append(entry);
        answer
    }

    /// Carries out the action of a thread. One whose reply is held can only lose its connection.
    pub fn run(&mut self, setup: &Setup, at: usize, way: Way) {
        let answer = match way {
            _ if matches!(*self.threads[at].action, Action::Rest(_)) => Some(Answer::nil()),
            Way::Broken => {
                self.abandon(at);
                Some(Answer::error("closed"))
            }
            _ if self.threads[at].held.is_some() => None,
            _ => self.call(setup, at, way),
        };
        if let Some(answer) = answer {
            self.threads[at].answer(setup, answer, self.now_us);
        }
    }

    /// Lets the request of a thread come late, if it can change something. One to another group may come twice.
    fn abandon(&mut self, at: usize) {
        let thread = &self.threads[at];
        let copies = match thread.step() {
            b"FENCE" | b"SYNC" => 2,
            b"rest" | b"TELL" => 0,
            _ => usize::from(thread.callee() == thread.group),
        };
        self.late.extend((usize::from(thread.held.is_some())..copies).map(|_| thread.request()));
    }

    /// Returns `None` if the reply is held.
    fn call(&mut self, setup: &Setup, at: usize, way: Way) -> Option<Shared<Answer>> {
        let thread = &mut *self.threads[at];
        let request = thread.request();
        let (group, is_own) = (&self.groups[request.group], request.group == thread.group);
        let deposed = group.deposed.as_ref().filter(|_| way == Way::Deposed && !is_own);
        let node = deposed.unwrap_or(&group.leader).node;
        if !is_own && *thread.line.get_or_insert(node) != node {
            return Some(Answer::error("closed"));
        }
        if let Action::Changes(_, asked) = *request.action {
            let index = asked.unwrap_or(group.end());
            thread.reads = thread.reads.filter(|_| asked.is_none()).or(Some((request.group, index)));
            return Some(group.changes(setup, index));
        }
        if let Some(deposed) = deposed {
            let (_, entry, answer) = deposed.take(setup, &request, way, self.now_us);
            return Some(if entry.effects.is_empty() { answer } else { Answer::error("closed") });
        }
        let answer = self.take(setup, &request, way);
        let (thread, group) = (&mut *self.threads[at], &self.groups[request.group]);
        let answer = thread.unread.take_if(|_| is_own).unwrap_or(answer);
        if matches!(*request.action, Action::Send(..)) {
            thread.unread = answer.0.is_err().then_some(answer);
            return Some(Answer::nil());
        }
        if group.tail.is_empty() || setup.unheld.contains(&thread.step()) {
            return Some(answer);
        }
        thread.held = Some((answer, group.end() + group.tail.len() as u64));
        None
    }

    /// Commits the first entries of a tail, and releases the replies that wait for them.
    pub fn commit(&mut self, setup: &Setup, group: usize, count: usize) {
        self.keep(setup, group, count);
        let end = self.groups[group].end();
        for thread in &mut self.threads {
            match thread.held.clone() {
                Some((answer, needed)) if thread.callee() == group && needed <= end => {
                    thread.answer(setup, answer, self.now_us)
                }
                _ => {}
            }
        }
    }

    fn keep(&mut self, setup: &Setup, group: usize, count: usize) {
        for _ in 0..count {
            let group = &mut *self.groups[group];
            let Entry { effects, data, write, announced } = group.tail.remove(0);
            write.inspect(|write| self.truth.apply(write, &data));
            announced.iter().for_each(|key| self.truth.expire(key));
            group.log.push(effects);
            group.committed = data;
            let all: Vec<&Shared<Data>> = self.groups.iter().map(|it| &it.committed).collect();
            let check = || self.truth.check(&all.iter().map(|data| &***data).collect::<Vec<_>>());
            setup.memos.checks.get((&all, &self.truth), check);
        }
    }

    /// Begins a leadership that has `kept` entries of the tail. On the same node, threads and idle connections go on.
    pub fn elect(&mut self, setup: &Setup, at: usize, kept: usize, is_same_node: bool) {
        let former = Leader { data: self.groups[at].committed.clone(), ..self.groups[at].leader.clone() };
        self.keep(setup, at, kept);
        let Group { tail, leader, committed, deposed, .. } = &mut *self.groups[at];
        (*tail, leader.data, leader.epoch) = (Vec::new(), committed.clone(), leader.epoch + 1);
        if !is_same_node {
            (leader.node, leader.steps) = (leader.node + 1, Shared::default());
            *deposed = (!setup.confirms_reads).then_some(former);
            let (node, count) = (leader.node, self.groups.len());
            for partner in 0..count {
                self.abandon(at * count + partner);
                self.threads[at * count + partner] = Thread::new(at, partner, node);
            }
            self.late.retain(|it| it.group != at || matches!(*it.action, Action::Step(To::Group(_), _)));
        }
        for thread in self.threads.iter_mut().filter(|it| it.held.is_some() && it.callee() == at) {
            thread.answer(setup, Answer::error("closed"), self.now_us);
        }
    }

    pub fn describe_late(&self, at: usize) -> String {
        format!("a late {} at {}", name_of(&self.late[at].action).escape_ascii(), NAMES[self.late[at].group])
    }
}
