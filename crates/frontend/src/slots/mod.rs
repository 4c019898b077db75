//! The slots of Redis Cluster on several groups. A *group* is one Raft cluster, and a *deployment* is all groups.
//!
//! Each group keeps its [`Map`] in its dataset. A change of the map is thus an ordinary write: it has one place among the
//! effects, and is committed, rolled back, fed and backed up with them. `groups/` exchanges maps and moves slots.
//!
//! * S1 A command on a key is executed only if its slot is served at that position of the replication stream.
//! * S2 A group reports a map only after that map is committed.
//! * S3 A fence is asked for only after its arrival is committed. It is put up only if the source serves the slots at the
//!   versions that the target knows.
//! * S4 Keys arrive, and the arrival ends in ownership, only from the connection that began it, in that leadership, in
//!   order, and while it is open.
//! * S5 The target owns the slots only when it has every key that an entry up to the fence of this attempt has changed.
//! * S6 A fence ends only by a higher version, or by a later map of the target in which the attempt is closed. It never
//!   times out.
//! * S7 Keys are cleaned up only in slots that are neither owned nor arriving. A slot is owned again only after its
//!   clean-up.
//!
//! The source shows nothing after its fence unless the target can never own the slots (S1, S6). The target begins with
//! exactly what the source has shown (S5). Redirections end, because versions grow along them.

pub mod check;
pub mod errors;
mod hidden;
mod map;
pub mod migrations;
mod owners;
mod report;
pub mod rules;
mod set;
pub mod span;
mod text;

pub use hidden::Hidden;
pub use map::{Arrival, DATABASE, Ending, Fence, KEY, MAX_GROUPS, MAX_RANGES, Map, Standing, UNFORMED};
pub use owners::{Owners, Range};
pub use report::{Group, Move, MoveState, Node, check_name};
pub use set::{COUNT, Slots};

#[cfg(any(test, feature = "samples"))]
pub mod sample {
    use super::*;
    use redisraft_model::cluster::topology::sample::{CLUSTER_ID, status};

    /// Group `a` is that of [`status`]. Group `b` has the slots 100-199 and 300, and `c` has none.
    pub fn map() -> Map {
        let mut map = Map::new("d", "a", CLUSTER_ID, Node::all(&status(), &status().members[2]));
        for name in ["b", "c"] {
            let (addr, peer_addr) = (format!("{name}:1"), format!("{name}:2"));
            let nodes = vec![Node { id: 2, addr, peer_addr, has_arrived: true, is_healthy: true }];
            map.groups.insert(name.into(), Group { cluster_id: name.into(), nodes, ..Group::default() });
        }
        map.owners = map.owners.with(&Slots::of([(100, 199), (300, 300)]), "b", 2);
        map
    }
}
