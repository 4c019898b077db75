//! Masks the password among the arguments of `loadmodule`.
//!
//! The server keeps a module's arguments, and lists them in the reply to `HELLO`, which no ACL rule forbids. So the
//! module gives the server a mask in place of the password. `CONFIG REWRITE` writes that mask, and [`unmasked_file`]
//! puts the password back.

use crate::options::is_secret;
use redisraft_text::quote;

/// The mask contains no space, because the server writes arguments to its file without quotes.
pub const MASK: &str = "(hidden)";

/// The position of each argument that holds a password, and the offset at which the password begins in it.
fn passwords(arguments: &[&[u8]]) -> Vec<(usize, usize)> {
    let (mut found, mut arguments) = (Vec::new(), arguments.iter().enumerate());
    while let Some((position, argument)) = arguments.next() {
        match argument.iter().position(|byte| *byte == b'=') {
            Some(sign) if is_secret(&argument[..sign]) => found.push((position, sign + 1)),
            None if is_secret(argument) => found.extend(arguments.next().map(|(next, _)| (next, 0))),
            _ => {}
        }
    }
    found
}

/// The arguments to replace: the position of each, and its masked text.
pub fn masks(arguments: &[&[u8]]) -> Vec<(usize, Vec<u8>)> {
    let mask = |(position, offset): (usize, usize)| {
        let (key, password) = arguments[position].split_at(offset);
        (!password.is_empty()).then(|| (position, [key, MASK.as_bytes()].concat()))
    };
    passwords(arguments).into_iter().filter_map(mask).collect()
}

/// The text of a configuration file with `password` in place of each mask.
pub fn unmasked_file(text: &[u8], password: &str) -> Vec<u8> {
    let lines = text.split(|byte| *byte == b'\n').map(|line| match line.starts_with(b"loadmodule ") {
        true => unmasked_line(line, password),
        false => line.to_vec(),
    });
    lines.collect::<Vec<_>>().join(&b'\n')
}

fn unmasked_line(line: &[u8], password: &str) -> Vec<u8> {
    let masked: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
    let mut words: Vec<Vec<u8>> = masked.iter().map(|word| word.to_vec()).collect();
    for (position, offset) in passwords(&masked) {
        let (key, value) = masked[position].split_at(offset);
        if value == MASK.as_bytes() {
            let word = format!("{}{password}", String::from_utf8_lossy(key));
            let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"'".contains(&byte);
            let needs_quotes = word.is_empty() || !word.bytes().all(is_plain);
            words[position] = if needs_quotes { quote(word.as_bytes()) } else { word }.into_bytes();
        }
    }
    words.join(&b' ')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_is_masked_in_each_spelling_and_restored_in_the_file() {
        for (given, shown) in [
            ("id=1 cluster-password=a=b id=2", "id=1 cluster-password=(hidden) id=2"),
            ("--RAFT.cluster-password a=b", "--RAFT.cluster-password (hidden)"),
            ("raft-cluster-password=a=b", "raft-cluster-password=(hidden)"),
            ("cluster-password= cluster-password-file=a=b", "cluster-password= cluster-password-file=a=b"),
        ] {
            let mut words: Vec<&[u8]> = given.split(' ').map(str::as_bytes).collect();
            let masks = masks(&words);
            masks.iter().for_each(|(position, mask)| words[*position] = mask);
            assert_eq!(words.join(&b' '), shown.as_bytes());
            let file = |arguments| format!("port 1\nloadmodule m.so {arguments}\n").into_bytes();
            assert_eq!(unmasked_file(&file(shown), "a=b"), file(given));
        }
    }
}
