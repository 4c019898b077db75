//! Reviews the `raft.*` lines of the server's configuration files.
//!
//! The server checks nothing in such a line. It joins all words after the name into one value, a comment included, and
//! keeps only the last line of each name.

use crate::options;
use crate::staged_settings::Mask;
use redisraft_model::cluster::address;
use redisraft_model::settings::{COMMENT, Kind, Setting, Settings, Unit, Value, before_comment};
use redisraft_text::shortened;
use std::fmt;
use std::path::{Path, PathBuf};

/// One directive.
pub struct Line {
    pub file: PathBuf,
    /// The line number, starting at 1.
    pub number: usize,
    /// In lower case.
    pub name: String,
    /// As written, without the blanks around it.
    pub value: String,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file.display(), self.number)
    }
}

impl Line {
    /// Returns `None` for a blank line or a comment.
    pub fn parse(file: &Path, number: usize, text: &str) -> Option<Line> {
        let text = text.trim_ascii();
        let (name, value) = text.split_once([' ', '\t']).unwrap_or((text, ""));
        let (name, value) = (name.to_ascii_lowercase(), value.trim_ascii().to_string());
        (!name.is_empty() && !name.starts_with('#')).then(|| Line { file: file.into(), number, name, value })
    }

    /// Whether the value is what `CONFIG GET` shows in the place of a password.
    pub(super) fn is_mask(&self) -> bool {
        self.joined().starts_with(Mask::START)
    }

    fn setting(&self) -> Option<&'static Setting> {
        Setting::find(self.name.strip_prefix("raft.")?)
    }

    pub fn words(&self) -> Vec<String> {
        words(&self.value)
    }

    /// The value as the server hands it to the module.
    pub fn joined(&self) -> String {
        self.words().join(" ")
    }
}

/// Splits `text` at blanks, with the quotes and escapes of the server's `sdssplitargs`.
pub(super) fn words(text: &str) -> Vec<String> {
    let (mut words, mut rest) = (Vec::new(), text.as_bytes().trim_ascii_start());
    let digit = |byte: &u8| char::from(*byte).to_digit(16).unwrap_or_default() as u8;
    while !rest.is_empty() {
        let (mut word, mut quote) = (Vec::new(), None);
        loop {
            let (byte, after) = match (quote, rest) {
                (_, []) => break,
                (None, [blank, ..]) if blank.is_ascii_whitespace() => break,
                (None, [opening @ (b'"' | b'\''), after @ ..]) => {
                    (quote, rest) = (Some(*opening), after);
                    continue;
                }
                (Some(opening), [closing, after @ ..]) if *closing == opening => {
                    rest = after;
                    break;
                }
                (Some(b'"'), [b'\\', b'x', high, low, after @ ..])
                    if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
                {
                    (digit(high) * 16 + digit(low), after)
                }
                (Some(b'"'), [b'\\', escaped, after @ ..]) => {
                    let control = b"nrtba".iter().position(|letter| letter == escaped);
                    (control.map_or(*escaped, |position| b"\n\r\t\x08\x07"[position]), after)
                }
                (Some(b'\''), [b'\\', b'\'', after @ ..]) => (b'\'', after),
                (_, [byte, after @ ..]) => (*byte, after),
            };
            word.push(byte);
            rest = after;
        }
        words.push(String::from_utf8_lossy(&word).into_owned());
        rest = rest.trim_ascii_start();
    }
    words
}

/// Refuses a misspelt `raft.*` setting and suggests the nearest name. Otherwise the server would exit after loading the
/// module, and Redis 7.0 does not name the offending line.
pub fn check_names(lines: &[Line]) -> Result<(), String> {
    for line in lines {
        if line.name.starts_with('\u{feff}') {
            return Err(format!(
                "{line}: the server takes the byte order mark for a part of a name: save the file as UTF-8 without one"
            ));
        }
        if line.name.starts_with("raft.") {
            options::check_name(&line.name).map_err(|reason| format!("{line}: {reason}"))?;
        }
    }
    Ok(())
}

/// Names a line whose value the server has refused, and the cause.
pub fn refused(lines: &[Line]) -> Option<String> {
    lines.iter().enumerate().find_map(|(position, line)| {
        let error = line.setting()?.parse(&line.joined()).err()?;
        let is_last = lines[position + 1..].iter().all(|later| later.name != line.name);
        is_last.then(|| format!("{line}: {error}"))
    })
}

/// Completes `settings`, as the server has set them, from `lines`. Returns the mistakes that the server has let pass.
pub fn review(lines: &[Line], settings: &mut Settings) -> Vec<String> {
    unmask(lines, settings);
    let texts = ["log-filename", "cluster-user", "cluster-password", "cluster-password-file"];
    let texts = texts.into_iter().filter_map(Setting::find);
    let mut mistakes: Vec<_> =
        texts.filter_map(|setting| check_text(lines, setting, settings).err()).collect();
    mistakes.extend(add_seeds(lines, settings).err());
    mistakes
}

/// Takes the password from the line before a mask, which `CONFIG REWRITE` of release 0.2 has left.
fn unmask(lines: &[Line], settings: &mut Settings) {
    let mut passwords = lines.iter().rev().filter(|line| line.name == "raft.cluster-password");
    if settings.cluster_password.is_empty() && passwords.next().is_some_and(Line::is_mask) {
        settings.cluster_password =
            passwords.find(|line| !line.is_mask()).map(Line::joined).unwrap_or_default();
    }
}

/// The last line of `name`, if it has given `value`. Otherwise the command line has overridden it.
fn source<'a>(lines: &'a [Line], name: &str, value: &str) -> Option<&'a Line> {
    let last = lines.iter().rfind(|line| line.name.strip_prefix("raft.") == Some(name));
    last.filter(|line| line.joined() == value)
}

/// Checks a setting that takes any one text, as the server checks its own.
fn check_text(lines: &[Line], setting: &Setting, settings: &Settings) -> Result<(), String> {
    let value = setting.read(settings).to_string();
    let (line, has_comment) = (source(lines, setting.name, &value), before_comment(&value).is_some());
    let is_invisible = |letter: char| letter.is_control() || letter == '\u{feff}';
    let cause = match line.map(|line| words(&line.value).len()) {
        Some(2..) if has_comment => format!("{COMMENT}, and a value with blanks in quotes"),
        Some(2..) => "a value with blanks must stand in quotes".into(),
        _ if setting.hidden => return Ok(()),
        None if has_comment => COMMENT.into(),
        _ if value != value.trim() || value.contains(is_invisible) => "it has an invisible character".into(),
        _ => return Ok(()),
    };
    let place = line.map_or(String::new(), |line| format!("{line}: "));
    let shown = if setting.hidden { "several words".into() } else { format!("'{}'", shortened(&value)) };
    Err(format!("{place}raft.{} is {shown}: {cause}", setting.name))
}

/// The `raft.seeds` lines of one file add up, and an empty one starts anew. A later file replaces an earlier one's, as
/// it must after `CONFIG REWRITE` has saved a change of an included file's seeds.
fn add_seeds(lines: &[Line], settings: &mut Settings) -> Result<(), String> {
    let Some(last) = source(lines, "seeds", &settings.seeds) else { return Ok(()) };
    let all = lines.iter().filter(|line| line.name == last.name);
    let (own, others): (Vec<_>, Vec<_>) = all.partition(|line| line.file == last.file);
    let added = own.rsplit(|line| line.joined().is_empty()).next().unwrap_or_default();
    let seeds = added.iter().map(|line| line.joined()).collect::<Vec<_>>().join(",");
    for other in others.iter().filter(|other| address::list(&other.joined()) != address::list(&seeds)) {
        log::info!("{other}: these raft.seeds do not count, because {last} replaces them");
    }
    let check = |seeds: &str| {
        let mut settings = Settings { seeds: seeds.to_owned(), ..settings.clone() };
        settings.adapt_defaults();
        settings.validate()
    };
    match (check(&seeds), check(&settings.seeds)) {
        (Err(error), Ok(())) => {
            let text = format!("{last}: the raft.seeds lines up to this one do not add up: {error}");
            if address::list(&settings.seeds).len() < 2 {
                return Err(text);
            }
            // Earlier releases read only the last line, so a whole list there was a way to replace the others.
            log::warn!("{text}. Only this line counts: take the others out");
        }
        _ => settings.seeds = seeds,
    }
    Ok(())
}

/// Returns a time or size that `CONFIG REWRITE` has written as a string, in the form of the server's own numbers.
pub fn unquoted_number(line: &[u8]) -> Option<Vec<u8>> {
    let (name, quoted) = std::str::from_utf8(line).ok()?.split_once(' ')?;
    let setting = Setting::find(name.strip_prefix("raft.")?)?;
    match (setting.kind, setting.parse(quoted.strip_prefix('"')?.strip_suffix('"')?)) {
        (Kind::Number { unit, .. }, Ok(Value::Number(number))) if unit != Unit::Count => {
            Some(format!("{name} {}", unit.rewritten(number)).into_bytes())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines of the files `0`, `1`, .., whose texts are separated by `|`.
    fn lines(files: &str) -> Vec<Line> {
        let of_file = |(file, text): (usize, &str)| {
            let line = |(position, line): (usize, &str)| {
                let (name, value) = line.split_once(' ').unwrap();
                Line {
                    file: file.to_string().into(),
                    number: position + 1,
                    name: name.into(),
                    value: value.into(),
                }
            };
            text.lines().enumerate().map(line).collect::<Vec<_>>()
        };
        files.split('|').enumerate().flat_map(of_file).collect()
    }

    /// Sets the values as the server does, and reviews them.
    fn read(files: &str) -> (Settings, String) {
        let (lines, mut settings) = (lines(files), Settings::default());
        for line in &lines {
            let _ = line
                .setting()
                .map(|it| it.parse(&line.joined()).and_then(|value| it.write(&mut settings, value)));
        }
        let mistakes = review(&lines, &mut settings).join("\n");
        (settings, mistakes)
    }

    #[test]
    fn words_are_split_as_the_server_splits_them() {
        assert_eq!(words(" a\tb  \"c d\" 'e \\' f' \"\" "), ["a", "b", "c d", "e ' f", ""]);
        assert_eq!(words(r#""\x41\n\"\xz" a"b c" \n"#), ["A\n\"xz", "ab c", "\\n"]);
        assert_eq!(words("\"open"), ["open"]);
    }

    #[test]
    fn a_text_of_several_words_is_a_mistake_unless_it_is_quoted() {
        for (line, said) in [
            (
                "raft.log-filename log # fast disk",
                "0:1: raft.log-filename is 'log # fast disk': a comment must",
            ),
            ("raft.log-filename \"log\" #fast", "a comment must"),
            ("raft.log-filename = log", "is '= log': a value with blanks must stand in quotes"),
            ("raft.log-filename \"log \"", "invisible"),
            ("raft.log-filename log\u{a0}", "invisible"),
            ("raft.cluster-user joiner ; see users.acl", "raft.cluster-user is"),
            ("raft.cluster-password hunter2 # shared", "raft.cluster-password is several words: a comment"),
        ] {
            let (_, mistakes) = read(line);
            assert!(mistakes.contains(said) && !mistakes.contains("hunter2"), "{line}: {mistakes}");
        }
        for lines in [
            "raft.log-filename \"my log #1\"",
            "raft.log-filename log#1",
            "raft.cluster-password #secret",
            "raft.cluster-password 'a #b '",
            "raft.log-filename a # b\nraft.log-filename c",
        ] {
            assert_eq!(read(lines).1, "", "{lines}");
        }
    }

    #[test]
    fn the_command_line_overrides_the_file_and_is_checked_too() {
        let file = lines("raft.log-filename a # b\nraft.seeds a:1\nraft.seeds b:1");
        let mut settings = Settings { seeds: "c:1".into(), ..Settings::default() };
        assert_eq!((review(&file, &mut settings).len(), settings.seeds.as_str()), (0, "c:1"));
        for path in ["log # fast disk", "log\r"] {
            settings.log_filename = path.into();
            assert!(review(&file, &mut settings)[0].starts_with("raft.log-filename is 'log"), "{path}");
        }
    }

    #[test]
    fn a_mask_does_not_cancel_the_password_before_it() {
        for (last, password) in [("\"(hidden 0f)\"", "pw"), ("\"\"", "")] {
            let mut settings = Settings::default();
            review(&lines(&format!("raft.cluster-password pw|raft.cluster-password {last}")), &mut settings);
            assert_eq!(settings.cluster_password, password);
        }
    }

    #[test]
    fn the_seeds_of_one_file_add_up() {
        for (files, seeds) in [
            ("raft.seeds a:1\nraft.bootstrap 3\nraft.seeds b:1 \"c:1\"", "a:1,b:1 c:1"),
            ("raft.seeds a:1\nraft.seeds \"\"\nraft.seeds b:1\nraft.seeds c:1", "b:1,c:1"),
            ("raft.seeds a:1\nraft.seeds \"\"", ""),
            ("raft.seeds a:1,b:1|raft.seeds \"c:1\"", "c:1"),
            ("raft.seeds a:1,b:1\nraft.seeds c:1,d:1\nraft.bootstrap 2", "c:1,d:1"),
        ] {
            let (settings, mistakes) = read(files);
            assert_eq!((settings.seeds.as_str(), mistakes.as_str()), (seeds, ""), "{files}");
        }
        assert!(read("raft.seeds a;1\nraft.seeds b:1").1.contains("'a;1' is not allowed"));
        assert!(read("raft.seeds a:1\nraft.seeds b:1\nraft.bootstrap 1").1.contains("two clusters"));
    }

    #[test]
    fn a_refusal_names_the_line_that_counts() {
        let file = lines("raft.trace 1\nraft.trace on\nraft.log-fsync yes # always");
        assert!(
            refused(&file).unwrap().starts_with("0:3: log-fsync: 'yes # always' is not allowed (a comment")
        );
        assert!(
            check_names(&lines("\u{feff}raft.addr a:1"))
                .unwrap_err()
                .contains("0:1: the server takes the byte")
        );
    }

    #[test]
    fn times_and_sizes_are_saved_as_numbers() {
        for (line, saved) in [
            ("raft.election-timeout \"1024\"", Some("raft.election-timeout 1024")),
            ("raft.log-keep-size \"67108864\"", Some("raft.log-keep-size 64mb")),
            ("raft.log-keep-size \"1000\"", Some("raft.log-keep-size 1000")),
            ("raft.log-scrub-rate \"0\"", Some("raft.log-scrub-rate 0")),
            ("raft.log-filename \"1024\"", None),
        ] {
            assert_eq!(unquoted_number(line.as_bytes()).as_deref(), saved.map(str::as_bytes), "{line}");
        }
    }
}
