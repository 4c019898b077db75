//! Carries out `RAFT.CLUSTER INIT TAKEOVER` on the source and on this server. `admin/takeover.rs` decides when.
//!
//! The source is fenced with `min-replicas-to-write`. Unlike a pause, that never ends by itself, and Sentinel does not
//! take it for a failure.

use super::tickets::LONG_MS;
use crate::admin::takeover::{Host, TakeoverStage};
use crate::model::address::HostPort;
use crate::model::bridge::takeover::{SharedReport, TakeoverRequest};
use crate::model::bridge::{Answer, Ticket, ToRuntime};
use crate::model::clock;
use crate::redis::admin::import::{self, Remote};
use crate::redis::admin::{founding, replies, tickets, Admin};
use crate::redis::config::server_settings;
use crate::redis::sys::api::{info, timers, Ctx, Done};
use crate::server::roles;
use std::cell::RefCell;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

const POLL: Duration = Duration::from_millis(2);
const FENCE_SETTINGS: [&str; 2] = ["min-replicas-to-write", "min-replicas-max-lag"];
/// A lag of 0 would turn the first setting off.
const FENCE: [&str; 2] = ["1000000", "10"];
/// The longest pause of this server. If it ends early, keys may expire, and the server then loads its dataset anew.
const HOLD_MS: &str = "60000";

#[derive(Default)]
pub struct Takeover(RefCell<Option<Running>>);

struct Running {
    ticket: Ticket,
    /// The administrator's connection.
    client: u64,
    source: Remote,
    report: SharedReport,
    stage: TakeoverStage,
    /// The source's own values of [`FENCE_SETTINGS`].
    unfenced: [String; 2],
    may_be_fenced: bool,
    is_held: bool,
}

impl Takeover {
    pub fn is_running(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Checks the source, and blocks the client until the takeover has ended.
    pub fn begin(
        &self,
        ctx: &Ctx,
        state: &'static Admin,
        cluster_id: Option<String>,
    ) -> Result<Done, String> {
        state.import.check_executed(ctx)?;
        let source = state.import.live_source(ctx)?;
        founding::check_no_child(ctx)?;
        let info = source.info()?;
        info.end_of(&info::replication_position(ctx)?.0)?;
        info.check_takeover()?;
        // Missing rights show now, and not after the dump.
        source.has_sentinels()?;
        let unfenced = [source.setting(FENCE_SETTINGS[0])?, source.setting(FENCE_SETTINGS[1])?];
        set_fence(&source, unfenced.each_ref().map(String::as_str))?;
        let (client, report) = (ctx.client_id(), SharedReport::default());
        Ok(tickets::issue(ctx, state, replies::plain, LONG_MS, |ticket| {
            let request = TakeoverRequest::Begin { ticket, cluster_id, report: report.clone() };
            let (stage, may_be_fenced, is_held) = (TakeoverStage::Opening, false, false);
            self.0.replace(Some(Running {
                ticket,
                client,
                source,
                report,
                stage,
                unfenced,
                may_be_fenced,
                is_held,
            }));
            state.tickets.expect(ticket, move |ctx, host, answer| conclude(ctx, state, host, answer));
            timers::after(ctx, POLL, move |ctx| poll(ctx, state));
            ToRuntime::Takeover(request)
        }))
    }
}

/// The raft thread has made the cluster, or has given up.
fn conclude(ctx: &Ctx, state: &'static Admin, host: &mut dyn roles::Host, answer: Answer) {
    let mut running = state.import.takeover.0.take().expect("a takeover runs until it is answered");
    let answer = match answer {
        Answer::Refused(reason) => Answer::Refused(running.undo(ctx, reason)),
        created => {
            state.import.forget_source();
            state.serving.roles.follow(host, state.founding.feed_port);
            created
        }
    };
    state.tickets.answer(running.ticket, answer);
}

fn poll(ctx: &Ctx, state: &'static Admin) {
    let mut running = state.import.takeover.0.borrow_mut();
    let running = running.as_mut().expect("it is answered only after a commit or an abort");
    let report = running.report.lock().clone();
    let next = match state.tickets.is_awaited(running.ticket) {
        true => running.stage.step(&mut Servers { ctx, state, running }, &report),
        false => Err("its client has left, so nobody would send the writers here".into()),
    };
    match next {
        Ok(TakeoverStage::Committed) => {}
        Ok(stage) => {
            running.stage = stage;
            timers::after(ctx, POLL, move |ctx| poll(ctx, state));
        }
        Err(reason) => {
            let reason = running.undo(ctx, reason);
            log::warn!("RAFT.CLUSTER INIT TAKEOVER is given up: {reason}");
            state.serving.bridge.tell_raft(ToRuntime::Takeover(TakeoverRequest::Abort { reason }));
        }
    }
}

fn set_fence(source: &Remote, [replicas, lag]: [&str; 2]) -> Result<(), String> {
    source.call(&["CONFIG", "SET", FENCE_SETTINGS[0], replicas, FENCE_SETTINGS[1], lag]).map(drop)
}

impl Running {
    /// Lets both servers go on as before. Returns `reason`, with anything that could not be undone.
    fn undo(&mut self, ctx: &Ctx, mut reason: String) -> String {
        if std::mem::take(&mut self.may_be_fenced) {
            if let Err(error) = set_fence(&self.source, self.unfenced.each_ref().map(String::as_str)) {
                reason +=
                    &format!(". The source may still refuse writes ({error}): run {} there", self.remedy());
            }
        }
        if std::mem::take(&mut self.is_held) {
            if let Err(error) = ctx.call(&["CLIENT", "UNPAUSE"]) {
                log::error!("cannot resume clients: {error}");
            }
        }
        reason
    }

    fn remedy(&self) -> String {
        let ([replicas, lag], [own_replicas, own_lag]) = (FENCE_SETTINGS, &self.unfenced);
        format!("CONFIG SET {replicas} {own_replicas} {lag} {own_lag}")
    }
}

struct Servers<'a> {
    ctx: &'a Ctx,
    state: &'static Admin,
    running: &'a mut Running,
}

impl Host for Servers<'_> {
    fn now_ms(&self) -> u64 {
        clock::now_us() / 1000
    }

    fn dump(&mut self, file: &str) -> Result<(), String> {
        let Servers { ctx, state, .. } = *self;
        let master = ctx.call(&["CLIENT", "LIST", "TYPE", "master"])?.text();
        let database = master.split(' ').find_map(|field| field.strip_prefix("db=")?.parse().ok());
        let database = database.ok_or("the link to the source is down")?;
        let (replid, offset) = info::replication_position(ctx)?;
        // The backlog holds the stream until the capture link has asked for it.
        server_settings::size_backlog(ctx, true);
        state.serving.bridge.tell_raft(ToRuntime::Takeover(TakeoverRequest::Forks {
            replid,
            offset,
            database,
        }));
        state.saver.begin(ctx, 0, file, None);
        Ok(())
    }

    fn own_offset(&mut self) -> Result<u64, String> {
        info::replication_position(self.ctx).map(|(_, offset)| offset)
    }

    fn source_offset(&mut self) -> Result<u64, String> {
        self.running.source.info()?.end_of(&info::replication_position(self.ctx)?.0)
    }

    fn is_watched(&mut self) -> Result<bool, String> {
        Ok(import::has_sentinels(self.ctx) || self.running.source.has_sentinels()?)
    }

    fn is_source(&self, host: &str, port: u16) -> bool {
        let (named, source) = (HostPort { host, port }.to_string(), &self.running.source.address);
        let resolve =
            |address: &str| address.to_socket_addrs().map_or(Vec::<SocketAddr>::new(), Iterator::collect);
        named == *source || resolve(&named).iter().any(|address| resolve(source).contains(address))
    }

    fn fence(&mut self) -> Result<(), String> {
        let running = &mut *self.running;
        self.state.import.check_executed(self.ctx)?;
        let address = &running.source.address;
        log::warn!(
            "{address} refuses writes from now on. If no cluster results, run {} there",
            running.remedy()
        );
        running.may_be_fenced = true;
        set_fence(&running.source, FENCE)
    }

    fn hold(&mut self) -> Result<(), String> {
        self.running.is_held = true;
        self.ctx.call(&["CLIENT", "PAUSE", HOLD_MS, "WRITE"]).map(drop)
    }

    fn commit(&mut self) -> Result<(), String> {
        let Servers { ctx, state, .. } = *self;
        state.import.check_executed(ctx)?;
        state.import.cut(ctx, self.running.client)?;
        let (replid, offset) = info::replication_position(ctx)?;
        state.serving.bridge.tell_raft(ToRuntime::Takeover(TakeoverRequest::Commit { replid, offset }));
        Ok(())
    }
}
