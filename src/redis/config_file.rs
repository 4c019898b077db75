//! Reads the server's configuration file, because the module API reveals neither unknown settings nor the file and line
//! of a setting.

use super::ffi::{self, Context};
use crate::node::settings::SETTINGS;
use crate::resp::info_field;
use crate::server::options;
use std::collections::HashSet;
use std::ffi::{CStr, CString};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

/// One directive.
pub struct Line {
    pub file: PathBuf,
    /// The line number, starting at 1.
    pub number: usize,
    /// In lower case.
    pub name: String,
    /// As written, without the blanks around it.
    pub value: String,
}

/// The path of the server's configuration file, if it has one.
pub fn path(ctx: Context) -> Option<PathBuf> {
    let info = ffi::call(ctx, &["INFO", "server"]).ok()?.text();
    let path = info_field(&info, "config_file")?.trim();
    (!path.is_empty()).then(|| path.into())
}

/// The directives of `file` and of the files it includes. Unreadable files are skipped: the server has already read
/// them.
pub fn lines(file: &Path) -> Vec<Line> {
    let (mut open, mut lines, mut seen) = (vec![file.to_path_buf()], Vec::new(), HashSet::new());
    while let Some(file) = open.pop() {
        if !seen.insert(file.clone()) {
            continue; // it is included a second time, or by itself
        }
        let text = std::fs::read(&file).unwrap_or_default();
        for (position, line) in String::from_utf8_lossy(&text).lines().enumerate() {
            let line = line.trim();
            let (name, value) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
            if name.is_empty() || name.starts_with('#') {
                continue;
            }
            let (name, value) = (name.to_ascii_lowercase(), value.trim().to_string());
            if name == "include" {
                open.extend(matching(value.trim_matches(['"', '\''])));
            }
            lines.push(Line { file: file.clone(), number: position + 1, name, value });
        }
    }
    lines
}

/// The files that match the glob pattern of an `include`.
fn matching(pattern: &str) -> Vec<PathBuf> {
    let Ok(pattern) = CString::new(pattern) else { return Vec::new() };
    // SAFETY: the pattern is a C string; `found` is filled in by the call, read as far as it says, and freed once.
    unsafe {
        let mut found: libc::glob_t = std::mem::zeroed();
        let status = libc::glob(pattern.as_ptr(), 0, None, &mut found);
        let count = if status == 0 { found.gl_pathc } else { 0 };
        let text = |position| CStr::from_ptr(*found.gl_pathv.add(position)).to_string_lossy().into_owned();
        let paths = (0..count).map(|position| text(position).into()).collect();
        libc::globfree(&mut found);
        paths
    }
}

/// Refuses a misspelt `raft.*` setting and suggests the nearest name. Otherwise the server would exit after loading the
/// module, and Redis 7.0 does not name the offending line.
pub fn check_names(ctx: Context) -> Result<(), String> {
    let Some(file) = path(ctx) else { return Ok(()) };
    for Line { file, number, name, .. } in lines(&file) {
        if name.starts_with("raft.") {
            options::check_name(&name).map_err(|reason| format!("{}:{number}: {reason}", file.display()))?;
        }
    }
    Ok(())
}

/// The server's process id from the module's load until the server begins to serve, and 0 otherwise.
static STARTING: AtomicU32 = AtomicU32::new(0);

/// Logs all valid setting names if the server exits during startup. A misspelt setting on the command line causes such
/// an exit, Redis 7 does not name it, and a module cannot read the command line.
pub fn explain_unknown_settings() {
    STARTING.store(std::process::id(), Ordering::Relaxed);
    // SAFETY: a function of this module, which is never unloaded. A failure only loses the hint.
    unsafe { libc::atexit(explain) };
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
        ffi::log_line(c"warning", &format!("{text} {}", names.join(", ")));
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
        assert!(!lines.iter().any(|line| line.name.contains("raft.no")));
    }
}
