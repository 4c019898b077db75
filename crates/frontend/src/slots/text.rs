//! The map as it is stored and sent: lines of words. A text for people stands last in its line.
//!
//! ```text
//!   <magic> 1 <deployment> <name> <cluster id, or -> <fences> <failed moves> <unswept> <orphaned>
//!   range <first> <last> <owner> <version>
//!   fence <attempt> <target> <slots>
//!   arriving <attempt> <source> <slots>
//!   group <name> <cluster id> <generation> <serial> <has left> <silence>
//!   node <group> <id> <address> <peer address> <has arrived> <is healthy>
//!   move <group> <name> <state> <slots> <sources> <left> <keys> <percent> <pause> <setbacks> <message>
//! ```

use super::{Arrival, Fence, Group, Map, Move, MoveState, Node, Owners, Range, check_name};
use redisraft_text::echo;
use std::str::{FromStr, Split};

/// How a map of any format begins. It is random, because in a cluster without groups a client may use the map's key.
const MAGIC: &str = "slots-5f0c9b7e41d8a263";
const FORMAT: &str = "1";
/// Far above any real counter, and so low that no sum of them overflows.
const MAX_COUNTER: u64 = 1 << 48;

impl Map {
    /// Whether this value of the map's key is a map, be it one that this release cannot read.
    pub fn is_stored_in(value: &[u8]) -> bool {
        value.starts_with(MAGIC.as_bytes())
    }

    pub fn encode(&self) -> Vec<u8> {
        let Map { deployment, name, fences, failed_moves, to_clean_up, orphaned, .. } = self;
        let cluster_id = self.cluster_id.as_deref().unwrap_or("-");
        let mut lines = vec![format!(
            "{MAGIC} {FORMAT} {deployment} {name} {cluster_id} {fences} {failed_moves} {to_clean_up} {orphaned}"
        )];
        for Range { first, last, owner, version } in self.owners.ranges() {
            lines.push(format!("range {first} {last} {owner} {version}"));
        }
        lines.extend(self.fence.iter().map(|it| format!("fence {} {} {}", it.attempt, it.target, it.slots)));
        lines.extend(
            self.arriving.iter().map(|it| format!("arriving {} {} {}", it.attempt, it.source, it.slots)),
        );
        for (group, Group { cluster_id, generation, serial, has_left, nodes, moves, silence }) in &self.groups
        {
            let silence = silence.replace('\n', " ");
            lines.push(format!("group {group} {cluster_id} {generation} {serial} {has_left} {silence}"));
            for Node { id, addr, peer_addr, has_arrived, is_healthy } in nodes {
                lines.push(format!("node {group} {id} {addr} {peer_addr} {has_arrived} {is_healthy}"));
            }
            for Move { name, state, slots, sources, left, keys, percent, pause_ms, setbacks, message } in
                moves
            {
                let (state, sources, message) = (state.name(), sources.join(","), message.replace('\n', " "));
                lines.push(format!(
                    "move {group} {name} {state} {slots} {sources} {left} {keys} {percent} {pause_ms} {setbacks} {message}"
                ));
            }
        }
        lines.join("\n").into_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Result<Map, String> {
        let damaged = |what: &str| format!("the map of slots is damaged: {what}");
        let in_line =
            |number: usize, line: &str| damaged(&format!("line {number} is '{}'", echo(line.as_bytes())));
        let mut lines = std::str::from_utf8(bytes).map_err(|_| damaged("it is not text"))?.split('\n');
        let head = lines.next().unwrap_or_default();
        let mut words = Words(head.split(' '));
        let mut map = match (words.0.next(), words.0.next()) {
            (Some(MAGIC), Some(FORMAT)) => words.head().ok_or_else(|| in_line(1, head))?,
            (Some(MAGIC), Some(other)) => {
                let other = echo(other.as_bytes());
                return Err(format!(
                    "the map of slots has format {other}, and this release reads {FORMAT}: upgrade the module"
                ));
            }
            _ => return Err(in_line(1, head)),
        };
        let mut ranges = Vec::new();
        for (number, line) in (2..).zip(lines) {
            Words(line.split(' ')).add_to(&mut map, &mut ranges).ok_or_else(|| in_line(number, line))?;
        }
        map.owners = Owners::new(ranges).ok_or_else(|| damaged("its ranges do not have each slot once"))?;
        map.defect().map_or(Ok(map), |defect| Err(damaged(defect)))
    }
}

struct Words<'l>(Split<'l, char>);

impl Words<'_> {
    fn take<T: FromStr>(&mut self) -> Option<T> {
        self.0.next()?.parse().ok()
    }

    fn name(&mut self) -> Option<String> {
        check_name(self.0.next()?.as_bytes()).ok().map(String::from)
    }

    fn counter(&mut self) -> Option<u64> {
        self.take().filter(|number| *number < MAX_COUNTER)
    }

    fn rest(&mut self) -> String {
        self.0.by_ref().collect::<Vec<_>>().join(" ")
    }

    fn head(mut self) -> Option<Map> {
        let mut map = Map::new(&self.name()?, &self.name()?, self.0.next()?, Vec::new());
        map.groups.clear();
        map.cluster_id.take_if(|id| id == "-");
        (map.fences, map.failed_moves) = (self.counter()?, self.counter()?);
        (map.to_clean_up, map.orphaned) = (self.take()?, self.take()?);
        self.0.next().is_none().then_some(map)
    }

    fn add_to(mut self, map: &mut Map, ranges: &mut Vec<Range>) -> Option<()> {
        match self.0.next()? {
            "range" => ranges.push(Range {
                first: self.take()?,
                last: self.take()?,
                owner: self.name()?,
                version: self.counter()?,
            }),
            "fence" => {
                map.fence = Some(Fence { attempt: self.name()?, target: self.name()?, slots: self.take()? })
            }
            "arriving" => {
                map.arriving =
                    Some(Arrival { attempt: self.name()?, source: self.name()?, slots: self.take()? })
            }
            "group" => {
                let group = map.groups.entry(self.name()?).or_default();
                (group.cluster_id, group.generation, group.serial) =
                    (self.take()?, self.counter()?, self.counter()?);
                (group.has_left, group.silence) = (self.take()?, self.rest());
            }
            "node" => map.groups.get_mut(self.0.next()?)?.nodes.push(Node {
                id: self.take()?,
                addr: self.take()?,
                peer_addr: self.take()?,
                has_arrived: self.take()?,
                is_healthy: self.take()?,
            }),
            "move" => map.groups.get_mut(self.0.next()?)?.moves.push(Move {
                name: self.name()?,
                state: self
                    .0
                    .next()
                    .and_then(|word| MoveState::ALL.into_iter().find(|it| it.name() == word))?,
                slots: self.take()?,
                sources: self.0.next()?.split(',').map(String::from).collect(),
                left: self.take()?,
                keys: self.counter()?,
                percent: self.counter()?,
                pause_ms: self.counter()?,
                setbacks: self.counter()?,
                message: self.rest(),
            }),
            _ => return None,
        }
        self.0.next().is_none().then_some(())
    }
}
