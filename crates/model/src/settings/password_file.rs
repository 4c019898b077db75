//! Reads a password from a file, as editors, `echo` and stores of secrets write it.

use std::fs::{self, File};
use std::io::Read;

const MAX_BYTES: usize = 4096;

/// The one line of the file, without a byte order mark and without its line end. Blocks. No error shows the contents.
pub fn read(path: &str) -> Result<String, String> {
    let load = || {
        // Opening a pipe would wait for a writer.
        if !fs::metadata(path)?.is_file() {
            return Err(std::io::Error::other("it is not a regular file"));
        }
        let mut bytes = Vec::new();
        File::open(path)?.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let password = load().map_err(|error| error.to_string()).and_then(|bytes| parse(&bytes));
    password
        .map_err(|cause| format!("cannot use raft.cluster-password-file {}: {cause}", path.escape_debug()))
}

/// The password in the contents of a file.
pub fn parse(bytes: &[u8]) -> Result<String, String> {
    if bytes.len() > MAX_BYTES {
        return Err(format!("it is longer than {MAX_BYTES} bytes"));
    }
    let text = redisraft_text::file::text(bytes).map_err(|error| error.to_string())?;
    match text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']) {
        "" => Err("it is empty".into()),
        line if line.contains(['\r', '\n']) => Err("it has more than one line".into()),
        line => Ok(line.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_one_line_of_its_file() {
        for text in [" é #1 ", " é #1 \n", " é #1 \r\n", "\u{feff} é #1 \r\n\r\n"] {
            assert_eq!(parse(text.as_bytes()).as_deref(), Ok(" é #1 "), "{text:?}");
        }
        for (bytes, cause) in [
            (&b""[..], "empty"),
            (b"\xef\xbb\xbf\r\n", "empty"),
            (b"hunter2\nuser\n", "more than one line"),
            (b"\xff\xfeh\0u", "UTF-8"),
            (b"caf\xe9\n", "UTF-8"),
            (b"h\0u\0", "UTF-8"),
            (&[b'x'; MAX_BYTES + 1], "longer than"),
        ] {
            assert!(parse(bytes).is_err_and(|error| error.contains(cause)), "{bytes:?}");
        }
    }

    #[test]
    fn a_password_is_the_same_in_each_saved_form_of_its_file() {
        for bytes in redisraft_text::file::saved_forms(" é #1 \n") {
            assert_eq!(parse(&bytes).as_deref(), Ok(" é #1 "), "{bytes:?}");
        }
    }

    #[test]
    fn an_error_names_the_file() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().display().to_string();
        assert!(read(&directory).unwrap_err().ends_with(&format!("{directory}: it is not a regular file")));
        assert!(read(&format!("{directory}/none")).unwrap_err().contains("/none: No such file"));
    }
}
