//! The rows of the table of stolen things in `docs/security.md`. The thief is this file, and speaks as a gateway does.
//! `monitoring.rs` tries the password for monitoring.

use crate::gateway::forwarding;
use crate::gateway_logins::{GATEWAY, logged_in, protected};
use crate::membership::remove_amid_elections;
use crate::rotation::{secret, wait_for_end_of_secret};
use cluster::{Cluster, Connection, Options, PATIENCE, Value, seconds, serial, wait_for};
use redisraft_model::shared_config::rules;
use redisraft_model::tap::{Grant, Heard, Interest, Listens, Question, SecretUpdate, TapResponse};
use redisraft_model::tickets::{self, Credential, Presented, Ticket, Wallet};
use redisraft_net::fuzz::Dialled;
use redisraft_net::{ForwardedSession, PeerIdentity, admission};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;

fn bytes(value: &Value) -> &[u8] {
    let Value::Bulk(bytes) = value else { panic!("{value}") };
    bytes
}

fn contains(whole: &[u8], part: &[u8]) -> bool {
    whole.windows(part.len()).any(|it| it == part)
}

/// One member with the password `admin`, a key and a message of the past, and a narrow user.
fn victim() -> (Cluster, Connection) {
    let (cluster, mut admin) = protected(1);
    admin.run("PUBLISH reports:news past");
    for line in [
        "ACL SETUSER reports on >narrow %R~reports:* &reports:* +@read +@pubsub +@connection -pubsub -scan -client|list",
        "SET salary 100",
        "SET reports:1 one",
    ] {
        assert!(admin.run(line).is_ok());
    }
    (cluster, admin)
}

struct Thief {
    port: u16,
    tap: Connection,
    /// The first answer, as it was sent.
    first: Vec<u8>,
    grant: Grant,
    tickets: BTreeMap<Vec<u8>, Ticket>,
}

impl Thief {
    fn with_password_of_gateway(cluster: &Cluster) -> Thief {
        let (port, question) =
            (cluster.port(0), Question { origin: 1, wait_us: 60_000_000, ..Question::default() });
        let mut tap = logged_in(port, GATEWAY);
        let first = bytes(&ask(&mut tap, question, &Presented::default())).to_vec();
        let SecretUpdate::Withheld(grant) = TapResponse::decode(&first).unwrap().secret else {
            panic!("a gateway gets a ticket, and not the secret")
        };
        Thief { port, tap, first, grant, tickets: BTreeMap::new() }
    }

    fn log_in(&mut self, user: &str, password: &str) {
        let reply = logged_in(self.port, &format!("{user} {password}")).run("RAFT.FORWARD TICKET");
        self.tickets.insert(user.into(), bytes(&reply.array()[0]).try_into().unwrap());
    }

    fn ask(&mut self, next: u64) -> Value {
        let Grant { name: secret, since, .. } = self.grant;
        let stubs = self.tickets.iter().map(|(user, ticket)| (user.clone(), tickets::stub(ticket))).collect();
        let interest = Interest { keys: true, ..Interest::default() };
        let listens = Listens::ImplicitDeletions;
        let question =
            Question { origin: 1, next, secret, users: 1 << 60, listens, interest, ..Question::default() };
        ask(&mut self.tap, question, &Presented { secret, since, stubs })
    }

    /// All that the log has had since the thief's first contact, up to now.
    fn hear(&mut self, admin: &mut Connection) -> Vec<Heard> {
        let end: u64 =
            cluster::parse_info(&admin.run("INFO raft").text())["raft_commit_index"].parse().unwrap();
        let (mut next, mut heard) = (self.grant.since.index, Vec::new());
        wait_for("the end of the log", PATIENCE, || {
            let response = TapResponse::decode(bytes(&self.ask(next))).unwrap();
            heard.extend(response.heard);
            next = response.next;
            next > end
        });
        heard
    }

    /// Returns a forwarding connection of this session, or the refusal.
    fn forward(&self, session: ForwardedSession) -> Result<Connection, String> {
        let outline = TapResponse::decode(&self.first).unwrap().outline;
        let own = (self.grant.user.clone(), self.grant.ticket);
        let wallet = Wallet { cluster_id: outline.cluster_id, own, users: self.tickets.clone() };
        forward(self.port, outline.id, &Credential::Tickets(wallet.into()), &session)
    }
}

fn ask(tap: &mut Connection, question: Question, presented: &Presented) -> Value {
    let words = ["RAFT.TAP".into()].into_iter().chain(question.encode()).map(String::into_bytes);
    tap.call(&Vec::from_iter(words.chain([presented.encode()]))).unwrap()
}

fn forward(
    port: u16,
    node: u64,
    credential: &Credential,
    session: &ForwardedSession,
) -> Result<Connection, String> {
    let mut connection = Connection::open(port).unwrap();
    let nonce = connection.run("RAFT.FORWARD PIPELINE").text();
    let reply = connection.call(&admission(credential, node, nonce.as_bytes(), session)).unwrap();
    reply.is_ok().then_some(connection).ok_or(reply.text())
}

fn session_of(user: &str) -> ForwardedSession {
    ForwardedSession { user: user.into(), ..ForwardedSession::publisher() }
}

#[test]
fn password_of_a_program_gives_only_the_rights_of_its_user() {
    let _serial = serial(seconds(120));
    let (cluster, _admin) = victim();
    let mut thief = logged_in(cluster.port(0), "reports narrow");
    assert_eq!(thief.run("GET reports:1").text(), "one");
    for line in ["GET salary", "SET reports:1 two", "RAFT.TAP 1 0 0 0 0 0 0 1 0 0 0", "RAFT.CHANGES FROM 1"] {
        assert!(thief.run(line).is_error("NOPERM"), "{line}");
    }
    // Not even an administrator's ticket stands in for that of a gateway.
    let mut gateway = Thief::with_password_of_gateway(&cluster);
    gateway.log_in("default", "admin");
    (gateway.grant.user, gateway.grant.ticket) = (b"default".into(), gateway.tickets[&b"default"[..]]);
    assert!(gateway.forward(session_of("default")).is_err());
}

#[test]
fn password_of_a_gateway_gives_no_key_no_message_no_hash_and_no_secret() {
    let _serial = serial(seconds(120));
    let (cluster, mut admin) = victim();
    let mut thief = Thief::with_password_of_gateway(&cluster);
    assert!(contains(&thief.first, b"%R~reports:*"), "a gateway checks the rights of its clients");
    assert!(
        !contains(&thief.first, &secret(&cluster, 0)[16..])
            && !contains(&thief.first, &rules::of_password(b"admin"))
    );
    let as_of_former_release = logged_in(thief.port, GATEWAY).run("RAFT.TAP 1 0 0 0 0 0 0 1 0 0 0");
    assert!(as_of_former_release.text().contains("upgrade this gateway"), "{as_of_former_release}");

    for session in [session_of("default"), session_of("reports"), ForwardedSession::publisher_for(b"default")]
    {
        assert!(thief.forward(session).is_err_and(|error| error.starts_with("STALE")));
    }
    let mut own = thief.forward(ForwardedSession::publisher()).unwrap();
    for line in ["GET salary", "PUBLISH c m", "RAFT.FORWARD GIVE return", "RAFT.FORWARD TICKET"] {
        assert!(own.run(line).is_error(""), "{line}");
    }
    for request in [&["PUBSUB", "CHANNELS"][..], &["CLIENTS"], &["DATASET"]] {
        let reply = own.call(&[&["RAFT.FORWARD", "raft registry"], request].concat()).unwrap();
        assert!(reply.is_error("NOPERM"), "{reply}");
    }
    assert!(thief.tap.run("RAFT.TAP NOTIFY KEA default 0").is_error(""));
    assert!(admin.run("SET salary 200").is_ok() && admin.run("PUBLISH reports:news now").integer() == 0);
    assert!(thief.hear(&mut admin).iter().all(|heard| *heard == Heard::AllKeys));
}

#[test]
fn machine_of_a_gateway_gives_only_the_logins_that_were_used_there_and_until_their_users_are_deleted() {
    let _serial = serial(seconds(120));
    let (cluster, mut admin) = victim();
    let mut thief = Thief::with_password_of_gateway(&cluster);
    thief.log_in("reports", "narrow");
    let mut reports = thief.forward(session_of("reports")).unwrap();
    assert!(reports.run("GET reports:1").text() == "one" && reports.run("GET salary").is_error("NOPERM"));
    assert!(reports.run("RAFT.FORWARD TICKET").is_error("ERR"), "a ticket does not renew itself");
    thief.tickets.insert(b"default".into(), thief.tickets[&b"reports"[..]]);
    assert!(thief.forward(session_of("default")).is_err());
    thief.tickets.remove(&b"default"[..]);

    for line in
        ["MSET salary 200 reports:2 two", "PUBLISH payroll all", "PUBLISH reports:news now", "SET salary 300"]
    {
        assert!(!admin.run(line).is_error(""));
    }
    let message =
        Heard::Message { is_sharded: false, channel: b"reports:news".into(), payload: b"now".into() };
    assert_eq!(thief.hear(&mut admin), [Heard::Keys(vec![b"reports:2".into()]), message]);
    let past = TapResponse::decode(bytes(&thief.ask(1))).unwrap();
    assert_eq!(past.heard, []);

    // The next user of that name is another user.
    assert!(
        admin.run("ACL DELUSER reports").integer() == 1
            && admin.run("ACL SETUSER reports on >new ~* +@all").is_ok()
    );
    assert!(reports.call(&["GET", "reports:1"]).is_err() && thief.forward(session_of("reports")).is_err());

    thief.log_in("reports", "new");
    let mut reports = thief.forward(session_of("reports")).unwrap();
    assert_eq!(admin.run("ACL DELUSER gateway").integer(), 1);
    assert!(reports.call(&["GET", "reports:1"]).is_err() && thief.forward(session_of("reports")).is_err());
}

#[test]
fn ticket_of_a_gateway_is_no_secret_and_the_disk_of_a_node_gives_everything_until_a_rotation() {
    let _serial = serial(seconds(120));
    let (cluster, mut admin) = victim();
    let thief = Thief::with_password_of_gateway(&cluster);
    let outline = TapResponse::decode(&thief.first).unwrap().outline;
    let as_member = |secret| {
        let identity =
            PeerIdentity { cluster_id: outline.cluster_id.clone(), node_id: 9, secret, other_secret: None };
        forward(thief.port, outline.id, &Credential::Secret(identity), &session_of("default"))
    };
    assert!(as_member(thief.grant.ticket).is_err());
    let stolen = secret(&cluster, 0);
    assert_eq!(as_member(stolen).unwrap().run("GET salary").text(), "100");
    assert!(admin.run("RAFT.ROTATE_SECRET").is_ok());
    assert!(as_member(stolen).is_err() && thief.forward(ForwardedSession::publisher()).is_err());
}

#[test]
fn disk_of_a_removed_node_gives_no_access_to_the_cluster() {
    let _serial = serial(seconds(120));
    let mut cluster = forwarding(Options { size: 2, ..Options::default() });
    cluster.calm();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (port, id, removed) = (cluster.port(leader), cluster.id(leader), cluster.id(follower));
    let stolen = PeerIdentity {
        cluster_id: cluster.field(leader, "raft_dbid"),
        node_id: id + 1,
        secret: secret(&cluster, follower),
        other_secret: None,
    };
    let forwards = || forward(port, id, &Credential::Secret(stolen.clone()), &session_of("default")).is_ok();
    let is_peer = || {
        let (mut link, hello) = Dialled::new(stolen.clone(), id);
        let mut socket = TcpStream::connect(("127.0.0.1", port + 10_000)).unwrap();
        let (mut unsent, mut buffer) = (Ok(hello), [0; 1024]);
        while let (Ok(bytes), false) = (&unsent, link.is_up()) {
            socket.write_all(bytes).unwrap();
            let length = socket.read(&mut buffer).unwrap();
            unsent = if length == 0 { Err("closed".into()) } else { link.receive(&buffer[..length]) };
        }
        link.is_up()
    };
    assert!(forwards() && is_peer());
    remove_amid_elections(vec![port], &removed.to_string());
    wait_for_end_of_secret(&cluster, &[leader], stolen.secret);
    wait_for("the end of the secret", PATIENCE, || !forwards() && !is_peer());
    assert_eq!(cluster.field(leader, "raft_trusts_gateways"), "no");
}
