//! What the gate keeps is bounded. A client at a bound is not read, and the server does not spin meanwhile.

use std::thread::sleep;
use std::time::Instant;

use cluster::{PATIENCE, encode, millis, seconds, wait_for};

use super::client::{Client, bulk};
use super::stage::{CHOSEN, LEADER, Plan, Reads, Stage, on_each};
use super::transports::{long_string, plans};
use crate::sockets::Transport;

const MIB: usize = 1 << 20;
const FOR_A_CLIENT: usize = 4 * MIB;
const IN_ALL: usize = 64 * MIB;
const BEYOND_FOR_EACH_CLIENT: usize = 16 << 10;
const UNREAD: usize = 192 * MIB;
const ORPHANS: usize = 128;
const UNCOMMITTED: usize = 32 * MIB;

fn held_bytes(stage: &mut Stage) -> usize {
    stage.number("raft", "raft_held_bytes")
}

const PLAIN: Plan = Plan { server: CHOSEN, reads: Reads::Unconfirmed, ..Plan::DEFAULT };

fn resident_bytes(stage: &Stage) -> usize {
    stage.cluster.server_at(LEADER).resident_bytes() as usize
}

/// `clients` have long replies. One more may have a short one.
#[track_caller]
pub fn assert_held_at_most_for(stage: &mut Stage, clients: usize) {
    let bound = IN_ALL.min(clients * FOR_A_CLIENT) + (clients + 1) * BEYOND_FOR_EACH_CLIENT;
    let held = held_bytes(stage);
    assert!(held <= bound, "{held} bytes are kept for {clients} clients");
}

/// A busy machine can hide a main thread that spins, but cannot make an idle one look so.
#[track_caller]
fn assert_idle(stage: &Stage) {
    let used_us = || stage.cluster.server_at(LEADER).threads_us()["main"];
    wait_for("the main thread to be idle", PATIENCE, || {
        let (start, before) = (Instant::now(), used_us());
        sleep(millis(100));
        u128::from(used_us() - before) < start.elapsed().as_micros() / 8
    });
}

/// Sends until the server takes no more, and returns how many bytes are left.
fn push_until_stuck(stage: &mut Stage, client: &mut Client) -> usize {
    let (mut left, mut tries) = (client.push(), 0);
    while left > 0 && tries < 3 {
        stage.turn();
        let now = client.push();
        if now == left {
            stage.settle();
        }
        tries = if now == left { tries + 1 } else { 0 };
        left = now;
    }
    left
}

#[test]
fn a_client_at_its_bound_is_not_read() {
    let text = "x".repeat(MIB / 2);
    let (echo, reply) = (encode(&["ECHO", &text]), bulk(&text));
    on_each(plans(), |stage| {
        for (count, transport) in (1..).zip(stage.transports()) {
            let mut client = stage.connect(LEADER, transport);
            stage.stall();
            client.send("INCR n");
            let mut echoes = 0;
            while push_until_stuck(stage, &mut client) == 0 || held_bytes(stage) < FOR_A_CLIENT / 2 {
                if client.push() == 0 {
                    assert!(echoes < 128, "{transport:?}: the server has read 64 MiB of a held client");
                    client.send_raw(&echo);
                    echoes += 1;
                }
            }
            assert_held_at_most_for(stage, 1);
            assert_idle(stage);
            stage.assert_silent([&mut client]);
            stage.heal();
            client.expect(format!(":{count}\r\n"));
            client.expect(reply.repeat(echoes));
            wait_for("the gate to keep nothing", PATIENCE, || held_bytes(stage) == 0);
        }
    });
}

#[test]
fn all_clients_together_have_a_bound() {
    const CLIENTS: usize = 33;
    on_each(plans(), |stage| {
        let reply = long_string(stage, "long", 3_000_000);
        let transports = stage.transports().into_iter().cycle();
        let mut clients: Vec<Client> =
            transports.take(CLIENTS).map(|one| stage.connect(LEADER, one)).collect();
        stage.stall();
        for client in &mut clients {
            client.send("SETRANGE long 0 0;GET long;INCR n");
        }
        stage.wait_local("GET n", &CLIENTS.to_string());
        assert_idle(stage);
        assert_held_at_most_for(stage, CLIENTS);
        stage.assert_silent(&mut clients);
        assert_eq!(stage.run("PING"), "+PONG\r\n");
        // What was kept for those that leave is freed.
        clients.truncate(CLIENTS - 6);
        stage.heal();
        for client in &mut clients {
            client.expect(":3000000\r\n");
            client.expect(&reply);
        }
        wait_for("the gate to keep nothing", PATIENCE, || held_bytes(stage) == 0);
    });
}

#[test]
fn a_writer_is_read_until_too_much_is_uncommitted() {
    const WRITES: usize = 176;
    const VALUE: usize = MIB / 4;
    let value = "x".repeat(VALUE);
    let commands: Vec<Vec<u8>> = (0..WRITES).map(|key| encode(&["SET", &key.to_string(), &value])).collect();
    let commands = commands.concat();
    on_each(plans(), |stage| {
        let mut client = stage.client();
        let executed =
            |stage: &mut Stage| (stage.local("DBSIZE").parse::<usize>().expect("a number") - 1) * VALUE;
        stage.stall();
        client.send_raw(&commands);
        wait_for("a held writer to be read", PATIENCE, || {
            push_until_stuck(stage, &mut client);
            executed(stage) >= UNCOMMITTED / 2
        });
        assert_idle(stage);
        push_until_stuck(stage, &mut client);
        let executed = executed(stage);
        assert!(executed <= UNCOMMITTED + 4 * MIB, "{}: {executed} bytes are uncommitted", client.name);
        stage.assert_silent([&mut client]);
        stage.heal();
        client.expect("+OK\r\n".repeat(WRITES));
    });
}

/// A plain server, too, copies such a value into its own buffer, which `used_memory` shows.
#[test]
fn memory_for_a_held_reply_of_100_mb() {
    on_each([PLAIN], |stage| {
        long_string(stage, "long", 100_000_000);
        stage.stall();
        let _writer = stage.writer("k");
        let (resident, used) = (resident_bytes(stage), stage.number("memory", "used_memory"));
        let _reader = stage.sender("SETRANGE long 0 0;GET long");
        wait_for("the gate to keep all that it may", PATIENCE, || held_bytes(stage) >= FOR_A_CLIENT);
        stage.settle();
        let grown = resident_bytes(stage).saturating_sub(resident);
        let servers = stage.number("memory", "used_memory").saturating_sub(used);
        println!("the process has grown by {grown} bytes, and the server's own memory by {servers}");
        assert!(grown <= servers + 4 * FOR_A_CLIENT);
    });
}

/// `FULL=1` takes 10,000 clients.
#[test]
fn memory_for_many_held_clients() {
    let count = if cluster::full_run() { 10_000 } else { 500 };
    on_each([PLAIN], |stage| {
        stage.configure(&format!("maxclients {}", count + 10));
        let mut clients: Vec<Client> = (0..count).map(|_| stage.sender("PING")).collect();
        clients.iter_mut().for_each(|client| client.expect("+PONG\r\n"));
        stage.stall();
        let idle = resident_bytes(stage);
        for client in &mut clients {
            client.send("SET k new");
        }
        wait_for("all to be held", PATIENCE, || stage.number("raft", "raft_held_clients") >= count);
        let grown = resident_bytes(stage).saturating_sub(idle);
        println!(
            "with {count} idle clients the process has {idle} bytes, and {grown} more while they are held"
        );
        assert!(held_bytes(stage) == count * "+OK\r\n".len() && grown <= count * 1024 + 8 * MIB);
        stage.heal();
        clients.iter_mut().for_each(|client| client.expect("+OK\r\n"));
    });
}

#[test]
fn kept_bytes_do_not_count_towards_maxmemory() {
    const LENGTH: usize = 2_000_000;
    on_each([PLAIN], |stage| {
        let reply = long_string(stage, "long", LENGTH);
        let limit = stage.number("memory", "used_memory") + 4 * LENGTH;
        stage.configure(&format!("maxmemory {limit} maxmemory-policy allkeys-lru"));
        stage.stall();
        let mut readers = Vec::new();
        for count in 1..=10 {
            readers.push(stage.sender("SETRANGE long 0 0;GET long"));
            wait_for("the gate to take the reply", PATIENCE, || held_bytes(stage) > count * LENGTH);
        }
        let mut writer = stage.writer("k");
        assert_eq!(stage.number("stats", "evicted_keys"), 0);
        stage.heal();
        writer.expect("+OK\r\n");
        readers.iter_mut().for_each(|reader| reader.expect([b":2000000\r\n", &reply[..]].concat()));
    });
}

#[test]
fn orphaned_sockets_take_no_place_of_a_client_and_have_a_bound() {
    on_each([PLAIN], |stage| {
        let connected = |stage: &mut Stage| stage.number("clients", "connected_clients");
        // The capture link takes a place as well.
        stage.configure("maxclients 4");
        wait_for("only the probe to be connected", PATIENCE, || connected(stage) == 1);
        stage.stall();
        let mut clients = Vec::new();
        for count in 1..=ORPHANS + 2 {
            clients.push(stage.sender("INCR n;QUIT"));
            stage.wait_local("GET n", &count.to_string());
            wait_for("the server to free the client", PATIENCE, || connected(stage) == 1);
        }
        assert!(clients.split_off(ORPHANS).iter_mut().all(|client| client.rest().is_empty()));
        stage.assert_silent(&mut clients);
        stage.heal();
        for (count, client) in (1..).zip(&mut clients) {
            assert_eq!(client.rest(), format!(":{count}\r\n+OK\r\n").as_bytes());
        }
        assert_eq!(stage.number("stats", "rejected_connections"), 0);
    });
}

#[test]
fn clients_that_do_not_read_take_no_room_from_others() {
    const STUCK: usize = 52;
    const LENGTH: usize = 3_900_000;
    on_each([Plan { all_transports: true, ..PLAIN }], |stage| {
        let reply = long_string(stage, "long", LENGTH);
        let fetch = |stage: &mut Stage, client: &mut Client, least: usize| {
            stage.stall();
            let before = held_bytes(stage);
            client.send("GETEX long EX 999");
            wait_for("the gate to take the reply", PATIENCE, || held_bytes(stage) >= before + least);
            stage.heal();
            wait_for("the release", PATIENCE, || stage.number("raft", "raft_held_clients") == 0);
            // The raft thread commits this only after it has filled the socket.
            assert_eq!(stage.run("SET k new"), "+OK\r\n");
        };
        let mut stuck = Vec::new();
        for count in 1..=STUCK {
            stuck.push(stage.connect(LEADER, Transport::Unix));
            // The last ones meet the bound for unread bytes, and get only the room of their sockets.
            let least = if count * LENGTH < UNREAD { LENGTH } else { 2 * BEYOND_FOR_EACH_CLIENT };
            fetch(stage, &mut stuck[count - 1], least);
        }
        stuck.extend([(); 8].map(|()| stage.connect(LEADER, Transport::Unix)));
        stuck[STUCK..].iter_mut().for_each(|client| fetch(stage, client, 2 * BEYOND_FOR_EACH_CLIENT));
        assert!(held_bytes(stage) <= UNREAD + stuck.len() * BEYOND_FOR_EACH_CLIENT);
        for client in stuck.iter_mut().step_by(19) {
            client.expect(&reply);
        }
        drop(stuck);
        wait_for("the gate to keep nothing", PATIENCE, || held_bytes(stage) == 0);
    });
}

#[test]
fn orphans_that_do_not_read_give_their_places_to_others() {
    const LENGTH: usize = 600_000;
    on_each([Plan { all_transports: true, ..PLAIN }], |stage| {
        long_string(stage, "long", LENGTH);
        let mut orphans = Vec::new();
        for _ in 0..2 {
            stage.stall();
            for _ in 0..ORPHANS / 2 {
                let mut client = stage.connect(LEADER, Transport::Unix);
                client.send("INCR orphans;GET long;QUIT");
                orphans.push(client);
            }
            stage.wait_local("GET orphans", &orphans.len().to_string());
            wait_for("the server to free the clients", PATIENCE, || {
                stage.number("clients", "connected_clients") == 1
            });
            stage.heal();
            stage.run("SET k new");
        }
        assert!(held_bytes(stage) > ORPHANS * LENGTH / 2, "the orphans have unread replies");
        stage.stall();
        let mut client = stage.sender("INCR n;QUIT");
        stage.wait_local("GET n", "1");
        stage.assert_silent([&mut client]);
        stage.heal();
        assert_eq!(client.rest(), b":1\r\n+OK\r\n");
        let whole = orphans.iter_mut().map(|orphan| orphan.rest().ends_with(b"+OK\r\n"));
        assert_eq!(whole.filter(|is_whole| *is_whole).count(), ORPHANS - 1);
    });
}

#[test]
fn a_killed_client_that_goes_on_sending_is_closed_at_once() {
    let pings = b"PING\r\n".repeat(MIB);
    on_each([Plan { all_transports: true, ..PLAIN }], |stage| {
        for (count, transport) in (1..).zip(stage.transports()) {
            let mut client = stage.connect(LEADER, transport);
            let id = client.run("CLIENT ID");
            stage.stall();
            client.send("INCR n");
            stage.wait_local("GET n", &count.to_string());
            wait_for("the gate to take the reply", PATIENCE, || held_bytes(stage) > 0);
            assert_eq!(stage.run(&format!("CLIENT KILL ID {}", id[1..].trim())), ":1\r\n");
            client.send_raw(&pings);
            // Any orphan is closed after 60 s.
            let is_closed = cluster::holds_within(seconds(40), || {
                client.push();
                held_bytes(stage) == 0
            });
            assert!(is_closed, "{transport:?}: the client stays blocked");
            assert!(client.rest().is_empty(), "{transport:?}");
            stage.heal();
        }
    });
}

#[test]
fn a_client_that_leaves_while_it_is_not_read_is_freed_when_its_reply_cannot_be_sent() {
    on_each([PLAIN], |stage| {
        stage.run(&format!("SETRANGE long {} x", 4 * FOR_A_CLIENT));
        let mut client = stage.client();
        client.run("CLIENT SETNAME leaver");
        stage.stall();
        client.send("SET k v;GET long");
        wait_for("the bound", PATIENCE, || held_bytes(stage) >= FOR_A_CLIENT);
        stage.settle();
        drop(client);
        stage.heal();
        wait_for("the client to be freed", seconds(20), || !stage.run("CLIENT LIST").contains("leaver"));
    });
}
