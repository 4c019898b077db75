//! `KEEP-LATER` on the node that gets the command: undoes one mistake, and leaves the keys unchanged that were written
//! since.
//!
//! ```text
//!   mistake          plan          CONFIRM    ADD ..    WATCH      KEEP ..   COMMIT
//!      |------ this node reads the writes from its log ---------|
//!                                                         |--- the leader sees them ---|
//! ```
//!
//! * U11 Such a restore changes no key that was written after the mistake. This node reads its log once more after the
//!   leader has answered `WATCH`. All earlier writes are committed by then, so the two spans overlap.
//!
//! `mistake.rs` interprets the entries, and `stage/later_writes.rs` is the leader's side.

use crate::beside::{self, Prefix};
use crate::files::SpoolFile;
use crate::history::{self, CancelCheck, OwnLog};
use crate::job::{Ask, Comparison, Restorer, UNREADABLE};
use crate::key_set::KeySet;
use crate::leader::Leader;
use crate::mistake::Mistake;
use crate::ownership::Coverage;
use crate::plan::{DELETE_BYTES, Keys};
use crate::records::Record;
use crate::stage::{MISSING, SAME};
use crate::step::{MALFORMED, Scope, Step};
use redisraft_frontend::keyspace::Cursor;
use redisraft_frontend::keyspace::dump::{fingerprint, hash};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

/// The log is read this often, so that no entry is purged before it has been read.
pub const READ_PERIOD: Duration = Duration::from_secs(2);

const BESIDE_ADVICE: &str =
    "To get their former values too, such as the jobs of a queue, add BESIDE former: to your command.";

pub struct KeepLater {
    node: Arc<Restorer>,
    backups: String,
    /// Keeps the unread entries in the log.
    log: OwnLog,
    read_at: Duration,
    pub mistake: Mistake,
    description: Vec<String>,
    /// The databases and the hashes of the keys that have a record.
    recorded: HashSet<(u32, u64)>,
    databases: BTreeSet<u32>,
    is_planned: bool,
    /// The keys that were written after they had got a record, so that the record is outdated.
    outdated: KeySet,
    /// The keys that the mistake has changed, and that stay as they are.
    pub kept: KeySet,
    /// Counts the keys that stay because their database was flushed or swapped later. There may be too many to list.
    flushed_since: Keys,
    beside: Option<Prefix>,
    /// The names under which the former values of `kept` keys come back.
    beside_names: KeySet,
}

impl KeepLater {
    /// Reads the mistake and the writes so far. `log` was opened before the moment was searched for.
    pub fn begin(
        node: &Arc<Restorer>,
        backups: &str,
        log: OwnLog,
        mistake: Mistake,
        beside: Option<Prefix>,
        check: CancelCheck,
    ) -> Result<KeepLater, String> {
        let mut this = KeepLater {
            node: node.clone(),
            backups: backups.into(),
            log,
            read_at: Duration::ZERO,
            mistake,
            description: Vec::new(),
            recorded: HashSet::new(),
            databases: BTreeSet::new(),
            is_planned: false,
            outdated: KeySet::default(),
            kept: KeySet::default(),
            flushed_since: Keys::default(),
            beside,
            beside_names: KeySet::default(),
        };
        this.read(check)?;
        this.description = this.mistake.close()?;
        Ok(this)
    }

    /// Reads all writes that have been answered.
    fn read(&mut self, check: CancelCheck) -> Result<(), String> {
        self.log = OwnLog::open(&self.node)?;
        let KeepLater { node, backups, log, mistake, .. } = self;
        history::read_since(node, log, backups, mistake.next, check, |payload| mistake.take(payload))?;
        if !self.is_planned {
            return Ok(());
        }
        let later = &mut self.mistake.later;
        for (database, key) in
            later.named.iter().filter(|(at, key)| self.recorded.contains(&(*at, hash(key))))
        {
            self.outdated.insert(database, key)?;
        }
        later.named = KeySet::default();
        match self.databases.iter().find(|database| later.has_database(**database)) {
            Some(database) => {
                Err(format!("database {database} was flushed or swapped meanwhile: plan again"))
            }
            None => Ok(()),
        }
    }

    /// Reads new entries if [`READ_PERIOD`] has passed. An error is ignored, because the final reading continues from
    /// the same entry.
    pub fn read_if_due(&mut self, check: CancelCheck) {
        if self.node.platform.now() >= self.read_at + READ_PERIOD {
            let _ = self.read(check);
            self.read_at = self.node.platform.now();
        }
    }

    /// Writes and counts those records of the past that are needed to undo the mistake.
    pub fn add(
        &mut self,
        batch: &[(Record, u64)],
        (file, comparison): (&mut SpoolFile, &mut Comparison),
        ask: Ask,
    ) -> Result<(), String> {
        let (Mistake { changed, later, .. }, mut chosen, mut bytes) = (&self.mistake, Vec::new(), Vec::new());
        let mut kept = Vec::new();
        for (record, memory) in batch.iter().filter(|(record, _)| changed.has(record.database, record.key)) {
            if later.has_database(record.database) {
                self.flushed_since.add(record.database, record.key, 0, 0);
            } else if later.has(record.database, record.key) {
                self.kept.insert(record.database, record.key)?;
                kept.push((record, *memory));
            } else {
                Record { value: &fingerprint(record.value), ..*record }.encode(&mut bytes);
                chosen.push((record, *memory));
            }
        }
        let verdicts = if chosen.is_empty() { Vec::new() } else { ask(&Step::Compare { records: &bytes })? };
        bytes.clear();
        for ((record @ &Record { database, key, .. }, memory), verdict) in chosen.into_iter().zip(verdicts) {
            if changed.is_flush() && verdict != MISSING {
                self.kept.insert(database, key)?;
                kept.push((record, memory));
            } else if !record.is_absent() || verdict != MISSING {
                record.encode(&mut bytes);
                self.databases.insert(database);
                comparison.difference.databases.insert(database);
                match (self.recorded.insert((database, hash(key))), record.is_absent()) {
                    (true, true) => {
                        comparison.difference.deleted.add(database, key, key.len() as u64 + DELETE_BYTES, 0)
                    }
                    (true, false) => comparison.count(record, memory, verdict),
                    (false, _) => {} // `SCAN` may name a key twice
                }
            }
        }
        file.write(&bytes)?;
        self.add_beside(kept, (file, comparison), ask)
    }

    /// With `BESIDE`: writes and counts the records of `kept` keys, unless the dataset has their former values already.
    /// The leader renames them, as it does with the records of keys that are written after the plan.
    fn add_beside(
        &mut self,
        mut kept: Vec<(&Record, u64)>,
        (file, comparison): (&mut SpoolFile, &mut Comparison),
        ask: Ask,
    ) -> Result<(), String> {
        kept.retain(|(record, _)| !record.is_absent());
        let Some(prefix) = self.beside.as_ref().filter(|_| !kept.is_empty()) else { return Ok(()) };
        let (names, mut bytes) = (Vec::from_iter(kept.iter().map(|(it, _)| prefix.name(it.key))), Vec::new());
        for ((record, _), name) in kept.iter().zip(&names) {
            let value = &fingerprint(record.value);
            [record.key, name]
                .into_iter()
                .for_each(|key| Record { key, value, ..**record }.encode(&mut bytes));
        }
        let verdicts = ask(&Step::Compare { records: &bytes })?;
        bytes.clear();
        for (((record, memory), name), verdicts) in kept.into_iter().zip(&names).zip(verdicts.as_chunks().0) {
            let (&Record { database, key, .. }, &[_, of_name]) = (record, verdicts);
            // `SCAN` may name a key twice.
            if verdicts.contains(&SAME) || !self.recorded.insert((database, hash(key))) {
                continue;
            }
            if of_name != MISSING || self.beside_names.contains(database, name) {
                return Err(beside::taken(name));
            }
            record.encode(&mut bytes);
            self.outdated.insert(database, key)?;
            self.beside_names.insert(database, name)?;
            self.databases.insert(database);
            comparison.difference.databases.insert(database);
            comparison.count(&Record { key: name, ..*record }, memory, MISSING);
        }
        file.write(&bytes)
    }

    /// Adds the keys that the mistake has created. Call it after all keys of the past.
    ///
    /// `ask` must not switch to another leader, because a scan's cursor would skip keys there.
    pub fn add_created(
        &mut self,
        (pattern, coverage): (Option<&[u8]>, &Coverage),
        (file, comparison): (&mut SpoolFile, &mut Comparison),
        ask: Ask,
    ) -> Result<(), String> {
        let mut add = |this: &mut KeepLater, names: &[u8], lists_written: bool, ask: Ask| {
            let later = &this.mistake.later;
            let is_new = |&Record { database, key, .. }: &Record| {
                let is_left =
                    if lists_written { later.has_database(database) } else { later.has(database, key) };
                // The log also has the writes of slot moves, and writes to the map's database. `coverage` excludes
                // those.
                !is_left && coverage.has(database, key) && !this.recorded.contains(&(database, hash(key)))
            };
            let batch: Vec<_> =
                Record::decode_all(names)?.0.into_iter().filter(is_new).map(|it| (it, 0)).collect();
            this.add(&batch, (&mut *file, &mut *comparison), ask)
        };
        let pieces: Vec<_> = self.mistake.changed.named.pieces().collect();
        pieces.iter().try_for_each(|names| add(self, names, true, ask))?;
        // `SWAPDB` does not name the keys that it brings into a database, so the leader is asked for them.
        for database in self.mistake.changed.swapped.clone() {
            let (mut cursor, scope) = (Cursor::START, Scope::new(pattern, false));
            while let Some(names) = cursor.advance(|cursor| {
                let reply = ask(&Step::Names { database, cursor, scope })?;
                let (next, names) = reply.split_first_chunk().ok_or(UNREADABLE)?;
                Ok::<_, String>((u64::from_le_bytes(*next), names.to_vec()))
            })? {
                add(self, &names, false, ask)?;
            }
        }
        self.is_planned = true;
        let is_restored = |(database, name): &(u32, &[u8])| self.recorded.contains(&(*database, hash(name)));
        self.beside_names.iter().find(is_restored).map_or(Ok(()), |(_, name)| Err(beside::taken(name)))
    }

    /// The lines of the plan about the mistake and the keys that stay.
    pub fn describe(&self) -> Vec<String> {
        let (mut lines, mut kept) = (self.description.clone(), Keys::default());
        self.kept.iter().for_each(|(database, key)| kept.add(database, key, 0, 0));
        let listing = if kept.count > 0 { "; RAFT.RESTORE KEPT lists them" } else { "" };
        lines.push(kept.line("kept, because written since") + listing);
        if self.beside.is_some() {
            let mut names = Keys::default();
            self.beside_names.iter().for_each(|(database, name)| names.add(database, name, 0, 0));
            lines.push(names.line("their former values that are brought back beside them"));
        } else if kept.count > 0 {
            lines.push(BESIDE_ADVICE.into());
        }
        if self.flushed_since.count > 0 {
            let keys = self.flushed_since.line("WARNING: not restored, because of a later flush or swap");
            lines.push(format!("{keys}. To take that back too, include it by UNTIL."));
        }
        lines.push("Keys that are written from now on are kept too.".into());
        lines
    }

    /// The steps that follow `Begin`.
    pub fn announce(&self, leader: &mut Leader) -> Result<(), String> {
        leader.step(&Step::KeepLater { is_flush: self.mistake.changed.is_flush() })?;
        let Some(prefix) = &self.beside else { return Ok(()) };
        leader.step(&Step::Beside { prefix: prefix.bytes() }).map(drop).map_err(|error| {
            match String::from(error) {
                reason if reason.contains(MALFORMED) => {
                    "the leader's release has no BESIDE: upgrade that node".into()
                }
                reason => reason,
            }
        })
    }

    /// The last steps before the transaction (U11).
    pub fn hand_over(&mut self, leader: &mut Leader, check: CancelCheck) -> Result<(), String> {
        leader.step(&Step::Watch)?;
        self.read(check)?;
        for names in self.outdated.pieces() {
            leader.step(&Step::Keep { names: &names })?;
            self.kept.insert_records(&names)?;
        }
        Ok(())
    }

    /// Takes the reply to the transaction, and returns the summary for the administrator.
    pub fn conclude(&mut self, reply: &[u8]) -> String {
        let mut parts = reply.splitn(2, |byte| *byte == b'\n');
        let summary = String::from_utf8_lossy(parts.next().unwrap_or_default());
        // The restore is done, even if the list is full.
        let _ = self.kept.insert_records(parts.next().unwrap_or_default());
        format!("{summary}, {} kept because written since", self.kept.count())
    }
}
