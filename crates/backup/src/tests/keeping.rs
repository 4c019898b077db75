//! Stories of the backup thread.

use super::stage::{Node, START, Stage};
use super::*;
use crate::clock::Second;
use crate::names::Name;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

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
    assert_eq!((stage.files(".entries").len(), node.forks(), node.failure()), (51, 6, String::new()));
    assert!(foreign.exists() && kept.iter().all(|path| path.exists()));
    let report = node.played.report.borrow();
    assert_eq!((report.last_time, report.saved), (1100, Some(220)));
    assert_eq!(report.listing.as_ref().unwrap().covered_time, 1110);
}

#[test]
fn entries_count_as_saved_only_when_the_name_of_their_file_is_durable() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    stage.pass(5, &mut [&mut node]);
    node.faults.cannot_sync_names.store(true, SeqCst);
    stage.pass(3, &mut [&mut node]);
    assert!(node.failure().starts_with("cannot sync"), "{}", node.failure());
    assert_eq!(node.played.report.borrow().saved, Some(10));
    node.faults.cannot_sync_names.store(false, SeqCst);
    stage.pass(1, &mut [&mut node]);
    assert_eq!((node.played.report.borrow().saved, node.failure()), (Some(18), String::new()));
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
    assert_eq!(([&one, &two, &three].map(Node::forks), stage.files(".entries").len()), ([2, 0, 0], 24));
    stage.pass(25, &mut [&mut three, &mut two]);
    assert_eq!(([&two, &three].map(Node::forks), stage.files(".entries").len()), ([1, 0], 44));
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
    node.change(|view| (view.asked, view.blocker) = (Some(8), Some("no leader")));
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
fn folder_of_an_idle_node_that_ends_with_a_gap_and_a_dump_is_not_taken_for_an_interrupted_copy() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    stage.pass(6, &mut [&mut node]);
    stage.pass(3, &mut []);
    node.change(|view| view.base = stage.last());
    (0..2).for_each(|_| node.idle());
    assert_eq!(stage.catalog().backups().last().unwrap().index, stage.last());
    let end = || stage.catalog().folders[0].checked_end().ok();
    assert_eq!((node.listing().gaps.len(), end()), (1, Some(stage.last())));

    // A copy in the order of names gets the note after all files of entries.
    let note = stage.files(&format!("resumed-{}.note", stage.last())).pop().unwrap();
    assert!(stage.files(".entries").iter().all(|file| *file < note));
    std::fs::remove_file(&note).unwrap();
    assert_eq!(end(), None);

    node.idle();
    assert!(note.exists());
    stage.pass(6, &mut [&mut node]);
    assert_eq!((note.exists(), end()), (false, Some(stage.last())));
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
    let mut failures = Vec::new();
    for _ in 0..90 {
        stage.pass(1, &mut [&mut node]);
        assert!(node.failure().contains("no storage space"), "{}", node.failure());
        failures.push(node.failure());
    }
    failures.dedup();
    assert_eq!(failures.len(), 1, "each new text is logged: {failures:?}");
    assert_eq!((stage.backups(), stage.files(".tmp"), node.forks()), (vec![1], vec![], 10));
    assert_eq!(node.played.report.borrow().saved, Some(20));
    node.faults.is_full.store(false, SeqCst);
    stage.pass(15, &mut [&mut node]);
    assert_eq!((stage.covered(), node.failure()), (vec![(2, 115)], String::new()));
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
    assert!(node.failure().contains(".tmp is damaged"), "{}", node.failure());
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
fn no_backup_expires_in_favour_of_one_that_the_loader_has_not_read() {
    use redisraft_storage::snapshot::NotLoaded::{Refused, Unchecked};
    for (verdict, is_damage) in [(Refused("key k".into()), true), (Unchecked("no memory".into()), false)] {
        let stage = Stage::new();
        *stage.verdict.borrow_mut() = Err(verdict);
        let mut node = stage.start(1);
        stage.pass(90, &mut [&mut node]);
        assert_eq!(stage.backups()[0], 1);
        assert_eq!(node.listing().unusable.is_empty(), !is_damage);
        assert_eq!(node.failure().contains("no memory"), !is_damage, "{}", node.failure());
    }
}

#[test]
fn suspect_backup_that_is_damaged_is_unusable_until_it_is_replaced() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    stage.pass(25, &mut [&mut node]);
    let dumps = stage.files(".rdb");
    flip(&dumps[0], 12);
    node.played.suspect_files.replace(dumps.clone());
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
    flip(&damaged[1], 130);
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
    let before = stage.sizes();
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
    assert_eq!((stage.sizes(), node.forks()), (before, 0));
}

#[test]
fn a_folder_is_foreign_only_if_it_stays_ahead_for_a_minute_in_which_the_node_hears_its_leader() {
    let stage = Stage::new();
    stage.pass(50, &mut [&mut stage.start(1)]);
    // The second node shares the folder, and has not heard of the last entries.
    stage.log.borrow_mut().truncate(90);
    let before = stage.sizes();
    let mut node = stage.start(2);
    let mut failure_after = |seconds, is_leader_exempt| {
        stage.paused.set(stage.paused.get() + Duration::from_secs(seconds));
        node.change(|view| view.is_leader_exempt = is_leader_exempt);
        node.idle();
        node.failure()
    };
    assert_eq!(failure_after(1, false), "");
    assert_eq!(failure_after(3600, false), "", "the process has stood still");
    (0..60).for_each(|_| assert_eq!(failure_after(1, true), "", "the leader has announced a fork"));
    // The pause has counted as 10 s, and the fork not at all. So 50 s of the minute are left.
    (0..49).for_each(|_| assert_eq!(failure_after(1, false), ""));
    assert!(failure_after(1, false).contains("has an entry 100 that this cluster does not have"));
    assert_eq!((stage.sizes(), node.forks()), (before, 0), "the node has not touched the folder meanwhile");
}

#[test]
fn backups_move_to_a_directory_that_replaces_the_opened_one() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    stage.pass(3, &mut [&mut node]);
    // The new directory has files of the same names, which are cut.
    let (names, former) = (stage.files(""), stage.home.path().join("former"));
    std::fs::rename(stage.directory(), &former).unwrap();
    std::fs::create_dir_all(names[0].parent().unwrap()).unwrap();
    names.iter().for_each(|path| std::fs::write(path, "").unwrap());
    stage.pass(3, &mut [&mut node]);
    assert_eq!((stage.backups(), stage.covered(), node.listing().unusable.len()), (vec![4], vec![(5, 6)], 3));
    assert_eq!(Catalog::read(&former, CLUSTER).unwrap().entries(), [2..=6]);
}

#[test]
fn shorter_retention_of_a_restarted_node_waits_for_three_days() {
    let stage = Stage::new();
    let start = |retention_secs| {
        let node = stage.start(1);
        node.change(|view| view.retention_secs = retention_secs);
        node
    };
    stage.pass(105, &mut [&mut start(1 << 20)]);
    let mut node = start(20);
    stage.pass(5, &mut [&mut node]);
    assert_eq!(stage.backups(), [1, 20, 40, 60, 80, 100]);
    stage.clock_error.set(3 * 86_400);
    stage.pass(2, &mut [&mut node]);
    assert_eq!((stage.backups().len(), stage.files(".note").len()), (2, 1));
}

#[test]
fn retention_that_is_set_at_run_time_counts_once_no_node_of_the_folder_has_a_longer_one() {
    let stage = Stage::new();
    let [mut one, mut two] = [1, 2].map(|id| stage.start(id));
    [&one, &two].iter().for_each(|node| node.change(|view| view.retention_secs = 1 << 20));
    stage.pass(105, &mut [&mut one, &mut two]);
    one.change(|view| view.retention_secs = 20);
    wait(&stage, 600, &mut [&mut one, &mut two]);
    assert_eq!(stage.backups()[0], 1);
    two.change(|view| view.retention_secs = 20);
    wait(&stage, 600, &mut [&mut one, &mut two]);
    assert!(stage.backups()[0] > 100);
}

/// Lets the nodes see their settings, and then so many seconds pass.
fn wait(stage: &Stage, seconds: Second, nodes: &mut [&mut Node]) {
    stage.pass(1, nodes);
    stage.seconds.set(stage.seconds.get() + seconds - 1);
    stage.pass(1, nodes);
}

#[test]
fn shorter_retention_that_is_set_at_run_time_can_be_taken_back_for_ten_minutes() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    node.change(|view| view.retention_secs = 1 << 20);
    stage.pass(105, &mut [&mut node]);
    // Each new value has its own ten minutes.
    for (retention_secs, seconds) in [(20, 599), (1 << 20, 5000), (20, 300), (40, 599)] {
        node.change(|view| view.retention_secs = retention_secs);
        wait(&stage, seconds, &mut [&mut node]);
        assert_eq!(stage.backups()[0], 1, "{retention_secs} s");
    }
    stage.pass(1, &mut [&mut node]);
    assert!(stage.backups()[0] > 1);
}

#[test]
fn longer_retention_waits_too_if_it_is_shorter_than_the_one_before_a_restart() {
    let stage = Stage::new();
    let start = |retention_secs| {
        let node = stage.start(1);
        node.change(|view| view.retention_secs = retention_secs);
        node
    };
    stage.pass(105, &mut [&mut start(1 << 20)]);
    let mut node = start(20);
    stage.pass(1, &mut [&mut node]);
    node.change(|view| view.retention_secs = 40);
    wait(&stage, 599, &mut [&mut node]);
    assert_eq!(stage.backups()[0], 1);
    stage.pass(1, &mut [&mut node]);
    assert!(stage.backups()[0] > 1);
}

#[test]
fn an_idle_node_finds_emptied_files_of_entries_after_its_next_backup() {
    let stage = Stage::new();
    let mut node = stage.start(1);
    stage.pass(25, &mut [&mut node]);
    stage.files(".entries").iter().rev().take(3).for_each(|file| std::fs::write(file, "").unwrap());
    node.change(|view| view.base = stage.last());
    let last_entry = || stage.catalog().folders[0].last_entry().ok();
    assert_eq!(last_entry(), None);
    for _ in 0..25 {
        stage.seconds.set(stage.seconds.get() + 1);
        node.idle();
    }
    assert_eq!((last_entry(), node.listing().unusable.len()), (Some(stage.last()), 3));
}

#[test]
fn an_idle_node_ends_the_gap_of_a_newest_file_whose_entries_are_all_saved() {
    let damages: [fn(&mut Vec<u8>); 3] = [|bytes| _ = bytes.pop(), Vec::clear, |bytes| bytes[3] ^= 1];
    for damage in damages {
        let stage = Stage::new();
        stage.pass(20, &mut [&mut stage.start(1)]);
        assert_eq!(stage.catalog().backups().last().unwrap().index, stage.last());
        let newest = stage.files(".entries").pop().unwrap();
        let mut bytes = std::fs::read(&newest).unwrap();
        damage(&mut bytes);
        std::fs::write(&newest, bytes).unwrap();
        let (mut node, last_entry) = (stage.start(1), || stage.catalog().folders[0].last_entry().ok());
        node.change(|view| (view.base, view.blocker) = (stage.last(), Some("no leader")));
        node.idle();
        assert_eq!(last_entry(), None, "the node cannot know that there is no later entry");
        node.change(|view| view.blocker = None);
        node.idle();
        assert_eq!((last_entry(), node.listing().unusable.len()), (Some(stage.last()), 1));
        std::fs::remove_file(&newest).unwrap();
        node.idle();
        let notes = stage.files(".note");
        let notes: Vec<_> = notes.iter().map(|path| Name::of(path)).collect();
        assert!(matches!(notes[..], [Some(Name::Resumed { .. }), Some(Name::Retention(_))]), "{notes:?}");
    }
}

#[test]
fn node_that_takes_a_backup_first_saves_the_entries_up_to_it() {
    let stage = Stage::new();
    stage.pass(5, &mut [&mut stage.start(1)]);
    // This node would leave the entries to the first one for some seconds.
    let mut node = stage.start(2);
    node.change(|view| view.asked = Some(1));
    stage.pass(1, &mut [&mut node]);
    assert_eq!((stage.backups(), node.listing().entries), (vec![1, 6], vec![(2, 12)]));
}
