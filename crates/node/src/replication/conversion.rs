//! Converts a snapshot on its way to a local server that would misread it (`model/server/elements.rs`).
//!
//! A full resync begins with the length of the dump. So a snapshot of such a release is read twice, and the first pass
//! only measures. The file stays as it is, because peers and the former server may need it. Any other snapshot is sent
//! as soon as its first part has named its writer.

use crate::World;
use bytes::Bytes;
use redisraft_model::server::elements::Converter;

pub(super) struct Conversion {
    file_bytes: u64,
    /// `None` if the file is sent as it is.
    converter: Option<Box<Converter>>,
    /// In the first pass: the id of the stream that is to begin, and the length of the result so far.
    measured: Option<(String, u64)>,
}

/// Which part of the file comes next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Following,
    First,
}

impl Conversion {
    /// Begins the full resync at once if no dump needs a conversion for this server.
    pub fn begin<W: World>(world: &mut W, replid: &str, file_bytes: u64) -> Conversion {
        let converter = converter(world);
        if converter.is_none() {
            world.feed_full_resync(replid, 0, file_bytes);
        }
        Conversion { file_bytes, measured: converter.as_ref().map(|_| (replid.into(), 0)), converter }
    }

    /// Takes the part of the file at `offset`.
    pub fn pass_on<W: World>(&mut self, world: &mut W, offset: u64, part: Bytes) -> Next {
        let Some(converting) = &mut self.converter else {
            world.feed_write(part);
            return Next::Following;
        };
        let (mut result, is_last) = (converting.push(&part), offset + part.len() as u64 == self.file_bytes);
        if is_last {
            result.extend(converting.finish());
        }
        let Some((replid, result_bytes)) = &mut self.measured else {
            if !result.is_empty() {
                world.feed_write(result.into());
            }
            return Next::Following;
        };
        *result_bytes += result.len() as u64;
        if offset == 0 && converting.is_needless() {
            world.feed_full_resync(replid, 0, self.file_bytes);
            world.feed_write(part);
            (self.converter, self.measured) = (None, None);
        } else if is_last {
            report(converting);
            world.feed_full_resync(replid, 0, *result_bytes);
            (self.converter, self.measured) = (converter(world), None);
            return Next::First;
        } else {
            world.feed_wait();
        }
        Next::Following
    }
}

fn converter<W: World>(world: &W) -> Option<Box<Converter>> {
    Converter::for_server(world.server()?).map(Box::new)
}

fn report(converter: &Converter) {
    if converter.changed() > 0 {
        log::info!(
            "the snapshot is of a release that dumps some lengths in another form: {} of its elements are rewritten for \
             this server",
            converter.changed()
        );
    }
    if let Some(unknown) = converter.unknown() {
        log::warn!(
            "the snapshot has {unknown}, which the module cannot read past: this server may misread an element of \
             16,378 bytes behind it, see docs/compatibility.md"
        );
    }
}
