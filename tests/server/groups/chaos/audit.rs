//! Reads the log of a group, and checks each effect against the map at its place (S1, S7). Exactly the effects of
//! moves stand between the marks.

use cluster::{Client, Value};
use redisraft_frontend::once;
use redisraft_frontend::slots::{KEY, Map};
use redisraft_node::replication::moves;
use redisraft_resp::key_slot;

#[derive(Default)]
pub struct Audit {
    index: i64,
    /// None before the first map of the log, and after a gap.
    map: Option<Map>,
    pub keys: u64,
    pub fences: u64,
    /// How often the node that was asked had purged entries.
    pub gaps: u64,
}

impl Audit {
    /// Reads up to the present end of the log.
    pub fn catch_up(&mut self, client: &mut Client) {
        let end = client.run("RAFT.CHANGES").array()[0].integer();
        while self.index < end {
            let reply = client.run(&format!("RAFT.CHANGES {}", self.index));
            if reply.is_error("PURGED") {
                self.index = reply.text().split(' ').nth(1).and_then(|it| it.parse().ok()).expect("an index");
                (self.map, self.gaps) = (None, self.gaps + 1);
                continue;
            }
            let (next, entries) = (reply.array()[0].integer(), reply.array()[1].array());
            entries.iter().for_each(|entry| self.check(entry.array()[0].integer(), entry.array()[1].array()));
            self.index = next;
        }
    }

    /// The clients of the test write one key at a time, and use none of the mover's commands.
    fn check(&mut self, index: i64, effects: &[Value]) {
        let mut is_marked = false;
        for effect in effects {
            let words: Vec<String> = effect.array().iter().map(Value::text).collect();
            let (name, arguments) = (words[0].to_uppercase(), &words[1..]);
            if name == "SET" && arguments[0].as_bytes() == KEY {
                let map = Map::decode(arguments[1].as_bytes()).expect("a map");
                self.fences += self.map.as_ref().map_or(0, |before| map.fences - before.fences);
                self.map = Some(map);
                continue;
            }
            if name == "DEL" && [moves::BEGIN, moves::END].contains(&arguments[0].as_bytes()) {
                assert_eq!(is_marked, arguments[0].as_bytes() == moves::END, "the marks of entry {index}");
                is_marked = !is_marked;
                continue;
            }
            let Some(map) = &self.map else { continue };
            let arriving = map.arriving.clone().map(|it| it.slots).unwrap_or_default();
            let (allowed, step) = match name.as_str() {
                "SELECT" | "MULTI" | "EXEC" => continue,
                _ if once::KEYS.contains(&arguments[0].as_bytes()) || arguments == ["nothing"] => continue,
                "UNLINK" => (arriving.union(&map.to_clean_up), 1),
                "MSET" => (arriving, 2),
                "RESTORE" => (arriving, usize::MAX),
                _ => (map.served(), usize::MAX),
            };
            let is_move = ["UNLINK", "MSET", "RESTORE"].contains(&name.as_str());
            assert_eq!(is_marked, is_move, "whether {name} of entry {index} is marked");
            for key in arguments.iter().step_by(step) {
                assert!(
                    allowed.contains(key_slot(key.as_bytes())),
                    "entry {index} has {name} of {key} in {map:?}"
                );
                self.keys += 1;
            }
        }
        assert!(!is_marked, "entry {index} ends between two marks");
    }
}
