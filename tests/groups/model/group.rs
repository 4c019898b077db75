//! One group: a committed log, a leader with a tail that may be lost, and perhaps a leader that was deposed.

use super::clients::Write;
use super::server::{Data, Execution, Key, array};
use super::shared::Shared;
use super::{Answer, PAUSE_US, Setup, Way};
use redisraft_groups::call::{Action, To, Words, error_of, malformed};
use redisraft_groups::step::slices;
use redisraft_groups::steps::{Context, Steps};
use redisraft_model::status::{MemberStatus, Status};
use redisraft_resp::Reply;

#[derive(Clone, Hash)]
pub struct Entry {
    pub effects: Shared<Vec<Words>>,
    /// The dataset after this entry.
    pub data: Shared<Data>,
    pub write: Option<Write>,
    pub announced: Vec<Key>,
}

#[derive(Clone, Hash)]
pub struct Leader {
    pub node: u64,
    pub epoch: u64,
    pub data: Shared<Data>,
    pub steps: Shared<Steps>,
}

#[derive(Clone, Hash)]
pub struct Group {
    /// The index of the first entry in `log`.
    pub first: u64,
    pub log: Shared<Vec<Shared<Vec<Words>>>>,
    pub committed: Shared<Data>,
    pub tail: Vec<Entry>,
    pub leader: Leader,
    /// Believes that it leads, and answers whatever needs no commit.
    pub deposed: Option<Leader>,
}

#[derive(Clone, Hash)]
pub struct Request {
    pub group: usize,
    pub client: u64,
    pub action: Shared<Action>,
}

pub type Taken = (Shared<Steps>, Entry, Shared<Answer>);

pub fn status(cluster_id: &str, node: u64) -> Status {
    let members = vec![MemberStatus { id: node, ..MemberStatus::default() }];
    Status { cluster_id: cluster_id.into(), node_id: node, members, ..Status::default() }
}

impl Leader {
    fn server<'s>(&self, setup: &'s Setup, is_full: bool) -> Execution<'s> {
        Execution {
            setup,
            node: self.node,
            is_full,
            data: self.data.clone(),
            effects: Vec::new(),
            announced: Vec::new(),
        }
    }

    pub fn take(&self, setup: &Setup, request: &Request, way: Way, now_us: u64) -> Taken {
        setup.memos.steps.get((self, request, way, now_us), || {
            let (Action::Step(to, step) | Action::Send(to, step)) = &*request.action else {
                panic!("{:?} is not a step", *request.action)
            };
            let context = Context {
                client: request.client,
                is_own: *to == To::Own,
                epoch: self.epoch,
                now_us,
                pause_us: if way == Way::Overdue { 0 } else { PAUSE_US },
                batch: 512,
                confirms_reads: setup.confirms_reads,
                status: &status(&self.data.map.name, self.node),
            };
            let step = step.encode();
            let words: Vec<&[u8]> = [&b"*"[..]].into_iter().chain(slices(&step)).collect();
            let (mut server, mut steps) = (self.server(setup, way == Way::OutOfMemory), self.steps.clone());
            let outcome = steps.take(&mut server, &context, &words).map_err(|it| error_of(&it.reply()));
            assert_ne!(outcome, Err(malformed()));
            let entry = Entry {
                effects: server.effects.into(),
                data: server.data,
                write: None,
                announced: server.announced,
            };
            (steps, entry, Answer(outcome.map(array)).into())
        })
    }

    pub fn execute(&self, setup: &Setup, write: &Write) -> Entry {
        setup.memos.writes.get((&self.data, write), || {
            let mut server = self.server(setup, false);
            write.execute(&mut server);
            Entry {
                effects: server.effects.into(),
                data: server.data,
                write: Some(write.clone()),
                announced: server.announced,
            }
        })
    }
}

impl Group {
    pub fn new(data: Shared<Data>) -> Group {
        let leader = Leader { node: 1, epoch: 0, data: data.clone(), steps: Shared::default() };
        Group { first: 1, log: Shared::default(), committed: data, tail: Vec::new(), leader, deposed: None }
    }

    pub fn append(&mut self, entry: Entry) {
        if !entry.effects.is_empty() {
            self.leader.data = entry.data.clone();
            self.tail.push(entry);
        }
    }

    /// The index after the committed entries.
    pub fn end(&self) -> u64 {
        self.first + self.log.len() as u64
    }

    pub fn purge_before(&mut self, index: u64) {
        self.log.drain(..(index - self.first) as usize);
        self.first = index;
    }

    /// `RAFT.CHANGES`.
    pub fn changes(&self, setup: &Setup, index: u64) -> Shared<Answer> {
        setup.memos.changes.get((self.first, &self.log, index), || {
            let Some(start) = index.checked_sub(self.first) else { return Answer::error("PURGED") };
            let entry = |(index, effects): (i64, &Shared<Vec<Words>>)| {
                let effects = effects.iter().cloned().map(array).collect();
                Reply::Array(vec![Reply::Integer(index), Reply::Array(effects)])
            };
            let wanted = (index as i64..).zip(&self.log[start as usize..]);
            let entries: Vec<Reply> = wanted.take(setup.entries_in_a_reply).map(entry).collect();
            let next = Reply::Integer(index as i64 + entries.len() as i64);
            Answer(Ok(Reply::Array(vec![next, Reply::Array(entries)]))).into()
        })
    }
}
