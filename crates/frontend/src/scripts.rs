//! Recognizes the commands that run scripts or functions, and the two unsupported uses: writes that bypass the log, and
//! the debugger.

use crate::once;

/// `redis.set_repl` keeps a script's writes out of the replication stream, from which the log is built.
pub const HIDES_WRITES: &str = "ERR not supported: redis.set_repl would keep what a script writes out of the log; take it out of the script";

/// Whether the command carries a script that mentions `set_repl`. `EVALSHA` and `FCALL` need no check, because their
/// scripts were checked when loaded. `word` returns a word of the command by its position.
pub fn hides_writes<'a>(word: impl Fn(usize) -> Option<&'a [u8]>) -> bool {
    let Some(name) = word(0) else { return false };
    let is = |wanted: &[u8]| name.eq_ignore_ascii_case(wanted);
    let loads = || word(1).is_some_and(|second| second.eq_ignore_ascii_case(b"load"));
    let script = if is(b"eval") || is(b"eval_ro") {
        word(1)
    } else if (is(b"script") || is(b"function")) && loads() {
        word(3).or(word(2)) // FUNCTION LOAD [REPLACE] <script>
    } else {
        None
    };
    script.is_some_and(names_set_repl)
}

/// Whether a command runs a script that may write.
pub fn is_writing(name: &[u8]) -> bool {
    [&b"eval"[..], b"evalsha", b"fcall"].iter().any(|known| name.eq_ignore_ascii_case(known))
}

/// Whether a command runs a script that may only read.
pub fn is_read_only(name: &[u8]) -> bool {
    [&b"eval_ro"[..], b"evalsha_ro", b"fcall_ro"].iter().any(|known| name.eq_ignore_ascii_case(known))
}

/// Matches whole identifiers only, so `offset_replica` does not count.
fn names_set_repl(script: &[u8]) -> bool {
    const NAME: &[u8] = b"set_repl";
    let is_part = |byte: Option<&u8>| byte.is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    let mut places = script.windows(NAME.len()).enumerate().filter(|(_, part)| *part == NAME);
    places.any(|(at, _)| {
        !is_part(at.checked_sub(1).and_then(|before| script.get(before)))
            && !is_part(script.get(at + NAME.len()))
    })
}

/// The debugger works only for scripts that run natively. Inside the module a script would run to its end, and keep
/// changes that the debugger should have discarded. `redis-cli --ldb` ignores this refusal and sends its script, which
/// gets the same error.
pub const NO_DEBUGGER: &str = "ERR not supported: SCRIPT DEBUG; debug on a plain server. This connection runs no script until SCRIPT DEBUG NO";

/// Whether the command is `SCRIPT DEBUG YES|SYNC ..`. The server compares the mode only up to a zero byte, and Valkey 9.1
/// takes the name of an engine after it.
pub fn begins_debugging<'a>(word: impl Fn(usize) -> Option<&'a [u8]>) -> bool {
    let up_to_zero = |position| word(position)?.split(|byte| *byte == 0).next();
    let is = |position, name: &[u8]| up_to_zero(position).is_some_and(|word| word.eq_ignore_ascii_case(name));
    is(0, b"script") && is(1, b"debug") && (is(2, b"yes") || is(2, b"sync"))
}

/// What a command means for a client that has asked for the debugger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Debugging {
    Begins,
    Ends,
    /// A plain server would run this script in the debugger.
    Script,
}

impl Debugging {
    /// `name` is the first word.
    #[inline(always)]
    pub fn of<'a>(name: &[u8], word: impl Fn(usize) -> Option<&'a [u8]>) -> Option<Debugging> {
        let is = |wanted: &[u8]| name.eq_ignore_ascii_case(wanted);
        let has = |at, wanted: &[u8]| word(at).is_some_and(|word| word.eq_ignore_ascii_case(wanted));
        if is(b"script") && begins_debugging(&word) {
            return Some(Debugging::Begins);
        }
        if is(b"reset") || is(b"script") && has(1, b"debug") && has(2, b"no") {
            return Some(Debugging::Ends);
        }
        let inner = match () {
            () if is(b"raft") => word(1)?,
            () if is(b"raft.once") => word(once::INNER)?,
            () => name,
        };
        let is_eval = inner.get(..4)?.eq_ignore_ascii_case(b"eval");
        (is_eval && (is_writing(inner) || is_read_only(inner))).then_some(Debugging::Script)
    }
}
