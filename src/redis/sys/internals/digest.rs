//! Computes the value of `DEBUG DIGEST` in a forked child without copying the dataset.
//!
//! The server's own command takes a reference to each string value. That writes to the value's page, which the kernel
//! then copies: most of a dataset of short strings. Here the keys are scanned, a short string is read from a temporary
//! copy, and every other value goes to the server's function, which only reads it. The result is the server's digest
//! bit for bit, so it can be compared with that of a node of any release.
//!
//! That digest leaves out the values of a module that has no function for it. Their keys are returned as [`Opaque`].
//!
//! So are arrays, and types that a later server adds: the server's function may take for ever even on a small value.
//! The result is then no longer the server's digest.

use super::function;
use crate::redis::sys::api::{Str, api, fork::Child};
use redis_module::raw;
use redisraft_model::dataset::digest::{DIGEST_BYTES, Digest};
use std::collections::BTreeMap;
use std::ffi::c_void;

type Context = *mut raw::RedisModuleCtx;
type Text = *mut raw::RedisModuleString;

/// Longer strings are not copied: the page that the server writes to is a small part of them.
const SHORT_BYTES: usize = 256 << 10;
/// So many short strings with a time to live, and so many without, also go to the server's function, as a check.
const CHECKED_STRINGS: u32 = 16;
/// The server's number for the type of strings, in network byte order.
const STRING_TYPE: [u8; 4] = [0; 4];
/// The same for the types of modules.
const MODULE_TYPE: [u8; 4] = [0, 0, 0, 5];
const EXPIRES: &[u8] = b"!!expire!!";

pub(super) type AddBytes = unsafe extern "C" fn(digest: *mut u8, bytes: *const u8, length: usize);
type AddString = unsafe extern "C" fn(digest: *mut u8, string: Text);
pub(super) type AddValue =
    unsafe extern "C" fn(database: *mut c_void, name: Text, digest: *mut u8, value: Text);

type RemoveExpiry = unsafe extern "C" fn(database: *mut c_void, name: Text) -> std::ffi::c_int;

/// The keys of one type in one database whose values are not in the digest. In the child they no longer expire, so that
/// commands can read them whatever the time.
pub struct Opaque {
    pub database: i32,
    pub keys: Vec<Vec<u8>>,
    /// The server's own digest would have included these values.
    pub is_withheld: bool,
}

/// The server's hash function.
#[derive(Clone, Copy)]
pub struct Mixer(AddBytes);

impl Mixer {
    pub fn mix(self, digest: &mut Digest, bytes: &[u8]) {
        // SAFETY: the digest has the server's length, and the bytes are only read.
        unsafe { (self.0)(digest.as_mut_ptr(), bytes.as_ptr(), bytes.len()) }
    }
}

/// The first fields of a `RedisModuleKey`, in Redis 7.0 to 8.8 and Valkey 8.0 to 9.1.
#[repr(C)]
struct OpenKey {
    ctx: Context,
    database: *mut c_void,
    name: Text,
    value: Text,
}

struct Scan {
    /// The server's functions. `xor` is independent of the order of calls, and the others are not.
    xor: AddBytes,
    mix: AddBytes,
    mix_string: AddString,
    mix_value: AddValue,
    remove_expiry: RemoveExpiry,
    digest: Digest,
    /// The opaque keys of this database, grouped by the number of their type and, for a module's type, by its address.
    opaque: BTreeMap<(isize, usize), Vec<Vec<u8>>>,
    keys: u64,
    /// The number of checked strings without and with a time to live.
    checked: [u32; 2],
    /// The server is not as this file assumes.
    surprise: Option<&'static str>,
}

/// The digest of all databases. Fails on a server that is not as this file assumes.
pub fn digest(child: &Child) -> Result<(Digest, Vec<Opaque>, Mixer), String> {
    let (ctx, mut opaque) = (child.ctx.pointer(), Vec::new());
    // SAFETY: the functions have these signatures in all supported servers.
    let mut scan = unsafe {
        Scan {
            xor: function::<AddBytes>(c"xorDigest")?,
            mix: function::<AddBytes>(c"mixDigest")?,
            mix_string: function::<AddString>(c"mixStringObjectDigest")?,
            mix_value: function::<AddValue>(c"xorObjectDigest")?,
            remove_expiry: function::<RemoveExpiry>(c"removeExpire")?,
            digest: [0; DIGEST_BYTES],
            opaque: BTreeMap::new(),
            keys: 0,
            checked: [0; 2],
            surprise: None,
        }
    };
    for database in (0..).take_while(|database| child.ctx.select_database(*database)) {
        // SAFETY: the context is alive, the digest has the server's length, and `scan` outlives the calls of `on_key`.
        unsafe {
            let keys = api!(RedisModule_DbSize)(ctx);
            if keys == 0 {
                continue;
            }
            (scan.mix)(scan.digest.as_mut_ptr(), database.to_be_bytes().as_ptr(), size_of_val(&database));
            scan.keys = 0;
            let cursor = api!(RedisModule_ScanCursorCreate)();
            while api!(RedisModule_Scan)(ctx, cursor, Some(on_key), (&raw mut scan).cast()) != 0 {}
            api!(RedisModule_ScanCursorDestroy)(cursor);
            if let Some(surprise) =
                scan.surprise.or((scan.keys != keys).then_some("a scan missed or repeated keys"))
            {
                return Err(surprise.into());
            }
        }
        for ((kind, _), keys) in std::mem::take(&mut scan.opaque) {
            opaque.push(Opaque { database, keys, is_withheld: is_withheld(kind) });
        }
    }
    Ok((scan.digest, opaque, Mixer(scan.mix)))
}

/// Whether values of this type must not be passed to the server's digest function. That applies to all types after
/// streams, the last type of Redis 7.
fn is_withheld(kind: isize) -> bool {
    !(raw::REDISMODULE_KEYTYPE_STRING..=raw::REDISMODULE_KEYTYPE_STREAM).contains(&kind)
}

/// # Safety
/// `RedisModule_Scan` calls this. `scan` points to a [`Scan`] that nothing else uses meanwhile.
unsafe extern "C" fn on_key(ctx: Context, name: Text, key: *mut raw::RedisModuleKey, scan: *mut c_void) {
    let scan = &mut *scan.cast::<Scan>();
    let Some(open) = key.cast::<OpenKey>().as_ref().filter(|open| open.ctx == ctx && open.name == name)
    else {
        scan.surprise = Some("an open key has another layout");
        return;
    };
    let mut of_name = [0; DIGEST_BYTES];
    (scan.mix_string)(of_name.as_mut_ptr(), name);
    let mix_value = scan.mix_value;
    let by_server = || {
        let mut digest = of_name;
        mix_value(open.database, name, digest.as_mut_ptr(), open.value);
        digest
    };
    let kind = api!(RedisModule_KeyType)(key) as isize;
    let expires = api!(RedisModule_GetAbsExpire)(key) != i64::from(raw::REDISMODULE_NO_EXPIRE);
    let is_string = kind == raw::REDISMODULE_KEYTYPE_STRING;
    let digest = if is_string && api!(RedisModule_ValueLength)(key) <= SHORT_BYTES {
        let digest = scan.with_string(of_name, open.value, expires);
        let checked = &mut scan.checked[usize::from(expires)];
        if *checked < CHECKED_STRINGS {
            *checked += 1;
            if digest != by_server() {
                scan.surprise = Some("a string has another digest");
            }
        }
        digest
    } else if is_withheld(kind) {
        without_value(scan.mix, scan.xor, of_name, expires)
    } else {
        by_server()
    };
    if (kind == raw::REDISMODULE_KEYTYPE_MODULE || is_withheld(kind))
        && digest == without_value(scan.mix, scan.xor, of_name, expires)
    {
        let keys = scan.opaque.entry((kind, api!(RedisModule_ModuleTypeGetType)(key).addr())).or_default();
        keys.push(Str::at(name).bytes().to_vec());
        if expires {
            (scan.remove_expiry)(open.database, name); // this changes the table of times, not the one that is scanned
        }
    }
    (scan.xor)(scan.digest.as_mut_ptr(), digest.as_ptr(), DIGEST_BYTES);
    scan.keys += 1;
}

/// Adds to `digest` what the server adds for a value of a module that it cannot read.
pub(super) fn without_value(mix: AddBytes, xor: AddBytes, mut digest: Digest, expires: bool) -> Digest {
    Mixer(mix).mix(&mut digest, &MODULE_TYPE);
    if expires {
        Mixer(xor).mix(&mut digest, EXPIRES);
    }
    digest
}

impl Scan {
    /// Adds a string value to `digest`, without writing to the value.
    ///
    /// # Safety
    /// `value` is a string of the dataset, in any encoding.
    unsafe fn with_string(&self, mut digest: Digest, value: Text, expires: bool) -> Digest {
        let copy = api!(RedisModule_CreateStringFromString)(std::ptr::null_mut(), value);
        (self.mix)(digest.as_mut_ptr(), STRING_TYPE.as_ptr(), STRING_TYPE.len());
        (self.mix_string)(digest.as_mut_ptr(), copy);
        api!(RedisModule_FreeString)(std::ptr::null_mut(), copy);
        if expires {
            (self.xor)(digest.as_mut_ptr(), EXPIRES.as_ptr(), EXPIRES.len());
        }
        digest
    }
}
