//! The `name:value` lines of a reply to `INFO`.

/// The value in the first line of this name.
pub fn info_field<'i>(info: &'i str, name: &str) -> Option<&'i str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}
