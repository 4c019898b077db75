//! What a restore may do where the past or the present has a map of slots.
//!
//! * U7 No restore writes a map, or a key that the group did not own at the restored moment. In a group, the
//!   transaction runs only while no move is open. It changes only the slots that the group has owned without
//!   interruption since that moment.

use redisraft_frontend::slots::{DATABASE, Map, Owners, Slots};
use redisraft_resp::key_slot;

pub const MAP_DATABASE: u32 = DATABASE as u32;
pub const ONLY_FIRST_DATABASE: &str =
    "the past has keys in another database than 0, and a group has only that one";

/// The map in the value of its key. Without groups that key may be a client's.
pub fn map_in(value: &[u8]) -> Result<Option<Map>, String> {
    Map::is_stored_in(value).then(|| Map::decode(value)).transpose()
}

/// Whether a key of the past is restored. A group may have held keys that were arriving, or not yet cleaned up.
pub fn was_own(past: Option<&Map>, database: u32, key: &[u8]) -> bool {
    past.is_none_or(|map| database == 0 && map.owners.at(key_slot(key)).owner == map.name)
}

/// The slots that have moved to or from a group since the restored moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Moved {
    /// The moved slots that the group owns at present, including those that have left and come back.
    pub arrived: Slots,
    pub departed: Slots,
}

impl Moved {
    pub fn all(&self) -> Slots {
        self.arrived.union(&self.departed)
    }

    /// Checks that a plan leaves out all moved slots.
    pub fn check_left_out(&self, left_out: &Slots) -> Result<(), String> {
        match self.all().difference(left_out) {
            unplanned if unplanned.is_empty() => Ok(()),
            unplanned => Err(format!(
                "the slots {unplanned} have changed their owner, and the plan does not leave them out: plan again, at \
                 the leader"
            )),
        }
    }

    /// The encoding is empty if no slot has moved.
    pub fn encode(&self) -> Vec<u8> {
        match self.all().is_empty() {
            true => Vec::new(),
            false => format!("{} {}", self.arrived, self.departed).into_bytes(),
        }
    }

    pub fn decode(bytes: &[u8]) -> Option<Moved> {
        if bytes.is_empty() {
            return Some(Moved::default());
        }
        let (arrived, departed) = str::from_utf8(bytes).ok()?.split_once(' ')?;
        Some(Moved { arrived: arrived.parse().ok()?, departed: departed.parse().ok()? })
    }
}

/// The slots that a plan covers.
#[derive(Default)]
pub struct Coverage {
    past: Option<Map>,
    moved: Moved,
    /// For an undo: the slots that the original restore left out.
    spared: Slots,
    /// All slots whose keys stay as they are.
    pub left_out: Slots,
}

impl Coverage {
    pub fn new(past: Option<Map>, moved: Moved, spared: &Slots) -> Coverage {
        let (spared, left_out) = (spared.difference(&moved.all()), spared.union(&moved.all()));
        Coverage { past, moved, spared, left_out }
    }

    pub fn has(&self, database: u32, key: &[u8]) -> bool {
        was_own(self.past.as_ref(), database, key) && !is_in(&self.left_out, database, key)
    }

    /// Whether the restore covers all slots that the group owns at present.
    pub fn is_whole(&self) -> bool {
        self.left_out == self.moved.departed
    }

    /// The lines that the plan shows about slots. There are none if no slot is left out.
    pub fn describe(&self) -> Vec<String> {
        if self.left_out.is_empty() {
            return Vec::new();
        }
        let covered = self.past.as_ref().map_or_else(Slots::all, Map::owned).difference(&self.left_out);
        let others = [
            (&self.moved.departed, "they have left this group since"),
            (&self.moved.arrived, "they have come to this group since"),
            (&self.spared, "that restore has left them out"),
        ];
        let others = others.into_iter().filter(|(slots, _)| !slots.is_empty());
        let others = others.map(|(slots, reason)| format!("slots NOT restored, because {reason}: {slots}"));
        [format!("slots: only {covered}")].into_iter().chain(others).collect()
    }
}

/// Whether the key is in one of these slots. Only the keys of database 0 have slots.
pub fn is_in(slots: &Slots, database: u32, key: &[u8]) -> bool {
    !slots.is_empty() && database == 0 && slots.contains(key_slot(key))
}

/// Checks that the group with the map `present` can be restored to the moment at which it had the map `past`. Returns
/// the slots that have moved, which cannot be restored. If `past` is `None`, the cluster was no group yet, and counts
/// as the owner of all slots.
pub fn check(past: Option<&Map>, present: &Map) -> Result<Moved, String> {
    let (name, owned) = (&present.name, present.owned());
    let owners = past.map_or_else(|| Owners::one(name), |past| past.owners.clone());
    let moved = owners.differences(&present.owners).intersection(&owners.slots_of(name).union(&owned));
    let is_open = |target: &str, left: &Slots| target == name || left.overlaps(&owned);
    let open = present.moves().find(|(target, it)| it.state.is_open() && is_open(target, &it.left));
    Err(match (past, open) {
        (Some(past), _) if past.deployment != present.deployment => {
            "that is the past of another deployment".into()
        }
        (Some(past), _) if past.name != *name => {
            format!("that is the past of group {}, and this is group {name}", past.name)
        }
        _ if !moved.is_empty() && owned.difference(&moved).is_empty() => format!(
            "the slots {moved} have changed their owner since that moment, and none has stayed in this group: choose a \
             later moment, or restore all groups as docs/restore-groups.md says"
        ),
        (_, Some((_, open))) => {
            format!("slots of this group are moving: end that by RAFT.SLOTS CANCEL {}", open.name)
        }
        _ if present.is_moving() => "slots of this group are moving: see RAFT.SLOTS MOVES".into(),
        _ if !present.orphaned.is_empty() => format!(
            "this group has stranded keys in the slots {}: decide by RAFT.SLOTS TAKE or DISCARD first",
            present.orphaned
        ),
        _ if present.has_foreign_keys() => {
            "keys that a move has left are still being deleted: try again soon".into()
        }
        _ => return Ok(Moved { arrived: moved.intersection(&owned), departed: moved.difference(&owned) }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_frontend::slots::{Fence, Group};

    #[test]
    fn group_restores_only_unmoved_slots_and_only_while_no_move_is_open() {
        let (some, mut first) = (Slots::of([(5, 9)]), Map::new("d", "a", "id", Vec::new()));
        let joined = first.admit("b", Group::default()).unwrap();
        let given =
            |owner, version| Map { owners: first.owners.with(&some, owner, version), ..first.clone() };
        let (mut wanting, mut wanted) = (joined.clone(), first.clone());
        wanting.want("m", &some).unwrap();
        wanted.merge(&wanting);
        let fence = Some(Fence { attempt: "x".into(), target: "b".into(), slots: some.clone() });
        let fenced = Map { fence, ..first.clone() };
        for (past, present, part) in [
            (None, &first, "arrived none, departed none"),
            (Some(&fenced), &first, "arrived none, departed none"),
            (Some(&given("b", 2)), &given("c", 3), "arrived none, departed none"),
            (None, &joined, "slots 0-16383 have changed"),
            (None, &given("b", 2), "arrived none, departed 5-9"),
            (Some(&first), &given("b", 2), "arrived none, departed 5-9"),
            (Some(&given("b", 2)), &given("a", 3), "arrived 5-9, departed none"),
            (Some(&first), &given("a", 3), "arrived 5-9, departed none"),
            (Some(&joined), &first, "past of group b"),
            (Some(&Map::new("e", "a", "id", Vec::new())), &first, "another deployment"),
            (Some(&joined), &wanting, "CANCEL m"),
            (Some(&first), &wanted, "CANCEL m"),
            (Some(&first), &fenced, "are moving"),
            (Some(&joined), &Map { orphaned: some.clone(), ..joined.clone() }, "stranded"),
            (Some(&joined), &Map { to_clean_up: some.clone(), ..joined.clone() }, "being deleted"),
        ] {
            let said = check(past, present).map_or_else(
                |reason| reason,
                |moved| {
                    assert_eq!(Moved::decode(&moved.encode()).as_ref(), Some(&moved));
                    format!("arrived {}, departed {}", moved.arrived, moved.departed)
                },
            );
            assert!(said.contains(part), "{said} lacks {part}");
        }
        let pasts = [(None, 1), (Some(&first), 0), (Some(&first), 1), (Some(&wanting), 0)];
        assert_eq!(pasts.map(|(past, database)| was_own(past, database, b"k")), [true, true, false, false]);
    }
}
