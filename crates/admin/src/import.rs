//! Judges the source of an import: the server that this one replicates before `RAFT.CLUSTER INIT`.
//!
//! A copy holds every answered write only if its source is the master, stays the master, and answers no further write.

use redisraft_model::cluster::address::HostPort;
use redisraft_model::records::timestamp::Timestamp;
use redisraft_model::server::capabilities::{Capabilities, Lack, Transfer};
use redisraft_model::server::version::Server;
use redisraft_resp::info_field;

/// The length of a master's ping. Every write is longer.
const PING_BYTES: u64 = 14;
/// `INIT` is refused if a source that is not paused takes a write within this time.
const QUIET_MS: u64 = 5_000;

/// The id of a replication stream, and an offset in it.
pub type Position = (String, u64);

/// One reply of the source to `INFO`.
pub struct Source {
    pub address: String,
    pub info: String,
}

impl Source {
    fn field(&self, name: &str) -> Option<&str> {
        info_field(&self.info, name)
    }

    pub fn is_in_cluster(&self) -> bool {
        self.field("cluster_enabled") == Some("1")
    }

    pub fn is_master(&self) -> bool {
        self.field("role") == Some("master")
    }

    /// Whether a takeover has [retired](crate::retirement) it.
    pub fn is_retired(&self) -> bool {
        self.field("master_port") == Some(crate::retirement::NO_PORT)
    }

    /// The addresses at which its replicas take clients. A tool that only reads the stream has none.
    pub fn replicas(&self) -> Vec<String> {
        let address = |line: &str| {
            let part = |name| line.split(',').find_map(|part| part.strip_prefix(name));
            let port = part("port=")?.parse().ok().filter(|port| *port != 0)?;
            Some(HostPort { host: part("ip=")?, port }.to_string())
        };
        (0..).map_while(|at| self.field(&format!("slave{at}"))).filter_map(address).collect()
    }

    pub fn is_raft_node(&self) -> bool {
        self.info.lines().any(|line| line.starts_with("module:name=raft,"))
    }

    /// The id of the source's process, which changes at each restart.
    pub fn run_id(&self) -> &str {
        self.field("run_id").unwrap_or_default()
    }

    /// The id and the offset of the source's replication stream.
    pub fn position(&self) -> Option<Position> {
        Some((self.field("master_replid")?.into(), self.field("master_repl_offset")?.parse().ok()?))
    }

    /// Checks that the source holds the whole dataset, which a node of a Redis Cluster does not.
    pub fn check_whole(&self) -> Result<(), String> {
        (!self.is_in_cluster()).then_some(()).ok_or_else(|| {
            format!(
                "{} is part of a Redis Cluster, whose masters each hold a part of the keys: take them all over by \
                 RAFT.GROUP FORM .. TAKEOVER, as docs/redis-cluster.md says",
                self.address
            )
        })
    }

    /// Checks that the server `own` can be a replica of the source.
    pub fn check_kind(&self, own: Option<Server>) -> Result<(), String> {
        let address = &self.address;
        if self.is_raft_node() {
            return Err(format!(
                "{address} is a raft node: use RAFT.CLUSTER JOIN to join its cluster, or name its raft.replication-port to copy it"
            ));
        }
        let source = Capabilities::of_release(Server::from_info(&self.info));
        match Capabilities::of_release(own).lack(&source, Transfer::Import) {
            Some(Lack::Release { own, source }) => Err(format!(
                "{address} runs {source}, whose data {own} may not understand: use that version here, or a newer one"
            )),
            _ => Ok(()),
        }
    }

    /// Checks that the source can be taken over. Before Redis 7.0 scripts ignore `min-replicas-to-write`, and times to
    /// live are replicated as durations, which would begin anew at each replay of the log.
    pub fn check_takeover(&self) -> Result<(), String> {
        match Server::from_info(&self.info) {
            Some(server) if server.version[0] >= 7 => Ok(()),
            _ => Err(format!(
                "TAKEOVER needs a plain server since Redis 7.0, and {} is none: stop its writers, and run INIT without TAKEOVER",
                self.address
            )),
        }
    }

    /// The end of the source's stream, if the source is a master and its stream is `replid`.
    pub fn end_of(&self, replid: &str) -> Result<u64, String> {
        let address = &self.address;
        if !self.is_master() {
            let [host, port] = ["master_host", "master_port"].map(|name| self.field(name).unwrap_or("?"));
            return Err(format!(
                "{address} is a replica, and may lack writes that its master has answered: run REPLICAOF {host} {port} here, which needs no new copy"
            ));
        }
        self.position().filter(|(id, _)| id == replid).map(|(_, offset)| offset).ok_or_else(|| {
            format!("{address} is not at the replication stream that this server has copied: ask again")
        })
    }

    /// Checks that a copy at this position holds every write of the source.
    pub fn check_copied(&self, (replid, offset): &Position) -> Result<(), String> {
        match self.end_of(replid)?.saturating_sub(*offset) {
            0 | PING_BYTES => Ok(()),
            missing => {
                Err(format!("{} has {missing} bytes of writes that this server lacks: {STOP}", self.address))
            }
        }
    }

    /// Checks that the source has taken no write since `earlier`. Expiry and messages do not count.
    pub fn check_quiet(&self, earlier: &Source, replid: &str) -> Result<(), String> {
        let bytes = self.end_of(replid)?.saturating_sub(earlier.end_of(replid)?);
        // A dump resets the count, which could then reach its former value again.
        let changes = ["rdb_changes_since_last_save", "rdb_last_save_time"];
        let is_quiet = match self.field(changes[0]) {
            Some(_) => changes.iter().all(|name| self.field(name) == earlier.field(name)),
            // The replication port of another cluster counts no changes, and pings with timestamps.
            None => bytes == 0 || bytes == Timestamp::BYTES as u64,
        };
        is_quiet.then_some(()).ok_or_else(|| format!("{} still takes writes: {STOP}", self.address))
    }
}

/// The questions to the source. All calls are synchronous, and any error refuses the `INIT`.
pub trait Host {
    /// Reads a monotonic clock.
    fn now_ms(&self) -> u64;
    fn info(&mut self) -> Result<Source, String>;
    /// Whether a Sentinel watches the source or this server.
    fn is_watched(&mut self) -> bool;
    /// Whether the source postpones writes.
    fn is_paused(&mut self) -> Result<bool, String>;
}

/// How far it is known that a copy has every write of its source, and that neither the source nor a successor takes more.
pub enum Completeness {
    /// The source is not paused. It must take no write between its reply `first` and `until_ms`.
    Watching {
        first: Source,
        until_ms: u64,
    },
    Complete,
}

impl Completeness {
    /// Checks the copy at the position `own`.
    pub fn begin(host: &mut impl Host, own: &Position) -> Result<Completeness, String> {
        let source = host.info()?;
        source.check_whole()?;
        source.end_of(&own.0)?;
        if host.is_watched() {
            return Err(format!(
                "a Sentinel watches {}, and sends the writers to another replica when it is paused or stopped: \
                 run RAFT.CLUSTER INIT TAKEOVER as docs/move-in-sentinel.md says",
                source.address
            ));
        }
        // The offset is read after the probe, so that no write fits in between it and the pause.
        let (is_paused, first) = (host.is_paused()?, host.info()?);
        first.check_copied(own)?;
        Ok(match is_paused {
            true => Completeness::Complete,
            false => Completeness::Watching { first, until_ms: host.now_ms() + QUIET_MS },
        })
    }

    /// Looks at a source that is being watched once more.
    pub fn step(self, host: &mut impl Host, own: &Position) -> Result<Completeness, String> {
        let Completeness::Watching { first, until_ms } = &self else { return Ok(self) };
        host.info()?.check_quiet(first, &own.0)?;
        if host.now_ms() < *until_ms {
            return Ok(self);
        }
        log::warn!(
            "{} is idle, but not paused: any later write there will not be in this cluster",
            first.address
        );
        Ok(Completeness::Complete)
    }
}

const STOP: &str =
    "run RAFT.CLUSTER INIT TAKEOVER, or stop its writers (CLIENT PAUSE 600000 WRITE) and ask again";

#[cfg(test)]
mod tests {
    use super::*;

    fn source(lines: &str) -> Source {
        Source { address: "old:6379".into(), info: lines.replace(' ', "\r\n") }
    }

    fn master(offset: u64, more: &str) -> Source {
        source(&format!("role:master master_replid:r master_repl_offset:{offset} {more}"))
    }

    /// A master at offset 100, like its copy, until it takes writes.
    #[derive(Default)]
    struct Master {
        now_ms: u64,
        writes: u64,
        is_watched: bool,
        is_paused: bool,
        /// These writes get in just before the probe.
        last_writes: u64,
    }

    impl Host for Master {
        fn now_ms(&self) -> u64 {
            self.now_ms
        }
        fn info(&mut self) -> Result<Source, String> {
            Ok(master(100 + 27 * self.writes, &format!("rdb_changes_since_last_save:{}", self.writes)))
        }
        fn is_watched(&mut self) -> bool {
            self.is_watched
        }
        fn is_paused(&mut self) -> Result<bool, String> {
            self.writes += self.last_writes;
            Ok(self.is_paused)
        }
    }

    /// Looks once a second, and returns when the copy counts as complete. The master takes a write at `write_ms`.
    fn complete_at_ms(mut master: Master, write_ms: Option<u64>) -> Result<u64, String> {
        let own = ("r".to_string(), 100);
        let mut completeness = Completeness::begin(&mut master, &own)?;
        while !matches!(completeness, Completeness::Complete) {
            master.now_ms += 1000;
            master.writes += u64::from(write_ms == Some(master.now_ms));
            completeness = completeness.step(&mut master, &own)?;
        }
        Ok(master.now_ms)
    }

    #[test]
    fn a_paused_source_is_complete_at_once_unless_a_last_write_is_missing() {
        let paused = || Master { is_paused: true, ..Master::default() };
        assert_eq!(complete_at_ms(paused(), None), Ok(0));
        assert!(
            complete_at_ms(Master { last_writes: 1, ..paused() }, None).unwrap_err().contains("27 bytes")
        );
    }

    #[test]
    fn a_source_that_is_not_paused_must_be_quiet_to_the_end() {
        assert_eq!(complete_at_ms(Master::default(), None), Ok(QUIET_MS));
        for write_ms in [1000, QUIET_MS] {
            assert!(
                complete_at_ms(Master::default(), Some(write_ms)).unwrap_err().contains("still takes writes")
            );
        }
    }

    #[test]
    fn a_source_with_a_sentinel_is_refused_even_if_it_is_paused() {
        let master = Master { is_watched: true, is_paused: true, ..Master::default() };
        assert!(complete_at_ms(master, None).unwrap_err().contains("a Sentinel watches old:6379"));
    }

    #[test]
    fn takeover_needs_redis_7() {
        assert!(source("redis_version:7.0.0").check_takeover().is_ok());
        assert!(source("redis_version:6.2.14").check_takeover().is_err());
        assert!(source("").check_takeover().is_err());
    }

    #[test]
    fn a_copy_is_complete_only_at_the_end_of_a_masters_stream() {
        let own = ("r".to_string(), 100);
        assert!(master(100, "").check_copied(&own).is_ok());
        assert!(master(114, "").check_copied(&own).is_ok());
        assert!(master(127, "").check_copied(&own).unwrap_err().contains("27 bytes"));
        assert!(master(100, "").check_copied(&("other".into(), 100)).is_err());
        let replica = source("role:slave master_host:h master_port:1 master_replid:r master_repl_offset:100");
        assert!(replica.check_copied(&own).unwrap_err().contains("REPLICAOF h 1"));
    }

    #[test]
    fn expiry_is_quiet_and_a_write_is_not() {
        let at = |offset, changes, saved| {
            master(offset, &format!("rdb_changes_since_last_save:{changes} rdb_last_save_time:{saved}"))
        };
        assert!(at(900, 1, 5).check_quiet(&at(100, 1, 5), "r").is_ok());
        assert!(at(127, 2, 5).check_quiet(&at(100, 1, 5), "r").is_err());
        assert!(at(127, 1, 6).check_quiet(&at(100, 1, 5), "r").is_err());
        assert!(master(207, "").check_quiet(&master(100, ""), "r").is_ok());
        assert!(master(234, "").check_quiet(&master(100, ""), "r").is_err());
    }
}
