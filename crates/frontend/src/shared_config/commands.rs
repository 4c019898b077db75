//! Turns the commands that change shared users and settings into edits. Errors have the server's words where it has any.

use redisraft_model::shared_config::{Edit, SETTINGS, SWITCH, Scope, Word, roles, rules};
use redisraft_text::shortened;
use std::collections::BTreeMap;

/// It sets the password of the default user.
const REQUIREPASS: &str = "requirepass";
pub(super) const DEFAULT: &[u8] = b"default";

fn is(words: &[&[u8]], name: &str, subcommand: &str) -> bool {
    matches!(words, [first, second, ..] if first.eq_ignore_ascii_case(name.as_bytes()) && second.eq_ignore_ascii_case(subcommand.as_bytes()))
}

fn shared_name(word: &[u8]) -> Option<&'static str> {
    SETTINGS.into_iter().chain([REQUIREPASS]).find(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

pub fn is_about_users(words: &[&[u8]]) -> bool {
    ["setuser", "deluser", "setrole", "delrole"].iter().any(|it| is(words, "acl", it)) && words.len() > 2
        || is(words, "acl", "load") && words.len() == 2
}

/// The users and the records of roles that a command [about users](is_about_users) names.
pub(super) fn named_by(words: &[&[u8]]) -> Vec<Word> {
    let is_setting = is(words, "acl", "setuser") || is(words, "acl", "setrole");
    let is_of_roles = is(words, "acl", "setrole") || is(words, "acl", "delrole");
    let names = if is_setting { &words[2..3] } else { &words[2..] };
    names.iter().map(|name| if is_of_roles { roles::record_of(name) } else { name.to_vec() }).collect()
}

/// Whether the command would give a user a rule that [breaks its listing](rules::breaks_listing).
pub fn breaks_listing(words: &[&[u8]]) -> bool {
    (is(words, "acl", "setuser") || is(words, "acl", "setrole"))
        && words.iter().skip(3).any(|rule| rules::breaks_listing(rule))
}

/// A setting of each node, by which a client can read there without the leader.
pub const OPENS_DATA: &str = "raft.ignored-commands";

/// Whether the command sets [`OPENS_DATA`]. The server reads a name up to a zero byte.
pub fn opens_data(words: &[&[u8]]) -> bool {
    let mut names = words.iter().skip(2).step_by(2).filter_map(|word| word.get(..OPENS_DATA.len()));
    is(words, "config", "set") && names.any(|name| name.eq_ignore_ascii_case(OPENS_DATA.as_bytes()))
}

/// Whether the cluster carries this command out. `is_on` is `false` while sharing is only wished for.
pub fn is_shared(words: &[&[u8]], is_on: bool) -> bool {
    let names = || words.iter().skip(2).step_by(2).filter_map(|word| shared_name(word));
    let sets = is(words, "config", "set") && words.len().is_multiple_of(2) && names().next().is_some();
    is_about_users(words) || sets && (is_on || names().all(|name| name != SWITCH))
}

/// The edit for a shared command other than `ACL LOAD`. `is_new` tells whether a user or role does not exist yet.
pub fn edit(words: &[&[u8]], all_channels: bool, is_new: impl Fn(&[u8]) -> bool) -> Result<Edit, String> {
    let arguments = &words[2..];
    if is(words, "config", "set") {
        return settings(arguments);
    }
    if is(words, "acl", "delrole") {
        return Ok(Edit::of_users(Scope::Amend, named_by(words).into_iter().map(|name| (name, None))));
    }
    if is(words, "acl", "deluser") {
        let users = arguments.iter().filter(|name| roles::role_of(name).is_none());
        return match arguments.contains(&DEFAULT) {
            true => Err("The 'default' user cannot be removed".into()),
            false => Ok(Edit::of_users(Scope::Amend, users.map(|name| (name.to_vec(), None)))),
        };
    }
    let name = &match is(words, "acl", "setrole") {
        true => roles::record_of(arguments[0]),
        false => check_name(arguments[0])?.to_vec(),
    };
    let first = (all_channels && is_new(name)).then_some(&b"allchannels"[..]);
    let rules = rules::given(first.into_iter().chain(arguments[1..].iter().copied()), all_channels)?;
    rules::check(name, &rules)?;
    Ok(Edit::of_users(Scope::Amend, [(name.to_vec(), Some(rules))]))
}

fn check_name(name: &[u8]) -> Result<&[u8], String> {
    match name.iter().any(|byte| b"\0 \t\n\x0b\x0c\r".contains(byte)) {
        true => Err("Usernames can't contain spaces or null characters".into()),
        false if roles::role_of(name).is_some() => {
            Err("the server cannot save a user with quotes in its name".into())
        }
        false => Ok(name),
    }
}

fn settings(arguments: &[&[u8]]) -> Result<Edit, String> {
    /// Longer than any valid value.
    const MAX_VALUE_BYTES: usize = 1024;
    let mut edit = Edit::of_users(Scope::Amend, []);
    let mut given = Vec::new();
    for pair in arguments.as_chunks::<2>().0 {
        let shown = shortened(&String::from_utf8_lossy(pair[0]));
        let failed =
            |why: &str| format!("CONFIG SET failed (possibly related to argument '{shown}') - {why}");
        let name = shared_name(pair[0]).ok_or_else(|| {
            failed("it is no setting of the whole cluster, as others here are: set it separately")
        })?;
        if given.contains(&name) {
            return Err(failed("duplicate parameter"));
        }
        given.push(name);
        if name == REQUIREPASS {
            let password = if pair[1].is_empty() { b"nopass".to_vec() } else { [b">", pair[1]].concat() };
            let rules = rules::given([&b"resetpass"[..], &password], false)?;
            edit.items.users = Edit::of_users(Scope::Amend, [(DEFAULT.to_vec(), Some(rules))]).items.users;
            continue;
        }
        let value = std::str::from_utf8(pair[1]).ok().filter(|value| value.len() <= MAX_VALUE_BYTES);
        let value = value.ok_or_else(|| failed("the value is too long, or not UTF-8"))?;
        if name == SWITCH && arguments.len() > 2 {
            return Err(failed("set it separately"));
        }
        if name == SWITCH && !["yes", "no"].contains(&value.to_lowercase().as_str()) {
            return Err(failed("a cluster that shares its users takes only yes or no"));
        }
        edit.items
            .settings
            .insert(name.into(), if name == SWITCH { value.to_lowercase() } else { value.into() });
    }
    Ok(edit)
}

/// The users and roles of an `aclfile`. An error begins with the number of its line.
pub fn users_of_file<'l>(
    lines: impl Iterator<Item = &'l [u8]>,
    all_channels: bool,
) -> Result<BTreeMap<Word, Vec<Word>>, String> {
    let mut users = BTreeMap::new();
    for (number, line) in (1..).zip(lines) {
        let mut words = line.trim_ascii().split(|byte| *byte == b' ');
        let (kind, name, first): (_, _, &[u8]) = match (words.next(), words.next()) {
            (Some(b""), _) | (Some([b'#', ..]), _) => continue,
            (Some(b"user"), Some(name)) => {
                ("user", check_name(name).map_err(|error| format!("{number}: {error}"))?, b"reset")
            }
            (Some(b"role"), Some(name)) => ("role", name, if all_channels { b"allchannels" } else { b"" }),
            _ => return Err(format!("{number}: should start with user keyword followed by the username")),
        };
        let rules = rules::given([first].into_iter().chain(words), all_channels);
        let record = if kind == "role" { roles::record_of(name) } else { name.to_vec() };
        if users.insert(record, rules.map_err(|error| format!("{number}: {error}"))?).is_some() {
            return Err(format!("{number}: Duplicate {kind} '{}' found", name.escape_ascii()));
        }
    }
    users
        .entry(DEFAULT.to_vec())
        .or_insert_with(|| ["on", "nopass", "~*", "&*", "+@all"].map(Word::from).into());
    Ok(users)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    #[test]
    fn which_commands_the_cluster_carries_out() {
        for (line, when_on, before) in [
            ("acl SETUSER a", true, true),
            ("ACL LOAD", true, true),
            ("ACL SAVE", false, false),
            ("ACL DELUSER", false, false),
            ("CONFIG SET MAXMEMORY 1", true, true),
            ("CONFIG SET hz 1 requirepass x", true, true),
            ("CONFIG SET dir maxmemory", false, false),
            ("CONFIG SET maxmemory", false, false),
            ("CONFIG GET maxmemory maxmemory", false, false),
            ("CONFIG SET raft.share-config no", true, false),
        ] {
            assert_eq!(
                (is_shared(&words(line), true), is_shared(&words(line), false)),
                (when_on, before),
                "{line}"
            );
        }
    }

    #[test]
    fn bad_commands_and_files_get_their_reason() {
        for (line, reason) in [
            ("ACL DELUSER a default", "cannot be removed"),
            ("ACL SETUSER a\tb", "can't contain spaces"),
            ("ACL SETUSER a (+get", "Unmatched"),
            ("CONFIG SET maxmemory 1 hz 1", "'hz') - it is no setting of the whole cluster"),
            ("CONFIG SET raft.share-config auto", "yes or no"),
            ("CONFIG SET maxmemory 1 MAXMEMORY 2", "duplicate"),
            ("CONFIG SET maxmemory 1 raft.share-config no", "separately"),
        ] {
            let error = edit(&words(line), false, |_| true).unwrap_err();
            assert!(error.contains(reason), "{line}: {error}");
        }
        let read = |text: &str| users_of_file(text.lines().map(str::as_bytes), false);
        assert!(read("user a\n\nusr b").unwrap_err().starts_with("3: should start"));
        assert!(read("user a\nuser a").unwrap_err().starts_with("2: Duplicate"));
        assert_eq!(read("# none\n user a  on \r").unwrap().into_keys().collect::<Vec<_>>(), [b"a", DEFAULT]);
    }
}
