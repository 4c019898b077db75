//! Calls commands of the server, and reads their replies.

use super::{Ctx, Done, OwnedStr, Str, lock};
use redis_module::raw::{self, RedisModuleCallReply, RedisModuleCtx};
use redisraft_resp::Reply;
use std::ffi::{CStr, CString, c_char, c_void};
use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The module has called a command, and no filter has asked about it yet.
static IS_OWN_CALL: AtomicBool = AtomicBool::new(false);

/// For a filter: whether it sees a call of this module, and not a command that such a call sends in its turn.
pub fn take_own_call() -> bool {
    let is_own = IS_OWN_CALL.load(Relaxed);
    IS_OWN_CALL.store(false, Relaxed);
    is_own
}

/// How a command is called. An error of the server always comes as a reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct How {
    pub replicates: bool,
    /// With the rights of the context's user. The call fails if it has none.
    pub as_user: bool,
    /// The reply is in the protocol of the context's client, and not always in RESP2.
    pub for_client: bool,
    pub respects_maxmemory: bool,
    /// The reply may be a promise. Since Redis 7.2.
    pub may_block: bool,
    /// The server only checks the command. Since Redis 7.2.
    pub is_dry_run: bool,
}

impl How {
    pub const PLAIN: How = How {
        replicates: false,
        as_user: false,
        for_client: false,
        respects_maxmemory: false,
        may_block: false,
        is_dry_run: false,
    };
    pub const READ: How = How { as_user: true, for_client: true, ..How::PLAIN };
    pub const WRITE: How = How { replicates: true, respects_maxmemory: true, ..How::READ };

    fn format(self) -> [u8; 9] {
        let flags = [
            (self.replicates, b'!'),
            (true, b'E'),
            (self.for_client, b'0'),
            (self.as_user, b'C'),
            (self.respects_maxmemory, b'M'),
            (self.may_block, b'K'),
            (self.is_dry_run, b'D'),
            (true, b'v'),
        ];
        let mut format = [0; 9];
        format
            .iter_mut()
            .zip(flags.iter().filter(|(is_set, _)| *is_set))
            .for_each(|(place, (_, letter))| *place = *letter);
        format
    }
}

impl Ctx {
    /// Runs the command `name`. Returns `None` and sets `errno` if the server refuses the call itself.
    pub fn call_as(&self, how: How, name: &CStr, args: &[&Str]) -> Option<CallReply<'_>> {
        let format = how.format();
        IS_OWN_CALL.store(true, Relaxed);
        // SAFETY: the format ends with a zero. Its only variadic part is `v`: a pointer to strings and their number as size_t.
        let reply = unsafe {
            api!(RedisModule_Call)(
                self.pointer(),
                name.as_ptr(),
                format.as_ptr().cast(),
                args.as_ptr(),
                args.len(),
            )
        };
        // SAFETY: another module's command may have lent the global lock to a thread, but has it again.
        unsafe { lock::enter() };
        IS_OWN_CALL.store(false, Relaxed);
        // `then_some` would construct a null `CallReply`, and free it on drop.
        (!reply.is_null()).then(|| CallReply(reply, PhantomData))
    }

    /// As [`Ctx::call_as`], for words of the module. The first is the name.
    pub fn call_words(&self, how: How, words: &[impl AsRef<[u8]>]) -> Option<CallReply<'_>> {
        let name = CString::new(words[0].as_ref()).ok()?;
        OwnedStr::with(&words[1..], |args| self.call_as(how, &name, args))
    }

    /// Runs an administrative command; errors of the server come back as `Err` with its text.
    pub fn call(&self, words: &[impl AsRef<[u8]>]) -> Result<CallReply<'_>, String> {
        let line =
            || words.iter().map(|word| String::from_utf8_lossy(word.as_ref())).collect::<Vec<_>>().join(" ");
        match self.call_words(How::PLAIN, words) {
            None => Err(format!("{}: {}", line(), std::io::Error::last_os_error())),
            Some(reply) if reply.is_error() => Err(format!("{}: {}", line(), reply.text())),
            Some(reply) => Ok(reply),
        }
    }

    /// The value of one server setting.
    pub fn config_get(&self, name: &str) -> Result<String, String> {
        let pair = self.call(&["CONFIG", "GET", name])?.to_reply();
        pair.elements()
            .get(1)
            .and_then(Reply::text)
            .ok_or_else(|| format!("the server has no setting {name}"))
    }
}

/// The reply of a call. The server looks at the call's context when the reply is freed.
pub struct CallReply<'c>(*mut RedisModuleCallReply, PhantomData<&'c Ctx>);

type Answered = Box<dyn FnOnce(CallReply)>;

impl CallReply<'_> {
    /// Whether the command has blocked, so that its real reply comes later.
    pub fn is_promise(&self) -> bool {
        self.kind() == raw::REDISMODULE_REPLY_PROMISE
    }

    /// Calls `answered` with the real reply of a promise.
    pub fn then(self, answered: impl FnOnce(CallReply) + 'static) {
        /// # Safety
        /// The server calls this once, while it holds its global lock. `data` comes from a `Box<Answered>`. `reply` is ours to free.
        unsafe extern "C" fn call_back(
            _: *mut RedisModuleCtx,
            reply: *mut RedisModuleCallReply,
            data: *mut c_void,
        ) {
            lock::enter();
            Box::from_raw(data.cast::<Answered>())(CallReply(reply, PhantomData));
        }
        assert!(self.is_promise());
        let data = Box::into_raw(Box::<Answered>::new(Box::new(answered)));
        // SAFETY: every server that returns promises has this function. It calls back once, with a reply that is ours.
        unsafe { api!(RedisModule_CallReplyPromiseSetUnblockHandler)(self.0, Some(call_back), data.cast()) };
    }

    fn kind(&self) -> isize {
        // SAFETY: the reply is alive until drop.
        unsafe { api!(RedisModule_CallReplyType)(self.0) as isize }
    }

    pub fn is_error(&self) -> bool {
        self.kind() == raw::REDISMODULE_REPLY_ERROR
    }

    pub fn is_null(&self) -> bool {
        self.kind() == raw::REDISMODULE_REPLY_NULL
    }

    /// Whether the reply is 0, or `false` in RESP3.
    pub fn is_no(&self) -> bool {
        matches!(self.encoded(), b":0\r\n" | b"#f\r\n")
    }

    fn buffer(
        &self,
        get: unsafe extern "C" fn(*mut RedisModuleCallReply, *mut usize) -> *const c_char,
    ) -> &[u8] {
        let mut length = 0;
        // SAFETY: the result is null, or describes a buffer of the reply.
        unsafe {
            let start = get(self.0, &mut length);
            if start.is_null() { &[] } else { std::slice::from_raw_parts(start.cast(), length) }
        }
    }

    /// The reply as RESP.
    pub fn encoded(&self) -> &[u8] {
        // SAFETY: only names the function.
        self.buffer(unsafe { api!(RedisModule_CallReplyProto) })
    }

    /// Status, error or bulk as it is.
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: only names the function.
        self.buffer(unsafe { api!(RedisModule_CallReplyStringPtr) })
    }

    /// Status, error or bulk as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(self.bytes()).into_owned()
    }

    /// Maps the elements of an array or a set.
    fn elements<T>(&self, map: impl Fn(&CallReply) -> T) -> Vec<T> {
        // SAFETY: the elements are as many as the reply says, and it frees them.
        unsafe {
            let get = match self.kind() {
                raw::REDISMODULE_REPLY_ARRAY => api!(RedisModule_CallReplyArrayElement),
                raw::REDISMODULE_REPLY_SET => api!(RedisModule_CallReplySetElement),
                _ => return Vec::new(),
            };
            let element = |at| ManuallyDrop::new(CallReply(get(self.0, at), PhantomData));
            (0..api!(RedisModule_CallReplyLength)(self.0)).map(|at| map(&element(at))).collect()
        }
    }

    /// The elements of an array of strings.
    pub fn strings(&self) -> Vec<Vec<u8>> {
        self.elements(|element| element.bytes().to_vec())
    }

    /// A copy of any size. The types that only RESP3 has are `Nil`, except for a set, which is an array.
    pub fn to_reply(&self) -> Reply {
        match self.kind() {
            raw::REDISMODULE_REPLY_ARRAY | raw::REDISMODULE_REPLY_SET => {
                Reply::Array(self.elements(|it| it.to_reply()))
            }
            // SAFETY: the reply is of this type.
            raw::REDISMODULE_REPLY_INTEGER => {
                Reply::Integer(unsafe { api!(RedisModule_CallReplyInteger)(self.0) })
            }
            raw::REDISMODULE_REPLY_STRING if self.encoded().starts_with(b"+") => Reply::Status(self.text()),
            raw::REDISMODULE_REPLY_STRING => Reply::Bulk(self.bytes().to_vec()),
            raw::REDISMODULE_REPLY_ERROR => Reply::Error(self.text()),
            _ => Reply::Nil,
        }
    }

    /// Answers the client of `ctx` with this reply.
    pub fn forward(&self, ctx: &Ctx) -> Done {
        assert!(!self.is_promise());
        // SAFETY: the reply is copied into the client's buffer.
        unsafe { api!(RedisModule_ReplyWithCallReply)(ctx.pointer(), self.0) };
        Done
    }
}

impl Drop for CallReply<'_> {
    fn drop(&mut self) {
        // SAFETY: the reply is ours and not used afterwards.
        unsafe { api!(RedisModule_FreeCallReply)(self.0) };
    }
}
