//! Each client of a gateway or follower gets the bytes that its own command has written, whatever those are.

use crate::gateway::{forwarding, ready, setup};
use cluster::damage::find_entry;
use cluster::{
    Cluster, Options, PATIENCE, Server, Setup, encode, require, seconds, serial, server_name, wait_for,
};
use std::io::{Read, Write};
use std::net::TcpStream;

const END: &[u8] = b"$10\r\nend of all\r\n";

fn connect(server: &Server) -> TcpStream {
    let mut stream = TcpStream::connect(server.address()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(&encode(&["EXISTS", "nothing"])).unwrap();
    stream.read_exact(&mut [0; 4]).unwrap();
    stream
}

/// Sends each client's commands while the server is paused, so that the server reads them all in one turn. Each
/// pipeline ends with a command that the node answers itself, after all other replies.
fn send_together(server: &mut Server, pipelines: &[Vec<u8>]) -> Vec<TcpStream> {
    let mut clients: Vec<_> = pipelines.iter().map(|_| connect(server)).collect();
    server.pause();
    for (client, commands) in clients.iter_mut().zip(pipelines) {
        client.write_all(&[&commands[..], &encode(&["ECHO", "end of all"])].concat()).unwrap();
    }
    server.resume();
    clients
}

fn outputs(clients: Vec<TcpStream>) -> Vec<String> {
    let read = |mut client: TcpStream| {
        let (mut output, mut piece) = (Vec::new(), vec![0; 1 << 16]);
        while !output.ends_with(END) {
            match client.read(&mut piece).unwrap() {
                0 => return format!("closed after {:.100}", output.escape_ascii().to_string()),
                count => output.extend_from_slice(&piece[..count]),
            }
        }
        String::from_utf8_lossy(&output[..output.len() - END.len()]).into()
    };
    clients.into_iter().map(read).collect()
}

fn with_other_module() -> Options {
    let library = cluster::built::other_module();
    Options {
        proxied: true,
        module_arguments: vec!["election-timeout=2000".into()],
        server_arguments: Some(format!("--loadmodule {} types", library.display())),
        ..Options::default()
    }
}

/// Scripts whose errors have line breaks on some servers, each before a script of another client.
fn scripts_beside_each_other() -> Vec<Vec<u8>> {
    let failing = [
        "error('invalid order:\\r\\n- no address')",
        "error('short:\\r\\n$100')",
        "#!lua \"flags=wrong\\r\\n+OK\"\nreturn 1",
        "return redis.error_reply('ERR ' .. string.rep('x', 1500000))",
    ];
    let count =
        |at: usize| encode(&["EVAL", "return redis.call('INCRBY', KEYS[1], KEYS[1])", "1", &at.to_string()]);
    (1..).zip(failing).flat_map(|(at, script)| [encode(&["EVAL", script, "0"]), count(at)]).collect()
}

#[test]
fn errors_of_scripts_reach_their_own_clients_as_on_a_plain_server() {
    let _serial = serial(seconds(180));
    let cluster = forwarding(Options { size: 1, ..Options::default() });
    let (mut gateway, mut plain) = (ready(setup(&cluster.ports())), Server::start(Setup::plain()));
    let [got, expected] =
        [&mut gateway, &mut plain].map(|it| outputs(send_together(it, &scripts_beside_each_other())));
    // Redis 8.12 puts each error of a script on one line.
    let has_two_lines = expected.iter().any(|output| output.matches("\r\n").count() > 1);
    assert!(has_two_lines || server_name() == "redis-8.12", "no error has two lines");
    for (at, (got, expected)) in got.iter().zip(&expected).enumerate() {
        // On Redis 7.0 the module calls each command, and the server gives it only the first line of an error.
        let is_whole = got == expected
            || server_name() == "redis-7.0" && expected.split_inclusive('\n').next() == Some(got);
        assert!(is_whole, "client {at} has {got:.100} instead of {expected:.100}");
    }
}

/// Each pipeline has a command of another module that writes no reply, half of one, several, or garbage, and then a
/// count. Returns them with the outputs that the leader's own clients get.
fn arbitrary_outputs(cluster: &mut Cluster) -> (Vec<Vec<u8>>, Vec<String>) {
    let cases: [&[&str]; 4] = [&[], &["*", "one"], &["one", "two"], &["a\r\n?no reply at all"]];
    let pipeline = |(at, lines): (usize, &[&str])| {
        let key = format!("key{at}");
        [encode(&[&["OTHER.WRITE", &key], lines].concat()), encode(&["APPEND", &key, "y"])].concat()
    };
    let (pipelines, leader): (Vec<_>, _) =
        (cases.into_iter().enumerate().map(pipeline).collect(), cluster.leader());
    let expected = outputs(send_together(cluster.server(leader), &pipelines));
    assert_eq!(expected[..2], [":2\r\n", "*2\r\n+one\r\n:2\r\n"]);
    (pipelines, expected)
}

#[test]
fn command_of_a_module_may_write_any_bytes_or_none() {
    let _serial = serial(seconds(180));
    let mut cluster = forwarding(with_other_module());
    cluster.calm();
    let (node, (pipelines, expected)) = (cluster.follower(), arbitrary_outputs(&mut cluster));
    // The second round takes the connections of the first.
    for _ in 0..2 {
        assert_eq!(cluster.connect(node).run("DEL key0 key1 key2 key3").integer(), 4);
        assert_eq!(outputs(send_together(cluster.server(node), &pipelines)), expected);
    }
}

#[test]
fn receipts_keep_the_bounds_of_any_output() {
    let _serial = serial(seconds(180));
    let mut cluster = forwarding(with_other_module());
    let (mut pipelines, mut expected) = arbitrary_outputs(&mut cluster);
    // A receipt cannot be trusted after an empty output, so an error of two lines replaces that case.
    pipelines[0] = encode(&["EVAL", "redis.call('SET', 'key0', 1) error('a\\r\\n-b')", "0"]);
    let (leader, node, ids) = (cluster.serving_leader(), cluster.follower(), cluster.ids());
    expected[0] = outputs(send_together(cluster.server(leader), &pipelines[..1])).remove(0);
    assert_eq!(cluster.connect(node).run("DEL key0 key1 key2 key3").integer(), 4);
    let mut clients: Vec<_> = pipelines.iter().map(|_| connect(cluster.server(node))).collect();
    cluster.stall_commits(&ids, leader);
    for (at, (client, commands)) in clients.iter_mut().zip(&pipelines).enumerate() {
        let last = encode(&["SET", &format!("last{at}"), "v"]);
        client.write_all(&[&commands[..], &last, &encode(&["ECHO", "end of all"])].concat()).unwrap();
        expected[at] += "+OK\r\n";
        let (log, key) = (cluster.log_directory(node), format!("\r\nlast{at}\r\n"));
        wait_for("the entry", PATIENCE, || find_entry(&log, key.as_bytes()).is_some());
    }
    cluster.kill(leader);
    assert_eq!(outputs(clients), expected);
    assert!(cluster.number(node, "raft_proxy_recovered_reqs") > 0);
}

#[test]
fn commands_that_a_pause_has_postponed_are_answered_once_each() {
    let _serial = serial(seconds(180));
    require!(server_name() != "redis-7.0", "CLIENT PAUSE");
    let cluster = forwarding(Options {
        size: 1,
        module_arguments: vec!["main-stall-limit=0".into()],
        ..Options::default()
    });
    let gateway = ready(setup(&cluster.ports()));
    let lines = ["MULTI", "PING", "INCR n", "EXEC", "INCR n", "GET n"];
    for (round, mode) in [0, 2, 4, 6].into_iter().zip(["ALL", "WRITE", "ALL", "WRITE"]) {
        let (mut client, begun) = (gateway.connect(), if round < 4 { 0 } else { 1 });
        assert_eq!(client.run("EXISTS nothing").integer(), 0);
        lines[..begun].iter().for_each(|line| assert!(client.run(line).is_ok()));
        assert!(cluster.connect(0).run(&format!("CLIENT PAUSE 300 {mode}")).is_ok());
        lines[begun..].iter().for_each(|line| client.send(&Vec::from_iter(line.split(' '))).unwrap());
        let got: Vec<_> = lines[begun..].iter().map(|_| client.receive().unwrap().text()).collect();
        let expected = format!("OK;QUEUED;QUEUED;PONG {};{1};{1}", round + 1, round + 2);
        assert_eq!(got, Vec::from_iter(expected.split(';').skip(begun)), "{mode}");
    }
}
