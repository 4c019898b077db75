//! The fields of `INFO raft` and `RAFT.INFO`: one list of names and values serves both.

pub mod metrics;

use crate::health::without_keys;
use crate::status::Overview;
use crate::status::latency::diagnosis::{self, Impact};
use redisraft_frontend::gateways::roster::Roll;
use redisraft_frontend::slots::check::Checker;
use redisraft_frontend::slots::rules::Breach;
use redisraft_frontend::slots::{Map, MoveState};
use redisraft_model::bridge::SelfTest;
use redisraft_model::bridge::meters::{BOUNDS_US, Meters};
use redisraft_model::cluster::address::HostPort;
use redisraft_model::status::preflight::{Preflight, Shortages, Validity};
use redisraft_model::status::{Distances, GateStats, GatewayStatus, Latency, MemberStatus, Status};
use std::fmt::Display;
use std::sync::atomic::Ordering::Relaxed;

/// The module's name: the server puts it and `_` before each field.
const PREFIX: &str = "raft";

/// The value of a field that this node cannot know.
const UNKNOWN: &str = "-1";

/// One line, its name without the prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    pub name: String,
    pub value: String,
}

/// The version of the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Build {
    pub version: String,
    /// `None` when the sources were not in a repository.
    pub git_sha1: Option<String>,
}

#[derive(Default)]
struct Fields(Vec<Field>);

impl Fields {
    fn add(&mut self, name: impl Into<String>, value: impl Display) {
        self.0.push(Field { name: name.into(), value: value.to_string() });
    }

    fn add_known(&mut self, name: impl Into<String>, value: Option<impl Display>) {
        self.add(name, known(value));
    }

    fn add_flag(&mut self, name: &str, value: bool) {
        self.add(name, if value { "yes" } else { "no" });
    }

    fn add_latency(&mut self, stage: &str, latency: Option<Latency>) {
        self.add_known(format!("{stage}_p50_microseconds"), latency.map(|latency| latency.p50_us));
        self.add_known(format!("{stage}_p99_microseconds"), latency.map(|latency| latency.p99_us));
        self.add_known(format!("{stage}_max_microseconds"), latency.map(|latency| latency.max_us));
        self.add(format!("{stage}_samples"), latency.map_or(0, |latency| latency.count));
        self.add(format!("{stage}_total_microseconds"), latency.map_or(0, |latency| latency.total_us));
    }
}

fn known(value: Option<impl Display>) -> String {
    value.map_or_else(|| UNKNOWN.to_owned(), |value| value.to_string())
}

/// All fields, in the order of the documentation.
pub fn fields(build: &Build, status: &Status, gate: &GateStats) -> Vec<Field> {
    let mut fields = Fields::default();
    fields.add("version", &build.version);
    fields.add_known("git_sha1", build.git_sha1.as_ref());
    add_cluster(&mut fields, status);
    add_log(&mut fields, status);
    add_snapshot(&mut fields, status);
    fields.add("proxy_reqs", gate.proxy_reqs);
    fields.add("proxy_failed_reqs", gate.proxy_failed_reqs);
    fields.add("proxy_outstanding_reqs", gate.proxy_outstanding_reqs);
    fields.add("proxy_recovered_reqs", gate.proxy_recovered_reqs);
    fields.add("proxy_resent_reqs", gate.proxy_resent_reqs);
    fields.add("leader_changes", status.leader_changes);
    fields.add("partial_rollbacks", status.rollback.partial);
    fields.add("full_rollbacks", status.rollback.full);
    fields.add("rollback_pending_keys", status.rollback.pending_keys);
    fields.add("failed_commands", status.failures.failed_commands);
    fields.add("open_losses", status.failures.losses.open.len());
    fields.add("transfers", status.handover.done);
    fields.add("failed_transfers", status.handover.failed);
    fields.add_flag("stalled", status.handover.stalled);
    fields.add("disk_stalls", status.handover.disk_stalls);
    fields.add("main_stalls", status.handover.main_stalls);
    fields.add("held_clients", gate.held_clients);
    fields.add("held_bytes", gate.held_bytes);
    fields.add("released_batches", gate.released_batches);
    fields.add("failed_clients", gate.failed_clients);
    fields.add("immediate_batches", gate.immediate_batches);
    fields.add("endorsed_batches", gate.endorsed_batches);
    fields.add("follower_reads", gate.follower_reads);
    fields.add("lease_ms_left", gate.lease_left_us / 1000);
    fields.add("corrupt_entries", status.log.corrupt_entries);
    fields.add("repaired_entries", status.log.repaired_entries);
    fields.add("first_hole", &status.log.first_corrupt_entry);
    fields.add_flag("trusted", !status.log.recovering);
    fields.add("log_prepare_failures", status.log.prepare_failures);
    fields.add("log_prepare_last_error", &status.log.prepare_last_error);
    fields.add_flag("dataset_differs", status.comparison.differs);
    fields.add_known("digest_last_idx", status.comparison.index);
    fields.add("digest_equal_nodes", status.comparison.equal);
    fields.add("digest_different_nodes", status.comparison.different);
    let slices = &status.comparison.slices;
    fields.add("digest_last_difference", without_keys(&slices.difference));
    fields.add("digest_rounds", slices.rounds);
    fields.add("digest_skipped", slices.skipped);
    fields.add("digest_round_keys", slices.round_keys);
    fields.add_known("digest_round_percent", slices.round_percent);
    fields.add("digest_slice_max_microseconds", slices.longest_us);
    add_differences(&mut fields, status);
    for (reason, count) in &status.rejected_links {
        fields.add(format!("rejected_links_{reason}"), count);
    }
    fields.add_latency("sync", status.stages.sync);
    fields.add_latency("commit", status.stages.commit);
    fields.add_latency("apply", status.stages.apply);
    fields.add_latency("read_barrier", status.stages.read_barrier);
    fields.add_latency("held", gate.held);
    add_backups(&mut fields, status);
    fields.add_flag("trusts_gateways", status.trusts_gateways);
    fields.0
}

/// The features that the module does without in this server, and the server's commands that it refuses for everybody.
pub fn of_server(degraded: &[&str], refused: &[String]) -> Vec<Field> {
    let mut fields = Fields::default();
    fields.add("server_degraded", degraded.join(","));
    fields.add("server_refused_commands", refused.join(","));
    fields.0
}

/// What a member knows of the gateways.
pub fn of_gateways(roll: &Roll) -> Vec<Field> {
    let mut fields = Fields::default();
    fields.add("gateways", roll.count);
    fields.add("gateways_missing", roll.missing.join(","));
    fields.add("gateways_refused", roll.refused.join(","));
    fields.add("gateways_outdated", roll.outdated.join(","));
    fields.0
}

/// The fields of a gateway, from those of [`fields`]. `ready` is its verdict on itself.
pub fn of_gateway(
    mut all: Vec<Field>,
    gateway: &GatewayStatus,
    lacks: &[&str],
    ready: Result<(), String>,
) -> Vec<Field> {
    const KEPT: [&str; 7] =
        ["version", "git_sha1", "dbid", "leader_id", "current_term", "leader_changes", "config_shared"];
    const OF_SERVER: [&str; 2] = ["server_degraded", "server_refused_commands"];
    all.retain(|Field { name, .. }| {
        KEPT.iter().chain(&OF_SERVER).any(|it| it == name) || name.starts_with("proxy_")
    });
    let mut fields = Fields(all);
    fields.add("role", "gateway");
    fields.add("gateway_member", &gateway.member);
    let Distances { leader_us, near } = &gateway.distances;
    fields.add_known("gateway_leader_microseconds", *leader_us);
    fields.add_known("gateway_near_id", near.as_ref().map(|near| near.id));
    fields.add_known("gateway_near_microseconds", near.as_ref().map(|near| near.time_us));
    fields.add("gateway_lacks", lacks.join(","));
    fields.add_flag("gateway_seeds_outdated", gateway.has_outdated_seeds);
    fields.add_flag("ready", ready.is_ok());
    fields.add("trouble", ready.err().unwrap_or_default());
    fields.0
}

/// The fields that follow those of [`fields`]. `disk` holds the free and the total bytes.
pub fn of_process(
    is_ready: bool,
    may_fail: usize,
    (self_test, is_checked): (SelfTest, bool),
    disk: Option<(u64, u64)>,
    replicas: &redisraft_replicas::Counters,
) -> Vec<Field> {
    let mut fields = Fields::default();
    fields.add_flag("ready", is_ready);
    fields.add("may_fail", may_fail);
    fields.add("self_test", self_test);
    fields.add_flag("server_checked", is_checked);
    fields.add_known("disk_free_bytes", disk.map(|(free, _)| free));
    fields.add_known("disk_total_bytes", disk.map(|(_, total)| total));
    fields.add("external_replicas", replicas.replicas.load(Relaxed));
    fields.add("external_full_syncs", replicas.full_syncs.load(Relaxed));
    fields.add("external_partial_syncs", replicas.partial_syncs.load(Relaxed));
    fields.add("external_too_slow", replicas.too_slow.load(Relaxed));
    fields.0
}

/// What lies ahead of this node, which need not be a member, and when the certificates of each member end.
pub fn of_preflight(own: &Preflight, status: &Status, now: u64) -> Vec<Field> {
    let mut fields = Fields::default();
    fields.add("obstacle", own.ineligibility.map_or("", |ineligibility| ineligibility.word()));
    fields.add("hazard", &own.restart_risk);
    fields.add_known("certificate_end_time", own.certificate_end());
    fields.add_flag("certificate_expiring", own.validity(now) == Validity::Expiring);
    fields.add_flag("certificate_invalid", own.validity(now).is_invalid());
    for certificate in &own.certificates {
        fields.add(format!("certificate_end_time_{}", certificate.name()), certificate.end);
    }
    for (position, member) in status.members.iter().enumerate() {
        if let Some(end) = member.reported.preflight.certificate_end() {
            fields.add(format!("node{position}_certificate_end_time"), end);
        }
    }
    fields.0
}

/// The room for the next snapshot: the bytes that it needs on the log's disk and in memory, and the free memory.
pub fn of_room(shortages: &Shortages, [disk, memory, free_memory]: [Option<u64>; 3]) -> Vec<Field> {
    let mut fields = Fields::default();
    fields.add_known("disk_needed_bytes", disk);
    fields.add_known("memory_needed_bytes", memory);
    fields.add_known("memory_free_bytes", free_memory);
    fields.add("disk_shortage", &shortages.disk);
    fields.add("memory_shortage", &shortages.memory);
    fields.0
}

/// What clients wait for, this node's timings of the last minute, and its histograms.
pub fn of_latency(status: &Status, meters: &Meters) -> Vec<Field> {
    let (mut fields, findings) = (Fields::default(), diagnosis::findings(&Overview::of(status)));
    let impact = findings.first().filter(|finding| finding.impact != Impact::No);
    fields.add("slow", findings.first().map_or("", |finding| &finding.sentence));
    fields.add("slow_cause", impact.map_or("", |finding| finding.cause().word()));
    fields.add_flag("slow_disk", diagnosis::has_slow_disk(&findings, status.node_id));
    let timings =
        status.member(status.node_id).and_then(|own| own.reported.timings.clone()).unwrap_or_default();
    let round_trip = status.leader().and_then(|it| it.reported.timings.as_ref()?.round_trip(status.node_id));
    for (part, timing) in timings.named().into_iter().chain([("round_trip", round_trip)]) {
        fields.add_known(format!("latency_{part}_now_microseconds"), timing.and_then(|it| it.now_us));
        fields.add_known(format!("latency_{part}_mean_microseconds"), timing.map(|it| it.mean_us));
        fields.add_known(format!("latency_{part}_worst_microseconds"), timing.map(|it| it.worst_us));
    }
    for (part, meter) in [("commit", &meters.commit), ("disk", &meters.disk), ("turn", &meters.turn)] {
        let bounds = BOUNDS_US.iter().map(u64::to_string).chain(["inf".into()]);
        for (bound, count) in bounds.zip(meter.cumulative_counts()) {
            fields.add(format!("latency_{part}_le_{bound}"), count);
        }
    }
    fields.0
}

/// The commands that have broken a rule of several groups.
pub fn of_slot_rules(checker: &Checker) -> Vec<Field> {
    let mut fields = Fields::default();
    fields.add("slot_rules_cross_slot", checker.breaches(Breach::CrossSlot));
    fields.add("slot_rules_database", checker.breaches(Breach::Database));
    fields.add("slot_rules_sort_pattern", checker.breaches(Breach::SortPattern));
    fields.add("slot_rules_undeclared_key", checker.breaches(Breach::UndeclaredKey));
    fields.add("slot_rules_once_without_keys", checker.breaches(Breach::OnceWithoutKeys));
    fields.add("slot_rules_eviction", checker.breaches(Breach::Eviction));
    fields.0
}

/// The fields that only a node with a map of slots has.
pub fn of_group(map: &Map, status: &Status) -> Vec<Field> {
    let (mut fields, moves) = (Fields::default(), &map.own().moves);
    let last = |state| moves.iter().rfind(|it| it.state == state);
    fields.add("group", &map.name);
    fields.add_flag("group_suspended", map.is_suspended(&status.cluster_id));
    fields.add("groups", map.members().count());
    fields.add("groups_silent", map.others().filter(|(_, group)| group.is_silent()).count());
    fields.add("slots_owned", map.owned().len());
    fields.add("slots_fenced", map.fenced().len());
    fields.add("slots_arriving", map.arriving.as_ref().map_or(0, |it| it.slots.len()));
    fields.add("slots_unswept", map.to_clean_up.len());
    fields.add("slots_stranded", map.orphaned.len());
    fields.add("slots_epoch", map.owners.epoch());
    fields.add("fences", map.fences);
    fields.add("moves_open", moves.iter().filter(|it| it.state.is_open()).count());
    fields.add("moves_failed", map.failed_moves);
    fields.add("move_keys", last(MoveState::Copying).or(last(MoveState::Done)).map_or(0, |it| it.keys));
    fields.add_known("move_last_pause_ms", last(MoveState::Done).map(|it| it.pause_ms));
    fields.0
}

fn add_cluster(fields: &mut Fields, status: &Status) {
    fields.add("dbid", &status.cluster_id);
    fields.add("node_id", status.node_id);
    fields.add("state", status.state.name());
    fields.add("role", status.role.name());
    fields.add_flag("is_voting", status.is_voting());
    fields.add_flag("is_witness", status.node_role.is_witness);
    fields.add_known("voted_for", status.vote);
    fields.add_known("leader_id", status.leader_id);
    fields.add("current_term", status.term);
    fields.add("num_nodes", status.members.len());
    fields.add("num_voting_nodes", status.members.iter().filter(|member| member.voting).count());
    for (position, member) in status.members.iter().enumerate() {
        fields.add(format!("node{position}"), member_line(member));
    }
    fields.add_flag("secret_rotating", status.is_rotating_secret);
    fields.add("duplicate_id", &status.duplicate);
    fields.add("trouble", without_keys(&status.trouble));
    for (position, member) in status.members.iter().enumerate() {
        if !member.trouble.is_empty() {
            fields.add(
                format!("node{position}_trouble"),
                format!("node {} {}", member.id, without_keys(&member.trouble)),
            );
        }
    }
}

fn add_differences(fields: &mut Fields, status: &Status) {
    let differing = || status.members.iter().enumerate().filter(|(_, member)| !member.differs.is_empty());
    fields.add_flag("config_shared", status.shares_config);
    fields.add("differing_nodes", differing().count());
    for (position, member) in differing() {
        fields.add(format!("node{position}_differs"), &member.differs);
    }
}

fn member_line(member: &MemberStatus) -> String {
    // An address from the log is shown as it is, even if it is invalid.
    let (host, port) = match HostPort::parse(&member.addr) {
        Ok(address) => (address.host.to_owned(), address.port.to_string()),
        Err(_) => (member.addr.clone(), UNKNOWN.to_owned()),
    };
    format!(
        "id={},state={},voting={},addr={host},port={port},last_conn_secs={},conn_errors={},conn_oks={},\
         match_idx={},lag_entries={},rtt_us={},failed={},server={},executed_idx={},witness={},wants_vote={},priority={}",
        member.id,
        member.connection.name(),
        if member.voting { "yes" } else { "no" },
        known(member.last_conn_secs),
        member.conn_errors,
        member.conn_oks,
        known(member.match_index),
        known(member.lag_entries),
        known(member.rtt_us),
        if member.failed { "yes" } else { "no" },
        known(member.server),
        known(member.executed_index),
        if member.node_role.is_witness { "yes" } else { "no" },
        if member.node_role.declines_vote { "no" } else { "yes" },
        member.node_role.priority,
    )
}

fn add_log(fields: &mut Fields, status: &Status) {
    let log = &status.log;
    fields.add("log_entries", log.entries);
    fields.add("current_index", log.current_index);
    fields.add("commit_index", log.commit_index);
    fields.add("last_applied_index", log.applied_index);
    fields.add_known("lag_ms", log.lag_ms);
    fields.add("file_size", log.file_bytes);
    fields.add("cache_memory_size", log.cache_bytes);
    fields.add("cache_entries", log.cache_entries);
    fields.add("fsync_count", log.fsync_count);
    fields.add("fsync_max_microseconds", log.fsync_max_us);
    fields.add("fsync_avg_microseconds", log.fsync_avg_us);
}

fn add_snapshot(fields: &mut Fields, status: &Status) {
    let snapshot = &status.snapshot;
    fields.add("snapshot_filename", &snapshot.filename);
    fields.add_known("snapshot_last_idx", snapshot.last_index);
    fields.add_known("snapshot_last_term", snapshot.last_term);
    fields.add_known("snapshot_size", snapshot.size_bytes);
    fields.add_known("snapshot_time_secs", snapshot.time_secs);
    fields.add("snapshots_created", snapshot.created);
    fields.add("snapshots_received", snapshot.received);
    fields.add_flag("snapshot_in_progress", snapshot.in_progress);
    fields.add("snapshot_wanted_secs", snapshot.wanted_secs);
    let own = status.member(status.node_id);
    fields.add("unloadable_dump", without_keys(own.map_or("", |own| &own.reported.unloadable)));
}

fn add_backups(fields: &mut Fields, status: &Status) {
    let (metadata, listing) = (&status.backup.metadata, status.backup.listing.as_ref());
    fields.add("backup_interval", metadata.interval_secs);
    fields.add("backup_last_time", metadata.last_time);
    fields.add("backup_covered_time", listing.map_or(0, |listing| listing.covered_time));
    fields.add_known(
        "backup_point_age",
        metadata.newest_point().map(|it| it.age_secs(status.wall_clock_secs())),
    );
    fields.add("backup_failing", u8::from(!metadata.failure.is_empty()));
    fields.add("backup_failure", &metadata.failure);
    fields.add("backup_unusable_files", listing.map_or(0, |listing| listing.unusable.len()));
    fields.add("backup_copy_time", metadata.copy.time);
    fields.add("backup_copy_failure", &metadata.copy.failure);
}

/// The reply of `RAFT.INFO`: what `INFO raft` shows.
pub fn to_text(fields: &[Field]) -> String {
    let mut text = format!("# {PREFIX}\r\n");
    for field in fields {
        // A line break inside a value would forge the next field.
        let value = field.value.replace(['\r', '\n'], "_");
        text.push_str(&format!("{PREFIX}_{}:{value}\r\n", field.name));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::status::{Connection, LogStatus, Role, State};

    /// The fields in the order in which they were released.
    const DOCUMENTED: &str = "version git_sha1 dbid node_id state role is_voting is_witness voted_for leader_id current_term \
        num_nodes num_voting_nodes node0 node1 secret_rotating duplicate_id trouble node1_trouble log_entries current_index commit_index last_applied_index lag_ms file_size \
        cache_memory_size cache_entries fsync_count fsync_max_microseconds fsync_avg_microseconds snapshot_filename \
        snapshot_last_idx snapshot_last_term snapshot_size snapshot_time_secs snapshots_created snapshots_received \
        snapshot_in_progress snapshot_wanted_secs unloadable_dump proxy_reqs proxy_failed_reqs proxy_outstanding_reqs \
        proxy_recovered_reqs proxy_resent_reqs leader_changes \
        partial_rollbacks full_rollbacks rollback_pending_keys failed_commands open_losses transfers failed_transfers \
        stalled disk_stalls main_stalls held_clients held_bytes \
        released_batches failed_clients immediate_batches endorsed_batches follower_reads lease_ms_left corrupt_entries repaired_entries first_hole trusted \
        log_prepare_failures log_prepare_last_error \
        dataset_differs digest_last_idx digest_equal_nodes digest_different_nodes digest_last_difference digest_rounds \
        digest_skipped digest_round_keys digest_round_percent digest_slice_max_microseconds \
        config_shared differing_nodes";

    fn status() -> Status {
        let member = |id: u64, connection, addr: &str| MemberStatus {
            id,
            addr: addr.to_owned(),
            voting: id == 7,
            connection,
            ..MemberStatus::default()
        };
        Status {
            state: State::Up,
            role: Role::Leader,
            cluster_id: "0123456789abcdef0123456789abcdef".to_owned(),
            node_id: 7,
            term: 3,
            leader_id: Some(7),
            members: vec![
                MemberStatus {
                    match_index: Some(12),
                    server: "redis 8.0.2".parse().ok(),
                    ..member(7, Connection::Own, "localhost:5001")
                },
                MemberStatus {
                    trouble: "is down".into(),
                    ..member(9, Connection::Disconnected, "[::1]:5002")
                },
            ],
            log: LogStatus { current_index: 12, ..LogStatus::default() },
            rejected_links: vec![("wrong_cluster", 2)],
            ..Status::default()
        }
    }

    fn value(fields: &[Field], name: &str) -> String {
        let field = fields.iter().find(|field| field.name == name).unwrap_or_else(|| panic!("no {name}"));
        field.value.clone()
    }

    #[test]
    fn names_and_order_are_those_of_the_documentation() {
        let fields = fields(&Build::default(), &status(), &GateStats::default());
        let names: Vec<&str> = fields.iter().map(|field| field.name.as_str()).collect();
        let documented: Vec<&str> = DOCUMENTED.split_whitespace().collect();
        assert_eq!(names[..documented.len()], documented);
        assert_eq!(names[documented.len()], "rejected_links_wrong_cluster");
        assert_eq!(names.len(), documented.len() + 1 + 5 * 5 + 10);
    }

    #[test]
    fn values_are_true_or_minus_one() {
        let fields = fields(
            &Build::default(),
            &status(),
            &GateStats { held_clients: 4, lease_left_us: 7999, ..GateStats::default() },
        );
        for (name, expected) in [
            ("git_sha1", "-1"),
            ("role", "leader"),
            ("state", "up"),
            ("is_voting", "yes"),
            ("voted_for", "-1"),
            ("leader_id", "7"),
            ("num_nodes", "2"),
            ("num_voting_nodes", "1"),
            ("current_index", "12"),
            ("snapshot_filename", ""),
            ("snapshot_last_idx", "-1"),
            ("held_clients", "4"),
            ("lease_ms_left", "7"),
            ("sync_p99_microseconds", "-1"),
            (
                "node0",
                "id=7,state=self,voting=yes,addr=localhost,port=5001,last_conn_secs=-1,conn_errors=0,conn_oks=0,\
                 match_idx=12,lag_entries=-1,rtt_us=-1,failed=no,server=redis 8.0.2,executed_idx=-1,witness=no,wants_vote=yes,priority=0",
            ),
            (
                "node1",
                "id=9,state=disconnected,voting=no,addr=::1,port=5002,last_conn_secs=-1,conn_errors=0,conn_oks=0,\
                 match_idx=-1,lag_entries=-1,rtt_us=-1,failed=no,server=-1,executed_idx=-1,witness=no,wants_vote=yes,priority=0",
            ),
            ("trouble", ""),
            ("node1_trouble", "node 9 is down"),
        ] {
            assert_eq!(value(&fields, name), expected, "{name}");
        }
    }

    #[test]
    fn a_node_before_init_says_so() {
        let fields = fields(&Build::default(), &Status::default(), &GateStats::default());
        assert_eq!(value(&fields, "role"), "(none)");
        assert_eq!(value(&fields, "state"), "uninitialized");
        assert_eq!(value(&fields, "leader_id"), "-1");
        assert_eq!(value(&fields, "is_voting"), "no");
    }

    #[test]
    fn the_text_has_one_line_per_field_whatever_a_value_holds() {
        let fields = [
            Field { name: "role".to_owned(), value: "leader".to_owned() },
            Field { name: "snapshot_filename".to_owned(), value: "a\r\nraft_role:x".to_owned() },
        ];
        assert_eq!(
            to_text(&fields),
            "# raft\r\nraft_role:leader\r\nraft_snapshot_filename:a__raft_role:x\r\n"
        );
    }
}
