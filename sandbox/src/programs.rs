//! Finds the server and the module.

use std::env;
use std::path::{Path, PathBuf, absolute};

use which::which;

use crate::Result;

const MODULE: &str = "libredisraft.so";

/// Both paths are absolute, as each server runs in a directory of its own.
pub struct Programs {
    pub server: PathBuf,
    pub module: PathBuf,
}

impl Programs {
    pub fn find(server: Option<&Path>, module: Option<&Path>) -> Result<Self> {
        // Links stay unresolved: Debian's redis-server is a link to a program that acts by its name.
        let whole = |path: PathBuf| absolute(&path).map_err(|error| format!("{}: {error}", path.display()));
        Ok(Self { server: whole(find_server(server)?)?, module: whole(find_module(module)?)? })
    }
}

/// The command line client that this machine has.
pub fn client() -> &'static str {
    ["redis-cli", "valkey-cli"].into_iter().find(|name| which(name).is_ok()).unwrap_or("redis-cli")
}

fn find_server(given: Option<&Path>) -> Result<PathBuf> {
    let Some(given) = given else {
        let found = ["redis-server", "valkey-server"].into_iter().find_map(|name| which(name).ok());
        let missing =
            "neither redis-server nor valkey-server is in PATH: install one, or name it with --server";
        return found.ok_or_else(|| missing.into());
    };
    let place = if given.components().count() == 1 { " in PATH" } else { "" };
    which(given).map_err(|_| format!("--server: there is no program {}{place}", given.display()))
}

fn find_module(given: Option<&Path>) -> Result<PathBuf> {
    if let Some(given) = given {
        let missing = || format!("--module: there is no file {}", given.display());
        return given.is_file().then(|| given.to_owned()).ok_or_else(missing);
    }
    let program = env::current_exe().unwrap_or_default();
    // Beside this program in a build; below its prefix in a package or tarball; or installed apart from it.
    let prefixes = program.ancestors().nth(2).into_iter().chain(["/usr/local", "/usr"].map(Path::new));
    let mut places: Vec<PathBuf> = program.parent().into_iter().map(Path::to_owned).collect();
    for place in prefixes.map(|prefix| prefix.join("lib/redis/modules")) {
        if !places.contains(&place) {
            places.push(place);
        }
    }
    places.iter().map(|place| place.join(MODULE)).find(|path| path.is_file()).ok_or_else(|| {
        let places: Vec<_> = places.iter().map(|place| format!("\n    {}", place.display())).collect();
        format!("name the module with --module, as {MODULE} is in none of these:{}", places.concat())
    })
}
