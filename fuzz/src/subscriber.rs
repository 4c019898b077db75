//! The gate's proof that the output for a subscriber holds only replies and recorded messages.

use crate::Seeds;
use crate::input::{Input, pieces};
use crate::memory::within;
use redisraft_frontend::gate::fuzz::{Messages, Proof};
use redisraft_frontend::gate::{Message, Origin};
use redisraft_resp::encode_command;

/// Channel and payload. The first ones are recorded, in this order; the last of those is sharded.
const MESSAGES: [(&[u8], &[u8]); 7] = [
    (b"news", b"one"),
    (b"other", b""),
    (b"news", b"*3\r\n$7\r\nmessage\r\n"),
    (b"news", b"one"),
    (b"shard", b"five"),
    (b"news", b"onE"),
    (b"secret", b"one"),
];
const RECORDED: usize = 5;
const SHARDED: usize = 4;

/// A form, the length of a piece, and then any output, or a list of frames.
pub fn check(data: &[u8]) {
    let mut input = Input(data);
    let (form, step) = (input.u8() % 2, input.u8());
    within((64 << 10) + 64 * data.len(), || match form {
        0 => any_output(input.rest(), step),
        _ => frames(input, step),
    });
}

/// Whether `output` is proven if the server offers it in these pieces.
fn is_proven<'o>(output: impl Iterator<Item = &'o [u8]>) -> bool {
    let mut messages = Messages::default();
    let mut proof = Proof::new(&messages);
    for (number, (channel, payload)) in MESSAGES.into_iter().enumerate().take(RECORDED) {
        let origin = if number == SHARDED { Origin::Spublish } else { Origin::Publish };
        messages.add(Message { origin, channel, payload }, 0);
        messages.observe(u64::MAX);
    }
    proof.extend(output, &mut messages).is_ok()
}

fn any_output(output: &[u8], step: u8) {
    // A head that comes in pieces has a limit of its own.
    let output = &output[..output.len().min(32 << 10)];
    assert_eq!(is_proven(pieces(output, step)), is_proven([output].into_iter()), "pieces are like the whole");
}

/// Against a model. A frame needs a recorded message that is later than that of the frame before it, or the same one for
/// another pattern. The first such message of its channel must have its payload.
fn frames(mut input: Input, step: u8) {
    let (mut output, mut is_explained) = (Vec::new(), true);
    let (mut last, mut patterns) = (None::<usize>, Vec::new());
    while !input.is_empty() {
        let (kind, number, extra) = (input.u8(), usize::from(input.u8()) % MESSAGES.len(), input.u8());
        let ((channel, payload), pattern, start) = (MESSAGES[number], [b'*', extra % 3], output.len());
        match kind % 5 {
            0 => encode_command(&mut output, &[b"pong", input.bytes(extra.into())]),
            1 => output.extend(b"%1\r\n+key\r\n*3\r\n$7\r\nmessage\r\n$-1\r\n:1\r\n"),
            2 => output.extend(b"*3\r\n$11\r\nunsubscribe\r\n$4\r\nnews\r\n:1\r\n"),
            _ => {
                let pattern = (kind % 5 == 4 && number != SHARDED).then_some(pattern);
                match pattern {
                    Some(pattern) => encode_command(&mut output, &[b"pmessage", &pattern, channel, payload]),
                    None if number == SHARDED => {
                        encode_command(&mut output, &[b"smessage", channel, payload])
                    }
                    None => encode_command(&mut output, &[b"message", channel, payload]),
                }
                output[start] = if kind < 128 { b'*' } else { b'>' };
                let is_new_pattern = pattern.is_some_and(|it| !patterns.contains(&it));
                if !(is_new_pattern && last.is_some_and(|last| MESSAGES[last].0 == channel)) {
                    last = (last.map_or(0, |last| last + 1)..RECORDED).find(|at| MESSAGES[*at].0 == channel);
                    patterns.clear();
                }
                patterns.extend(pattern);
                is_explained &= last.is_some_and(|last| MESSAGES[last].1 == payload);
            }
        }
    }
    assert_eq!(is_proven(pieces(&output, step)), is_explained, "{}", output.escape_ascii());
    assert_eq!(is_proven([&output[..]].into_iter()), is_explained, "{}", output.escape_ascii());
}

pub fn seeds() -> Seeds {
    let output = |bytes: &[u8]| [&[0, 3], bytes].concat();
    vec![
        ("message", output(b">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$3\r\none\r\n+PONG\r\n")),
        ("pattern", output(b"*4\r\n$8\r\npmessage\r\n$1\r\n*\r\n$5\r\nother\r\n$0\r\n\r\n")),
        ("replies", output(b"*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n%1\r\n=5\r\ntxt:a\r\n~1\r\n_\r\n")),
        ("found-longest-length", output(b"$18446744073709551615\r\n")),
        ("in-order", vec![1, 5, 3, 0, 0, 4, 0, 0, 4, 0, 1, 1, 0, 0, 3, 2, 0, 2, 0, 0, 133, 4, 0]),
        ("out-of-order", vec![1, 7, 3, 1, 0, 3, 0, 0]),
        ("other-payload", vec![1, 2, 3, 5, 0]),
        ("other-channel", vec![1, 2, 0, 0, 1, b'x', 4, 6, 0]),
    ]
}
