//! The server that a node runs in: its kind and version.

use redisraft_resp::info_field;
use std::fmt;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Redis,
    Valkey,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::Redis => "redis",
            Kind::Valkey => "valkey",
        }
    }
}

/// Written as `redis 7.0.15`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Server {
    pub kind: Kind,
    /// Major, minor, patch.
    pub version: [u32; 3],
}

impl Server {
    /// The server of this kind whose version is written as in `8.0.2`.
    pub(super) fn of(kind: Kind, numbers: &str) -> Option<Server> {
        Some(Server { kind, version: version(numbers)? })
    }

    /// Parses `INFO server`. Valkey's own field takes precedence, because Valkey also reports a compatible Redis
    /// version.
    pub fn from_info(info: &str) -> Option<Server> {
        let field = |kind, name: &str| Server::of(kind, info_field(info, name)?);
        field(Kind::Valkey, "valkey_version").or_else(|| field(Kind::Redis, "redis_version"))
    }
}

/// Before this release `RM_Call` ran scripts with the rights of the default user, so anyone allowed to run a script
/// could do everything.
const FIRST_REDIS: [u32; 3] = [7, 0, 6];

/// The newest minor releases whose internals the module was checked against.
const NEWEST_REDIS: [u32; 2] = [8, 12];
const NEWEST_VALKEY: [u32; 2] = [9, 2];

impl Server {
    pub fn is_checked(self) -> bool {
        let [major, minor, _] = self.version;
        [major, minor] <= if self.kind == Kind::Redis { NEWEST_REDIS } else { NEWEST_VALKEY }
    }

    /// The reason why the module refuses this server, if it does.
    pub fn refusal(self) -> Option<String> {
        let is_unsafe = self.kind == Kind::Redis && self.version < FIRST_REDIS;
        is_unsafe.then(|| {
            format!(
                "this is {self}, but the module needs redis 7.0.6 or newer: older servers let scripts that \
                 a module runs bypass the ACL, so any user who may use EVAL could read and write \
                 everything; upgrade the server"
            )
        })
    }
}

impl fmt::Display for Server {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.version;
        write!(formatter, "{} {major}.{minor}.{patch}", self.kind.name())
    }
}

impl FromStr for Server {
    type Err = ();

    fn from_str(text: &str) -> Result<Server, ()> {
        let (name, numbers) = text.split_once(' ').ok_or(())?;
        let kind = [Kind::Redis, Kind::Valkey].into_iter().find(|kind| kind.name() == name).ok_or(())?;
        Server::of(kind, numbers).ok_or(())
    }
}

/// Parses `8.0.2`. A suffix, as in `8.0.0-rc1`, is ignored.
pub fn version(text: &str) -> Option<[u32; 3]> {
    let mut numbers = text.trim_end().splitn(3, '.');
    let (major, minor, patch) = (numbers.next()?, numbers.next()?, numbers.next()?);
    let patch = patch.split(|letter: char| !letter.is_ascii_digit()).next()?;
    Some([major.parse().ok()?, minor.parse().ok()?, patch.parse().ok()?])
}

/// Whether `follower` executes all that `leader` replicates.
///
/// | follower | leader | |
/// |---|---|---|
/// | the same release or a newer one | of the same kind | yes: servers go on executing what older ones replicate |
/// | an older one | of the same kind | perhaps not: Redis 8.6 replicates `HINCRBYFLOAT` as `HSETEX`, which is unknown below 8.0 |
/// | Valkey | Redis up to 7.2 | yes: Valkey is a fork of Redis 7.2 |
/// | Valkey | Redis since 7.4 | perhaps not: fields of hashes that expire, vector sets |
/// | Redis | Valkey | perhaps not: Valkey has added commands of its own |
pub fn can_follow(follower: Server, leader: Server) -> bool {
    let release = |server: Server| (server.version[0], server.version[1]);
    match (follower.kind, leader.kind) {
        (Kind::Valkey, Kind::Redis) => release(leader) <= (7, 2),
        (Kind::Redis, Kind::Valkey) => false,
        (Kind::Redis, Kind::Redis) | (Kind::Valkey, Kind::Valkey) => release(follower) >= release(leader),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_that_let_scripts_pass_by_the_acl_are_refused() {
        let refused = |text: &str| text.parse::<Server>().expect(text).refusal().is_some();
        for old in ["redis 6.2.14", "redis 7.0.0", "redis 7.0.5"] {
            assert!(refused(old), "{old}");
        }
        for new in
            ["redis 7.0.6", "redis 7.0.15", "redis 7.2.0", "redis 8.8.0", "valkey 7.0.0", "valkey 8.0.1"]
        {
            assert!(!refused(new), "{new}");
        }
    }

    #[test]
    fn a_server_is_known_by_its_info() {
        for (info, expected) in [
            ("# Server\r\nredis_version:7.0.15\r\nredis_git_sha1:00000000\r\n", "redis 7.0.15"),
            ("redis_version:8.0.0-rc1\r\nredis_mode:standalone\r\n", "redis 8.0.0"),
            ("redis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:8.0.1\r\n", "valkey 8.0.1"),
        ] {
            let server = Server::from_info(info).expect(info);
            assert_eq!(server.to_string(), expected);
            assert_eq!(expected.parse(), Ok(server));
        }
        assert_eq!(Server::from_info("redis_version:unstable\r\n"), None);
        for text in ["", "redis", "redis 7", "redis 7.0", "memcached 1.6.9", "redis 7.0.x", "redis -1.0.0"] {
            assert_eq!(text.parse::<Server>(), Err(()), "{text}");
        }
    }

    #[test]
    fn who_can_follow_whom() {
        for (follower, leader, can) in [
            ("redis 7.0.15", "redis 7.0.15", true),
            ("redis 7.0.6", "redis 7.0.15", true),
            ("redis 8.8.0", "redis 7.0.15", true),
            ("redis 7.0.15", "redis 8.8.0", false),
            ("redis 8.0.2", "redis 8.6.1", false),
            ("valkey 9.1.0", "valkey 8.0.1", true),
            ("valkey 8.0.1", "valkey 8.1.1", false),
            ("valkey 8.0.1", "redis 7.2.4", true),
            ("valkey 9.1.0", "redis 7.4.0", false),
            ("redis 8.8.0", "valkey 8.0.1", false),
        ] {
            let parsed = |text: &str| text.parse::<Server>().expect(text);
            assert_eq!(can_follow(parsed(follower), parsed(leader)), can, "{follower} behind {leader}");
        }
    }
}
