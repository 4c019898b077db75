//! Finds the server, its client and the module, and checks that the server can run a node.

use std::env;
use std::path::{Path, PathBuf, absolute};
use std::process::{Command, Stdio};

use redisraft_model::server::version::Server;
use which::which;

use super::layout::Layout;
use crate::Result;

const MODULE: &str = "libredisraft.so";

/// Both paths are absolute.
pub struct Programs {
    pub server: PathBuf,
    pub module: PathBuf,
}

impl Programs {
    pub fn find(layout: &Layout, module: Option<&Path>) -> Result<Programs> {
        let programs = Programs { server: find_server(layout)?, module: find_module(module)? };
        programs.check_server()?;
        if layout.has_systemd() && !programs.module.starts_with("/usr/lib") {
            return Err(format!(
                "Debian's unit loads only modules below /usr/lib, and this one is {}: install the package \
                 redis-raft, or use --dir",
                programs.module.display()
            ));
        }
        Ok(programs)
    }

    /// Finds the programs, and accepts any release of Redis or Valkey.
    pub fn unchecked(server: &Path, module: Option<&Path>) -> Result<Programs> {
        let server =
            find_program(server).ok_or_else(|| format!("there is no program {}", server.display()))?;
        let programs = Programs { server, module: find_module(module)? };
        programs.release().map(|_| programs)
    }

    /// All that the server prints when it is run with these arguments.
    fn said(&self, arguments: &[&str]) -> Result<String> {
        let output = server_command(&self.server).args(arguments).stdin(Stdio::null()).output();
        let output = output.map_err(|error| format!("cannot run {}: {error}", self.server.display()))?;
        Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }

    pub fn release(&self) -> Result<Server> {
        version(&self.said(&["--version"])?).ok_or_else(|| {
            format!("{} is no Redis or Valkey server: its --version names none", self.server.display())
        })
    }

    fn check_server(&self) -> Result<()> {
        let name = self.server.display();
        self.release()?.refusal().map_or(Ok(()), Err)?;
        // Only a server with TLS knows the setting, and so complains about its value. Either server exits at once.
        match self.said(&["--port", "0", "--tls-port", "none"])?.contains("integer") {
            true => Ok(()),
            false => {
                Err(format!("{name} was built without TLS: install Debian's, or build it with BUILD_TLS=yes"))
            }
        }
    }
}

/// Newer servers exit if the environment names a locale that the machine lacks, as one that ssh has passed on may be.
pub fn server_command(server: &Path) -> Command {
    let mut command = Command::new(server);
    command.env("LC_ALL", "C");
    command
}

pub fn this_program() -> Result<PathBuf> {
    env::current_exe().map_err(|error| format!("cannot find this program: {error}"))
}

/// Finds `raftlog-tool`, if possible the one that came with this program.
pub fn find_log_tool() -> Result<PathBuf> {
    const TOOL: &str = "raftlog-tool";
    let beside = env::current_exe().unwrap_or_default().with_file_name(TOOL);
    find_program(&beside).or_else(|| find_program(TOOL.as_ref())).ok_or_else(|| {
        format!("{TOOL} is neither beside this program nor in PATH: install the package again")
    })
}

/// Reads the output of `--version`. Valkey before 8 calls itself only "Server".
fn version(said: &str) -> Option<Server> {
    let (product, rest) = said.split_once("erver v=")?;
    let kind = if product.contains("Redis") { "redis" } else { "valkey" };
    format!("{kind} {}", rest.split(' ').next()?).parse().ok()
}

/// The command line client, if possible the one that came with the server.
pub fn find_client(layout: &Layout) -> Result<PathBuf> {
    let names = [format!("{}-cli", layout.product), "valkey-cli".into()];
    let server = find_server(layout).ok();
    let beside = names.iter().filter_map(|name| Some(server.as_ref()?.with_file_name(name)));
    let found = beside.chain(names.iter().filter_map(|name| which(name).ok())).find(|path| path.is_file());
    found.ok_or_else(|| format!("there is no {0}-cli: run `apt install {0}-tools`", layout.product))
}

/// Links stay unresolved: Debian's redis-server is a link to a program that acts by its name.
fn find_program(name: &Path) -> Option<PathBuf> {
    absolute(which(name).ok()?).ok()
}

pub fn find_server(layout: &Layout) -> Result<PathBuf> {
    let found = match &layout.server {
        Some(name) => find_program(name),
        None => ["redis-server", "valkey-server"].into_iter().find_map(|name| find_program(name.as_ref())),
    };
    found.ok_or_else(|| match &layout.server {
        Some(given) => format!("--server: there is no program {}", given.display()),
        None => {
            "neither redis-server nor valkey-server is in PATH: install one, or name it with --server".into()
        }
    })
}

fn find_module(given: Option<&Path>) -> Result<PathBuf> {
    let program = env::current_exe().unwrap_or_default();
    // Below this program's prefix in a package or tarball, or beside it in a build.
    let installed = program.ancestors().nth(2).map(|prefix| prefix.join("lib/redis/modules").join(MODULE));
    let places: Vec<_> = match given {
        Some(given) => vec![given.to_owned()],
        None => installed.into_iter().chain([program.with_file_name(MODULE)]).collect(),
    };
    places
        .iter()
        .find(|path| path.is_file())
        .and_then(|path| absolute(path).ok())
        .ok_or_else(|| format!("there is no module {}: name {MODULE} with --module", places[0].display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_read_from_what_each_server_prints() {
        for (said, expected) in [
            ("Redis server v=7.0.15 sha=00000000:0 malloc=jemalloc-5.3.0 bits=64", Some("redis 7.0.15")),
            ("Valkey server v=9.1.0 sha=00000000:1 malloc=libc", Some("valkey 9.1.0")),
            ("Server v=7.2.5 sha=00000000:0", Some("valkey 7.2.5")),
            ("redis-cli 7.0.15", None),
        ] {
            assert_eq!(version(said).map(|server| server.to_string()).as_deref(), expected);
        }
    }
}
