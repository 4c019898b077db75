//! *Retires* an old server after a takeover: makes it refuse reads, which would be stale. The server keeps its data.

use crate::fence::SAVE;
use crate::import::Source;
use redisraft_resp::Reply;
use std::collections::BTreeSet;

/// The port of a retired server's master. Nothing can listen there, so nothing replaces that server's data.
pub const NO_PORT: &str = "0";
const STALE_DATA: &str = "replica-serve-stale-data";
/// `-@read` is for the commands without a key, such as `SCAN`.
const NO_KEYS: [&str; 3] = ["resetkeys", "clearselectors", "-@read"];
/// No master has this many replicas, with those of its replicas.
const MAX_REPLICAS: usize = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retirement {
    /// The server becomes a replica of nobody that serves no stale data.
    Detached,
    /// The server's users lose their keys. A node of a Redis Cluster has no `REPLICAOF`, and a Sentinel would answer it
    /// with a failover.
    WithoutKeys,
}

impl Retirement {
    pub fn of_master(has_sentinels: bool) -> Retirement {
        if has_sentinels { Retirement::WithoutKeys } else { Retirement::Detached }
    }

    /// Checks that the server takes the commands, and changes nothing. `ask` returns an error reply as `Ok`.
    pub fn check(
        self,
        address: &str,
        mut ask: impl FnMut(&[&str]) -> Result<Reply, String>,
    ) -> Result<(), String> {
        let (probes, rights): (&[&[&str]], _) = match self {
            Retirement::Detached => (&[&["REPLICAOF", "127.0.0.1", "no-port"]], "+replicaof"),
            Retirement::WithoutKeys => {
                (&[&["ACL", "LIST"], &["ACL", "SETUSER", "default", "no-rule"]], "+acl|list +acl|setuser")
            }
        };
        probes.iter().try_for_each(|probe| match ask(probe)? {
            Reply::Error(error) if error.starts_with("NOPERM") || error.contains("unknown command") => Err(format!(
                "{address} refuses {}, so it would answer stale reads after the takeover: give masteruser {rights}, or \
                 stop the writers and do without TAKEOVER ({error})",
                probe[0]
            )),
            _ => Ok(()),
        })
    }

    /// Retires the server, and logs the way back. `undo` is the `REPLICAOF` that gives it its present role again. `ask`
    /// returns an error reply as `Err`.
    pub fn carry_out(
        self,
        address: &str,
        undo: &str,
        mut ask: impl FnMut(&[&str]) -> Result<Reply, String>,
    ) -> Result<(), String> {
        match self {
            Retirement::Detached => {
                ask(&["CONFIG", "SET", STALE_DATA, "no"])?;
                ask(&["REPLICAOF", "127.0.0.1", NO_PORT])?;
                log::warn!("{address} refuses reads from now on. To use it again, send it {undo}");
            }
            Retirement::WithoutKeys => {
                for line in ask(&["ACL", "LIST"])?.elements() {
                    let line =
                        line.bytes().and_then(|it| str::from_utf8(it).ok()).ok_or("a user is not UTF-8")?;
                    let Some((name, rights)) = user_with_keys(line) else { continue };
                    log::warn!(
                        "{address} refuses the reads of a user from now on. To allow them again, send it ACL SETUSER \
                         {name} {rights}"
                    );
                    ask(&[&["ACL", "SETUSER", name], &NO_KEYS[..]].concat())?;
                }
            }
        }
        Ok(())
    }

    /// Retires the replicas of `master`, and theirs. `ask` sends a command to an address, and returns an error reply as
    /// `Err`. Returns a warning for each replica that may still answer reads.
    pub fn carry_out_below(
        self,
        master: &Source,
        mut ask: impl FnMut(&str, &[&str]) -> Result<Reply, String>,
    ) -> Vec<String> {
        let stream = |server: &Source| server.position().map(|(id, _)| id);
        let (mut open, mut seen, mut warnings) = (master.replicas(), BTreeSet::new(), Vec::new());
        while let Some(address) = open.pop().filter(|_| seen.len() < MAX_REPLICAS) {
            let mut retire = || {
                let info = ask(&address, &["INFO"])?.text().unwrap_or_default();
                let replica = Source { address: address.clone(), info };
                if replica.is_raft_node() || !seen.insert(replica.run_id().to_owned()) {
                    return Ok(());
                }
                // Behind a NAT, another server may have the address that the master shows.
                if replica.is_master() || stream(&replica) != stream(master) {
                    return Err("the server at this address is no replica of the old master".to_owned());
                }
                open.extend(replica.replicas());
                self.carry_out(&address, "REPLICAOF with its master", |words| ask(&address, words))?;
                ask(&address, &SAVE).map(drop).map_err(|error| format!("it does so after a restart: {error}"))
            };
            warnings.extend(retire().err().map(|reason| stale(&address, &reason)));
        }
        warnings
    }
}

/// The warning about an old server that is not retired.
pub fn stale(address: &str, reason: &str) -> String {
    format!("{address} may answer reads with stale data: stop it for good ({reason})")
}

/// The name and the rights in a line of `ACL LIST`, without the login, if that user has any key.
fn user_with_keys(line: &str) -> Option<(&str, String)> {
    let (name, rules) = line.strip_prefix("user ")?.split_once(' ')?;
    let is_of_login = |rule: &&str| rule.starts_with('#') || ["on", "off", "nopass"].contains(rule);
    let rights = Vec::from_iter(rules.split(' ').filter(|rule| !is_of_login(rule)));
    rights.iter().any(|rule| rule.starts_with(['~', '%', '('])).then(|| (name, rights.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn way_back_of_a_user_has_its_rights_and_no_password() {
        let found = user_with_keys("user app on #ab12 resetchannels -@all +get (%R~a* -@all +get)");
        assert_eq!(found, Some(("app", "resetchannels -@all +get (%R~a* -@all +get)".into())));
        assert_eq!(user_with_keys("user default on nopass &* +@all -@read"), None);
    }

    #[test]
    fn only_replicas_of_the_old_master_are_retired() {
        let info = |port: &str, rest: &str| {
            format!("run_id:{port} master_repl_offset:1 {rest}").replace(' ', "\r\n")
        };
        let listed = "slave0:ip=h,port=1 slave1:ip=h,port=0 slave2:ip=h,port=2 slave3:ip=h,port=3";
        let master = Source { address: "h:9".into(), info: info("9", &format!("master_replid:a {listed}")) };
        let mut detached = Vec::new();
        let warnings = Retirement::Detached.carry_out_below(&master, |address, words| {
            detached.extend((words[0] == "REPLICAOF").then(|| address.to_owned()));
            let rest = match address {
                "h:1" => "master_replid:a slave0:ip=h,port=4",
                "h:2" => "master_replid:other",
                "h:3" => "master_replid:a module:name=raft,ver=1",
                _ => "master_replid:a slave0:ip=h,port=1",
            };
            Ok(Reply::Bulk(info(address, rest).into()))
        });
        assert_eq!(detached, ["h:1", "h:4"]);
        assert!(matches!(&warnings[..], [warning] if warning.starts_with("h:2 ")), "{warnings:?}");
    }
}
