//! One group's map of the slots, and all changes of it. A change that returns an error has changed nothing.

use super::owners::Owners;
use super::report::{Group, Move, MoveState, Node};
use super::set::{COUNT, Slots};
use std::collections::BTreeMap;

/// Where the map is stored.
pub const KEY: &[u8] = b"__raft_slots__";
pub const DATABASE: i32 = 1;

/// The placeholder for the cluster id of a group whose deployment is not formed yet.
pub const UNFORMED: &str = "-";

pub const MAX_GROUPS: usize = 32;
pub const MAX_RANGES: usize = 1024;
/// Of each group.
const MAX_OPEN_MOVES: usize = 64;
const KEPT_MOVES: usize = 16;
const MAX_SETBACKS: u64 = 3;
/// A move raises a version by one, and `RAFT.SLOTS TAKE` to a multiple of this. So a source can tell them apart, also
/// after further moves.
const TAKE_STRIDE: u64 = 1_000_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Map {
    pub deployment: String,
    /// The group that holds this map.
    pub name: String,
    /// The cluster in which this map is valid; none if it is known to be outdated. See [`Standing::Suspended`].
    pub cluster_id: Option<String>,
    pub owners: Owners,
    /// Invariant: has this group and each owner. A group that has left stays, or older maps would bring it back.
    pub groups: BTreeMap<String, Group>,
    /// How often this group has stopped serving some slots.
    pub fences: u64,
    pub fence: Option<Fence>,
    pub arriving: Option<Arrival>,
    /// Slots of other groups whose keys are yet to be deleted here.
    pub to_clean_up: Slots,
    /// Slots that this group has lost without a move. Their keys stay until an administrator decides.
    pub orphaned: Slots,
    /// How many moves to this group have failed.
    pub failed_moves: u64,
}

/// Slots that this group owns and does not serve, because the target may own them already.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fence {
    pub attempt: String,
    pub target: String,
    pub slots: Slots,
}

/// The open attempt of the move that is [`MoveState::Copying`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Arrival {
    pub attempt: String,
    pub source: String,
    pub slots: Slots,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Served,
    Fenced,
    Foreign,
    /// The map is from another cluster's backup, or from the past. Nothing is served until `RAFT.GROUP RESUME`.
    Suspended,
}

/// What becomes of a move whose attempt is given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Ending {
    /// It begins anew.
    Retry,
    /// It begins anew, unless that has happened too often.
    Setback,
    Failure,
}

impl Map {
    /// The map of a new deployment, whose one group has all slots.
    pub fn new(deployment: &str, name: &str, cluster_id: &str, nodes: Vec<Node>) -> Map {
        let group = Group { cluster_id: cluster_id.into(), nodes, ..Group::default() };
        Map {
            deployment: deployment.into(),
            name: name.into(),
            cluster_id: Some(cluster_id.into()),
            owners: Owners::one(name),
            groups: BTreeMap::from([(name.into(), group)]),
            fences: 0,
            fence: None,
            arriving: None,
            to_clean_up: Slots::default(),
            orphaned: Slots::default(),
            failed_moves: 0,
        }
    }

    pub fn is_suspended(&self, cluster_id: &str) -> bool {
        self.cluster_id.as_deref() != Some(cluster_id)
    }

    /// Whether this suspended map was made for a new deployment, which `RAFT.GROUP FORM` has yet to form.
    pub fn awaits_forming(&self) -> bool {
        self.own().cluster_id == UNFORMED
    }

    /// The command that ends the suspension of this map.
    pub fn awaited_command(&self) -> &'static str {
        if self.awaits_forming() { "RAFT.GROUP FORM" } else { "RAFT.GROUP RESUME" }
    }

    /// The standing of each slot in the cluster with this id.
    pub fn standings(&self, cluster_id: &str) -> Vec<Standing> {
        if self.is_suspended(cluster_id) {
            return vec![Standing::Suspended; COUNT.into()];
        }
        let mut standings = vec![Standing::Foreign; COUNT.into()];
        for (slots, standing) in [(self.served(), Standing::Served), (self.fenced(), Standing::Fenced)] {
            slots
                .runs()
                .for_each(|(first, last)| standings[usize::from(first)..=usize::from(last)].fill(standing));
        }
        standings
    }

    pub fn owned(&self) -> Slots {
        self.owners.slots_of(&self.name)
    }

    /// The slots that this group owns and that have no newer version in `newest`. `newest` must include this map's
    /// owners.
    pub fn still_owned(&self, newest: &Owners) -> Slots {
        self.owned().difference(&self.owners.differences(newest))
    }

    pub fn fenced(&self) -> Slots {
        self.fence.as_ref().map(|fence| fence.slots.clone()).unwrap_or_default()
    }

    /// The slots that are served, unless the group is suspended.
    pub fn served(&self) -> Slots {
        self.owned().difference(&self.fenced())
    }

    pub fn owner(&self, slot: u16) -> Option<&Group> {
        self.groups.get(&self.owners.at(slot).owner)
    }

    pub fn own(&self) -> &Group {
        &self.groups[&self.name]
    }

    /// The groups that have not left, in the order of their names.
    pub fn members(&self) -> impl Iterator<Item = (&str, &Group)> {
        self.groups.iter().filter(|(_, group)| !group.has_left).map(|(name, group)| (name.as_str(), group))
    }

    /// The same without this group.
    pub fn others(&self) -> impl Iterator<Item = (&str, &Group)> {
        self.members().filter(|(name, _)| *name != self.name)
    }

    pub fn member(&self, name: &str) -> Result<&Group, String> {
        self.groups.get(name).filter(|group| !group.has_left).ok_or_else(|| {
            let names: Vec<&str> = self.members().map(|(name, _)| name).collect();
            format!("there is no group '{name}': the groups are {}", names.join(", "))
        })
    }

    /// All known moves, each with its target.
    pub fn moves(&self) -> impl Iterator<Item = (&str, &Move)> {
        self.members().flat_map(|(name, group)| group.moves.iter().map(move |it| (name, it)))
    }

    /// The other groups that own some of these slots.
    pub fn sources(&self, slots: &Slots) -> Vec<String> {
        let others = self.groups.keys().filter(|name| **name != self.name);
        others.filter(|name| self.owners.slots_of(name).overlaps(slots)).cloned().collect()
    }

    pub fn is_moving(&self) -> bool {
        self.fence.is_some() || self.arriving.is_some()
    }

    /// Whether the dataset may have keys of slots that this group does not own.
    pub fn has_foreign_keys(&self) -> bool {
        self.arriving.is_some() || !self.to_clean_up.is_empty() || !self.orphaned.is_empty()
    }

    /// The slots that may have keys here and are not served.
    pub fn hidden(&self) -> Slots {
        let others = self.arriving.iter().map(|it| &it.slots).chain([&self.to_clean_up, &self.orphaned]);
        others.fold(self.fenced(), |all, slots| all.union(slots))
    }

    pub fn is_arriving(&self, attempt: &str) -> bool {
        self.arriving.as_ref().is_some_and(|it| it.attempt == attempt)
    }

    pub fn is_fenced_for(&self, attempt: &str) -> bool {
        self.fence.as_ref().is_some_and(|it| it.attempt == attempt)
    }

    /// The invariant that does not hold, if there is one.
    pub fn defect(&self) -> Option<&'static str> {
        let (owned, arriving) = (self.owned(), self.arriving.as_ref());
        let partners = self.fence.iter().map(|it| &it.target).chain(arriving.map(|it| &it.source));
        let mut named = self.owners.ranges().iter().map(|it| &it.owner).chain([&self.name]).chain(partners);
        let kept = arriving.map_or(owned.clone(), |it| it.slots.union(&owned));
        Some(if named.any(|name| !self.groups.contains_key(name)) {
            "it names a group that it does not list"
        } else if !self.fenced().difference(&owned).is_empty() {
            "it fences slots of another group"
        } else if arriving.is_some_and(|it| it.slots.overlaps(&owned)) {
            "slots arrive that it owns"
        } else if self.to_clean_up.union(&self.orphaned).overlaps(&kept) {
            "it would sweep slots that it needs (S7)"
        } else {
            return None;
        })
    }

    /// This group's report, for a change.
    fn report(&mut self) -> &mut Group {
        let own = self.groups.get_mut(&self.name).expect("a map has its own group");
        own.serial += 1;
        own
    }

    pub fn set_nodes(&mut self, nodes: Vec<Node>) {
        if self.own().nodes != nodes {
            self.report().nodes = nodes;
        }
    }

    /// Takes what is newer in another group's committed map.
    pub fn merge(&mut self, other: &Map) {
        assert_eq!(self.deployment, other.deployment);
        let owners = self.owners.merged(&other.owners);
        let changed = self.owners.differences(&owners);
        let generation = |map: &Map, name| map.groups.get(name).map(|it: &Group| it.generation);
        if self
            .arriving
            .as_ref()
            .is_some_and(|it| generation(other, &it.source) > generation(self, &it.source))
        {
            self.give_up(Ending::Retry, "the source was replaced");
        }
        // Only a group that has lost its past, or was replaced, can learn something new about itself.
        let mut is_outdated = changed.overlaps(&owners.slots_of(&self.name));
        for (name, theirs) in &other.groups {
            let known = self.groups.get(name);
            if known.is_none_or(|known| theirs.is_newer_than(known)) {
                is_outdated |= *name == self.name;
                let silence = known.map(|it| it.silence.clone()).unwrap_or_default();
                self.groups.insert(name.clone(), Group { silence, ..theirs.clone() });
            }
        }
        if !changed.is_empty() {
            self.set_owners(owners, &changed);
        }
        if is_outdated && self.cluster_id.take().is_some() {
            self.fences += 1;
        }
    }

    fn set_owners(&mut self, owners: Owners, changed: &Slots) {
        if self.arriving.as_ref().is_some_and(|it| it.slots.overlaps(changed)) {
            self.give_up(Ending::Retry, "the slots have changed their owner");
        }
        let (owned, fenced) = (owners.slots_of(&self.name), self.fenced());
        let lost = self.served().difference(&owned);
        self.fences += u64::from(!lost.is_empty());
        let taken = owners.slots_since(self.version_for_taking(&fenced)).intersection(&fenced);
        self.orphaned = self.orphaned.union(&lost).union(&taken).difference(&owned);
        self.to_clean_up = self.to_clean_up.union(&fenced.difference(&taken)).difference(&owned);
        let slots = fenced.difference(changed);
        self.fence = self.fence.take().filter(|_| !slots.is_empty()).map(|fence| Fence { slots, ..fence });
        self.owners = owners;
    }

    /// Outranks a move of these slots that a lost group may have completed.
    fn version_for_taking(&self, slots: &Slots) -> u64 {
        (self.owners.highest_version(slots) + 2).next_multiple_of(TAKE_STRIDE)
    }
}

/// Groups that come and go.
impl Map {
    /// Adds a group, and returns its first map. Only the group that serves slot 0 may do so, and the list of groups moves
    /// with that slot. So no name is given twice.
    pub fn admit(&mut self, name: &str, mut group: Group) -> Result<Map, String> {
        assert!(self.served().contains(0));
        self.check_newcomer(name, &group.cluster_id)?;
        let mut first = Map::new(&self.deployment, name, &group.cluster_id, Vec::new());
        group.generation = self.groups.get(name).map_or(0, |former| former.generation + 1);
        // A repeated request must not make the first map outdated.
        if self.member(name).is_err() {
            self.groups.insert(name.into(), group);
        }
        (first.owners, first.groups) = (self.owners.clone(), self.groups.clone());
        Ok(first)
    }

    pub fn check_newcomer(&self, name: &str, cluster_id: &str) -> Result<(), String> {
        match self.member(name) {
            Ok(group) if group.cluster_id != cluster_id || !self.owners.slots_of(name).is_empty() => {
                Err(format!("the deployment has a group '{name}' already: choose another name"))
            }
            Err(_) if self.members().count() >= MAX_GROUPS => {
                Err(format!("a deployment has at most {MAX_GROUPS} groups"))
            }
            _ => Ok(()),
        }
    }

    pub fn leave(&mut self) -> Result<(), String> {
        let (name, owned) = (&self.name, self.owned());
        if !owned.is_empty() {
            return Err(format!(
                "this group owns {} slots: move them by RAFT.SLOTS BALANCE {name}=0",
                owned.len()
            ));
        }
        if let Some(open) = self.own().moves.iter().find(|it| it.state.is_open()) {
            return Err(format!(
                "slots are moving to this group: end that by RAFT.SLOTS CANCEL {}",
                open.name
            ));
        }
        self.report().has_left = true;
        Ok(())
    }

    /// Whether the cluster with this id can drop the map, and be an ordinary cluster again. It is then the only group, and
    /// serves every key that it holds.
    pub fn is_dispensable(&self, cluster_id: &str) -> bool {
        let is_alone = self.others().next().is_none() && !self.is_moving() && !self.has_foreign_keys();
        is_alone && self.served() == Slots::all() && !self.is_suspended(cluster_id)
    }

    /// Takes out a group that is lost. Should it return, it hears of that and is suspended.
    pub fn forget(&mut self, name: &str) -> Result<(), String> {
        if !self.member(name)?.is_silent() {
            return Err(format!("group {name} answers: run RAFT.GROUP LEAVE there"));
        }
        let fenced = self.fence.iter().filter(|it| it.target == name).flat_map(|it| it.slots.runs());
        let slots = self.owners.slots_of(name).union(&Slots::of(fenced));
        if !slots.is_empty() {
            return Err(format!(
                "group {name} may own the slots {slots}: restore it, or use RAFT.SLOTS TAKE"
            ));
        }
        let group = self.groups.get_mut(name).expect("it is a member");
        (group.generation, group.has_left, group.moves) = (group.generation + 1, true, Vec::new());
        Ok(())
    }

    /// Makes this map valid in a restored cluster, which has merged the maps of the others.
    pub fn resume(&mut self, cluster_id: &str) {
        self.give_up(Ending::Retry, "");
        self.cluster_id = Some(cluster_id.into());
        let own = self.report();
        (own.cluster_id, own.generation, own.has_left) = (cluster_id.into(), own.generation + 1, false);
        for open in own.moves.iter_mut().filter(|it| it.state.is_open()) {
            (open.state, open.message) = (MoveState::Cancelled, "the group was restored".into());
        }
    }

    /// Fails if the group `name` may own slots that this one has fenced for it.
    pub fn check_no_fence_for(&self, name: &str) -> Result<(), String> {
        self.fence.iter().find(|it| it.target == name).map_or(Ok(()), |Fence { slots, .. }| {
            Err(format!(
                "group {name} may own the slots {slots}: restore it, or use RAFT.SLOTS TAKE at group {}",
                self.name
            ))
        })
    }

    fn check_taking(&self, slots: &Slots) -> Result<(), String> {
        let mut holders = self.sources(&slots.difference(&self.orphaned));
        holders.extend(self.fence.iter().filter(|it| it.slots.overlaps(slots)).map(|it| it.target.clone()));
        match holders.iter().find(|name| self.member(name).is_ok_and(|it| !it.is_silent())) {
            Some(name) => {
                Err(format!("group {name} answers, and its keys would be lost: use RAFT.SLOTS MOVE"))
            }
            None => Ok(()),
        }
    }

    /// Cancels the moves of these slots to this group. The keys that were already copied are cleaned up later.
    pub fn prepare_taking(&mut self, slots: &Slots) -> Result<(), String> {
        self.check_taking(slots)?;
        while let Some(at) =
            self.own().moves.iter().position(|it| it.state.is_open() && it.left.overlaps(slots))
        {
            self.cancel(&self.own().moves[at].name.clone())?;
            self.report().moves[at].message = "its slots were taken without their keys".into();
        }
        Ok(())
    }

    /// Owns slots without a move. The caller has cleaned them up, as a move leaves incomplete and outdated data (S7).
    pub fn take(&mut self, slots: &Slots) -> Result<(), String> {
        self.check_taking(slots)?;
        let version = self.version_for_taking(&Slots::all());
        self.set_owners(self.owners.with(slots, &self.name, version), slots);
        Ok(())
    }

    /// Allows the clean-up to delete orphaned keys.
    pub fn discard(&mut self, slots: &Slots) -> Result<(), String> {
        if !slots.difference(&self.orphaned).is_empty() {
            return Err(format!(
                "only stranded slots can be discarded, and this group has {}",
                self.orphaned
            ));
        }
        (self.orphaned, self.to_clean_up) = (self.orphaned.difference(slots), self.to_clean_up.union(slots));
        Ok(())
    }
}

/// A move, at its target.
impl Map {
    /// Notes that these slots are to come here. A repetition changes nothing.
    pub fn want(&mut self, name: &str, slots: &Slots) -> Result<(), String> {
        if self.own().moves.iter().any(|it| it.name == name) {
            return Ok(());
        }
        self.check_wish(slots)?;
        let (sources, left) = (self.sources(slots), slots.difference(&self.owned()));
        let moves = &mut self.report().moves;
        while moves.iter().filter(|it| !it.state.is_open()).count() >= KEPT_MOVES {
            moves.remove(moves.iter().position(|it| !it.state.is_open()).expect("some have ended"));
        }
        moves.push(Move { name: name.into(), slots: slots.clone(), sources, left, ..Move::default() });
        Ok(())
    }

    pub fn check_wish(&self, slots: &Slots) -> Result<(), String> {
        let (name, orphaned) = (&self.name, slots.intersection(&self.orphaned));
        let open = self.member(name)?.moves.iter().filter(|it| it.state.is_open()).count();
        let ranges = self.owners.with(slots, name, 0).ranges().len();
        Err(match self.moves().find(|(_, it)| it.state.is_open() && it.left.overlaps(slots)) {
            Some((target, other)) => format!(
                "the slots {} are moving to group {target}: wait, or use RAFT.SLOTS CANCEL {}",
                other.left.intersection(slots),
                other.name
            ),
            _ if slots.difference(&self.owned()).is_empty() => {
                format!("group {name} owns the slots {slots} already")
            }
            _ if !orphaned.is_empty() => {
                format!(
                    "group {name} has stranded keys in these slots: run RAFT.SLOTS DISCARD {orphaned} there"
                )
            }
            _ if open >= MAX_OPEN_MOVES => format!("{open} moves to group {name} are open: wait for one"),
            _ if ranges > MAX_RANGES.max(self.owners.ranges().len()) => {
                format!("the map would have {ranges} ranges, and takes {MAX_RANGES}: move longer ranges")
            }
            _ => return Ok(()),
        })
    }

    /// Begins an attempt for the oldest open move, if there is one.
    pub fn arrive(&mut self, attempt: &str) {
        self.arrive_before(attempt, &Slots::default());
    }

    /// Like [`Map::arrive`], but a move's `deferred` slots come after all its other slots.
    pub fn arrive_before(&mut self, attempt: &str, deferred: &Slots) {
        assert!(self.arriving.is_none() && self.to_clean_up.is_empty(), "keys arrive in empty slots");
        while let Some(at) = self.own().moves.iter().position(|it| it.state.is_open()) {
            let left = self.own().moves[at].left.difference(&self.owned().union(&self.orphaned));
            let due = Some(left.difference(deferred)).filter(|due| !due.is_empty()).unwrap_or(left.clone());
            self.arriving = due.iter().next().map(|slot| {
                let source = self.owners.at(slot).owner.clone();
                Arrival {
                    attempt: attempt.into(),
                    slots: self.owners.slots_of(&source).intersection(&due),
                    source,
                }
            });
            let wish = &mut self.report().moves[at];
            wish.state = if left.is_empty() { MoveState::Done } else { MoveState::Copying };
            (wish.left, wish.percent) = (left, 0);
            if self.arriving.is_some() {
                return;
            }
        }
    }

    /// The move whose slots are arriving, for a change.
    pub fn copying(&mut self) -> Option<&mut Move> {
        self.report().moves.iter_mut().find(|it| it.state == MoveState::Copying)
    }

    /// Removes some of the arriving slots from the open attempt. The clean-up deletes the keys that were already copied
    /// for them.
    pub fn defer(&mut self, slots: &Slots) -> Result<(), String> {
        let arrival = self.arriving.as_mut().expect("S4: the attempt is open");
        let rest = arrival.slots.difference(slots);
        if rest.is_empty() {
            return Err("an attempt needs a slot".into());
        }
        self.to_clean_up = self.to_clean_up.union(&arrival.slots.intersection(slots));
        arrival.slots = rest;
        Ok(())
    }

    /// Owns the arriving slots. They all get one version, so that a move joins ranges.
    pub fn own_arrived(&mut self, pause_ms: u64) {
        let Arrival { slots, .. } = self.arriving.take().expect("S4: the attempt is open");
        self.owners = self.owners.with(&slots, &self.name, self.owners.highest_version(&slots) + 1);
        if let Some(wish) = self.copying() {
            (wish.left, wish.pause_ms, wish.message) =
                (wish.left.difference(&slots), pause_ms, String::new());
            wish.state = if wish.left.is_empty() { MoveState::Done } else { MoveState::Waiting };
        }
    }

    /// Closes the open attempt, if there is one.
    pub fn give_up(&mut self, ending: Ending, reason: &str) {
        let Some(arrival) = self.arriving.take() else { return };
        self.to_clean_up = self.to_clean_up.union(&arrival.slots);
        let Some(wish) = self.copying() else { return };
        wish.setbacks += u64::from(ending == Ending::Setback);
        let has_failed = ending == Ending::Failure || wish.setbacks >= MAX_SETBACKS;
        wish.state = if has_failed { MoveState::Failed } else { MoveState::Waiting };
        wish.message = reason.into();
        self.failed_moves += u64::from(has_failed);
    }

    pub fn cancel(&mut self, name: &str) -> Result<(), String> {
        let at = self.own().moves.iter().position(|it| it.name == name);
        let at = at.ok_or_else(|| format!("there is no move '{name}': see RAFT.SLOTS MOVES"))?;
        match self.own().moves[at].state {
            MoveState::Copying => self.give_up(Ending::Retry, ""),
            MoveState::Waiting | MoveState::Cancelled => {}
            ended => return Err(format!("move {name} has ended as '{}'", ended.name())),
        }
        self.report().moves[at].state = MoveState::Cancelled;
        Ok(())
    }
}

/// A move, at its source.
impl Map {
    /// The fence for the arrival in `target`, if that knows this group and these slots as they are (S3).
    pub fn fence_for(&self, target: &Map) -> Option<Fence> {
        let Arrival { attempt, source, slots } = target.arriving.clone()?;
        let is_current = source == self.name
            && target.groups[&source].generation == self.own().generation
            && slots.difference(&self.owned()).is_empty()
            && !self.owners.differences(&target.owners).overlaps(&slots);
        is_current.then(|| Fence { attempt, target: target.name.clone(), slots })
    }

    pub fn put_up(&mut self, fence: Fence) {
        assert!(self.fence.replace(fence).is_none(), "S6: a fence is never replaced");
        self.fences += 1;
    }

    /// Merges a map that its group has read after the fence of `attempt` was put up. Lifts the fence if the attempt is
    /// closed there (S6).
    pub fn merge_answer(&mut self, answer: &Map, attempt: &str) {
        self.merge(answer);
        self.fence
            .take_if(|it| it.attempt == attempt && it.target == answer.name && !answer.is_arriving(attempt));
    }
}
