//! Finds how this server's program is started a second time.

use crate::files::failed;
use redisraft_machine::program::{BehindLoader, EXECUTED};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Under another name the program would check files.
const NAME: &str = "redis-server";

/// The program of the second server.
pub enum Program {
    /// The program of this process. The value is an address in the program's code.
    Own(usize),
    /// An absolute path.
    File(PathBuf),
}

impl Program {
    /// The command that runs the program in `home`.
    pub fn command(&self, home: &Path) -> Result<Command, String> {
        let mut command = match self {
            Program::Own(address) => own_command(*address, home)?,
            Program::File(path) => Command::new(path),
        };
        command.current_dir(home);
        Ok(command)
    }
}

fn own_command(address: usize, home: &Path) -> Result<Command, String> {
    let mut command = Command::new(EXECUTED);
    match BehindLoader::find(address)? {
        None => command.arg0(NAME),
        Some(BehindLoader { program, .. }) if !program.exists() => {
            return Err(
                "this server's program was replaced since a loader started it: ask another node".into()
            );
        }
        Some(BehindLoader { program, libraries }) => {
            // Only newer loaders can give a program another name.
            std::os::unix::fs::symlink(program, home.join(NAME)).map_err(failed("write to", home))?;
            command.args(["--library-path", &libraries, &format!("./{NAME}")])
        }
    };
    Ok(command)
}
