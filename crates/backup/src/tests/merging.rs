//! Files of entries as a tool that copies them sees them.

use super::stage::{Node, START, Stage};
use super::*;
use crate::merge::{MOST_WAITING, OVERLAP};
use std::collections::BTreeMap;
use std::rc::Rc;

/// A node whose first merge has just happened, and the merged file.
fn after_a_merge() -> (Rc<Stage>, Node, PathBuf) {
    let stage = Stage::new();
    let mut node = stage.start(1);
    node.change(|view| (view.interval_secs, view.retention_secs) = (1 << 20, 1 << 20));
    stage.pass(MOST_WAITING as u32 + 2, &mut [&mut node]);
    let merged = stage.files(".entries").into_iter().max_by_key(|path| path.metadata().unwrap().len());
    assert_eq!(stage.files(".entries").len(), MOST_WAITING + 2);
    (stage, node, merged.unwrap())
}

/// Moves the monotonic clock alone.
fn pass_the_overlap(stage: &Stage, node: &mut Node) {
    stage.paused.set(OVERLAP);
    stage.pass(2, &mut [node]);
}

#[test]
fn saved_entries_are_in_complete_files_that_never_change() {
    let stage = Stage::new();
    let (mut node, mut seen) = (stage.start(1), BTreeMap::new());
    for _ in 0..30 {
        stage.pass(1, &mut [&mut node]);
        for path in stage.files("") {
            let bytes = std::fs::read(&path).unwrap();
            assert!(*seen.entry(path.clone()).or_insert(bytes.clone()) == bytes, "{path:?}");
        }
        assert_eq!(stage.catalog().folders[0].open_files().count(), 0);
        assert_eq!(node.played.report.borrow().saved, Some(stage.last()));
    }
}

#[test]
fn short_files_are_merged_and_a_slow_reader_goes_on_in_the_merged_one() {
    let (stage, mut node, merged) = after_a_merge();
    let (spans, bytes) = (stage.catalog().spans(), std::fs::read(&merged).unwrap());
    std::fs::remove_file(&merged).unwrap();
    let slow = stage.catalog().at(Moment::Entry(stage.last())).unwrap();
    std::fs::write(&merged, bytes).unwrap();
    stage.pass(1, &mut [&mut node]);
    pass_the_overlap(&stage, &mut node);
    assert_eq!(stage.files(".entries").len(), 5);
    assert_eq!(stage.catalog().spans(), [Span { to: stage.time(), ..spans[0] }]);
    assert_eq!(stage.catalog().at(Moment::Time(START + 300)).unwrap().index, 598);
    let read: Vec<Entry> = slow.entries.map(Result::unwrap).collect();
    assert_eq!(read, stage.log.borrow()[2..slow.index as usize]);
}

#[test]
fn short_files_stay_if_the_merged_one_has_rotted() {
    let (stage, mut node, merged) = after_a_merge();
    flip(&merged, 5000);
    node.change(|view| view.base = stage.last());
    pass_the_overlap(&stage, &mut node);
    let past = stage.catalog().at(Moment::Entry(stage.last())).unwrap();
    assert_eq!(past.entries.map(Result::unwrap).collect::<Vec<_>>(), stage.log.borrow()[2..]);
    assert_eq!(node.listing().unusable.len(), 1);
}

#[test]
fn damaged_short_file_is_noted_and_stops_no_merge() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    node.change(|view| (view.interval_secs, view.retention_secs) = (1 << 20, 1 << 20));
    stage.pass(10, &mut [&mut node]);
    let damaged = stage.files(".entries").remove(3);
    flip(&damaged, 130);
    stage.pass(MOST_WAITING as u32 + 5, &mut [&mut node]);
    assert_eq!(stage.files(".damaged"), [damaged.with_extension("entries.damaged")]);
    pass_the_overlap(&stage, &mut node);
    assert!(stage.files(".entries").len() < 30 && node.listing().gaps.is_empty());
}
