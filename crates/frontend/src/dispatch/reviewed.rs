//! Knows which commands of a server are refused, because nobody has checked them or because they cannot work.
//!
//! A read or a write says by its flags what it needs. Any other command may change what only one node has, or show a
//! dataset that is not the cluster's. So it runs only if `reviewed.txt` lists it.

const REVIEWED: &str = include_str!("reviewed.txt");

/// The commands that cannot work, by the start of their name, with their errors.
const UNSUPPORTED: [(&str, &str); 1] =
    [("backup", "ERR not supported: the server's own backup would lack writes; use RAFT.BACKUP")];
const UNREVIEWED: &str = "ERR not supported: this command is newer than the module, and might act on one node alone; \
                          upgrade the module, or name the command in raft.ignored-commands";

/// The error for a command that cannot work. `name` is in lower case, and that of a subcommand is `container|subcommand`.
pub fn unsupported(name: &str) -> Option<&'static str> {
    let container = name.split('|').next();
    UNSUPPORTED.iter().find(|(known, _)| *known == name || Some(*known) == container).map(|(_, error)| *error)
}

pub fn is_reviewed(name: &str) -> bool {
    let (container, subcommand) = name.split_once('|').map_or((name, None), |it| (it.0, Some(it.1)));
    REVIEWED.lines().any(|line| {
        let mut words = line.split(' ');
        words.next() == Some(container) && subcommand.is_none_or(|wanted| words.any(|word| word == wanted))
    })
}

/// The error for a command of the class [`Class::Refused`](crate::command_table::Class::Refused).
pub fn error(command: &[&[u8]]) -> &'static str {
    let name = command[..command.len().min(2)].join(&b'|').to_ascii_lowercase();
    unsupported(&String::from_utf8_lossy(&name)).unwrap_or(UNREVIEWED)
}
