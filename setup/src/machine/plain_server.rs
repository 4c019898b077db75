//! The Redis that this machine has before it becomes a node: Debian's package starts one.

use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use redisraft_config::config_lines::Line;
use redisraft_resp::{info_databases, info_field};
use redisraft_storage::snapshot::DumpHead;

use super::layout::Layout;
use super::processes;
use crate::Result;
use crate::address::{Address, DEFAULT_PORT};
use crate::connection::{Connection, Failure, Login};
use crate::files::config::Config;
use crate::files::node;

/// What the machine's own server holds.
pub struct PlainServer {
    running: Option<Running>,
    /// A description of its data, if it has any.
    pub data: Option<String>,
    pub other_clients: u64,
}

struct Running {
    entrance: Entrance,
    pid: i32,
}

/// How the server is asked, by its configuration.
struct Entrance {
    /// `None` with `port 0`.
    address: Option<Address>,
    unix_socket: Option<PathBuf>,
    password: Option<String>,
    /// The words of each `rename-command`.
    renamed: Vec<Vec<String>>,
}

impl Entrance {
    fn of(config: &Config) -> Entrance {
        let bind = config.words("bind").into_iter().map(|ip| ip.trim_start_matches('-').to_owned()).next();
        let host = bind.filter(|ip| !["*", "::*", "0.0.0.0", "::"].contains(&ip.as_str()));
        let port = config.value("port").and_then(|port| port.parse().ok()).unwrap_or(DEFAULT_PORT);
        let of_name = |name| config.lines().iter().filter(move |line| line.name == name);
        let rules = of_name("user").flat_map(Line::words);
        let of_user = rules.filter_map(|rule| rule.strip_prefix('>').map(String::from)).next();
        Entrance {
            address: (port != 0).then(|| Address { host: host.unwrap_or("127.0.0.1".into()), port }),
            unix_socket: config.value("unixsocket").filter(|path| !path.is_empty()).map(PathBuf::from),
            password: of_user.or(config.value("requirepass")).filter(|password| !password.is_empty()),
            renamed: of_name("rename-command").map(Line::words).collect(),
        }
    }

    fn place(&self) -> String {
        let socket = self.unix_socket.as_ref().map(|path| path.display().to_string());
        self.address.as_ref().map(Address::to_string).or(socket).unwrap_or_default()
    }

    fn connect(&self) -> std::result::Result<Connection, Failure> {
        let connection = match (&self.address, &self.unix_socket) {
            (Some(address), _) => Connection::plain(address)?,
            (None, Some(path)) => Connection::at_unix_socket(path)?,
            (None, None) => return Err(Failure::Unreachable("it has no port without TLS".into())),
        };
        match &self.password {
            Some(password) => {
                connection.log_in(&Login { user: "default".into(), password: password.clone() })
            }
            None => Ok(connection),
        }
    }

    /// The name under which the server has the command. `None` if it is removed.
    fn name<'a>(&'a self, command: &'a str) -> Option<&'a str> {
        match self
            .renamed
            .iter()
            .find(|words| words.first().is_some_and(|it| it.eq_ignore_ascii_case(command)))
        {
            Some(words) => words.get(1).map(String::as_str).filter(|name| !name.is_empty()),
            None => Some(command),
        }
    }

    /// The text of `INFO`, and whether there are functions.
    fn ask(&self) -> std::result::Result<(String, bool), Failure> {
        let mut server = self.connect()?;
        let info = server.call(&[self.name("INFO").unwrap_or("INFO"), "server", "clients", "keyspace"])?;
        let libraries = self.name("FUNCTION").map(|name| server.call(&[name, "LIST"])).transpose()?;
        Ok((info.text().unwrap_or_default(), libraries.is_some_and(|it| !it.elements().is_empty())))
    }
}

impl PlainServer {
    /// Fails if the server is configured in a way that does not suit a node, or is a node already.
    pub fn inspect(layout: &Layout) -> Result<PlainServer> {
        let config = Config::read_with_includes(&layout.main_config, &layout.node_config)?;
        // What `CONFIG REWRITE` saves on a node suits no plain server.
        if !(layout.node_config.exists() && node::is_included(layout)?) {
            check_config(layout, &config)?;
        }
        let directory = data_directory(layout)?;
        if node_has_log(layout)? {
            return Err(format!(
                "{} has the Raft log of a cluster, and this machine has no configuration for it. `{} reset` \
                 deletes it",
                directory.display(),
                layout.program()
            ));
        }
        let mut server = PlainServer {
            running: None,
            data: data_on_disk(&directory, &dump_file(layout)?)?,
            other_clients: 0,
        };
        if layout.plain_config.exists() {
            server.ask(layout)?;
        }
        match processes::servers_in(layout, &directory).first() {
            Some(pid) if server.running.is_none() => Err(format!(
                "the server with the pid {pid} works in {}, and does not answer as {} says. Have it save its data, \
                 stop it, and repeat this command",
                directory.display(),
                layout.plain_config.display()
            )),
            _ => Ok(server),
        }
    }

    /// Adds what a running server says. A server on its port that has another configuration is somebody else's.
    fn ask(&mut self, layout: &Layout) -> Result<()> {
        let entrance = Entrance::of(&Config::read_with_includes(&layout.plain_config, &layout.node_config)?);
        let place = entrance.place();
        let (info, has_functions) = match entrance.ask() {
            Ok(answers) => answers,
            Err(Failure::Unreachable(_)) => return Ok(()),
            Err(failure) => {
                return Err(format!(
                    "cannot tell whether the server at {place} has data, because it {failure}. Stop it, and \
                     repeat this command"
                ));
            }
        };
        let is_own =
            info_field(&info, "config_file").is_some_and(|file| Path::new(file) == layout.plain_config);
        let pid = info_field(&info, "process_id").and_then(|pid| pid.parse().ok());
        // A server in a container may have the same name for its configuration.
        let here = processes::servers_in(layout, &data_directory(layout)?);
        let Some(pid) = pid.filter(|pid| is_own && (layout.has_systemd() || here.contains(pid))) else {
            return Ok(());
        };
        let keys: u64 = info_databases(&info).map(|database| database.count("keys")).sum();
        // The server saves when it is stopped, which replaces an older dump.
        self.data = match keys {
            0 if !has_functions => self.data.take(),
            0 => Some(format!("functions, in the server at {place}")),
            1 => Some(format!("1 key, in the server at {place}")),
            keys => Some(format!("{keys} keys, in the server at {place}")),
        };
        let clients = info_field(&info, "connected_clients").and_then(|count| count.parse::<u64>().ok());
        self.other_clients = clients.unwrap_or(1).saturating_sub(1);
        if entrance.name("CONFIG").or(entrance.name("SAVE")).is_none() && self.data.is_some() {
            return Err(format!(
                "the server at {place} has data, and neither CONFIG nor SAVE. Have it save its data, stop it, and \
                 repeat this command"
            ));
        }
        self.running = Some(Running { entrance, pid });
        Ok(())
    }

    /// Where the server listens, if it runs.
    pub fn place(&self) -> Option<String> {
        self.running.as_ref().map(|running| running.entrance.place())
    }

    pub fn listens_on(&self, port: u16) -> bool {
        self.running.as_ref().and_then(|it| it.entrance.address.as_ref()).is_some_and(|it| it.port == port)
    }

    /// Has a running server save whatever it holds. With `CONFIG` it does so when it ends, even if a write has arrived
    /// after the inspection. Without systemd, this also ends it.
    pub fn prepare_for_restart(&self, layout: &Layout) -> Result<()> {
        let Some(Running { entrance, pid }) = &self.running else { return Ok(()) };
        let failed = |failure| format!("the server at {} {failure}", entrance.place());
        // A server that cannot save would never end.
        if let Some(save) = entrance.name("SAVE").filter(|_| self.data.is_some() || !layout.has_systemd()) {
            entrance.connect().and_then(|server| server.call_without_timeout(&[save])).map_err(failed)?;
        }
        if let Some(config) = entrance.name("CONFIG") {
            let words = [config, "SET", "shutdown-on-sigterm", "save"];
            entrance.connect().and_then(|mut server| server.call(&words)).map_err(failed)?;
        }
        if layout.has_systemd() { Ok(()) } else { processes::end(&[*pid]) }
    }
}

/// Whether the node that the configuration describes has a Raft log.
pub fn node_has_log(layout: &Layout) -> Result<bool> {
    let directory = log_directory(layout)?;
    // A directory on which a disk is mounted keeps former logs, and `lost+found`.
    Ok(fs::read_dir(directory).into_iter().flatten().flatten().any(|entry| {
        let name = entry.file_name();
        name == "META" || name.as_encoded_bytes().ends_with(b".log")
    }))
}

pub fn data_directory(layout: &Layout) -> Result<PathBuf> {
    Ok(node::settings(layout)?.value("dir").map_or_else(|| layout.data.clone(), PathBuf::from))
}

pub fn log_directory(layout: &Layout) -> Result<PathBuf> {
    let name = node::settings(layout)?.value("raft.log-filename").unwrap_or("raftlog".into());
    Ok(data_directory(layout)?.join(name))
}

pub fn dump_file(layout: &Layout) -> Result<PathBuf> {
    Ok(data_directory(layout)?.join(node::settings(layout)?.value("dbfilename").unwrap_or("dump.rdb".into())))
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

/// Why a node leaves this line of the plain server's configuration out, if it does.
pub fn reason_to_leave_out(line: &Line) -> Option<&'static str> {
    let first = line.words().into_iter().next().unwrap_or_default();
    match line.name.as_str() {
        "rename-command" => {
            Some("all nodes need the same commands. Keep a command from a program by its user's rights")
        }
        "user" if first == "default" => Some("the administrator gets a new password"),
        "maxmemory-policy" if !first.eq_ignore_ascii_case("noeviction") => Some(
            "the whole cluster would evict answered writes. For a cache, run `redis-raft cli CONFIG SET \
             maxmemory-policy POLICY`",
        ),
        _ => None,
    }
}

fn check_config(layout: &Layout, config: &Config) -> Result<()> {
    let is_on = |name| config.value(name).is_some_and(|value| value.eq_ignore_ascii_case("yes"));
    for line in config.lines() {
        let cure = match line.name.as_str() {
            _ if let Some(reason) = reason_to_leave_out(line) => match line.file == layout.main_config {
                true => continue,
                // This program edits no included file.
                false => return Err(format!("{line} has `{}`: take the line out, as {reason}", line.name)),
            },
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
            "aclfile" if line.joined().is_empty() => continue,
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
