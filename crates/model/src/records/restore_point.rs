//! A restore point: one moment of all groups of a deployment, given as an index in the log of each group.
//!
//! Each group logs the whole point as a `DEL` in the database of its map. The point is encoded in the name of the key,
//! which does not exist. So servers and nodes of any release execute the command without harm. No client can forge a
//! point, because a group's clients can use only database 0.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use redisraft_consensus::Index;
use redisraft_text::echo;
use std::fmt;
use std::str::FromStr;

/// The database in which the `DEL` is logged.
pub const DATABASE: u32 = 1;
const HEAD: &str = "__raft_point__ ";
const TIME: &str = "%Y%m%dT%H%M%SZ";
const RANDOM_BITS: u32 = 22;
/// Stands in place of the millisecond in the name of a periodic point.
const PERIODIC: u32 = 1023;
/// In the reply to `RAFT.CLUSTER INIT FROM .. POINT`, a line about data that was not restored begins with this text.
/// `RAFT.GROUP FORM` passes these lines on.
pub const LEFT_OUT: &str = "left out: ";
/// In the same reply, a line about the memory of the restored cluster begins with this text.
pub const MAXMEMORY_NOTE: &str = "maxmemory: ";

/// The name of a restore point, such as `20261231T071926Z-5f0c22a1`. Names sort by time, also as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PointName {
    /// When the point was taken, in seconds since 1970, by the clock of the node that took it.
    pub time: i64,
    /// The millisecond or [`PERIODIC`], followed by random bits.
    serial: u32,
}

impl PointName {
    pub fn new(time_ms: i64, random: u32) -> PointName {
        let serial = ((time_ms.rem_euclid(1000) as u32) << RANDOM_BITS) | (random % (1 << RANDOM_BITS));
        PointName { time: time_ms.div_euclid(1000), serial }
    }

    /// Marks the name as that of a periodic point. One is taken each minute, and the backups keep only some of them.
    pub fn periodic(self) -> PointName {
        PointName { serial: self.serial | (PERIODIC << RANDOM_BITS), ..self }
    }

    /// `now` is in seconds since 1970.
    pub fn age_secs(self, now: u64) -> u64 {
        now.saturating_sub(self.time.max(0) as u64)
    }

    pub fn is_periodic(self) -> bool {
        self.serial >> RANDOM_BITS == PERIODIC
    }
}

impl fmt::Display for PointName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = Timestamp::from_second(self.time).unwrap_or_default();
        write!(f, "{}-{:08x}", time.strftime(TIME), self.serial)
    }
}

impl FromStr for PointName {
    type Err = String;

    /// Accepts upper and lower case.
    fn from_str(text: &str) -> Result<PointName, String> {
        let parse = || {
            let (time, serial) = text.split_once('-')?;
            let time = DateTime::strptime(TIME, time.to_ascii_uppercase()).ok()?;
            let time = Offset::UTC.to_timestamp(time).ok()?.as_second();
            Some(PointName { time, serial: u32::from_str_radix(serial, 16).ok()? })
        };
        parse().filter(|name| name.to_string().eq_ignore_ascii_case(text)).ok_or_else(|| {
            format!(
                "'{}' is not the name of a restore point, such as 20261231T071926Z-5f0c22a1: raftlog-tool backups \
                 lists them",
                echo(text)
            )
        })
    }
}

/// One group's part of a restore point.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Part {
    pub group: String,
    pub cluster_id: String,
    /// The last entry of that cluster's log that belongs to the point.
    pub index: Index,
}

/// Invariant: `parts` is not empty, and is in the order of the groups' names, each of which occurs once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RestorePoint {
    pub name: PointName,
    pub parts: Vec<Part>,
}

impl RestorePoint {
    pub fn part_of(&self, cluster_id: &str) -> Option<&Part> {
        self.parts.iter().find(|part| part.cluster_id == cluster_id)
    }

    /// The index of each group, as in `a=31 b=40`.
    pub fn indexes(&self) -> String {
        self.parts.iter().map(|part| format!("{}={}", part.group, part.index)).collect::<Vec<_>>().join(" ")
    }

    /// One line: the name, and then three words for each group.
    pub fn encode(&self) -> String {
        let part = |Part { group, cluster_id, index }: &Part| format!(" {group} {cluster_id} {index}");
        [self.name.to_string()].into_iter().chain(self.parts.iter().map(part)).collect()
    }

    /// Returns `None` for anything that [`RestorePoint::encode`] would not write.
    pub fn decode(bytes: &[u8]) -> Option<RestorePoint> {
        let text = std::str::from_utf8(bytes).ok().filter(|text| !text.contains(char::is_control))?;
        let words: Vec<&str> = text.split(' ').collect();
        let part = |words: &[&str; 3]| {
            Some(Part { group: words[0].into(), cluster_id: words[1].into(), index: words[2].parse().ok()? })
        };
        let parts: Vec<Part> = words[1..].as_chunks::<3>().0.iter().map(part).collect::<Option<_>>()?;
        let is_valid =
            !parts.is_empty() && !words.contains(&"") && parts.is_sorted_by(|a, b| a.group < b.group);
        Some(RestorePoint { name: words[0].parse().ok()?, parts })
            .filter(|it| is_valid && it.encode() == text)
    }

    /// The key of the `DEL` that logs this point.
    pub fn key(&self) -> String {
        format!("{HEAD}{}", self.encode())
    }

    /// The restore points in the payload of a normal entry.
    pub fn logged_in(payload: &[u8]) -> Vec<RestorePoint> {
        let (mut walk, mut points) = (redisraft_resp::effects(payload), Vec::new());
        while let Some(effect) = walk.step() {
            if effect.database == u64::from(DATABASE) && effect.is("del") {
                let text = effect.argument(1).and_then(|key| key.strip_prefix(HEAD.as_bytes()));
                points.extend(text.and_then(RestorePoint::decode));
            }
        }
        points
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::timestamp::sample::entry;

    const TEXT: &str = "20261223T000002Z-01c00005 a id-a 31 b id-b 40";

    #[test]
    fn names_sort_by_time_also_as_text() {
        let names =
            [(999, u32::MAX), (1000, 7), (1001, 0), (10_000, 0)].map(|(ms, it)| PointName::new(ms, it));
        assert!(names.is_sorted() && names.map(|name| name.to_string()).is_sorted());
    }

    #[test]
    fn name_is_parsed_in_either_case_and_in_no_other_form() {
        let name = PointName::new(1_797_984_002_007, 5);
        assert_eq!(name.to_string(), "20261223T000002Z-01c00005");
        assert_eq!("20261223t000002z-01C00005".parse(), Ok(name));
        for text in
            ["", "latest", "20261223T000002Z", "20261223T000002Z-1c00005", "20261223T000002Z-+1c00005"]
        {
            assert!(text.parse::<PointName>().unwrap_err().contains("is not the name"), "{text}");
        }
    }

    #[test]
    fn point_is_decoded_only_from_a_complete_sorted_list_of_groups() {
        let point = RestorePoint::decode(TEXT.as_bytes()).unwrap();
        assert_eq!((point.encode(), point.indexes()), (TEXT.into(), "a=31 b=40".into()));
        assert_eq!(point.part_of("id-b").map(|part| part.index), Some(40));
        for rest in
            ["", " a id", " a id 1 b", " a id x", " a  1", " b id 1 a di 2", " a id 1 a di 2", " a i\n 1"]
        {
            assert_eq!(RestorePoint::decode(format!("{}{rest}", point.name).as_bytes()), None, "{rest}");
        }
    }

    #[test]
    fn client_commands_cannot_forge_a_restore_point() {
        let point = RestorePoint::decode(TEXT.as_bytes()).unwrap();
        let key = point.key().replace(' ', "~");
        let logged = |text: String| RestorePoint::logged_in(&entry(&text));
        assert_eq!(logged(format!("SET a 1;SELECT 1;DEL {key};SELECT 0")), [point]);
        assert_eq!(logged(format!("DEL {key};SELECT 1;SET {key} 1;DEL nothing;SELECT 0")), []);
    }
}
