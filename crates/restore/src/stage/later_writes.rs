//! `KEEP-LATER` at the leader: leaves the keys out of the transaction that were written after the mistake (U11).
//!
//! The node that runs the restore sends the written keys that it finds in its log. The leader finds the most recent
//! writes through keyspace events. Some writes cause no event, such as `XACK` and those of many modules, so the leader
//! also compares the values.

use super::{Dataset, Surplus, Value, put};
use crate::beside::{self, Prefix};
use crate::key_set::KeySet;
use crate::plan::{MAX_TRANSACTION_BYTES, RESTORE_BYTES};
use crate::records::Record;
use crate::step::MALFORMED;
use redisraft_frontend::keyspace::Cursor;
use redisraft_frontend::keyspace::dump::{fingerprint, hash, is_same, registers};
use redisraft_frontend::replay::modules::MODULE_TYPE;
use redisraft_model::dataset::blessing;
use std::collections::{BTreeMap, HashSet};

/// The fingerprint and the expiry of a key that exists. `PFCOUNT` changes neither.
type Version = Option<([u8; 8], u64)>;

fn version(value: Option<Value>) -> Version {
    let read = |dump: &[u8]| match (registers(blessing::split(dump).0), dump.first()) {
        // The first byte tells whether the key is blessed.
        (Some(registers), Some(first)) => (hash(&registers) ^ u64::from(*first)).to_le_bytes(),
        _ => fingerprint(dump),
    };
    value.map(|(dump, expiry)| (read(&dump), expiry))
}

/// What a transaction changes.
#[derive(Default)]
pub struct Selection<'r> {
    pub restored: Vec<Record<'r>>,
    /// The records that are restored under these other names.
    pub beside: Vec<(Vec<u8>, Record<'r>)>,
    pub surplus: Surplus,
}

#[derive(Default)]
pub struct LaterWrites {
    /// The mistake was a flush, which left no keys. So each key that exists was written since.
    is_flush: bool,
    pub is_watching: bool,
    pub beside: Option<Prefix>,
    /// The written keys that the node running the restore has found in its log.
    pub logged: KeySet,
    /// The keys that have had a keyspace event.
    notified: KeySet,
    /// If set, the written keys are not completely known, for this reason.
    failure: Option<String>,
    /// For each record, the version of its key when the record arrived. The list is empty for a flush.
    versions: Vec<Version>,
    examined_bytes: usize,
    /// The keys that were left out, and are not `logged`.
    kept: KeySet,
}

impl LaterWrites {
    pub fn new(is_flush: bool) -> LaterWrites {
        LaterWrites { is_flush, ..LaterWrites::default() }
    }

    /// An expiry counts as a write, because on Valkey a client's `EXPIRE key 0` causes the same event.
    pub fn note_event(&mut self, database: u32, event: &[u8], key: &[u8]) {
        if !matches!(event, b"keymiss" | b"evicted") {
            self.failure = self.failure.take().or(self.notified.insert(database, key).err());
        }
    }

    pub fn note_flush(&mut self) {
        self.failure = Some("a database was flushed or swapped meanwhile: plan again".into());
    }

    /// `held` has all records so far.
    pub fn note_versions(&mut self, data: &impl Dataset, held: &[u8]) -> Result<(), String> {
        if !self.is_flush {
            let (records, length) = Record::decode_all(&held[self.examined_bytes..])?;
            for Record { database, key, .. } in records {
                self.versions.push(version(data.value(database, key)?));
            }
            self.examined_bytes += length;
        }
        Ok(())
    }

    fn check(&self) -> Result<(), String> {
        self.failure.clone().or((!self.is_watching).then(|| MALFORMED.into())).map_or(Ok(()), Err)
    }

    /// With `BESIDE`: the names for the former values of kept keys (U12). A value that the key or that name has already
    /// is left out. `is_restored` tells which keys the restore itself writes.
    fn names_beside<'r>(
        &self,
        data: &impl Dataset,
        former: impl Iterator<Item = Record<'r>>,
        is_restored: impl Fn(u32, &[u8]) -> Result<bool, String>,
    ) -> Result<Vec<(Vec<u8>, Record<'r>)>, String> {
        let Some(prefix) = &self.beside else { return Ok(Vec::new()) };
        let (mut named, mut keys, mut names) = (Vec::new(), HashSet::new(), HashSet::new());
        for record in former.filter(|it| !it.is_absent() && keys.insert((it.database, it.key))) {
            let (database, name) = (record.database, prefix.name(record.key));
            let values = [data.value(database, record.key)?, data.value(database, &name)?];
            if values.iter().flatten().any(|(dump, at)| *at == record.expiry && is_same(dump, record.value)) {
                continue;
            }
            if values[1].is_some() || is_restored(database, &name)? || !names.insert((database, name.clone()))
            {
                return Err(beside::taken(&name));
            }
            named.push((name, record));
        }
        Ok(named)
    }

    /// What the summary says after the number of keys that were brought back.
    pub fn mention(&self, beside: usize) -> String {
        self.beside.as_ref().map_or(String::new(), |_| format!(" ({beside} of them beside a kept key)"))
    }

    /// Decides what a transaction does with each record.
    pub fn select<'r>(
        &mut self,
        data: &impl Dataset,
        records: &[Record<'r>],
    ) -> Result<Selection<'r>, String> {
        self.check()?;
        let (mut selection, mut former) = (Selection::default(), Vec::new());
        for (at, record @ &Record { database, key, .. }) in records.iter().enumerate() {
            if self.logged.contains(database, key) {
                former.push(*record);
                continue;
            }
            // A key that has vanished without such an event was evicted, or has expired before `WATCH`.
            let now = version(data.value(database, key)?);
            let has_changed = now.is_some() && self.versions.get(at) != Some(&now);
            if has_changed || self.notified.contains(database, key) {
                self.kept.insert(database, key)?;
                former.push(*record);
            } else if !record.is_absent() {
                selection.restored.push(*record);
            } else if now.is_some() {
                selection.surplus.entry(database).or_default().insert(key.into());
            }
        }
        let recorded = records.iter().filter(|_| self.beside.is_some()).map(|it| (it.database, it.key));
        let recorded: HashSet<_> = recorded.collect();
        let is_restored = |database, name: &[u8]| Ok(recorded.contains(&(database, name)));
        selection.beside = self.names_beside(data, former.into_iter(), is_restored)?;
        Ok(selection)
    }

    /// For a swap: gives the written keys their present state in the spare databases. Returns how many keys of the past
    /// are left there, and how many of those have other names.
    pub fn carry_over(
        &mut self,
        data: &mut impl Dataset,
        spares: &BTreeMap<u32, u32>,
    ) -> Result<(u64, usize), String> {
        self.check()?;
        let (mut present, mut bytes) = (Vec::new(), 0);
        for &database in spares.keys() {
            let mut cursor = Cursor::START;
            while let Some(keys) = cursor.advance(|at| data.scan(database, at, b"*"))? {
                for key in keys {
                    let Some((dump, expiry)) = data.value(database, &key)? else { continue };
                    bytes += (key.len() + dump.len()) as u64 + RESTORE_BYTES;
                    if bytes > MAX_TRANSACTION_BYTES || dump.first() == Some(&MODULE_TYPE) {
                        return Err(
                            "a swap cannot keep the later writes, which are too large or have values of \
                                    modules: plan again with BY TRANSACTION"
                                .into(),
                        );
                    }
                    present.push((database, key, dump, expiry));
                }
            }
        }
        let mut former = Vec::new();
        let existing = present.iter().map(|(database, key, ..)| (*database, &key[..]));
        for (database, key) in self.logged.iter().chain(self.notified.iter()).chain(existing) {
            let Some(&spare) = spares.get(&database) else { continue };
            if let Some(value) = data.value(spare, key)? {
                former.extend(self.beside.is_some().then_some((database, key, value)));
                data.delete(spare, &[key]);
                if !self.logged.contains(database, key) {
                    self.kept.insert(database, key)?;
                }
            }
        }
        let former = former.iter().map(|(database, key, (value, expiry))| Record {
            database: *database,
            key,
            expiry: *expiry,
            value,
        });
        let is_restored = |database, name: &[u8]| Ok(data.value(spares[&database], name)?.is_some());
        let beside = self.names_beside(data, former, is_restored)?;
        for (name, Record { database, expiry, value, .. }) in &beside {
            put(data, spares[database], name, value, *expiry)?;
        }
        let sizes = data.sizes();
        for (database, key, dump, expiry) in &present {
            put(data, spares[database], key, dump, *expiry)?;
        }
        // One key of each spare database is its seal.
        Ok((spares.values().map(|spare| sizes[*spare as usize].saturating_sub(1)).sum(), beside.len()))
    }

    /// The part of the reply after the summary: the first page of the kept keys that the restoring node does not know
    /// of.
    pub fn report(&self) -> Vec<u8> {
        [b"\n", &self.kept.pieces().next().unwrap_or_default()[..]].concat()
    }
}
