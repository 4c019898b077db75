//! The server's strings.

use super::lock;
use redis_module::raw::RedisModuleString;
use std::cell::UnsafeCell;
use std::ffi::{CStr, c_int};
use std::marker::PhantomData;
use std::ptr::{NonNull, null_mut};

/// A string of the server. A slice of references has the layout of an `argv`.
#[repr(C)]
pub struct Str(UnsafeCell<[u8; 0]>, PhantomData<*mut ()>);

impl Str {
    /// # Safety
    /// `pointer` is a string that is not encoded as a number, and lives for `'a`.
    pub(in crate::redis::sys) unsafe fn at<'a>(pointer: *mut RedisModuleString) -> &'a Str {
        &*pointer.cast()
    }

    /// Lends out a copy of the array: Valkey 8.1 overwrites an argument in it that is redacted. The string lives on.
    ///
    /// # Safety
    /// `argv` has `argc` such strings, or is null.
    pub(in crate::redis::sys) unsafe fn with_all<T>(
        argv: *mut *mut RedisModuleString,
        argc: c_int,
        work: impl FnOnce(&[&Str]) -> T,
    ) -> T {
        const FEW: usize = 16;
        let count = if argv.is_null() { 0 } else { argc as usize };
        let word = |position| Str::at(*argv.add(position));
        match count {
            1..=FEW => work(&std::array::from_fn::<_, FEW, _>(|at| word(at.min(count - 1)))[..count]),
            _ => work(&Vec::from_iter((0..count).map(word))),
        }
    }

    pub(in crate::redis::sys) fn pointer(&self) -> *mut RedisModuleString {
        self.0.get().cast()
    }

    /// The `argv` and `argc` for a function that only reads them.
    pub(in crate::redis::sys) fn vector(words: &[&Str]) -> (*mut *mut RedisModuleString, c_int) {
        (words.as_ptr().cast_mut().cast(), words.len() as c_int)
    }

    #[inline]
    fn with_zero(&self) -> &[u8] {
        let mut length = 0;
        // SAFETY: pointer and length describe the string's own buffer, which the server ends with a zero.
        unsafe {
            let start = api!(RedisModule_StringPtrLen)(self.pointer(), &mut length);
            std::slice::from_raw_parts(start.cast(), length + 1)
        }
    }

    #[inline]
    pub fn bytes(&self) -> &[u8] {
        let bytes = self.with_zero();
        &bytes[..bytes.len() - 1]
    }

    /// Returns `None` if there is a zero within.
    pub fn c_str(&self) -> Option<&CStr> {
        CStr::from_bytes_with_nul(self.with_zero()).ok()
    }

    /// With replacement characters for invalid UTF-8.
    pub fn lossy(&self) -> String {
        String::from_utf8_lossy(self.bytes()).into_owned()
    }

    /// Compares without regard to case.
    #[inline]
    pub fn is(&self, word: &str) -> bool {
        self.bytes().eq_ignore_ascii_case(word.as_bytes())
    }

    /// Whether both are one object of the server, and not merely equal.
    pub fn is_same_object(&self, other: &Str) -> bool {
        self.pointer() == other.pointer()
    }

    /// Returns a new reference to this object.
    pub fn retain(&self) -> OwnedStr {
        // SAFETY: the string is alive, and the new reference is ours to free.
        unsafe {
            api!(RedisModule_RetainString)(null_mut(), self.pointer());
            OwnedStr::own(self.pointer()).expect("a string has an address")
        }
    }

    pub fn parse<T: std::str::FromStr>(&self) -> Option<T> {
        std::str::from_utf8(self.bytes()).ok()?.parse().ok()
    }
}

/// A string that belongs to the module and not to a callback.
pub struct OwnedStr(NonNull<RedisModuleString>);

impl OwnedStr {
    pub fn new(content: impl AsRef<[u8]>) -> OwnedStr {
        lock::assert_thread();
        let content = content.as_ref();
        // SAFETY: the bytes are copied; a null context makes the string ours to free.
        unsafe {
            Self::own(api!(RedisModule_CreateString)(null_mut(), content.as_ptr().cast(), content.len()))
        }
        .expect("the server ends if it has no memory")
    }

    /// Runs `work` with copies of `words`.
    pub fn with<T>(words: &[impl AsRef<[u8]>], work: impl FnOnce(&[&Str]) -> T) -> T {
        work(&Self::borrow_all(&words.iter().map(OwnedStr::new).collect::<Vec<_>>()))
    }

    pub fn borrow_all(words: &[OwnedStr]) -> Vec<&Str> {
        words.iter().map(|word| &**word).collect()
    }

    /// # Safety
    /// `pointer` is null, or a string as for [`Str::at`] that the caller must free.
    pub(in crate::redis::sys) unsafe fn own(pointer: *mut RedisModuleString) -> Option<OwnedStr> {
        NonNull::new(pointer).map(OwnedStr)
    }

    /// Returns a new reference to the string, which the receiver must free.
    pub(in crate::redis::sys) fn share(&self) -> *mut RedisModuleString {
        // SAFETY: the string is alive.
        unsafe { api!(RedisModule_RetainString)(null_mut(), self.pointer()) };
        self.pointer()
    }
}

impl std::ops::Deref for OwnedStr {
    type Target = Str;

    fn deref(&self) -> &Str {
        // SAFETY: the server changes no string to which the module has a reference.
        unsafe { Str::at(self.0.as_ptr()) }
    }
}

impl Drop for OwnedStr {
    fn drop(&mut self) {
        // SAFETY: this reference is ours.
        unsafe { api!(RedisModule_FreeString)(null_mut(), self.pointer()) };
    }
}
