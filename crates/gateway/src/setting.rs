//! Passes `CONFIG SET notify-keyspace-events` on to the tapped member, if the cluster shares its settings. Programs that
//! subscribe to notifications send that command to their server at their start.
//!
//! After the member's reply, the gateway fetches the users and settings. So the client gets its `OK` when the gateway's
//! own server has the value.

use crate::events::Effect;
use redisraft_model::bridge::{Answer, RequestId, ToMain};
use redisraft_model::tap::SetClasses;
use redisraft_net::client::CallError;
use redisraft_resp::Reply;
use std::collections::VecDeque;

const NO_REPLY: &str =
    "the member has not answered, so the setting may have been changed or not: send this again";

struct Waiting {
    request_id: RequestId,
    request: SetClasses,
    until_us: u64,
}

#[derive(Default)]
pub(super) struct SettingChanges {
    waiting: VecDeque<Waiting>,
    /// The change that the member is carrying out.
    sent: Option<RequestId>,
    /// The change whose client is answered after the next question.
    done: Option<(RequestId, Answer)>,
}

fn answer(request_id: RequestId, answer: Answer) -> Effect {
    Effect::TellMain(ToMain::Answer { request_id, answer })
}

impl SettingChanges {
    /// The change is not sent after `until_us`.
    pub fn push(&mut self, request_id: RequestId, request: SetClasses, until_us: u64) {
        self.waiting.push_back(Waiting { request_id, request, until_us });
    }

    pub fn deadline_us(&self) -> u64 {
        self.waiting.front().map_or(u64::MAX, |first| first.until_us)
    }

    pub fn needs_call(&self) -> bool {
        !self.waiting.is_empty() || self.done.is_some()
    }

    /// Refuses the changes that have waited too long.
    pub fn advance(&mut self, now_us: u64, effects: &mut Vec<Effect>) {
        while self.waiting.front().is_some_and(|first| now_us >= first.until_us) {
            effects.extend(self.waiting.pop_front().map(|first| answer(first.request_id, Answer::NoLeader)));
        }
    }

    /// The change for the next call. Returns `None` until the settings have been fetched after the previous change.
    pub fn take_next(&mut self) -> Option<SetClasses> {
        let Waiting { request_id, request, .. } = self.done.is_none().then(|| self.waiting.pop_front())??;
        self.sent = Some(request_id);
        Some(request)
    }

    /// After an error the caller closes the line, and calls [`SettingChanges::conclude`].
    pub fn on_reply(&mut self, result: &Result<Reply, CallError>) {
        let answer = match result {
            Ok(Reply::Error(error)) if error == SetClasses::OUTDATED => Answer::Outdated,
            Ok(Reply::Error(error)) if error.starts_with("CLUSTERDOWN") => Answer::NoLeader,
            Ok(Reply::Error(error)) => Answer::Refused(error.trim_start_matches("ERR ").into()),
            Ok(_) => Answer::Ok,
            Err(_) => return,
        };
        self.done = self.sent.take().map(|request_id| (request_id, answer));
    }

    /// Answers the client of the current change. Called when the question after the change has ended, or the line is
    /// closed.
    pub fn conclude(&mut self, effects: &mut Vec<Effect>) {
        effects
            .extend(self.sent.take().map(|request_id| answer(request_id, Answer::Refused(NO_REPLY.into()))));
        effects.extend(self.done.take().map(|(request_id, outcome)| answer(request_id, outcome)));
    }
}
