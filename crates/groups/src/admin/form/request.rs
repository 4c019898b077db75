//! Parses the arguments of `RAFT.GROUP FORM`.

use super::FromBackups;
use super::plan::{check_one_owner, shown};
use crate::admin::{Arguments, name_of, usage};
use redisraft_frontend::slots::{MAX_GROUPS, Slots};
use redisraft_model::cluster::address::without_password;
use redisraft_text::{check_path_length, echo};
use std::fmt;

const OPTIONS: [&str; 5] = ["TAKEOVER", "FROM", "POINT", "NOUSERS", "FORCE"];

#[derive(Clone, Debug, PartialEq)]
pub struct FormRequest {
    /// Invariant: there is at least one group, and no two groups share a name, an address or a slot.
    pub groups: Vec<Named>,
    pub origin: Origin,
    pub is_forced: bool,
}

/// One future group, as the administrator has named it.
#[derive(Clone, Debug, PartialEq)]
pub struct Named {
    pub name: String,
    /// `host:port` of any node of the group.
    pub address: String,
    /// `None` leaves the choice to `plan/`.
    pub slots: Option<Slots>,
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.address)
    }
}

/// Where the keys come from.
#[derive(Clone, Debug, PartialEq)]
pub enum Origin {
    /// The named nodes already hold the keys, or are empty.
    Nodes,
    /// Each node replicates one master of a Redis Cluster.
    Takeover,
    /// A restore point of another deployment.
    Backups(FromBackups),
}

impl FormRequest {
    /// Refuses a long-running `FORM` if the server's `timeout` setting is on. The caller is not a blocked client, so
    /// the server would close its connection as idle, which cancels the command. Only `TAKEOVER` and `FROM` run that
    /// long.
    pub fn check_idle_timeout(&self, timeout: &str) -> Result<(), String> {
        match self.origin == Origin::Nodes || timeout == "0" {
            true => Ok(()),
            false => Err(format!(
                "this server's 'timeout {timeout}' would close this connection and so cancel FORM: run CONFIG SET \
                 timeout 0 here, and set it back after FORM has answered"
            )),
        }
    }

    /// Parses the words after `FORM`.
    pub(in crate::admin) fn of_words(words: &[&[u8]]) -> Result<FormRequest, String> {
        let is_option = |word: &&[u8]| OPTIONS.iter().any(|it| word.eq_ignore_ascii_case(it.as_bytes()));
        let (groups, options) = words.split_at(words.iter().position(is_option).unwrap_or(words.len()));
        let mut request = FormRequest { groups: groups_in(groups)?, origin: Origin::Nodes, is_forced: false };
        let mut rest = options;
        while let [option, values @ ..] = rest {
            rest = request.take_option(&option.to_ascii_uppercase(), values)?;
        }
        if request.groups.is_empty() {
            return Err(usage("RAFT.GROUP", b"FORM"));
        }
        check_distinct(&request.groups).map(|()| request)
    }

    /// Applies one option. `words` follow the option; returns those that it has not consumed.
    fn take_option<'w>(&mut self, option: &[u8], words: &'w [&'w [u8]]) -> Result<&'w [&'w [u8]], String> {
        let value = words.first().map(|word| String::from_utf8_lossy(word)).filter(|it| !it.is_empty());
        match (option, &mut self.origin, value) {
            (b"FORCE", ..) => self.is_forced = true,
            (b"TAKEOVER", Origin::Nodes, _) => self.origin = Origin::Takeover,
            (b"NOUSERS", Origin::Backups(from), _) => from.restores_users = false,
            // The error does not quote the URL, because a URL may contain a password.
            (b"FROM", _, Some(path)) if path.contains("://") => {
                return Err(
                    "FROM takes a path on the nodes' machines, not a URL: download the backups first".into(),
                );
            }
            (b"FROM", Origin::Nodes, Some(path)) => {
                check_path_length(words[0])?;
                self.origin =
                    Origin::Backups(FromBackups { path: path.into(), point: None, restores_users: true });
                return Ok(&words[1..]);
            }
            (b"POINT", Origin::Backups(FromBackups { point: point @ None, .. }), Some(name)) => {
                *point = Some(name.parse()?);
                return Ok(&words[1..]);
            }
            _ => return Err(usage("RAFT.GROUP", b"FORM")),
        }
        Ok(words)
    }
}

fn groups_in(words: &[&[u8]]) -> Result<Vec<Named>, String> {
    let mut texts = words.iter().map(|word| String::from_utf8_lossy(word));
    if let Some(text) = texts.find(|text| without_password(text) != *text) {
        return Err(format!(
            "'{}' is a URL or has a login: write name=host:port, and give the login as raft.cluster-user and \
             raft.cluster-password",
            echo(without_password(&text))
        ));
    }
    // Groups may also be separated by commas. A word with only slots is not split, because its commas may be thousands
    // separators.
    let items: Vec<&[u8]> = words
        .iter()
        .flat_map(|word| {
            let has_group = word.contains(&b'=');
            word.split(move |byte| has_group && b", ".contains(byte))
        })
        .filter(|item| !item.is_empty())
        .collect();
    items.chunk_by(|_, next| !next.contains(&b'=') && !next.contains(&b':')).map(group_in).collect()
}

/// Parses one group. `items` are `name=host:port` and the slots after it.
fn group_in(items: &[&[u8]]) -> Result<Named, String> {
    let (first, slots) = (items[0], &items[1..]);
    let Some(at) = first.iter().position(|byte| *byte == b'=') else {
        return Err(format!("'{}' is not name=host:port: name one node of each group", echo(first)));
    };
    let name = name_of(&first[..at])?;
    let address = Arguments(&[&first[at + 1..]]).addresses()?.pop();
    let address = address.ok_or_else(|| format!("group {name} has no address: write {name}=host:port"))?;
    let slots = (!slots.is_empty()).then(|| Arguments(slots).slots()).transpose()?;
    Ok(Named { name, address, slots })
}

fn check_distinct(groups: &[Named]) -> Result<(), String> {
    if groups.len() > MAX_GROUPS {
        return Err(format!("{} groups are named, and a deployment has at most {MAX_GROUPS}", groups.len()));
    }
    for (at, Named { name, address, .. }) in groups.iter().enumerate() {
        if groups[..at].iter().any(|earlier| earlier.name == *name) {
            return Err(format!("group {name} is named twice: name one node of each group"));
        }
        if let Some(earlier) = groups[..at].iter().find(|it| it.address.eq_ignore_ascii_case(address)) {
            return Err(format!("the groups {} and {name} have the same address, {address}", earlier.name));
        }
    }
    let given: Vec<_> = groups.iter().filter_map(|it| Some((&it.name[..], it.slots.clone()?))).collect();
    let unowned = check_one_owner(&given)?;
    match given.len() == groups.len() && !unowned.is_empty() {
        true => Err(format!("the slots {} have no owner: write them after a group", shown(&unowned))),
        false => Ok(()),
    }
}
