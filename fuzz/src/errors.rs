//! What the targets expect of the text of an error.

/// An error becomes a reply or a line of the server's log, however long the input is and whatever it holds.
#[track_caller]
pub fn one_short_line(text: &str) {
    let before_list = text.rfind(": allowed are id, ").unwrap_or(text.len());
    assert!((1..1000).contains(&before_list) && !text.contains(['\r', '\n']), "{text:?}");
}
