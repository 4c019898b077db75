//! Tests of the gate, with the test in the place of the server and of the raft thread.

mod deposed;
mod endorsements;
mod outlet;
mod subscribers;

use super::*;
use redisraft_model::bridge::{FINAL_SEQUENCE, ToNode, ToRaft};
use redisraft_model::effects::touched::{Words, name_of};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, Sender, channel};

const EPOCH: Epoch = 3;
const SMALL: Limits = Limits { per_client: 8, held: 10, unread: 20, least: 1, uncommitted: 25 };

struct Bench {
    gate: Gate,
    bridge: Arc<Bridge>,
    offset: u64,
    /// The keys that the effects of the open batch name.
    written: Vec<&'static str>,
    is_leased: bool,
    is_yielding: bool,
    /// What has left, by socket, and how much more the sockets take.
    sent: BTreeMap<Socket, String>,
    room: usize,
}

fn client(socket: Socket) -> Client {
    Client { id: 100 + socket as u64, socket }
}

impl Bench {
    fn new(limits: Limits) -> Bench {
        let bridge = Arc::new(Bridge::new(Box::new(|| {}), Box::new(|| {})));
        bridge.start_epoch(EPOCH);
        let mut gate = Gate::new(bridge.clone(), limits);
        gate.open(EPOCH, 0);
        let (written, sent) = (Vec::new(), BTreeMap::new());
        Bench {
            gate,
            bridge,
            offset: 0,
            written,
            is_leased: false,
            is_yielding: false,
            sent,
            room: usize::MAX,
        }
    }

    /// An effect that no command explains.
    fn change(&mut self, key: &'static str) {
        self.offset += 10;
        self.written.push(key);
    }

    fn set(&mut self, socket: Socket, key: &'static str) {
        self.gate.hold(client(socket), Shows::Anything, &[], || false);
        self.change(key);
    }

    fn get(&mut self, socket: Socket, key: &str) {
        self.gate.hold(client(socket), Shows::Keys, &[name_of(key.as_bytes())], || false);
    }

    fn ping(&mut self, socket: Socket) {
        self.gate.hold(client(socket), Shows::Nothing, &[], || false);
    }

    /// Returns the sequence of the mark and of the read barrier, or 0. The raft thread reads the mark at once.
    fn end_turn(&mut self) -> (u64, u64) {
        let mark = self.gate.end_turn(0, self.offset, None, || self.is_leased);
        if let Some(mark) = mark {
            self.offset += 1;
            self.gate.marked(self.offset);
            let mut words = Words::default();
            words.add(["DEL"].into_iter().chain(self.written.drain(..)).map(str::as_bytes), true);
            self.bridge.touch(mark.sequence, &words);
        }
        self.send();
        let mut messages = Vec::new();
        self.bridge.take_for_raft(&mut messages);
        let barrier = match messages[..] {
            [] => 0,
            [ToRaft::Node(ToNode::ReadBarrier { epoch: EPOCH, sequence })] => sequence,
            _ => panic!("{messages:?}"),
        };
        (mark.map_or(0, |mark| mark.sequence), barrier)
    }

    fn write(&mut self, socket: Socket, text: &str) -> Written {
        let moment = Moment { offset: self.offset, is_yielding: self.is_yielding };
        self.gate.inspect(socket, [text.as_bytes()].into_iter(), moment);
        let written = self.gate.write(socket, [text.as_bytes()].into_iter(), moment, || self.room);
        if written == Written::Pass {
            *self.sent.entry(socket).or_default() += text;
        }
        written
    }

    fn send(&mut self) {
        self.gate.update(0);
        let mut send = |socket, bytes: &[u8]| {
            let count = bytes.len().min(self.room);
            self.room -= count;
            *self.sent.entry(socket).or_default() += std::str::from_utf8(&bytes[..count]).unwrap();
            if count == 0 { Sent::Full } else { Sent::Bytes(count) }
        };
        while let Some(mut parcel) = self.gate.next_parcel() {
            parcel.send(&mut send);
            self.gate.sent(parcel);
        }
    }

    fn commit(&mut self, sequence: u64) {
        self.bridge.release(sequence);
        self.send();
    }

    fn confirm(&mut self, sequence: u64) {
        self.bridge.confirm(sequence);
        self.send();
    }

    /// All that has left since the last call.
    fn left(&mut self) -> String {
        std::mem::take(&mut self.sent).into_values().collect()
    }
}

#[test]
fn each_reply_of_a_connection_waits_for_its_own_batch_and_for_those_before_it() {
    let mut bench = Bench::new(Limits::USUAL);
    bench.set(1, "a");
    let (first, barrier) = bench.end_turn();
    assert_eq!((bench.write(1, "1"), barrier), (Written::Kept(1), 0), "the mark confirms the leadership too");
    bench.gate.begin_turn();
    bench.set(1, "a");
    let (second, _) = bench.end_turn();
    bench.write(1, "2");
    bench.gate.begin_turn();
    bench.ping(1);
    bench.ping(2);
    assert_eq!(bench.end_turn(), (0, 0));
    assert_eq!((bench.write(1, "3"), bench.write(2, "pong")), (Written::Kept(1), Written::Pass));
    assert_eq!(bench.left(), "pong");
    bench.commit(first);
    assert_eq!(bench.left(), "1");
    bench.commit(second);
    assert_eq!((bench.left(), bench.gate.stats().held_bytes), ("23".into(), 0));
}

#[test]
fn a_read_waits_for_a_confirmation_and_for_the_writes_of_its_own_keys() {
    let mut bench = Bench::new(Limits::USUAL);
    bench.set(1, "a");
    bench.get(2, "a");
    bench.get(3, "b");
    bench.get(4, "expires");
    bench.change("expires");
    let (mark, barrier) = bench.end_turn();
    (1..=4).for_each(|socket| assert_eq!(bench.write(socket, &socket.to_string()), Written::Kept(1)));
    bench.confirm(barrier);
    assert_eq!(bench.left(), "3");
    bench.commit(mark);
    assert_eq!(bench.left(), "124");
}

#[test]
fn under_a_lease_a_read_of_other_keys_is_not_kept_at_all() {
    let mut bench = Bench::new(Limits::USUAL);
    bench.is_leased = true;
    bench.set(1, "a");
    bench.get(2, "a");
    bench.get(3, "b");
    assert_eq!(bench.end_turn().1, 0);
    assert_eq!(
        [1, 2, 3].map(|socket| bench.write(socket, "x")),
        [Written::Kept(1), Written::Kept(1), Written::Pass]
    );
}

#[test]
fn a_reply_that_is_produced_late_waits_for_all_that_ran_until_then() {
    let mut bench = Bench::new(Limits::USUAL);
    bench.gate.hold(client(1), Shows::Anything, &[], || false);
    bench.get(2, "list");
    let (_, barrier) = bench.end_turn();
    bench.confirm(barrier);
    bench.gate.begin_turn();
    bench.change("list");
    // The server has answered 2, whose next command is read before that reply is written.
    bench.gate.hold(client(2), Shows::Nothing, &[], || true);
    let (mark, _) = bench.end_turn();
    assert_eq!([1, 2].map(|socket| bench.write(socket, "x")), [Written::Kept(1); 2]);
    bench.commit(mark);
    assert_eq!(bench.left(), "xx");
}

#[test]
fn bytes_that_are_written_while_the_server_may_be_executing_wait_for_the_open_batch() {
    for case in ["in a turn", "yields after the turn", "has written after the turn"] {
        let mut bench = Bench::new(Limits::USUAL);
        bench.gate.listen(client(1), Hears::Anything);
        bench.end_turn();
        assert_eq!(bench.write(1, ""), Written::Pass, "all is committed");
        match case {
            "in a turn" => bench.gate.begin_turn(),
            "yields after the turn" => bench.is_yielding = true,
            _ => bench.offset += 10,
        }
        assert_eq!(bench.write(1, "event"), Written::Kept(5), "{case}");
        assert_eq!(bench.gate.take_needs_turn(), case != "in a turn");
        bench.change("k");
        let (mark, _) = bench.end_turn();
        assert_eq!(bench.left(), "", "{case}");
        bench.commit(mark);
        assert_eq!(bench.left(), "event", "{case}");
    }
}

#[test]
fn a_reply_after_commands_without_replies_waits_for_those() {
    let mut bench = Bench::new(Limits::USUAL);
    bench.set(1, "a");
    bench.end_turn();
    bench.gate.begin_turn();
    bench.ping(1);
    bench.end_turn();
    assert_eq!(bench.write(1, "OK"), Written::Kept(2));
}

#[test]
fn a_lost_leadership_cuts_every_client_whose_reply_could_not_leave() {
    let mut bench = Bench::new(Limits::USUAL);
    let (kept, unwritten, silent, blocked, idle) = (1, 2, 3, 4, 5);
    bench.set(idle, "a");
    let (mark, _) = bench.end_turn();
    bench.write(idle, "done");
    bench.commit(mark);
    bench.gate.begin_turn();
    [kept, unwritten, silent, blocked].into_iter().for_each(|socket| bench.set(socket, "a"));
    bench.end_turn();
    bench.write(kept, "lost");
    let server = |id| (id == client(unwritten).id, id == client(blocked).id);
    let Failed { mut clients, mark } = bench.gate.fail(0, bench.offset, server);
    clients.sort();
    assert_eq!(clients, [kept, unwritten, silent].map(|socket| client(socket).id));
    assert_eq!(mark, Some(Mark { epoch: EPOCH, sequence: FINAL_SEQUENCE, forked: None }));
    bench.send();
    assert_eq!(
        [kept, unwritten, blocked].map(|socket| bench.write(socket, "!")),
        [Written::Shut, Written::Shut, Written::Pass]
    );
    assert_eq!((bench.left(), bench.gate.stats().held_bytes), ("!done".into(), 0));
}

#[test]
fn kept_bytes_are_bounded_and_a_client_at_the_bound_is_not_read() {
    let mut bench = Bench::new(SMALL);
    (1..=3).for_each(|socket| bench.get(socket, "k"));
    let (_, barrier) = bench.end_turn();
    assert_eq!([1, 2, 3].map(|socket| bench.write(socket, "0123456789")), [8, 2, 1].map(Written::Kept));
    assert!(!bench.gate.refuses(1, true));
    assert_eq!(bench.write(1, "89"), Written::Shut);
    assert!(bench.gate.refuses(1, true) && !bench.gate.refuses(2, true));
    assert_eq!(bench.gate.take_changed(), [(client(1).id, true)]);
    // A client that does not read yet must be read from: it may be sending a long pipeline.
    bench.room = 3;
    bench.confirm(barrier);
    assert_eq!(bench.gate.take_changed(), [(client(1).id, false)]);
    assert_eq!(bench.write(1, "89"), Written::Full);
    bench.room = usize::MAX;
    bench.gate.has_room(1);
    bench.send();
    assert_eq!((bench.write(1, "89"), bench.left()), (Written::Pass, "0123456789".into()));
}

/// A client asks for 8 bytes, and reads them if it has `room`. Returns how many the gate has taken.
fn fetch(bench: &mut Bench, socket: Socket, room: usize) -> Written {
    bench.room = room;
    bench.get(socket, "k");
    let (_, barrier) = bench.end_turn();
    let written = bench.write(socket, "01234567");
    bench.confirm(barrier);
    written
}

#[test]
fn clients_that_do_not_read_leave_others_their_room_and_have_a_bound() {
    let mut bench = Bench::new(SMALL);
    assert_eq!([1, 2].map(|socket| fetch(&mut bench, socket, 0)), [Written::Kept(8); 2]);
    assert_eq!([3, 4, 5].map(|socket| fetch(&mut bench, socket, 0)), [4, 1, 1].map(Written::Kept));
    assert_eq!((fetch(&mut bench, 6, 100), bench.left()), (Written::Kept(8), "01234567".into()));
    // These sockets promise room, and then take nothing.
    for socket in 7..20 {
        bench.get(socket, "k");
        let (_, barrier) = bench.end_turn();
        bench.room = 100;
        bench.write(socket, "01234567");
        bench.room = 0;
        bench.confirm(barrier);
        assert!(bench.gate.kept_bytes() <= SMALL.total(socket as usize));
    }
    (1..20).for_each(|socket| bench.gate.closed(socket, None));
    assert_eq!((bench.gate.kept.all, bench.gate.kept.held), (0, 0));
}

/// The raft thread has released the reply, and has not come to this connection yet.
#[test]
fn a_client_at_its_bound_is_read_again_if_the_leadership_ends_after_its_commit() {
    let mut bench = Bench::new(SMALL);
    bench.set(1, "a");
    let (mark, _) = bench.end_turn();
    assert_eq!([bench.write(1, "01234567"), bench.write(1, "8")], [Written::Kept(8), Written::Shut]);
    assert!(bench.gate.refuses(1, true));
    assert_eq!(bench.gate.take_changed(), [(client(1).id, true)]);
    bench.bridge.release(mark);
    bench.gate.update(0);
    assert_eq!(bench.gate.fail(0, bench.offset, |_| (true, false)).clients, []);
    bench.send();
    assert_eq!(bench.gate.take_changed(), [(client(1).id, false)]);
}

#[test]
fn a_writer_is_not_read_while_much_is_uncommitted() {
    let mut bench = Bench::new(SMALL);
    (0..3).for_each(|_| bench.set(1, "a"));
    bench.end_turn();
    assert!(!bench.gate.refuses(1, true));
    bench.set(1, "a");
    bench.get(2, "b");
    let (mark, _) = bench.end_turn();
    assert!(bench.gate.refuses(1, false) && !bench.gate.refuses(2, false));
    bench.commit(mark);
    assert_eq!(bench.gate.take_changed(), [(client(1).id, false)]);
}

#[test]
fn a_flush_for_a_receipt_is_taken_while_much_is_uncommitted() {
    let mut bench = Bench::new(SMALL);
    (0..3).for_each(|_| bench.set(2, "a"));
    bench.end_turn();
    bench.set(1, "a");
    assert_eq!(bench.write(1, "OK"), Written::Shut);
    bench.gate.begin_flush(client(1));
    assert_eq!(bench.write(1, "OK"), Written::Kept(2));
    bench.gate.end_flush(client(1));
    assert!(bench.gate.refuses(1, false), "the client is still not read");
    let (mark, _) = bench.end_turn();
    assert_eq!(bench.left(), "");
    bench.gate.begin_flush(client(1));
    bench.commit(mark);
    bench.gate.end_flush(client(1));
    assert_eq!((bench.left(), bench.gate.take_changed()), ("OK".into(), vec![(client(1).id, false)]));
}

#[test]
fn a_flush_for_a_receipt_is_taken_behind_a_full_socket_up_to_the_limit() {
    let mut bench = Bench::new(SMALL);
    bench.set(1, "a");
    let (mark, _) = bench.end_turn();
    bench.write(1, "abc");
    bench.room = 0;
    bench.commit(mark);
    bench.set(1, "a");
    assert_eq!(bench.write(1, "defghi"), Written::Full);
    bench.gate.begin_flush(client(1));
    assert_eq!([bench.write(1, "defghi"), bench.write(1, "i")], [Written::Kept(5), Written::Shut]);
    bench.gate.end_flush(client(1));
    let (mark, _) = bench.end_turn();
    bench.room = usize::MAX;
    bench.gate.has_room(1);
    bench.send();
    assert_eq!(bench.left(), "abc");
    bench.commit(mark);
    assert_eq!(bench.left(), "defgh");
}

#[test]
fn the_bytes_of_a_closed_connection_go_to_its_heir_and_not_to_the_next_client_of_its_descriptor() {
    let mut bench = Bench::new(Limits::USUAL);
    bench.set(1, "a");
    let (mark, _) = bench.end_turn();
    bench.write(1, "OK");
    bench.gate.closed(1, Some(9));
    bench.gate.hold(Client { id: 7, socket: 1 }, Shows::Nothing, &[], || false);
    bench.commit(mark);
    assert_eq!(bench.sent, BTreeMap::from([(9, "OK".to_owned())]));
}

/// A gate whose raft thread has taken the reply "1" of socket 1, and has not reported yet.
fn with_parcel() -> (Bench, Parcel) {
    let mut bench = Bench::new(Limits::USUAL);
    bench.set(1, "a");
    let (mark, _) = bench.end_turn();
    bench.write(1, "1");
    bench.bridge.release(mark);
    bench.gate.update(0);
    let parcel = bench.gate.next_parcel().expect("it is released");
    (bench, parcel)
}

#[test]
fn no_reply_overtakes_a_parcel_and_none_is_forgotten_behind_it() {
    let (mut bench, mut parcel) = with_parcel();
    bench.ping(1);
    assert_eq!(bench.write(1, "2"), Written::Kept(1));
    parcel.send(|_, _| Sent::Full);
    // The main thread hears of room before the raft thread has reported.
    bench.gate.has_room(1);
    bench.send();
    assert_eq!(bench.left(), "");
    bench.gate.sent(parcel);
    bench.send();
    assert_eq!((bench.left(), bench.gate.kept_bytes()), ("12".into(), 0));
}

#[test]
fn the_rest_of_a_parcel_is_dropped_if_its_connection_was_cut_meanwhile() {
    let (mut bench, parcel) = with_parcel();
    bench.gate.cut(client(1));
    assert!(bench.gate.has_parcel(1));
    bench.gate.sent(parcel);
    bench.gate.has_room(1);
    bench.send();
    assert_eq!((bench.left(), bench.gate.kept_bytes()), ("".into(), 0));
}

/// Each send waits for a word from the test.
struct Slow(Mutex<(Sender<()>, Receiver<()>)>);

impl Sockets for Slow {
    fn send(&self, _: Socket, bytes: &[u8]) -> Sent {
        let (began, may_end) = &*self.0.lock().unwrap();
        began.send(()).unwrap();
        may_end.recv().unwrap();
        Sent::Bytes(bytes.len())
    }

    fn discard_input(&self, _: Socket, _: usize) -> usize {
        0
    }

    fn duplicate(&self, _: Socket) -> Option<std::os::fd::OwnedFd> {
        None
    }

    fn wake(&self) {}
}

#[test]
fn a_socket_is_not_closed_while_another_thread_sends_to_it() {
    let (mut bench, parcel) = with_parcel();
    bench.gate.sent(parcel);
    bench.gate.has_room(1);
    let ((began, has_begun), (end, may_end)) = (channel(), channel());
    let outlet = Outlet::new(bench.gate, Slow(Mutex::new((began, may_end))), 1);
    std::thread::scope(|scope| {
        scope.spawn(|| outlet.send_all());
        has_begun.recv().unwrap();
        assert!(outlet.with_gate(|gate| gate.has_parcel(1)), "the gate is not locked meanwhile");
        let closer = scope.spawn(|| outlet.closed(1));
        std::thread::sleep(std::time::Duration::from_millis(20));
        let is_closed = closer.is_finished();
        end.send(()).unwrap();
        assert!(!is_closed);
    });
}

#[test]
fn a_gate_is_sealed_only_over_an_empty_batch_and_then_ends_without_a_mark() {
    let mut bench = Bench::new(Limits::USUAL);
    bench.get(1, "a");
    assert!(!bench.gate.try_seal(bench.offset), "a command is in no closed batch");
    bench.end_turn();
    bench.change("expired");
    assert!(!bench.gate.try_seal(bench.offset), "an effect has no mark");
    bench.end_turn();
    assert!(bench.gate.try_seal(bench.offset) && !bench.gate.is_open() && bench.gate.epoch() == 0);
    assert_eq!(bench.gate.fail(0, bench.offset, |_| (false, true)), Failed::default());
}

#[test]
fn a_ping_does_not_free_an_earlier_reply_that_the_server_has_not_written() {
    for has_replies in [false, true] {
        let mut connection = Connection::default();
        connection.add_command(Shows::Anything, &[], Some(1), || false);
        (connection.is_answered, connection.is_drained) = (true, false);
        connection.add_command(Shows::Nothing, &[], Some(2), || has_replies);
        assert_eq!(connection.need(2, 0).committed, if has_replies { 2 } else { 0 });
    }
}
