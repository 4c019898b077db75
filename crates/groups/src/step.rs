//! The steps of `RAFT.STEP`, and their words on the wire. `steps/` carries them out.
//!
//! A reply is an array of words. Unless a step says otherwise, that has the recipient's map after the step.

use crate::call::{malformed, parse, text};
use crate::points::PointStep;
use redisraft_frontend::slots::{Ending, Slots, check_name};
use redisraft_net::client::CallError;
use std::borrow::Cow;

/// Bytes that a step passes on as they are: an encoded map, a key, records. A decoded step borrows them.
pub type Word<'w> = Cow<'w, [u8]>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Step<'w> {
    /// Replies nothing. The recipient leads here.
    Hello,
    /// Adds the id of the cluster to its reply.
    Map,
    /// Replies the group's metadata (`metadata.rs`).
    Metadata,
    /// Replies the `FUNCTION DUMP`, if there are functions.
    Functions,
    /// Merges the caller's map. `attempt` is that of the caller's fence, or empty. It is closed first if it is overdue.
    Sync {
        map: Word<'w>,
        attempt: String,
        is_overdue: bool,
    },
    /// Replies the first map of the group that `map` describes.
    Admit {
        map: Word<'w>,
    },
    /// Asks the target for a move.
    Want {
        map: Word<'w>,
        name: String,
        slots: Slots,
    },
    Cancel {
        name: String,
    },
    /// Replies records: see `steps/source.rs`.
    Scan {
        slots: Slots,
        cursor: Word<'w>,
    },
    /// Replies records too.
    States {
        keys: Vec<Word<'w>>,
    },
    /// The map of the reply has the fence, unless the caller's is outdated.
    Fence {
        map: Word<'w>,
    },
    /// Each message has three words: command, channel and text. Replies nothing.
    Publish {
        messages: Vec<Word<'w>>,
    },
    /// Accepted only from a user who may run `RAFT.GROUP FORM`.
    Form(FormStep<'w>),
    /// A step of a restore point.
    Point(PointStep),

    // The others are taken only from a thread of the recipient's own process.
    /// Makes the log unreadable for the releases that would ignore a map. The raft thread answers.
    Need,
    /// Replies a map that has this cluster as the only group of `deployment`, if it can become a group.
    Describe {
        deployment: String,
        name: String,
        is_joining: bool,
    },
    /// Loads the functions of the deployment. Replies nothing.
    Libraries {
        dump: Word<'w>,
    },
    /// Gives this cluster the deployment's settings, which are in `metadata`. The raft thread answers.
    Settings {
        metadata: Word<'w>,
    },
    /// Stores the first map. Replies nothing.
    Create {
        map: Word<'w>,
    },
    /// Ends a suspension, with the maps of the other groups. Replies nothing.
    Resume {
        maps: Vec<Word<'w>>,
    },
    /// Replies the words of a `Sync` with `group`, which may be empty.
    Tell {
        group: String,
    },
    /// Merges the reply to a `Sync` that has asked about `attempt`.
    Hear {
        map: Word<'w>,
        attempt: String,
    },
    Silent {
        group: String,
        reason: String,
    },
    Leave,
    Forget {
        group: String,
    },
    Take {
        slots: Slots,
    },
    Discard {
        slots: Slots,
    },
    /// Asks for the mover's next work: see `steps/target.rs`. The `deferred` slots of a move come last.
    Next {
        attempt: String,
        deferred: Slots,
    },
    /// `puts` counts the `Put`s before this step, so that the target notices a gap (S4).
    InAttempt {
        attempt: String,
        puts: u64,
        step: AttemptStep<'w>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AttemptStep<'w> {
    /// Replies nothing.
    Put { records: Word<'w> },
    /// Reports the progress. Replies keys whose copies have expired.
    Note { percent: u64, message: String },
    /// Leaves these slots to a later attempt.
    Defer { slots: Slots },
    /// Takes the slots. `map` is the source's, as the fence has written it.
    Own { map: Word<'w>, pause_ms: u64 },
    /// Replies nothing.
    GiveUp { ending: Ending, reason: String },
}

/// The steps of `RAFT.GROUP FORM`. The recipient needs no valid map.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum FormStep<'w> {
    /// Replies three words: a map that has only this cluster, the number of keys, and the stored map (empty if there is
    /// none).
    Candidate,
    /// Scans the next chunk of the keys. Replies which of `slots` had keys in that chunk, and the next cursor.
    Census { slots: Slots, cursor: u64 },
    /// Like [`Step::Need`], but refuses a cluster with Sentinel clients unless `is_forced` is set.
    Prepare { is_forced: bool },
    /// Stores the first map, unless the cluster already has it. Fails if the plan expects an empty cluster
    /// (`is_empty`), and the cluster has keys. Replies nothing.
    Become { map: Word<'w>, is_empty: bool },
}

impl<'w> Step<'w> {
    /// An exchange of maps that asks about no fence.
    pub fn sync(map: impl Into<Word<'w>>) -> Step<'w> {
        Step::Sync { map: map.into(), attempt: String::new(), is_overdue: false }
    }

    /// Whether another group may send this step.
    pub fn is_public(&self) -> bool {
        use Step::*;
        match self {
            Hello | Map | Metadata | Functions | Sync { .. } | Admit { .. } | Want { .. } | Cancel { .. } => {
                true
            }
            Scan { .. } | States { .. } | Fence { .. } | Publish { .. } => true,
            Form(_) | Point(_) => true,
            Need | Describe { .. } | Libraries { .. } | Create { .. } | Resume { .. } | Tell { .. } => false,
            Hear { .. } | Silent { .. } | Leave | Forget { .. } | Take { .. } | Discard { .. } => false,
            Settings { .. } | Next { .. } | InAttempt { .. } => false,
        }
    }

    /// The first word.
    pub fn verb(&self) -> &'static [u8] {
        match self {
            Step::Hello => b"HELLO",
            Step::Map => b"MAP",
            Step::Metadata => b"FACTS",
            Step::Functions => b"FUNCTIONS",
            Step::Sync { .. } => b"SYNC",
            Step::Admit { .. } => b"ADMIT",
            Step::Want { .. } => b"WANT",
            Step::Cancel { .. } => b"CANCEL",
            Step::Scan { .. } => b"SCAN",
            Step::States { .. } => b"STATES",
            Step::Fence { .. } => b"FENCE",
            Step::Publish { .. } => b"PUBLISH",
            Step::Form(FormStep::Candidate) => b"CANDIDATE",
            Step::Form(FormStep::Census { .. }) => b"CENSUS",
            Step::Form(FormStep::Prepare { .. }) => b"PREPARE",
            Step::Form(FormStep::Become { .. }) => b"BECOME",
            Step::Point(_) => b"POINT",
            Step::Need => b"NEED",
            Step::Describe { is_joining: false, .. } => b"FOUNDER",
            Step::Describe { is_joining: true, .. } => b"NEWCOMER",
            Step::Libraries { .. } => b"LIBRARIES",
            Step::Settings { .. } => b"SETTINGS",
            Step::Create { .. } => b"CREATE",
            Step::Resume { .. } => b"RESUME",
            Step::Tell { .. } => b"TELL",
            Step::Hear { .. } => b"HEAR",
            Step::Silent { .. } => b"SILENT",
            Step::Leave => b"LEAVE",
            Step::Forget { .. } => b"FORGET",
            Step::Take { .. } => b"TAKE",
            Step::Discard { .. } => b"DISCARD",
            Step::Next { .. } => b"NEXT",
            Step::InAttempt { step, .. } => match step {
                AttemptStep::Put { .. } => b"PUT",
                AttemptStep::Note { .. } => b"NOTE",
                AttemptStep::Defer { .. } => b"DEFER",
                AttemptStep::Own { .. } => b"OWN",
                AttemptStep::GiveUp { ending: Ending::Retry, .. } => b"RETRY",
                AttemptStep::GiveUp { ending: Ending::Setback, .. } => b"SETBACK",
                AttemptStep::GiveUp { ending: Ending::Failure, .. } => b"FAIL",
            },
        }
    }

    /// The words that follow the recipient.
    pub fn encode(&self) -> Vec<Word<'_>> {
        fn raw(word: &[u8]) -> Word<'_> {
            word.into()
        }
        fn shown(value: impl ToString) -> Word<'static> {
            text(value).into()
        }
        let mut words = match self {
            Step::Hello | Step::Map | Step::Metadata | Step::Functions | Step::Need | Step::Leave => {
                Vec::new()
            }
            Step::Sync { map, attempt, is_overdue } => vec![raw(map), shown(attempt), shown(is_overdue)],
            Step::Admit { map } | Step::Fence { map } | Step::Create { map } => vec![raw(map)],
            Step::Want { map, name, slots } => vec![raw(map), shown(name), shown(slots)],
            Step::Cancel { name } => vec![shown(name)],
            Step::Next { attempt, deferred } if deferred.is_empty() => vec![shown(attempt)],
            Step::Next { attempt, deferred } => vec![shown(attempt), shown(deferred)],
            Step::Scan { slots, cursor } => vec![shown(slots), raw(cursor)],
            Step::States { keys: all } | Step::Publish { messages: all } | Step::Resume { maps: all } => {
                all.iter().map(|word| raw(word)).collect()
            }
            Step::Form(FormStep::Candidate) => Vec::new(),
            Step::Form(FormStep::Census { slots, cursor }) => vec![shown(slots), shown(cursor)],
            Step::Form(FormStep::Prepare { is_forced }) => vec![shown(is_forced)],
            Step::Form(FormStep::Become { map, is_empty }) => vec![raw(map), shown(is_empty)],
            Step::Describe { deployment, name, .. } => vec![shown(deployment), shown(name)],
            Step::Point(step) => step.encode().into_iter().map(Word::from).collect(),
            Step::Libraries { dump } => vec![raw(dump)],
            Step::Settings { metadata } => vec![raw(metadata)],
            Step::Tell { group } | Step::Forget { group } => vec![shown(group)],
            Step::Hear { map, attempt } => vec![raw(map), shown(attempt)],
            Step::Silent { group, reason } => vec![shown(group), shown(reason)],
            Step::Take { slots } | Step::Discard { slots } => vec![shown(slots)],
            Step::InAttempt { attempt, puts, step } => {
                let rest = match step {
                    AttemptStep::Put { records } => vec![raw(records)],
                    AttemptStep::Note { percent, message } => vec![shown(percent), shown(message)],
                    AttemptStep::Defer { slots } => vec![shown(slots)],
                    AttemptStep::Own { map, pause_ms } => vec![raw(map), shown(pause_ms)],
                    AttemptStep::GiveUp { reason, .. } => vec![shown(reason)],
                };
                [shown(attempt), shown(puts)].into_iter().chain(rest).collect()
            }
        };
        words.insert(0, raw(self.verb()));
        words
    }

    /// `words` follow the recipient.
    pub fn decode(words: &[&'w [u8]]) -> Result<Step<'w>, CallError> {
        let named = |word: &[u8]| check_name(word).map(String::from);
        let all = |words: &[&'w [u8]]| words.iter().copied().map(Word::from).collect();
        Ok(match *words {
            [b"HELLO"] => Step::Hello,
            [b"MAP"] => Step::Map,
            [b"FACTS"] => Step::Metadata,
            [b"FUNCTIONS"] => Step::Functions,
            [b"SYNC", map, attempt, is_overdue] => {
                Step::Sync { map: map.into(), attempt: parse(attempt)?, is_overdue: parse(is_overdue)? }
            }
            [b"ADMIT", map] => Step::Admit { map: map.into() },
            [b"WANT", map, name, slots] => {
                Step::Want { map: map.into(), name: named(name)?, slots: parse(slots)? }
            }
            [b"CANCEL", name] => Step::Cancel { name: named(name)? },
            [b"SCAN", slots, cursor] => Step::Scan { slots: parse(slots)?, cursor: cursor.into() },
            [b"STATES", ref keys @ ..] => Step::States { keys: all(keys) },
            [b"FENCE", map] => Step::Fence { map: map.into() },
            [b"PUBLISH", ref messages @ ..] => Step::Publish { messages: all(messages) },
            [b"CANDIDATE"] => Step::Form(FormStep::Candidate),
            [b"CENSUS", slots, cursor] => {
                Step::Form(FormStep::Census { slots: parse(slots)?, cursor: parse(cursor)? })
            }
            [b"PREPARE", is_forced] => Step::Form(FormStep::Prepare { is_forced: parse(is_forced)? }),
            [b"BECOME", map, is_empty] => {
                Step::Form(FormStep::Become { map: map.into(), is_empty: parse(is_empty)? })
            }
            [b"POINT", ref rest @ ..] => Step::Point(PointStep::decode(rest)?),
            [b"NEED"] => Step::Need,
            [verb @ (b"FOUNDER" | b"NEWCOMER"), deployment, name] => Step::Describe {
                deployment: parse(deployment)?,
                name: parse(name)?,
                is_joining: verb == b"NEWCOMER",
            },
            [b"LIBRARIES", dump] => Step::Libraries { dump: dump.into() },
            [b"SETTINGS", metadata] => Step::Settings { metadata: metadata.into() },
            [b"CREATE", map] => Step::Create { map: map.into() },
            [b"RESUME", ref maps @ ..] => Step::Resume { maps: all(maps) },
            [b"TELL", group] => Step::Tell { group: parse(group)? },
            [b"HEAR", map, attempt] => Step::Hear { map: map.into(), attempt: parse(attempt)? },
            [b"SILENT", group, reason] => Step::Silent { group: named(group)?, reason: parse(reason)? },
            [b"LEAVE"] => Step::Leave,
            [b"FORGET", group] => Step::Forget { group: named(group)? },
            [b"TAKE", slots] => Step::Take { slots: parse(slots)? },
            [b"DISCARD", slots] => Step::Discard { slots: parse(slots)? },
            [b"NEXT", attempt] => Step::Next { attempt: named(attempt)?, deferred: Slots::default() },
            [b"NEXT", attempt, slots] => Step::Next { attempt: named(attempt)?, deferred: parse(slots)? },
            [verb, attempt, puts, ref rest @ ..] => {
                let give_up =
                    |ending, reason| parse(reason).map(|reason| AttemptStep::GiveUp { ending, reason });
                let step = match (verb, rest) {
                    (b"PUT", &[records]) => AttemptStep::Put { records: records.into() },
                    (b"NOTE", &[percent, message]) => {
                        AttemptStep::Note { percent: parse(percent)?, message: parse(message)? }
                    }
                    (b"DEFER", &[slots]) => AttemptStep::Defer { slots: parse(slots)? },
                    (b"OWN", &[map, pause_ms]) => {
                        AttemptStep::Own { map: map.into(), pause_ms: parse(pause_ms)? }
                    }
                    (b"RETRY", &[reason]) => give_up(Ending::Retry, reason)?,
                    (b"SETBACK", &[reason]) => give_up(Ending::Setback, reason)?,
                    (b"FAIL", &[reason]) => give_up(Ending::Failure, reason)?,
                    _ => return Err(malformed()),
                };
                Step::InAttempt { attempt: named(attempt)?, puts: parse(puts)?, step }
            }
            _ => return Err(malformed()),
        })
    }
}

/// These words as a command takes them.
pub fn slices<'a>(words: &'a [Word]) -> Vec<&'a [u8]> {
    words.iter().map(|word| &word[..]).collect()
}
