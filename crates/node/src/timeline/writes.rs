//! What an entry means for the clients of a gateway: the keys that its caches must drop, and its keyspace notifications.

use redisraft_model::bridge::group_messages::GAP_CHANNEL as MAP_OF_SLOTS;
use redisraft_model::effects::access::{self, Access};
use redisraft_model::records::implicit_deletions::ImplicitDeletion;
use redisraft_model::records::notifications::{Classes, Item, ORIGIN};
use redisraft_model::records::receipts::{Logged, Scanner};
use redisraft_model::tap::Heard;
use redisraft_resp::Effect;
use std::collections::BTreeSet;

/// An entry that changes more keys, or keys with longer names in all, invalidates all keys.
const MAX_KEYS: usize = 1 << 16;
const MAX_KEY_BYTES: usize = 8 << 20;

/// The keys that an effect may change, or `None` if that may be any key. Tracking does not tell databases apart.
fn keys_of<'p>(effect: &Effect<'p, '_>) -> Option<Vec<&'p [u8]>> {
    Some(access::written(effect)?.into_iter().map(|(_, key)| key).collect())
}

/// What caches must drop after these effects, if anything (A7).
pub(super) fn invalidation(effects: &[u8]) -> Option<Heard> {
    let (mut walk, mut keys, mut bytes) = (redisraft_resp::effects(effects), Vec::new(), 0);
    while let Some(effect) = walk.step() {
        // A changed map invalidates all keys, because it may have given slots to a group whose writes are not in this
        // log.
        let Some(changed) = keys_of(&effect).filter(|changed| !changed.contains(&MAP_OF_SLOTS)) else {
            return Some(Heard::AllKeys);
        };
        bytes += changed.iter().map(|key| key.len()).sum::<usize>();
        keys.extend(changed);
        if keys.len() > MAX_KEYS || bytes > MAX_KEY_BYTES {
            return Some(Heard::AllKeys);
        }
    }
    if !walk.rest().is_empty() {
        return Some(Heard::AllKeys);
    }
    keys.dedup();
    (!keys.is_empty()).then(|| Heard::Keys(keys.into_iter().map(Vec::from).collect()))
}

fn has_writes(effects: &[u8]) -> bool {
    let mut walk = redisraft_resp::effects(effects);
    std::iter::from_fn(|| walk.step().map(|it| access::of(&it)))
        .any(|access| !matches!(access, Some(Access::Nothing | Access::Note)))
}

fn key_with_expired_fields(heard: &Heard) -> Option<(u64, &[u8])> {
    let Heard::ImplicitDeletion { database, deletion, key } = heard else { return None };
    deletion.is_of_fields().then_some((*database, key))
}

/// Adds the notifications of an entry to its messages and implicit deletions, which are `heard`. Writes without a
/// record are reported as [`Classes::NONE`] (A8).
pub(super) fn with_notifications(heard: &[Heard], effects: &[u8], control_records: &[u8]) -> Vec<Heard> {
    let (mut logged, mut record, mut ends_split) = (Vec::new(), Vec::new(), None);
    Scanner::new(ORIGIN).read(0, control_records, &mut logged);
    for logged in logged {
        match logged {
            Logged::Receipt(receipt) => record.extend_from_slice(&receipt.output),
            Logged::Split { is_over, .. } => ends_split = Some(is_over),
            Logged::Term(_) | Logged::Gap => {}
        }
    }
    // The record of a split turn comes with its last entry.
    let lacks_record = record.is_empty() && ends_split.unwrap_or_else(|| has_writes(effects));
    let items = Item::decode_all(&record).filter(|_| !lacks_record);
    let (deletions, mut all): (Vec<_>, Vec<_>) =
        heard.iter().cloned().partition(|it| matches!(it, Heard::ImplicitDeletion { .. }));
    // At the end of a move of slots the leader announces fields that have expired earlier, so these events have no effect.
    let has_effect: BTreeSet<(u64, &[u8])> = heard.iter().filter_map(key_with_expired_fields).collect();
    let is_only_recorded =
        |database, key: &[u8]| ends_split.is_none() && !has_effect.contains(&(database, key));
    let mut deletions = deletions.into_iter().peekable();
    for item in items.unwrap_or(vec![Item::Classes(Classes::NONE)]) {
        all.extend(match item {
            Item::Classes(classes) => Some(Heard::Classes(classes)),
            Item::Event { class, database, event, key } => {
                let (database, key) = (database.into(), key.to_vec());
                match ImplicitDeletion::of_event(event) {
                    Some(deletion) if deletion.is_of_fields() && is_only_recorded(database, &key) => {
                        Some(Heard::ImplicitDeletion { database, deletion, key })
                    }
                    // Every other implicit deletion is already known from the effects. The record only gives its
                    // position among the other events.
                    Some(deletion) => {
                        deletions.next_if_eq(&Heard::ImplicitDeletion { database, deletion, key })
                    }
                    None => Some(Heard::Notification { class, database, event: event.to_vec(), key }),
                }
            }
        });
    }
    all.extend(deletions);
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::records::notifications::control_records;
    use redisraft_model::records::receipts::split_control_record;
    use redisraft_model::records::timestamp::sample::entry;

    fn invalidated(effects: &[u8]) -> String {
        match invalidation(effects) {
            None => String::new(),
            Some(Heard::Keys(keys)) => keys.join(&b' ').escape_ascii().to_string(),
            Some(other) => format!("{other:?}"),
        }
    }

    #[test]
    fn effects_invalidate_the_keys_that_they_write() {
        for (effects, keys) in [
            ("MULTI;SET a v;INCR a;SELECT 3;dEL b;EXEC", "a b"),
            ("MSET a v b w;RENAME c d;SUNIONSTORE e f g", "a b c d e"),
            ("SORT a BY w STORE b;GEORADIUS c 0 0 1 m storedist d;GEOSEARCHSTORE e f", "b d e"),
            ("JSON.SET a $ 1;JSON.MSET b $ 1 c $ 2;bf.add d v", "a b c d"),
            ("PUBLISH a b;FUNCTION FLUSH;PING note", ""),
        ] {
            assert_eq!(invalidated(&entry(effects)), keys, "{effects}");
        }
    }

    #[test]
    fn effects_with_unknown_or_too_many_keys_invalidate_all_keys() {
        let (many, long) = (format!("DEL{}", " k".repeat(MAX_KEYS + 1)), "k".repeat(MAX_KEY_BYTES + 1));
        let unknown =
            ["FLUSHALL", "FLUSHDB", "SWAPDB 0 1", "TS.ADD a 1 1", "OTHER a", "SET __raft_slots__ v"];
        for effect in unknown.into_iter().chain([many.as_str(), &format!("DEL {long}")]) {
            assert_eq!(invalidated(&entry(&format!("SET a v;{effect}"))), "AllKeys", "{effect:.20}");
        }
        assert_eq!(invalidated(&entry("SET a v")[..9]), "AllKeys");
    }

    fn logged(items: &[Item]) -> Vec<u8> {
        let (mut record, mut payload) = (Vec::new(), Vec::new());
        items.iter().for_each(|item| item.append_to(&mut record));
        control_records(&record)
            .iter()
            .for_each(|word| redisraft_resp::encode_command(&mut payload, &[b"PING", word]));
        payload
    }

    #[test]
    fn each_implicit_deletion_is_reported_once_and_in_order_with_the_other_events() {
        let (class, long) = (Classes(8), vec![b'k'; 200_000]);
        let event = |event, key| Item::Event { class, database: 0, event, key };
        let deletion = |key: &str| Heard::ImplicitDeletion {
            database: 0,
            deletion: ImplicitDeletion::Expired,
            key: key.into(),
        };
        let set =
            |key: &[u8]| Heard::Notification { class, database: 0, event: b"set".into(), key: key.into() };
        let record = logged(&[
            Item::Classes(class),
            event(b"expired", b"of an earlier entry"),
            event(b"set", b"a"),
            event(b"expired", b"a"),
            event(b"set", &long),
        ]);
        let told = with_notifications(&[deletion("a"), deletion("b")], &entry("SET a v"), &record);
        assert!(told == [Heard::Classes(class), set(b"a"), deletion("a"), set(&long), deletion("b")]);
    }

    #[test]
    fn fields_that_expired_during_a_move_are_reported_without_an_effect() {
        let event = |key| Item::Event { class: Classes(64), database: 0, event: b"hexpired", key };
        let deletion = |key: &str| Heard::ImplicitDeletion {
            database: 0,
            deletion: ImplicitDeletion::Fields,
            key: key.into(),
        };
        let record = logged(&[event(b"moved"), event(b"a")]);
        let told = |control_records: &[u8]| {
            with_notifications(&[deletion("a")], &entry("hDEL a f"), control_records)
        };
        assert_eq!(told(&record), [deletion("moved"), deletion("a")]);
        let of_split_turn = [record, split_control_record(1, true)].concat();
        assert_eq!(told(&of_split_turn), [deletion("a")], "an earlier entry may have had the effect");
    }

    #[test]
    fn writes_without_a_record_are_reported() {
        for (effects, control_records, is_reported) in [
            ("SET a v", Vec::new(), true),
            ("PUBLISH c m;PING note", Vec::new(), false),
            ("SET a v", split_control_record(1, false), false),
            ("PUBLISH c m", split_control_record(1, true), true),
            ("SET a v", entry("PING raft~receipts~e.0.0~0~0~1~x\n"), true),
        ] {
            let expected = Vec::from_iter(is_reported.then_some(Heard::Classes(Classes::NONE)));
            assert_eq!(with_notifications(&[], &entry(effects), &control_records), expected, "{effects}");
        }
    }
}
