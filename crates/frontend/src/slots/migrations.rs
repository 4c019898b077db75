//! The commands of Valkey 9 and Redis 8.4 for atomic slot migration, as other names of `RAFT.SLOTS`.
//!
//! | `CLUSTER ..` | asked at | is |
//! |---|---|---|
//! | `MIGRATESLOTS`, `CANCELSLOTMIGRATIONS` | the source | `MOVE`, `CANCEL` |
//! | `MIGRATION IMPORT` | the target | `MOVE` |
//! | `GETSLOTMIGRATIONS`, `MIGRATION STATUS`, `MIGRATION CANCEL` | either | `MOVES`, `CANCEL` |

use super::{Map, Move, MoveState, Slots};
use redisraft_model::cluster::topology::node_name;
use redisraft_model::replies::tree::{Tree, bulk};
use redisraft_text::echo;

/// Each subcommand with its arguments.
const FORMS: [(&str, &str); 4] = [
    ("MIGRATESLOTS", "SLOTSRANGE first last [first last ..] NODE id, with one NODE"),
    ("GETSLOTMIGRATIONS", "no arguments"),
    ("CANCELSLOTMIGRATIONS", "no arguments"),
    ("MIGRATION", "IMPORT first last [first last ..], or STATUS or CANCEL with ALL or ID name"),
];

#[derive(Debug, PartialEq, Eq)]
pub enum Translation {
    Reply(Tree),
    /// The words after `RAFT.SLOTS`.
    Run(Vec<String>, Success),
}

/// What the stock command answers.
#[derive(Debug, PartialEq, Eq)]
pub enum Success {
    Ok,
    NameOfMove,
    NumberOfMoves,
}

fn moving(slots: &Slots, target: &str, success: Success) -> Translation {
    Translation::Run(vec!["MOVE".into(), slots.to_string(), "TO".into(), target.into()], success)
}

fn cancelling(moves: Vec<String>, success: Success) -> Translation {
    Translation::Run([vec!["CANCEL".into()], moves].concat(), success)
}

fn form(subcommand: &[u8]) -> Option<(&'static str, &'static str)> {
    FORMS.into_iter().find(|(name, _)| subcommand.eq_ignore_ascii_case(name.as_bytes()))
}

pub fn is_migration(subcommand: &[u8]) -> bool {
    form(subcommand).is_some()
}

/// Takes the words after `CLUSTER`.
pub fn translate(map: &Map, words: &[&[u8]]) -> Result<Translation, String> {
    let (name, arguments) =
        words.first().and_then(|word| form(word)).ok_or("unknown subcommand of CLUSTER")?;
    // valkey-cli 9.1.0 sends `SLOTSRANGE` with its zero byte, which the server overlooks.
    let lower: Vec<String> = words
        .iter()
        .map(|word| echo(word.strip_suffix(b"\0").unwrap_or(word)).to_ascii_lowercase())
        .collect();
    let mut moves = moves_of(map);
    let open = |moves: &[(&str, &Move)]| -> Vec<String> {
        moves.iter().filter(|(_, it)| it.state.is_open()).map(|(_, it)| it.name.clone()).collect()
    };
    Ok(match &lower.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["migrateslots", "slotsrange", bounds @ .., "node", id] if !bounds.contains(&"node") => {
            let slots = ranges(bounds)?;
            match slots.difference(&map.owned()) {
                foreign if foreign.is_empty() => moving(&slots, &group_of(map, id)?, Success::Ok),
                foreign => {
                    return Err(format!("this group does not own the slots {foreign}: ask their owner"));
                }
            }
        }
        ["getslotmigrations"] => {
            Translation::Reply(Tree::Array(moves.into_iter().map(|it| as_valkey(map, it)).collect()))
        }
        ["cancelslotmigrations"] => {
            moves.retain(|(target, _)| *target != map.name);
            match open(&moves) {
                moves if moves.is_empty() => return Err("No migrations ongoing".into()),
                moves => cancelling(moves, Success::Ok),
            }
        }
        ["migration", "import", bounds @ ..] => moving(&ranges(bounds)?, &map.name, Success::NameOfMove),
        ["migration", action @ ("status" | "cancel"), which @ ..] if matches!(which, ["all"] | ["id", _]) => {
            moves.retain(|(_, it)| which.get(1).is_none_or(|name| it.name.eq_ignore_ascii_case(name)));
            match open(&moves) {
                _ if *action == "status" => {
                    Translation::Reply(Tree::Array(moves.into_iter().map(|it| as_redis(map, it)).collect()))
                }
                moves if moves.is_empty() => Translation::Reply(Tree::Integer(0)),
                moves => cancelling(moves, Success::NumberOfMoves),
            }
        }
        _ => return Err(format!("CLUSTER {name} takes {arguments}")),
    })
}

fn ranges(bounds: &[&str]) -> Result<Slots, String> {
    if bounds.is_empty() || bounds.len() % 2 == 1 || bounds.iter().any(|word| word.parse::<u64>().is_err()) {
        return Err(format!(
            "'{}' are not pairs of a first and a last slot, such as 0 99",
            echo(bounds.join(" ").as_bytes())
        ));
    }
    bounds.chunks(2).map(|pair| pair.join("-")).collect::<Vec<_>>().join(",").parse()
}

/// Any node stands for its group, as the leader may have changed since the tool has looked.
fn group_of(map: &Map, id: &str) -> Result<String, String> {
    let found = map
        .members()
        .find(|(_, group)| group.nodes.iter().any(|node| node_name(&group.cluster_id, node.id) == id));
    found.map(|(name, _)| name.into()).ok_or_else(|| format!("Unknown node {id}: see CLUSTER NODES"))
}

/// The moves from and to this group, each with its target. valkey-cli takes the first one with its slots for its own, and
/// moves to different targets have no order in time. So a success comes last once its slots have moved on.
fn moves_of(map: &Map) -> Vec<(&str, &Move)> {
    let mut moves: Vec<_> =
        map.moves().filter(|(target, it)| *target == map.name || it.sources.contains(&map.name)).collect();
    moves.reverse();
    moves.sort_by_cached_key(|(target, it)| match it.state {
        MoveState::Waiting | MoveState::Copying => 0,
        MoveState::Done if *target != map.name && it.slots.overlaps(&map.owners.slots_of(target)) => 1,
        MoveState::Failed | MoveState::Cancelled => 2,
        MoveState::Done => 3,
    });
    moves
}

/// The leaders of the source and of the target. Of several sources this group is named, or else the first.
fn ends(map: &Map, target: &str, it: &Move) -> [Tree; 2] {
    let source = it.sources.iter().find(|name| **name == map.name).or(it.sources.first());
    let leader = |name: Option<&str>| {
        let group = map.groups.get(name?)?;
        Some(node_name(&group.cluster_id, group.leader()?.id))
    };
    [source.map(String::as_str), Some(target)].map(|name| bulk(leader(name).unwrap_or_default()))
}

/// Tools compare this text, in which a single slot is a range too.
fn runs(slots: &Slots) -> Tree {
    bulk(slots.runs().map(|(first, last)| format!("{first}-{last}")).collect::<Vec<_>>().join(" "))
}

fn as_valkey(map: &Map, (target, it): (&str, &Move)) -> Tree {
    let [source_node, target_node] = ends(map, target, it);
    Tree::Map(vec![
        (bulk("name"), bulk(&it.name)),
        (bulk("operation"), bulk(if target == map.name { "IMPORT" } else { "EXPORT" })),
        (bulk("slot_ranges"), runs(&it.slots)),
        (bulk("target_node"), target_node),
        (bulk("source_node"), source_node),
        (bulk("state"), bulk(if it.state == MoveState::Done { "success" } else { it.state.name() })),
        (bulk("message"), bulk(&it.message)),
    ])
}

fn as_redis(map: &Map, (target, it): (&str, &Move)) -> Tree {
    let [source, dest] = ends(map, target, it);
    let state = match it.state {
        MoveState::Done => "completed",
        MoveState::Cancelled => "canceled",
        state => state.name(),
    };
    Tree::Map(vec![
        (bulk("id"), bulk(&it.name)),
        (bulk("slots"), runs(&it.slots)),
        (bulk("source"), source),
        (bulk("dest"), dest),
        (bulk("operation"), bulk(if target == map.name { "import" } else { "migrate" })),
        (bulk("state"), bulk(state)),
        (bulk("last_error"), bulk(&it.message)),
        (bulk("retries"), Tree::Integer(it.setbacks as i64)),
        (bulk("write_pause_ms"), Tree::Integer(it.pause_ms as i64)),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slots::sample::map;
    use proptest::prelude::*;

    fn ask(map: &Map, line: &str) -> Result<Translation, String> {
        translate(map, &line.split_whitespace().map(str::as_bytes).collect::<Vec<_>>())
    }

    /// Slot 7 has been in group `c`, has failed to go to `b`, and is on its way there again. Slot 300 is to come here.
    fn with_moves() -> Map {
        let mut map = map();
        for (target, state) in [("c", MoveState::Done), ("b", MoveState::Failed), ("b", MoveState::Copying)] {
            let (name, slots, sources) = (state.name().into(), Slots::of([(7, 7)]), vec!["a".into()]);
            map.groups.get_mut(target).unwrap().moves.push(Move {
                name,
                state,
                slots,
                sources,
                ..Move::default()
            });
        }
        map.want("in", &Slots::of([(300, 300)])).unwrap();
        map
    }

    #[test]
    fn an_outdated_success_does_not_hide_a_later_move_of_its_slots() {
        let names: Vec<String> = moves_of(&with_moves()).iter().map(|(_, it)| it.name.clone()).collect();
        assert_eq!(names, ["copying", "in", "failed", "done"]);
    }

    #[test]
    fn only_the_open_moves_that_are_meant_are_cancelled() {
        for (line, expected) in [
            ("CancelSlotMigrations", "copying"),
            ("MIGRATION CANCEL ALL", "copying in"),
            ("MIGRATION CANCEL ID in", "in"),
        ] {
            let Ok(Translation::Run(words, _)) = ask(&with_moves(), line) else { panic!("{line}") };
            assert_eq!(words[1..].join(" "), expected);
        }
        assert_eq!(ask(&with_moves(), "MIGRATION CANCEL ID done"), Ok(Translation::Reply(Tree::Integer(0))));
    }

    #[test]
    fn an_error_names_what_is_wrong() {
        for (line, words) in [
            ("MIGRATESLOTS SLOTSRANGE 0 100 NODE x", "does not own the slots 100"),
            ("MIGRATESLOTS SLOTSRANGE\0 0 9 NODE x", "Unknown node x"),
            ("MIGRATESLOTS SLOTSRANGE 0 0 NODE x SLOTSRANGE 1 1 NODE y", "one NODE"),
            ("MIGRATION IMPORT 1,5 9", "'1,5 9'"),
            ("MIGRATION IMPORT 9 0", "'9-0'"),
            ("MIGRATION IMPORT 0 16384", "'0-16384'"),
            ("MIGRATION CANCEL", "ALL or ID"),
        ] {
            assert!(ask(&map(), line).unwrap_err().contains(words), "{line}");
        }
    }

    proptest! {
        #[test]
        fn no_words_make_a_move_without_slots(line in "(migration import|migrateslots slotsrange|migration)( (node|id|none|[0-9]{1,5}|.{1,3})){0,5}") {
            let is_empty = matches!(ask(&map(), &line), Ok(Translation::Run(words, _)) if words[1] == "none");
            prop_assert!(!is_empty);
        }
    }
}
