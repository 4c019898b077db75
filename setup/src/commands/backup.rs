//! `redis-raft backup`: copies each node's backups to an object store.
//!
//! The [`Remote`] belongs to the cluster. It stands in the ledger's record `backup:N`, sealed for each node, and the
//! highest `N` counts. Several machines may write that record at once, so each adds an `id`, and the first one counts.
//! A node keeps the remote in a file, and seals it for the tokens of later nodes.

use std::fs::{self, File, Permissions};
use std::io::IsTerminal;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use redisraft_model::settings::{Setting, Value};
use redisraft_resp::info_field;
use redisraft_text::random_hex;

use super::admin::{Admin, View};
use super::upkeep;
use crate::certificates::fingerprint;
use crate::cli::BackupArguments;
use crate::files::node::{self, Node};
use crate::files::plan::{Access, Plan};
use crate::ledger::{self, Ledger, TOKEN, User};
use crate::machine::layout::Layout;
use crate::machine::service::systemctl;
use crate::sealing::KeyPair;
use crate::store::{self, Remote, Round, Secret, Store, Trust};
use crate::token::{self, Token};
use crate::{Result, address, note, say, sealing};

const KIND: &str = "backup";
/// The `id` of a record that ends the copying.
const OFF: &str = "off";
const STATUS: &str = "copy.status";
const UNIT: &str = "redis-raft-backup";
const TIMER: &str = "redis-raft-backup.timer";
/// `RAFT.STATUS` reports a copy that is older.
const MAX_LAG_SECS: u64 = 900;
/// The longest `raft.backup-retention`. It applies while the node cannot be asked for its own.
const LONGEST_RETENTION_SECS: u64 = 36_500 * 24 * 3600;

fn remote_file(layout: &Layout) -> PathBuf {
    layout.keys.join("backup.json")
}

fn saved_remote(layout: &Layout) -> Result<Option<Remote>> {
    let path = remote_file(layout);
    let damaged = || format!("{} is damaged: delete it, and repeat this command", path.display());
    path.exists()
        .then(|| Remote::decode(crate::files::read(&path)?.as_bytes()).ok_or_else(damaged))
        .transpose()
}

/// A cluster without a record of its own takes the remote of this file.
pub fn plan_remote(plan: &mut Plan, layout: &Layout, remote: &Remote) {
    let shown = format!("({}, the keys of that store, and those that encrypt the copy)", remote.place);
    plan.file(&remote_file(layout), Access::Administrator, remote.encode(), &shown);
}

/// The directory of the node's backups. A witness has none.
fn backups_of(layout: &Layout) -> Result<Option<PathBuf>> {
    let directory = node::settings(layout)?.value("raft.backup-dir").filter(|it| !it.is_empty());
    Ok(directory.map(|directory| layout.data.join(directory)))
}

fn number_of(record: User) -> u64 {
    record.id().parse().unwrap_or(0)
}

fn newest(ledger: &Ledger) -> Option<User<'_>> {
    ledger.records(KIND).filter(|it| it.value("id").is_some()).max_by_key(|it| number_of(*it))
}

/// The field that has the remote of this `id`, for the owner of the key `public`.
fn field_for(id: &str, public: &[u8]) -> String {
    format!("remote-{id}-{}", fingerprint(public))
}

fn seal(id: &str, remote: &Remote, public: &[u8]) -> Result<String> {
    Ok(ledger::binary_field(&field_for(id, public), &sealing::seal(remote.encode().as_bytes(), public)?))
}

/// Opens the remote of this `id` in the record `holder`.
fn open(holder: User, id: &str, public: &[u8], private: &[u8]) -> Option<Remote> {
    Remote::decode(&sealing::open(&holder.bytes(&field_for(id, public))?, private)?)
}

/// Gives the remote that `token` carries to the new node with these `keys`. So the node has it, even if all others are
/// removed before their timers run.
pub fn pass_on(admin: &mut Admin, ledger: &Ledger, token: &Token, keys: &KeyPair) -> Result<()> {
    let carried = || {
        let (record, holder) = (newest(ledger)?, ledger.user(&token.login.user)?);
        let (id, token::Secret::Key(private)) = (record.value("id")?, &token.secret) else { return None };
        Some((record.name, id, open(holder, id, &holder.bytes("public")?, private)?))
    };
    carried().map_or(Ok(()), |(name, id, remote)| admin.set(name, &[seal(id, &remote, &keys.public)?]))
}

/// A node, and its connection.
struct Member<'a> {
    layout: &'a Layout,
    node: &'a Node,
    admin: &'a mut Admin,
}

impl Member<'_> {
    /// The rules that give `remote` to the nodes for which the newest record does not have it under this `id`.
    fn sealed(&self, view: &View, id: &str, remote: &Remote) -> Result<Vec<String>> {
        let record = newest(&view.ledger);
        let lacks_it = |public: &Vec<u8>| record.is_none_or(|it| it.value(&field_for(id, public)).is_none());
        let keys = view.current_nodes(&self.node.cluster.name).filter_map(|node| node.bytes("public"));
        keys.filter(lacks_it).map(|public| seal(id, remote, &public)).collect()
    }

    /// Seals `remote` for the nodes and the valid tokens of nodes that lack it. A token has it in its own record, and so
    /// takes it along when it ends.
    fn hand_on(&mut self, view: &View, record: User, id: &str, remote: &Remote) -> Result<()> {
        let rules = self.sealed(view, id, remote)?;
        if !rules.is_empty() {
            self.admin.set(record.name, &rules)?;
        }
        for token in view.ledger.records(TOKEN).filter(|it| !view.has_expired(*it)) {
            if let Some(public) = token.bytes("public").filter(|it| token.value(&field_for(id, it)).is_none())
            {
                self.admin.set(token.name, &[seal(id, remote, &public)?])?;
            }
        }
        Ok(())
    }

    /// Decrypts the remote in the newest record. Returns `None` if no record has it sealed for this node's key.
    fn remote_in(&self, ledger: &Ledger) -> Result<Option<Remote>> {
        let Some(record) = newest(ledger) else { return Ok(None) };
        let keys = upkeep::keys(self.layout, true)?;
        Ok(record.value("id").and_then(|id| open(record, id, &keys.public, &keys.private)))
    }

    /// Writes the record after the newest one of `view`. Returns whether no other machine was first.
    fn publish(&mut self, view: &View, remote: Option<&Remote>) -> Result<bool> {
        let number = newest(&view.ledger).map_or(1, |record| number_of(record) + 1);
        let name = ledger::name(KIND, &number.to_string());
        let id = remote.map_or(Ok(OFF.into()), |_| random_hex(4))?;
        let sealed = remote.map_or(Ok(Vec::new()), |remote| self.sealed(view, &id, remote))?;
        self.admin.set(&name, &[vec![ledger::field("id", &id)], sealed].concat())?;
        let ledger = self.admin.view()?.ledger;
        // The record before this one stays, so that the machine that has written it can still see that it was first.
        for former in ledger.records(KIND).filter(|it| number_of(*it) + 1 < number) {
            self.admin.delete(former.name)?;
        }
        Ok(ledger.user(&name).is_some_and(|it| it.value("id") == Some(&id)))
    }

    fn follow(&mut self) -> Result<()> {
        let (layout, mut view) = (self.layout, self.admin.view()?);
        if newest(&view.ledger).is_none() {
            let Some(remote) = saved_remote(layout)? else { return Ok(()) };
            self.publish(&view, Some(&remote))?;
            view = self.admin.view()?;
        }
        let Some((record, id)) = newest(&view.ledger).and_then(|it| Some((it, it.value("id")?))) else {
            return Ok(());
        };
        let status = backups_of(layout)?.map(|directory| directory.join(STATUS));
        if id == OFF {
            return stop_copying(layout, status);
        }
        if let Some(remote) = self.remote_in(&view.ledger)? {
            let mut plan = Plan::new(layout);
            plan_remote(&mut plan, layout, &remote);
            plan.carry_out()?;
            self.hand_on(&view, record, id, &remote)?;
        }
        let Some(status) = status else { return Ok(()) };
        // With this deadline the node also reports a copy that never begins.
        if !status.exists() {
            report(&status, &format!("0 {}", now() + MAX_LAG_SECS))?;
        }
        if layout.has_systemd() && remote_file(layout).exists() && systemctl(&["is-active", TIMER]).is_err() {
            systemctl(&["enable", "--now", TIMER])?;
        }
        Ok(())
    }

    fn retention_secs(&mut self) -> Option<u64> {
        let reply = self.admin.ask(|it| it.call(&["CONFIG", "GET", "raft.backup-retention"])).ok()?;
        match Setting::find("backup-retention")?.parse(&reply.elements().get(1)?.text()?) {
            Ok(Value::Number(seconds)) => Some(seconds),
            _ => None,
        }
    }
}

/// Brings this node's files up to date with the cluster's remote, and gives the remote to new nodes.
///
/// A failure is only noted, because a full disk of backups must not keep an operator from removing a node.
pub fn follow(layout: &Layout, node: &Node, admin: &mut Admin) {
    if !admin.is_dry_run
        && let Err(error) = (Member { layout, node, admin }).follow()
    {
        note(&format!("This node cannot follow the remote of the cluster's backups: {error}"));
    }
}

fn delete(path: &Path) -> Result<()> {
    let deleted = path.exists().then(|| fs::remove_file(path)).transpose();
    deleted.map(drop).map_err(|error| format!("cannot delete {}: {error}", path.display()))
}

/// Leaves the `status` of an operator's own job alone.
fn stop_copying(layout: &Layout, status: Option<PathBuf>) -> Result<()> {
    let had_remote = remote_file(layout).exists();
    if had_remote && layout.has_systemd() {
        systemctl(&["disable", "--now", TIMER])?;
    }
    delete(&remote_file(layout))?;
    let has_never_begun = |path: &Path| fs::read_to_string(path).is_ok_and(|line| line.starts_with("0 "));
    status.filter(|path| had_remote || has_never_begun(path)).map_or(Ok(()), |path| delete(&path))
}

/// What a removed machine can still do.
pub fn note_removal(layout: &Layout) {
    if let Ok(Some(remote)) = saved_remote(layout) {
        note(&format!(
            "\nThat machine can read and delete the backups in {0}. Give rclone new keys for the store, run `{1} backup \
             --to {0}`, and revoke the former keys.",
            remote.place,
            layout.program()
        ));
    }
}

fn now() -> u64 {
    time::OffsetDateTime::now_utc().unix_timestamp().unsigned_abs()
}

/// Writes `copy.status`, as the copier does.
fn report(path: &Path, line: &str) -> Result<()> {
    let readable = |file: &File| file.set_permissions(Permissions::from_mode(0o644));
    redisraft_text::file::replace(path, format!("{line}\n").as_bytes(), readable)
        .map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// Takes the lock that keeps two runs of `redis-raft backup` on this machine from copying at the same time.
fn lock(layout: &Layout) -> Result<File> {
    let path = layout.keys.join("backup.lock");
    let locked = File::create(&path).and_then(|file| {
        file.set_permissions(Permissions::from_mode(0o600)).and_then(|()| file.lock()).map(|()| file)
    });
    locked.map_err(|error| format!("cannot lock {}: {error}", path.display()))
}

pub fn run(layout: &Layout, arguments: &BackupArguments) -> Result<()> {
    let node = Node::require(layout)?;
    let mut admin = Admin::of_node(layout, &node, false);
    let member =
        admin.as_mut().map(|admin| Member { layout, node: &node, admin }).map_err(|error| error.clone());
    if arguments.off {
        return turn_off(member?, arguments.dry_run);
    }
    if let Some(place) = &arguments.to {
        return turn_on(member?, place, arguments);
    }
    if arguments.dry_run {
        let place = saved_remote(layout)?.ok_or(NO_REMOTE)?.place;
        return Plan::new(layout).show(Some(&format!("(copy this node's backups to {place})")));
    }
    // The backups of a node that is down may be the last ones.
    let member = member.and_then(|mut member| member.follow().map(|()| member));
    let retention = member.inspect_err(|error| note(error)).ok().and_then(|mut it| it.retention_secs());
    // The journal needs no line each minute.
    copy(layout, &node, retention, std::io::stderr().is_terminal())
}

const NO_REMOTE: &str = "this node has no remote to copy to: give the cluster one with --to";

fn turn_off(mut member: Member, is_dry_run: bool) -> Result<()> {
    if is_dry_run {
        return Plan::new(member.layout).show(Some("(tell all nodes to copy no more)"));
    }
    loop {
        let view = member.admin.view()?;
        if newest(&view.ledger).is_some_and(|it| it.value("id") == Some(OFF))
            || member.publish(&view, None)?
        {
            break;
        }
    }
    member.follow()?;
    note("The nodes stop copying within a minute. The copy stays as it is: keep its secret.");
    Ok(())
}

/// Gives the cluster this remote, unless it has it. Returns `false` after a dry run.
fn choose(member: &mut Member, place: &str, arguments: &BackupArguments) -> Result<bool> {
    let (layout, given, fresh) =
        (member.layout, Secret::read(arguments.secret.as_deref())?, Secret::generate()?);
    loop {
        let view = member.admin.view()?;
        let (present, record) = (member.remote_in(&view.ledger)?, newest(&view.ledger));
        if view.ledger.unenrolled(&member.node.cluster.name, &view.members).contains(&member.node.address) {
            return Err(format!(
                "run `{} update` first, as release 0.6.0 has set this node up",
                layout.program()
            ));
        }
        if given.is_none() && present.is_none() && record.is_some_and(|it| it.value("id") != Some(OFF)) {
            return Err("the cluster has a remote, which this node has not got yet: repeat this command in two minutes, \
                        or give the secret with --secret"
                .into());
        }
        let known =
            given.as_ref().map(Secret::encryption).or(present.as_ref().map(|it| it.encryption.clone()));
        let remote =
            Remote::of(place, known.clone().unwrap_or_else(|| fresh.encryption()), present.as_ref())?;
        let store = Store::open(layout, &remote)?;
        if !store.fits_secret()? {
            // Another machine may have been first, and have copied already.
            if newest(&member.admin.view()?.ledger).map(number_of) != record.map(number_of) {
                continue;
            }
            let error = store.has_another_secret();
            return Err(format!("{error}\nTo go on with an earlier copy, give its secret with --secret"));
        }
        if arguments.dry_run {
            let mut plan = Plan::new(layout);
            plan_remote(&mut plan, layout, &remote);
            let step = "(give that remote to all nodes, which copy their backups each minute)";
            return plan.show(Some(step)).map(|()| false);
        }
        if present.as_ref() != Some(&remote) {
            store.check_writing()?;
            if !member.publish(&view, Some(&remote))? {
                continue;
            }
        }
        match (&known, &given) {
            (None, _) => {
                note(&format!(
                    "Keep this secret away from the nodes, with the keys of the store. NO NODE HAS IT, and it is not \
                     shown again.\nAfter a disaster, `redis-raft init HOST.. --from {} --secret FILE` needs it.\n",
                    remote.place
                ));
                say(&fresh.to_text())?;
            }
            (_, None) => {
                note("The secret stays the one that the first `redis-raft backup --to` has printed.")
            }
            (_, Some(_)) => note("The secret that you have given opens the copy."),
        }
        return Ok(true);
    }
}

fn turn_on(mut member: Member, place: &str, arguments: &BackupArguments) -> Result<()> {
    if !choose(&mut member, place, arguments)? {
        return Ok(());
    }
    let (layout, node, view) = (member.layout, member.node, member.admin.view()?);
    member.follow()?;
    let unenrolled = view.ledger.unenrolled(&node.cluster.name, &view.members);
    if !unenrolled.is_empty() {
        note(&format!(
            "\nRun `redis-raft update` on {}, which copy nothing before that.",
            address::listed(&unenrolled)
        ));
    }
    note(&match layout.has_systemd() {
        true => format!("\nEach node copies every minute, by {TIMER}, and needs the packages rclone and jq."),
        false => format!("\nOn each node, have cron run `{} backup` every minute.", layout.program()),
    });
    let info = member.admin.ask(|connection| connection.info(&["raft"]))?;
    if backups_of(layout)?.is_some() && info_field(&info, "raft_backup_last_time") == Some("0") {
        let taken = node.connect().and_then(|it| it.call_without_timeout(&["RAFT.BACKUP", "NOW"]));
        taken.map_err(|failure| node.failed(layout, &failure))?;
    }
    copy(layout, node, member.retention_secs(), true)
}

fn copy(layout: &Layout, node: &Node, retention_secs: Option<u64>, tells_success: bool) -> Result<()> {
    let remote = saved_remote(layout)?.ok_or(NO_REMOTE)?;
    let Some(backups) = backups_of(layout)? else {
        note("This node has no raft.backup-dir, so it has nothing to copy.");
        return Ok(());
    };
    let _lock = lock(layout)?;
    let outcome = copy_to(layout, node, (&backups, &remote), retention_secs);
    // `--off` may have come meanwhile, and the report would be late for ever.
    if !remote_file(layout).exists() {
        return delete(&backups.join(STATUS));
    }
    match outcome? {
        _ if !tells_success => {}
        true => note(&format!("This node's backups are copied to {}.", remote.place)),
        false => note("This node has no backup to copy yet."),
    }
    Ok(())
}

/// Returns whether the copy has a dump.
fn copy_to(
    layout: &Layout,
    node: &Node,
    (backups, remote): (&Path, &Remote),
    retention_secs: Option<u64>,
) -> Result<bool> {
    let (name, status) = (node.address.as_name(), backups.join(STATUS));
    let log =
        if layout.has_systemd() { format!("journalctl -u {UNIT}") } else { "`redis-raft backup`".into() };
    let save_trust = || {
        let (store, cluster) = (Store::open(layout, remote)?, &node.cluster);
        let trust = Trust {
            name: cluster.name.clone(),
            authority: cluster.authority.clone(),
            has_cluster_clients: cluster.has_cluster_clients,
        };
        let trust = trust.seal(&remote.encryption.public, now())?;
        let entries = fs::read_dir(backups).map_err(|error| format!("{}: {error}", backups.display()))?;
        for folder in entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()) {
            if store::is_folder(&folder) {
                store.save_trust(&folder, &name, &trust)?;
            }
        }
        Ok(store)
    };
    let times = || {
        let line = fs::read_to_string(&status).unwrap_or_default();
        let mut times = line.split_whitespace().map(|word| word.parse().unwrap_or(0_u32));
        (times.next().unwrap_or(0), times.next().unwrap_or(0))
    };
    let began = now();
    // The messages of rclone stay out of the status, because they may show a signed URL.
    let store = save_trust().inspect_err(|_: &String| {
        let (copied, due) = times();
        let _ = report(&status, &format!("{copied} {due} cannot copy to {}: see {log}", remote.place));
    })?;
    let retention_secs = retention_secs.unwrap_or(LONGEST_RETENTION_SECS);
    let round = Round { backups, node: &name, max_lag_secs: MAX_LAG_SECS, retention_secs, log: &log };
    match store.copy(&round)? {
        true => Ok(u64::from(times().0) >= began),
        false => Err(format!("the copy to {} has failed", remote.place)),
    }
}
