//! One attempt to bring slots from one source: a scan, rounds, the fence, and a last round.

use super::RETRY_MS;
use super::backlog::Backlog;
use crate::call::{Action, CallResult, To, bulks, first, malformed, map_in, parse};
use crate::largest::Largest;
use crate::metadata::GroupMetadata;
use crate::records::Record;
use crate::step::{AttemptStep, Step, Word};
use crate::steps::{CHUNK_KEYS, FIRST_CURSOR};
use redisraft_frontend::slots::{Arrival, Ending, Map, Slots};
use redisraft_net::client::{CallError, Cause, ErrorCode};
use redisraft_resp::Reply;

/// The log is read after this many chunks of the scan, so that the source can purge it.
const CHUNKS_BETWEEN_READS: u32 = 64;
/// No further round is worth its time after one that is this short.
const SHORT_ROUND_US: u64 = 10_000;
/// The move fails after so many rounds that are too long, and no shorter than earlier ones.
const MAX_FUTILE_ROUNDS: u32 = 5;
/// An attempt defers at most this many slots. If its rounds are still long then, single keys are not the cause.
const MAX_DEFERRALS: usize = 16;
/// Failovers do not break so many connections of one attempt.
const MAX_BROKEN_CONNECTIONS: u32 = 10;
/// How often an attempt asks the source for keys whose copies have expired. It may never find them expired itself, if the
/// clocks differ.
const MAX_DELETION_ROUNDS: u32 = 64;
/// What a `PUT` has beside its records.
const PUT_BYTES: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Attempt {
    /// The committed map from the start of the attempt, or from its latest deferral of a slot (S3).
    map: Map,
    arrival: Arrival,
    /// The target's metadata, until it is compared with the source's.
    metadata: Option<GroupMetadata>,
    word_limit: Option<(usize, String)>,
    pause_us: u64,
    awaited: Awaited,
    backlog: Backlog,
    /// The next entry of the source's log, and the one before which the present reading ends.
    index: Option<u64>,
    until: u64,
    scan: Option<Scan>,
    puts: u64,
    /// When the present round has begun.
    round_us: Option<u64>,
    shortest_round_us: u64,
    futile_rounds: u32,
    /// The slots that were deferred, and the slots with a large key that was copied while clients waited at the fence.
    pub busy_slots: Slots,
    deletion_rounds: u32,
    broken_connections: u32,
    /// The largest key of the latest round that copied keys. `largest_round_us` is the start time of that round.
    largest: Largest,
    largest_round_us: Option<u64>,
    /// When the fence was asked for.
    fenced_us: u64,
    /// When the clients of the fence have waited for `raft.move-pause`. A failover of the source does not count.
    deadline_us: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Scan {
    cursor: Vec<u8>,
    percent: u64,
    chunks: u32,
}

impl Scan {
    fn new() -> Scan {
        Scan { cursor: FIRST_CURSOR.into(), percent: 0, chunks: 0 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Awaited {
    // Of the source.
    GroupMetadata,
    EndOfLog,
    Changes,
    Chunk,
    States,
    Fence,
    // Of the target.
    Nothing,
    OwnMetadata,
    EndOfRound,
    Deferral,
    Complaint,
    Ownership,
    /// The last request, whose outcome does not matter.
    Farewell,
}

impl Attempt {
    pub fn begin(map: Map, metadata: GroupMetadata, pause_us: u64) -> Result<(Attempt, Action), CallError> {
        let mut attempt = Attempt {
            arrival: map.arriving.clone().ok_or_else(malformed)?,
            map,
            word_limit: metadata.word_limit(),
            metadata: Some(metadata),
            pause_us,
            awaited: Awaited::Nothing,
            backlog: Backlog::default(),
            index: None,
            until: 0,
            scan: Some(Scan::new()),
            puts: 0,
            round_us: None,
            shortest_round_us: u64::MAX,
            futile_rounds: 0,
            busy_slots: Slots::default(),
            deletion_rounds: 0,
            broken_connections: 0,
            largest: Default::default(),
            largest_round_us: None,
            fenced_us: 0,
            deadline_us: None,
        };
        let action = attempt.plan(0);
        Ok((attempt, action))
    }

    /// Returns `None` when the attempt is over. If it is still open then, the next `NEXT` closes it.
    pub fn next(&mut self, last: CallResult, now_us: u64) -> Option<Action> {
        use Awaited::{Complaint, Deferral, EndOfRound, Farewell, Nothing, OwnMetadata, Ownership};
        if self.awaited == Farewell
            || last.is_err()
                && matches!(
                    self.awaited,
                    Nothing | OwnMetadata | EndOfRound | Deferral | Complaint | Ownership
                )
        {
            return None;
        }
        self.broken_connections += u32::from(last.as_ref().is_err_and(|it| it.cause == Cause::LeaderLost));
        Some(match last.and_then(|reply| self.take(reply, now_us)) {
            Ok(action) => action,
            Err(error) if !error.is_transient() => self.give_up(Ending::Failure, error.reason()),
            Err(_) if self.broken_connections >= MAX_BROKEN_CONNECTIONS => {
                self.give_up(Ending::Setback, "the source keeps closing the connection: see its log")
            }
            Err(error) if matches!(error.code(), Some(ErrorCode::Purged | ErrorCode::History)) => self
                .give_up(
                    Ending::Setback,
                    "the source has purged its log during the copy: raise raft.log-keep-size there",
                ),
            Err(error) => {
                // A cursor is valid only at the server that has given it.
                self.scan = self.scan.take().map(|_| Scan::new());
                (self.round_us, self.deadline_us) = (None, None);
                self.note(Complaint, &format!("waits for group {}: {error}", self.arrival.source))
            }
        })
    }

    fn take(&mut self, reply: Reply, now_us: u64) -> Result<Action, CallError> {
        match std::mem::replace(&mut self.awaited, Awaited::Nothing) {
            Awaited::Nothing | Awaited::Farewell => {}
            Awaited::Complaint => return Ok(Action::Rest(RETRY_MS)),
            Awaited::GroupMetadata => {
                let [source] = first(bulks(reply)?)?;
                let source = GroupMetadata::decode(&source)?;
                self.metadata.take().map_or(Ok(()), |own| own.check_source(&source))?;
                if self.index.is_none() {
                    self.backlog = Backlog::new(&source);
                }
            }
            Awaited::OwnMetadata => {
                let [own] = first(bulks(reply)?)?;
                (self.metadata, self.backlog.has_new_functions) = (Some(GroupMetadata::decode(&own)?), false);
            }
            Awaited::EndOfLog => {
                self.until = self.backlog.read(reply, &self.arrival)?;
                self.index.get_or_insert(self.until);
            }
            Awaited::Changes => self.index = Some(self.backlog.read(reply, &self.arrival)?),
            Awaited::Chunk => {
                let mut reply = bulks(reply)?;
                reply.drain(reply.len().min(3)..).for_each(|key| self.backlog.add(key));
                let [records, cursor, percent] = first(reply)?;
                let (percent, chunks) =
                    (parse(&percent)?, self.scan.as_ref().map_or(0, |scan| scan.chunks + 1));
                self.scan = (!cursor.is_empty()).then_some(Scan { cursor, percent, chunks });
                self.carry(records)?;
            }
            Awaited::States => {
                let [records, generation, deletions] = first(bulks(reply)?)?;
                // A source that was recovered at the same addresses may have lost the fence.
                if parse::<u64>(&generation)? != self.map.groups[&self.arrival.source].generation {
                    return Ok(self.give_up(Ending::Retry, "the source was replaced"));
                }
                let count = self.carry(records)?;
                self.backlog.remove(count);
                self.backlog.records.extend(deletions);
            }
            Awaited::EndOfRound => {
                // The target announces each expiry or eviction while clients wait. The source announces it earlier
                // if it is asked for the key.
                let deleted = bulks(reply)?;
                if deleted.len() <= CHUNK_KEYS || self.deletion_rounds == MAX_DELETION_ROUNDS {
                    return Ok(self.judge_round(now_us));
                }
                (self.round_us, self.deletion_rounds) = (None, self.deletion_rounds + 1);
                for key in deleted {
                    self.backlog.add(key);
                }
            }
            Awaited::Deferral => {
                self.map = map_in(bulks(reply)?)?;
                self.arrival = self.map.arriving.clone().ok_or_else(malformed)?;
            }
            Awaited::Fence => {
                if !map_in(bulks(reply)?)?.is_fenced_for(&self.arrival.attempt) {
                    return Ok(self.give_up(Ending::Retry, "the slots have changed their owner"));
                }
                (self.until, self.deadline_us) = (u64::MAX, Some(now_us + self.pause_us));
            }
            Awaited::Ownership => {
                let [map] = first(bulks(reply)?)?;
                return Ok(self.ask_source(Awaited::Farewell, Step::sync(map)));
            }
        }
        Ok(self.plan(now_us))
    }

    /// Takes records for the next `PUT`, and returns their number.
    fn carry(&mut self, records: Vec<u8>) -> Result<usize, CallError> {
        let decoded = Record::decode_all(&records)?;
        if std::mem::replace(&mut self.largest_round_us, self.round_us) != self.round_us {
            self.largest = Default::default();
        }
        for record in &decoded {
            if let Record::Key { key, value, .. } = record {
                self.largest.note(key, value);
            }
        }
        if self.deadline_us.is_some() {
            self.busy_slots = self.busy_slots.union(&self.largest.slot_if_large());
        }
        if let Some((limit, setting)) =
            self.word_limit.as_ref().filter(|(limit, _)| records.len() + PUT_BYTES > *limit)
        {
            return Err(format!(
                "the target takes {limit} bytes at once{}: raise its {setting}",
                self.largest.clause("is")
            )
            .into());
        }
        let count = decoded.len();
        assert!(
            std::mem::replace(&mut self.backlog.records, records).is_empty(),
            "records are put before others are pulled"
        );
        Ok(count)
    }

    fn plan(&mut self, now_us: u64) -> Action {
        if self.metadata.is_some() {
            return self.ask_source(Awaited::GroupMetadata, Step::Metadata);
        }
        let Some(index) = self.index else { return self.read_log(None) };
        if self.backlog.is_void {
            return self.give_up(Ending::Setback, "the source was flushed or restored during the copy");
        }
        if self.deadline_us.is_some_and(|deadline_us| now_us > deadline_us) {
            return self.give_up(Ending::Setback, &self.too_long(now_us - self.fenced_us));
        }
        if !self.backlog.records.is_empty() {
            let records = std::mem::take(&mut self.backlog.records).into();
            let step = self.at_target(AttemptStep::Put { records });
            self.puts += 1;
            return Action::Send(To::Own, step);
        }
        let is_reading = index < self.until && self.backlog.fenced_map.is_none();
        if self.backlog.is_full() || self.backlog.has_keys() && !is_reading && self.scan.is_none() {
            let keys = self.backlog.keys().take(CHUNK_KEYS).cloned().map(Word::from).collect();
            return self.ask_source(Awaited::States, Step::States { keys });
        }
        match (&mut self.scan, &self.backlog.fenced_map, self.round_us) {
            _ if is_reading => self.read_log(Some(index)),
            (Some(scan), ..) if scan.chunks == CHUNKS_BETWEEN_READS => {
                scan.chunks += 1;
                self.note(Awaited::Nothing, "")
            }
            (Some(scan), ..) if scan.chunks > CHUNKS_BETWEEN_READS => {
                scan.chunks = 0;
                self.read_log(None)
            }
            (Some(scan), ..) => {
                let cursor = scan.cursor.clone().into();
                self.ask_source(Awaited::Chunk, Step::Scan { slots: self.arrival.slots.clone(), cursor })
            }
            // The functions are compared last, so that an application has time to load its new code in both groups.
            (None, Some(_), _) if self.backlog.has_new_functions => {
                self.awaited = Awaited::OwnMetadata;
                Action::Step(To::Own, Step::Metadata)
            }
            (None, Some(map), _) => {
                self.awaited = Awaited::Ownership;
                let pause_ms = (now_us - self.fenced_us).div_ceil(1000);
                Action::Step(To::Own, self.at_target(AttemptStep::Own { map: map.clone().into(), pause_ms }))
            }
            (None, None, Some(_)) => self.note(Awaited::EndOfRound, ""),
            (None, None, None) => {
                self.round_us = Some(now_us);
                self.read_log(None)
            }
        }
    }

    /// The round behind the fence takes about as long as the one before it.
    fn judge_round(&mut self, now_us: u64) -> Action {
        let took_us = now_us - self.round_us.take().expect("a round has ended");
        let is_shrinking = took_us < self.shortest_round_us / 10 * 9;
        self.shortest_round_us = self.shortest_round_us.min(took_us);
        if took_us <= self.pause_us && (took_us <= SHORT_ROUND_US || !is_shrinking) {
            self.fenced_us = now_us;
            return self.ask_source(Awaited::Fence, Step::Fence { map: self.map.encode().into() });
        }
        if let Some(action) = (!is_shrinking).then(|| self.defer_large_key()).flatten() {
            return action;
        }
        self.futile_rounds += u32::from(!is_shrinking);
        match self.futile_rounds {
            MAX_FUTILE_ROUNDS.. => self.give_up(Ending::Failure, &self.too_long(took_us)),
            _ => self.plan(now_us),
        }
    }

    /// Defers the slot of a large key to a later attempt, unless it is the only slot of this attempt. Each round copies
    /// a changed key in full, so one large key can keep all rounds long.
    fn defer_large_key(&mut self) -> Option<Action> {
        let slots = self.largest.slot_if_large();
        if slots.is_empty() || slots == self.arrival.slots || self.busy_slots.len() >= MAX_DEFERRALS {
            return None;
        }
        assert!(!self.backlog.has_keys(), "no key of a deferred slot is pulled later");
        (self.largest, self.shortest_round_us, self.futile_rounds) = (Largest::default(), u64::MAX, 0);
        (self.awaited, self.busy_slots) = (Awaited::Deferral, self.busy_slots.union(&slots));
        Some(Action::Step(To::Own, self.at_target(AttemptStep::Defer { slots })))
    }

    fn too_long(&self, took_us: u64) -> String {
        format!(
            "copying the last changes takes {} ms, and raft.move-pause is {}{}: raise it in both groups, or move when less is written",
            took_us.div_ceil(1000),
            self.pause_us / 1000,
            self.largest.clause("is")
        )
    }

    fn source(&self) -> To {
        To::Group(self.arrival.source.clone())
    }

    fn ask_source(&mut self, awaited: Awaited, step: Step<'static>) -> Action {
        self.awaited = awaited;
        Action::Step(self.source(), step)
    }

    fn read_log(&mut self, index: Option<u64>) -> Action {
        self.awaited = if index.is_some() { Awaited::Changes } else { Awaited::EndOfLog };
        Action::Changes(self.source(), index)
    }

    fn at_target(&self, step: AttemptStep<'static>) -> Step<'static> {
        Step::InAttempt { attempt: self.arrival.attempt.clone(), puts: self.puts, step }
    }

    /// Reports the progress. The reply shows that all `PUT`s are committed, and that the attempt is still open. It
    /// names keys whose copies have expired.
    fn note(&mut self, awaited: Awaited, message: &str) -> Action {
        self.awaited = awaited;
        let percent = self.scan.as_ref().map_or(100, |scan| scan.percent);
        Action::Step(To::Own, self.at_target(AttemptStep::Note { percent, message: message.into() }))
    }

    fn give_up(&mut self, ending: Ending, reason: &str) -> Action {
        self.awaited = Awaited::Farewell;
        Action::Step(To::Own, self.at_target(AttemptStep::GiveUp { ending, reason: reason.into() }))
    }
}
