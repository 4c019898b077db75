//! Rewrites a dump for a server that would misread its elements of 16,378 bytes.
//!
//! Lists, streams and small collections are dumped as *listpacks*, in which each element is followed by its length. That
//! length is written in groups of seven bits. If it is exactly 2^14 - 1, 2^21 - 1 or 2^28 - 1, most releases put a
//! needless zero byte before it, and a few do not (`defects.rs`). A server that expects the other form refuses the dump,
//! or loads it and crashes when it comes to the element.
//!
//! [`Converter`] follows the structure of a dump, because a user's string may look like a listpack. It takes the dump in
//! pieces of any size, holds one listpack at most, and changes nothing but those lengths and the final checksum.

use super::defects::has_short_lengths;
use super::version::{Kind, Server};
use Step::*;
use crc_fast::{CrcAlgorithm, Digest};

/// `REDIS0010`, `VALKEY080`.
const MAGIC_BYTES: usize = 9;
const CHECKSUM_BYTES: usize = 8;
/// The lengths of an element with its head that have two forms, and the bytes of their short form.
const ODD_LENGTHS: [(usize, usize); 3] = [((1 << 14) - 1, 2), ((1 << 21) - 1, 3), ((1 << 28) - 1, 4)];
/// A listpack begins with its size and the number of its elements.
const LISTPACK_HEAD_BYTES: usize = 6;
/// No server makes a longer listpack.
const MAX_LISTPACK_BYTES: u64 = u32::MAX as u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Long,
    Short,
}

/// The only form that `server` can read, or `None` if it reads both.
fn form_read(server: Server) -> Option<Form> {
    let reads_both = server.version >= if server.kind == Kind::Redis { [8, 8, 5] } else { [9, 1, 3] };
    if has_short_lengths(server) { Some(Form::Short) } else { (!reads_both).then_some(Form::Long) }
}

/// Whether `reader` may misread what `writer` dumps. A server that reads both forms may also pass both on.
pub fn misreads(reader: Server, writer: Server) -> bool {
    form_read(reader).is_some() && form_read(reader) != form_read(writer)
}

/// Whether `reader` would misread this reply of the `DUMP` of `writer`.
pub fn misreads_value(reader: Server, writer: Server, payload: &[u8]) -> bool {
    let (Some(form), Some((kind, value))) = (form_read(reader), payload.split_first()) else { return false };
    let Some(steps) = value_steps(*kind, writer.kind == Kind::Valkey).filter(|_| misreads(reader, writer))
    else {
        return false;
    };
    let mut converter = Converter::new(reader, form);
    converter.steps = vec![Times(1, steps)];
    converter.push(value);
    converter.changed > 0
}

/// A part of the grammar of dumps.
#[derive(Clone, Copy, Debug)]
enum Step {
    Magic,
    /// The byte that says what follows: a field, a key with its value, or the end.
    Opcode,
    FieldName,
    /// The value of the field that names the release of the writer.
    Release(Kind),
    Number,
    Text,
    Listpack,
    Bytes(u64),
    /// A number, and so many times the steps.
    Repeat(&'static [Step]),
    Times(u64, &'static [Step]),
    /// A number that says whether a listpack or a single element follows.
    ListNode,
    /// What a module has written, with a tag before each part.
    ModuleData,
    Array,
    ArrayElement,
}

const ENTRIES: Step = Repeat(&[Text, Listpack]);
const PENDING: Step = Repeat(&[Bytes(24), Number]);
const IDS: Step = Repeat(&[Bytes(16)]);
const FIRST_CONSUMERS: Step = Repeat(&[Text, Bytes(8), IDS]);
const CONSUMERS: Step = Repeat(&[Text, Bytes(16), IDS]);
const GROUP: Step = Times(1, &[Text, Number, Number, Number, PENDING]);
const COUNTERS: Step = Times(8, &[Number]);
const PRODUCERS: Step =
    Times(1, &[Number, Number, Repeat(&[Text, Repeat(&[Text, Number, Number])]), Number, Number]);

/// The grammar of a value, for each type that Redis up to 8.8 and Valkey up to 9.1 write.
fn value_steps(kind: u8, is_valkey: bool) -> Option<&'static [Step]> {
    Some(match kind {
        0 | 11 => &[Text],
        1 | 2 => &[Repeat(&[Text])],
        4 => &[Repeat(&[Text, Text])],
        5 => &[Repeat(&[Text, Bytes(8)])],
        7 => &[Number, ModuleData],
        16 | 17 | 20 => &[Listpack],
        18 => &[Repeat(&[ListNode])],
        19 => &[ENTRIES, COUNTERS, Repeat(&[GROUP, FIRST_CONSUMERS])],
        21 => &[ENTRIES, COUNTERS, Repeat(&[GROUP, CONSUMERS])],
        22 if is_valkey => &[Repeat(&[Text, Text, Bytes(8)])],
        _ if is_valkey => return None,
        24 => &[Bytes(8), Repeat(&[Number, Text, Text])],
        25 => &[Bytes(8), Listpack],
        26 => &[ENTRIES, COUNTERS, Repeat(&[GROUP, CONSUMERS]), PRODUCERS],
        27 => &[ENTRIES, COUNTERS, Repeat(&[GROUP, CONSUMERS, IDS]), PRODUCERS],
        28 => &[Array],
        _ => return None,
    })
}

/// The grammar of what is not a key.
fn other_steps(opcode: u8, is_valkey: bool) -> Option<&'static [Step]> {
    Some(match opcode {
        243 if !is_valkey => &[Repeat(&[Bytes(4), ModuleData])],
        245 => &[Text],
        247 => &[Number, ModuleData],
        248 | 254 => &[Number],
        249 => &[Bytes(1)],
        250 => &[FieldName],
        251 => &[Number, Number],
        252 => &[Bytes(8)],
        _ => return None,
    })
}

/// Why a step was not taken.
enum Stop {
    /// It needs more input.
    Incomplete,
    Unknown(String),
}

/// Converts one dump for one server.
pub struct Converter {
    reader: Server,
    form: Form,
    /// The steps to come, the next one last. Without any, the rest is passed on as it is.
    steps: Vec<Step>,
    /// What no step has taken yet. Its last bytes may be the checksum.
    input: Vec<u8>,
    is_valkey: bool,
    /// The dump has named a writer whose elements the reader may misread.
    is_needed: bool,
    changed: u64,
    unknown: Option<String>,
    checksum: Digest,
}

impl Converter {
    /// Returns `None` if `reader` misreads no dump that it can load.
    pub fn for_server(reader: Server) -> Option<Converter> {
        // The dumps with the short form have a format that earlier releases of Redis refuse.
        let is_earlier = reader.kind == Kind::Redis && reader.version < [8, 8, 0];
        form_read(reader).filter(|_| !is_earlier).map(|form| Converter::new(reader, form))
    }

    fn new(reader: Server, form: Form) -> Converter {
        Converter {
            reader,
            form,
            steps: vec![Opcode, Magic],
            input: Vec::new(),
            is_valkey: false,
            is_needed: false,
            changed: 0,
            unknown: None,
            checksum: Digest::new(CrcAlgorithm::Crc64Redis),
        }
    }

    /// Whether the head of the dump has shown that the reader can load the dump as it is.
    pub fn is_needless(&self) -> bool {
        self.steps.is_empty() && !self.is_needed
    }

    /// The number of elements that were rewritten.
    pub fn changed(&self) -> u64 {
        self.changed
    }

    /// What was not understood. From there on the dump is passed on as it is.
    pub fn unknown(&self) -> Option<&str> {
        self.unknown.as_deref()
    }

    /// Takes the next piece of the dump, and returns the next piece of the result.
    pub fn push(&mut self, piece: &[u8]) -> Vec<u8> {
        let (mut input, mut out) = (std::mem::take(&mut self.input), Vec::with_capacity(piece.len()));
        input.extend_from_slice(piece);
        let body_bytes = input.len().saturating_sub(CHECKSUM_BYTES);
        let mut rest = &input[..body_bytes];
        while let Some(step) = self.steps.pop() {
            let mut after = rest;
            match self.take(step, &mut after) {
                Ok(Some(rewritten)) => out.extend_from_slice(&rewritten),
                Ok(None) => out.extend_from_slice(&rest[..rest.len() - after.len()]),
                Err(Stop::Incomplete) => {
                    self.steps.push(step);
                    break;
                }
                Err(Stop::Unknown(what)) => {
                    (self.unknown, self.steps) = (Some(what), Vec::new());
                    break;
                }
            }
            rest = after;
        }
        if self.steps.is_empty() {
            out.extend_from_slice(std::mem::take(&mut rest));
        }
        input.drain(..body_bytes - rest.len());
        self.input = input;
        self.checksum.update(&out);
        out
    }

    /// Returns the end of the result. A dump in which nothing was rewritten keeps its checksum, right or wrong.
    pub fn finish(&mut self) -> Vec<u8> {
        let mut out = std::mem::take(&mut self.input);
        if self.changed > 0 {
            out.truncate(out.len() - CHECKSUM_BYTES);
            self.checksum.update(&out);
            out.extend(self.checksum.finalize().to_le_bytes());
        }
        out
    }

    fn then(&mut self, steps: &[Step]) {
        self.steps.extend(steps.iter().rev());
    }

    /// Consumes the input of one step, and returns what replaces it, if anything does. An error changes no state.
    fn take(&mut self, step: Step, input: &mut &[u8]) -> Result<Option<Vec<u8>>, Stop> {
        match step {
            Magic => self.is_valkey = take(input, MAGIC_BYTES)?.starts_with(b"VALKEY"),
            Opcode => self.take_opcode(take(input, 1)?[0])?,
            FieldName => self.steps.push(match short_text(input)? {
                b"redis-ver" => Release(Kind::Redis),
                b"valkey-ver" => Release(Kind::Valkey),
                _ => Text,
            }),
            Release(kind) => {
                let writer = Server::of(kind, &String::from_utf8_lossy(short_text(input)?));
                self.is_needed = writer.is_none_or(|writer| misreads(self.reader, writer));
            }
            Number => _ = number(input)?,
            Text => self.steps.push(Bytes(text_head(input)?.stored_bytes)),
            Listpack => return self.take_listpack(input),
            Bytes(count) => {
                let some = count.min(input.len().max(1) as u64);
                take(input, some as usize)?;
                self.steps.extend((some < count).then(|| Bytes(count - some)));
            }
            Repeat(steps) => self.steps.push(Times(number(input)?, steps)),
            Times(0, _) => {}
            Times(count, steps) => {
                self.steps.push(Times(count - 1, steps));
                self.then(steps);
            }
            ListNode => self.steps.push(if number(input)? == 2 { Listpack } else { Text }),
            ModuleData => match number(input)? {
                0 => {}
                1 | 2 => self.then(&[Number, ModuleData]),
                3 => self.then(&[Bytes(4), ModuleData]),
                4 => self.then(&[Bytes(8), ModuleData]),
                5 => self.then(&[Text, ModuleData]),
                tag => return Err(Stop::Unknown(format!("a module's data with the tag {tag}"))),
            },
            Array => {
                let count = number(input)?;
                self.then(&[Repeat(&[Number]), Times(count, &[Number, ArrayElement])]);
            }
            ArrayElement => self.steps.push(if matches!(number(input)?, 1 | 2) { Bytes(8) } else { Text }),
        }
        Ok(None)
    }

    fn take_opcode(&mut self, opcode: u8) -> Result<(), Stop> {
        const FIELD: u8 = 250;
        const END: u8 = 255;
        if opcode == END || opcode != FIELD && !self.is_needed {
            return Ok(());
        }
        match (other_steps(opcode, self.is_valkey), value_steps(opcode, self.is_valkey)) {
            (Some(steps), _) => self.then(&[Times(1, steps), Opcode]),
            (_, Some(steps)) => self.then(&[Text, Times(1, steps), Opcode]),
            _ => return Err(Stop::Unknown(format!("a value of type {opcode}"))),
        }
        Ok(())
    }

    fn take_listpack(&mut self, input: &mut &[u8]) -> Result<Option<Vec<u8>>, Stop> {
        let TextHead { stored_bytes, unpacked_bytes } = text_head(input)?;
        if unpacked_bytes.unwrap_or(stored_bytes) <= ODD_LENGTHS[0].0 as u64 {
            self.steps.push(Bytes(stored_bytes));
            return Ok(None);
        }
        let malformed = || Stop::Unknown("a malformed listpack".into());
        if unpacked_bytes.unwrap_or(stored_bytes) > MAX_LISTPACK_BYTES {
            return Err(malformed());
        }
        let stored = take(input, stored_bytes as usize)?;
        let unpacked = unpacked_bytes.map(|bytes| lzf::decompress(stored, bytes as usize));
        let unpacked = unpacked.transpose().map_err(|_| malformed())?;
        let (listpack, changed) =
            rewrite(unpacked.as_deref().unwrap_or(stored), self.form).ok_or_else(malformed)?;
        self.changed += changed;
        Ok((changed > 0).then(|| [&[0x80][..], &(listpack.len() as u32).to_be_bytes(), &listpack].concat()))
    }
}

fn take<'i>(input: &mut &'i [u8], count: usize) -> Result<&'i [u8], Stop> {
    input.split_off(..count).ok_or(Stop::Incomplete)
}

fn number(input: &mut &[u8]) -> Result<u64, Stop> {
    let first = take(input, 1)?[0];
    let (start, more) = match first {
        0..0x80 => (first & 0x3f, usize::from(first >> 6)),
        0x80 => (0, 4),
        0x81 => (0, 8),
        _ => return Err(Stop::Unknown(format!("a number that begins with {first:#x}"))),
    };
    Ok(take(input, more)?.iter().fold(start.into(), |number, byte| number << 8 | u64::from(*byte)))
}

struct TextHead {
    stored_bytes: u64,
    /// The length of a string that is stored compressed.
    unpacked_bytes: Option<u64>,
}

fn text_head(input: &mut &[u8]) -> Result<TextHead, Stop> {
    let plain = |stored_bytes| TextHead { stored_bytes, unpacked_bytes: None };
    match input.first() {
        Some(0xc0..=0xc2) => Ok(plain(1 << (take(input, 1)?[0] & 3))),
        Some(0xc3) => {
            take(input, 1)?;
            Ok(TextHead { stored_bytes: number(input)?, unpacked_bytes: Some(number(input)?) })
        }
        _ => number(input).map(plain),
    }
}

fn short_text<'i>(input: &mut &'i [u8]) -> Result<&'i [u8], Stop> {
    match text_head(input)?.stored_bytes {
        bytes @ 0..=1024 => take(input, bytes as usize),
        bytes => Err(Stop::Unknown(format!("a name of {bytes} bytes"))),
    }
}

/// The listpack with all lengths in `form`, and how many were not. Returns `None` if it is malformed.
fn rewrite(listpack: &[u8], form: Form) -> Option<(Vec<u8>, u64)> {
    let (head, mut rest) = listpack.split_at_checked(LISTPACK_HEAD_BYTES)?;
    let (mut out, mut changed) = (head.to_vec(), 0);
    while rest != [0xff] {
        let bytes = element_bytes(rest)?;
        out.extend_from_slice(rest.split_off(..bytes)?);
        let groups = (usize::BITS - bytes.leading_zeros()).div_ceil(7) as usize;
        if ODD_LENGTHS.contains(&(bytes, groups)) {
            let has_zero = *rest.first()? == 0;
            changed += u64::from(has_zero != (form == Form::Long));
            // Each byte but the first has its highest bit set.
            out.extend_from_slice(if form == Form::Long { &[0, 0xff] } else { &[0x7f] });
            out.resize(out.len() + groups - 1, 0xff);
            rest.split_off(..groups + usize::from(has_zero))?;
        } else {
            out.extend_from_slice(rest.split_off(..groups)?);
        }
    }
    out.push(0xff);
    let size = u32::try_from(out.len()).ok()?;
    out[..4].copy_from_slice(&size.to_le_bytes());
    Some((out, changed))
}

/// The bytes of the element at the start of `rest`, with its head and without the length behind it.
fn element_bytes(rest: &[u8]) -> Option<usize> {
    let first = usize::from(*rest.first()?);
    Some(match first {
        0..0x80 => 1,
        0x80..0xc0 => 1 + (first & 0x3f),
        0xc0..0xe0 => 2,
        0xe0..0xf0 => 2 + ((first & 0xf) << 8 | usize::from(*rest.get(1)?)),
        0xf0 => 5 + u32::from_le_bytes(*rest[1..].first_chunk()?) as usize,
        0xf1..=0xf3 => first - 0xf1 + 3,
        0xf4 => 9,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn server(text: &str) -> Server {
        text.parse().expect("a server")
    }

    /// A listpack with one string of `length` bytes and the number 7, as a string of a dump.
    fn listpack(length: usize, length_behind: &[u8]) -> Vec<u8> {
        let size = (LISTPACK_HEAD_BYTES + 5 + length + length_behind.len() + 3) as u32;
        let head = [&[0x80][..], &size.to_be_bytes(), &size.to_le_bytes(), &[2, 0, 0xf0]].concat();
        [&head[..], &(length as u32).to_le_bytes(), &vec![b'x'; length], length_behind, &[7, 1, 0xff]]
            .concat()
    }

    /// A dump of Redis 8.6.2 with a string that looks like `lookalike`, and a list that holds `listpack`.
    fn dump(lookalike: &[u8], listpack: &[u8]) -> Vec<u8> {
        let head = b"REDIS0013\xfa\x09redis-ver\x058.6.2\xfa\x0aredis-bits\xc0\x40\xfe\x00\x00\x01s";
        let body = [head, lookalike, b"\x00\x01e\x00\x12\x01l\x01\x02", listpack, b"\xff"].concat();
        [&body[..], &crc_fast::checksum(CrcAlgorithm::Crc64Redis, &body).to_le_bytes()].concat()
    }

    fn convert(reader: &str, dump: &[u8], piece_bytes: usize) -> (Vec<u8>, Converter) {
        let mut converter = Converter::for_server(server(reader)).expect("a converter");
        let body: Vec<u8> = dump.chunks(piece_bytes).flat_map(|piece| converter.push(piece)).collect();
        ([body, converter.finish()].concat(), converter)
    }

    #[test]
    fn odd_lengths_are_rewritten_and_a_string_that_looks_like_them_is_not() {
        for (length, long, short) in [
            (16_378, &[0, 0xff, 0xff][..], &[0x7f, 0xff][..]),
            (2_097_146, &[0, 0xff, 0xff, 0xff], &[0x7f, 0xff, 0xff]),
        ] {
            let (long, short) = (listpack(length, long), listpack(length, short));
            for piece_bytes in [length / 16_378, length / 3, usize::MAX] {
                let (out, converter) = convert("redis 8.8.0", &dump(&long, &long), piece_bytes);
                assert!(out == dump(&long, &short), "{length} bytes in pieces of {piece_bytes}");
                assert_eq!((converter.changed(), converter.unknown()), (1, None));
            }
            assert!(rewrite(&short[5..], Form::Long) == Some((long[5..].to_vec(), 1)));
        }
        let other = dump(b"\x00", &listpack(16_379, &[1, 0x80, 0x80]));
        assert!(convert("redis 8.8.0", &other, 1000).0 == other);
    }

    #[test]
    fn only_servers_that_differ_in_the_form_need_a_conversion() {
        for (reader, writer, expected) in [
            ("redis 8.8.0", "redis 7.0.15", true),
            ("redis 8.8.4", "redis 8.8.5", true),
            ("redis 8.8.4", "redis 8.8.0", false),
            ("redis 8.8.5", "redis 8.8.0", false),
            ("valkey 9.1.2", "valkey 9.0.3", true),
            ("valkey 9.0.3", "valkey 9.1.0", true),
            ("valkey 9.0.3", "valkey 9.1.5", true),
            ("valkey 9.1.3", "valkey 9.1.0", false),
        ] {
            assert_eq!(misreads(server(reader), server(writer)), expected, "{reader} after {writer}");
            let value = [b"\x12\x01\x02", &listpack(16_378, &[0, 0xff, 0xff])[..], &[0; 10]].concat();
            let is_misread = expected && has_short_lengths(server(reader));
            assert_eq!(misreads_value(server(reader), server(writer), &value), is_misread);
        }
        assert!(convert("valkey 9.0.3", &dump(b"\x00", b"\x00"), 1000).1.is_needless());
    }

    proptest! {
        #[test]
        fn bytes_that_are_not_understood_are_passed_on(bytes: Vec<u8>, piece_bytes in 1..50usize) {
            let dump = dump(&bytes, &bytes);
            prop_assert_eq!(convert("redis 8.8.0", &dump, piece_bytes).0, dump);
        }
    }
}
