//! The bounds on the memory and the connections that forwarding uses.

use crate::gateway::{forwarding, ready, setup};
use cluster::{Cluster, Options, PATIENCE, Server, Setup, encode, seconds, serial, wait_for};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

const MB: usize = 1_000_000;

fn start(change: impl FnOnce(Setup) -> Setup) -> (Cluster, Server) {
    let cluster = forwarding(Options { size: 1, ..Options::default() });
    let gateway = ready(change(setup(&cluster.ports())));
    (cluster, gateway)
}

fn assert_small(gateway: &Server) {
    let peak = gateway.peak_resident_bytes() as usize;
    println!("the gateway's peak: {} MB", peak / MB);
    assert!((1..100 * MB).contains(&peak));
}

/// Stores a value of this length. Returns the bytes of a `GET` for that value, and the bytes of the reply.
fn stored(cluster: &Cluster, length: usize) -> [Vec<u8>; 2] {
    let (key, value) = (length.to_string(), "0123456789".repeat(length / 10));
    assert!(cluster.connect(0).call(&["SET", &key, &value]).unwrap().is_ok());
    [encode(&["GET", &key]), format!("${length}\r\n{value}\r\n").into()]
}

fn connect(gateway: &Server) -> TcpStream {
    let stream = TcpStream::connect(gateway.address()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.set_write_timeout(Some(PATIENCE)).unwrap();
    stream
}

fn expect(mut stream: &TcpStream, replies: &[u8], times: usize) {
    let mut buffer = vec![0; 256 << 10];
    for (time, piece) in (0..times).flat_map(|time| replies.chunks(256 << 10).map(move |piece| (time, piece)))
    {
        stream.read_exact(&mut buffer[..piece.len()]).unwrap();
        assert!(buffer[..piece.len()] == *piece, "wrong replies in repetition {time}");
    }
}

/// Each client writes its pipeline in one thread, and reads the replies in another.
fn pipeline(gateway: &Server, clients: usize, [commands, replies]: &[Vec<u8>; 2], times: usize) {
    let (streams, commands): (Vec<_>, _) =
        ((0..clients).map(|_| connect(gateway)).collect(), &commands.repeat(times));
    std::thread::scope(|scope| {
        for mut stream in &streams {
            scope.spawn(move || stream.write_all(commands).unwrap());
            scope.spawn(move || expect(stream, replies, times));
        }
    });
}

#[test]
fn a_gateway_stays_small_while_its_clients_read_long_replies() {
    let _serial = serial(seconds(300));
    for io_threads in [None, Some(2)] {
        let (cluster, gateway) = start(|setup| Setup { io_threads, ..setup });
        let [short, long, longest] = [20_000, MB, 10 * MB].map(|length| stored(&cluster, length));
        pipeline(&gateway, 1, &long, 100);
        let mut muted = connect(&gateway);
        muted.write_all(&[long[0].repeat(60), encode(&["CLIENT", "REPLY", "OFF"])].concat()).unwrap();
        expect(&muted, &long[1], 60);
        pipeline(&gateway, 15, &longest, 1);
        // The gateway answers `PING` itself, so its reply lies between two bursts of forwarded replies.
        let ping = [encode(&["PING"]), b"+PONG\r\n".into()];
        let mixed =
            [0, 1].map(|side| [&short, &long, &short, &short, &ping].map(|pair| &pair[side][..]).concat());
        pipeline(&gateway, 3, &mixed, 20);
        assert_small(&gateway);
    }
}

#[test]
fn a_gateway_reads_long_commands_no_faster_than_the_leader() {
    let _serial = serial(seconds(180));
    let (mut cluster, gateway) = start(|setup| setup);
    let commands = encode(&["SISMEMBER", "set", &"x".repeat(1_100_000)]).repeat(120);
    let (mut stream, mut rest) = (connect(&gateway), &commands[..]);
    stream.write_all(&encode(&["EXISTS", "set"])).unwrap();
    expect(&stream, b":0\r\n", 1);
    cluster.server(0).pause();
    stream.set_write_timeout(Some(seconds(1) / 2)).unwrap();
    while let Ok(count @ 1..) = stream.write(rest) {
        rest = &rest[count..];
    }
    cluster.server(0).resume();
    stream.set_write_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(rest).unwrap();
    expect(&stream, b":0\r\n", 120);
    assert_small(&gateway);
}

#[test]
fn a_client_may_write_its_whole_pipeline_before_it_reads() {
    let _serial = serial(seconds(180));
    let (cluster, gateway) = start(|setup| setup);
    let ([get, reply], mut stream) = (stored(&cluster, MB), connect(&gateway));
    stream.write_all(&[get, encode(&["SISMEMBER", "set", &"x".repeat(MB)])].concat().repeat(40)).unwrap();
    expect(&stream, &[&reply[..], b":0\r\n"].concat(), 40);
}

#[test]
fn the_output_limit_disconnects_a_client_that_does_not_read() {
    let _serial = serial(seconds(180));
    let (cluster, gateway) =
        start(|setup| setup.server_arguments("--client-output-buffer-limit normal 16mb 0 0"));
    let (long, mut stream) = (stored(&cluster, MB), connect(&gateway));
    stream.write_all(&long[0].repeat(150)).unwrap();
    wait_for("the limit", PATIENCE, || gateway.log_text().contains("overcoming of output buffer limits"));
    pipeline(&gateway, 1, &long, 3);
    assert_small(&gateway);
}

/// If a client reaches the output limit again while it is being freed, the server frees a node of its queue twice. The
/// server checks the limit when a placeholder behind a full block is filled. So the test sizes each reply to fill 128
/// KiB together with its block's header.
#[test]
fn a_client_is_closed_for_the_output_limit_only_once() {
    let _serial = serial(seconds(180));
    let (cluster, gateway) =
        start(|setup| setup.server_arguments("--client-output-buffer-limit normal 4mb 0 0"));
    let closed = || gateway.log_text().matches("overcoming of output buffer limits").count();
    for (before, header) in [16, 24, 32].into_iter().enumerate() {
        let value = "x".repeat((128 << 10) - header - "$131072\r\n\r\n".len());
        assert!(cluster.connect(0).call(&["SET", "k", &value]).unwrap().is_ok());
        let mut stream = connect(&gateway);
        stream.write_all(&encode(&["GET", "k"]).repeat(500)).unwrap();
        wait_for("the limit", PATIENCE, || closed() > before);
        assert_eq!(gateway.connect().run("EXISTS k").integer(), 1);
        assert_eq!(closed(), before + 1);
    }
}

/// Valkey 9.1 frees a placeholder's stand-in block by the size stored in that block, and subtracts that size from
/// `used_memory`.
#[test]
fn killed_clients_free_the_memory_of_their_placeholders() {
    let _serial = serial(seconds(180));
    let (mut cluster, gateway) = start(|setup| setup);
    let mut admin = gateway.connect();
    assert_eq!(admin.run("EXISTS k").integer(), 0);
    cluster.server(0).pause();
    let used = [(); 31].map(|()| {
        let mut stream = connect(&gateway);
        stream.write_all(&b"GET k\r\nPING\r\n".repeat(1000)).unwrap();
        wait_for("the placeholders", PATIENCE, || admin.run("CLIENT LIST").text().contains(" oll=2000 "));
        assert!(admin.run("CLIENT KILL TYPE normal").integer() > 0);
        cluster::parse_info(&admin.run("INFO memory").text())["used_memory_gateway"].parse::<i64>().unwrap()
    });
    let growths = used.windows(2).filter(|pair| pair[1] - pair[0] >= 8 * 1000).count();
    assert!(growths < used.len() / 2, "{used:?}");
}

/// A long reply gets its own placeholder, which moves the later blocks of the output. Here the gateway's own replies
/// end in a short, full block, which resembles a placeholder's stand-in block. Under `scripts/checks/sanitize.sh` such a block
/// can have any length.
#[test]
fn short_reply_blocks_are_not_mistaken_for_placeholders() {
    let _serial = serial(seconds(180));
    let (cluster, gateway) = start(|setup| setup);
    let long = stored(&cluster, 20_000);
    for length in 1..=64 {
        let text = "x".repeat((16 << 10) + length - "$16384\r\n\r\n".len());
        let ping = [encode(&["PING", &text]), format!("${}\r\n{text}\r\n", text.len()).into()];
        // This command enlarges the server's input buffer, so that the server reads the remaining commands at once.
        let wide = [encode(&["EXISTS", &text, &text, &text, &text, &text]), b":0\r\n".into()];
        let parts = [&wide, &long, &long, &long, &ping, &long];
        pipeline(&gateway, 1, &[0, 1].map(|side| parts.map(|pair| &pair[side][..]).concat()), 2);
    }
}

#[test]
fn an_idle_gateway_closes_its_connections_to_the_leader() {
    let _serial = serial(seconds(180));
    let (cluster, gateway) = start(|setup| setup);
    let mut admin = cluster.connect(0);
    let mut forwarded = || admin.run("CLIENT LIST").text().to_lowercase().matches("cmd=raft ").count();
    let mut clients = [(); 20].map(|()| gateway.connect());
    clients.iter_mut().for_each(|client| client.send(&["BLPOP", "jobs", "0"]).unwrap());
    wait_for("a connection for each client", PATIENCE, || forwarded() == 20);
    assert_eq!(cluster.connect(0).run(&format!("RPUSH jobs{}", " job".repeat(20))).integer(), 20);
    clients.iter_mut().for_each(|client| assert_eq!(client.receive().unwrap().text(), "jobs job"));
    wait_for("the connections to close", PATIENCE, || forwarded() == 0);
    assert_eq!(clients[0].run("INCR n").integer(), 1);
}

/// The leader closes the connection while the long replies are still unsent. These replies are too long for a receipt.
#[test]
fn a_write_behind_long_replies_survives_a_closed_connection() {
    let _serial = serial(seconds(180));
    let (cluster, gateway) = start(|setup| setup);
    let ([get, reply], mut stream) = (stored(&cluster, MB), connect(&gateway));
    stream.write_all(&[get.repeat(40), encode(&["INCR", "n"])].concat()).unwrap();
    expect(&stream, &reply, 1);
    assert!(cluster.connect(0).run("CLIENT KILL TYPE normal").integer() > 0);
    expect(&stream, &reply, 39);
    expect(&stream, b":1\r\n", 1);

    let transaction = [encode(&["MULTI"]), encode(&["SET", "k", "v"]), encode(&["EXEC"])].concat();
    pipeline(
        &gateway,
        4,
        &[[get, transaction].concat(), [&reply[..], b"+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n"].concat()],
        6,
    );
}

#[test]
fn a_gateway_stays_small_while_many_clients_write_behind_long_replies() {
    let _serial = serial(seconds(180));
    let (cluster, gateway) = start(|setup| setup);
    let [get, reply] = stored(&cluster, 19 * MB / 10);
    let pair = [[get, encode(&["SET", "k", "v"])].concat(), [&reply[..], b"+OK\r\n"].concat()];
    pipeline(&gateway, 60, &pair, 1);
    assert_small(&gateway);
}

#[test]
fn a_client_that_closes_its_sending_side_keeps_a_write_behind_long_replies() {
    let _serial = serial(seconds(180));
    let (cluster, gateway) = start(|setup| setup);
    let ([get, reply], mut stream) = (stored(&cluster, MB), connect(&gateway));
    stream.write_all(&[get.repeat(3), encode(&["INCR", "n"])].concat()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    expect(&stream, &reply, 1);
    // Like a plain server, the gateway may drop the last replies when it reads the end of the input.
    stream.read_to_end(&mut Vec::new()).unwrap();
    assert_eq!(gateway.connect().run("GET n").text(), "1");
}

#[test]
fn evaluated_scripts_do_not_pile_up_with_each_leadership() {
    let _serial = serial(seconds(180));
    let mut cluster = forwarding(Options::default());
    cluster.calm();
    let (first, node) = (cluster.leader(), cluster.follower());
    let mut client = cluster.connect(node);
    let loaded = client.call(&["SCRIPT", "LOAD", "return 7"]).unwrap().text();
    for round in 0..3 {
        let scripts = (0..500).map(|number| encode(&["EVAL", &format!("return {round}{number}"), "0"]));
        client.send_raw(&scripts.collect::<Vec<_>>().concat()).unwrap();
        (0..500).for_each(|_| assert!(client.receive().unwrap().integer() >= 0));
        cluster.transfer(node);
        assert_eq!(client.call(&["EVALSHA", &loaded, "0"]).unwrap().integer(), 7);
        cluster.transfer(first);
    }
    let cached = &cluster::parse_info(&client.run("INFO memory").text())["number_of_cached_scripts"];
    assert!(cached.parse::<usize>().unwrap() <= 1001, "{cached}");
}

/// The write has 117 MB.
#[test]
#[ignore = "scripts/release.sh long runs it"]
fn write_that_fits_no_entry_is_undone_once_and_refused() {
    let _serial = serial(seconds(600));
    let (cluster, gateway) = start(|setup| setup);
    let (mut client, elements) = (gateway.connect(), 1 << 24);
    let head = format!("*{}\r\n$5\r\nRPUSH\r\n$4\r\nlist\r\n", elements + 2);
    client.set_timeout(5 * PATIENCE).unwrap();
    client.send_raw(&[head.as_bytes(), &b"$1\r\nx\r\n".repeat(elements)].concat()).unwrap();
    assert_eq!(client.receive().unwrap().text(), redisraft_model::replies::errors::OVERSIZED_EFFECTS);
    assert_eq!(client.run("EXISTS list").integer(), 0);
    assert_eq!(cluster.server_at(0).log_text().matches("more than an entry may hold").count(), 1);
}
