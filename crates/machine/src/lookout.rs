//! Looks at what only a new connection or a restart needs: free descriptors, the password's file, and the node's address.

use crate::addresses;
use nix::errno::Errno;
use nix::sys::resource::{Resource, getrlimit};
use redisraft_model::bridge::Bridge;
use redisraft_model::bridge::findings::RestartRisk;
use redisraft_model::settings::Settings;
use redisraft_model::status::preflight::Ineligibility;
use std::fs;
use std::time::{Duration, Instant};

/// With fewer free descriptors a leader has none for its stream and its first clients.
const MIN_FREE_DESCRIPTORS: u64 = 16;
const LOOKUP_PERIOD: Duration = Duration::from_secs(30);

pub struct Lookout {
    /// Where clients and the other nodes are sent.
    address: String,
    /// The server's port without TLS, if it has one.
    plain_port: Option<u16>,
    looked_up: Option<Instant>,
    was_unknown: bool,
}

impl Lookout {
    pub fn new(address: String, plain_port: Option<u16>) -> Lookout {
        Lookout { address, plain_port, looked_up: None, was_unknown: false }
    }

    /// Blocks on the disk and on the resolver.
    pub fn look(&mut self, bridge: &Bridge, settings: &Settings) {
        let findings = &bridge.findings;
        let is_exhausted = free_descriptors().is_some_and(|free| free < MIN_FREE_DESCRIPTORS);
        findings.set_ineligibility(Ineligibility::Descriptors, is_exhausted);
        if is_exhausted {
            return; // the other looks would fail for that reason alone
        }
        let is_forwarded_to_in_tls = settings.tls_enabled && settings.follower_proxy && !settings.witness;
        let is_plain = || self.plain_port.is_some_and(|port| addresses::is_here(&self.address, port));
        findings.set_ineligibility(Ineligibility::PlainPort, is_forwarded_to_in_tls && is_plain());
        findings.set_restart_risk(RestartRisk::PasswordFile, settings.credentials().err());
        if self.looked_up.is_some_and(|at| at.elapsed() < LOOKUP_PERIOD) {
            return;
        }
        let unknown = addresses::check_known(&self.address).err();
        if let (Some(line), None) = (&unknown, self.looked_up) {
            log::warn!("{line}");
        }
        // One failure may be the resolver's, or that of a name which is published only once its node runs.
        let was_unknown = std::mem::replace(&mut self.was_unknown, unknown.is_some());
        findings.set_restart_risk(RestartRisk::Address, unknown.filter(|_| was_unknown));
        self.looked_up = Some(Instant::now());
    }
}

fn free_descriptors() -> Option<u64> {
    const OPEN: &str = "/proc/self/fd";
    let (limit, _) = getrlimit(Resource::RLIMIT_NOFILE).ok()?;
    // Since Linux 6.2 the size is the count.
    let open = match fs::metadata(OPEN).ok()?.len() {
        0 => match fs::read_dir(OPEN) {
            Ok(names) => names.count() as u64,
            Err(error) => (error.raw_os_error() == Some(Errno::EMFILE as i32)).then_some(limit)?,
        },
        count => count,
    };
    Some(limit.saturating_sub(open))
}
