//! Frames between peers, on the wire: `["RAFT", kind as decimal, header, payload]`.

use crate::limits::{LONG_COMMAND_BYTES, READ_BUDGET_BYTES};
use crate::send_queue::SendQueue;
use bytes::{Bytes, BytesMut};
use redisraft_resp::limits::MAX_FRAME_BYTES;
use redisraft_resp::{CRLF, CommandParser, Limits, write_array_header, write_bulk, write_bulk_header};
use std::ops::Range;

const NAME: &[u8] = b"RAFT";
/// Upper bound of what the wire adds to header and payload.
const OVERHEAD_BYTES: usize = 64;

/// A received frame. `header` and `payload` share the receive buffer: short-lived, or to be copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    pub kind: u8,
    pub header: Bytes,
    pub payload: Bytes,
    /// The crc32 of a long payload, computed while it arrived. `None` for a short one.
    pub payload_crc: Option<u32>,
}

/// A frame to send; its payload is all `payloads` together, which are not copied when they are long.
#[derive(Clone, Debug, Default)]
pub struct OutFrame {
    pub kind: u8,
    pub header: Vec<u8>,
    pub payloads: Vec<Bytes>,
}

impl OutFrame {
    /// Upper bound of the length on the wire, in bytes.
    pub(super) fn wire_bytes(&self) -> usize {
        self.payload_bytes().saturating_add(self.header.len()).saturating_add(OVERHEAD_BYTES)
    }

    /// Whether a receiver takes a frame of this length.
    pub(super) fn fits(&self) -> bool {
        self.wire_bytes() <= MAX_FRAME_BYTES
    }

    fn payload_bytes(&self) -> usize {
        self.payloads.iter().map(Bytes::len).fold(0, usize::saturating_add)
    }

    /// The frame as it goes over the wire.
    pub fn to_wire(self) -> Vec<u8> {
        let mut output = SendQueue::default();
        self.queue(&mut output);
        let mut wire = Vec::with_capacity(output.len());
        output.write_to(&mut wire, usize::MAX).expect("a vector takes all");
        wire
    }

    pub(super) fn queue(self, output: &mut SendQueue) {
        let mut start = Vec::with_capacity(self.header.len() + OVERHEAD_BYTES);
        write_array_header(&mut start, 4);
        write_bulk(&mut start, NAME);
        write_bulk(&mut start, self.kind.to_string().as_bytes());
        write_bulk(&mut start, &self.header);
        write_bulk_header(&mut start, self.payload_bytes());
        assert!(start.len() + CRLF.len() <= self.header.len() + OVERHEAD_BYTES, "frame overhead");
        output.push_slice(&start);
        for payload in self.payloads {
            output.push(payload);
        }
        output.push_slice(CRLF);
    }
}

/// Finds the frames in the bytes of a connection, which arrive in pieces of any length.
#[derive(Default)]
pub struct FrameParser {
    commands: CommandParser,
    /// The running checksum of a long, incomplete payload.
    checksum: Option<Checksum>,
}

/// The checksum of the input from `start` to `end`.
struct Checksum {
    crc: crc32fast::Hasher,
    start: usize,
    end: usize,
}

impl FrameParser {
    /// Takes the first frame out of `input`. Returns `None` while it is incomplete.
    ///
    /// # Errors
    /// The input is not a frame, or is too long. The connection must then be closed.
    pub fn next(&mut self, input: &mut BytesMut) -> Result<Option<Frame>, &'static str> {
        let parsed = self.commands.parse(input, &Limits::PEER).map_err(|error| {
            log::debug!("peer port: {error}");
            "protocol error"
        })?;
        let Some(length) = parsed else {
            if input.len() >= LONG_COMMAND_BYTES {
                self.prepare(input);
            }
            return Ok(None);
        };
        let command = input.split_to(length).freeze();
        let frame = decode(command, self.commands.args()).ok_or("protocol error: not a frame")?;
        let payload_crc = self.checksum.take().map(|checksum| {
            let payload = self.commands.args().last().expect("a frame has a payload");
            assert!(checksum.start == payload.start, "the payload is what was summed up");
            let Checksum { mut crc, start, end } = checksum;
            crc.update(&frame.payload[end - start..]);
            crc.finalize()
        });
        Ok(Some(Frame { payload_crc, ..frame }))
    }

    /// Checksums the arrived part of a long frame and reserves room for the rest, which would take too long in one
    /// step. The peer is authenticated, and its announced length takes only address space until the bytes arrive.
    fn prepare(&mut self, input: &mut BytesMut) {
        const PAYLOAD: usize = 3;
        let Some((PAYLOAD, payload)) = self.commands.begun(input, &Limits::PEER) else { return };
        // Bytes that are read together with the frame's end must fit too, or the whole buffer would be copied.
        input.reserve((payload.end + CRLF.len() + READ_BUDGET_BYTES).saturating_sub(input.len()));
        let start = payload.start;
        let checksum = self.checksum.get_or_insert_with(|| Checksum {
            crc: crc32fast::Hasher::new(),
            start,
            end: start,
        });
        let end = input.len().min(payload.end);
        checksum.crc.update(&input[checksum.end.min(end)..end]);
        checksum.end = end.max(checksum.end);
    }
}

/// The frame in `command` with arguments at `args`; `None` when it is not one.
pub(super) fn decode(command: Bytes, args: &[Range<usize>]) -> Option<Frame> {
    let [name, kind, header, payload] = args else { return None };
    if &command[name.clone()] != NAME {
        return None;
    }
    let kind = std::str::from_utf8(&command[kind.clone()]).ok()?.parse().ok()?;
    let (header, payload) = (command.slice(header.clone()), command.slice(payload.clone()));
    Some(Frame { kind, header, payload, payload_crc: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_resp::parse_command;

    fn written(frame: OutFrame) -> Vec<u8> {
        let bound = frame.wire_bytes();
        let wire = frame.to_wire();
        assert!(wire.len() <= bound);
        wire
    }

    #[test]
    fn a_frame_comes_back_as_it_was() {
        for sizes in [vec![], vec![0], vec![10, 0, 5000], vec![100_000]] {
            let payloads: Vec<Bytes> = sizes.iter().map(|&size| vec![size as u8; size].into()).collect();
            let header = b"\r\n*1".to_vec();
            let wire = written(OutFrame { kind: 255, header: header.clone(), payloads: payloads.clone() });
            let mut args = Vec::new();
            let length = parse_command(&wire, &Limits::PEER, &mut args).unwrap();
            assert_eq!(length, Some(wire.len()));
            let frame = decode(wire.into(), &args).unwrap();
            let (header, payload) = (header.into(), payloads.concat().into());
            assert_eq!(frame, Frame { kind: 255, header, payload, payload_crc: None });
        }
    }

    #[test]
    fn the_checksum_of_a_long_payload_is_made_as_it_comes() {
        let payload: Vec<u8> = (0..3 * LONG_COMMAND_BYTES + 5).map(|byte| (byte % 251) as u8).collect();
        let frame = |payload: &[u8]| OutFrame {
            kind: 5,
            header: vec![7; 40],
            payloads: vec![Bytes::copy_from_slice(payload)],
        };
        let wire = [written(frame(b"short")), written(frame(&payload)), written(frame(b"behind"))].concat();
        for step in [1000, LONG_COMMAND_BYTES + 1, wire.len() - 20, wire.len()] {
            let (mut parser, mut input, mut frames) = (FrameParser::default(), BytesMut::new(), Vec::new());
            for part in wire.chunks(step) {
                input.extend_from_slice(part);
                while let Some(frame) = parser.next(&mut input).unwrap() {
                    frames.push(frame);
                }
            }
            let [short, long, behind] = &frames[..] else { panic!("{} frames", frames.len()) };
            assert!(short.payload_crc.is_none() && behind.payload_crc.is_none());
            assert_eq!((long.payload[..] == payload[..], &behind.payload[..]), (true, &b"behind"[..]));
            let expected = (step < wire.len() - 20).then(|| crc32fast::hash(&payload));
            assert_eq!(long.payload_crc, expected, "{step}");
        }
    }

    #[test]
    fn other_commands_are_not_frames() {
        for command in [&["RAFT", "1", "h"][..], &["RAFT", "256", "h", "p"], &["PING", "1", "h", "p"]] {
            let mut wire = Vec::new();
            let slices: Vec<&[u8]> = command.iter().map(|word| word.as_bytes()).collect();
            redisraft_resp::encode_command(&mut wire, &slices);
            let mut args = Vec::new();
            parse_command(&wire, &Limits::PEER, &mut args).unwrap();
            assert_eq!(decode(wire.into(), &args), None);
        }
    }
}
