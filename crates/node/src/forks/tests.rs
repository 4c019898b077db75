//! Tests of turns and announcements. Several nodes' components exchange their frames through a list.

use super::turns::{MAX_UNANSWERED, REPEAT_US, TURN_US, WISH_US};
use super::*;
use proptest::prelude::*;
use std::sync::mpsc::{Receiver, TryRecvError, channel};

const TIMEOUT_US: u64 = 400_000;
/// The page tables of 50 GB.
const LARGE_BYTES: u64 = 100_000_000;

struct Member {
    forks: Forks,
    sequence: Option<Index>,
    has_child: bool,
    is_up: bool,
    is_paused: bool,
    is_urgent: bool,
    is_handing_over: bool,
    /// The effects other than frames.
    announced_pauses: Vec<Effect>,
}

/// Nodes 0, 1 and 2.
struct Trio {
    now_us: u64,
    nodes: Vec<Member>,
    frames: Vec<(usize, usize, ForkFrame)>,
    /// All frames to this node are lost.
    deaf: Option<usize>,
}

fn waits(thread: &Receiver<()>) -> bool {
    thread.try_recv() == Err(TryRecvError::Empty)
}

impl Trio {
    fn new() -> Trio {
        let member = |seed| Member {
            forks: Forks::new(seed),
            sequence: None,
            has_child: false,
            is_up: true,
            is_paused: false,
            is_urgent: false,
            is_handing_over: false,
            announced_pauses: Vec::new(),
        };
        Trio { now_us: 1, nodes: [u64::MAX, 0, 1 << 50].map(member).into(), frames: Vec::new(), deaf: None }
    }

    fn view(&self, id: usize) -> View {
        let peer =
            |(id, it): (usize, &Member)| Peer { id: id as u64, is_up: it.is_up, is_paused: it.is_paused };
        let Member { has_child, is_urgent, is_handing_over, .. } = self.nodes[id];
        View {
            id: id as u64,
            now_us: self.now_us,
            election_timeout_us: TIMEOUT_US,
            peers: self.nodes.iter().enumerate().filter(|(other, _)| *other != id).map(peer).collect(),
            has_child,
            is_urgent,
            is_handing_over,
        }
    }

    /// The node forks as soon as it may.
    fn turn(&mut self, id: usize) {
        let (view, node) = (self.view(id), &mut self.nodes[id]);
        if let Some(sequence) = node.sequence.filter(|_| !node.has_child) {
            node.forks.want(sequence, self.now_us);
        }
        if self.now_us >= node.forks.due_us(node.has_child) {
            node.forks.turn(&view);
        }
        for effect in node.forks.take_effects() {
            match effect {
                Effect::Send(to, frame) => self.frames.push((id, to as usize, frame)),
                other => node.announced_pauses.push(other),
            }
        }
        if node.forks.has_turn() && node.sequence.take().is_some() {
            node.has_child = true;
            self.turn(id);
        }
    }

    fn deliver(&mut self, (from, to, frame): (usize, usize, ForkFrame)) {
        if self.deaf != Some(to) {
            self.nodes[to].forks.receive(from as u64, frame);
            self.turn(to);
        }
    }

    /// Lets time pass, and delivers all frames. Returns the nodes that have a child.
    fn pass(&mut self, us: u64) -> Vec<usize> {
        self.now_us += us;
        (0..3).for_each(|id| self.turn(id));
        while !self.frames.is_empty() {
            let frame = self.frames.remove(0);
            self.deliver(frame);
        }
        self.parents()
    }

    fn parents(&self) -> Vec<usize> {
        (0..3).filter(|id| self.nodes[*id].has_child).collect()
    }

    /// Node 0 has a child, and node 1 has been told to wait.
    fn with_queue() -> Trio {
        let mut trio = Trio::new();
        for id in [0, 1] {
            trio.nodes[id].sequence = Some(5);
            assert_eq!(trio.pass(1), [0]);
        }
        trio
    }

    /// How many periods pass until `id` has a child, if fewer than a hundred do.
    fn periods_until_child(&mut self, id: usize) -> Option<u32> {
        (0..100).find(|_| self.pass(REPEAT_US).contains(&id))
    }

    fn enter_fork(&mut self, page_table_bytes: u64) -> Receiver<()> {
        let (view, (go, thread)) = (self.view(0), channel());
        self.nodes[0].forks.on_forking(&view, page_table_bytes, go);
        self.turn(0);
        thread
    }

    fn leave_fork(&mut self, took_us: u64) {
        let view = self.view(0);
        self.nodes[0].forks.on_forked(&view, took_us);
        self.turn(0);
    }

    fn announced_pauses(&mut self, id: usize) -> Vec<Effect> {
        std::mem::take(&mut self.nodes[id].announced_pauses)
    }
}

#[test]
fn nodes_fork_one_after_the_other_in_the_order_of_their_sequence_numbers() {
    let mut trio = Trio::new();
    [9, 4, 4].into_iter().enumerate().for_each(|(id, sequence)| trio.nodes[id].sequence = Some(sequence));
    for id in [1, 2, 0] {
        assert_eq!(trio.pass(0), [id], "it need not ask again");
        assert!((0..2 * MAX_UNANSWERED).all(|_| trio.pass(REPEAT_US) == [id]));
        trio.nodes[id].has_child = false;
    }
}

#[test]
fn a_node_that_lets_another_go_first_no_longer_has_its_agreement() {
    let mut trio = Trio::with_queue();
    trio.nodes[2].sequence = Some(1);
    trio.pass(1);
    trio.nodes[0].has_child = false;
    assert_eq!(trio.pass(1), [2]);
}

#[test]
fn an_agreement_to_an_earlier_question_does_not_count() {
    let mut trio = Trio::new();
    trio.nodes[1].sequence = Some(5);
    trio.turn(1);
    let question = trio.frames.remove(0);
    trio.deliver(question);
    let agreement = trio.frames.pop().expect("of node 0, which then wants to go first");
    trio.nodes[0].sequence = Some(1);
    assert_eq!(trio.pass(1), [0]);
    trio.deliver(agreement);
    assert_eq!(trio.pass(1), [0]);
}

proptest! {
    #[test]
    fn late_lost_and_doubled_frames_never_give_two_nodes_a_turn(
        steps in prop::collection::vec((0..10u8, 0..60usize), 0..300),
    ) {
        let mut trio = Trio::new();
        for (step, choice) in steps {
            let (id, at) = (choice % 3, choice % trio.frames.len().max(1));
            match (step, trio.frames.get(at).copied()) {
                (0, _) => trio.nodes[id].sequence = Some(choice as u64 / 3),
                (1, _) => trio.nodes[id].has_child = false,
                (2, Some(frame)) => trio.deliver(frame),
                (3, Some(_)) if choice < 10 => drop(trio.frames.remove(at)),
                (_, Some(frame)) => {
                    trio.frames.remove(at);
                    trio.deliver(frame);
                }
                (_, None) => {}
            }
            trio.turn(id);
            prop_assert!(trio.parents().len() <= 1);
        }
        for _ in 0..4 {
            trio.nodes.iter_mut().for_each(|node| node.has_child = false);
            prop_assert!(trio.pass(REPEAT_US).len() <= 1);
        }
        prop_assert!(trio.nodes.iter().all(|node| node.sequence.is_none()));
    }
}

#[test]
fn a_peer_that_is_down_is_not_waited_for_and_one_that_falls_silent_only_briefly() {
    let mut trio = Trio::new();
    (trio.deaf, trio.nodes[0].is_up, trio.nodes[1].sequence) = (Some(0), false, Some(5));
    assert_eq!(trio.pass(0), [1]);

    let mut trio = Trio::with_queue();
    (trio.deaf, trio.nodes[0].is_up, trio.nodes[0].is_paused) = (Some(0), false, true);
    assert_eq!(trio.periods_until_child(1), None, "its fork may have broken the link");
    trio.nodes[0].is_paused = false;
    assert_eq!(trio.periods_until_child(1), Some(MAX_UNANSWERED - 1));
}

#[test]
fn a_child_that_never_ends_loses_its_turn() {
    let mut trio = Trio::with_queue();
    assert_eq!(trio.pass(TURN_US - REPEAT_US - 1), [0]);
    assert_eq!(trio.pass(REPEAT_US), [0, 1]);
}

#[test]
fn a_peer_that_is_busy_for_ever_is_passed_over() {
    let mut trio = Trio::new();
    (trio.nodes[0].is_handing_over, trio.nodes[1].sequence) = (true, Some(5));
    assert!((0..3).all(|_| trio.pass(TURN_US).is_empty()));
    assert_eq!(trio.pass(TURN_US), [1]);
}

#[test]
fn an_urgent_need_does_not_wait() {
    let mut trio = Trio::with_queue();
    trio.nodes[1].is_urgent = true;
    assert_eq!(trio.pass(REPEAT_US), [0, 1]);
}

#[test]
fn no_turn_begins_during_a_hand_over() {
    for id in [0, 1] {
        let mut trio = Trio::new();
        (trio.nodes[0].is_handing_over, trio.nodes[id].sequence) = (true, Some(5));
        assert_eq!(trio.periods_until_child(id), None);
        trio.nodes[0].is_handing_over = false;
        assert_eq!(trio.periods_until_child(id), Some(0));
    }
}

#[test]
fn a_wish_that_is_not_repeated_holds_nobody_back() {
    let mut trio = Trio::with_queue();
    (trio.nodes[0].has_child, trio.nodes[1].sequence, trio.nodes[2].sequence) = (false, None, Some(9));
    assert!(trio.pass(1).is_empty() && trio.nodes[1].forks.has_turn());
    assert_eq!(trio.pass(WISH_US), [2]);
}

#[test]
fn the_first_slow_fork_waits_until_the_peers_have_noted_it() {
    let mut trio = Trio::new();
    let thread = trio.enter_fork(LARGE_BYTES);
    assert!(waits(&thread));
    trio.pass(0);
    assert!(!waits(&thread));
    trio.leave_fork(2_000_000);
    trio.pass(0);
    for id in 0..3 {
        assert_eq!(trio.announced_pauses(id), [Effect::AnnouncePause(0, 20_200_000), Effect::EndPause(0)]);
    }
}

#[test]
fn a_small_fork_is_announced_only_after_a_slow_one() {
    let mut trio = Trio::new();
    for (took_us, is_announced) in [(1_000, false), (100_000, false), (1_000, true), (1_000, false)] {
        assert_eq!(waits(&trio.enter_fork(LARGE_BYTES / 200)), is_announced);
        trio.leave_fork(took_us);
    }
}

#[test]
fn a_fork_waits_briefly_for_a_silent_peer_and_not_for_a_failed_one() {
    let mut trio = Trio::new();
    trio.deaf = Some(2);
    let thread = trio.enter_fork(LARGE_BYTES);
    for _ in 0..4 {
        assert!(waits(&thread));
        trio.pass(TIMEOUT_US / 8);
    }
    assert!(!waits(&thread));
    trio.leave_fork(1);
    trio.nodes[2].is_up = false;
    let thread = trio.enter_fork(LARGE_BYTES);
    trio.pass(0);
    assert!(!waits(&thread));
}

#[test]
fn the_pause_of_two_threads_ends_with_the_later_fork() {
    let mut trio = Trio::new();
    let threads = [trio.enter_fork(LARGE_BYTES), trio.enter_fork(LARGE_BYTES)];
    assert!(threads.iter().all(waits));
    for is_over in [false, true] {
        trio.leave_fork(1);
        trio.pass(0);
        assert_eq!(trio.announced_pauses(1).contains(&Effect::EndPause(0)), is_over);
    }
}

#[test]
fn late_and_repeated_announcements_change_nothing() {
    let mut trio = Trio::new();
    let pause = |number| ForkFrame::Pause { number, length_us: 9 };
    let resumed = |number| ForkFrame::Resumed { number, took_us: 1 };
    for (frame, effect) in [
        (pause(7), Some(Effect::AnnouncePause(0, 9))),
        (pause(7), None),
        (resumed(6), None),
        (resumed(7), Some(Effect::EndPause(0))),
        (pause(7), None),
        (pause(6), None),
        (pause(u64::MAX / 2), Some(Effect::AnnouncePause(0, 9))), // of the next process
    ] {
        trio.deliver((0, 1, frame));
        assert_eq!(trio.announced_pauses(1).pop(), effect, "{frame:?}");
    }
}
