//! The small files that users edit and that the programs rewrite.

use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// The text of a file: UTF-8, or the UTF-16 that a byte order mark announces. The mark is no part of the text. The ends
/// of lines stay as they are.
pub fn text(bytes: &[u8]) -> Result<String, NotText> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // UTF-16 without a mark is often valid UTF-8, with zeros between its letters.
    match is_malformed || text.contains('\0') {
        true => Err(NotText { lossy: text.into() }),
        false => Ok(text.into()),
    }
}

/// The caller puts the file's name before this error. It never shows the contents, which may be a secret.
pub struct NotText {
    /// The contents, with U+FFFD for each malformed sequence.
    pub lossy: String,
}

impl fmt::Display for NotText {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("it is not text: save it as UTF-8")
    }
}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error.to_string())
    }
}

/// For tests: the bytes of `text` as editors and shells save it, in each encoding and with both ends of lines.
#[cfg(any(test, feature = "samples"))]
pub fn saved_forms(text: &str) -> Vec<Vec<u8>> {
    let forms = |text: String| {
        let marked = format!("\u{feff}{text}");
        let utf16 = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
        [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), marked.into_bytes(), text.into_bytes()]
    };
    [text.into(), text.replace('\n', "\r\n")].into_iter().flat_map(forms).collect()
}

/// Replaces or creates a file atomically and durably.
///
/// The bytes may hold passwords. So the new file has the mode 600 until `set_rights` changes it, before it is written.
pub fn replace(
    path: &Path,
    bytes: &[u8],
    set_rights: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // A log removes the files with this suffix that a crash has left in its directory.
    let mut draft = tempfile::Builder::new().prefix(".redis-raft-").suffix(".tmp").tempfile_in(directory)?;
    set_rights(draft.as_file())?;
    draft.write_all(bytes)?;
    draft.as_file().sync_all()?;
    draft.persist(path)?;
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn each_saved_form_of_a_file_has_the_same_lines() {
        for bytes in saved_forms("é 🔑\nb\n") {
            assert!(text(&bytes).is_ok_and(|text| text.lines().eq(["é 🔑", "b"])), "{bytes:?}");
        }
    }

    #[test]
    fn malformed_bytes_and_zeros_are_no_text() {
        for bytes in [&b"caf\xe9"[..], b"a\0b\0", b"\xff\xfea\0b", b"\xff\xfe\0\xd8", b"\xff\xfe\0\0a\0\0\0"]
        {
            assert!(text(bytes).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn a_new_file_is_private_and_a_failed_replacement_leaves_only_the_old_file() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("file");
        replace(&path, b"old", |_| Ok(())).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert!(replace(&path, b"new", |_| Err(io::ErrorKind::PermissionDenied.into())).is_err());
        assert_eq!(
            (fs::read(&path).unwrap(), fs::read_dir(home.path()).unwrap().count()),
            (b"old".into(), 1)
        );
    }
}
