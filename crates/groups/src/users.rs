//! The calls of `RAFT.USERS` at another group (`frontend/shared_config/gossip.rs`). Each blocks a thread of its own.

use redisraft_frontend::shared_config::gossip::{Callee, NEW, OFF, Pulled, SAME, UsersCall};
use redisraft_model::bridge::{Answer, Bridge, RequestId};
use redisraft_model::settings::Settings;
use redisraft_model::shared_config::UsersAndSettings;
use redisraft_net::Encryption;
use redisraft_net::client::{CallError, Client, ErrorCode, RetryPolicy, Retryability, SystemClock, retry};
use redisraft_resp::Reply;
use redisraft_storage::limits::MAX_SHARED_BYTES;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(100);
const MALFORMED: &str = "its reply is malformed";

pub struct Caller {
    client: Client,
    callee: Callee,
}

/// Runs `work` on a new thread. `request_id` is answered when the result is there, or when there will be none.
pub fn spawn<T: Send + 'static>(
    bridge: &Arc<Bridge>,
    request_id: RequestId,
    settings: Settings,
    callee: Callee,
    work: impl FnOnce(&Caller) -> Result<T, String> + Send + 'static,
) -> Receiver<Result<T, String>> {
    let ((sender, receiver), own) = (channel(), bridge.clone());
    let run = move || {
        let _ = sender.send(Caller::new(&own, &settings, callee).and_then(|caller| work(&caller)));
        own.answer(request_id, Answer::Ok);
    };
    if redisraft_threads::spawn("raft-users", run).is_err() {
        bridge.answer(request_id, Answer::Ok);
    }
    receiver
}

impl Caller {
    fn new(bridge: &Bridge, settings: &Settings, callee: Callee) -> Result<Caller, String> {
        let tls = Encryption::of(bridge).ok_or("this node is stopping")?.required().cloned();
        // The other leader may wait once for a slow member.
        let timeout = Duration::from_micros(2 * settings.server_timeout_us());
        Ok(Caller { client: Client { tls, credentials: settings.credentials()?, timeout }, callee })
    }

    /// Asks each node in turn, and again while one says that it may soon answer.
    fn ask(&self, call: UsersCall) -> Result<Reply, String> {
        let Callee { deployment, name, .. } = &self.callee;
        let words =
            [vec![b"RAFT.USERS".into(), deployment.clone().into(), name.clone().into()], call.encode()]
                .concat();
        let policy =
            RetryPolicy { timeout: self.client.timeout, pause: PAUSE, retries: CallError::is_transient };
        Ok(retry(policy, &SystemClock, || self.ask_each(&words))?)
    }

    /// Fails with the reason of the first node. A client may be waiting, so a group that is down is not tried again.
    fn ask_each(&self, words: &[Vec<u8>]) -> Result<Reply, CallError> {
        let mut errors = Vec::new();
        for address in &self.callee.addresses {
            redisraft_storage::halt::pass();
            errors.push(match self.client.call(address, words) {
                Ok((_, Reply::Error(reply))) => CallError::of_reply(&reply).with_reason(reply),
                Ok((_, reply)) => return Ok(reply),
                Err(error) => error,
            });
        }
        let may_answer_soon =
            errors.iter().any(|it| matches!(it.code(), Some(ErrorCode::TryAgain | ErrorCode::Full)));
        let first =
            errors.into_iter().next().unwrap_or_else(|| CallError::permanent("none of its nodes is known"));
        Err(first.with_retryability(if may_answer_soon {
            Retryability::Transient
        } else {
            Retryability::Permanent
        }))
    }

    /// The pages need not be of one moment, as each record is merged by itself.
    pub fn pull(&self, digest: u64) -> Result<Pulled, String> {
        let (mut all, mut bytes) = (UsersAndSettings::default(), 0);
        while bytes <= MAX_SHARED_BYTES {
            let last = all.stamps.keys().next_back().map_or(&[][..], Vec::as_slice);
            let page = match self.ask(UsersCall::Pull { digest, after: last })? {
                Reply::Status(word) if word == SAME => return Ok(Pulled::Same(digest)),
                Reply::Status(word) if word == NEW => return Ok(Pulled::New),
                Reply::Status(word) if word == OFF => return Ok(Pulled::Off),
                Reply::Bulk(page) if page.is_empty() => return Ok(Pulled::All(all)),
                Reply::Bulk(page) => page,
                _ => break,
            };
            let UsersAndSettings { users, stamps, .. } = UsersAndSettings::decode(&page).ok_or(MALFORMED)?;
            all.users.extend(users);
            all.stamps.extend(stamps);
            bytes += page.len();
        }
        Err(MALFORMED.into())
    }

    pub fn push(&self, records: &UsersAndSettings) -> Result<String, String> {
        let mut bytes = Vec::new();
        records.encode(&mut bytes);
        self.ask_for_status(UsersCall::Push { records: &bytes })
    }

    pub fn kill(&self, user: &[u8]) -> Result<String, String> {
        self.ask_for_status(UsersCall::Kill { user })
    }

    fn ask_for_status(&self, call: UsersCall) -> Result<String, String> {
        match self.ask(call)? {
            Reply::Status(word) => Ok(word),
            _ => Err(MALFORMED.into()),
        }
    }
}
