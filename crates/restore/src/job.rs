//! The thread that makes a plan, waits for its confirmation, and carries it out.

use crate::auth::Claim;
use crate::command::{Target, Wish};
use crate::files::{Scratch, SpoolFile};
use crate::history::{self, CancelCheck, OwnLog, PERIOD, Past};
use crate::keep_later::{KeepLater, READ_PERIOD};
use crate::leader::Leader;
use crate::mistake::{Mistake, Until, author_line};
use crate::moment::{self, Moment};
use crate::ownership::{Coverage, Moved};
use crate::past::{PAST_FILE, PastServer, Recipe};
use crate::plan::{DELETE_BYTES, Difference, Extent, LeaderInfo, Plan, RESTORE_BYTES, Way};
use crate::platform::{Platform, System};
use crate::receipt::{new_id, undo_command};
use crate::records::{Record, shown};
use crate::retries::Retries;
use crate::stage::{MISSING, SAME};
use crate::state::{KeyList, RestoreState, first_keys};
use crate::step::{Scope, Step};
use crate::undo::{Filling, Recorder, UndoOutcome};
use redisraft_frontend::keyspace::Cursor;
use redisraft_frontend::keyspace::dump::{fingerprint, hash, is_time_series};
use redisraft_frontend::replay::modules::MODULE_TYPE;
use redisraft_frontend::slots::Slots;
use redisraft_model::bridge::{Answer, Bridge, RequestId, ToNode};
use redisraft_model::dataset::blessing;
use redisraft_model::server::capabilities::{Capabilities, Lack, Transfer};
use redisraft_model::server::version::Server;
use redisraft_model::shared_config::CheckedRights;
use redisraft_model::startup::setup::Setup;
use redisraft_net::client::{CallError, RetryPolicy, retry};
use redisraft_storage::log::disk::{Disk, OpenDirectory};
use std::cell::RefCell;
use std::collections::HashSet;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

/// How long a plan can be confirmed.
const VALIDITY: Duration = Duration::from_secs(600);
/// How long a leader is awaited, and a receipt.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The bytes of records in one step. `proto-max-bulk-len` cannot be set below it.
const STEP_BYTES: u64 = 512 << 10;
pub(super) const UNREADABLE: &str = "the leader's reply is malformed";

/// What lives as long as the process.
pub struct Restorer {
    pub(super) bridge: Arc<Bridge>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) log_directory: PathBuf,
    /// The server's `dir`.
    pub(super) home: PathBuf,
    /// What `home` named at the start.
    opened_home: Result<OpenDirectory, String>,
    pub(super) port: u16,
    release: Option<Server>,
    pub(super) platform: Box<dyn Platform>,
    state: Mutex<RestoreState<Sender<RequestId>>>,
}

/// The files and the server of a node.
pub struct Site {
    /// The disk of the log.
    pub disk: Arc<dyn Disk>,
    pub log_directory: PathBuf,
    /// The server's `dir`.
    pub home: PathBuf,
    pub port: u16,
    pub release: Option<Server>,
}

/// What the main thread knows when a plan is asked for.
pub struct Local {
    pub checked_rights: CheckedRights,
    pub recipe: Recipe,
    /// `raft.backup-dir`, which may be empty.
    pub backups: String,
}

impl Restorer {
    /// `tie` makes a program end with the thread that starts it.
    pub fn new(setup: &Setup, bridge: Arc<Bridge>, home: &Path, tie: fn(&mut Command)) -> Arc<Restorer> {
        let Setup { server, server_in_tls, server_release: release, .. } = *setup;
        let system = System { bridge: bridge.clone(), server, server_in_tls, tie };
        let (disk, log_directory) = (setup.disk.clone(), setup.log_directory.clone());
        let site = Site { disk, log_directory, home: home.into(), port: server.port(), release };
        Restorer::on(Box::new(system), site, bridge)
    }

    pub fn on(platform: Box<dyn Platform>, site: Site, bridge: Arc<Bridge>) -> Arc<Restorer> {
        let Site { disk, log_directory, home, port, release } = site;
        Scratch::remove_all(&home, port);
        let opened_home = OpenDirectory::at(&home).map_err(crate::files::failed("open", &home));
        let state = Mutex::default();
        Arc::new(Restorer { bridge, disk, log_directory, home, opened_home, port, release, platform, state })
    }

    pub(super) fn receive<T>(&self, from: &Receiver<T>, timeout: Duration) -> Result<T, RecvTimeoutError> {
        let mut received = None;
        self.platform.wait(timeout, &mut |time| from.recv_timeout(time).map(|it| received = Some(it)))?;
        Ok(received.expect("the wait has succeeded"))
    }

    fn spawn(&self, name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), String> {
        self.platform.spawn(name, Box::new(work)).map_err(|error| format!("cannot start a thread: {error}"))
    }

    /// The directory for the files of restores, unless its path has come to name another one.
    pub(super) fn own_home(&self) -> Result<&Path, String> {
        let home = self.opened_home.as_ref().map_err(String::clone)?;
        home.check().map_err(|displaced| format!("{displaced}; restart this server, or ask another node"))?;
        Ok(home.path())
    }

    fn state(&self) -> MutexGuard<'_, RestoreState<Sender<RequestId>>> {
        self.state.lock().expect("no holder of this lock can panic")
    }

    /// The text, and whether it names keys.
    pub fn status(&self) -> (String, bool) {
        let state = self.state();
        (state.status(), state.has_plan())
    }

    /// One page of the keys that the last plan or restore has left unchanged.
    pub fn kept(&self, offset: usize) -> Result<KeyList, String> {
        self.state().kept(offset)
    }

    pub fn cancel(&self) -> Result<(), String> {
        self.state().cancel()
    }

    /// Answers `request_id` with the plan, when it is made.
    pub fn plan(self: &Arc<Self>, wish: Wish, local: Local, request_id: RequestId) {
        let begin = || {
            let random = || self.platform.random();
            let id = new_id(random()?, wish.until.is_some());
            let token = u128::from(random()?) << 64 | u128::from(random()?);
            self.state().begin(&id)?;
            let claim = Claim {
                id: id.clone(),
                checked_rights: local.checked_rights.clone(),
                is_confirmed: false,
                token,
            };
            let job = Job { node: self.clone(), claim };
            self.spawn("raft-restore", move || job.run(wish, local, request_id))
                .inspect_err(|reason| self.state().end(&id, reason))
        };
        if let Err(reason) = begin() {
            self.bridge.answer(request_id, Answer::Refused(reason));
        }
    }

    /// Answers `request_id` with the outcome, when it is known.
    pub fn confirm(&self, id: &str, user: &[u8], request_id: RequestId) {
        match self.state().confirm(id, user) {
            Ok(worker) => worker.send(request_id).expect("a worker waits as long as its plan is on offer"),
            Err(reason) => self.bridge.answer(request_id, Answer::Refused(reason)),
        }
    }
}

struct Job {
    node: Arc<Restorer>,
    claim: Claim,
}

impl Drop for Job {
    /// Takes the job token back, unless the next job has replaced it.
    fn drop(&mut self) {
        let state = self.node.state();
        if state.is_idle() {
            self.node.bridge.tell_raft(ToNode::Vouch(String::new()));
        }
    }
}

/// A plan with all that carrying it out needs.
struct Prepared {
    plan: Plan,
    lines: Vec<String>,
    pattern: Option<Vec<u8>>,
    /// A file without a name.
    records: File,
    length: u64,
    /// Empty if the functions stay.
    functions: Vec<u8>,
    retries: Vec<Retries>,
    /// The map of slots of the past; empty if it had none.
    map: Vec<u8>,
    /// The slots whose keys stay as they are.
    left_out: Slots,
    keep_later: Option<RefCell<KeepLater>>,
}

impl Job {
    fn run(mut self, wish: Wish, local: Local, request_id: RequestId) {
        let prepared = match self.prepare(wish, &local) {
            Ok(prepared) => prepared,
            Err(reason) => return self.end(request_id, Err(reason)),
        };
        self.publish_kept(&prepared);
        let (worker, confirmation) = channel();
        let text = format!(
            "{}\nNothing has changed yet. To go on, send this to the same node within {} minutes:\nRAFT.RESTORE CONFIRM {}",
            prepared.lines.join("\n"),
            VALIDITY.as_secs() / 60,
            self.claim.id
        );
        if !self.node.state().offer(&self.claim.id, local.checked_rights.user.clone(), worker, &text) {
            return self.end(request_id, Err(CANCELLED.into()));
        }
        self.node.bridge.answer(request_id, Answer::Text(text));
        let confirmed = self.await_confirmation(&prepared, &confirmation).or_else(|_| {
            self.node.state().expire(&self.claim.id);
            confirmation.recv()
        });
        let Ok(request_id) = confirmed else { return };
        log::warn!(
            "restore {} is confirmed by user {}: {}",
            self.claim.id,
            shown(&local.checked_rights.user),
            prepared.lines[..3].join("; ")
        );
        self.claim.is_confirmed = true;
        let outcome = self.carry_out(&prepared);
        self.publish_kept(&prepared);
        let (Ok(text) | Err(text)) = &outcome;
        log::warn!("restore {}: {}", self.claim.id, text.replace('\n', "; "));
        self.end(request_id, outcome);
    }

    fn await_confirmation(
        &self,
        prepared: &Prepared,
        from: &Receiver<RequestId>,
    ) -> Result<RequestId, RecvTimeoutError> {
        let period = if prepared.keep_later.is_some() { READ_PERIOD } else { VALIDITY };
        let end = self.node.platform.now() + VALIDITY;
        loop {
            match self.node.receive(from, period) {
                Err(RecvTimeoutError::Timeout) if self.node.platform.now() < end => {
                    self.follow_log(&prepared.keep_later)
                }
                outcome => return outcome,
            }
        }
    }

    fn follow_log(&self, keep_later: &Option<RefCell<KeepLater>>) {
        keep_later.iter().for_each(|it| it.borrow_mut().read_if_due(&|| self.check()));
    }

    fn publish_kept(&self, prepared: &Prepared) {
        if let Some(keep_later) = &prepared.keep_later {
            let keys = first_keys(&keep_later.borrow().kept);
            self.node.state().set_kept(&self.claim.id, keys);
        }
    }

    fn end(&self, request_id: RequestId, outcome: Result<String, String>) {
        let outcome = outcome.map_err(|reason| reason.replace(char::is_control, " "));
        self.node
            .state()
            .end(&self.claim.id, &outcome.clone().unwrap_or_else(|reason| format!("failed: {reason}")));
        self.node.bridge.answer(request_id, outcome.map_or_else(Answer::Refused, Answer::Text));
    }

    fn check(&self) -> Result<(), String> {
        redisraft_storage::halt::pass();
        self.node.state().wants(&self.claim.id).then_some(()).ok_or_else(|| CANCELLED.into())
    }

    fn report(&self, text: &str) {
        self.node.state().report(&self.claim.id, text);
    }

    /// The job token is sent anew each time, as a frame may be lost. The state's lock keeps those of two jobs in order.
    fn announce(&self) {
        let state = self.node.state();
        if state.wants(&self.claim.id) {
            self.node.bridge.tell_raft(ToNode::Vouch(self.claim.job_token()));
        }
    }

    fn leader(&self) -> Leader<'_> {
        Leader::new(&self.node, &self.claim)
    }

    /// Runs a step that may be repeated, with whichever node leads.
    fn insist(&self, leader: &mut Leader, step: &Step) -> Result<Vec<u8>, String> {
        let policy = RetryPolicy { timeout: TIMEOUT, pause: PERIOD, retries: CallError::is_transient };
        let attempt = || {
            self.check()?;
            if !leader.is_connected() {
                self.announce();
            }
            leader.step(step)
        };
        Ok(retry(policy, &*self.node.platform, attempt)?)
    }

    /// The values are dumps of this node's server, and a follower stops at one that it cannot read.
    fn check_members(&self) -> Result<(), String> {
        let own = Capabilities::of_release(self.node.release);
        for member in &self.node.bridge.status().members {
            let lack = Capabilities::of_release(member.server).lack(&own, Transfer::Commands);
            if let Some(Lack::Release { own: other, source }) = lack {
                return Err(format!(
                    "node {} runs {other}, which may not read the values of this node's {source}: ask that node",
                    member.id
                ));
            }
        }
        Ok(())
    }

    /// Writes the input file of the second server. The returned `Past` has the pattern that applies.
    fn read_past(
        &self,
        wish: &Wish,
        local: &Local,
        scratch: &Scratch,
    ) -> Result<(Past, Option<RefCell<KeepLater>>), String> {
        let (node, check): (_, CancelCheck) = (&self.node, &|| self.check());
        match wish.until {
            Some(Until::Time(last)) if last > node.platform.wall_clock() => {
                return Err(format!("UNTIL {} has not come yet", moment::local(last)));
            }
            _ => self.report("The past is being read."),
        }
        let log = wish.until.map(|_| OwnLog::open(node)).transpose()?;
        let mut input = SpoolFile::create(scratch.0.join(PAST_FILE), false)?;
        let mut past = history::write(node, wish, &local.backups, &mut input, check)?;
        input.finish()?;
        wish.check_undo()?;
        if let (Some(own), Some(_)) = (&past.pattern, &wish.pattern) {
            return Err(format!("that restore was for {}, and so is its undo: leave MATCH out", shown(own)));
        }
        past.pattern = past.pattern.or(wish.pattern.clone());
        let Some((until, log)) = wish.until.zip(log) else { return Ok((past, None)) };
        let start =
            past.cut.ok_or("that moment is of an earlier cluster with this id: leave KEEP-LATER out")?;
        self.report("The writes since the mistake are being read.");
        let mistake = Mistake::new(start, until, past.pattern.as_deref());
        Ok((
            past,
            Some(KeepLater::begin(node, &local.backups, log, mistake, wish.beside.clone(), check)?.into()),
        ))
    }

    fn prepare(&self, mut wish: Wish, local: &Local) -> Result<Prepared, String> {
        self.check_members()?;
        let scratch = Scratch::new(self.node.own_home()?, self.node.port, &self.claim.id)?;
        let (Past { lines, pattern, spared, author, expired, .. }, keep_later) =
            self.read_past(&wish, local, &scratch)?;
        let (node, check): (_, CancelCheck) =
            (&self.node, &|| self.check().map(|()| self.follow_log(&keep_later)));
        let mut leader = self.leader();
        let mut ask = |step: &Step| self.insist(&mut leader, step);
        let databases = LeaderInfo::decode(&ask(&Step::LeaderInfo)?).ok_or(UNREADABLE)?.databases;
        self.report("A second server is loading the past.");
        let mut records = SpoolFile::create(scratch.0.join("records"), false)?;
        let mut server = PastServer::new(node.platform.load_past(&scratch.0, &local.recipe, check)?);
        drop(scratch);
        if let Target::Moment(Moment::BeforeWrite { database, key, counts_expiry }) = &mut wish.target
            && !expired.is_empty()
            && !server.has_any(*database, key, &expired)?
        {
            // No client has caused that expiry, so the write before it is meant.
            *counts_expiry = false;
            drop((server, records, leader, keep_later));
            return self.prepare(wish, local);
        }
        let past_map = server.map()?;
        let map = past_map.as_ref().map_or(Vec::new(), |map| map.encode());
        let moved = Moved::decode(&ask(&Step::Slots { map: &map })?).ok_or(UNREADABLE)?;
        let coverage = Coverage::new(past_map, moved, &spared);

        self.report("The past is being compared with the present.");
        let mut comparison = Comparison::default();
        let mut retries = server.export(pattern.as_deref().unwrap_or(b"*"), |batch| {
            let batch =
                &Vec::from_iter(batch.iter().copied().filter(|(it, _)| coverage.has(it.database, it.key)));
            if let Some(keep_later) = &keep_later {
                check()?;
                return keep_later.borrow_mut().add(batch, (&mut records, &mut comparison), &mut ask);
            }
            let mut bytes = Vec::new();
            batch.iter().for_each(|(record, _)| record.encode(&mut bytes));
            check().and_then(|()| records.write(&bytes))?;
            comparison.add_past(batch, databases, &mut ask)
        })?;
        let mut functions =
            if pattern.is_none() && keep_later.is_none() { server.functions()? } else { Vec::new() };
        drop(server);
        let leader_info = LeaderInfo::decode(&ask(&Step::LeaderInfo)?).ok_or(UNREADABLE)?;
        let advice = if let Some(mut keep_later) = keep_later.as_ref().map(RefCell::borrow_mut) {
            let mut ask_once = |step: &Step| self.check().and_then(|()| Ok(leader.step(step)?));
            keep_later.add_created(
                (pattern.as_deref(), &coverage),
                (&mut records, &mut comparison),
                &mut ask_once,
            )?;
            let changed = &keep_later.mistake.changed;
            comparison.difference.extent = if changed.is_flush() { Extent::Flush } else { Extent::Writes };
            retries.retain(|retries| changed.has_database(retries.database));
            keep_later.describe()
        } else {
            for database in leader_info.sizes.keys() {
                comparison.add_present(*database, pattern.as_deref(), &coverage.left_out, &mut ask)?;
            }
            comparison.add_functions(&mut functions, &mut ask)?;
            let is_flush = wish.target == Target::Moment(Moment::BeforeFlush);
            is_flush.then(|| author_line(author.as_deref())).into_iter().chain([wish.advice()]).collect()
        };
        let mut difference = comparison.difference;
        difference.databases.extend(retries.iter().map(|retries| retries.database));
        let plan = difference.plan(&leader_info, pattern.is_none() && coverage.is_whole(), wish.way)?;
        let mut changes = difference.describe(&plan, pattern.as_deref());
        changes.splice(1..1, coverage.describe());
        let lines = [lines, changes, advice].concat();
        Ok(Prepared {
            plan,
            lines,
            pattern,
            length: records.length,
            records: records.finish()?,
            functions,
            retries,
            map,
            left_out: coverage.left_out,
            keep_later,
        })
    }

    fn carry_out(&self, prepared: &Prepared) -> Result<String, String> {
        let (id, unchanged) = (&self.claim.id, |reason: String| format!("nothing was restored: {reason}"));
        self.check_members().map_err(unchanged)?;
        self.report("The present is being saved, for an undo.");
        let recorder = Recorder::begin(&self.node, id, &|| self.check()).map_err(unchanged)?;
        let filling = Arc::new(OnceLock::new());
        let (is_over, recorded) = (Arc::new(AtomicBool::new(false)), Arc::new(OnceLock::new()));
        let (own_id, left_out, must_end, outcome) =
            (id.clone(), filling.clone(), is_over.clone(), recorded.clone());
        let goes_on = move || match must_end.load(Ordering::Relaxed) {
            true => Err("its receipt has not reached this node".into()),
            false => Ok(()),
        };
        let record = move || drop(outcome.set(recorder.finish(&own_id, &left_out, &goes_on)));
        self.node.spawn("raft-undo", record).map_err(unchanged)?;
        let mut has_committed = false;
        let sent = self.send(prepared, &filling, &|| recorded.get().is_some(), &mut has_committed);
        // U3: whichever receipt comes first is the outcome.
        let is_decided = sent.is_ok() || self.insist(&mut self.leader(), &Step::End { id }).is_ok();
        let (platform, since) = (&self.node.platform, self.node.platform.now());
        loop {
            if let Some(outcome) = recorded.get() {
                return conclude(id, sent, has_committed, outcome.clone());
            }
            let is_awaited = (is_decided || has_committed) && platform.now() - since < TIMEOUT;
            is_over.store(!is_awaited, Ordering::Relaxed);
            platform.sleep(PERIOD / 10);
        }
    }

    /// Returns the leader's summary. `has_committed` is set once the transaction may have reached it.
    fn send(
        &self,
        prepared: &Prepared,
        filling: &OnceLock<Filling>,
        has_no_undo: &dyn Fn() -> bool,
        has_committed: &mut bool,
    ) -> Result<String, String> {
        let Prepared {
            plan, pattern, records, length, functions, retries, map, left_out, keep_later, ..
        } = prepared;
        self.follow_log(keep_later);
        let mut leader = self.leader();
        let moved = Moved::decode(&self.insist(&mut leader, &Step::Slots { map })?).ok_or(UNREADABLE)?;
        moved.check_left_out(left_out)?;
        // All further steps must take this connection, so the first error ends them.
        let spares = plan.spares.iter().map(|(database, spare)| [*database, *spare]).collect();
        let scope = Scope::new(pattern.as_deref(), plan.way == Way::Swap);
        leader.step(&Step::Begin { id: &self.claim.id, scope, spares })?;
        if let Some(keep_later) = keep_later {
            keep_later.borrow().announce(&mut leader)?;
        }
        if let Some(log) = (plan.way == Way::Swap).then(|| OwnLog::open(&self.node).ok()).flatten() {
            filling
                .get_or_init(|| Filling { spares: plan.spares.values().copied().collect(), after: log.last });
        }
        let mut piece = Vec::new();
        for offset in (0..*length).step_by(STEP_BYTES as usize).take_while(|_| !has_no_undo()) {
            self.report(&format!("{} % of the past were sent to the leader.", offset * 100 / length));
            piece.resize(STEP_BYTES.min(length - offset) as usize, 0);
            records
                .read_exact_at(&mut piece, offset)
                .map_err(|error| format!("cannot read the plan's file: {error}"))?;
            leader.step(&Step::Add(&piece))?;
            self.follow_log(keep_later);
        }
        for retries in retries {
            leader.step(&retries.step())?;
        }
        if let Some(keep_later) = keep_later {
            keep_later.borrow_mut().hand_over(&mut leader, &|| self.check())?;
        }
        if has_no_undo() {
            return Err("the present cannot be saved for an undo".into()); // U4
        }
        self.report("The leader is executing the transaction.");
        *has_committed = true;
        let summary =
            leader.step(&Step::Commit { length: *length, functions, map, left_out: left_out.clone() })?;
        Ok(match keep_later {
            Some(keep_later) => keep_later.borrow_mut().conclude(&summary),
            None => String::from_utf8_lossy(&summary).into(),
        })
    }
}

const CANCELLED: &str = "the plan was cancelled";

/// The reply to a confirmation, from what the leader has said and what the log says.
fn conclude(
    id: &str,
    sent: Result<String, String>,
    has_committed: bool,
    outcome: Result<UndoOutcome, String>,
) -> Result<String, String> {
    let command = undo_command(id);
    let done = |summary: &str, kept: Result<(), String>| {
        let undo = kept.map_or_else(
            |reason| format!("This node could not save the state before it ({reason}). While a log has it, this undoes it:"),
            |()| "To undo it, send this to the same node:".into(),
        );
        Ok(format!("restored: {summary}\n{undo}\n{command}"))
    };
    match (sent, outcome) {
        (sent, Ok(UndoOutcome::Done(kept))) => {
            done(&sent.unwrap_or("the leader's reply was lost, but the log has it".into()), kept)
        }
        (Ok(summary), Ok(UndoOutcome::Abandoned)) => {
            done(&summary, Err("a client has imitated its receipt".into()))
        }
        (Ok(summary), Err(reason)) => done(&summary, Err(reason)),
        (Err(reason), Ok(UndoOutcome::Abandoned)) => Err(format!("nothing was restored: {reason}")),
        (Err(reason), Err(other)) if !has_committed => {
            Err(format!("nothing was restored: {reason}; {other}"))
        }
        (Err(reason), Err(other)) => Err(format!(
            "it is not known whether all or nothing was restored: {reason}; {other}. {command} makes a plan only if all was"
        )),
    }
}

pub(super) type Ask<'a> = &'a mut dyn FnMut(&Step) -> Result<Vec<u8>, String>;

/// Asks the leader how the past differs, a few keys at a time.
#[derive(Default)]
pub(super) struct Comparison {
    pub difference: Difference,
    /// The databases and the hashes of the keys that are counted.
    seen: HashSet<(u32, u64)>,
}

impl Comparison {
    fn add_past(&mut self, batch: &[(Record, u64)], databases: u32, ask: Ask) -> Result<(), String> {
        self.difference.databases.extend(batch.first().map(|(record, _)| record.database));
        // The plan refuses a database that the leader lacks.
        let is_new = |(record, _): &&(Record, u64)| {
            record.database < databases && self.seen.insert((record.database, hash(record.key)))
        };
        let (batch, mut bytes): (Vec<_>, _) = (batch.iter().filter(is_new).collect(), Vec::new());
        batch.iter().for_each(|(record, _)| {
            Record { value: &fingerprint(record.value), ..*record }.encode(&mut bytes)
        });
        let verdicts = if batch.is_empty() { Vec::new() } else { ask(&Step::Compare { records: &bytes })? };
        for ((record, memory), verdict) in batch.into_iter().zip(verdicts) {
            self.count(record, *memory, verdict);
        }
        Ok(())
    }

    /// Adds a key of the past to the counts of the plan. `verdict` is the result of the leader's comparison.
    pub fn count(&mut self, Record { database, key, value, .. }: &Record, memory: u64, verdict: u8) {
        self.difference.has_module_values |= blessing::split(value).0[0] == MODULE_TYPE;
        if verdict != SAME && is_time_series(value) {
            self.difference.time_series.add(*database, key, 0, 0);
        }
        let keys = match verdict {
            SAME => &mut self.difference.unchanged,
            MISSING => &mut self.difference.brought_back,
            _ => &mut self.difference.overwritten,
        };
        keys.add(*database, key, (key.len() + value.len()) as u64 + RESTORE_BYTES, memory);
    }

    /// Compares the past's functions with the leader's. Empties `functions` if the leader cannot load functions.
    fn add_functions(&mut self, functions: &mut Vec<u8>, ask: Ask) -> Result<(), String> {
        let present = ask(&Step::Functions)?;
        if present.is_empty() {
            functions.clear();
        }
        self.difference.functions_differ = !functions.is_empty() && present != fingerprint(functions);
        Ok(())
    }

    fn add_present(
        &mut self,
        database: u32,
        pattern: Option<&[u8]>,
        left_out: &Slots,
        ask: Ask,
    ) -> Result<(), String> {
        let mut list = |cursor: u64| {
            let (scope, left_out) = (Scope::new(pattern, false), left_out.clone());
            let reply = ask(&Step::List { database, cursor, scope, left_out })?;
            let (next, names) = reply.split_first_chunk().ok_or(UNREADABLE)?;
            Ok::<_, String>((u64::from_le_bytes(*next), names.to_vec()))
        };
        let mut cursor = Cursor::START;
        while let Some(names) = cursor.advance(&mut list)? {
            for Record { key, expiry: length, value, .. } in Record::decode_all(&names)?.0 {
                if self.seen.insert((database, u64::from_le_bytes(value.try_into().map_err(|_| UNREADABLE)?)))
                {
                    self.difference.deleted.add(database, key, length + DELETE_BYTES, 0);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_says_nothing_only_if_that_is_certain() {
        let lost = || Err("lost".to_string());
        let said = |has_committed, outcome| {
            conclude("7", lost(), has_committed, outcome).unwrap_or_else(|reason| reason)
        };
        assert!(said(true, Ok(UndoOutcome::Done(Ok(())))).starts_with("restored"));
        assert!(said(true, Ok(UndoOutcome::Abandoned)).starts_with("nothing"));
        assert!(said(false, Err("silence".into())).starts_with("nothing"));
        assert!(said(true, Err("silence".into())).starts_with("it is not known"));
    }
}
