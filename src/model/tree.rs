//! A reply as plain data: one that the server gives the module, or one that the module gives a client.

/// A reply, independent of the module API and of the protocol version. A reply that is read from the server has only
/// arrays, texts, integers and `Nil`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tree {
    Array(Vec<Tree>),
    /// In RESP2 an array of keys and values.
    Map(Vec<(Tree, Tree)>),
    /// Sent as a bulk string.
    Text(String),
    /// In RESP2 a bulk string.
    Verbatim(String),
    Integer(i64),
    /// In RESP2 sent as the null array.
    Nil,
    /// A single line.
    Status(String),
    /// A single line, without the leading minus sign.
    Error(String),
}

impl Tree {
    /// The value of `name` in a map of the server, which is an array of alternating names and values.
    pub fn field(&self, name: &str) -> Option<&Tree> {
        let Tree::Array(parts) = self else { return None };
        let is_it = |pair: &&[Tree]| matches!(&pair[0], Tree::Text(text) if text == name);
        parts.chunks_exact(2).find(is_it).map(|pair| &pair[1])
    }
}

pub fn bulk(text: impl ToString) -> Tree {
    Tree::Text(text.to_string())
}
