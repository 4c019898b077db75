//! The configuration files of a node: `packaging/raft.conf` with its blanks filled in, and a `redis.conf` that includes it.

use std::fmt::Write;
use std::path::Path;

use crate::features::{Feature, Features};

const SHIPPED: &str = include_str!("../../../../packaging/raft.conf");
/// The `requirepass` of all files. It stays there when the cluster's password changes, and is no edit then.
pub const FIRST_PASSWORD: &str = "first-password";

/// The feature that each line of the shipped file turns on.
const LINES: [(&str, Feature); 9] = [
    ("raft.follower-proxy", Feature::Forwarding),
    ("requirepass", Feature::Password),
    ("raft.share-config", Feature::SharedConfig),
    ("raft.seeds", Feature::Seeds),
    ("raft.replace-lost-nodes", Feature::ReplaceLostNodes),
    ("raft.backup-dir", Feature::Backups),
    ("raft.backup-interval", Feature::Backups),
    ("raft.backup-retention", Feature::Backups),
    ("raft.replication-port", Feature::ReplicationPort),
];

/// The addresses, paths and times of one node, and the password with which it joins.
pub struct Blanks<'a> {
    pub module: &'a Path,
    pub announced_port: u16,
    pub replication_port: u16,
    pub seeds: &'a str,
    pub backup_dir: &'a Path,
    pub backup_interval: &'a str,
    pub cluster_password: Option<&'a str>,
}

/// The shipped file, without its comments and the lines of the features that are off.
pub fn raft_conf(features: &Features, blanks: &Blanks) -> String {
    let mut text = String::new();
    for (name, shipped) in
        SHIPPED.lines().filter(|it| !it.starts_with('#')).filter_map(|it| it.split_once(' '))
    {
        if LINES.iter().any(|(line, feature)| *line == name && !features.contains(feature)) {
            text.extend((name == "raft.share-config").then_some("raft.share-config no\n"));
            continue;
        }
        let value = match name {
            "loadmodule" => format!("{:?}", blanks.module),
            "bind" => "127.0.0.1".to_owned(),
            "raft.addr" => format!("127.0.0.1:{}", blanks.announced_port),
            "requirepass" => FIRST_PASSWORD.to_owned(),
            "raft.cluster-password" => format!("{:?}", blanks.cluster_password.unwrap_or_default()),
            "raft.cluster-name" => "chaos".to_owned(),
            "raft.seeds" => blanks.seeds.to_owned(),
            "raft.backup-dir" => format!("{:?}", blanks.backup_dir),
            "raft.backup-interval" => blanks.backup_interval.to_owned(),
            "raft.replication-port" => blanks.replication_port.to_string(),
            _ => {
                let is_blank = shipped.contains(|it: char| it.is_ascii_uppercase() || it == '/');
                assert!(
                    !is_blank,
                    "packaging/raft.conf has a new word to fill in, or a path: {name} {shipped}"
                );
                shipped.to_owned()
            }
        };
        writeln!(text, "{name} {value}").expect("a String takes all");
    }
    text
}

/// These settings, and last the shipped file, as that file asks.
pub fn redis_conf(settings: &[(&str, String)], raft_conf: &Path) -> String {
    let lines: String = settings.iter().map(|(name, value)| format!("{name} {value}\n")).collect();
    format!("{lines}include {raft_conf:?}\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features;

    fn names(text: &str) -> Vec<&str> {
        text.lines()
            .filter(|line| !line.starts_with('#'))
            .filter_map(|it| Some(it.split_once(' ')?.0))
            .collect()
    }

    #[test]
    fn shipped_features_are_the_lines_of_the_shipped_file() {
        let blanks = Blanks {
            module: Path::new("module.so"),
            announced_port: 1,
            replication_port: 2,
            seeds: "a:1",
            backup_dir: Path::new("backups"),
            backup_interval: "1d",
            cluster_password: None,
        };
        let shipped: Features = features::SHIPPED.into_iter().chain([Feature::Forwarding]).collect();
        let whole = raft_conf(&shipped, &blanks);
        assert_eq!(names(&whole), names(SHIPPED));
        assert!(whole.contains("raft.share-config yes\n") && whole.contains("raft.replace-lost-nodes yes\n"));
        for &feature in &shipped {
            let others = shipped.iter().copied().filter(|other| *other != feature).collect();
            assert!(raft_conf(&others, &blanks).len() < whole.len(), "the file does not turn on {feature:?}");
        }
    }
}
