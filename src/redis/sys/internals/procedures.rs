//! Puts a wrapper in the place of the function of one of the server's commands.

use super::function;
use std::ffi::{CStr, c_char};

/// A command is longer. Its function lies within these words.
const COMMAND_WORDS: usize = 24;

pub type Procedure = unsafe extern "C" fn(client: *mut usize);
type Lookup = unsafe extern "C" fn(*const c_char) -> *mut usize;

/// A command that `rename-command` has taken away is left alone.
///
/// # Safety
/// The caller holds the server's lock, and `wrapper` does what `own` does.
pub(super) unsafe fn replace(name: &CStr, own: Procedure, wrapper: Procedure) -> Result<(), String> {
    let command = function::<Lookup>(c"lookupCommandByCString")?(name.as_ptr());
    if !command.is_null() {
        let place = (0..COMMAND_WORDS).map(|at| command.add(at)).find(|place| place.read() == own as usize);
        place
            .ok_or_else(|| format!("cannot find the function of {name:?} in this server's memory"))?
            .write(wrapper as usize);
    }
    Ok(())
}
