//! How the log says that the server has deleted a key or a field by itself, so that every node can announce that.
//!
//! The server replicates these deletions as `DEL`, `UNLINK`, `HDEL` and `SREM`, like those of clients. In the log one letter of the name
//! is in lower case. That takes no byte, and every server and release executes the command as before. No client can forge it,
//! because the capture spells its command anew.
//!
//! | spelling | means |
//! |---|---|
//! | `dEL`, `uNLINK` | the key has expired |
//! | `DeL`, `UnLINK` | the key was evicted |
//! | `hDEL` | fields have expired |
//! | `HdEL` | further fields have expired, under the event of the last `hDEL` |
//! | `sREM`, `SrEM` | the same for the members of a set |

use crate::links::LONG_COMMAND_BYTES;
use redisraft_resp::{Effect, effects};
use std::borrow::Cow;

/// What the server has done to a key by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ImplicitDeletion {
    Expired,
    Evicted,
    /// Fields of a hash have expired, perhaps all.
    Fields,
    /// The same for the members of a set.
    Members,
}

impl ImplicitDeletion {
    /// The name of its keyspace event.
    pub fn event(self) -> &'static [u8] {
        match self {
            ImplicitDeletion::Expired => b"expired",
            ImplicitDeletion::Evicted => b"evicted",
            ImplicitDeletion::Fields => b"hexpired",
            ImplicitDeletion::Members => b"sexpired",
        }
    }

    /// The letter of that event in `notify-keyspace-events`.
    pub fn class(self) -> char {
        match self {
            ImplicitDeletion::Expired => 'x',
            ImplicitDeletion::Evicted => 'e',
            ImplicitDeletion::Fields => 'h',
            ImplicitDeletion::Members => 's',
        }
    }

    /// Whether the deletion removes hash fields or set members, rather than a whole key.
    pub fn is_of_fields(self) -> bool {
        matches!(self, ImplicitDeletion::Fields | ImplicitDeletion::Members)
    }

    pub fn of_event(event: &[u8]) -> Option<ImplicitDeletion> {
        [
            ImplicitDeletion::Expired,
            ImplicitDeletion::Evicted,
            ImplicitDeletion::Fields,
            ImplicitDeletion::Members,
        ]
        .into_iter()
        .find(|deletion| deletion.event() == event)
    }
}

/// Why the log has a deletion that no client has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    ImplicitDeletion(ImplicitDeletion),
    /// The event is that of an earlier command.
    FurtherFields,
}

const SPELLINGS: [(&[u8], Cause); 8] = [
    (b"dEL", Cause::ImplicitDeletion(ImplicitDeletion::Expired)),
    (b"uNLINK", Cause::ImplicitDeletion(ImplicitDeletion::Expired)),
    (b"DeL", Cause::ImplicitDeletion(ImplicitDeletion::Evicted)),
    (b"UnLINK", Cause::ImplicitDeletion(ImplicitDeletion::Evicted)),
    (b"hDEL", Cause::ImplicitDeletion(ImplicitDeletion::Fields)),
    (b"HdEL", Cause::FurtherFields),
    (b"sREM", Cause::ImplicitDeletion(ImplicitDeletion::Members)),
    (b"SrEM", Cause::FurtherFields),
];

impl Cause {
    /// Reads the name of a command of `bytes` bytes. A long one has no cause, as the capture passes it on unseen.
    #[inline]
    pub fn of(name: &[u8], bytes: usize) -> Option<Cause> {
        // The capture asks for every effect, and the last letter rules out nearly all.
        name.last().filter(|letter| matches!(letter, b'L' | b'K' | b'M'))?;
        let known = SPELLINGS.iter().find(|(spelling, _)| *spelling == name);
        known.filter(|_| bytes <= LONG_COMMAND_BYTES).map(|(_, cause)| *cause)
    }

    /// The spelling of the command `name` with this cause, if it can have it.
    pub fn spelling(self, name: &[u8]) -> Option<&'static [u8]> {
        let known = SPELLINGS.iter().find(|(it, cause)| *cause == self && it.eq_ignore_ascii_case(name));
        known.map(|(spelling, _)| *spelling)
    }

    /// The event to announce.
    pub fn deletion(self) -> Option<ImplicitDeletion> {
        match self {
            Cause::ImplicitDeletion(deletion) => Some(deletion),
            Cause::FurtherFields => None,
        }
    }
}

/// The event that a command of an entry stands for, and its key in `effect.database`.
pub fn of_effect<'p>(effect: &Effect<'p, '_>) -> Option<(ImplicitDeletion, &'p [u8])> {
    Cause::of(effect.name(), effect.bytes.len())?.deletion().zip(effect.argument(1))
}

/// The channel of an event for subscribers of its key, with its message, and the same for subscribers of the event. The letters
/// `K` and `E` of `notify-keyspace-events` turn them on.
pub fn messages(database: u64, event: &[u8], key: &[u8]) -> [(Vec<u8>, Vec<u8>); 2] {
    [("keyspace", key, event), ("keyevent", event, key)].map(|(kind, name, message)| {
        ([format!("__{kind}@{database}__:").as_bytes(), name].concat(), message.to_vec())
    })
}

/// The words of a command with the server's own spelling, for programs that compare names.
pub fn shown_words<'e, 'p>(effect: &'e Effect<'p, '_>) -> impl Iterator<Item = &'p [u8]> + 'e {
    let own = || {
        [&b"DEL"[..], b"UNLINK", b"HDEL", b"SREM"]
            .into_iter()
            .find(|own| own.eq_ignore_ascii_case(effect.name()))
    };
    let name = Cause::of(effect.name(), effect.bytes.len()).and_then(|_| own());
    name.into_iter().chain(effect.arguments().skip(name.iter().count()))
}

/// The same for whole commands.
pub fn without_causes(commands: &[u8]) -> Cow<'_, [u8]> {
    let (mut walk, mut shown) = (effects(commands), Cow::Borrowed(commands));
    while let Some(effect) = walk.step() {
        let name = effect.name();
        if Cause::of(name, effect.bytes.len()).is_some() {
            let at =
                effect.offset + effect.bytes.iter().position(u8::is_ascii_alphabetic).expect("it has a name");
            shown.to_mut()[at..at + name.len()].make_ascii_uppercase();
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::timestamp::sample::entry;

    const LOGGED: &str =
        "dEL a;DEL b;del c;SELECT 3;UnLINK d;hDEL e f;HdEL e g;SET dEL dEL;uNLINK h;DeL i;dEL";

    #[test]
    fn implicit_deletions_are_read_back_from_an_entry() {
        let (payload, mut told) = (entry(LOGGED), Vec::new());
        let mut walk = effects(&payload);
        while let Some(effect) = walk.step() {
            told.extend(of_effect(&effect).map(|(deletion, key)| {
                let [_, (channel, message)] = messages(effect.database, deletion.event(), key);
                format!("{} {}", channel.escape_ascii(), message.escape_ascii())
            }));
        }
        let events = ["0__:expired a", "3__:evicted d", "3__:hexpired e", "3__:expired h", "3__:evicted i"];
        assert_eq!(told, events.map(|event| format!("__keyevent@{event}")));
        assert_eq!(Cause::of(b"dEL", LONG_COMMAND_BYTES + 1), None);
    }

    #[test]
    fn readers_get_the_spelling_of_the_server() {
        let shown = "DEL a;DEL b;del c;SELECT 3;UNLINK d;HDEL e f;HDEL e g;SET dEL dEL;UNLINK h;DEL i;DEL";
        assert_eq!(without_causes(&entry(LOGGED)), entry(shown));
        let (payload, mut words) = (entry(LOGGED), Vec::new());
        let mut walk = effects(&payload);
        while let Some(effect) = walk.step() {
            words.push(shown_words(&effect).collect::<Vec<_>>().join(&b' '));
        }
        assert_eq!(words.join(&b';'), shown.as_bytes());
    }
}
