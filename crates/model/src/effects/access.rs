//! The effects whose keys are known, and what each does with them.
//!
//! An effect is listed only if its result on a follower depends on nothing but its words and the keys that it names, and if it
//! changes no other key. So these are missing: `SWAPDB`, `SORT` with its patterns, and the commands of loaded modules.
//! Commands that a server replicates as other ones, such as `BLPOP` and `XREADGROUP`, are not in a log.

use super::keys;
use redisraft_resp::Effect;

/// A database and the name of a key.
pub type Name<'p> = (u32, &'p [u8]);

#[derive(Debug, PartialEq, Eq)]
pub enum Access<'p> {
    /// It frames other effects, or is a message.
    Nothing,
    /// A `PING`, which carries a note of the leader.
    Note,
    /// It reads no key, and changes what it does not name.
    Unnamed,
    /// It gives each key a state that depends on its words alone, and cannot fail.
    Replaces(Vec<Name<'p>>),
    /// It may change each of `written`, depending on all keys of both lists.
    Changes { written: Vec<Name<'p>>, read: Vec<Name<'p>> },
}

/// Longer than the name of any effect here.
const NAME_BYTES: usize = 24;

/// The effects whose only key is their first argument.
const ONE_KEY: &str = "append ardel ardelrange arinsert armset arring arseek arset bitfield decr decrby delex \
    delifeq expire expireat geoadd getdel getex getset hdel hexpire hexpireat hgetdel hgetex hincrby hincrbyfloat \
    hmset hpersist hpexpire hpexpireat hset hsetex hsetnx incr incrby incrbyfloat increx linsert lpop lpush lpushx \
    lrem lset ltrim persist pexpire pexpireat pfadd phdel phmset phpathdel phset psetex restore restore-asking \
    rpop rpush rpushx sadd saddex set setbit setex setnx setrange spersist spexpireat spop srem \
    vadd vrem vsetattr xack xackdel xadd xautoclaim xcfgset xclaim xdel xdelex \
    xidmprecord xnack xsetid xtrim zadd zincrby zpopmax zpopmin zrem zremrangebylex zremrangebyrank zremrangebyscore";

fn has_one_key(name: &[u8]) -> bool {
    static SORTED: std::sync::LazyLock<Vec<&[u8]>> =
        std::sync::LazyLock::new(|| ONE_KEY.split(' ').map(str::as_bytes).collect());
    SORTED.binary_search(&name).is_ok()
}

/// Returns `None` for an effect that is not known.
pub fn of<'p>(effect: &Effect<'p, '_>) -> Option<Access<'p>> {
    let mut buffer = [0; NAME_BYTES];
    let name = buffer.get_mut(..effect.name().len())?;
    name.copy_from_slice(effect.name());
    name.make_ascii_lowercase();
    let (database, end) = (u32::try_from(effect.database).ok()?, effect.len());
    let is = |at, word: &str| effect.argument(at).is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()));
    // The keys at these positions, or `None` if a word is missing.
    let keys = |from: usize, to: usize, step: usize| -> Option<Vec<Name<'p>>> {
        (from..to).step_by(step).map(|at| Some((database, effect.argument(at)?))).collect()
    };
    let key = |at: usize| keys(at, at + 1, 1);
    let count = |at| effect.number::<u32>(at).map(|count| count as usize);
    let changes = |written| Access::Changes { written, read: Vec::new() };
    Some(match &*name {
        b"select" => effect.number::<u32>(1).map(|_| Access::Nothing)?,
        b"multi" | b"exec" | b"publish" | b"spublish" => Access::Nothing,
        b"ping" => Access::Note,
        b"flushall" | b"flushdb" | b"function" => Access::Unnamed,
        b"del" | b"unlink" => Access::Replaces(keys(1, end, 1)?),
        b"mset" => Access::Replaces(keys(1, end, 2)?),
        b"set" if end == 3 || end == 5 && is(3, "pxat") => Access::Replaces(key(1)?),
        name if has_one_key(name) => changes(key(1)?),
        b"xgroup" | b"bless" => changes(key(2)?),
        // Redis hides this command and `BITROAROP` from `COMMAND`.
        b"bitconvert" => changes(key(1)?),
        b"lmove" | b"lmovem" | b"rpoplpush" | b"smove" | b"zmove" | b"zmovemember" | b"rename"
        | b"renamenx" => changes(keys(1, 3, 1)?),
        // `PFCOUNT` stores the count in its key.
        b"pfcount" | b"pfmerge" => changes(keys(1, end, 1)?),
        b"msetnx" => changes(keys(1, end, 2)?),
        b"msetex" => changes(keys(2, 2 + 2 * count(1)?, 2)?),
        b"move" if end == 3 || end == 4 && is(3, "replace") => {
            changes(vec![(database, effect.argument(1)?), (effect.number(2)?, effect.argument(1)?)])
        }
        b"copy" => {
            let (mut target, mut at) = (database, 3);
            while at < end {
                match is(at, "db") {
                    true => (target, at) = (effect.number(at + 1)?, at + 2),
                    false if is(at, "replace") => at += 1,
                    false => return None,
                }
            }
            Access::Changes { written: vec![(target, effect.argument(2)?)], read: key(1)? }
        }
        b"sdiffstore" | b"sinterstore" | b"sunionstore" => {
            Access::Changes { written: key(1)?, read: keys(2, end, 1)? }
        }
        b"zdiffstore" | b"zinterstore" | b"zunionstore" => {
            Access::Changes { written: key(1)?, read: keys(3, 3 + count(2)?, 1)? }
        }
        b"zrangestore" => Access::Changes { written: key(1)?, read: key(2)? },
        b"bitop" | b"bitroarop" => Access::Changes { written: key(2)?, read: keys(3, end, 1)? },
        _ => return None,
    })
}

/// The modules whose writes change no key but their first argument, except `JSON.MSET`. TimeSeries is not one of them: its
/// rules write to other keys.
const MODULES_OF_ONE_KEY: [&[u8]; 6] = [b"json", b"bf", b"cf", b"cms", b"topk", b"tdigest"];

/// The name prefixes of commands that use keys which they do not declare. They reach those through the rules of
/// TimeSeries, through the indexes of Search, or in another database.
const REACH_FURTHER: [&[u8]; 6] = [b"ts.", b"ft.", b"_ft.", b"raft.", b"move", b"copy"];

/// Like [`of`], for a command that only this server knows. It is taken to use the keys that it declares, and no others.
pub fn declared<'p>(effect: &Effect<'p, '_>) -> Option<Access<'p>> {
    let begins_with =
        |start: &&[u8]| effect.name().get(..start.len()).is_some_and(|it| it.eq_ignore_ascii_case(start));
    if effect.len() < 2 || REACH_FURTHER.iter().any(begins_with) {
        return None;
    }
    let word = |at| effect.argument(at).unwrap_or_default();
    let names =
        |all: Vec<usize>| Vec::from_iter(all.into_iter().map(|at| (effect.database as u32, word(at))));
    let [written, read] = keys::learned_positions(effect.len(), word)?.map(names);
    (!written.is_empty()).then_some(Access::Changes { written, read })
}

/// Whether the effect is a command of a module that changes no key but its first argument.
pub fn is_of_one_key_module(effect: &Effect) -> bool {
    let module = effect.name().iter().position(|byte| *byte == b'.').map(|dot| &effect.name()[..dot]);
    module.is_some_and(|module| MODULES_OF_ONE_KEY.iter().any(|it| module.eq_ignore_ascii_case(it)))
}

/// The keys that an effect may change, or `None` if that may be any key. This covers more effects than [`of`], because
/// it does not matter here what an effect's result depends on.
pub fn written<'p>(effect: &Effect<'p, '_>) -> Option<Vec<Name<'p>>> {
    let is_among = |word: &[u8], names: &[&[u8]]| names.iter().any(|name| word.eq_ignore_ascii_case(name));
    let (name, here) = (effect.name(), |key| (effect.database as u32, key));
    match of(effect) {
        Some(Access::Nothing | Access::Note) => Some(Vec::new()),
        Some(Access::Unnamed) => effect.is("FUNCTION").then(Vec::new),
        Some(Access::Replaces(written) | Access::Changes { written, .. }) => Some(written),
        None if effect.is("JSON.MSET") => Some(effect.arguments().skip(1).step_by(3).map(here).collect()),
        None if effect.is("GEOSEARCHSTORE") || is_of_one_key_module(effect) => {
            Some(vec![here(effect.argument(1)?)])
        }
        None if is_among(name, &[b"sort", b"georadius", b"georadiusbymember"]) => {
            let pairs = effect.arguments().zip(effect.arguments().skip(1));
            Some(
                pairs
                    .filter(|(word, _)| is_among(word, &[b"store", b"storedist"]))
                    .map(|it| here(it.1))
                    .collect(),
            )
        }
        None if let Some(Access::Changes { written, .. }) = declared(effect) => Some(written),
        // These reach other databases.
        None if is_among(name, &[b"move", b"copy"]) || effect.len() < 2 => None,
        None => {
            let word = |at| effect.argument(at).unwrap_or_default();
            let positions = keys::known_positions(effect.len(), word).filter(|all| !all.is_empty())?;
            Some(positions.into_iter().map(|at| here(word(at))).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::timestamp::sample::entry;
    use redisraft_resp::Reply;

    /// The access of an effect in database 2.
    fn described(command: &str) -> String {
        let payload = entry(&format!("SELECT 2; {command}"));
        let mut walk = redisraft_resp::effects(&payload);
        walk.step();
        let list = |names: Vec<Name>| {
            let shown = |(database, name): &Name| format!("{database}{}", name.escape_ascii());
            names.iter().map(shown).collect::<Vec<_>>().join(" ")
        };
        match of(&walk.step().unwrap()) {
            Some(Access::Replaces(keys)) => format!("= {}", list(keys)),
            Some(Access::Changes { written, read }) => format!("{} < {}", list(written), list(read)),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn each_form_names_its_keys() {
        for (command, expected) in [
            ("SET a b", "= 2a"),
            ("set a b PXAT 5", "= 2a"),
            ("SET a b KEEPTTL", "2a < "),
            ("SET a b IFEQ c", "2a < "),
            ("MSET a 1 b 2", "= 2a 2b"),
            ("UNLINK a b", "= 2a 2b"),
            ("MSETNX a 1 b 2", "2a 2b < "),
            ("MSETEX 2 a 1 b 2 PXAT 5", "2a 2b < "),
            ("ARSET a 5 b", "2a < "),
            ("VADD a VALUES 1 1 b", "2a < "),
            ("XGROUP CREATE s g 0", "2s < "),
            ("LMOVE a b LEFT LEFT", "2a 2b < "),
            ("SMOVE a b m", "2a 2b < "),
            ("MOVE a 7", "2a 7a < "),
            ("MOVE a 7 REPLACE", "2a 7a < "),
            ("COPY a b", "2b < 2a"),
            ("COPY a b DB 1 REPLACE db 4", "4b < 2a"),
            ("SUNIONSTORE a b c", "2a < 2b 2c"),
            ("ZINTERSTORE a 2 b c WEIGHTS 1 2", "2a < 2b 2c"),
            ("ZRANGESTORE a b 0 1", "2a < 2b"),
            ("BITOP AND a b c", "2a < 2b 2c"),
            ("PFMERGE a b", "2a 2b < "),
            ("PUBLISH a b", "Some(Nothing)"),
            ("FLUSHDB", "Some(Unnamed)"),
        ] {
            assert_eq!(described(command), expected, "{command}");
        }
    }

    #[test]
    fn what_is_not_understood_is_not_known() {
        let commands = "SWAPDB 0 1;SORT a BY w* STORE b;JSON.SET a $ 1;TS.ADD a;COPY a b DB\0 1;MOVE a 1 NEWER;MOVE a x;INCR;\
                        ZUNIONSTORE a 4000000000 b;SELECT x;A_NAME_THAT_IS_LONGER_THAN_ALL a";
        for command in commands.split(';') {
            assert_eq!(described(command), "None", "{command}");
        }
    }

    #[test]
    fn a_write_that_only_the_servers_know_changes_the_keys_that_it_names() {
        let written = |command: &str| {
            let payload = entry(command);
            let keys = written(&redisraft_resp::effects(&payload).step().unwrap())?;
            Some(keys.iter().map(|(_, key)| key.escape_ascii().to_string()).collect::<Vec<_>>().join(" "))
        };
        for (command, keys) in [
            ("SADDEX s EX 9 MEMBERS 1 m", "s"),
            ("ZMOVE a b MIN", "a b"),
            ("BLESS CLEAR k NO-EVICT", "k"),
            ("PHSET k p FIELDS 1 f v", "k"),
        ] {
            assert_eq!(written(command).as_deref(), Some(keys), "{command}");
        }
        for command in ["SWAPDB 0 1", "MOVE a 1 NEWER", "TS.ADD a 1 2", "NEWER a"] {
            assert_eq!(written(command), None, "{command}");
        }
    }

    #[test]
    fn a_command_that_was_learned_changes_the_keys_that_it_declares() {
        let text = |word: &str| Reply::Bulk(word.into());
        let list = |words: &str| Reply::Array(words.split(' ').map(text).collect());
        let part =
            |kind: &str, spec: &str| Reply::Array(vec![text("type"), text(kind), text("spec"), list(spec)]);
        let spec = |flags, at: &str| {
            let (begin, find) =
                (part("index", &format!("index {at}")), part("range", "lastkey 0 keystep 1 limit 0"));
            Reply::Array(vec![
                text("flags"),
                list(flags),
                text("begin_search"),
                begin,
                text("find_keys"),
                find,
            ])
        };
        let command = |name, flags, specs| {
            let mut parts = vec![text(name), text("-2"), list(flags)];
            parts.resize(8, Reply::Nil);
            Reply::Array([parts, vec![Reply::Array(specs), Reply::Array(Vec::new())]].concat())
        };
        keys::learn(&Reply::Array(vec![
            command("a.store", "write module", vec![spec("OW", "2"), spec("RO", "1")]),
            command("a.some", "write module", vec![spec("RW incomplete", "1")]),
            command("a.function", "write module movablekeys", vec![spec("RW", "1")]),
            command("a.keyless", "write module", Vec::new()),
            command("ts.add", "write module", vec![spec("RW", "1")]),
        ]));
        let changed = |command: &str| {
            let payload = entry(command);
            written(&redisraft_resp::effects(&payload).step().unwrap())
                .map(|keys| Vec::from_iter(keys.iter().map(|it| it.1.to_vec())))
        };
        assert_eq!(changed("A.STORE from to value"), Some(vec![b"to".to_vec()]));
        for command in ["A.SOME k", "A.FUNCTION k", "A.KEYLESS k", "TS.ADD k 1 2", "A.STORE from"] {
            assert_eq!(changed(command), None, "{command}");
        }
    }

    /// The table is made from the `COMMAND` of all supported servers.
    #[test]
    fn the_servers_agree_on_the_effects_with_one_key() {
        let table = include_str!("keys.txt");
        for name in ONE_KEY.split(' ') {
            assert!(has_one_key(name.as_bytes()), "{name} is out of order");
            assert!(table.lines().any(|line| line == format!("{name} 1:0,1,0")), "{name}");
        }
    }
}
