//! Asks the members at several addresses for an invitation into their cluster.
//!
//! These functions block, so they run on a short-lived thread.

use redisraft_consensus::NodeId;
use redisraft_model::cluster::address::Addresses;
use redisraft_model::cluster::members::Members;
use redisraft_model::server::capabilities::Capabilities;
use redisraft_model::settings::check_cluster_name;
use redisraft_model::shared_config::JOINS_SHARING;
use redisraft_net::client::{
    CallError, Client, ErrorCode, RetryPolicy, Retryability, SystemClock, retry, try_port,
};
use redisraft_net::is_cluster_id;
use redisraft_resp::{Reply, info_field};
use redisraft_storage::limits::SECRET_BYTES;
use std::time::{Duration, Instant};

/// An invitation, or the reason why there is none.
pub(super) type JoinResult = Result<Invitation, String>;

/// A member's reply to `RAFT.NODE INVITE`.
#[derive(Debug)]
pub(super) struct Invitation {
    pub id: NodeId,
    pub cluster_id: String,
    pub secret: [u8; SECRET_BYTES],
    pub members: Members,
}

/// The node that asks for an invitation.
pub(super) struct Joiner {
    /// The requested id, or 0 to let the leader choose.
    pub id: NodeId,
    pub addresses: Addresses,
    pub in_memory: bool,
    /// Its `raft.cluster-name`.
    pub cluster_name: String,
    /// The capabilities of its server, or `None` to join without checking them.
    pub capabilities: Option<Capabilities>,
    /// Called with the failures of each round that will be repeated.
    pub report: Box<dyn Fn(String) + Send>,
}

/// Pause before the addresses are asked once more.
const PAUSE: Duration = Duration::from_millis(200);
/// The kernel accepts a connection within one round trip, however busy the process is.
pub(super) const PORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks each address in turn until one invites. Retries for up to `whole` while any failure is transient.
///
/// The error holds the last failure of each address.
pub(super) fn ask(addresses: &[String], client: &Client, joiner: &Joiner, whole: Duration) -> JoinResult {
    let until = Instant::now() + whole;
    let mut errors: Vec<Option<CallError>> = vec![None; addresses.len()];
    let ask_each = || {
        for (address, last) in addresses.iter().zip(&mut errors) {
            let timeout = client.timeout.min(until.saturating_duration_since(Instant::now()));
            if timeout.is_zero() && last.is_some() {
                break; // the earlier failure is more useful than a timeout
            }
            match ask_one(address, &Client { timeout, ..client.clone() }, joiner) {
                Ok(invitation) => return Ok(invitation),
                Err(error) if last.as_ref() != Some(&error) => {
                    let level = if error.is_transient() { log::Level::Info } else { log::Level::Warn };
                    log::log!(level, "no invitation into a cluster yet: {error}");
                    *last = Some(error);
                }
                Err(_) => {}
            }
        }
        let reasons = errors.iter().flatten().map(CallError::reason).collect::<Vec<_>>().join("; ");
        if errors.iter().flatten().any(CallError::is_transient) {
            (joiner.report)(reasons.clone());
            return Err(CallError::transient(format_args!(
                "gave up after {} ms: {reasons}",
                whole.as_millis()
            )));
        }
        Err(CallError::permanent(reasons))
    };
    let policy =
        RetryPolicy { timeout: whole.saturating_sub(PAUSE), pause: PAUSE, retries: CallError::is_transient };
    Ok(retry(policy, &SystemClock, ask_each)?)
}

fn ask_one(address: &str, client: &Client, joiner: &Joiner) -> Result<Invitation, CallError> {
    let named_cluster = check_name(address, client, &joiner.cluster_name)?;
    if let Some(own) = &joiner.capabilities {
        compare(address, client, own)?;
    }
    let id = joiner.id.to_string();
    let words = ["RAFT.NODE", "INVITE", &id, &joiner.addresses.clients, &joiner.addresses.peers, "MEMORY"];
    let words = if joiner.in_memory { &words } else { &words[..5] };
    match client.call(address, &[words, &[JOINS_SHARING]].concat()) {
        Ok((address, Reply::Error(error))) => Err(refusal(&address, &error)),
        Ok((address, reply)) => {
            let no_invitation =
                || CallError::permanent(format!("{address} gave an answer that is not an invitation"));
            let invitation = decode(reply).ok_or_else(no_invitation)?;
            if named_cluster.is_some_and(|cluster_id| cluster_id != invitation.cluster_id) {
                // A redirect has led to an address that a node of another cluster has taken over.
                let reason = format!("{address} belongs to another cluster than the node that was asked");
                return Err(CallError::permanent(withdraw(&[address], client, invitation.id, reason)));
            }
            check_inviters_port(&address, client, &invitation, joiner.id)?;
            Ok(invitation)
        }
        Err(error) => Err(error),
    }
}

/// A missing leader, a load in progress and a full server will pass. Other errors come from a wrong address or request.
fn refusal(address: &str, reply: &str) -> CallError {
    use ErrorCode::{ClusterDown, Full, Loading, NoAuth, NoPerm};
    let error = CallError::of_reply(reply);
    let (retryability, hint) = match error.code() {
        Some(ClusterDown | Loading | Full) => (Retryability::Transient, ""),
        Some(NoAuth | NoPerm) => {
            (Retryability::Permanent, "; set raft.cluster-user and raft.cluster-password")
        }
        _ => (Retryability::Permanent, ""),
    };
    error.with_retryability(retryability).with_reason(format_args!("{address} refused: {reply}{hint}"))
}

/// Checks that the node at `address` has the joiner's `raft.cluster-name`, and returns the id of its cluster. Returns
/// `None` if the joiner has no name, or if the node's release knows no names.
fn check_name(address: &str, client: &Client, own: &str) -> Result<Option<String>, CallError> {
    if own.is_empty() {
        return Ok(None);
    }
    let standing = match client.call(address, &["RAFT.NODE", "STANDING"])? {
        (_, Reply::Bulk(text)) => String::from_utf8_lossy(&text).into_owned(),
        (_, Reply::Error(error)) if ErrorCode::of(&error) == ErrorCode::UnknownSubcommand => String::new(),
        (_, Reply::Error(error)) => return Err(refusal(address, &error)),
        _ => return Err(CallError::permanent(format!("{address} gave an unexpected answer"))),
    };
    let Some(theirs) = info_field(&standing, "name") else {
        log::info!("{address} runs a release without raft.cluster-name, so its name is not checked");
        return Ok(None);
    };
    check_cluster_name(own, theirs).map_err(|reason| CallError::permanent(format!("{address} {reason}")))?;
    let is_member = info_field(&standing, "stage") == Some("member");
    Ok(info_field(&standing, "detail").filter(|_| is_member).map(String::from))
}

/// Checks that this server can hold the dataset of the one at `address`, as far as that one reports its capabilities.
fn compare(address: &str, client: &Client, own: &Capabilities) -> Result<(), CallError> {
    let mut failure = None;
    let mut ask = |words: &[&str]| {
        if failure.is_some() {
            return None;
        }
        match client.call(address, words) {
            Ok((_, Reply::Error(error))) if ErrorCode::of(&error) == ErrorCode::Full => {
                failure = Some(refusal(address, &error));
                None
            }
            Ok((_, Reply::Error(_))) => None, // not permitted, or not possible now
            Ok((_, reply)) => Some(reply),
            Err(error) => {
                failure = Some(error);
                None
            }
        }
    };
    let theirs = Capabilities::of(&mut ask);
    let begins_late = ask(&["RAFT.INFO"]).is_some_and(|info| log_begins_late(&info));
    match (failure, own.shortcoming(&theirs, begins_late)) {
        (Some(failure), _) => Err(failure),
        (None, Some(shortcoming)) => Err(CallError::permanent(format!(
            "not asking {address}: {shortcoming}. Add FORCE to join anyway"
        ))),
        (None, None) => Ok(()),
    }
}

/// Whether `RAFT.INFO` shows a purged log, in which case a joiner is sent a snapshot.
fn log_begins_late(info: &Reply) -> bool {
    let Reply::Bulk(info) = info else { return false };
    let info = String::from_utf8_lossy(info);
    let number = |name: &str| -> Option<u64> { info_field(&info, name)?.trim().parse().ok() };
    let (entries, last) = (number("raft_log_entries"), number("raft_current_index"));
    entries.zip(last).is_some_and(|(entries, last)| entries < last)
}

/// Checks that this machine reaches the peer port of the inviting node, and withdraws from the cluster if not.
fn check_inviters_port(
    address: &str,
    client: &Client,
    invitation: &Invitation,
    wished: NodeId,
) -> Result<(), CallError> {
    // The inviter is not found if `address` uses another name for its host. `first_contact` then detects a closed
    // port.
    let host = invitation.members.0.values().find(|member| member.address == address);
    let Some(Err(error)) = host.map(|member| try_port(&member.peer_address, PORT_TIMEOUT)) else {
        return Ok(());
    };
    let reason = format!("{error}: it is the port for peers of {address}. {OPEN_IT}{}", used_up(wished));
    Err(CallError::permanent(withdraw(&[address.to_string()], client, invitation.id, reason)))
}

/// The advice for an unreachable peer port.
pub(super) const OPEN_IT: &str =
    "Open it in the firewall: it is the server's port + 10000, unless raft.peer-addr says otherwise";

/// The additional advice after a failed join that has used up a configured `raft.id`.
pub(super) fn used_up(id: NodeId) -> &'static str {
    match id {
        0 => "",
        _ => ". Then set another raft.id, or none: an id is used once",
    }
}

/// Removes a node that has not started to work. Returns `reason`, followed by instructions if the removal fails.
pub(super) fn withdraw(addresses: &[String], client: &Client, id: NodeId, reason: String) -> String {
    let id = id.to_string();
    let mut failure = String::new();
    for address in addresses {
        match client.call(address, &["RAFT.NODE", "REMOVE", &id]) {
            Ok((_, Reply::Status(_))) => return reason,
            Ok((_, Reply::Error(error))) => failure = error,
            Ok(_) => failure = format!("{address} gave an unexpected answer"),
            Err(error) => failure = error.to_string(),
        }
    }
    format!("{reason}. Node {id} is still a learner: remove it with RAFT.NODE REMOVE {id} ({failure})")
}

/// `[id, cluster id, secret, members]`.
fn decode(reply: Reply) -> Option<Invitation> {
    let Reply::Array(fields) = reply else { return None };
    match <[Reply; 4]>::try_from(fields).ok()? {
        [Reply::Integer(id), Reply::Bulk(cluster_id), Reply::Bulk(secret), Reply::Bulk(members)]
            if is_cluster_id(&cluster_id) =>
        {
            Some(Invitation {
                id: u64::try_from(id).ok().filter(|id| *id != 0)?,
                cluster_id: String::from_utf8(cluster_id.to_vec()).ok()?,
                secret: secret.to_vec().try_into().ok()?,
                members: Members::decode(&members).ok()?,
            })
        }
        _ => None,
    }
}

/// For the fuzz target `reply`: the id, cluster id and members of an invitation.
#[doc(hidden)]
pub fn invitation_of(reply: Reply) -> Option<(NodeId, String, Members)> {
    decode(reply).map(|invitation| (invitation.id, invitation.cluster_id, invitation.members))
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::cluster::members::Member;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    /// A port on which nothing listens.
    const NOBODY: &str = "127.0.0.1:1";
    const TIMEOUT: Duration = Duration::from_secs(60);

    fn joiner() -> Joiner {
        Joiner {
            id: 0,
            addresses: Addresses::new("h:1", "h:2"),
            in_memory: false,
            cluster_name: String::new(),
            capabilities: None,
            report: Box::new(drop),
        }
    }

    fn client() -> Client {
        Client { tls: None, credentials: None, timeout: TIMEOUT }
    }

    /// Starts a server that gives one of these answers per connection and then stops. Returns its address.
    fn answering(answers: Vec<Vec<u8>>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("its address").to_string();
        std::thread::spawn(move || {
            for answer in answers {
                let (mut stream, _) = listener.accept().expect("a connection");
                // The request is one small write.
                let _ = stream.read(&mut [0; 4096]);
                let _ = stream.write_all(&answer);
            }
        });
        address
    }

    fn invitation() -> Vec<u8> {
        let member =
            Member { voting: true, address: "a:1".into(), peer_address: "a:2".into(), in_memory: false };
        let members = Members([(7, member)].into()).encode();
        let (cluster, secret) = ("c".repeat(32), [b's'; SECRET_BYTES]);
        let mut reply = b"*4\r\n:9\r\n".to_vec();
        for field in [cluster.as_bytes(), &secret, &members] {
            reply.extend_from_slice(format!("${}\r\n", field.len()).as_bytes());
            reply.extend_from_slice(field);
            reply.extend_from_slice(b"\r\n");
        }
        reply
    }

    fn ask_these(addresses: &[String]) -> JoinResult {
        ask(addresses, &client(), &joiner(), TIMEOUT)
    }

    #[test]
    fn whoever_refuses_or_talks_nonsense_the_next_one_is_asked() {
        for wrong in ["-ERR unknown command", "-NOCLUSTER No Raft Cluster", "+OK", "*1\r\n:3", "HTTP/1.1 400"]
        {
            let wrong = answering(vec![format!("{wrong}\r\n").into_bytes()]);
            let right = answering(vec![invitation()]);
            let invited = ask_these(&[wrong, NOBODY.to_string(), right]).expect("an invitation");
            assert_eq!((invited.id, invited.members.0.len()), (9, 1));
        }
    }

    #[test]
    fn where_all_refuse_the_reasons_of_all_are_told_at_once() {
        let one = answering(vec![b"-ERR node id 3 was used already\r\n".to_vec()]);
        let two = answering(vec![b"-NOCLUSTER No Raft Cluster\r\n".to_vec()]);
        let reason = ask_these(&[one.clone(), two.clone()]).expect_err("no invitation");
        assert_eq!(
            reason,
            format!(
                "{one} refused: ERR node id 3 was used already; {two} refused: NOCLUSTER No Raft Cluster"
            )
        );
    }

    #[test]
    fn who_has_no_leader_is_asked_again_also_beside_one_that_refuses() {
        let down = answering(vec![b"-CLUSTERDOWN No Raft leader\r\n".to_vec(), invitation()]);
        let plain = answering(vec![b"-ERR unknown command\r\n".to_vec(); 2]);
        assert_eq!(ask_these(&[plain, down]).expect("an invitation").id, 9);
    }

    #[test]
    fn a_full_server_is_asked_again_and_its_capabilities_are_not_taken_for_unknown() {
        let full = || b"-ERR max number of clients reached\r\n".to_vec();
        assert_eq!(ask_these(&[answering(vec![full(), invitation()])]).expect("an invitation").id, 9);
        let compared = compare(&answering(vec![full()]), &client(), &Capabilities::of(|_| None));
        assert_eq!(compared.unwrap_err().code(), Some(ErrorCode::Full));
    }

    #[test]
    fn a_named_node_takes_no_invitation_of_another_cluster() {
        let standing = |lines: &str| format!("${}\r\n{lines}\r\n", lines.len()).into_bytes();
        let member = |id: &str| standing(&format!("name:shop\nstage:member\ndetail:{}\n", id.repeat(32)));
        let named = Joiner { cluster_name: "shop".into(), ..joiner() };
        let ask_it = |answers| ask(&[answering(answers)], &client(), &named, TIMEOUT);
        let (release_0_1, release_0_2) =
            (b"-ERR unknown subcommand\r\n".to_vec(), standing("stage:member\n"));
        for first in [member("c"), release_0_1, release_0_2] {
            assert_eq!(ask_it(vec![first, invitation()]).expect("an invitation").id, 9);
        }
        assert!(ask_it(vec![standing("name:mail\n")]).unwrap_err().ends_with("'mail', not 'shop'"));
        let redirected = ask_it(vec![member("d"), invitation(), b"+OK\r\n".to_vec()]).unwrap_err();
        assert!(redirected.ends_with("another cluster than the node that was asked"), "{redirected}");
    }

    #[test]
    fn what_is_not_there_is_given_up_when_the_timeout_ends() {
        let timeout = Duration::from_millis(1);
        let reason = ask(&[NOBODY.to_string()], &client(), &joiner(), timeout).expect_err("no invitation");
        assert!(reason.starts_with("gave up after 1 ms: ") && reason.contains(NOBODY), "{reason}");
    }
}
