//! Stories of the backup thread. The node and the clocks are played, and the files are real.

use super::super::keeper::{Keeper, Source};
use super::faulty::{Faults, FaultyDisk};
use super::*;
use crate::node::bridge::backups::{Place, Report, View};
use crate::node::status::backups::Listing;
use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

const START: Second = 1000;

/// A cluster that logs a timestamp and a write in each second, and has a backup directory.
struct Stage {
    home: tempfile::TempDir,
    log: RefCell<Vec<Entry>>,
    seconds: Cell<Second>,
    /// How far the nodes' wall clock is wrong.
    clock_error: Cell<Second>,
    /// The word that each write begins with.
    word: Cell<&'static str>,
}

/// One node, as its keeper sees it.
struct Played {
    stage: Rc<Stage>,
    view: RefCell<View>,
    report: RefCell<Report>,
    outcomes: RefCell<Vec<Result<String, String>>>,
    forks: Cell<u32>,
    doubted: RefCell<Vec<PathBuf>>,
}

impl Source for Rc<Played> {
    fn look(&self, report: Option<Report>) -> Option<View> {
        let mut view = self.view.borrow_mut();
        if let Some(report) = report {
            if let Some((ticket, outcome)) = report.outcome.clone() {
                assert_eq!(view.asked.take(), Some(ticket));
                self.outcomes.borrow_mut().push(outcome);
            }
            self.report.replace(report);
        }
        let commit = self.stage.last();
        Some(View { commit, current: view.obstacle.is_none().then_some(commit), ..view.clone() })
    }

    fn entries(&self, wanted: RangeInclusive<u64>) -> Vec<Entry> {
        let is_there = |index: &u64| (self.view.borrow().base + 1..=self.stage.last()).contains(index);
        wanted
            .take_while(is_there)
            .take(5)
            .map(|index| self.stage.log.borrow()[index as usize - 1].clone())
            .collect()
    }

    fn dump(&self, _: u64) -> Result<Option<Dump>, BackupError> {
        self.forks.set(self.forks.get() + 1);
        Ok(Some(dump(self.stage.home.path(), self.stage.last(), 1, Some(self.stage.time()))))
    }

    fn free_beside_log(&self, _: &Path) -> Option<u64> {
        Some(1000)
    }

    fn take_doubted(&self) -> Vec<PathBuf> {
        self.doubted.take()
    }

    fn now(&self) -> Duration {
        Duration::from_secs(self.stage.seconds.get() as u64)
    }

    fn wall_clock(&self) -> Second {
        self.stage.time() + self.stage.clock_error.get()
    }
}

struct Node {
    played: Rc<Played>,
    faults: Arc<Faults>,
    keeper: Keeper<Rc<Played>>,
}

impl Node {
    fn failure(&self) -> String {
        self.played.report.borrow().failure.clone()
    }

    fn change(&self, change: impl FnOnce(&mut View)) {
        change(&mut self.played.view.borrow_mut())
    }

    fn listing(&self) -> Listing {
        Listing::clone(self.played.report.borrow().listing.as_ref().unwrap())
    }

    fn forks(&self) -> u32 {
        self.played.forks.get()
    }
}

impl Stage {
    fn new() -> Rc<Stage> {
        let (home, (log, seconds, clock_error)) = (tempfile::tempdir().unwrap(), Default::default());
        std::fs::create_dir(home.path().join("backups")).unwrap();
        Rc::new(Stage { home, log, seconds, clock_error, word: Cell::new("write") })
    }

    /// A new process of node `id`, with an interval of 20 s and a retention of 40 s.
    fn start(self: &Rc<Self>, id: u64) -> Node {
        let place = Place { directory: "backups".into(), cluster_id: CLUSTER.into(), history: 1, node: id };
        let view =
            View { place, interval_secs: 20, retention_secs: 40, rank: id as u32 - 1, ..View::default() };
        let (report, outcomes, forks, doubted) = Default::default();
        let played =
            Rc::new(Played { stage: self.clone(), view: view.into(), report, outcomes, forks, doubted });
        let faults = Faults::none();
        let keeper =
            Keeper::new(played.clone(), Arc::new(FaultyDisk(faults.clone())), self.home.path().into());
        Node { played, faults, keeper }
    }

    fn last(&self) -> u64 {
        self.log.borrow().len() as u64
    }

    fn time(&self) -> Second {
        START + self.seconds.get()
    }

    fn pass(&self, seconds: u32, nodes: &mut [&mut Node]) {
        for _ in 0..seconds {
            self.seconds.set(self.seconds.get() + 1);
            let index = self.last() + 1;
            let write = Entry::new(index + 1, 1, Kind::Normal, format!("{} {index}", self.word.get()).into());
            self.log.borrow_mut().extend(entries(index, &self.time().to_string()).into_iter().chain([write]));
            nodes.iter_mut().for_each(|node| assert!(node.keeper.round().is_some()));
        }
    }

    fn directory(&self) -> PathBuf {
        self.home.path().join("backups")
    }

    fn files(&self, end: &str) -> Vec<PathBuf> {
        files(&files(&self.directory(), "-00000001")[0], end)
    }

    fn catalog(&self) -> Catalog {
        Catalog::read(&self.directory(), CLUSTER).unwrap()
    }

    /// The times of the backups, from the start of the story.
    fn backups(&self) -> Vec<Second> {
        self.catalog().backups().map(|backup| backup.time - START).collect()
    }

    /// The covered times. Each of them is rebuilt, and compared with the log.
    fn covered(&self) -> Vec<(Second, Second)> {
        let catalog = self.catalog();
        for time in catalog.spans().iter().flat_map(|span| span.from..=span.to) {
            let past = catalog.at(Moment::Time(time)).unwrap();
            let expected = &self.log.borrow()[past.backup.index as usize..2 * (time - START - 1) as usize];
            assert_eq!(past.entries.map(Result::unwrap).collect::<Vec<_>>(), expected, "{time}");
        }
        catalog.spans().iter().map(|span| (span.from - START, span.to - START)).collect()
    }
}

#[test]
fn the_schedule_covers_the_retention_and_leaves_other_files_alone() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    stage.pass(1, &mut [&mut node]);
    let first = stage.files(".rdb").remove(0);
    let mut other = Writer::open(Arc::new(SystemDisk), &stage.directory(), &"f".repeat(32), 1, 1).unwrap();
    let foreign = other.store(&dump(stage.home.path(), 1, 1, None), 0, &mut |_| ()).unwrap().path;
    let kept = [first.with_extension("rdb.keep"), first.with_file_name(foreign.file_name().unwrap())];
    kept.iter().for_each(|path| std::fs::copy(&foreign, path).map(drop).unwrap());
    stage.pass(109, &mut [&mut node]);
    assert_eq!((stage.backups(), stage.covered()), (vec![60, 80, 100], vec![(61, 110)]));
    assert_eq!((stage.files(".entries").len(), node.forks(), node.failure()), (4, 6, String::new()));
    assert!(foreign.exists() && kept.iter().all(|path| path.exists()));
    let report = node.played.report.borrow();
    assert_eq!((report.last_time, report.saved), (1100, Some(220)));
    assert_eq!(report.listing.as_ref().unwrap().covered_time, 1110);
}

#[test]
fn a_restart_takes_no_backup_and_leaves_no_gap() {
    let stage = Stage::new();
    stage.pass(5, &mut [&mut stage.start(1)]);
    stage.pass(3, &mut []);
    let mut node = stage.start(1);
    stage.pass(8, &mut [&mut node]);
    assert_eq!((node.forks(), stage.covered()), (0, vec![(2, 16)]));
}

#[test]
fn nodes_that_share_a_directory_keep_one_copy_and_stand_in_for_each_other() {
    let stage = Stage::new();
    let [mut one, mut two, mut three] = [1, 2, 3].map(|id| stage.start(id));
    stage.pass(25, &mut [&mut three, &mut two, &mut one]);
    assert_eq!(([&one, &two, &three].map(Node::forks), stage.files(".entries").len()), ([2, 0, 0], 2));
    stage.pass(25, &mut [&mut three, &mut two]);
    assert_eq!(([&two, &three].map(Node::forks), stage.files(".entries").len()), ([1, 0], 4));
    assert_eq!((stage.backups(), stage.covered()), (vec![1, 20, 42], vec![(2, 50)]));
    assert_eq!((three.played.report.borrow().last_time, three.failure()), (1042, String::new()));
}

#[test]
fn a_node_waits_while_a_peer_takes_a_backup_unless_it_is_asked() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    node.change(|view| view.is_peer_busy = true);
    stage.pass(5, &mut [&mut node]);
    assert_eq!(node.forks(), 0);
    node.change(|view| view.asked = Some(7));
    stage.pass(2, &mut [&mut node]);
    assert_eq!(*node.played.outcomes.borrow(), [Ok(stage.files(".rdb")[0].display().to_string())]);
    node.change(|view| (view.asked, view.obstacle) = (Some(8), Some("no leader")));
    stage.pass(6, &mut [&mut node]);
    assert_eq!(
        (&node.played.outcomes.borrow()[1], node.failure()),
        (&Err("no leader".into()), String::new())
    );
    stage.pass(7, &mut [&mut node]);
    stage.pass(6, &mut [&mut node]);
    assert_eq!((node.forks(), node.failure()), (1, "no leader".into()));
}

#[test]
fn a_gap_in_the_log_is_reported_and_ended_by_a_backup() {
    let stage = Stage::new();
    let mut node = stage.start(2);
    stage.pass(6, &mut [&mut node]);
    stage.pass(3, &mut []);
    node.change(|view| view.base = 16);
    stage.pass(1, &mut [&mut node]);
    assert!(node.failure().contains("no longer has the entries after 12"), "{}", node.failure());
    stage.pass(5, &mut [&mut node]);
    assert_eq!((stage.covered(), node.failure()), (vec![(4, 6), (13, 15)], String::new()));
}

#[test]
fn a_process_that_dies_at_any_step_loses_nothing_and_leaves_nothing_behind() {
    for steps in 0.. {
        let stage = Stage::new();
        let start = || {
            let node = stage.start(1);
            node.change(|view| (view.interval_secs, view.retention_secs) = (4, 4));
            node
        };
        let mut node = start();
        node.faults.steps_left.store(steps, SeqCst);
        while node.faults.steps_left.load(SeqCst) >= 0 && stage.seconds.get() < 10 {
            stage.pass(1, &mut [&mut node]);
        }
        if node.faults.steps_left.load(SeqCst) >= 0 {
            return assert!(steps > 40 && stage.backups() == [4, 8], "{steps} steps");
        }
        let before = stage.covered();
        let mut node = start();
        stage.pass(4, &mut [&mut node]);
        let after = stage.covered();
        assert!(after.len() == 1 && after[0].1 == stage.seconds.get(), "{steps}: {before:?}, {after:?}");
        assert_eq!((stage.files(".tmp"), node.failure()), (vec![], String::new()), "{steps}");
    }
}

#[test]
fn a_full_disk_costs_few_forks_and_no_backup_and_no_moment() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    stage.pass(10, &mut [&mut node]);
    node.faults.is_full.store(true, SeqCst);
    for _ in 0..90 {
        stage.pass(1, &mut [&mut node]);
        assert!(node.failure().contains("no storage space"), "{}", node.failure());
    }
    assert_eq!((stage.backups(), stage.files("").len(), node.forks()), (vec![1], 2, 8));
    assert_eq!(node.played.report.borrow().saved, Some(20));
    node.faults.is_full.store(false, SeqCst);
    stage.pass(15, &mut [&mut node]);
    assert_eq!((stage.covered(), node.failure()), (vec![(2, 115)], String::new()));
}

#[test]
fn backups_leave_the_log_its_room() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    stage.pass(3, &mut [&mut node]);
    node.change(|view| view.reserve_bytes = 990);
    stage.pass(20, &mut [&mut node]);
    assert!(node.failure().contains("the log is on the same file system"), "{}", node.failure());
    assert_eq!((stage.backups(), stage.covered()), (vec![1], vec![(2, 3)]));
}

#[test]
fn what_is_not_read_as_it_was_written_does_not_count() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    stage.pass(3, &mut [&mut node]);
    node.faults.lies.store(true, SeqCst);
    node.change(|view| view.asked = Some(1));
    stage.pass(1, &mut [&mut node]);
    assert!(node.played.outcomes.borrow()[0].as_ref().is_err_and(|error| error.contains("is damaged")));
    assert!(node.failure().contains("are not read as they were written"), "{}", node.failure());
    assert_eq!((stage.backups(), stage.files(".tmp")), (vec![1], vec![]));
    node.faults.lies.store(false, SeqCst);
    stage.pass(3, &mut [&mut node]);
    assert_eq!((stage.backups(), stage.covered(), node.failure()), (vec![1, 6], vec![(2, 7)], String::new()));
}

#[test]
fn a_missing_directory_is_not_made_and_is_used_when_it_is_back() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    stage.pass(3, &mut [&mut node]);
    std::fs::remove_dir_all(stage.directory()).unwrap();
    node.change(|view| view.asked = Some(1));
    stage.pass(3, &mut [&mut node]);
    assert!(node.failure().starts_with("cannot use the directory") && !stage.directory().exists());
    assert!(node.played.outcomes.borrow()[0].is_err() && node.played.report.borrow().last_time == 0);
    std::fs::create_dir(stage.directory()).unwrap();
    stage.pass(3, &mut [&mut node]);
    assert_eq!((stage.covered(), node.failure()), (vec![(8, 9)], String::new()));
}

#[test]
fn no_backup_expires_in_favour_of_one_that_has_rotted() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    stage.pass(45, &mut [&mut node]);
    let rotted = stage.files(".rdb").remove(1);
    flip(&rotted, 12);
    stage.pass(25, &mut [&mut node]);
    assert_eq!((stage.backups(), stage.covered()), (vec![1, 40, 60], vec![(2, 70)]));
    assert_eq!(node.listing().unusable.len(), 1);
    stage.pass(15, &mut [&mut node]);
    assert_eq!(stage.backups(), [40, 60, 80]);
    assert!(rotted.exists(), "it is left to the operator");
}

#[test]
fn a_doubted_backup_that_is_damaged_is_unusable_until_it_is_replaced() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    stage.pass(25, &mut [&mut node]);
    let dumps = stage.files(".rdb");
    flip(&dumps[0], 12);
    node.played.doubted.replace(dumps.clone());
    stage.pass(1, &mut [&mut node]);
    let counts = |node: &Node| (node.listing().backups.len(), node.listing().unusable.len());
    assert_eq!((counts(&node), node.listing().times), ((1, 1), vec![(START + 21, START + 26)]));
    let mut node = stage.start(1);
    stage.pass(1, &mut [&mut node]);
    assert_eq!(counts(&node), (1, 1), "after a restart");
    flip(&dumps[0], 12);
    std::fs::remove_file(&stage.files(".damaged")[0]).unwrap();
    stage.pass(1, &mut [&mut node]);
    assert_eq!((counts(&node), stage.covered()), ((2, 0), vec![(2, 26)]));
}

#[test]
fn damage_is_found_within_a_day_and_entries_are_saved_again_if_the_log_has_them() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    stage.pass(25, &mut [&mut node]);
    node.change(|view| (view.interval_secs, view.retention_secs) = (1 << 20, 1 << 20));
    let damaged = [stage.files(".rdb").remove(1), stage.files(".entries").remove(0)];
    flip(&damaged[0], 12);
    flip(&damaged[1], 500);
    for hour in 0..48 {
        stage.clock_error.set(hour * 3600);
        stage.pass(1, &mut [&mut node]);
    }
    assert_eq!((node.listing().unusable.len(), stage.covered()), (2, vec![(2, 73)]));
    damaged.iter().for_each(|file| std::fs::remove_file(file).unwrap());
    stage.pass(1, &mut [&mut node]);
    assert_eq!((node.listing().unusable.len(), stage.files(".damaged").len()), (0, 0));
}

#[test]
fn a_clock_that_jumps_costs_one_backup() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    stage.pass(45, &mut [&mut node]);
    stage.clock_error.set(1_000_000);
    stage.pass(5, &mut [&mut node]);
    stage.clock_error.set(0);
    stage.pass(12, &mut [&mut node]);
    assert_eq!((stage.backups(), stage.covered()), (vec![20, 40, 1_000_046, 60], vec![(21, 62)]));
    assert_eq!(node.played.report.borrow().last_time, 1060);
}

#[test]
fn a_folder_with_other_entries_than_the_log_is_not_touched() {
    let stage = Stage::new();
    stage.pass(50, &mut [&mut stage.start(1)]);
    let sizes =
        || stage.files("").into_iter().map(|path| (path.metadata().unwrap().len(), path)).collect::<Vec<_>>();
    let before = sizes();
    // Old log directories were put back on all nodes.
    stage.log.borrow_mut().truncate(2);
    stage.word.set("other");
    let mut node = stage.start(1);
    stage.pass(60, &mut [&mut node]);
    assert!(
        node.failure().contains("has an entry 100 that this cluster does not have"),
        "{}",
        node.failure()
    );
    assert_eq!((sizes(), node.forks()), (before, 0));
}
