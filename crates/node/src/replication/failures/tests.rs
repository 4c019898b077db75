//! The rules of [`Failures`], on a log that the test writes. The simulator and the server tests have whole clusters.

use super::*;
use redisraft_model::dataset::rollback::{Key, Unread};
use redisraft_model::effects::keys;
use redisraft_model::records::timestamp::sample::entry;

const SECOND_US: u64 = 1_000_000;
const CORRECTION: &str = "0 dump ABSTTL REPLACE ABSTTL";

struct Follower {
    failures: Failures,
    log: Vec<Vec<u8>>,
    now_us: u64,
    leader: Leader,
    voters: Voters,
    skips: bool,
}

impl Follower {
    fn new(notes: Vec<Note>) -> Follower {
        let (leader, voters) = (Leader::Other(2), Voters::Sound(2));
        Follower { failures: Failures::new(notes), log: Vec::new(), now_us: 0, leader, voters, skips: false }
    }

    /// The server executes an entry. With a `cause` all its commands fail.
    fn execute(&mut self, payload: Vec<u8>, cause: Option<Cause>) -> Vec<Effect> {
        let (index, last) = (self.log.len() as u64 + 1, payload.len() as u32);
        self.failures.on_entry(index, &payload);
        self.failures.fed(index);
        self.log.push(payload);
        let failure = cause.map(|cause| Failure { span: Span { index, first: 0, last }, cause });
        self.failures.on_executed(index, failure.into_iter().collect());
        self.turn()
    }

    fn run(&mut self, commands: &str) -> Vec<Effect> {
        self.execute(entry(commands), None)
    }

    fn fail(&mut self, commands: &str) -> Vec<Effect> {
        self.execute(entry(commands), Some(Cause::Error))
    }

    fn wait(&mut self, time_us: u64) -> Vec<Effect> {
        self.now_us += time_us;
        self.turn()
    }

    fn turn(&mut self) -> Vec<Effect> {
        keys::learn_line("m.set 1:0,1,0");
        let (log, last) = (&self.log, self.log.len() as u64);
        self.failures.turn(&View {
            now_us: self.now_us,
            leader: self.leader,
            voters: self.voters,
            commit: Some(last),
            last,
            snapshot: 0,
            applied: 0,
            is_joining: false,
            skips: self.skips,
            is_of_another_module: &|name| name.starts_with(b"M."),
            bytes_at: &|index| log[index as usize - 1].len() as u64,
            read: &|index| Read::Commands(log[index as usize - 1].clone().into()),
        })
    }

    fn lead(&mut self, voters: Voters) -> Vec<Effect> {
        (self.leader, self.voters) = (Leader::ThisNode { term: 2, serves: false }, voters);
        self.turn()
    }
}

fn keys(names: &str) -> Vec<Key> {
    names.split(' ').map(|name| Key { database: 0, name: name.into() }).collect()
}

fn asks(names: &str) -> [Effect; 1] {
    [Effect::Send(2, FailureFrame::Keys { keys: keys(names) })]
}

fn asks_for_snapshot(through: Index) -> [Effect; 1] {
    [Effect::Send(2, FailureFrame::Snapshot { through })]
}

#[test]
fn doubt_spreads_to_dependent_keys_and_ends_when_the_log_has_replaced_them_all() {
    let mut node = Follower::new(Vec::new());
    assert_eq!(node.fail("RENAME a b"), asks("a b"));
    assert!(node.failures.abstains() && node.failures.trouble().contains("RENAME (entry 1)"));
    assert_eq!(node.run("COPY b c;INCR other;M.SET other 1"), []);
    let asked = node.run(&format!("DEL a;RESTORE b {CORRECTION}"));
    assert!(matches!(&asked[..], [Effect::Send(2, FailureFrame::Keys { keys })] if keys[0].name == b"c"));
    assert_eq!((node.failures.take_settled(), node.run("SET c 1")), (None, Vec::new()));
    assert_eq!((node.failures.take_settled(), node.failures.trouble()), (Some(1), ""));
    assert!(!node.failures.is_in_doubt() && !node.failures.abstains());

    let mended = || FailureFrame::Mended { commands: "rename".into() };
    assert_eq!(
        [node.turn(), node.wait(SECOND_US)],
        [[Effect::Send(2, mended())], [Effect::Send(2, mended())]]
    );
    node.execute(Record::Mended { commands: "rename".into() }.encode(), None);
    assert!(node.wait(SECOND_US).is_empty() && node.failures.is_idle());
}

#[test]
fn a_snapshot_is_needed_wherever_the_keys_cannot_be_followed() {
    assert_eq!(Follower::new(Vec::new()).fail("M.SET a 1"), asks("a"));
    for failed in
        ["M.OTHER a", "SWAPDB 0 1", "FLUSHALL", &format!("RESTORE a {CORRECTION}"), "SET __raft_slots__ 1"]
    {
        assert_eq!(Follower::new(Vec::new()).fail(failed), asks_for_snapshot(1), "{failed}");
    }
    let steps: [fn(&mut Follower); 3] = [
        |node| drop(node.run("SORT a STORE b")),
        |node| node.failures.on_frame(2, FailureFrame::Refused { reason: "it is long".into() }),
        |node| (0..MAX_ASKS).for_each(|_| drop(node.wait(SECOND_US))),
    ];
    for step in steps {
        let mut node = Follower::new(Vec::new());
        node.fail("INCR a");
        step(&mut node);
        node.run("SET a 1");
        assert_eq!(node.wait(SECOND_US), asks_for_snapshot(1));
        assert!(node.failures.wants_snapshot(1) && !node.failures.wants_snapshot(0));
    }
}

#[test]
fn a_leader_of_the_last_release_is_asked_for_a_snapshot_unless_another_module_has_failed() {
    let mut node = Follower { leader: Leader::OfEarlierRelease(2), ..Follower::new(Vec::new()) };
    assert_eq!((node.fail("MULTI;M.SET a 1;EXEC"), node.failures.take_settled()), (Vec::new(), Some(1)));
    assert_eq!(node.fail("INCR a"), [Effect::Renew(2, ComparisonFrame::Renew { through: 2 })]);
}

#[test]
fn a_node_that_has_crashed_abstains_and_asks_before_its_server_gets_there() {
    let mut node = Follower::new(vec![Note::Crash(Span::of_command(7, 0))]);
    assert_eq!(node.turn(), asks_for_snapshot(7));
    assert!(node.failures.abstains());
}

#[test]
fn a_node_in_doubt_stands_only_when_nobody_else_is_sound_or_gets_elected() {
    for (voters, leader, waits_us) in [
        (Voters::Troubled, Leader::Unknown, 0),
        (Voters::Silent, Leader::Other(2), GRACE_US),
        (Voters::Sound(3), Leader::Unknown, GRACE_US),
    ] {
        let mut node = Follower { voters, leader, ..Follower::new(Vec::new()) };
        node.fail("INCR a");
        node.wait(waits_us.saturating_sub(1));
        assert_eq!(node.failures.abstains(), waits_us > 0, "{voters:?}");
        node.wait(1);
        assert!(!node.failures.abstains(), "{voters:?}");
    }
}

#[test]
fn a_leader_declares_a_loss_only_when_no_voter_can_have_the_keys() {
    let mut node = Follower::new(Vec::new());
    node.fail("RENAME a b");
    assert_eq!(node.lead(Voters::Sound(3)), [Effect::HandOver(3)]);
    assert_eq!((node.lead(Voters::Silent), node.wait(GRACE_US - 1)), (Vec::new(), Vec::new()));
    let text = "no node could execute RENAME (entry 1), so writes may be missing in key 'a' of database 0, key 'b' of \
                database 0";
    let loss = Loss { number: 2, text: text.into() };
    assert_eq!((node.wait(1), node.turn()), (vec![Effect::Log(Record::Lost(loss.clone()))], Vec::new()));
    assert!(node.failures.is_in_doubt(), "the loss is not committed");
    let record = Record::Lost(loss.clone()).encode();
    assert_eq!(node.execute(record.clone(), Some(Cause::Skipped)), [Effect::Note(Note::Loss(loss.clone()))]);
    assert_eq!(node.failures.take_settled(), Some(2));

    // A node that has executed everything must load that leader's dataset too.
    let mut other = Follower::new(vec![Note::Loss(loss.clone())]);
    other.run("RENAME a b");
    assert_eq!(other.execute(record, Some(Cause::Skipped)), asks_for_snapshot(2));
    assert!(other.failures.acknowledge(1).is_err() && other.failures.acknowledge(2).is_ok());
    node.failures.on_losses(&other.failures.status().losses);
    assert_eq!(
        (node.turn(), &node.failures.status().losses.open),
        (vec![Effect::Note(Note::Acknowledged(2))], &vec![])
    );
}

#[test]
fn a_server_that_lacks_something_is_left_out_and_loses_nothing_unless_it_is_told_to() {
    let mut node = Follower::new(Vec::new());
    assert_eq!(node.execute(entry("NEWER a"), Some(Cause::NoCommand)), asks_for_snapshot(1));
    node.failures.dataset_dropped();
    assert_eq!(node.execute(entry("NEWER a"), Some(Cause::NoCommand)), [Effect::StopFeed]);
    assert!(
        node.wait(SECOND_US).is_empty() && node.failures.trouble().contains("NEWER (entry 2), as it lacks")
    );
    for skips in [false, true] {
        let mut node = Follower { leader: Leader::Unknown, skips, ..Follower::new(Vec::new()) };
        node.execute(entry("NEWER a"), Some(Cause::NoCommand));
        let effects = node.lead(Voters::Troubled);
        assert!(matches!(
            (skips, &effects[..]),
            (false, [Effect::StopFeed]) | (true, [Effect::Log(Record::Lost(_))])
        ));
    }
}

fn leader_view(now_us: u64, last: Index) -> answering::View {
    answering::View { now_us, epoch: Some(1), are_alike: true, last, snapshot: 0 }
}

#[test]
fn a_leader_logs_the_same_keys_once_for_all_and_rests_after_large_values() {
    let mut leader = Answering::default();
    let logs = [Effect::Tell(ToMain::LogStates { epoch: 1, keys: keys("a") })];
    [2, 3].into_iter().for_each(|id| leader.on_keys(id, keys("a")));
    assert_eq!(leader.turn(&leader_view(0, 5)), logs);
    assert!(leader.on_logged(1, Ok(4 << 20), 0).is_empty() && leader.is_idle());
    leader.on_keys(2, keys("a"));
    assert_eq!(
        (leader.turn(&leader_view(SECOND_US, 5)), leader.turn(&leader_view(2 * SECOND_US, 5))),
        (vec![], logs.into())
    );
    let refusal = |reason: &str| [Effect::Send(2, FailureFrame::Refused { reason: reason.into() })];
    assert_eq!(leader.on_logged(1, Err(Unread::Refused("it is long".into())), 0), refusal("it is long"));
    leader.on_keys(2, keys("a"));
    let mixed = answering::View { are_alike: false, ..leader_view(9 * SECOND_US, 5) };
    assert_eq!(leader.turn(&mixed), refusal("the members run different releases"));
}

#[test]
fn a_failure_that_recurs_gets_ever_fewer_snapshots() {
    let mut leader = Answering::default();
    let mut has_gap = |second: &u64| {
        leader.on_renewal(2, *second);
        leader.turn(&leader_view(second * SECOND_US, *second)) == [Effect::Log(Record::Gap)]
    };
    assert_eq!((1..=86_400).filter(&mut has_gap).count(), 45);
    assert_eq!((200_000..200_004).filter(&mut has_gap).count(), 3, "a quiet time ends the pauses");
    leader.on_renewal(2, 5);
    assert_eq!(leader.turn(&leader_view(0, 200_004)), [Effect::Snapshot]);
    leader.on_renewal(2, 5);
    assert_eq!(leader.turn(&answering::View { snapshot: 5, ..leader_view(0, 200_004) }), [Effect::Offer(2)]);
}
