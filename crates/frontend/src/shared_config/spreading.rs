//! A client's change of users in a group: once it is committed here, the node pushes it to each other group.
//!
//! The usual reply is given only if every group has committed these records, and none had a later one. Each further change
//! then builds on them. Of two changes of one user that cross, the one that is outranked gets an error.

use super::gossip::{CONFLICT, Callee, OFF};
use crate::slots::Map;
use redisraft_model::bridge::Answer;
use redisraft_model::shared_config::{Edit, SWITCH, Scope, State, UsersAndSettings, Word};
use redisraft_model::status::{self, Status};

const CROSSED: &str =
    "another group has changed this user meanwhile: the change may have been made or not, send it again";
pub const TOO_EARLY: &str = "this group does not have the users of the deployment yet, and nothing was changed: the log of \
                             its leader says why. To change this group alone: CONFIG SET raft.share-config no";

/// Whether the edit must wait, because the users of the deployment would replace what it changes.
pub fn is_too_early(edit: &Edit, state: &State, map: Option<&Map>) -> bool {
    !edit.items.users.is_empty()
        && map.is_some_and(|map| !state.has_users_of(&map.deployment) && map.others().next().is_some())
}

#[derive(Default)]
pub struct Spreading {
    pub records: UsersAndSettings,
    /// The groups whose answers are missing.
    pub awaited: Vec<Callee>,
    /// The user whose connections the groups are to close, in place of merging the records.
    pub killed: Option<Word>,
    has_crossed: bool,
    blockers: Vec<String>,
}

impl Spreading {
    /// `state` has the edit, which was asked for at version `since`.
    pub fn new(edit: &Edit, since: u64, state: &State, map: Option<&Map>, status: &Status) -> Spreading {
        let mut it = Spreading { killed: edit.killed_user().cloned(), ..Spreading::default() };
        match map {
            _ if edit.items.users.is_empty() || state.deployment.is_none() => {}
            None if status.needs_groups
                && (status.node_role.is_witness || status.state != status::State::Up) =>
            {
                it.blockers.push("this node has no dataset, and so no addresses of other groups".into())
            }
            None => {}
            Some(map) if map.is_suspended(&status.cluster_id) => {
                it.blockers.push("this group tells nothing before RAFT.GROUP RESUME".into())
            }
            Some(map) => {
                // Users may have lost the deleted role of that name. No group must get the new role before that loss.
                let recreates_role = edit.items.users.keys().any(|name| state.is_recreated_role(name));
                let names: Vec<&Word> = match edit.scope == Scope::AllUsers || recreates_role {
                    true => state.names_after(b"").collect(),
                    false => edit.items.users.keys().collect(),
                };
                it.records = state.copy(names);
                it.has_crossed =
                    it.killed.is_none() && it.records.stamps.values().any(|stamp| stamp.copied > since);
                it.awaited = map.others().map(|(name, _)| Callee::of(map, name)).collect();
            }
        }
        it
    }

    /// Takes the reply of a group to the push.
    pub fn hear(&mut self, name: &str, reply: Result<String, String>) {
        self.awaited.retain(|it| it.name != name);
        match reply {
            Ok(word) if word == OFF => self.blockers.push(format!("group {name} has {SWITCH} no")),
            Ok(word) => self.has_crossed |= word == CONFLICT,
            Err(reason) => {
                self.blockers.push(format!("group {name}: {}", reason.replace(char::is_control, " ")))
            }
        }
    }

    /// The reply to the client, once all groups are heard.
    pub fn answer(&self, deleted_users: u64) -> Option<Answer> {
        self.awaited.is_empty().then(|| match &self.blockers[..] {
            _ if self.has_crossed => Answer::Refused(CROSSED.into()),
            [] => Answer::Count(deleted_users),
            blockers if self.killed.is_some() => Answer::Refused(format!(
                "the user's connections are closed in this group, but may be open in others: send the command again; {}",
                blockers.join("; ")
            )),
            blockers => Answer::Text(format!(
                "PENDING the change holds in this group, and is passed on until all have it; {}",
                blockers.join("; ")
            )),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared_config::gossip::tests::{founded, maps};
    use redisraft_model::shared_config::roles;

    #[test]
    fn the_usual_reply_needs_every_group_and_no_change_that_has_crossed() {
        let (mut state, mut other, [map, _]) = (founded(), founded(), maps());
        let (edit, since) =
            (Edit::of_users(Scope::Amend, [("ann".into(), Some(vec!["on".into()]))]), state.version);
        assert_eq!(
            [&state, &State::sample("ann")].map(|it| is_too_early(&edit, it, Some(&map))),
            [false, true]
        );
        state.make(edit.clone()).unwrap();
        let said = |state: &State, cluster_id: &str, reply: Result<&str, &str>| {
            let status = Status { cluster_id: cluster_id.into(), ..Status::default() };
            let mut spreading = Spreading::new(&edit, since, state, Some(&map), &status);
            assert_eq!(spreading.answer(0).is_none(), cluster_id == "id");
            spreading.hear("a", reply.map(String::from).map_err(String::from));
            format!("{:?}", spreading.answer(0))
        };
        for (cluster_id, reply, part) in [
            ("id", Ok("OK"), "Count"),
            ("id", Ok(CONFLICT), "send it again"),
            ("id", Ok(OFF), "PENDING"),
            ("id", Err("down"), "group a: down"),
            ("restored", Ok("OK"), "RESUME"),
        ] {
            assert!(said(&state, cluster_id, reply).contains(part), "{part}");
        }
        other.set("ann", None);
        state.make(Edit::of_copy(Scope::Amend, "d", other.copy(other.names_after(b"")))).unwrap();
        assert!(said(&state, "id", Ok("OK")).contains("send it again"));
    }

    #[test]
    fn a_role_with_a_deleted_ones_name_is_pushed_together_with_all_users() {
        let (mut state, [map, _]) = (founded(), maps());
        let status = Status { cluster_id: "id".into(), ..Status::default() };
        let pushes_users = [true, false, true, true].map(|exists| {
            let rules = exists.then(|| vec!["+get".into()]);
            let edit = Edit::of_users(Scope::Amend, [(roles::record_of(b"reader"), rules)]);
            state.make(edit.clone()).unwrap();
            Spreading::new(&edit, state.version, &state, Some(&map), &status)
                .records
                .users
                .contains_key(&b"ann"[..])
        });
        assert_eq!(pushes_users, [false, false, true, false]);
    }
}
