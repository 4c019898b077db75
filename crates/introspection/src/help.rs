//! The reply of `RAFT.HELP`. `tests/tidy.rs` holds this list against the registered commands and the reference.

use redisraft_model::replies::tree::Tree;

/// Each form of a command, written as in the reference, and what it does.
pub const COMMANDS: &[(&str, &str)] = &[
    ("RAFT.STATUS [MAP]", "Show all members, how many more may fail, and what to do. MAP: for programs."),
    ("RAFT.STATUS LATENCY", "Also show the time of a write and its parts, even if nothing is slow."),
    ("RAFT.STATUS ALL", "Show the health, versions, backups and differences of all groups."),
    ("RAFT.HEALTH [READY|LIVE|LEADER]", "Answer a probe of this node with that word, or with an error."),
    ("RAFT.HEALTH CLUSTER", "Answer 'healthy' if there is a leader and all members are ready."),
    ("RAFT.HEALTH ALL", "Answer 'served' if the groups serve all slots."),
    (
        "RAFT.HEALTH WITHOUT [node ..]",
        "Tell whether the cluster serves if these nodes stop; by default this one.",
    ),
    ("RAFT.INFO", "Show the fields of INFO raft."),
    ("RAFT.CLUSTER INIT [id]", "Create a cluster with this server as its only member."),
    ("RAFT.CLUSTER INIT [id] FORCE", "Do so even if there is data that the server has not loaded."),
    ("RAFT.CLUSTER INIT [id] TAKEOVER", "Do so in the place of the master that this server copies."),
    (
        "RAFT.CLUSTER INIT [id] FROM path [TIME time|ENTRY index|POINT name] [NOUSERS|OWNLOGIN] [FORCE]",
        "Do so with the data and users in the backups of a lost cluster.",
    ),
    (
        "RAFT.CLUSTER INIT FROM path POINT name GROUP name|SLOTS from-to [LOSSLESS] [NOUSERS] [FORCE]",
        "Create a cluster with that part of a restore point, for RAFT.GROUP FORM.",
    ),
    ("RAFT.CLUSTER JOIN host:port [host:port ..] [FORCE]", "Join the cluster of any of these nodes."),
    (
        "RAFT.CLUSTER RELOCATE [host:port ..] [FORCE]",
        "Confirm that all members have new addresses; by default raft.seeds.",
    ),
    (
        "RAFT.CLUSTER ACKNOWLEDGE loss",
        "Say that a loss which RAFT.STATUS reports, and each earlier one, has been seen.",
    ),
    ("RAFT.NODE REMOVE node [DRYRUN]", "Remove a member. DRYRUN: only tell what would be left."),
    (
        "RAFT.NODE ADD id host:port [peer host:port]",
        "Register a node before it joins. JOIN does this by itself.",
    ),
    ("RAFT.TRANSFER_LEADER [node [FORCE]]", "Let another node lead."),
    ("RAFT.ROTATE_SECRET", "Give all members a new secret, and make the former one worthless."),
    (
        "RAFT.RESTORE BEFORE-FLUSH|TIME time|ENTRY index|BACKUP file|UNDO id [MATCH pattern] [BY way]",
        "Plan a return of the cluster to that state, and show what it would discard.",
    ),
    ("RAFT.RESTORE UNDO id FORCE", "Plan a return of all keys to before a restore with KEEP-LATER."),
    (
        "RAFT.RESTORE BEFORE-FLUSH|BEFORE-WRITE key|UNDO id KEEP-LATER [MATCH pattern] [BY way]",
        "Plan to take back only that command, and keep all writes since.",
    ),
    (
        "RAFT.RESTORE TIME time|ENTRY index UNTIL end KEEP-LATER [MATCH pattern] [BY way]",
        "Plan to take back the writes up to that time or entry, and keep all writes since.",
    ),
    (
        "RAFT.RESTORE .. KEEP-LATER BESIDE prefix",
        "Also bring back the former values of the keys that were written since, under that prefix.",
    ),
    (
        "RAFT.RESTORE KEPT [offset]",
        "List the keys that KEEP-LATER leaves out because they were written since.",
    ),
    ("RAFT.RESTORE CONFIRM id|CANCEL|STATUS", "Carry the plan out, drop it, or show how far it is."),
    (
        "RAFT.ONCE client sequence command ..",
        "Execute the command once, and answer a retry with the first reply.",
    ),
    (
        "RAFT.CHANGES [index] [COUNT n] [BLOCK ms] [HISTORY name]",
        "Show the next index, and the committed writes from this one on.",
    ),
    ("RAFT.CHANGES HISTORY", "Name the history that these indexes belong to."),
    (
        "RAFT.WATCH pattern [index] [COUNT n] [BLOCK ms] [HISTORY name]",
        "Show the next index, and the changes of the matching keys from this one on.",
    ),
    ("RAFT.WATCH pattern HISTORY", "Name the history that these indexes belong to."),
    (
        "RAFT.GROUP FORM name=host:port [from-to ..] .. [TAKEOVER] [FORCE]",
        "Make a new deployment of these nodes or clusters.",
    ),
    (
        "RAFT.GROUP FORM name=host:port [from-to ..] .. FROM path [POINT name] [NOUSERS] [FORCE]",
        "Restore or clone a deployment on these nodes, from a restore point in this path.",
    ),
    ("RAFT.GROUP INIT name [FORCE]", "Make this cluster the first group of a deployment, with all slots."),
    (
        "RAFT.GROUP JOIN name host:port [host:port ..]",
        "Make this empty cluster a group of that deployment, without slots.",
    ),
    ("RAFT.GROUP LIST", "Show the groups, their slots, and their trouble."),
    (
        "RAFT.GROUP LEAVE",
        "Take this group out, once it owns no slot. The only group becomes an ordinary cluster.",
    ),
    ("RAFT.GROUP RESUME [host:port ..] [FORCE]", "Let this group serve again after a restore or a recovery."),
    ("RAFT.GROUP FORGET name", "Take out a group that is lost, once it owns no slot."),
    (
        "RAFT.SLOTS BALANCE [name=weight ..] [DRYRUN|WAIT]",
        "Even out the slots. WAIT: answer when they have moved.",
    ),
    ("RAFT.SLOTS MOVE from-to .. TO name [WAIT]", "Move these slots to that group."),
    ("RAFT.SLOTS MOVES", "Show the open moves with their progress, and the last that have ended."),
    ("RAFT.SLOTS CANCEL move ..", "End these moves."),
    ("RAFT.SLOTS TAKE from-to .. FORCE", "Own the slots of a lost group, without its keys."),
    ("RAFT.SLOTS DISCARD from-to ..", "Delete the keys of slots that this group has lost without a move."),
    ("RAFT.BACKUP NOW", "Take a backup into raft.backup-dir."),
    ("RAFT.BACKUP ALL", "Take a restore point: one moment of all groups, saved in the backups of each."),
    ("RAFT.BACKUP LIST", "List the backups, the restore points, and the times that they cover."),
    ("RAFT.TAP ..", "Ask a member for news of the log. Only gateways send this."),
    ("RAFT.USERS ..", "Exchange users with another group. Only groups send this."),
    ("RAFT.DEBUG COMPACT [ASYNC 0|1]", "Make a snapshot now, and purge the log."),
    ("RAFT.DEBUG COMPACT ERASE", "Erase deleted values from this node's snapshot and log."),
    ("RAFT.DEBUG DIGEST", "Compare the datasets of all nodes."),
    ("RAFT.DEBUG EXEC command ..", "Read this node's own dataset, which may be stale."),
    ("RAFT.HELP", "Print this help."),
];

const NOTES: [&str; 2] = [
    "A node is named by its id, by host:port, or by its id in CLUSTER NODES.",
    "If a command answers MOVED, give redis-cli the option -c.",
];

pub fn reply() -> Tree {
    let commands = COMMANDS.iter().flat_map(|(form, effect)| [form.to_string(), format!("    {effect}")]);
    Tree::Array(commands.chain(NOTES.map(String::from)).map(Tree::Status).collect())
}
