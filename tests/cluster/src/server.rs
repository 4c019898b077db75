//! One `redis-server` process.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use super::built::module_library;
use super::machine::Machine;
use super::wire::Connection;
use super::{PATIENCE, free_port, holds_within, wait_for, watchdog};

/// The server binary: `REDIS_SERVER`, or `redis-server` of the path.
pub fn redis_server() -> String {
    std::env::var("REDIS_SERVER").unwrap_or_else(|_| "redis-server".to_owned())
}

/// The server and the module of every second node of a cluster: `MIXED_SERVER` and `MIXED_SO`, or else the usual ones.
pub fn mixed_in() -> (Option<PathBuf>, Option<PathBuf>) {
    let path = |variable| std::env::var_os(variable).map(PathBuf::from);
    (path("MIXED_SERVER"), path("MIXED_SO"))
}

fn io_threads() -> Option<u32> {
    std::env::var("IO_THREADS").ok().map(|threads| threads.parse().expect("IO_THREADS is a number"))
}

/// The name of [`redis_server`], such as `redis-8.8` or `valkey-9.1`.
pub fn server_name() -> &'static str {
    static NAME: OnceLock<String> = OnceLock::new();
    NAME.get_or_init(|| {
        let said = Command::new(redis_server()).arg("--version").output().expect("the server runs").stdout;
        let said = String::from_utf8_lossy(&said).to_lowercase();
        let (product, rest) = said.split_once(" server v=").expect("a product and its version");
        format!("{product}-{}", rest.split('.').take(2).collect::<Vec<_>>().join("."))
    })
}

/// A server of `target/servers/`, such as `redis-8.0`.
///
/// # Panics
/// When it was not fetched.
pub fn fetched_server(name: &str) -> PathBuf {
    let server = super::repository().join("target/servers").join(name).join("redis-server");
    assert!(server.exists(), "{} is missing: run scripts/servers.sh {name}", server.display());
    server
}

/// That fetched server, unless `REDIS_SERVER` chooses one.
pub fn preferred_server(name: &str) -> Option<PathBuf> {
    std::env::var_os("REDIS_SERVER").is_none().then(|| fetched_server(name))
}

/// Whether this account may mount a disk of its own, which [`Setup::disk_mb`] needs.
pub fn can_mount() -> bool {
    let tried = Command::new("unshare").args(["--map-root-user", "--mount", "true"]).output();
    tried.is_ok_and(|output| output.status.success())
}

/// Who the server process runs as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Account {
    Own,
    /// An account without rights of its own: for root, who may write into read-only directories.
    Nobody,
}

/// How to start a server.
#[derive(Clone, Debug)]
pub struct Setup {
    pub port: u16,
    /// Arguments of `redis-server`.
    pub arguments: Vec<String>,
    /// Arguments of the module, or `None` for a plain server.
    pub module: Option<Vec<String>>,
    /// The working directory; a fresh one by default.
    pub directory: Option<PathBuf>,
    pub account: Account,
    /// The working directory is a disk of this many megabytes in memory, which ends with the process.
    pub disk_mb: Option<u32>,
    /// A file that may not grow (see [`Server::limit_files`]) is an error for the process, and not the end of it.
    pub limits_files: bool,
    /// Variables of the process's environment.
    pub environment: Vec<(String, String)>,
    /// Another server than [`redis_server`].
    pub server: Option<PathBuf>,
    /// Another module than [`module_library`]: that of a released version.
    pub library: Option<PathBuf>,
    /// Where it runs, if not on this machine.
    pub machine: Option<Machine>,
    /// Standard output and error are one end of a pair of sockets, as under systemd.
    pub output_is_socket: bool,
    /// Shell commands that run before the server in a mount namespace of its own: needs [`can_mount`].
    pub mounts: Option<String>,
    /// The `io-threads` of the server, which uses them under any load unless it is a Redis 7. With the module the default is `IO_THREADS`.
    pub io_threads: Option<u32>,
}

impl Setup {
    /// A server without the module, on a free port of 127.0.0.1.
    pub fn plain() -> Self {
        let port = free_port();
        let arguments = format!("--port {port} --bind 127.0.0.1 --enable-debug-command yes");
        Self {
            port,
            arguments: arguments.split(' ').map(str::to_owned).collect(),
            module: None,
            directory: None,
            account: Account::Own,
            disk_mb: None,
            limits_files: false,
            environment: Vec::new(),
            server: None,
            library: None,
            machine: None,
            output_is_socket: false,
            mounts: None,
            io_threads: None,
        }
    }

    /// A server with the module on `machine`, which listens on all its addresses.
    pub fn on_machine(machine: Machine) -> Self {
        let setup = Self::plain().server_arguments("--bind 0.0.0.0 --protected-mode no");
        let address = format!("addr={}:{}", machine.address(), setup.port);
        let module = Some(vec!["log-filename=raftlog".to_owned(), address]);
        Self { module, machine: Some(machine), io_threads: io_threads(), ..setup }
    }

    /// A server with the module, on a free port, with the log in `raftlog` and 127.0.0.1 as its address. It shares
    /// no users and settings unless it gets the argument `share-config`.
    pub fn with_module() -> Self {
        let setup = Self::plain();
        let address = format!("addr=127.0.0.1:{}", setup.port);
        let module = Some(vec!["log-filename=raftlog".to_owned(), address]);
        Self { module, io_threads: io_threads(), ..setup }
    }

    #[must_use]
    pub fn module_argument(mut self, argument: &str) -> Self {
        self.module.get_or_insert_with(Vec::new).push(argument.to_owned());
        self
    }

    /// The value of an argument of the module, which must be there.
    pub fn module_value(&self, name: &str) -> &str {
        let mut arguments = self.module.iter().flatten();
        arguments
            .find_map(|argument| argument.strip_prefix(name)?.strip_prefix('='))
            .expect("such an argument")
    }

    #[must_use]
    pub fn with_replication_port(self) -> Self {
        self.module_argument(&format!("replication-port={}", free_port()))
    }

    /// Adds the words of `line` to the arguments of the server.
    #[must_use]
    pub fn server_arguments(mut self, line: &str) -> Self {
        self.arguments.extend(line.split(' ').map(str::to_owned));
        self
    }

    #[must_use]
    pub fn directory(mut self, directory: &Path) -> Self {
        self.directory = Some(directory.to_owned());
        self
    }
}

/// One server process and its directory. Dropping it kills the process.
pub struct Server {
    setup: Setup,
    directory: PathBuf,
    log: PathBuf,
    child: Option<Child>,
    paused: bool,
    /// Removes the directory in the end, unless it belongs to somebody else.
    _home: Option<TempDir>,
}

impl Server {
    /// Starts a process and returns at once: it may not be listening yet, or end with an error.
    ///
    /// # Panics
    /// When the process cannot be started.
    pub fn spawn(setup: Setup) -> Self {
        let home = setup.directory.is_none().then(|| {
            let home = tempfile::Builder::new().prefix("redisraft-test-").tempdir();
            home.expect("a temporary directory")
        });
        let directory = match (&setup.directory, &home) {
            (Some(directory), _) => directory.clone(),
            (None, Some(home)) => home.path().to_owned(),
            (None, None) => unreachable!("a home is made when no directory is given"),
        };
        let log =
            std::env::temp_dir().join(format!("redisraft-test-{}-{}.log", std::process::id(), setup.port));
        let _ = fs::remove_file(&log);
        let mut server = Self { setup, directory, log, child: None, paused: false, _home: home };
        server.launch();
        server
    }

    /// Starts a process and waits until it answers.
    ///
    /// # Panics
    /// When it does not answer in time.
    pub fn start(setup: Setup) -> Self {
        let mut server = Self::spawn(setup);
        server.wait_ready();
        server
    }

    fn launch(&mut self) {
        let log =
            OpenOptions::new().create(true).append(true).open(&self.log).expect("the log file of a server");
        let mut command = self.command();
        command.args(&self.setup.arguments).current_dir(&self.directory).stdin(Stdio::null());
        command.envs(self.setup.environment.iter().map(|(name, value)| (name, value)));
        // Without this, Redis 8.12 starts a node of a Redis Cluster only with TLS. Ours listen on the loopback interface.
        let is_in_redis_cluster = self.setup.arguments.iter().any(|word| word == "--cluster-enabled");
        if is_in_redis_cluster && self.setup.server.is_none() && server_name() == "redis-8.12" {
            command.args(["--cluster-bus-port-protected-mode", "no"]);
        }
        if let Some(threads) = self.setup.io_threads {
            command.args(["--io-threads", &threads.to_string()]).args(self.use_threads_always());
        }
        if let Some(arguments) = &self.setup.module {
            // Most tests give one node a timeout or a limit of its own, often while it has no leader.
            let unshared =
                (!arguments.iter().any(|it| it.contains("share-config"))).then_some("share-config=no");
            command.arg("--loadmodule").arg(self.library()).args(unshared).args(arguments);
        }
        let output = if self.setup.output_is_socket { socket_into(log) } else { log.into() };
        let errors = output.try_clone().expect("a second handle of the output");
        let child = command.stdout(output).stderr(errors).spawn().expect("redis-server can be started");
        watchdog::note_child(pid_of(&child), self.log.clone());
        self.child = Some(child);
        self.paused = false;
    }

    /// The arguments without which Valkey would wake its I/O threads only under a heavy load, and Redis 7 never for reads.
    fn use_threads_always(&self) -> [&'static str; 2] {
        let version = Command::new(self.binary()).arg("--version").output().expect("the server runs").stdout;
        let version = String::from_utf8_lossy(&version);
        match [" v=8.", " v=9.0."].iter().any(|old| version.contains(old)) {
            _ if version.starts_with("Redis") => ["--io-threads-do-reads", "yes"],
            true => ["--events-per-io-thread", "0"],
            false => ["--io-threads-always-active", "yes"],
        }
    }

    fn command(&self) -> Command {
        if let Some(machine) = self.setup.machine {
            let [program, place] = machine.entrance();
            let mut command = Command::new(program);
            command.args([&place, &self.binary()]);
            return command;
        }
        let disk = self
            .setup
            .disk_mb
            .map(|megabytes| format!("mount -t tmpfs -o size={megabytes}m tmpfs \"$PWD\" && cd \"$PWD\""));
        if let Some(mounts) = disk.as_ref().or(self.setup.mounts.as_ref()) {
            let mut command = Command::new("unshare");
            let script = format!("{mounts} && exec \"$@\"");
            command.args(["--map-root-user", "--mount", "sh", "-c", &script, "sh", &self.binary()]);
            return command;
        }
        if self.setup.limits_files {
            let mut command = Command::new("sh");
            command.args(["-c", "trap '' XFSZ && exec \"$@\"", "sh", &self.binary()]);
            return command;
        }
        if self.setup.account == Account::Own || !is_root() {
            return Command::new(self.binary());
        }
        let mut command = Command::new("setpriv");
        command.args(["--reuid=65534", "--regid=65534", "--clear-groups", &self.binary()]);
        command
    }

    fn binary(&self) -> String {
        self.setup.server.as_ref().map_or_else(redis_server, |server| server.display().to_string())
    }

    /// The module; for another account a copy that it can read, wherever the build directory lies.
    fn library(&self) -> PathBuf {
        let library = self.setup.library.clone().unwrap_or_else(module_library);
        if self.setup.account == Account::Own {
            return library;
        }
        let copy = self.log.with_extension("so");
        fs::copy(&library, &copy).expect("a copy of the module for another account");
        fs::set_permissions(&copy, fs::Permissions::from_mode(0o755)).expect("permissions of the copy");
        copy
    }

    /// Starts the process again, in the same directory with the same arguments, and waits until it answers.
    ///
    /// # Panics
    /// When it still runs, or does not answer in time.
    pub fn restart(&mut self) {
        self.relaunch();
        self.wait_ready();
    }

    /// Like [`restart`](Self::restart), without waiting for an answer.
    ///
    /// # Panics
    /// When it still runs, or cannot be started.
    pub fn relaunch(&mut self) {
        assert!(self.child.is_none(), "the server at {} still runs", self.port());
        self.launch();
    }

    /// Waits until the server answers (any reply will do: it may be loading).
    ///
    /// # Panics
    /// When it ends, or does not answer in time.
    pub fn wait_ready(&mut self) {
        let port = self.port();
        let answers = holds_within(PATIENCE, || {
            if self.has_exited() {
                return true;
            }
            Connection::open_at(self.address()).and_then(|mut connection| connection.call(&["PING"])).is_ok()
        });
        assert!(
            answers && !self.has_exited(),
            "the server at {port} does not answer:\n{}",
            self.log_tail(60)
        );
    }

    /// Waits until it leads a cluster and executes commands, as the first node does soon after `INIT` and one alone soon
    /// after its start.
    ///
    /// # Panics
    /// When it does not in time.
    pub fn wait_leading(&self) {
        wait_for("the node to lead", PATIENCE, || {
            let info = self.connect().run("INFO raft").text();
            info.contains("raft_role:leader") && info.contains("raft_state:up")
        });
    }

    /// Whether the process has ended by itself.
    pub fn has_exited(&mut self) -> bool {
        match &mut self.child {
            Some(child) => child.try_wait().expect("the state of a child").is_some(),
            None => true,
        }
    }

    /// Waits for the process to end by itself and gives its exit code (`None` after a signal).
    ///
    /// # Panics
    /// When it does not end in time.
    pub fn wait_exit(&mut self) -> Option<i32> {
        wait_for("the server to end", PATIENCE, || self.has_exited());
        let mut child = self.child.take().expect("a process that was started");
        watchdog::forget_child(pid_of(&child));
        child.wait().expect("the exit status of a child").code()
    }

    /// `kill -9`, and waits for the process to be gone.
    pub fn kill(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        // An error means that it has ended by itself.
        let _ = child.kill();
        let _ = child.wait();
        watchdog::forget_child(pid_of(&child));
        self.paused = false;
    }

    /// SIGTERM, and waits for the process to end in order.
    ///
    /// # Panics
    /// When it does not end in time.
    pub fn terminate(&mut self) {
        self.signal_term();
        self.wait_exit();
    }

    /// SIGTERM, without waiting for what comes of it.
    pub fn signal_term(&mut self) {
        self.signal(Signal::SIGTERM);
    }

    /// SIGSTOP: the process stands still, its sockets stay open.
    pub fn pause(&mut self) {
        self.signal(Signal::SIGSTOP);
        self.paused = true;
        // The other threads go on until the main thread is scheduled and takes the signal.
        wait_for("the server to stop", PATIENCE, || matches!(self.process_state(), Some('T' | 'Z') | None));
    }

    /// SIGCONT after [`pause`](Self::pause); nothing if the process has ended meanwhile.
    pub fn resume(&mut self) {
        if !self.has_exited() {
            self.signal(Signal::SIGCONT);
        }
        self.paused = false;
    }

    fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("a running server");
        kill(Pid::from_raw(pid_of(child)), signal).expect("a signal to a child");
    }

    /// Whether the process is stopped, by whomever.
    fn stands_still(&self) -> bool {
        self.process_state() == Some('T')
    }

    /// The state of the main thread, as `ps` shows it.
    fn process_state(&self) -> Option<char> {
        let line = fs::read_to_string(format!("/proc/{}/stat", self.pid()?)).ok()?;
        line.rsplit(") ").next()?.chars().next()
    }

    /// No file of the process may grow beyond this many bytes from now on; `None`: all may again.
    ///
    /// # Panics
    /// When `prlimit` refuses, or the server was not started with [`Setup::limits_files`].
    pub fn limit_files(&self, bytes: Option<u64>) {
        assert!(self.setup.limits_files, "the limit would end this server");
        let pid = self.pid().expect("a running server").to_string();
        let limit = bytes.map_or("unlimited".to_string(), |bytes| bytes.to_string());
        let done = Command::new("prlimit").args(["--pid", &pid, &format!("--fsize={limit}:")]).output();
        let done = done.expect("prlimit can be started");
        assert!(done.status.success(), "prlimit: {}", String::from_utf8_lossy(&done.stderr));
    }

    /// Whether the process was started, not killed, and is not paused.
    pub fn is_running(&mut self) -> bool {
        !self.paused && !self.has_exited()
    }

    /// Returns the source code of each function library that this server has loaded.
    pub fn libraries(&self) -> Vec<String> {
        let mut connection = self.connect();
        crate::libraries(|line| Some(connection.run(line))).expect("the server lists its libraries")
    }

    pub fn port(&self) -> u16 {
        self.setup.port
    }

    pub fn replication_port(&self) -> u16 {
        self.setup.module_value("replication-port").parse().expect("a port")
    }

    /// A field of `INFO raft`, `replication` or `stats`; empty if there is none.
    pub fn field(&self, name: &str) -> String {
        let sections = if name.starts_with("raft_") { "INFO raft" } else { "INFO replication stats" };
        super::parse_info(&self.connect().run(sections).text()).remove(name).unwrap_or_default()
    }

    /// Where clients find it.
    pub fn address(&self) -> SocketAddr {
        let host = self.setup.machine.map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), Machine::address);
        SocketAddr::new(host, self.port())
    }

    pub fn pid(&self) -> Option<i32> {
        self.child.as_ref().map(pid_of)
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    pub fn setup(&self) -> &Setup {
        &self.setup
    }

    /// The next start is with this server and this module; `None`: those of the test run.
    pub fn upgrade(&mut self, server: Option<PathBuf>, library: Option<PathBuf>) {
        (self.setup.server, self.setup.library) = (server, library);
    }

    /// The next start uses these arguments of the module.
    pub fn set_module_arguments(&mut self, arguments: Vec<String>) {
        self.setup.module = Some(arguments);
    }

    /// The next start is on another port, of which clients and peers are told.
    pub fn move_to(&mut self, port: u16) {
        let before = self.setup.port.to_string();
        let now = port.to_string();
        let module = self.setup.module.iter_mut().flatten();
        for argument in self.setup.arguments.iter_mut().chain(module) {
            if *argument == before || argument.starts_with("addr=") {
                *argument = argument.replace(&before, &now);
            }
        }
        self.setup.port = port;
    }

    /// A new connection.
    ///
    /// # Panics
    /// When the server cannot be reached.
    pub fn connect(&self) -> Connection {
        let address = self.address();
        Connection::open_at(address).unwrap_or_else(|error| panic!("connecting to {address}: {error}"))
    }

    /// Everything that the process has printed since the first start.
    pub fn log_text(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    pub fn log_path(&self) -> &Path {
        &self.log
    }

    pub fn log_tail(&self, lines: usize) -> String {
        tail(&self.log, lines)
    }

    /// Memory of the process in bytes, or 0 when it does not run.
    pub fn resident_bytes(&self) -> u64 {
        self.memory_bytes("VmRSS:")
    }

    /// The most that [`Server::resident_bytes`] has been.
    pub fn peak_resident_bytes(&self) -> u64 {
        self.memory_bytes("VmHWM:")
    }

    fn memory_bytes(&self, field: &str) -> u64 {
        let Some(pid) = self.pid() else { return 0 };
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix(field));
        let kilobytes = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
        kilobytes.unwrap_or(0) * 1024
    }

    /// CPU time of each thread in microseconds, by name. Threads of one name are taken together.
    pub fn threads_us(&self) -> BTreeMap<String, u64> {
        let mut times = BTreeMap::new();
        let tasks = self.pid().map(|pid| format!("/proc/{pid}/task")).map(fs::read_dir);
        for task in tasks.into_iter().flatten().flatten().flatten() {
            let read = |name: &str| fs::read_to_string(task.path().join(name)).unwrap_or_default();
            let is_main = task.file_name().to_string_lossy().parse() == Ok(self.pid().unwrap_or_default());
            let name = if is_main { "main".to_owned() } else { read("comm").trim().to_owned() };
            let ran_ns: u64 = read("schedstat").split(' ').next().and_then(|ns| ns.parse().ok()).unwrap_or(0);
            *times.entry(name).or_default() += ran_ns / 1000;
        }
        times
    }

    /// CPU time of the process (user and system) in microseconds, at the resolution of the kernel's clock tick.
    pub fn cpu_us(&self) -> u64 {
        let Some(pid) = self.pid() else { return 0 };
        let line = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        // The fields after the command name, which may hold blanks: state is the first, utime the 12th.
        let fields: Vec<&str> = line.rsplit(") ").next().unwrap_or_default().split(' ').collect();
        let ticks = |field: usize| fields.get(field).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
        const MICROSECONDS_PER_TICK: u64 = 10_000;
        (ticks(11) + ticks(12)) * MICROSECONDS_PER_TICK
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let was_woken = self.paused && !self.has_exited() && !self.stands_still();
        self.kill();
        if std::thread::panicking() {
            if was_woken {
                eprintln!(
                    "--- the server at {} was paused, and somebody else has woken it: the system does when the shell ends that \
                     began this run in the background (begin it with setsid)",
                    self.port()
                );
            }
            eprintln!("--- log of the server at {}\n{}", self.port(), self.log_tail(60));
        }
        let _ = fs::remove_file(&self.log);
        let _ = fs::remove_file(self.log.with_extension("so"));
    }
}

/// One end of a pair of sockets; what is said there goes to `log`.
fn socket_into(mut log: File) -> OwnedFd {
    let (mut ours, theirs) = UnixStream::pair().expect("a pair of sockets");
    // It ends with the last process that holds the other end.
    std::thread::spawn(move || std::io::copy(&mut ours, &mut log));
    theirs.into()
}

fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

fn pid_of(child: &Child) -> i32 {
    i32::try_from(child.id()).expect("a pid fits")
}

/// The last `count` lines of a log, or those around the start of the crash report, when there is one.
pub fn tail(path: &Path, count: usize) -> String {
    let text = String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
    let lines: Vec<&str> = text.lines().collect();
    let crash = lines.iter().position(|line| line.contains("BUG REPORT START"));
    let end = crash.map_or(lines.len(), |start| lines.len().min(start + count / 2));
    lines[end.saturating_sub(count)..end].join("\n")
}
