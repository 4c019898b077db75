//! `RAFT.CLUSTER INIT FROM path POINT name GROUP name | SLOTS slots`: builds the dataset of one group of a new
//! deployment from a restore point of a former deployment. `RAFT.GROUP FORM .. FROM` sends that command to each new
//! group.
//!
//! | file | job |
//! |---|---|
//! | `search.rs` | finds the point, and each group's folder |
//! | `later_writes.rs` | finds the saved writes that the point lacks |
//! | `sources.rs` | decides which former groups have the keys of the wanted slots, without I/O |
//! | `merge.rs` | copies keys from one temporary server to another |
//!
//! * F8 The dataset has a *detached* map, which is suspended and contains neither the addresses nor the name of the
//!   former deployment. So the cluster serves no key before it is formed, and never calls the former groups.

mod later_writes;
mod merge;
mod search;
mod sources;

pub use search::find_point;

use crate::files::{Scratch, SpoolFile};
use crate::job::Restorer;
use crate::new_cluster::{Request, Wanted, write_backups};
use crate::past::{PAST_FILE, PastServer, Running};
use crate::past_dump::{self, Observer, PastDump, Progress};
use redisraft_backup::{Catalog, Folder};
use redisraft_frontend::slots::{COUNT, Group, Map, Owners, Slots, UNFORMED, check_name};
use redisraft_model::records::restore_point::{LEFT_OUT, Part, PointName, RestorePoint};
use redisraft_model::shared_config::State;
use search::Backups;
use sources::Sources;
use std::path::Path;

/// The group names in the detached map of a [`Portion::Slots`]. The first owns the portion's slots, the second the
/// rest.
const OWN_NAME: &str = "restored";
const OTHERS_NAME: &str = "elsewhere";

/// The part of a restore point that a new group gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Portion {
    /// The dataset of the group with this name, and its slots.
    Group(String),
    /// The keys of these slots, whichever groups had them.
    Slots(Slots),
}

impl Portion {
    /// Removes `GROUP name` or `SLOTS slots` from `words`. Call this before parsing the other options, because a group
    /// may be named like one of them.
    pub fn take_from(words: &mut Vec<String>) -> Result<Option<Portion>, String> {
        let is = |word: &str, option: &str| word.eq_ignore_ascii_case(option);
        let Some(at) = words.windows(2).position(|pair| is(&pair[0], "group") || is(&pair[0], "slots"))
        else {
            return Ok(None);
        };
        let (option, value) = (words.remove(at), words.remove(at));
        if is(&option, "group") {
            return Ok(Some(Portion::Group(check_name(value.as_bytes())?.into())));
        }
        match value.parse::<Slots>()? {
            slots if slots.is_empty() => Err("no slot is named: write a range such as 0-8191".into()),
            slots => Ok(Some(Portion::Slots(slots))),
        }
    }
}

/// A temporary server with one group's dataset at the point.
struct Loaded {
    server: PastServer,
    running: Running,
    map: Map,
    shared: State,
    scratch: Scratch,
}

/// The new group's dataset, before it is saved.
pub(super) struct Assembly<'r> {
    request: &'r Request,
    node: &'r Restorer,
    observer: Observer<'r>,
    backups: Backups,
    point: RestorePoint,
    lines: Vec<String>,
}

pub(super) struct Assembled {
    pub dump: PastDump,
    pub shared: State,
    pub lines: Vec<String>,
    pub scratch: Scratch,
}

impl<'r> Assembly<'r> {
    pub fn new(
        request: &'r Request,
        node: &'r Restorer,
        observer: Observer<'r>,
        (path, name): (&Path, PointName),
    ) -> Result<Assembly<'r>, String> {
        let backups = Backups::under(path)?;
        let point = backups.point(Some(name)).and_then(|point| {
            if request.from.is_lossless {
                backups.check_unread(&point)?;
            }
            Ok(point)
        });
        let point = point.map_err(|error| backups.unread.before(error))?;
        let lines = Vec::from_iter(backups.unread.summary().map(|summary| format!("{LEFT_OUT}{summary}")));
        Ok(Assembly { request, node, observer, point, backups, lines })
    }

    pub fn build(mut self, portion: &Portion) -> Result<Assembled, String> {
        let (mut base, map) = match portion {
            Portion::Group(name) => {
                let base = self.load(&self.part(name)?.clone())?;
                let map = detached(&base.map, self.point.name);
                (base, map)
            }
            Portion::Slots(slots) => (self.gather(slots)?, detached(&map_with(slots), self.point.name)),
        };
        merge::store_map(&mut base.server, &map)?;
        let dump = past_dump::save(&base.scratch.0, base.running, self.observer)?;
        Ok(Assembled { dump, shared: base.shared, lines: self.lines, scratch: base.scratch })
    }

    fn part(&self, group: &str) -> Result<&Part, String> {
        let RestorePoint { name, parts } = &self.point;
        parts.iter().find(|part| part.group == group).ok_or_else(|| {
            let names: Vec<&str> = parts.iter().map(|part| &part.group[..]).collect();
            format!("the restore point {name} has no group '{group}': its groups are {}", names.join(", "))
        })
    }

    /// Writes the input of a temporary server from one copy of a group's backups.
    fn write_input(&self, folder: &Folder) -> Result<(Scratch, State, Vec<String>), String> {
        let Assembly { request, node, observer, .. } = *self;
        observer(Progress::Verifying)?;
        let name = format!("init-{}-{}", request.number, self.lines.len());
        let scratch = Scratch::new(node.own_home()?, node.port, &name)?;
        let mut input = SpoolFile::create(scratch.0.join(PAST_FILE), false)?;
        let (catalog, wanted) = (Catalog::of_folder(folder.clone()), Wanted::Point(self.point.name));
        let (shared, lines) =
            write_backups(&catalog, &self.backups.unread, Some(wanted), &mut input, observer)?;
        input.finish().map(|_| (scratch, shared, lines))
    }

    fn load(&mut self, part: &Part) -> Result<Loaded, String> {
        let Assembly { request, observer, .. } = *self;
        let later = self.backups.later_writes(&self.point, part);
        if let Some(later) = later.as_ref().filter(|_| request.from.is_lossless) {
            return Err(search::refusal_of_loss(&self.point, later));
        }
        // Damage shows only when a copy is read. The next copy may be intact.
        let folders = self.backups.folders_of(&self.point, part)?;
        let (mut folder, mut written) = (folders[0], self.write_input(folders[0]));
        for next in &folders[1..] {
            let Err(reason) = &written else { break };
            log::warn!("trying other backups of group {}: {reason}", part.group);
            self.lines.push(format!("{LEFT_OUT}{}, in favour of another copy", folder.path.display()));
            (folder, written) = (next, self.write_input(next));
        }
        let (scratch, shared, lines) = written?;
        request.check_users(&shared)?;
        self.lines.extend(lines);
        self.lines.extend(later.map(|it| format!("{LEFT_OUT}after the point, {it}")));
        let running = past_dump::load(&scratch.0, &request.recipe, request.tie, observer)?;
        let mut server = running.client()?;
        let map = server.map()?.filter(|map| map.name == part.group);
        let map = map.ok_or_else(|| {
            format!("{} does not have group {} at that point", folder.path.display(), part.group)
        })?;
        merge::prepare(&mut server)?;
        Ok(Loaded { server, running, map, shared, scratch })
    }

    /// Loads one group, and adds the keys of the others to it, one group at a time.
    fn gather(&mut self, wanted: &Slots) -> Result<Loaded, String> {
        let (mut sources, observer) = (Sources::new(wanted), self.observer);
        let mut base = self.load(&self.likeliest(wanted).clone())?;
        let mut filled = sources.add(&base.map);
        let held = base.map.owned().union(&base.map.hidden());
        merge::delete(&mut base.server, &held.difference(&filled), observer)?;
        self.note_orphaned(&base.map, wanted);
        while let Some(part) = self.point.parts.iter().find(|part| sources.needs(&part.group)).cloned() {
            let mut other = self.load(&part)?;
            let slots = sources.add(&other.map);
            // Drop the earlier copies of these keys. They came from the source of a move, which had fenced their slots.
            merge::delete(&mut base.server, &slots.intersection(&filled), observer)?;
            if !slots.is_empty() {
                let groups = [&other.map.name[..], &base.map.name];
                merge::copy_functions(&mut other.server, &mut base.server, groups, self.request.from.force)?;
                merge::copy_keys(&mut other.server, &mut base.server, &slots, observer)?;
            }
            self.note_orphaned(&other.map, wanted);
            filled = filled.union(&slots);
        }
        match sources.missing() {
            none if none.is_empty() => Ok(base),
            missing => {
                Err(format!("no group has the slots {missing} at the restore point {}", self.point.name))
            }
        }
    }

    /// Guesses which group owns most of the wanted slots, and prefers a group whose backups are here. Only the groups'
    /// maps name the owners, and no map is loaded yet. The guess assumes equal shares in the order of the groups'
    /// names.
    fn likeliest(&self, wanted: &Slots) -> &Part {
        let (parts, middle) = (&self.point.parts, wanted.iter().nth(wanted.len() / 2).unwrap_or(0));
        let guess = &parts[usize::from(middle) * parts.len() / usize::from(COUNT)];
        [guess].into_iter().chain(parts).find(|part| self.backups.has(part)).unwrap_or(guess)
    }

    fn note_orphaned(&mut self, map: &Map, wanted: &Slots) {
        if map.orphaned.overlaps(wanted) {
            self.lines.push(format!("{LEFT_OUT}the keys that were stranded in group {}", map.name));
        }
    }
}

fn map_with(slots: &Slots) -> Map {
    let mut map = Map::new("", OWN_NAME, "", Vec::new());
    map.owners = Owners::one(OTHERS_NAME).with(slots, OWN_NAME, 2);
    map.groups.insert(OTHERS_NAME.into(), Group::default());
    map
}

/// Makes the detached map of F8. The owners keep their versions, from which `FORM` decides the outcome of the moves
/// that were in progress.
fn detached(map: &Map, point: PointName) -> Map {
    let unknown = |name: &String| {
        (name.clone(), Group { cluster_id: UNFORMED.into(), has_left: *name != map.name, ..Group::default() })
    };
    Map {
        deployment: point.to_string(),
        cluster_id: None,
        groups: map.groups.keys().map(unknown).collect(),
        fence: None,
        arriving: None,
        to_clean_up: map.arriving.iter().fold(map.to_clean_up.clone(), |all, it| all.union(&it.slots)),
        ..map.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_frontend::slots::{Arrival, sample};

    #[test]
    fn detached_map_is_suspended_and_names_no_other_group_to_call() {
        let (arriving, point) = (Slots::of([(100, 109)]), PointName::new(0, 0));
        let arrival = Arrival { attempt: "t".into(), source: "b".into(), slots: arriving.clone() };
        let former = Map { arriving: Some(arrival), ..sample::map() };
        let map = Map::decode(&detached(&former, point).encode()).unwrap();
        assert!(map.cluster_id.is_none() && map.deployment != former.deployment);
        assert!(map.others().next().is_none() && map.groups.values().all(|group| group.nodes.is_empty()));
        assert_eq!((map.hidden(), map.owners), (arriving.clone(), former.owners));
        assert_eq!(Map::decode(&detached(&map_with(&arriving), point).encode()).unwrap().owned(), arriving);
    }

    #[test]
    fn group_may_have_the_name_of_an_option() {
        let mut words = ["POINT", "p", "group", "force", "NOUSERS"].map(String::from).to_vec();
        assert_eq!(Portion::take_from(&mut words), Ok(Some(Portion::Group("force".into()))));
        assert_eq!(words, ["POINT", "p", "NOUSERS"]);
    }
}
