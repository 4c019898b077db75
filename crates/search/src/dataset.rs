//! The data that drawn calls meet, and how a server describes what has become of it.

use crate::Words;
use redisraft_resp::info_field;

/// A library with one function that runs any command, and one that a command may call.
pub const LIBRARY: &str = "#!lua name=effects\n\
    redis.register_function('run', function(keys, words) return redis.call(unpack(words)) end)\n\
    redis.register_function('append', function(keys) return redis.call('APPEND', keys[1], 'x') end)";

/// The dataset that each command meets. `0` and `1` of a type are there, `1` for a limited time, and `2` is like `0`.
pub const KEYS: &str = "SET string:0 10;SET string:1 10 PX 9000000;SET string:2 text;RPUSH list:0 a b c;RPUSH list:1 a b;\
    RPUSH list:2 c b a n;SADD set:0 a b c;SADD set:1 b c n;SADD set:2 1 2 3;ZADD zset:0 1 a 2 b 3 c;ZADD zset:1 1 b 2 n;\
    ZADD zset:2 0 a 0 b 0 c;HSET hash:0 a 1 b 2 n 3;HSET hash:1 a x b y;HSET hash:2 a 1;HPEXPIRE hash:2 9000000 FIELDS 1 a;\
    HPEXPIRE hash:0 9000000 FIELDS 1 b;XADD stream:0 1-1 a 1;XADD stream:0 2-1 a 2;XADD stream:0 3-1 a 3;\
    XGROUP CREATE stream:0 g 0;XREADGROUP GROUP g c COUNT 2 STREAMS stream:0 >;XADD stream:1 1-1 a 1;XADD stream:1 2-1 a 1;\
    XGROUP CREATE stream:1 g 0;XREADGROUP GROUP g d STREAMS stream:1 >;XADD stream:2 1-1 a 1;XGROUP CREATE stream:2 g $;\
    GEOADD geo:0 13.3 38.1 a 15.1 37.5 b;GEOADD geo:1 13.3 38.1 c;GEOADD geo:2 15.1 37.5 n;PFADD hyperloglog:0 a b c;\
    PFADD hyperloglog:1 a;PFADD hyperloglog:2 x y;VADD vectorset:0 VALUES 2 1 0 a;VADD vectorset:0 VALUES 2 0 1 b;\
    VADD vectorset:1 VALUES 2 1 1 a;ARSET array:0 0 a b c;ARSET array:1 5 a;ARSET array:2 0 x;PEXPIRE list:1 9000000;\
    PEXPIRE set:1 9000000;PEXPIRE zset:1 9000000;PEXPIRE hash:1 9000000;PEXPIRE stream:1 9000000;\
    SPEXPIRE set:0 9000000 MEMBERS 1 b;BLESS SET string:0 NO-EVICT;BLESS SET list:0 NO-EVICT;BLESS SET zset:0 NO-EVICT;\
    HIMPORT PREPARE pair a b;PHSET pathhash:0 a FIELDS 2 a 1 b 2;PHSET pathhash:0 ab FIELDS 1 a 1;\
    PHSET pathhash:1 b FIELDS 1 n 1;PHSET pathhash:2 c FIELDS 1 a 1";

/// Commands are separated by `;`, and words by a blank.
pub fn commands_of(lines: &str) -> Vec<Words> {
    lines.split_terminator(';').map(|line| line.split(' ').map(Into::into).collect()).collect()
}

/// The command that returns a line for each key that matches `pattern`, in the first `databases`. A line begins with its
/// database. The fields `left_out` of streams and their groups are not shown.
pub fn describe(pattern: &str, databases: usize, left_out: &[&str]) -> Vec<String> {
    let first = ["EVAL_RO", include_str!("describe.lua"), "0", pattern, &databases.to_string()];
    first.iter().chain(left_out).map(|word| (*word).to_owned()).collect()
}

/// The fields of streams and their groups that may differ between the nodes after `command`, as `docs/differences.md` says.
/// `server` is the reply of `INFO server`.
pub fn unreplicated(server: &str, command: &str) -> Vec<&'static str> {
    let version = info_field(server, "redis_version").unwrap_or_default();
    let of_server = match version.starts_with("7.0.") || version.starts_with("7.2.") {
        true => &["entries-read", "lag"][..],
        false => &[],
    };
    let of_command = match command {
        // A consumer that gets nothing, or again what it has, does so on the leader alone.
        "xreadgroup" => &["deliveries", "consumers"][..],
        "xclaim" | "xautoclaim" => &["consumers"],
        // Each node forgets the names of messages by its own clock and settings.
        "xidmprecord" | "xadd" => &["pids-tracked", "iids-tracked", "iids-added", "iids-duplicates"],
        _ => &[],
    };
    [of_server, of_command, &["idmp-maxsize"]].concat()
}
