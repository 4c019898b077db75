//! `RAFT.FORWARD`: connections on which other nodes forward what their clients say. See `link/forwarding/proof.rs`.

use crate::link::{challenge, is_proven, Guise};
use crate::redis::acl::users::become_user;
use crate::redis::ffi::{self, Context, Text};
use crate::redis::main_thread;
use crate::server::commands::Class;
use std::cell::RefCell;
use std::collections::HashMap;
use std::ffi::c_int;

/// What is said on them beside commands for data. `RAFT` is what the filter has put before these: Redis 7.0 shows it a command
/// again that was held back by a pause of clients.
const SAID: [&[u8]; 11] = [
    b"raft.forward",
    b"hello",
    b"exec",
    b"discard",
    b"unwatch",
    b"ping",
    b"echo",
    b"time",
    b"script",
    b"raft",
    b"raft.denyoom",
];

/// What each of these connections was challenged with.
#[derive(Default)]
pub struct LeaderSide(RefCell<HashMap<u64, String>>);

impl LeaderSide {
    /// What comes from another node is not forwarded again.
    pub fn is_one(&self, client: u64) -> bool {
        self.0.borrow().contains_key(&client)
    }

    pub fn challenge_of(&self, client: u64) -> Option<String> {
        self.0.borrow().get(&client).cloned()
    }

    /// For the filter: such a connection is there for data, whoever has the cluster's secret.
    pub fn refuses(&self, client: impl Fn() -> Option<u64>, name: &[u8], class: Class) -> bool {
        let is_for_data = !matches!(
            class,
            Class::Local
                | Class::Shutdown
                | Class::Replication
                | Class::ReplConf
                | Class::Cluster
                | Class::Debug
        );
        !is_for_data
            && !self.0.borrow().is_empty()
            && client().is_some_and(|client| self.is_one(client))
            && !SAID.iter().any(|word| name.eq_ignore_ascii_case(word))
    }

    /// The client is gone.
    pub fn forget(&self, client: u64) {
        self.0.borrow_mut().remove(&client);
    }
}

pub unsafe extern "C" fn forward_command(ctx: Context, argv: *mut Text, argc: c_int) -> c_int {
    match ffi::arguments(argv, argc) {
        _ if !crate::redis::module_settings::current().follower_proxy => {
            ffi::reply_error(ctx, "ERR this node takes no forwarded commands: its raft.follower-proxy is no")
        }
        [_] => ask_for_proof(ctx),
        [_, user, database, proof] => {
            let database = std::str::from_utf8(ffi::bytes(*database)).ok().and_then(|text| text.parse().ok());
            match admit(ctx, ffi::bytes(*user), database, ffi::bytes(*proof)) {
                Ok(()) => ffi::reply_status(ctx, "OK"),
                Err(reason) => ffi::reply_error(ctx, &reason),
            }
        }
        _ => ffi::wrong_arity(ctx),
    }
}

fn ask_for_proof(ctx: Context) -> c_int {
    match challenge() {
        Ok(nonce) => {
            ffi::reply_bulk(ctx, nonce.as_bytes());
            main_thread::get().forwarding.leader.0.borrow_mut().insert(ffi::client_id(ctx), nonce);
            ffi::OK
        }
        Err(error) => ffi::reply_error(ctx, &format!("ERR the system gives no random numbers: {error}")),
    }
}

fn admit(ctx: Context, user: &[u8], database: Option<c_int>, proof: &[u8]) -> Result<(), String> {
    let state = main_thread::get();
    let nonce = state.forwarding.leader.0.borrow().get(&ffi::client_id(ctx)).cloned();
    let (Some(nonce), Some(identity), Some(database)) = (nonce, state.bridge.identity(), database) else {
        return Err("ERR RAFT.FORWARD is for the nodes of this cluster".into());
    };
    let guise = Guise { user: user.to_vec(), database, resp3: false };
    if !is_proven(&identity, nonce.as_bytes(), &guise, proof) {
        return Err("ERR RAFT.FORWARD is for the nodes of this cluster: that is not its secret".into());
    }
    if !ffi::select_database(ctx, database) {
        return Err(format!("ERR DB index is out of range: the leader has no database {database}"));
    }
    match become_user(ctx, user, None) {
        true => Ok(()),
        false => {
            let user = String::from_utf8_lossy(user);
            Err(format!("NOPERM the leader does not know the user '{user}', or has it disabled"))
        }
    }
}
