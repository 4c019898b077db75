//! Clusters that form themselves from `raft.seeds`, and `RAFT.HEALTH` on the way there.

use crate::membership::remove_amid_elections;
use crate::unanswered::{ask, wait_reply};
use cluster::machine::{Machine, in_private_network, name_machines};
use cluster::{
    Connection, PATIENCE, Server, Setup, holds_within, millis, module_library, number_of, seconds, serial,
    wait_for,
};
use redisraft_consensus::random::split_mix;
use std::collections::BTreeSet;
use std::process::Command;

/// Gives each setup the first `seeds` of them as its seeds.
fn seeded(setups: Vec<Setup>, seeds: usize, bootstrap: usize) -> Vec<Setup> {
    let address = |setup: &Setup| setup.module_value("addr").to_owned();
    let seeds = format!("seeds={}", setups[..seeds].iter().map(address).collect::<Vec<_>>().join(","));
    let arguments =
        [&seeds, &format!("bootstrap={bootstrap}"), "log-segment-size=1mb", "election-timeout=1000"];
    setups.into_iter().map(|setup| arguments.into_iter().fold(setup, Setup::module_argument)).collect()
}

fn local(count: usize) -> Vec<Setup> {
    (0..count).map(|_| Setup::with_module()).collect()
}

fn wait_health(server: &Server, part: &str) {
    let health = || {
        Connection::open_at(server.address())
            .and_then(|mut it| it.call(&["RAFT.HEALTH"]))
            .map(|it| it.to_string())
    };
    let is_said = |text: String| if part == "ready" { text == part } else { text.contains(part) };
    assert!(holds_within(2 * PATIENCE, || health().is_ok_and(is_said)), "{:?} instead of {part}", health());
}

fn assert_one_cluster(servers: &[Server]) {
    servers.iter().for_each(|server| wait_health(server, "ready"));
    assert_eq!(servers.iter().map(|server| server.field("raft_dbid")).collect::<BTreeSet<_>>().len(), 1);
    let has_all = |name| servers.iter().all(|server| server.field(name) == servers.len().to_string());
    wait_for("every node to vote", PATIENCE, || {
        has_all("raft_num_nodes") && has_all("raft_num_voting_nodes")
    });
}

#[test]
fn seeds_form_a_cluster_that_later_nodes_join_and_removed_ones_do_not() {
    let _serial = serial(seconds(180));
    let setups = seeded(local(4), 3, 3);
    let mut servers: Vec<_> = [3, 0, 1].map(|node| Server::start(setups[node].clone())).into();
    wait_health(&servers[0], "this node is not among them");
    wait_health(&servers[1], "NOTREADY forming a cluster: 2 of the 3 seeds");
    assert_eq!(servers[1].connect().run("raft.health live").text(), "live");
    assert!(servers[1].connect().run("RAFT.HEALTH sound").is_error("ERR RAFT.HEALTH takes"));
    servers.push(Server::start(setups[2].clone()));
    assert_one_cluster(&servers);
    let leaders = || {
        servers.iter().filter(|server| server.connect().run("RAFT.HEALTH LEADER").text() == "leader").count()
    };
    wait_for("one leader", PATIENCE, || leaders() == 1);

    let ports = servers.iter().map(Server::port).collect();
    let mut removed = servers.remove(0);
    remove_amid_elections(ports, &removed.field("raft_node_id"));
    wait_health(&removed, "was removed");
    removed.kill();
    removed.restart();

    // The founder loses its disk. It founds no second cluster, and joins when its former self is removed.
    let founder =
        servers.iter().position(|server| server.log_text().contains("a new cluster begins")).unwrap();
    let id = servers[founder].field("raft_node_id");
    servers[founder].kill();
    std::fs::remove_dir_all(servers[founder].directory().join("raftlog")).unwrap();
    servers[founder].restart();
    wait_health(&servers[founder], &format!("is the address of node {id}"));
    remove_amid_elections(vec![servers[(founder + 1) % 3].port(), servers[(founder + 2) % 3].port()], &id);
    assert_one_cluster(&servers);
    assert_eq!(removed.field("raft_state"), "removed");

    servers[1..].iter_mut().for_each(Server::kill);
    wait_health(&servers[0], "no leader is heard");
    assert_eq!(servers[0].connect().run("RAFT.HEALTH LIVE").text(), "live");
}

#[test]
fn a_seed_with_data_waits_for_an_administrator() {
    let _serial = serial(seconds(120));
    let mut plain = Server::start(Setup::plain());
    assert!(plain.connect().run("SET key precious").is_ok() && plain.connect().run("SAVE").is_ok());
    plain.kill();
    let mut setups = seeded(local(3), 3, 2);
    setups[2].directory = Some(plain.directory().into());
    let servers: Vec<_> = setups.into_iter().rev().map(Server::start).collect();
    servers.iter().for_each(|server| wait_health(server, "holds data"));
    assert!(servers[0].connect().run("CONFIG SET raft.bootstrap 1").text().contains("two clusters"));
    assert!(servers[0].connect().run("CONFIG SET raft.seeds host").text().contains("host:port"));
    assert!(servers[0].connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    assert_one_cluster(&servers);
    assert_eq!(servers[2].connect().run("RAFT.DEBUG EXEC GET key").text(), "precious");
}

#[test]
fn bootstrap_vote_survives_a_restart() {
    let _serial = serial(seconds(120));
    let mut setups = seeded(local(2), 2, 2);
    setups.sort_by_key(|setup| setup.port);
    // The lowest seed may not ask the other one, so it never learns of its support.
    let lowest = Server::start(
        setups[0].clone().module_argument("cluster-user=nobody").module_argument("cluster-password=x"),
    );
    let mut supporter = Server::start(setups[1].clone());
    let voted = format!("{} is to found", lowest.address());
    wait_health(&supporter, &voted);
    wait_health(&lowest, "check raft.cluster-user");
    drop(lowest);
    supporter.kill();
    supporter.restart();
    wait_health(&supporter, &voted);
}

fn set_log(server: &mut Server, path: &str) {
    let mut arguments = server.setup().module.clone().unwrap();
    arguments[0] = format!("log-filename={path}");
    server.kill();
    server.set_module_arguments(arguments);
}

#[test]
fn members_that_miss_their_logs_found_no_cluster() {
    let _serial = serial(seconds(120));
    let mut setups = seeded(local(3), 3, 2);
    let disk = tempfile::tempdir().unwrap();
    let on_disk = |node: usize| disk.path().join(node.to_string()).display().to_string();
    for (node, setup) in setups.iter_mut().enumerate() {
        setup.module.as_mut().unwrap()[0] = format!("log-filename={}", on_disk(node));
    }
    let mut servers: Vec<_> = setups.into_iter().map(Server::start).collect();
    assert_one_cluster(&servers);
    let mut client = cluster::Client::new(servers.iter().map(Server::port).collect());
    assert!(client.run("SET key precious").is_ok());
    let notes: Vec<_> =
        servers.iter().map(|it| it.directory().join(format!("raft-{}.member", it.port()))).collect();
    wait_for("the notes", PATIENCE, || notes.iter().all(|note| note.exists()));
    wait_for("the advice", PATIENCE, || servers[0].log_text().contains("take raft.bootstrap out"));

    // Only the first remembers its log. The other two would be enough to found a cluster.
    servers.iter_mut().for_each(|server| set_log(server, "raftlog"));
    notes[1..].iter().for_each(|note| std::fs::remove_file(note).unwrap());
    servers.iter_mut().for_each(Server::restart);
    servers.iter().for_each(|server| wait_health(server, &format!("says that it had one at {}", on_disk(0))));

    // Release 0.2 has left no note, and its log is beside the misspelt name.
    // All stop, because the other two would found a cluster while the first is down.
    servers.iter_mut().for_each(Server::kill);
    std::fs::remove_file(&notes[0]).unwrap();
    std::fs::rename(on_disk(0), servers[0].directory().join("raft-log")).unwrap();
    servers.iter_mut().for_each(Server::restart);
    servers.iter().for_each(|server| wait_health(server, "but there is one at"));

    for (server, path) in servers.iter_mut().zip(["raft-log".to_owned(), on_disk(1), on_disk(2)]).rev() {
        set_log(server, &path);
    }
    servers.iter_mut().for_each(Server::restart);
    assert_one_cluster(&servers);
    let mut client = cluster::Client::new(servers.iter().map(Server::port).collect());
    assert_eq!(client.run("GET key").text(), "precious");
}

#[test]
fn a_named_node_joins_only_a_cluster_of_its_name() {
    let _serial = serial(seconds(120));
    let mut setups = seeded(local(4), 3, 2).into_iter();
    let mut start =
        |name: &str| Server::start(setups.next().unwrap().module_argument(&format!("cluster-name={name}")));
    let foreign = start("mail");
    assert!(foreign.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    let mut servers = vec![start("shop"), start("shop")];
    servers.iter().for_each(|server| wait_health(server, "has raft.cluster-name 'mail', not 'shop'"));
    let join = format!("RAFT.CLUSTER JOIN {} FORCE", foreign.address());
    let refusal = servers[0].connect().run(&join).text();
    assert!(refusal.contains("has raft.cluster-name 'mail', not 'shop'"), "{refusal}");

    assert!(servers[0].connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    let nameless = start("");
    wait_health(&servers[1], "ready");
    wait_health(&nameless, "belong to different clusters");
    assert!(nameless.connect().run(&format!("RAFT.CLUSTER JOIN {}", servers[1].address())).is_ok());
    servers.push(nameless);
    assert_one_cluster(&servers);
    assert_eq!(foreign.field("raft_num_nodes"), "1");
}

fn init(server: &Server, options: &str) -> String {
    server.connect().run(format!("RAFT.CLUSTER INIT {options}").trim()).text()
}

/// A server that waits for its seeds for as long as a busy machine may need.
fn patient(setup: Setup) -> Server {
    Server::start(setup.module_argument("connection-timeout=60000"))
}

#[test]
fn init_at_each_seed_makes_one_cluster() {
    let _serial = serial(seconds(180));
    for (name, is_at_once) in [("cluster-name=shop", false), ("cluster-name=", true)] {
        let start = |setup: Setup| patient(setup.module_argument(name));
        let servers: Vec<_> = seeded(local(3), 3, 0).into_iter().map(start).collect();
        let mut connections: Vec<_> = servers.iter().map(Server::connect).collect();
        let replies: Vec<String> = if is_at_once {
            connections.iter_mut().for_each(|it| it.send(&["RAFT.CLUSTER", "INIT"]).unwrap());
            connections.iter_mut().map(|it| it.receive().unwrap().text()).collect()
        } else {
            servers.iter().map(|server| init(server, "")).collect()
        };
        match replies.iter().filter(|reply| reply.starts_with("OK")).count() {
            0 if is_at_once => assert!(init(&servers[0], "").starts_with("OK"), "{replies:?}"),
            founders => assert_eq!(founders, 1, "{replies:?}"),
        }
        assert_one_cluster(&servers);
    }
}

#[test]
fn no_form_of_init_begins_beside_a_member_and_a_copy_goes_on() {
    let _serial = serial(seconds(180));
    let (member, source) = (Server::start(Setup::with_module()), Server::start(Setup::plain()));
    assert!(init(&member, "").starts_with("OK"));
    assert!(source.connect().run("SET key old").is_ok() && source.connect().run("SAVE").is_ok());
    let node = patient(Setup::with_module());
    let run = |line: &str| node.connect().run(line);
    let has_copied =
        |value: &str| wait_for("the copy", PATIENCE, || run("RAFT.DEBUG EXEC GET key").text() == value);
    assert!(source.connect().run("CONFIG SET repl-diskless-sync-delay 0").is_ok());
    assert!(run(&format!("REPLICAOF 127.0.0.1 {}", source.port())).is_ok());
    has_copied("old");
    assert!(run(&format!("CONFIG SET raft.seeds localhost:{},{}", node.port(), member.address())).is_ok());
    let refusal =
        format!("the seed {} is a member of cluster {}", member.address(), member.field("raft_dbid"));
    let assert_refused = |options: &str| {
        let reply = init(&node, options);
        assert!(reply.contains(&refusal), "INIT {options}: {reply}");
    };
    ["", "FORCE", "TAKEOVER"].into_iter().for_each(assert_refused);
    assert!(source.connect().run("SET key new").is_ok(), "the source is not fenced");
    has_copied("new");

    assert!(run("REPLICAOF NO ONE").is_ok());
    assert_refused("");
    assert_refused(&format!("FROM {} FORCE", source.directory().join("dump.rdb").display()));
    assert_eq!(node.field("raft_state"), "uninitialized");
    assert!(run(&format!("CONFIG SET raft.seeds {}", node.address())).is_ok());
    assert!(init(&node, "").starts_with("OK"));
    has_copied("new");
}

#[test]
fn a_member_is_unhealthy_while_its_seed_is_in_a_second_cluster() {
    let _serial = serial(seconds(180));
    let setups = seeded(local(2), 2, 0).into_iter().map(|setup| setup.module_argument("cluster-name=shop"));
    // Neither is up when the other one is told to found a cluster.
    let found_alone = |setup| {
        let mut server = Server::start(setup);
        assert!(init(&server, "").starts_with("OK"));
        server.kill();
        server
    };
    let mut servers: Vec<_> = setups.map(found_alone).collect();
    servers.iter_mut().for_each(Server::restart);
    let verdict = |server: &Server| server.connect().run("RAFT.HEALTH CLUSTER").text();
    for (server, other) in [(&servers[0], &servers[1]), (&servers[1], &servers[0])] {
        let finding = format!("the seed {} is in another cluster of the same name", other.address());
        wait_for("the finding", PATIENCE, || verdict(server).contains(&finding));
        assert!(verdict(server).starts_with("UNHEALTHY") && server.log_text().contains(&finding));
        wait_health(server, "ready");
    }

    servers[1].kill();
    std::fs::remove_dir_all(servers[1].directory().join("raftlog")).unwrap();
    servers[1].restart();
    assert_one_cluster(&servers);
    wait_for("a healthy cluster", PATIENCE, || servers.iter().all(|server| verdict(server) == "healthy"));
}

#[test]
fn only_the_founder_sends_its_password_in_the_clear_to_a_missing_seed() {
    let _serial = serial(seconds(180));
    let missing = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    missing.set_nonblocking(true).unwrap();
    let calls = || std::iter::from_fn(|| missing.accept().ok()).count();
    let setup = Setup::with_module();
    let seeds = format!("seeds={},{}", setup.module_value("addr"), missing.local_addr().unwrap());
    let arguments = [&seeds, "cluster-password=secret", "connection-timeout=300"];
    let mut server = Server::start(arguments.into_iter().fold(setup, Setup::module_argument));
    assert!(init(&server, "").starts_with("OK"));
    for _ in 0..3 {
        wait_for("a call of the founder", PATIENCE, || calls() > 0);
    }
    server.kill();
    calls();
    server.restart();
    wait_health(&server, "ready");
    assert!(!holds_within(seconds(3), || calls() > 0));
}

#[test]
fn a_founder_by_bootstrap_goes_on_asking_a_missing_seed_without_tls() {
    let _serial = serial(seconds(180));
    let setups: Vec<_> =
        local(3).into_iter().map(|setup| setup.module_argument("cluster-password=secret")).collect();
    let unseeded = setups[2].clone();
    let servers: Vec<_> = seeded(setups, 3, 2).into_iter().take(2).map(Server::start).collect();
    assert_one_cluster(&servers);

    let late = Server::start(unseeded);
    assert!(init(&late, "").starts_with("OK"));
    let finding = format!("the seed {} is in another cluster", late.address());
    wait_for("the finding", 2 * PATIENCE, || servers.iter().any(|it| it.log_text().contains(&finding)));
}

/// `ROUNDS` clusters, from seed `FIRST` on.
#[test]
fn five_nodes_form_one_cluster_amid_kills_and_partitions() {
    let (first, rounds) = (number_of("FIRST", 0), number_of("ROUNDS", 2));
    let _serial = serial(seconds(120 * rounds));
    in_private_network("five_nodes_form_one_cluster_amid_kills_and_partitions", || {
        let machines = [1, 2, 3, 4, 5].map(Machine::new);
        for seed in first..first + rounds {
            let mut state = seed;
            let mut below = |bound: u64| split_mix(&mut state) % bound;
            let (seeds, bootstrap) = [(5, 3), (3, 2), (5, 3), (3, 3), (5, 5)][seed as usize % 5];
            let setups =
                machines.map(|machine| Setup::on_machine(machine).module_argument("connection-timeout=300"));
            let setups = seeded(setups.into(), seeds, bootstrap);
            let mut servers: [Option<Server>; 5] = Default::default();
            let start = |server: &mut Option<Server>, node: usize| match server {
                Some(server) if server.pid().is_none() => server.relaunch(),
                Some(_) => {}
                None => *server = Some(Server::spawn(setups[node].clone())),
            };
            for _ in 0..60 {
                let node = below(5) as usize;
                match below(12) {
                    0 => servers[node].iter_mut().for_each(Server::kill),
                    1 => machines[node].move_to_island(),
                    2..=4 => machines[node].plug_in(),
                    _ => start(&mut servers[node], node),
                }
                std::thread::sleep(millis(below(150)));
            }
            let has_begun = |server: &&Server| server.log_text().contains("a new cluster begins");
            eprintln!(
                "seed {seed}: {} founded amid the faults",
                servers.iter().flatten().filter(has_begun).count()
            );
            for (node, server) in servers.iter_mut().enumerate() {
                machines[node].plug_in();
                start(server, node);
            }
            let servers = servers.map(Option::unwrap);
            assert_one_cluster(&servers);
            assert_eq!(servers.iter().filter(has_begun).count(), 1);
        }
    });
}

/// The quoted words of the first list after `key` in a file of `packaging/`, for pod `pod`.
fn words(text: &str, key: &str, pod: usize) -> Vec<String> {
    let list = text.split_once(key).and_then(|(_, rest)| rest.split_once(']')).expect("a list").0;
    let list = list
        .replace("$(POD)", &format!("redis-raft-{pod}"))
        .replace("$(NAMESPACE)", "shop")
        .replace("$(REDISCLI_AUTH)", "secret");
    let list = list.replace("/usr/lib/redis/modules/libredisraft.so", module_library().to_str().unwrap());
    list.split('"').skip(1).step_by(2).map(String::from).collect()
}

/// The output of a command that succeeds in the pod on `machine`.
fn exec<W: AsRef<std::ffi::OsStr>>(machine: Machine, command: &[W]) -> Option<String> {
    let [program, place] = machine.entrance();
    let output =
        Command::new(program).arg(place).args(command).env("REDISCLI_AUTH", "secret").output().unwrap();
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[test]
fn the_pods_of_the_stateful_set_keep_their_data_when_all_addresses_change() {
    let _serial = serial(seconds(180));
    in_private_network("the_pods_of_the_stateful_set_keep_their_data_when_all_addresses_change", || {
        let (image, manifest) =
            (include_str!("../../packaging/Containerfile"), include_str!("../../packaging/kubernetes.yaml"));
        let (machines, volumes) =
            ([1, 2, 3, 4, 5, 6].map(Machine::new), [(); 3].map(|()| tempfile::tempdir().unwrap()));
        let passes = |machine: &Machine, probe| exec(*machine, &words(manifest, probe, 0)).is_some();
        name_machines(&[]);
        // The pods get new addresses, and then each other's.
        for (round, places) in [[0, 1, 2], [3, 4, 5], [4, 5, 3]].into_iter().enumerate() {
            let places = places.map(|place| machines[place]);
            let _pods = [0, 1, 2].map(|pod| {
                let arguments =
                    [&words(image, "ENTRYPOINT", pod)[1..], &words(manifest, "args:", pod)].concat();
                Server::spawn(
                    Setup { arguments, machine: Some(places[pod]), ..Setup::plain() }
                        .directory(volumes[pod].path()),
                )
            });
            wait_for("the start", PATIENCE, || places.iter().all(|machine| passes(machine, "startupProbe")));
            assert!(
                places
                    .iter()
                    .all(|machine| passes(machine, "livenessProbe") && !passes(machine, "readinessProbe"))
            );
            // DNS follows later.
            name_machines(&[0, 1, 2].map(|pod| {
                (places[pod], format!("redis-raft-{pod}.redis-raft redis-raft-{pod}.redis-raft.shop.svc"))
            }));
            if round == 0 {
                wait_for("the pods to ask for INIT", PATIENCE, || {
                    exec(places[0], &["redis-cli", "RAFT.HEALTH"])
                        .is_some_and(|said| said.contains("INIT on one seed"))
                });
                assert!(exec(places[0], &["redis-cli", "-e", "RAFT.CLUSTER", "INIT"]).is_some());
            }
            wait_for("readiness", PATIENCE, || {
                places.iter().all(|machine| passes(machine, "readinessProbe"))
            });
            for (pod, machine) in places.into_iter().enumerate() {
                let (member, count) = (format!("{round}:{pod}"), (3 * round + pod + 1).to_string());
                wait_for("a write", PATIENCE, || {
                    exec(machine, &["redis-cli", "-e", "SADD", "set", &member]).is_some()
                });
                wait_for("all writes", PATIENCE, || {
                    exec(machine, &["redis-cli", "SCARD", "set"]) == Some(count.clone())
                });
            }
        }
    });
}

#[test]
#[ignore = "repeats much of the test of kubernetes.yaml: scripts/release.sh long"]
fn two_pods_and_a_witness_survive_the_loss_of_the_first() {
    let _serial = serial(seconds(180));
    in_private_network("two_pods_and_a_witness_survive_the_loss_of_the_first", || {
        let image = include_str!("../../packaging/Containerfile");
        let manifest = include_str!("../../packaging/kubernetes-witness.yaml");
        let (data, witness) = manifest.split_once("name: redis-raft-witness\n").expect("two stateful sets");
        let pods = [(data, "redis-raft-0"), (data, "redis-raft-1"), (witness, "redis-raft-witness-0")];
        let machines = [1, 2, 3].map(Machine::new);
        name_machines(
            &[0, 1, 2]
                .map(|pod| (machines[pod], format!("{0}.redis-raft {0}.redis-raft.shop.svc", pods[pod].1))),
        );
        let mut servers = [0, 1, 2].map(|pod| {
            let set = pods[pod].0.replace("$(POD)", pods[pod].1);
            let arguments = [&words(image, "ENTRYPOINT", pod)[1..], &words(&set, "args:", pod)].concat();
            Server::spawn(Setup { arguments, machine: Some(machines[pod]), ..Setup::plain() })
        });
        let says = |pod: usize, line: &str, part: &str| {
            let command: Vec<&str> = ["redis-cli", "-e"].into_iter().chain(line.split(' ')).collect();
            wait_for(line, PATIENCE, || {
                exec(machines[pod], &command).is_some_and(|said| said.contains(part))
            });
        };
        says(0, "RAFT.CLUSTER INIT", "OK");
        wait_for("readiness", PATIENCE, || {
            (0..3).all(|pod| exec(machines[pod], &words(pods[pod].0, "readinessProbe", pod)).is_some())
        });
        says(0, "RAFT.STATUS", " witness ");
        says(0, "RAFT.HEALTH CLUSTER", "healthy");
        says(1, "SET key value", "OK");
        servers[0].kill();
        says(1, "GET key", "value");
    });
}

#[test]
fn founder_takes_no_write_until_a_second_seed_votes() {
    let _serial = serial(seconds(120));
    let setups = seeded(local(3), 3, 0);
    let mut founder = Server::start(setups[0].clone());
    assert!(ask(&founder, "RAFT.CLUSTER INIT").starts_with("OK"));
    for restarts in [false, true] {
        if restarts {
            founder.kill();
            founder.restart();
        }
        wait_reply(&founder, "SET order paid", &["NOREPLICAS"]);
        wait_reply(&founder, "RAFT.STATUS", &["UNHEALTHY", "until a second node", "CONFIG SET raft.seeds"]);
        assert_eq!(ask(&founder, "EXISTS order"), "0");
    }
    let second = Server::start(setups[1].clone());
    wait_reply(&founder, "SET order paid", &["OK"]);
    wait_reply(&founder, "RAFT.HEALTH CLUSTER", &["healthy"]);
    // A cluster that its administrator shrinks to one node serves, also after a restart.
    remove_amid_elections(vec![founder.port()], &second.field("raft_node_id"));
    founder.kill();
    founder.restart();
    wait_reply(&founder, "SET order sent", &["OK"]);
}

#[test]
fn founder_that_becomes_its_only_seed_takes_writes() {
    let _serial = serial(seconds(120));
    let founder = Server::start(seeded(local(3), 3, 0).remove(0));
    assert!(ask(&founder, "RAFT.CLUSTER INIT").starts_with("OK"));
    wait_reply(&founder, "SET order paid", &["NOREPLICAS"]);
    assert_eq!(ask(&founder, &format!("CONFIG SET raft.seeds {}", founder.address())), "OK");
    wait_reply(&founder, "SET order paid", &["OK"]);
}
