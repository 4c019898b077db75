//! Tests that make the tenants of a gateway fail.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster::{Connection, PATIENCE, seconds, serial, wait_for};
use redisraft_chaos::features::Feature;
use redisraft_chaos::fleet::Place;
use redisraft_chaos::judges::patient::Patients;
use redisraft_chaos::threads::lock;

use super::assert_found;
use super::nodes::formed;

fn read_command(client: &mut BufReader<TcpStream>) -> io::Result<Vec<Vec<u8>>> {
    let read_number = |client: &mut BufReader<TcpStream>| {
        let mut line = String::new();
        client.read_line(&mut line)?;
        line.get(1..).unwrap_or_default().trim().parse::<usize>().map_err(io::Error::other)
    };
    let count = read_number(client)?;
    let read_word = |_| {
        let mut word = vec![0; read_number(client)?];
        client.read_exact(&mut word).and_then(|()| client.read_exact(&mut [0; 2])).map(|()| word)
    };
    (0..count).map(read_word).collect()
}

/// Acts as a gateway that counts replies. If a command writes more than one reply, the surplus goes to a twin, which is
/// a client whose replies are compared with those of a plain server.
fn relay(client: TcpStream, port: u16, surplus: &Mutex<VecDeque<Vec<u8>>>) -> io::Result<()> {
    let (mut client, mut server, mut is_twin) = (BufReader::new(client), Connection::open(port)?, false);
    loop {
        let command = read_command(&mut client)?;
        server.set_timeout(PATIENCE).and_then(|()| server.send(&command))?;
        let own = server.receive_raw()?.1;
        server.set_timeout(Duration::from_micros(1))?;
        lock(surplus).extend(server.receive_raw().map(|(_, bytes)| bytes));
        let foreign = is_twin.then(|| lock(surplus).pop_front()).flatten();
        client.get_mut().write_all(&foreign.unwrap_or(own))?;
        is_twin |= command.last().is_some_and(|word| word == b"twin");
    }
}

#[test]
fn gateway_that_counts_replies_gives_a_twin_the_reply_of_a_disturber() {
    let _serial = serial(seconds(240));
    let (fleet, _directory) = formed(1, &[Feature::Forwarding]);
    let (listener, leader) = (TcpListener::bind("127.0.0.1:0").unwrap(), fleet.port(0));
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        let surplus = Arc::default();
        for client in listener.incoming().flatten() {
            let surplus = Arc::clone(&surplus);
            std::thread::spawn(move || relay(client, leader, &surplus));
        }
    });
    let gateway = Place { node: None, port, roster: fleet.roster.clone(), login: None };
    let mut patients = Patients::start_at(&fleet, 0, &[gateway]);
    wait_for("a wrong reply", seconds(120), || patients.has_twin_ended());
    wait_for("the end of the others", PATIENCE, || patients.dismiss());
    assert_found(patients.stop(&fleet, PATIENCE), "a plain server's reply to");
}

#[test]
fn tenant_that_is_served_with_the_rights_of_another_differs_from_a_plain_server() {
    let _serial = serial(seconds(240));
    let (fleet, _directory) = formed(1, &[Feature::Forwarding]);
    for user in ["shop", "blog"] {
        assert!(
            fleet.ask(0, &format!("ACL SETUSER {user} allkeys allchannels +@all"), PATIENCE).unwrap().is_ok()
        );
    }
    let mut patients = Patients::start_at(&fleet, 0, &[Place { node: None, ..fleet.places().remove(0) }]);
    wait_for("a wrong reply", seconds(120), || patients.has_twin_ended());
    wait_for("the end of the others", PATIENCE, || patients.dismiss());
    assert_found(patients.stop(&fleet, PATIENCE), "a plain server's reply to");
}
