//! Frees long payloads in a background thread. Returning a gigabyte to the system takes tens of milliseconds, and the
//! last owner of a payload is usually the raft thread, which also sends the heartbeats.

use bytes::Bytes;

use super::limits::LONG_PAYLOAD_BYTES;

struct LongPayload(Bytes);

impl AsRef<[u8]> for LongPayload {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for LongPayload {
    fn drop(&mut self) {
        let payload = std::mem::take(&mut self.0);
        // If no thread can be started, the payload is freed here.
        let _ = std::thread::Builder::new().name("raft-log-free".into()).spawn(move || drop(payload));
    }
}

/// Wraps a long payload so that dropping its last reference does not block.
pub fn freed_in_background(payload: Bytes) -> Bytes {
    match payload.len() < LONG_PAYLOAD_BYTES as usize {
        true => payload,
        false => Bytes::from_owner(LongPayload(payload)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{Sender, channel};
    use std::thread::ThreadId;

    struct Watched(Vec<u8>, Sender<ThreadId>);

    impl AsRef<[u8]> for Watched {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    impl Drop for Watched {
        fn drop(&mut self) {
            self.1.send(std::thread::current().id()).unwrap();
        }
    }

    #[test]
    fn a_long_payload_is_given_back_by_another_thread_when_the_last_part_of_it_goes() {
        for (length, elsewhere) in [(100, false), (LONG_PAYLOAD_BYTES as usize, true)] {
            let (sender, freed) = channel();
            let payload = freed_in_background(Bytes::from_owner(Watched(vec![7; length], sender)));
            let part = payload.slice(50..60);
            drop(payload);
            assert!(freed.try_recv().is_err() && part == [7; 10][..]);
            drop(part);
            assert_eq!(freed.recv().unwrap() != std::thread::current().id(), elsewhere);
        }
    }
}
