//! The steps of this group's own mover: it asks for work, puts keys, and ends its attempt.

use super::{Context, GroupServer, OVERDUE_PAUSES, founding, hear, source};
use crate::call::{Words, malformed, text, words};
use crate::largest::Largest;
use crate::records::{Form, Record};
use crate::step::AttemptStep;
use redisraft_frontend::keyspace::{EvictionGuard, Maxmemory};
use redisraft_frontend::once;
use redisraft_frontend::slots::{Ending, Map, Slots};
use redisraft_model::dataset::blessing::{self, Blessing};
use redisraft_model::records::implicit_deletions::ImplicitDeletion;
use redisraft_net::client::CallError;
use redisraft_resp::key_slot;
use redisraft_text::echo;

/// How often the progress of a move is written to the map.
const PROGRESS_PERIOD_US: u64 = 1_000_000;
/// The most keys with an implicit deletion that one `NOTE` names.
const NOTED_DELETIONS: usize = 8192;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Target {
    session: Session,
    /// The current clean-up pass: its slots, the epoch of the map at its start, and its cursor.
    clean_up: (Slots, u64, u64),
}

/// The attempt that this leader has begun last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Session {
    attempt: String,
    client: u64,
    puts: u64,
    /// The keys that the map does not count yet.
    keys: u64,
    noted_us: u64,
    evictions: EvictionGuard,
    /// The largest key that was put since the last `NOTE`.
    largest: Largest,
}

impl Target {
    pub fn take(
        &mut self,
        server: &mut impl GroupServer,
        context: &Context,
        map: &mut Map,
        (attempt, puts): (&str, u64),
        step: &AttemptStep,
    ) -> Result<Words, CallError> {
        let (session, closed) = (&mut self.session, || CallError::transient("the attempt is closed"));
        let is_its_turn =
            (&session.attempt[..], session.client, session.puts) == (attempt, context.client, puts);
        if !is_its_turn || !map.is_arriving(attempt) {
            return Err(closed()); // S4
        }
        // An evicted key may be one that has arrived, which the source is about to delete.
        if matches!(step, AttemptStep::Put { .. } | AttemptStep::Own { .. })
            && session.evictions.has_evicted(server)
        {
            let reason = "the target has evicted keys during the copy: raise its maxmemory";
            map.give_up(Ending::Failure, reason);
            return Err(CallError::permanent(reason));
        }
        match step {
            AttemptStep::Put { records } => {
                let slots = map.arriving.as_ref().expect("the attempt is open").slots.clone();
                session
                    .put(server, &slots, records)
                    .inspect_err(|failure| map.give_up(Ending::Failure, failure.reason()))?;
            }
            AttemptStep::Note { percent, message } => {
                session.largest = Default::default();
                // A complaint that alternates with rounds must be the one that is shown.
                let period_us = if message.is_empty() { PROGRESS_PERIOD_US } else { PROGRESS_PERIOD_US / 2 };
                if context.now_us - session.noted_us >= period_us {
                    session.noted_us = context.now_us;
                    session.report(map, *percent, message.clone());
                }
                let slots = &map.arriving.as_ref().expect("the attempt is open").slots;
                return Ok(server.with_hidden(|hidden| {
                    let keys =
                        hidden.deletions().map(|(key, _)| key).filter(|key| slots.contains(key_slot(key)));
                    keys.take(NOTED_DELETIONS).cloned().collect()
                }));
            }
            AttemptStep::Defer { slots } => {
                map.defer(slots)?;
                return Ok(vec![map.encode()]);
            }
            AttemptStep::Own { map: fenced, pause_ms } => {
                hear(map, fenced)?;
                if !map.is_arriving(attempt) {
                    return Err(closed());
                }
                session.report(map, 100, String::new());
                map.own_arrived(*pause_ms);
                return Ok(vec![map.encode()]);
            }
            AttemptStep::GiveUp { ending, reason } => map.give_up(*ending, reason),
        }
        Ok(Vec::new())
    }

    /// Closes an attempt that has lost its mover. Then cleans up a chunk of keys, begins `attempt`, or does nothing.
    pub fn next(
        &mut self,
        server: &mut impl GroupServer,
        context: &Context,
        map: &mut Map,
        attempt: &str,
        deferred: &Slots,
    ) -> Result<Words, CallError> {
        map.give_up(Ending::Retry, "the target has changed its leader, or was interrupted");
        if !map.to_clean_up.is_empty() {
            self.clean_up(server, map)?;
            return Ok(words(&[b"sweeping"]));
        }
        map.arrive_before(attempt, deferred);
        if map.arriving.is_none() {
            return Ok(words(&[b"idle"]));
        }
        self.session = Session {
            attempt: attempt.into(),
            client: context.client,
            noted_us: context.now_us,
            evictions: EvictionGuard::begin(server),
            ..Session::default()
        };
        Ok(vec![
            text("arriving"),
            map.encode(),
            founding::metadata(server, context).encode(),
            text(context.pause_us),
        ])
    }

    /// Deletes one chunk of keys from the slots that await clean-up.
    pub fn clean_up(&mut self, server: &mut impl GroupServer, map: &mut Map) -> Result<(), CallError> {
        let (slots, epoch, cursor) = std::mem::take(&mut self.clean_up);
        let cursor = if slots == map.to_clean_up && epoch == map.owners.epoch() { cursor } else { 0 };
        let mut keys = Vec::new();
        let cursor = source::scan(server, &map.to_clean_up, cursor, |_, page| {
            keys.extend(page);
            Ok(keys.len() >= source::CHUNK_KEYS)
        })?;
        if !keys.is_empty() {
            server.write(
                0,
                Maxmemory::Respected,
                &[&b"UNLINK"[..]].into_iter().chain(keys.iter().map(Vec::as_slice)).collect::<Vec<_>>(),
            )?;
        }
        match cursor {
            0 => map.to_clean_up = Slots::default(),
            _ => self.clean_up = (map.to_clean_up.clone(), map.owners.epoch(), cursor),
        }
        Ok(())
    }

    /// The reason for closing an attempt at the wish of its source.
    pub fn overdue(&self) -> String {
        let offender = self.session.largest.clause("was");
        format!(
            "clients of the source have waited for {OVERDUE_PAUSES} times its raft.move-pause{offender}: raise that"
        )
    }
}

impl Session {
    fn put(&mut self, server: &mut impl GroupServer, slots: &Slots, records: &[u8]) -> Result<(), CallError> {
        let refused = |key: &[u8], value: &[u8], error| {
            format!("the target refuses the key '{}' with {} bytes: {error}", echo(key), value.len())
        };
        // The records of one PUT are of one moment, so their order does not matter.
        let mut strings: Vec<&[u8]> = vec![b"MSET"];
        let records = Record::decode_all(records)?;
        for record in &records {
            match *record {
                Record::Absent(key) | Record::Key { key, .. } | Record::ImplicitDeletion(key, _)
                    if !slots.contains(key_slot(key)) =>
                {
                    return Err(malformed());
                }
                Record::Absent(key) => server.write(0, Maxmemory::Respected, &[b"UNLINK", key])?,
                Record::Key { key, expiry, form, value } => {
                    let mut write = |command: &[&[u8]]| {
                        server.write(0, Maxmemory::Respected, command).map_err(|it| refused(key, value, it))
                    };
                    match (form, expiry) {
                        (Form::String, None) => strings.extend([key, value]),
                        (Form::String, Some(expiry)) => write(&[b"SET", key, value, b"PXAT", expiry])?,
                        (Form::Dump, _) => write(&[
                            b"RESTORE",
                            key,
                            expiry.unwrap_or(b"0"),
                            blessing::split(value).0,
                            b"REPLACE",
                            b"ABSTTL",
                        ])?,
                    }
                    self.keys += 1;
                    self.largest.note(key, value);
                }
                Record::ImplicitDeletion(..) => {}
                Record::Once { field, record } => once::merge(server, 0, Maxmemory::Respected, field, record)
                    .map_err(|error| format!("the target refuses a record of RAFT.ONCE: {error}"))?,
            }
        }
        if let [_, key, value, ..] = strings[..] {
            server.write(0, Maxmemory::Respected, &strings).map_err(|error| refused(key, value, error))?;
        }
        // A key that is overwritten keeps the blessing of its former copy.
        let unblessed = server.may_have_blessed_keys(0).then_some(Blessing::Cleared);
        // After the writes, as each of them may have found its former copy expired.
        for record in records {
            if let Record::Key { key, form, value, .. } = record
                && let Some(wanted) = blessing::split(value).1.filter(|_| form == Form::Dump).or(unblessed)
            {
                server.bless(0, key, wanted).map_err(|error| refused(key, value, error))?;
            }
            note_deletion(server, record);
        }
        self.puts += 1;
        Ok(())
    }

    fn report(&mut self, map: &mut Map, percent: u64, message: String) {
        if let Some(wish) = map.copying() {
            (wish.keys, wish.percent, wish.message) =
                (wish.keys + std::mem::take(&mut self.keys), percent, message);
        }
    }
}

/// A new state cancels the implicit deletion of its key, unless the state has expired on its way. The source's implicit
/// deletions arrive after the states.
fn note_deletion(server: &mut impl GroupServer, record: Record) {
    let (key, deletion) = match record {
        Record::Key { key, expiry: Some(_), .. } => {
            (key, server.peek(0, key).is_none().then_some(ImplicitDeletion::Expired))
        }
        Record::Key { key, .. } | Record::Absent(key) => (key, None),
        Record::ImplicitDeletion(key, deletion) => (key, Some(deletion)),
        Record::Once { .. } => return,
    };
    server.with_hidden(|hidden| match deletion {
        Some(deletion) => hidden.note(key, deletion),
        None => hidden.cancel(key),
    });
}
