//! The metadata that a node reports about itself, and its form in a frame.
//!
//! The text has one `key=value` per line. Unknown keys are ignored, so a new field needs no new protocol version.

use super::timings;
use redisraft_consensus::Index;
use redisraft_model::cluster::node_role::NodeRole;
use redisraft_model::dataset::failures::Losses;
use redisraft_model::records::notifications::Demand;
use redisraft_model::server::version::Server;
use redisraft_model::status::backups::{BackupMetadata, CopyJobStatus, REPORTED_POINTS};
use redisraft_model::status::gateways::{GatewayMetadata, Gateways, MAX_LISTED, is_version};
use redisraft_model::status::preflight::{Certificate, Ineligibility, Preflight};
use redisraft_model::status::timings::Timings;
use redisraft_model::status::unanswered::Unanswered;
use redisraft_text::truncated;
use std::sync::Arc;

/// Longest `trouble`, in bytes.
const MAX_TROUBLE_BYTES: usize = 1024;
/// This many characters always fit into [`MAX_TROUBLE_BYTES`], even if a blank is added.
const MAX_UNANSWERED_CHARS: usize = MAX_TROUBLE_BYTES / 4 - 1;

/// A node's report about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeMetadata {
    /// `None` if the module does not recognise the server.
    pub server: Option<Server>,
    /// Version of the module.
    pub module: String,
    /// The last entry whose effects its server holds.
    pub applied: Index,
    /// One line that says why the server cannot work; empty if there is no problem.
    pub trouble: String,
    /// One line on a dump that the server's loader has not read; empty if there is none.
    pub unloadable: String,
    /// The node does not campaign, because its disk or server is stalled or its dataset is wrong.
    pub abstains: bool,
    /// The node's `raft.sentinel-port`; 0 = none.
    pub sentinel_port: u16,
    /// The node knows that the cluster has Sentinel clients.
    pub has_sentinel_clients: bool,
    pub backup: BackupMetadata,
    /// See `restore/auth.rs`; empty if the node runs no restore.
    pub job_token: String,
    pub node_role: NodeRole,
    pub preflight: Preflight,
    pub unanswered: Option<Unanswered>,
    /// What the gateways that tap the node want logged.
    pub notifications: Demand,
    /// The gateways that report to this node, if it leads.
    pub gateways: Arc<Gateways>,
    /// `None` until the node has measured something.
    pub timings: Option<Arc<Timings>>,
    pub losses: Losses,
}

impl NodeMetadata {
    /// Whether the node runs a release that speaks the protocol of 0.6.0, but is older.
    pub fn is_too_old(&self) -> bool {
        ["0.4.", "0.5."].iter().any(|release| self.module.starts_with(release))
    }

    pub(super) fn to_text(&self) -> String {
        let server = self.server.map_or(String::new(), |server| server.to_string());
        let trouble = truncated(&self.trouble, MAX_TROUBLE_BYTES).replace(char::is_control, " ");
        let abstains = if self.abstains { "yes" } else { "no" };
        let NodeMetadata { module, applied, node_role, .. } = self;
        let mut text = format!(
            "server={server}\nmodule={module}\napplied={applied}\ntrouble={trouble}\nabstains={abstains}"
        );
        if self.sentinel_port != 0 {
            text += &format!("\nsentinel_port={}", self.sentinel_port);
        }
        if self.has_sentinel_clients {
            text += "\nsentinel_clients=yes";
        }
        // Without this line, release 0.6.0 sends one request for a read index at a time.
        text += "\nanswers_each_ask=yes";
        if !self.job_token.is_empty() {
            text += &format!("\nrestore_voucher={}", self.job_token);
        }
        text += &format!("\nnotifications={}", self.notifications.to_number());
        if node_role.is_witness {
            text += "\nwitness=yes";
        }
        if node_role.declines_vote {
            text += "\nvoter=no";
        }
        let Preflight { ineligibility, restart_risk, certificates, shortages, doubt, degradation } =
            &self.preflight;
        if node_role.priority != 0 {
            text += &format!("\npriority={}", node_role.priority);
        }
        text.extend(ineligibility.map(|ineligibility| format!("\nobstacle={}", ineligibility.word())));
        let unanswered = self.unanswered.as_ref().map(Unanswered::to_words).unwrap_or_default();
        let lines = [
            ("hazard", restart_risk.as_str()),
            ("unanswered", unanswered.as_str()),
            ("doubt", doubt),
            ("degradation", degradation),
            ("unloadable", &self.unloadable),
        ];
        for (key, line) in lines.into_iter().chain(shortages.named()) {
            if !line.is_empty() {
                text +=
                    &format!("\n{key}={}", truncated(line, MAX_TROUBLE_BYTES).replace(char::is_control, " "));
            }
        }
        text.extend(
            certificates.iter().map(|it| format!("\ncertificate={} {} {}", it.name(), it.start, it.end)),
        );
        let BackupMetadata { interval_secs, last_time, failure, is_busy, copy, points } = &self.backup;
        if *interval_secs != 0 {
            let (failure, busy) =
                (truncated(failure, MAX_TROUBLE_BYTES).replace(char::is_control, " "), u8::from(*is_busy));
            text += &format!("\nbackup_interval={interval_secs}\nbackup_last_time={last_time}");
            text += &format!("\nbackup_failure={failure}\nbackup_busy={busy}");
            if *copy != CopyJobStatus::default() {
                let failure = truncated(&copy.failure, MAX_TROUBLE_BYTES).replace(char::is_control, " ");
                text += &format!("\nbackup_copy_time={}\nbackup_copy_failure={failure}", copy.time);
            }
            text += "\nbackup_points=";
            text += &points.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        }
        for GatewayMetadata { address, module, server, clients, near } in &self.gateways.listed {
            let server = server.map_or(String::new(), |server| server.to_string());
            text += &format!("\ngateway={address} {module} {clients} {server}");
            text.extend(near.map(|id| format!("\ngateway_near={id}")));
        }
        if self.gateways.unlisted != 0 {
            text += &format!("\nunlisted_gateways={}", self.gateways.unlisted);
        }
        if self.losses.acknowledged != 0 {
            text += &format!("\nacknowledged_loss={}", self.losses.acknowledged);
        }
        text.extend(self.losses.open.iter().map(|loss| format!("\nloss={loss}")));
        text.extend(self.timings.as_deref().map(timings::to_lines));
        text
    }

    /// Returns `None` if a line or a number is malformed.
    pub(super) fn from_text(text: &str) -> Option<NodeMetadata> {
        let mut metadata = NodeMetadata::default();
        for line in text.split('\n') {
            let (key, value) = line.split_once('=')?;
            if value.contains(char::is_control) {
                return None;
            }
            match key {
                "server" => metadata.server = value.parse().ok(),
                "module" => metadata.module = value.to_string(),
                // Release 0.6.0 also writes `executed` and `idle_priority`.
                "applied" | "executed" => metadata.applied = value.parse().ok()?,
                "witness" => metadata.node_role.is_witness = value == "yes",
                "voter" => metadata.node_role.declines_vote = value == "no",
                "priority" | "idle_priority" => metadata.node_role.priority = value.parse().ok()?,
                "obstacle" => metadata.preflight.ineligibility = Some(Ineligibility::of_word(value)),
                "hazard" => metadata.preflight.restart_risk = truncated(value, MAX_TROUBLE_BYTES).to_string(),
                "degradation" => metadata.preflight.degradation = truncated(value, MAX_TROUBLE_BYTES).into(),
                "doubt" => metadata.preflight.doubt = truncated(value, MAX_TROUBLE_BYTES).into(),
                "unanswered" => {
                    let words = value.chars().take(MAX_UNANSWERED_CHARS).collect::<String>();
                    metadata.unanswered = Some(Unanswered::of_words(&words))
                }
                "disk_shortage" => {
                    metadata.preflight.shortages.disk = truncated(value, MAX_TROUBLE_BYTES).into()
                }
                "memory_shortage" => {
                    metadata.preflight.shortages.memory = truncated(value, MAX_TROUBLE_BYTES).into()
                }
                "certificate" => add_certificate(&mut metadata.preflight.certificates, value)?,
                "trouble" => metadata.trouble = truncated(value, MAX_TROUBLE_BYTES).to_string(),
                "unloadable" => metadata.unloadable = truncated(value, MAX_TROUBLE_BYTES).to_string(),
                "abstains" => metadata.abstains = value == "yes",
                "sentinel_port" => metadata.sentinel_port = value.parse().ok()?,
                "sentinel_clients" => metadata.has_sentinel_clients = value == "yes",
                "notifications" => metadata.notifications = Demand::of_number(value.parse().ok()?),
                "restore_voucher" => metadata.job_token = truncated(value, MAX_TROUBLE_BYTES).to_string(),
                "backup_interval" => metadata.backup.interval_secs = value.parse().ok()?,
                "backup_last_time" => metadata.backup.last_time = value.parse().ok()?,
                "backup_failure" => metadata.backup.failure = truncated(value, MAX_TROUBLE_BYTES).to_string(),
                "backup_copy_time" => metadata.backup.copy.time = value.parse().ok()?,
                "backup_copy_failure" => {
                    metadata.backup.copy.failure = truncated(value, MAX_TROUBLE_BYTES).into()
                }
                "backup_busy" => metadata.backup.is_busy = value == "1",
                "backup_points" => {
                    let names = value.split(' ').filter_map(|name| name.parse().ok());
                    metadata.backup.points = names.take(REPORTED_POINTS).collect()
                }
                "gateway" => add_gateway(&mut Arc::make_mut(&mut metadata.gateways).listed, value)?,
                "gateway_near" => {
                    let (last, near) =
                        (Arc::make_mut(&mut metadata.gateways).listed.last_mut(), value.parse().ok()?);
                    last.into_iter().for_each(|gateway| gateway.near = Some(near));
                }
                "unlisted_gateways" => Arc::make_mut(&mut metadata.gateways).unlisted = value.parse().ok()?,
                "acknowledged_loss" => drop(metadata.losses.acknowledge(value.parse().ok()?)),
                "loss" => drop(metadata.losses.add(&value.parse().ok()?)),
                "timing" => {
                    timings::parse_into(Arc::make_mut(metadata.timings.get_or_insert_default()), value)?
                }
                _ => {}
            }
        }
        // A node that takes no backups reports nothing else about backups, as in `to_text`.
        if metadata.backup.interval_secs == 0 {
            metadata.backup = BackupMetadata::default();
        }
        Some(metadata)
    }
}

/// Ignores an unknown or repeated name, and further words.
fn add_certificate(certificates: &mut Vec<Certificate>, value: &str) -> Option<()> {
    let mut words = value.split(' ');
    let (name, start, end) = (words.next()?, words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    if certificates.iter().all(|known| known.name() != name) {
        certificates.extend(Certificate::named(name, start, end));
    }
    Some(())
}

/// Ignores a gateway beyond the bound.
fn add_gateway(listed: &mut Vec<GatewayMetadata>, value: &str) -> Option<()> {
    let mut words = value.splitn(4, ' ');
    let gateway = GatewayMetadata {
        address: truncated(words.next()?, MAX_TROUBLE_BYTES).into(),
        module: words.next().filter(|word| is_version(word))?.into(),
        clients: words.next()?.parse().ok()?,
        server: words.next()?.parse().ok(),
        near: None,
    };
    listed.extend((listed.len() < MAX_LISTED).then_some(gateway));
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::dataset::failures::Loss;
    use redisraft_model::records::restore_point::PointName;
    use redisraft_model::status::preflight::Shortages;

    fn all_metadata() -> NodeMetadata {
        let server = Some("valkey 8.1.1".parse().expect("a server"));
        let trouble = "DB index is out of range: set databases 32 – as the others have".to_string();
        let gateway = |server: Option<_>| GatewayMetadata {
            address: "[::1]:7".into(),
            module: "0.5.0".into(),
            server,
            clients: 9,
            near: server.and(Some(3)),
        };
        NodeMetadata {
            server,
            module: "0.1.0".into(),
            applied: u64::MAX,
            trouble,
            unloadable: String::new(),
            abstains: true,
            sentinel_port: 26379,
            has_sentinel_clients: true,
            backup: BackupMetadata {
                interval_secs: 60,
                last_time: 7,
                failure: "no room".into(),
                is_busy: true,
                copy: CopyJobStatus { time: 6, failure: "late".into() },
                points: vec![PointName::new(5000, 1), PointName::new(6000, 2)],
            },
            job_token: "5f".into(),
            notifications: Demand::of_number(u64::MAX),
            node_role: NodeRole { is_witness: true, declines_vote: true, priority: 7 },
            preflight: Preflight {
                ineligibility: Some(Ineligibility::Clients),
                restart_risk: "no key".into(),
                certificates: Vec::from_iter(Certificate::named("clients_other_authority", 1, 2)),
                shortages: Shortages { disk: "no disk".into(), memory: "no memory".into() },
                doubt: "another server".into(),
                degradation: "no caches".into(),
            },
            unanswered: Some(Unanswered::Forwarded("no answer within 3000 ms".into())),
            gateways: Arc::new(Gateways { listed: vec![gateway(server), gateway(None)], unlisted: 3 }),
            timings: Some(Arc::default()),
            losses: Losses { acknowledged: 3, open: vec![Loss { number: 9, text: "rename of a b".into() }] },
        }
    }

    #[test]
    fn metadata_decoded_from_any_two_lines_is_unchanged_by_a_round_trip() {
        let text = all_metadata().to_text();
        for first in text.lines() {
            for second in text.lines() {
                let metadata = NodeMetadata::from_text(&format!("{first}\n{second}")).expect("metadata");
                assert_eq!(
                    NodeMetadata::from_text(&metadata.to_text()),
                    Some(metadata),
                    "{first} and {second}"
                );
            }
        }
    }

    #[test]
    fn decoding_returns_the_metadata_that_was_encoded() {
        let metadata = all_metadata();
        assert_eq!(NodeMetadata::from_text(&metadata.to_text()), Some(metadata.clone()));
        assert_eq!(
            NodeMetadata::from_text(&NodeMetadata::default().to_text()),
            Some(NodeMetadata::default())
        );
        let long = NodeMetadata { trouble: "é\n".repeat(MAX_TROUBLE_BYTES), ..metadata };
        let read = NodeMetadata::from_text(&long.to_text()).expect("one line, of a limited length");
        assert!(read.trouble.starts_with("é é ") && read.trouble.len() <= MAX_TROUBLE_BYTES);
    }

    #[test]
    fn unknown_metadata_fields_are_ignored_and_missing_ones_get_defaults() {
        let metadata =
            NodeMetadata::from_text("colour=a=b\napplied=7\nserver=memcached 1.6.9").expect("metadata");
        assert_eq!(metadata, NodeMetadata { applied: 7, ..NodeMetadata::default() });
        let long = NodeMetadata::from_text(&format!("trouble={}", "x".repeat(2 * MAX_TROUBLE_BYTES)))
            .expect("metadata");
        assert_eq!(long.trouble.len(), MAX_TROUBLE_BYTES, "whatever a peer says");
        for text in ["", "applied", "applied=", "applied=-1", "applied=7\n", "trouble=a\rb"] {
            assert_eq!(NodeMetadata::from_text(text), None, "{text:?}");
        }
    }
}
