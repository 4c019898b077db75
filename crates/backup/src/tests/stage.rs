//! A stage for the backup thread. The node, the clocks and the size of the disk are played, and the files are real.

use super::faulty::{Faults, FaultyDisk};
use super::*;
use crate::directory::SystemDirectory;
use redisraft_model::bridge::backups::{Place, Report, View};
use redisraft_model::status::backups::Listing;
use redisraft_storage::log::disk::Displaced;
use redisraft_storage::snapshot::{Loader, NotLoaded, Reading};
use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

pub const START: Second = 1000;

/// A cluster that logs a timestamp and a write in each second, and has a backup directory.
pub struct Stage {
    pub home: tempfile::TempDir,
    pub log: RefCell<Vec<Entry>>,
    pub seconds: Cell<Second>,
    /// The time that only the monotonic clock has seen.
    pub paused: Cell<Duration>,
    /// How far the nodes' wall clock is wrong.
    pub clock_error: Cell<Second>,
    /// The word that each write begins with.
    pub word: Cell<&'static str>,
    /// The size of the disk, if it tells its free space.
    pub capacity: Cell<Option<u64>>,
    /// What the loader of a node that is started now says.
    pub verdict: RefCell<Result<(), NotLoaded>>,
}

/// One node, as its worker sees it.
pub struct Played {
    pub stage: Rc<Stage>,
    pub view: RefCell<View>,
    pub report: RefCell<Report>,
    pub outcomes: RefCell<Vec<Result<String, String>>>,
    pub forks: Cell<u32>,
    pub suspect_files: RefCell<Vec<PathBuf>>,
    faults: Arc<Faults>,
}

impl Source for Rc<Played> {
    fn look(&self, report: Option<Report>) -> Option<View> {
        let mut view = self.view.borrow_mut();
        if let Some(report) = report {
            if let Some((request_id, outcome)) = report.outcome.clone() {
                assert_eq!(view.asked.take(), Some(request_id));
                self.outcomes.borrow_mut().push(outcome);
            }
            self.report.replace(report);
        }
        let commit = self.stage.last();
        Some(View { commit, current: view.blocker.is_none().then_some(commit), ..view.clone() })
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

    fn open(&self, path: &Path, mount: &mut Option<Mount>) -> Result<Rc<dyn Directory>, BackupError> {
        Ok(Rc::new(PlayedDirectory(SystemDirectory::open(path, mount, path)?, self.clone())))
    }

    fn take_suspect_files(&self) -> Vec<PathBuf> {
        self.suspect_files.take()
    }

    fn loader(&self) -> Arc<dyn Loader> {
        Arc::new(Verdict(self.stage.verdict.borrow().clone()))
    }

    fn now(&self) -> Duration {
        Duration::from_secs(self.stage.seconds.get() as u64) + self.stage.paused.get()
    }

    fn wall_clock(&self) -> Second {
        self.stage.time() + self.stage.clock_error.get()
    }
}

/// A loader that says the same of each dump.
#[derive(Clone)]
struct Verdict(Result<(), NotLoaded>);

impl Loader for Verdict {
    fn begin(&self) -> Box<dyn Reading> {
        Box::new(self.clone())
    }
}

impl Reading for Verdict {
    fn feed(&mut self, _: &[u8]) {}

    fn finish(self: Box<Self>) -> Result<(), NotLoaded> {
        self.0
    }
}

struct PlayedDirectory(SystemDirectory, Rc<Played>);

impl Directory for PlayedDirectory {
    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(FaultyDisk(self.1.faults.clone(), self.0.disk()))
    }

    fn check(&self) -> Result<(), Displaced> {
        self.0.check()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.1.stage.capacity.get().map(|capacity| capacity.saturating_sub(self.1.stage.used()))
    }

    fn is_beside_log(&self) -> bool {
        true
    }
}

pub struct Node {
    pub played: Rc<Played>,
    pub faults: Arc<Faults>,
    worker: BackupWorker<Rc<Played>>,
}

impl Node {
    pub fn failure(&self) -> String {
        self.played.report.borrow().failure.clone()
    }

    pub fn change(&self, change: impl FnOnce(&mut View)) {
        change(&mut self.played.view.borrow_mut())
    }

    pub fn listing(&self) -> Listing {
        Listing::clone(self.played.report.borrow().listing.as_ref().unwrap())
    }

    /// A round in which the cluster logs nothing.
    pub fn idle(&mut self) {
        assert!(self.worker.round().is_some());
    }

    pub fn forks(&self) -> u32 {
        self.played.forks.get()
    }
}

impl Stage {
    pub fn new() -> Rc<Stage> {
        let (home, (log, seconds, paused, clock_error, capacity)) =
            (tempfile::tempdir().unwrap(), Default::default());
        std::fs::create_dir(home.path().join("backups")).unwrap();
        let (word, verdict) = (Cell::new("write"), RefCell::new(Ok(())));
        Rc::new(Stage { home, log, seconds, paused, clock_error, capacity, word, verdict })
    }

    /// A new process of node `id`, with an interval of 20 s and a retention of 40 s.
    pub fn start(self: &Rc<Self>, id: u64) -> Node {
        let place = Place { directory: "backups".into(), cluster_id: CLUSTER.into(), history: 1, node: id };
        let view =
            View { place, interval_secs: 20, retention_secs: 40, rank: id as u32 - 1, ..View::default() };
        let (report, outcomes, forks, suspect_files) = Default::default();
        let (stage, view, faults) = (self.clone(), view.into(), Faults::none());
        let played =
            Rc::new(Played { stage, view, report, outcomes, forks, suspect_files, faults: faults.clone() });
        let worker = BackupWorker::new(played.clone(), self.home.path().into());
        Node { played, faults, worker }
    }

    pub fn last(&self) -> u64 {
        self.log.borrow().len() as u64
    }

    pub fn time(&self) -> Second {
        START + self.seconds.get()
    }

    pub fn pass(&self, seconds: u32, nodes: &mut [&mut Node]) {
        for _ in 0..seconds {
            self.seconds.set(self.seconds.get() + 1);
            let index = self.last() + 1;
            let write = Entry::new(index + 1, 1, Kind::Normal, format!("{} {index}", self.word.get()).into());
            self.log.borrow_mut().extend(entries(index, &self.time().to_string()).into_iter().chain([write]));
            nodes.iter_mut().for_each(|node| assert!(node.worker.round().is_some()));
        }
    }

    pub fn directory(&self) -> PathBuf {
        self.home.path().join("backups")
    }

    pub fn files(&self, end: &str) -> Vec<PathBuf> {
        files(&files(&self.directory(), "-00000001")[0], end)
    }

    /// The size and the path of each file in the folder of backups. A test compares two lists to detect a write.
    pub fn sizes(&self) -> Vec<(u64, PathBuf)> {
        self.files("").into_iter().map(|path| (path.metadata().unwrap().len(), path)).collect()
    }

    /// The room that the files take.
    pub fn used(&self) -> u64 {
        self.files("").iter().map(|path| path.metadata().unwrap().len().next_multiple_of(4096)).sum()
    }

    pub fn catalog(&self) -> Catalog {
        Catalog::read(&self.directory(), CLUSTER).unwrap()
    }

    /// The times of the backups, from the start of the story.
    pub fn backups(&self) -> Vec<Second> {
        self.catalog().backups().map(|backup| backup.time - START).collect()
    }

    /// The covered times. Each of them is rebuilt, and compared with the log.
    pub fn covered(&self) -> Vec<(Second, Second)> {
        let catalog = self.catalog();
        for time in catalog.spans().iter().flat_map(|span| span.from..=span.to) {
            let past = catalog.at(Moment::Time(time)).unwrap();
            let expected = &self.log.borrow()[past.backup.index as usize..2 * (time - START - 1) as usize];
            assert_eq!(past.entries.map(Result::unwrap).collect::<Vec<_>>(), expected, "{time}");
        }
        catalog.spans().iter().map(|span| (span.from - START, span.to - START)).collect()
    }
}
