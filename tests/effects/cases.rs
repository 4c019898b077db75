//! Calls whose result depends on the process, a setting or the clock, and that are too rare to be drawn.

pub struct Case {
    /// The case is left out on a server without this command, or without the option that follows it.
    pub needs: &'static str,
    /// A `CONFIG SET` of each node, the leader first.
    pub settings: [&'static str; 2],
    /// Follows the dataset of `KEYS` and `HARD`. All short times to live are over afterwards.
    pub setup: &'static str,
    pub calls: &'static str,
}

const fn case(needs: &'static str, setup: &'static str, calls: &'static str) -> Case {
    Case { needs, settings: ["", ""], setup, calls }
}

/// The field `gone` has expired, and the hash has a time to live.
const HASH: &str = "HSET hash:5 gone 1 a 2 b 3;HPEXPIRE hash:5 9000000 FIELDS 1 a;HPEXPIRE hash:5 1 FIELDS 1 gone;\
    PEXPIRE hash:5 9000000";
const ONLY_GONE: &str = "HSET hash:5 gone 1;PEXPIRE hash:5 9000000;HPEXPIRE hash:5 1 FIELDS 1 gone";
/// A hash is restored after one of its fields has expired.
const RESTORED: &str = "HSET hash:5 gone 1 a 2;HPEXPIRE hash:5 1 FIELDS 1 gone;DEBUG SLEEP 0.002;\
    EVAL redis.call('RESTORE','hash:6',0,redis.call('DUMP','hash:5')) 0";

/// Nodes of two entries each. Entries 1, 4 and 5 are pending, and 9 is not read yet.
pub const STREAM: &str = "XADD stream:5 1 f v;XADD stream:5 2 f v;XADD stream:5 3 f v;XADD stream:5 4 f v;XADD stream:5 5 f v;\
    XADD stream:5 6 f v;XADD stream:5 7 f v;XADD stream:5 8 f v;XGROUP CREATE stream:5 g 0;\
    XREADGROUP GROUP g c STREAMS stream:5 >;XACK stream:5 g 2 3 6 7 8;XADD stream:5 9 f v";

/// With blocks of five entries, these trims of `STREAM` stop at the end of the first block. With blocks of two they go on.
const BLOCKS_OF_2: &str = "stream-node-max-entries 2";
const BLOCKS_OF_5: &str = "stream-node-max-entries 5";
const EXACT_XTRIM: Case = case("xtrim ACKED", STREAM, "XTRIM stream:5 MAXLEN 5 ACKED");
const EXACT_XADD: Case = case("xtrim ACKED", STREAM, "XADD stream:5 MAXLEN = 6 ACKED 10 f v");

const NAMED: &str = "XADD stream:6 IDMP p i * f 1;XADD stream:6 IDMP p j * f 2;XADD stream:6 IDMP p i MAXLEN ~ 9 LIMIT 5 * f 3";

pub const CASES: [Case; 30] = [
    case(
        "sort",
        "",
        "SORT set:2 BY weight:* ALPHA STORE list:5;SORT zset:2 BY weight:* ALPHA LIMIT 1 9 STORE list:1",
    ),
    case("sort", "", "SORT set:2 BY nothing:* ALPHA GET # GET weight:* STORE set:2;SORT list:9 STORE list:0"),
    case(
        "sort",
        "EVAL for\ti=1,3000\tdo\tredis.call('SADD','set:5',i..'x')end 0",
        "SORT set:5 BY nothing:* ALPHA STORE list:5",
    ),
    case(
        "zrangestore",
        "",
        "ZRANGESTORE zset:5 zset:2 [f [t BYLEX;ZRANGESTORE zset:6 zset:2 [p [c BYLEX REV",
    ),
    case(
        "zremrangebylex",
        "",
        "ZREMRANGEBYLEX zset:2 [f [k;ZREMRANGEBYLEX zset:2 [m [t;ZREMRANGEBYLEX zset:1 - +",
    ),
    case(
        "georadius",
        "",
        "GEORADIUS geo:0 14 38 900 km STOREDIST zset:1;GEOSEARCHSTORE geo:1 geo:0 FROMMEMBER a BYRADIUS 1 m",
    ),
    case("hpexpire", HASH, "RPUSH list:5 5;SORT list:5 GET hash:*->gone GET hash:*->a STORE list:6"),
    case("hpexpire", HASH, "HPERSIST hash:5 FIELDS 2 gone a"),
    case("hpexpire", HASH, "HPEXPIRE hash:5 8000000 FIELDS 2 gone b"),
    case("hpexpire", HASH, "HDEL hash:5 gone a b;HSET hash:5 new 1"),
    case("hpexpire", HASH, "COPY hash:5 hash:6;COPY hash:5 hash:6 REPLACE DB 1"),
    case("hpexpire", ONLY_GONE, "COPY hash:5 hash:6;HSET hash:6 new 1"),
    case("hpexpire", HASH, "HINCRBY hash:5 gone 1;HINCRBYFLOAT hash:5 a 1.5"),
    case("hpexpire", HASH, "RENAME hash:5 hash:6;MOVE hash:6 1"),
    case("hpexpire", RESTORED, "HSET hash:6 new 1"),
    case("hpexpire", HASH, "HSETNX hash:5 gone 5"),
    case("hgetdel", HASH, "HGETDEL hash:5 FIELDS 3 gone a b;HSET hash:5 new 1"),
    case("hgetex", HASH, "HGETEX hash:5 PERSIST FIELDS 2 gone a"),
    case("hsetex", HASH, "HSETEX hash:5 KEEPTTL FIELDS 2 gone 5 a 6"),
    case("hsetex", ONLY_GONE, "HSETEX hash:5 FNX FIELDS 1 gone 5"),
    case("xtrim ACKED", STREAM, "XTRIM stream:5 MAXLEN ~ 0 ACKED"),
    case("xtrim ACKED", STREAM, "XTRIM stream:5 MINID ~ 9 LIMIT 4 ACKED"),
    case("xtrim ACKED", STREAM, "XADD stream:5 MINID ~ 8 ACKED 10 f v"),
    case("xtrim ACKED", STREAM, "XTRIM stream:5 MINID ~ 4 DELREF"),
    Case { settings: [BLOCKS_OF_5, BLOCKS_OF_2], ..EXACT_XTRIM },
    Case { settings: [BLOCKS_OF_5, BLOCKS_OF_2], ..EXACT_XADD },
    Case { settings: [BLOCKS_OF_2, BLOCKS_OF_5], ..EXACT_XTRIM },
    Case { settings: [BLOCKS_OF_2, BLOCKS_OF_5], ..EXACT_XADD },
    // One node has forgotten the name of a message, as it does by its clock.
    Case { settings: ["stream-idmp-maxsize 1", "stream-idmp-maxsize 9"], ..case("xidmprecord", "", NAMED) },
    Case { settings: ["stream-idmp-maxsize 9", "stream-idmp-maxsize 1"], ..case("xidmprecord", "", NAMED) },
];
