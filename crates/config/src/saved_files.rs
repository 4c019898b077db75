//! Keeps the files that `ACL SAVE` and `CONFIG REWRITE` write readable for a server without this module.
//!
//! Every user has the rights to this module's wrapper commands (see `redis/acl.rs`), and the server saves them with the others.
//! A server that does not know these commands would exit at startup. So the same command removes them from the file
//! again, and the next start grants them anew.

use crate::config_lines::unquoted_number;
use crate::secret_arguments::unmasked_file;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

/// Rules that every user gets.
pub const GRANTED: [&str; 8] = [
    "+raft",
    "+raft.denyoom",
    "+raft.topology",
    "+raft.denied",
    "+raft.shutdown",
    "+raft.acl",
    "+raft.effect",
    "+raft.once",
];

/// `loadmodule` of this module, as the server writes it.
pub struct OwnLine {
    pub path: String,
    pub arguments: String,
}

/// Rewrites the file without the rights to the wrappers and without duplicate `loadmodule` lines for this module. Times
/// and sizes lose the quotes that the server has put around them. `password` is the password from the module's
/// arguments, and replaces its mask.
pub fn clean(path: &Path, module: Option<&OwnLine>, password: &str) -> io::Result<()> {
    let text = fs::read(path)?;
    let corrected = unmasked_file(cleaned(&text, module).as_ref().unwrap_or(&text), password);
    match corrected == text {
        true => Ok(()),
        false => replace(path, &corrected),
    }
}

/// Returns the cleaned text, or `None` if there is nothing to remove.
pub fn cleaned(text: &[u8], module: Option<&OwnLine>) -> Option<Vec<u8>> {
    let clean_line = |line: &[u8]| unquoted_number(line).unwrap_or_else(|| without_rights(line));
    let mut lines: Vec<Vec<u8>> = text.split(|byte| *byte == b'\n').map(clean_line).collect();
    if let Some(OwnLine { path, arguments }) = module {
        // The server writes every `loadmodule` that it was started with, including those of included files and the
        // command line.
        let start = format!("loadmodule {path}").into_bytes();
        let is_own = |line: &[u8]| {
            let rest = line.trim_ascii_start().strip_prefix(&start[..]);
            rest.is_some_and(|rest| rest.first().is_none_or(u8::is_ascii_whitespace))
        };
        let whole = format!("loadmodule {path} {arguments}");
        let kept = lines.iter().position(|line| line.trim_ascii() == whole.trim_end().as_bytes());
        let kept = kept.or_else(|| lines.iter().position(|line| is_own(line)));
        let mut position = 0;
        lines.retain(|line| {
            position += 1;
            !is_own(line) || Some(position - 1) == kept
        });
    }
    let cleaned = lines.join(&b'\n');
    (cleaned != text).then_some(cleaned)
}

fn without_rights(line: &[u8]) -> Vec<u8> {
    if !line.starts_with(b"user ") {
        return line.to_vec();
    }
    // The server writes the names of commands as they were registered.
    let is_granted = |word: &[u8]| GRANTED.iter().any(|rule| rule.as_bytes().eq_ignore_ascii_case(word));
    let words = line.split(|byte| *byte == b' ').filter(|word| !is_granted(word));
    words.collect::<Vec<_>>().join(&b' ')
}

/// The rules for this module's commands that an administrator has added to users and roles.
pub fn own_rules(text: &[u8]) -> BTreeSet<String> {
    let text = String::from_utf8_lossy(text).to_lowercase();
    let users = text.lines().filter(|line| line.starts_with("user ") || line.starts_with("role "));
    let rules = users.flat_map(|line| line.split([' ', '(', ')']));
    rules.filter(|rule| rule.starts_with("+raft") || rule.starts_with("-raft")).map(str::to_string).collect()
}

/// Replaces the file atomically and durably. It keeps its permissions.
pub fn replace(path: &Path, text: &[u8]) -> io::Result<()> {
    let permissions = fs::metadata(path)?.permissions();
    redisraft_text::file::replace(path, text, |file| file.set_permissions(permissions))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_written_without_the_rights_to_wrappers() {
        let given = "user default on nopass ~* &* +@all\n\
                     user a on #c0 ~k* resetchannels -@all +get +RAFT +raft.denyoom +raft.topology +raft.denied +raft.shutdown \
                     +raft.acl (~x +set)\nuser joiner on #d1 -@all +raft.node +raft\n";
        let expected = "user default on nopass ~* &* +@all\n\
                        user a on #c0 ~k* resetchannels -@all +get (~x +set)\nuser joiner on #d1 -@all +raft.node\n";
        let cleaned = cleaned(given.as_bytes(), None).expect("something to take out");
        assert_eq!(String::from_utf8(cleaned).expect("text"), expected);
        assert_eq!(super::cleaned(expected.as_bytes(), None), None);
        assert_eq!(own_rules(expected.as_bytes()), BTreeSet::from(["+raft.node".to_string()]));
    }

    #[test]
    fn the_module_is_loaded_once() {
        let own = OwnLine { path: "/lib/raft.so".into(), arguments: "addr=h:1".into() };
        let given = b"port 1\nloadmodule /lib/raft.so\nloadmodule /lib/raft.so addr=h:1\nloadmodule /lib/raft.so.old\n";
        let cleaned = cleaned(given, Some(&own)).expect("something to take out");
        assert_eq!(cleaned, b"port 1\nloadmodule /lib/raft.so addr=h:1\nloadmodule /lib/raft.so.old\n");
        assert_eq!(super::cleaned(b"loadmodule /lib/raft.so id=7\n", Some(&own)), None);
        let indented = b"\tloadmodule /lib/raft.so id=7\nloadmodule /lib/raft.so addr=h:1\n";
        assert_eq!(super::cleaned(indented, Some(&own)).unwrap(), b"loadmodule /lib/raft.so addr=h:1\n");
    }

    #[test]
    fn a_file_is_replaced_with_its_permissions() {
        use std::os::unix::fs::PermissionsExt;
        let home = tempfile::tempdir().expect("a directory");
        let path = home.path().join("users.acl");
        fs::write(&path, "user a on +raft +get\n").expect("written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).expect("permissions");
        clean(&path, None, "").expect("a file that can be written");
        assert_eq!(fs::read_to_string(&path).expect("it is there"), "user a on +get\n");
        assert_eq!(fs::metadata(&path).expect("it is there").permissions().mode() & 0o777, 0o640);
        assert_eq!(fs::read_dir(home.path()).expect("a directory").count(), 1);
    }
}
