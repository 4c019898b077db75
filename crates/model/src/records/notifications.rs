//! Keyspace notifications in the log, for the subscribers of gateways.
//!
//! Effects do not tell which events they cause: `LPOP` may empty its list, and `DEL a b` may find one key. So the leader logs
//! the events of each turn while a gateway has subscribers for them. Any member can then pass them on, from any entry.
//!
//! ```text
//!   gateway --- RAFT.TAP, with its classes ---> member --- a Demand in its metadata ---> all members
//!           <-- the record of each entry ------        <-- entries with records -------- the leader
//! ```
//!
//! A *record* is logged as the output of a receipt (`receipts.rs`) for the origin [`ORIGIN`]. So every node
//! keeps a record in the entry of its effects, skips it, and hides it from `RAFT.CHANGES`. A record is a sequence
//! of items, whose numbers are varints with seven bits in each byte:
//!
//! ```text
//!   0 <classes>                                          the events of these classes follow, and none is left out
//!   <class> <database> <length> <event> <length> <key>   an event
//! ```

use super::receipts::Writer;
use crate::links::BatchName;
use std::ops::{BitAnd, BitOr};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// The origin that marks a receipt as a record. The origins of processes are random, so in practice none collides with
/// this value.
pub const ORIGIN: u64 = 0xe;

/// A set of event classes, with the bit that every server uses for each letter of `notify-keyspace-events`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Classes(pub u32);

impl Classes {
    pub const NONE: Classes = Classes(0);
    /// `x` and `e`, whose events are always in the log (`implicit_deletions.rs`).
    pub const EXPIRED_AND_EVICTED: Classes = Classes(1 << 8 | 1 << 9);
    /// `K` and `E`.
    const CHANNELS: u32 = 1 << 0 | 1 << 1;
    /// `m`, and the keys of a load. Neither comes from a write.
    const NO_WRITES: u32 = 1 << 11 | 1 << 12;

    /// The classes that a leader must log for a server with these bits of `notify-keyspace-events`.
    pub fn of_setting(bits: u32) -> Classes {
        match bits & Classes::CHANNELS {
            0 => Classes::NONE,
            _ => Classes(bits & !(Classes::CHANNELS | Classes::EXPIRED_AND_EVICTED.0 | Classes::NO_WRITES)),
        }
    }

    pub fn is_empty(self) -> bool {
        self == Classes::NONE
    }

    pub fn contains(self, other: Classes) -> bool {
        self & other == other
    }
}

impl BitOr for Classes {
    type Output = Classes;

    fn bitor(self, other: Classes) -> Classes {
        Classes(self.0 | other.0)
    }
}

impl BitAnd for Classes {
    type Output = Classes;

    fn bitand(self, other: Classes) -> Classes {
        Classes(self.0 & other.0)
    }
}

/// What the gateways of one member, or of all members, ask the leader to log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// `None` if no gateway has a subscriber of notifications.
    pub classes: Option<Classes>,
    /// Changes whenever a gateway waits for a record. The leader then logs a record, even if nothing is written.
    pub requests: u16,
}

impl Demand {
    pub fn join(self, other: Demand) -> Demand {
        Demand {
            classes: self.classes.into_iter().chain(other.classes).reduce(BitOr::bitor),
            requests: self.requests.wrapping_add(other.requests),
        }
    }

    pub fn to_number(self) -> u64 {
        u64::from(self.requests) << 48 | self.classes.map_or(0, |classes| 1 << 32 | u64::from(classes.0))
    }

    pub fn of_number(number: u64) -> Demand {
        let classes = (number & 1 << 32 != 0).then_some(Classes(number as u32));
        Demand { classes, requests: (number >> 48) as u16 }
    }
}

/// The demand of all members. The raft thread writes it, and the main thread reads it in each turn.
#[derive(Default)]
pub struct SharedDemand(AtomicU64);

impl SharedDemand {
    pub fn get(&self) -> Demand {
        Demand::of_number(self.0.load(SeqCst))
    }

    /// Returns whether the demand has changed.
    pub(crate) fn set(&self, demand: Demand) -> bool {
        self.get() != demand && self.0.swap(demand.to_number(), SeqCst) != demand.to_number()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item<'r> {
    Classes(Classes),
    /// `class` is not empty.
    Event {
        class: Classes,
        database: u32,
        event: &'r [u8],
        key: &'r [u8],
    },
}

impl<'r> Item<'r> {
    pub fn append_to(self, record: &mut Vec<u8>) {
        match self {
            Item::Classes(classes) => {
                [0, classes.0].into_iter().for_each(|it| write_number(record, it.into()))
            }
            Item::Event { class, database, event, key } => {
                [class.0, database].into_iter().for_each(|it| write_number(record, it.into()));
                for word in [event, key] {
                    write_number(record, word.len() as u64);
                    record.extend_from_slice(word);
                }
            }
        }
    }

    /// Returns `None` unless `record` consists of whole items.
    pub fn decode_all(mut record: &'r [u8]) -> Option<Vec<Item<'r>>> {
        let (rest, mut items) = (&mut record, Vec::new());
        while !rest.is_empty() {
            items.push(match take_number(rest)? {
                0 => Item::Classes(Classes(take_number(rest)?)),
                class => Item::Event {
                    class: Classes(class),
                    database: take_number(rest)?,
                    event: take_word(rest)?,
                    key: take_word(rest)?,
                },
            });
        }
        Some(items)
    }
}

/// The arguments of the `PING`s that carry `record`.
pub fn control_records(record: &[u8]) -> Vec<Vec<u8>> {
    let mut writer = Writer::default();
    writer.add(BatchName { origin: ORIGIN, client: 0, number: 0 }, 0, 0, record);
    writer.into_words()
}

fn write_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take_number(rest: &mut &[u8]) -> Option<u32> {
    let (digits, after) = rest.split_at(rest.iter().take(5).position(|byte| *byte < 0x80)? + 1);
    *rest = after;
    digits.iter().rev().fold(0, |number, digit| number << 7 | u64::from(digit & 0x7f)).try_into().ok()
}

fn take_word<'r>(rest: &mut &'r [u8]) -> Option<&'r [u8]> {
    let length = take_number(rest)?;
    let (word, after) = rest.split_at_checked(length as usize)?;
    *rest = after;
    Some(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_read_back_only_if_it_is_whole() {
        let key = vec![0x80; 300];
        let event = Item::Event { class: Classes(1 << 23), database: 15, event: b"set", key: &key };
        let (items, mut record) = ([Item::Classes(Classes(u32::MAX)), event], Vec::new());
        items.iter().for_each(|item| item.append_to(&mut record));
        assert_eq!(Item::decode_all(&record), Some(items.to_vec()));
        for broken in [&record[..record.len() - 1], &[0], &[0, 0xff, 0xff, 0xff, 0xff, 0x7f], &[0x80; 9]] {
            assert_eq!(Item::decode_all(broken), None);
        }
    }

    #[test]
    fn setting_needs_records_only_for_events_of_writes_that_have_a_channel() {
        let (keyevent, generic, expired, miss) = (1 << 1, 1 << 2, 1 << 8, 1 << 11);
        assert_eq!(Classes::of_setting(keyevent | generic | expired | miss), Classes(generic));
        assert!(
            Classes::of_setting(generic).is_empty() && Classes::of_setting(keyevent | expired).is_empty()
        );
    }

    #[test]
    fn demands_add_up() {
        let demand = |classes: Option<u32>, requests| Demand { classes: classes.map(Classes), requests };
        let all = [demand(None, 1), demand(Some(0), u16::MAX), demand(Some(4), 2), demand(Some(8), 0)];
        assert_eq!(all.map(|it| Demand::of_number(it.to_number())), all);
        assert_eq!(all[0].join(all[1]), demand(Some(0), 0));
        assert_eq!(all.into_iter().reduce(Demand::join), Some(demand(Some(12), 2)));
    }
}
