//! The entry that carries the leader's clock.
//!
//! It is a normal entry with one `PING`, so servers, nodes and tools that do not know it execute it without harm. No
//! client can forge one, because the capture never stores a `PING`.

const HEAD: &str = "*2\r\n$4\r\nPING\r\n$86\r\nraft ";

/// The leader's clock, and the position of the entry in the stream that external replicas receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timestamp {
    /// Milliseconds since 1970. The writes up to the next timestamp of the same term were logged in the same second.
    pub time_ms: u64,
    /// The name of the stream, see `origin.rs`.
    pub origin: u64,
    /// The payload bytes of all entries after the origin's, up to and including this one.
    pub offset: u64,
}

impl Timestamp {
    /// The length of the payload. It is fixed, so that a search need not read entries of other lengths.
    pub const BYTES: usize = 107;

    /// Whether this timestamp is the first of its stream.
    pub fn begins_stream(&self) -> bool {
        self.offset == Self::BYTES as u64
    }

    pub fn encode(&self) -> Vec<u8> {
        let Timestamp { time_ms, origin, offset } = self;
        format!("{HEAD}time={time_ms:020} origin={origin:020} offset={offset:020}\r\n").into_bytes()
    }

    /// Returns `None` for the payload of any other entry.
    pub fn decode(payload: &[u8]) -> Option<Timestamp> {
        let fields = payload.strip_prefix(HEAD.as_bytes()).filter(|_| payload.len() == Self::BYTES)?;
        let mut fields = std::str::from_utf8(fields).ok()?.strip_suffix("\r\n")?.split(' ');
        let mut number = |name: &str| fields.next()?.strip_prefix(name)?.parse().ok();
        Some(Timestamp { time_ms: number("time=")?, origin: number("origin=")?, offset: number("offset=")? })
    }
}

#[cfg(any(test, feature = "samples"))]
pub mod sample {
    use super::*;

    /// The payload of an entry. `@7` is a timestamp, and `;` separates commands. In a word `~` stands for a blank.
    pub fn entry(text: &str) -> Vec<u8> {
        if let Some(second) = text.strip_prefix('@') {
            return Timestamp { time_ms: second.parse::<u64>().unwrap() * 1000 + 999, origin: 0, offset: 0 }
                .encode();
        }
        let mut payload = Vec::new();
        for command in text.split_terminator(';') {
            let words: Vec<String> = command.split_whitespace().map(|word| word.replace('~', " ")).collect();
            redisraft_resp::encode_command(
                &mut payload,
                &words.iter().map(String::as_bytes).collect::<Vec<_>>(),
            );
        }
        payload
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use redisraft_resp::{Limits, parse_command};

    proptest! {
        #[test]
        fn a_timestamp_is_one_command_of_a_fixed_length(time_ms: u64, origin: u64, offset: u64) {
            let timestamp = Timestamp { time_ms, origin, offset };
            let payload = timestamp.encode();
            prop_assert_eq!(parse_command(&payload, &Limits::STREAM, &mut Vec::new()), Ok(Some(Timestamp::BYTES)));
            prop_assert_eq!(Timestamp::decode(&payload), Some(timestamp));
        }

        #[test]
        fn other_bytes_are_no_timestamp(at in 0..Timestamp::BYTES, byte in b'u'..) {
            let mut payload = Timestamp { time_ms: 1, origin: 2, offset: 3 }.encode();
            prop_assert_eq!(Timestamp::decode(&payload[..at]), None);
            payload[at] = byte;
            prop_assert_eq!(Timestamp::decode(&payload), None);
        }
    }
}
