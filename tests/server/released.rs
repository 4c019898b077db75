//! Programs that were written for release 0.1 or 0.2, where the two answer differently.

use std::io::Write;
use std::process::{Command, Stdio};

use cluster::{Cluster, Connection, seconds, serial, wait_for};

/// What `redis-cli -c` prints for these lines, without its notes on redirections.
fn cli(port: u16, lines: &str) -> Vec<String> {
    let mut command = Command::new("redis-cli");
    command.args(["-c", "-h", "127.0.0.1", "-p", &port.to_string()]);
    let mut cli = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("redis-cli");
    cli.stdin.take().expect("a pipe").write_all(lines.as_bytes()).expect("sent");
    let output = String::from_utf8(cli.wait_with_output().expect("its end").stdout).expect("text");
    output.lines().filter(|line| !line.contains("Redirected")).map(str::to_owned).collect()
}

/// The first word of each of the next replies.
fn first_words<const N: usize>(connection: &mut Connection) -> [String; N] {
    [(); N].map(|()| connection.receive().expect("a reply").text().split(' ').next().unwrap_or("").to_owned())
}

#[test]
fn multi_on_a_follower_is_redirected_only_for_a_client_that_waits_for_its_reply() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(2);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let port = cluster.port(follower);
    assert_eq!(cli(port, "MULTI\nINCR a\nINCR a\nEXEC\n"), ["OK", "QUEUED", "QUEUED", "1", "2"]);
    assert_eq!(cli(port, "MULTI\nINCR n\nDISCARD\n"), ["OK", "QUEUED", "OK"]);
    assert_eq!(cluster.connect(leader).run("EXISTS n").integer(), 0);

    let mut client = cluster.connect(follower);
    client.send_raw(b"MULTI\r\nINCR n\r\nEXEC\r\n").expect("sent");
    assert_eq!(first_words(&mut client), ["OK", "MOVED", "EXECABORT"]);
    for (beginning, rest) in
        [("*2\r\n$4\r\nIN", "CR\r\n$1\r\nn\r\n"), ("*2\r\n$4\r\nINCR\r\n", "$1\r\nn\r\n")]
    {
        client.send_raw(format!("MULTI\r\n{beginning}").as_bytes()).expect("sent");
        assert_eq!(first_words(&mut client), ["OK"], "a command has begun to arrive: {beginning:?}");
        client.send_raw(format!("{rest}EXEC\r\n").as_bytes()).expect("sent");
        assert_eq!(first_words(&mut client), ["MOVED", "EXECABORT"]);
    }
    // A library that is slow between its commands follows the redirection because of -EXECABORT.
    client.send_raw(b"MULTI\r\n").expect("sent");
    assert_eq!(first_words(&mut client), ["MOVED"]);
    client.send_raw(b"PING\r\nINCR n\r\nEXEC\r\nEXEC\r\n").expect("sent");
    assert_eq!(first_words(&mut client), ["PONG", "MOVED", "EXECABORT", "ERR"]);
    client.send_raw(b"CLIENT REPLY SKIP\r\nMULTI\r\nPING\r\nDISCARD\r\nPING\r\n").expect("sent");
    assert_eq!(first_words(&mut client), ["QUEUED", "OK", "PONG"]);

    // The commands behind a redirected MULTI must not run without it.
    assert!(client.run("MULTI").is_error("MOVED"));
    cluster.transfer(follower);
    assert!(cluster.client().repeat(&["SET", "other", "1"]).is_ok());
    assert!(client.call(&["INCR", "n"]).is_err());
    assert_eq!(cluster.connect(follower).run("EXISTS n").integer(), 0);
}

#[test]
fn sentinel_masters_closes_connections_only_if_it_comes_from_a_sentinel_client() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(2);
    let follower = cluster.follower();
    let keeps_plain_client = || {
        let mut plain = cluster.connect(follower);
        assert!(plain.run("SET k v").is_error("MOVED"));
        plain.call(&["PING"]).is_ok() && plain.call(&["PING"]).is_ok()
    };
    // In one piece: a probe that is slow to leave is taken for a Sentinel client.
    let mut probe = cluster.connect(follower);
    probe.send_raw(b"SENTINEL MASTERS\r\nQUIT\r\n").expect("sent");
    assert_eq!(first_words(&mut probe), ["name", "OK"]);
    let mut data_connection = cluster.connect(follower);
    data_connection.send_raw(b"SENTINEL MASTERS\r\nINFO server\r\n").expect("sent");
    wait_for("the probes to be judged", seconds(60), || {
        let clients = cluster.connect(follower).run("CLIENT LIST").text();
        clients.lines().any(|client| {
            client.contains(" cmd=info ") && !client.contains(" idle=0 ") && !client.contains(" idle=1 ")
        })
    });
    assert!(keeps_plain_client());

    // As redis-py does.
    let mut sentinel_client = cluster.connect(follower);
    sentinel_client.run("SENTINEL MASTERS");
    wait_for("plain clients to be closed", seconds(60), || !keeps_plain_client());
}
