//! One setting: what it accepts, and how it says why a value is refused.

use super::{MAX_SEEDS, SETTINGS, Settings, SettingsError, Unit};
use crate::cluster::address::{self, AddressError, HostPort};
use redisraft_text::shortened;
use std::fmt;

/// The longest value of a setting. Values appear whole in `INFO`, in the server's log and in errors.
const MAX_TEXT_BYTES: usize = 64 << 10;

/// The value of one setting, detached from its field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Bool(bool),
    Number(u64),
    Text(String),
    /// Position in the names of the setting's [`Kind::Enum`].
    Choice(usize),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Bool(true) => f.write_str("yes"),
            Value::Bool(false) => f.write_str("no"),
            Value::Number(number) => write!(f, "{number}"),
            Value::Text(text) => f.write_str(text),
            Value::Choice(choice) => write!(f, "choice {choice}"),
        }
    }
}

/// The type, default and bounds of a setting.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    Bool {
        default: bool,
    },
    Number {
        default: u64,
        min: u64,
        max: u64,
        unit: Unit,
    },
    Text {
        default: &'static str,
        syntax: Syntax,
    },
    /// `also` lists aliases, each with the position of its value in `names`.
    Enum {
        default: usize,
        names: &'static [&'static str],
        also: &'static [(&'static str, usize)],
    },
}

/// The required form of a text setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    Any,
    NotEmpty,
    /// Not empty, and without blanks or control characters.
    Word,
    /// Like [`Word`](Syntax::Word), or empty.
    OptionalWord,
    /// Any number of words, separated by blanks.
    Words,
    /// `host:port`, or empty to derive the address.
    OptionalAddress,
    /// Like [`OptionalAddress`](Syntax::OptionalAddress), but not a wildcard address.
    OptionalAnnounced,
    /// Announced addresses, separated by commas or blanks.
    Addresses,
}

impl Syntax {
    /// The error holds the part of `text` that is wrong, and the cause unless [`Setting::expected`] says it all.
    fn check(self, text: &str) -> Result<(), (&str, Option<String>)> {
        let is_word = || text.bytes().all(|byte| byte.is_ascii_graphic());
        let is_valid = match self {
            _ if text.len() > MAX_TEXT_BYTES => {
                return Err((text, Some(format!("it has more than {MAX_TEXT_BYTES} bytes"))));
            }
            _ if text.contains('\0') => false,
            Syntax::Any => true,
            Syntax::NotEmpty => !text.is_empty(),
            Syntax::Word => !text.is_empty() && is_word(),
            Syntax::OptionalWord => is_word(),
            Syntax::Words => text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' '),
            Syntax::OptionalAddress | Syntax::OptionalAnnounced if text.is_empty() => true,
            Syntax::OptionalAddress => return check_address(text, HostPort::parse),
            Syntax::OptionalAnnounced => return check_address(text, HostPort::parse_announced),
            // Refuse a URL before the list is split: a comma in its password would leave a piece that is not recognised
            // as secret.
            Syntax::Addresses if text.contains('@') => {
                return Err((text, Some(AddressError::Url.to_string())));
            }
            Syntax::Addresses => {
                address::split(text).try_for_each(|one| check_address(one, HostPort::parse_announced))?;
                match address::list(text).len() {
                    0..=MAX_SEEDS => true,
                    count => return Err((text, Some(format!("these are {count} addresses")))),
                }
            }
        };
        is_valid.then_some(()).ok_or((text, None))
    }
}

fn check_address<'a>(
    text: &'a str,
    parse: fn(&'a str) -> Result<HostPort<'a>, AddressError>,
) -> Result<(), (&'a str, Option<String>)> {
    parse(text).map(drop).map_err(|error| (text, Some(error.to_string())))
}

/// One setting.
pub struct Setting {
    /// As users write it, without the `raft.` prefix.
    pub name: &'static str,
    pub kind: Kind,
    /// Can be chosen only when the module is loaded.
    pub immutable: bool,
    /// A secret: never shown, not even in an error.
    pub hidden: bool,
    pub(super) read: fn(&Settings) -> Value,
    pub(super) write: fn(&mut Settings, Value) -> bool,
}

impl Setting {
    /// The setting named `name` (any case, no prefix).
    pub fn find(name: &str) -> Option<&'static Setting> {
        SETTINGS.iter().find(|setting| setting.name.eq_ignore_ascii_case(name))
    }

    pub fn default_value(&self) -> Value {
        match self.kind {
            Kind::Bool { default } => Value::Bool(default),
            Kind::Number { default, .. } => Value::Number(default),
            Kind::Text { default, .. } => Value::Text(default.to_owned()),
            Kind::Enum { default, .. } => Value::Choice(default),
        }
    }

    /// Reads `text` as users write it.
    pub fn parse(&self, text: &str) -> Result<Value, SettingsError> {
        let value = match self.kind {
            Kind::Bool { .. } => match text.to_ascii_lowercase().as_str() {
                "yes" => Some(Value::Bool(true)),
                "no" => Some(Value::Bool(false)),
                _ => None,
            },
            Kind::Number { unit, .. } => {
                Some(Value::Number(unit.parse(text).map_err(|cause| self.invalid(text, cause))?))
            }
            Kind::Text { .. } => Some(Value::Text(text.to_owned())),
            Kind::Enum { names, also, .. } => {
                let names = names.iter().enumerate().map(|(choice, name)| (*name, choice));
                let mut names = names.chain(also.iter().copied());
                names
                    .find(|(name, _)| name.eq_ignore_ascii_case(text))
                    .map(|(_, choice)| Value::Choice(choice))
            }
        };
        let value = value.ok_or_else(|| self.invalid(text, None))?;
        match self.check(&value) {
            // The error quotes a number as it was written.
            Err(_) if matches!(value, Value::Number(_)) => Err(self.invalid(text, None)),
            checked => checked.map(|()| value),
        }
    }

    /// The value that `settings` holds.
    pub fn read(&self, settings: &Settings) -> Value {
        (self.read)(settings)
    }

    /// The same as `CONFIG GET` shows it, unless it is hidden.
    pub fn shown(&self, settings: &Settings) -> Value {
        match (self.kind, self.read(settings)) {
            (Kind::Number { unit: unit @ Unit::Period, .. }, Value::Number(number)) => {
                Value::Text(unit.shown(number))
            }
            (_, value) => value,
        }
    }

    /// Stores `value` in `settings`, unless it is out of bounds or of the wrong kind. [`Settings::validate`] checks
    /// it against the other settings.
    pub fn write(&self, settings: &mut Settings, value: Value) -> Result<(), SettingsError> {
        self.check(&value)?;
        let shown = value.to_string();
        if (self.write)(settings, value) { Ok(()) } else { Err(self.invalid(&shown, None)) }
    }

    /// Describes the allowed values, as in "a number from 1 to 10".
    pub fn expected(&self) -> String {
        match self.kind {
            Kind::Bool { .. } => "yes or no".to_owned(),
            Kind::Number { min, max, unit, .. } => unit.range(min, max),
            Kind::Text { syntax: Syntax::Any, .. } => "text without a zero byte".to_owned(),
            Kind::Text { syntax: Syntax::Word | Syntax::OptionalWord, .. } => "one word of printable ASCII".to_owned(),
            Kind::Text { syntax: Syntax::Words, .. } => "words of printable ASCII, separated by blanks".to_owned(),
            Kind::Text { syntax: Syntax::NotEmpty, .. } => "text that is not empty".to_owned(),
            Kind::Text { syntax: Syntax::OptionalAddress, .. } => {
                "host:port, as in 10.0.0.1:6379, db1.example.org:6379 or [::1]:6379".to_owned()
            }
            Kind::Text { syntax: Syntax::OptionalAnnounced, .. } => {
                "host:port where others reach this node, as in 10.0.0.1:6379, db1.example.org:6379 or [2001:db8::1]:6379"
                    .to_owned()
            }
            Kind::Text { syntax: Syntax::Addresses, .. } => {
                format!("up to {MAX_SEEDS} times host:port, separated by commas or blanks, as in db1:6379,10.0.0.2:6379")
            }
            Kind::Enum { names, .. } => format!("one of {}", names.join(", ")),
        }
    }

    pub(super) fn check(&self, value: &Value) -> Result<(), SettingsError> {
        let valid = match (self.kind, value) {
            (Kind::Bool { .. }, Value::Bool(_)) => true,
            (Kind::Number { min, max, .. }, Value::Number(number)) => (min..=max).contains(number),
            (Kind::Text { syntax, .. }, Value::Text(text)) => {
                return syntax.check(text).map_err(|(part, cause)| match before_comment(text) {
                    Some(_) => self.invalid(text, None),
                    None => self.invalid(part, cause),
                });
            }
            (Kind::Enum { names, .. }, Value::Choice(choice)) => *choice < names.len(),
            _ => false,
        };
        if valid { Ok(()) } else { Err(self.invalid(&value.to_string(), None)) }
    }

    fn invalid(&self, text: &str, cause: Option<String>) -> SettingsError {
        let shown = format!("'{}'", shortened(&address::without_password(text)));
        let (value, cause) = match before_comment(text) {
            _ if self.hidden => ("(hidden)".to_owned(), None),
            Some(_) => (shown, Some(COMMENT.to_owned())),
            None => (shown, cause),
        };
        SettingsError::Invalid { name: self.name, value, cause, expected: self.expected() }
    }
}

/// What to tell somebody who has written a comment after a value.
pub const COMMENT: &str = "a comment must stand on a line of its own";

/// The part of `text` before the first word that begins with `#`, if there is such a word. The server knows no comments
/// after a value, and hands them to the module as a part of it.
pub fn before_comment(text: &str) -> Option<&str> {
    let mut starts = text.match_indices('#').map(|(position, _)| &text[..position]);
    let is_comment = |before: &&str| match before.is_empty() {
        true => text.contains(char::is_whitespace),
        false => before.ends_with(char::is_whitespace),
    };
    starts.find(is_comment).map(str::trim_end)
}
