//! What subscribers and readers of `RAFT.CHANGES` learn of keys that move.

use super::held::{HeldMove, step};
use crate::changes::Consumer;
use crate::restore::restore;
use cluster::{Cluster, Connection, Deployment, Options, PATIENCE, serial, slow_script, wait_for};
use redisraft_frontend::slots::{Map, Slots};
use redisraft_resp::key_slot;

/// The key events of one node.
struct Listener(Connection);

impl Listener {
    fn on(all: &Deployment, group: usize, node: usize) -> Listener {
        let mut connection = all.groups[group].connect(node);
        assert!(connection.run("CONFIG SET notify-keyspace-events EAmn").is_ok());
        connection.run("PSUBSCRIBE __keyevent@*");
        Listener(connection)
    }

    /// The events before that of the key `end`, sorted.
    fn heard(&mut self) -> Vec<String> {
        let mut events = Vec::new();
        loop {
            let message = self.0.receive().unwrap();
            let [_, _, channel, key] = message.array() else { panic!("{message}") };
            if key.text().starts_with("end") {
                events.sort();
                return events;
            }
            if key.text() == "__raft_restore__" {
                continue; // each new leader looks for it
            }
            events.push(format!("{} {}", channel.text().rsplit(':').next().unwrap(), key.text()));
        }
    }
}

fn pairs() -> Deployment {
    let mut all = Deployment::start(2, &Options { size: 2, ..Options::default() });
    all.groups.iter_mut().for_each(|group| group.transfer(0));
    all
}

fn listen(all: &Deployment, group: usize) -> [Listener; 2] {
    [0, 1].map(|node| Listener::on(all, group, node))
}

fn consume(all: &Deployment, group: usize) -> Consumer {
    Consumer::start(all.run(group, "RAFT.CHANGES").array()[0].integer(), &all.groups[group].ports())
}

/// The effects that a consumer prints on keys with the tag `{k}`, up to the write of the key `end`.
fn effects(consumer: &Consumer) -> Vec<String> {
    wait_for("the consumer", PATIENCE, || consumer.printed().contains("b'end"));
    let printed = consumer.printed().replace("b'", "").replace(['\'', ','], "");
    printed.split(['[', ']']).filter(|effect| effect.contains("{k}")).map(String::from).collect()
}

fn wait_gone(all: &Deployment, group: usize, key: &str) {
    wait_for("the copy to go", PATIENCE, || {
        all.groups[group].local(0, &format!("EXISTS {key}")).integer() == 0
    });
}

/// Writes the key `end` of a group, after the slots up to 16000 have moved.
fn end(all: &Deployment, group: usize) {
    let is_its = |key: &String| (key_slot(key.as_bytes()) > 16000) == (group == 0);
    all.order(group, &format!("SET {} 1", (0..).map(|it| format!("end{it}")).find(is_its).unwrap()));
}

fn expiries<const COUNT: usize>(listeners: [&mut Listener; COUNT]) -> Vec<String> {
    let mut events = listeners.map(Listener::heard).concat();
    events.retain(|event| event.contains("expired"));
    events.sort();
    events
}

#[test]
fn a_move_is_neither_announced_nor_printed_by_the_consumer_of_the_docs() {
    let _serial = serial(PATIENCE);
    let mut all = pairs();
    for line in ["MSET {k}text v {k}deleted v", "SET {k}session v EX 9999", "RPUSH {k}list a"] {
        all.order(0, line);
    }
    all.groups[0].wait_converged();
    let (source, target) = (listen(&all, 0), listen(&all, 1));
    let setting = all.order(1, "CONFIG GET notify-keyspace-events");
    let consumers = [0, 1].map(|group| consume(&all, group));
    let held = HeldMove::of(&all, "1-16000");
    all.order(0, "DEL {k}deleted");
    wait_gone(&all, 1, "{k}deleted");
    assert_eq!(all.order(1, "CONFIG GET notify-keyspace-events"), setting);
    // The new leader cleans up the copied keys, and starts the move again.
    all.groups[1].transfer(1);
    assert!(held.finish(&all).contains(" done: "));
    all.order(1, "DEL {k}list");

    for (group, listeners, key) in [(0, source, "{k}deleted"), (1, target, "{k}list")] {
        end(&all, group);
        assert_eq!(effects(&consumers[group]), [format!("DEL {key}")]);
        for mut listener in listeners {
            assert_eq!(listener.heard(), [format!("del {key}")], "group {group}");
        }
    }
    all.groups.iter_mut().for_each(|group| _ = group.wait_converged());
}

#[test]
fn each_expiry_during_a_move_is_announced_once_and_no_live_key_is() {
    let _serial = serial(PATIENCE);
    let all = pairs();
    all.order(0, "HSET {k}hash f 1 g 2");
    // The source finds a key expired only when it is asked for it.
    all.order(0, "DEBUG SET-ACTIVE-EXPIRE 0");
    all.order(0, "CONFIG SET busy-reply-threshold 10");
    let held = HeldMove::of(&all, "1-16000");
    let ([mut source, _], [mut target, _]) = (listen(&all, 0), listen(&all, 1));
    let consumers = [0, 1].map(|group| consume(&all, group));
    let mut expected = vec!["expired {k}asked", "expired {k}unasked"];
    if !all.run(0, "HPEXPIRE {k}hash 1500 FIELDS 1 f").is_error("") {
        expected.push("hexpired {k}hash");
    }
    ["asked", "unasked", "alive"]
        .iter()
        .for_each(|key| _ = all.order(0, &format!("SET {{k}}{key} v PX 1500")));
    all.order(0, "SET {k}last v");
    wait_for("the copies", PATIENCE, || all.groups[1].local(0, "EXISTS {k}last").integer() == 1);

    // The script keeps the target from learning of the extension until its copy has expired.
    let mut slow = all.groups[0].connect(0);
    let script = slow_script(PATIENCE, "return 1");
    for command in [&["MULTI"][..], &["PERSIST", "{k}alive"], &["EVAL", &script, "0"], &["EXEC"]] {
        slow.send(command).unwrap();
    }
    ["asked", "unasked", "alive"].iter().for_each(|key| wait_gone(&all, 1, &format!("{{k}}{key}")));
    wait_for("the script's end", PATIENCE, || all.groups[0].connect(0).run("SCRIPT KILL").is_ok());
    let replies = [(); 4].map(|()| slow.receive().unwrap());
    if replies[3].array()[0].integer() == 0 {
        expected.insert(0, "expired {k}alive"); // the machine was too slow to save it
    }
    wait_for("the expiry", PATIENCE, || all.order(0, "EXISTS {k}asked") == "0");
    assert!(held.finish(&all).contains(" done: "));
    assert_eq!(all.order(1, "HGETALL {k}hash").contains('f'), !expected.contains(&"hexpired {k}hash"));
    // Valkey hides an expired field at once, but deletes and announces it only in its next cycle of expiry.
    wait_for("the field's deletion", PATIENCE, || {
        !expected.contains(&"hexpired {k}hash") || all.order(1, "HLEN {k}hash") == "1"
    });

    (0..2).for_each(|group| end(&all, group));
    assert_eq!(expiries([&mut source, &mut target]), expected);
    let mut deletions = consumers.each_ref().map(effects).concat();
    deletions.retain(|effect| effect.starts_with("DEL") || effect.starts_with("UNLINK"));
    assert_eq!(
        deletions.len(),
        expected.iter().filter(|it| it.starts_with("expired")).count(),
        "{deletions:?}"
    );
}

#[test]
fn an_expiry_behind_a_fence_is_announced_by_the_next_leader_when_the_fence_is_lifted() {
    let _serial = serial(PATIENCE);
    let mut all = Deployment::start(1, &Options { size: 2, ..Options::default() });
    all.groups[0].transfer(0);
    let a = step(&all, 0, &[b"MAP"]);
    let newcomer = Map::new(&a.deployment, "c", &"c".repeat(32), a.own().nodes.clone());
    let mut c = step(&all, 0, &[b"ADMIT", &newcomer.encode()]);
    c.want("m", &Slots::all()).unwrap();
    c.arrive("m");
    let ([mut former, mut next], consumer) = (listen(&all, 0), consume(&all, 0));
    all.order(0, "SET {k}early v PX 500");
    all.order(0, "SET {k}late v PX 2500");
    step(&all, 0, &[b"FENCE", &c.encode()]);
    wait_gone(&all, 0, "{k}early");
    all.groups[0].transfer(1);
    wait_for("both expiries", PATIENCE, || all.order(0, "DBSIZE") == "0");
    wait_for("c to be silent", PATIENCE, || all.order(0, "RAFT.GROUP LIST").contains("SILENT"));
    all.order(0, "RAFT.SLOTS TAKE 0-16383 FORCE");
    all.order(0, "SET end 1");
    for listener in [&mut former, &mut next] {
        assert_eq!(expiries([listener]), ["expired {k}early", "expired {k}late"]);
    }
    let printed = effects(&consumer);
    assert_eq!(printed.iter().filter(|effect| !effect.starts_with("SET")).count(), 2, "{printed:?}");
}

/// A restore uses the same callback as a move, and there clients may use other databases.
#[test]
fn move_and_copy_keep_the_database_of_their_client_once_keys_have_been_hidden() {
    let _serial = serial(PATIENCE);
    let mut cluster = Cluster::start_calm(2);
    let leader = cluster.leader();
    let mut client = cluster.connect(leader);
    client.run("MSET moved 1 copied 2");
    let entry = client.run("RAFT.CHANGES").array()[0].integer() - 1;
    client.run("SET later 1");
    restore(&cluster, leader, &format!("RAFT.RESTORE ENTRY {entry} BY SWAP"), &["deleted: 1"]);

    let mut client = cluster.connect(leader);
    assert_eq!(client.run("MOVE moved 1").integer(), 1);
    assert_eq!(client.run("COPY copied other DB 2").integer(), 1);
    assert_eq!(client.run("GET copied").text(), "2");
    cluster.wait_converged();
}
