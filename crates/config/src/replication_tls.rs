//! The settings by which a plain server encrypts its replication. Nodes and gateways use links of their own, so these
//! settings are allowed only together with `raft.tls-enabled`, which encrypts those links.

/// `tls-cluster` is what a former node of a Redis Cluster has.
pub const SETTINGS: [&str; 2] = ["tls-replication", "tls-cluster"];

/// The setting of [`SETTINGS`] that this command turns on, if it is such a `CONFIG SET`.
pub fn turned_on_by(words: &[&[u8]]) -> Option<&'static str> {
    // The server reads a name and a value only up to a zero byte.
    let is = |word: &[u8], text: &str| {
        word.split(|byte| *byte == 0).next().is_some_and(|word| word.eq_ignore_ascii_case(text.as_bytes()))
    };
    let [command, subcommand, arguments @ ..] = words else { return None };
    let pairs = if is(command, "config") && is(subcommand, "set") { arguments.as_chunks().0 } else { &[] };
    SETTINGS
        .into_iter()
        .find(|setting| pairs.iter().any(|[name, value]| is(name, setting) && is(value, "yes")))
}

/// Why `setting` cannot be on while `raft.tls-enabled` is off.
pub fn refusal(setting: &str) -> String {
    format!(
        "{setting} yes needs raft.tls-enabled yes, without which nodes, gateways and replicas get all writes in clear \
         text: turn that on first (docs/tls.md), or set {setting} no"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_config_set_to_yes_turns_a_setting_on() {
        for (line, setting) in [
            ("config SET hz 10 TLS-Replication YES", Some("tls-replication")),
            ("CONFIG SET tls-cluster\0x yes", Some("tls-cluster")),
            ("CONFIG SET tls-replication no", None),
            ("CONFIG SET masterauth tls-cluster yes 1", None),
            ("CONFIG GET tls-cluster yes", None),
            ("CONFIG", None),
        ] {
            assert_eq!(turned_on_by(&Vec::from_iter(line.split(' ').map(str::as_bytes))), setting, "{line}");
        }
    }
}
