//! Finds the record of an entry. For one in the sparse index, the records of its span are walked.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use super::error::LogError;
use super::format::index_file::{self, IndexEntry};
use super::format::record::record_bytes;
use super::format::segment::index_path;
use super::locations::Location;
use super::lock;
use super::reading::identify::{Examined, Piece};
use super::reading::scan::own_record_at;
use super::reading::window::Window;
use super::spans::Span;
use super::store::Log;
use super::table::Indexed;
use super::writing::active::SegmentView;

/// Enough for the feed, some peers and some replicas, each of which reads sequentially.
const WALKED_SPANS: usize = 16;
const EXPECTED: &str = "a record";
const FOUND: &str = "damage that neither the index file nor the next records explain";

/// The offset and the payload length of each record of a span.
type Records = Vec<(u32, u32)>;

/// The spans that were walked last, the newest first. They may have grown since.
#[derive(Default)]
pub struct Walked(Mutex<VecDeque<(Span, Records)>>);

impl Log {
    /// Finds the segment and location of a written entry.
    pub(super) fn locate(&self, index: u64) -> Result<(&Arc<SegmentView>, Location), LogError> {
        let location = match self.table.find(index) {
            Some(Indexed::Exact(location)) => location,
            Some(Indexed::Within(span)) => self.locate_within(&span, index)?,
            None => {
                let (first, last) = (self.first_index(), self.last_index());
                return Err(LogError::OutOfRange { directory: self.directory.clone(), index, first, last });
            }
        };
        assert!(location.offset > 0, "an entry that is not written is cached");
        Ok((self.segment(location.segment), location))
    }

    pub(super) fn segment(&self, sequence: u32) -> &Arc<SegmentView> {
        let first_segment = self.segments.first().expect("written entries have segments").sequence;
        let view = &self.segments[(sequence - first_segment) as usize];
        assert!(view.sequence == sequence, "segments are in order");
        view
    }

    fn locate_within(&self, span: &Span, index: u64) -> Result<Location, LogError> {
        let at = (index - span.first_index) as usize;
        let mut walked = lock(&self.walked.0);
        let is_same = |known: &Span| (known.segment, known.offset) == (span.segment, span.offset);
        let known = walked.iter().find(|(known, records)| is_same(known) && at < records.len());
        if let Some((offset, length)) = known.map(|(_, records)| records[at]) {
            return Ok(span.location(offset, length));
        }
        let view = self.segment(span.segment);
        let (records, end) = self.walk(view, span)?;
        let found = records.get(at).map(|(offset, length)| span.location(*offset, *length));
        walked.truncate(WALKED_SPANS - 1);
        walked.push_front((*span, records));
        found.ok_or_else(|| LogError::corrupt(&view.path, end, Some(index), EXPECTED, FOUND))
    }

    /// The offsets and lengths of a span's records, up to any damage that cannot be identified, and the offset behind them.
    fn walk(&self, view: &SegmentView, span: &Span) -> Result<(Records, u64), LogError> {
        let mut window = Window::of(self.files.get(view.sequence, &view.path)?, &view.path)?;
        let (mut records, mut offset) = (Vec::with_capacity(span.count as usize), u64::from(span.offset));
        let mut named = None;
        for index in span.first_index..span.first_index + u64::from(span.count) {
            let header = own_record_at(&mut window, view.salt, offset)?.map(|record| record.header);
            let length = match header.filter(|header| (header.index, header.term) == (index, span.term)) {
                Some(header) => Some(header.length),
                None => self.damaged_length(view, span, offset, &mut named)?,
            };
            let Some(length) = length else { break };
            records.push((offset as u32, length));
            offset += record_bytes(length);
        }
        Ok((records, offset))
    }

    /// The payload length of a damaged record, at least up to its padding. `named` keeps what the index file has of the span.
    fn damaged_length(
        &self,
        view: &SegmentView,
        span: &Span,
        offset: u64,
        named: &mut Option<Vec<IndexEntry>>,
    ) -> Result<Option<u32>, LogError> {
        if named.is_none() {
            let file = index_file::read(self.disk.as_ref(), &index_path(&self.directory, view.sequence))?;
            let is_inside = |entry: &IndexEntry| (span.offset..span.end).contains(&entry.offset);
            *named = Some(index_file::entries(&file, view.salt).filter(is_inside).collect());
        }
        if let Some(entry) = named.iter().flatten().find(|entry| u64::from(entry.offset) == offset) {
            return Ok(Some(entry.length));
        }
        Ok(match self.examine(view, offset, EXPECTED, FOUND)? {
            Examined::Whole(payload) => Some(payload.len() as u32),
            Examined::Damaged(Piece::Rebuilt { header, .. }) => Some(header.length),
            Examined::Damaged(Piece::Lost(lost)) => Some(lost.hole.payload_bytes),
            Examined::Unknown => None,
        })
    }
}
