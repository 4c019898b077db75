//! What `RAFT.STATUS` adds on a node of a group.

use super::count;
use super::map::{map as tree_map, number, text};
use super::table::wrapped;
use redisraft_frontend::slots::{Group, Map};
use redisraft_model::replies::tree::{Tree, bulk};
use redisraft_model::status::Status;

/// The trouble of another group does not count: it must not hold up work on this one.
pub fn verdict(map: &Map, status: &Status) -> Result<(), String> {
    match map.is_suspended(&status.cluster_id) {
        true => Err(format!("group {} serves no key until {}", map.name, map.awaited_command())),
        false => Ok(()),
    }
}

/// Adds the groups to either form of the reply.
pub fn add_to(reply: &mut Tree, map: &Map) {
    match reply {
        Tree::Map(pairs) => {
            let groups = map.members().map(|(name, group)| describe(map, name, group)).collect();
            pairs.extend([(bulk("group"), bulk(&map.name)), (bulk("groups"), Tree::Array(groups))]);
        }
        Tree::Array(table) => table.extend(lines(map).into_iter().map(Tree::Status)),
        _ => unreachable!("RAFT.STATUS has two forms"),
    }
}

fn describe(map: &Map, name: &str, group: &Group) -> Tree {
    let slots = map.owners.slots_of(name);
    tree_map([
        ("name", bulk(name)),
        ("cluster_id", bulk(&group.cluster_id)),
        ("leader", text(group.leader().map(|leader| &leader.addr))),
        ("nodes", number(Some(group.nodes.len() as u64))),
        ("slots", number(Some(slots.len() as u64))),
        ("ranges", bulk(slots)),
        ("silence", text(group.is_silent().then_some(&group.silence))),
    ])
}

fn lines(map: &Map) -> Vec<String> {
    let slots_of = |name| count(map.owners.slots_of(name).len(), "slot");
    let mut notes = vec![match map.own().has_left {
        true => format!("This is group {}, which has left", map.name),
        false => format!("This is group {}, with {}", map.name, slots_of(&map.name)),
    }];
    for (name, group) in map.others() {
        let (up, all) = (group.nodes.iter().filter(|node| node.is_healthy).count(), group.nodes.len());
        notes.push(match group.leader().filter(|_| !group.is_silent()) {
            Some(leader) => format!(
                "* group {name} has {}, {up} of {} up, and the leader {}",
                slots_of(name),
                count(all, "node"),
                leader.addr
            ),
            None => format!("* group {name} has {}, and is SILENT: {}", slots_of(name), group.silence),
        });
    }
    for (target, open) in map.moves().filter(|(_, it)| it.state.is_open()) {
        let (left, state) = (count(open.left.len(), "slot"), open.state.name());
        notes.push(format!(
            "* move {} of {left} to group {target} is {state}, at {} %",
            open.name, open.percent
        ));
    }
    if let Some(fence) = &map.fence {
        notes.push(format!(
            "* the clients of {} wait for group {}",
            count(fence.slots.len(), "slot"),
            fence.target
        ));
    }
    if !map.orphaned.is_empty() {
        notes.push(format!(
            "* the keys of {} are STRANDED here: see RAFT.GROUP LIST",
            count(map.orphaned.len(), "slot")
        ));
    }
    [String::new()].into_iter().chain(notes.iter().flat_map(|note| wrapped(note))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_frontend::slots::Slots;
    use redisraft_frontend::slots::sample::map;
    use redisraft_model::cluster::topology::sample::status;

    #[test]
    fn other_groups_and_moves_are_shown_and_only_a_suspension_is_unhealthy() {
        let mut map = map();
        map.want("m", &Slots::of([(300, 300)])).unwrap();
        map.groups.get_mut("c").unwrap().silence = "refused".into();
        let expected = [
            "",
            "This is group a, with 16283 slots",
            "* group b has 101 slots, 1 of 1 node up, and the leader b:1",
            "* group c has 0 slots, and is SILENT: refused",
            "* move m of 1 slot to group a is waiting, at 0 %",
        ];
        assert_eq!(lines(&map), expected);
        assert!(verdict(&map, &status()).is_ok());
        assert!(verdict(&Map { cluster_id: None, ..map }, &status()).is_err());
    }
}
