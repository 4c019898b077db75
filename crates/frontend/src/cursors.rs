//! The cursors of `SCAN`, `HSCAN` and their like, which survive a change of the server that answers.
//!
//! A server's own cursor, the *position*, is a place in a hash table whose order differs in each process. So a client's
//! cursor also has the *tag* of the process that has given it. A leader starts over at a foreign tag, as a scan may repeat
//! elements.
//!
//! If followers did the same, two of them behind a balancer would restart each other's scans for ever. So a follower
//! answers a foreign cursor with an empty page, until the cursor has missed its own server [`MAX_MISSES`] times in a
//! row. Only then does it start over, and after [`MAX_RESTARTS`] of these the scan fails.
//!
//! The tag of a process that has led comes from its last term as the leader, and a term has one leader. Any other process
//! has its node's rank among the members, which tells it from the other followers, and the time of its start, which tells
//! it from the node's earlier processes. A process keeps the order of its tables when it loads a snapshot.
//!
//! | cursor | bits, from high to low |
//! |---|---|
//! | start and end | `0` |
//! | usual | position, tag, `1` |
//! | has missed its server | position, restarts, misses, tag, `10` |
//!
//! Cursors stay short, because libraries read them as a double or a signed number, and Lua prints 14 digits.

use redisraft_consensus::Term;
use redisraft_model::status::Status;
use redisraft_resp::crc16;
use redisraft_text::number;

/// With these, a usual cursor of a table with 2^31 buckets has 14 digits.
const TAG_BITS: u32 = 14;
const RANK_BITS: u32 = 3;
/// No process serves a page and is replaced within this time.
const START_UNIT_MS: u64 = 100;
const MISS_BITS: u32 = 6;
const RESTART_BITS: u32 = 2;

/// The longest position that fits into a cursor beside its other fields.
const POSITION_BITS: u32 = u64::BITS - (RESTART_BITS + MISS_BITS + TAG_BITS + 2);

const MAX_MISSES: u64 = mask(MISS_BITS);
const MAX_RESTARTS: u64 = mask(RESTART_BITS);

const fn mask(bits: u32) -> u64 {
    (1 << bits) - 1
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Cursor {
    position: u64,
    /// How often followers have started this scan over.
    restarts: u64,
    /// The empty pages since the last one of the server with this tag.
    misses: u64,
    tag: u64,
}

impl Cursor {
    /// Any number is some cursor.
    fn from_number(mut number: u64) -> Cursor {
        let has_missed = number & 1 == 0;
        let mut take = |bits| {
            let field = number & mask(bits);
            number >>= bits;
            field
        };
        take(1 + u32::from(has_missed));
        let tag = take(TAG_BITS);
        let (misses, restarts) = if has_missed { (take(MISS_BITS), take(RESTART_BITS)) } else { (0, 0) };
        match number {
            0 => Cursor::default(),
            position => Cursor { position, restarts, misses, tag },
        }
    }

    fn to_number(self) -> u64 {
        match self {
            Cursor { position, restarts: 0, misses: 0, tag } => (position << TAG_BITS | tag) << 1 | 1,
            Cursor { position, restarts, misses, tag } => {
                (((position << RESTART_BITS | restarts) << MISS_BITS | misses) << TAG_BITS | tag) << 2 | 0b10
            }
        }
    }
}

/// What a server does for a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It reads a page, whose cursor comes from [`Scanner::cursor`].
    Reads(Page),
    /// It answers with an empty page and this cursor.
    Waits(u64),
    /// It answers with [`WANDERS`].
    Fails,
}

pub const UNKNOWN_FORM: &str =
    "ERR not supported: the module cannot keep this cursor valid across a change of leader";
pub const WANDERS: &str = "ERR this scan keeps moving between servers, and would never end: start it again, and send all its \
     pages to one node";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Page {
    pub position: u64,
    restarts: u64,
}

/// The server that answers a page.
#[derive(Clone, Copy, Debug)]
pub struct Scanner {
    tag: u64,
    follows: bool,
}

impl Scanner {
    /// `led` is the last term in which this process has led, or 0. `started_ms` is the time of its start, since 1970.
    pub fn new(status: &Status, led: Term, started_ms: u64, follows: bool) -> Scanner {
        let tag = match led {
            // The id is added because a node takes over the rank of a member that leaves.
            0 => {
                let rank = status.members.iter().filter(|member| member.id < status.node_id).count() as u64;
                let start = started_ms / START_UNIT_MS + u64::from(crc16(&status.node_id.to_le_bytes()));
                (start << RANK_BITS | rank & mask(RANK_BITS)) << 1
            }
            // The id is added because a key may move to a group that is in the same term.
            term => term.wrapping_add(crc16(status.cluster_id.as_bytes()).into()) << 1 | 1,
        };
        Scanner { tag: tag & mask(TAG_BITS), follows }
    }

    pub fn step(self, cursor: u64) -> Step {
        let cursor = Cursor::from_number(cursor);
        let Cursor { position, restarts, misses, tag } = cursor;
        if tag == self.tag || position == 0 {
            Step::Reads(Page { position, restarts })
        } else if !self.follows {
            Step::Reads(Page { position: 0, restarts })
        } else if misses < MAX_MISSES {
            Step::Waits(Cursor { misses: misses + 1, ..cursor }.to_number())
        } else if restarts < MAX_RESTARTS {
            Step::Reads(Page { position: 0, restarts: restarts + 1 })
        } else {
            Step::Fails
        }
    }

    /// The client's cursor for the `position` that the server has given after `page`.
    pub fn cursor(self, page: Page, position: u64) -> u64 {
        match position {
            0 => 0,
            _ => Cursor { position, restarts: page.restarts, misses: 0, tag: self.tag }.to_number(),
        }
    }
}

/// How the reply of a scan begins, in both protocols.
const OPENING: &str = "*2\r\n$";

/// The reply of a scan up to its array of elements.
pub fn head(cursor: u64) -> String {
    format!("{OPENING}{}\r\n{cursor}\r\n", cursor.checked_ilog10().unwrap_or(0) + 1)
}

/// The position in the [`head`] of a server's reply, and the rest of that reply. Returns `None` for another kind of reply, and
/// for a position that fits into no cursor.
pub fn split_head(reply: &[u8]) -> Option<(u64, &[u8])> {
    let mut lines = reply.strip_prefix(OPENING.as_bytes())?.splitn(3, |byte| *byte == b'\n');
    let (_length, digits, rest) = (lines.next()?, lines.next()?, lines.next()?);
    let position = number(digits.strip_suffix(b"\r")?).filter(|it| *it <= mask(POSITION_BITS))?;
    Some((position, rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use redisraft_model::status::MemberStatus;
    use std::collections::BTreeSet;

    const ELEMENTS: u64 = 256;

    fn leader(term: Term) -> Scanner {
        Scanner::new(&Status::default(), term, 0, false)
    }

    fn started(node_id: u64, started_ms: u64) -> Scanner {
        let members = (0..8).map(|id| MemberStatus { id, ..MemberStatus::default() }).collect();
        Scanner::new(&Status { node_id, members, ..Status::default() }, 0, started_ms, true)
    }

    fn follower(node_id: u64) -> Scanner {
        started(node_id, 0)
    }

    /// Scans one element a page, in an order that depends on the server. Returns the number of pages, or `None` at an error.
    fn scan(mut server_of: impl FnMut(u64) -> Scanner) -> Option<u64> {
        let (mut cursor, mut seen) = (0, BTreeSet::new());
        for pages in 1..100_000 {
            let server = server_of(pages - 1);
            cursor = match server.step(cursor) {
                Step::Reads(page) => {
                    seen.insert((page.position + server.tag % 251) % ELEMENTS);
                    server.cursor(page, (page.position + 1) % ELEMENTS)
                }
                Step::Waits(next) => next,
                Step::Fails => return None,
            };
            if cursor == 0 {
                assert_eq!(seen.len() as u64, ELEMENTS);
                return Some(pages);
            }
        }
        panic!("the scan does not end");
    }

    #[test]
    fn each_new_leader_starts_over_at_once() {
        assert_eq!(scan(|_| leader(1)), Some(ELEMENTS));
        assert_eq!(scan(|page| leader(1 + (page / 100).min(9))), Some(900 + ELEMENTS));
    }

    #[test]
    fn leaders_of_different_terms_or_groups_have_different_tags() {
        let tags: BTreeSet<u64> = (1..=8192).map(|term| leader(term).tag).collect();
        assert_eq!(tags.len(), 8192);
        let of =
            |id: &str| Scanner::new(&Status { cluster_id: id.into(), ..Status::default() }, 1, 0, false).tag;
        assert_ne!(of("a"), of("b"));
    }

    #[test]
    fn followers_differ_from_each_other_from_their_earlier_processes_and_from_leaders() {
        let followers =
            (0..8).flat_map(|node| (0..1024).map(move |start| started(node, start * START_UNIT_MS)));
        let tags: BTreeSet<u64> = followers.chain((1..=8192).map(leader)).map(|it| it.tag).collect();
        assert_eq!(tags.len(), 2 * 8192);
    }

    #[test]
    fn followers_behind_a_balancer_leave_a_scan_to_its_server() {
        assert_eq!(scan(|page| follower(page % 2)), Some(2 * ELEMENTS - 1));
        assert_eq!(scan(|page| follower(page / MAX_MISSES % 2)), Some(ELEMENTS + 4 * MAX_MISSES));
        assert_eq!(scan(|page| [follower(0), follower(1), leader(1)][page as usize % 3]), Some(3 * ELEMENTS));
    }

    #[test]
    fn a_follower_takes_over_a_scan_whose_server_stays_away() {
        assert_eq!(scan(|page| follower(u64::from(page >= 100))), Some(100 + MAX_MISSES + ELEMENTS));
    }

    #[test]
    fn a_scan_that_keeps_moving_fails() {
        assert_eq!(scan(|page| follower(page / 100 % 2)), None);
        assert_eq!(scan(|page| [follower(7), leader(1)][page as usize / 100 % 2]), None);
    }

    #[test]
    fn a_short_cursor_without_a_tag_starts_over_anywhere() {
        for cursor in 0..1 << (TAG_BITS + 1) {
            assert_eq!([leader(1), follower(0)].map(|it| it.step(cursor)), [Step::Reads(Page::default()); 2]);
        }
    }

    #[test]
    fn a_cursor_has_at_most_14_digits() {
        let server = Scanner { tag: mask(TAG_BITS), follows: false };
        assert!((1..=31).all(|bits| server.cursor(Page::default(), mask(bits)) < 10u64.pow(14)));
    }

    #[test]
    fn only_a_whole_head_with_a_short_position_is_taken() {
        assert_eq!(split_head(b"*2\r\n$2\r\n17\r\n*0\r\n"), Some((17, &b"*0\r\n"[..])));
        for bytes in [
            "-ERR invalid cursor\r\n",
            "*2\r\n$2\r\n17\r",
            "*2\r\n$1\r\na\r\n",
            "",
            &head(1 << POSITION_BITS),
        ] {
            assert_eq!(split_head(bytes.as_bytes()), None, "{bytes}");
        }
    }

    proptest! {
        #[test]
        fn a_server_reads_on_at_its_own_cursor(
            position in 1u64..1 << 36, shift in 0u32..36, restarts in 0..=MAX_RESTARTS, tag: u64
        ) {
            let (server, page) = (follower(tag), Page { position: position >> shift | 1, restarts });
            prop_assert_eq!(server.step(server.cursor(page, page.position)), Step::Reads(page));
        }

        #[test]
        fn any_number_is_taken_and_never_ends_a_scan_unread(cursor: u64, shift in 0u32..64) {
            prop_assert_ne!(follower(1).step(cursor >> shift), Step::Waits(0));
            prop_assert_eq!(split_head(head(cursor >> shift).as_bytes()).map(|it| it.0), Some(cursor >> shift).filter(|it| it >> POSITION_BITS == 0));
        }
    }
}
