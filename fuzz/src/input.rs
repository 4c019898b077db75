//! Splits a target's input into values. Missing bytes read as zeros, so every input is valid.

/// The rest of an input.
#[derive(Clone, Copy)]
pub struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The next `length` bytes, or all that are left.
    pub fn bytes(&mut self, length: usize) -> &'a [u8] {
        let (head, tail) = self.0.split_at(length.min(self.0.len()));
        self.0 = tail;
        head
    }

    fn array<const LENGTH: usize>(&mut self) -> [u8; LENGTH] {
        let mut array = [0; LENGTH];
        let bytes = self.bytes(LENGTH);
        array[..bytes.len()].copy_from_slice(bytes);
        array
    }

    pub fn u8(&mut self) -> u8 {
        self.array::<1>()[0]
    }

    pub fn u16(&mut self) -> u16 {
        u16::from_le_bytes(self.array())
    }

    pub fn u32(&mut self) -> u32 {
        u32::from_le_bytes(self.array())
    }

    pub fn u64(&mut self) -> u64 {
        u64::from_le_bytes(self.array())
    }

    /// All that is left.
    pub fn rest(self) -> &'a [u8] {
        self.0
    }
}

/// Gives `bytes` in pieces of `step` bytes; 0 counts as 1.
pub fn pieces(bytes: &[u8], step: u8) -> impl Iterator<Item = &[u8]> {
    bytes.chunks(usize::from(step.max(1)))
}

/// Changes single bytes of `bytes`: each edit is a place, which is taken modulo the length, and what is XORed there.
/// XOR keeps the fuzzer from forging checksums: what it would have to write never stands in its input.
pub fn flip(bytes: &mut [u8], edits: &mut Input, count: u8) -> bool {
    let before = bytes.to_vec();
    for _ in 0..count {
        let (at, mask) = (usize::from(edits.u16()), edits.u8());
        if !bytes.is_empty() {
            bytes[at % before.len()] ^= mask;
        }
    }
    before != bytes
}

/// The words of one command, with a tab between two.
pub fn words(command: &[u8]) -> Vec<&[u8]> {
    command.split(|byte| *byte == b'\t').collect()
}

/// The first commands of a conversation, with `END_OF_COMMAND` between two. Each has a byte that names its sender.
pub fn conversation(bytes: &[u8]) -> impl Iterator<Item = (u8, Vec<&[u8]>)> {
    let commands = bytes.split(|byte| *byte == END_OF_COMMAND).filter_map(<[u8]>::split_first);
    commands.take(24).map(|(sender, command)| (*sender, words(command)))
}

const END_OF_COMMAND: u8 = 0x1e;

/// The input of a target with this form, whose [`conversation`] has these commands.
pub fn conversation_seed(form: u8, commands: &[impl AsRef<[u8]>]) -> Vec<u8> {
    [vec![form], commands.iter().map(AsRef::as_ref).collect::<Vec<_>>().join(&END_OF_COMMAND)].concat()
}

/// Commands in RESP, from lines with a blank between two words.
pub fn encoded(commands: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for command in commands {
        redisraft_resp::encode_command(
            &mut bytes,
            &command.split(' ').map(str::as_bytes).collect::<Vec<_>>(),
        );
    }
    bytes
}

/// The whole commands at the start of `bytes`.
pub fn commands(mut bytes: &[u8]) -> Vec<Vec<&[u8]>> {
    use redisraft_resp::{Limits, parse_command};
    let (mut commands, mut ranges) = (Vec::new(), Vec::new());
    while let Ok(Some(length)) = parse_command(bytes, &Limits::STREAM, &mut ranges) {
        commands.push(ranges.iter().map(|range| &bytes[range.clone()]).collect());
        bytes = &bytes[length..];
    }
    commands
}
