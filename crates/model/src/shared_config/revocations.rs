//! Keeps the revocations of both groups when two changes of one user have crossed.
//!
//! A user's record lists its last revocations. If the record that is outranked (`stamps.rs`) lists one that the other
//! does not, the two are [joined](join) part by part. A part in which only one group has revoked is that group's. A part
//! in which both have revoked allows only what both allow.
//!
//! The list stands before the rules as `~revoked:LIST resetkeys`, which means nothing to a server. So release 0.6.0
//! stores it and passes it on. That release drops the list when it changes the user, and such a record counts as it
//! is. The next list then begins with a [`GAP`], so that no older record undoes what was revoked in between.

use super::Word;
use super::rules::{self, Part, part};
use redisraft_text::hex;
use sha2::{Digest, Sha256};

const START: &[u8] = b"~revoked:";
const UNDO: &[u8] = b"resetkeys";
/// The end of an item that stands for changes which no list has recorded.
const GAP: &str = ".-";
/// The length of a full list, which may have dropped older revocations.
const MAX_LISTED: usize = 16;
/// The letter of each part in a list.
const PARTS: [(Part, char); 9] = [
    (Part::Switch, 'e'),
    (Part::Sanitizing, 'z'),
    (Part::Passwords, 'p'),
    (Part::Keys, 'k'),
    (Part::Channels, 'h'),
    (Part::Commands, 'c'),
    (Part::Selectors, 's'),
    (Part::Roles, 'r'),
    (Part::Other, 'o'),
];

/// One change that has taken something away: `ID.PARTS`, and then `.NAME` for each password that it has removed.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Revocation<'r>(&'r str);

impl Revocation<'_> {
    fn is_of(self, wanted: Part) -> bool {
        let letters = self.0.split('.').nth(1).unwrap_or_default();
        PARTS.iter().any(|(part, letter)| *part == wanted && letters.contains(*letter))
    }

    /// `nopass` would let any removed password in again.
    fn bars(self, password: &Word) -> bool {
        let name = name_of([password]);
        self.is_of(Part::Passwords) && is_all(password) || self.0.split('.').skip(2).any(|it| it == name)
    }
}

fn name_of<'w>(words: impl IntoIterator<Item = &'w Word>) -> String {
    let hash = words.into_iter().fold(Sha256::new(), |hash, word| hash.chain_update(word).chain_update([0]));
    hex(&hash.finalize()[..6])
}

/// The list, the oldest first, and the rules behind it.
fn split(record: &[Word]) -> (Vec<Revocation<'_>>, &[Word]) {
    match record {
        [first, second, rules @ ..] if first.starts_with(START) && second == UNDO => {
            let list = str::from_utf8(&first[START.len()..]).unwrap_or_default();
            (list.split_terminator(',').map(Revocation).collect(), rules)
        }
        rules => (Vec::new(), rules),
    }
}

fn listing(list: &[Revocation], rules: &[Word]) -> Vec<Word> {
    let newest = Vec::from_iter(list[list.len().saturating_sub(MAX_LISTED)..].iter().map(|it| it.0));
    let words = [[START, newest.join(",").as_bytes()].concat(), UNDO.into()];
    words.into_iter().chain(rules.iter().cloned()).collect()
}

/// The rules of a record without its list.
pub fn rules_of(record: &[Word]) -> &[Word] {
    split(record).1
}

fn has_list(record: &[Word]) -> bool {
    rules_of(record).len() < record.len()
}

fn of_part(rules: &[Word], wanted: Part) -> Vec<&Word> {
    rules.iter().filter(|rule| part(rule) == wanted).collect()
}

fn is_all(rule: &Word) -> bool {
    let all = ["nopass", "allkeys", "~*", "allchannels", "&*", "allcommands", "+@all"];
    all.iter().any(|word| rule.eq_ignore_ascii_case(word.as_bytes()))
}

fn forbids(rule: &Word) -> bool {
    rule.starts_with(b"-")
}

/// The parts in which a change may take something away. Both records have [`rules::shortest`] rules.
pub(super) fn narrowed(before: &[Word], after: &[Word]) -> Vec<Part> {
    let is_narrowed = |part: &Part| {
        let (before, after) = (of_part(rules_of(before), *part), of_part(rules_of(after), *part));
        // A prohibition that was given again has moved behind a right.
        let is_stricter = |(at, rule): (usize, &&Word)| {
            let behind = before.iter().position(|it| it == rule).map(|was| &before[was..]);
            forbids(rule)
                && behind
                    .is_none_or(|behind| after[..at].iter().any(|it| !forbids(it) && behind.contains(it)))
        };
        *part == Part::Other && before != after
            || before.iter().any(|rule| !forbids(rule) && !after.contains(rule))
            || after.iter().enumerate().any(is_stricter)
    };
    PARTS.iter().map(|(part, _)| *part).filter(is_narrowed).collect()
}

/// The record after a change of `before`, whose revision this is. `after` has a list only if it is a later record.
pub(super) fn changed(before: &[Word], revision: u64, after: &[Word]) -> Vec<Word> {
    let (mut list, parts) = (split(before).0, narrowed(before, after));
    if has_list(after) {
        return after.to_vec();
    }
    let id = name_of([&revision.to_string().into_bytes()].into_iter().chain(before).chain(after));
    let letters = PARTS.iter().filter(|(part, _)| parts.contains(part)).map(|(_, letter)| letter);
    let removed = of_part(before, Part::Passwords).into_iter().filter(|rule| !after.contains(rule));
    let fields = [id, letters.collect()].into_iter().chain(removed.map(|rule| name_of([rule])));
    let text = Vec::from_iter(fields).join(".");
    let gap = name_of([&revision.to_string().into_bytes()].into_iter().chain(before)) + GAP;
    list.extend((revision > 0 && !has_list(before)).then_some(Revocation(&gap)));
    list.extend((!parts.is_empty()).then_some(Revocation(&text)));
    listing(&list, after)
}

/// One of two records of a user.
struct Side<'r> {
    rules: &'r [Word],
    /// The revocations that the other record lacks.
    own: Vec<Revocation<'r>>,
    /// Its list may have dropped some of those.
    has_gap: bool,
}

impl<'r> Side<'r> {
    fn new(record: &'r [Word], other: &[Revocation]) -> Side<'r> {
        let (list, rules) = split(record);
        let first_common = list.iter().position(|it| other.contains(it));
        let dropped_by_other = first_common.filter(|_| other.len() >= MAX_LISTED).unwrap_or(0);
        let own = list[dropped_by_other..].iter().copied().filter(|it| !other.contains(it)).collect();
        Side { rules, own, has_gap: list.len() >= MAX_LISTED && first_common.is_none() }
    }

    fn has_revoked(&self, part: Part) -> bool {
        self.has_gap || self.own.iter().any(|it| it.is_of(part))
    }

    /// Its passwords that `other` has too, or has not revoked.
    fn passwords_beside(&self, other: &Side) -> Vec<&'r Word> {
        let is_revoked = |rule| other.has_gap || other.own.iter().any(|it| it.bars(rule));
        let passwords = of_part(self.rules, Part::Passwords).into_iter();
        passwords.filter(|rule| other.rules.contains(rule) || !is_revoked(rule)).collect()
    }
}

/// Rules of one part that allow nothing which `one` or `other` does not.
fn common<'w>(one: &[&'w Word], other: &[&'w Word]) -> Vec<&'w Word> {
    let (same, one, other) = {
        let equal = one.iter().zip(other).take_while(|(one, other)| one == other).count();
        (&one[..equal], &one[equal..], &other[equal..])
    };
    let is_in = |rules: &[&Word], rule: &Word| rules.iter().any(|it| *it == rule || is_all(it));
    let both = || one.iter().chain(other).copied();
    let allowed = both().filter(|rule| !forbids(rule) && is_in(one, rule) && is_in(other, rule));
    let mut rules = same.to_vec();
    for rule in allowed.chain(both().filter(|rule| forbids(rule))) {
        if !rules[same.len()..].contains(&rule) {
            rules.push(rule);
        }
    }
    rules
}

/// The record that has the revocations of both. `None` if `winner` lacks none of them.
pub(super) fn join(winner: &[Word], outranked: &[Word]) -> Option<Vec<Word>> {
    let mut list = split(winner).0;
    let (mut first, mut second) = (Side::new(winner, &split(outranked).0), Side::new(outranked, &list));
    first.has_gap |= first.own.iter().any(|it| it.0.ends_with(GAP));
    second.own.retain(|it| !it.0.ends_with(GAP));
    if !has_list(winner) || second.own.is_empty() {
        return None;
    }
    let is_contested = |part| first.has_revoked(part) && second.has_revoked(part);
    // Nothing is known of these rules, such as the databases of Valkey. So the user keeps no command.
    let is_undecided =
        is_contested(Part::Other) && of_part(first.rules, Part::Other) != of_part(second.rules, Part::Other);
    let mut rules = Vec::new();
    for (part, _) in PARTS {
        let (one, other) = (of_part(first.rules, part), of_part(second.rules, part));
        let kept = match part {
            Part::Commands | Part::Selectors | Part::Roles if is_undecided => Vec::new(),
            _ if !second.has_revoked(part) => one,
            Part::Passwords => [first.passwords_beside(&second), second.passwords_beside(&first)].concat(),
            _ if is_contested(part) => common(&one, &other),
            _ => other,
        };
        rules.extend(kept.into_iter().cloned());
    }
    // A full list keeps some revocations of each side, by which both know that it has all of theirs.
    let room = MAX_LISTED.saturating_sub(list.len()).max(MAX_LISTED / 2);
    list.extend(&second.own[second.own.len().saturating_sub(room)..]);
    Some(listing(&list, &rules::shortest(&rules)))
}
