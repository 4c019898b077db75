//! Writes that are lost or misdirected although their sync succeeded.
//!
//! A lost write is detected from the records after it. Nothing can detect the loss of a log's last write when several
//! machines then lose power, and the module does not promise to survive that. A simulated loss therefore becomes
//! final only once a later write to the log is durable.

use super::State;
use crate::coverage;

struct Lie {
    content: usize,
    offset: u64,
    bytes: Vec<u8>,
    /// The file with the next write to the log, which is not synced yet.
    followed_in: Option<usize>,
}

#[derive(Default)]
pub(super) struct Lies {
    /// Of a thousand writes, so many are lies.
    pub per_mille: u64,
    /// Those that are not final.
    open: Vec<Lie>,
}

impl Lies {
    /// A true write to `content`. `log`: what it holds stands in the chain of the log's records.
    pub fn wrote(&mut self, content: usize, log: bool) {
        for lie in self.open.iter_mut().filter(|lie| log || lie.content == content) {
            lie.followed_in.get_or_insert(content);
        }
    }

    pub fn synced(&mut self, content: usize) {
        self.open.retain(|lie| lie.followed_in != Some(content));
    }
}

impl State {
    /// Whether a write puts a record into the log: zeros only make a segment ready.
    fn writes_record(&self, content: usize, bytes: &[u8]) -> bool {
        bytes.iter().any(|byte| *byte != 0) && self.is_log(content)
    }

    /// Whether this file is a segment of the log.
    fn is_log(&self, content: usize) -> bool {
        self.names.iter().any(|(name, of)| *of == content && name.ends_with(".log"))
    }

    /// What the disk does with a write.
    pub(super) fn write(&mut self, content: usize, offset: u64, bytes: Vec<u8>) {
        if !self.random.chance(self.lies.per_mille) {
            if !self.lies.open.is_empty() {
                let log = self.writes_record(content, &bytes);
                self.lies.wrote(content, log);
            }
            return self.contents[content].write_pending(offset, bytes);
        }
        self.lie(content, offset, bytes);
    }

    /// The same with a write past the page cache, which is durable when it is done.
    pub(super) fn write_durable(&mut self, content: usize, offset: u64, bytes: Vec<u8>) {
        if self.random.chance(self.lies.per_mille) {
            return self.lie(content, offset, bytes);
        }
        self.contents[content].write_durable(offset, &bytes);
        let log = self.writes_record(content, &bytes);
        self.lies.wrote(content, log);
        self.lies.synced(content);
    }

    fn lie(&mut self, content: usize, offset: u64, bytes: Vec<u8>) {
        coverage::mark("disk loses writes");
        if self.random.chance(300) {
            self.contents[content].write_elsewhere(offset, bytes.clone(), &mut self.random);
        }
        self.lies.open.push(Lie { content, offset, bytes, followed_in: None });
    }

    /// The power goes: lies that nobody could find come true.
    pub(super) fn admit_lies(&mut self) {
        for lie in std::mem::take(&mut self.lies.open) {
            // What was written over it and not synced comes later.
            self.contents[lie.content].store(lie.offset, &lie.bytes);
        }
    }
}
