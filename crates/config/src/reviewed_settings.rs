//! Finds the settings of a newer server that nobody has reviewed. The module cannot know what they do to replication.

const REVIEWED: &str = include_str!("reviewed_settings.txt");
/// The prefixes of the settings of Redis 8's own modules. Other modules' settings have a dot in their names.
const MODULES: [&str; 6] = ["search-", "ts-", "bf-", "cf-", "json-", "vset-"];

/// Returns a warning if any of these settings has not been reviewed. The names are in lower case.
pub fn warning<'n>(given: impl Iterator<Item = &'n str>) -> Option<String> {
    let is_reviewed =
        |name: &str| REVIEWED.lines().skip(1).flat_map(|line| line.split(' ')).any(|it| it == name);
    let is_of_module = |name: &str| name.contains('.') || MODULES.iter().any(|it| name.starts_with(it));
    let unreviewed = Vec::from_iter(given.filter(|name| !is_of_module(name) && !is_reviewed(name)));
    (!unreviewed.is_empty()).then(|| {
        format!(
            "these settings are newer than the module, which may not work with them: {}",
            unreviewed.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_setting_of_the_server_itself_is_reported() {
        assert_eq!(
            warning(["port", "slave-read-only", "raft.addr", "search-workers", "user"].into_iter()),
            None
        );
        assert!(warning(["port", "repl-telepathy"].into_iter()).unwrap().ends_with("them: repl-telepathy"));
    }
}
