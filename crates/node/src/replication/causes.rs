//! Finds the deletions in the leader's stream that its server has made by itself, and spells them so (`model/records/implicit_deletions.rs`).
//!
//! At each such event the main thread puts a *note* into the stream, with the checksum of the key. Notes are not stored.
//!
//! ```text
//!   RAFT.LAPSE expired <k> | MULTI | DEL k | SET k v | EXEC        an event comes before the effects of its command
//!   HDEL h a | HDEL h b | RAFT.LAPSE hexpired <h>                  but Redis replicates fields as its cycle expires them
//! ```
//!
//! So an `HDEL` without a note waits for the first command that is no `HDEL` of its key: at the latest the mark of its turn. A
//! client's `HDEL` has a note too, or it could be taken for the beginning of such a row. The members of a set are treated as
//! fields, with `SREM`.

use redisraft_model::records::implicit_deletions::{Cause, ImplicitDeletion};
use redisraft_net::limits::LONG_COMMAND_BYTES;
use redisraft_resp::effects;
use redisraft_text::number;
use std::collections::BTreeMap;
use std::ffi::CStr;
use std::ops::Range;

/// The name of a note.
pub const NOTE: &CStr = c"RAFT.LAPSE";
/// The events of a client's deletion of fields.
const ASKED: [&[u8]; 2] = [b"hdel", b"srem"];

/// The arguments of the note for a keyspace event, if it needs one.
pub fn arguments(event: &[u8], key: &[u8]) -> Option<[String; 2]> {
    (ASKED.contains(&event) || ImplicitDeletion::of_event(event).is_some())
        .then(|| [String::from_utf8_lossy(event).into(), crc32fast::hash(key).to_string()])
}

/// What a deletion and its note have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    database: u32,
    key: u32,
    is_of_fields: bool,
}

impl Subject {
    /// Returns `None` for a command that the server does not delete with.
    fn of(database: u32, command: &[u8], args: &[Range<usize>]) -> Option<Subject> {
        let [name, key, fields @ ..] = args else { return None };
        let is = |wanted: &[u8]| command[name.clone()].eq_ignore_ascii_case(wanted);
        let is_of_fields = !fields.is_empty();
        let deletes = if is_of_fields { is(b"HDEL") || is(b"SREM") } else { is(b"DEL") || is(b"UNLINK") };
        deletes.then(|| Subject { database, key: crc32fast::hash(&command[key.clone()]), is_of_fields })
    }
}

#[derive(Default)]
pub struct Causes {
    /// The notes of this batch whose deletions are yet to come, each with its number. `None` is a client's deletion.
    notes: BTreeMap<(Subject, u64), Option<ImplicitDeletion>>,
    count: u64,
    /// The last effect has expired fields of this hash.
    expiring: Option<Subject>,
    /// The next note was taken when it was seen ahead.
    is_next_taken: bool,
    /// The stream has been looked at up to this offset.
    seen_until: u64,
}

impl Causes {
    /// Takes a note by its arguments. Returns `None` if it is malformed.
    pub fn note<'w>(&mut self, database: u32, mut arguments: impl Iterator<Item = &'w [u8]>) -> Option<()> {
        let (event, key) = (arguments.next()?, number(arguments.next()?)?);
        let deletion = if ASKED.contains(&event) { None } else { Some(ImplicitDeletion::of_event(event)?) };
        if std::mem::take(&mut self.is_next_taken) {
            self.expiring = None;
        } else {
            self.add(
                Subject { database, key, is_of_fields: deletion.is_none_or(ImplicitDeletion::is_of_fields) },
                deletion,
            );
        }
        Some(())
    }

    fn add(&mut self, subject: Subject, deletion: Option<ImplicitDeletion>) {
        self.count += 1;
        self.notes.insert((subject, self.count), deletion);
    }

    fn first_note(&self, subject: Subject) -> Option<(Subject, u64)> {
        self.notes.range((subject, 0)..=(subject, u64::MAX)).next().map(|(place, _)| *place)
    }

    /// All deletions of the notes so far have come.
    pub fn end_batch(&mut self) {
        self.notes.clear();
        self.expiring = None;
    }

    /// Whether the first command of `rest`, which follows `offset`, must wait for more of the stream.
    #[inline]
    pub fn must_wait(&mut self, database: u32, offset: u64, rest: &[u8], args: &[Range<usize>]) -> bool {
        let [name, key, _, ..] = args else { return false };
        let name = &rest[name.clone()];
        let deletion = match name {
            b"HDEL" if offset >= self.seen_until => ImplicitDeletion::Fields,
            b"SREM" if offset >= self.seen_until => ImplicitDeletion::Members,
            _ => return false,
        };
        let key = &rest[key.clone()];
        let subject = Subject { database, key: crc32fast::hash(key), is_of_fields: true };
        if self.first_note(subject).is_some() {
            return false;
        }
        let mut walk = effects(rest);
        while let Some(next) = walk.step() {
            if next.name() == name && next.argument(1) == Some(key) {
                continue;
            }
            self.seen_until = offset + next.offset as u64;
            let is_of_row = next.argument(1) == Some(deletion.event()) && next.number(2) == Some(subject.key);
            if next.name() == NOTE.to_bytes() && is_of_row {
                self.add(subject, Some(deletion));
                self.is_next_taken = true;
            }
            return false;
        }
        let waits = rest.len() < LONG_COMMAND_BYTES && walk.error().is_none();
        if !waits {
            self.seen_until = offset + walk.position() as u64;
        }
        waits
    }

    /// Spells the name of an effect that has just been logged. That of a move gets no cause, as nobody may hear of it.
    #[inline]
    pub fn spell(&mut self, database: u32, command: &mut [u8], args: &[Range<usize>], is_move: bool) {
        let bytes = command.len();
        let cause = self.cause(database, command, args).filter(|_| !is_move && bytes <= LONG_COMMAND_BYTES);
        let name = &mut command[args[0].clone()];
        match cause.and_then(|cause| cause.spelling(name)) {
            Some(spelling) => name.copy_from_slice(spelling),
            None if Cause::of(name, bytes).is_some() => name.make_ascii_uppercase(),
            None => {}
        }
    }

    #[inline]
    fn cause(&mut self, database: u32, command: &[u8], args: &[Range<usize>]) -> Option<Cause> {
        if self.notes.is_empty() && self.expiring.is_none() {
            return None;
        }
        let (expiring, subject) = (self.expiring.take(), Subject::of(database, command, args)?);
        let cause = match self.first_note(subject) {
            Some(place) => Cause::ImplicitDeletion(self.notes.remove(&place)??),
            None if expiring == Some(subject) => Cause::FurtherFields,
            None => return None,
        };
        self.expiring = subject.is_of_fields.then_some(subject);
        Some(cause)
    }
}

#[cfg(test)]
mod tests {
    use super::super::capture::{Capture, Piece};
    use redisraft_model::records::timestamp::sample::entry;

    /// `!expired k` is a note, and the stream ends with a mark.
    fn stream(text: &str) -> Vec<u8> {
        let command = |line: &str| match line.strip_prefix('!').and_then(|note| note.split_once(' ')) {
            Some((event, key)) => {
                format!(
                    "RAFT.LAPSE {};",
                    super::arguments(event.as_bytes(), key.as_bytes()).unwrap().join(" ")
                )
            }
            None => format!("{line};"),
        };
        entry(&(text.split(';').map(command).collect::<String>() + "RAFT.MARK 1 9"))
    }

    #[test]
    fn each_deletion_gets_its_cause_wherever_the_reads_end() {
        for (sent, logged) in [
            ("!expired a;DEL a;DEL a;!evicted b;UNLINK b", "dEL a;DEL a;UnLINK b"),
            (
                "!expired a;!expired b;MULTI;DEL c;DEL a;SET a 1;DEL b;DEL a;EXEC",
                "MULTI;DEL c;dEL a;SET a 1;dEL b;DEL a;EXEC",
            ),
            ("!expired a;RAFT.MARK 1 1;DEL a", "DEL a"),
            ("SELECT 2;!expired a;SELECT 0;DEL a", "DEL a"),
            ("dEL a;UnLINK a b;hDEL h f;del a;Del a", "DEL a;UNLINK a b;HDEL h f;del a;Del a"),
            (
                "HDEL h a;HDEL h b;!hexpired h;HDEL h c;HDEL g a;!hexpired g",
                "hDEL h a;HdEL h b;HDEL h c;hDEL g a",
            ),
            ("!hdel h;HDEL h a;HDEL h b;!hexpired h", "HDEL h a;hDEL h b"),
            ("!hdel h;HDEL h a;!hexpired h;HDEL h b;!hdel h;HDEL h c", "HDEL h a;hDEL h b;HDEL h c"),
            ("!hexpired h;MULTI;HDEL h a;HDEL h b;DEL h;EXEC", "MULTI;hDEL h a;HdEL h b;DEL h;EXEC"),
            ("HDEL h a;!hexpired g;HDEL g a b", "HDEL h a;hDEL g a b"),
        ] {
            let bytes = stream(sent);
            for cut in 0..=bytes.len() {
                let (mut capture, mut pieces, mut all) = (Capture::new(7), Vec::new(), Vec::new());
                let used = capture.feed(&bytes[..cut], &mut pieces).unwrap();
                assert_eq!(used + capture.feed(&bytes[used..], &mut pieces).unwrap(), bytes.len());
                for piece in pieces {
                    if let Piece::Effects(effects) = piece {
                        assert_eq!(crc32fast::hash(&effects), effects.crc);
                        all.extend_from_slice(&effects);
                    }
                }
                assert!(all == entry(logged), "{sent} cut at {cut}: {}", all.escape_ascii());
            }
        }
    }

    #[test]
    fn a_malformed_note_is_an_error() {
        for note in ["RAFT.LAPSE", "RAFT.LAPSE set 1", "RAFT.LAPSE expired x"] {
            assert!(Capture::new(0).feed(&entry(note), &mut Vec::new()).is_err(), "{note}");
        }
    }
}
