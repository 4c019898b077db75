//! Finds how this server's program is started a second time.

use crate::files::failed;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// This path also leads to a program that an upgrade has replaced.
const EXECUTED: &str = "/proc/self/exe";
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
    let (maps, executed) = (Path::new("/proc/self/maps"), Path::new(EXECUTED));
    let maps = fs::read(maps).map_err(failed("read", maps))?;
    let executed = fs::read_link(executed).map_err(failed("read", executed))?;
    let mut command = Command::new(EXECUTED);
    match behind_loader(&String::from_utf8_lossy(&maps), &executed, address) {
        None => command.arg0(NAME),
        Some((program, _)) if !program.exists() => {
            return Err(
                "this server's program was replaced since a loader started it: ask another node".into()
            );
        }
        Some((program, libraries)) => {
            // Only newer loaders can give a program another name.
            std::os::unix::fs::symlink(program, home.join(NAME)).map_err(failed("write to", home))?;
            command.args(["--library-path", &libraries, &format!("./{NAME}")])
        }
    };
    Ok(command)
}

/// If the kernel has `executed` the dynamic loader, and not the server: the server's file, and the directories of its
/// libraries. The server has overwritten the loader's arguments with its title.
fn behind_loader<'m>(maps: &'m str, executed: &Path, address: usize) -> Option<(&'m Path, String)> {
    let mapping = |line: &'m str| {
        let (start, end) = line.split(' ').next()?.split_once('-')?;
        let [start, end] = [start, end].map(|number| usize::from_str_radix(number, 16).ok());
        Some((start?..end?, Path::new(&line[line.find('/')?..])))
    };
    let files = || maps.lines().filter_map(mapping);
    let (_, program) =
        files().find(|(range, _)| range.contains(&address)).filter(|(_, file)| *file != executed)?;
    let is_library =
        |file: &&Path| file.file_name().is_some_and(|name| name.to_string_lossy().contains(".so."));
    // The loader's own directory comes first: it has the C library that goes with it.
    let mut directories = Vec::new();
    for library in [executed].into_iter().chain(files().map(|(_, file)| file).filter(is_library)) {
        directories.extend(library.parent().and_then(Path::to_str).filter(|it| !directories.contains(it)));
    }
    Some((program, directories.join(":")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_a_loader_has_started_is_found_by_its_code() {
        let maps = "1000-2000 r-xp 00000000 fe:00 11   /lib/libm.so.6\n\
                    2000-3000 rw-p 00000000 00:00 0 \n\
                    3000-4000 r-xp 00000000 fe:00 12   /opt/my tree/lib/libc.so.6\n\
                    4000-5000 r-xp 00000000 fe:00 13   /opt/my tree/bin/redis-check-rdb\n\
                    5000-6000 r-xp 00000000 fe:00 14   /opt/my tree/lib/ld-linux-x86-64.so.2\n";
        let program = Path::new("/opt/my tree/bin/redis-check-rdb");
        assert_eq!(behind_loader(maps, program, 0x4321), None);
        assert_eq!(
            behind_loader(maps, Path::new("/opt/my tree/lib/ld-linux-x86-64.so.2"), 0x4321),
            Some((program, "/opt/my tree/lib:/lib".into()))
        );
    }
}
