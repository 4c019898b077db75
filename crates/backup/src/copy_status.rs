//! The status file of an external job that copies the backups elsewhere. The node only reads that file.
//!
//! The file has one line: the time of the last complete copy, the time by which the next copy is due, and optionally an
//! error. The node checks the deadline itself, because a job that hangs or was killed reports nothing.

use crate::clock::{Second, utc};
use redisraft_model::status::backups::CopyJobStatus;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

const FILE: &str = "copy.status";
const MAX_BYTES: u64 = 256;

/// Reads the status file. A missing file means that no copy job is set up.
pub(super) fn read(directory: &Path, now: Second) -> CopyJobStatus {
    let (path, mut bytes) = (directory.join(FILE), Vec::new());
    // Opening a named pipe could block for ever.
    let opened = path.metadata().and_then(|about| match about.is_file() {
        true => File::open(&path),
        false => Err(io::Error::other("it is no file")),
    });
    let status = match opened.and_then(|file| file.take(MAX_BYTES).read_to_end(&mut bytes)) {
        Ok(_) => parse(&bytes, now).ok_or("it must begin with two times, in seconds since 1970".into()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(CopyJobStatus::default()),
        Err(error) => Err(error.to_string()),
    };
    status.unwrap_or_else(|reason| CopyJobStatus {
        time: 0,
        failure: format!("cannot read {path:?}: {reason}"),
    })
}

/// Returns `None` unless the line begins with two times in seconds. Times in milliseconds are refused, because such a
/// deadline would never come.
pub fn parse(line: &[u8], now: Second) -> Option<CopyJobStatus> {
    let line = String::from_utf8_lossy(line).replace(char::is_control, " ");
    let mut words = line.split_whitespace();
    let (copied, due): (u32, u32) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    let last = match copied {
        0 => "no copy is complete yet".into(),
        _ => format!("the last complete copy is of {}", utc(copied.into())),
    };
    let failure = match words.collect::<Vec<_>>().join(" ") {
        error if !error.is_empty() => format!("{error}; {last}"),
        _ if now > Second::from(due) => format!("the job that copies is late or has stopped; {last}"),
        _ => String::new(),
    };
    Some(CopyJobStatus { time: copied.into(), failure })
}
