//! Memory of long payloads. To give a gigabyte back to the system takes tens of milliseconds, and who lets go of a payload last is
//! mostly the raft thread, which also sends the heartbeats: so a thread of its own does it.

use bytes::Bytes;

use super::long_reads::LONG_PAYLOAD_BYTES;

struct LongPayload(Bytes);

impl AsRef<[u8]> for LongPayload {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for LongPayload {
    fn drop(&mut self) {
        let payload = std::mem::take(&mut self.0);
        // Without a thread it is given back here.
        let _ = std::thread::Builder::new().name("raft-log-free".into()).spawn(move || drop(payload));
    }
}

/// The same payload; whoever lets go of it last does not wait.
pub fn freed_in_background(payload: Bytes) -> Bytes {
    match payload.len() < LONG_PAYLOAD_BYTES as usize {
        true => payload,
        false => Bytes::from_owner(LongPayload(payload)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{channel, Sender};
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
