//! The gateway of a run with forwarding. Faults reset the gateway's connections, but leave its process alone.

use std::time::Duration;

use super::config::FIRST_PASSWORD;
use super::{Fleet, INFO_PATIENCE, former_module};
use crate::features::Feature;
use crate::judges::patient::tenants;
use crate::shim::Control;
use crate::threads::within;
use crate::violation::{Result, Violation, setup_failed};
use cluster::{Server, Setup, parse_info};

/// Its user at the members, with the rights that the manual advises. Its password never changes.
pub const USER: &str = "gateway on >of-the-gateway -@all +raft.tap";

impl Fleet {
    /// # Errors
    /// When it is not ready within `bound`.
    pub fn start_gateway(&mut self, bound: Duration) -> Result<()> {
        let seeds = format!("seeds={}", self.addresses(None).join(","));
        let words = ["gateway=yes", &seeds, "cluster-user=gateway", "cluster-password=of-the-gateway"];
        let mut setup = Setup { module: Some(words.map(str::to_owned).into()), ..Setup::with_module() };
        setup.library = former_module().filter(|_| self.plan.has_former_gateway);
        setup = self.with_other_module(tenants::with_users(setup));
        if self.has(Feature::Password) {
            setup = setup.server_arguments(&format!("--requirepass {FIRST_PASSWORD}"));
        }
        if let Some(tls) = &self.roster.tls {
            setup.arguments.extend(tls.arguments.clone());
            setup = setup.module_argument("tls-enabled=yes");
        }
        if self.has(Feature::GatewayThreads) {
            // `Setup::io_threads` would make Valkey's threads spin, and take a core from the nodes.
            setup = setup.server_arguments("--io-threads 2 --io-threads-do-reads yes");
        }
        let control = Control::create(&self.directory.join("control-gateway"));
        let control = control.map_err(setup_failed("the control file of the gateway"))?;
        if self.has(Feature::Zones) {
            control.stand_beside(self.roster.announced(self.port(1)));
        }
        setup.environment = self.shim_environment(&control, &self.directory);
        self.gateway_control = Some(control);
        let port = setup.port;
        self.gateway = Some(Server::spawn(setup));
        let health = || self.roster.ask(port, "RAFT.HEALTH", INFO_PATIENCE);
        within(bound, || health().filter(|it| !it.is_error("")).map(drop))
            .ok_or_else(|| Violation::Setup(format!("the gateway is not ready: {:?}", health())))
    }

    /// How many replies the gateway has had from the log.
    pub fn recovered_at_gateway(&self) -> Option<u64> {
        let info = self.roster.ask(self.gateway.as_ref()?.port(), "INFO raft", INFO_PATIENCE)?;
        parse_info(&info.text()).get("raft_proxy_recovered_reqs")?.parse().ok()
    }
}
