//! The steps that take a restore point (`RAFT.STEP .. POINT ..`), and what a leader's main thread does for each step.

use crate::call::{Words, malformed, parse, text};
use redisraft_frontend::keyspace::LocalRedis;
use redisraft_model::bridge::AdminRequest;
use redisraft_model::records::restore_point::{DATABASE, PointName, RestorePoint};
use redisraft_model::status::Status;
use redisraft_model::status::backups::BackupMetadata;
use redisraft_net::client::CallError;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum PointStep {
    /// Keeps new effects out of the log for up to `time_us`. Replies the term and the last index.
    Hold { time_us: u64 },
    /// Ends the hold. Replies the term and the last index, once that index is committed and the leadership is
    /// confirmed.
    Release,
    /// Writes the point to the group's log. Replies nothing.
    Log(RestorePoint),
    /// Replies how many members have saved this point, and how many are able to save points. Fails if no member is.
    Saved(PointName),
}

impl PointStep {
    pub fn encode(&self) -> Words {
        match self {
            PointStep::Hold { time_us } => vec![text("HOLD"), text(time_us)],
            PointStep::Release => vec![text("RELEASE")],
            PointStep::Log(point) => vec![text("LOG"), text(point.encode())],
            PointStep::Saved(name) => vec![text("SAVED"), text(name)],
        }
    }

    pub fn decode(words: &[&[u8]]) -> Result<PointStep, CallError> {
        Ok(match *words {
            [b"HOLD", time_us] => PointStep::Hold { time_us: parse(time_us)? },
            [b"RELEASE"] => PointStep::Release,
            [b"LOG", point] => PointStep::Log(RestorePoint::decode(point).ok_or_else(malformed)?),
            [b"SAVED", name] => PointStep::Saved(parse(name)?),
            _ => return Err(malformed()),
        })
    }

    /// The request for the raft thread, if that thread answers this step. Such a reply must not wait at the gate for
    /// the writes that the hold delays.
    pub fn request(&self) -> Option<AdminRequest> {
        match *self {
            PointStep::Hold { time_us } => Some(AdminRequest::HoldLog { time_us }),
            PointStep::Release => Some(AdminRequest::ReleaseLog),
            PointStep::Log(_) | PointStep::Saved(_) => None,
        }
    }

    /// Carries out a step that has no [`PointStep::request`].
    pub fn take(&self, server: &mut impl LocalRedis, status: &Status) -> Result<Words, CallError> {
        match self {
            PointStep::Log(point) if point.part_of(&status.cluster_id).is_some() => {
                server.replicate(DATABASE, c"DEL", &[point.key().as_bytes()]);
                Ok(Vec::new())
            }
            PointStep::Log(_) => Err(CallError::permanent("another cluster has replaced it meanwhile")),
            PointStep::Saved(name) => {
                let savers = savers(status).map_err(CallError::transient)?;
                let saved = savers.iter().filter(|it| it.points.contains(name));
                Ok(vec![text(saved.count()), text(savers.len())])
            }
            PointStep::Hold { .. } | PointStep::Release => Err(malformed()),
        }
    }
}

/// The backup metadata of the members that can save a point now. If there is no such member, the error says why.
pub(super) fn savers(status: &Status) -> Result<Vec<&BackupMetadata>, String> {
    let (mut savers, mut blockers) = (Vec::new(), Vec::new());
    for member in status.members.iter().filter(|member| member.backup.interval_secs != 0) {
        let (address, metadata) = (&member.addr, &member.backup);
        if member.failed {
            blockers.push(format!("{address} has failed"));
        } else if !metadata.failure.is_empty() {
            blockers.push(format!("the backups of {address} fail: {}", metadata.failure));
        } else if metadata.last_time == 0 {
            blockers.push(format!("{address} has no backup yet"));
        } else {
            savers.push(metadata);
        }
    }
    match (savers.is_empty(), blockers.is_empty()) {
        (false, _) => Ok(savers),
        (true, true) => Err("it takes no backups: set raft.backup-dir on its nodes".into()),
        (true, false) => Err(format!("none of its nodes can save a restore point: {}", blockers.join("; "))),
    }
}
