//! The copy of the backups in an object store, which rclone reaches and encrypts.
//!
//! The layout is the chart's, `REMOTE/<cluster's folder>/<node>/<file>`, and so are the scripts `copier` and `store.sh`.
//! Beside a node's backups lies the cluster's [`Trust`]. All files pass rclone's `crypt`, whose password comes from
//! the operator's [`Secret`]. Names stay readable, so a wrong secret gives an error, and not an empty listing.
//!
//! rclone runs as the server's user. Its configuration comes from the cluster, and can name programs to run. So as root
//! it would give every node's machine to whoever can change users.

mod remote;
mod secret;
mod trust;

pub use remote::Remote;
pub use secret::{Encryption, Secret};
pub use trust::{SealedTrust, Trust};

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{env, fs};

use nix::unistd::User;
use tempfile::TempDir;

use crate::machine::layout::Layout;
use crate::{Result, note};

/// The remote that encrypts, as rclone's messages name it.
const ENCRYPTED: &str = "encrypted-copy";
const CONFIG: &str = "rclone.conf";
/// The variables that the scripts get.
const PASSED: [&str; 7] =
    ["HOME", "TZ", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR"];
const SCRIPTS: [(&str, &str); 3] = [
    ("copier", include_str!("copier")),
    ("store.sh", include_str!("store.sh")),
    ("fetch", include_str!("fetch")),
];
/// The nodes ignore files with this ending, and so do the scripts.
const TRUST_FILE: &str = "trust.note";
/// The exit codes of rclone for a directory and a file that do not exist.
const NOT_FOUND: [i32; 2] = [3, 4];
/// What the releases of rclone say of a file that their password does not open.
const UNDECIPHERABLE: [&str; 4] = ["bad password", "unexpected EOF", "too short", "bad magic"];

/// One run of the copier.
pub struct Round<'a> {
    pub backups: &'a Path,
    /// The node's directory in each folder of the store.
    pub node: &'a str,
    pub max_lag_secs: u64,
    pub retention_secs: u64,
    /// Where an operator finds the messages of rclone.
    pub log: &'a str,
}

pub struct Store<'a> {
    remote: &'a Remote,
    /// Who runs the scripts, unless that is the present user.
    user: Option<&'a User>,
    /// Has the scripts and rclone's configuration, which only we write. The scripts write to its directory `work`.
    home: TempDir,
}

/// `PATH`, led by this program's directory, which has `raftlog-tool`.
fn search_path() -> OsString {
    let own = env::current_exe().ok().and_then(|program| Some(program.parent()?.to_owned()));
    let path = env::var_os("PATH").unwrap_or_default();
    env::join_paths(own.into_iter().chain(env::split_paths(&path))).unwrap_or(path)
}

fn cannot_write(error: std::io::Error) -> String {
    format!("cannot write a temporary file: {error}")
}

fn check_programs() -> Result<()> {
    let is_missing = |name: &&str| which::which_in(name, Some(search_path()), "/").is_err();
    match ["rclone", "jq", "raftlog-tool"].into_iter().find(is_missing) {
        Some("raftlog-tool") => Err("raftlog-tool is not in PATH: install the package redis-raft".into()),
        Some(name) => Err(format!("{name} is not installed: run `apt install rclone jq`")),
        None => Ok(()),
    }
}

/// Runs the command with `input`. Returns its output, or `None` if what it names does not exist.
fn output(command: &mut Command, input: &[u8]) -> Result<Option<String>> {
    let mut run = || {
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        // A program that ends early says why by itself.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input));
        child.wait_with_output()
    };
    let output = run().map_err(|error| format!("cannot run rclone: {error}"))?;
    match output.status.code() {
        Some(0) => Ok(Some(String::from_utf8_lossy(&output.stdout).into_owned())),
        Some(code) if NOT_FOUND.contains(&code) => Ok(None),
        _ => Err(format!("rclone says: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}

/// Whether this is the name of a cluster's folder, as `FOLDER` in `store.sh`.
pub fn is_folder(name: &str) -> bool {
    name.strip_prefix("raft-").and_then(|rest| rest.split_once('-')).is_some_and(|(id, history)| {
        !id.is_empty()
            && id.bytes().all(|byte| byte == b'%' || byte.is_ascii_alphanumeric())
            && redisraft_text::from_hex::<4>(history.as_bytes()).is_some()
    })
}

impl<'a> Store<'a> {
    pub fn open(layout: &'a Layout, remote: &'a Remote) -> Result<Store<'a>> {
        check_programs()?;
        let (user, mode) = (layout.user.as_ref(), if layout.user.is_some() { 0o750 } else { 0o700 });
        let make_home = || {
            let private = Permissions::from_mode(0o700);
            let home = tempfile::Builder::new().prefix("redis-raft-").permissions(private).tempdir()?;
            let (work, group) = (home.path().join("work"), user.map(|it| it.gid.as_raw()));
            chown(&home, None, group)?;
            fs::set_permissions(&home, Permissions::from_mode(mode))?;
            fs::create_dir(&work)?;
            chown(&work, user.map(|it| it.uid.as_raw()), group).map(|()| home)
        };
        let store = Store { remote, user, home: make_home().map_err(cannot_write)? };
        SCRIPTS.into_iter().try_for_each(|(name, text)| store.put(name, text))?;
        let password =
            store.rclone(&["obscure", "-"], remote.encryption.password.as_bytes())?.unwrap_or_default();
        let config = format!(
            "{}[{ENCRYPTED}]\ntype = crypt\nremote = {}\npassword = {}\nfilename_encryption = off\n\
             directory_name_encryption = false\n",
            remote.config,
            remote.place,
            password.trim()
        );
        store.put(CONFIG, &config).map(|()| store)
    }

    fn put(&self, name: &str, text: &str) -> Result<()> {
        let path = self.home.path().join(name);
        let written = fs::write(&path, text);
        written.and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o644))).map_err(cannot_write)
    }

    /// Other variables are left out. A timer and other nodes would not have them, and one may be the secret.
    fn bash(&self) -> Command {
        let mut bash = Command::new("bash");
        let is_passed = |name: &str| PASSED.contains(&name.to_ascii_uppercase().as_str());
        bash.env_clear().envs(env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_passed)));
        if let Some(user) = self.user {
            bash.uid(user.uid.as_raw()).gid(user.gid.as_raw()).env("HOME", &user.dir);
        }
        bash.current_dir(self.home.path()).env("PATH", search_path());
        bash.env("COPY_CONFIG", self.home.path().join(CONFIG)).stdin(Stdio::null());
        bash
    }

    fn rclone(&self, arguments: &[&str], input: &[u8]) -> Result<Option<String>> {
        output(self.bash().args(["-c", ". ./store.sh; store \"$@\"", "rclone"]).args(arguments), input)
    }

    /// The paths of all [`Trust`]s, each as `<folder>/<node>/trust.note`.
    fn trust_files(&self) -> Result<Vec<String>> {
        let (root, pattern) = (format!("{ENCRYPTED}:"), format!("/*/*/{TRUST_FILE}"));
        let listed = self.rclone(&["lsf", "--files-only", "--recursive", "--include", &pattern, &root], b"");
        let listed = listed.map_err(|error| format!("cannot list {}: {error}", self.remote.place))?;
        Ok(listed.unwrap_or_default().lines().map(str::to_owned).collect())
    }

    /// `None` if the file is missing, damaged, or has another secret.
    fn read_trust(&self, path: &str) -> Result<Option<SealedTrust>> {
        let place = &self.remote.place;
        let text = match self.rclone(&["cat", &format!("{ENCRYPTED}:{path}")], b"") {
            Err(error) if UNDECIPHERABLE.iter().any(|words| error.contains(words)) => None,
            read => read.map_err(|error| format!("cannot read {path} in {place}: {error}"))?,
        };
        let unknown = || format!("{path} in {place} is of a later release, or of another program");
        let text = text.filter(|text| !text.is_empty());
        text.map(|text| SealedTrust::decode(&text).ok_or_else(unknown)).transpose()
    }

    pub fn has_another_secret(&self) -> String {
        format!("the copy in {} has another secret, or its files {TRUST_FILE} are damaged", self.remote.place)
    }

    /// Whether the place has no copy, or one with this secret. A copy with another secret would be spoilt by this one.
    pub fn fits_secret(&self) -> Result<bool> {
        let paths = self.trust_files()?;
        for path in &paths {
            if self.read_trust(path)?.is_some() {
                return Ok(true);
            }
        }
        Ok(paths.is_empty())
    }

    /// Writes a file, and deletes it.
    pub fn check_writing(&self) -> Result<()> {
        let path = format!("{ENCRYPTED}:trial-{}.tmp", redisraft_text::random_hex(8)?);
        let written = self.write(&path, "trial").and_then(|()| self.rclone(&["deletefile", &path], b""));
        written
            .map(drop)
            .map_err(|error| format!("cannot write and delete in {}: {error}", self.remote.place))
    }

    fn write(&self, path: &str, text: &str) -> Result<()> {
        self.put("upload", text)?;
        let written = self.rclone(&["copyto", "--ignore-times", "upload", path], b"")?;
        written.map(drop).ok_or_else(|| "rclone finds no such bucket or directory".into())
    }

    /// Puts `trust` beside the backups of `node`, unless it is there.
    pub fn save_trust(&self, folder: &str, node: &str, trust: &SealedTrust) -> Result<()> {
        let path = format!("{folder}/{node}/{TRUST_FILE}");
        match self.read_trust(&path)? {
            Some(stored) if stored.fingerprint == trust.fingerprint => Ok(()),
            _ => self.write(&format!("{ENCRYPTED}:{path}"), &trust.encode()),
        }
    }

    /// When each folder last got a dump or entries, in UTC, and its name. The latest comes last. Notes do not count,
    /// because the nodes keep the [`Trust`] of former folders up to date too.
    fn last_uploads(&self) -> Result<Vec<(String, String)>> {
        let list =
            "TZ=UTC store lsf --files-only --recursive --use-server-modtime --exclude '*.note' --format tp";
        let listed = output(self.bash().args(["-c", &format!(". ./store.sh; {list} {ENCRYPTED}:")]), b"")?;
        let mut last = BTreeMap::<String, String>::new();
        for (time, path) in listed.iter().flat_map(|it| it.lines()).filter_map(|line| line.split_once(';')) {
            if let Some(folder) = path.split('/').next().filter(|name| is_folder(name)) {
                let latest = last.entry(folder.into()).or_default();
                *latest = time.max(latest.as_str()).into();
            }
        }
        let mut uploads = Vec::from_iter(last.into_iter().map(|(folder, time)| (time, folder)));
        uploads.sort();
        Ok(uploads)
    }

    fn describe(&self, uploads: &[(String, String)]) -> String {
        let line = |(time, folder): &(String, String)| {
            format!("\n    {} (last upload of data: {time} UTC)", self.remote.below(folder))
        };
        uploads.iter().map(line).collect()
    }

    /// The folder of the only cluster, or the `wanted` one, and the latest trust that its nodes have saved.
    pub fn find_cluster(&self, wanted: Option<&str>, secret: &Secret) -> Result<(String, Trust)> {
        let (place, mut found) = (&self.remote.place, BTreeMap::<String, Vec<SealedTrust>>::new());
        for path in self.trust_files()? {
            let folder = path.split('/').next().unwrap_or_default();
            if is_folder(folder) && wanted.is_none_or(|wanted| wanted == folder) {
                found.entry(folder.into()).or_default().extend(self.read_trust(&path)?);
            }
        }
        if !found.is_empty() && found.values().all(Vec::is_empty) {
            return Err(self.has_another_secret());
        }
        // The newest folder may be that of an empty cluster, or of a trial.
        if found.len() > 1 {
            let choices = self.describe(&self.last_uploads()?);
            return Err(format!("{place} has copies of several clusters. Give one to --from:{choices}"));
        }
        if let Some(wanted) = wanted.filter(|_| !found.is_empty()) {
            let uploads = self.last_uploads()?;
            let later = uploads.iter().position(|(_, folder)| folder == wanted).map_or(0, |own| own + 1);
            if later < uploads.len() {
                note(&format!(
                    "Other folders have later backups than {wanted}:{}",
                    self.describe(&uploads[later..])
                ));
            }
        }
        // A node that lags may save a former authority later than the others save the new one, which has more links.
        let latest = |(folder, all): (String, Vec<SealedTrust>)| {
            let opened = all.iter().filter_map(|it| Some((it.open(secret)?, it.saved)));
            Some((folder, opened.max_by_key(|(trust, saved)| (trust.authority.links.len(), *saved))?.0))
        };
        found.pop_first().and_then(latest).ok_or_else(|| {
            let place = wanted.map_or(place.clone(), |folder| self.remote.below(folder));
            format!("{place} has no copy that `redis-raft backup` has made: name what its --to was")
        })
    }

    /// Runs a script, whose messages go to this program's stderr. Returns whether it has succeeded.
    fn run(script: &mut Command) -> Result<bool> {
        Ok(script.status().map_err(|error| format!("cannot run bash: {error}"))?.success())
    }

    /// Copies the backups, and reports to the node in `copy.status`.
    pub fn copy(&self, round: &Round) -> Result<bool> {
        let mut copier = self.bash();
        copier.args(["copier", "--once"]).env("COPY_FROM", round.backups.join(""));
        copier.envs([("COPY_LIBRARY", "./store.sh"), ("COPY_WORK", "work/copier"), ("COPY_LOG", round.log)]);
        copier.envs([("COPY_VOLUME", round.node), ("POD", round.node), ("COPY_INTERVAL", "60")]);
        copier.env("COPY_TO", format!("{ENCRYPTED}:")).env("COPY_MAX_LAG", round.max_lag_secs.to_string());
        Store::run(copier.env("COPY_RETENTION", round.retention_secs.to_string()))
    }

    /// Downloads what a restore of `folder` to that time, or to its end, needs.
    pub fn fetch(&self, folder: &str, directory: &Path, time: Option<&str>) -> Result<bool> {
        let remote = format!("{ENCRYPTED}:{folder}");
        Store::run(self.bash().args([OsStr::new("fetch"), remote.as_ref(), directory.as_ref()]).args(time))
    }
}
