//! Configuration files as people write them: units, comments, several lines of seeds.

use cluster::{PATIENCE, Server, Setup, module_library, seconds, serial, wait_for};
use std::fs;
use tempfile::TempDir;

/// A server's directory with its `redis.conf`.
struct Home {
    directory: TempDir,
    setup: Setup,
}

impl Home {
    fn new() -> Home {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let arguments = vec![directory.path().join("redis.conf").display().to_string()];
        let setup = Setup { arguments, ..Setup::plain() }.directory(directory.path());
        Home { directory, setup }
    }

    /// Writes the file. `lines` continues its `loadmodule`, which is line 3.
    fn with(&self, lines: &str) -> Setup {
        let (port, library) = (self.setup.port, module_library());
        let module = format!("loadmodule {} log-segment-size=1mb", library.display());
        fs::write(&self.setup.arguments[0], format!("port {port}\nbind 127.0.0.1\n{module}{lines}\n"))
            .unwrap();
        self.setup.clone()
    }
}

fn get(server: &Server, name: &str) -> String {
    server.connect().run(&format!("CONFIG GET raft.{name}")).array()[1].text()
}

fn assert_refused(setup: Setup, reason: &str) {
    let mut server = Server::spawn(setup);
    assert_eq!(server.wait_exit(), Some(1));
    assert!(server.log_text().contains(reason), "no line says {reason}");
}

#[test]
fn times_and_sizes_take_units_and_are_shown_and_saved_as_numbers() {
    let _serial = serial(seconds(60));
    let home = Home::new();
    let lines = " join-timeout=2m once-max-size=1Gi\nraft.election-timeout 1.5s\nraft.log-keep-size 1.5gb\n\
                 raft.digest-interval 2 hours\nraft.leader-wait-ms 15";
    let mut server = Server::start(home.with(lines).server_arguments("--raft.transfer-timeout 3s"));
    let mut connection = server.connect();
    assert!(connection.run("CONFIG SET raft.disk-stall-limit 1m raft.log-max-file-size 10Gi").is_ok());
    assert!(connection.run("CONFIG SET raft.log-segment-size 1MiB").is_ok(), "it is read at load, and stays");
    assert!(connection.run("CONFIG SET raft.log-segment-size 2MiB").text().contains("immutable"));
    let refusal = connection.run("CONFIG SET raft.disk-stall-limit 5s raft.digest-interval 500ms").text();
    assert!(refusal.contains("'500ms' is not allowed (only whole seconds count)"), "{refusal}");
    assert!(server.log_text().contains("raft.leader-wait-ms is 15 milliseconds"));

    assert!(connection.run("CONFIG REWRITE").is_ok());
    let saved = fs::read_to_string(&home.setup.arguments[0]).unwrap();
    for line in
        ["election-timeout 1500", "log-keep-size 1536mb", "log-max-file-size 10gb", "digest-interval 7200"]
    {
        assert!(saved.contains(&format!("\nraft.{line}\n")), "{line}: {saved}");
    }
    assert!(!saved.contains("raft.request-timeout"), "a default is not saved: {saved}");
    for _ in 0..2 {
        for (name, number) in [
            ("join-timeout", 120_000u64),
            ("once-max-size", 1 << 30),
            ("election-timeout", 1500),
            ("log-keep-size", 3 << 29),
            ("digest-interval", 7200),
            ("leader-wait-ms", 15),
            ("transfer-timeout", 3000),
            ("disk-stall-limit", 60_000),
            ("log-max-file-size", 10 << 30),
        ] {
            assert_eq!(get(&server, name), number.to_string(), "{name}");
        }
        server.kill();
        server.restart();
    }
}

#[test]
fn a_mistake_is_refused_with_its_cause() {
    let _serial = serial(seconds(90));
    let home = Home::new();
    let seeds: String = (1..9).map(|node| format!("node-{node}.invalid:6379,")).collect();
    for (lines, reason) in [
        ("\nraft.log-filename log # fast", "redis.conf:4: raft.log-filename is 'log # fast': a comment must"),
        (
            "\nraft.log-fsync yes # always",
            "redis.conf:4: log-fsync: 'yes # always' is not allowed (a comment must",
        ),
        ("\nraft.ignored-commands dbsize # not set", "'#' is no command of this server: a comment must"),
        (" ignored-commands=dbsize,scna", "'scna' is no command of this server"),
        (" # the module", "module argument 2 begins with #"),
        ("\nraft.log-keep-size 1,5gb", "redis.conf:4: log-keep-size: '1,5gb' is not allowed (a comma"),
        (&format!("\nraft.seeds {seeds}node-9.invalid"), "'node-9.invalid' is not allowed (no port"),
        ("\n\u{feff}raft.bootstrap 0", "redis.conf:4: the server takes the byte order mark"),
    ] {
        assert_refused(home.with(lines), reason);
    }
}

/// Release 0.2 took the comments for parts of the values.
#[test]
fn a_member_starts_despite_comments_and_ignores_no_command_of_them() {
    let _serial = serial(seconds(60));
    let home = Home::new();
    let mut server = Server::start(home.with("\nraft.log-filename \"log # fast\""));
    assert!(server.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    server.wait_leading();
    assert!(server.connect().run("SET k v").is_ok());
    server.kill();
    let server =
        Server::start(home.with("\nraft.log-filename log # fast\nraft.ignored-commands dbsize # not get"));
    wait_for("the data", PATIENCE, || server.connect().run("GET k").text() == "v");
    for said in ["raft.log-filename is 'log # fast'", "'#' is no command", "writes by DBSIZE are outside"] {
        assert!(server.log_text().contains(said), "{said}");
    }
    // An ignored command would be in no batch.
    let batches = || {
        server.field("raft_released_batches").parse::<u64>().unwrap()
            + server.field("raft_immediate_batches").parse::<u64>().unwrap()
    };
    let before = batches();
    assert_eq!(server.connect().run("GET k").text(), "v");
    wait_for("the read to pass the gate", PATIENCE, || batches() > before);

    let mut connection = server.connect();
    assert!(connection.run("CONFIG SET raft.leader-wait-ms 2s").is_ok(), "other settings can be changed");
    assert!(connection.run("CONFIG SET raft.ignored-commands scna").text().contains("'scna' is no command"));
    assert!(connection.run("CONFIG SET raft.ignored-commands scan raft.election-timeout 3").is_error("ERR"));
    assert_eq!(get(&server, "ignored-commands"), "dbsize # not get");
    assert!(connection.run("CONFIG SET raft.ignored-commands scan,object|freq").is_ok());
    assert!(server.log_text().contains("writes by SCAN, OBJECT|FREQ are outside"));
}

/// `CONFIG REWRITE` saves that line while a node copies a live server.
#[test]
fn a_member_starts_despite_the_master_of_its_import() {
    let _serial = serial(seconds(60));
    let (home, source) = (Home::new(), Server::start(Setup::plain()));
    let mut server = Server::start(home.with(""));
    assert!(server.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    server.wait_leading();
    assert!(server.connect().run("SET k v").is_ok());
    server.kill();
    let server = Server::start(home.with(&format!("\nreplicaof 127.0.0.1 {}", source.port())));
    wait_for("the data", PATIENCE, || server.connect().run("GET k").text() == "v");
    assert!(server.log_text().contains("is ignored, as this node has a log"));
}

#[test]
fn lines_of_seeds_add_up_and_a_saved_change_replaces_them() {
    let _serial = serial(seconds(60));
    let home = Home::new();
    let seeds = [(); 3].map(|()| format!("127.0.0.1:{}", cluster::free_port()));
    let lines = seeds.each_ref().map(|seed| format!("raft.seeds {seed}\r\n")).concat();
    fs::write(home.directory.path().join("raft.conf"), lines + "raft.bootstrap 2\r\n").unwrap();
    let mut server = Server::start(home.with("\ninclude raft.conf"));
    assert_eq!(get(&server, "seeds"), seeds.join(","));
    let fewer = seeds[..2].join(",");
    assert!(server.connect().run(&format!("CONFIG SET raft.seeds {fewer}")).is_ok());
    assert!(server.connect().run("CONFIG REWRITE").is_ok());
    server.kill();
    server.restart();
    assert_eq!(get(&server, "seeds"), fewer);
}

#[test]
fn a_rewrite_keeps_the_included_password_and_later_edits_count() {
    let _serial = serial(seconds(90));
    let (home, member) = (Home::new(), Server::start(Setup::with_module()));
    assert!(member.connect().run("ACL SETUSER joiner on >pw -@all +raft.node").is_ok());
    assert!(member.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    let included = home.directory.path().join("raft.conf");
    let write = |memory: &str, wait: &str| {
        let own = "raft.cluster-user joiner\nraft.cluster-password pw\nraft.read-lease yes";
        fs::write(&included, format!("{own}\nmaxmemory {memory}\nraft.leader-wait-ms {wait}\n")).unwrap();
    };
    write("1024mb", "2s");
    let mut server = Server::start(home.with("\ninclude raft.conf"));
    assert!(server.connect().run("CONFIG SET raft.read-lease no").is_ok());
    for _ in 0..2 {
        assert!(server.connect().run("CONFIG REWRITE").is_ok());
    }
    server.kill();
    write("2gb", "3s");
    server.restart();
    assert_eq!([get(&server, "leader-wait-ms"), get(&server, "read-lease")], ["3000", "no"]);
    assert_eq!(server.connect().run("CONFIG GET maxmemory").array()[1].text(), (2u64 << 30).to_string());
    assert!(server.log_text().contains("raft.conf:3: this raft.read-lease does not count"));
    assert!(server.connect().run(&format!("RAFT.CLUSTER JOIN {}", member.address())).is_ok());
}

#[test]
fn a_password_file_is_read_at_each_use() {
    let _serial = serial(seconds(90));
    let (home, member) = (Home::new(), Server::start(Setup::with_module()));
    assert!(member.connect().run("ACL SETUSER joiner on >new -@all +raft.node").is_ok());
    assert!(member.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    let setup = home.with("\nraft.cluster-user joiner\nraft.cluster-password-file password");
    assert_refused(setup.clone(), "cannot use raft.cluster-password-file password: No such file");
    let file = home.directory.path().join("password");
    fs::write(&file, "old\n").unwrap();
    let server = Server::start(setup);
    let run = |line: &str| server.connect().run(line).text();
    assert!(run("CONFIG SET raft.cluster-password-file none").contains("No such file"));
    assert!(run("CONFIG SET raft.cluster-password pw").contains("exclude each other"));
    let join = format!("RAFT.CLUSTER JOIN {}", member.address());
    assert!(run(&join).contains("WRONGPASS"));
    fs::write(&file, "").unwrap();
    assert!(run(&join).ends_with("password: it is empty"));
    fs::write(&file, "\u{feff}new\r\n").unwrap();
    assert_eq!(run(&join), "OK");
}
