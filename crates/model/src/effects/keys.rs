//! Finds the keys of a command where there is no server to ask, as in `raftlog-tool`. `keys.txt` is generated from the
//! servers' `COMMAND`.

use std::collections::HashMap;
use std::sync::LazyLock;

/// Made by `scripts/build/keys.sh`: the name of each command, and its key specifications. Each is `begin:find`. `begin`: a
/// position, or `WORD@from` for the one behind that word; `find`: `last,step,limit` for a range, or `ncount,first,step` where
/// the argument at `count` tells how many there are.
const TABLE: &str = include_str!("keys.txt");

/// Longest name that is looked up, with that of the subcommand.
const MAX_NAME_BYTES: usize = 48;

static COMMANDS: LazyLock<HashMap<&[u8], Keys>> = LazyLock::new(|| {
    let mut commands = HashMap::new();
    for line in TABLE.lines().filter(|line| !line.starts_with('#')) {
        let (name, specs) = line.split_once(' ').unwrap_or((line, ""));
        if let Some((container, _)) = name.split_once('|') {
            commands.insert(container.as_bytes(), Keys::OfSubcommand);
        }
        let specs = specs.split(' ').filter(|spec| !spec.is_empty());
        let parsed = specs.map(|spec| Spec::parse(spec).unwrap_or_else(|| panic!("keys.txt: {line}")));
        commands.insert(name.as_bytes(), Keys::At(parsed.collect()));
    }
    commands
});

enum Keys {
    At(Vec<Spec>),
    OfSubcommand,
}

struct Spec {
    begin: Begin,
    find: Find,
}

enum Begin {
    At(usize),
    Behind {
        word: &'static str,
        from: usize,
    },
    /// The server finds these keys with a special function. Only `SORT` needs that: its key follows `STORE`.
    Unknown,
}

enum Find {
    Range { last: i64, step: usize, limit: usize },
    Counted { count: usize, first: usize, step: usize },
}

impl Spec {
    fn parse(text: &'static str) -> Option<Spec> {
        let Some((begin, find)) = text.split_once(':') else {
            let find = Find::Range { last: 0, step: 1, limit: 0 };
            return (text == "?").then_some(Spec { begin: Begin::Unknown, find });
        };
        let begin = match begin.split_once('@') {
            Some((word, from)) => Begin::Behind { word, from: from.parse().ok()? },
            None => Begin::At(begin.parse().ok()?),
        };
        let numbers: Vec<i64> =
            find.trim_start_matches('n').split(',').map(str::parse).collect::<Result<_, _>>().ok()?;
        let [first, second, third] = numbers[..] else { return None };
        let size = |number: i64| usize::try_from(number).ok();
        let find = match find.starts_with('n') {
            true => Find::Counted { count: size(first)?, first: size(second)?, step: size(third)? },
            false => Find::Range { last: first, step: size(second)?, limit: size(third)? },
        };
        Some(Spec { begin, find })
    }

    /// `length` counts the command's arguments, including its name.
    fn positions<'p>(&self, length: usize, argument: impl Fn(usize) -> &'p [u8]) -> Vec<usize> {
        let is = |at: &usize, word: &str| argument(*at).eq_ignore_ascii_case(word.as_bytes());
        let begin = match self.begin {
            Begin::At(position) => Some(position),
            Begin::Behind { word, from } => (from..length).find(|at| is(at, word)).map(|at| at + 1),
            Begin::Unknown => {
                return (2..length.saturating_sub(1)).filter(|at| is(at, "STORE")).map(|at| at + 1).collect();
            }
        };
        let Some(begin) = begin.filter(|begin| *begin < length) else { return Vec::new() };
        let (first, end, step) = match self.find {
            Find::Range { last, step, .. } if last >= 0 => (begin, begin + last as usize + 1, step),
            Find::Range { last, step, limit } => {
                let all = (length - begin).checked_div(limit).unwrap_or(length - begin);
                (begin, (begin + all + 1).saturating_sub(last.unsigned_abs() as usize), step)
            }
            Find::Counted { count, first, step } => {
                let count = begin + count;
                let given = (count < length).then(|| std::str::from_utf8(argument(count)).ok()?.parse().ok());
                let keys = given.flatten().unwrap_or(0usize).min(length);
                (begin + first, begin + first + keys * step, step)
            }
        };
        (first..end.min(length)).step_by(step.max(1)).collect()
    }
}

/// The positions of the keys among a command's `length` arguments. An unknown command, such as a module's, is assumed
/// to have its key first.
pub fn positions<'p>(length: usize, argument: impl Fn(usize) -> &'p [u8] + Copy) -> Vec<usize> {
    if length < 2 || argument(0).is_empty() {
        return Vec::new();
    }
    known_positions(length, argument).unwrap_or_else(|| vec![1])
}

/// Like [`positions`], but `None` for an unknown command. It must have at least two words.
pub fn known_positions<'p>(length: usize, argument: impl Fn(usize) -> &'p [u8] + Copy) -> Option<Vec<usize>> {
    let specs = match lookup(&[argument(0)])? {
        Keys::OfSubcommand => lookup(&[argument(0), b"|", argument(1)])?,
        found => found,
    };
    Some(match specs {
        Keys::At(specs) => specs.iter().flat_map(|spec| spec.positions(length, argument)).collect(),
        Keys::OfSubcommand => Vec::new(),
    })
}

fn lookup(parts: &[&[u8]]) -> Option<&'static Keys> {
    let mut name = [0; MAX_NAME_BYTES];
    let mut length = 0;
    for part in parts {
        name.get_mut(length..length + part.len())?.copy_from_slice(part);
        length += part.len();
    }
    name.make_ascii_lowercase();
    COMMANDS.get(&name[..length])
}
