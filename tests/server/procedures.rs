//! The manual's procedures for a cluster in service and for a disaster, with the commands of their pages.

use crate::advice::{paste, start_gateway, wait_reply};
use crate::backups::back_up;
use crate::manual::{block, follow, page, shut_down};
use cluster::damage::{flip_bit, raftlog_tool};
use cluster::{Cluster, Deployment, Options, PATIENCE, Server, Setup};
use cluster::{module_library, peer_port, seconds, serial, wait_for};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

const HOSTS: [&str; 3] = ["host-1", "host-2", "host-3"];

#[test]
fn nodes_restart_one_by_one_and_a_node_stops_only_if_the_others_are_a_majority() {
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start(3);
    assert!(cluster.client().repeat(&["SET", "key", "kept"]).is_ok());
    let before = [0, 1, 2].map(|node| cluster.server_at(node).pid());
    follow(&block("restart.md", "$host systemctl restart"), &HOSTS, &mut cluster);
    assert!((0..3).all(|node| cluster.server_at(node).pid() != before[node]));

    let stop = block("restart.md", "RAFT.HEALTH WITHOUT &&");
    wait_for("the node to stay stopped", PATIENCE, || {
        follow(&stop, &HOSTS, &mut cluster);
        cluster.server_at(0).pid().is_none()
    });
    wait_reply(cluster.server_at(1), "RAFT.HEALTH WITHOUT", "NOMAJORITY");
    assert!(follow(&format!("HOST=host-2\n{stop}"), &HOSTS, &mut cluster).contains("NOMAJORITY"));
    assert_eq!(cluster.client().repeat(&["GET", "key"]).text(), "kept");
}

#[test]
fn dataset_in_memory_survives_the_exit_of_a_majority() {
    let _serial = serial(seconds(300));
    let module_arguments = vec!["persist=no".into(), "election-timeout=4000".into()];
    let mut cluster = Cluster::start_with(&Options { module_arguments, ..Options::default() });
    assert!(cluster.client().repeat(&["SET", "key", "kept"]).is_ok());
    cluster.wait_converged();
    let seeds: Vec<String> = (0..3).map(|node| cluster.server_at(node).address().to_string()).collect();
    for node in 0..3 {
        let setup =
            cluster.server_at(node).setup().clone().module_argument(&format!("seeds={}", seeds.join(",")));
        cluster.server(node).set_module_arguments(setup.module.expect("the module"));
    }
    [1, 2].into_iter().for_each(|node| cluster.kill(node));
    [1, 2].into_iter().for_each(|node| cluster.restart(node));

    assert!(
        follow(&block("in-memory.md", "last_applied"), &HOSTS, &mut cluster).contains("raft_commit_index:")
    );
    follow(&block("in-memory.md", "SAVE"), &HOSTS, &mut cluster);
    wait_reply(cluster.server_at(0), "RAFT.CLUSTER INIT", "OK ");
    fs::remove_file(cluster.server_at(0).directory().join("dump.rdb")).expect("the dump");
    cluster.wait_voting(3);
    assert_eq!(cluster.client().repeat(&["GET", "key"]).text(), "kept");
}

#[test]
fn printed_commands_replace_a_node_that_has_lost_its_log() {
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start_calm(3);
    assert!(cluster.client().repeat(&["SET", "key", "kept"]).is_ok());
    let (leader, lost) = (cluster.leader(), cluster.follower());
    cluster.kill(lost);
    fs::remove_dir_all(cluster.log_directory(lost)).expect("the log");
    cluster.restart(lost);
    let status = wait_reply(cluster.server_at(leader), "RAFT.STATUS", "RAFT.CLUSTER JOIN");
    paste(&status, "RAFT.NODE REMOVE");
    paste(&status, "RAFT.CLUSTER JOIN");
    cluster.wait_voting(3);
    cluster.wait_converged();
    assert_eq!(cluster.local(lost, "GET key").text(), "kept");
}

/// Runs the block of `page` that contains `part` on the host of `node`, with that node's paths.
fn follow_at(cluster: &mut Cluster, node: usize, page: &str, part: &str) -> String {
    let log = cluster.log_directory(node).display().to_string();
    let script = block(page, part).replace("/var/lib/redis/raftlog", &log).replace("DIR", &log);
    let script = script.replace("<time>", "1").replace("host-1:5001", "host-1:6379");
    follow(&format!("HOST={}\n{script}", HOSTS[node]), &HOSTS, cluster)
}

#[test]
fn steps_of_a_recovery_keep_the_data_and_the_undo_can_be_repeated() {
    const PAGE: &str = "lost-majority.md";
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start(3);
    assert!(cluster.client().repeat(&["SET", "key", "kept"]).is_ok());
    cluster.wait_converged();
    let old_id = cluster.field(0, "raft_dbid");
    (0..3).for_each(|node| drop(follow_at(&mut cluster, node, PAGE, "systemctl disable")));
    // This builds the tool if the test is run without it.
    assert_eq!(tool("raftlog-tool --version").0, 0);
    let dry_run = "recover --single /var";
    assert!(follow_at(&mut cluster, 0, PAGE, dry_run).contains("the last of term"));

    // The third node is recovered by mistake. Its old log is put where a mounted directory would have it.
    let log = cluster.log_directory(2);
    assert_eq!(tool(&format!("raftlog-tool recover --single --apply {}", log.display())).0, 6);
    let mut beside = fs::read_dir(log.parent().expect("a parent")).expect("a directory").flatten();
    let kept =
        beside.find(|it| it.file_name().to_string_lossy().contains("before-recovery")).expect("the old log");
    fs::rename(kept.path(), log.join("before-recovery-1")).expect("the old log");
    for _ in 0..2 {
        follow_at(&mut cluster, 2, "raftlog-tool.md", "before-recovery");
        let said = follow_at(&mut cluster, 2, PAGE, dry_run);
        assert!(said.contains(&format!("of cluster {old_id}")), "{said}");
    }

    follow_at(&mut cluster, 0, PAGE, "sudo -u redis raftlog-tool recover --single --apply");
    cluster.server_at(0).wait_leading();
    let said = follow_at(&mut cluster, 1, PAGE, "raftlog.old");
    assert!(said.starts_with("OK"), "{said}");
    follow_at(&mut cluster, 2, PAGE, "mkdir old");
    cluster.restart(2);
    let join = format!("RAFT.CLUSTER JOIN {}", cluster.server_at(0).address());
    wait_reply(cluster.server_at(2), &join, "OK");
    cluster.wait_voting(3);
    assert_ne!(cluster.field(2, "raft_dbid"), old_id);
    assert_eq!(cluster.client().repeat(&["GET", "key"]).text(), "kept");
}

/// Runs a `raftlog-tool` command line. Returns its exit code and all that it prints.
fn tool(line: &str) -> (i32, String) {
    let output = raftlog_tool(&line.split_whitespace().skip(1).collect::<Vec<_>>());
    let said = [output.stdout, output.stderr].concat();
    (output.status.code().expect("an exit code"), String::from_utf8_lossy(&said).into())
}

/// The last command of `said` that begins with `start`.
fn advised<'s>(said: &'s str, start: &str) -> &'s str {
    let at = said.rfind(start).unwrap_or_else(|| panic!("{said} lacks {start}"));
    said[at..].split(['`', '\n']).next().expect("a command")
}

#[test]
fn advice_of_recover_and_repair_leads_from_a_damaged_log_to_a_cluster() {
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start(1);
    // Damage to the very last entry could pass for a torn write.
    let later = ["SET b behind-the-snapshot", "SET c given-up", "SET d last"];
    for line in ["SET a in-the-snapshot", "RAFT.DEBUG COMPACT"].into_iter().chain(later) {
        wait_reply(cluster.server_at(0), line, "OK");
    }
    cluster.kill(0);
    let log = cluster.log_directory(0);
    let recover = format!("raftlog-tool recover --single {}", log.display());
    flip_bit(&log, b"in-the-snapshot");
    let (code, said) = tool(&recover);
    assert!(code == 0 && said.contains("the recovery does not need this entry"), "{said}");

    flip_bit(&log, b"given-up");
    let (code, said) = tool(&recover);
    assert_eq!(code, 1, "{said}");
    let (_, said) = tool(advised(&said, "raftlog-tool repair"));
    let (code, said) = tool(&format!("{} --apply", advised(&said, "raftlog-tool repair --truncate-at")));
    assert_eq!(code, 6, "{said}");
    let (code, said) = tool(&format!("{recover} --apply"));
    assert_eq!(code, 6, "{said}");
    cluster.restart(0);
    let values = cluster.client().repeat(&["MGET", "a", "b"]);
    assert_eq!(
        values.array().iter().map(|it| it.text()).collect::<Vec<_>>(),
        ["in-the-snapshot", "behind-the-snapshot"]
    );
}

#[test]
fn copied_snapshot_is_the_dataset_of_a_plain_server() {
    let _serial = serial(seconds(120));
    let (mut cluster, home) = (Cluster::start(1), tempfile::tempdir().expect("a temporary directory"));
    for line in ["SET key older", "RAFT.DEBUG COMPACT", "SET key newest"] {
        wait_reply(cluster.server_at(0), line, "OK");
    }
    let script = block("dump.md", "snapshot-*.rdb")
        .replace("/var/lib/redis/raftlog", &cluster.log_directory(0).to_string_lossy())
        .replace("/backup/redis.rdb", &home.path().join("dump.rdb").to_string_lossy());
    wait_for("the snapshot", PATIENCE, || follow(&script, &HOSTS[..1], &mut cluster) == "OK\n");
    let mut plain = Server::start(Setup::plain().directory(home.path()));
    wait_reply(&plain, "GET key", "newest");
    shut_down(&mut plain);
    wait_reply(&plain, "GET key", "newest");
}

/// Runs a command line that names its own addresses.
fn shell(line: &str) -> Output {
    Command::new("sh").args(["-c", line]).output().expect("a shell")
}

/// Follows what `repair` advises for the damaged log of the only node. Returns the plain server that has loaded the
/// export, and all that was printed.
fn salvage(cluster: &mut Cluster) -> (Server, String) {
    let (_, said) = tool(&format!("raftlog-tool repair {}", cluster.log_directory(0).display()));
    let exported = follow(advised(&said, "mkdir"), &HOSTS[..1], cluster);
    let (_, arguments) = advised(&said, "redis-server").split_once("--port 7000 ").expect("a port");
    let plain = Setup::plain().directory(cluster.server_at(0).directory()).server_arguments(arguments);
    let plain = Server::start(plain);
    wait_reply(&plain, "INFO persistence", "\nloading:0");
    (plain, said + &exported)
}

#[test]
fn export_that_repair_prints_keeps_all_but_the_damaged_entries() {
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start(1);
    let mut client = cluster.connect(0);
    wait_reply(cluster.server_at(0), "SET a in-the-snapshot", "OK");
    wait_reply(cluster.server_at(0), "RAFT.DEBUG COMPACT", "OK");
    // The first time to live of `b` is over when the export is loaded.
    let lines = "MULTI; SET b prolonged PX 200; PERSIST b; EXEC; SELECT 1; SET c other-database; SELECT 0; \
                 SET x first-damage; SET d between; SET y second-damage; SET e last";
    lines.split("; ").for_each(|line| assert!(!client.run(line).is_error(""), "{line}"));
    cluster.kill(0);
    std::thread::sleep(std::time::Duration::from_millis(200));
    let log = cluster.log_directory(0);
    for marker in ["in-the-snapshot", "first-damage", "second-damage"] {
        flip_bit(&log, marker.as_bytes());
    }
    let (plain, said) = salvage(&mut cluster);
    let mut client = plain.connect();
    let values = client.run("MGET a b x d y e").text();
    assert_eq!(values, "in-the-snapshot prolonged (nil) between (nil) last", "{said}");
    assert!(client.run("SELECT 1").is_ok());
    assert_eq!(client.run("GET c").text(), "other-database");
}

#[test]
fn export_that_repair_prints_begins_with_the_snapshot_if_the_very_next_entry_is_damaged() {
    let _serial = serial(seconds(300));
    // An entry of the node's own may get between the snapshot and the write, and then the export has another form.
    wait_for("a damaged entry directly behind the snapshot", PATIENCE, || {
        let mut cluster = Cluster::start(1);
        let later = ["SET x the-damage", "SET b behind-it"];
        for line in ["SET a in-the-snapshot", "RAFT.DEBUG COMPACT"].into_iter().chain(later) {
            wait_reply(cluster.server_at(0), line, "OK");
        }
        cluster.kill(0);
        flip_bit(&cluster.log_directory(0), b"the-damage");
        let (plain, said) = salvage(&mut cluster);
        assert_eq!(plain.connect().run("MGET a x b").text(), "in-the-snapshot (nil) behind-it", "{said}");
        said.contains("(cat ")
    });
}

#[test]
fn both_ways_that_export_advises_for_a_purged_log_rebuild_the_dataset() {
    let _serial = serial(seconds(300));
    let module_arguments = vec!["log-segment-size=64kb".into()];
    let mut cluster = Cluster::start_with(&Options { size: 1, module_arguments, ..Options::default() });
    assert_eq!(cluster.client().repeat(&["RPUSH", "list", "purged"]).integer(), 1);
    wait_for("a purge", PATIENCE, || {
        assert!(cluster.client().repeat(&["SET", "filler", &cluster::load::noise(0, 50_000)]).is_ok());
        wait_reply(cluster.server_at(0), "RAFT.DEBUG COMPACT", "OK");
        cluster.number(0, "raft_log_entries") < cluster.number(0, "raft_current_index")
    });
    assert_eq!(cluster.connect(0).run("RPUSH list later").integer(), 2);
    cluster.kill(0);
    let log = cluster.log_directory(0).display().to_string();
    let (_, said) = tool(&format!("raftlog-tool export --all {log}"));
    let between = |start: &str, end: &str| {
        let found = said.split_once(start).and_then(|(_, rest)| rest.split_once(end));
        found.unwrap_or_else(|| panic!("{said} lacks {start}")).0
    };
    let [by_base, by_dump] = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));

    let file = by_base.path().join("appendonly.aof");
    let export =
        format!("raftlog-tool export --all {} {log} > {}", between("Add ", " to begin"), file.display());
    follow(&export, &HOSTS[..1], &mut cluster);
    let based = Server::start(Setup::plain().directory(by_base.path()).server_arguments("--appendonly yes"));

    fs::copy(between("a copy of ", " as its"), by_dump.path().join("dump.rdb")).expect("the snapshot");
    let mut copied = Server::start(Setup::plain().directory(by_dump.path()));
    wait_reply(&copied, "LLEN list", "1");
    let export = format!("{} | redis-cli --pipe", advised(&said, "raftlog-tool export --from"));
    follow(&export, &HOSTS[..1], &mut vec![&mut copied]);

    for plain in [based, copied] {
        wait_reply(&plain, "INFO persistence", "\nloading:0");
        assert_eq!(plain.connect().run("LRANGE list 0 -1").text(), "purged later", "{said}");
    }
}

#[test]
fn recovered_copies_reach_their_hosts_and_overwrite_no_log() {
    const PAGE: &str = "lost-majority.md";
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start(3);
    assert!(cluster.client().repeat(&["SET", "key", "kept"]).is_ok());
    cluster.wait_converged();
    let mut recover = block(PAGE, "--members").replace("'7 ", &format!("'{} ", cluster.id(0)));
    for (node, host) in HOSTS.iter().enumerate() {
        let port = cluster.port(node);
        for (shown, real) in [(5001 + node, port), (15001 + node, peer_port(port))] {
            recover = recover.replace(&format!("{host}:{shown}"), &format!("127.0.0.1:{real}"));
        }
        cluster.kill(node);
    }
    // The second host has lost its disk, and its supervisor has started an empty server. The third still has its log.
    fs::remove_dir_all(cluster.log_directory(1)).expect("the log");
    cluster.restart(1);
    assert_eq!(tool("raftlog-tool --version").0, 0);
    let said = follow(&recover.replace("/tmp/", "./"), &HOSTS, &mut cluster);
    let ids = [1, 2].map(|node| {
        let place = format!(" at {},", cluster.server_at(node).address());
        let id = said.lines().find_map(|line| Some(line.strip_prefix("new: voter ")?.split_once(&place)?.0));
        id.unwrap_or_else(|| panic!("{said} lacks {place}"))
    });

    let send = block(PAGE, "rsync").replace("send 7654321", &format!("send {}", ids[1]));
    let meta = cluster.log_directory(2).join("META");
    let old = fs::read(&meta).expect("the old log");
    let said = follow(&send.replace("send 1234567", &format!("send {}", ids[0])), &HOSTS, &mut cluster);
    assert!(fs::read(&meta).expect("the old log") == old && said.starts_with("host-3 did not"), "{said}");
    fs::rename(cluster.log_directory(2), cluster.log_directory(2).with_extension("old"))
        .expect("the old log");
    assert_eq!(follow(&send.replace("send 1234567 host-2 &&", ""), &HOSTS, &mut cluster), "");
    assert_eq!(cluster.running().len(), 3);
    cluster.wait_voting(3);
    assert_eq!([1, 2].map(|node| cluster.id(node).to_string()), ids);
    assert_eq!(cluster.client().repeat(&["GET", "key"]).text(), "kept");
    assert!(!cluster.log_directory(0).with_extension("recovered").exists());
}

/// Starts a server whose files in `home` load the module, with these further `settings`.
fn start_configured(home: &Path, settings: &str) -> Server {
    let mut setup = Setup::plain().directory(home);
    let (main, included) = (home.join("redis.conf"), home.join("raft.conf"));
    let module = format!("loadmodule {}\nraft.addr 127.0.0.1:{}\n", module_library().display(), setup.port);
    fs::write(&included, module + settings).expect("a file");
    fs::write(&main, format!("include {}\n", included.display())).expect("a file");
    setup.arguments.insert(0, main.display().to_string());
    Server::start(setup)
}

/// Follows the manual's steps that remove the module. The `backup` must have the value `kept` at `key`.
fn assert_becomes_plain(mut server: Server, backup: &str) {
    const PAGE: &str = "remove-module.md";
    for part in ["sed -i", "cp BACKUP"] {
        assert_eq!(
            follow(&block(PAGE, part).replace("BACKUP", backup), &HOSTS[..1], &mut vec![&mut server]),
            ""
        );
    }
    assert!(server.connect().run("RAFT.HEALTH").is_error("ERR unknown command"));
    assert_eq!(server.connect().run("SET later saved").text(), "OK");
    let restart = |server: &mut Server| {
        follow("systemctl restart redis-server", &HOSTS[..1], &mut vec![&mut *server]);
        assert_eq!(server.connect().run("MGET key later").text(), "kept saved");
    };
    restart(&mut server);
    assert_eq!(follow(&block(PAGE, "appendonly yes"), &HOSTS[..1], &mut vec![&mut server]), "OK\nOK\n");
    wait_for("the append-only file", PATIENCE, || {
        let info = server.connect().run("INFO persistence").text();
        info.contains("aof_rewrite_in_progress:0") && info.contains("aof_rewrite_scheduled:0")
    });
    restart(&mut server);
}

#[test]
fn follower_becomes_a_plain_server_that_takes_writes_and_saves_them() {
    let _serial = serial(seconds(300));
    let [home, backups] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let module_arguments = vec![format!("backup-dir={}", backups.path().display())];
    let mut cluster = Cluster::start_with(&Options { size: 1, module_arguments, ..Options::default() });
    cluster.calm();
    let server = start_configured(home.path(), "");
    wait_reply(&server, &format!("RAFT.CLUSTER JOIN {}", cluster.server_at(0).address()), "OK");
    cluster.wait_voting(2);
    assert!(cluster.client().repeat(&["SET", "key", "kept"]).is_ok());
    wait_reply(&server, "INFO replication", "master_link_status:up");
    wait_reply(&server, "CONFIG REWRITE", "OK");

    let backup = back_up(cluster.server_at(0));
    wait_reply(cluster.server_at(0), &format!("RAFT.NODE REMOVE {}", server.address()), "OK");
    assert_becomes_plain(server, &backup);
}

#[test]
fn last_node_becomes_a_plain_server_that_takes_writes_and_saves_them() {
    let _serial = serial(seconds(300));
    let [home, backups] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let server = start_configured(home.path(), &format!("raft.backup-dir {}\n", backups.path().display()));
    for line in ["RAFT.CLUSTER INIT", "SET key kept", "CONFIG REWRITE"] {
        wait_reply(&server, line, "OK");
    }
    let backup = back_up(&server);
    assert_becomes_plain(server, &backup);
}

#[test]
fn migrate_brings_a_key_into_the_cluster_or_leaves_it_at_its_server() {
    let _serial = serial(seconds(300));
    let module_arguments = vec!["follower-proxy=yes".into()];
    let mut cluster = Cluster::start_with(&Options { size: 2, module_arguments, ..Options::default() });
    cluster.calm();
    let (leader, follower) = (cluster.serving_leader(), cluster.follower());
    let (gateway, old) = (start_gateway(cluster.server_at(leader)), Server::start(Setup::plain()));
    let migrate = |port: u16, key: &str| {
        assert!(old.connect().run(&format!("SET {key} moved EX 100000")).is_ok());
        old.connect().run(&format!("MIGRATE 127.0.0.1 {port} {key} 0 60000"))
    };
    for (port, key) in [(cluster.port(leader), "a"), (cluster.port(follower), "b"), (gateway.port(), "c")] {
        assert_eq!(migrate(port, key).text(), "OK", "{key}");
        assert_eq!(cluster.client().repeat(&["GET", key]).text(), "moved");
        assert!(cluster.client().repeat(&["TTL", key]).integer() > 0);
    }
    assert!(migrate(cluster.port(leader), "a").text().contains("BUSYKEY"));
    wait_reply(cluster.server_at(follower), "CONFIG SET raft.follower-proxy no", "OK");
    assert!(migrate(cluster.port(follower), "d").text().contains("MOVED"));
    assert_eq!(old.connect().run("MGET a b c d").text(), "moved (nil) (nil) moved");
}

#[test]
fn cluster_call_changes_a_setting_at_every_node_of_every_group() {
    let _serial = serial(seconds(300));
    let mut deployment = Deployment::of([2, 1].map(Cluster::start_calm).into());
    wait_for("all nodes to be listed", PATIENCE, || {
        deployment.groups[0].connect(0).run("CLUSTER NODES").text().lines().count() == 3
    });
    let said = follow(&block("moves.md", "--cluster call"), &["a1"], &mut deployment.groups[0]);
    for (group, node) in [(0, 0), (0, 1), (1, 0)] {
        let setting = deployment.groups[group].connect(node).run("CONFIG GET notify-keyspace-events");
        assert_eq!(setting.array()[1].text(), "xE", "{said}");
    }
}

#[test]
fn printed_commands_resume_a_stopped_process_and_test_its_peer_port() {
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start(3);
    let leader = cluster.serving_leader();
    let absent = (leader + 1) % 3;
    cluster.server(absent).pause();
    let status = wait_reply(cluster.server_at(leader), "RAFT.STATUS", "(kill -CONT)").join(" ");
    let resume = advised(&status, "kill -").split(')').next().expect("a command");
    let pid = cluster.server_at(absent).pid().expect("a process");
    assert!(shell(&format!("{resume} {pid}")).status.success());
    wait_reply(cluster.server_at(leader), "RAFT.STATUS", "Healthy: 3 voters");

    cluster.kill(absent);
    let status = wait_reply(cluster.server_at(leader), "RAFT.STATUS", "Nothing accepts connections at");
    let port = peer_port(cluster.port(absent)).to_string();
    let printed = status.iter().find(|line| line.ends_with(&format!("{port} PING"))).expect("a PING");
    let documented = advised(&page("security.md"), "redis-cli -p 16379").replace("16379", &port);
    let answers = || [printed, &documented].map(|line| shell(line).stdout == b"PONG\n");
    assert_eq!(answers(), [false; 2]);
    cluster.restart(absent);
    wait_for("the peer port", PATIENCE, || answers() == [true; 2]);
    wait_reply(cluster.server_at(leader), "RAFT.STATUS", "Healthy: 3 voters");
}

/// Runs the job of the manual's crontab as cron does, for a user with this `home`. That directory also stands for
/// `/usr/local/bin`, and gets the `script` that the job calls.
fn run_cron_job(script: &str, home: &Path) -> Output {
    let program = home.join("copy-redis-backups");
    fs::write(&program, script.replace("\n    ", "\n").trim_start()).expect("the script");
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("the script's mode");

    let crontab = block("copy-backups.md", "/etc/cron.d/");
    let job = crontab.lines().map(str::trim).find(|line| !line.starts_with('#')).expect("a job");
    let user = job.split_whitespace().nth(5);
    assert_eq!(user, Some("redis"), "five times must precede the only user who can read the backups");
    let command = job.split_once("redis").expect("a command").1;
    // Cron ends the command at the first `%` that has no backslash.
    let command = command.replace("\\%", "\0").split('%').next().expect("a command").replace('\0', "%");
    let mut sh = Command::new("/bin/sh");
    sh.args(["-c", &command.replace("/usr/local/bin", &home.to_string_lossy())]).current_dir(home);
    sh.env_clear().envs([("SHELL", "/bin/sh"), ("PATH", "/usr/bin:/bin"), ("LOGNAME", "redis")]);
    sh.env("HOME", home).output().expect("a shell")
}

#[test]
fn copy_of_the_backups_outlives_an_empty_machine_and_restores_the_cluster() {
    let _serial = serial(seconds(300));
    let [backups, empty, vault, mirror, home] =
        [(); 5].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let module_arguments = vec![format!("backup-dir={}", backups.path().display())];
    let mut cluster = Cluster::start_with(&Options { size: 1, module_arguments, ..Options::default() });
    let by_rclone = block("copy-backups.md", "rclone sync");
    let by_rsync = by_rclone.replace("rclone sync", "#").replace("# or: ", "");
    let by_rsync = by_rsync.replace("vault:", &format!("{}/", mirror.path().display()));
    let remote = format!("[vault]\ntype = alias\nremote = {}\n", vault.path().display());
    fs::write(home.path().join(".rclone.conf"), remote).expect("rclone's configuration");
    let copy = |script: &str, directory: &Path| {
        let script = script.replace("/var/lib/redis-backups", &directory.to_string_lossy());
        let output = run_cron_job(&script, home.path());
        print!("{}", String::from_utf8_lossy(&output.stderr));
        output.status.success()
    };
    for value in ["older", "newest"] {
        assert!(cluster.client().repeat(&["SET", "key", value]).is_ok());
        back_up(cluster.server_at(0));
        for script in [&by_rclone, &by_rsync] {
            wait_for(script, PATIENCE, || copy(script, backups.path()));
        }
    }
    wait_reply(cluster.server_at(0), "RAFT.BACKUP LIST", " copied ");
    cluster.kill(0);

    for (script, target) in [(&by_rclone, &vault), (&by_rsync, &mirror)] {
        assert!(!copy(script, empty.path()) && !empty.path().join("copy.status").exists());
        let (new, copied) = (Server::start(Setup::with_module()), target.path().join("redis/node-1"));
        wait_reply(&new, &format!("RAFT.CLUSTER INIT FROM {}", copied.display()), "OK");
        wait_reply(&new, "GET key", "newest");
    }
}
