//! Computes the value of `DEBUG DIGEST` in a forked child without copying the dataset.
//!
//! The server's own command takes a reference to each string value. That writes to the value's page, which the kernel
//! then copies: most of a dataset of short strings. Here the keys are scanned, a string is hashed in place, and every other
//! value goes to the server's function, which only reads it. The result is the server's digest bit for bit, so it can be
//! compared with that of a node of any release.
//!
//! That digest leaves out the values of a module that has no function for it. Their keys are returned as [`Opaque`].
//!
//! So are arrays, and types that a later server adds: the server's function may take for ever even on a small value.
//! The result is then no longer the server's digest.

use super::function;
use super::values::{Handle, with_bytes};
use crate::redis::sys::api::{Ctx, OwnedStr, Str, api, fork::Child};
use redis_module::raw;
use redisraft_model::dataset::digest::{DIGEST_BYTES, Digest, mix, xor};
use std::collections::BTreeMap;
use std::ffi::{c_int, c_void};

type Context = *mut raw::RedisModuleCtx;
type Text = *mut raw::RedisModuleString;

/// How many strings with a time to live, and how many without one, the server's function also hashes as a check.
const CHECKED_STRINGS: u32 = 16;
/// The server's number for the type of strings, in network byte order.
const STRING_TYPE: [u8; 4] = [0; 4];
/// The same for the types of modules.
const MODULE_TYPE: [u8; 4] = [0, 0, 0, 5];
const EXPIRES: &[u8] = b"!!expire!!";

pub(super) type AddValue =
    unsafe extern "C" fn(database: *mut c_void, name: Text, digest: *mut u8, value: Text);

/// The keys of one type in one database whose values are not in the digest. In the child they no longer expire, so that
/// commands can read them whatever the time.
pub struct Opaque {
    pub database: i32,
    pub keys: Vec<Vec<u8>>,
    /// The server's own digest would have included these values.
    pub is_withheld: bool,
}

struct Scan {
    mix_value: AddValue,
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
pub fn digest(child: &Child) -> Result<(Digest, Vec<Opaque>), String> {
    let (ctx, mut opaque) = (child.ctx.pointer(), Vec::new());
    // SAFETY: the function has this signature in all supported servers.
    let mut scan = unsafe {
        Scan {
            mix_value: function::<AddValue>(c"xorObjectDigest")?,
            digest: [0; DIGEST_BYTES],
            opaque: BTreeMap::new(),
            keys: 0,
            checked: [0; 2],
            surprise: None,
        }
    };
    for database in (0..).take_while(|database| child.ctx.select_database(*database)) {
        // SAFETY: the context is alive, and `scan` outlives the calls of `on_key`.
        unsafe {
            let keys = api!(RedisModule_DbSize)(ctx);
            if keys == 0 {
                continue;
            }
            mix(&mut scan.digest, &database.to_be_bytes());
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
    Ok((scan.digest, opaque))
}

/// Whether values of this type must not be passed to the server's digest function. That applies to all types after
/// streams, the last type of Redis 7. Redis and Valkey give their later types the same numbers.
fn is_withheld(kind: isize) -> bool {
    !(raw::REDISMODULE_KEYTYPE_STRING..=raw::REDISMODULE_KEYTYPE_STREAM).contains(&kind)
}

/// # Safety
/// `RedisModule_Scan` calls this. `scan` points to a [`Scan`] that nothing else uses meanwhile.
unsafe extern "C" fn on_key(ctx: Context, name: Text, key: *mut raw::RedisModuleKey, scan: *mut c_void) {
    let scan = &mut *scan.cast::<Scan>();
    let Some(open) =
        key.cast::<Handle>().as_ref().copied().filter(|open| open.ctx == ctx && open.name == name)
    else {
        scan.surprise = Some("an open key has another layout");
        return;
    };
    let mut of_name = [0; DIGEST_BYTES];
    mix(&mut of_name, Str::at(name).bytes());
    let mix_value = scan.mix_value;
    let by_server = || {
        let mut digest = of_name;
        mix_value(open.database, name, digest.as_mut_ptr(), open.value);
        digest
    };
    let kind = api!(RedisModule_KeyType)(key) as isize;
    let expires = api!(RedisModule_GetAbsExpire)(key) != i64::from(raw::REDISMODULE_NO_EXPIRE);
    let digest = if kind == raw::REDISMODULE_KEYTYPE_STRING {
        let digest = with_bytes(open.value, |bytes| with_parts(of_name, &[&STRING_TYPE, bytes], expires));
        let checked = &mut scan.checked[usize::from(expires)];
        if *checked < CHECKED_STRINGS {
            *checked += 1;
            if digest != by_server() {
                scan.surprise = Some("a string has another digest");
            }
        }
        digest
    } else if is_withheld(kind) {
        without_value(of_name, expires)
    } else {
        by_server()
    };
    if (kind == raw::REDISMODULE_KEYTYPE_MODULE || is_withheld(kind))
        && digest == without_value(of_name, expires)
    {
        let keys = scan.opaque.entry((kind, api!(RedisModule_ModuleTypeGetType)(key).addr())).or_default();
        keys.push(Str::at(name).bytes().to_vec());
        if expires {
            // This changes the table of times, not the one that is scanned.
            (*key.cast::<Handle>()).mode |= raw::REDISMODULE_WRITE as c_int;
            api!(RedisModule_SetAbsExpire)(key, raw::REDISMODULE_NO_EXPIRE.into());
            (*key.cast::<Handle>()).mode = open.mode;
        }
    }
    xor(&mut scan.digest, &digest);
    scan.keys += 1;
}

/// The server's digest of one value in the selected database. It reads the whole value, so use it only for small ones.
pub fn digest_of(ctx: &Ctx, key: &[u8]) -> Option<Digest> {
    let (name, mut digest) = (OwnedStr::new(key), [0; DIGEST_BYTES]);
    // SAFETY: the function has this signature, and `digest` has checked the layout of a handle, which is closed.
    unsafe {
        let mix_value = function::<AddValue>(c"xorObjectDigest").ok()?;
        let key = api!(RedisModule_OpenKey)(ctx.pointer(), name.pointer(), raw::REDISMODULE_READ as c_int);
        let open = key.cast::<Handle>().as_ref()?;
        mix_value(open.database, open.name, digest.as_mut_ptr(), open.value);
        api!(RedisModule_CloseKey)(key.cast());
    }
    Some(digest)
}

/// Adds to `digest` what the server adds for a value of a module that it cannot read.
pub(super) fn without_value(digest: Digest, expires: bool) -> Digest {
    with_parts(digest, &[&MODULE_TYPE], expires)
}

fn with_parts(mut digest: Digest, parts: &[&[u8]], expires: bool) -> Digest {
    parts.iter().for_each(|part| mix(&mut digest, part));
    if expires {
        xor(&mut digest, EXPIRES);
    }
    digest
}
