//! Puts the gate between OpenSSL and the socket of a TLS connection.
//!
//! OpenSSL writes through a `BIO`. The server gives it one for the socket, and the module replaces that with its own.
//! The gate thus keeps records that are encrypted already, and sending them later needs neither the session nor its thread.

use super::Offer;
use super::layout::Connection;
use crate::redis::sys::internals::symbols::file_of;
use crate::redis::sys::probes;
use nix::errno::Errno;
use std::borrow::Cow;
use std::ffi::{CStr, c_char, c_int, c_long, c_void};
use std::io::Read;
use std::os::fd::AsRawFd;
use std::sync::OnceLock;

type Pointer = *mut c_void;
type Write = unsafe extern "C" fn(Pointer, *const u8, c_int) -> c_int;
type Control = unsafe extern "C" fn(Pointer, c_int, c_long, Pointer) -> c_long;

/// A number that OpenSSL does not use, with `BIO_TYPE_SOURCE_SINK`.
const TYPE: c_int = 0xfd | 0x0400;
/// `BIO_FLAGS_WRITE | BIO_FLAGS_SHOULD_RETRY`.
const RETRY_WRITE: c_int = 0x02 | 0x08;
/// `BIO_CTRL_FLUSH`.
const FLUSH: c_int = 11;
/// The most plain text in one record.
const RECORD_BYTES: usize = 16 << 10;
/// The words of a TLS connection that may have its `SSL`. In every known server it is the first of these, and follows a
/// word of flags.
const SSL_WORDS: [usize; 3] = [1, 2, 3];

/// Functions of the server's OpenSSL, 1.1.0 or newer, and the `BIO_METHOD` of the module.
struct OpenSsl {
    /// The word of a connection that has its `SSL`.
    ssl_word: usize,
    has_known_flags: bool,
    method: usize,
    get_wbio: unsafe extern "C" fn(Pointer) -> Pointer,
    set_wbio: unsafe extern "C" fn(Pointer, Pointer),
    new: unsafe extern "C" fn(usize) -> Pointer,
    method_type: unsafe extern "C" fn(Pointer) -> c_int,
    set_init: unsafe extern "C" fn(Pointer, c_int),
    set_data: unsafe extern "C" fn(Pointer, usize),
    get_data: unsafe extern "C" fn(Pointer) -> usize,
    set_flags: unsafe extern "C" fn(Pointer, c_int),
    clear_flags: unsafe extern "C" fn(Pointer, c_int),
}

static OPENSSL: OnceLock<OpenSsl> = OnceLock::new();

/// # Safety
/// `F` is the type of the function of this name. `library` comes from `dlopen`, or is `RTLD_DEFAULT`.
unsafe fn function<F: Copy>(library: Pointer, name: &CStr) -> Result<F, String> {
    let found = libc::dlsym(library, name.as_ptr());
    match found.is_null() {
        true => {
            Err(format!("the server does not export {name:?}: use a build that links OpenSSL dynamically"))
        }
        false => Ok(std::mem::transmute_copy(&found)),
    }
}

/// Whether `pointer`, which may be any number, leads to a structure of the library that has `function`. An `SSL` has the
/// address of its method among its first words, and all methods are static variables of OpenSSL.
fn is_ssl(pointer: Pointer, function: usize) -> Result<bool, String> {
    let (mut reader, writer) = std::io::pipe().map_err(|error| {
        format!("cannot make a pipe to examine a TLS connection: {error}. Check the limit of open files")
    })?;
    let mut words = [[0; size_of::<usize>()]; 4];
    let bytes = words.as_flattened_mut();
    // SAFETY: the kernel does the reading, and fails where the process would crash.
    let copied = unsafe { libc::syscall(libc::SYS_write, writer.as_raw_fd(), pointer, bytes.len()) };
    let is_readable = copied == bytes.len() as c_long && reader.read_exact(bytes).is_ok();
    let is_of_library =
        |word| file_of(usize::from_ne_bytes(word)).is_some_and(|it| Some(it) == file_of(function));
    Ok(is_readable && words.into_iter().any(is_of_library))
}

/// # Safety
/// As for [`prepare`]. `library` has OpenSSL's functions.
unsafe fn find_ssl_word(connection: &Connection, library: Pointer) -> Result<usize, String> {
    let get_fd: unsafe extern "C" fn(Pointer) -> c_int = function(library, c"SSL_get_fd")?;
    for word in SSL_WORDS {
        let found = connection.tls_word(word);
        if is_ssl(found, get_fd as usize)? && get_fd(found) == connection.fd() {
            return Ok(word);
        }
    }
    Err("the TLS connections of this server differ from those that the module knows".into())
}

/// Whether the flags of a TLS connection are in their usual place. They cannot be verified, so they are trusted only if
/// the `SSL` has not moved.
pub fn has_known_flags() -> bool {
    openssl().has_known_flags
}

/// Finds OpenSSL, and the `SSL` in a TLS connection.
///
/// # Safety
/// This is a TLS connection. The library that has its table is never unloaded.
pub unsafe fn prepare(connection: &Connection) -> Result<(), String> {
    let mut object: libc::Dl_info = std::mem::zeroed();
    let is_found = libc::dladdr(connection.table().0 as Pointer, &mut object) != 0;
    // The server's own program cannot be opened, which gives null, the same as `RTLD_DEFAULT`.
    let library = if is_found {
        libc::dlopen(object.dli_fname, libc::RTLD_LAZY | libc::RTLD_NOLOAD)
    } else {
        libc::RTLD_DEFAULT
    };
    let new_method: unsafe extern "C" fn(c_int, *const c_char) -> usize = function(library, c"BIO_meth_new")?;
    let set_write: unsafe extern "C" fn(usize, Write) -> c_int = function(library, c"BIO_meth_set_write")?;
    let set_control: unsafe extern "C" fn(usize, Control) -> c_int = function(library, c"BIO_meth_set_ctrl")?;
    let ssl_word = find_ssl_word(connection, library)?;
    let find_flags = || match ssl_word == SSL_WORDS[0] {
        true => Ok(()),
        false => Err("its connections differ from those that the module knows".into()),
    };
    let loss = "a TLS client whose replies are held may keep the server busy";
    let found = OpenSsl {
        ssl_word,
        has_known_flags: probes::probe("tls_flags", loss, find_flags).is_some(),
        get_wbio: function(library, c"SSL_get_wbio")?,
        set_wbio: function(library, c"SSL_set0_wbio")?,
        new: function(library, c"BIO_new")?,
        method_type: function(library, c"BIO_method_type")?,
        set_init: function(library, c"BIO_set_init")?,
        set_data: function(library, c"BIO_set_data")?,
        get_data: function(library, c"BIO_get_data")?,
        set_flags: function(library, c"BIO_set_flags")?,
        clear_flags: function(library, c"BIO_clear_flags")?,
        method: new_method(TYPE, c"raft".as_ptr()),
    };
    if found.method == 0 || set_write(found.method, write) != 1 || set_control(found.method, control) != 1 {
        return Err("OpenSSL has refused the module's BIO".into());
    }
    OPENSSL.get_or_init(|| found);
    Ok(())
}

fn openssl() -> &'static OpenSsl {
    super::saved(&OPENSSL)
}

/// Makes the connection write through the gate. Returns `false` if there is no memory for that. The session is null once
/// it is shut down, and otherwise takes over the BIO.
///
/// # Safety
/// This is a TLS connection, and no other thread uses it.
pub unsafe fn pass_through_gate(connection: &Connection) -> bool {
    let openssl = openssl();
    let ssl = connection.tls_word(openssl.ssl_word);
    if ssl.is_null() || (openssl.method_type)((openssl.get_wbio)(ssl)) == TYPE {
        return true;
    }
    let bio = (openssl.new)(openssl.method);
    if !bio.is_null() {
        (openssl.set_data)(bio, connection.fd() as usize);
        (openssl.set_init)(bio, 1);
        (openssl.set_wbio)(ssl, bio);
    }
    !bio.is_null()
}

/// The part of `vector` that the server may encrypt now: its first piece if that fills a record, or else one record.
///
/// After a write that would block, OpenSSL must be offered at least the same bytes again. The server joins a short vector, but
/// writes a long one piece by piece, so a vector that has grown meanwhile breaks that rule. Redis then closes the connection.
/// Valkey from 8.1 to 9.1.1 joins the long vector on its stack instead, and crashes. This part never shrinks as a vector grows.
pub fn first_record(vector: &[libc::iovec]) -> Cow<'_, [libc::iovec]> {
    if vector.first().is_some_and(|first| first.iov_len >= RECORD_BYTES) {
        return vector[..1].into();
    }
    let mut room = RECORD_BYTES;
    let fit = |piece: &libc::iovec| {
        let iov_len = (room > 0).then(|| piece.iov_len.min(room))?;
        room -= iov_len;
        Some(libc::iovec { iov_len, ..*piece })
    };
    vector.iter().map_while(fit).collect()
}

/// # Safety
/// OpenSSL calls this for a BIO of [`pass_through_gate`]. `length` bytes are readable.
unsafe extern "C" fn write(bio: Pointer, bytes: *const u8, length: c_int) -> c_int {
    let (openssl, piece) = (openssl(), std::slice::from_raw_parts(bytes, length as usize));
    let fd = (openssl.get_data)(bio) as c_int;
    (openssl.clear_flags)(bio, RETRY_WRITE);
    let written = match super::with_gate(|gate| super::offer(gate, fd, [piece].into_iter(), false)) {
        Offer::Taken(bytes) => return bytes as c_int,
        Offer::Pass => libc::write(fd, bytes.cast(), piece.len()) as c_int,
        Offer::WouldBlock => {
            Errno::EAGAIN.set();
            -1
        }
    };
    if written < 0 && matches!(Errno::last(), Errno::EAGAIN | Errno::EINTR) {
        (openssl.set_flags)(bio, RETRY_WRITE);
    }
    written
}

extern "C" fn control(_: Pointer, command: c_int, _: c_long, _: Pointer) -> c_long {
    c_long::from(command == FLUSH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_structure_that_points_into_the_library_is_taken_for_an_ssl() {
        let of_library = libc::getpid as *const () as usize;
        let is_taken = |address: usize| is_ssl(address as Pointer, of_library).unwrap();
        let (structure, text) = ([7, 0, of_library, 0], *b"the name of a group, such as x25519");
        assert!(is_taken(structure.as_ptr().expose_provenance()));
        assert_eq!([0, 4, usize::MAX - 64, text.as_ptr().expose_provenance()].map(is_taken), [false; 4]);
    }
}
