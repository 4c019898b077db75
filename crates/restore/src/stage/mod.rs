//! The leader's side: the steps of `RAFT.RESTORING`, each of which is one command of its server.
//!
//! A spare database holds the key [`SEAL_KEY`] while it is filled. So any later leader can tell it from the data of
//! clients, and empties it. `watch.rs` hides its keys, and finds those that clients write there.

mod dataset;
mod later_writes;
mod watch;

pub use dataset::{Dataset, Value};
pub use watch::{Watch, Written};

use crate::beside::Prefix;
use crate::ownership::{self, MAP_DATABASE, Moved, ONLY_FIRST_DATABASE, is_in};
use crate::plan::{DELETE_BYTES, LeaderInfo, MAX_HELD_BYTES, MAX_TRANSACTION_BYTES, RESTORE_BYTES};
use crate::receipt::Receipt;
use crate::records::{Record, SHOWN_BYTES};
use crate::retries::remember;
use crate::step::{MALFORMED, Scope, Step};
use later_writes::{LaterWrites, Selection};
use redisraft_frontend::keyspace::dump::{fingerprint, hash, is_same};
use redisraft_frontend::keyspace::{Cursor, EvictionGuard};
use redisraft_frontend::once;
use redisraft_frontend::slots::Slots;
use redisraft_model::dataset::blessing::{self, Blessing};
use std::collections::{BTreeMap, BTreeSet, HashSet};

pub const SEAL_KEY: &[u8] = b"__raft_restore__";
/// A restore whose node is silent for this long is abandoned.
const TIMEOUT_US: u64 = 60_000_000;
const KEYS_PER_DELETE: usize = 256;
/// The answers of `COMPARE`, one byte for each record.
pub const SAME: u8 = b'=';
pub const OTHER: u8 = b'!';
pub const MISSING: u8 = b'-';

/// The keys that a transaction deletes, by database.
type Surplus = BTreeMap<u32, BTreeSet<Vec<u8>>>;

/// Who sends a step, in which leadership, and when.
#[derive(Clone, Copy)]
pub struct Caller {
    pub client: u64,
    pub epoch: u64,
    pub now_us: u64,
}

struct Begun {
    caller: Caller,
    id: String,
    pattern: Option<Vec<u8>>,
    /// For each database of the past: its spare one.
    spares: BTreeMap<u32, u32>,
    is_swap: bool,
    evictions: EvictionGuard,
    /// The records that are not written yet.
    held: Vec<u8>,
    received_bytes: u64,
    /// For `KEEP-LATER`.
    later: Option<LaterWrites>,
}

#[derive(Default)]
pub struct Stage {
    begun: Option<Begun>,
    /// The leadership in which the spare databases were last looked for.
    cleaned_epoch: u64,
    /// The spare database by whose use a client has ended the last restore.
    disturbed: Option<u32>,
}

/// The value of [`SEAL_KEY`] in a spare database. It names the database, so a copy elsewhere seals nothing.
pub fn seal(database: u32) -> Vec<u8> {
    format!("database {database} is filled by RAFT.RESTORE, and emptied if that fails").into_bytes()
}

/// A restore only adds to these keys. A retry of `RAFT.ONCE` must not be executed again.
pub fn is_kept(key: &[u8]) -> bool {
    once::KEYS.contains(&key)
}

fn put(data: &mut impl Dataset, database: u32, key: &[u8], dump: &[u8], expiry: u64) -> Result<(), String> {
    let (dump, blessing) = blessing::split(dump);
    data.force(database, &[b"RESTORE", key, expiry.to_string().as_bytes(), dump, b"REPLACE", b"ABSTTL"])?;
    let wanted = blessing.or(data.has_blessings().then_some(Blessing::Cleared));
    wanted.map_or(Ok(()), |wanted| data.bless(database, key, wanted))
}

fn empty(data: &mut impl Dataset, database: u32, written: &Written) -> Result<(), String> {
    let mut kept = Vec::new();
    for (_, key) in written.iter().filter(|(at, _)| *at == database) {
        kept.extend(data.value(database, key)?.map(|value| (key, value)));
    }
    data.force(database, &[b"FLUSHDB", b"ASYNC"])?;
    kept.iter().try_for_each(|(key, (dump, expiry))| put(data, database, key, dump, *expiry))
}

fn put_functions(data: &mut impl Dataset, functions: &[u8]) -> Result<(), String> {
    match functions.is_empty() || is_same(&data.functions(), functions) {
        true => Ok(()),
        false => data.force(0, &[b"FUNCTION", b"RESTORE", functions, b"FLUSH"]),
    }
}

impl Stage {
    /// Runs one step, and returns its reply. The gate must be open for writes.
    pub fn step(&mut self, data: &mut impl Dataset, caller: Caller, step: &Step) -> Result<Vec<u8>, String> {
        self.clean_up_if_written(data, caller.epoch);
        match *step {
            Step::LeaderInfo => {
                self.clean_up_if_due(data, caller.epoch, caller.now_us, |_| true);
                data.leader_info().map(|leader_info| leader_info.encode())
            }
            Step::Functions => Ok(Some(data.functions())
                .filter(|it| !it.is_empty())
                .map_or(Vec::new(), |it| fingerprint(&it).to_vec())),
            Step::Slots { map } => check_slots(data, map).map(|moved| moved.encode()),
            Step::Compare { records } => compare(data, records),
            Step::List { database, cursor, scope, ref left_out } => {
                list(data, database, cursor, scope, left_out)
            }
            Step::Names { database, cursor, scope } => names(data, database, cursor, scope),
            Step::Begin { id, scope, ref spares } => {
                self.begin(data, caller, id, scope, spares).map(|()| Vec::new())
            }
            Step::Add(bytes) => {
                self.go_on(data, caller, |begun, data| begun.add(data, bytes).map(|()| Vec::new()))
            }
            Step::KeepLater { .. } | Step::Beside { .. } | Step::Watch | Step::Keep { .. } => {
                self.go_on(data, caller, |begun, _| begun.keep_later(step).map(|()| Vec::new()))
            }
            Step::Remember { database, ref records } => self.go_on(data, caller, |_, data| {
                check_databases(data, [database])?;
                remember(data, database, records).map(|()| Vec::new())
            }),
            Step::Commit { length, functions, map, ref left_out } => {
                let reply = self.go_on(data, caller, |begun, data| {
                    check_slots(data, map)?.check_left_out(left_out)?;
                    begun.commit(data, length, functions, left_out)
                })?;
                self.begun = None;
                Ok(reply)
            }
            Step::End { id } => {
                self.begun.take_if(|begun| begun.id == id || begun.caller.epoch != caller.epoch);
                if self.begun.is_none() {
                    self.clean_up(data, caller.epoch, &Written::new());
                }
                data.log_receipt(&Receipt::abandoned(id));
                Ok(Vec::new())
            }
            Step::Hello | Step::Proof(_) | Step::Reach | Step::Job(_) => Err(MALFORMED.into()),
        }
    }

    fn watching(&mut self) -> Option<&mut LaterWrites> {
        self.begun.as_mut()?.later.as_mut().filter(|later| later.is_watching)
    }

    /// Handles a keyspace event that no step has caused.
    pub fn note_event(&mut self, database: u32, event: &[u8], key: &[u8]) {
        if let Some(later) = self.watching() {
            later.note_event(database, event, key);
        }
    }

    /// A client has flushed or swapped databases.
    pub fn note_flush(&mut self) {
        if let Some(later) = self.watching() {
            later.note_flush();
        }
    }

    /// Whether [`Stage::clean_up_if_due`] has work.
    pub fn is_due(&self, epoch: u64, now_us: u64, is_connected: impl Fn(u64) -> bool) -> bool {
        let is_left = |Begun { caller, .. }: &Begun| {
            !is_connected(caller.client) || now_us > caller.now_us + TIMEOUT_US
        };
        self.cleaned_epoch != epoch || self.begun.as_ref().is_some_and(is_left)
    }

    /// Abandons a restore whose connection or leadership is gone, be it that of another leader.
    pub fn clean_up_if_due(
        &mut self,
        data: &mut impl Dataset,
        epoch: u64,
        now_us: u64,
        is_connected: impl Fn(u64) -> bool,
    ) {
        self.clean_up_if_written(data, epoch);
        if self.is_due(epoch, now_us, is_connected) {
            self.clean_up(data, epoch, &Written::new());
        }
    }

    /// U10. This runs before every other clean-up, and before every step.
    fn clean_up_if_written(&mut self, data: &mut impl Dataset, epoch: u64) {
        let written = data.take_written();
        if let Some((database, _)) = written.first() {
            self.disturbed = Some(*database);
            self.clean_up(data, epoch, &written);
        }
    }

    /// This node does not lead.
    pub fn forget(&mut self) {
        *self = Stage::default();
    }

    /// Empties the sealed databases of all but the `written` keys.
    fn clean_up(&mut self, data: &mut impl Dataset, epoch: u64, written: &Written) {
        (self.begun, self.cleaned_epoch) = (None, epoch);
        for database in data.sealed() {
            match empty(data, database, written) {
                Ok(()) => {
                    log::warn!("database {database} was emptied of a part of a restore that was abandoned")
                }
                Err(error) => {
                    log::error!("database {database} holds a part of a restore that was abandoned: {error}")
                }
            }
            data.log_receipt(&Receipt::abandoned("-"));
        }
    }

    fn begin(
        &mut self,
        data: &mut impl Dataset,
        caller: Caller,
        id: &str,
        scope: Scope,
        pairs: &[[u32; 2]],
    ) -> Result<(), String> {
        self.clean_up_if_due(data, caller.epoch, caller.now_us, |_| true);
        if let Some(other) = &self.begun {
            return Err(format!("restore {} is running", other.id));
        }
        let leader_info = data.leader_info()?;
        let mut spares = BTreeMap::new();
        for &[database, spare] in pairs {
            if database.max(spare) >= leader_info.databases {
                return Err("the leader lacks a database: plan again".into());
            }
            if leader_info.sizes.contains_key(&spare) || !leader_info.can_swap {
                return Err(format!("database {spare} can no longer serve for a swap: plan again"));
            }
            spares.insert(database, spare);
        }
        // Database 0 is never taken for sealed, and only a swap removes the seals.
        let distinct: BTreeSet<u32> = spares.keys().chain(spares.values()).copied().collect();
        let is_usable = |spare: &u32| *spare != 0 && scope == Scope::Swap;
        if distinct.len() != 2 * pairs.len() || !spares.values().all(is_usable) {
            return Err(MALFORMED.into());
        }
        self.disturbed = None;
        for spare in spares.values() {
            data.force(*spare, &[b"SET", SEAL_KEY, &seal(*spare)])?;
        }
        self.begun = Some(Begun {
            caller,
            id: id.into(),
            pattern: scope.pattern().map(<[u8]>::to_vec),
            spares,
            is_swap: scope == Scope::Swap,
            evictions: EvictionGuard::begin(data),
            held: Vec::new(),
            received_bytes: 0,
            later: None,
        });
        Ok(())
    }

    /// Runs a step of the caller's restore. A failure abandons that.
    fn go_on<D: Dataset>(
        &mut self,
        data: &mut D,
        caller: Caller,
        work: impl FnOnce(&mut Begun, &mut D) -> Result<Vec<u8>, String>,
    ) -> Result<Vec<u8>, String> {
        let is_own =
            |begun: &&mut Begun| (begun.caller.client, begun.caller.epoch) == (caller.client, caller.epoch);
        let begun = self.begun.as_mut().filter(is_own).ok_or_else(|| match self.disturbed {
            Some(spare) => {
                format!("a client has written to the spare database {spare}, and its keys stay: plan again")
            }
            None => "the leadership has changed meanwhile".into(),
        })?;
        begun.caller = caller;
        begun
            .check_seals(data)
            .and_then(|()| work(begun, data))
            .inspect_err(|_| self.clean_up(data, caller.epoch, &Written::new()))
    }
}

/// U7. `past` is the map of the past, or empty.
fn check_slots(data: &mut impl Dataset, past: &[u8]) -> Result<Moved, String> {
    data.map()?
        .map_or(Ok(Moved::default()), |present| ownership::check(ownership::map_in(past)?.as_ref(), &present))
}

fn check_databases(data: &mut impl Dataset, used: impl IntoIterator<Item = u32>) -> Result<(), String> {
    match used.into_iter().max().unwrap_or(0) {
        0 => Ok(()),
        _ if data.map()?.is_some() => Err(ONLY_FIRST_DATABASE.into()),
        last if last as usize >= data.sizes().len() => Err(format!("the leader lacks database {last}")),
        _ => Ok(()),
    }
}

fn compare(data: &mut impl Dataset, records: &[u8]) -> Result<Vec<u8>, String> {
    let (records, _) = Record::decode_all(records)?;
    check_databases(data, records.iter().map(|record| record.database))?;
    let verdict = |record: &Record| {
        Ok(match data.value(record.database, record.key)? {
            None => MISSING,
            Some((dump, expiry)) if expiry == record.expiry && fingerprint(&dump) == record.value => SAME,
            Some(_) => OTHER,
        })
    };
    records.iter().map(verdict).collect()
}

/// Records with the start of each name, its length in place of the expiry, and its hash. The next cursor comes first.
fn list(
    data: &mut impl Dataset,
    database: u32,
    cursor: u64,
    scope: Scope,
    left_out: &Slots,
) -> Result<Vec<u8>, String> {
    let (cursor, keys) = data.scan(database, cursor, scope.pattern().unwrap_or(b"*"))?;
    let mut reply = cursor.to_le_bytes().to_vec();
    let has_map = database == MAP_DATABASE && data.map()?.is_some();
    for key in keys.iter().filter(|key| !is_kept(key) && !has_map && !is_in(left_out, database, key)) {
        let start = &key[..key.len().min(SHOWN_BYTES + 1)];
        Record { database, key: start, expiry: key.len() as u64, value: &hash(key).to_le_bytes() }
            .encode(&mut reply);
    }
    Ok(reply)
}

/// The next cursor, and then records without values.
fn names(data: &mut impl Dataset, database: u32, cursor: u64, scope: Scope) -> Result<Vec<u8>, String> {
    let (cursor, keys) = data.scan(database, cursor, scope.pattern().unwrap_or(b"*"))?;
    let mut reply = cursor.to_le_bytes().to_vec();
    keys.iter().filter(|key| !is_kept(key)).for_each(|key| Record::absent(database, key).encode(&mut reply));
    Ok(reply)
}

impl Begun {
    fn keep_later(&mut self, step: &Step) -> Result<(), String> {
        match (step, &mut self.later) {
            (&Step::KeepLater { is_flush }, None)
                if self.received_bytes == 0 && (is_flush || !self.is_swap) =>
            {
                self.later = Some(LaterWrites::new(is_flush))
            }
            (Step::Beside { prefix }, Some(later)) => later.beside = Some(Prefix::parse(prefix)?),
            (Step::Watch, Some(later)) => later.is_watching = true,
            (Step::Keep { names }, Some(later)) => later.logged.insert_records(names)?,
            _ => return Err(MALFORMED.into()),
        }
        Ok(())
    }

    fn check_seals(&self, data: &mut impl Dataset) -> Result<(), String> {
        let sealed = if self.is_swap { data.sealed() } else { Vec::new() };
        match self.spares.values().find(|spare| !sealed.contains(spare)) {
            Some(spare) => Err(format!("a client has flushed or swapped the spare database {spare}")),
            None if self.is_swap && self.evictions.has_evicted(data) => {
                Err("the leader has evicted keys meanwhile: raise maxmemory".into())
            }
            None => Ok(()),
        }
    }

    fn add(&mut self, data: &mut impl Dataset, bytes: &[u8]) -> Result<(), String> {
        self.received_bytes += bytes.len() as u64;
        if (self.held.len() + bytes.len()) as u64 > MAX_HELD_BYTES {
            return Err("there are too many keys for a transaction".into());
        }
        self.held.extend_from_slice(bytes);
        if !self.is_swap {
            return self.later.as_mut().map_or(Ok(()), |later| later.note_versions(data, &self.held));
        }
        let (records, length) = Record::decode_all(&self.held)?;
        for Record { database, key, expiry, value } in records {
            let spare = self.spares.get(&database).ok_or(MALFORMED)?;
            let (dump, blessing) = blessing::split(value);
            let restored =
                data.force(*spare, &[b"RESTORE", key, expiry.to_string().as_bytes(), dump, b"ABSTTL"]);
            match restored.and_then(|()| blessing.map_or(Ok(()), |it| data.bless(*spare, key, it))) {
                Ok(()) => {}
                // `SCAN` may name a key twice.
                Err(error) if error.starts_with("BUSYKEY") => {}
                Err(error) => return Err(refused(key, &error)),
            }
        }
        self.held.drain(..length);
        Ok(())
    }

    fn commit(
        &mut self,
        data: &mut impl Dataset,
        length: u64,
        functions: &[u8],
        left_out: &Slots,
    ) -> Result<Vec<u8>, String> {
        let (records, whole) = Record::decode_all(&self.held)?;
        let spared = data.map()?.map_or_else(Slots::default, |map| map.owned().intersection(left_out));
        let touches_left_out = self.is_swap && !spared.is_empty()
            || records.iter().any(|record| is_in(left_out, record.database, record.key));
        if length != self.received_bytes || whole != self.held.len() || touches_left_out {
            return Err(MALFORMED.into());
        }
        check_databases(
            data,
            records.iter().map(|record| record.database).chain(self.spares.keys().copied()),
        )?;
        let mut leader_info = data.leader_info()?;
        if data.map()?.is_some() {
            leader_info.sizes.remove(&MAP_DATABASE); // so it is neither searched for keys to delete, nor flushed
        }
        let summary = match (&mut self.later, self.is_swap) {
            (None, true) => self.swap(data, &leader_info, functions)?,
            (None, false) => rewrite(
                data,
                &leader_info,
                &records,
                Surplus::new(),
                (self.pattern.as_deref(), left_out),
                functions,
            )?,
            (Some(later), true) => {
                let (restored, beside) = later.carry_over(data, &self.spares)?;
                let beside = later.mention(beside);
                // The databases that the mistake has left alone must not be flushed.
                leader_info.sizes.retain(|database, _| self.spares.values().any(|spare| spare == database));
                self.swap(data, &leader_info, &[])?;
                format!("0 keys deleted, 0 overwritten, {restored} brought back{beside}")
            }
            (Some(later), false) => {
                let Selection { mut restored, beside, surplus } = later.select(data, &records)?;
                restored.extend(beside.iter().map(|(name, record)| Record { key: name, ..*record }));
                leader_info.sizes.clear(); // so no database is searched for further keys to delete
                rewrite(data, &leader_info, &restored, surplus, (None, left_out), &[])?
                    + &later.mention(beside.len())
            }
        };
        // An undo is limited to the receipt's pattern, which the names of `BESIDE` need not match.
        let pattern =
            self.pattern.clone().filter(|_| self.later.as_ref().is_none_or(|it| it.beside.is_none()));
        data.log_receipt(&Receipt { id: self.id.clone(), is_done: true, pattern, spared });
        log::warn!("restore {} is executed: {summary}", self.id);
        Ok([summary.into_bytes(), self.later.as_ref().map_or(Vec::new(), LaterWrites::report)].concat())
    }

    fn swap(
        &self,
        data: &mut impl Dataset,
        leader_info: &LeaderInfo,
        functions: &[u8],
    ) -> Result<String, String> {
        let is_spare = |database: &u32| self.spares.values().any(|spare| spare == database);
        let in_use: Vec<u32> =
            leader_info.sizes.keys().copied().filter(|database| !is_spare(database)).collect();
        let mut kept = Vec::new();
        for (database, key) in in_use.iter().flat_map(|database| once::KEYS.map(|key| (*database, key))) {
            kept.extend(data.value(database, key)?.map(|value| (database, key, value)));
        }
        put_functions(data, functions)?;
        // Nothing can fail from here on: the server has these commands, and has made these dumps.
        for (database, spare) in &self.spares {
            data.delete(*spare, &[SEAL_KEY]);
            data.force(0, &[b"SWAPDB", database.to_string().as_bytes(), spare.to_string().as_bytes()])?;
        }
        // A flush is also what tells tracking clients, which a swap does not.
        let emptied = in_use.iter().filter(|database| !self.spares.contains_key(database));
        for database in emptied.chain(self.spares.values()) {
            data.force(*database, &[b"FLUSHDB", b"ASYNC"])?;
        }
        for (database, key, (dump, expiry)) in &kept {
            put(data, *database, key, dump, *expiry)?;
        }
        let count = |spares: bool| -> u64 {
            leader_info
                .sizes
                .iter()
                .filter(|(database, _)| is_spare(database) == spares)
                .map(|(_, keys)| keys)
                .sum()
        };
        let (restored, replaced) = (count(true) - self.spares.len() as u64, count(false) - kept.len() as u64);
        Ok(format!("{restored} keys have taken the place of {replaced}"))
    }
}

fn refused(key: &[u8], error: &str) -> String {
    format!("the leader does not take the value of {}: {error}", crate::records::shown(key))
}

/// Replaces the keys that match `pattern` with `records`, and deletes `surplus`. Keys in the `left_out` slots are not
/// deleted. After an `Err` the dataset is unchanged.
fn rewrite(
    data: &mut impl Dataset,
    leader_info: &LeaderInfo,
    records: &[Record],
    mut surplus: Surplus,
    (pattern, left_out): (Option<&[u8]>, &Slots),
    functions: &[u8],
) -> Result<String, String> {
    let (mut known, mut changes, mut bytes) = (HashSet::with_capacity(records.len()), Vec::new(), 0);
    for record in records.iter().filter(|record| known.insert((record.database, record.key))) {
        let old = data.value(record.database, record.key)?;
        if !old.as_ref().is_some_and(|(dump, expiry)| *expiry == record.expiry && is_same(dump, record.value))
        {
            bytes += (record.key.len() + record.value.len()) as u64 + RESTORE_BYTES;
            changes.push((record, old));
        }
    }
    for database in leader_info.sizes.keys() {
        let mut cursor = Cursor::START;
        while let Some(mut keys) = cursor.advance(|at| data.scan(*database, at, pattern.unwrap_or(b"*")))? {
            keys.retain(|key| !known.contains(&(*database, key.as_slice())) && !is_kept(key));
            keys.retain(|key| !is_in(left_out, *database, key));
            surplus.entry(*database).or_default().extend(keys);
        }
    }
    bytes += surplus.values().flatten().map(|key| key.len() as u64 + DELETE_BYTES).sum::<u64>();
    if bytes + functions.len() as u64 > MAX_TRANSACTION_BYTES {
        return Err("too much has changed since the plan for one transaction: plan again".into());
    }
    let mut done = 0;
    let written = changes.iter().try_for_each(|(Record { database, key, expiry, value }, _)| {
        put(data, *database, key, value, *expiry).map(|()| done += 1).map_err(|error| refused(key, &error))
    });
    if let Err(reason) = written.and_then(|()| put_functions(data, functions)) {
        for (Record { database, key, .. }, old) in &changes[..done] {
            match old {
                Some((dump, expiry)) => put(data, *database, key, dump, *expiry)?,
                None => data.delete(*database, &[key]),
            }
        }
        return Err(reason);
    }
    for (database, keys) in &surplus {
        let keys: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
        keys.chunks(KEYS_PER_DELETE).for_each(|keys| data.delete(*database, keys));
    }
    let deleted: usize = surplus.values().map(BTreeSet::len).sum();
    let overwritten = changes.iter().filter(|(_, old)| old.is_some()).count();
    Ok(format!(
        "{deleted} keys deleted, {overwritten} overwritten, {} brought back",
        changes.len() - overwritten
    ))
}

#[cfg(test)]
mod tests;
