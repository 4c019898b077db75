//! Commands of the log that a follower's server has not executed, and the writes that were lost by that.
//! `node/replication/failures/` has the rules.

use super::rollback::{Key, Unread};
use crate::bridge::Epoch;
use redisraft_consensus::Index;
use std::fmt;
use std::str::FromStr;

/// The file in the log's directory that has a node's [`Note`]s, one on each line.
pub const NOTES_FILE: &str = "FAILURES";

/// The commands of one entry that a server takes as a whole: a command, a transaction, or merged commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// 0 if the feed has not said where the commands come from, as during a rollback.
    pub index: Index,
    /// The offsets in the payload at which the first and the last command begin.
    pub first: u32,
    pub last: u32,
}

impl Span {
    pub const BYTES: usize = 16;

    pub fn of_command(index: Index, offset: usize) -> Span {
        let offset = u32::try_from(offset).expect("an entry is shorter than 4 GiB");
        Span { index, first: offset, last: offset }
    }

    pub fn contains(self, index: Index, offset: usize) -> bool {
        self.index == index && (self.first as usize..=self.last as usize).contains(&offset)
    }

    /// The form in which the span follows the token of each fed command.
    #[inline]
    pub fn to_bytes(self) -> [u8; Span::BYTES] {
        (u128::from(self.index) << 64 | u128::from(self.first) << 32 | u128::from(self.last)).to_le_bytes()
    }

    #[inline]
    pub fn from_bytes(bytes: [u8; Span::BYTES]) -> Span {
        let number = u128::from_le_bytes(bytes);
        Span { index: (number >> 64) as u64, first: (number >> 32) as u32, last: number as u32 }
    }

    /// Returns the span of a command's first word, if that word is the feed's `token`.
    #[inline(always)]
    pub fn after_token(word: &[u8], token: &[u8]) -> Option<Span> {
        let (start, span) = word.split_last_chunk()?;
        (start == token).then(|| Span::from_bytes(*span))
    }
}

/// Why a server has not executed a span. A later variant outweighs an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// A command has answered with an error.
    #[default]
    Error,
    /// The feed has sent `RAFT.EFFECT SKIPPED` in its place.
    Skipped,
    /// The server lacks a command.
    NoCommand,
    /// The server lacks a database, so the later commands of the entry run in another one.
    NoDatabase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure {
    pub span: Span,
    pub cause: Cause,
}

/// What the main thread tells the raft thread about failures.
#[derive(Debug)]
pub enum Report {
    /// Takes the place of `RAFT.APPLIED through` while the dataset is in doubt. It has the failures since the last one.
    Executed { through: Index, failures: Vec<Failure> },
    /// The reply to `ToMain::LogStates`, with the bytes of the values.
    StatesLogged { epoch: Epoch, bytes: Result<u64, Unread> },
}

/// Answered writes that no node could give back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// Grows with each loss of a cluster.
    pub number: u64,
    /// One line that names the commands and the keys.
    pub text: String,
}

impl fmt::Display for Loss {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.number, self.text)
    }
}

impl FromStr for Loss {
    type Err = ();

    fn from_str(line: &str) -> Result<Loss, ()> {
        let (number, text) = line.split_once(' ').ok_or(())?;
        let text = redisraft_text::truncated(text, Losses::MAX_TEXT_BYTES).replace(char::is_control, " ");
        Ok(Loss { number: number.parse().map_err(drop)?, text })
    }
}

/// The losses that a node knows. Nodes pass them on in their metadata, so that each learns all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// An operator has acknowledged the losses up to this number.
    pub acknowledged: u64,
    /// The latest of the others, by ascending number.
    pub open: Vec<Loss>,
}

impl Losses {
    pub const MAX_OPEN: usize = 8;
    pub const MAX_TEXT_BYTES: usize = 1000;

    /// Returns whether the loss is new.
    pub fn add(&mut self, loss: &Loss) -> bool {
        let Err(at) = self.open.binary_search_by_key(&loss.number, |known| known.number) else {
            return false;
        };
        let is_full = self.open.len() == Losses::MAX_OPEN;
        if loss.number <= self.acknowledged || is_full && at == 0 {
            return false;
        }
        self.open.insert(at, loss.clone());
        self.open.drain(..usize::from(is_full));
        true
    }

    /// Returns whether `number` was not acknowledged yet.
    pub fn acknowledge(&mut self, number: u64) -> bool {
        self.open.retain(|loss| loss.number > number);
        let is_new = number > self.acknowledged;
        self.acknowledged = self.acknowledged.max(number);
        is_new
    }

    /// The highest number that is known to be taken.
    pub fn last_number(&self) -> u64 {
        self.open.last().map_or(self.acknowledged, |loss| loss.number)
    }
}

/// What a node must still know after a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// The server has crashed while it executed this span.
    Crash(Span),
    Loss(Loss),
    Acknowledged(u64),
}

/// A note of a crash is written in a signal handler, so this allocates nothing.
impl fmt::Display for Note {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Note::Crash(Span { index, first, last }) => write!(formatter, "crash {index} {first} {last};"),
            Note::Loss(loss) => write!(formatter, "loss {loss};"),
            Note::Acknowledged(number) => write!(formatter, "acknowledged {number};"),
        }
    }
}

impl Note {
    /// Returns `None` for any other line, such as one that a power cut has torn, and that lacks its semicolon.
    pub fn parse(line: &str) -> Option<Note> {
        Some(match line.strip_suffix(';')?.split_once(' ')? {
            ("crash", numbers) => {
                let [index, first, last] = numbers.split(' ').collect::<Vec<_>>()[..] else { return None };
                Note::Crash(Span {
                    index: index.parse().ok()?,
                    first: first.parse().ok()?,
                    last: last.parse().ok()?,
                })
            }
            ("loss", loss) => Note::Loss(loss.parse().ok()?),
            ("acknowledged", number) => Note::Acknowledged(number.parse().ok()?),
            _ => return None,
        })
    }
}

/// The failures that this process has met, and the losses of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailureStatus {
    pub failed_commands: u64,
    pub losses: Losses,
}

/// Names as many of `keys` as fit into a [`Loss`] beside its other words.
pub fn name_keys(keys: &[Key]) -> String {
    let mut names = Vec::new();
    let mut room = Losses::MAX_TEXT_BYTES / 2;
    for name in keys.iter().map(Key::to_string) {
        let Some(rest) = room.checked_sub(name.len() + 2) else { break };
        names.push(name);
        room = rest;
    }
    match keys.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loss(number: u64) -> Loss {
        Loss { number, text: format!("text {number}") }
    }

    #[test]
    fn a_note_is_read_back_only_from_its_whole_line() {
        let span = Span { index: 900, first: 31, last: 4_000_000_000 };
        assert_eq!(Span::after_token(&[b"token", &span.to_bytes()[..]].concat(), b"token"), Some(span));
        assert_eq!(Span::after_token(&[b"other", &span.to_bytes()[..]].concat(), b"token"), None);
        for note in [Note::Crash(span), Note::Loss(loss(12)), Note::Acknowledged(12)] {
            let line = note.to_string();
            assert_eq!(Note::parse(&line), Some(note));
            assert!((0..line.len()).all(|end| Note::parse(&line[..end]).is_none()), "{line}");
        }
    }

    #[test]
    fn the_latest_losses_stay_open_until_they_are_acknowledged() {
        let mut losses = Losses::default();
        assert!((1..=10).all(|number| losses.add(&loss(number))));
        assert!(!losses.add(&loss(10)) && !losses.add(&loss(2)));
        assert_eq!(losses.open, (3..=10).map(loss).collect::<Vec<_>>());
        assert!(losses.acknowledge(9) && !losses.acknowledge(4) && !losses.add(&loss(9)));
        assert_eq!((&losses.open[..], losses.last_number()), (&[loss(10)][..], 10));
    }
}
