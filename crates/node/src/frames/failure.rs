//! The frames of a node whose server has failed to execute a command; see `node/replication/failures/`.

use super::fields::Fields;
use super::kinds::Failure as Kind;
use super::rollback::{checked_text, key, list, put_key, with_checksum};
use super::{Encoded, WireError};
use redisraft_consensus::Index;
use redisraft_model::dataset::rollback::Key;
use redisraft_text::truncated;

/// A longer text is cut.
const MAX_TEXT_BYTES: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailureFrame {
    /// Asks the leader to log the states of these keys.
    Keys { keys: Vec<Key> },
    /// Asks the leader for a snapshot that has entry `through`.
    Snapshot { through: Index },
    /// The leader does not log those states. The reason continues a sentence after "because".
    Refused { reason: String },
    /// The sender's server is crashing at a command of the log.
    Crashes,
    /// Asks the leader to record that the failures of these commands are mended.
    Mended { commands: String },
}

pub(super) fn encode(frame: &FailureFrame) -> Encoded {
    let mut payload = Vec::new();
    let (kind, text) = match frame {
        FailureFrame::Keys { keys } => {
            keys.iter().for_each(|key| put_key(&mut payload, key));
            (Kind::Keys, "")
        }
        FailureFrame::Snapshot { through } => {
            payload.extend(through.to_le_bytes());
            (Kind::Snapshot, "")
        }
        FailureFrame::Refused { reason } => (Kind::Refused, reason.as_str()),
        FailureFrame::Crashes => (Kind::Crashes, ""),
        FailureFrame::Mended { commands } => (Kind::Mended, commands.as_str()),
    };
    with_checksum(kind as u8, text, payload)
}

/// # Errors
/// The bytes are not in the form that [`encode`] writes.
pub(super) fn decode(kind: u8, header: &[u8], payload: &[u8]) -> Result<FailureFrame, WireError> {
    let text = checked_text(kind, header, payload)?.replace(char::is_control, " ");
    let (text, mut fields) = (truncated(&text, MAX_TEXT_BYTES).to_string(), Fields::new(kind, payload));
    let frame = match Kind::try_from(kind)? {
        Kind::Keys => FailureFrame::Keys { keys: list(&mut fields, key)? },
        Kind::Snapshot => FailureFrame::Snapshot { through: fields.u64()? },
        Kind::Refused => FailureFrame::Refused { reason: text },
        Kind::Crashes => FailureFrame::Crashes,
        Kind::Mended => FailureFrame::Mended { commands: text },
    };
    fields.end()?;
    Ok(frame)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_arrive_as_they_were_sent() {
        for frame in [
            FailureFrame::Keys { keys: vec![Key { database: 3, name: "a".into() }] },
            FailureFrame::Snapshot { through: 900 },
            FailureFrame::Crashes,
            FailureFrame::Refused { reason: "it is long".into() },
            FailureFrame::Mended { commands: "rename set".into() },
        ] {
            let Encoded { kind, header, payloads } = encode(&frame);
            assert_eq!(decode(kind, &header, &payloads[0]), Ok(frame));
        }
    }
}
