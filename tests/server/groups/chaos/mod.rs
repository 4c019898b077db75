//! Slots move without pause, while leaders are killed, stopped, cut off and replaced.
//!
//! `CHAOS_SECONDS`, `CHAOS_GROUPS` and `CHAOS_SEED` ask for a longer or another run.

mod audit;

use audit::Audit;
use cluster::{
    Client, Connection, Deployment, Fault, Options, Value, millis, number_of, seconds, serial, wait_for,
};
use cluster::{Cluster, PATIENCE};
use redisraft_consensus::random::split_mix;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Instant;

const COUNTERS: usize = 8;
const RESTING_KEYS: usize = 2000;

struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        split_mix(&mut self.0) % bound
    }
}

#[derive(Default)]
struct Counter {
    /// The highest value that any client has been shown.
    shown: AtomicI64,
    /// The values that increments were answered with.
    answers: Mutex<BTreeSet<i64>>,
    /// The transactions whose outcome is unknown.
    unknown: AtomicI64,
}

impl Counter {
    /// `before` was shown before the increment began.
    fn answered(&self, before: i64, value: i64) {
        assert!(value > before, "an increment has given {value} after {before} was shown");
        assert!(self.answers.lock().unwrap().insert(value), "two increments have given {value}");
        self.shown.fetch_max(value, SeqCst);
    }
}

#[derive(Default)]
struct Run {
    ports: Vec<u16>,
    /// The first half is counted by `RAFT.ONCE`, the second by `WATCH`.
    counters: [Counter; 2 * COUNTERS],
    moves: AtomicU64,
    is_over: AtomicBool,
}

impl Run {
    fn client(&self) -> Client {
        let mut client = Client::new(self.ports.clone());
        (client.reply_timeout, client.patience) = (seconds(5), 3 * PATIENCE);
        client
    }

    fn turns(&self) -> impl Iterator<Item = u64> + '_ {
        (1..).take_while(|_| !self.is_over.load(SeqCst)).inspect(|_| std::thread::sleep(millis(5)))
    }

    fn read(&self, client: &mut Client, at: usize) -> i64 {
        let before = self.counters[at].shown.load(SeqCst);
        let value = client.run(&format!("GET count{at}")).text().parse().expect("a counter");
        assert!(value >= before, "count{at} is {value} after {before} was shown");
        self.counters[at].shown.fetch_max(value, SeqCst);
        value
    }

    /// Each turn also repeats an earlier command, whose slot may have moved since.
    fn count_once(&self, mut random: Random) {
        let (mut client, mut sent, name) = (self.client(), Vec::new(), random.below(u64::MAX));
        for sequence in self.turns() {
            let at = random.below(COUNTERS as u64) as usize;
            let (line, before) =
                (format!("RAFT.ONCE {name} {sequence} INCR count{at}"), self.read(&mut client, at));
            let value = client.run(&line).integer();
            self.counters[at].answered(before, value);
            sent.push((line, value));
            let (line, value) = &sent[sent.len().saturating_sub(1 + random.below(50) as usize)];
            assert_eq!(client.run(line), Value::Integer(*value), "the retry of {line}");
        }
    }

    fn count_by_watch(&self, mut random: Random) {
        let mut client = self.client();
        for _ in self.turns() {
            let at = COUNTERS + random.below(COUNTERS as u64) as usize;
            let (before, key) = (self.read(&mut client, at), format!("count{at}"));
            let prepare = || {
                let mut connection = Connection::open(client.port()?).ok()?;
                let mut call =
                    |words: &[&str]| connection.call(words).ok().filter(|reply| !reply.is_error(""));
                call(&["WATCH", &key])?;
                let value = call(&["GET", &key])?.text().parse::<i64>().expect("a counter") + 1;
                call(&["MULTI"])?;
                call(&["SET", &key, &value.to_string()])?;
                Some((connection, value))
            };
            let Some((mut connection, value)) = prepare() else { continue };
            match connection.call(&["EXEC"]) {
                Ok(Value::Array(replies)) if replies.first().is_some_and(Value::is_ok) => {
                    self.counters[at].answered(before, value)
                }
                Ok(_) => {}
                Err(_) => drop(self.counters[at].unknown.fetch_add(1, SeqCst)),
            }
        }
    }

    fn move_slots(&self, mut random: Random) {
        let mut client = self.client();
        client.reply_timeout = PATIENCE;
        for _ in self.turns() {
            let (first, target) = (random.below(6) * 2048, random.below(self.ports.len() as u64 / 3));
            let (slots, target) =
                (format!("{first}-{}", first + 6143), Deployment::name(target as usize).to_string());
            match client.call(&["RAFT.SLOTS", "MOVE", &slots, "TO", &target, "WAIT"]) {
                Ok(Value::Status(_)) => drop(self.moves.fetch_add(1, SeqCst)),
                _ => std::thread::sleep(millis(100)),
            }
        }
    }
}

fn strike_leader(group: &mut Cluster, kind: u64) {
    let (ids, leader) = (group.ids(), group.leader());
    match kind % 5 {
        0 | 1 => {
            group.kill(leader);
            group.leader();
            group.restart(leader);
        }
        2 => {
            group.server(leader).pause();
            group.leader();
            group.server(leader).resume();
        }
        3 => {
            group.isolate(&ids, leader, Fault::Cut);
            wait_for("another leader", PATIENCE, || group.find_leader().is_some_and(|it| it != leader));
            group.proxy().heal_all();
        }
        _ => drop(group.connect(leader).call(&["RAFT.TRANSFER_LEADER"])),
    }
    group.wait_voting(3);
}

#[test]
fn counters_stay_linearizable_while_slots_move_and_leaders_fail() {
    let (time, count) = (seconds(number_of("CHAOS_SECONDS", 0)), number_of("CHAOS_GROUPS", 2));
    let _serial = serial(time + 2 * PATIENCE);
    let mut random = Random(number_of("CHAOS_SEED", 1));
    let module_arguments =
        vec!["log-max-file-size=4mb".into(), "log-keep-size=4mb".into(), "move-pause=2000".into()];
    let options = Options { proxied: true, module_arguments, ..Options::default() };
    let mut deployment = Deployment::of((0..count).map(|_| Cluster::start_with(&options)).collect());
    let fill = format!(
        "for i = 1, {RESTING_KEYS} do redis.call(i % 4 == 0 and 'SADD' or 'SET', i, i) end \
         for i = 1, 2 * {COUNTERS} do redis.call('SET', 'count' .. i - 1, 0) end"
    );
    assert!(!deployment.groups[0].client().repeat(&["EVAL", &fill, "0"]).is_error(""));
    let run = Arc::new(Run { ports: deployment.ports(), ..Run::default() });
    let jobs = [Run::count_once, Run::count_by_watch, Run::move_slots].repeat(2);
    let spawn = |job: fn(&Run, Random)| {
        let (run, random) = (run.clone(), Random(random.below(u64::MAX)));
        std::thread::spawn(move || job(&run, random))
    };
    let threads: Vec<_> = jobs.into_iter().map(spawn).collect();

    let mut audits: Vec<Audit> = (0..count).map(|_| Audit::default()).collect();
    let mut audit = |deployment: &Deployment| {
        audits.iter_mut().zip(&deployment.groups).for_each(|(it, group)| it.catch_up(&mut group.client()))
    };
    let (since, mut faults) = (Instant::now(), 0);
    while (faults < 5 || since.elapsed() < time) && !threads.iter().any(|it| it.is_finished()) {
        let moves = run.moves.load(SeqCst);
        wait_for("a move", 2 * PATIENCE, || run.moves.load(SeqCst) > moves);
        std::thread::sleep(millis(random.below(400)));
        strike_leader(&mut deployment.groups[random.below(count) as usize], faults);
        faults += 1;
        audit(&deployment);
    }
    run.is_over.store(true, SeqCst);
    threads.into_iter().for_each(|thread| thread.join().expect("no client sees a violation"));
    deployment.wait_settled();

    let (mut client, mut answers) = (run.client(), 0);
    for (at, counter) in run.counters.iter().enumerate() {
        let (value, answered) = (run.read(&mut client, at), counter.answers.lock().unwrap().len() as i64);
        assert!(
            (answered..=answered + counter.unknown.load(SeqCst)).contains(&value),
            "count{at} is {value} after {answered}"
        );
        answers += answered;
    }
    let size = |group| {
        deployment.run(group, "DBSIZE").integer() as usize
            - deployment.run(group, "KEYS __raft_once__*").array().len()
    };
    wait_for("each key to be in one group", PATIENCE, || {
        (0..count as usize).map(size).sum::<usize>() == RESTING_KEYS + 2 * COUNTERS
    });
    for key in (1..=RESTING_KEYS).step_by(if time.is_zero() { 25 } else { 1 }) {
        let read = if key % 4 == 0 { "SMEMBERS" } else { "GET" };
        assert_eq!(client.run(&format!("{read} {key}")).text(), key.to_string());
    }
    for group in &mut deployment.groups {
        group.wait_converged();
    }
    audit(&deployment);
    assert!(audits.iter().any(|it| it.fences > 0), "the audit has seen no fence");
    for Audit { keys, fences, gaps, .. } in audits {
        println!("a log with {keys} keys and {fences} fences was audited; {gaps} gaps");
    }
    println!("{} moves, {faults} faults, {answers} answered increments", run.moves.load(SeqCst));
}
