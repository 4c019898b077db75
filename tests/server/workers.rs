//! A hand-over or a shutdown of the leader finds no worker of a queue between taking a job and acknowledging it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::{scope, sleep};

use cluster::{
    CALM, Cluster, Connection, Fault, Options, PATIENCE, Value, millis, seconds, serial, wait_for,
};

const POP_SCRIPT: &str = "return redis.call('RPOP', KEYS[1])";
const TAKES: [&[&str]; 3] = [&["BRPOP", "jobs", "0"], &["RPOP", "jobs"], &["EVAL", POP_SCRIPT, "1", "jobs"]];

fn start(setting: &str) -> Cluster {
    let module_arguments = vec![setting.to_owned(), "log-fsync=no".to_owned()];
    let mut cluster = Cluster::start_with(&Options { module_arguments, ..Options::default() });
    cluster.calm();
    cluster
}

/// The reply, unless the command has failed.
fn call(connection: &mut Connection, command: &[&str]) -> Option<Value> {
    connection.call(command).ok().filter(|reply| !matches!(reply, Value::Error(_)))
}

/// Takes jobs until a command fails, and returns those that it has acknowledged. As Celery does, it records and
/// acknowledges a job on a second connection.
fn work(port: u16, take: &[&str], taken: &AtomicUsize) -> Vec<String> {
    let [mut taking, mut other] = [(); 2].map(|()| Connection::open(port).expect("the leader runs"));
    let mut done = Vec::new();
    while let Some(reply) = call(&mut taking, take) {
        if reply == Value::Nil {
            sleep(millis(1));
            continue;
        }
        let job = reply.text().trim_start_matches("jobs ").to_owned();
        taken.fetch_add(1, Relaxed);
        call(&mut other, &["HSET", "running", &job, "1"])
            .unwrap_or_else(|| panic!("{take:?}: {job} is lost"));
        sleep(millis(10));
        call(&mut other, &["HDEL", "running", &job]).unwrap_or_else(|| panic!("{take:?}: {job} is doubled"));
        done.push(job);
    }
    done
}

/// Runs `event` on the leader while a producer feeds these workers, and checks that each job is done or still queued.
fn drill(cluster: &mut Cluster, takes: &[&[&str]], pause_ms: u64, event: impl FnOnce(&mut Cluster, usize)) {
    let leader = cluster.serving_leader();
    assert!(cluster.connect(leader).run("FLUSHALL").is_ok());
    let (port, taken, is_over) = (cluster.port(leader), AtomicUsize::new(0), AtomicBool::new(false));
    let (pushed, done) = scope(|scope| {
        let workers: Vec<_> = takes.iter().map(|take| scope.spawn(|| work(port, take, &taken))).collect();
        let producer = scope.spawn(|| {
            let mut connection = Connection::open(port).expect("the leader runs");
            let is_pushed = |job: &String| {
                sleep(millis(pause_ms));
                !is_over.load(Relaxed) && call(&mut connection, &["LPUSH", "jobs", job]).is_some()
            };
            (0..).map(|number| format!("job-{number}")).take_while(is_pushed).collect::<BTreeSet<_>>()
        });
        wait_for("jobs to be taken", PATIENCE, || taken.load(Relaxed) >= 20);
        event(cluster, leader);
        is_over.store(true, Relaxed);
        let done: Vec<_> = workers.into_iter().flat_map(|worker| worker.join().expect("a worker")).collect();
        (producer.join().expect("the producer"), done)
    });
    let queued = cluster.client().run("LRANGE jobs 0 -1");
    let mut found: Vec<String> = queued.array().iter().map(Value::text).chain(done).collect();
    found.sort();
    assert_eq!(found, Vec::from_iter(pushed));
}

fn shut_down(cluster: &mut Cluster, leader: usize) {
    cluster.server(leader).signal_term();
    assert_eq!(cluster.server(leader).wait_exit(), Some(0));
}

#[test]
fn busy_workers_finish_their_jobs_before_a_hand_over_or_a_shutdown() {
    let _serial = serial(seconds(120));
    let mut cluster = start("sentinel-clients=some");
    drill(&mut cluster, &TAKES, 0, Cluster::transfer_from);
    drill(&mut cluster, &TAKES, 0, shut_down);
}

/// Each push would serve one of them, up to the moment of the seal.
#[test]
fn waiting_workers_get_no_job_just_before_a_hand_over() {
    let _serial = serial(seconds(120));
    for setting in ["sentinel-clients=some", "sentinel-clients=none"] {
        drill(&mut start(setting), &[TAKES[0]; 100], 4, Cluster::transfer_from);
    }
}

#[test]
fn workers_finish_their_jobs_before_a_leader_that_forwards_shuts_down() {
    let _serial = serial(seconds(120));
    drill(&mut start("follower-proxy=yes"), &TAKES, 0, shut_down);
}

#[test]
fn only_an_exposed_worker_delays_a_hand_over() {
    let _serial = serial(seconds(120));
    let mut cluster = start("sentinel-clients=none");
    for (forwards, commands, winds_down) in [
        ("no", &["SET k v", "LPUSH jobs a"][..], false),
        ("no", &["CLUSTER SLOTS", "RPOP jobs"], false),
        ("yes", &["RPOP jobs"], false),
        ("no", &["RPOP jobs"], true),
    ] {
        let leader = cluster.serving_leader();
        let mut connection = cluster.connect(leader);
        assert!(connection.run(&format!("CONFIG SET raft.follower-proxy {forwards}")).is_ok());
        commands.iter().for_each(|line| drop(connection.run(line)));
        cluster.transfer_from(leader);
        let log = cluster.server(leader).log_text();
        assert_eq!(log.contains("finish their jobs"), winds_down, "{forwards} {commands:?}");
    }
}

#[test]
fn workers_go_on_after_a_hand_over_that_fails() {
    let _serial = serial(seconds(120));
    let module_arguments = CALM.map(str::to_owned).into();
    let options = Options { size: 2, proxied: true, module_arguments, ..Options::default() };
    let mut cluster = Cluster::start_with(&options);
    let (ids, leader) = (cluster.ids(), cluster.leader());
    let [mut waiting, mut timed, mut polling, mut operator] = [(); 4].map(|()| cluster.connect(leader));
    assert!(operator.run("CONFIG SET raft.transfer-timeout 1000").is_ok());
    let is_native = cluster::is_native(&mut operator);
    waiting.send(&["BRPOP", "jobs", "0"]).expect("sent");
    timed.send(&["BRPOP", "other", "3"]).expect("sent");
    cluster.wait_blocked(leader, 2);
    assert_eq!(polling.run("RPOP other"), Value::Nil);
    wait_for("the follower to catch up", PATIENCE, || cluster.has_converged());
    cluster.proxy().set(ids[leader], ids[1 - leader], Fault::Stall);
    operator.send(&["RAFT.TRANSFER_LEADER"]).expect("sent");
    wait_for("the wind-down", PATIENCE, || {
        cluster.server_at(leader).log_text().contains("finish their jobs")
    });
    polling.send(&["BRPOP", "other", "1"]).expect("sent");
    cluster.connect(leader).send(&["LPUSH", "jobs", "a"]).expect("sent");
    assert!(operator.receive().expect("a reply").is_error("ERR"));
    cluster.proxy().heal_all();
    for reply in [polling.receive(), timed.receive()].map(|reply| reply.expect("a reply")) {
        // On Redis 7.0 a wait that times out behind the seal is sent here again.
        assert!(reply == Value::Nil || !is_native && reply.is_error("MOVED "), "{reply}");
    }
    let mut reply = waiting.receive().expect("a reply");
    if reply.is_error("MOVED ") {
        assert!(reply.text().ends_with(&format!(":{}", cluster.port(leader))), "{reply}");
        reply = waiting.run("BRPOP jobs 0");
    }
    assert_eq!(reply.text(), "jobs a");
}
