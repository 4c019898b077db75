//! Finds the keys of a command by its key specifications.
//!
//! In a server they are [learned](learn) from its `COMMAND`, which also has the commands of its modules. Where there is
//! no server to ask, as in `raftlog-tool`, they come from `keys.txt`.

use redisraft_resp::Reply;
use std::collections::HashMap;
use std::sync::{LazyLock, PoisonError, RwLock};

/// Made by `scripts/build/keys.sh`: the name of each command, and its key specifications. Each is `begin:find`. `begin`: a
/// position, or `WORD@from` for the one behind that word; `find`: `last,step,limit` for a range, or `ncount,first,step` where
/// the argument at `count` tells how many there are.
const TABLE: &str = include_str!("keys.txt");

/// Longest name that is looked up, with that of the subcommand.
const MAX_NAME_BYTES: usize = 48;

type Table = HashMap<Box<[u8]>, Keys>;

static LISTED: LazyLock<Table> = LazyLock::new(|| {
    let mut table = Table::new();
    TABLE.lines().filter(|line| !line.starts_with('#')).for_each(|line| add_line(&mut table, line));
    table
});

/// The commands whose specifications name all their keys. A command of an unloaded module is kept, because the log may
/// still have it.
static LEARNED: LazyLock<RwLock<Table>> = LazyLock::new(RwLock::default);

fn add_line(table: &mut Table, line: &str) {
    let (name, specs) = line.split_once(' ').unwrap_or((line, ""));
    let specs = specs.split(' ').filter(|spec| !spec.is_empty());
    add(
        table,
        name,
        specs.map(|spec| Spec::parse(spec).unwrap_or_else(|| panic!("keys.txt: {line}"))).collect(),
    );
}

fn add(table: &mut Table, name: &str, specs: Vec<Spec>) {
    if let Some((container, _)) = name.split_once('|') {
        table.insert(container.as_bytes().into(), Keys::OfSubcommand);
    }
    table.insert(name.as_bytes().into(), Keys::At(specs));
}

/// Learns the key specifications from the local server's reply to `COMMAND`.
pub fn learn(commands: &Reply) {
    for command in commands.elements() {
        let [name, _, flags, _, _, _, _, _, specs, subcommands, ..] = command.elements() else { continue };
        let name = name.text().unwrap_or_default().to_ascii_lowercase();
        // A module may find further keys by a function of its own.
        let has_function = has_flag(flags, "module") && has_flag(flags, "movablekeys");
        let specs: Option<Vec<Spec>> = specs.elements().iter().map(Spec::of).collect();
        let mut table = LEARNED.write().unwrap_or_else(PoisonError::into_inner);
        match specs.filter(|_| !has_function) {
            Some(specs) => add(&mut table, &name, specs),
            None => drop(table.remove(name.as_bytes())),
        }
        drop(table);
        learn(subcommands);
    }
}

/// Learns one command from a line in the format of `keys.txt`. This is for tests, which have no server to ask.
#[doc(hidden)]
pub fn learn_line(line: &str) {
    add_line(&mut LEARNED.write().unwrap_or_else(PoisonError::into_inner), line);
}

fn has_flag(flags: &Reply, wanted: &str) -> bool {
    flags.elements().iter().any(|flag| flag.bytes() == Some(wanted.as_bytes()))
}

enum Keys {
    At(Vec<Spec>),
    OfSubcommand,
}

struct Spec {
    begin: Begin,
    find: Find,
    /// The command does not change these keys. `keys.txt` does not say so.
    is_read_only: bool,
}

enum Begin {
    At(usize),
    Behind {
        word: String,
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
    fn parse(text: &str) -> Option<Spec> {
        let Some((begin, find)) = text.split_once(':') else {
            let find = Find::Range { last: 0, step: 1, limit: 0 };
            return (text == "?").then_some(Spec { begin: Begin::Unknown, find, is_read_only: false });
        };
        let begin = match begin.split_once('@') {
            Some((word, from)) => Begin::Behind { word: word.into(), from: from.parse().ok()? },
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
        Some(Spec { begin, find, is_read_only: false })
    }

    /// Returns `None` for a specification in the reply of `COMMAND` that may miss keys.
    fn of(spec: &Reply) -> Option<Spec> {
        let flags =
            spec.field("flags").filter(|it| !has_flag(it, "incomplete") && !has_flag(it, "not_key"))?;
        let part = |name| Some((spec.field(name)?.field("type")?.bytes()?, spec.field(name)?.field("spec")?));
        let size = |part: &Reply, name| part.field(name)?.number::<usize>();
        let begin = match part("begin_search")? {
            (b"index", at) => Begin::At(size(at, "index")?),
            (b"keyword", at) => {
                Begin::Behind { word: at.field("keyword")?.text()?, from: size(at, "startfrom")? }
            }
            _ => return None,
        };
        let find = match part("find_keys")? {
            (b"range", at) => Find::Range {
                last: at.field("lastkey")?.number()?,
                step: size(at, "keystep")?,
                limit: size(at, "limit")?,
            },
            (b"keynum", at) => Find::Counted {
                count: size(at, "keynumidx")?,
                first: size(at, "firstkey")?,
                step: size(at, "keystep")?,
            },
            _ => return None,
        };
        Some(Spec { begin, find, is_read_only: has_flag(flags, "RO") && !has_flag(flags, "variable_flags") })
    }

    /// `length` counts the command's arguments, including its name.
    fn positions<'p>(&self, length: usize, argument: impl Fn(usize) -> &'p [u8]) -> Vec<usize> {
        let is = |at: &usize, word: &str| argument(*at).eq_ignore_ascii_case(word.as_bytes());
        let begin = match &self.begin {
            Begin::At(position) => Some(*position),
            Begin::Behind { word, from } => (*from..length).find(|at| is(at, word)).map(|at| at + 1),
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
    Some(specs_in(&LISTED, argument)?.iter().flat_map(|spec| spec.positions(length, argument)).collect())
}

/// The positions of the keys that a [learned](learn) command may change, and of those that it only reads. It must have at
/// least two words.
pub fn learned_positions<'p>(
    length: usize,
    argument: impl Fn(usize) -> &'p [u8] + Copy,
) -> Option<[Vec<usize>; 2]> {
    let (table, mut positions) = (LEARNED.read().unwrap_or_else(PoisonError::into_inner), [vec![], vec![]]);
    for spec in specs_in(&table, argument)? {
        positions[usize::from(spec.is_read_only)].extend(spec.positions(length, argument));
    }
    Some(positions)
}

fn specs_in<'t, 'p>(table: &'t Table, argument: impl Fn(usize) -> &'p [u8]) -> Option<&'t [Spec]> {
    let keys = match lookup(table, &[argument(0)])? {
        Keys::OfSubcommand => lookup(table, &[argument(0), b"|", argument(1)])?,
        found => found,
    };
    Some(match keys {
        Keys::At(specs) => specs,
        Keys::OfSubcommand => &[],
    })
}

fn lookup<'t>(table: &'t Table, parts: &[&[u8]]) -> Option<&'t Keys> {
    let mut name = [0; MAX_NAME_BYTES];
    let mut length = 0;
    for part in parts {
        name.get_mut(length..length + part.len())?.copy_from_slice(part);
        length += part.len();
    }
    name.make_ascii_lowercase();
    table.get(&name[..length])
}
