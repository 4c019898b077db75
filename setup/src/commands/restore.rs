//! The `--from` of `redis-raft init`: a new cluster with the data of a dump or of backups.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use crate::Result;
use crate::machine::layout::{Layout, for_shell};

/// Returns the value of `--from` as the server needs it, if the server can read it.
pub fn check_source(layout: &Layout, path: &Path) -> Result<String> {
    let whole = path.canonicalize().map_err(|error| format!("--from {}: {error}", path.display()))?;
    let is_hidden = ["/home", "/root", "/tmp", "/var/tmp"].iter().any(|place| whole.starts_with(place));
    if layout.has_systemd() && is_hidden {
        return Err(format!("Debian's unit hides {} from the server: move it below /srv", whole.display()));
    }
    if let Some(user) = &layout.user {
        let mut search = Command::new("find");
        search
            .arg(&whole)
            .args(["!", "-readable"])
            .current_dir("/")
            .uid(user.uid.as_raw())
            .gid(user.gid.as_raw());
        if search.output().is_ok_and(|found| !found.status.success() || !found.stdout.is_empty()) {
            let (name, path) = (&user.name, for_shell(&whole));
            return Err(format!(
                "the user {name} cannot read all of {path}. Run:\n    chown -R {name}: {path}"
            ));
        }
    }
    whole
        .into_os_string()
        .into_string()
        .map_err(|_| format!("--from {}: the name is not UTF-8", path.display()))
}
