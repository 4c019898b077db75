//! The arguments of `loadmodule`: `key=value`, `raft-key=value`, `key value`, `--raft.key value`, in any case.

use redisraft_model::cluster::address::without_password;
use redisraft_model::settings::{COMMENT, FOREIGN, Kind, SETTINGS, Setting, SettingsError, Syntax, Value};
use redisraft_text::shortened;
use std::fmt;
use strsim::levenshtein;

/// The parsed arguments in their original order. Each setting occurs at most once: several lists of addresses are
/// joined into one.
#[derive(Default)]
pub struct Arguments {
    values: Vec<(&'static Setting, Value)>,
    /// Names of RedisRaft's settings that mean nothing here.
    pub foreign: Vec<&'static str>,
}

enum Found {
    Setting(&'static Setting),
    Foreign(&'static str),
}

/// Why the arguments cannot be used. Each reads as one line for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionError {
    #[error("module argument {position} is not valid UTF-8")]
    NotText { position: usize },
    #[error("unknown module argument '{name}'{}", suggestion(.similar))]
    Unknown { name: String, similar: Option<&'static str> },
    #[error(
        "module argument {position} is unknown, and is not shown as it may be part of a password: put a value with blanks \
         in quotes"
    )]
    AfterPassword { position: usize },
    #[error("module argument {name} has no value: write {name}=value, where value is {expected}")]
    NoValue { name: &'static str, expected: String },
    #[error("module argument {name} is given twice")]
    Twice { name: &'static str },
    #[error("module argument {position} begins with #: {COMMENT}")]
    Comment { position: usize },
    #[error("module argument {0}")]
    Invalid(SettingsError),
}

fn suggestion(similar: &Option<&'static str>) -> String {
    match similar {
        Some(name) => format!(", did you mean '{name}'?"),
        None => {
            let names: Vec<_> = SETTINGS.iter().map(|setting| setting.name).collect();
            format!(": allowed are {}", names.join(", "))
        }
    }
}

impl Arguments {
    /// Reads all arguments of the module, without its path.
    pub fn parse<A: AsRef<[u8]>>(arguments: &[A]) -> Result<Self, OptionError> {
        let mut parsed = Arguments::default();
        let mut position = 0;
        while position < arguments.len() {
            let argument = text(arguments, position)?;
            if argument.starts_with('#') {
                return Err(OptionError::Comment { position: position + 1 });
            }
            let (key, inline) = match argument.split_once('=') {
                Some((key, value)) => (key, Some(value)),
                None => (argument, None),
            };
            let setting =
                match find(key).map_err(|error| hide_after_password(error, &arguments[..position]))? {
                    Found::Setting(setting) => setting,
                    Found::Foreign(name) => {
                        parsed.foreign.push(name);
                        position +=
                            1 + usize::from(inline.is_none() && !is_argument(arguments.get(position + 1)));
                        continue;
                    }
                };
            position += 1;
            let value = match inline {
                Some(value) => value,
                None if position < arguments.len()
                    && (setting.hidden || !is_argument(arguments.get(position))) =>
                {
                    position += 1;
                    text(arguments, position - 1)?
                }
                None => {
                    return Err(OptionError::NoValue { name: setting.name, expected: setting.expected() });
                }
            };
            let parse = |text: &str| setting.parse(text).map_err(OptionError::Invalid);
            match (parsed.values.iter_mut().find(|(given, _)| given.name == setting.name), setting.kind) {
                (None, _) => parsed.values.push((setting, parse(value)?)),
                (Some((_, list)), Kind::Text { syntax: Syntax::Addresses, .. }) => {
                    *list = parse(&format!("{list},{value}"))?
                }
                (Some(_), _) => return Err(OptionError::Twice { name: setting.name }),
            }
        }
        Ok(parsed)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&'static Setting, &Value)> {
        self.values.iter().map(|(setting, value)| (*setting, value))
    }
}

impl fmt::Debug for Arguments {
    /// Without the values of hidden settings.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |setting: &Setting, value: &Value| {
            if setting.hidden { "(hidden)".to_owned() } else { value.to_string() }
        };
        f.debug_map()
            .entries(self.iter().map(|(setting, value)| (setting.name, shown(setting, value))))
            .finish()
    }
}

fn text<A: AsRef<[u8]>>(arguments: &[A], position: usize) -> Result<&str, OptionError> {
    let argument = arguments[position].as_ref();
    std::str::from_utf8(argument).map_err(|_| OptionError::NotText { position: position + 1 })
}

/// Whether a word is `key=value` or `--key` of a known key. It is then no value of the word before it, which has lost its
/// own, as by an empty variable of a template.
fn is_argument<A: AsRef<[u8]>>(word: Option<&A>) -> bool {
    let word = word.and_then(|word| std::str::from_utf8(word.as_ref()).ok()).unwrap_or_default();
    let key = word.split_once('=').map(|(key, _)| key).or(word.starts_with("--").then_some(word));
    key.is_some_and(|key| find(key).is_ok())
}

fn find(key: &str) -> Result<Found, OptionError> {
    let lower = key.to_ascii_lowercase();
    let name = lower.strip_prefix("--").unwrap_or(&lower);
    let name = name.strip_prefix("raft-").or_else(|| name.strip_prefix("raft.")).unwrap_or(name);
    let foreign = || FOREIGN.iter().find(|foreign| **foreign == name).map(|name| Found::Foreign(name));
    Setting::find(name).map(Found::Setting).or_else(foreign).ok_or_else(|| OptionError::Unknown {
        name: shortened(&without_password(key)),
        similar: most_similar(name),
    })
}

/// Whether `key` names a setting whose value is never shown.
pub(super) fn is_secret(key: &[u8]) -> bool {
    matches!(std::str::from_utf8(key).map(find), Ok(Ok(Found::Setting(setting))) if setting.hidden)
}

/// Keeps an unknown word after a password out of the error, because the word may be the rest of that password. A word
/// that resembles the name of a setting is still shown.
fn hide_after_password<A: AsRef<[u8]>>(error: OptionError, before: &[A]) -> OptionError {
    let names_secret = |word: &A| word.as_ref().split(|byte| *byte == b'=').next().is_some_and(is_secret);
    match error {
        OptionError::Unknown { similar: None, .. } if before.iter().rev().take(2).any(names_secret) => {
            OptionError::AfterPassword { position: before.len() + 1 }
        }
        error => error,
    }
}

/// Checks the name of a server setting that begins with `raft.`. Returns a message for the operator if it is unknown.
pub fn check_name(name: &str) -> Result<(), String> {
    match find(name) {
        Err(OptionError::Unknown { name, similar: Some(similar) }) => {
            Err(format!("unknown setting '{name}', did you mean 'raft.{similar}'?"))
        }
        Err(OptionError::Unknown { name, similar }) => {
            Err(format!("unknown setting '{name}'{}", suggestion(&similar)))
        }
        _ => Ok(()),
    }
}

/// The setting whose name is a few keystrokes away, if there is one.
fn most_similar(name: &str) -> Option<&'static str> {
    const MAX_NAME_BYTES: usize = 64;
    if name.len() > MAX_NAME_BYTES {
        return None;
    }
    let candidates = SETTINGS.iter().map(|setting| (levenshtein(name, setting.name), setting.name));
    // A third of the name may differ: beyond that a suggestion is a guess.
    candidates.filter(|(distance, found)| distance * 3 <= found.len()).min().map(|(_, found)| found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Vec<(&'static str, String)>, String> {
        let arguments: Vec<&str> = line.split_whitespace().collect();
        match Arguments::parse(&arguments) {
            Ok(parsed) => {
                Ok(parsed.iter().map(|(setting, value)| (setting.name, value.to_string())).collect())
            }
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn all_styles_mean_the_same() {
        let expected = vec![
            ("log-filename", "raftlog1.db".to_owned()),
            ("addr", "localhost:5001".to_owned()),
            ("id", "7".to_owned()),
            ("log-max-file-size", (64u64 << 20).to_string()),
            ("persist", "no".to_owned()),
        ];
        for line in [
            "raft-log-filename=raftlog1.db addr=localhost:5001 id=7 log-max-file-size=64mb persist=no",
            "LOG-FILENAME=raftlog1.db RAFT-ADDR=localhost:5001 raft.id=7 raft-log-max-file-size=64MB Persist=NO",
            "log-filename raftlog1.db raft-addr localhost:5001 id 7 log-max-file-size 64mb persist no",
            "--raft.log-filename raftlog1.db --raft.addr localhost:5001 --raft.id 7 \
             --RAFT.log-max-file-size=64mb --persist no",
        ] {
            assert_eq!(parse(line).unwrap(), expected, "{line}");
        }
        assert_eq!(parse("").unwrap(), vec![]);
    }

    #[test]
    fn settings_of_redisraft_that_mean_nothing_here_are_taken() {
        let words =
            ["sharding=no", "id=7", "raft.periodic-interval", "100", "raft-interval=100", "persist=no"];
        let parsed = Arguments::parse(&words).expect("a configuration of RedisRaft");
        assert_eq!(parsed.foreign, ["sharding", "periodic-interval", "interval"]);
        assert_eq!(parsed.iter().map(|(setting, _)| setting.name).collect::<Vec<_>>(), ["id", "persist"]);
    }

    #[test]
    fn a_misspelt_server_setting_is_named_with_the_nearest_one() {
        for (name, nearest) in [("raft.adr", "raft.addr"), ("raft.log_filename", "raft.log-filename")] {
            let message = check_name(name).unwrap_err();
            assert_eq!(message, format!("unknown setting '{name}', did you mean '{nearest}'?"));
        }
        assert!(check_name("raft.bogus").unwrap_err().contains("allowed are id, addr,"));
        for name in ["raft.addr", "RAFT.Election-Timeout", "raft.sharding"] {
            assert_eq!(check_name(name), Ok(()), "{name}");
        }
    }

    #[test]
    fn several_lists_of_seeds_add_up() {
        assert_eq!(parse("seeds=a:1 seeds b:1,c:1").unwrap(), vec![("seeds", "a:1,b:1,c:1".to_owned())]);
    }

    #[test]
    fn a_value_may_hold_an_equals_sign_and_be_empty() {
        assert_eq!(parse("cluster-password=a=b").unwrap(), vec![("cluster-password", "a=b".to_owned())]);
        assert_eq!(parse("cluster-password a=b").unwrap(), vec![("cluster-password", "a=b".to_owned())]);
        assert_eq!(parse("addr=").unwrap(), vec![("addr", String::new())]);
    }

    #[test]
    fn key_without_a_value_does_not_swallow_the_next_argument() {
        for line in ["backup-dir addr=a:1", "--raft.backup-dir --raft.persist=no", "backup-dir --raft.id 7"] {
            assert!(
                parse(line).unwrap_err().starts_with("module argument backup-dir has no value"),
                "{line}"
            );
        }
        assert_eq!(parse("sharding id=7").unwrap(), vec![("id", "7".to_owned())]);
        assert_eq!(parse("cluster-password id=7").unwrap(), vec![("cluster-password", "id=7".to_owned())]);
        assert_eq!(parse("backup-dir /a=b").unwrap(), vec![("backup-dir", "/a=b".to_owned())]);
    }

    #[test]
    fn errors_name_the_argument_and_what_is_allowed() {
        for (line, message) in [
            (
                "raft-log-filname=x",
                "unknown module argument 'raft-log-filname', did you mean 'log-filename'?",
            ),
            (
                "elections-timeout=1",
                "unknown module argument 'elections-timeout', did you mean 'election-timeout'?",
            ),
            (
                "id=x",
                "module argument id: 'x' is not allowed, it must be a number from 0 to 9223372036854775807",
            ),
            (
                "id=1 # the first",
                "module argument 2 begins with #: a comment must stand on a line of its own",
            ),
            ("id=1 raft-id=1", "module argument id is given twice"),
            (
                "persist",
                "module argument persist has no value: write persist=value, where value is yes or no",
            ),
            (
                "append-req-max-size=1",
                "module argument append-req-max-size: '1' is not allowed, \
                 it must be a number of bytes from 1024 to 1073741824, units as in 64mb, 1.5gb or 10Gi",
            ),
        ] {
            assert_eq!(parse(line).unwrap_err(), message);
        }
        assert!(
            parse("bogus=1")
                .unwrap_err()
                .starts_with("unknown module argument 'bogus': allowed are id, addr,")
        );
        assert!(parse("addr=localhost").unwrap_err().contains("must be host:port"));
    }

    #[test]
    fn hostile_arguments_give_one_short_line() {
        let long = "x".repeat(1 << 20);
        assert!(parse(&long).unwrap_err().len() < suggestion(&None).len() + 200);
        assert_eq!(
            Arguments::parse(&[&b"id=1"[..], b"\xff\xfe"]).unwrap_err(),
            OptionError::NotText { position: 2 }
        );
        let error = Arguments::parse(&["a\r\nb=1"]).unwrap_err().to_string();
        assert!(!error.contains('\n') && !error.contains('\r'), "{error}");
    }

    #[test]
    fn secrets_are_not_shown() {
        let parsed = Arguments::parse(&["cluster-password=hunter2", "id=3"]).unwrap();
        assert_eq!(format!("{parsed:?}"), r#"{"cluster-password": "(hidden)", "id": "3"}"#);
        assert!(!Arguments::parse(&["cluster-password=hun\0ter2"]).unwrap_err().to_string().contains("ter2"));
    }
}
