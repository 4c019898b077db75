//! ACL users, and the user of a client.

use super::{Ctx, Locked, OK, OwnedStr, Str, database_of, lock};
use nix::errno::Errno;
use redis_module::raw::{self, RedisModuleCtx, RedisModuleString, RedisModuleUser};
use std::cell::RefCell;
use std::ffi::{CStr, c_int, c_void};
use std::ptr::{NonNull, null_mut};
use std::sync::OnceLock;

/// A user of the server's ACL. It is looked up for each question, because `ACL DELUSER` may have freed it. It then has no rights.
pub struct User(OwnedStr);

/// The arguments are `user, argv, argc, database, reason`.
type CheckInDatabase = unsafe extern "C" fn(
    *mut RedisModuleUser,
    *mut *mut RedisModuleString,
    c_int,
    c_int,
    *mut c_void,
) -> c_int;

/// Finds the ACL check of Valkey 9.1, which can restrict users to databases. The older check denies every command of
/// such a user.
fn check_in_database() -> Option<CheckInDatabase> {
    static FOUND: OnceLock<Option<CheckInDatabase>> = OnceLock::new();
    *FOUND.get_or_init(|| {
        let mut found: Option<CheckInDatabase> = None;
        // SAFETY: the server writes a function of this signature there, or nothing if it has none.
        unsafe {
            api!(RedisModule_GetApi)(c"RedisModule_ACLCheckPermissions".as_ptr(), (&raw mut found).cast())
        };
        found
    })
}

/// Whether the server can restrict users to databases.
pub fn has_database_rights() -> bool {
    check_in_database().is_some()
}

/// The context that has borrowed a user, and the name of that user.
type Lent = (*mut RedisModuleCtx, Vec<u8>);

static LENT: Locked<RefCell<Option<Lent>>> = Locked::new();

impl User {
    /// Returns `None` if the server's ACL has no user of this name.
    pub fn named(name: OwnedStr) -> Option<User> {
        Some(User(name)).filter(|user| user.with(|_| ()).is_some())
    }

    fn with<T>(&self, work: impl FnOnce(*mut RedisModuleUser) -> T) -> Option<T> {
        // SAFETY: the handle is freed once; the server's own user stays.
        unsafe {
            let user = NonNull::new(api!(RedisModule_GetModuleUserFromUserName)(self.0.pointer()))?.as_ptr();
            let result = work(user);
            api!(RedisModule_FreeModuleUser)(user);
            Some(result)
        }
    }

    /// Fails with `EACCES` if the user lacks a right, and with another code if the command or database does not exist.
    pub fn check(&self, database: impl FnOnce() -> i32, command: &[&Str]) -> Result<(), Errno> {
        // The server's check would look for keys beyond the last word.
        if !Ctx::lasting().has_arity(command) {
            return Err(Errno::EINVAL);
        }
        let (argv, argc) = Str::vector(command);
        // SAFETY: the user is alive; the reason is not asked for.
        let check = |user| match unsafe {
            match check_in_database() {
                Some(check) => check(user, argv, argc, database(), null_mut()),
                None => api!(RedisModule_ACLCheckCommandPermissions)(user, argv, argc),
            }
        } {
            OK => Ok(()),
            _ => Err(Errno::last()),
        };
        self.with(check).unwrap_or(Err(Errno::EACCES))
    }

    pub fn may_run(&self, ctx: &Ctx, command: &[&Str]) -> bool {
        self.check(|| ctx.selected_database(), command).is_ok()
    }

    /// Whether the user may read and change the key.
    pub fn may_use(&self, key: &Str) -> bool {
        self.has_key(key, (raw::REDISMODULE_CMD_KEY_UPDATE | raw::REDISMODULE_CMD_KEY_ACCESS) as c_int)
    }

    /// Whether the user may ask whether the key exists.
    pub fn may_name(&self, key: &Str) -> bool {
        self.has_key(key, 0)
    }

    pub fn may_use_channel(&self, channel: &Str) -> bool {
        let flags = raw::REDISMODULE_CMD_CHANNEL_SUBSCRIBE as c_int;
        // SAFETY: the user is alive.
        self.with(|user| unsafe {
            api!(RedisModule_ACLCheckChannelPermissions)(user, channel.pointer(), flags)
        }) == Some(OK)
    }

    fn has_key(&self, key: &Str, flags: c_int) -> bool {
        // SAFETY: the user is alive.
        self.with(|user| unsafe { api!(RedisModule_ACLCheckKeyPermissions)(user, key.pointer(), flags) })
            == Some(OK)
    }

    /// Runs `work`, whose calls through `ctx` have this user's rights. Returns `None` if the user is gone.
    /// `work` must not delete the user.
    pub fn lend<T>(&self, ctx: &Ctx, work: impl FnOnce() -> T) -> Option<T> {
        // SAFETY: the context forgets the handle before that is freed.
        self.with(|user| unsafe {
            api!(RedisModule_SetContextUser)(ctx.pointer(), user);
            let lent = LENT.get_or_init(RefCell::default);
            let outer = lent.replace(Some((ctx.pointer(), self.0.bytes().to_vec())));
            let result = work();
            lent.replace(outer);
            api!(RedisModule_SetContextUser)(ctx.pointer(), std::ptr::null());
            result
        })
    }
}

/// The name of the user of a connected client.
pub fn name_of(client: u64) -> Option<OwnedStr> {
    // SAFETY: the name is ours to free, or null.
    unsafe { OwnedStr::own(api!(RedisModule_GetClientUserNameById)(Ctx::lasting().pointer(), client)) }
}

/// Whether the user of a connected client lacks a right to `command`. `selected` is the database of a queued `SELECT`.
pub fn is_denied_to(client: u64, selected: Option<i32>, command: &[&Str]) -> bool {
    let database = || selected.or_else(|| database_of(client)).unwrap_or_default();
    name_of(client)
        .and_then(User::named)
        .is_some_and(|user| user.check(database, command) == Err(Errno::EACCES))
}

impl Ctx {
    /// The name of the context's user. Returns `None` if there is none, as when another module calls on its own behalf.
    /// Such a context has all rights.
    pub fn user_name(&self) -> Option<OwnedStr> {
        if let Some((_, name)) =
            LENT.get().and_then(|lent| lent.borrow().clone()).filter(|(ctx, _)| *ctx == self.pointer())
        {
            return Some(OwnedStr::new(name));
        }
        // SAFETY: asking for the name of a missing user crashes the server, so a call probes first: with the flag `C` it
        // fails with `ENOTSUP` without a user. The user is checked before the command, which need not exist.
        unsafe {
            match api!(RedisModule_Call)(self.pointer(), c"".as_ptr(), c"C".as_ptr()) {
                reply if !reply.is_null() => api!(RedisModule_FreeCallReply)(reply),
                _ if Errno::last() == Errno::ENOTSUP => return None,
                _ => {}
            }
            OwnedStr::own(api!(RedisModule_GetCurrentUserName)(self.pointer()))
        }
    }

    /// Authenticates the calling client as `name`. Returns `false` if that user does not exist or is disabled. `changed`
    /// is called when the client next changes its user, or disconnects.
    pub fn become_user<F: FnOnce() + 'static>(&self, name: &[u8], changed: F) -> bool {
        /// # Safety
        /// The server calls this once, while it holds its global lock. `changed` comes from a `Box<F>`.
        unsafe extern "C" fn call_back<F: FnOnce()>(_: u64, changed: *mut c_void) {
            lock::enter();
            Box::from_raw(changed.cast::<F>())();
        }
        let changed = Box::into_raw(Box::new(changed));
        // SAFETY: the name is copied. The server calls back once, unless it refuses.
        unsafe {
            let authenticate = api!(RedisModule_AuthenticateClientWithACLUser);
            let result = authenticate(
                self.pointer(),
                name.as_ptr().cast(),
                name.len(),
                Some(call_back::<F>),
                changed.cast(),
                null_mut(),
            );
            if result != OK {
                drop(Box::from_raw(changed));
            }
            result == OK
        }
    }

    /// Acts like [`Ctx::become_user`] for a user that is `off`. The module API refuses such a user, so the user is
    /// turned on for the duration of this call.
    pub fn become_disabled_user(&self, name: &[u8]) -> bool {
        // SAFETY: the user is alive, and the rule is copied.
        let set =
            |user, rule: &CStr| unsafe { api!(RedisModule_SetModuleUserACL)(user, rule.as_ptr()) } == OK;
        let admitted = User(OwnedStr::new(name)).with(|user| {
            let is_admitted = set(user, c"on") && self.become_user(name, || {});
            assert!(set(user, c"off"), "every server has this rule");
            is_admitted
        });
        admitted == Some(true)
    }

    /// Disconnects the calling client, and makes it forget a user that is freed.
    pub fn deauthenticate(&self) {
        // SAFETY: the function accepts the id of a client that no longer exists.
        unsafe { api!(RedisModule_DeauthenticateAndCloseClient)(self.pointer(), self.client_id()) };
    }
}

/// A user that the server's ACL does not list. It is never freed.
pub struct ModuleUser(*mut RedisModuleUser);

impl ModuleUser {
    pub fn new(name: &CStr, rules: &[&CStr]) -> Result<ModuleUser, String> {
        lock::assert_held();
        // SAFETY: the strings are copied.
        unsafe {
            let user = api!(RedisModule_CreateModuleUser)(name.as_ptr());
            match rules.iter().find(|rule| api!(RedisModule_SetModuleUserACL)(user, rule.as_ptr()) != OK) {
                Some(rule) => Err(format!("the server refused the ACL rule {rule:?} for the user {name:?}")),
                None => Ok(ModuleUser(user)),
            }
        }
    }

    /// Authenticates the calling client as this user.
    pub fn admit(&self, ctx: &Ctx) -> bool {
        // SAFETY: the user is alive.
        unsafe {
            api!(RedisModule_AuthenticateClientWithUser)(ctx.pointer(), self.0, None, null_mut(), null_mut())
                == OK
        }
    }
}
