//! The `--from` of `redis-raft init`: a new cluster from a dump, from backups, or from their copy in a store.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, lchown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use redisraft_resp::Reply;

use super::admin::Admin;
use super::{backup, monitor, upkeep};
use crate::cli::{InitArguments, PAGE};
use crate::files::node::{self, Node};
use crate::files::plan::{Access, Plan};
use crate::ledger::{self, AUTHORITY, GATEWAY, User};
use crate::machine::layout::{Layout, for_shell};
use crate::machine::plain_server;
use crate::store::{self, Remote, Secret, Store, Trust};
use crate::{Result, files, note};

/// What a new cluster begins with.
#[derive(Default)]
pub struct Source {
    /// The words of `RAFT.CLUSTER INIT`, none for an empty cluster. The founder's file has them, one on each line.
    words: Vec<String>,
    stored: Option<Stored>,
}

/// A copy that is still to be downloaded.
struct Stored {
    remote: Remote,
    folder: String,
    time: Option<String>,
    trust: Trust,
}

/// Lies beside the directory of the backups, whose disk should have room for one.
pub fn downloads(layout: &Layout) -> PathBuf {
    layout.backups.with_file_name("redis-raft-download")
}

/// Deletes what was downloaded.
fn tidy(layout: &Layout) -> Result<()> {
    let path = downloads(layout);
    let deleted = path.exists().then(|| fs::remove_dir_all(&path)).transpose();
    deleted.map(drop).map_err(|error| format!("cannot delete {}: {error}", path.display()))
}

pub fn too_late() -> String {
    format!(
        "this machine's cluster exists, so nothing is restored. If an earlier run has restored it, leave out --from. \
         Otherwise delete it by `redis-raft reset`: see \"Start again\" in {PAGE}"
    )
}

impl Source {
    /// Checks the value of `--from`, and changes nothing.
    pub fn given(layout: &Layout, from: &Path, arguments: &InitArguments) -> Result<Source> {
        let stored = Remote::is_meant(from).then(|| find_copy(layout, from, arguments)).transpose()?;
        let path = match &stored {
            Some(stored) => downloads(layout).join(&stored.folder),
            None if arguments.secret.is_some() => {
                return Err("--secret goes with a remote of rclone, as in --from store:bucket/path".into());
            }
            None => check_path(layout, from)?,
        };
        let path =
            path.to_str().ok_or_else(|| format!("--from {}: the name is not UTF-8", from.display()))?;
        // A group gets its users from the cluster that it will join.
        let users = if arguments.beside.is_some() { "NOUSERS" } else { "OWNLOGIN" };
        let time = arguments.time.iter().flat_map(|time| ["TIME", time]);
        let words = Vec::from_iter([path, users].into_iter().chain(time).map(str::to_owned));
        match words.iter().any(|word| word.contains(char::is_control)) {
            true => Err("--from and --time take no control characters".into()),
            false => Ok(Source { words, stored }),
        }
    }

    /// The source of an `init` that was interrupted.
    pub fn earlier(layout: &Layout) -> Result<Source> {
        let words = files::read(&node::founder_file(layout))?.lines().map(str::to_owned).collect();
        Ok(Source { words, stored: None })
    }

    /// Gives a new node the name and the authority of the lost cluster. A node that is set up must have them.
    pub fn give_trust(&self, node: &mut Node, is_set_up: bool, arguments: &InitArguments) -> Result<()> {
        let Some(Stored { trust, .. }) = &self.stored else { return Ok(()) };
        if arguments.name.as_ref().is_some_and(|name| *name != trust.name) {
            return Err(format!(
                "the copy is of the cluster {}, which its gateways expect: leave --name out",
                trust.name
            ));
        }
        let cluster = &mut node.cluster;
        if !is_set_up {
            (cluster.name, cluster.authority) = (trust.name.clone(), trust.authority.clone());
            cluster.has_cluster_clients |= trust.has_cluster_clients;
        } else if cluster.authority.key != trust.authority.key {
            return Err(
                "an earlier `init` has given this machine other keys: run `redis-raft reset` first".into()
            );
        }
        Ok(())
    }

    /// Downloads a copy, and adds the files that record the source.
    pub fn prepare(&self, plan: &mut Plan, layout: &Layout, is_set_up: bool, is_dry_run: bool) -> Result<()> {
        // An earlier run has founded the cluster, and was interrupted while the node loaded the data.
        if is_set_up && plain_server::node_has_log(layout)? {
            return if Source::earlier(layout)?.words == self.words { Ok(()) } else { Err(too_late()) };
        }
        let shown = "(marks the founder until the cluster exists)";
        plan.file(&node::founder_file(layout), Access::Everybody, self.words.join("\n"), shown);
        let Some(stored) = &self.stored else { return Ok(()) };
        backup::plan_remote(plan, layout, &stored.remote);
        note(&format!(
            "{} has a copy of the cluster {}.",
            stored.remote.below(&stored.folder),
            stored.trust.name
        ));
        match is_dry_run {
            true => Ok(()),
            false => stored.download(layout).inspect_err(|_| drop(tidy(layout))),
        }
    }

    /// Has the node found the cluster, and says what it has restored.
    pub fn found(&self, layout: &Layout, node: &Node) -> Result<()> {
        note(&self.words.first().map_or("Founding the cluster.".into(), |path| {
            format!("Founding the cluster, with the data of {path}.")
        }));
        let from =
            self.words.first().map(|_| "FROM").into_iter().chain(self.words.iter().map(String::as_str));
        let words = Vec::from_iter(["RAFT.CLUSTER", "INIT"].into_iter().chain(from));
        let reply = node.connect().and_then(|it| it.call_without_timeout(&words)).map_err(|failure| {
            format!(
                "{}\nRemove the cause, and repeat this command. `{} cli` sends a RAFT.CLUSTER INIT with other options",
                node.failed(layout, &failure),
                layout.program()
            )
        })?;
        let lines = reply.elements().iter().skip(1).filter_map(Reply::text);
        let lines: String = lines.map(|line| format!("\n    {line}")).collect();
        if lines.is_empty() {
            return Ok(());
        }
        note(&format!(
            "Restored:{lines}\nCheck the time: a copy that lacks its newest files looks like an earlier one."
        ));
        if lines.contains("and the shared settings") {
            note(&self.next_steps());
        }
        Ok(())
    }

    fn next_steps(&self) -> String {
        match &self.stored {
            Some(stored) => format!(
                "Programs keep their URLs. A gateway follows by its timer, if a node has the name of a former one. Give \
                 any other gateway a new token.\nThis cluster copies its backups to a new folder in {}, with the same \
                 secret.\n",
                stored.remote.place
            ),
            None => "Programs keep their URLs. The authority is new, so give each gateway a new token, and other clients \
                     the new ca.crt.\nThis cluster copies no backups before `redis-raft backup --to`.\n"
                .into(),
        }
    }

    /// Deletes the restored records and logins of the lost machines. Those of gateways and programs stay.
    pub fn finish(&self, layout: &Layout, node: &Node) -> Result<()> {
        if self.words.is_empty() {
            return Ok(());
        }
        let _lock = upkeep::lock(layout)?;
        let mut admin = Admin::of_node(layout, node, false)?;
        let (ledger, own) = (admin.view()?.ledger, ledger::authority_id(&node.cluster.authority)?);
        // The cluster may have been lost while it changed its authority. No machine may go on trusting the other one.
        let known = ledger.authorities().map(User::id).chain(ledger.former_authorities());
        let former = Vec::from_iter(known.filter(|id| *id != own).map(|id| ledger::field("former", id)));
        let (own, gateways) = (ledger::name(AUTHORITY, &own), ledger::name(GATEWAY, ""));
        admin.set(&own, &former)?;
        let is_lost = |name: &&str| {
            ledger::is_record(name) && !name.starts_with(&gateways) && *name != own
                || name.starts_with(monitor::USER_START)
        };
        ledger.users().map(|user| user.name).filter(is_lost).try_for_each(|name| admin.delete(name))?;
        tidy(layout)
    }
}

fn find_copy(layout: &Layout, from: &Path, arguments: &InitArguments) -> Result<Stored> {
    if arguments.beside.is_some() {
        return Err(
            "--beside and the copy in a store would both give the authority: restore from a directory".into(),
        );
    }
    let secret = Secret::read(arguments.secret.as_deref())?.ok_or(
        "--from names no file. A remote of rclone needs --secret, with the secret that `redis-raft backup --to` has \
         printed",
    )?;
    let text = from.to_string_lossy();
    let text = text.trim_end_matches('/');
    let (parent, last) = text.split_at(text.rfind(['/', ':']).map_or(0, |at| at + 1));
    let (place, wanted) = if store::is_folder(last) { (parent, Some(last)) } else { (text, None) };
    let remote = Remote::of(place, secret.encryption(), None)?;
    let (folder, trust) = Store::open(layout, &remote)?.find_cluster(wanted, &secret)?;
    Ok(Stored { remote, folder, time: arguments.time.clone(), trust })
}

impl Stored {
    fn download(&self, layout: &Layout) -> Result<()> {
        tidy(layout)?;
        let (home, user) = (downloads(layout), layout.user.as_ref());
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&home);
        made.and_then(|()| lchown(&home, user.map(|it| it.uid.as_raw()), user.map(|it| it.gid.as_raw())))
            .map_err(|error| format!("cannot make {}: {error}", home.display()))?;
        let store = Store::open(layout, &self.remote)?;
        match store.fetch(&self.folder, &home.join(&self.folder), self.time.as_deref())? {
            true => Ok(()),
            false => Err(format!(
                "nothing is restored, because the download has failed, or does not reach {}. --time names a moment \
                 that the copy covers. If a file stays unreadable, move it out of the copy: another node may have \
                 saved the same writes",
                self.time.as_deref().unwrap_or("the last write")
            )),
        }
    }
}

/// Returns the value of `--from` as the server needs it, if the server can read it.
fn check_path(layout: &Layout, path: &Path) -> Result<PathBuf> {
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
    Ok(whole)
}
