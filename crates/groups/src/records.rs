//! What travels from a source to its target. The mover passes these bytes on as they are.

use crate::call::malformed;
use redisraft_model::records::implicit_deletions::ImplicitDeletion;
use redisraft_net::client::CallError;
use redisraft_resp::{effects, encode_command};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record<'r> {
    Absent(&'r [u8]),
    /// `expiry` is in milliseconds since 1970.
    Key {
        key: &'r [u8],
        expiry: Option<&'r [u8]>,
        form: Form,
        value: &'r [u8],
    },
    /// What has happened to a key behind the fence.
    ImplicitDeletion(&'r [u8], ImplicitDeletion),
    /// Of the table of `RAFT.ONCE`.
    Once {
        field: &'r [u8],
        record: &'r [u8],
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// The reply of `GET`.
    String,
    /// The reply of `DUMP`, with its blessing.
    Dump,
}

impl<'r> Record<'r> {
    /// A record is a RESP command, whose name is the first letter of its kind or form.
    pub fn encode(self, out: &mut Vec<u8>) {
        match self {
            Record::Absent(key) => encode_command(out, &[b"a", key]),
            Record::ImplicitDeletion(key, deletion) => encode_command(out, &[b"l", key, deletion.event()]),
            Record::Once { field, record } => encode_command(out, &[b"o", field, record]),
            Record::Key { key, expiry, form, value } => {
                let name = if form == Form::String { b"s" } else { b"d" };
                match expiry {
                    Some(expiry) => encode_command(out, &[name, key, value, expiry]),
                    None => encode_command(out, &[name, key, value]),
                }
            }
        }
    }

    pub fn decode_all(bytes: &'r [u8]) -> Result<Vec<Record<'r>>, CallError> {
        let (mut walk, mut records) = (effects(bytes), Vec::new());
        while let Some(command) = walk.step() {
            records.push(match [0, 1, 2, 3, 4].map(|at| command.argument(at)) {
                [Some(b"a"), Some(key), None, ..] => Record::Absent(key),
                [Some(b"l"), Some(key), Some(event), None, _] => {
                    Record::ImplicitDeletion(key, ImplicitDeletion::of_event(event).ok_or_else(malformed)?)
                }
                [Some(b"o"), Some(field), Some(record), None, _] => Record::Once { field, record },
                [Some(name @ (b"s" | b"d")), Some(key), Some(value), expiry, None] => Record::Key {
                    key,
                    expiry,
                    form: if name == b"s" { Form::String } else { Form::Dump },
                    value,
                },
                _ => return Err(malformed()),
            });
        }
        walk.rest().is_empty().then_some(records).ok_or_else(malformed)
    }
}
