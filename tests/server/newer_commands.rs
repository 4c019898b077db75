//! The commands that came with Redis 8.10 and 8.12 and with Valkey 9.2 act as on a plain server.

use crate::effects::send_all;
use crate::gateway::{forwarding, ready, setup};
use crate::restore::restore;
use cluster::{
    CALM, Cluster, Connection, Deployment, Options, PATIENCE, Server, Setup, Value, require, seconds, serial,
    wait_for,
};
use std::collections::BTreeSet;

pub fn has_command(name: &str) -> bool {
    Server::start(Setup::plain()).connect().run(&format!("COMMAND INFO {name}")).array() != [Value::Nil]
}

/// Node 0 leads.
fn with_gateway() -> (Cluster, Server) {
    let module_arguments = CALM.map(String::from).into();
    let mut cluster = forwarding(Options { size: 2, module_arguments, ..Options::default() });
    cluster.transfer(0);
    let gateway = ready(setup(&cluster.ports()));
    (cluster, gateway)
}

/// The names that a scan returns after `cursor`, up to its end or for so many pages. `{}` stands for the cursor.
fn scan(connection: &mut Connection, line: &str, cursor: &mut String, pages: usize) -> BTreeSet<String> {
    let mut seen = BTreeSet::new();
    for _ in 0..pages {
        let reply = connection.run(&line.replace("{}", cursor));
        let [next, page] = reply.array() else { panic!("{line}: {reply}") };
        seen.extend(page.array().iter().map(Value::text));
        *cursor = next.text();
        if cursor == "0" {
            break;
        }
    }
    seen
}

pub fn blessed(connection: &mut Connection) -> String {
    Vec::from_iter(scan(connection, "BLESS SCAN {} NO-EVICT", &mut "0".into(), 1000)).join(" ")
}

#[test]
fn a_fieldset_of_himport_works_at_every_server_and_after_a_hand_over() {
    let _serial = serial(seconds(120));
    require!(has_command("himport"), "HIMPORT");
    let ((mut cluster, gateway), plain) = (with_gateway(), Server::start(Setup::plain()));
    let first = "AUTH loader any;\
                 SET t v;DEL t;HIMPORT PREPARE p old;HIMPORT PREPARE p name age;HIMPORT PREPARE p same same;\
                 HIMPORT SET h p ann 7;HMGET h name age;HIMPORT SET h p few;HIMPORT SET h none v;SET t v;\
                 HIMPORT SET t p ann 7;MULTI;HIMPORT SET h p bob 8;HGET h age;EXEC";
    let later = "HIMPORT SET h p eve 9;HGET h name;HIMPORT DISCARD p;HIMPORT SET h p v v;HIMPORT PREPARE q f;RESET;\
                 HIMPORT SET h q v;HIMPORT PREPARE q f;HIMPORT DISCARDALL;HIMPORT SET h q v";
    let replies = |connection: &mut Connection, lines: &str| {
        Vec::from_iter(lines.split(';').map(|it| connection.run(it)))
    };
    let mut control = plain.connect();
    for admin in [&mut control, &mut cluster.connect(0)] {
        assert!(admin.run("ACL SETUSER loader on nopass ~* +@hash +del +set +multi +exec").is_ok());
    }
    wait_for("the user", PATIENCE, || gateway.connect().run("AUTH loader any").is_ok());
    let expected = [first, later].map(|lines| replies(&mut control, lines));
    assert_eq!(expected[1][1].text(), "eve");
    let mut clients = [cluster.connect(1), gateway.connect(), cluster.connect(0)];
    clients.iter_mut().for_each(|client| assert_eq!(replies(client, first), expected[0]));
    cluster.transfer(1);
    clients.iter_mut().for_each(|client| assert_eq!(replies(client, later), expected[1]));
    assert_eq!(
        replies(&mut clients[1], "HIMPORT PREPARE p f;RAFT.ONCE me 1 HIMPORT SET h p once;HGET h f")[2]
            .text(),
        "once"
    );
    cluster.wait_converged();
}

#[test]
fn bzmove_from_a_key_to_itself_does_not_block_at_any_server() {
    let _serial = serial(seconds(120));
    require!(has_command("bzmove"), "BZMOVE");
    let (cluster, gateway) = with_gateway();
    for mut client in [cluster.connect(0), cluster.connect(1), gateway.connect()] {
        assert_eq!(client.run("BZMOVE same same MAX 0 COUNT 5"), Value::Nil);
    }
}

#[test]
fn a_newer_scan_misses_nothing_after_a_hand_over() {
    let _serial = serial(seconds(120));
    let scans = [
        ("phscan", "PHSCAN h /a {} COUNT 100", "redis.call('PHSET', 'h', '/a', 'FIELDS', 1, i, i)"),
        (
            "bless",
            "BLESS SCAN {} NO-EVICT COUNT 100",
            "redis.call('SET', i, i) redis.call('BLESS', 'SET', i, 'NO-EVICT')",
        ),
    ];
    let found = scans.into_iter().find(|(name, ..)| has_command(name));
    require!(found.is_some(), "PHSCAN or BLESS SCAN");
    let ((_, line, add), (mut cluster, gateway)) = (found.unwrap(), with_gateway());
    let (mut client, mut cursor) = (gateway.connect(), "0".to_string());
    assert_eq!(client.call(&["EVAL", &format!("for i = 1, 2000 do {add} end"), "0"]).unwrap(), Value::Nil);
    let mut seen = scan(&mut client, line, &mut cursor, 8);
    assert_ne!(cursor, "0");
    cluster.transfer(1);
    seen.extend(scan(&mut client, line, &mut cursor, 1000));
    assert_eq!((seen.len(), &cursor[..]), (2000, "0"));
}

const BLESS: &str = "MSET text v plain v;RPUSH list 1;SET sorted v PX 900000;BLESS SET text NO-EVICT;BLESS SET list NO-EVICT;\
                     BLESS SET sorted NO-EVICT;SORT list STORE sorted";

#[test]
fn a_restore_and_its_undo_give_keys_the_blessings_of_the_past() {
    let _serial = serial(seconds(240));
    require!(has_command("bless"), "BLESS");
    let mut cluster = Cluster::start_calm(2);
    cluster.transfer(0);
    let mut client = cluster.connect(0);
    let everywhere = |cluster: &mut Cluster| {
        cluster.wait_converged();
        let on = |node| {
            Vec::from_iter(
                cluster.local(node, "BLESS SCAN 0 NO-EVICT").array()[1].array().iter().map(Value::text),
            )
        };
        let [leader, follower] = [0, 1].map(|node| BTreeSet::from_iter(on(node)));
        assert_eq!(leader, follower);
        Vec::from_iter(leader).join(" ")
    };
    for way in ["TRANSACTION", "SWAP"] {
        send_all(&mut client, &format!("FLUSHALL;{BLESS}"));
        assert_eq!(everywhere(&mut cluster), "list sorted text");
        let entry = client.run("RAFT.CHANGES").array()[0].integer() - 1;
        send_all(&mut client, "DEL list;BLESS CLEAR text NO-EVICT;BLESS SET plain NO-EVICT");
        let undo = restore(&cluster, 0, &format!("RAFT.RESTORE ENTRY {entry} BY {way}"), &[]);
        assert_eq!(everywhere(&mut cluster), "list sorted text", "{way}");
        restore(&cluster, 0, &undo, &[]);
        assert_eq!(everywhere(&mut cluster), "plain sorted", "{way}");
    }
}

#[test]
fn a_move_of_slots_keeps_blessings() {
    let _serial = serial(seconds(240));
    require!(has_command("bless"), "BLESS");
    let mut deployment = Deployment::start(2, &Options { size: 1, ..Options::default() });
    send_all(
        &mut deployment.groups[0].connect(0),
        "SET text v;SET plain v;RPUSH list 1;BLESS SET text NO-EVICT;BLESS SET list NO-EVICT",
    );
    deployment.order(0, "RAFT.SLOTS MOVE 0-16383 TO b WAIT");
    assert_eq!(blessed(&mut deployment.groups[1].connect(0)), "list text");
    assert_eq!(blessed(&mut deployment.groups[0].connect(0)), "");
    deployment.groups[1].wait_converged();
}

#[test]
fn bitmaps_get_the_type_that_the_cluster_has_chosen() {
    let _serial = serial(seconds(120));
    require!(has_command("bitrangeintarray"), "Roaring bitmaps");
    let (mut cluster, gateway) = with_gateway();
    let mut client = gateway.connect();
    send_all(&mut client, "SET text a");
    assert!(cluster.connect(0).run("CONFIG SET bitmap-default-roaring yes").is_ok());
    cluster.transfer(1);
    send_all(
        &mut client,
        "SETBIT sparse 4000000000 1;SETBIT text 9 1;BITOP OR both sparse text;BITFIELD field SET u8 0 1",
    );
    cluster.wait_converged();
    for key in ["sparse", "text", "both", "field"] {
        assert_eq!(cluster.local(0, &format!("TYPE {key}")).text(), "bitmap", "{key}");
    }
    assert_eq!(cluster.number(0, "raft_failed_commands"), 0);
}
