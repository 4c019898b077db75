//! The dirty keys of a rollback, or of a failure: which effects make a key dirty or clean, and which keys are asked for next.

use bytes::Bytes;
use redisraft_model::dataset::rollback::{Key, MAX_ASKED_KEYS};
use redisraft_model::effects::access::{self, Access, Name};
use redisraft_model::records::implicit_deletions;
use redisraft_resp::{Effect, effects, encode_command};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The most keys that may become dirty in one rollback, and the bytes of their names.
pub const MAX_KEYS: usize = 100_000;
const MAX_NAME_BYTES: usize = 8 << 20;

/// The module's own key with the map of slots. The main thread acts on each of its values, so none may be skipped.
const MAP_OF_SLOTS: &[u8] = b"__raft_slots__";

#[derive(Clone, Copy, Default)]
struct Standing {
    is_dirty: bool,
    /// The number of the last skipped effect that has named it beside another key, or 0.
    link: u64,
}

/// All keys that have been dirty, by database. An `Err` of any method is a reason to reload.
#[derive(Default)]
pub struct DirtyKeys {
    keys: BTreeMap<u32, BTreeMap<Vec<u8>, Standing>>,
    count: usize,
    name_bytes: usize,
    /// How many are dirty now.
    pending: usize,
    links: u64,
}

impl DirtyKeys {
    pub fn pending(&self) -> usize {
        self.pending
    }

    /// Takes effects that the server has executed, and that the log lacks (L1).
    pub fn executed(&mut self, payload: &[u8]) -> Result<(), String> {
        walk(payload, |effect| match access::of(effect) {
            Some(Access::Nothing | Access::Note) => Ok(()),
            Some(Access::Replaces(written) | Access::Changes { written, .. }) => {
                written.into_iter().try_for_each(|name| self.add(name))
            }
            Some(Access::Unnamed) | None => Err(format!("it has executed {}", shown(effect))),
        })
    }

    /// Takes a committed entry, and appends the parts of it that the server may execute to `fed` (L2).
    pub fn sift(&mut self, payload: &Bytes, fed: &mut Vec<Bytes>) -> Result<(), String> {
        let mut from = 0;
        walk(payload, |effect| {
            let access =
                access::of(effect).ok_or_else(|| format!("the log goes on with {}", shown(effect)))?;
            if !self.admit(access)? {
                fed.extend((from < effect.offset).then(|| payload.slice(from..effect.offset)));
                from = effect.offset + effect.bytes.len();
                fed.extend(announcement(effect));
            }
            Ok(())
        })?;
        fed.push(payload.slice(from..));
        Ok(())
    }

    /// Takes the access of a committed effect. Returns whether its result is independent of the dirty keys.
    pub fn admit(&mut self, access: Access) -> Result<bool, String> {
        match access {
            Access::Nothing | Access::Unnamed => Ok(true),
            Access::Note => Ok(false),
            Access::Replaces(names) => {
                for name in names {
                    self.settle(name);
                }
                Ok(true)
            }
            Access::Changes { written, read } => {
                if !written.iter().chain(&read).any(|name| self.is_dirty(*name)) {
                    return Ok(true);
                }
                written.iter().try_for_each(|name| self.add(*name))?;
                if written.len() + read.len() > 1 {
                    self.links += 1;
                    let link = self.links;
                    for name in written.into_iter().chain(read) {
                        self.standing(name).into_iter().for_each(|standing| standing.link = link);
                    }
                }
                Ok(false)
            }
        }
    }

    fn standing(&mut self, (database, name): Name) -> Option<&mut Standing> {
        self.keys.get_mut(&database)?.get_mut(name)
    }

    fn is_dirty(&self, (database, name): Name) -> bool {
        self.keys.get(&database).and_then(|keys| keys.get(name)).is_some_and(|standing| standing.is_dirty)
    }

    pub fn add(&mut self, (database, name): Name) -> Result<(), String> {
        if name == MAP_OF_SLOTS {
            return Err("the map of slots is among the keys".into());
        }
        if self.standing((database, name)).is_none() {
            (self.count, self.name_bytes) = (self.count + 1, self.name_bytes + name.len());
            if self.count > MAX_KEYS || self.name_bytes > MAX_NAME_BYTES {
                return Err(format!(
                    "it concerns more than {MAX_KEYS} keys, or {} MiB of their names",
                    MAX_NAME_BYTES >> 20
                ));
            }
            self.keys.entry(database).or_default().insert(name.to_vec(), Standing::default());
        }
        let standing = self.standing((database, name)).expect("just added");
        let was_dirty = std::mem::replace(&mut standing.is_dirty, true);
        self.pending += usize::from(!was_dirty);
        Ok(())
    }

    /// Marks a key as clean, because the caller replaces its state. Returns whether it was dirty.
    pub fn settle(&mut self, name: Name) -> bool {
        let was_dirty = self.standing(name).is_some_and(|standing| std::mem::take(&mut standing.is_dirty));
        self.pending -= usize::from(was_dirty);
        was_dirty
    }

    /// The keys to ask for. Keys that effects link, such as two queues, make each other dirty again unless they are
    /// restored together. So they come after the other dirty keys, and are asked for even while they are not dirty.
    pub fn to_ask(&self) -> Vec<Key> {
        let all = self.keys.iter().flat_map(|(database, keys)| keys.iter().map(move |key| (*database, key)));
        let mut wanted: Vec<_> = all.filter(|(_, (_, it))| it.is_dirty || it.link > 0).collect();
        wanted.sort_by_key(|(_, (_, it))| (!it.is_dirty, it.link > 0, Reverse(it.link)));
        wanted.truncate(MAX_ASKED_KEYS);
        wanted.into_iter().map(|(database, (name, _))| Key { database, name: name.clone() }).collect()
    }

    /// The keys that are dirty now.
    pub fn dirty(&self) -> Vec<Key> {
        let all = self.keys.iter().flat_map(|(database, keys)| keys.iter().map(move |key| (*database, key)));
        let dirty = all.filter(|(_, (_, standing))| standing.is_dirty);
        dirty.map(|(database, (name, _))| Key { database, name: name.clone() }).collect()
    }

    /// All keys that have been dirty.
    pub fn into_keys(self) -> Vec<Key> {
        let of_database = |(database, keys): (u32, BTreeMap<Vec<u8>, Standing>)| {
            keys.into_keys().map(move |name| Key { database, name })
        };
        self.keys.into_iter().flat_map(of_database).collect()
    }
}

/// What is fed in place of a skipped expiry of fields: the deletion without any field, which only announces `hexpired`.
/// The deletion of a whole key is never skipped.
fn announcement(skipped: &Effect) -> Option<Bytes> {
    let ((_, key), mut command) = (implicit_deletions::of_effect(skipped)?, Vec::new());
    encode_command(&mut command, &[skipped.name(), key]);
    Some(command.into())
}

fn walk(payload: &[u8], mut visit: impl FnMut(&Effect) -> Result<(), String>) -> Result<(), String> {
    let mut walk = effects(payload);
    while let Some(effect) = walk.step() {
        visit(&effect)?;
    }
    match walk.rest().is_empty() {
        true => Ok(()),
        false => Err("an entry is not made of whole commands".into()),
    }
}

fn shown(effect: &Effect) -> String {
    format!("{:.32}", String::from_utf8_lossy(effect.name()).to_ascii_uppercase())
}
