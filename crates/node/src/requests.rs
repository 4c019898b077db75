//! Dispatches the main thread's messages to the node, for both the runtime and the simulator.

use crate::{Fatal, Node, World, versions};
use redisraft_model::bridge::{AdminRequest, Answer, Bridge, RequestId, ToMain, ToNode, changes};
use redisraft_storage::snapshot::Job;

impl Node {
    /// # Errors
    /// Any error ends the process.
    pub fn on_request<W: World>(&mut self, world: &mut W, request: ToNode) -> Result<(), Fatal> {
        match request {
            ToNode::Admin { request_id, request } => self.on_admin_request(world, request_id, request),
            ToNode::Sharing(message) => self.on_sharing_server(world, message),
            ToNode::Sealed { attempt, offset } => self.on_sealed(attempt, offset),
            ToNode::ReadBarrier { epoch, sequence } => self.server.on_read_barrier(epoch, sequence),
            ToNode::Promoted { epoch, replid, offset } => self.on_promoted(world, epoch, replid, offset),
            ToNode::PromotionFailed { reason, .. } => return Err(Fatal::Promotion(reason)),
            ToNode::Failures(report) => self.on_failure_report(world, report)?,
            ToNode::Emptied { load } => self.on_emptied(world, load),
            ToNode::StatesRead { attempt, states } => self.server.answering.on_read(attempt, states),
            ToNode::SealedStatesRead { attempt, states } => self.repair.versions.on_states(attempt, states),
            // The main thread does not wait for ever.
            ToNode::Parting { offset, reply } => {
                _ = reply.send(versions::parting_position(self, world, offset))
            }
            ToNode::Parted { position, bytes } => world.record_server(Some((position, bytes))),
            ToNode::Changes(call, question) => self.on_reader(world, call, question),
            ToNode::Tap(call, question) => self.on_tap(world, call, question),
            ToNode::ReaderGone { client } => {
                self.readers.forget(client);
                self.taps.forget(client);
            }
            ToNode::GatewayWantsChanged | ToNode::Tickets(_) => unreachable!("a gateway has no node"),
            ToNode::Watched(request_id, question) => self.watches.ask(request_id, question),
            ToNode::Vouch(job_token) => self.on_vouch(world, job_token),
            ToNode::Reload { epoch } => self.server.on_reload(epoch),
            ToNode::ValuesRead { attempt, values, unseen } => self.on_values(world, attempt, values, unseen),
            ToNode::Digested { attempt, digest } => self.on_digest(world, attempt, digest),
            ToNode::Forking { page_table_bytes, go } => self.on_forking(world, page_table_bytes, go),
            ToNode::Forked { took_us } => self.on_forked(world, took_us),
            ToNode::Sliced { attempt, slice } => self.on_sliced(world, attempt, slice.map(|slice| *slice)),
            ToNode::SnapshotForked { attempt } => self.snapshots.on_snapshot_forked(attempt),
            ToNode::SnapshotSaved { attempt, file } if self.repair.datasets.replaced.awaits(attempt) => {
                if !self.repair.datasets.replaced.saved(&file) {
                    world.snapshot(Job::Discard { file })
                }
            }
            ToNode::SnapshotFailed { attempt, reason } if self.repair.datasets.replaced.awaits(attempt) => {
                self.repair.datasets.replaced.fail(&reason)
            }
            // The dump belongs to a removed node that ran in this process before.
            ToNode::SnapshotSaved { file, .. } if !self.is_own_dump(&file) => {
                world.snapshot(Job::Discard { file })
            }
            ToNode::SnapshotSaved { attempt, file } => self.snapshots.on_snapshot_saved(attempt, file),
            ToNode::SnapshotFailed { attempt, reason } => self.on_snapshot_failed(world, attempt, &reason),
        }
        Ok(())
    }

    /// Each handler answers `request_id` with [`Bridge::answer`], now or in a later turn.
    fn on_admin_request<W: World>(&mut self, world: &mut W, request_id: RequestId, request: AdminRequest) {
        match request {
            AdminRequest::AddNode { id, addresses } => self.on_add_node(world, request_id, id, addresses),
            AdminRequest::AddInMemory { addresses } => self.on_add_in_memory(world, request_id, addresses),
            AdminRequest::RemoveNode { id } => self.on_remove_node(world, request_id, id),
            AdminRequest::Relocate(survey) => self.on_relocate(world, request_id, survey),
            AdminRequest::Transfer { target } => self.on_transfer(world, request_id, target),
            AdminRequest::ForceTransfer { target } => self.on_forced_transfer(world, request_id, target),
            AdminRequest::Edit(edit) => self.sharing.asking.on_edit(request_id, edit, world.now_us()),
            AdminRequest::NeedGroups => self.on_need_groups(world, request_id),
            AdminRequest::RotateSecret => self.on_rotate(world, request_id),
            AdminRequest::Compact { wait } => self.on_compact(world, request_id, wait),
            AdminRequest::Erase => {
                self.erase_replaced(world);
                self.on_erase(world, request_id)
            }
            AdminRequest::BackUp => self.on_back_up(world, request_id),
            AdminRequest::HoldLog { time_us } => self.on_hold_log(world, request_id, time_us),
            AdminRequest::ReleaseLog => self.on_release_log(world, request_id),
            AdminRequest::Acknowledge { loss } => self.on_acknowledge(world, request_id, loss),
            AdminRequest::Compare => self.on_compare(world, request_id),
        }
    }
}

/// Handles a message while there is no node. A client that waits gets a refusal. Other messages were for a removed
/// node, and are dropped.
pub fn without_node(bridge: &Bridge, request: &ToNode) {
    match request {
        ToNode::Admin { request_id, .. } => {
            bridge.answer(*request_id, Answer::Refused("this node is not a member of a cluster".into()))
        }
        ToNode::Changes(call, _) | ToNode::Tap(call, _) => {
            bridge.tell_main(ToMain::Changes(*call, changes::ChangesOutcome::NoNode))
        }
        ToNode::Watched(request_id, _) => bridge.answer(*request_id, Answer::NoLeader),
        _ => {}
    }
}
