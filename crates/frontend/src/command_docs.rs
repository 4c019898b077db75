//! Reads from the reply of `COMMAND DOCS` where a command has its timeout or its cursor.

use redisraft_resp::Reply;

fn has(docs: &Reply, field: &str, text: &str) -> bool {
    docs.field(field).and_then(Reply::bytes) == Some(text.as_bytes())
}

/// Returns `None` unless the command has an argument of this name and type. Otherwise it returns the argument's index,
/// if that is the same in every call.
fn index_of(docs: &Reply, name: &str, kind: &str) -> Option<Option<usize>> {
    let arguments = docs.field("arguments")?.elements();
    let at =
        arguments.iter().position(|argument| has(argument, "name", name) && has(argument, "type", kind))?;
    let is_word = |argument: &Reply| {
        let is_pure = |one: &Reply| has(one, "type", "pure-token");
        let is_choice = has(argument, "type", "oneof")
            && argument.field("arguments").is_some_and(|all| all.elements().iter().all(is_pure));
        let is_single = ["flags", "token"].iter().all(|field| argument.field(field).is_none());
        is_single && (is_choice || argument.field("arguments").is_none())
    };
    Some(arguments[..=at].iter().all(is_word).then_some(at))
}

/// The position of a timeout in seconds among the words of one command, if only single words come before it.
pub fn timeout(docs: &Reply) -> Option<usize> {
    Some(index_of(docs, "timeout", "double")?? + 1)
}

/// The server's own commands whose cursor is a number, each with the position of that word if it is fixed. Any other cursor
/// names an element, and so means the same to every server.
pub fn cursors(all: &Reply) -> Vec<(String, Option<usize>)> {
    let mut found = Vec::new();
    for [name, docs] in all.elements().as_chunks().0 {
        let Some(name) = name.text().filter(|_| !has(docs, "group", "module")) else { continue };
        let names = name.split('|').count();
        found.extend(index_of(docs, "cursor", "integer").map(|at| (name, at.map(|at| at + names))));
        found.extend(docs.field("subcommands").into_iter().flat_map(cursors));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map<const N: usize>(pairs: [(&str, Reply); N]) -> Reply {
        Reply::Array(pairs.into_iter().flat_map(|(name, value)| [text(name), value]).collect())
    }

    fn text(word: &str) -> Reply {
        Reply::Bulk(word.into())
    }

    /// Each argument is `name:type`, with a `?` if it is optional.
    fn command(group: &str, arguments: &str) -> Reply {
        let argument = |word: &str| {
            let (name, kind) = word.trim_end_matches('?').split_once(':').unwrap();
            let last = if word.ends_with('?') { "flags" } else { "summary" };
            map([("name", text(name)), ("type", text(kind)), (last, text("optional"))])
        };
        map([
            ("group", text(group)),
            ("arguments", Reply::Array(arguments.split(' ').map(argument).collect())),
        ])
    }

    #[test]
    fn the_cursors_of_the_server_are_found_if_they_are_numbers() {
        let all = map([
            ("phscan", command("hash", "key:key path:string cursor:integer")),
            ("phpathscan", command("hash", "key:key cursor:string")),
            ("bless", map([("subcommands", map([("bless|scan", command("generic", "cursor:integer"))]))])),
            ("newscan", command("generic", "key:key? cursor:integer")),
            ("other.scan", command("module", "cursor:integer")),
        ]);
        let expected = [("phscan", Some(3)), ("bless|scan", Some(2)), ("newscan", None)];
        assert_eq!(cursors(&all), expected.map(|(name, at)| (name.to_string(), at)));
    }
}
