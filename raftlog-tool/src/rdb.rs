//! `export --rdb`: has a temporary server load the export, and keeps its dump with the users of that moment.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, BufWriter, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use redisraft_restore::past_dump::{self, Progress};
use redisraft_restore::{PAST_FILE, Recipe};

use crate::cli::ExportArguments;
use crate::failure::Failure;
use crate::progress::Steps;
use crate::text::{Output, grouped};
use crate::users::Users;

const SERVERS: [&str; 2] = ["redis-server", "valkey-server"];
const PID_FILE: &str = "pid";
/// Waits until the tool has closed its end of a pipe. Its arguments are the directory, and the server's pid file.
const CLEANER: &str = r#"read -r _; read -r pid <"$2" && kill -9 "$pid"; rm -rf "$1""#;

/// `export` writes the append-only file, and returns the users at its end.
pub fn write(
    target: &Path,
    arguments: &ExportArguments,
    export: impl FnOnce(&mut Output, &Steps) -> Result<Users, Failure>,
) -> Result<(), Failure> {
    if target == Path::new("-") || target.symlink_metadata().is_ok() {
        return Err(Failure::Usage(format!(
            "--rdb needs the name of a new file, and {} is none",
            target.display()
        )));
    }
    let server = find_server(arguments.server.as_deref())?;
    let recipe = Recipe::of_program(server.clone(), configuration(&arguments.server_arguments)?);
    let (scratch, steps) = (Scratch::beside(target)?, Steps::shown());
    steps.show(Progress::Verifying);
    let users =
        fill(&scratch.path.join(PAST_FILE), |writer| export(&mut Output { writer, colour: false }, &steps))?;
    let built = past_dump::build(&scratch.path, &recipe, |_| (), &|progress| {
        steps.show(progress);
        Ok(())
    });
    // Remove the pid file so that the cleaner kills nothing: the server has ended, and another process may get its id.
    let _ = fs::remove_file(scratch.path.join(PID_FILE));
    let dump = built.map_err(|reason| {
        let advice = "--server names another server, and its settings and modules follow `--`";
        Failure::Usage(format!("{}: {reason}. {advice}", server.display()))
    })?;
    let mut finished = dump.path.clone();
    if users.are_shared() {
        finished.set_file_name("with-users.rdb");
        fill(&finished, |writer| users.add_to(&dump.path, writer))?;
    }
    publish(&finished, target).map_err(unwritable(target))?;
    eprintln!("raftlog-tool: {} has {} keys", target.display(), grouped(dump.keys));
    Ok(())
}

fn unwritable(path: &Path) -> impl Fn(io::Error) -> Failure + '_ {
    |source| Failure::File { verb: "write", path: path.to_path_buf(), source }
}

fn fill<T>(path: &Path, write: impl FnOnce(&mut dyn Write) -> Result<T, Failure>) -> Result<T, Failure> {
    let mut writer = BufWriter::with_capacity(1 << 20, File::create(path).map_err(unwritable(path))?);
    match write(&mut writer) {
        Err(Failure::Output(error)) => Err(unwritable(path)(error)),
        result => result.and_then(|value| writer.flush().map(|()| value).map_err(unwritable(path))),
    }
}

/// The dump gets its name only when it is whole and durable.
fn publish(finished: &Path, target: &Path) -> io::Result<()> {
    fs::set_permissions(finished, Permissions::from_mode(0o600))?;
    File::open(finished)?.sync_all()?;
    fs::rename(finished, target)?;
    File::open(target.with_file_name("."))?.sync_all()
}

/// Returns an absolute path, as the server runs in another directory.
fn find_server(named: Option<&Path>) -> Result<PathBuf, Failure> {
    let search = |name: &Path| which::which(name).ok();
    let found = named.map_or_else(|| SERVERS.iter().find_map(|name| search(Path::new(name))), search);
    found.and_then(|path| std::path::absolute(path).ok()).ok_or_else(|| {
        let sought = named.map_or(SERVERS.join(" or "), |path| path.display().to_string());
        Failure::Usage(format!(
            "--rdb needs a server to execute the writes, and finds no {sought}: name one with --server"
        ))
    })
}

/// The lines of a configuration file, for arguments as a server takes them.
fn configuration(arguments: &[OsString]) -> Result<Vec<Vec<Vec<u8>>>, Failure> {
    let mut lines: Vec<Vec<Vec<u8>>> = Vec::new();
    for word in arguments {
        match (word.as_bytes().strip_prefix(b"--"), lines.last_mut()) {
            (Some(name), _) => lines.push(vec![name.to_ascii_lowercase()]),
            (None, Some(line)) if line[..] == [b"loadmodule"] => {
                let path = std::path::absolute(word).unwrap_or_else(|_| word.into());
                line.push(path.as_os_str().as_bytes().into());
            }
            (None, Some(line)) => line.push(word.as_bytes().into()),
            (None, None) => {
                let text = "is no setting of the server: write settings like `-- --databases 32`";
                return Err(Failure::Usage(format!("{} {text}", word.to_string_lossy())));
            }
        }
    }
    // A server in another `dir`, or with other names for its files, would save an empty dataset.
    let is_own =
        |name: &[u8]| matches!(name, b"dir" | b"dbfilename" | b"daemonize" | b"logfile" | b"include");
    if let Some(line) = lines.iter().find(|line| is_own(&line[0]) || line[0].starts_with(b"append")) {
        let name = line[0].escape_ascii();
        return Err(Failure::Usage(format!("the tool chooses the files of the server: leave --{name} out")));
    }
    if lines.iter().any(|line| matches!(&line[0][..], b"requirepass" | b"user" | b"aclfile")) {
        return Err(Failure::Usage(
            "only the tool can reach the server: leave passwords and users out".into(),
        ));
    }
    lines.push(vec![b"pidfile".into(), PID_FILE.into()]);
    Ok(lines)
}

/// A private directory for the server. It holds all data, so a shell removes it even if the tool is killed.
struct Scratch {
    path: PathBuf,
    cleaner: Child,
}

impl Scratch {
    fn beside(target: &Path) -> Result<Scratch, Failure> {
        let create = || {
            let name =
                format!("raftlog-tool-{}.tmp", redisraft_text::random_hex(4).map_err(io::Error::other)?);
            let path = std::path::absolute(target.with_file_name(name))?;
            DirBuilder::new().mode(0o700).create(&path)?;
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", CLEANER, "sh"]).arg(&path).arg(path.join(PID_FILE));
            // Ctrl-C does not reach another process group.
            shell.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
            let cleaner = shell.spawn().inspect_err(|_| drop(fs::remove_dir(&path)))?;
            Ok(Scratch { path, cleaner })
        };
        create().map_err(unwritable(target))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Waiting closes the pipe.
        let _ = self.cleaner.wait();
    }
}
