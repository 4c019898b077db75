//! Who may log in at a gateway, and for how long. `stolen.rs` has what the members keep from a gateway.

use crate::gateway::{FORWARDING, forwarding, ready, setup};
use crate::membership::remove_amid_elections;
use crate::rotation::{secret, wait_for_end_of_secret};
use crate::upgrade::{former_module, upgrade};
use cluster::{Cluster, Connection, Options, PATIENCE, Server, Setup, free_port, seconds, serial, wait_for};

pub const GATEWAY: &str = "gateway of-the-gateway";

pub fn logged_in(port: u16, login: &str) -> Connection {
    let mut connection = Connection::open(port).unwrap();
    let reply = connection.run(&format!("AUTH {login}"));
    assert!(reply.is_ok(), "{login}: {reply}");
    connection
}

/// Gives the cluster the password `admin` and the user of [`GATEWAY`]. Returns an administrator at the leader.
fn protect(cluster: &mut Cluster) -> Connection {
    let leader = cluster.leader();
    let mut admin = cluster.connect(leader);
    assert!(admin.run("ACL SETUSER gateway on >of-the-gateway -@all +raft.tap").is_ok());
    assert!(admin.run("CONFIG SET requirepass admin").is_ok());
    logged_in(cluster.port(leader), "admin")
}

pub fn protected(size: usize) -> (Cluster, Connection) {
    let mut cluster = forwarding(Options { size, ..Options::default() });
    cluster.calm();
    let admin = protect(&mut cluster);
    (cluster, admin)
}

fn with_password(seeds: &[u16]) -> Setup {
    setup(seeds).module_argument("cluster-user=gateway").module_argument("cluster-password=of-the-gateway")
}

fn wait_ready(gateway: &Server, login: &str) {
    wait_for("the gateway", PATIENCE, || {
        let mut client = gateway.connect();
        client.call(&Vec::from_iter(format!("AUTH {login}").split(' '))).is_ok_and(|it| it.is_ok())
            && client.call(&["RAFT.HEALTH"]).is_ok_and(|it| it.text() == "ready")
    });
}

fn next_message(subscriber: &mut Connection) -> String {
    subscriber.receive().unwrap().array().last().unwrap().text()
}

#[test]
fn logins_at_a_gateway_behave_as_on_a_plain_server_although_it_has_no_hash_of_a_password() {
    let _serial = serial(seconds(180));
    let (cluster, mut admin) = protected(2);
    assert!(admin.run("ACL SETUSER ann on >one ~a:* &a:* +@all -@admin").is_ok());
    assert!(admin.run("ACL SETUSER bob on >two ~b:* &b:* +@all -@admin").is_ok());
    let gateway = Server::start(with_password(&cluster.ports()));
    wait_ready(&gateway, "admin");
    let mut local = logged_in(gateway.port(), "admin");
    let hash = |at: &mut Connection| at.run("ACL GETUSER ann").array()[3].text();
    assert_ne!(hash(&mut local), hash(&mut admin));

    // The first login with a password asks a member, and the second one does not.
    for _ in 0..2 {
        let mut client = gateway.connect();
        assert!(client.run("AUTH ann two").is_error("WRONGPASS") && client.run("GET a:1").is_error("NOAUTH"));
        client
            .send_raw(b"HELLO 2 AUTH ann one SETNAME worker\r\nSET a:1 v\r\nCLIENT GETNAME\r\nGET b:1\r\n")
            .unwrap();
        for part in ["proto 2", "OK", "worker", "NOPERM"] {
            assert!(client.receive().unwrap().text().contains(part), "{part}");
        }
    }
    let (mut ann, mut subscriber) =
        (logged_in(gateway.port(), "ann one"), logged_in(gateway.port(), "bob two"));
    subscriber.run("SUBSCRIBE b:news");
    let mut goes_on = |admin: &mut Connection, step: &str| {
        admin.run(&format!("PUBLISH b:news {step}"));
        assert_eq!(next_message(&mut subscriber), step);
    };
    goes_on(&mut admin, "at-once");

    assert!(admin.run("ACL SETUSER ann resetpass >three").is_ok());
    goes_on(&mut admin, "after-the-change");
    assert!(gateway.connect().run("AUTH ann one").is_error("WRONGPASS"));
    assert!(ann.run("SELECT 1").is_ok() && ann.run("SET a:1 v").is_ok(), "an open connection stays");

    // A rotation ends all tickets. Only valid passwords get new ones.
    wait_for("a rotation", PATIENCE, || admin.run("RAFT.ROTATE_SECRET").is_ok());
    goes_on(&mut admin, "after-the-rotation");
    assert!(ann.call(&["GET", "a:1"]).is_err());
    assert!(
        local.run("SET k v").is_ok() && logged_in(gateway.port(), "ann three").run("GET a:1").text() == "v"
    );
}

/// A server takes only ten words, of 16 KiB each, from a connection that has not logged in.
#[test]
fn gateway_with_the_logins_of_many_users_is_admitted_by_a_leader_with_a_password() {
    let _serial = serial(seconds(180));
    let (cluster, mut admin) = protected(1);
    for user in 0..300 {
        assert!(admin.run(&format!("ACL SETUSER u{user} on >word ~* &* +@all")).is_ok());
    }
    let gateway = Server::start(with_password(&cluster.ports()));
    wait_ready(&gateway, "u299 word");
    let mut clients =
        Vec::from_iter((0..300).map(|user| logged_in(gateway.port(), &format!("u{user} word"))));
    admin.run("CLIENT KILL TYPE normal");
    // The gateway asks the leader for the script and for the subscribers, in the name of no user.
    let script = admin.call(&["SCRIPT", "LOAD", "return 7"]).unwrap().text();
    assert_eq!(clients[299].run(&format!("EVALSHA {script} 0")).text(), "7");
    assert_eq!(clients[0].run("PUBSUB NUMPAT").text(), "0");
    wait_ready(&gateway, "u1 word");
}

#[test]
fn gateway_stays_ready_while_the_users_of_its_clients_are_deleted() {
    let _serial = serial(seconds(180));
    let (cluster, mut admin) = protected(1);
    let gateway = Server::start(with_password(&cluster.ports()));
    wait_ready(&gateway, "admin");
    let logged = gateway.log_text().len();
    for _ in 0..10 {
        assert!(admin.run("ACL SETUSER worker on >word ~* +@all").is_ok());
        wait_ready(&gateway, "worker word");
        let mut worker = logged_in(gateway.port(), "worker word");
        worker.send(&["BLPOP", "jobs", "0"]).unwrap();
        wait_for("the pop", PATIENCE, || admin.run("CLIENT LIST").text().contains("user=worker"));
        // The failure of that command makes the gateway probe the leader at once.
        assert_eq!(admin.run("ACL DELUSER worker").integer(), 1);
        assert!(worker.receive().map_or(true, |reply| reply.is_error("")));
        std::thread::sleep(seconds(1) / 8);
    }
    assert!(!gateway.log_text()[logged..].contains("cannot serve"), "{}", gateway.log_text());
}

#[test]
fn new_subscribers_miss_no_message_while_rotations_end_their_tickets() {
    let _serial = serial(seconds(240));
    let (cluster, mut admin) = protected(2);
    for user in 0..4 {
        assert!(admin.run(&format!("ACL SETUSER u{user} on >word &c{user} +subscribe +raft.health")).is_ok());
    }
    let gateway = Server::start(with_password(&cluster.ports()));
    wait_ready(&gateway, "u0 word");
    let mut subscribers = Vec::new();
    for user in 0..4 {
        subscribers.push(logged_in(gateway.port(), &format!("u{user} word")));
        subscribers[user].run(&format!("SUBSCRIBE c{user}"));
        let mut rotating = logged_in(cluster.port(0), "admin");
        rotating.send(&["RAFT.ROTATE_SECRET"]).unwrap();
        for number in 0..100 {
            (0..=user).for_each(|channel| drop(admin.run(&format!("PUBLISH c{channel} {number}"))));
            assert!(admin.run("SET pace 1").is_ok());
        }
        assert!(!rotating.receive().unwrap().is_error(""));
        for subscriber in &mut subscribers {
            (0..100).for_each(|number| assert_eq!(next_message(subscriber), number.to_string()));
        }
    }
}

#[test]
fn user_of_a_gateways_own_files_gets_nothing_from_the_cluster() {
    let _serial = serial(seconds(120));
    let (cluster, mut admin) = protected(1);
    assert!(admin.run("SET salary 100").is_ok() && admin.run("ACL SETUSER probe on >p +raft.health").is_ok());
    let setup = with_password(&cluster.ports()).module_argument("local-user=default");
    let gateway = Server::start(setup.server_arguments("--requirepass mine"));
    wait_ready(&gateway, "probe p");
    let mut own = logged_in(gateway.port(), "mine");
    assert!(own.run("GET salary").is_error("NOPERM") && own.run("CONFIG SET loglevel notice").is_ok());
}

#[test]
fn gateway_needs_the_password_of_a_cluster_that_shares_no_users() {
    let _serial = serial(seconds(120));
    let module_arguments = [FORWARDING[0], "share-config=no", FORWARDING[2]].map(String::from).into();
    let mut cluster = Cluster::start_with(&Options { size: 1, module_arguments, ..Options::default() });
    let mut admin = protect(&mut cluster);
    let gateway = ready(with_password(&cluster.ports()));
    let mut client = gateway.connect();
    for line in ["GET k", "FLUSHALL", "SUBSCRIBE c", "MULTI", "CONFIG GET raft.seeds", "RAFT GET k"] {
        assert!(client.run(line).is_error("NOAUTH"), "{line}");
    }
    assert!(client.run("AUTH wrong").is_error("WRONGPASS") && client.run("GET k").is_error("NOAUTH"));
    assert!(client.run("AUTH admin").is_ok() && client.run("SET k v").is_ok());
    assert!(gateway.connect().run("GET k").is_error("NOAUTH"), "another client's login does not count");
    assert!(client.run("RESET").text() == "RESET" && client.run("GET k").is_error("NOAUTH"));

    assert!(client.run("AUTH admin").is_ok() && admin.run("CONFIG SET requirepass other").is_ok());
    wait_for("the end of the login", PATIENCE, || client.call(&["GET", "k"]).is_err());
    assert!(gateway.connect().run("AUTH admin").is_error("WRONGPASS"));
}

#[test]
fn gateway_takes_no_orders_without_a_password_before_its_first_contact() {
    let _serial = serial(seconds(60));
    let gateway = Server::start(with_password(&[free_port()]));
    let mut client = gateway.connect();
    let order = format!("CONFIG SET raft.seeds 127.0.0.1:{}", free_port());
    for line in
        [&order[..], "SHUTDOWN", "ACL SETUSER ann on", "MONITOR", "RAFT.ACL CONFIG REWRITE", "AUTH word"]
    {
        assert!(client.run(line).is_error("LOADING"), "{line}");
    }
    assert!(client.run("AUTH default word").is_error("LOADING") && client.run(&order).is_error("LOADING"));
    assert!(client.run("PING").text() == "PONG" && client.run("RAFT.HEALTH").text().contains("member"));

    let gateway = Server::start(with_password(&[free_port()]).server_arguments("--requirepass mine"));
    assert!(logged_in(gateway.port(), "mine").run(&order).is_ok(), "its operator can correct the seeds");
}

/// Adds a second node to a cluster of one, and removes it.
fn replace_secret_by_a_removal(cluster: &mut Cluster) {
    let (former, node) = (secret(cluster, 0), cluster.grow());
    upgrade(cluster, node, false);
    assert!(cluster.join(node, 0).is_ok());
    remove_amid_elections(vec![cluster.port(0)], &cluster.id(node).to_string());
    wait_for_end_of_secret(cluster, &[0], former);
}

#[test]
fn rotation_after_an_upgrade_shuts_out_only_the_gateways_of_the_former_release() {
    let _serial = serial(seconds(240));
    let former = Some(former_module());
    let mut cluster = forwarding(Options { size: 1, library: former.clone(), ..Options::default() });
    assert!(cluster.connect(0).run("ACL SETUSER gateway on >of-the-gateway -@all +raft.tap").is_ok());
    assert!(cluster.connect(0).run("ACL SETUSER ann on >one ~* &* +@all").is_ok());
    let [old, new] =
        [former, None].map(|library| ready(Setup { library, ..with_password(&cluster.ports()) }));
    let [mut writer, mut subscriber] = [(); 2].map(|()| logged_in(new.port(), "ann one"));
    let mut anonymous = new.connect();
    subscriber.run("SUBSCRIBE c");
    let mut goes_on = |step: &str| {
        assert!(anonymous.run("SET k v").is_ok() && writer.run(&format!("PUBLISH c {step}")).integer() == 1);
        assert_eq!(next_message(&mut subscriber), step);
    };
    goes_on("before");

    upgrade(&mut cluster, 0, false);
    goes_on("upgraded");
    let mut at_old = logged_in(old.port(), "ann one");
    assert!(at_old.run("SET k v").is_ok());
    replace_secret_by_a_removal(&mut cluster);
    goes_on("removed");
    assert!(at_old.run("SET k v").is_ok());
    let status = |cluster: &Cluster| cluster.connect(0).run("RAFT.STATUS").text();
    assert!(
        status(&cluster).contains("RAFT.ROTATE_SECRET") && cluster.field(0, "raft_trusts_gateways") == "yes"
    );

    assert!(cluster.connect(0).run("RAFT.ROTATE_SECRET").is_ok());
    goes_on("rotated");
    replace_secret_by_a_removal(&mut cluster);
    goes_on("removed-again");
    crate::gateway::wait_health(&old, "upgrade this gateway");
    assert_eq!(cluster.field(0, "raft_gateways_refused"), "127.0.0.1");
    assert!(
        !status(&cluster).contains("RAFT.ROTATE_SECRET") && cluster.field(0, "raft_trusts_gateways") == "no"
    );
}
