//! Which keys are in doubt after a failure, as the server goes on with the log (J1).

use super::super::rollback::dirty_keys::DirtyKeys;
use redisraft_consensus::Index;
use redisraft_model::dataset::failures::{Cause, Failure, name_keys};
use redisraft_model::dataset::rollback::Key;
use redisraft_model::effects::access::{self, Access};
use redisraft_model::effects::corrections;
use redisraft_model::records::failures::Record;
use redisraft_resp::{Effect, effects};
use std::collections::{BTreeSet, VecDeque};

/// The longest entry whose keys are followed. It is parsed in one stretch.
pub(super) const MAX_ENTRY_BYTES: u64 = 32 << 20;
/// The most names of failed commands that are kept, and the length of each.
pub(super) const MAX_COMMANDS: usize = 16;
const MAX_NAME_CHARS: usize = 32;

/// Why only a snapshot can mend the dataset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Renewal {
    /// The snapshot must have this entry.
    pub through: Index,
    /// Continues a sentence after "because".
    pub reason: String,
}

/// The time from a failure until no key is in doubt.
#[derive(Default)]
pub(super) struct Doubt {
    /// The next entry to follow, and the last one that the server has executed. Both are 0 before the first failure.
    pub next: Index,
    pub executed: Index,
    /// The failures in the entries from `next` on.
    ahead: VecDeque<Failure>,
    keys: DirtyKeys,
    pub renewal: Option<Renewal>,
    /// The first and the last entry with a failure that is not reported as a loss, or 0.
    pub first_failed: Index,
    pub last_failed: Index,
    /// The commands of those failures, in lower case.
    pub commands: BTreeSet<String>,
    /// The gravest cause of a failure.
    pub cause: Cause,
    /// The last entry that records a loss, or 0.
    pub lost_at: Index,
    /// A key has stopped being in doubt since this was last reset.
    pub has_settled: bool,
}

/// What is needed to follow an entry.
pub(super) struct Reader<'a> {
    /// Whether the errors of a command with this name are no failures.
    pub may_fail: &'a dyn Fn(&[u8]) -> bool,
}

impl Doubt {
    pub fn on_executed(&mut self, through: Index, failures: Vec<Failure>) {
        if self.next == 0 {
            self.next = failures.first().map_or(0, |failure| failure.span.index);
        }
        self.executed = through;
        self.ahead.extend(failures);
    }

    /// The entry to pass to [`Doubt::follow`] next.
    pub fn due(&self) -> Option<Index> {
        (1..=self.executed).contains(&self.next).then_some(self.next)
    }

    /// Whether the dataset is that of the log again.
    pub fn is_over(&self) -> bool {
        self.ahead.is_empty() && self.keys.pending() == 0 && self.renewal.is_none()
    }

    pub fn to_ask(&self) -> Vec<Key> {
        self.keys.to_ask()
    }

    pub fn needs_snapshot(&mut self, through: Index, reason: impl FnOnce() -> String) {
        self.renewal.get_or_insert_with(|| Renewal { through, reason: reason() });
    }

    /// Takes the payload of entry `next`, or `None` if that cannot be read, or is too long.
    pub fn follow(&mut self, payload: Option<&[u8]>, reader: &Reader) {
        let index = self.next;
        self.next += 1;
        let count = self.ahead.partition_point(|failure| failure.span.index <= index);
        let mut failures: Vec<Failure> = self.ahead.drain(..count).collect();
        let Some(payload) = payload else {
            failures.iter().for_each(|failure| self.note(index, failure.cause));
            return self.needs_snapshot(index, || format!("entry {index} is too long, or cannot be read"));
        };
        if let Some(Record::Lost(_)) = Record::decode(payload) {
            // The earlier failures are part of that loss.
            (self.lost_at, self.first_failed, self.last_failed) = (index, 0, 0);
            self.commands.clear();
            let reason = "a leader has gone on without the writes of a failed command".into();
            self.renewal = Some(Renewal { through: index, reason });
            return;
        }
        if failures.is_empty() && self.keys.pending() == 0 {
            return;
        }
        excuse(&mut failures, index, payload, reader);
        failures.iter().for_each(|failure| self.note(index, failure.cause));
        let with_commands = spans_with_commands(&failures, index, payload);
        let (mut walk, mut unmet, mut failures) = (effects(payload), failures.len(), &failures[..]);
        while let Some(effect) = walk.step() {
            failures = &failures[failures.partition_point(|it| (it.span.last as usize) < effect.offset)..];
            let failure = failures.first().filter(|it| it.span.contains(index, effect.offset));
            unmet -= failures.iter().take_while(|it| it.span.first as usize == effect.offset).count();
            let followed = match failure {
                // Some other command of the transaction is the likely cause. Asking again shows whether it was.
                Some(failure) if is_correction(&effect) && with_commands.contains(&failure.span.first) => {
                    effect
                        .argument(1)
                        .into_iter()
                        .try_for_each(|key| self.keys.add((effect.database as u32, key)))
                }
                Some(failure) => self.failed(failure.cause, &effect),
                None => self.executed(&effect),
            };
            if let Err(reason) = followed {
                self.needs_snapshot(self.last_failed, || reason);
            }
        }
        if unmet > 0 {
            self.needs_snapshot(index, || "the failed command is not known".into());
        }
    }

    fn note(&mut self, index: Index, cause: Cause) {
        if self.first_failed == 0 {
            self.first_failed = index;
        }
        (self.last_failed, self.cause) = (index, self.cause.max(cause));
    }

    /// Takes a command of a span that has failed. An `Err` says why only a snapshot can help.
    fn failed(&mut self, cause: Cause, effect: &Effect) -> Result<(), String> {
        let access = access_of(effect);
        if !matches!(access, Some(Access::Nothing | Access::Note)) && self.commands.len() < MAX_COMMANDS {
            self.commands.insert(name_of(effect));
        }
        let shown = || name_of(effect).to_ascii_uppercase();
        match access {
            Some(Access::Nothing | Access::Note) => {}
            Some(Access::Replaces(written) | Access::Changes { written, .. }) => {
                written.into_iter().try_for_each(|name| self.keys.add(name))?
            }
            Some(Access::Unnamed) | None => {
                // Most commands begin with a key, which the report of a loss should name.
                let first = effect.argument(1).filter(|_| !effect.is("FUNCTION"));
                first.into_iter().try_for_each(|key| self.keys.add((effect.database as u32, key)))?;
                return Err(format!("the keys of {} are not known", shown()));
            }
        }
        match cause {
            // The leader's states would fail in the same way.
            Cause::Error if is_correction(effect) => Err("the server cannot take the leader's value".into()),
            Cause::Error => Ok(()),
            Cause::Skipped => Err("the server has crashed there".into()),
            Cause::NoCommand | Cause::NoDatabase => Err("the server lacks a command or a database".into()),
        }
    }

    /// Takes a command that the server has executed without an error, though perhaps on keys that are in doubt.
    fn executed(&mut self, effect: &Effect) -> Result<(), String> {
        let before = self.keys.pending();
        if before > 0 {
            let access = access_of(effect);
            let unknown = || format!("the log goes on with {}", name_of(effect).to_ascii_uppercase());
            self.keys.admit(access.ok_or_else(unknown)?)?;
        }
        self.has_settled |= self.keys.pending() < before;
        Ok(())
    }

    /// Names the commands that have failed, and the first entry in which one has.
    pub fn describe(&self) -> String {
        let commands = self.commands.iter().map(|name| name.to_ascii_uppercase()).collect::<Vec<_>>();
        let commands = if commands.is_empty() { "a command".into() } else { commands.join(", ") };
        format!("{commands:.300} (entry {})", self.first_failed)
    }

    /// The keys that are in doubt now.
    pub fn keys(&self) -> Vec<Key> {
        self.keys.dirty()
    }

    /// The text of the loss if the dataset stays as it is.
    pub fn loss(&self) -> String {
        let keys = match (self.keys(), &self.renewal) {
            (keys, _) if keys.is_empty() => "keys that are not known".into(),
            (keys, None) => name_keys(&keys),
            (keys, Some(_)) => format!("{}, and perhaps other keys", name_keys(&keys)),
        };
        format!("no node could execute {}, so writes may be missing in {keys}", self.describe())
    }
}

/// Drops the failures that are only errors of commands which may fail.
fn excuse(failures: &mut Vec<Failure>, index: Index, payload: &[u8], reader: &Reader) {
    let mut walk = effects(payload);
    while let Some(effect) = walk.step().filter(|_| !failures.is_empty()) {
        if (reader.may_fail)(effect.name()) {
            failures.retain(|it| it.cause != Cause::Error || !it.span.contains(index, effect.offset));
        }
    }
}

/// Where those failed spans begin that have another write than the states of keys.
fn spans_with_commands(mut failures: &[Failure], index: Index, payload: &[u8]) -> BTreeSet<u32> {
    let (mut walk, mut found) = (effects(payload), BTreeSet::new());
    while let Some(effect) = walk.step().filter(|_| !failures.is_empty()) {
        failures = &failures[failures.partition_point(|it| (it.span.last as usize) < effect.offset)..];
        let is_write = || !matches!(access::of(&effect), Some(Access::Nothing | Access::Note));
        let is_state = || is_correction(&effect) || effect.is("DEL");
        let failure = failures.first().filter(|it| it.span.contains(index, effect.offset));
        found.extend(failure.filter(|_| is_write() && !is_state()).map(|it| it.span.first));
    }
    found
}

fn is_correction(effect: &Effect) -> bool {
    corrections::is_correction(|at| effect.argument(at))
}

/// Like [`access::of`], for an effect that has been executed. It also covers what only this server knows.
fn access_of<'p>(effect: &Effect<'p, '_>) -> Option<Access<'p>> {
    let here = |key| (effect.database as u32, key);
    if is_correction(effect) {
        return Some(Access::Replaces(vec![here(effect.argument(1)?)]));
    }
    access::of(effect).or_else(|| access::declared(effect))
}

fn name_of(effect: &Effect) -> String {
    let visible = |byte: &u8| if byte.is_ascii_graphic() { byte.to_ascii_lowercase() as char } else { '?' };
    effect.name().iter().take(MAX_NAME_CHARS).map(visible).collect()
}
