//! Gateways: servers beside an application that are no members.

use crate::certificates::{Authority, settings};
use crate::upgrade::{former_module, upgrade};
use cluster::strict::{Manner, Strict, verify, without_errors};
use cluster::{
    Cluster, Connection, Fault, Options, PATIENCE, Server, Setup, free_port, holds_within, seconds, serial,
    wait_for,
};
use std::path::PathBuf;

/// On a loaded machine an election may take longer than clients wait by default.
pub const FORWARDING: [&str; 3] = ["follower-proxy=yes", "share-config=yes", "leader-wait-ms=30000"];

pub fn forwarding(options: Options) -> Cluster {
    let arguments = options.module_arguments.iter().cloned().chain(FORWARDING.map(String::from));
    let cluster = Cluster::start_with(&Options { module_arguments: arguments.collect(), ..options });
    let is_shared = |node| cluster.field(node, "raft_config_shared") == "yes";
    wait_for("shared users", PATIENCE, || (0..cluster.size()).all(is_shared));
    cluster
}

pub fn setup(seeds: &[u16]) -> Setup {
    let seeds: Vec<_> = seeds.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let module = Some(vec!["gateway=yes".into(), format!("seeds={}", seeds.join(","))]);
    Setup { module, ..Setup::with_module() }
}

pub fn ready(setup: Setup) -> Server {
    let gateway = Server::start(setup);
    wait_health(&gateway, "ready");
    gateway
}

pub fn wait_health(gateway: &Server, part: &str) {
    let health = || gateway.connect().call(&["RAFT.HEALTH"]).map(|it| it.text()).unwrap_or_default();
    assert!(holds_within(PATIENCE, || health().contains(part)), "{} instead of {part}", health());
}

fn tapped(cluster: &Cluster, gateway: &Server) -> Option<usize> {
    let member = gateway.field("raft_gateway_member");
    cluster.ports().iter().position(|port| member == format!("127.0.0.1:{port}"))
}

pub fn tapped_follower(cluster: &mut Cluster, gateway: &Server) -> usize {
    let mut found = None;
    wait_for("the gateway to tap a follower", 2 * PATIENCE, || {
        found = tapped(cluster, gateway).filter(|node| *node != cluster.leader());
        found.is_some()
    });
    found.unwrap()
}

fn next_message(subscriber: &mut Connection) -> String {
    subscriber.receive().unwrap().array().last().unwrap().text()
}

#[test]
fn a_gateway_is_a_plain_master_with_the_users_and_messages_of_its_cluster() {
    let _serial = serial(seconds(180));
    let mut cluster = forwarding(Options::default());
    cluster.calm();
    let leader = cluster.leader();
    let mut admin = cluster.connect(leader);
    assert!(admin.run("ACL SETUSER ann on >a ~a:* &* +@all").is_ok());
    let gateway = ready(setup(&[free_port(), cluster.port(leader)]));
    let mut client = gateway.connect();
    for (line, reply) in [
        ("SET k 1", "OK"),
        ("GET k", "1"),
        ("MULTI", "OK"),
        ("INCR k", "QUEUED"),
        ("EXEC", "2"),
        ("EVAL return(redis.call('INCR','k')) 0", "3"),
        ("ROLE", "master"),
        ("INFO replication", "role:master"),
        ("INFO cluster", "cluster_enabled:0"),
        ("INFO raft", "raft_role:gateway"),
        ("CLUSTER SLOTS", "cluster support disabled"),
        ("CLIENT TRACKING on BCAST", "OK"),
        ("CLIENT TRACKING off", "OK"),
        ("CONFIG SET maxmemory 1gb", "is a gateway"),
        ("SAVE", "is a gateway"),
        ("DEBUG RELOAD", "ERR"),
        ("REPLICAOF 127.0.0.1 1", "not supported"),
        ("ACL SETUSER bob on", "is a gateway"),
        ("SENTINEL MASTERS", "unknown command"),
        ("RAFT.TOPOLOGY CLUSTER NODES", "cluster support disabled"),
        ("RAFT.CLUSTER INIT", "is a gateway"),
        ("RAFT.HEALTH CLUSTER", "is a gateway"),
        ("RAFT.HEALTH ALL", "is a gateway"),
    ] {
        let got = client.run(line).to_string();
        assert!(got.contains(reply), "{line}: {got}");
    }
    assert_eq!(admin.run("GET k").text(), "3");
    assert!(admin.run("RAFT.TAP 1").is_error("ERR RAFT.TAP is for gateways"));

    let mut ann = gateway.connect();
    assert!(
        ann.run("AUTH ann a").is_ok() && ann.run("SET a:1 v").is_ok() && ann.run("GET k").is_error("NOPERM")
    );
    assert!(admin.run("PUBLISH c before").integer() == 0 && ann.run("SUBSCRIBE d").array().len() == 3);
    let mut sharded = gateway.connect();
    sharded.run("SSUBSCRIBE d");
    admin.run("PUBLISH d one");
    assert_eq!(client.run("PUBLISH d two").integer(), 1);
    admin.run("SPUBLISH d three");
    assert_eq!(
        [next_message(&mut ann), next_message(&mut ann), next_message(&mut sharded)],
        ["one", "two", "three"]
    );
    assert_eq!(admin.run("ACL DELUSER ann").integer(), 1);
    admin.run("PUBLISH d four");
    assert!(ann.receive().is_err(), "a deleted user gets no later message");

    assert!(admin.run("CONFIG SET notify-keyspace-events Ex").is_ok());
    let mut events = gateway.connect();
    events.run("PSUBSCRIBE __keyevent@*__:expired");
    assert!(client.run("SELECT 2").is_ok() && client.run("SET brief v PX 1").is_ok());
    let event = events.receive().unwrap();
    assert_eq!([event.array()[2].text(), event.array()[3].text()], ["__keyevent@2__:expired", "brief"]);

    tapped_follower(&mut cluster, &gateway);
    assert_eq!(cluster.number(leader, "raft_num_nodes"), 3);
    assert_eq!(std::fs::read_dir(gateway.directory()).unwrap().count(), 0);
}

#[test]
fn clients_and_subscribers_of_a_gateway_outlive_each_server() {
    outlive_each_server(None, None);
}

#[test]
fn gateway_of_the_former_release_hides_the_failures_of_newer_members() {
    outlive_each_server(None, Some(former_module()));
}

#[test]
fn gateway_hides_the_failures_of_members_of_the_former_release() {
    outlive_each_server(Some(former_module()), None);
}

#[test]
fn gateways_of_both_releases_hide_an_upgrade_of_the_members_and_the_way_back() {
    let (_serial, former) = (serial(seconds(400)), Some(former_module()));
    let mut cluster = forwarding(Options { library: former.clone(), ..Options::default() });
    let gateways = [former.clone(), None].map(|library| ready(Setup { library, ..setup(&cluster.ports()) }));
    let manners = [Manner::Plain, Manner::Pipelined, Manner::Blocking];
    let clients = gateways
        .each_ref()
        .map(|it| Strict::start_with_prefix(&it.port().to_string(), &[it.port()], &manners));
    let mut subscribers = gateways.each_ref().map(Server::connect);
    subscribers.iter_mut().for_each(|subscriber| drop(subscriber.run("SUBSCRIBE c")));
    for (step, (node, module)) in
        [None, former].iter().flat_map(|it| (0..3).map(move |node| (node, it))).enumerate()
    {
        cluster.server(node).terminate();
        cluster.server(node).upgrade(None, module.clone());
        cluster.restart(node);
        wait_health(cluster.server_at(node), "ready");
        // The restarted node leads beside nodes of the other release.
        cluster.transfer(node);
        assert!(!gateways[step % 2].connect().run(&format!("PUBLISH c {step}")).is_error(""));
        subscribers.iter_mut().for_each(|it| assert_eq!(next_message(it), step.to_string()));
        clients.iter().for_each(|clients| clients.wait_for_more(50));
    }
    // The nodes converge only when the clients of both gateways have stopped.
    for accounts in clients.map(|clients| clients.stop_within("an upgrade behind a gateway", 2 * PATIENCE)) {
        without_errors(&accounts);
        verify(&mut cluster, &accounts);
    }
}

/// The arguments are module files. `None` stands for the module under test.
fn outlive_each_server(of_members: Option<PathBuf>, of_gateway: Option<PathBuf>) {
    let _serial = serial(seconds(300));
    // Only a cluster that the former release has founded trusts the gateways of that release.
    let library = of_members.or(of_gateway.clone());
    let mut cluster = forwarding(Options { proxied: true, library, ..Options::default() });
    for node in (0..3).filter(|_| of_gateway.is_some()) {
        upgrade(&mut cluster, node, false);
        wait_health(cluster.server_at(node), "ready");
    }
    let (gateway, ids) = (ready(Setup { library: of_gateway, ..setup(&[cluster.port(0)]) }), cluster.ids());
    let (mut subscriber, mut publisher) = (gateway.connect(), gateway.connect());
    subscriber.run("SUBSCRIBE c");
    let clients = Strict::start(&[gateway.port()], &[Manner::Plain, Manner::Pipelined, Manner::Blocking]);
    let mut goes_on = |step: &str| {
        assert_eq!(publisher.run(&format!("PUBLISH c {step}")).integer(), 1);
        assert_eq!(next_message(&mut subscriber), step);
        assert!(gateway.connect().run("SET new login").is_ok());
        clients.wait_for_more(50);
    };

    let follower = tapped_follower(&mut cluster, &gateway);
    cluster.isolate(&ids, follower, Fault::Stall);
    goes_on("cut-off");
    cluster.proxy().heal_all();

    let follower = tapped_follower(&mut cluster, &gateway);
    cluster.server(follower).pause();
    goes_on("paused");
    cluster.server(follower).resume();

    let leader = cluster.serving_leader();
    cluster.transfer_from(leader);
    goes_on("handed-over");

    let leader = cluster.serving_leader();
    cluster.server(leader).pause();
    goes_on("leader-paused");
    cluster.server(leader).resume();

    for kills_leader in [true, false, true] {
        let node =
            if kills_leader { cluster.serving_leader() } else { tapped_follower(&mut cluster, &gateway) };
        cluster.kill(node);
        goes_on("killed");
        cluster.restart(node);
        wait_health(cluster.server_at(node), "ready");
    }

    let accounts = clients.stop_within("a gateway", 2 * PATIENCE);
    without_errors(&accounts);
    assert!(accounts.iter().all(|account| account.redirections == 0));
    verify(&mut cluster, &accounts);
}

#[test]
fn a_gateway_talks_tls_follows_a_rotation_and_is_shut_out_without_the_password() {
    let _serial = serial(seconds(180));
    let (authority, tls_port) = (Authority::new(), free_port());
    let module = format!("tls-enabled=yes addr=127.0.0.1:{tls_port} {}", FORWARDING.join(" "));
    let member = Setup { module: Some(module.split(' ').map(String::from).collect()), ..Setup::plain() };
    let member = Server::start(member.server_arguments(&settings(&authority.issue("member"), tls_port)));
    let mut admin = member.connect();
    assert!(admin.run("ACL SETUSER gateway on >one +raft.tap").is_ok());
    assert!(admin.run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    wait_for("shared users", PATIENCE, || member.field("raft_config_shared") == "yes");
    let password = member.directory().join("password");
    std::fs::write(&password, "one").unwrap();
    let setup = setup(&[tls_port]).server_arguments(&settings(&authority.issue("gateway"), 0));
    let file = format!("cluster-password-file={}", password.display());
    let gateway = ready(
        ["tls-enabled=yes", "cluster-user=gateway", &file].into_iter().fold(setup, Setup::module_argument),
    );

    let (mut client, mut blocked) = (gateway.connect(), gateway.connect());
    blocked.send(&["BLPOP", "list", "0"]).unwrap();
    for count in 1..=3 {
        assert_eq!(client.run("INCR n").integer(), count);
        assert!(admin.run("RAFT.ROTATE_SECRET").is_ok());
    }
    assert!(client.run("RPUSH list job").integer() == 1 && next_message(&mut blocked) == "job");

    assert!(admin.run("ACL SETUSER gateway resetpass >two").is_ok());
    assert!(admin.run("CONFIG SET raft.leader-wait-ms 100").is_ok());
    wait_for("the setting", PATIENCE, || {
        client.run("CONFIG GET raft.leader-wait-ms").array()[1].text() == "100"
    });
    assert!(admin.run("RAFT.ROTATE_SECRET").is_ok());
    wait_health(&gateway, "WRONGPASS");
    assert!(client.run("INCR n").is_error("CLUSTERDOWN"));
    std::fs::write(&password, "two").unwrap();
    wait_health(&gateway, "ready");
    wait_for("a write", PATIENCE, || client.run("INCR n").to_string().ends_with('4'));
}

#[test]
fn a_login_from_before_the_first_contact_ends_and_another_cluster_is_refused() {
    let _serial = serial(seconds(180));
    let member_setup = FORWARDING.into_iter().fold(Setup::with_module(), Setup::module_argument);
    let member_setup = member_setup.server_arguments("--requirepass word");
    let found = |setup: &Setup| {
        let member = Server::start(setup.clone());
        let mut admin = member.connect();
        assert!(admin.run("AUTH word").is_ok() && admin.run("RAFT.CLUSTER INIT").text().starts_with("OK"));
        wait_for("shared users", PATIENCE, || admin.run("INFO raft").text().contains("config_shared:yes"));
        (member, admin)
    };
    let gateway = Server::start(setup(&[member_setup.port]).module_argument("leader-wait-ms=60000"));
    wait_health(&gateway, "cannot connect");
    let (member, mut admin) = found(&member_setup);
    wait_health(&gateway, "it needs a login: set raft.cluster-user");
    let mut outsider = gateway.connect();
    outsider.send(&["SET", "k", "stranger"]).unwrap();
    gateway.connect().send(&["CONFIG", "SET", "raft.cluster-password", "word"]).unwrap();
    assert!(outsider.receive().is_err());
    let mut client = gateway.connect();
    assert!(client.run("GET k").is_error("NOAUTH") && client.run("AUTH word").is_ok());
    assert_eq!((client.run("EXISTS k").integer(), admin.run("EXISTS k").integer()), (0, 0));

    drop(member);
    let _other = found(&member_setup);
    wait_for("the verdict", PATIENCE, || {
        client.run("RAFT.HEALTH LIVE").text().contains("restart this gateway")
    });
}

#[test]
fn a_gateway_does_not_start_without_seeds_or_beside_data() {
    let _serial = serial(seconds(60));
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("raftlog")).unwrap();
    for (setup, reason) in [
        (Setup::with_module().module_argument("gateway=yes"), "gateway needs seeds"),
        (setup(&[free_port()]).module_argument("witness=yes"), "a gateway is no member"),
        (setup(&[free_port()]).directory(directory.path()), "start it with an empty dir"),
    ] {
        let mut server = Server::spawn(setup);
        server.wait_exit();
        assert!(server.log_text().contains(reason), "{}", server.log_text());
    }
}
