//! Small tools for words, lines and files of text.
//!
//! This crate is internal to redis-raft, and changes without notice.
#![forbid(unsafe_code)]

pub mod file;
pub mod glob;
pub mod log_lines;

/// Most characters of a user's word in an error.
const MAX_ECHO_CHARS: usize = 64;
/// `PATH_MAX` of Linux. No longer path can be opened.
const MAX_PATH_BYTES: usize = 4096;

/// A word of a command, made fit for one line of an error.
pub fn echo(word: impl AsRef<[u8]>) -> String {
    let word = word.as_ref();
    let text = String::from_utf8_lossy(&word[..word.len().min(4 * MAX_ECHO_CHARS)]); // 4 bytes a character
    text.chars().map(|char| if char.is_control() { ' ' } else { char }).take(MAX_ECHO_CHARS).collect()
}

/// Like [`echo`] for the text of a file or setting, where a stray quote or tab must be seen: it is escaped.
///
/// The text is cut off after `cluster-password`, because a wrong quote or separator can put a password into any name or
/// value.
pub fn shortened(text: &str) -> String {
    const SECRET: &str = "cluster-password";
    let lower = text.to_ascii_lowercase();
    let mut ends = lower.match_indices(SECRET).map(|(at, _)| at + SECRET.len());
    let end = ends.find(|end| !lower[*end..].starts_with("-f")).unwrap_or(text.len());
    let mut letters = text[..end].escape_debug();
    let mut shown: String = letters.by_ref().take(MAX_ECHO_CHARS).collect();
    if letters.next().is_some() || end < text.len() {
        shown.push_str("..");
    }
    shown
}

/// The bytes as one quoted word, as the server and `redis-cli` write it. A configuration file may hold such a word.
pub fn quote(bytes: &[u8]) -> String {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    let mut text = String::with_capacity(bytes.len() + 2);
    text.push('"');
    for byte in bytes {
        match byte {
            b'\\' | b'"' => text.extend(['\\', char::from(*byte)]),
            b'\n' => text.push_str("\\n"),
            b'\r' => text.push_str("\\r"),
            b'\t' => text.push_str("\\t"),
            0x07 => text.push_str("\\a"),
            0x08 => text.push_str("\\b"),
            b' '..=b'~' => text.push(char::from(*byte)),
            _ => {
                let digit = |value: u8| char::from(HEX[usize::from(value)]);
                text.extend(['\\', 'x', digit(byte >> 4), digit(byte & 15)]);
            }
        }
    }
    text.push('"');
    text
}

/// Refuses a path that no file can have, so that later errors may quote a path whole.
pub fn check_path_length(path: &[u8]) -> Result<(), String> {
    match path.len() {
        0..=MAX_PATH_BYTES => Ok(()),
        bytes => Err(format!("the path '{}..' has {bytes} bytes, and may have {MAX_PATH_BYTES}", echo(path))),
    }
}

/// The longest beginning of `text` that has at most `bytes` and ends between two characters.
pub fn truncated(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}

pub fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

/// A number of bytes for people, rounded down to two digits or more.
pub fn size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let (shift, unit) = units.into_iter().find(|(shift, _)| bytes >> shift >= 10).unwrap_or((0, "B"));
    format!("{} {unit}", bytes >> shift)
}

/// In lower case.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// `bytes` random bytes as hexadecimal digits, which need no quoting in a URL, a shell or a configuration.
pub fn random_hex(bytes: usize) -> Result<String, String> {
    let mut random = vec![0; bytes];
    getrandom::fill(&mut random).map_err(|error| format!("the system gives no random numbers: {error}"))?;
    Ok(hex(&random))
}

pub fn from_hex<const LENGTH: usize>(text: &[u8]) -> Option<[u8; LENGTH]> {
    let mut bytes = [0; LENGTH];
    hex::decode_to_slice(text, &mut bytes).ok().map(|()| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hexadecimal_round_trip_and_refusals() {
        assert_eq!(from_hex::<3>(hex(&[0, 255, 16]).as_bytes()), Some([0, 255, 16]));
        assert_eq!(from_hex::<1>(b"0"), None);
        assert_eq!(from_hex::<1>(b"0g"), None);
        assert_eq!(from_hex::<1>(b"+1"), None);
        assert_eq!(from_hex::<1>(b"000"), None);
    }

    #[test]
    fn a_size_keeps_at_least_two_digits() {
        let sizes = [0, 1023, 1536, (10 << 10) - 1, 10 << 10, 64 << 20].map(size);
        assert_eq!(sizes, ["0 B", "1023 B", "1536 B", "10239 B", "10 KiB", "64 MiB"]);
    }

    #[test]
    fn a_long_word_is_cut_between_characters_and_stays_on_one_line() {
        assert_eq!(echo("ä\r\n".repeat(30)), "ä  ".repeat(21) + "ä");
        assert_eq!(shortened(&"\t".repeat(33)), "\\t".repeat(32) + "..");
        assert_eq!([1, 2, 3, 9].map(|bytes| truncated("aä", bytes)), ["a", "a", "aä", "aä"]);
    }
}
