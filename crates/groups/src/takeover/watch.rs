//! Watches an old server after its takeover, and fences it again if it restarts without its fence.
//!
//! A server without a writable configuration file cannot save the fence, and a container may replace that file at each
//! start. A master of a Redis Cluster refuses writes for two seconds after its start, which leaves time for the watch.
//! A single master may answer writes until the next poll.

use super::Listed;
use super::run::Link;
use redisraft_admin::fence::MinReplicas;
use redisraft_admin::import::Source;
use redisraft_admin::retirement::Retirement;
use redisraft_model::time::clock;
use redisraft_net::client::{CallError, Client, ErrorCode};
use redisraft_resp::Reply;
use std::time::Duration;

/// The watch ends when the server has been gone for this long, because the address may be given to an unrelated server.
pub const WATCH_MINUTES: u64 = 10;
const POLL: Duration = Duration::from_millis(100);
/// The time for all calls of one poll.
const POLL_LIMIT_MS: u64 = 3000;

/// An old server that a takeover has fenced.
#[derive(Clone, Debug)]
pub struct Fenced {
    pub address: String,
    /// The process that is known to have had the fence. If the fence is gone there, an operator has lifted it.
    pub run_id: String,
    /// The node's id in its Redis Cluster, or `None` for a single master.
    pub node_id: Option<String>,
    /// How the takeover has made the server refuse reads.
    pub retirement: Retirement,
}

impl Fenced {
    /// Starts the watch on a thread of its own, so that a silent server delays no other.
    pub fn watch(mut self, client: Client) {
        let address = self.address.clone();
        let work = move || {
            let now_ms = || clock::now_us() / 1000;
            let (mut seen_ms, mut link) = (now_ms(), Link::new(&self.address, &client));
            let mut has_warned = false;
            while now_ms() < seen_ms + WATCH_MINUTES * 60_000 {
                std::thread::sleep(POLL);
                link.until(Some(now_ms() + POLL_LIMIT_MS));
                let mut is_refused = false;
                let ask = |words: &[&str]| {
                    let error = match link.call(words) {
                        Ok(Reply::Error(error)) => CallError::of_reply(&error),
                        Ok(reply) => return Ok(reply),
                        Err(error) => error,
                    };
                    is_refused = error.code().is_some_and(ErrorCode::lacks_rights);
                    Err(String::from(error))
                };
                match self.poll(ask) {
                    Ok(true) => {
                        seen_ms = now_ms();
                        continue;
                    }
                    Ok(false) => {
                        return log::info!("{} is in other use now, and is no longer watched", self.address);
                    }
                    Err(error) if is_refused && !std::mem::replace(&mut has_warned, true) => log::warn!(
                        "{} cannot be watched, and may have restarted without its fence: stop it for good ({error})",
                        self.address
                    ),
                    // A server that was stopped for good is the normal case.
                    Err(_) => {}
                }
                link = Link::new(&self.address, &client);
            }
        };
        if let Err(error) = redisraft_threads::spawn("raft-fence", work) {
            log::warn!(
                "{address} is not watched ({error}): stop it for good, as it may take writes if it restarts"
            );
        }
    }

    /// Returns whether the watch goes on. It ends if an operator has lifted the fence, if another server has the
    /// address, or if the server has become an external replica that is kept as a way back.
    fn poll(&mut self, mut ask: impl FnMut(&[&str]) -> Result<Reply, String>) -> Result<bool, String> {
        let info = ask(&["INFO", "server", "replication", "modules", "cluster"])?.text().unwrap_or_default();
        let now = Source { address: self.address.clone(), info };
        let has_restarted = now.run_id() != self.run_id;
        let copies_another = self.node_id.is_none() && !now.is_master() && !now.is_retired();
        if copies_another || has_restarted && !self.is_back(&now, &mut ask)? {
            return Ok(false);
        }
        if !MinReplicas::ask(&self.address, &mut ask)?.is_fence() {
            if !has_restarted {
                // The server may have restarted since `INFO`. The next poll then finds that.
                let info = ask(&["INFO", "server"])?.text().unwrap_or_default();
                return Ok(Source { info, ..now }.run_id() != self.run_id);
            }
            // This fence differs from the takeover's own. The server may have taken writes, so it must fail the check
            // of T7.
            let command = MinReplicas::fence(0).command();
            ask(&command.iter().map(String::as_str).collect::<Vec<_>>())?;
            log::warn!(
                "{} has restarted without its fence after the takeover, and is fenced again. Any write that it has \
                 answered meanwhile is not in this cluster. Stop it for good, by its supervisor",
                self.address
            );
        }
        if has_restarted && !now.is_retired() {
            self.retirement.carry_out(&self.address, "REPLICAOF NO ONE, and lift its fence", &mut ask)?;
        }
        self.run_id = now.run_id().into();
        Ok(true)
    }

    /// Whether the new process at the address would take the writes of the old clients. It may instead be a raft node,
    /// or a node of another Redis Cluster.
    fn is_back(
        &self,
        now: &Source,
        ask: &mut impl FnMut(&[&str]) -> Result<Reply, String>,
    ) -> Result<bool, String> {
        if now.is_raft_node() || now.is_in_cluster() != self.node_id.is_some() {
            return Ok(false);
        }
        let Some(id) = &self.node_id else { return Ok(true) };
        let nodes = ask(&["CLUSTER", "NODES"])?.text().unwrap_or_default();
        Ok(nodes.lines().filter_map(Listed::parse).any(|node| node.is_myself && node.id == *id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "07c37dfeb235213a872192d90877d0cd55635b91";

    fn fenced(node_id: Option<&str>) -> Fenced {
        Fenced {
            address: "old:1".into(),
            run_id: "first".into(),
            node_id: node_id.map(String::from),
            retirement: Retirement::WithoutKeys,
        }
    }

    /// Polls an unfenced server whose `INFO` is `info`. Returns whether the poll has fenced the server, and asserts
    /// that the watch has ended otherwise.
    fn is_fenced(watched: &mut Fenced, info: &str) -> bool {
        let bulk = |text: &str| Reply::Bulk(text.into());
        let mut is_set = false;
        let ask = |words: &[&str]| {
            is_set |= words[1] == "SET";
            Ok(match words[0] {
                "INFO" => bulk(&info.replace(' ', "\r\n")),
                "ACL" => Reply::Array(Vec::new()),
                "CLUSTER" => bulk(&format!("{ID} old:1@2 myself,slave - 0 0 1 connected")),
                _ => Reply::Array(vec![bulk(words[2]), bulk("0")]),
            })
        };
        let goes_on = watched.poll(ask).unwrap();
        assert_eq!(goes_on, is_set);
        is_set
    }

    #[test]
    fn restarted_server_is_fenced_once_and_an_operator_may_lift_the_fence() {
        let mut master = fenced(None);
        assert!(!is_fenced(&mut master, "run_id:first role:master"));
        assert!(is_fenced(&mut master, "run_id:second role:master"));
        assert!(!is_fenced(&mut master, "run_id:second role:master"));
        assert!(is_fenced(&mut fenced(Some(ID)), "run_id:second role:slave cluster_enabled:1"));
    }

    #[test]
    fn other_server_at_the_old_address_is_left_alone() {
        for info in ["role:master module:name=raft,ver=1", "role:slave", "role:master cluster_enabled:1"] {
            assert!(!is_fenced(&mut fenced(None), &format!("run_id:second {info}")), "{info}");
        }
        assert!(!is_fenced(&mut fenced(Some(ID)), "run_id:second role:master"));
        assert!(!is_fenced(&mut fenced(Some("other")), "run_id:second role:master cluster_enabled:1"));
    }
}
