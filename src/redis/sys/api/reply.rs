//! Answers the client of a context.

use super::{CallReply, Ctx};
use redisraft_model::replies::tree::Tree;
use redisraft_resp::{Part, parse_part};
use std::ffi::{CString, c_char, c_int};

/// A command is answered, or its client is blocked, disconnected, or answered in another way.
pub struct Done;

impl Ctx {
    /// Sends one part of a reply. The elements of an array or a map must follow it.
    pub fn reply_part(&self, part: Part) -> Done {
        let (ctx, pointer) = (self.pointer(), |text: &[u8]| text.as_ptr().cast::<c_char>());
        // A line end would break the protocol.
        let line = |text| {
            CString::new(String::from_utf8_lossy(text).replace(char::is_control, " "))
                .expect("no zero is left")
        };
        // SAFETY: plain values. Texts are copied, by their length or up to their zero.
        unsafe {
            match part {
                Part::Status(text) => api!(RedisModule_ReplyWithSimpleString)(
                    ctx,
                    CString::new(text).unwrap_or_default().as_ptr(),
                ),
                Part::Error(text) => api!(RedisModule_ReplyWithError)(ctx, line(text).as_ptr()),
                Part::Integer(value) => api!(RedisModule_ReplyWithLongLong)(ctx, value),
                Part::Bulk(bytes) => {
                    api!(RedisModule_ReplyWithStringBuffer)(ctx, pointer(bytes), bytes.len())
                }
                Part::Null => api!(RedisModule_ReplyWithNull)(ctx),
                Part::NullArray => api!(RedisModule_ReplyWithNullArray)(ctx),
                Part::Array(count) => api!(RedisModule_ReplyWithArray)(ctx, count as _),
                Part::Map(pairs) => api!(RedisModule_ReplyWithMap)(ctx, pairs as _),
                Part::Set(count) => api!(RedisModule_ReplyWithSet)(ctx, count as _),
                Part::Double(value) => api!(RedisModule_ReplyWithDouble)(ctx, value),
                Part::Boolean(value) => api!(RedisModule_ReplyWithBool)(ctx, c_int::from(value)),
                Part::BigNumber(digits) => {
                    api!(RedisModule_ReplyWithBigNumber)(ctx, pointer(digits), digits.len())
                }
                Part::Verbatim(format, text) => {
                    assert_eq!(format.len(), 3, "the server reads three bytes");
                    api!(RedisModule_ReplyWithVerbatimStringType)(
                        ctx,
                        pointer(text),
                        text.len(),
                        pointer(format),
                    )
                }
            }
        };
        Done
    }

    pub fn reply_error(&self, message: &str) -> Done {
        self.reply_part(Part::Error(message.as_bytes()))
    }

    pub fn reply_status(&self, message: &str) -> Done {
        self.reply_part(Part::Status(message.as_bytes()))
    }

    pub fn reply_bulk(&self, content: &[u8]) -> Done {
        self.reply_part(Part::Bulk(content))
    }

    /// `reply` is whole, and in the protocol that the client speaks. The module API takes it only piece by piece.
    pub fn reply_encoded(&self, mut reply: &[u8]) -> Done {
        while let Ok(Some((part, length))) = parse_part(reply) {
            self.reply_part(part);
            reply = &reply[length..];
        }
        Done
    }

    /// Sends the reply of a call, or the error that has taken its place.
    pub fn reply_result(&self, result: Result<CallReply, String>) -> Done {
        result.map_or_else(|message| self.reply_error(&message), |reply| reply.forward(self))
    }

    pub fn reply_tree(&self, reply: &Tree) -> Done {
        let then = |_: Done, item| self.reply_tree(item);
        match reply {
            Tree::Array(items) => items.iter().fold(self.reply_part(Part::Array(items.len() as _)), then),
            Tree::Map(pairs) => pairs
                .iter()
                .flat_map(|(key, value)| [key, value])
                .fold(self.reply_part(Part::Map(pairs.len() as _)), then),
            Tree::Text(text) => self.reply_bulk(text.as_bytes()),
            Tree::Verbatim(text) => self.reply_part(Part::Verbatim(b"txt", text.as_bytes())),
            Tree::Nil => self.reply_part(Part::NullArray),
            Tree::Status(line) => self.reply_status(line),
            Tree::Integer(value) => self.reply_part(Part::Integer(*value)),
            Tree::Error(message) => self.reply_error(message),
        }
    }

    pub fn wrong_arity(&self) -> Done {
        // SAFETY: the server reads the name of the running command, of which there is one.
        unsafe {
            assert!(!api!(RedisModule_GetCurrentCommandName)(self.pointer()).is_null());
            api!(RedisModule_WrongArity)(self.pointer());
        }
        Done
    }
}
