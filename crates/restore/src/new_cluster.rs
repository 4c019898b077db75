//! `RAFT.CLUSTER INIT FROM`: builds the first snapshot of a new cluster from the backups of a lost one.
//!
//! The backups are only read, as they may be the only copy. The node's own server is not touched before the cluster
//! exists, and then loads the snapshot as after a restart. So a failure or a crash leaves no half-restored node.

use crate::deployment::{Assembled, Assembly, Portion};
use crate::files::{Scratch, SpoolFile, failed};
use crate::given_time::GivenTime;
use crate::job::Restorer;
use crate::maxmemory::{self, Limit};
use crate::past::{PAST_FILE, Recipe};
use crate::past_dump::{self, Observer, Progress};
use redisraft_backup::{BackupError, Catalog, Folder, Moment, Past, Unread, utc};
use redisraft_model::bridge::Restored;
use redisraft_model::records::restore_point::{LEFT_OUT, PointName, RestorePoint};
use redisraft_model::settings::Settings;
use redisraft_model::shared_config::roles;
use redisraft_model::shared_config::{Change, State, User, UsersAndSettings, rules};
use redisraft_storage::log::Kind;
use redisraft_storage::log::disk::{Disk, FileHandle, Mode, SystemDisk};
use redisraft_storage::snapshot::GivenDump;
use redisraft_storage::snapshot::split_config;
use redisraft_text::{check_path_length, echo, number};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

const USAGE: &str = "write RAFT.CLUSTER INIT [id] FROM path [TIME time | ENTRY index | POINT name [GROUP name | \
                     SLOTS from-to]] [NOUSERS | OWNLOGIN] [FORCE]";
const OPTIONS: [&str; 7] = ["time", "entry", "point", "lossless", "nousers", "ownlogin", "force"];
/// A reply names at most this many directories, or damaged files.
const MAX_CHOICES: usize = 8;

/// The moment of the backups that is to be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    Moment(Moment),
    /// This group's part of a restore point.
    Point(PointName),
}

/// The words after `FROM`.
#[derive(Debug, PartialEq, Eq)]
pub struct InitFrom {
    /// A backup directory, one folder of it, or a dump.
    pub path: PathBuf,
    /// `None` for the last saved entry.
    pub moment: Option<Wanted>,
    /// Set if the cluster is to become a group of a new deployment. Invariant: `moment` is then a [`Wanted::Point`].
    pub portion: Option<Portion>,
    /// The group is not restored if it has saved writes after the point. `RAFT.GROUP FORM` asks for that, unless the
    /// operator has named the point.
    pub is_lossless: bool,
    pub restores_users: bool,
    /// The user `raft.cluster-user` gets all rights and this node's password, in place of what the backups have.
    pub keeps_login: bool,
    pub force: bool,
}

impl InitFrom {
    pub fn parse(words: &[String]) -> Result<InitFrom, String> {
        let (path, options) = words.split_first().filter(|(path, _)| !path.is_empty()).ok_or(USAGE)?;
        if path.contains("://") {
            // The error does not quote the URL, because a URL may contain a password.
            return Err(
                "FROM takes a path on this node's machine, not a URL: download the backups first".into()
            );
        }
        check_path_length(path.as_bytes())?;
        let mut options = options.to_vec();
        let portion = Portion::take_from(&mut options)?;
        let mut from = InitFrom {
            path: path.into(),
            moment: None,
            portion,
            is_lossless: false,
            restores_users: true,
            keeps_login: false,
            force: false,
        };
        // Each option extends to the next option, so that a time needs no quotes.
        for option in options.chunk_by(|_, next| !OPTIONS.iter().any(|it| next.eq_ignore_ascii_case(it))) {
            let value = option[1..].join(" ");
            match (option[0].to_ascii_lowercase().as_str(), option.len(), from.moment) {
                ("force", 1, _) => from.force = true,
                ("lossless", 1, _) if from.portion.is_some() => from.is_lossless = true,
                ("nousers", 1, _) if !from.keeps_login => from.restores_users = false,
                ("ownlogin", 1, _) if from.restores_users => from.keeps_login = true,
                ("time", 2.., None) => {
                    let given =
                        GivenTime::parse(&value).map_err(|why| format!("'{}': {why}", echo(&value)))?;
                    from.moment = Some(Wanted::Moment(Moment::Time(given.second.as_second())));
                }
                ("entry", 2, None) => {
                    let wrong = || format!("'{}' is not the index of an entry", echo(&value));
                    from.moment =
                        Some(Wanted::Moment(Moment::Entry(number(value.as_bytes()).ok_or_else(wrong)?)));
                }
                ("point", 2, None) => from.moment = Some(Wanted::Point(value.parse()?)),
                _ => return Err(USAGE.into()),
            }
        }
        match (&from.portion, from.moment) {
            (None, _) | (_, Some(Wanted::Point(_))) => Ok(from),
            _ => Err("GROUP and SLOTS need a restore point: add POINT name".into()),
        }
    }
}

/// One `INIT FROM`, with what the main thread knows.
pub struct Request {
    /// Differs for each request of this process.
    pub number: u64,
    pub from: InitFrom,
    pub settings: Settings,
    pub memory: Limit,
    pub recipe: Recipe,
    /// Makes a child process end when the thread that starts it ends.
    pub tie: fn(&mut Command),
}

pub struct FirstSnapshot {
    pub restored: Restored,
    pub is_of_group: bool,
    /// What was restored, for the administrator.
    pub lines: Vec<String>,
    /// Keeps the dump on disk until it has been moved to the log's directory.
    _scratch: Scratch,
}

impl Request {
    /// Blocks for as long as it takes to load and save the dataset.
    pub fn build(&self, node: &Restorer, observer: Observer) -> Result<FirstSnapshot, String> {
        let path = node.own_home()?.join(&self.from.path);
        let Assembled { dump, mut shared, mut lines, scratch } = match (&self.from.portion, self.from.moment)
        {
            (Some(portion), Some(Wanted::Point(name))) => {
                Assembly::new(self, node, observer, (&path, name))?.build(portion)?
            }
            _ => self.whole_cluster(&path, node, observer)?,
        };
        // The other groups would take the changed login over, and lose their own.
        let is_of_others = self.from.keeps_login && shared.deployment.is_some();
        let restores_users = self.from.restores_users && !is_of_others;
        let login = (self.from.keeps_login && restores_users && shared.is_on())
            .then(|| keep_login(&mut shared, &self.settings))
            .transpose()?;
        let settings = Some(&mut shared).filter(|shared| shared.is_on() && restores_users);
        let memory = maxmemory::fit(dump.footprint, &self.memory, settings, self.from.force)?;
        let (config, users) = match (shared.is_on(), restores_users) {
            (true, true) => (
                shared.encode(),
                format!(
                    "{}, and the shared settings",
                    shared.users.keys().filter(|name| roles::role_of(name).is_none()).count()
                ),
            ),
            (true, false) if is_of_others => (
                Vec::new(),
                "those of this node, with its settings, as the backups are those of a group".into(),
            ),
            (true, false) => (Vec::new(), "those of this node".into()),
            (false, _) => (Vec::new(), "those of this node, as the backups have none".into()),
        };
        lines.extend([format!("keys: {}", dump.keys), format!("users: {users}")]);
        lines.extend(login.into_iter().chain(memory));
        if self.from.portion.is_some() {
            lines.push("This cluster serves no key until RAFT.GROUP FORM.".into());
        } else if dump.is_of_group {
            lines.push("This cluster was a group. It serves no key until RAFT.GROUP RESUME.".into());
        }
        let restored = Restored { dump: dump.path, config };
        Ok(FirstSnapshot { restored, is_of_group: dump.is_of_group, lines, _scratch: scratch })
    }

    /// Rebuilds the whole dataset of one cluster, from its backups or from a dump.
    fn whole_cluster(&self, path: &Path, node: &Restorer, observer: Observer) -> Result<Assembled, String> {
        let kind = path.metadata().map_err(failed("open", path))?;
        let scratch = Scratch::new(node.own_home()?, node.port, &format!("init-{}", self.number))?;
        let mut input = SpoolFile::create(scratch.0.join(PAST_FILE), false)?;
        let (shared, lines) = match self.from.moment {
            moment if kind.is_dir() => write_directory(path, moment, &mut input, observer)?,
            // Opening a named pipe could block for ever.
            _ if !kind.is_file() => return Err(format!("{} is no directory and no dump", path.display())),
            None => write_single_dump(path, &mut input)?,
            Some(_) => {
                return Err(
                    "a dump holds one moment: for TIME, ENTRY or POINT name the backup directory".into()
                );
            }
        };
        input.finish()?;
        self.check_users(&shared)?;
        let dump = past_dump::build(&scratch.0, &self.recipe, self.tie, observer)?;
        Ok(Assembled { dump, shared, lines, scratch })
    }

    pub(super) fn check_users(&self, shared: &State) -> Result<(), String> {
        match shared.is_on() && self.from.restores_users && !self.from.keeps_login && !self.from.force {
            true => check_login(shared, &self.settings),
            false => Ok(()),
        }
    }
}

/// Replaces the user as which a node with these `settings` logs in. Returns the line that says so.
fn keep_login(shared: &mut State, settings: &Settings) -> Result<String, String> {
    let (name, password) =
        settings.credentials()?.ok_or("OWNLOGIN needs a raft.cluster-password on this node")?;
    let password = rules::of_password(password.as_bytes());
    let rules = [b"on", &password[..], b"~*", b"&*", b"+@all"].map(<[u8]>::to_vec).into();
    let born = shared.users.get(name.as_bytes()).map_or(shared.version, |user| user.born);
    let users = [(name.as_bytes().to_vec(), Some(User { born, rules }))].into();
    let items = UsersAndSettings { users, ..UsersAndSettings::default() };
    shared.apply(&Change { version: shared.version, items, ..Change::default() });
    Ok(format!("The user '{}' has all rights, and only this node's password.", echo(&name)))
}

/// Checks that nodes with these `settings` can log in at a cluster with the `shared` users.
fn check_login(shared: &State, settings: &Settings) -> Result<(), String> {
    let (name, password) = settings.credentials()?.unwrap_or_else(|| ("default".into(), String::new()));
    let hash = rules::of_password(password.as_bytes());
    let user = shared.users.get(name.as_bytes()).filter(|user| rules::is_on(&user.rules));
    let is_local = settings.local_user.split(' ').any(|local| local == name);
    if is_local || user.is_some_and(|user| rules::accepts(&user.rules, &[&hash])) {
        return Ok(());
    }
    Err(format!(
        "the users in the backups do not let '{}' log in with this node's raft.cluster-password, so no node could \
         join, and you might be locked out. Give all new nodes the last raft.cluster-user and raft.cluster-password \
         of the backups. Or add OWNLOGIN to replace that user, NOUSERS to keep this node's users, or FORCE to \
         restore the users anyway",
        echo(&name)
    ))
}

/// Begins the `input` with a verified dump, and returns the users and settings in that dump.
fn write_dump(
    dump: &FileHandle,
    path: &Path,
    end: Option<u64>,
    input: &mut SpoolFile,
) -> Result<State, String> {
    let (config, _) = File::open(path).and_then(split_config).map_err(failed("read", path))?;
    let mut shared = State::default();
    shared.advance(Change::decode(&config));
    input.copy_up_to(dump, path, end).map(|()| shared)
}

fn write_single_dump(path: &Path, input: &mut SpoolFile) -> Result<(State, Vec<String>), String> {
    let dump = SystemDisk.open(path, Mode::Read).map_err(failed("open", path))?;
    let GivenDump { end, notes, .. } = crate::given_dump::prepare(&dump, path, input)?;
    Ok((
        write_dump(&dump, path, end, input)?,
        vec![format!("from: {path:?}, without any later write{notes}")],
    ))
}

/// As [`write_backups`], for the only cluster in `directory`. Both reply and error name the files that are not read.
fn write_directory(
    directory: &Path,
    moment: Option<Wanted>,
    input: &mut SpoolFile,
    observer: Observer,
) -> Result<(State, Vec<String>), String> {
    let catalog = only_cluster(directory)?;
    let unread = Unread::under(directory, &[&catalog.folders[0]]);
    let written = write_backups(&catalog, &unread, moment, input, observer);
    let (shared, mut lines) = written.map_err(|error| unread.before(error))?;
    lines.extend(unread.summary().map(|summary| format!("{LEFT_OUT}{summary}")));
    Ok((shared, lines))
}

/// Writes the dataset of the wanted moment to `input`. Returns that moment's users and settings, and lines that
/// describe it. The catalog has one folder.
pub(super) fn write_backups(
    catalog: &Catalog,
    unread: &Unread,
    moment: Option<Wanted>,
    input: &mut SpoolFile,
    observer: Observer,
) -> Result<(State, Vec<String>), String> {
    let way_on = |last_whole| match moment {
        Some(Wanted::Point(_)) => earlier_point(&catalog.folders[0], last_whole),
        _ => format!("give up the later writes with ENTRY {last_whole}"),
    };
    let wanted = match moment {
        None => unread.checked_end(&catalog.folders[0]).map(Moment::Entry),
        Some(Wanted::Moment(moment)) => Ok(moment),
        Some(Wanted::Point(name)) => Ok(Moment::Entry(catalog.folders[0].point(name)?.1)),
    };
    let Past { backup, dump, index, entries } =
        wanted.and_then(|wanted| catalog.at(wanted)).map_err(|error| match error.last_whole() {
            Some(last_whole) => format!("{error}, or {}", way_on(last_whole)),
            None => error.to_string(),
        })?;
    let mut shared = write_dump(&dump, &backup.path, None, input)?;
    for (last_whole, entry) in (backup.index..).zip(entries) {
        observer(Progress::Reading { done: last_whole - backup.index, total: index - backup.index })?;
        let entry =
            entry.map_err(|error| format!("{error}; put a good copy there, or {}", way_on(last_whole)))?;
        match entry.kind {
            Kind::Normal => input.write_commands(&entry.payload)?,
            Kind::Membership => shared.advance(Change::behind_members(&entry.payload)),
            Kind::NoOp => {}
        }
    }
    let to = match moment {
        Some(Wanted::Moment(Moment::Time(second))) => {
            format!("to: entry {index}, the last one before {}", utc(second))
        }
        Some(Wanted::Moment(Moment::Entry(_))) => format!("to: entry {index}"),
        Some(Wanted::Point(name)) => format!("to: entry {index}, of the restore point {name}"),
        // Show when the backups end, because only the administrator can tell whether newer files are missing.
        None => format!("to: entry {index}, the end of these backups, {}", last_time(&catalog.folders[0])),
    };
    let mut lines = vec![format!("from: {:?} and the entries after it", backup.path), to];
    lines.extend(crate::later_users::follow(&mut shared, &catalog.folders[0], index));
    // An older dump has stood in for these.
    let damaged = catalog.backups().filter(|it| (backup.index + 1..=index).contains(&it.index));
    lines.extend(damaged.map(|it| format!("{LEFT_OUT}{} is damaged", it.path.display())));
    lines.extend(
        catalog.folders[0].damaged_files().into_iter().take(MAX_CHOICES).map(|it| format!("{LEFT_OUT}{it}")),
    );
    Ok((shared, lines))
}

/// The advice for a restore point whose entries can be used only up to `last_whole`. The other groups must go back too,
/// so the advice names an earlier point rather than an entry, if there is such a point.
fn earlier_point(folder: &Folder, last_whole: u64) -> String {
    let is_whole =
        |point: &&RestorePoint| point.part_of(&folder.cluster_id).is_some_and(|it| it.index <= last_whole);
    match folder.points().into_iter().rfind(is_whole) {
        Some(point) => format!("give up the later writes of all groups with POINT {}", point.name),
        None => format!(
            "give up the later writes with RAFT.CLUSTER INIT FROM .. ENTRY {last_whole}, as no restore point is earlier"
        ),
    }
}

pub(super) fn last_time(folder: &Folder) -> String {
    let last = folder.spans().pop().map(|span| span.to).max(folder.backups.last().map(|it| it.time));
    last.map_or("no usable dump".into(), |second| format!("last saved at {}", utc(second)))
}

/// Returns a catalog with exactly one folder. If there are several, the newest is not chosen automatically, because it
/// may belong to an empty cluster that was founded by mistake after the loss.
fn only_cluster(directory: &Path) -> Result<Catalog, String> {
    let read = || Catalog::clusters(directory)?.iter().map(|id| Catalog::read(directory, id)).collect();
    let catalogs: Vec<Catalog> = Result::map_err(read(), |error: BackupError| error.to_string())?;
    let folders: Vec<_> =
        catalogs.iter().flat_map(|it| it.folders.iter().chain(&it.without_backup)).collect();
    let shown = directory.display();
    let refusal = match folders[..] {
        [] => match directories_with_backups(directory) {
            Some(choices) => format!("{shown} has no backups: name {choices}"),
            None => Unread::under(directory, &[])
                .before(format!("{shown} has no backups: name a copy of a raft.backup-dir, or a dump")),
        },
        [folder] if folder.backups.is_empty() => {
            let advice =
                format!("{} has no usable dump: add one of another node or copy", folder.path.display());
            Unread::under(directory, &folders)
                .before([folder.damaged_files(), vec![advice]].concat().join(". "))
        }
        [_] => {
            return Ok(catalogs.into_iter().find(|it| !it.folders.is_empty()).expect("one has the folder"));
        }
        _ => {
            let choices = folders.iter().map(|it| format!("{} ({})", it.path.display(), last_time(it)));
            format!(
                "{shown} has backups of several clusters: name {}",
                choices.collect::<Vec<_>>().join(" or ")
            )
        }
    };
    Err(refusal)
}

/// Lists the subdirectories of `parent` that have backups, for an error message. A copy of backups often has a
/// directory for each node.
pub fn directories_with_backups(parent: &Path) -> Option<String> {
    let inside = fs::read_dir(parent).into_iter().flatten().flatten().map(|it| it.path());
    let found =
        inside.filter(|path| path.is_dir() && Catalog::clusters(path).is_ok_and(|ids| !ids.is_empty()));
    let mut found: Vec<_> = found.take(MAX_CHOICES).map(|path| path.display().to_string()).collect();
    found.sort();
    (!found.is_empty()).then(|| found.join(" or "))
}
