//! The raft thread's part of `RAFT.CLUSTER INIT TAKEOVER`, whose steps are in `admin/takeover.rs`.
//!
//! The server's dump becomes the snapshot of entry 1. The source's stream since the fork is read from the local server
//! over the capture link, and becomes the entries from 2 on. Until both are complete the directory holds the file
//! [`UNFINISHED`], and a node that starts sets such a directory aside. Removing that file is the commit point.

mod tail;

use super::Runtime;
use super::snapshots::Worker;
use super::start::{self, first_draft};
use crate::limits::MAX_UNWRITTEN_BYTES;
use crate::snapshots::dump_name;
use crate::{Fatal, World};
use redisraft_model::bridge::findings::RestartRisk;
use redisraft_model::bridge::takeover::{Report, SharedReport, TakeoverRequest};
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_model::startup::setup::Setup;
use redisraft_storage::log::disk::{Disk, Mode};
use redisraft_storage::log::{HardState, Log, LogError, Options, WriteRequest};
use redisraft_storage::snapshot::{Done, Draft, Job, Store};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
pub use tail::HELLO_CHANNEL;
use tail::Tail;

/// Its prefix makes it move with the log when that is set aside.
const UNFINISHED: &str = "snapshot-unfinished";

pub(super) struct Takeover {
    request_id: RequestId,
    report: Report,
    shared: SharedReport,
    /// `None` if they could not be made.
    files: Option<Files>,
    tail: Option<Tail>,
    /// The server's child is writing the dump. An abort waits for it, or a later `INIT` could take that dump for its own.
    is_dumping: bool,
    aborted: Option<String>,
}

struct Files {
    log: Log,
    snapshots: Worker,
    draft: Draft,
    last_write: u64,
    /// Each offset is durable once its write is.
    pending: VecDeque<(u64, u64)>,
}

/// Whether the log's directory holds only a part of a takeover's data.
pub(super) fn is_unfinished(setup: &Setup) -> bool {
    setup.disk.exists(&setup.log_directory.join(UNFINISHED))
}

/// Removes [`UNFINISHED`] durably, if it is there.
pub(super) fn clear_unfinished(setup: &Setup) -> Result<(), LogError> {
    let (disk, mark) = (&setup.disk, setup.log_directory.join(UNFINISHED));
    if !disk.exists(&mark) {
        return Ok(());
    }
    let removed = disk.remove(&mark).and_then(|()| disk.sync_directory(&setup.log_directory));
    removed.map_err(|source| LogError::Io {
        operation: "remove",
        file: mark,
        offset: None,
        source: Arc::new(source),
    })
}

impl Takeover {
    fn fail(&mut self, reason: String) {
        self.report.failure.get_or_insert(reason);
    }

    pub fn on_stream_lost(&mut self, reason: &str) {
        self.fail(format!(
            "the copy of the source's stream broke off ({reason}): see this server's log, and ask again"
        ));
    }

    /// The server's child has ended.
    pub fn on_dump(&mut self, dump: Result<PathBuf, String>) {
        self.is_dumping = false;
        let files = self.files.as_ref().expect("the dump is asked for when the log is open");
        match dump {
            Ok(file) if self.aborted.is_some() => files.snapshots.submit(Job::Discard { file }),
            Ok(source) => files.snapshots.submit(Job::Keep { source, draft: files.draft.clone() }),
            Err(reason) => self.fail(reason),
        }
    }

    fn pump(&mut self, world: &mut impl World) -> Result<(), String> {
        let Takeover { files: Some(files), tail: Some(tail), report, .. } = self else { return Ok(()) };
        if let Some(Done::Kept { result }) = files.snapshots.next() {
            result.map_err(|error| error.to_string())?;
            report.is_dump_durable = true;
        }
        // While the disk is behind, the stream waits in the server, which has a limit for it.
        let mut is_read = false;
        while !is_read {
            let durable = files.log.durable().map_err(|error| error.to_string())?;
            while let Some((_, offset)) = files.pending.front().filter(|(write, _)| *write <= durable) {
                report.durable = *offset;
                files.pending.pop_front();
            }
            let mut read = Ok((0, Vec::new()));
            if tail.offset - report.durable <= MAX_UNWRITTEN_BYTES {
                world.capture_read(&mut |bytes| {
                    read = tail.read(bytes, report);
                    read.as_ref().map_or(0, |(used, _)| *used)
                });
            }
            let (used, entries) = read?;
            if !entries.is_empty() {
                files.last_write += 1;
                files.log.submit(WriteRequest { id: files.last_write, entries, ..WriteRequest::default() });
            }
            is_read = used == 0;
            if !is_read {
                files.pending.push_back((files.last_write, tail.offset));
                world.capture_acknowledge(tail.offset);
            }
        }
        Ok(())
    }
}

impl Runtime {
    pub(super) fn on_takeover(&mut self, request: TakeoverRequest) -> Result<(), Fatal> {
        match (request, &mut self.takeover) {
            (TakeoverRequest::Begin { request_id, cluster_id, report: shared }, None) => {
                let mut report = Report::default();
                let files = self.open_files(cluster_id, &mut report);
                let files = files.map_err(|reason| report.failure = Some(reason)).ok();
                self.takeover = Some(Takeover {
                    request_id,
                    report,
                    shared,
                    files,
                    tail: None,
                    is_dumping: false,
                    aborted: None,
                });
            }
            (TakeoverRequest::Forks { replid, offset, database }, Some(takeover)) => {
                (takeover.tail, takeover.is_dumping) = (Some(Tail::new(offset, database)), true);
                takeover.report.durable = offset;
                self.world.capture_start(&replid, offset + 1);
            }
            (TakeoverRequest::Commit { replid, offset }, Some(_)) => {
                self.commit_takeover((replid, offset))?
            }
            (TakeoverRequest::Abort { reason }, Some(takeover)) => {
                takeover.aborted = Some(reason);
                self.world.capture_stop();
            }
            (request, _) => unreachable!("{request:?} is out of order"),
        }
        Ok(())
    }

    /// Makes a log that begins after entry 1, and a store for that entry's snapshot.
    fn open_files(&mut self, cluster_id: Option<String>, report: &mut Report) -> Result<Files, String> {
        assert!(self.node.is_none(), "only a server outside any cluster has a source");
        let (identity, members) = self.new_cluster(cluster_id);
        let hard_state = Some(HardState { term: 1, vote: None });
        drop(self.create_log(identity.clone(), hard_state, Vec::new())?);
        let Setup { disk, log_directory: directory, .. } = &self.setup;
        let marked = disk.open(&directory.join(UNFINISHED), Mode::CreateNew).and_then(|file| file.sync_all());
        marked
            .and_then(|()| disk.sync_directory(directory))
            .map_err(|error| format!("cannot create {UNFINISHED} in {}: {error}", directory.display()))?;
        // The node's own settings apply when it starts.
        let options = Options { fsync: true, cache_bytes: 0, ..start::options(&self.setup) };
        let (log, _) =
            redisraft_storage::log::replace(disk.as_ref(), directory, (1, 1), options.segment_bytes)
                .and_then(|()| {
                    Log::open_on(disk.clone(), directory, options, start::notify(&self.world.links))
                })
                .map_err(|error| error.to_string())?;
        let (mut store, _) =
            Store::open(disk.clone(), directory, &identity.cluster_id).map_err(|error| error.to_string())?;
        store.set_loader(self.setup.loader.clone());
        let snapshots = Worker::start(store, self.world.links.waker())
            .map_err(|error| format!("cannot start a thread: {error}"))?;
        report.dump_name = Some(dump_name(&identity.cluster_id, identity.node_id));
        let draft = first_draft(&identity, &members);
        Ok(Files { log, snapshots, draft, last_write: 0, pending: VecDeque::new() })
    }

    /// Logs what has arrived, and publishes the report. To be called in each turn.
    pub(super) fn pump_takeover(&mut self) {
        let Some(takeover) = &mut self.takeover else { return };
        if takeover.report.failure.is_none() && takeover.aborted.is_none() {
            let displaced = self.world.bridge.findings.restart_risk(RestartRisk::LogDirectory);
            displaced
                .map_or_else(|| takeover.pump(&mut self.world), Err)
                .unwrap_or_else(|reason| takeover.fail(reason));
        }
        takeover.shared.lock().clone_from(&takeover.report);
        let ended = self.takeover.take_if(|takeover| takeover.aborted.is_some() && !takeover.is_dumping);
        let Some(Takeover { request_id, files, aborted: Some(reason), .. }) = ended else { return };
        if let Some(Files { snapshots, .. }) = files {
            snapshots.finish();
            self.remove_dump();
        }
        self.discard_new_log();
        self.world.bridge.answer(request_id, Answer::Refused(reason));
    }

    /// Frees the space of an aborted takeover's dump, which the next attempt needs.
    fn remove_dump(&self) {
        let Setup { disk, log_directory, .. } = &self.setup;
        let names = disk.list(log_directory).unwrap_or_default();
        for file in names.iter().filter(|name| name.ends_with(".rdb")).map(|name| log_directory.join(name)) {
            if let Err(error) = disk.remove(&file) {
                log::warn!("cannot remove {}: {error}", file.display());
            }
        }
    }

    fn commit_takeover(&mut self, position: (String, u64)) -> Result<(), Fatal> {
        let Takeover { request_id, report, files, .. } =
            self.takeover.take().expect("the caller has seen it");
        assert!(report.is_dump_durable && report.durable == position.1, "T2: {report:?} at {position:?}");
        self.world.capture_stop();
        let Files { mut log, snapshots, .. } = files.expect("they hold the dump");
        snapshots.finish();
        // The source is fenced, so nothing here may take time in proportion to the data.
        let log =
            log.restart_ids().and_then(|()| clear_unfinished(&self.setup)).map(|()| log).inspect(|log| {
                log::info!(
                    "a new cluster begins with the data of the source, up to entry {}",
                    log.last_index()
                );
            });
        self.founded(request_id, log.map_err(|error| error.to_string()), Some(position))
    }
}
