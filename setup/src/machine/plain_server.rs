//! The Redis that this machine has before it becomes a node: Debian's package starts one.

use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use redisraft_resp::{info_databases, info_field};
use redisraft_storage::snapshot::DumpHead;

use super::layout::Layout;
use crate::Result;
use crate::address::{Address, DEFAULT_PORT};
use crate::cli::PAGE;
use crate::connection::{Connection, Failure, Login};
use crate::files::config::Config;

/// What the server of the main configuration holds.
pub struct PlainServer {
    /// Where it listens and its login, if it runs.
    running: Option<(Address, Option<Login>)>,
    /// A description of its data, if it has any.
    pub data: Option<String>,
    pub other_clients: u64,
}

impl PlainServer {
    /// Fails if the server is configured in a way that does not suit a node, or is a node already.
    pub fn inspect(layout: &Layout) -> Result<PlainServer> {
        let config = Config::read_with_includes(&layout.main_config, &layout.node_config)?;
        check_config(&config)?;
        let directory = data_directory(layout, &config);
        if has_log(&directory) {
            return Err(format!(
                "{} has the Raft log of a cluster, and this machine has no configuration for it. See \"Start \
                 again\" in {PAGE}",
                directory.display()
            ));
        }
        let dump = directory.join(config.value("dbfilename").unwrap_or("dump.rdb".into()));
        let mut server =
            PlainServer { running: None, data: data_on_disk(&directory, &dump)?, other_clients: 0 };
        if layout.main_config.exists() {
            server.ask(layout, &config)?;
        }
        Ok(server)
    }

    /// Adds what a running server says. A server on its port that has another configuration is somebody else's.
    fn ask(&mut self, layout: &Layout, config: &Config) -> Result<()> {
        let bind = config.words("bind").into_iter().map(|ip| ip.trim_start_matches('-').to_owned()).next();
        let host = bind.filter(|ip| !["*", "::*", "0.0.0.0", "::"].contains(&ip.as_str()));
        let port = config.value("port").and_then(|port| port.parse().ok()).unwrap_or(DEFAULT_PORT);
        let address = Address { host: host.unwrap_or("127.0.0.1".into()), port };
        let password = config.value("requirepass").filter(|password| !password.is_empty());
        let login = password.map(|password| Login { user: "default".into(), password });
        let asked = connect(&address, login.as_ref()).and_then(|mut server| {
            Ok((server.info(&["server", "clients", "keyspace"])?, server.call(&["FUNCTION", "LIST"])?))
        });
        let (info, libraries) = match asked {
            Ok(answers) => answers,
            Err(Failure::Unreachable(_)) => return Ok(()),
            Err(failure) => {
                return Err(format!(
                    "cannot tell whether the server at {address} has data, because it {failure}. Stop it, and \
                     repeat this command"
                ));
            }
        };
        if info_field(&info, "config_file").is_none_or(|file| Path::new(file) != layout.main_config) {
            return Ok(());
        }
        let keys: u64 = info_databases(&info).map(|database| database.count("keys")).sum();
        // The server saves when it is stopped, which replaces an older dump.
        self.data = match (keys, libraries.elements().len()) {
            (0, 0) => self.data.take(),
            (0, _) => Some(format!("functions, in the server at {address}")),
            (1, _) => Some(format!("1 key, in the server at {address}")),
            (keys, _) => Some(format!("{keys} keys, in the server at {address}")),
        };
        let clients = info_field(&info, "connected_clients").and_then(|count| count.parse::<u64>().ok());
        self.other_clients = clients.unwrap_or(1).saturating_sub(1);
        self.running = Some((address, login));
        Ok(())
    }

    /// The address of the server, if it runs.
    pub fn address(&self) -> Option<&Address> {
        self.running.as_ref().map(|(address, _)| address)
    }

    /// Has a running server save whatever it holds when it ends, even if a write has arrived after the inspection.
    /// Without systemd, this also ends it.
    pub fn prepare_for_restart(&self, layout: &Layout) -> Result<()> {
        let Some((address, login)) = &self.running else { return Ok(()) };
        let failed = |failure| format!("the server at {address} {failure}");
        let mut server = connect(address, login.as_ref()).map_err(failed)?;
        if layout.has_systemd() {
            return server.call(&["CONFIG", "SET", "shutdown-on-sigterm", "save"]).map(drop).map_err(failed);
        }
        match server.call_without_timeout(&["SHUTDOWN", "SAVE"]) {
            Err(failure @ Failure::Refused(_)) => Err(failed(failure)),
            _ => Ok(()),
        }
    }
}

fn connect(address: &Address, login: Option<&Login>) -> std::result::Result<Connection, Failure> {
    let connection = Connection::plain(address)?;
    match login {
        Some(login) => connection.log_in(login),
        None => Ok(connection),
    }
}

/// Whether the node that the configuration describes has a Raft log.
pub fn node_has_log(layout: &Layout) -> Result<bool> {
    let config = Config::read_with_includes(&layout.main_config, &layout.node_config)?;
    Ok(has_log(&data_directory(layout, &config)))
}

fn data_directory(layout: &Layout, config: &Config) -> PathBuf {
    config.value("dir").map_or_else(|| layout.data.clone(), PathBuf::from)
}

fn has_log(directory: &Path) -> bool {
    has_files(&directory.join("raftlog"))
}

fn has_files(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|mut files| files.next().is_some())
}

fn data_on_disk(directory: &Path, dump: &Path) -> Result<Option<String>> {
    let mut head = Vec::new();
    match File::open(dump).and_then(|file| file.take(4096).read_to_end(&mut head)) {
        Ok(_) if DumpHead::parse(&head).is_none_or(|head| !head.is_empty) => {
            return Ok(Some(format!("the dump {}", dump.display())));
        }
        Err(error) if error.kind() != ErrorKind::NotFound => {
            return Err(format!("{}: {error}", dump.display()));
        }
        _ => {}
    }
    let append_only = directory.join("appendonlydir");
    Ok(has_files(&append_only).then(|| format!("the files in {}", append_only.display())))
}

fn check_config(config: &Config) -> Result<()> {
    let is_on = |name| config.value(name).is_some_and(|value| value.eq_ignore_ascii_case("yes"));
    for line in config.lines() {
        let cure = match line.name.as_str() {
            "loadmodule" if line.value.contains("redisraft") => {
                "this machine is a node that was set up by hand. Go on by hand, or take another machine"
            }
            "appendonly" if is_on("appendonly") => {
                "a node keeps a Raft log instead. Run `SAVE` in the running server, write `appendonly no` there, \
                 and restart it"
            }
            "cluster-enabled" if is_on("cluster-enabled") => {
                "this server belongs to a Redis Cluster. Take other machines, and see docs/redis-cluster.md"
            }
            "replicaof" | "slaveof" => "this server is a replica. Take the line out, and restart it",
            "rename-command" => "the module needs all commands under their names. Take the line out",
            "aclfile" | "user" => {
                "users will belong to the cluster. Take the line out, and create them afterwards with `redis-raft \
                 cli ACL SETUSER`"
            }
            _ => continue,
        };
        return Err(format!("{line} has `{}`: {cure}", line.name));
    }
    Ok(())
}
