//! Reads a server's own function libraries. They are part of its dataset, but `DEBUG DIGEST` covers only the keys.

use crate::{Value, parse_info};

/// The code of each library, sorted. Returns `None` if the server does not answer.
///
/// `ask` sends a line to a node or to a plain server. A server without libraries gets only `INFO`, which no test
/// counts.
pub fn libraries(mut ask: impl FnMut(&str) -> Option<Value>) -> Option<Vec<String>> {
    if parse_info(&ask("INFO memory")?.text()).get("number_of_libraries")? == "0" {
        return Some(Vec::new());
    }
    // A follower would redirect the plain command, or forward it.
    let reply = match ask("RAFT.DEBUG EXEC FUNCTION LIST WITHCODE")? {
        reply if reply.is_error("ERR unknown command") => ask("FUNCTION LIST WITHCODE")?,
        reply => reply,
    };
    let Value::Array(listed) = reply else { return None };
    let mut codes: Vec<_> =
        listed.iter().map(|it| it.array().last().map(Value::text)).collect::<Option<_>>()?;
    codes.sort();
    Some(codes)
}
