//! The servers of a run: each a process of its own with the shim before its disk and clock, and a proxy between all.

mod config;
mod file_users;
mod gateway;
mod members;
mod place;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::effects::{DOWNGRADES, Effects, UPGRADES};
use crate::features::Feature;
use crate::judges::defects;
use crate::judges::patient::tenants;
use crate::plan::{Duty, Plan};
use crate::roster::Roster;
use crate::shim::{self, Control, Sync, Write};
use crate::threads::within;
use crate::tls::Tls;
use crate::violation::{Result, Violation, setup_failed};
use cluster::{
    Info, PATIENCE, Proxy, Server, Setup, Value, free_port, module_library, parse_info, peer_port,
};

use config::FIRST_PASSWORD;
pub use place::Place;

/// The directory of a node's log, in that of its server.
const LOG: &str = "raftlog";
/// The delay from one zone to another.
const BETWEEN_ZONES: Duration = Duration::from_millis(1);
/// How long one node may take for INFO.
pub const INFO_PATIENCE: Duration = Duration::from_secs(1);
/// The timeout of `DEBUG DIGEST`, which reads the whole dataset. With a short timeout, abandoned digests would pile up
/// at a node on a busy machine.
const DIGEST_PATIENCE: Duration = Duration::from_secs(10);

/// The module of the former release, which `FORMER_MODULE` names.
///
/// # Panics
/// When there is no such file.
pub fn former_module() -> Option<PathBuf> {
    let path = std::env::var_os("FORMER_MODULE")?;
    Some(fs::canonicalize(&path).unwrap_or_else(|error| panic!("FORMER_MODULE={path:?}: {error}")))
}

/// The ports that a node has beside the one in the roster.
#[derive(Clone, Copy)]
struct Ports {
    /// Where the proxy takes the connections of its peers.
    front: u16,
    replication: u16,
}

pub struct Node {
    pub server: Server,
    pub control: Control,
    ports: Ports,
    /// The `raft.cluster-password` that it was started with.
    joins_with: Option<String>,
    /// Its id when the cluster last converged, unless it has lost its disk since.
    pub id: Option<String>,
    /// The user that its files have lost at its last start.
    dropped_user: Option<String>,
    /// The id that it had before it lost its disk.
    lost_id: Option<String>,
    /// The names of the snapshots that were damaged since then, without their extension.
    pub damaged_snapshots: Vec<String>,
    /// What the faults have done to its stored data.
    pub losses: Vec<String>,
    /// Its next start is with the module of the former release.
    pub starts_former_release: bool,
    /// Faults that keep the process away; it runs when there is none.
    pub down: u32,
    /// Faults that keep the process stopped.
    pub paused: u32,
    /// Faults of its disk.
    pub disk_faults: u32,
    /// What its disk had refused when it was started.
    refused_before: u64,
    /// How often it was started again after a write had crashed its server.
    crashes: usize,
    /// A leader was asked to take it out.
    pub asked_to_go: bool,
    /// It was taken out of the cluster; its process still runs, and must refuse clients.
    pub leaving: bool,
    /// It was taken out of the cluster, and its process has been ended.
    pub gone: bool,
}

impl Node {
    /// Syncs and writes of its log that have failed so far.
    fn refused(&self) -> u64 {
        let done = self.control.done();
        done.failed_syncs + done.failed_writes
    }

    /// Whether it has said that the snapshot which a fault has damaged is damaged.
    fn blames_snapshot(&self) -> bool {
        let names_one = |line: &str| self.damaged_snapshots.iter().any(|name| line.contains(name));
        // `log_tail` does not fit here, because it shows the report of an earlier crash if there is one.
        self.server.log_text().lines().rev().take(100).any(|line| names_one(line) && line.contains("damaged"))
    }
}

pub struct Fleet {
    directory: PathBuf,
    shim: PathBuf,
    pub plan: Plan,
    pub proxy: Proxy,
    pub nodes: Vec<Node>,
    pub gateway: Option<Server>,
    gateway_control: Option<Control>,
    pub roster: Roster,
    pub effects: Effects,
    /// What patient clients have seen, by the bound that allows it.
    pub excused_closings: Effects,
    pub excused_errors: Effects,
    /// How many more nodes may be wiped or damaged before the cluster has converged again.
    pub spare_disks: usize,
    /// A node was wiped or damaged since then, so none may be removed.
    pub has_lost_data: bool,
    wipes: usize,
    /// How many users have been taken out of the files.
    dropped_users: usize,
}

/// The digest of a server's keys, and the code of its function libraries.
type Dataset = (String, Vec<String>);

fn dataset(mut ask: impl FnMut(&str) -> Option<Value>) -> Option<Dataset> {
    let digest = ask("DEBUG DIGEST").filter(|it| !it.is_error(""))?;
    Some((digest.text(), cluster::libraries(ask)?))
}

impl Fleet {
    /// Starts the nodes of a plan in directories below `directory`. They are no cluster yet.
    ///
    /// # Errors
    /// When that does not succeed.
    pub fn spawn_all(directory: &Path, plan: &Plan) -> Result<Fleet> {
        let directory = fs::canonicalize(directory).map_err(setup_failed("the directory of a run"))?;
        let tls = plan.has(Feature::Tls).then(|| Tls::create(&directory)).transpose();
        let tls = tls.map_err(|error| Violation::Setup(format!("certificates: {error}")))?;
        let mut fleet = Fleet {
            shim: shim::build(&directory)?,
            directory,
            plan: plan.clone(),
            proxy: Proxy::default(),
            nodes: Vec::new(),
            roster: Roster::new(tls, plan.has(Feature::Seeds)),
            gateway: None,
            gateway_control: None,
            effects: Effects::default(),
            excused_closings: Effects::default(),
            excused_errors: Effects::default(),
            spare_disks: 0,
            has_lost_data: false,
            wipes: 0,
            dropped_users: 0,
        };
        if plan.has(Feature::Zones) {
            fleet.proxy.set_distance(BETWEEN_ZONES);
        }
        if plan.has(Feature::Password) {
            fleet.roster.adopt(FIRST_PASSWORD);
            fleet.roster.revoke(None);
        }
        // All ports come first, because each node has the others as its seeds.
        (0..plan.nodes).for_each(|_| fleet.roster.add(free_port()));
        (0..plan.nodes).try_for_each(|_| fleet.spawn().map(drop))?;
        Ok(fleet)
    }

    /// Starts the process of a new node; its number.
    ///
    /// # Errors
    /// When its files cannot be made.
    pub fn spawn(&mut self) -> Result<usize> {
        let number = self.nodes.len();
        if number == self.roster.ports().len() {
            self.roster.add(free_port());
        }
        let control = Control::create(&self.directory.join(format!("control-{number}")));
        let control = control.map_err(setup_failed("the control file of a node"))?;
        let ports = Ports { front: self.proxy.front(peer_port(self.port(number))), replication: free_port() };
        let joins_with = self.roster.password();
        let former = former_module().filter(|_| number < self.plan.former_nodes);
        let starts_former_release = former.is_some();
        self.roster.set_release(number, starts_former_release);
        let file =
            self.install(number, ports, &former.unwrap_or_else(module_library), joins_with.as_deref())?;
        let mut arguments = vec![file.display().to_string()];
        arguments.extend(self.roster.tls.iter().flat_map(|tls| tls.arguments.clone()));
        let setup = Setup {
            port: self.port(number),
            arguments,
            module: None, // the file loads it
            environment: self.shim_environment(&control, &self.log(number)),
            ..Setup::with_module()
        };
        self.nodes.push(Node {
            server: Server::spawn(setup.directory(&self.home(number))),
            control,
            ports,
            joins_with,
            id: None,
            dropped_user: None,
            lost_id: None,
            damaged_snapshots: Vec::new(),
            losses: Vec::new(),
            starts_former_release,
            down: 0,
            paused: 0,
            disk_faults: 0,
            refused_before: 0,
            crashes: 0,
            asked_to_go: false,
            leaving: false,
            gone: false,
        });
        Ok(number)
    }

    fn shim_environment(&self, control: &Control, log: &Path) -> Vec<(String, String)> {
        let paths = [("LD_PRELOAD", &*self.shim), ("CHAOS_CONTROL", control.path()), ("CHAOS_LOG", log)];
        paths.map(|(name, path)| (name.to_owned(), path.display().to_string())).into()
    }

    /// The path and the `argument` of the module whose writes are replicated wrongly, if the plan needs it.
    fn other_module(&self, argument: &str) -> Option<String> {
        self.plan.has_defects().then(|| format!("{} {argument}", cluster::built::other_module().display()))
    }

    /// Lets a server that is no member execute all commands of the log.
    pub fn with_other_module(&self, setup: Setup) -> Setup {
        self.other_module("sound")
            .iter()
            .fold(setup, |setup, line| setup.server_arguments(&format!("--loadmodule {line}")))
    }

    /// The shim controls of the nodes in order, followed by the gateway's control.
    pub fn controls(&self) -> impl Iterator<Item = &Control> {
        self.nodes.iter().map(|node| &node.control).chain(&self.gateway_control)
    }

    /// Makes the directories of a node and writes its configuration. Returns the path of its `redis.conf`.
    fn install(&self, node: usize, ports: Ports, module: &Path, password: Option<&str>) -> Result<PathBuf> {
        let (home, port, backup_dir) = (self.home(node), self.port(node), self.backup_dir(node));
        let announced_port = self.roster.announced(port);
        let mut features = self.plan.features.clone();
        if self.duty(node) == Some(Duty::Witness) {
            features.retain(|it| ![Feature::Backups, Feature::ReplicationPort].contains(it));
        }
        let blanks = config::Blanks {
            module,
            announced_port,
            replication_port: ports.replication,
            seeds: &self.addresses(None).join(","),
            backup_dir: &backup_dir,
            backup_interval: self.plan.backup_interval,
            cluster_password: password,
        };
        let mut settings = vec![
            ("port", port.to_string()),
            ("enable-debug-command", "yes".to_owned()),
            ("raft.peer-addr", format!("127.0.0.1:{}", ports.front)),
            ("raft.peer-listen", format!("127.0.0.1:{}", peer_port(port))),
        ];
        settings.extend(self.has(Feature::Tls).then(|| ("tls-port", announced_port.to_string())));
        settings.extend(self.has(Feature::Forwarding).then(|| ("user", gateway::USER.to_owned())));
        settings.extend(self.file_users());
        settings.extend(self.other_module("defects").map(|line| ("loadmodule", line)));
        settings.extend(tenants::settings_of_members(&self.plan));
        settings.extend(self.plan.settings_of(node));
        let [included, main] = ["raft.conf", "redis.conf"].map(|name| home.join(name));
        let write = || {
            [&home, &backup_dir].into_iter().try_for_each(fs::create_dir_all)?;
            fs::write(&included, config::raft_conf(&features, &blanks))?;
            fs::write(&main, config::redis_conf(&settings, &included))
        };
        write().map_err(setup_failed("the files of a node"))?;
        Ok(main)
    }

    /// Starts the process of a node, if it does not run and nothing keeps it away.
    ///
    /// # Errors
    /// When its files cannot be written.
    pub fn start_if_free(&mut self, number: usize) -> Result<()> {
        let node = &mut self.nodes[number];
        if node.down > 0 || !node.server.has_exited() {
            return Ok(());
        }
        node.server.kill();
        (node.refused_before, node.joins_with) = (node.refused(), self.roster.password());
        let node = &self.nodes[number];
        let former = former_module().filter(|_| node.starts_former_release);
        if former.is_some() != self.roster.runs_former_release(self.port(number)) {
            self.effects.add(if former.is_some() { DOWNGRADES } else { UPGRADES }, 1);
        }
        self.roster.set_release(number, former.is_some());
        let (ports, joins_with) = (node.ports, node.joins_with.clone());
        self.drop_file_user(number, former.is_some());
        self.install(number, ports, &former.unwrap_or_else(module_library), joins_with.as_deref())?;
        self.nodes[number].server.relaunch();
        Ok(())
    }

    /// Makes the node's next start use a new peer address.
    pub fn change_peer_address(&mut self, number: usize) {
        let front = self.proxy.front(peer_port(self.port(number)));
        let node = &mut self.nodes[number];
        self.proxy.close_front(std::mem::replace(&mut node.ports.front, front));
    }

    /// Kills a node and takes away its disk, with its own backups. The files are kept beside it, for a failed run.
    ///
    /// # Errors
    /// When they cannot be moved.
    pub fn wipe(&mut self, number: usize) -> Result<()> {
        self.wipes += 1;
        let node = &mut self.nodes[number];
        node.server.kill();
        node.lost_id = node.id.take().or(node.lost_id.take());
        node.damaged_snapshots.clear();
        node.dropped_user = None;
        let home = self.home(number);
        fs::rename(&home, home.with_extension(format!("lost-{}", self.wipes))).map_err(setup_failed("a wipe"))
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.plan.has(feature)
    }

    fn duty(&self, node: usize) -> Option<Duty> {
        self.plan.duty(node)
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    fn home(&self, node: usize) -> PathBuf {
        self.directory.join(format!("node-{node}"))
    }

    /// The directory of a node's log.
    pub fn log(&self, node: usize) -> PathBuf {
        self.home(node).join(LOG)
    }

    pub fn backup_dir(&self, node: usize) -> PathBuf {
        if self.has(Feature::SharedBackupDir) { self.directory.clone() } else { self.home(node) }
            .join("backups")
    }

    /// The last entry in a node's newest snapshot, and the path of its dump.
    pub fn snapshot(&self, node: usize) -> Option<(u64, PathBuf)> {
        let files = fs::read_dir(self.log(node)).ok()?.flatten().map(|file| file.path());
        let index = |path: &Path| {
            let name = path.file_name()?.to_str()?.strip_prefix("snapshot-")?.strip_suffix(".about")?;
            name.split('-').next()?.parse().ok()
        };
        files.filter_map(|path| Some((index(&path)?, path.with_extension("rdb")))).max()
    }

    pub fn port(&self, node: usize) -> u16 {
        self.roster.ports()[node]
    }

    /// The port at which the other nodes reach this one.
    pub fn front_port(&self, node: usize) -> u16 {
        self.nodes[node].ports.front
    }

    /// The ports at which a node listens for other processes.
    pub fn public_ports(&self, node: usize) -> [u16; 4] {
        let port = self.port(node);
        [port, self.roster.announced(port), peer_port(port), self.nodes[node].ports.replication]
    }

    /// The nodes that have not been taken out.
    pub fn present(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| !self.nodes[*node].gone).collect()
    }

    /// Those of them that are no witnesses.
    pub fn with_dataset(&self) -> Vec<usize> {
        self.present().into_iter().filter(|node| self.duty(*node) != Some(Duty::Witness)).collect()
    }

    pub fn ask(&self, node: usize, line: &str, patience: Duration) -> Option<Value> {
        self.roster.ask(self.port(node), line, patience)
    }

    fn text(&self, node: usize, line: &str, patience: Duration) -> String {
        self.ask(node, line, patience).map_or("no answer".to_owned(), |reply| reply.text())
    }

    /// `INFO raft` of one node, if it answers.
    pub fn info(&self, node: usize) -> Option<Info> {
        self.ask(node, "INFO raft", INFO_PATIENCE).map(|reply| parse_info(&reply.text()))
    }

    /// Gives the cluster a function, so that each copy of its dataset has one to lose.
    ///
    /// # Errors
    /// When no node takes it.
    pub fn load_library(&self) -> Result<()> {
        const LIBRARY: &str = "#!lua name=kept\nredis.register_function('kept', function() return 1 end)";
        let load = |node| {
            let mut connection = self.roster.connect(self.port(node), INFO_PATIENCE)?;
            connection.call(&["FUNCTION", "LOAD", "REPLACE", LIBRARY]).ok().filter(|it| !it.is_error(""))
        };
        let loaded = within(PATIENCE, || self.with_dataset().into_iter().find_map(load));
        loaded.map(drop).ok_or_else(|| self.not_alive("load of a function", PATIENCE))
    }

    /// One node's dataset, if it answers.
    fn dataset(&self, node: usize) -> Option<Dataset> {
        dataset(|line| self.ask(node, line, DIGEST_PATIENCE))
    }

    /// Whether a plain server holds the dataset of a converged cluster.
    pub fn has_dataset_of(&self, plain: &Server) -> bool {
        let mut connection = plain.connect();
        let own = dataset(|line| connection.call(&line.split(' ').collect::<Vec<_>>()).ok());
        own.is_some() && own == self.dataset(self.with_dataset()[0])
    }

    /// Disk and clocks of a node are as they should be.
    pub fn mend(&mut self, node: usize) {
        let control = &self.nodes[node].control;
        control.set_sync(Sync::Fine);
        control.set_write(Write::Fine);
        control.mend_clocks();
        control.slow_writes(0);
        self.nodes[node].disk_faults = 0;
    }

    /// Starts each node again that has ended because its disk failed, or at a defect of the plan. One that has ended because of its damaged snapshot,
    /// and has said so, is replaced as the manual says.
    ///
    /// # Errors
    /// When one has ended without such a reason.
    pub fn tend(&mut self) -> Result<()> {
        for number in 0..self.nodes.len() {
            let node = &mut self.nodes[number];
            if node.down > 0 || !node.server.has_exited() || node.disk_faults > 0 {
                continue;
            }
            let crashes =
                node.server.log_text().lines().filter(|line| defects::announces_crash(line)).count();
            if std::mem::replace(&mut node.crashes, crashes) < crashes {
                self.effects.add("servers that a fed write crashed", 1);
            } else if node.refused() == node.refused_before {
                if !node.blames_snapshot() {
                    return Err(Violation::Ended { node: number, last_lines: node.server.log_tail(5) });
                }
                self.wipe(number)?;
                self.effects.add("nodes that refused their damaged snapshot", 1);
            }
            self.start_if_free(number)?;
        }
        Ok(())
    }

    /// `kill -9` for all, for good.
    pub fn kill_all(&mut self) {
        self.roster.close();
        self.nodes.iter_mut().for_each(|node| node.server.kill());
        self.gateway.iter_mut().for_each(Server::kill);
    }

    /// Puts what the servers have printed into files of the run's directory.
    pub fn keep_logs(&self) {
        for (number, node) in self.nodes.iter().enumerate() {
            // What cannot be kept is missing; the run has failed already.
            let text = format!("losses of its disk: {:?}\n{}", node.losses, node.server.log_text());
            let _ = fs::write(self.directory.join(format!("node-{number}.log")), text);
        }
        if let Some(gateway) = &self.gateway {
            let _ = fs::write(self.directory.join("gateway.log"), gateway.log_text());
        }
    }
}
