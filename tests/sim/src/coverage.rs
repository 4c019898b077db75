//! Coverage marks, which record that a situation worth testing has occurred. A run fails if one of them is never
//! reached.

use crate::features::Feature;
use crate::small_map::SmallMap;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The address and length of a mark's name, which are faster to compare than the text. The same name may have several
/// addresses.
type Place = (usize, usize);

thread_local! {
    static MARKS: RefCell<SmallMap<Place, (&'static str, u64)>> = RefCell::default();
}

/// Counts one occurrence. The name must be in one of the lists below.
pub fn mark(name: &'static str) {
    debug_assert!(is_listed(name), "the mark {name} is not listed");
    MARKS.with_borrow_mut(|marks| {
        let mark = marks.or_default((name.as_ptr().addr(), name.len()));
        *mark = (name, mark.1 + 1);
    });
}

fn is_listed(name: &str) -> bool {
    let of_features = OF_FEATURES.iter().chain(OF_FEATURES_IN_GROUPS).map(|(_, names)| *names);
    [EXPECTED, RARE, OF_GROUPS, RARE_OF_GROUPS]
        .into_iter()
        .chain(of_features)
        .any(|names| names.contains(&name))
}

/// All counts since the last call.
pub fn take() -> BTreeMap<&'static str, u64> {
    let mut counts = BTreeMap::new();
    MARKS.take().values().for_each(|(name, count)| *counts.entry(*name).or_default() += count);
    counts
}

/// Everything that is marked, and must be seen in a run of 200 seeds or more.
pub const EXPECTED: &[&str] = &[
    "all disks full",
    "all machines lost power",
    "append refused",
    "batch released",
    "client at the bound of the gate",
    "deposed leader released a batch",
    "command came during a script inside the module",
    "command of a script filtered",
    "command postponed",
    "reply passed a held batch",
    "server wrote to clients in the middle of a command",
    "block cannot be read",
    "bundle is linearizable",
    "capture cut",
    "capture refused",
    "client gave up waiting",
    "client stopped reading",
    "child killed by a load",
    "chain",
    "clock disturbed",
    "clock found wrong",
    "connection half open",
    "copies have a leader",
    "copy recognised",
    "copy started",
    "crashed inside a turn",
    "crashed when a snapshot had come",
    "crashed while a snapshot was kept",
    "crashed while recovering",
    "crashed while the log was replaced",
    "connection closed for garbage",
    "cut off while members change",
    "damaged log refused",
    "dataset kept after a leadership",
    "dataset rolled back",
    "disk full",
    "disk hangs",
    "disk is slow",
    "disk loses writes",
    "disk stood still for too long",
    "disturbed when it began to lead",
    "dump not written",
    "dump rots before it is taken over",
    "entries cut away",
    "false hint of a dead peer",
    "feed cut",
    "feed cut inside a command",
    "feed cut inside a load",
    "feed resumed at a byte",
    "fork refused",
    "frame came very late",
    "frame put together from several reads",
    "fsync fails",
    "garbage on the wire",
    "held clients were cut off",
    "gate sealed",
    "hole filled",
    "index file made anew",
    "key expired",
    "leader's disk is far behind",
    "leader changed",
    "offsets continued by another leader",
    "leader cut off without knowing it",
    "leader removed itself",
    "newcomer leads that one does not know",
    "leadership handed over",
    "leader shuts down",
    "link flaps",
    "log cut by an operator",
    "log purged",
    "log scrubbed",
    "log waits for space",
    "loss of power",
    "loss of power after a sync had failed",
    "machine cannot be heard",
    "machine moved",
    "main thread stalled",
    "main thread stood still for too long",
    "many messages in flight",
    "node joined",
    "node removed",
    "node retired",
    "older directory put back",
    "one direction cut",
    "one machine cut off",
    "one pair cut",
    "pair with a bridge between them",
    "part of a snapshot sent",
    "pinged as it became a replica",
    "process paused",
    "promotion refused",
    "read answered in an outage",
    "read fails",
    "refused request sent again",
    "removal refused",
    "rolling restart finished",
    "server met an error in its feed",
    "server refused to load",
    "settings changed",
    "several frames in one read",
    "server crashes",
    "snapshot asked for",
    "snapshot fed",
    "snapshot installed",
    "snapshot loaded",
    "snapshot made",
    "snapshot not kept",
    "snapshot offered and wanted",
    "snapshot resumed",
    "snapshot rots while it is sent",
    "some machines lost power",
    "start failed by its disk",
    "started from a snapshot",
    "started with holes",
    "stopped by its disk",
    "stored bytes damaged",
    "told to stand too late",
    "torn tail dropped",
    "transfer refused",
    "two sides",
    "unfinished join set aside",
    "unreadable block written anew",
    "window full",
    "write fails",
    "write landed elsewhere",
    "write of unknown outcome",
    "write refused in an outage",
    "write past the page cache torn",
    "write that no command explains",
    "writes fed as one",
];

/// What such a run must have seen too, for each feature that was on in enough of its seeds.
pub const OF_FEATURES: &[(Feature, &[&str])] = &[
    (Feature::Users, &["request of a deleted user refused", "user added", "user deleted"]),
    (
        Feature::NodeRoles,
        &[
            "handed over to a higher priority",
            "leader among full servers",
            "node converted to a witness",
            "vote given up",
            "witness asks for another snapshot",
            "witness converted to a node",
            "witness leads",
            "witness sent a part of a snapshot",
        ],
    ),
    (
        Feature::Habits,
        &[
            "batch cut short",
            "batch sent behind another one",
            "batch shared by clients",
            "client disconnected by forwarding",
            "connection closed by the leader for a node",
            "reply taken from the log",
            "command in doubt sent again",
            "transaction adopted by forwarding",
            "watch checked in the log",
            "watched key changed at another leader",
            "client waited for a leader",
            "clients paused by a user",
            "command forwarded in a burst",
            "command refused during a slow script",
            "forwarded command answered",
            "forwarded command fenced off by a leader",
            "forwarded command not sent",
            "forwarded command of unknown outcome",
            "forwarded command refused",
            "forwarded command sent back",
            "forwarding drained for a shutdown",
            "forwarding refused by the leader",
            "native command paused",
            "new leader forwarded to itself",
            "queued transaction executed",
            "slow script",
            "transaction forwarded",
            "wrapped command paused",
        ],
    ),
    (
        Feature::Leases,
        &[
            "lease switched on a leader",
            "read under a lease",
            "server with a lease and a node that stands still",
        ],
    ),
    (Feature::Secrets, &["secret replaced"]),
    (
        Feature::Readonly,
        &[
            "read at a follower",
            "read at a follower given up",
            "read at a follower that was promoted or removed",
            "read at a follower waited for entries",
        ],
    ),
    (Feature::Memory, &["log in memory lost", "node in memory came back as another"]),
    (Feature::Replacing, &["disk lost", "empty node took the place of a lost one"]),
    (Feature::Upgrade, &["process of the last release"]),
    (Feature::Eviction, &["eviction committed", "key evicted", "key evicted without a command"]),
    (
        Feature::Bootstrap,
        &[
            "cluster formed under faults",
            "cluster founded by another seed",
            "cluster founded by the lowest seed",
            "pledge changed",
            "seed pledged",
        ],
    ),
    (
        Feature::Messages,
        &["message of a script heard", "plain message passed a held batch", "subscriber cut off"],
    ),
    (
        Feature::Growth,
        &[
            "entry read through the sparse index",
            "log grew beyond its limit",
            "log kept short for want of room",
        ],
    ),
    (Feature::Servers, &["snapshot taken for another server", "states carried to another server"]),
    (
        Feature::Defects,
        &[
            "crashing command skipped",
            "fed command crashed",
            "fed command failed",
            "gap logged",
            "loss accepted",
            "planted defect mended",
            "states logged",
        ],
    ),
    (Feature::Rollbacks, &["keys rolled back", "reload for a lost stream", "reload of a node that leads"]),
    (
        Feature::Digests,
        &[
            "changed key named",
            "datasets compared",
            "datasets compared in slices",
            "extra key named",
            "majority overruled by the leader",
            "missing key named",
            "wrong dataset replaced",
        ],
    ),
    (
        Feature::Backups,
        &[
            "backup asked for",
            "backup damaged",
            "backup directory fails",
            "backup directory is full",
            "backup found damaged",
            "backup removed",
            "backups have a gap",
            "backups resumed",
            "crashed inside a backup",
            "cut backup reported",
            "empty backup reported",
            "entry rebuilt from backups",
            "missing backup reported",
            "rotten backup reported",
            "time rebuilt from backups",
        ],
    ),
    (
        Feature::Mistakes,
        &[
            "key of a mistake taken back",
            "mistake taken back by a transaction",
            "write after the plan kept",
            "write before the plan kept",
        ],
    ),
    (
        Feature::Restores,
        &[
            "crashed inside a restore",
            "nothing was restored",
            "restore undone",
            "restored although the leader's reply was lost",
            "restored at a follower",
            "restored at the leader",
            "restored by a pattern",
            "restored by a swap",
            "restored by a transaction",
            "restored to a time",
            "spare database swept",
            "step of a restore arrived after its connection broke",
            "undo compared",
        ],
    ),
    (
        Feature::Forks,
        &["long fork of a calm follower", "long fork of a calm leader", "node waits for its turn to fork"],
    ),
    (
        Feature::Gateways,
        &[
            "command killed a leader",
            "command killed a second leader",
            "dying leader named a command",
            "forwarding connection reset",
            "gateway cloned",
            "gateway crashed",
            "gateway cut off",
            "gateway served after the faults",
            "gateway told of a gap",
            "idle forwarding connections closed",
            "message heard at a gateway",
            "reply of a lost connection logged",
            "reply taken from a tap",
            "tap reset",
            "tapped member crashed",
        ],
    ),
    (
        Feature::Workers,
        &[
            "blocked worker sent to the next leader",
            "blocked worker served",
            "blocked worker timed out",
            "worker got its job",
        ],
    ),
    (Feature::Timeouts, &["command of a closed client dropped"]),
    (Feature::Redirects, &["client redirected"]),
    (Feature::Relocation, &["all members relocated", "relocation interrupted"]),
    (Feature::Gaps, &["member told of a gap"]),
    (Feature::Zones, &["forwarded reads endorsed", "leader paired with a follower"]),
    (
        Feature::Dumps,
        &[
            "dump refused by the loader",
            "leader died beside a dump that does not load",
            "server crashed while it loaded its snapshot",
            "started with a snapshot that does not load",
        ],
    ),
];

/// What is too rare to be expected of a few hundred seeds.
pub const RARE: &[&str] = &[
    "copy of META made anew",
    "doubt ended by a gap",
    "doubt ended by its time",
    "doubt ended without a reply",
    "copy took over",
    "suspended client cut off",
    "paused command ended with the leadership",
    "crashed while a part was written",
    "hand over given up after sealing",
    "removal of unknown outcome",
    "interrupted installation finished",
    "older log noticed",
    "part of a snapshot refused",
    "reload for an unknown committed effect",
    "reload for another server",
    "reload for a long value",
    "reload for a value of a module",
    "reload for an unknown effect",
    "doubt spread to another key",
    "keys asked for again",
    "regrouped while members change",
    "restored from backups",
    "flush taken back by a swap",
    "restore taken back with later writes",
    "snapshot of a peer refused by the loader",
    "stale segment put back",
];

/// A run needs as many of these as it has seeds with groups.
pub const KEYS_MOVED: &str = "slots moved with keys before the faults ended";

/// What a run of 100 seeds with groups or more must have seen.
pub const OF_GROUPS: &[&str] = &[
    KEYS_MOVED,
    "attempt given up",
    "bundle is linearizable",
    "call arrived after its caller had given up",
    "client sent to another group",
    "client waited at a fence",
    "dataset rolled back",
    "fence lifted without a move",
    "key expired on its way",
    "leader asked to hand over during a move",
    "leader paused during a move",
    "slot lost between a command and its EXEC",
    "snapshot installed",
    "source cut off at FENCE",
    "source cut off at OWN",
    "source killed at FENCE",
    "source killed at OWN",
    "source lost during a copy",
    "target cut off at FENCE",
    "target cut off at OWN",
    "target killed at FENCE",
    "target killed at OWN",
    "target lost during a copy",
    "transaction aborted for its slot",
    "watch lost with its slot",
];

pub const OF_FEATURES_IN_GROUPS: &[(Feature, &[&str])] = &[
    (Feature::Users, &["user added"]),
    (Feature::Memory, &["node in memory came back as another"]),
    (Feature::Replacing, &["empty node took the place of a lost one"]),
    (Feature::Eviction, &["eviction committed", "key evicted that another group serves"]),
    (Feature::Bootstrap, &["cluster formed under faults"]),
    (Feature::NodeRoles, &["witness leads"]),
    (Feature::Backups, &["entry rebuilt from backups"]),
    (Feature::Habits, &["forwarded command answered"]),
    (
        Feature::Gateways,
        &[
            "client of a gateway sent to another group",
            "gateway served after the faults",
            "reply taken from a tap",
        ],
    ),
    (Feature::Redirects, &["client redirected"]),
    (Feature::Leases, &["read under a lease"]),
    (Feature::Readonly, &["read at a follower stopped for its slot"]),
];

pub const RARE_OF_GROUPS: &[&str] = &["log purged under a move"];
