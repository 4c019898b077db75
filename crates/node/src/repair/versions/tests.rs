//! Tests of the decisions about another server, with a model of the log and of the datasets.

use super::carrying::{self, Carrying, FEW_KEYS};
use super::doubts::{self, Doubts, Effect, Leader};
use super::patience::{self, Patience};
use super::*;
use crate::frames::SliceFrame;
use redisraft_model::bridge::ToMain;
use redisraft_model::dataset::rollback::MAX_ASKED_KEYS;
use redisraft_model::dataset::slices::sample::{Content, Keys};
use redisraft_model::dataset::slices::{carry_out, read_given};
use redisraft_model::records::timestamp::sample::entry;
use redisraft_model::server::version::Kind::Valkey;

const OLD: Server = Server { kind: Valkey, version: [9, 1, 3] };
const NEW: Server = Server { kind: Valkey, version: [9, 1, 5] };

/// The term and the commands of each entry, from entry 1 on.
#[derive(Default)]
struct Model(Vec<(Term, Vec<u8>)>);

impl Model {
    fn of(entries: &[(Term, &str)]) -> Model {
        Model(entries.iter().map(|(term, text)| (*term, entry(text))).collect())
    }

    fn last(&self) -> Index {
        self.0.len() as Index
    }

    /// One turn of a node on the new server, which is current at the end of this log.
    fn turn(&self, doubts: &mut Doubts, leader: Leader, snapshot: Index) -> Vec<Effect> {
        doubts.turn(&doubts::View {
            own: NEW,
            leader,
            term: self.0.last().expect("an entry").0,
            current: Some(self.last()),
            snapshot,
            is_adopting: false,
            is_renewing: true,
            other_server: Some(OLD),
            entries: self,
        })
    }
}

impl Entries for Model {
    fn last_write(&self, after: Index, through: Index) -> Option<Write> {
        let entries = self.0.iter().take(through as usize).skip(after as usize);
        entries.rev().find_map(|(term, payload)| Write::of(*term, payload))
    }

    fn last_before(&self, term: Term) -> Index {
        self.0.partition_point(|entry| entry.0 < term) as Index
    }

    fn payload(&self, index: Index) -> Result<Option<Bytes>, ()> {
        Ok(Some(self.0[index as usize - 1].1.clone().into()))
    }
}

fn other(server: Server) -> Leader {
    Leader::Other { server: Some(server), is_unable: false }
}

fn is_report(effects: &[Effect], part: &str) -> bool {
    matches!(effects.first(), Some(Effect::Report(text)) if text.contains(part))
}

#[test]
fn writes_after_the_last_dump_come_from_the_leader_or_are_reported() {
    let log = Model::of(&[(1, "SET a 1"), (1, "SET b 1")]);
    let start = |dumped, is_snapshot| {
        let mut doubts = Doubts::new(log.last());
        doubts.changed(OLD, dumped, is_snapshot, &log);
        assert!(doubts.holds_feed() && doubts.prefers_others() == (dumped < 2));
        doubts
    };
    let log = Model::of(&[(1, "SET a 1"), (1, "SET b 1"), (1, "@7"), (2, "")]);
    assert_eq!(log.turn(&mut start(2, false), Leader::ThisNode, 2), [Effect::Reload, Effect::Record]);
    assert_eq!(log.turn(&mut start(2, true), other(OLD), 2), [Effect::Record]);
    assert_eq!(log.turn(&mut start(1, true), other(OLD), 1), [Effect::Renew { through: 4, other: OLD }]);
    assert!(is_report(&log.turn(&mut start(1, true), Leader::ThisNode, 1), "the entries 2 to 4"));
    let dump_is_lost = log.turn(&mut start(2, false), Leader::ThisNode, 0);
    assert!(is_report(&dump_is_lost, "the entries 1 to 4"));
    let earlier_release = Leader::Other { server: Some(OLD), is_unable: true };
    assert!(is_report(&log.turn(&mut start(1, true), earlier_release, 1), "valkey 9.1.3"));

    let mut doubts = start(1, true);
    log.turn(&mut doubts, other(OLD), 1);
    assert!(is_report(&log.turn(&mut doubts, Leader::ThisNode, 1), "2 to 4"), "no snapshot has come");
}

#[test]
fn term_of_another_server_is_in_doubt_unless_it_ends_with_all_states() {
    let after = |first: Server, ending: Option<&str>, next: Leader| {
        let (mut log, mut doubts) = (Model::of(&[(1, "")]), Doubts::new(1));
        assert_eq!(log.turn(&mut doubts, other(first), 0), []);
        log.0.push((1, entry("SET a 1")));
        log.0.extend(ending.map(|gap| (1, carried::encode(gap, Vec::new()))));
        log.0.push((2, Vec::new()));
        log.turn(&mut doubts, next, 0)
    };
    assert_eq!(after(OLD, Some(""), Leader::ThisNode), []);
    assert_eq!(after(NEW, None, Leader::ThisNode), []);
    assert!(is_report(&after(OLD, Some("it is long"), Leader::ThisNode), "because it is long"));
    assert!(is_report(&after(OLD, None, Leader::ThisNode), "no node could give it their results"));
    assert_eq!(after(OLD, None, other(OLD)), [Effect::Renew { through: 2, other: OLD }]);
    assert_eq!(after(OLD, None, other(NEW)), [], "the leader reports it");
}

#[test]
fn node_that_joins_a_leader_with_another_server_takes_its_snapshot() {
    let log = Model::of(&[(1, ""), (1, "SET a 1")]);
    assert_eq!(log.turn(&mut Doubts::new(0), other(OLD), 0), [Effect::Renew { through: 2, other: OLD }]);
}

#[test]
fn node_in_doubt_waits_only_for_a_rival_and_only_for_a_while() {
    let is_over = |looks: &[(u64, bool, bool)]| {
        let mut patience = Patience::default();
        for (seconds, hears_majority, has_rival) in looks.iter().copied() {
            let now_us = seconds * 1_000_000;
            patience.look(Some(patience::View { now_us, has_leader: false, hears_majority, has_rival }));
        }
        patience.is_over()
    };
    assert!(is_over(&[(0, true, false)]) && is_over(&[(0, true, true), (3, true, true)]));
    assert!(!is_over(&[(0, false, false), (60, true, true), (62, true, true)]));
}

/// A leader and one member with another server.
struct Pair {
    carrying: Carrying,
    log: Model,
    keys: [Keys; 2],
    now_us: u64,
    /// The time between two turns.
    turn_us: u64,
}

impl Pair {
    fn new() -> Pair {
        let (log, keys) = Default::default();
        Pair { carrying: Carrying::new(1, 0), log, keys, now_us: 0, turn_us: 1000 }
    }

    /// Logs a write that has these results on the leader and on the member.
    fn write(&mut self, key: &str, results: [Option<&str>; 2]) {
        self.log.0.push((1, entry(&format!("APPEND {key} x"))));
        for (keys, result) in self.keys.iter_mut().zip(results) {
            result.into_iter().for_each(|text| keys.set(0, key, Content::String(text.into())));
        }
    }

    /// Takes some turns, and returns the entry that is proposed in them.
    fn run(&mut self, is_sealed: bool) -> Option<Vec<u8>> {
        for _ in 0..100 {
            self.now_us += self.turn_us;
            let view = carrying::View {
                now_us: self.now_us,
                own: OLD,
                others: &[(2, NEW)],
                last: self.log.last(),
                is_handing_over: is_sealed,
                is_drained: is_sealed,
                entries: &self.log,
            };
            for effect in self.carrying.turn(&view, || self.now_us) {
                if let Some(payload) = self.carry_out(effect) {
                    return Some(payload);
                }
            }
        }
        None
    }

    fn carry_out(&mut self, effect: carrying::Effect) -> Option<Vec<u8>> {
        let check = self.carrying.check.as_mut();
        match (effect, check) {
            (carrying::Effect::Tell(ToMain::Slice { attempt, order, .. }), Some(check)) => {
                check.marked(attempt, Position { index: self.log.last(), term: 1 });
                check.on_slice(attempt, Ok(carry_out(&self.keys[0], *order, || false).expect("a slice")));
            }
            (carrying::Effect::Send(to, SliceFrame::Read { id, items, .. }), Some(check)) => {
                check.on_reply(to, id, Ok(read_given(&self.keys[1], &items).expect("a slice").readout))
            }
            (carrying::Effect::Tell(ToMain::ReadSealedStates { attempt, keys }), _) => {
                let short = keys.into_iter().take_while(|key| key.name != b"long");
                let states = Vec::from_iter(short.map(|key| KeyState { key, dump: None, expiry_ms: 0 }));
                let refusal = rollback::Unread::Refused("it is long".into());
                self.carrying.on_states(attempt, if states.is_empty() { Err(refusal) } else { Ok(states) })
            }
            (carrying::Effect::Propose(payload), _) => return Some(payload),
            (effect, _) => panic!("{effect:?}"),
        }
        None
    }

    /// The gap of the entry that ends the term, and the names of its keys.
    fn hand_over(&mut self) -> (String, Vec<String>) {
        assert!(self.carrying.owes(self.log.last()));
        let payload = self.run(true).expect("an entry");
        assert!(!self.carrying.owes(self.log.last()));
        let (mut walk, mut names) = (effects(&payload), Vec::new());
        while let Some(effect) = walk.step() {
            names.extend(
                effect.argument(1).filter(|_| effect.is("DEL")).map(|it| it.escape_ascii().to_string()),
            );
        }
        (carried::gap(&payload).expect("its first command"), names)
    }
}

#[test]
fn only_keys_that_were_seen_to_be_equal_are_not_carried() {
    let mut pair = Pair::new();
    pair.write("a-changed", [Some("0"), Some("5")]);
    pair.write("a-extra", [None, Some("5")]);
    (0..10 * FEW_KEYS).for_each(|number| pair.write(&format!("equal{number:04}"), [Some("1"); 2]));
    assert_eq!(pair.run(false), None);
    pair.write("equal0000", [Some("2"); 2]);
    let (gap, names) = pair.hand_over();
    assert!(gap.is_empty() && names.len() <= FEW_KEYS + 1, "{gap}, {} keys", names.len());
    assert!(["a-changed", "a-extra", "equal0000"].iter().all(|name| names.iter().any(|it| it == name)));
}

#[test]
fn many_keys_are_carried_in_several_reads_until_the_time_is_over() {
    for (turn_us, reads, expected_gap) in [(1000, 3, ""), (200_000, 2, "1000 keys were left")] {
        let mut pair = Pair { turn_us, ..Pair::new() };
        (0..3 * MAX_ASKED_KEYS).for_each(|number| pair.write(&format!("k{number}"), [Some("1"); 2]));
        let (gap, names) = pair.hand_over();
        assert_eq!((gap.split(',').next(), names.len()), (Some(expected_gap), reads * MAX_ASKED_KEYS));
    }
}

#[test]
fn entry_names_what_could_not_be_carried() {
    let mut pair = Pair::new();
    ["a", "long", "z", "__raft_restore__"].into_iter().for_each(|key| pair.write(key, [Some("1"); 2]));
    assert_eq!(pair.hand_over(), ("it is long".into(), vec!["z".into(), "a".into()]));
    pair.log.0.push((1, entry("NOVEL a")));
    assert_eq!(pair.hand_over().0, "it does not know the keys of NOVEL");
}
