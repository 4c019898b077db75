//! Records the open transactions of the leader's own clients, so that they can continue as forwarded transactions when
//! the leadership ends. The record is needed because the server does not expose queued commands.

use super::command::{can_be_queued, words_of};
use super::host::Description;
use super::sender::replay::{self, MAX_BYTES, Replay};
use super::sender::transaction::Verb;
use crate::clients::Client;
use crate::command_table::{Class, Known, Step};
use bytes::Bytes;
use redisraft_consensus::Index;
use redisraft_resp::{effects, write_array_header, write_bulk};
use rustc_hash::FxHashMap;
use std::cell::RefCell;
use std::rc::Rc;

#[derive(Default)]
pub struct LocalTransaction {
    /// Each `WATCH`, then `MULTI` and the commands after it.
    commands: Vec<u8>,
    /// For each `WATCH`, an entry that was committed before it.
    watched_since: Vec<Index>,
    queued: Option<usize>,
}

/// The open transactions by client id. A transaction that no other node could continue is left out.
#[derive(Default)]
pub struct LocalTransactions(RefCell<FxHashMap<u64, LocalTransaction>>);

impl LocalTransactions {
    /// Whether [`LocalTransactions::note`] must see this command. `record` is the client's state before the command.
    #[inline]
    pub fn concerns(record: &Client, known: &Known) -> bool {
        known.class == Class::Transaction || record.watches || record.transaction.is_some()
    }

    /// `committed` is `None` unless this server executes the command, and this node may forward later.
    pub fn note<'w>(
        &self,
        (id, record): (u64, &Client),
        known: &Known,
        words: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
        committed: Option<Index>,
    ) {
        let mut all = self.0.borrow_mut();
        let is_queuing = record.transaction.is_some();
        if !is_queuing && !record.watches {
            all.insert(id, LocalTransaction::default());
        }
        let Some(local) = all.get_mut(&id) else { return };
        let name = words.clone().next().unwrap_or_default();
        let changes_session =
            || [&b"select"[..], b"auth", b"hello"].iter().any(|it| name.eq_ignore_ascii_case(it));
        match (committed, known.step) {
            (None, _) | (_, Step::Reset) => return drop(all.remove(&id)),
            (_, Step::Exec | Step::Discard | Step::Multi | Step::Watch) if is_queuing => {
                return drop(all.remove(&id));
            }
            (_, _) if is_queuing && can_be_queued(name, known.class) => {
                local.queued = local.queued.map(|it| it + 1)
            }
            (_, step) if is_queuing || step == Step::Unwatch || changes_session() => {
                return drop(all.remove(&id));
            }
            (Some(index), Step::Watch) => local.watched_since.push(index),
            (_, Step::Multi) => local.queued = Some(0),
            _ => return,
        }
        write_array_header(&mut local.commands, words.len());
        words.for_each(|word| write_bulk(&mut local.commands, word));
        if local.commands.len() > MAX_BYTES {
            all.remove(&id);
        }
    }

    pub fn forget(&self, id: u64) {
        self.0.borrow_mut().remove(&id);
    }

    /// In the order of the clients' ids.
    pub fn take(&self) -> Vec<(u64, LocalTransaction)> {
        let mut all: Vec<_> = self.0.take().into_iter().collect();
        all.sort_by_key(|(id, _)| *id);
        all
    }
}

impl LocalTransaction {
    /// Returns `None` if the server has refused `MULTI`, or has accepted a `MULTI` that was not recorded here.
    pub fn into_replay(self, description: Description) -> Option<Replay> {
        let Description { forwarded_session, queued, is_dirty } = description;
        (queued.is_some() == self.queued.is_some()).then_some(())?;
        let (has_failed, forwarded_session) = (queued != self.queued, Rc::new(forwarded_session));
        let (mut replay, mut walk, mut since) =
            (Replay::default(), effects(&self.commands), self.watched_since.iter());
        while let Some(command) = walk.step() {
            let encoded = Bytes::copy_from_slice(command.bytes);
            let verb = Verb::of(words_of(&encoded).first()?, Class::Local);
            let step = replay::Step { encoded, forwarded_session: forwarded_session.clone(), verb };
            match since.next() {
                // No log reaches `Index::MAX`, so the watched keys count as changed.
                Some(_) if has_failed && is_dirty => replay.watch(step, Some(Index::MAX)),
                Some(index) => replay.watch(step, Some(*index)),
                None => replay.queue(step),
            }
        }
        if has_failed && !is_dirty {
            replay.spoil(forwarded_session);
        }
        Some(replay)
    }
}
