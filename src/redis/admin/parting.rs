//! Writes the parting dump (`node/repair/versions/`), when the server's event loop has stopped for good.
//!
//! A child writes it, so that a slow disk cannot hold the stop up. `admin/shutdown.rs` says how long it may take.

use crate::redis::admin::Admin;
use crate::redis::sys::api::{Ctx, fork, info};
use crate::redis::sys::internals::symbols;
use redisraft_admin::shutdown::parting_time;
use redisraft_introspection::status::Overview;
use redisraft_model::bridge::ToNode;
use redisraft_node::runtime::dump_name;
use std::ffi::CString;
use std::path::Path;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

/// The longest wait for the raft thread, and the pause between two looks for the file.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(200);
const POLL: Duration = Duration::from_millis(1);

pub fn dump(ctx: &Ctx, state: &Admin) {
    let (bridge, status) = (&state.serving.bridge, state.serving.bridge.status());
    if !state.serving.roles.is_member() || state.serving.is_in_command() {
        return;
    }
    let is_needed = Overview::of(&status).without(&[status.node_id]).is_err();
    let has_led = state.shutdown.has_led() || state.serving.gate.leads();
    let memory_bytes = info::field(ctx, "memory", "used_memory").unwrap_or(u64::MAX);
    let Some(time) = parting_time(is_needed, has_led, memory_bytes) else { return };
    let Ok((_, offset)) = info::replication_position(ctx) else { return };
    let (reply, answer) = channel();
    bridge.tell_raft(ToNode::Parting { offset, reply });
    let Ok(Some(position)) = answer.recv_timeout(ANSWER_TIMEOUT) else { return };
    let (name, began) = (dump_name(&status.cluster_id, status.node_id), Instant::now());
    match save(ctx, &name, began + time) {
        Ok(bytes) => {
            log::info!(
                "dumped entry {} in {} ms, in case the next start has another version of the server",
                position.index,
                began.elapsed().as_millis()
            );
            bridge.tell_raft(ToNode::Parted { position, bytes })
        }
        Err(reason) => log::info!("no dump is left for another version of the server: {reason}"),
    }
}

/// Returns the length of the file. The child renames it last, so the file's existence means success.
fn save(ctx: &Ctx, name: &str, deadline: Instant) -> Result<u64, &'static str> {
    let path = Path::new(name);
    if path.exists() {
        return Err("the dump of a snapshot is in its place");
    }
    let name = CString::new(name).expect("a cluster id has no zero byte");
    let child =
        fork::spawn(ctx, |child| symbols::save(child, &name), || {}).ok_or("the server cannot fork")?;
    while !path.exists() && !fork::has_ended(child) && Instant::now() < deadline {
        std::thread::sleep(POLL);
    }
    path.metadata().map(|file| file.len()).map_err(|_| {
        fork::abort(child);
        let _ = std::fs::remove_file(format!("temp-{child}.rdb")); // the next start would remove it too
        "it has failed, or has taken too long"
    })
}
