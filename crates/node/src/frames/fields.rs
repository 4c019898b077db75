//! The parts that frames are made of: little-endian fields, and lists of log entries.

use super::{Payload, WireError};
use byteorder::{ByteOrder, LittleEndian};
use redisraft_consensus::Position;
use redisraft_consensus::limits::{MAX_ENTRIES_PER_MESSAGE, MAX_ENTRY_BYTES};
use redisraft_storage::log::{Entry, Kind};

/// Header bytes of one entry in an AppendEntries: term, kind, length, checksum.
pub(super) const ENTRY_HEADER_BYTES: usize = 8 + 1 + 4 + 4;

/// A bounds-checked reader of a frame's header.
pub(super) struct Fields<'a> {
    kind: u8,
    whole: usize,
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    pub fn new(kind: u8, header: &'a [u8]) -> Fields<'a> {
        Fields { kind, whole: header.len(), rest: header }
    }

    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The bytes that have not been read.
    pub fn rest(self) -> &'a [u8] {
        self.rest
    }

    /// Fails if any bytes are left over.
    pub fn end(&self) -> Result<(), WireError> {
        match self.rest.is_empty() {
            true => Ok(()),
            false => Err(WireError::Length { kind: self.kind, length: self.whole }),
        }
    }

    pub fn take(&mut self, count: usize) -> Result<&'a [u8], WireError> {
        if self.rest.len() < count {
            return Err(WireError::Length { kind: self.kind, length: self.whole });
        }
        let (head, tail) = self.rest.split_at(count);
        self.rest = tail;
        Ok(head)
    }

    pub fn u64(&mut self) -> Result<u64, WireError> {
        Ok(LittleEndian::read_u64(self.take(8)?))
    }

    pub fn u32(&mut self) -> Result<u32, WireError> {
        Ok(LittleEndian::read_u32(self.take(4)?))
    }

    pub fn bool(&mut self) -> Result<bool, WireError> {
        match self.take(1)?[0] {
            0 => Ok(false),
            1 => Ok(true),
            value => Err(WireError::NotABool { kind: self.kind, value }),
        }
    }

    pub fn position(&mut self) -> Result<Position, WireError> {
        Ok(Position { index: self.u64()?, term: self.u64()? })
    }
}

pub(super) fn put_entries(header: &mut Vec<u8>, entries: &[Entry]) {
    header.extend_from_slice(&(entries.len() as u32).to_le_bytes());
    for entry in entries {
        header.extend_from_slice(&entry.term.to_le_bytes());
        header.push(entry.kind as u8);
        header.extend_from_slice(&(entry.payload.len() as u32).to_le_bytes());
        header.extend_from_slice(&entry.payload_crc.to_le_bytes());
    }
}

/// Decodes a list of entries that starts after `prev_index`. Their payloads must add up to the whole `payload`.
pub(super) fn decode_entries(
    fields: &mut Fields,
    prev_index: u64,
    Payload { bytes: payload, crc }: Payload,
) -> Result<Vec<Entry>, WireError> {
    let count = fields.u32()? as usize;
    if count > MAX_ENTRIES_PER_MESSAGE {
        return Err(WireError::TooManyEntries { count });
    }
    // The allocation is bounded by the bytes received, not by the count that the peer claims.
    let mut entries = Vec::with_capacity(count.min(fields.rest.len() / ENTRY_HEADER_BYTES));
    let mut at = 0;
    for i in 0..count {
        let index = prev_index.saturating_add(1 + i as u64);
        let term = fields.u64()?;
        let kind = fields.take(1)?[0];
        let kind = kind_of(kind).ok_or(WireError::EntryKind { index, kind })?;
        let (length, payload_crc) = (fields.u32()? as usize, fields.u32()?);
        if length > MAX_ENTRY_BYTES || length > payload.len() - at {
            return Err(WireError::EntryLength { index, says: length, holds: payload.len() - at });
        }
        let bytes = payload.slice(at..at + length);
        at += length;
        let found = crc.filter(|_| length == payload.len()).unwrap_or_else(|| crc32fast::hash(&bytes));
        if found != payload_crc {
            return Err(WireError::EntryChecksum { index, expected: payload_crc, found });
        }
        entries.push(Entry { index, term, kind, payload: bytes, payload_crc });
    }
    match at == payload.len() {
        true => Ok(entries),
        false => Err(WireError::EntryLength { index: prev_index, says: at, holds: payload.len() }),
    }
}

fn kind_of(byte: u8) -> Option<Kind> {
    [Kind::Normal, Kind::NoOp, Kind::Membership].into_iter().find(|kind| *kind as u8 == byte)
}
