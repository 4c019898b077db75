//! The server's table of commands.

use cluster::{Connection, Value};

use crate::effects::{find, to_reply};
use redisraft_search::commands::Command;

pub struct Entry {
    pub command: Command,
    /// Flags, ACL categories and tips.
    properties: Vec<String>,
}

impl Entry {
    /// In lower case: `name` or `container|name`.
    pub fn name(&self) -> &str {
        &self.command.name
    }

    pub fn has(&self, property: &str) -> bool {
        self.properties.iter().any(|found| found == property)
    }

    /// Whether it, or its container, is among these names, which are separated by blanks.
    pub fn is_among(&self, names: &str) -> bool {
        names.split(' ').any(|name| self.name() == name || self.name().split('|').next() == Some(name))
    }

    /// Whether it would take a word for the name of a host, and connect to that.
    pub fn may_connect(&self) -> bool {
        self.is_among("migrate replicaof slaveof failover cluster|meet sentinel|monitor raft raft.denyoom")
            || self.is_among("raft.cluster raft.node")
    }
}

/// All commands and subcommands, in the order of their names.
pub fn entries(connection: &mut Connection) -> Vec<Entry> {
    let (table, docs) = (connection.run("COMMAND"), connection.run("COMMAND DOCS"));
    let mut entries = Vec::new();
    for row in table.array() {
        let docs = find(&docs, &row.array()[0].text());
        entries.push(entry(row, docs));
        let all = docs.and_then(|docs| find(docs, "subcommands"));
        for row in row.array()[9].array() {
            entries.push(entry(row, all.and_then(|all| find(all, &row.array()[0].text()))));
        }
    }
    entries.sort_by(|one, other| one.name().cmp(other.name()));
    assert!(entries.len() > 350, "the server lists {} commands", entries.len());
    entries
}

fn entry(row: &Value, docs: Option<&Value>) -> Entry {
    let row = row.array();
    let properties = [2, 6, 7].iter().flat_map(|column| row[*column].array()).map(Value::text).collect();
    Entry {
        command: Command::new(&row[0].text().to_ascii_lowercase(), docs.map(to_reply).as_ref()),
        properties,
    }
}
