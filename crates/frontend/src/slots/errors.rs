//! The errors for a command that the check has stopped.

use super::Map;
use super::check::Stop;
use redisraft_model::replies::errors::moved;

const MOVING: &str = "TRYAGAIN slots are moving to or from this group, so nothing was flushed";

pub fn fenced(slot: u16) -> String {
    format!("TRYAGAIN slot {slot} is moving to another group, so this was not executed")
}

/// Returns `None` if the reply is nil. `is_group` without a `map`: it cannot be read.
pub fn for_client(stop: Stop, map: Option<&Map>, is_group: bool) -> Option<String> {
    let error = match stop {
        Stop::Breaks(breach) => breach.error(),
        Stop::Fenced(slot) => return Some(fenced(slot)),
        Stop::Foreign(slot) => match map.and_then(|map| map.owner(slot)?.leader()) {
            Some(leader) => return Some(moved(slot, &leader.addr)),
            None => "CLUSTERDOWN Hash slot not served",
        },
        Stop::Down if map.is_some_and(Map::awaits_forming) => {
            "CLUSTERDOWN the deployment of this group is not formed yet: repeat RAFT.GROUP FORM"
        }
        Stop::Down if map.is_some() => {
            "CLUSTERDOWN this group was restored, and others may own its slots by now: run RAFT.GROUP RESUME"
        }
        Stop::Down if is_group => "CLUSTERDOWN this node cannot read the map of slots: see its log",
        Stop::Down => {
            "CLUSTERDOWN this cluster has raft.group-seeds, and is no group yet: run RAFT.GROUP INIT on the first one"
        }
        Stop::Moving => MOVING,
        Stop::Unchecked => "TRYAGAIN the slots of this transaction could not be checked, so it was discarded",
        Stop::WatchLost => return None,
    };
    Some(error.into())
}

/// A script may have written before. So it gets no error that would make a library send it again.
pub fn for_script(stop: Stop) -> String {
    match stop {
        Stop::Breaks(breach) => format!("ERR {}", breach.error().trim_start_matches("ERR ")),
        Stop::Moving => MOVING.replace("TRYAGAIN", "ERR"),
        _ => "ERR Script attempted to access a non local key in a cluster node".into(),
    }
}
