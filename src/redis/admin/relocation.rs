//! `RAFT.CLUSTER RELOCATE`: runs the survey of `admin/relocation.rs` on a thread, which passes the result to the node.

use crate::redis::acl;
use crate::redis::admin::{Admin, replies, requests, rights};
use crate::redis::config::{module_settings, tls};
use crate::redis::sys::api::{Ctx, Done, OwnedStr};
use redisraft_admin::membership::Refusal;
use redisraft_admin::relocation::{Relocate, check_is_needed};
use redisraft_model::bridge::{AdminRequest, Answer, ToNode};
use redisraft_model::cluster::location::Location;
use redisraft_net::client::Client;
use std::sync::Mutex;
use std::time::Duration;

/// Held during a survey, which has a thread for each address.
static SURVEYING: Mutex<()> = Mutex::new(());

pub fn relocate(ctx: &Ctx, state: &'static Admin, arguments: &[String]) -> Result<Done, Refusal> {
    let (settings, bridge) = (module_settings::current(), state.serving.bridge.clone());
    let request = Relocate::parse(arguments, &settings.seeds)?;
    check_is_needed(&bridge.status())?;
    check_rights(ctx, state)?;
    let tls = settings.tls_enabled.then(|| tls::for_clients(ctx)).transpose()?;
    Ok(requests::block(ctx, state, reply, settings.join_timeout_ms, |request_id| {
        let work = move || {
            let timeout =
                Duration::from_millis(settings.connection_timeout_ms + settings.response_timeout_ms);
            let survey = settings.credentials().and_then(|credentials| {
                let _alone = SURVEYING.try_lock().map_err(|_| "another RELOCATE is asking the members")?;
                request.survey(&Client { tls, credentials, timeout }, || Location::of(&bridge.status()))
            });
            match survey {
                Ok(survey) => {
                    bridge.tell_raft(ToNode::Admin { request_id, request: AdminRequest::Relocate(survey) })
                }
                Err(reason) => bridge.answer(request_id, Answer::Refused(reason)),
            }
        };
        if let Err(error) = redisraft_threads::spawn("raft-seeds", work) {
            state.serving.bridge.answer(request_id, Answer::Refused(error.to_string()));
        }
    }))
}

/// The command sends `raft.cluster-password` to addresses that the caller chooses. So the caller must be a user who could
/// also do that by removing this node and letting it join, and whom the cluster cannot have deleted.
fn check_rights(ctx: &Ctx, state: &Admin) -> Result<(), Refusal> {
    if let Some(refusal) = OwnedStr::with(&["RAFT.NODE", "REMOVE"], |command| {
        acl::refusal(ctx, command).or_else(|| acl::refusal_of_administrative(ctx, command))
    }) {
        return Err(Refusal::Error(refusal));
    }
    match rights::need_no_leader(ctx, state) {
        true => Ok(()),
        false => Err(Refusal::Error(
            "NOPERM no leader can confirm the rights of this user: log in as default, or as raft.local-user \
             (docs/users.md#locked-out)"
                .into(),
        )),
    }
}

fn reply(ctx: &Ctx, answer: Answer) -> Done {
    match answer {
        Answer::TimedOut => replies::no_answer_yet(ctx, "RAFT.STATUS"),
        other => replies::plain(ctx, other),
    }
}
