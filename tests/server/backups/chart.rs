//! The scripts of the Helm chart, with their paths moved and a stand-in for the API server. `scripts/checks/kubernetes.sh`
//! installs the chart itself.

use super::back_up;
use crate::groups::points::take_point;
use crate::manual::block;
use cluster::damage::raftlog_tool;
use cluster::{Deployment, Options, PATIENCE, Server, Setup, seconds, serial, wait_for};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use tempfile::TempDir;

/// Keeps the record in a file of patches, and knows a StatefulSet of three pods.
const CURL: &str = r#"#!/bin/bash
case $* in
*PATCH*) while [ "$1" != --data ]; do shift; done; echo "$2" >>"$RECORD" ;;
*configmaps*) jq -s '{data: map(.data) | add}' "$RECORD" ;;
*) echo '{"spec": {"replicas": 3}} {"code": 404}' ;;
esac
"#;

struct Release(TempDir);

impl Release {
    fn new() -> Release {
        let release = Release(tempfile::tempdir().unwrap());
        let files = [("bin/curl", CURL), ("record", ""), ("account/token", ""), ("etc/raft/node.conf", "")];
        files.iter().for_each(|(name, text)| release.put(name, text));
        fs::set_permissions(release.path("bin/curl"), fs::Permissions::from_mode(0o755)).unwrap();
        release.put("etc/raft/restore-from", "backups");
        let store = format!("[store]\ntype = alias\nremote = {}\n", release.path("store").display());
        release.put("etc/rclone/rclone.conf", store);
        assert!(raftlog_tool(&["--version"]).status.success());
        release
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn put(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), bytes).unwrap();
    }

    /// Runs `script` after the chart's library in pod `number`, whose volumes are below the directory of that name.
    fn bash(&self, number: usize, script: &str) -> Command {
        let (home, pod) = (self.0.path().display(), self.path(&number.to_string()));
        ["run", "data", "backups"].iter().for_each(|name| fs::create_dir_all(pod.join(name)).unwrap());
        let script = (chart_script("lib.sh") + &script.replace(". /raft/lib.sh", ""))
            .replace("\"${COPY_LIBRARY:-/raft/store.sh}\"", "/raft/store.sh")
            .replace(". /raft/store.sh", &chart_script("store.sh"))
            .replace("/tmp/copier", &format!("{}/copier", pod.display()))
            .replace("/etc/rclone", &format!("{home}/etc/rclone"))
            .replace("/backups/", &format!("{}/backups/", pod.display()))
            .replace("/var/run/secrets/kubernetes.io/serviceaccount", &format!("{home}/account"))
            .replace("/etc/raft", &format!("{home}/etc/raft"))
            .replace("/run/raft", &format!("{}/run", pod.display()))
            .replace("/data/", &format!("{}/data/", pod.display()));
        let path = format!("{home}/bin:{}", cluster::built::search_path());
        let mut bash = Command::new("timeout");
        bash.args(["120", "bash", "-c", &script])
            .current_dir(pod)
            .env("PATH", path)
            .env("RECORD", self.path("record"));
        bash.envs([
            ("NAME", "redis"),
            ("DOMAIN", "local"),
            ("NAMESPACE", "default"),
            ("POD", &format!("redis-{number}")),
        ]);
        bash.envs([("KUBERNETES_SERVICE_HOST", "localhost"), ("KUBERNETES_SERVICE_PORT", "0")]);
        bash
    }

    /// Gives a pod the recorded backups of release 0.3.0, but for the files whose names begin with `lost`.
    fn give_backups(&self, number: usize, lost: &str) {
        let list = |path: &Path| fs::read_dir(path).unwrap().map(|file| file.unwrap());
        let folder = list(&repository().join("tests/fixtures/released/0.3.0/backups")).next().unwrap();
        for file in list(&folder.path()).filter(|file| !file.file_name().to_str().unwrap().starts_with(lost))
        {
            let name =
                format!("{number}/backups/{}/{}", folder.file_name().display(), file.file_name().display());
            self.put(&name, fs::read(file.path()).unwrap());
        }
    }

    /// Runs one round of a pod's copier, with a local directory as the store. Returns the contents of `copy.status`.
    fn copy(&self, number: usize, to: &str) -> String {
        let mut copier = self.bash(number, &format!("set -- --once\n{}", chart_script("copier")));
        copier.envs([("COPY_TO", to), ("COPY_VOLUME", &format!("redis-{number}")), ("COPY_INTERVAL", "60")]);
        println!("{:?}", copier.envs([("COPY_MAX_LAG", "900"), ("COPY_RETENTION", "604800")]).output());
        fs::read_to_string(self.path(&format!("{number}/backups/copy.status"))).unwrap()
    }

    /// Runs the init containers of all three pods. Returns what each did, and the pods that have restored a dump.
    fn prepare(&self, until: &str) -> (Vec<Output>, Vec<usize>) {
        self.put("etc/raft/restore-until", until);
        let start = |pod| {
            self.bash(pod, &chart_script("prepare")).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
        };
        let outputs = [0, 1, 2].map(start).map(|child| child.unwrap().wait_with_output().unwrap());
        (outputs.into(), (0..3).filter(|pod| self.path(&format!("{pod}/data/restored")).exists()).collect())
    }
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn chart_script(name: &str) -> String {
    fs::read_to_string(repository().join("packaging/chart/scripts").join(name)).unwrap()
}

const FOLDER: &str = "raft-3e31c87e4718c5c722774b22b4cd1f1f-81870ca4";
const MIDDLE_FILE: &str = "log-00000000000000000018";
const LAST_FILE: &str = "log-00000000000000000026";

#[test]
fn pod_with_the_newest_whole_backups_restores_and_founds() {
    let release = Release::new();
    [LAST_FILE, MIDDLE_FILE, "none"]
        .iter()
        .enumerate()
        .for_each(|(pod, lost)| release.give_backups(pod, lost));
    let (outputs, restored) = release.prepare("");
    assert!(outputs.iter().all(|output| output.status.success()) && restored == [2], "{outputs:?}");
    assert_eq!(release.bash(0, "read_record && echo $founder").output().unwrap().stdout, b"redis-2\n");
    let plain = Server::start(Setup::plain().directory(&release.path("2/data")));
    wait_for("all writes", PATIENCE, || plain.connect().run("GET parts").text() == "4");
}

#[test]
fn no_pod_restores_a_part_until_a_time_is_named() {
    let release = Release::new();
    release.give_backups(0, LAST_FILE);
    release.give_backups(1, MIDDLE_FILE);
    let (outputs, restored) = release.prepare("");
    assert!(!outputs[1].status.success() && restored.is_empty(), "{outputs:?}");
    assert!(String::from_utf8_lossy(&outputs[1].stdout).contains("set restore.until"), "{outputs:?}");
    let (outputs, restored) = release.prepare("2026-12-28T07:02:37Z");
    assert_eq!(restored, [0], "{outputs:?}");
}

#[test]
fn copier_deletes_only_what_is_merged_or_expired() {
    let release = Release::new();
    let stored = |name: &str| format!("store/redis/{FOLDER}/redis-0/{name}");
    let entries = |first: u64| stored(&format!("log-{first:020}-00000000.entries"));
    // The volume has dumps at entries 4 and 11, taken on 28 December, and the entries after them.
    let files = [
        (stored("backup-20261219T000000Z-1.rdb"), false),
        (entries(2), false),
        (stored("backup-20261220T000000Z-2.rdb"), true),
        (entries(3), true),
        (stored("backup-20261222T000000Z-3.rdb"), true),
        (entries(4), true),
        (entries(13), false),
        (entries(900), true),
        (entries(13).replace("redis-0", "redis-1"), true),
        (entries(13).replace("81870ca4", "00000000"), true),
        (stored("point-20261219T000005Z-00000000.note"), false),
        (stored("point-20261220T000005Z-00000000.note"), true),
        (stored("notes.txt"), true),
    ];
    files.iter().for_each(|(name, _)| release.put(name, "former"));
    assert_eq!(release.copy(0, "store:redis"), "0 0 \n", "an empty volume has copied nothing");
    release.give_backups(0, MIDDLE_FILE);
    assert!(release.copy(0, "unknown:redis").starts_with("0 0 cannot list unknown:redis"));
    release.copy(0, "store:redis");
    assert!(release.path(&entries(13)).exists(), "that file may fill the gap");

    release.give_backups(0, "none");
    let (damaged, cut) = ("backup-20261228T070231Z-11.rdb", stored("backup-20261228T070229Z-4.rdb"));
    release.put(&format!("0/backups/{FOLDER}/{damaged}"), "damaged");
    release.put(&cut, "cut");
    assert!(!release.copy(0, "store:redis").starts_with('0'));
    files.iter().for_each(|(name, stays)| assert_eq!(release.path(name).exists(), *stays, "{name}"));
    assert_eq!(
        [stored(damaged), cut].map(|name| release.path(&name).metadata().unwrap().len()),
        [1580, 1454]
    );
}

#[test]
fn restore_from_the_store_joins_the_copies_of_all_pods() {
    let release = Release::new();
    for (pod, lost) in [(1, MIDDLE_FILE), (2, LAST_FILE)] {
        release.give_backups(pod, lost);
        release.copy(pod, "store:redis");
        fs::remove_dir_all(release.path(&pod.to_string())).unwrap();
    }
    release.put(&format!("store/redis/{FOLDER}/redis-1/backup-20261228T070231Z-11.rdb"), "damaged");
    release.put("etc/raft/restore-from", "store:redis");
    let (outputs, restored) = release.prepare("");
    assert_eq!(restored, [0], "{outputs:?}");
    let log = String::from_utf8_lossy(&outputs[0].stdout);
    assert!(log.contains("Checksum OK") && !log.contains("USER"), "no hash of a password is logged: {log}");
    let plain = Server::start(Setup::plain().directory(&release.path("0/data")));
    wait_for("all writes", PATIENCE, || plain.connect().run("GET parts").text() == "4");
}

#[test]
fn restore_from_the_store_stops_at_a_compressed_file_until_a_time_is_named() {
    let release = Release::new();
    release.give_backups(1, LAST_FILE);
    release.copy(1, "store:redis");
    release.put("etc/raft/restore-from", "store:redis");
    let archive = format!("{FOLDER}.tar.gz");
    for name in [format!("{FOLDER}/redis-1/{LAST_FILE}-c1dc414c.entries.gz"), archive.clone()] {
        release.put(&format!("store/redis/{name}"), "");
        let (outputs, restored) = release.prepare("");
        let file = name.rsplit('/').next().unwrap();
        assert!(restored.is_empty() && format!("{:?}", outputs[0]).contains(file), "{outputs:?}");
    }
    fs::remove_file(release.path(&format!("store/redis/{archive}"))).unwrap();
    let (outputs, restored) = release.prepare("2026-12-28T07:02:37Z");
    assert_eq!(restored, [0], "{outputs:?}");
}

#[test]
fn group_is_restored_to_a_point_from_its_volume_and_from_the_store() {
    let _serial = serial(seconds(240));
    let release = Release::new();
    let directory = release.path("1/backups");
    fs::create_dir_all(&directory).unwrap();
    let module_arguments = vec![format!("backup-dir={}", directory.display())];
    // The chart's scripts load the dump with the `redis-server` on `PATH`.
    let server = Some("redis-server".into());
    let deployment =
        Deployment::start(1, &Options { size: 1, module_arguments, server, ..Options::default() });
    deployment.order(0, "SET k saved");
    let name = take_point(&deployment, 0);
    deployment.order(0, "SET k discarded");
    back_up(deployment.groups[0].server_at(0));
    drop(deployment);
    release.copy(1, "store:BUCKET/redis");

    let steps = block("kubernetes-groups.md", "rclone lsf");
    let (in_store, on_volume) = steps.lines().next().unwrap().split_once("# or: ").unwrap();
    let list = |line: &str| {
        let mut bash = release.bash(1, line);
        let output = bash.env("RCLONE_CONFIG", release.path("etc/rclone/rclone.conf")).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let files = list(in_store);
    assert!(files.contains(&format!("/redis-1/point-{name}.note\n")), "{in_store} lists: {files}");
    assert!(files.lines().all(|file| file.starts_with("redis/") && file.contains("/point-")), "{files}");
    // `bash` moves the path of the volume only if it ends in a slash.
    let table = list(&format!("{on_volume}/"));
    assert!(table.contains(&name), "{on_volume} lists: {table}");

    for (from, pod) in [("backups", 1), ("store:BUCKET/redis", 0)] {
        release.put("etc/raft/restore-from", from);
        release.put("etc/raft/restore-point", "20200101T000000Z-00000000");
        let (outputs, restored) = release.prepare("");
        assert!(restored.is_empty() && format!("{outputs:?}").contains(&name), "{outputs:?}");
        release.put("etc/raft/restore-point", &name);
        let (outputs, restored) = release.prepare("");
        assert_eq!(restored, [pod], "{outputs:?}");
        let plain = Server::start(Setup::plain().directory(&release.path(&format!("{pod}/data"))));
        wait_for("the write", PATIENCE, || plain.connect().run("GET k").text() == "saved");
        fs::remove_dir_all(release.path("1/backups")).unwrap();
    }
}

#[test]
fn nothing_is_restored_beside_a_pod_that_has_a_log() {
    let release = Release::new();
    release.give_backups(0, "none");
    release.put("1/data/raftlog/META", "");
    let (outputs, restored) = release.prepare("");
    assert!(outputs.iter().all(|output| output.status.success()) && restored.is_empty(), "{outputs:?}");
}

#[test]
fn password_holds_as_the_module_reads_it_and_as_the_secret_has_it() {
    let (release, server) = (Release::new(), Server::start(Setup::plain()));
    let logs_in = |password: &str| server.connect().call(&["AUTH", "app", password]).unwrap().is_ok();
    let run = |script: &str| release.bash(0, script).output().unwrap();
    release.put("etc/raft-auth/previous-password", "\n");
    for form in ["pass word", "pass word\r", "\u{feff}pass word", "\u{feff}pass word\r\n\r"] {
        release.put("etc/raft-auth/password", format!("{form}\n"));
        let rules = String::from_utf8(run("password_rules").stdout).unwrap();
        assert!(server.connect().run(&format!("ACL SETUSER app reset on {}", rules.trim())).is_ok());
        assert!(logs_in("pass word") && logs_in(form) && !logs_in(""), "{form:?}");
        assert_eq!(run("peer_password").stdout, b"pass word");
    }
    release.put("etc/raft-auth/password", "\u{feff}\r\n");
    assert!(!run("password_rules").status.success());
}

impl Release {
    /// Runs functions of the steward in the first pod, whose server this is. Returns what the steward has logged.
    fn steward(&self, server: &Server, script: &str) -> String {
        let steward = chart_script("steward");
        let functions = steward.split_once("\ntrap exit TERM").expect("the end of the functions").0;
        let cli = format!(
            "cli() {{ redis-cli -e -p {} --user raft-pod --pass own --no-auth-warning \"$@\"; }}",
            server.port()
        );
        let output = self.bash(0, &format!("{functions}\n{cli}\n{script}")).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }
}

fn pod_setup(release: &Release) -> Setup {
    release.put("0/run/password", "own");
    release.put("0/run/users.acl", "user raft-pod on >own ~* &* +@all\n");
    let users = format!("--aclfile {}", release.path("0/run/users.acl").display());
    let setup = Setup::with_module().server_arguments(&users);
    setup.module_argument("local-user=raft-pod").module_argument("share-config=yes")
}

#[test]
fn steward_founds_no_cluster_that_would_evict_restored_keys() {
    let _serial = serial(seconds(120));
    let plain = Server::start(Setup::plain());
    (0..20).for_each(|key| _ = plain.connect().run(&format!("SETRANGE key{key} 1000000 x")).integer());
    assert!(plain.connect().run("SAVE").is_ok());
    let (release, home) = (Release::new(), tempfile::tempdir().unwrap());
    fs::copy(plain.directory().join("dump.rdb"), home.path().join("dump.rdb")).unwrap();
    let server = Server::start(pod_setup(&release).directory(home.path()));
    wait_for("the dump", PATIENCE, || server.connect().run("INFO keyspace").text().contains("keys=20"));
    ["etc/raft/auto-init", "0/data/restored"].iter().for_each(|name| release.put(name, ""));
    let found = |megabytes: u64| {
        release
            .put("etc/raft/shared", format!("maxmemory {}\nmaxmemory-policy allkeys-lru\n", megabytes << 20));
        release.steward(&server, "replicas=1 witnesses=0; found")
    };
    let log = found(12);
    assert!(
        log.contains("allkeys-lru would evict keys") && server.field("raft_state") == "uninitialized",
        "{log}"
    );
    let log = found(200);
    assert!(log.contains("founding the cluster: OK"), "{log}");
    server.wait_leading();
    wait_for("all keys", PATIENCE, || server.connect().run("DBSIZE").text() == "20");
}

#[test]
fn user_of_the_gateways_follows_its_secret_and_may_only_tap() {
    let _serial = serial(seconds(120));
    for has_users_secret in [false, true] {
        let release = Release::new();
        let server = Server::start(pod_setup(&release));
        assert!(server.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
        wait_for("shared users", PATIENCE, || server.field("raft_config_shared") == "yes");
        release.put("etc/raft-auth/password", "admin");
        if has_users_secret {
            release.put("etc/raft-users/users.acl", "user app on >app ~* +@read\n");
        }
        let logins = || {
            let log = release.steward(&server, "apply_users || echo failed");
            assert!(!log.contains("failed"), "{log}");
            ["admin", "one", "two"].map(|it| server.connect().run(&format!("AUTH raft-gateway {it}")).is_ok())
        };
        assert_eq!(logins(), [false; 3]);
        release.put("etc/raft-gateway/password", "one\n");
        assert_eq!(logins(), [false, true, false]);
        let rights = release.steward(&server, "cli ACL LIST | grep raft-gateway");
        assert!(
            rights.contains("-@all") && rights.contains("+raft.tap") && !rights.contains(['~', '&']),
            "{rights}"
        );
        release.put("etc/raft-gateway/password", "two");
        release.put("etc/raft-gateway/previous-password", "one");
        assert_eq!(logins(), [false, true, true]);
        fs::remove_dir_all(release.path("etc/raft-gateway")).unwrap();
        assert_eq!(logins(), [false; 3]);
    }
}

/// Bash 5.2 sometimes ignores a trapped signal that arrives while it parses `$(..)`. So the steward's loop must run in
/// a child of the shell that handles SIGTERM. That race is too rare to test directly. Instead, a fake `redis-cli` sends
/// SIGTERM and waits for the steward to exit. If one shell did both jobs, it would first wait for that `redis-cli`.
#[test]
fn steward_ends_at_sigterm_while_it_waits_for_redis_cli() {
    // The last line ends the pod's process group, as the end of a container ends all its processes.
    const REDIS_CLI: &str = "#!/bin/bash
kill -TERM $STEWARD
while kill -0 $STEWARD; do sleep 0.1; done
touch steward-has-ended
kill -KILL 0
";
    let release = Release::new();
    release.put("0/run/password", "");
    release.put("bin/redis-cli", REDIS_CLI);
    fs::set_permissions(release.path("bin/redis-cli"), fs::Permissions::from_mode(0o755)).unwrap();
    let steward = format!("export STEWARD=$$\n{}", chart_script("steward"));
    release.bash(0, &steward).process_group(0).status().unwrap();
    wait_for("the end of the steward", PATIENCE, || release.path("0/steward-has-ended").exists());
}
