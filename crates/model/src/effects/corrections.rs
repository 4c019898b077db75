//! A *correction* is a `RESTORE` with which the leader logs the value that a key has on its server.

/// The options of a `RESTORE` that is a correction. The repetition marks it, and means nothing to a server.
pub const CORRECTION: [&[u8]; 3] = [b"ABSTTL", b"REPLACE", b"ABSTTL"];

/// Whether a command of the log is a correction. A node skips it if it has that value already, because a dump may lack
/// what ties a value to other keys.
pub fn is_correction<'a>(word: impl Fn(usize) -> Option<&'a [u8]>) -> bool {
    word(0) == Some(b"RESTORE") && (4..).map_while(word).eq(CORRECTION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_restore_of_a_client_is_no_correction() {
        let is = |line: &'static str| is_correction(|at| line.split(' ').nth(at).map(str::as_bytes));
        assert!(is("RESTORE k 0 dump ABSTTL REPLACE ABSTTL"));
        for line in
            ["RESTORE k 0 dump ABSTTL REPLACE", "RESTORE k 0 dump", "SADD k 0 a ABSTTL REPLACE ABSTTL"]
        {
            assert!(!is(line), "{line}");
        }
    }
}
