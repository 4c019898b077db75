//! The faults of the former release, 0.6.0, that a run can meet. No other fault of that release is avoided or excused.
//!
//! | a node of 0.6.0 | section of `docs/releases/unreleased.md` | so a run |
//! |---|---|---|
//! | ends at a write that the server replicates wrongly, or loses it | "Fixed", first item | [sends none](may_break_writes) while it has such a member |
//! | as the leader, drops the reply to a forwarded write behind another client's long reply | "Fixed", second item | [excuses that disconnection](has_dropped_reply) |
//! | keeps a dump that does not load | "Dumps that do not load" | [spoils no dump](may_spoil_dumps) of that node |
//! | does not support the commands of newer servers | "Newer servers" | [sends none](may_send_newer_commands) if its plan has that release |

use crate::chronicle::Chronicle;
use crate::judges::patient::excuses::Incident;
use crate::plan::Plan;
use crate::roster::Roster;

/// Whether the members with these ports may get a write that fails or crashes on the followers.
pub fn may_break_writes(roster: &Roster, members: &[u16]) -> bool {
    !members.iter().any(|port| roster.runs_former_release(*port))
}

/// Whether the former release explains that the log lacks the reply to this client's write. Only the gateway has clients
/// whose replies come near the members' output limit.
pub fn has_dropped_reply(chronicle: &Chronicle, incident: &Incident) -> bool {
    incident.node.is_none()
        && chronicle
            .leaderships()
            .any(|(led, is_former)| is_former && led.from <= incident.noticed && incident.since <= led.until)
}

/// Whether the node with this port may be made to write dumps that do not load.
pub fn may_spoil_dumps(roster: &Roster, port: u16) -> bool {
    !roster.runs_former_release(port)
}

/// Whether clients may send the commands that only newer servers have. The log keeps them for a node that is downgraded
/// later, so this depends on the whole plan.
pub fn may_send_newer_commands(plan: &Plan) -> bool {
    !plan.has_former_release()
}
