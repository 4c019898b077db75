//! Finds the program of this server, so that it can be started a second time.

use procfs::FromRead;
use procfs::process::{MMapPath, MemoryMaps};
use std::fs;
use std::path::{Path, PathBuf};

/// What the kernel has executed. This path also leads to a program that an upgrade has replaced.
pub const EXECUTED: &str = "/proc/self/exe";

/// A server that was started by naming it to the dynamic loader, which is then [`EXECUTED`].
#[derive(Debug, PartialEq, Eq)]
pub struct BehindLoader {
    pub program: PathBuf,
    /// The value for the loader's `--library-path`.
    pub libraries: String,
}

impl BehindLoader {
    /// `address` is in the code of the server. Returns `None` if the kernel has executed the server itself.
    pub fn find(address: usize) -> Result<Option<BehindLoader>, String> {
        const MAPS: &str = "/proc/self/maps";
        let maps = fs::read(MAPS).map_err(|error| format!("cannot read {MAPS}: {error}"))?;
        let executed = fs::read_link(EXECUTED).map_err(|error| format!("cannot read {EXECUTED}: {error}"))?;
        Ok(behind_loader(&String::from_utf8_lossy(&maps), &executed, address))
    }
}

/// The server has overwritten the loader's arguments with its title, so only its mappings name the files.
fn behind_loader(maps: &str, executed: &Path, address: usize) -> Option<BehindLoader> {
    let maps = MemoryMaps::from_read(maps.as_bytes()).ok()?;
    let files = || {
        maps.iter().filter_map(|map| match &map.pathname {
            MMapPath::Path(file) => Some((map.address.0..map.address.1, file.as_path())),
            _ => None,
        })
    };
    let (_, program) =
        files().find(|(range, _)| range.contains(&(address as u64))).filter(|(_, file)| *file != executed)?;
    let is_library =
        |file: &&Path| file.file_name().is_some_and(|name| name.to_string_lossy().contains(".so."));
    // The loader's own directory comes first: it has the C library that goes with it.
    let mut directories = Vec::new();
    for library in [executed].into_iter().chain(files().map(|(_, file)| file).filter(is_library)) {
        directories.extend(library.parent().and_then(Path::to_str).filter(|it| !directories.contains(it)));
    }
    Some(BehindLoader { program: program.into(), libraries: directories.join(":") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mappings_of_this_kernel_name_the_running_program() {
        let (maps, code) = (fs::read_to_string("/proc/self/maps").unwrap(), BehindLoader::find as *const ());
        let found = behind_loader(&maps, Path::new("/lib/loader"), code.addr()).unwrap();
        assert_eq!(found.program, std::env::current_exe().unwrap());
    }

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
            Some(BehindLoader { program: program.into(), libraries: "/opt/my tree/lib:/lib".into() })
        );
    }
}
