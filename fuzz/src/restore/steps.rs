//! The steps of `RAFT.RESTORING`, from two clients, at a leader with a small dataset.

use crate::Seeds;
use crate::errors::one_short_line;
use crate::input::{conversation, conversation_seed, encoded};
use redisraft_frontend::keyspace::{Commands, LocalRedis, Maxmemory, Peek};
use redisraft_model::shared_config::CheckedRights;
use redisraft_model::status::{MemberStatus, Status};
use redisraft_net::{PeerIdentity, proof};
use redisraft_resp::Reply;
use redisraft_restore::auth::{Claim, RestoreAuth, Situation, Verdict, forwarded_session};
use redisraft_restore::stage::{Caller, Dataset, SEAL_KEY, Stage, Value, Written, is_kept, seal};
use redisraft_restore::step::Step;
use redisraft_text::glob;
use std::collections::BTreeMap;
use std::ffi::CStr;
use std::sync::Arc;

const DATABASES: u32 = 6;

/// The dump and the expiry, by database and key.
type Keys = BTreeMap<(u32, Vec<u8>), Value>;

struct Leader(Keys);

impl Leader {
    fn is_sealed(&self, database: u32) -> bool {
        database > 0
            && self.0.get(&(database, SEAL_KEY.into())).is_some_and(|(value, _)| *value == seal(database))
    }

    fn of_clients(&self) -> Keys {
        let mut keys = self.0.clone();
        keys.retain(|(database, key), _| !self.is_sealed(*database) && !is_kept(key));
        keys
    }
}

fn number<T: std::str::FromStr<Err: std::fmt::Debug>>(word: &[u8]) -> T {
    String::from_utf8_lossy(word).parse().expect("a number")
}

impl Commands for Leader {
    fn call(&self, database: u32, words: &[&[u8]]) -> Result<Reply, String> {
        Ok(match *words {
            _ if database >= DATABASES => return Err(format!("there is no database {database}")),
            [b"DUMP", key] => self.string(database, key).map_or(Reply::Nil, Reply::Bulk),
            [b"HGET", ..] => Reply::Bulk(b"5 1 :1\r\n".into()),
            [b"SCAN", _, b"MATCH", pattern, ..] => {
                let keys = self.0.keys().filter(|(at, key)| *at == database && glob::matches(pattern, key));
                let keys = keys.map(|(_, key)| Reply::Bulk(key.clone())).collect();
                Reply::Array(vec![Reply::Bulk("0".into()), Reply::Array(keys)])
            }
            _ => return Err("ERR unknown command".into()),
        })
    }
}

impl LocalRedis for Leader {
    fn write(&mut self, database: u32, _: Maxmemory, words: &[&[u8]]) -> Result<(), String> {
        assert!(database < DATABASES, "a follower stops at a database that it lacks");
        match *words {
            [b"RESTORE", _, _, b"bad", ..] => return Err("ERR Bad data format".into()),
            [b"RESTORE", key, _, _, b"ABSTTL"] if self.0.contains_key(&(database, key.into())) => {
                return Err("BUSYKEY".into());
            }
            [b"RESTORE", key, expiry, dump, ..] => {
                _ = self.0.insert((database, key.into()), (dump.into(), number(expiry)))
            }
            [b"SET" | b"HSET", key, value, ..] => {
                _ = self.0.insert((database, key.into()), (value.into(), 0))
            }
            [b"UNLINK", ref keys @ ..] => {
                keys.iter().for_each(|key| _ = self.0.remove(&(database, key.to_vec())))
            }
            [b"FLUSHDB", ..] => self.0.retain(|(at, _), _| *at != database),
            [b"SWAPDB", one, other] => {
                let (one, other) = (number(one), number(other));
                let swapped = |at| {
                    if at == one {
                        other
                    } else if at == other {
                        one
                    } else {
                        at
                    }
                };
                let keys = std::mem::take(&mut self.0).into_iter();
                self.0 = keys.map(|((at, key), value)| ((swapped(at), key), value)).collect();
            }
            [b"FUNCTION", ..] => {}
            _ => panic!("a restore writes {words:?}"),
        }
        Ok(())
    }

    fn replicate(&mut self, _: u32, _: &CStr, _: &[&[u8]]) {}

    fn peek(&self, database: u32, key: &[u8]) -> Option<Peek> {
        let (_, expiry) = self.0.get(&(database, key.into()))?;
        Some(Peek { expiry: Some(*expiry).filter(|at| *at > 0), string_bytes: None })
    }

    fn string(&self, database: u32, key: &[u8]) -> Option<Vec<u8>> {
        self.0.get(&(database, key.into())).map(|(value, _)| value.clone())
    }

    fn sizes(&self) -> Vec<u64> {
        (0..DATABASES)
            .map(|database| self.0.keys().filter(|(at, _)| *at == database).count() as u64)
            .collect()
    }

    fn has_command(&self, name: &str) -> bool {
        name != "ft._list"
    }

    fn evictions(&self) -> u64 {
        0
    }
}

impl Dataset for Leader {
    fn take_written(&mut self) -> Written {
        Written::new()
    }

    fn status(&self) -> Arc<Status> {
        Arc::default()
    }

    fn stall_limit_ms(&self) -> u64 {
        0
    }
}

/// The two jobs that members have announced. The second is confirmed.
fn claims() -> [Claim; 2] {
    let checked_rights = CheckedRights { user: "ann".into(), rights: 1 };
    [false, true].map(|is_confirmed| Claim {
        id: "ab".into(),
        checked_rights: checked_rights.clone(),
        is_confirmed,
        token: 77,
    })
}

/// The word `@` stands for the proof of the cluster's secret. Only the sender `n` knows it.
pub fn check(bytes: &[u8]) {
    let identity =
        PeerIdentity { cluster_id: "0".repeat(32), node_id: 1, secret: [7; 32], other_secret: None };
    let member = |claim: Claim| MemberStatus { job_token: claim.job_token(), ..MemberStatus::default() };
    let status = Status { members: claims().map(member).into(), ..Status::default() };
    let checked_rights = |user: &[u8]| Some(CheckedRights { user: user.into(), rights: 1 });
    let node =
        Situation { identity: &identity, status: &status, can_write: true, checked_rights: &checked_rights };
    let key = |database, key: &str| ((database, key.into()), (b"now".into(), 0));
    let mut leader = Leader([key(0, "k"), key(0, "x"), key(0, "__raft_once__"), key(1, "k")].into());
    let (mut auth, mut stage, mut right_proof, mut is_confirmed) =
        (RestoreAuth::default(), Stage::default(), Vec::new(), false);

    for (sender, words) in conversation(bytes) {
        let (is_node, known) = (sender == b'n', right_proof.clone());
        let words: Vec<&[u8]> =
            words.into_iter().map(|word| if is_node && word == b"@" { &known } else { word }).collect();
        if let Some(step) = Step::decode(&words) {
            let encoded = step.encode();
            let again: Vec<&[u8]> = encoded.iter().map(|word| &word[..]).collect();
            assert_eq!(Step::decode(&again), Some(step), "what is encoded comes back");
        }
        match (auth.judge(is_node.into(), &words, &node), &words[..]) {
            (Ok(Verdict::Reply(nonce)), [b"HELLO"]) if is_node => {
                right_proof = proof(&identity, 1, &nonce, &forwarded_session()).into()
            }
            (Ok(Verdict::Reply(_)), [b"HELLO"]) => {}
            (Ok(_), _) if !is_node => panic!("a client without the secret is served: {words:?}"),
            (Ok(Verdict::Reply(_)), [b"JOB", _, _, _, confirmed, _]) => is_confirmed = *confirmed == b"true",
            (Ok(Verdict::Pass(step)), _) => {
                let (all, of_clients) = (leader.0.clone(), leader.of_clients());
                let reply = stage.step(&mut leader, Caller { client: 1, epoch: 1, now_us: 0 }, &step);
                assert!(is_confirmed || leader.0 == all, "U1: a plan changes nothing");
                let is_committed = reply.is_ok() && matches!(step, Step::Commit { .. });
                assert!(
                    is_committed || leader.of_clients() == of_clients,
                    "U2: only the transaction changes data"
                );
                assert!(leader.0.contains_key(&(0, b"__raft_once__".into())), "the table of RAFT.ONCE stays");
                reply.err().inspect(|error| one_short_line(error));
            }
            (Ok(_), _) => {}
            (Err(error), _) => one_short_line(&error),
        }
    }
}

pub fn seeds(form: u8) -> Seeds {
    let job = |is_confirmed: bool, steps: &[&str]| {
        let job = format!("nJOB\tab\tann\t1\t{is_confirmed}\t77");
        conversation_seed(form, &[&["nHELLO", "nPROOF\t@", "nREACH", &job], steps].concat())
    };
    let restore = |begin: &str, records: &[&str]| {
        let records = String::from_utf8(encoded(records)).expect("text");
        let (add, commit) = (format!("nADD\t{records}"), format!("nCOMMIT\t{}\t\t", records.len()));
        job(true, &[begin, &add, "nREMEMBER\t0\tfield\t6 1 :1", &commit, "nEND\tab"])
    };
    let compare = format!("nCOMPARE\t{}", String::from_utf8_lossy(&encoded(&["0 k 0 12345678"])));
    vec![
        (
            "steps-plan",
            job(false, &["nFACTS", "nSLOTS\t", &compare, "nLIST\t0\t0\tall", "nBEGIN\tab\tswap\t0\t5"]),
        ),
        ("steps-transaction", restore("nBEGIN\tab\tall", &["0 k 0 past", "2 l 9 past"])),
        ("steps-refused-value", restore("nBEGIN\tab\t=*", &["0 k 0 past", "0 l 0 bad"])),
        ("steps-swap", restore("nBEGIN\tab\tswap\t0\t5\t1\t4", &["0 k 0 past", "1 l 9 past"])),
        ("found-one-spare-twice", restore("nBEGIN\tab\tswap\t0\t5\t1\t5", &[])),
        (
            "steps-stranger",
            conversation_seed(form, &["cHELLO", "cPROOF\t00", "cJOB\tab\tann\t1\ttrue\t77", "cFACTS"]),
        ),
    ]
}
