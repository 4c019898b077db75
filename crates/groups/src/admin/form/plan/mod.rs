//! Decides who owns each slot of a new deployment, based on the data in the named clusters. Does no I/O.

use super::Named;
use crate::call::{Words, first, parse};
use redisraft_frontend::slots::{COUNT, Group, MAX_RANGES, Map, Owners, Slots};
use redisraft_net::client::CallError;

/// An error message lists at most this many ranges of slots.
const SHOWN_RUNS: usize = 12;

/// A cluster that the command names as a future group.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub named: Named,
    /// The id and the nodes of the cluster.
    pub group: Group,
    pub contents: Contents,
    /// The number of the cluster's keys, including the keys in slots that it will not own.
    pub keys: u64,
}

#[derive(Clone, Debug)]
pub enum Contents {
    Empty,
    /// Keys without a map, as from an import or a plain dump.
    Keys,
    /// The restored dataset of a group. Its map is suspended in this cluster.
    Restored(Map),
    /// The cluster is already a working group.
    Formed(Map),
}

impl Candidate {
    /// Parses the reply to `FormStep::Candidate`.
    pub fn of_reply(named: &Named, reply: Words) -> Result<Candidate, CallError> {
        let [alone, keys, stored] = first(reply)?;
        let (group, keys) = (Map::decode(&alone)?.own().clone(), parse::<u64>(&keys)?);
        let has_keys = keys > 0;
        let contents = match (!stored.is_empty()).then(|| Map::decode(&stored)).transpose()? {
            Some(map) if map.own().has_left && has_keys => {
                let reason = "it has left its deployment, and has outdated keys: delete them by FLUSHALL";
                return Err(CallError::permanent(reason));
            }
            Some(map) if map.own().has_left => Contents::Empty,
            Some(map) if map.is_suspended(&group.cluster_id) => Contents::Restored(map),
            Some(map) => Contents::Formed(map),
            None if has_keys => Contents::Keys,
            None => Contents::Empty,
        };
        Ok(Candidate { named: named.clone(), group, contents, keys })
    }

    pub fn name(&self) -> &str {
        &self.named.name
    }

    pub fn is_empty(&self) -> bool {
        matches!(self.contents, Contents::Empty)
    }

    pub fn restored(&self) -> Option<&Map> {
        let Contents::Restored(map) = &self.contents else { return None };
        Some(map)
    }

    pub fn formed(&self) -> Option<&Map> {
        let Contents::Formed(map) = &self.contents else { return None };
        Some(map)
    }
}

/// The groups of the new deployment, and the owner of each slot.
pub struct Plan(Map);

impl Plan {
    /// `deployment` is the name of the new deployment. If a candidate is already formed, that candidate's map is the
    /// plan, and the name is not used (F6).
    pub fn new(candidates: &[Candidate], deployment: &str, is_forced: bool) -> Result<Plan, String> {
        check_clusters_differ(candidates)?;
        if let Some((formed, map)) = candidates.iter().find_map(|it| Some((it, it.formed()?))) {
            return check_repetition(candidates, formed, map).map(|()| Plan(map.clone()));
        }
        let held: Vec<Slots> = candidates.iter().map(|it| held_by(it, candidates)).collect();
        let shares = shares(candidates, &held)?;
        if !is_forced {
            check_restored(candidates, &held, &shares)?;
        }
        let mut map = Map::new(deployment, candidates[0].name(), "", Vec::new());
        map.groups.clear();
        for (candidate, slots) in candidates.iter().zip(&shares) {
            if !candidate.is_empty() || !slots.is_empty() {
                map.owners = map.owners.with(slots, candidate.name(), 1);
                map.groups.insert(candidate.name().into(), candidate.group.clone());
            }
        }
        match map.owners.ranges().len() {
            ..=MAX_RANGES => Ok(Plan(map)),
            ranges => Err(format!("the map would have {ranges} ranges, and takes {MAX_RANGES}")),
        }
    }

    pub fn owners(&self) -> &Owners {
        &self.0.owners
    }

    /// Refuses an empty cluster that is to own slots beside clusters with keys, because its dump may have been
    /// forgotten. The cluster is accepted if the others have so few keys per slot that its slots would probably be
    /// empty anyway.
    pub fn check_empty_owners(&self, candidates: &[Candidate]) -> Result<(), String> {
        let owned = |it: &Candidate| self.owners().slots_of(it.name());
        let filled = || candidates.iter().filter(|it| it.keys > 0);
        let keys: u64 = filled().map(|it| it.keys).sum();
        let slots: usize = filled().map(|it| owned(it).len()).sum();
        let lacks_keys = |it: &&Candidate| {
            it.is_empty() && keys.saturating_mul(owned(it).len() as u64) >= slots.max(1) as u64
        };
        let empty: Vec<String> =
            candidates.iter().filter(lacks_keys).map(|it| it.named.to_string()).collect();
        // The command that has formed a group has passed this check (F5).
        if empty.is_empty() || candidates.iter().any(|it| it.formed().is_some()) {
            return Ok(());
        }
        Err(format!(
            "{} would own slots without any key, while the other groups have {keys} keys. If a dump is missing, stop \
             that node, move its log directory away, and start it with the dump. Otherwise add FORCE",
            empty.join(" and ")
        ))
    }

    /// Whether this candidate becomes a group by `RAFT.GROUP JOIN`, after the others are formed.
    pub fn joins(&self, candidate: &Candidate) -> bool {
        candidate.is_empty() && self.owners().slots_of(candidate.name()).is_empty()
    }

    /// The first map of a candidate, unless the candidate [joins](Plan::joins) later.
    pub fn map_of(&self, candidate: &Candidate) -> Map {
        let heard = |(name, group): (&String, &Group)| {
            (name.clone(), Group { silence: String::new(), ..group.clone() })
        };
        Map {
            owners: self.0.owners.clone(),
            groups: self.0.groups.iter().map(heard).collect(),
            ..Map::new(&self.0.deployment, candidate.name(), &candidate.group.cluster_id, Vec::new())
        }
    }
}

/// Formats slots for an error message. A long list is cut off, because the message must stay one short line.
pub fn shown(slots: &Slots) -> String {
    let first = Slots::of(slots.runs().take(SHOWN_RUNS));
    match slots.len() - first.len() {
        0 => first.to_string(),
        more => format!("{first} and {more} more"),
    }
}

/// Fails if a slot is claimed twice. Returns the slots that are not claimed.
pub fn check_one_owner(claims: &[(&str, Slots)]) -> Result<Slots, String> {
    let mut unowned = Slots::all();
    for (at, (name, slots)) in claims.iter().enumerate() {
        if let Some((other, theirs)) = claims[..at].iter().find(|(_, theirs)| theirs.overlaps(slots)) {
            return Err(format!(
                "the slots {} have two owners, {other} and {name}: write each slot after only one group",
                shown(&slots.intersection(theirs))
            ));
        }
        unowned = unowned.difference(slots);
    }
    Ok(unowned)
}

/// Divides `slots` into `count` equal shares, and returns the share with the index `at`.
pub fn share(slots: &Slots, at: usize, count: usize) -> Slots {
    let bound = |at: usize| (2 * slots.len() * at + count) / (2 * count);
    Slots::of(slots.iter().take(bound(at + 1)).skip(bound(at)).map(|slot| (slot, slot)))
}

fn check_clusters_differ(candidates: &[Candidate]) -> Result<(), String> {
    for (at, one) in candidates.iter().enumerate() {
        if let Some(other) = candidates[..at].iter().find(|it| it.group.cluster_id == one.group.cluster_id) {
            return Err(format!(
                "{} and {} are nodes of one cluster, {}: each group needs a cluster of its own",
                other.named.address, one.named.address, one.group.cluster_id
            ));
        }
    }
    Ok(())
}

/// Checks that this command repeats the earlier `FORM` that gave `map` to the cluster `formed`.
fn check_repetition(candidates: &[Candidate], formed: &Candidate, map: &Map) -> Result<(), String> {
    let refusal = |difference: String| {
        Err(format!(
            "{} is group {} of a deployment already, {difference}. To finish an interrupted FORM, send it as \
             before; to add a group, use RAFT.GROUP JOIN",
            formed.named.address, map.name
        ))
    };
    if let Some((name, _)) = map.members().find(|(name, _)| candidates.iter().all(|it| it.name() != *name)) {
        return refusal(format!("whose group {name} is not named here"));
    }
    for candidate in candidates {
        let (Named { name, address, slots }, owned) =
            (&candidate.named, map.owners.slots_of(candidate.name()));
        let belongs = match (map.member(name), candidate.formed()) {
            (_, Some(own)) => own.deployment == map.deployment && own.name == *name,
            (Ok(group), None) => group.cluster_id == candidate.group.cluster_id,
            (Err(_), None) => candidate.is_empty(),
        };
        if !belongs {
            return refusal(format!("in which {address} is not group {name}"));
        }
        if slots.as_ref().is_some_and(|slots| *slots != owned) {
            return refusal(format!("in which group {name} has the slots {}", shown(&owned)));
        }
    }
    Ok(())
}

/// The slots whose newest keys a candidate has. For a restored group, this excludes the slots that another restored map
/// has at a higher version.
fn held_by(candidate: &Candidate, all: &[Candidate]) -> Slots {
    let Some(map) = candidate.restored() else {
        return if candidate.is_empty() { Slots::default() } else { Slots::all() };
    };
    map.still_owned(&newest_owners(map, all))
}

/// Merges the owners of all restored maps that belong to the same deployment as `map`.
fn newest_owners(map: &Map, all: &[Candidate]) -> Owners {
    let siblings = all.iter().filter_map(Candidate::restored).filter(|it| it.deployment == map.deployment);
    siblings.fold(map.owners.clone(), |owners, it| owners.merged(&it.owners))
}

/// Returns the slots of each candidate. Unclaimed slots are divided among the empty clusters only if all clusters are
/// empty, because otherwise those slots may have keys somewhere.
fn shares(candidates: &[Candidate], held: &[Slots]) -> Result<Vec<Slots>, String> {
    let claim = |(it, held): (&Candidate, &Slots)| it.named.slots.clone().unwrap_or_else(|| held.clone());
    let mut shares: Vec<Slots> = candidates.iter().zip(held).map(claim).collect();
    let claims: Vec<_> = candidates.iter().map(Candidate::name).zip(shares.iter().cloned()).collect();
    let unowned = check_one_owner(&claims)?;
    if unowned.is_empty() {
        return Ok(shares);
    }
    let open: Vec<&mut Slots> = shares.iter_mut().filter(|slots| slots.is_empty()).collect();
    if open.is_empty() || !candidates.iter().all(Candidate::is_empty) {
        return Err(without_owner(&unowned, candidates));
    }
    let count = open.len();
    open.into_iter().enumerate().for_each(|(at, slots)| *slots = share(&unowned, at, count));
    Ok(shares)
}

/// The error for slots without an owner. If a restored map knows the former owner of the first such slot, the error
/// gives advice about that group.
fn without_owner(unowned: &Slots, all: &[Candidate]) -> String {
    let (start, slot) = (format!("the slots {} have no owner", shown(unowned)), unowned.iter().next());
    let restored = || all.iter().filter_map(Candidate::restored);
    let Some(newest) = restored().next().map(|map| newest_owners(map, all)) else {
        return format!("{start}: write them after the group that has their keys, or after an empty one");
    };
    let former = newest.at(slot.unwrap_or(COUNT - 1));
    let (name, is_former) = (&former.owner, |map: &&Map| map.name == former.owner);
    match restored().find(is_former) {
        Some(map) if map.owners.at(former.first).version < former.version => {
            format!("{start}: group {name} has received slots after its backup, so restore a later one")
        }
        Some(_) => format!("{start}: write them after the group that has their keys"),
        None => format!(
            "{start}: add a cluster that is restored from group {name}. If their keys are lost, write these slots \
             after an empty cluster"
        ),
    }
}

/// Checks F7 for the restored clusters, from their maps. Other clusters need a scan of their keys (`../run.rs`).
fn check_restored(candidates: &[Candidate], held: &[Slots], shares: &[Slots]) -> Result<(), String> {
    let restored =
        || candidates.iter().enumerate().filter_map(|(at, it)| Some((at, it.name(), it.restored()?)));
    let Some((_, first, first_map)) = restored().next() else { return Ok(()) };
    if let Some((_, name, _)) = restored().find(|(.., map)| map.deployment != first_map.deployment) {
        return Err(format!(
            "{first} and {name} are restored from different deployments or restore points: restore both from one, \
             or add FORCE"
        ));
    }
    let kept =
        restored().fold(Slots::default(), |all, (at, ..)| all.union(&held[at].intersection(&shares[at])));
    for (at, name, _) in restored() {
        let (lacking, dropped) = (shares[at].difference(&held[at]), held[at].difference(&kept));
        if !lacking.is_empty() {
            return Err(format!(
                "the backup of {name} lacks the newest keys of the slots {}: give them to another group, or add \
                 FORCE to serve them with the keys that are there",
                shown(&lacking)
            ));
        }
        if !dropped.is_empty() {
            return Err(format!(
                "only {name} has the keys of the slots {}: leave them to {name}, or add FORCE to delete these keys",
                shown(&dropped)
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
