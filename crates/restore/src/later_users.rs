//! Keeps the restore of an earlier moment from reviving the logins that the backups show as revoked afterwards.

use redisraft_backup::{Entries, Folder};
use redisraft_model::shared_config::{Change, State};
use redisraft_storage::log::Kind;
use redisraft_storage::snapshot::split_config;
use redisraft_text::echo;
use std::fs::File;

/// A line of the reply names at most this many users.
const MAX_NAMED: usize = 20;

/// Deletes and changes the users of `shared`, which are those of entry `index`, as the rest of the backups does. Users
/// that were added later stay out, as the restore may be meant to undo them. Returns lines for the administrator.
pub fn follow(shared: &mut State, folder: &Folder, index: u64) -> Vec<String> {
    if !shared.is_on() {
        return Vec::new();
    }
    let mut later = shared.clone();
    let failure = read(&mut later, folder, index);
    let followed = shared.follow_users_of(&later);
    let line = |what: &str, exists: bool| {
        let names = followed.iter().filter(|(_, user)| user.is_some() == exists);
        let mut names: Vec<String> = names.map(|(name, _)| echo(name)).collect();
        if names.len() > MAX_NAMED {
            let further = names.split_off(MAX_NAMED).len();
            names.push(format!("and {further} more"));
        }
        (!names.is_empty()).then(|| format!("{what}: {}", names.join(", ")))
    };
    let unread =
        failure.map(|reason| format!("Check the users, as later changes of them may be missing: {reason}"));
    let lines = [
        line("users that were deleted later, and stay deleted", false),
        line("users that keep their later changes", true),
        unread,
    ];
    lines.into_iter().flatten().collect()
}

/// Advances `state` as far as the files can be read. Returns why some could not.
fn read(state: &mut State, folder: &Folder, mut index: u64) -> Option<String> {
    // The users that a cluster had when it stopped sharing them are the last that are known.
    let mut advance = |change: Option<Change>| {
        state.advance(change.filter(|change| !change.is_whole || !change.items.users.is_empty()))
    };
    let mut failure = None;
    let moment = index;
    for backup in folder.backups.iter().rev().filter(|backup| backup.index > moment) {
        match File::open(&backup.path).and_then(split_config) {
            Ok((config, _)) if config.is_empty() => {}
            Ok((config, _)) => {
                advance(Change::decode(&config));
                index = backup.index;
                break;
            }
            Err(error) => failure = Some(format!("{}: {error}", backup.path.display())),
        }
    }
    for range in folder.entries() {
        let first = index.max(*range.start()) + 1;
        for entry in
            (first <= *range.end()).then(|| Entries::new(folder, first..=*range.end())).into_iter().flatten()
        {
            match entry {
                Ok(entry) if entry.kind == Kind::Membership => {
                    advance(Change::behind_members(&entry.payload))
                }
                Ok(_) => {}
                Err(error) => failure = Some(error.to_string()),
            }
        }
    }
    failure
}
