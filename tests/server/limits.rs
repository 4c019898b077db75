//! No limit that a user may set, no distance and no failed resolver ends a connection that the module makes for itself.

use crate::gateway::{FORWARDING, forwarding, ready, setup, wait_health};
use cluster::load::noise;
use cluster::machine::{Machine, in_private_network, name_machines};
use cluster::{
    CALM, Cluster, Connection, Deployment, Fault, Options, PATIENCE, Server, Setup, millis, peer_port,
    seconds, serial, server_name, wait_for,
};
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

/// The lowest limits that a server accepts, and an output limit below the size of the server's output blocks.
const LOW_LIMITS: &str = "--proto-max-bulk-len 1mb --client-query-buffer-limit 1mb --maxmemory-clients 1 \
                          --client-output-buffer-limit normal 8kb 0 0 replica 1 1 0 pubsub 1 1 0";
/// The effects of this script exceed each of these limits.
const LARGE_WRITE: &str = "redis.call('SET', KEYS[1], string.rep('v', ARGV[1])) return 1";

fn calm(size: usize) -> Options {
    Options { size, module_arguments: CALM.map(String::from).into(), ..Options::default() }
}

fn limit_output(connection: &mut Connection, limit: &str) {
    assert!(connection.call(&["CONFIG", "SET", "client-output-buffer-limit", limit]).unwrap().is_ok());
}

fn subscriber(gateway: &Server) -> Connection {
    let mut subscriber = gateway.connect();
    subscriber.run("SUBSCRIBE channel");
    subscriber
}

#[test]
fn gateway_and_reader_get_entries_beyond_the_members_output_limit() {
    let _serial = serial(seconds(180));
    let cluster = forwarding(calm(1));
    let gateway = ready(setup(&cluster.ports()));
    let (mut subscriber, mut admin) = (subscriber(&gateway), cluster.connect(0));
    for (limit, bytes) in
        [("normal 1mb 0 0", 6_000_000), ("normal 0 64kb 0", 500_000), ("normal 2kb 0 0", 10_000)]
    {
        limit_output(&mut admin, limit);
        let (message, next) = (noise(1, bytes), admin.run("RAFT.CHANGES").array()[0].text());
        admin.call(&["PUBLISH", "channel", &message]).unwrap();
        assert!(subscriber.receive().unwrap().array()[2].text() == message, "{limit}");
        // A reply behind the long one takes a whole block, which the lowest limit has no room for.
        let pipelined = if bytes > 10_000 { "ECHO after\r\n" } else { "" };
        admin.send_raw(format!("RAFT.CHANGES {next}\r\n{pipelined}").as_bytes()).unwrap();
        assert!(admin.receive().unwrap().text().contains(&message), "{limit}");
        assert!(pipelined.is_empty() || admin.receive().unwrap().text() == "after");
    }
    limit_output(&mut admin, "normal 0 0 0");
    assert!(!gateway.log_text().contains("cannot use"), "{}", gateway.log_text());
}

/// Opens a proxy for the server at `port`, and returns the proxy's port. The proxy closes a connection in place of
/// passing on a reply with a long run of `letter`.
fn proxy_that_fails_at(letter: u8, port: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let front = listener.local_addr().unwrap().port();
    let carry = move |client: TcpStream| {
        let Ok(server) = TcpStream::connect(("127.0.0.1", port)) else { return };
        let close = || [&client, &server].map(|side| side.shutdown(Shutdown::Both).is_ok());
        thread::scope(|scope| {
            scope.spawn(|| {
                let _ = io::copy(&mut &client, &mut &server);
                close()
            });
            let mut chunk = [0; 1 << 14];
            while let Ok(length @ 1..) = (&server).read(&mut chunk) {
                let has_run = chunk[..length].windows(64).any(|bytes| bytes == [letter; 64]);
                if has_run || (&client).write_all(&chunk[..length]).is_err() {
                    break;
                }
            }
            close();
        });
    };
    thread::spawn(move || {
        listener.incoming().flatten().for_each(|it| drop(thread::spawn(move || carry(it))))
    });
    front
}

#[test]
fn gateway_skips_an_entry_that_no_member_can_send() {
    let _serial = serial(seconds(180));
    let of_member = Setup::with_module();
    let (front, peer) = (proxy_that_fails_at(b'm', of_member.port), peer_port(of_member.port));
    let addresses = format!("addr=127.0.0.1:{front} peer-addr=127.0.0.1:{peer} peer-listen=127.0.0.1:{peer}");
    let module = Some(addresses.split(' ').chain(CALM).chain(FORWARDING).map(String::from).collect());
    let member = Server::start(Setup { module, ..of_member });
    assert!(member.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    member.wait_leading();
    wait_for("shared users", PATIENCE, || member.field("raft_config_shared") == "yes");
    let gateway = ready(setup(&[front]));
    let (mut earlier, mut admin) = (subscriber(&gateway), member.connect());
    admin.call(&["PUBLISH", "channel", &"m".repeat(2_000_000)]).unwrap();
    assert!(earlier.receive().is_err() && gateway.log_text().contains("skips the log from entry"));
    wait_health(&gateway, "ready");
    let mut later = subscriber(&gateway);
    assert!(gateway.connect().run("SET key value").is_ok());
    admin.run("PUBLISH channel next");
    assert_eq!(later.receive().unwrap().text(), "message channel next");
    assert!(!gateway.log_text().contains("TLS"), "{}", gateway.log_text());
}

#[test]
fn self_test_capture_and_feed_work_with_the_lowest_limits() {
    let _serial = serial(seconds(180));
    // An unchecked server leads only if its self-test can send a large reply.
    let limits = match server_name() {
        "valkey-9.9" => LOW_LIMITS.replace("normal 8kb", "normal 64kb"),
        _ => LOW_LIMITS.into(),
    };
    let mut cluster = Cluster::start_with(&Options { server_arguments: Some(limits), ..calm(2) });
    assert_eq!(cluster.client().repeat(&["EVAL", LARGE_WRITE, "1", "large", "3000000"]).integer(), 1);
    cluster.wait_converged();
    let follower = cluster.follower();
    cluster.transfer(follower);
    assert_eq!(cluster.client().repeat(&["STRLEN", "large"]).integer(), 3_000_000);
}

#[test]
fn key_beyond_the_sources_output_limit_is_moved() {
    let _serial = serial(seconds(180));
    let deployment = Deployment::start(2, &calm(1));
    let value = noise(2, 600_000);
    assert!(deployment.client().repeat(&["SET", "large", &value]).is_ok());
    limit_output(&mut deployment.groups[0].connect(0), "normal 128kb 0 0");
    deployment.order(0, &format!("RAFT.SLOTS MOVE {} TO b WAIT", redisraft_resp::key_slot(b"large")));
    assert!(deployment.run(1, "GET large").text() == value);
}

#[test]
fn setting_is_changed_through_a_gateway_whose_idle_line_the_member_has_closed() {
    let _serial = serial(seconds(180));
    let cluster = forwarding(calm(1));
    let gateway = ready(setup(&cluster.ports()));
    let (mut client, mut admin) = (gateway.connect(), cluster.connect(0));
    assert!(client.run("CONFIG SET notify-keyspace-events Eg").is_ok());
    // Close the idle connection at once, as `timeout` would later. The older connection is the one that reads the log.
    let list = admin.run("CLIENT LIST").text();
    let line = list.lines().rfind(|line| line.to_lowercase().contains("cmd=raft.tap")).unwrap();
    assert_eq!(admin.run(&format!("CLIENT KILL ID {}", &line.split(' ').next().unwrap()[3..])).integer(), 1);
    let reply = client.run("CONFIG SET notify-keyspace-events Ex");
    assert!(reply.is_ok(), "{reply}");
}

#[test]
fn gateway_starts_with_members_that_are_far_apart() {
    let _serial = serial(seconds(180));
    let mut cluster = forwarding(Options { proxied: true, ..calm(2) });
    let follower = cluster.follower();
    cluster.isolate(&cluster.ids(), follower, Fault::Delay(millis(100)));
    assert!(ready(setup(&[cluster.port(follower)])).connect().run("SET key value").is_ok());
}

#[test]
fn gateway_moves_to_another_member_while_no_name_resolves() {
    in_private_network("gateway_moves_to_another_member_while_no_name_resolves", || {
        let _serial = serial(seconds(180));
        let machine = Machine::new(1);
        name_machines(&[(machine, "first second".into())]);
        let start = |arguments: &dyn Fn(u16) -> String| {
            let setup = Setup::on_machine(machine);
            let module = Some(arguments(setup.port).split(' ').chain(CALM).map(String::from).collect());
            Server::start(Setup { module, ..setup })
        };
        let leader = start(&|port| format!("follower-proxy=yes addr=first:{port}"));
        let mut follower = start(&|port| format!("follower-proxy=yes addr=second:{port} voter=no"));
        assert!(leader.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
        leader.wait_leading();
        assert!(follower.connect().run(&format!("RAFT.CLUSTER JOIN {}", leader.address())).is_ok());
        let gateway = start(&|_| format!("gateway=yes seeds=second:{}", follower.port()));
        wait_health(&gateway, "ready");
        wait_for("the gateway to tap the follower", PATIENCE, || {
            gateway.field("raft_gateway_member").starts_with("second")
        });

        name_machines(&[]);
        follower.kill();
        wait_for("the gateway to tap the leader", PATIENCE, || {
            gateway.field("raft_gateway_member").starts_with("first")
        });
        assert!(gateway.connect().run("SET key value").is_ok());
    });
}
