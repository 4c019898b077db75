//! Finds the commands of other modules that have the flag `may-replicate`, which `COMMAND` does not list. Such a command
//! may write, so it must not run on a follower.
//!
//! The flag is learned from three commands of this module: the first has it, and the others have the same flags without it.

use super::function;
use crate::redis::sys::api::lock;
use redisraft_frontend::gate::exemptions;
use redisraft_resp::Reply;
use std::ffi::{CStr, CString, c_char};

/// The flags lie within the first words of a `struct redisCommand`, which has more than 30.
type Beginning = [u64; 24];
type Lookup = unsafe extern "C" fn(*const c_char) -> *const Beginning;

/// Adds the flag `may_replicate` to the entries of a reply of `COMMAND`.
pub fn complete(commands: &mut Reply) -> Result<(), String> {
    lock::assert_held();
    // SAFETY: the function has this signature in Redis since 7.0 and in Valkey, and returns null or a command.
    let lookup = unsafe { function::<Lookup>(c"lookupCommandByCString")? };
    let find = |name: &CStr| unsafe { lookup(name.as_ptr()).as_ref().copied() };
    let own = [c"RAFT", c"RAFT.TOPOLOGY", c"RAFT.DENIED"].map(find);
    let [Some(with), Some(without), Some(other)] = own else {
        return Err("a command of the module is missing".into());
    };
    let mut differences =
        (0..with.len()).filter(|at| without[*at] == other[*at]).map(|at| (at, with[at] ^ without[at]));
    let (word, flag) = differences
        .find(|(at, bit)| bit.is_power_of_two() && with[*at] & bit != 0 && without[*at].count_ones() >= 3)
        .ok_or("cannot find the flags of this server's commands")?;
    add_flag(commands, &|name| {
        CString::new(name).ok().and_then(|name| find(&name)).is_some_and(|found| found[word] & flag != 0)
    });
    Ok(())
}

fn add_flag(commands: &mut Reply, has_it: &dyn Fn(&str) -> bool) {
    let Reply::Array(commands) = commands else { return };
    for command in commands {
        let Reply::Array(parts) = command else { continue };
        let [name, _, Reply::Array(flags), rest @ ..] = &mut parts[..] else { continue };
        let Some(name) = &name.text() else { continue };
        if flags.iter().any(|flag| flag.bytes() == Some(b"module"))
            && !exemptions::is_own(&name.to_ascii_lowercase())
            && has_it(name)
        {
            flags.push(Reply::Status("may_replicate".into()));
        }
        if let Some(subcommands) = rest.last_mut() {
            add_flag(subcommands, has_it);
        }
    }
}
