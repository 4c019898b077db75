//! The slots of a sandbox with several groups: forming the deployment, and moving slots for `chaos`.

use fastrand::Rng;
use redisraft_resp::Reply;

use crate::Result;
use crate::group::Group;

/// Moves take whole blocks, so that a long run does not reach the limit of ranges in the map.
const BLOCK_SLOTS: u16 = 512;
const BLOCKS: u16 = 16_384 / BLOCK_SLOTS;
const MAX_MOVED_BLOCKS: u16 = 4;

/// Forms the deployment. Safe to repeat.
pub fn form(groups: &[Group]) -> Result<()> {
    let named = |group: &Group| Some(format!(" {}=127.0.0.1:{}", group.name?, group.nodes[0].port));
    let line = format!("RAFT.GROUP FORM{}", groups.iter().filter_map(named).collect::<String>());
    groups[0].nodes[0].call_patiently(&line).map(drop)
}

/// Checks that no node sees a silent group, and that all slots are served. A client can then start at any node.
pub fn check(groups: &[Group]) -> Result<()> {
    for node in groups.iter().flat_map(|group| &group.nodes) {
        let list = lines(&node.call("RAFT.GROUP LIST")?);
        if let Some(line) = list.iter().find(|line| line.contains("SILENT")) {
            return Err(format!("node {} says: {line}", node.port));
        }
    }
    groups[0].leading_node()?.call_patiently("RAFT.HEALTH ALL").map(drop)
}

/// Checks that no leader knows of an open move.
pub fn check_at_rest(groups: &[Group]) -> Result<()> {
    for group in groups {
        let moves = lines(&group.leading_node()?.call("RAFT.SLOTS MOVES")?);
        let is_open = |line: &&String| matches!(line.split(' ').nth(2), Some("waiting:" | "copying:"));
        moves.iter().find(is_open).map_or(Ok(()), |open| Err(open.clone()))?;
    }
    Ok(())
}

/// Begins a move that is chosen at random from `seed`, and describes it. A refusal is no error, because the user's
/// program may have caused it.
pub fn begin_move(groups: &[Group], seed: u64) -> Result<String> {
    if let Err(reason) = check_at_rest(groups) {
        return Ok(format!("Began no further move, because of this: {reason}"));
    }
    let mut dice = Rng::with_seed(seed);
    let blocks = dice.u16(1..=MAX_MOVED_BLOCKS);
    let first = dice.u16(0..=BLOCKS - blocks) * BLOCK_SLOTS;
    let (slots, start) =
        (format!("{first}-{}", first + blocks * BLOCK_SLOTS - 1), dice.usize(..groups.len()));
    let mut refusals = Vec::new();
    // Try two targets, because the first may already own all these slots.
    for group in [start, start + 1].map(|index| &groups[index % groups.len()]) {
        let name = group.name.ok_or("this sandbox has no groups: start one with --groups")?;
        let line = format!("RAFT.SLOTS MOVE {slots} TO {name}");
        match group.leading_node().and_then(|leader| leader.call_patiently(&line)) {
            Ok(_) => return Ok(format!("Began to move the slots {slots} to group {name}.")),
            Err(refusal) => refusals.push(refusal),
        }
    }
    Ok(format!("Began no move of the slots {slots}: {}", refusals.join("; ")))
}

fn lines(reply: &Reply) -> Vec<String> {
    reply.elements().iter().filter_map(Reply::text).collect()
}
