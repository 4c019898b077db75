//! The reply to a forwarded `PUBLISH` also counts the subscribers of this node, who get the message from the log.

use crate::resp::{parse_part, Part, ReplyEnd};
use crate::text::glob::Glob;
use rustc_hash::{FxHashMap, FxHashSet};
use std::collections::{HashMap, HashSet};

/// Adds to the number that is `reply`, or with a position to that element of the reply to `EXEC`. Returns `None` if there
/// is no such number.
pub fn add(reply: &[u8], position: Option<usize>, more: i64) -> Option<Vec<u8>> {
    let mut start = 0;
    if let Some(position) = position {
        let (Part::Array(_), header) = parse_part(reply).ok()?? else { return None };
        start = (0..position)
            .try_fold(header, |at, _| Some(at + ReplyEnd::default().find(&reply[at..]).ok()??))?;
    }
    let (Part::Integer(count), length) = parse_part(&reply[start..]).ok()?? else { return None };
    Some([&reply[..start], format!(":{}\r\n", count + more).as_bytes(), &reply[start + length..]].concat())
}

/// The patterns that clients have subscribed to. The server tells how many subscribe to a channel, but not to a pattern.
#[derive(Default)]
pub struct Patterns {
    of_clients: FxHashMap<u64, HashSet<Vec<u8>>>,
    counts: HashMap<Vec<u8>, (Glob, i64)>,
    /// The server may have refused the last `PSUBSCRIBE` of these.
    doubtful: FxHashSet<u64>,
}

impl Patterns {
    pub fn subscribe(&mut self, client: u64, patterns: &[&[u8]]) {
        for pattern in patterns {
            if self.of_clients.entry(client).or_default().insert(pattern.to_vec()) {
                self.counts.entry(pattern.to_vec()).or_insert_with(|| (Glob::new(pattern), 0)).1 += 1;
            }
        }
        self.doubtful.insert(client);
    }

    /// Without patterns all subscriptions of the client end.
    pub fn unsubscribe(&mut self, client: u64, patterns: &[&[u8]]) {
        let Some(own) = self.of_clients.get_mut(&client) else { return };
        let ended: Vec<Vec<u8>> = match patterns {
            [] => own.drain().collect(),
            _ => patterns.iter().filter_map(|pattern| own.take(*pattern)).collect(),
        };
        if own.is_empty() {
            self.of_clients.remove(&client);
        }
        for pattern in ended {
            let (_, count) = self.counts.get_mut(&pattern).expect("it was counted");
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&pattern);
            }
        }
    }

    /// `is_subscribed` asks the server about a client, and says `None` while its commands have not run.
    pub fn settle(&mut self, is_subscribed: impl Fn(u64) -> Option<bool>) {
        for client in std::mem::take(&mut self.doubtful) {
            match is_subscribed(client) {
                None => _ = self.doubtful.insert(client),
                Some(false) => self.unsubscribe(client, &[]),
                Some(true) => {}
            }
        }
    }

    pub fn count(&self, channel: &[u8]) -> i64 {
        self.counts.values().filter(|(glob, _)| glob.matches(channel)).map(|(_, count)| count).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_number_in_the_place_of_the_message_grows() {
        let added = |reply: &str, position| {
            add(reply.as_bytes(), position, 2).map(|it| String::from_utf8(it).unwrap())
        };
        assert_eq!(added(":9\r\n", None).unwrap(), ":11\r\n");
        assert_eq!(
            added("*3\r\n*1\r\n:1\r\n:1\r\n:1\r\n", Some(1)).unwrap(),
            "*3\r\n*1\r\n:1\r\n:3\r\n:1\r\n"
        );
        for (reply, position) in
            [("-ERR\r\n", None), ("*-1\r\n", Some(0)), ("_\r\n", Some(0)), ("*1\r\n:1\r\n", Some(2))]
        {
            assert_eq!(added(reply, position), None, "{reply}");
        }
    }
}
