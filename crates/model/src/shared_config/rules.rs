//! The rules of a shared user, which a server applies behind [`BASE`].
//!
//! They are kept as the administrator gave them, not as a server describes the user: Redis 7.0 turns `+@read` into
//! whatever covers its own commands, and newer servers add words that older ones refuse. Passwords become hashes before
//! they leave the node at which they were given.

use super::{Word, roles};
use redisraft_text::hex;
use sha2::{Digest, Sha256};

/// The rules that lead to a user without any right, whatever `acl-pubsub-default` is.
pub const BASE: [&str; 2] = ["reset", "resetchannels"];

/// The rules for the words of `ACL SETUSER`. `all_channels` is true if `acl-pubsub-default` is `allchannels`. It is written
/// into the rules, as the setting may change later.
pub fn given<'w>(words: impl IntoIterator<Item = &'w [u8]>, all_channels: bool) -> Result<Vec<Word>, String> {
    let (mut rules, mut words) = (Vec::new(), words.into_iter());
    while let Some(word) = words.next() {
        match word.split_first() {
            None => {}
            Some((b'>', password)) => rules.push(hashed(b'#', password)),
            Some((b'<', password)) => rules.push(hashed(b'!', password)),
            Some((b'(', rest)) => {
                let channels = if all_channels { "(allchannels " } else { "(resetchannels " };
                let mut selector = [channels.as_bytes(), rest].concat();
                while !selector.ends_with(b")") {
                    let unmatched =
                        || format!("Unmatched parenthesis in acl selector starting at '{}'.", shown(word));
                    selector.extend([b" ", words.next().ok_or_else(unmatched)?].concat());
                }
                rules.push(selector);
            }
            _ if word.eq_ignore_ascii_case(b"reset") => rules
                .extend([word, if all_channels { b"allchannels" } else { b"resetchannels" }].map(Word::from)),
            _ => rules.push(word.to_vec()),
        }
    }
    Ok(rules)
}

/// The beginning of a word, for an error.
fn shown(word: &[u8]) -> String {
    word[..word.len().min(64)].escape_ascii().to_string()
}

fn is_quote_or_blank(byte: &u8) -> bool {
    b"\"'\0 \t\n\x0b\x0c\r".contains(byte)
}

/// The rule itself, or those of a selector.
fn inner(rule: &[u8]) -> impl Iterator<Item = &[u8]> {
    let within = rule.strip_prefix(b"(").map(|rest| rest.strip_suffix(b")").unwrap_or(rest));
    within.unwrap_or(rule).split(move |byte| within.is_some() && *byte == b' ')
}

/// Whether a server since Redis 7.2 takes this rule, and may crash when it describes the user.
pub fn breaks_listing(rule: &[u8]) -> bool {
    inner(rule).any(|rule| {
        part(rule) == Part::Commands && rule.contains(&b'|') && rule.iter().any(is_quote_or_blank)
    })
}

/// Refuses a user or role that a server would take, but could not list, or save in a file that it can read again.
pub fn check(name: &[u8], rules: &[Word]) -> Result<(), String> {
    let (kind, name) = roles::role_of(name).map_or(("user", name), |role| ("role", role));
    if name.is_empty() || name.iter().any(is_quote_or_blank) {
        return Err(format!(
            "the server cannot save a {kind} named '{}': choose a name without quotes and blanks",
            shown(name)
        ));
    }
    for rule in rules {
        let is_selector = part(rule) == Part::Selectors;
        let ends_early = |it: &[u8]| is_selector && it.ends_with(b")");
        if let Some(bad) = inner(rule).find(|it| it.iter().any(is_quote_or_blank) || ends_early(it)) {
            return Err(format!(
                "the server cannot list or save the rule '{}' of the {kind} '{}': use no quotes or blanks, and in a \
                 selector no ')' at the end of a rule. In a pattern ? matches any character",
                shown(bad),
                shown(name)
            ));
        }
    }
    Ok(())
}

fn hashed(sign: u8, password: &[u8]) -> Word {
    let digits = hex(&Sha256::digest(password)).into_bytes();
    [sign].into_iter().chain(digits).collect()
}

/// The rule that gives a user this password.
pub fn of_password(password: &[u8]) -> Word {
    hashed(b'#', password)
}

/// Whether a user with these rules is enabled.
pub fn is_on(rules: &[Word]) -> bool {
    shortest(rules).iter().any(|rule| part(rule) == Part::Switch)
}

/// Whether a user with these rules needs no password, or has one of those that [`of_password`] has hashed.
pub fn accepts(rules: &[Word], passwords: &[&Word]) -> bool {
    shortest(rules).iter().any(|rule| rule.eq_ignore_ascii_case(b"nopass") || passwords.contains(&rule))
}

/// The part of a user that a rule is about.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Switch,
    Sanitizing,
    Passwords,
    Keys,
    Channels,
    Commands,
    Selectors,
    Roles,
    Other,
}

impl Part {
    /// Whether servers of different releases describe this part of the same user in different words.
    pub fn is_worded_by_server(self) -> bool {
        matches!(self, Part::Commands | Part::Selectors | Part::Other)
    }
}

/// What a rule does to the earlier ones of its part.
enum Effect {
    /// It leads back to [`BASE`].
    Clears,
    Replaces,
    Adds,
}

fn meaning(rule: &[u8]) -> (Part, Effect) {
    match &rule.to_ascii_lowercase()[..] {
        b"on" => (Part::Switch, Effect::Replaces),
        b"off" => (Part::Switch, Effect::Clears),
        b"skip-sanitize-payload" => (Part::Sanitizing, Effect::Replaces),
        b"sanitize-payload" => (Part::Sanitizing, Effect::Clears),
        b"nopass" => (Part::Passwords, Effect::Replaces),
        b"resetpass" => (Part::Passwords, Effect::Clears),
        [b'#' | b'!', ..] => (Part::Passwords, Effect::Adds),
        b"allkeys" | b"~*" => (Part::Keys, Effect::Replaces),
        b"resetkeys" => (Part::Keys, Effect::Clears),
        [b'~' | b'%', ..] => (Part::Keys, Effect::Adds),
        b"allchannels" | b"&*" => (Part::Channels, Effect::Replaces),
        b"resetchannels" => (Part::Channels, Effect::Clears),
        [b'&', ..] => (Part::Channels, Effect::Adds),
        b"allcommands" | b"+@all" => (Part::Commands, Effect::Replaces),
        b"nocommands" | b"-@all" => (Part::Commands, Effect::Clears),
        [b'+' | b'-', ..] => (Part::Commands, Effect::Adds),
        b"clearselectors" => (Part::Selectors, Effect::Clears),
        [b'(', ..] => (Part::Selectors, Effect::Adds),
        roles::NONE => (Part::Roles, Effect::Clears),
        _ if roles::is_rule(rule) => (Part::Roles, Effect::Replaces),
        _ => (Part::Other, Effect::Adds),
    }
}

pub fn part(rule: &[u8]) -> Part {
    meaning(rule).0
}

/// Leaves out the rules that later ones undo, so that a user does not grow with each change of its password.
pub fn shortest(rules: &[Word]) -> Vec<Word> {
    let mut cleared = Vec::new();
    let mut seen = std::collections::BTreeSet::new();
    let mut kept = Vec::new();
    for rule in rules.iter().rev().take_while(|rule| !rule.eq_ignore_ascii_case(b"reset")) {
        let (part, effect) = meaning(rule);
        if cleared.contains(&part) {
            continue;
        }
        let is_kept = match (&effect, part) {
            (Effect::Clears, _) => false,
            // Adding a password ends `nopass`, even if that password is removed again.
            (Effect::Replaces, Part::Passwords) => !seen.iter().any(|(other, _)| *other == part),
            (Effect::Replaces, _) | (_, Part::Selectors) => true,
            (_, Part::Passwords) => seen.insert((part, rule[1..].to_vec())) && rule[0] == b'#',
            (_, Part::Commands) => seen.insert((part, rule[1..].to_vec())),
            _ => seen.insert((part, rule.clone())),
        };
        kept.extend(is_kept.then(|| rule.clone()));
        cleared.extend((!matches!(effect, Effect::Adds)).then_some(part));
    }
    kept.reverse();
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(rules: Vec<Word>) -> String {
        String::from_utf8(rules.join(&b' ')).unwrap()
    }

    #[test]
    fn passwords_become_hashes_and_the_default_of_channels_is_written_down() {
        const X: &str = "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881";
        let of = |words: &str, all| given(words.split(' ').map(str::as_bytes), all);
        assert_eq!(of(">x  <x", false).map(joined), Ok(format!("#{X} !{X}")));
        assert_eq!(of("RESET (+get ~a) on", true).unwrap().len(), 4);
        assert_eq!(
            of("RESET (+get ~a)", true).map(joined).unwrap(),
            "RESET allchannels (allchannels +get ~a)"
        );
        assert_eq!(of("()", false).map(joined).unwrap(), "(resetchannels )");
        assert!(of("(+get ~a", false).unwrap_err().starts_with("Unmatched parenthesis"));
    }

    #[test]
    fn what_a_server_cannot_list_or_save_is_refused() {
        for (rule, is_taken, crashes) in [
            ("~a\\*b)", true, false),
            ("(+select|1 ~a)b  &(c)", true, false),
            ("~a\"b", false, false),
            ("&'", false, false),
            ("(~a) +get)", false, false),
            ("(+get ~a))", false, false),
            ("+select|a b", false, true),
            ("+select|'", false, true),
            ("(~a +select|\")", false, true),
        ] {
            assert_eq!(
                (check(b"a", &[rule.into()]).is_ok(), breaks_listing(rule.as_bytes())),
                (is_taken, crashes),
                "{rule}"
            );
        }
        assert_eq!(
            ["a\\b", "", "a'", "\"a\""].map(|name| check(name.as_bytes(), &[]).is_ok()),
            [true, false, false, false]
        );
    }

    #[test]
    fn rules_that_later_ones_undo_are_left_out() {
        for (rules, expected) in [
            ("on #a #b !a #c !b", "on #c"),
            ("nopass #a !a", ""),
            ("#a nopass", "nopass"),
            ("#a !a #a", "#a"),
            ("nopass #a resetpass #b #b", "#b"),
            ("on +get ~a RESET &c", "&c"),
            ("on off", ""),
            ("+get +@read -get +set -@read", "-get +set -@read"),
            ("+get (+set) nocommands +del", "(+set) +del"),
            ("-get +@all -set", "+@all -set"),
            ("~a %R~b &c allkeys", "&c allkeys"),
            ("~a ~A ~a &c resetchannels", "~A ~a"),
            ("(+a) (+a) clearselectors (+b) (+b)", "(+b) (+b)"),
            ("db=1 alldbs db=1", "alldbs db=1"),
        ] {
            let rules: Vec<Word> = rules.split(' ').map(Word::from).collect();
            assert_eq!(joined(shortest(&rules)), expected);
        }
    }
}
