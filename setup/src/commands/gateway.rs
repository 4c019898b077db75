//! `redis-raft gateway`: a gateway for the programs of this machine.

use std::net::Ipv4Addr;

use super::members;
use crate::address::{self, Address};
use crate::cli::GatewayArguments;
use crate::connection::{Connection, reach};
use crate::files::gateway::{self, Configured, Gateway};
use crate::files::plan::Plan;
use crate::machine::layout::{Layout, for_shell};
use crate::machine::ports;
use crate::machine::programs::Programs;
use crate::machine::service::Service;
use crate::token::GatewayToken;
use crate::{Result, note, say};

pub fn run(layout: &Layout, arguments: &GatewayArguments) -> Result<()> {
    let token = GatewayToken::read(&arguments.token.words)?;
    let programs = Programs::find(layout, arguments.start.module.as_deref())?;
    let present = Configured::read(layout)?;
    if let Some(present) = present.as_ref().filter(|present| present.cluster_name != token.name) {
        return Err(format!(
            "this machine has a gateway to the cluster {}, and the token is of {}. To replace that gateway, stop \
             it and remove {}. To have both, give this one --dir and --port",
            present.cluster_name,
            token.name,
            layout.gateway_config.display()
        ));
    }
    let port = arguments.port.or(present.as_ref().map(|it| it.address.port)).unwrap_or(gateway::DEFAULT_PORT);
    let gateway = Gateway::new(port, token.program.clone());
    let running = present.filter(|present| reach(&present.address).is_ok());
    if running.as_ref().is_none_or(|running| running.address != gateway.address) {
        ports::check_free(&[Ipv4Addr::LOCALHOST.into()], port, "choose another with --port")?;
    }
    members::ask_seeds(&token.seeds, &token.trusted, &token.gateway, |_, _| Ok(()))?;

    let mut plan = Plan::new(layout);
    gateway.plan(&mut plan, layout, &token, &programs.module)?;
    // New seeds need no restart, because a running gateway knows the members.
    let is_outdated = |running: &Configured| {
        (&running.address, &running.login) != (&gateway.address, &token.gateway)
            || plan.writes(&gateway::authorities_file(layout))
    };
    let must_start = running.as_ref().is_none_or(is_outdated);
    if must_start && running.is_some() && !layout.has_systemd() {
        return Err(format!(
            "the running gateway has another port, login or authority. Stop it, as by `kill $(cat {})`, and repeat \
             this command",
            for_shell(&layout.gateway_pid)
        ));
    }
    let mut service = Service::gateway(layout, &programs.server);
    if arguments.start.dry_run {
        return plan.show(must_start.then(|| service.start_line()).as_deref());
    }
    plan.carry_out()?;
    service.enable()?;
    if must_start {
        service.start()?;
    }
    service.wait_until(arguments.start.timeout, || {
        let health = gateway.connect().and_then(|mut connection| connection.call(&["RAFT.HEALTH"]));
        health.map_err(|failure| format!("the gateway {} {failure}", gateway.address))
    })?;
    note(&format!("The gateway {} serves the cluster {}.", gateway.address, token.name));
    service.note_boot();
    note_plain_server(layout);
    let file = gateway::url_file(layout);
    note(&format!(
        "\nGive your programs this URL, which has a password. It is also in {}.\n",
        file.display()
    ));
    say(&gateway.url())
}

/// A program without the URL would write to Debian's own server, and get no error.
fn note_plain_server(layout: &Layout) {
    let plain = Address { host: "127.0.0.1".into(), port: address::DEFAULT_PORT };
    let answers = || Connection::plain(&plain).and_then(|mut server| server.call(&["PING"])).is_ok();
    if layout.has_systemd() && !layout.node_config.exists() && answers() {
        note(&format!(
            "\nThe server at {plain} is no part of the cluster, and was left as it is. If nothing needs it, stop it, \
             so that no program writes there by mistake:\n    systemctl disable --now {}-server",
            layout.product
        ));
    }
}
