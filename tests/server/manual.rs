//! Runs the commands of the manual as they stand on their pages, on servers that a supervisor restarts.
//!
//! The supervisor acts like Debian's unit: it restarts a server that has exited, unless `systemctl` has stopped it.

use cluster::{Cluster, Connection, PATIENCE, Server, Setup, wait_for};
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// Replaces the programs that reach a host. `PORTS` has each host's port, `HOMES` has the directory of each host's
/// server, and `HOST` is the host on which the shell runs. `systemctl` leaves its order in a file, and waits until the
/// supervisor has removed that file.
const PRELUDE: &str = r#"
redis-cli() {
    local words=() port=${PORTS[$HOST]}
    while (($#)); do
        case $1 in -h) port=${PORTS[$2]:?}; shift ;; -p) shift ;; *) words+=("$1") ;; esac
        shift
    done
    command redis-cli -p "$port" "${words[@]}"
}
ssh() { (HOST=$1; cd "${HOMES[$1]:?}" && "${@:2}"); }
rsync() {
    local target=${!#}
    command rsync "${@:1:$#-1}" "${HOMES[${target%%:*}]:?}/${target#*:}"
}
sudo() { [ "$1" != -u ] || shift 2; "$@"; }
systemctl() {
    echo "$*" >"$ORDERS/$HOST.new" && mv "$ORDERS/$HOST.new" "$ORDERS/$HOST"
    while [ -e "$ORDERS/$HOST" ]; do sleep 0.05; done
}
"#;

pub fn page(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(name)).expect("the page")
}

/// The only block of commands on the page that contains `part`.
pub fn block(name: &str, part: &str) -> String {
    let page = page(name);
    let pieces: Vec<&str> = page.split("```").collect();
    let fenced = pieces.iter().skip(1).step_by(2).filter_map(|piece| piece.strip_prefix("sh\n"));
    let paragraphs = pieces.iter().step_by(2).flat_map(|piece| piece.split("\n\n"));
    let indented = paragraphs.filter(|text| text.lines().all(|line| line.starts_with("    ")));
    let found: Vec<&str> = fenced.chain(indented).filter(|block| block.contains(part)).collect();
    assert_eq!(found.len(), 1, "docs/{name} must have one block with {part}: {found:#?}");
    found[0].into()
}

/// Gives a plain server a configuration file that it may write, as a package does.
pub fn with_file(mut setup: Setup, directory: &Path) -> Setup {
    let file = directory.join(format!("{}.conf", setup.port));
    fs::write(&file, "").expect("a configuration file");
    setup.arguments.insert(0, file.display().to_string());
    setup
}

/// The servers that a script names.
pub trait Hosts {
    fn at(&mut self, index: usize) -> &mut Server;
}

impl Hosts for Cluster {
    fn at(&mut self, index: usize) -> &mut Server {
        self.server(index)
    }
}

impl Hosts for Vec<&mut Server> {
    fn at(&mut self, index: usize) -> &mut Server {
        &mut *self[index]
    }
}

/// Ends a script that a failed test leaves behind.
struct Shell(Child);

impl Drop for Shell {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = Command::new("bash").args(["-c", &format!("kill -9 -- -{}", self.0.id())]).status();
            let _ = self.0.wait();
        }
    }
}

/// Runs `script` on the first of the hosts, which have these `names`. Returns its output. A server's directory stands
/// for `/var/lib/redis` and `/etc/redis` of its host.
pub fn follow(script: &str, names: &[&str], hosts: &mut impl Hosts) -> String {
    let orders = tempfile::tempdir().expect("a temporary directory");
    let mut script = script.replace("/var/lib/redis/", "./").replace("/etc/redis/", "./");
    let (mut ports, mut homes) = (String::new(), String::new());
    for (index, name) in names.iter().enumerate() {
        let port = hosts.at(index).port();
        ports += &format!("[{name}]={port} ");
        homes += &format!("[{name}]='{}' ", hosts.at(index).directory().display());
        for gap in [':', ' '] {
            script = script.replace(&format!("{name}{gap}6379"), &format!("127.0.0.1{gap}{port}"));
        }
    }
    let output = orders.path().join("output");
    let mut bash = Command::new("bash");
    bash.args(["-c", &format!("exec 2>&1; declare -A PORTS=({ports}) HOMES=({homes}){PRELUDE}{script}")]);
    bash.current_dir(hosts.at(0).directory());
    bash.env("HOST", names[0]).env("ORDERS", orders.path()).process_group(0).stdin(Stdio::null());
    bash.env("PATH", cluster::built::search_path());
    let mut shell = Shell(bash.stdout(File::create(&output).expect("a file")).spawn().expect("bash"));
    wait_for(&script, 20 * PATIENCE, || {
        for (index, name) in names.iter().enumerate() {
            supervise(hosts.at(index), &orders.path().join(name));
        }
        shell.0.try_wait().expect("the state of the shell").is_some()
    });
    (0..names.len()).for_each(|index| restart_if_ended(hosts.at(index)));
    fs::read_to_string(output).expect("the output")
}

fn supervise(server: &mut Server, order: &Path) {
    if server.pid().is_some() && server.has_exited() {
        restart_if_ended(server);
    }
    let Ok(words) = fs::read_to_string(order) else { return };
    let (stops, starts) = match words.trim().strip_suffix(" redis-server") {
        Some("stop" | "disable --now") => (true, false),
        Some("start" | "enable --now") => (false, true),
        Some("restart") => (true, true),
        _ => panic!("the supervisor does not know systemctl {words}"),
    };
    if stops && server.pid().is_some() {
        server.terminate();
    }
    if starts && server.pid().is_none() {
        server.restart();
        // The unit counts as started when the server has loaded its data.
        wait_for("the load", PATIENCE, || {
            !server.connect().run("INFO persistence").text().contains("\nloading:1")
        });
    }
    fs::remove_file(order).expect("the order");
}

/// Restarts a server that has exited or is exiting, unless it was stopped.
fn restart_if_ended(server: &mut Server) {
    let answers =
        |server: &Server| Connection::open(server.port()).and_then(|mut it| it.call(&["PING"])).is_ok();
    if server.pid().is_some() && !answers(server) {
        server.wait_exit();
        server.restart();
    }
}

/// Sends `SHUTDOWN`, after which the supervisor starts the server again.
pub fn shut_down(server: &mut Server) {
    follow("redis-cli SHUTDOWN NOW", &["host"], &mut vec![server]);
}
