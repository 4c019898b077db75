//! Reads the verdict from the output of `redis-check-rdb`.

use redisraft_model::dataset::slices::key_name;
use redisraft_storage::snapshot::NotLoaded;

const ERROR: &[u8] = b"--- RDB ERROR DETECTED ---\n";
const PASSED: &str = "\\o/ RDB looks OK";
const DATABASE: &str = "Selecting DB ID ";
const KEY: &[u8] = b"[additional info] Reading key '";
const AFTER_KEY: &[u8] = b"'\n[additional info] Reading type";
/// The reasons that mean a format which this server does not know.
const OTHER_FORMAT: [&str; 4] =
    ["Wrong signature", "Can't handle RDB format", "with future version", "with foreign version"];
/// The most output that is kept. Some servers repeat an error without end.
const KEPT_BYTES: usize = 64 << 10;
const REASON_CHARS: usize = 200;
/// A dump begins with its format: `REDIS0012`, `VALKEY080`.
const FORMAT_BYTES: usize = 9;

#[derive(Default)]
pub(super) struct Report {
    format: Vec<u8>,
    database: u32,
    last_line: String,
    /// The output from the first error on. Before an error it is the incomplete line.
    rest: Vec<u8>,
    has_passed: bool,
    has_ended: bool,
}

impl Report {
    /// To be called with the pieces of the dump.
    pub fn note_head(&mut self, piece: &[u8]) {
        self.format.extend(piece.iter().take(FORMAT_BYTES - self.format.len()));
    }

    /// Adds output. No bytes mean its end.
    pub fn add(&mut self, bytes: &[u8]) {
        self.has_ended = bytes.is_empty();
        self.rest.extend_from_slice(bytes);
        while !self.has_failed() {
            let end = self.rest.iter().position(|byte| *byte == b'\n');
            let Some(end) = end.or((self.rest.len() > KEPT_BYTES).then_some(KEPT_BYTES)) else { return };
            self.last_line = String::from_utf8_lossy(&self.rest[..end]).into();
            self.rest.drain(..=end);
            let text = without_offset(&self.last_line);
            self.has_passed |= text.starts_with(PASSED);
            self.database =
                text.strip_prefix(DATABASE).and_then(|id| id.parse().ok()).unwrap_or(self.database);
        }
    }

    fn has_failed(&self) -> bool {
        self.rest.starts_with(ERROR)
    }

    /// Whether further output cannot change the verdict.
    pub fn is_complete(&self) -> bool {
        self.has_ended || self.has_passed || self.rest.len() > KEPT_BYTES
    }

    pub fn verdict(&self) -> Result<(), NotLoaded> {
        let Some(error) = self.rest.strip_prefix(ERROR) else {
            let unchecked = || match shortened(&self.last_line).as_str() {
                "" => "redis-check-rdb has ended without a verdict, as when memory runs out".into(),
                line => format!("redis-check-rdb has ended without a verdict, after '{line}'"),
            };
            return if self.has_passed { Ok(()) } else { Err(NotLoaded::Unchecked(unchecked())) };
        };
        let text = String::from_utf8_lossy(error);
        let line = without_offset(text.lines().next().unwrap_or_default());
        // The place in the server's source comes before the reason.
        let reason = shortened(line.split_once(" -> ").map_or(line, |(_, reason)| reason));
        if OTHER_FORMAT.iter().any(|words| reason.contains(words)) {
            return Err(NotLoaded::Format(self.format.escape_ascii().to_string()));
        }
        let key = find(error, KEY).map(|at| &error[at + KEY.len()..]);
        let key = key.map(|key| key_name(self.database, &key[..find(key, AFTER_KEY).unwrap_or(key.len())]));
        Err(NotLoaded::Refused(format!("{} ({reason})", key.as_deref().unwrap_or("the dump"))))
    }
}

fn without_offset(line: &str) -> &str {
    line.strip_prefix("[offset ").and_then(|rest| rest.split_once("] ")).map_or(line, |(_, text)| text)
}

fn shortened(line: &str) -> String {
    line.chars().filter(|letter| !letter.is_control()).take(REASON_CHARS).collect()
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(output: &str) -> Result<(), NotLoaded> {
        let mut report = Report::default();
        report.note_head(b"REDIS0099\xfa");
        output.as_bytes().chunks(7).chain([&[][..]]).for_each(|bytes| report.add(bytes));
        report.verdict()
    }

    #[test]
    fn first_error_decides_and_names_its_key_whatever_that_contains() {
        let output = "[offset 90] Selecting DB ID 3\n--- RDB ERROR DETECTED ---\n\
                      [offset 99] Internal error in RDB reading offset 0, function at rdb.c:1 -> Bad count\n\
                      [additional info] Reading key 'a'\n\\o/ RDB looks OK'\n[additional info] Reading type 7 (x)\n\
                      [offset 120] \\o/ RDB looks OK! \\o/\n";
        let named = r#"key "a\'\n\\o/ RDB looks OK" of database 3 (Bad count)"#;
        assert_eq!(verdict(output), Err(NotLoaded::Refused(named.into())));
    }

    #[test]
    fn only_the_last_word_of_the_program_passes_a_dump() {
        assert_eq!(verdict("[offset 9] Checksum OK\n[offset 9] \\o/ RDB looks OK! \\o/\n"), Ok(()));
        let cut = verdict("[offset 9] AUX FIELD a = '\\o/ RDB looks OK! \\o/'\n");
        assert!(matches!(cut, Err(NotLoaded::Unchecked(_))), "{cut:?}");
        let newer = verdict("--- RDB ERROR DETECTED ---\n[offset 9] Can't handle RDB format version 99\n");
        assert_eq!(newer, Err(NotLoaded::Format("REDIS0099".into())));
    }
}
