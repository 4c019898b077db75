//! Reads the server's configuration file, because the module API reveals neither unknown settings nor the file and line
//! of a setting.

use crate::redis::sys::api::{Ctx, info, logger};
use crate::redis::sys::process;
use redisraft_config::config_lines::Line;
use redisraft_config::rewritten_config::Files;
use redisraft_model::settings::SETTINGS;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

/// The path of the server's configuration file, if it has one.
pub fn path(ctx: &Ctx) -> Option<PathBuf> {
    let path: String = info::field(ctx, "server", "config_file")?;
    (!path.is_empty()).then(|| path.into())
}

/// The directives of `file` and of the files it includes, in the server's order. Unreadable files are skipped: the server
/// has already read them.
pub fn lines(file: &Path) -> Vec<Line> {
    lines_within(file, &[])
}

/// Warns of the lines of included files that `CONFIG REWRITE` has overridden in `file`.
pub fn warn_of_overridden(file: &Path, lines: &[Line]) {
    let text = std::fs::read(file).unwrap_or_default();
    Files { path: file, text: &text, lines }.overridden().iter().for_each(|warning| log::warn!("{warning}"));
}

/// `outer` holds the files that include this one.
fn lines_within(file: &Path, outer: &[&Path]) -> Vec<Line> {
    let (text, mut lines) = (std::fs::read(file).unwrap_or_default(), Vec::new());
    let outer = [outer, &[file]].concat();
    for (position, line) in String::from_utf8_lossy(&text).lines().enumerate() {
        let Some(line) = Line::parse(file, position + 1, line) else { continue };
        let inner = if line.name == "include" { included(&line.joined()) } else { Vec::new() };
        lines.push(line);
        for inner in inner.iter().filter(|inner| !outer.contains(&inner.as_path())) {
            lines.extend(lines_within(inner, &outer));
        }
    }
    lines
}

/// An `include` before the server's `dir` was relative to the directory in which the server was started.
fn included(pattern: &str) -> Vec<PathBuf> {
    match (process::matching(pattern), std::env::var("PWD")) {
        (found, Ok(start)) if found.is_empty() && !pattern.starts_with('/') => {
            process::matching(&format!("{start}/{pattern}"))
        }
        (found, _) => found,
    }
}

/// The server's process id from the module's load until the server begins to serve, and 0 otherwise.
static STARTING: AtomicU32 = AtomicU32::new(0);

/// Logs all valid setting names if the server exits during startup. A misspelt setting on the command line causes such
/// an exit, Redis 7 does not name it, and a module cannot read the command line.
pub fn explain_unknown_settings() {
    STARTING.store(std::process::id(), Ordering::Relaxed);
    process::at_exit(explain);
}

/// Cancels [`explain_unknown_settings`]: the server has accepted all settings and is about to serve.
pub fn all_settings_are_known() {
    STARTING.store(0, Ordering::Relaxed);
}

extern "C" fn explain() {
    if STARTING.load(Ordering::Relaxed) == std::process::id() {
        let names: Vec<_> = SETTINGS.iter().map(|setting| format!("raft.{}", setting.name)).collect();
        let text = "the server is exiting during startup. If `Module Configuration detected` is the reason, a setting of its \
                    command line is misspelt; there are";
        logger::log_line(c"warning", &format!("{text} {}", names.join(", ")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn included_files_are_read_too() {
        let home = tempfile::tempdir().expect("a directory");
        let path = |name: &str| home.path().join(name).display().to_string();
        let main = format!("# raft.no 1\n port 1\ninclude \"{}\"\nRAFT.Addr h:1\n", path("part-*.conf"));
        std::fs::write(path("main.conf"), main).expect("written");
        std::fs::write(path("part-a.conf"), "raft.id 7\n").expect("written");
        std::fs::write(path("part-b.conf"), format!("include {}\n", path("main.conf"))).expect("written");
        let lines = lines(Path::new(&path("main.conf")));
        let has = |name: &str, value: &str, number: usize| {
            lines
                .iter()
                .any(|line| (line.name.as_str(), line.value.as_str(), line.number) == (name, value, number))
        };
        assert!(has("port", "1", 2) && has("raft.addr", "h:1", 4) && has("raft.id", "7", 1));
        let names: Vec<_> = lines.iter().map(|line| line.name.as_str()).collect();
        assert_eq!(names, ["port", "include", "raft.id", "include", "raft.addr"]);
    }
}
