//! Finds a restore point, and the folders of its groups, in a copy of the backups of several nodes.

use super::later_writes;
use crate::job::Restorer;
use redisraft_backup::{Catalog, Folder, Unread, utc};
use redisraft_model::records::restore_point::{Part, PointName, RestorePoint};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// How many levels of subdirectories are searched. A copy may have a directory for each group, and inside that a
/// directory for each node. The chart's store has the group's folder between the two.
const LEVELS: u32 = 3;

/// The folders of all clusters under one path.
pub struct Backups {
    path: PathBuf,
    folders: Vec<Folder>,
    /// For each history with several copies: the files of all copies as one folder, and the last entry of each copy.
    joined: Vec<(Folder, Vec<u64>)>,
    pub unread: Unread,
}

/// The restore point of this name under `path`. Without a name it is the newest one, provided that it has all saved
/// writes. Blocks on the disk.
pub fn find_point(node: &Restorer, path: &str, name: Option<PointName>) -> Result<RestorePoint, String> {
    let backups = Backups::under(&node.own_home()?.join(path))?;
    backups.choose(name).map_err(|error| backups.unread.before(error))
}

/// The error for a point that the operator has not named, and that lacks the saved writes which `later` describes.
pub(super) fn refusal_of_loss(point: &RestorePoint, later: &str) -> String {
    format!(
        "the newest restore point is of {}, and {later}. To give that up, add POINT {}. To keep it, restore each group \
         by RAFT.CLUSTER INIT FROM, and send FORM without FROM: the groups then end at different moments",
        utc(point.name.time),
        point.name
    )
}

fn folders_under(directory: &Path, levels: u32) -> Result<Vec<Folder>, String> {
    let mut folders = Vec::new();
    for id in Catalog::clusters(directory).map_err(|error| error.to_string())? {
        let catalog = Catalog::read(directory, &id).map_err(|error| error.to_string())?;
        folders.extend(catalog.folders.into_iter().chain(catalog.without_backup));
    }
    let inside = fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());
    let is_new = |path: &PathBuf| levels > 0 && path.is_dir() && folders.iter().all(|it| it.path != *path);
    let mut inside: Vec<PathBuf> = inside.filter(is_new).collect();
    inside.sort();
    // `Unread` reports the directories that cannot be read, as other copies may make up for them.
    folders.extend(inside.iter().flat_map(|path| folders_under(path, levels - 1).unwrap_or_default()));
    Ok(folders)
}

impl Backups {
    pub fn under(path: &Path) -> Result<Backups, String> {
        let folders = folders_under(path, LEVELS)?;
        let mut histories: BTreeMap<_, Vec<&Folder>> = BTreeMap::new();
        for folder in &folders {
            histories.entry((&folder.cluster_id, folder.given_name())).or_default().push(folder);
        }
        let join = |copies: Vec<&Folder>| {
            let ends = copies.iter().filter_map(|copy| Some(*copy.entries().pop()?.end())).collect();
            Some((copies.into_iter().cloned().reduce(Folder::joined)?, ends))
        };
        let joined = histories.into_values().filter(|copies| copies.len() > 1).filter_map(join).collect();
        let unread = Unread::under(path, &Vec::from_iter(&folders));
        Ok(Backups { path: path.into(), folders, joined, unread })
    }

    /// See [`find_point`].
    fn choose(&self, name: Option<PointName>) -> Result<RestorePoint, String> {
        let point = self.point(name)?;
        // The other groups' folders may be on other machines.
        let here = || point.parts.iter().filter(|part| self.has(part));
        here().try_for_each(|part| self.folders_of(&point, part).map(drop))?;
        if name.is_none() {
            let later = Vec::from_iter(here().filter_map(|part| self.later_writes(&point, part)));
            if !later.is_empty() {
                return Err(refusal_of_loss(&point, &later.join(", and ")));
            }
            self.check_unread(&point)?;
        }
        Ok(point)
    }

    /// Refuses a point that the operator has not named, if files that are not read may have writes after it.
    pub fn check_unread(&self, point: &RestorePoint) -> Result<(), String> {
        match self.unread.may_have_later_entries() {
            true => Err(refusal_of_loss(point, "there may be later writes in the files that are not read")),
            false => Ok(()),
        }
    }

    /// The single copies come first, because they are faster to read.
    fn all(&self) -> impl Iterator<Item = &Folder> {
        self.folders.iter().chain(self.joined.iter().map(|(folder, _)| folder))
    }

    /// Whether this group's cluster has any folder under the path.
    pub fn has(&self, part: &Part) -> bool {
        self.folders.iter().any(|folder| folder.cluster_id == part.cluster_id)
    }

    /// Describes the entries that this group has saved after the point, or returns `None` if they change nothing.
    pub fn later_writes(&self, point: &RestorePoint, part: &Part) -> Option<String> {
        let furthest = self.folders_of(point, part).ok()?.into_iter().max_by_key(|it| it.last_known())?;
        later_writes::after(part, furthest)
    }

    /// The folders that list this part of the point. There is at least one.
    pub fn folders_of(&self, point: &RestorePoint, part: &Part) -> Result<Vec<&Folder>, String> {
        let own = self.all().filter(|folder| folder.cluster_id == part.cluster_id);
        let found: Vec<&Folder> = own.filter(|folder| folder.points().contains(&point)).collect();
        Some(found).filter(|found| !found.is_empty()).ok_or_else(|| {
            let Part { group, cluster_id, index } = part;
            let (path, name) = (self.path.display(), point.name);
            match self.has(part) {
                true => format!(
                    "the backups of group {group} in {path} lack the restore point {name}, or its entry {index}: add \
                     another node's copy, or name another point"
                ),
                false => format!("{path} has no backups of group {group}: add a folder raft-{cluster_id}-.."),
            }
        })
    }

    /// The point with this name. Without a name: the newest point that all of its groups with a folder here can
    /// restore.
    pub fn point(&self, name: Option<PointName>) -> Result<RestorePoint, String> {
        let mut found: BTreeMap<PointName, (&RestorePoint, Vec<&str>)> = BTreeMap::new();
        for folder in self.all() {
            for point in folder.points() {
                found.entry(point.name).or_insert((point, Vec::new())).1.push(&folder.cluster_id);
            }
        }
        let path = self.path.display();
        if let Some(name) = name {
            let (point, _) = found.get(&name).ok_or_else(|| match found.keys().next_back() {
                Some(newest) => format!("{path} has no restore point {name}: its newest is {newest}"),
                None => format!("{path} has no restore point {name}, and no other one"),
            })?;
            return Ok((*point).clone());
        }
        // A clone of a deployment has the same ids, and its points may be the newer ones.
        for (folder, ends) in &self.joined {
            let checked = ends.iter().try_for_each(|end| folder.check_one_history(*end..=*end));
            checked.map_err(|error| format!("{error}, or name a POINT"))?;
        }
        let is_whole = |(point, clusters): &&(&RestorePoint, Vec<&str>)| {
            point.parts.iter().all(|part| !self.has(part) || clusters.contains(&&part.cluster_id[..]))
        };
        let Some((newest, _)) = found.values().rev().find(is_whole) else {
            return Err(format!(
                "{path} has no restore point that all its groups have saved: name a copy of their backup directories, \
                 with the files at most {LEVELS} directories below it. Without a point, restore each group by RAFT.CLUSTER INIT FROM, and send FORM without FROM"
            ));
        };
        // Refuse to choose between deployments. The newest point may belong to a clone, or to an empty deployment that
        // was formed after the original was lost.
        let is_unrelated =
            |point: &RestorePoint| point.parts.iter().all(|it| newest.part_of(&it.cluster_id).is_none());
        match found.values().rev().find(|(point, _)| is_unrelated(point)) {
            Some((other, _)) => Err(format!(
                "{path} has backups of several deployments: add POINT {} or POINT {}, which are the newest of two",
                newest.name, other.name
            )),
            None => Ok((*newest).clone()),
        }
    }
}
