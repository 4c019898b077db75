//! The calls of `FORM` at the named nodes. Blocking.

use super::Named;
use super::plan::Candidate;
use crate::call::{CallResult, To, bulks, error_of, first, parse};
use crate::client::GroupClient;
use crate::step::{FormStep, Step};
use crate::workers::GroupWorkers;
use redisraft_frontend::slots::Slots;
use redisraft_net::client::{
    CallError, Cause, Client, ErrorCode, RetryPolicy, SystemClock, Transport, retry,
};
use redisraft_resp::Reply;
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_millis(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// For how long a node is called again that does not answer, and one that answers but has no leader.
const RETRIES: RetryPolicy =
    RetryPolicy { timeout: Duration::from_secs(3), pause: PAUSE, retries: CallError::is_transient };
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// A large dataset may take hours to become a cluster.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);
const CALLER_POLL: Duration = Duration::from_millis(100);
const CALLER_LEFT: &str = "the client of RAFT.GROUP FORM has left";

#[derive(Clone, Copy)]
pub struct Nodes<'c> {
    pub workers: &'static GroupWorkers,
    /// Whether the administrator's client still waits.
    pub is_wanted: &'c (dyn Fn() -> bool + Sync),
}

impl Nodes<'_> {
    pub fn client(&self) -> Result<Client, CallError> {
        self.workers.client(CALL_TIMEOUT)
    }

    /// Runs `work` for all `items` at once, each on a thread. Fails with the errors of all.
    pub fn each<I: Sync, T: Send>(
        items: &[I],
        work: impl Fn(&I) -> Result<T, String> + Sync,
    ) -> Result<Vec<T>, String> {
        let results = redisraft_threads::map("raft-order", items, work);
        let errors: Vec<&str> =
            results.iter().filter_map(|it| it.as_ref().err()).map(String::as_str).collect();
        match errors.is_empty() {
            true => Ok(results.into_iter().flatten().collect()),
            false => Err(errors.join("; ")),
        }
    }

    /// The cluster of this node, or `None` if the node is in none. Refuses a release without `FORM`.
    pub fn look(&self, named: &Named) -> Result<Option<Candidate>, String> {
        self.patiently(named, || self.try_to_look(named))
    }

    /// The cluster of a node that has just founded one, as soon as it has a leader.
    pub fn await_cluster(&self, named: &Named) -> Result<Candidate, String> {
        let outside = || CallError::transient("it is in no cluster").with_cause(Cause::NoCluster);
        self.patiently(named, || self.try_to_look(named)?.ok_or_else(outside))
    }

    fn try_to_look(&self, named: &Named) -> Result<Option<Candidate>, CallError> {
        let client = self.client()?;
        let (leader, hello) = client.call(&named.address, &[&b"RAFT.STEP"[..], b"*", Step::Hello.verb()])?;
        let error = hello.into_result().err().map(|reply| error_of(&reply));
        if let Some(error) = error.clone().filter(|it| it.is_transient() && it.cause != Cause::NoCluster) {
            return Err(error);
        }
        check_node(&client, &leader)?;
        match error {
            Some(error) if error.cause == Cause::NoCluster => Ok(None),
            Some(error) => Err(error),
            None => {
                let reply = self.leader_at(&leader).step(&Step::Form(FormStep::Candidate))?;
                Candidate::of_reply(named, reply).map(Some)
            }
        }
    }

    /// Sends an administrator's command once, to this very node. Closing its connection cancels the command, and that
    /// happens when the caller leaves.
    pub fn order(&self, named: &Named, words: &[&str]) -> Result<Reply, String> {
        let send = || {
            let mut connection = self.client()?.connect_and_log_in(&named.address)?;
            connection.send(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>(), CALL_TIMEOUT)?;
            let reply = connection.receive(FOUNDING_TIMEOUT, CALLER_POLL, self.is_wanted);
            self.if_wanted(|| reply)?.into_result().map_err(|reply| refusal(&reply))
        };
        send().map_err(|error| failure(named, &error.with_context(words[..2].join(" "))))
    }

    /// A step that may be repeated, at the leader of this node's cluster.
    pub fn step(&self, named: &Named, step: FormStep) -> Result<(), String> {
        let (mut leader, step) = (self.leader_at(&named.address), Step::Form(step));
        // A member that has only just joined is not heard yet, which `Prepare` refuses.
        let is_prepare = matches!(step, Step::Form(FormStep::Prepare { .. }));
        let policy = RetryPolicy { retries: if is_prepare { |_| true } else { |_| false }, ..RETRIES };
        self.patiently(named, || retry(policy, &SystemClock, || leader.call(&step))).map(drop)
    }

    /// Those of these slots that have keys in this node's cluster.
    pub fn census(&self, named: &Named, slots: &Slots) -> Result<Slots, String> {
        let mut leader = self.leader_at(&named.address);
        // A cursor is valid at one leader, so an error begins the scan anew.
        self.patiently(named, || {
            let (mut found, mut cursor) = (Slots::default(), 0);
            loop {
                let step = Step::Form(FormStep::Census { slots: slots.difference(&found), cursor });
                let [more, next] = first(bulks(self.if_wanted(|| leader.call(&step))?)?)?;
                (found, cursor) = (found.union(&parse(&more)?), parse(&next)?);
                if cursor == 0 {
                    return Ok(found);
                }
            }
        })
    }

    /// Lets this node's cluster join the deployment that has a node at `seed`.
    pub fn join(&self, named: &Named, seed: &str) -> Result<(), String> {
        let words = ["RAFT.GROUP", "JOIN", &named.name, seed];
        self.patiently(named, || {
            let client = self.workers.client(ELECTION_TIMEOUT)?;
            client.call(&named.address, &words)?.1.into_result().map(drop).map_err(|reply| refusal(&reply))
        })
    }

    fn leader_at(&self, address: &str) -> GroupClient {
        GroupClient::new(self.workers, To::Address(address.into()))
    }

    fn if_wanted(&self, call: impl FnOnce() -> CallResult) -> CallResult {
        (self.is_wanted)().then(call).unwrap_or_else(|| Err(CallError::permanent(CALLER_LEFT)))
    }

    /// Repeats `attempt` while the cluster elects a leader, and for as long as a server loads its dataset.
    fn patiently<T>(
        &self,
        named: &Named,
        mut attempt: impl FnMut() -> Result<T, CallError>,
    ) -> Result<T, String> {
        let mut since = Instant::now();
        loop {
            let error = match retry(RETRIES, &SystemClock, &mut attempt) {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            if error.code() == Some(ErrorCode::Loading) {
                since = Instant::now();
            }
            let is_there = matches!(error.cause, Cause::Reply(_) | Cause::NoCluster | Cause::LeaderLost);
            if !error.is_transient()
                || !is_there
                || since.elapsed() >= ELECTION_TIMEOUT
                || !(self.is_wanted)()
            {
                return Err(failure(named, &error));
            }
        }
    }
}

/// `FORM` without arguments changes nothing, and its error tells whether the node knows the command and allows it.
fn check_node(client: &Client, address: &str) -> Result<(), CallError> {
    let Reply::Error(reply) = client.call(address, &["RAFT.GROUP", "FORM"])?.1 else { return Ok(()) };
    match ErrorCode::of(&reply) {
        ErrorCode::Err => Ok(()),
        ErrorCode::UnknownCommand => Err(CallError::permanent(format!(
            "{address} runs no module, and cannot take part in RAFT.GROUP FORM"
        ))),
        _ => Err(refusal(&reply)),
    }
}

fn refusal(reply: &str) -> CallError {
    let error = CallError::of_reply(reply);
    match error.code().is_some_and(ErrorCode::lacks_rights) {
        true => error.with_reason(format_args!(
            "{reply} (raft.cluster-user needs its password, and the rights to what FORM sends to each node)"
        )),
        false => error,
    }
}

fn failure(named: &Named, error: &CallError) -> String {
    format!("{}={}: {error}", named.name, named.address)
}
