//! Clients of a gateway share forwarded batches and connections, and none of them can harm another.

use crate::gateway::{forwarding, ready, setup};
use cluster::{
    Cluster, Connection, Options, PATIENCE, Server, encode, require, seconds, serial, server_name, wait_for,
};
use redisraft_model::replies::errors::STOPPED_LEADER;
use redisraft_storage::log::Reader;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::ops::ControlFlow;

fn start(size: usize, server_arguments: &str) -> (Cluster, Server) {
    let cluster = forwarding(Options {
        size,
        module_arguments: vec!["election-timeout=2000".into()],
        server_arguments: Some(server_arguments.into()),
        ..Options::default()
    });
    let gateway = ready(setup(&cluster.ports()));
    (cluster, gateway)
}

/// A client whose login the gateway has confirmed.
fn connect(gateway: &Server) -> Connection {
    let mut client = gateway.connect();
    client.set_timeout(PATIENCE).unwrap();
    assert_eq!(client.run("EXISTS nothing").integer(), 0);
    client
}

fn pipeline(lines: &str) -> Vec<u8> {
    lines.split("; ").flat_map(|line| encode(&line.split(' ').collect::<Vec<_>>())).collect()
}

/// Sends each client's commands while the gateway is paused, so that the gateway reads them all in one turn.
fn send_together(gateway: &mut Server, clients: &mut [Connection], commands: impl Fn(usize) -> Vec<u8>) {
    gateway.pause();
    clients.iter_mut().enumerate().for_each(|(at, client)| client.send_raw(&commands(at)).unwrap());
    gateway.resume();
}

fn replies(client: &mut Connection, count: usize) -> String {
    (0..count).map(|_| client.receive().unwrap().text()).collect::<Vec<_>>().join("; ")
}

fn statistic(cluster: &Cluster, name: &str) -> i64 {
    cluster::parse_info(&cluster.connect(0).run("INFO everything").text())[name].parse().unwrap()
}

fn logged_bytes(cluster: &Cluster) -> usize {
    let mut bytes = 0;
    let scan = Reader::open(&cluster.log_directory(0)).unwrap().scan(&mut |read| {
        bytes += read.record.payload.len();
        ControlFlow::Continue(())
    });
    scan.map(|_| bytes).unwrap()
}

#[test]
fn hundreds_of_busy_clients_need_few_connections_and_each_gets_its_own_replies() {
    let _serial = serial(seconds(180));
    let (cluster, gateway) = start(1, "--maxclients 1000");
    let mut clients: Vec<_> = (0..600).map(|_| gateway.connect()).collect();
    for round in 1..=3 {
        let lines = |at: usize| match at % 3 {
            0 => (format!("INCRBY {at} {at}"), (round * at).to_string()),
            1 => (format!("MULTI; INCR {at}; EXEC; GET {at}"), format!("OK; QUEUED; {round}; {round}")),
            _ => (format!("BITPOS none:{at} 0; STRLEN none"), "0; 0".into()),
        };
        (0..clients.len()).for_each(|at| clients[at].send_raw(&pipeline(&lines(at).0)).unwrap());
        for (at, client) in clients.iter_mut().enumerate() {
            let expected = lines(at).1;
            assert_eq!(replies(client, expected.split("; ").count()), expected, "client {at}");
        }
    }
    // The count includes the gateway's connections for its tap and for confirming logins, because there is only one
    // node.
    let connections = statistic(&cluster, "connected_clients");
    assert!(connections <= 12, "{}", cluster.connect(0).run("CLIENT LIST").text());
}

#[test]
fn long_reply_before_a_write_stays_out_of_the_log() {
    let _serial = serial(seconds(120));
    let (cluster, gateway) = start(1, "--maxclients 100");
    let (value, mut client) = ("v".repeat(100_000), connect(&gateway));
    assert!(cluster.connect(0).call(&["SET", "long", &value]).unwrap().is_ok());
    // The second pipeline has a connection of its own.
    for _ in 0..2 {
        let before = logged_bytes(&cluster);
        client.send_raw(&pipeline("GET long; EXPIRE long 1000")).unwrap();
        assert!(replies(&mut client, 2) == format!("{value}; 1"));
        let logged = logged_bytes(&cluster) - before;
        println!("{logged} bytes were logged");
        assert!((1..500).contains(&logged), "{logged}");
    }
}

#[test]
fn no_connection_state_leaks_to_the_next_client() {
    let _serial = serial(seconds(120));
    let (_cluster, mut gateway) = start(1, "--maxclients 100");
    let cases = [
        ("EVAL redis.call('SELECT',5)return(redis.call('INCR','n')) 0", "1"),
        ("EVAL return(redis.call('EXISTS','n')) 0", "0"),
        ("SELECT 5; INCR m; INCR r; RESET; EXISTS r", "OK; 1; 1; RESET; 0"),
        ("CLIENT REPLY SKIP; INCR skipped; INCR skipped", "2"),
        ("MULTI; INCR spoiled; NOSUCHCOMMAND; EXEC; EXISTS spoiled", "OK; QUEUED; ERR; EXECABORT; 0"),
        ("MULTI; INCR discarded; DISCARD; INCR discarded", "OK; QUEUED; OK; 1"),
        ("EVALSHA 0123456789012345678901234567890123456789 0", "NOSCRIPT"),
        ("LPUSH list a; INCR list; LLEN list", "1; WRONGTYPE; 1"),
        ("INCR m", "1"),
    ];
    let mut clients = cases.map(|_| connect(&gateway));
    send_together(&mut gateway, &mut clients, |at| pipeline(cases[at].0));
    for (client, (lines, expected)) in clients.iter_mut().zip(cases) {
        for word in expected.split("; ") {
            assert_eq!(replies(client, 1).split(' ').next(), Some(word), "{lines}");
        }
    }
    clients[0].send(&["HELLO", "3"]).unwrap();
    clients[0].receive().unwrap();
    send_together(&mut gateway, &mut clients[..2], |_| pipeline("GET none"));
    let nils = [0, 1].map(|at| clients[at].receive_raw().unwrap().1);
    assert_eq!(nils, [&b"_\r\n"[..], b"$-1\r\n"]);
}

#[test]
fn other_clients_are_served_when_one_stops_reading_sends_garbage_or_is_killed() {
    let _serial = serial(seconds(180));
    let (cluster, mut gateway) = start(1, "--maxclients 100");
    assert!(cluster.connect(0).call(&["SET", "long", &"v".repeat(3_000_000)]).unwrap().is_ok());
    let long_reads = pipeline("GET long").repeat(10);
    let troubles = [
        long_reads.clone(),
        [pipeline("INCR own"), long_reads].concat(),
        [pipeline("INCR own"), b"*1\r\n$x\r\n".to_vec()].concat(),
        pipeline("INCR own; CLIENT KILL SKIPME no ID {id}"),
    ];
    let mut others = [(); 4].map(|()| connect(&gateway));
    for (round, trouble) in (1..).zip(troubles) {
        let mut offender = connect(&gateway);
        let id = offender.run("CLIENT ID").text();
        let trouble =
            String::from_utf8(trouble).unwrap().replace("$4\r\n{id}", &format!("${}\r\n{id}", id.len()));
        gateway.pause();
        offender.send_raw(trouble.as_bytes()).unwrap();
        let lines = |at: usize| if at < 2 { format!("INCR {at}") } else { "STRLEN long".into() };
        others.iter_mut().enumerate().for_each(|(at, other)| other.send_raw(&pipeline(&lines(at))).unwrap());
        gateway.resume();
        assert_eq!(
            others.each_mut().map(|it| it.receive().unwrap().integer()),
            [round, round, 3_000_000, 3_000_000]
        );
    }
}

#[test]
fn output_limit_of_the_leader_closes_only_the_client_that_exceeds_it() {
    let _serial = serial(seconds(180));
    let (cluster, mut gateway) = start(1, "--client-output-buffer-limit normal 1mb 0 0");
    let mut fill = vec!["RPUSH".to_string(), "long".into()];
    fill.extend((0..300).map(|_| "v".repeat(10_000)));
    assert_eq!(cluster.connect(0).call(&fill).unwrap().integer(), 300);
    let mut clients = [(); 3].map(|()| connect(&gateway));
    send_together(&mut gateway, &mut clients, |at| {
        pipeline(if at == 1 { "LRANGE long 0 -1" } else { "LLEN long" })
    });
    assert_eq!([0, 2].map(|at| clients[at].receive().unwrap().integer()), [300, 300]);
    assert!(clients[1].receive().is_err());
}

#[test]
fn replies_of_many_clients_do_not_add_up_against_the_output_limit_of_the_leader() {
    let _serial = serial(seconds(180));
    let (cluster, mut gateway) = start(1, "--maxclients 100");
    let (job, mut admin) = ("j".repeat(100_000), cluster.connect(0));
    (0..50).for_each(|_| assert!(admin.call(&["RPUSH", "jobs", &job]).unwrap().integer() > 0));
    assert!(
        admin.call(&["CONFIG", "SET", "client-output-buffer-limit", "normal 512kb 0 0"]).unwrap().is_ok()
    );
    for line in ["LINDEX jobs 0", "LPOP jobs"] {
        let mut workers = [(); 50].map(|()| connect(&gateway));
        send_together(&mut gateway, &mut workers, |_| pipeline(line));
        assert!(workers.iter_mut().all(|worker| replies(worker, 1) == job), "{line}");
    }
    let closed = cluster.server_at(0).log_text();
    let closed = closed.lines().filter(|line| line.contains("output buffer limits"));
    assert_eq!(closed.filter(|line| !line.to_lowercase().contains("cmd=raft.tap")).count(), 0);
}

#[test]
fn write_before_a_close_survives_a_late_cut_behind_another_clients_long_reply() {
    let _serial = serial(seconds(120));
    let (mut cluster, mut gateway) = start(1, "--maxclients 100");
    assert!(cluster.connect(0).call(&["SET", "page", &"v".repeat(100_000)]).unwrap().is_ok());
    let mut readers = [(); 3].map(|()| connect(&gateway));
    let writers = [(); 3].map(|()| {
        let mut writer = TcpStream::connect(gateway.address()).unwrap();
        writer.write_all(&pipeline("INCR views")).unwrap();
        writer.read_exact(&mut [0; 4]).unwrap();
        writer
    });
    cluster.server(0).pause();
    gateway.pause();
    for (reader, mut writer) in readers.iter_mut().zip(&writers) {
        reader.send_raw(&pipeline("GET page; INCR views")).unwrap();
        writer.write_all(&pipeline("INCR counter")).unwrap();
        writer.shutdown(Shutdown::Write).unwrap();
    }
    gateway.resume();
    wait_for("the batch", PATIENCE, || gateway.field("raft_proxy_outstanding_reqs") == "9");
    std::thread::sleep(cluster::millis(50));
    cluster.server(0).resume();
    writers.into_iter().for_each(|mut writer| drop(writer.read_to_end(&mut Vec::new())));
    assert_eq!(connect(&gateway).run("GET counter").text(), "3");
}

#[test]
fn half_closed_writer_is_answered_although_another_clients_reply_ends_their_connection() {
    let _serial = serial(seconds(120));
    let (cluster, mut gateway) = start(1, "--client-output-buffer-limit normal 1mb 0 0");
    let mut admin = cluster.connect(0);
    let fill = "for i=1,300 do redis.call('RPUSH','long',string.rep('v',10000)) end";
    // On a loaded machine the gateway may need more than a second, and then takes the writers for gone.
    wait_for("all writers to be answered", PATIENCE, || {
        admin.run("DEL long counter");
        admin.call(&["EVAL", fill, "0"]).unwrap();
        let mut reader = connect(&gateway);
        let writers = [(); 2].map(|()| {
            let mut writer = TcpStream::connect(gateway.address()).unwrap();
            writer.write_all(&pipeline("INCR views")).unwrap();
            std::io::BufRead::read_line(&mut std::io::BufReader::new(&writer), &mut String::new()).unwrap();
            writer
        });
        gateway.pause();
        for (at, mut writer) in writers.iter().enumerate() {
            writer.write_all(&pipeline("INCR counter")).unwrap();
            writer.shutdown(Shutdown::Write).unwrap();
            if at == 0 {
                reader.send_raw(&pipeline("LPOP long 300")).unwrap();
            }
        }
        gateway.resume();
        let mut replies = writers.map(|writer| std::io::read_to_string(writer).unwrap_or_default());
        replies.sort();
        replies == [":1\r\n", ":2\r\n"]
    });
}

#[test]
fn open_connection_of_a_disabled_user_is_served_on_a_new_connection_to_the_leader() {
    let _serial = serial(seconds(120));
    let (cluster, gateway) = start(1, "--maxclients 100");
    let (mut admin, mut client) = (cluster.connect(0), gateway.connect());
    assert!(admin.run("ACL SETUSER app on >secret ~own +@all").is_ok());
    wait_for("the user", PATIENCE, || client.run("AUTH app secret").is_ok());
    assert_eq!(client.run("INCR own").integer(), 1);
    assert!(admin.run("ACL SETUSER app off").is_ok());
    // With a further filter the command closes only the leader's own connections.
    assert!(admin.run("CLIENT KILL USER app TYPE normal").integer() > 0);
    assert_eq!(client.run("INCR own").integer(), 2);
    assert!(client.run("INCR other").is_error("NOPERM"));
    assert!(cluster.connect(0).run("AUTH app secret").is_error("WRONGPASS"), "the user is still off");
    wait_for("the refusal", PATIENCE, || gateway.connect().run("AUTH app secret").is_error("WRONGPASS"));
}

#[test]
fn busy_script_and_client_pause_affect_the_same_commands_as_without_sharing() {
    let _serial = serial(seconds(120));
    require!(server_name() != "redis-7.0", "CLIENT PAUSE");
    let (cluster, mut gateway) = start(1, "--busy-reply-threshold 20");
    let (mut clients, mut operator) = ([(); 3].map(|()| connect(&gateway)), cluster.connect(0));
    assert!(operator.run("CONFIG SET raft.main-stall-limit 0").is_ok());
    assert!(operator.run("CLIENT PAUSE 600000 WRITE").is_ok());
    send_together(&mut gateway, &mut clients, |at| {
        pipeline(["INCR n", "EXISTS n", "EVAL_RO return(7) 0"][at])
    });
    assert_eq!([1, 2].map(|at| clients[at].receive().unwrap().integer()), [0, 7]);
    // Only the server knows which scripts may run during a pause.
    let scripts = ["return redis.call('GET', 'n')", "#!lua flags=no-writes\nreturn 8"];
    let mut others = [(); 3].map(|()| connect(&gateway));
    send_together(&mut gateway, &mut others, |at| encode(&["EVAL", scripts[at % 2], "0"]));
    assert_eq!(others[1].receive().unwrap().integer(), 8);
    clients[1].send_raw(&pipeline("MULTI; INCR m; EXEC")).unwrap();
    let is_blocked = |field: &str| field.strip_prefix("flags=").is_some_and(|flags| flags.ends_with('b'));
    let is_postponed = |line: &&str| line.split(' ').any(is_blocked) && !line.contains("cmd=raft.tap");
    wait_for("a connection for each write", PATIENCE, || {
        operator.run("CLIENT LIST").text().to_lowercase().lines().filter(is_postponed).count() == 4
    });
    assert!(operator.run("CLIENT UNPAUSE").is_ok());
    assert_eq!(clients[0].receive().unwrap().integer(), 1);
    assert_eq!([(); 3].map(|()| clients[1].receive().unwrap().text()), ["OK", "QUEUED", "1"]);
    assert!([0, 2].iter().all(|at| !others[*at].receive().unwrap().is_error("")));

    clients[0].send(&["EVAL", "while true do end", "0"]).unwrap();
    wait_for("the script", PATIENCE, || operator.run("PING").is_error("BUSY"));
    for line in ["GET n", "INCR n", "EVAL return(7) 0"] {
        assert!(clients[1].run(line).is_error("BUSY"), "{line}");
    }
    assert!(clients[2].run("SCRIPT KILL").is_ok());
    assert!(clients[0].receive().unwrap().text().contains("killed"));
    assert_eq!(clients[1].run("INCR n").integer(), 2);
}

#[test]
fn only_the_command_that_stops_the_leader_gets_an_error() {
    let _serial = serial(seconds(180));
    let (mut cluster, mut gateway) = start(3, "--busy-reply-threshold 100");
    let (leader, mut clients) = (cluster.leader(), [(); 5].map(|()| connect(&gateway)));
    assert!(cluster.connect(leader).run("CONFIG SET raft.main-stall-limit 1000").is_ok());
    let script = |at: usize| format!("local n = redis.call('INCR', '{at}') while {at} == 2 do end return n");
    send_together(&mut gateway, &mut clients, |at| encode(&["EVAL", &script(at), "0"]));
    let answers = clients.each_mut().map(|client| replies(client, 1));
    assert_eq!(answers, ["1", "1", STOPPED_LEADER, "1", "1"]);
}
