//! Takes restore points while slots move and leaders are killed, and checks each point with a chain of writes.
//!
//! One client adds the numbers 1, 2, 3 and so on to sets in all groups. The client sends each number after the reply to
//! the previous number. So a consistent point has exactly the numbers from 1 to some last number.

use super::{listed, take_point, with_backups};
use crate::backups::load_export;
use cluster::{
    Client, Cluster, Deployment, Server, Setup, Value, millis, number_of, seconds, serial, wait_for,
};
use cluster::{Options, PATIENCE};
use redisraft_consensus::random::split_mix;
use redisraft_frontend::slots::Map;
use redisraft_resp::key_slot;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

const SETS: u64 = 32;
const RESTING_KEYS: u64 = 300;
/// Each group keeps this many slots, which hold some of the chain's sets. Only the slots from `3 * HOME_SLOTS` on move.
const HOME_SLOTS: u64 = 2048;

#[derive(Default)]
struct Run {
    ports: Vec<u16>,
    groups: u64,
    /// The last number of the chain that was answered.
    answered: AtomicU64,
    moves: AtomicU64,
    /// The name of each point, and the last number that was answered before the point was requested.
    points: Mutex<Vec<(String, u64)>>,
    is_over: AtomicBool,
}

impl Run {
    fn client(&self) -> Client {
        let mut client = Client::new(self.ports.clone());
        (client.reply_timeout, client.patience) = (2 * PATIENCE, 3 * PATIENCE);
        client
    }

    fn turns(&self, pause_ms: u64) -> impl Iterator<Item = u64> + '_ {
        (1..)
            .take_while(|_| !self.is_over.load(SeqCst))
            .inspect(move |_| std::thread::sleep(millis(pause_ms)))
    }

    fn write_chain(&self) {
        let mut client = self.client();
        for number in self.turns(1) {
            assert!(!client.run(&format!("SADD chain{} {number}", number % SETS)).is_error(""));
            self.answered.store(number, SeqCst);
        }
    }

    fn move_slots(&self) {
        let (mut client, mut random) = (self.client(), 1);
        for _ in self.turns(20) {
            let first = (3 + split_mix(&mut random) % 3) * HOME_SLOTS;
            let slots = format!("{first}-{}", first + 3 * HOME_SLOTS - 1);
            let target = Deployment::name((split_mix(&mut random) % self.groups) as usize).to_string();
            if let Ok(Value::Status(_)) = client.call(&["RAFT.SLOTS", "MOVE", &slots, "TO", &target, "WAIT"])
            {
                self.moves.fetch_add(1, SeqCst);
            }
        }
    }

    /// Requests points, each time from a different node.
    fn take_points(&self) {
        for turn in self.turns(20) {
            let (mut ports, answered) = (self.ports.clone(), self.answered.load(SeqCst));
            ports.rotate_left(turn as usize % self.ports.len());
            let mut client = Client::new(ports);
            client.reply_timeout = 2 * PATIENCE;
            match client.call(&["RAFT.BACKUP", "ALL"]) {
                Ok(Value::Status(reply)) => self.points.lock().unwrap().push((reply[3..].into(), answered)),
                other => println!("{other:?}"),
            }
        }
    }
}

/// One group's dataset at some entry, in a plain server.
struct Restored {
    server: Server,
    map: Map,
    _home: tempfile::TempDir,
}

fn restore(node: &Server, end: &[&str]) -> Restored {
    let (home, server) = load_export(Setup::plain(), &[end, &[node.directory().to_str().unwrap()]].concat());
    let mut connection = server.connect();
    assert!(connection.run("SELECT 1").is_ok());
    let map = Map::decode(connection.run("GET __raft_slots__").text().as_bytes()).unwrap();
    Restored { server, map, _home: home }
}

/// Returns the last number of the chain, or an error that says why these datasets are not from a single moment.
fn judge(groups: &[Restored]) -> Result<u64, String> {
    let owners = groups.iter().fold(groups[0].map.owners.clone(), |all, it| all.merged(&it.map.owners));
    let (mut chain, mut resting) = (BTreeSet::new(), 0);
    for Restored { server, map, .. } in groups {
        let (owned, mut connection) = (owners.slots_of(&map.name), server.connect());
        if owners.differences(&map.owners).overlaps(&owned) {
            return Err(format!("group {} has not received all its slots", map.name));
        }
        if !map.served().difference(&owned).is_empty() {
            return Err(format!("group {} serves slots that another group owns", map.name));
        }
        let keys: Vec<String> = connection.run("KEYS *").array().iter().map(Value::text).collect();
        for key in keys.iter().filter(|key| owned.contains(key_slot(key.as_bytes()))) {
            if key.starts_with("chain") {
                let numbers = connection.run(&format!("SMEMBERS {key}"));
                chain.extend(numbers.array().iter().map(|it| it.text().parse::<u64>().unwrap()));
            } else {
                resting += 1;
            }
        }
    }
    match (1..).zip(&chain).find(|(expected, found)| expected != *found) {
        _ if resting != RESTING_KEYS => Err(format!("{resting} of {RESTING_KEYS} keys are there")),
        Some((missing, later)) => Err(format!("write {later} is there without write {missing}")),
        None => Ok(chain.len() as u64),
    }
}

/// Restores a point as an administrator would. Checks that clients find each key once, and that the chain ends at
/// `end`.
fn restore_deployment(original: &Deployment, name: &str, end: u64) {
    let (mut groups, mut form) = (Vec::new(), "RAFT.GROUP FORM".to_string());
    for (at, group) in original.groups.iter().enumerate() {
        let (new, from) =
            (Cluster::start_apart(&Options { size: 1, ..Options::default() }), saver(group, name));
        let reply = new
            .connect(0)
            .run(&format!("RAFT.CLUSTER INIT FROM {} POINT {name}", from.directory().display()));
        assert!(!reply.is_error(""), "{name}: {reply}");
        form += &format!(" {}=127.0.0.1:{}", Deployment::name(at), new.port(0));
        groups.push(new);
    }
    let restored = Deployment { groups };
    restored.order(0, &form);
    restored.wait_settled();
    let mut client = restored.client();
    let numbers: i64 = (0..SETS).map(|set| client.run(&format!("SCARD chain{set}")).integer()).sum();
    let keys: i64 = (0..restored.groups.len()).map(|group| restored.run(group, "DBSIZE").integer()).sum();
    assert_eq!((numbers as u64, keys as u64), (end, RESTING_KEYS + end.min(SETS)), "{name}");
}

/// Returns the last entry of each group's log. The chain writes to all its sets between two of these reads, so the
/// entries are inconsistent with each other.
fn ends_of_different_moments(deployment: &Deployment, run: &Run) -> Vec<i64> {
    let end = |group| {
        let before = run.answered.load(SeqCst);
        wait_for("the chain to go on", PATIENCE, || run.answered.load(SeqCst) > before + 2 * SETS);
        deployment.run(group, "RAFT.CHANGES").array()[0].integer() - 1
    };
    (0..deployment.groups.len()).map(end).collect()
}

fn kill_leader(group: &mut Cluster) {
    let leader = group.leader();
    group.kill(leader);
    if group.size() > 1 {
        group.leader();
    }
    group.restart(leader);
    group.wait_voting(group.size());
}

/// The node whose backups have this point.
fn saver<'g>(group: &'g Cluster, name: &str) -> &'g Server {
    let (nodes, mut found) = (|| (0..group.size()).map(|node| group.server_at(node)), None);
    wait_for("a node of each group that lists the point", PATIENCE, || {
        found = nodes().find(|node| listed(node).iter().any(|line| line.contains(name)));
        found.is_some()
    });
    found.unwrap()
}

fn points_are_of_one_moment(sizes: &[usize], count: usize) {
    let start = |size: &usize| {
        let mut options = with_backups(*size);
        options.module_arguments.extend(["move-pause=60000".into(), "leader-wait-ms=60000".into()]);
        Cluster::start_with(&options)
    };
    let mut groups: Vec<Cluster> = sizes.iter().map(start).collect();
    groups.iter_mut().for_each(Cluster::calm);
    let mut deployment = Deployment::of(groups);
    let mut client = deployment.client();
    (0..RESTING_KEYS).for_each(|key| assert!(client.run(&format!("SET resting{key} 1")).is_ok()));
    for group in 1..sizes.len() {
        let (first, name) = (group as u64 * HOME_SLOTS, Deployment::name(group));
        deployment.order(0, &format!("RAFT.SLOTS MOVE {first}-{} TO {name}", first + HOME_SLOTS - 1));
    }
    deployment.wait_settled();
    let have_backups =
        |group: &Cluster| (0..group.size()).all(|node| group.number(node, "raft_backup_last_time") > 0);
    wait_for("the first backup of each node", PATIENCE, || deployment.groups.iter().all(have_backups));
    // Only the setup needs a leader that stays.
    for group in &deployment.groups {
        let usual =
            "CONFIG SET raft.election-timeout 1000 raft.transfer-timeout 2000 raft.disk-stall-limit 3000";
        (0..group.size()).for_each(|node| assert!(group.connect(node).run(usual).is_ok()));
    }

    let run = Arc::new(Run { ports: deployment.ports(), groups: sizes.len() as u64, ..Run::default() });
    let threads = [Run::write_chain, Run::move_slots, Run::take_points].map(|job| {
        let run = run.clone();
        std::thread::spawn(move || job(&run))
    });
    let (taken, mut random) = (|| run.points.lock().unwrap().len(), number_of("CHAOS_SEED", 1));
    let (mut controls, mut kills) = (Vec::new(), 0);
    while taken() < count && !threads.iter().any(|thread| thread.is_finished()) {
        let (points, moves) = (taken(), run.moves.load(SeqCst));
        wait_for("a point and a move", 3 * PATIENCE, || taken() > points && run.moves.load(SeqCst) > moves);
        std::thread::sleep(millis(split_mix(&mut random) % 200));
        kill_leader(&mut deployment.groups[kills % sizes.len()]);
        if kills % 5 == 0 {
            controls.push(ends_of_different_moments(&deployment, &run));
        }
        kills += 1;
    }
    run.is_over.store(true, SeqCst);
    threads.into_iter().for_each(|thread| thread.join().expect("no client fails"));
    let (last, points) = (take_point(&deployment, 0), run.points.lock().unwrap());

    let (mut during_moves, mut formed) = (0, 0);
    for (name, answered) in points.iter() {
        let groups: Vec<_> =
            deployment.groups.iter().map(|it| restore(saver(it, name), &["--point", name])).collect();
        let verdict = judge(&groups);
        assert!(
            verdict.as_ref().is_ok_and(|end| end >= answered),
            "{name} after write {answered}: {verdict:?}"
        );
        let is_moving = groups.iter().any(|it| it.map.is_moving());
        during_moves += usize::from(is_moving);
        if formed == 0 || is_moving && formed < count / 4 {
            restore_deployment(&deployment, name, verdict.unwrap());
            formed += 1;
        }
    }
    for ends in &controls {
        let restore =
            |(group, end): (&Cluster, &i64)| restore(saver(group, &last), &["--to", &end.to_string()]);
        let groups: Vec<_> = deployment.groups.iter().zip(ends).map(restore).collect();
        println!(
            "the control {ends:?} fails: {}",
            judge(&groups).expect_err("the ends are of different moments")
        );
    }
    println!(
        "{} points are of one moment, {during_moves} of them within a move, {formed} formed anew; {} writes, {} moves, {kills} kills",
        points.len(),
        run.answered.load(SeqCst),
        run.moves.load(SeqCst)
    );
    // Chance decides whether a point falls into a move, so only a long run must have such a point.
    assert!(count < 100 || during_moves > 0, "no point was taken during a move");
}

#[test]
fn points_under_moves_and_kills_are_consistent() {
    let _serial = serial(seconds(400));
    points_are_of_one_moment(&[3, 1], 3);
}

#[test]
#[ignore = "takes minutes: scripts/release.sh long"]
fn hundred_points_under_moves_and_kills_are_consistent() {
    let _serial = serial(seconds(3600));
    points_are_of_one_moment(&[3, 3, 3], 100);
}
