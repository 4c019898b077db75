//! Computes a digest of the dataset at an exact position of the log, so that nodes can be compared.
//!
//! The server's `DEBUG DIGEST` covers keys and values regardless of their encoding, and whether a key expires, but not
//! when. It reads the whole dataset, so it runs in a forked child, which returns the digest through a pipe.
//! `redis/sys/internals/digest.rs` computes the same value in less memory. `module_values.rs` reads what it leaves out.

use crate::redis::dataset::module_values;
use crate::redis::dataset::slices::Slicer;
use crate::redis::sys::api::Ctx;
use crate::redis::sys::api::fork::{self, Child};
use crate::redis::sys::internals::{self, symbols};
use redisraft_model::bridge::{Bridge, Epoch, ToNode};
use redisraft_model::dataset::digest::{self, DIGEST_BYTES, ModuleValues};
use redisraft_model::server::version::Server;
use std::cell::{Cell, RefCell};
use std::io::{Read, Write};
use std::sync::Arc;

/// The child writes its three digests, and then the names of what they do not cover. A pipe takes so many bytes in one piece.
const REPORT_BYTES: usize = 4096;
/// Only a server with arrays has this setting.
const SETTING_OF_ARRAYS: &str = "array-slice-size";

pub struct Digester {
    /// The periodic comparison, which needs no fork.
    pub slicer: Slicer,
    bridge: Arc<Bridge>,
    /// The server's digest depends on its clock: see `Quirks::digests_by_clock`.
    goes_by_clock: bool,
    /// The epoch and attempt of a digest that the raft thread has requested for the end of this turn.
    due: Cell<Option<(Epoch, u64)>>,
    /// The attempt whose child is running, and the pipe from that child.
    running: RefCell<Option<(u64, std::io::PipeReader)>>,
}

impl Digester {
    pub fn new(bridge: Arc<Bridge>, goes_by_clock: bool, server: Option<Server>) -> Digester {
        let slicer = Slicer::new(bridge.clone(), server);
        Digester { slicer, bridge, goes_by_clock, due: Cell::default(), running: RefCell::default() }
    }

    pub fn ask(&self, epoch: Epoch, attempt: u64) {
        self.due.set(Some((epoch, attempt)));
    }

    /// Forks if a digest was requested in the leadership `epoch`. Returns the attempt, which belongs in the next mark.
    pub fn fork_if_due(&'static self, ctx: &Ctx, epoch: Epoch) -> Option<u64> {
        let (wanted, attempt) = self.due.take()?;
        self.begin(ctx, attempt, (wanted != epoch).then_some("leadership was lost")).then_some(attempt)
    }

    /// Forks unless `blocker` prevents it, and returns whether it did. Reports a failure to the raft thread.
    pub fn begin(&'static self, ctx: &Ctx, attempt: u64, blocker: Option<&str>) -> bool {
        let forked = blocker.map_or_else(|| self.fork(ctx, attempt), |reason| Err(reason.into()));
        forked
            .map_err(|reason| self.bridge.tell_raft(ToNode::Digested { attempt, digest: Err(reason) }))
            .is_ok()
    }

    /// Abandons any digest in progress, because the next node in this process numbers its attempts from the start.
    pub fn forget(&self) {
        self.due.set(None);
        self.running.take();
        self.slicer.forget();
    }

    fn fork(&'static self, ctx: &Ctx, attempt: u64) -> Result<(), String> {
        if ctx.has_child() || self.running.borrow().is_some() {
            return Err("another child of the server is running".into());
        }
        let (reader, mut writer) =
            std::io::pipe().map_err(|error| format!("no pipe for the digest: {error}"))?;
        // On any failure the child exits without a digest, which the parent reports.
        let work = |child: &Child| {
            self.compute(ctx, child)
                .is_ok_and(|report| writer.write_all(&report[..report.len().min(REPORT_BYTES)]).is_ok())
        };
        fork::spawn(ctx, work, || self.report()).ok_or("the server cannot fork now; its log says why")?;
        *self.running.borrow_mut() = Some((attempt, reader));
        Ok(())
    }

    fn compute(&self, ctx: &Ctx, child: &Child) -> Result<Vec<u8>, String> {
        // Each write of the server copies a page while the child lives. If memory runs out, the kernel ends the child
        // first. Without this file it chooses by size.
        let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
        if self.goes_by_clock {
            symbols::turn_clock_back(child)?;
        }
        let (digest, (values, unseen)) = match internals::digest::digest(child) {
            Ok((digest, opaque)) => {
                let (values, unseen) = module_values::read(ctx, &opaque);
                match opaque.iter().any(|keys| keys.is_withheld) {
                    true => (digest::IN_VALUES, (values.including(digest), unseen)),
                    false => (digest, (values, unseen)),
                }
            }
            Err(reason) if ctx.config_get(SETTING_OF_ARRAYS).is_ok() => {
                log::warn!(
                    "cannot compare datasets, as DEBUG DIGEST may never end on a server with arrays: {reason}"
                );
                return Err(reason);
            }
            Err(reason) => {
                log::warn!("comparing by DEBUG DIGEST, which may copy the dataset: {reason}");
                let digest = digest::parse(&ctx.call(&["DEBUG", "DIGEST"])?.text()).ok_or(reason)?;
                (digest, (ModuleValues::default(), ["values of other modules".into()].into()))
            }
        };
        let unseen = Vec::from_iter(unseen).join(", ");
        Ok([&digest, &values.readers, &values.digest, unseen.as_bytes()].concat())
    }

    fn report(&self) {
        let Some((attempt, mut reader)) = self.running.take() else { return };
        let mut report = [0; REPORT_BYTES];
        // The child is gone, so this does not wait.
        let length = reader.read(&mut report).unwrap_or(0);
        let Some((digests, unseen)) = report[..length].split_at_checked(3 * DIGEST_BYTES) else {
            let digest = Err("the server computed no digest".into());
            return self.bridge.tell_raft(ToNode::Digested { attempt, digest });
        };
        let [digest, readers, of_values] =
            [0, 1, 2].map(|at| std::array::from_fn(|byte| digests[at * DIGEST_BYTES + byte]));
        let (values, unseen) =
            (ModuleValues { readers, digest: of_values }, String::from_utf8_lossy(unseen).into());
        self.bridge.tell_raft(ToNode::ValuesRead { attempt, values, unseen });
        self.bridge.tell_raft(ToNode::Digested { attempt, digest: Ok(digest) });
    }
}
