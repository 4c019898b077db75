//! The node's side of backups. Each test plays the backup thread.

use super::*;
use crate::frames::{ForkFrame, MembershipFrame, NodeMetadata};
use redisraft_model::bridge::Answer;
use redisraft_model::bridge::backups::{BackupRequest, Report, View};
use redisraft_model::status::backups::BackupMetadata;
use std::sync::mpsc::{TryRecvError, channel};

fn leader_with_backups() -> Driven {
    let mut leader = Driven::leader_of_three();
    let settings = Settings { backup_dir: "backups".into(), log_max_file_bytes: 4096, ..settings() };
    leader.node.on_settings(&mut leader.world, Arc::new(settings)).unwrap();
    leader.turn();
    leader
}

impl Driven {
    fn look(&mut self, report: Option<Report>) -> View {
        let (reply, replies) = channel();
        self.node.on_backup_request(&mut self.world, BackupRequest::Look(report, reply)).unwrap();
        self.turn();
        replies.try_recv().unwrap()
    }

    fn report(&mut self, report: Report) {
        let place = self.look(None).place;
        self.look(Some(Report { place, ..report }));
    }

    fn commit(&mut self, value: &str, sequence: u64) {
        self.execute(&[&format!("SET k {value}"), &format!("RAFT.MARK 1 {sequence}")]);
        self.persist();
        self.acknowledge(2);
        self.acknowledge(3);
    }

    /// The backup metadata that this node last reported to node 2.
    fn reported_of_backups(&mut self) -> Option<BackupMetadata> {
        let mut told = self.take_sent(|to, frame| match frame {
            Frame::Membership(MembershipFrame::NodeMetadata(metadata)) if to == 2 => Some(metadata.backup),
            _ => None,
        });
        told.pop()
    }
}

#[test]
fn only_committed_entries_are_given_for_backups() {
    let mut leader = leader_with_backups();
    leader.commit("committed", 1);
    leader.execute(&["SET k undecided", "RAFT.MARK 1 2"]);
    leader.persist();
    let (reply, replies) = channel();
    leader.node.on_backup_request(&mut leader.world, BackupRequest::Entries(3..=9, reply)).unwrap();
    assert_eq!(replies.try_recv().unwrap(), [effects(3, 2, "SET k committed")]);
    assert_eq!((leader.look(None).commit, leader.world.last_index()), (3, 4));
}

#[test]
fn the_backup_thread_waits_for_entries_from_a_slow_disk() {
    let mut leader = leader_with_backups();
    leader.commit("old", 1);
    leader.world.reads_slowly = true;
    let (reply, replies) = channel();
    leader.node.on_backup_request(&mut leader.world, BackupRequest::Entries(3..=3, reply)).unwrap();
    leader.turn();
    assert_eq!(replies.try_recv(), Err(TryRecvError::Empty));
    leader.world.reads_slowly = false;
    leader.turn();
    assert_eq!(replies.try_recv().unwrap(), [effects(3, 2, "SET k old")]);
}

#[test]
fn the_log_is_kept_for_backups_but_not_without_bound() {
    let mut leader = leader_with_backups();
    leader.commit("short", 1);
    let needed = |leader: &Driven| leader.node.needed_by_peers(leader.world.now_us);
    assert_eq!(needed(&leader), 0, "the directory has not been read yet");
    leader.report(Report { saved: Some(2), ..Report::default() });
    assert_eq!(needed(&leader), 2);
    leader.commit(&"long".repeat(2100), 2);
    assert_eq!(needed(&leader), 4);
}

#[test]
fn a_backup_disk_that_hangs_is_reported_and_nobody_waits_for_it() {
    let mut leader = leader_with_backups();
    leader.report(Report { last_time: 7, is_busy: true, ..Report::default() });
    let working = BackupMetadata {
        interval_secs: 86_400,
        last_time: 7,
        is_busy: true,
        points: Vec::new(),
        ..BackupMetadata::default()
    };
    assert_eq!(leader.reported_of_backups(), Some(working));
    leader.node.on_back_up(&mut leader.world, 77);
    leader.pass(119);
    assert_eq!((leader.answers(), leader.reported_of_backups()), (vec![], None));
    leader.pass(1);
    let told = leader.reported_of_backups().unwrap();
    assert!(told.failure.contains("has not answered") && !told.is_busy, "{told:?}");
    assert_eq!(leader.answers(), [Answer::Refused(told.failure)]);
    leader.report(Report::default());
    assert_eq!(leader.reported_of_backups().unwrap().failure, "");
}

#[test]
fn a_pause_of_the_whole_process_is_not_taken_for_a_backup_disk_that_hangs() {
    let mut leader = leader_with_backups();
    leader.report(Report::default());
    leader.pass(20);
    leader.world.now_us += 3_600_000_000;
    leader.acknowledge(2);
    leader.acknowledge(3);
    leader.turn();
    // The alarm comes after 120 half seconds without a report. 20 of those have passed before the pause.
    leader.pass(99);
    assert_eq!(leader.node.backups.metadata().failure, "");
    leader.pass(1);
    assert!(leader.node.backups.metadata().failure.contains("has not answered"));
}

#[test]
fn a_follower_tells_its_backup_thread_whether_the_leader_is_paused_by_a_fork() {
    let mut follower = Driven::fed_follower();
    let settings = Settings { backup_dir: "backups".into(), ..settings() };
    follower.node.on_settings(&mut follower.world, Arc::new(settings)).unwrap();
    let pause = ForkFrame::Pause { number: 7, length_us: 20_000_000 };
    follower.deliver(3, Frame::Fork(pause));
    assert!(!follower.look(None).is_leader_exempt, "node 3 does not lead");
    follower.deliver(2, Frame::Fork(pause));
    assert!(follower.look(None).is_leader_exempt);
    follower.deliver(2, Frame::Fork(ForkFrame::Resumed { number: 7, took_us: 2_000_000 }));
    assert!(!follower.look(None).is_leader_exempt);
}

#[test]
fn a_log_that_hangs_is_not_taken_for_the_disk_of_the_backups() {
    let mut leader = leader_with_backups();
    leader.commit("old", 1);
    leader.world.reads_slowly = true;
    leader.pass(120);
    assert!(leader.reported_of_backups().unwrap().failure.starts_with("the disk of raft.backup-dir"));
    let (reply, _replies) = channel();
    leader.node.on_backup_request(&mut leader.world, BackupRequest::Entries(3..=3, reply)).unwrap();
    leader.pass(119);
    assert_eq!(leader.reported_of_backups().unwrap().failure, "");
    leader.pass(1);
    assert!(
        leader.reported_of_backups().unwrap().failure.starts_with("the disk of the log has not answered")
    );
    leader.world.reads_slowly = false;
    leader.pass(2);
    assert_eq!(leader.reported_of_backups().unwrap().failure, "");
}

#[test]
fn a_request_is_answered_by_its_own_backup_or_before_the_role_changes() {
    let mut leader = leader_with_backups();
    leader.node.on_back_up(&mut leader.world, 77);
    leader.report(Report { outcome: Some((76, Ok("earlier".into()))), ..Report::default() });
    assert_eq!((leader.answers(), leader.look(None).asked), (vec![], Some(77)));
    leader.report(Report { outcome: Some((77, Ok("own".into()))), ..Report::default() });
    assert_eq!(leader.answers(), [Answer::Text("OK own".into())]);
    leader.node.on_back_up(&mut leader.world, 77);
    leader.depose();
    assert!(matches!(&leader.answers()[..], [Answer::Refused(text)] if text.ends_with("ask again")));
}

#[test]
fn the_leader_takes_its_backup_last_and_logs_the_time_for_those_of_others() {
    let tell = |leader: &mut Driven, is_busy| {
        let backup = BackupMetadata { interval_secs: 60, is_busy, ..BackupMetadata::default() };
        leader.deliver(
            3,
            Frame::Membership(MembershipFrame::NodeMetadata(NodeMetadata {
                backup,
                ..NodeMetadata::default()
            })),
        );
    };
    let mut leader = leader_with_backups();
    tell(&mut leader, true);
    let view = leader.look(None);
    assert_eq!((view.rank, view.is_peer_busy), (1, true));
    let mut leader = Driven::leader_of_three();
    assert!(!leader.node.needs_timestamps());
    tell(&mut leader, false);
    assert!(leader.node.needs_timestamps());
}
