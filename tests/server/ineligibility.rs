//! Leadership and nodes that could not serve, and what else only a new connection or a restart would show.

use cluster::{Cluster, Connection, PATIENCE, Server, Setup, holds_within, seconds, serial, wait_for};

fn wait_for_ineligibility(cluster: &Cluster, seen_at: usize, word: &str) {
    let shows = |port| {
        let mut cli = std::process::Command::new("redis-cli");
        let output = cli.args(["-p", &format!("{port}"), "--json", "RAFT.STATUS", "MAP"]).output();
        let map = String::from_utf8(output.expect("redis-cli").stdout).expect("text");
        match word {
            "" => map.matches(r#""obstacle":null"#).count() == cluster.size(),
            _ => map.contains(&format!(r#""obstacle":"{word}""#)),
        }
    };
    wait_for(&format!("the obstacle {word:?}"), PATIENCE, || shows(cluster.port(seen_at)));
}

fn set(connection: &mut Connection, line: &str) {
    let reply = connection.run(line);
    assert!(reply.is_ok(), "{line}: {reply}");
}

/// Sets the soft limit of the process's descriptors, and returns the former one.
fn limit_descriptors(pid: i32, limit: u64) -> u64 {
    let mut former = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: each call reads or writes one structure of this function.
    unsafe {
        assert_eq!(libc::prlimit(pid, libc::RLIMIT_NOFILE, std::ptr::null(), &mut former), 0);
        let new = libc::rlimit { rlim_cur: limit, ..former };
        assert_eq!(libc::prlimit(pid, libc::RLIMIT_NOFILE, &new, std::ptr::null_mut()), 0);
    }
    former.rlim_cur
}

#[test]
fn transfer_to_a_node_that_could_not_serve_is_refused_with_the_reason() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.serving_leader(), cluster.follower());
    let (mut admin, request) =
        (cluster.connect(follower), format!("RAFT.TRANSFER_LEADER {}", cluster.id(follower)));
    let assert_refused = |word: &str| {
        wait_for_ineligibility(&cluster, leader, word);
        let refusal = cluster.connect(leader).run(&request).text();
        assert!(refusal.contains("could not serve") && refusal.contains(word), "{refusal}");
    };
    for (word, cause, cure) in [
        ("maxclients", "CONFIG SET maxclients 2", "CONFIG SET maxclients 100"),
        ("maxmemory", "CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"),
    ] {
        set(&mut admin, cause);
        assert_refused(word);
        set(&mut admin, cure);
    }
    let pid = cluster.server_at(follower).pid().expect("it runs");
    let open = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("descriptors").count();
    let former = limit_descriptors(pid, open as u64 + 8);
    assert_refused("descriptors");
    limit_descriptors(pid, former);
    wait_for_ineligibility(&cluster, leader, "");
    cluster.transfer(follower);
}

#[test]
fn status_names_the_lack_of_descriptors_that_keeps_the_followers_from_taking_over() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.serving_leader();
    let followers: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    let mut admins = Vec::from_iter(followers.iter().map(|node| cluster.connect(*node)));
    admins.iter_mut().for_each(|admin| drop(admin.run("PING")));
    let status = |admin: &mut cluster::Connection| {
        admin.run("RAFT.STATUS").text().split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let mut says = |words: &str| status(&mut admins[0]).contains(words);
    wait_for("a sound cluster", PATIENCE, || says("Healthy"));
    for follower in &followers {
        limit_descriptors(cluster.server_at(*follower).pid().expect("it runs"), 8);
    }
    wait_for("the notes", PATIENCE, || {
        followers.iter().all(|node| says(&format!("{} has run out of file descriptors", cluster.port(*node))))
    });
    // The two hand leadership to each other, and each seems to load while it leads.
    for admin in &mut admins {
        set(admin, "CONFIG SET raft.election-timeout 500");
    }
    cluster.server(leader).kill();
    let mut last = String::new();
    wait_for("a leader that does not get ready", PATIENCE, || {
        last = status(&mut admins[0]);
        last.contains("UNHEALTHY") && last.contains(" loading ")
    });
    let is_named =
        |node: &usize| last.contains(&format!("{} has run out of file descriptors", cluster.port(*node)));
    assert!(followers.iter().all(is_named) && last.contains("LimitNOFILE"), "{last}");
}

#[test]
fn full_preferred_node_gets_leadership_neither_by_priority_nor_at_a_shutdown() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let (leader, full) = (cluster.serving_leader(), cluster.follower());
    let third = 3 - leader - full;
    let mut admin = cluster.connect(full);
    set(&mut admin, "CONFIG SET maxclients 2 raft.priority 5");
    let mut has_led = || admin.run("RAFT.HEALTH LEADER").text() == "leader";
    assert!(!holds_within(seconds(7), &mut has_led), "a fit node would lead after 5 s");
    cluster.server(leader).terminate();
    wait_for("a successor", PATIENCE, || {
        assert!(!has_led());
        cluster.connect(third).run("SET key value").is_ok()
    });
    set(&mut admin, "CONFIG SET maxclients 100");
}

#[test]
fn missing_password_file_is_a_restart_risk() {
    let _serial = serial(seconds(60));
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("password");
    std::fs::write(&file, "secret").expect("written");
    let server = Server::start(
        Setup::with_module().module_argument(&format!("cluster-password-file={}", file.display())),
    );
    std::fs::remove_file(&file).expect("removed");
    wait_for("the hazard", PATIENCE, || server.field("raft_hazard").contains("raft.cluster-password-file"));
    std::fs::write(&file, "secret").expect("written");
    wait_for("its end", PATIENCE, || server.field("raft_hazard").is_empty());
}
