//! The commands of a server, as it documents them.

use redisraft_resp::Reply;

/// Writing commands that are not called, each with the reason.
const NOT_CALLED: [(&str, &str); 4] = [
    ("migrate", "needs another server"),
    ("restore-asking", "is for nodes of a cluster of Redis"),
    ("trimslots", "is for nodes of a cluster of Redis"),
    ("cluster|flushslot", "is answered by the module"),
];

pub struct Command {
    /// As in `COMMAND`, in lower case: `name` or `container|name`.
    pub name: String,
    pub(crate) group: String,
    pub(crate) arguments: Vec<Argument>,
    pub(crate) may_block: bool,
}

pub(crate) struct Argument {
    pub name: String,
    pub kind: String,
    pub token: Option<String>,
    flags: Vec<String>,
    pub parts: Vec<Argument>,
}

impl Command {
    /// `docs`: its entry in the reply of `COMMAND DOCS`, if it has one.
    pub fn new(name: &str, docs: Option<&Reply>) -> Self {
        let field = |name| docs.and_then(|docs| docs.field(name));
        Self {
            name: name.to_owned(),
            group: field("group").and_then(Reply::text).unwrap_or_default(),
            arguments: field("arguments")
                .map_or(&[][..], Reply::elements)
                .iter()
                .map(Argument::new)
                .collect(),
            may_block: false,
        }
    }

    /// Whether a call of it concerns only this server's dataset.
    pub fn is_callable(&self) -> bool {
        NOT_CALLED.iter().all(|(name, _)| *name != self.name)
    }

    /// The words that are options of this command.
    pub(crate) fn tokens(&self) -> Vec<&str> {
        let (mut open, mut tokens): (Vec<_>, Vec<_>) = (self.arguments.iter().collect(), Vec::new());
        while let Some(argument) = open.pop() {
            tokens.extend(argument.token.as_deref().filter(|token| !token.is_empty()));
            open.extend(&argument.parts);
        }
        tokens
    }
}

impl Argument {
    fn new(docs: &Reply) -> Self {
        let list = |name| docs.field(name).map_or(&[][..], Reply::elements);
        let text = |name| docs.field(name).and_then(Reply::text);
        Self {
            name: text("name").unwrap_or_default(),
            kind: text("type").unwrap_or_default(),
            token: text("token"),
            flags: list("flags").iter().filter_map(Reply::text).collect(),
            parts: list("arguments").iter().map(Self::new).collect(),
        }
    }

    pub fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|found| found == flag)
    }
}

/// The entry of a command in a part of the reply of `COMMAND DOCS`. Modules spell their names in any case.
fn entry<'r>(docs: &'r Reply, name: &str) -> Option<&'r Reply> {
    let is_named = |key: &Reply| key.bytes().is_some_and(|key| key.eq_ignore_ascii_case(name.as_bytes()));
    docs.elements().as_chunks().0.iter().find(|[key, _]| is_named(key)).map(|[_, entry]| entry)
}

/// The commands that write, those that may, and on demand those that read, in the order of their names. `table` and `docs` are the
/// replies of `COMMAND` and `COMMAND DOCS`.
pub fn data_commands(table: &Reply, docs: &Reply, reads_too: bool) -> Vec<Command> {
    let (mut open, mut commands): (Vec<_>, Vec<_>) = (table.elements().iter().collect(), Vec::new());
    while let Some(row) = open.pop() {
        let [name, _, flags, rest @ ..] = row.elements() else { continue };
        let name = name.text().unwrap_or_default().to_ascii_lowercase();
        let has = |flag: &str| flags.elements().iter().any(|found| found.bytes() == Some(flag.as_bytes()));
        let may_write = ["eval", "evalsha", "fcall", "pfcount"].contains(&name.as_str());
        let is_data = has("write") || has("may_replicate") || may_write || reads_too && has("readonly");
        // Messages are no part of the dataset, and the module's own commands are for itself.
        let is_left_out = ["publish", "spublish"].contains(&name.as_str()) || name.starts_with("raft");
        let subcommands = rest.get(6).map_or(&[][..], Reply::elements);
        open.extend(subcommands);
        if subcommands.is_empty() && is_data && !is_left_out {
            let docs = match name.split_once('|') {
                Some((container, _)) => {
                    entry(docs, container).and_then(|all| entry(all.field("subcommands")?, &name))
                }
                None => entry(docs, &name),
            };
            commands.push(Command { may_block: has("blocking"), ..Command::new(&name, docs) });
        }
    }
    commands.sort_by(|one, other| one.name.cmp(&other.name));
    commands
}
