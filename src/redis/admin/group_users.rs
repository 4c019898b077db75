//! Joins `frontend/shared_config/gossip.rs` and `spreading.rs` to this group's log, and to the calls of other groups.

use crate::redis::acl;
use crate::redis::admin::{Admin, logins, replies, requests};
use crate::redis::clients::long_replies;
use crate::redis::config::module_settings;
use crate::redis::sys::api::{Ctx, Done, Str};
use redisraft_frontend::shared_config::gossip::{self, Callee, Gossip, Pulled, Served};
use redisraft_frontend::shared_config::spreading::Spreading;
use redisraft_frontend::slots::Map;
use redisraft_groups::users::{self, Caller};
use redisraft_model::bridge::{AdminRequest, Answer, RequestId, ToNode};
use redisraft_model::shared_config::{Edit, UsersAndSettings};
use redisraft_model::time::clock;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

#[derive(Default)]
pub struct GroupUsers {
    gossip: RefCell<Gossip>,
    is_founding: Cell<bool>,
}

/// The map, unless this group has left its deployment.
pub fn map(state: &Admin) -> Option<Rc<Map>> {
    state.serving.slots.map().filter(|map| !map.own().has_left)
}

fn call<T: Send + 'static>(
    state: &Admin,
    callee: Callee,
    work: impl FnOnce(&Caller) -> Result<T, String> + Send + 'static,
    then: impl FnOnce(Result<T, String>) + 'static,
) {
    let (request_id, settings) = (state.pending_requests.number(), (*module_settings::current()).clone());
    let result = users::spawn(&state.serving.bridge, request_id, settings, callee, work);
    state.pending_requests.expect(request_id, move |_, _, _| {
        then(result.try_recv().unwrap_or(Err("no thread can be started".into())))
    });
}

/// Asks the cluster for a change in the name of no user.
pub fn make(state: &Admin, edit: Edit, then: impl FnOnce(Answer) + 'static) {
    let request_id = state.pending_requests.number();
    state.pending_requests.expect(request_id, |_, _, answer| then(answer));
    state.serving.bridge.tell_raft(ToNode::Admin { request_id, request: AdminRequest::Edit(edit) });
}

/// Called several times a second.
pub fn look(state: &'static Admin) {
    let Some(map) = map(state).filter(|_| state.sharing.is_on() && state.serving.gate.is_open()) else {
        return;
    };
    let (GroupUsers { gossip, is_founding }, local) = (&state.group_users, state.sharing.local());
    if gossip.borrow().founds(local.state(), &map) && !is_founding.replace(true) {
        make(state, Edit::founding(&map.deployment), |_| is_founding.set(false));
    }
    for callee in gossip.borrow_mut().begin(local.state(), &map, clock::now_us()) {
        let (digest, map, name) =
            (gossip::digest_to_pull(local.state(), &map), map.clone(), callee.name.clone());
        let then = move |pulled| match pulled {
            // `RAFT.GROUP FORM` has made this group part of another deployment meanwhile.
            _ if self::map(state).is_some_and(|now| now.deployment != map.deployment) => {
                end(state, &name, None)
            }
            Ok(Pulled::All(theirs)) => exchange(state, &map, name, theirs),
            other => end(state, &name, Some(other.unwrap_or_else(Pulled::Failed))),
        };
        call(state, callee, move |it| it.pull(digest), then);
    }
}

fn exchange(state: &'static Admin, map: &Map, name: String, theirs: UsersAndSettings) {
    let (status, callee) = (state.serving.bridge.status(), Callee::of(map, &name));
    let (edit, lacking) = gossip::compare(state.sharing.local().state(), map, &status.cluster_id, theirs);
    let push = move |answer| {
        let refusal = if let Answer::Refused(reason) = answer { Some(reason) } else { None };
        let finish =
            move |failure: Option<String>| end(state, &name, failure.or(refusal).map(Pulled::Failed));
        match lacking {
            Some(records) => call(state, callee, move |it| it.push(&records), |reply| finish(reply.err())),
            None => finish(None),
        }
    };
    match edit {
        Some(edit) => make(state, edit, push),
        None => push(Answer::Ok),
    }
}

fn end(state: &Admin, name: &str, last: Option<Pulled>) {
    state.group_users.gossip.borrow_mut().end(name, last, clock::now_us());
}

/// Answers the client whose edit is made, when the other groups have it, if there are any.
pub fn spread(state: &'static Admin, request_id: RequestId, edit: &Edit, since: u64, deleted_users: u64) {
    let status = state.serving.bridge.status();
    let spreading =
        Spreading::new(edit, since, state.sharing.local().state(), map(state).as_deref(), &status);
    let conclude = move |it: &Spreading| {
        it.answer(deleted_users)
            .into_iter()
            .for_each(|answer| state.pending_requests.answer(request_id, answer))
    };
    conclude(&spreading);
    let (callees, spreading) = (spreading.awaited.clone(), Rc::new(RefCell::new(spreading)));
    for callee in callees {
        let (name, records, spreading) =
            (callee.name.clone(), spreading.borrow().records.clone(), spreading.clone());
        let killed = spreading.borrow().killed.clone();
        let then = move |reply| {
            spreading.borrow_mut().hear(&name, reply);
            conclude(&spreading.borrow());
        };
        call(state, callee, move |it| killed.map_or_else(|| it.push(&records), |user| it.kill(&user)), then);
    }
}

pub fn users_command(ctx: &Ctx, state: &'static Admin, words: &[&Str]) -> Done {
    let (arguments, leads) =
        (Vec::from_iter(words[1..].iter().map(|word| word.bytes())), state.serving.gate.is_open());
    (4..words.len()).for_each(|position| ctx.redact(position));
    if let Some(refusal) = acl::refusal_of_past_to_caller(ctx, "RAFT.USERS") {
        return ctx.reply_error(&refusal);
    }
    let served = gossip::serve(state.sharing.local().state(), map(state).as_deref(), leads, &arguments);
    match served {
        Err(error) => ctx.reply_error(&error),
        Ok(Served::Status(word)) => ctx.reply_status(word),
        Ok(Served::Page(page)) => long_replies::send_bulk(ctx, state.serving, &page),
        Ok(Served::Merges(edit)) => {
            let checked_rights = ctx.user_name().and_then(|name| state.sharing.checked_rights(name.bytes()));
            requests::block(ctx, state, replies::plain, requests::SHORT_MS, |request_id| {
                let request = AdminRequest::Edit(Edit { checked_rights, ..edit.clone() });
                let (request, client) = (ToNode::Admin { request_id, request }, ctx.client_id());
                state.sharing.kills.begin(client, &edit);
                logins::when_confirmed(ctx, state, request_id, move |_| {
                    state.serving.bridge.tell_raft(request)
                });
                state.pending_requests.intercept(request_id, move |_, answer| {
                    state.sharing.kills.end(state, client, &answer);
                    let answer = gossip::merged(&state.sharing.local(), &edit.items, answer);
                    state.pending_requests.answer(request_id, answer)
                });
            })
        }
    }
}
