//! Plans the moves that give each group its share of the slots.

use redisraft_frontend::slots::{COUNT, Map, Slots};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The weight of a group that is not named.
pub const UNIT: u64 = 1000;

/// Returns the slots that each target gets. No group both gives and gets, so no fewer slots could move.
pub fn plan(map: &Map, weights: &BTreeMap<String, u64>) -> Result<Vec<(String, Slots)>, String> {
    weights.keys().try_for_each(|name| map.member(name).map(drop))?;
    if let Some((_, open)) = map.moves().find(|(_, it)| it.state.is_open()) {
        return Err(format!("move {0} is open: wait for it, or use RAFT.SLOTS CANCEL {0}", open.name));
    }
    let weight = |name: &str| weights.get(name).copied().unwrap_or(UNIT);
    let total: u64 = map.members().map(|(name, _)| weight(name)).sum();
    if total == 0 {
        return Err("all weights are 0: some group must own the slots".into());
    }
    let share = |name| (u64::from(COUNT) * weight(name) / total) as usize;
    let mut groups: Vec<_> =
        map.members().map(|(name, _)| (name, map.owners.slots_of(name), share(name))).collect();
    // What the rounding leaves stays where it is, if it can.
    let left = usize::from(COUNT) - groups.iter().map(|(.., share)| share).sum::<usize>();
    groups.sort_by_key(|(name, owned, share)| Reverse((weight(name) > 0, owned.len() > *share)));
    groups.iter_mut().take(left).for_each(|(.., share)| *share += 1);
    let mut spare = groups.iter().flat_map(|(_, owned, share)| owned.iter().skip(*share));
    let poor = groups.iter().filter(|(_, owned, share)| owned.len() < *share);
    let mut take = |count| Slots::of(spare.by_ref().take(count).map(|slot| (slot, slot)));
    Ok(poor.map(|(name, owned, share)| (name.to_string(), take(share - owned.len()))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_frontend::slots::Group;

    #[test]
    fn only_the_surplus_moves_and_a_balanced_map_stays() {
        let mut map = Map::new("d", "b", "id", Vec::new());
        map.groups.extend(["a", "c"].map(|name| (name.into(), Group::default())));
        let mut balance = |weights: &[(&str, u64)]| {
            let moves =
                plan(&map, &weights.iter().map(|(name, it)| (name.to_string(), it * UNIT)).collect())?;
            moves.iter().for_each(|(target, slots)| map.owners = map.owners.with(slots, target, 2));
            Ok::<_, String>(
                moves.iter().map(|(target, slots)| format!("{target} {slots}")).collect::<Vec<_>>(),
            )
        };
        assert_eq!(balance(&[]).unwrap(), ["a 5462-10922", "c 10923-16383"]);
        assert!(balance(&[]).unwrap().is_empty());
        assert_eq!(balance(&[("b", 0), ("c", 2)]).unwrap(), ["a 0", "c 1-5461"]);
        assert!(balance(&[("a", 0), ("b", 0), ("c", 0)]).unwrap_err().starts_with("all weights are 0"));
        assert_eq!(balance(&[("x", 1)]).unwrap_err(), "there is no group 'x': the groups are a, b, c");
    }
}
