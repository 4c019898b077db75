//! Small tools for words and lines of text.

pub mod glob;
pub mod log_lines;

/// Most characters of a user's word in an error.
const MAX_ECHO_CHARS: usize = 64;

/// A user's word, made fit for one line of an error.
pub fn echo(word: &[u8]) -> String {
    let text = String::from_utf8_lossy(word);
    text.chars().map(|char| if char.is_control() { ' ' } else { char }).take(MAX_ECHO_CHARS).collect()
}

pub fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}
