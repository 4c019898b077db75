//! Hides chosen keyspace notifications from clients, or sends clients different notifications. Other modules still get
//! the server's original events.
//!
//! `notifyKeyspaceEvent` calls the modules first, and looks at `notify-keyspace-events` only then. So the callback
//! takes the class of a hidden event out of that variable. The next event or command puts the class back. This covers
//! every source of events: commands, the feed, expiry and eviction.

mod lent_client;

use super::symbol;
use crate::redis::sys::api::{Ctx, Locked, OK, OwnedStr, Str, api};
use crate::redis::sys::callbacks::filter;
use redis_module::raw::{self, RedisModuleCtx, RedisModuleString};
use redisraft_model::records::implicit_deletions;
use redisraft_model::records::notifications::Classes;
use std::cell::{Cell, OnceCell, RefCell};
use std::ffi::{CStr, c_char, c_int, c_void};

const SETTING: &str = "notify-keyspace-events";
/// All classes of events, including those of newer servers. The keys of a load are never announced to clients.
const CLASSES: c_int = (ALTERED - 1) & !(raw::REDISMODULE_NOTIFY_LOADED as c_int);
/// A bit that no server uses. It tells the altered value from one that `CONFIG SET` has written since.
const ALTERED: c_int = 1 << 29;
/// The letters `K` and `E`, in the order of [`implicit_deletions::messages`].
const CHANNELS: [c_int; 2] =
    [raw::REDISMODULE_NOTIFY_KEYSPACE as c_int, raw::REDISMODULE_NOTIFY_KEYEVENT as c_int];
/// Asks `dladdr1` for the entry of the symbol table.
const RTLD_DL_SYMENT: c_int = 1;

pub struct Notification<'n> {
    pub database: i32,
    /// Such as `set` or `expired`.
    pub event: &'n [u8],
    pub key: &'n [u8],
}

type Rule = Box<dyn Fn(&Ctx, &Notification) -> bool>;
type Observer = Box<dyn Fn(&Notification)>;
type Recorder = Box<dyn Fn(Classes, &Notification)>;

struct Screen {
    /// `server.notify_keyspace_events`.
    flags: *mut c_int,
    /// The value of the setting, while `flags` is altered.
    configured: Cell<Option<c_int>>,
    rules: RefCell<Vec<Rule>>,
    /// True while [`Screen::hides`] runs the rules.
    is_in_rule: Cell<bool>,
    recorder: RefCell<Option<Recorder>>,
    /// The server calls [`on_event`].
    is_subscribed: Cell<bool>,
    observer: OnceCell<Observer>,
    /// The classes that it is called for.
    observed: Cell<c_int>,
}

static SCREEN: Locked<Screen> = Locked::new();

/// Finds the variable at load: it is the only number in `server` that follows two changes of the setting.
pub fn find(ctx: &Ctx) -> Result<(), String> {
    let (configured, mut places) = (flags(), numbers_of_server()?);
    for probe in ["g$z", "lhe"] {
        ctx.call(&["CONFIG", "SET", SETTING, probe])?;
        // SAFETY: each place is within `server`.
        places.retain(|place| unsafe { place.read_volatile() } == flags());
    }
    let [flags] = places[..] else {
        return Err(format!(
            "cannot find {SETTING} in this server's memory: use a server that docs/compatibility.md lists"
        ));
    };
    // SAFETY: this is the variable, which only the main thread uses. The text of `CONFIG GET` may lack some of its bits.
    unsafe { flags.write(configured) };
    SCREEN.get_or_init(|| Screen {
        flags,
        configured: Cell::new(None),
        rules: RefCell::default(),
        is_in_rule: Cell::new(false),
        recorder: RefCell::default(),
        is_subscribed: Cell::new(false),
        observer: OnceCell::new(),
        observed: Cell::new(0),
    });
    lent_client::find(ctx)
}

pub(super) fn numbers_of_server() -> Result<Vec<*mut c_int>, String> {
    let (server, mut entry) = (symbol(c"server")?, std::ptr::null_mut::<c_void>());
    // SAFETY: the loader fills both results, and the entry lives as long as the program.
    let bytes = unsafe {
        let is_found = libc::dladdr1(server, &mut std::mem::zeroed(), &mut entry, RTLD_DL_SYMENT) != 0;
        entry.cast::<libc::Elf64_Sym>().as_ref().filter(|_| is_found).map_or(0, |it| it.st_size as usize)
    };
    Ok((0..bytes / size_of::<c_int>()).map(|at| server.cast::<c_int>().wrapping_add(at)).collect())
}

fn flags() -> c_int {
    // SAFETY: plain call.
    unsafe { api!(RedisModule_GetNotifyKeyspaceEvents)() }
}

fn screen() -> &'static Screen {
    SCREEN.get().expect("found at load")
}

/// Whether `notify-keyspace-events` names any class, or events are recorded for gateways.
pub fn are_on() -> bool {
    screen().setting() != 0 || screen().recorder.borrow().is_some()
}

/// The classes that must be recorded for subscribers with this server's `notify-keyspace-events`.
pub fn classes() -> Classes {
    Classes::of_setting(screen().setting() as u32)
}

/// Until [`end_recording`], `recorder` sees each event that is not hidden, whatever `notify-keyspace-events` says.
/// `recorder` must not call the server. Each write pays for a callback until the process ends.
pub fn begin_recording(recorder: impl Fn(Classes, &Notification) + 'static) {
    screen().subscribe();
    screen().recorder.replace(Some(Box::new(recorder)));
}

pub fn end_recording() {
    screen().recorder.take();
}

/// From now on `is_hidden` sees each event, whatever `notify-keyspace-events` says. It must not write. Each write pays for
/// a callback until the process ends, so call this once, and only when there is something to hide.
pub fn hide(is_hidden: impl Fn(&Ctx, &Notification) -> bool + 'static) {
    let (ctx, mut rules) = (Ctx::lasting(), screen().rules.borrow_mut());
    if rules.is_empty() {
        screen().subscribe();
        filter::register(ctx, true, |_| screen().restore()).expect("a server takes any number of filters");
    }
    rules.push(Box::new(is_hidden));
}

/// Whether a rule of [`hide`] keeps this event from clients.
pub fn is_hidden(notification: &Notification) -> bool {
    screen().hides(notification)
}

/// From now on the observer of the first call sees the events of these classes too, whatever `notify-keyspace-events` says. It must
/// not write.
pub fn observe(classes: &str, observer: impl Fn(&Notification) + 'static) {
    let (ctx, screen) = (Ctx::lasting(), screen());
    let further = classes.chars().map(class_of).fold(0, |all, class| all | class) & !screen.observed.get();
    if further == 0 {
        return;
    }
    screen.observed.set(screen.observed.get() | further);
    lent_client::wrap_commands();
    screen.observer.get_or_init(|| Box::new(observer));
    // SAFETY: the callback is a function of this module, which is never unloaded.
    let result =
        unsafe { api!(RedisModule_SubscribeToKeyspaceEvents)(ctx.pointer(), further, Some(on_observed)) };
    assert_eq!(result, OK, "a subscription cannot fail");
}

/// Keeps all events of `work` from the channels of clients.
pub fn unheard<T>(work: impl FnOnce() -> T) -> T {
    let screen = screen();
    screen.restore();
    let configured = flags();
    // SAFETY: the variable of `find`, under the server's lock.
    let write = |value| unsafe { screen.flags.write(value) };
    write(configured & !(CHANNELS[0] | CHANNELS[1]));
    let result = work();
    screen.configured.take();
    write(configured);
    result
}

/// Announces an event to clients, unless it is hidden. Other modules do not get it: on a follower they must not act on it.
pub fn tell_clients(class: char, notification: &Notification) {
    tell_clients_of(Classes(class_of(class) as u32), notification);
}

/// As [`tell_clients`], for any class.
pub fn tell_clients_of(class: Classes, notification: &Notification) {
    let (screen, ctx) = (screen(), Ctx::lasting());
    let is_hidden = screen.hides(notification);
    screen.restore();
    let (&Notification { database, event, key }, configured) = (notification, flags());
    if !is_hidden && configured & class.0 as c_int != 0 {
        let messages = implicit_deletions::messages(database as u64, event, key).into_iter().zip(CHANNELS);
        messages
            .filter(|(_, letter)| configured & letter != 0)
            .for_each(|((channel, message), _)| ctx.publish(channel, message));
    }
}

/// The bit for a letter of `notify-keyspace-events`.
fn class_of(letter: char) -> c_int {
    (match letter {
        'g' => raw::REDISMODULE_NOTIFY_GENERIC,
        's' => raw::REDISMODULE_NOTIFY_SET,
        'h' => raw::REDISMODULE_NOTIFY_HASH,
        'x' => raw::REDISMODULE_NOTIFY_EXPIRED,
        'e' => raw::REDISMODULE_NOTIFY_EVICTED,
        _ => unreachable!("the module knows no event of class {letter}"),
    }) as c_int
}

/// Announces an event as the server would, in the selected database. `class` is its letter in `notify-keyspace-events`.
pub fn announce(ctx: &Ctx, class: char, event: &CStr, key: &[u8]) {
    let key = OwnedStr::new(key);
    // SAFETY: the server copies the name of the event, and takes a reference of its own to the key.
    unsafe {
        api!(RedisModule_NotifyKeyspaceEvent)(ctx.pointer(), class_of(class), event.as_ptr(), key.pointer())
    };
}

impl Screen {
    fn setting(&self) -> c_int {
        self.configured.get().filter(|_| flags() & ALTERED != 0).unwrap_or_else(flags)
    }

    fn subscribe(&self) {
        let ctx = Ctx::lasting();
        lent_client::wrap_commands();
        if !self.is_subscribed.replace(true) {
            // SAFETY: the callback is a function of this module, which is never unloaded.
            let result = unsafe {
                api!(RedisModule_SubscribeToKeyspaceEvents)(ctx.pointer(), CLASSES, Some(on_event))
            };
            assert_eq!(result, OK, "a subscription cannot fail");
        }
    }

    /// Each rule sees the event, as it may keep a record.
    ///
    /// A rule may look up a key, and Redis 7.0 announces the miss of such a lookup as a further event. That event is
    /// hidden without asking the rules, so no rule is called while it is running.
    fn hides(&self, notification: &Notification) -> bool {
        if self.is_in_rule.replace(true) {
            return true;
        }
        let rules = self.rules.borrow();
        let is_hidden = rules.iter().fold(false, |so_far, rule| rule(Ctx::lasting(), notification) | so_far);
        self.is_in_rule.set(false);
        is_hidden
    }

    fn restore(&self) {
        if let Some(configured) = self.configured.take().filter(|_| flags() & ALTERED != 0) {
            // SAFETY: the variable of `find`, under the server's lock.
            unsafe { self.flags.write(configured) };
        }
    }

    fn leave_out(&self, class: c_int) {
        let configured = flags();
        if configured & class != 0 {
            self.configured.set(Some(configured));
            // SAFETY: the variable of `find`, under the server's lock.
            unsafe { self.flags.write(configured & !class | ALTERED) };
        }
    }
}

/// # Safety
/// The server calls this for a keyspace event, while it holds its global lock.
unsafe extern "C" fn on_event(
    ctx: *mut RedisModuleCtx,
    class: c_int,
    event: *const c_char,
    key: *mut RedisModuleString,
) -> c_int {
    let (notification, screen) = (notification(ctx, event, key), screen());
    let is_hidden = screen.hides(&notification);
    screen.restore();
    if is_hidden {
        screen.leave_out(class);
    } else if let Some(recorder) = &*screen.recorder.borrow() {
        recorder(Classes(class as u32), &notification);
    }
    OK
}

/// # Safety
/// The server calls this for a keyspace event, while it holds its global lock.
unsafe extern "C" fn on_observed(
    ctx: *mut RedisModuleCtx,
    _: c_int,
    event: *const c_char,
    key: *mut RedisModuleString,
) -> c_int {
    let notification = notification(ctx, event, key);
    screen().observer.get().expect("set before the subscription")(&notification);
    OK
}

/// Enters a callback with these arguments.
///
/// # Safety
/// These are the arguments of the running callback for a keyspace event, and `'n` ends with it.
unsafe fn notification<'n>(
    ctx: *mut RedisModuleCtx,
    event: *const c_char,
    key: *mut RedisModuleString,
) -> Notification<'n> {
    let (ctx, event, key) = (Ctx::enter(ctx), CStr::from_ptr(event).to_bytes(), Str::at(key).bytes());
    Notification { database: lent_client::database_of_event(ctx, Ctx::lasting()), event, key }
}
