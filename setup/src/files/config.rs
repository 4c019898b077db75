//! Reads and edits a server's configuration.

use std::io::ErrorKind;
use std::path::Path;

use redisraft_config::config_lines::Line;

use crate::Result;

pub struct Config(Vec<Line>);

impl Config {
    /// A missing file has no lines.
    pub fn read(path: &Path) -> Result<Config> {
        match std::fs::read(path) {
            Ok(bytes) => Ok(Config::of(path, &String::from_utf8_lossy(&bytes))),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Config(Vec::new())),
            Err(error) => Err(format!("cannot read {}: {error}", path.display())),
        }
    }

    pub fn of(path: &Path, text: &str) -> Config {
        Config(
            text.lines().enumerate().filter_map(|(index, line)| Line::parse(path, index + 1, line)).collect(),
        )
    }

    /// Also has the lines of included files, except those of `left_out`.
    pub fn read_with_includes(path: &Path, left_out: &Path) -> Result<Config> {
        Config::read_within(path, &[left_out])
    }

    fn read_within(path: &Path, skipped: &[&Path]) -> Result<Config> {
        let (skipped, mut lines) = ([skipped, &[path]].concat(), Vec::new());
        for line in Config::read(path)?.0 {
            let value = line.joined();
            if line.name != "include" {
                lines.push(line);
            } else {
                for file in included(Path::new(&value)).ok_or_else(|| unclear(&line))? {
                    if !skipped.contains(&file.as_path()) {
                        lines.extend(Config::read_within(&file, &skipped)?.0);
                    }
                }
            }
        }
        Ok(Config(lines))
    }

    pub fn lines(&self) -> &[Line] {
        &self.0
    }

    /// The words of the last line of that name.
    pub fn words(&self, name: &str) -> Vec<String> {
        self.last(name).map(Line::words).unwrap_or_default()
    }

    pub fn value(&self, name: &str) -> Option<String> {
        self.last(name).map(Line::joined)
    }

    /// The values of all lines of that name.
    pub fn values(&self, name: &str) -> Vec<String> {
        self.0.iter().filter(|line| line.name == name).map(Line::joined).collect()
    }

    fn last(&self, name: &str) -> Option<&Line> {
        self.0.iter().rfind(|line| line.name == name)
    }
}

/// The files of an `include`, whose last component may be a pattern. `None` for what is not understood.
fn included(pattern: &Path) -> Option<Vec<std::path::PathBuf>> {
    let (directory, name) = (pattern.parent()?, pattern.file_name()?.as_encoded_bytes());
    if !pattern.is_absolute() || directory.to_str()?.contains(['*', '?', '[']) {
        return None;
    }
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let matching =
        entries.filter(|entry| redisraft_text::glob::matches(name, entry.file_name().as_encoded_bytes()));
    let mut files: Vec<_> = matching.map(|entry| entry.path()).collect();
    files.sort();
    Some(files)
}

fn unclear(line: &Line) -> String {
    format!(
        "{line}: cannot tell which files this includes. Write an absolute path, with a pattern only in its last part"
    )
}

/// Writes `value` as one word of a configuration, with quotes unless it is a plain name or path.
pub fn quoted(value: impl AsRef<Path>) -> String {
    let bytes = value.as_ref().as_os_str().as_encoded_bytes();
    if !bytes.is_empty() && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(byte)) {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    redisraft_text::quote(bytes)
}

/// `text` with one line for the setting `name`, in the place of its first line or at the end. All else stays.
pub fn with_setting(text: &str, name: &str, value: &str) -> String {
    String::from_utf8_lossy(&bytes_with_setting(text.as_bytes(), name, value)).into_owned()
}

/// Like [`with_setting`]. The server reads bytes, so a comment may have any encoding.
pub fn bytes_with_setting(text: &[u8], name: &str, value: &str) -> Vec<u8> {
    let mut new = Some(format!("{name} {value}\n"));
    let mut result =
        edited(Path::new(""), text, |line| (line.name == name).then(|| new.take().unwrap_or_default()));
    result.extend(new.unwrap_or_default().bytes());
    result
}

/// `text` with each line replaced for which `replace` returns a text. The last line gets its end.
pub fn edited(path: &Path, text: &[u8], mut replace: impl FnMut(&Line) -> Option<String>) -> Vec<u8> {
    let mut result = Vec::new();
    for (index, bytes) in text.split_inclusive(|byte| *byte == b'\n').enumerate() {
        match Line::parse(path, index + 1, &String::from_utf8_lossy(bytes)).and_then(|line| replace(&line)) {
            Some(new) => result.extend(new.bytes()),
            None => result.extend(bytes.strip_suffix(b"\n").unwrap_or(bytes).iter().chain(b"\n")),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_edit_keeps_all_other_lines() {
        let text = "# mine\nRAFT.SEEDS a:1\nmaxmemory 1gb\nraft.seeds b:1";
        assert_eq!(with_setting(text, "raft.seeds", "c:1"), "# mine\nraft.seeds c:1\nmaxmemory 1gb\n");
        assert_eq!(with_setting("port 1", "raft.seeds", "c:1"), "port 1\nraft.seeds c:1\n");
    }

    #[test]
    fn included_files_count_unless_they_are_left_out() {
        let home = tempfile::tempdir().unwrap();
        let path = |name: &str| home.path().join(name);
        let include = |name: &str| format!("include {}\n", quoted(path(name)));
        std::fs::write(path("main"), format!("port 1\n{}{}", include("part-*"), include("own"))).unwrap();
        std::fs::write(path("part-a"), format!("port 2\n{}", include("main"))).unwrap();
        std::fs::write(path("own"), "port 3\n").unwrap();
        assert_eq!(
            Config::read_with_includes(&path("main"), &path("own")).unwrap().values("port"),
            ["1", "2"]
        );

        std::fs::write(path("main"), "include relative.conf\n").unwrap();
        let error = Config::read_with_includes(&path("main"), &path("own")).err().unwrap();
        assert!(error.contains("main:1: cannot tell which files"), "{error}");
    }

    proptest! {
        #[test]
        fn any_value_stays_one_word_of_one_line(value in "[\"'\\\\ \r\n#a]{0,8}|.{0,20}") {
            let config = Config::of(Path::new(""), &format!("name {}", quoted(&value)));
            prop_assert_eq!((config.lines().len(), config.words("name")), (1, vec![value]));
        }
    }
}
