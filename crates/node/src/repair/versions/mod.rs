//! Keeps the results of commands when the version of the server changes, even if only its patch number does.
//!
//! The log has commands, and two versions may execute one differently. Nothing here knows such a command. An entry counts
//! as exact only where the version that its leader ran has executed it, or where its result was passed on:
//!
//! | entries | get their results from |
//! |---|---|
//! | those before a stop that may end the cluster | the *parting dump*, which the old server writes at that stop. It becomes the snapshot if the next start has another version, and is removed otherwise |
//! | those before a start with another version | a snapshot of the leader (`doubts.rs`) |
//! | those of a leader with another version | the states of their keys, which that leader logs before it hands over (`carrying.rs`) |
//!
//! * Q1 A node that keeps a result of its own for any other entry reports that, unless its leader has the same.
//! * Q2 A doubt delays an election by a bounded time only (`patience.rs`).
//!
//! A leader carries nothing while a member has an earlier release of the module, or could not load its dumps. This file
//! builds the views, and carries out the effects.

mod carrying;
mod checking;
mod doubts;
mod patience;
#[cfg(test)]
mod tests;

use crate::frames::{Frame, SliceId, kinds};
use crate::{Fatal, Node, World};
use bytes::Bytes;
use carrying::Carrying;
use doubts::{Doubts, Leader};
use patience::Patience;
use redisraft_consensus::{Index, NodeId, Position, Raft, Role, Term};
use redisraft_model::dataset::rollback::{self, KeyState};
use redisraft_model::dataset::slices::{Readout, Slice, Unread};
use redisraft_model::effects::access;
use redisraft_model::records::carried;
use redisraft_model::server::version::{Server, can_follow};
use redisraft_resp::effects;
use redisraft_storage::log::{Entry, Kind};
use std::path::PathBuf;

/// So many entries without a write count as if they had one, because reading more would take too long.
const QUIET_ENTRIES: usize = 10_000;
/// The keys of a longer entry are not looked for.
const LONGEST_ENTRY_BYTES: usize = 64 << 20;

/// What the last process on a log has left for this one.
pub struct FormerRun {
    pub server: Server,
    /// Its parting dump, with the last entry that this holds.
    pub dump: Option<(Position, PathBuf)>,
}

pub(crate) struct Versions {
    doubts: Doubts,
    patience: Patience,
    carrying: Option<Carrying>,
    /// The parting dump is on its way to the store.
    is_adopting: bool,
}

impl Versions {
    /// For a log that ends at entry `last`.
    pub fn new(last: Index) -> Versions {
        Versions {
            doubts: Doubts::new(last),
            patience: Patience::default(),
            carrying: None,
            is_adopting: false,
        }
    }

    pub fn deadline_us(&self) -> u64 {
        self.carrying.as_ref().map_or(u64::MAX, Carrying::deadline_us)
    }

    pub fn holds_feed(&self) -> bool {
        self.doubts.holds_feed()
    }

    /// Whether this node leaves an election to others. `is_in_doubt`: it has another reason than a changed server.
    pub fn abstains(&self, is_in_doubt: bool) -> bool {
        (is_in_doubt || self.doubts.prefers_others()) && !self.patience.is_over()
    }

    /// Whether a hand-over must wait for the states of keys, if the log ends at entry `last`.
    pub fn owes_states(&self, last: Index) -> bool {
        self.carrying.as_ref().is_some_and(|carrying| carrying.owes(last))
    }

    /// Whether slices are in use here. A follower reads only one at a time.
    pub fn is_comparing(&self) -> bool {
        self.carrying.as_ref().is_some_and(|carrying| carrying.check.is_some())
    }

    fn check(&mut self) -> Option<&mut checking::Check> {
        self.carrying.as_mut()?.check.as_mut()
    }

    /// Whether the slice of this attempt was ordered here.
    pub fn awaits_slice(&mut self, attempt: u64) -> bool {
        self.check().is_some_and(|check| check.awaits(attempt))
    }

    pub fn marked(&mut self, attempt: u64, at: Position) {
        self.check().into_iter().for_each(|check| check.marked(attempt, at));
    }

    pub fn on_slice(&mut self, attempt: u64, slice: Result<Slice, Unread>) {
        if let Some(check) = self.check() {
            check.on_slice(attempt, slice);
        }
    }

    pub fn on_reply(&mut self, from: NodeId, id: SliceId, readout: Result<Readout, Unread>) {
        if let Some(check) = self.check() {
            check.on_reply(from, id, readout);
        }
    }

    pub fn on_states(&mut self, attempt: u64, states: Result<Vec<KeyState>, rollback::Unread>) {
        if let Some(carrying) = &mut self.carrying {
            carrying.on_states(attempt, states);
        }
    }

    /// A snapshot of another node has been installed.
    pub fn received(&mut self, index: Index) {
        self.doubts.received(index);
    }
}

/// An entry that changes keys, or may.
struct Write {
    /// `None` if the entry cannot be read.
    term: Option<Term>,
    /// What it lacks, if it is the entry of `model/records/carried.rs`.
    gap: Option<String>,
}

impl Write {
    fn of(term: Term, payload: &[u8]) -> Option<Write> {
        let gap = carried::gap(payload);
        (gap.is_some() || has_writes(payload)).then_some(Write { term: Some(term), gap })
    }
}

/// The log, as far as this folder reads it.
trait Entries {
    /// The last write after entry `after`, up to entry `through`.
    fn last_write(&self, after: Index, through: Index) -> Option<Write>;
    /// The last entry of an earlier term than `term`, or the base of the log.
    fn last_before(&self, term: Term) -> Index;
    /// The commands of an entry, or `None` until it has been read.
    fn payload(&self, index: Index) -> Result<Option<Bytes>, ()>;
}

struct Log<'a, W>(&'a Raft, &'a W);

fn commands(entry: Entry) -> Bytes {
    if entry.kind == Kind::Normal { entry.payload } else { Bytes::new() }
}

fn has_writes(payload: &[u8]) -> bool {
    let mut walk = effects(payload);
    while let Some(effect) = walk.step() {
        if access::written(&effect).is_none_or(|keys| !keys.is_empty()) {
            return true;
        }
    }
    false
}

impl<W: World> Entries for Log<'_, W> {
    fn last_write(&self, after: Index, through: Index) -> Option<Write> {
        let Log(raft, world) = self;
        (after + 1..=through).rev().enumerate().find_map(|(count, index)| {
            let is_there = index > raft.base().index && count < QUIET_ENTRIES;
            let Some(Ok(Some(entry))) = is_there.then(|| world.read_unless_long(index)) else {
                return Some(Write { term: raft.term_at(index).filter(|_| is_there), gap: None });
            };
            Write::of(entry.term, &commands(entry))
        })
    }

    fn last_before(&self, term: Term) -> Index {
        let (mut low, mut high) = (self.0.base().index, self.0.last().index);
        while low < high {
            let middle = (low + high).div_ceil(2);
            if self.0.term_at(middle) < Some(term) { low = middle } else { high = middle - 1 }
        }
        low
    }

    fn payload(&self, index: Index) -> Result<Option<Bytes>, ()> {
        let Log(raft, world) = self;
        if index <= raft.base().index
            || raft.bytes_after(index - 1) - raft.bytes_after(index) > LONGEST_ENTRY_BYTES as u64
        {
            return Err(());
        }
        Ok(world.read_soon(index).map_err(drop)?.map(commands))
    }
}

/// To be called once, before the first turn. Returns whether the node has taken the parting dump.
pub fn resume<W: World>(node: &mut Node, world: &mut W, former: FormerRun) -> Result<bool, Fatal> {
    let FormerRun { server: former, dump } = former;
    let Some(own) = world.server().filter(|own| *own != former && !node.settings.witness) else {
        world.record_server(None);
        return Ok(false);
    };
    log::info!("the server has changed from {former} to {own}, which may execute some commands otherwise");
    let snapshot = node.snapshots.newest_index();
    let dump = dump.filter(|(at, _)| at.index > snapshot && node.raft.term_at(at.index) == Some(at.term));
    let dumped = dump.as_ref().map_or(snapshot, |(at, _)| at.index);
    node.repair.versions.doubts.changed(former, dumped, dump.is_none(), &Log(&node.raft, world));
    node.repair.versions.is_adopting = dump.is_some();
    if let Some((at, file)) = dump {
        node.snapshots.adopt_dump(at, file, world.now_us());
    }
    node.abstain(world)?;
    Ok(node.repair.versions.is_adopting)
}

/// The entry that a parting dump would hold, if one is of use. The server executes nothing any more, and its own
/// stream ends at `offset`.
pub(crate) fn parting_position<W: World>(node: &Node, world: &W, offset: u64) -> Option<Position> {
    let is_exact = node.repair.versions.doubts.is_exact(world.server()?) && !node.cannot_snapshot(world);
    let index = node.server.resting_index(offset, world.bridge().applied()).filter(|_| is_exact)?;
    Log(&node.raft, world).last_write(node.snapshots.newest_index(), index)?;
    Some(Position { index, term: node.raft.term_at(index)? })
}

/// The other members that have a dataset and another server than `own`.
fn other_servers(node: &Node, own: Server) -> impl Iterator<Item = (NodeId, Server)> + '_ {
    node.members().0.keys().filter_map(move |id| {
        let metadata = node.peers.metadata_of(*id).filter(|it| *id != node.id && !it.node_role.is_witness)?;
        Some((*id, metadata.server.filter(|server| *server != own)?))
    })
}

fn is_of_earlier_release<W: World>(world: &W, id: NodeId) -> bool {
    world.peer_version(id) < kinds::Comparison::Overruled.since() && world.incarnation_at(id).is_some()
}

/// Whether no member is known to run a release in which the majority's dataset prevails, and no states are carried.
pub(super) fn all_trust_the_leader<W: World>(node: &Node, world: &W) -> bool {
    !node.members().0.keys().any(|id| *id != node.id && is_of_earlier_release(world, *id))
}

fn leader<W: World>(node: &Node, world: &W) -> Leader {
    match node.raft.leader().filter(|id| !node.node_role_of(*id).is_witness) {
        None => Leader::Absent,
        Some(id) if id == node.id => Leader::ThisNode,
        Some(id) => Leader::Other {
            server: node.server_of(world, id),
            is_unable: is_of_earlier_release(world, id)
                || node.peers.metadata_of(id).is_some_and(|it| it.server.is_none()),
        },
    }
}

/// Decides about the entries that are in doubt, and about this node's part in an election.
pub(crate) fn pump_doubts<W: World>(node: &mut Node, world: &mut W) -> Result<(), Fatal> {
    let abstained = node.abstains();
    let own = world.server().filter(|_| !node.settings.witness);
    if let Some(own) = own.filter(|_| node.repair.versions.doubts.has_work(node.raft.term())) {
        for effect in examine(node, world, own) {
            carry_out(node, world, effect)?;
        }
    }
    if node.raft.role() == Role::Leader {
        node.repair.datasets.keep_doubtful(world);
    }
    let waits = node.repair.versions.doubts.prefers_others() || node.repair.datasets.is_in_doubt();
    let view = waits.then(|| patience_view(node, world));
    node.repair.versions.patience.look(view);
    if node.abstains() != abstained { node.abstain(world) } else { Ok(()) }
}

fn examine<W: World>(node: &mut Node, world: &W, own: Server) -> Vec<doubts::Effect> {
    node.repair.versions.is_adopting &= node.snapshots.is_making();
    let (term, commit) = (node.raft.term(), node.raft.commit());
    let is_current = node.raft.term_at(commit) == Some(term) && commit >= node.reports.lag.leader_commit;
    let other_server = other_servers(node, own).next().map(|(_, server)| server);
    let view = doubts::View {
        own,
        leader: leader(node, world),
        term,
        current: is_current.then_some(commit),
        snapshot: node.snapshots.newest_index(),
        is_adopting: node.repair.versions.is_adopting,
        is_renewing: node.repair.datasets.differs(),
        other_server,
        entries: &Log(&node.raft, world),
    };
    node.repair.versions.doubts.turn(&view)
}

fn carry_out<W: World>(node: &mut Node, world: &mut W, effect: doubts::Effect) -> Result<(), Fatal> {
    match effect {
        doubts::Effect::Reload => {
            log::info!("the former server's last dump is the snapshot now");
            node.load_anew(world)
        }
        doubts::Effect::Renew { through, other } => {
            log::info!(
                "entries up to {through} may have been executed by {other}: this node takes their results from a \
                 snapshot of the leader, and answers no reads until then"
            );
            node.replace_dataset(world, through, super::datasets::Cause::Unproven)?
        }
        doubts::Effect::Report(text) => world.bridge().findings.set_doubt(text),
        doubts::Effect::Record => world.record_server(None),
    }
    Ok(())
}

fn patience_view<W: World>(node: &Node, world: &W) -> patience::View {
    let voters = &node.raft.membership().voters;
    let others = || voters.iter().copied().filter(|id| *id != node.id);
    let is_heard = |id: &NodeId| world.incarnation_at(*id).is_some() && !node.has_failed(*id);
    let is_rival = |id| {
        node.peers.metadata_of(id).is_none_or(|it| !it.abstains && !it.node_role.is_witness && is_heard(&id))
    };
    patience::View {
        now_us: world.now_us(),
        // A node that abstains never stands, and so never forgets its leader.
        has_leader: matches!(leader(node, world), Leader::Other { .. })
            && node.hears_other_leader(world.now_us()),
        hears_majority: others().filter(is_heard).count() + 1 > voters.len() / 2,
        has_rival: others().any(is_rival),
    }
}

/// Follows the keys that a leader writes for members with another server, and logs their states before a hand-over.
pub(crate) fn pump_carrying<W: World>(node: &mut Node, world: &mut W) -> Result<(), Fatal> {
    let leading = node.server.epoch().zip(world.server());
    let others: Vec<_> = leading.iter().flat_map(|(_, own)| other_servers(node, *own)).collect();
    let is_needed = |(_, own): &(_, Server)| {
        !others.is_empty()
            && others.iter().all(|it| can_follow(it.1, *own))
            && all_trust_the_leader(node, world)
    };
    let Some((epoch, own)) = leading.filter(is_needed) else {
        node.repair.versions.carrying = None;
        return Ok(());
    };
    let view = carrying::View {
        now_us: world.now_us(),
        own,
        others: &others,
        last: node.raft.last().index,
        is_handing_over: node.leadership.handover.holds_clients(),
        is_drained: node.server.is_drained() && !node.leadership.handover.is_transferring(),
        entries: &Log(&node.raft, world),
    };
    let carrying = &mut node.repair.versions.carrying;
    carrying.take_if(|carrying| carrying.epoch != epoch);
    let carrying = carrying.get_or_insert_with(|| Carrying::new(epoch, node.raft.commit()));
    for effect in carrying.turn(&view, || node.snapshots.next_attempt()) {
        match effect {
            carrying::Effect::Tell(message) => world.bridge().tell_main(message),
            carrying::Effect::Send(to, frame) => world.send(to, Frame::Slices(frame)),
            carrying::Effect::Propose(payload) => node.propose_executed(world, payload)?,
        }
    }
    Ok(())
}
