//! What a restore may do where the past or the present has a map of slots.
//!
//! * U7 No restore writes a map, or a key that was not its group's own in the past. In a group the transaction runs only
//!   while no move is open, and only if the group has had the same slots ever since that past.

use crate::resp::key_slot;
use crate::server::slots::{Map, Owners, Slots, DATABASE};

pub const MAP_DATABASE: u32 = DATABASE as u32;
pub const ONLY_FIRST_DATABASE: &str =
    "the past has keys in another database than 0, and a group has only that one";

/// The map in the value of its key. Without groups that key may be a client's.
pub fn map_in(value: &[u8]) -> Result<Option<Map>, String> {
    Map::is_stored_in(value).then(|| Map::decode(value)).transpose()
}

/// Whether a key of the past is restored. A group may have held keys that were arriving, or not yet swept.
pub fn was_own(past: Option<&Map>, database: u32, key: &[u8]) -> bool {
    past.is_none_or(|map| database == 0 && map.owners.at(key_slot(key)).owner == map.name)
}

/// Why the group of `present` cannot return to `past` now. Without a map the past had all slots, as a first group has.
pub fn check(past: Option<&Map>, present: &Map) -> Result<(), String> {
    let name = &present.name;
    let owners = past.map_or_else(|| Owners::one(name), |past| past.owners.clone());
    let moved =
        owners.differences(&present.owners).intersection(&owners.slots_of(name).union(&present.owned()));
    let is_open = |target: &str, left: &Slots| target == name || left.overlaps(&present.owned());
    let open = present.moves().find(|(target, it)| it.state.is_open() && is_open(target, &it.left));
    Err(match (past, open) {
        (Some(past), _) if past.deployment != present.deployment => "that is the past of another deployment".into(),
        (Some(past), _) if past.name != *name => format!("that is the past of group {}, and this is group {name}", past.name),
        _ if !moved.is_empty() => format!(
            "the slots {moved} have changed their owner since that moment: choose one after the last move of this group, \
             or restore all groups as docs/backups.md says"
        ),
        (_, Some((_, open))) => format!("slots of this group are moving: end that by RAFT.SLOTS CANCEL {}", open.name),
        _ if present.is_moving() => "slots of this group are moving: see RAFT.SLOTS MOVES".into(),
        _ if !present.stranded.is_empty() => format!(
            "this group has stranded keys in the slots {}: decide by RAFT.SLOTS TAKE or DISCARD first",
            present.stranded
        ),
        _ if present.has_foreign_keys() => "keys that a move has left are still being deleted: try again soon".into(),
        _ => return Ok(()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::slots::{Fence, Group};

    #[test]
    fn a_group_returns_only_to_a_past_with_its_present_slots_and_while_they_rest() {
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
            (None, &first, "Ok"),
            (Some(&fenced), &first, "Ok"),
            (Some(&given("b", 2)), &given("c", 3), "Ok"),
            (None, &joined, "slots 0-16383 have changed"),
            (Some(&first), &given("b", 2), "slots 5-9 have changed"),
            (Some(&given("b", 2)), &given("a", 3), "slots 5-9 have changed"),
            (Some(&first), &given("a", 3), "slots 5-9 have changed"),
            (Some(&joined), &first, "past of group b"),
            (Some(&Map::new("e", "a", "id", Vec::new())), &first, "another deployment"),
            (Some(&joined), &wanting, "CANCEL m"),
            (Some(&first), &wanted, "CANCEL m"),
            (Some(&first), &fenced, "are moving"),
            (Some(&joined), &Map { stranded: some.clone(), ..joined.clone() }, "stranded"),
            (Some(&joined), &Map { unswept: some.clone(), ..joined.clone() }, "being deleted"),
        ] {
            let said = format!("{:?}", check(past, present));
            assert!(said.contains(part), "{said} lacks {part}");
        }
        let pasts = [(None, 1), (Some(&first), 0), (Some(&first), 1), (Some(&wanting), 0)];
        assert_eq!(pasts.map(|(past, database)| was_own(past, database, b"k")), [true, true, false, false]);
    }
}
