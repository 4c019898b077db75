//! The `name:value` lines of a reply to `INFO`.

/// The value in the first line of this name.
pub fn info_field<'i>(info: &'i str, name: &str) -> Option<&'i str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// One line of `INFO keyspace`, as `db3:keys=5,expires=0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatabaseInfo<'i> {
    pub database: u32,
    pub line: &'i str,
}

impl DatabaseInfo<'_> {
    /// The count of this name, as `keys`. It is 0 if the server does not report it.
    pub fn count(&self, name: &str) -> u64 {
        let mut counts = self.line.split([':', ',']).filter_map(|count| count.split_once('='));
        counts.find(|(found, _)| *found == name).and_then(|(_, count)| count.parse().ok()).unwrap_or(0)
    }
}

/// The databases in a reply to `INFO keyspace`, which are those that have keys.
pub fn info_databases(info: &str) -> impl Iterator<Item = DatabaseInfo<'_>> {
    info.lines().filter_map(|line| {
        Some(DatabaseInfo { database: line.strip_prefix("db")?.split_once(':')?.0.parse().ok()?, line })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyspace_gives_the_counts_of_each_database() {
        let info = "# Keyspace\r\ndb0:keys=5,expires=1,subexpiry=2\r\ndb12:keys=7,expires=0\r\n";
        let counts = |it: DatabaseInfo| (it.database, it.count("keys"), it.count("subexpiry"));
        assert_eq!(info_databases(info).map(counts).collect::<Vec<_>>(), [(0, 5, 2), (12, 7, 0)]);
    }
}
