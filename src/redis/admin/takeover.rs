//! Carries out `RAFT.CLUSTER INIT TAKEOVER` on the source and on this server. `admin/takeover.rs` decides when.

use super::requests::LONG_MS;
use crate::redis::admin::import::{self, Remote};
use crate::redis::admin::this_server::ThisServer;
use crate::redis::admin::{Admin, founding, replies, requests};
use crate::redis::config::server_settings;
use crate::redis::sys::api::{Ctx, Done, info, timers};
use crate::redis::sys::internals::symbols;
use redisraft_admin::fence::{self, MinReplicas, SAVE};
use redisraft_admin::import::Source;
use redisraft_admin::retirement::{self, Retirement};
use redisraft_admin::takeover::{Host, TakeoverStage};
use redisraft_frontend::keyspace::Commands;
use redisraft_frontend::roles;
use redisraft_frontend::slots::{DATABASE, KEY};
use redisraft_groups::takeover::Fenced;
use redisraft_model::bridge::takeover::{SharedReport, TakeoverRequest};
use redisraft_model::bridge::{Answer, RequestId, ToRuntime};
use redisraft_model::cluster::address::HostPort;
use redisraft_model::time::clock;
use redisraft_net::client::Client;
use redisraft_resp::Reply;
use std::cell::RefCell;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

const POLL: Duration = Duration::from_millis(2);
/// The longest pause of this server. If it ends early, keys may expire, and the server then loads its dataset anew.
const HOLD_MS: &str = "60000";
/// The timeout after the coordinator's `COMMIT`. It is long, because giving up then would only prolong the fence.
const COMMIT_MS: u64 = 50_000;

#[derive(Default)]
pub struct Takeover {
    running: RefCell<Option<Running>>,
    /// The client of the last takeover, and the reason why that takeover failed.
    failure: RefCell<Option<(u64, String)>>,
}

struct Running {
    request_id: RequestId,
    /// The connection of the administrator, or of the coordinator.
    client: u64,
    source: Remote,
    report: SharedReport,
    stage: TakeoverStage,
    kind: Kind,
    may_be_fenced: bool,
    /// The result of saving the fence, once that was tried.
    saved: Option<Result<(), String>>,
    is_held: bool,
    has_sentinels: bool,
}

enum Kind {
    /// `INIT TAKEOVER` of a single master. `unfenced` has the source's settings from before the fence, and
    /// `run_id` names the source's process.
    Alone { unfenced: MinReplicas, run_id: String },
    /// The takeover of one master of a Redis Cluster. `map` is the map that was put into the dataset.
    Coordinated { map: Vec<u8> },
}

impl Takeover {
    pub fn is_running(&self) -> bool {
        self.running.borrow().is_some()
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
        info.check_whole()?;
        info.end_of(&info::replication_position(ctx)?.0)?;
        info.check_takeover()?;
        // Missing rights show now, and not after the dump.
        let ask =
            |words: &[&str]| source.client.ask(&source.address, words).map_err(|error| error.to_string());
        Retirement::of_master(source.has_sentinels()?).check(&source.address, ask)?;
        let unfenced = MinReplicas::read(|name| source.setting(name))?;
        configure(&source, unfenced)?;
        let kind = Kind::Alone { unfenced, run_id: info.run_id().into() };
        Ok(requests::block(ctx, state, replies::plain, LONG_MS, |request_id| {
            Running::new(ctx, request_id, source, kind).start(ctx, state, cluster_id)
        }))
    }

    /// Begins this node's part of a coordinated takeover, which founds a cluster with `map`. The caller is the
    /// coordinator.
    pub fn begin_coordinated(&self, ctx: &Ctx, state: &'static Admin, map: Vec<u8>) -> Result<(), String> {
        let source = state.import.live_source(ctx)?;
        founding::check_no_child(ctx)?;
        // A replica passes on only its master's stream, so this key gets into the dump but into no log entry.
        ThisServer { ctx, state }.call(DATABASE as u32, &[b"SET", KEY, &map])?;
        Running::new(ctx, state.pending_requests.number(), source, Kind::Coordinated { map })
            .start(ctx, state, None);
        Ok(())
    }

    /// The offset up to which the stream is durable. Returns `None` unless the takeover is waiting for the calling
    /// coordinator.
    pub fn logged(&self, ctx: &Ctx, state: &Admin) -> Option<u64> {
        let running = self.running.borrow();
        let running = running
            .as_ref()
            .filter(|it| it.client == ctx.client_id() && it.check_wanted(ctx, state).is_ok())?;
        let report = running.report.lock();
        (running.stage == TakeoverStage::Logging && report.failure.is_none()).then_some(report.durable)
    }

    /// Continues the takeover after the coordinator has fenced the source at `offset`. From here on, the takeover does
    /// not depend on the coordinator's connection.
    pub fn go_on(&self, offset: u64) {
        let stage = TakeoverStage::Fenced { offset, until_ms: clock::now_us() / 1000 + COMMIT_MS };
        self.running.borrow_mut().iter_mut().for_each(|running| running.stage = stage);
    }

    /// Why the takeover of the calling client has failed.
    pub fn failure(&self, ctx: &Ctx) -> Option<String> {
        self.failure.borrow().clone().filter(|(client, _)| *client == ctx.client_id()).map(|it| it.1)
    }
}

/// The raft thread has made the cluster, or has given up.
fn conclude(ctx: &Ctx, state: &'static Admin, host: &mut dyn roles::Host, answer: Answer) {
    let mut running = state.takeover.running.take().expect("a takeover runs until it is answered");
    let request_id = running.request_id;
    let answer = match answer {
        Answer::Refused(reason) => Answer::Refused(running.undo(ctx, state, reason)),
        created => {
            running.leave_source();
            state.import.forget_source();
            state.serving.roles.follow(host, state.founding.feed_port);
            created
        }
    };
    state.pending_requests.answer(request_id, answer);
}

fn poll(ctx: &Ctx, state: &'static Admin) {
    let mut running = state.takeover.running.borrow_mut();
    let running = running.as_mut().expect("it is answered only after a commit or an abort");
    let report = running.report.lock().clone();
    let next = running
        .check_wanted(ctx, state)
        .and_then(|()| running.stage.step(&mut Servers { ctx, state, running }, &report));
    match next {
        Ok(TakeoverStage::Committed) => running.stage = TakeoverStage::Committed,
        Ok(stage) => {
            running.stage = stage;
            timers::after(ctx, POLL, move |ctx| poll(ctx, state));
        }
        Err(reason) => {
            let reason = running.undo(ctx, state, reason);
            let is_alone = matches!(running.kind, Kind::Alone { .. });
            let command = if is_alone { "RAFT.CLUSTER INIT TAKEOVER" } else { "this node's takeover" };
            log::warn!("{command} is given up: {reason}");
            state.serving.bridge.tell_raft(ToRuntime::Takeover(TakeoverRequest::Abort { reason }));
        }
    }
}

/// Runs on a thread, because this server may be among the replicas, and a silent one must not delay the first write.
fn retire_replicas(retirement: Retirement, master: Source, client: Client) {
    let ask =
        move |address: &str, words: &[&str]| client.ask(address, words).map_err(String::from)?.into_result();
    let work = move || retirement.carry_out_below(&master, ask).iter().for_each(|line| log::warn!("{line}"));
    if let Err(error) = redisraft_threads::spawn("raft-fence", work) {
        log::warn!("{}", retirement::stale("each old replica", &error.to_string()));
    }
}

fn configure(source: &Remote, values: MinReplicas) -> Result<(), String> {
    source.call(&values.command().iter().map(String::as_str).collect::<Vec<_>>()).map(drop)
}

impl Running {
    fn new(ctx: &Ctx, request_id: RequestId, source: Remote, kind: Kind) -> Running {
        let (client, report, stage) = (ctx.client_id(), SharedReport::default(), TakeoverStage::Opening);
        Running {
            request_id,
            client,
            source,
            report,
            stage,
            kind,
            may_be_fenced: false,
            saved: None,
            is_held: false,
            has_sentinels: false,
        }
    }

    fn start(self, ctx: &Ctx, state: &'static Admin, cluster_id: Option<String>) {
        let (request_id, report, takeover) = (self.request_id, self.report.clone(), &state.takeover);
        takeover.failure.take();
        takeover.running.replace(Some(self));
        state
            .pending_requests
            .expect(request_id, move |ctx, host, answer| conclude(ctx, state, host, answer));
        timers::after(ctx, POLL, move |ctx| poll(ctx, state));
        state.serving.bridge.tell_raft(ToRuntime::Takeover(TakeoverRequest::Begin {
            request_id,
            cluster_id,
            report,
        }));
    }

    /// Checks that somebody still waits for this takeover, and that the dataset still has its map.
    fn check_wanted(&self, ctx: &Ctx, state: &Admin) -> Result<(), String> {
        let is_decided = matches!(self.stage, TakeoverStage::Fenced { .. } | TakeoverStage::Held { .. });
        match &self.kind {
            Kind::Alone { .. } if !state.pending_requests.is_awaited(self.request_id) => {
                Err("its client has left, so nobody would send the writers here".into())
            }
            Kind::Coordinated { .. } if !is_decided && !symbols::is_connected(self.client) => {
                Err("RAFT.GROUP FORM has ended, or its node has failed".into())
            }
            Kind::Coordinated { map } if ctx.string_of(DATABASE, KEY).as_ref() != Some(map) => {
                Err(format!("{} was flushed or copied anew meanwhile", self.source.address))
            }
            _ => Ok(()),
        }
    }

    /// Saves the fence of a single master, and checks that the master has kept the fence until then.
    fn save_fence(&mut self) -> Result<(), String> {
        let Kind::Alone { run_id, .. } = &self.kind else { return Ok(()) };
        let source = &self.source;
        let reply = source.client.ask(&source.address, &SAVE).map_err(|error| error.to_string());
        self.saved = Some(reply.and_then(|reply| match reply {
            Reply::Error(error) => Err(format!("it refuses CONFIG REWRITE: {error}")),
            _ => Ok(()),
        }));
        match MinReplicas::read(|name| source.setting(name))?.is_fence() && source.info()?.run_id() == run_id
        {
            true => Ok(()),
            false => Err(format!("{} has restarted or been configured meanwhile", source.address)),
        }
    }

    /// Retires a single master that was taken over, and its replicas, and begins to watch the master. The coordinator
    /// does that for the nodes of a Redis Cluster.
    fn leave_source(self) {
        let (Kind::Alone { run_id, unfenced }, source) = (self.kind, self.source) else { return };
        let (address, retirement) = (source.address.clone(), Retirement::of_master(self.has_sentinels));
        let saved = self.saved.expect("the fence is saved before the commit");
        let undo = format!("REPLICAOF NO ONE, {}", unfenced.way_back());
        // A retired master may drop its replicas, so they are listed first.
        let retired = source.info().and_then(|master| {
            retire_replicas(retirement, master, source.client.clone());
            retirement.carry_out(&address, &undo, |words| source.call(words))
        });
        if let Err(reason) = &retired {
            log::warn!("{}", retirement::stale(&address, reason));
        }
        if let Err(reason) = saved.and_then(|()| retired.map_or(Ok(()), |()| source.call(&SAVE).map(drop))) {
            log::warn!("{}", fence::unsaved(&address, &reason));
        }
        Fenced { address, run_id, node_id: None, retirement }.watch(source.client);
    }

    /// Gives a single master its former settings back, in its configuration file too.
    fn lift_fence(&mut self, unfenced: MinReplicas) -> Result<(), String> {
        configure(&self.source, unfenced)?;
        let Some(saved) = self.saved.take() else { return Ok(()) };
        // A save whose reply was lost may also have written the file, so the file is saved again in any case.
        let saved_again = self.source.call(&SAVE).map(drop);
        saved.map_or(Ok(()), |()| saved_again)
    }

    /// Returns both servers to their state before the takeover. Returns `reason`, followed by anything that could not
    /// be undone.
    fn undo(&mut self, ctx: &Ctx, state: &Admin, mut reason: String) -> String {
        if std::mem::take(&mut self.is_held)
            && let Err(error) = ctx.call(&["CLIENT", "UNPAUSE"])
        {
            log::error!("cannot resume clients: {error}");
        }
        match self.kind {
            Kind::Alone { unfenced, .. } if std::mem::take(&mut self.may_be_fenced) => {
                if let Err(error) = self.lift_fence(unfenced) {
                    reason +=
                        &format!(". The source may still refuse writes ({error}): {}", unfenced.way_back());
                }
            }
            Kind::Alone { .. } => {}
            Kind::Coordinated { .. } => {
                // Abandon the dump, because a repeated `FORM` has to wait until the dump's child process has ended.
                state.saver.abandon();
                ctx.in_database(DATABASE, || ctx.delete_locally(KEY));
                state.takeover.failure.replace(Some((self.client, reason.clone())));
            }
        }
        reason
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

    fn is_coordinated(&self) -> bool {
        matches!(self.running.kind, Kind::Coordinated { .. })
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
        self.running.has_sentinels =
            import::has_sentinels(self.ctx) || self.running.source.has_sentinels()?;
        Ok(self.running.has_sentinels)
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
        let Kind::Alone { unfenced, .. } = running.kind else { unreachable!("the coordinator fences") };
        let address = &running.source.address;
        log::warn!("{address} refuses writes from now on. If no cluster results, {}", unfenced.way_back());
        running.may_be_fenced = true;
        configure(&running.source, MinReplicas::fence(0))
    }

    fn hold(&mut self) -> Result<(), String> {
        self.running.is_held = true;
        self.ctx.call(&["CLIENT", "PAUSE", HOLD_MS, "WRITE"]).map(drop)
    }

    fn commit(&mut self) -> Result<(), String> {
        let Servers { ctx, state, .. } = *self;
        state.import.check_executed(ctx)?;
        self.running.save_fence()?;
        state.import.cut(ctx, self.running.client)?;
        let (replid, offset) = info::replication_position(ctx)?;
        state.serving.bridge.tell_raft(ToRuntime::Takeover(TakeoverRequest::Commit { replid, offset }));
        Ok(())
    }
}
