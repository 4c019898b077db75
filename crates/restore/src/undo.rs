//! Keeps the dataset of the moment before a restore (U4). The log would lose it with the next snapshot.
//!
//! `raft-undo-<port>/<id>.aof` is this node's newest snapshot and its entries up to the restore's transaction.
//! `<id>.about` is written last: the checksum of that file, the time, and the receipt.

use crate::files::{Scratch, SpoolFile, create_private, failed};
use crate::history::{CancelCheck, OwnLog, Past};
use crate::job::Restorer;
use crate::moment::local;
use crate::receipt::Receipt;
use redisraft_resp::effects;
use redisraft_storage::log::disk::{Disk, Mode, SystemDisk};
use redisraft_text::number;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

fn directory(node: &Restorer) -> PathBuf {
    node.home.join(format!("raft-undo-{}", node.port))
}

/// What a swap writes to its spare databases, which its undo does not need.
pub struct Filling {
    pub spares: Vec<u32>,
    /// An entry at or after its `BEGIN`. Before that another restore may have filled these databases, and swapped them in.
    pub after: u64,
}

/// What is kept of an entry, and the receipt of restore `id` if the entry has it.
fn sift(payload: &[u8], id: &str, spares: &[u32]) -> (Vec<u8>, Option<Receipt>) {
    // The offset of the present transaction in the payload, and in what is kept.
    let (mut walk, mut kept, mut transaction) = (effects(payload), Vec::new(), (0, 0));
    while let Some(effect) = walk.step() {
        if effect.transaction_offset != transaction.0 {
            transaction = (effect.transaction_offset, kept.len());
        }
        if let Some(receipt) = Receipt::of_effect(&effect).filter(|receipt| receipt.id == id) {
            kept.truncate(transaction.1);
            return (kept, Some(receipt));
        }
        if !((effect.is("restore") || effect.is("bless"))
            && spares.iter().any(|spare| u64::from(*spare) == effect.database))
        {
            kept.extend_from_slice(effect.bytes);
        }
    }
    (kept, None)
}

/// How a restore has ended, by this node's committed log.
#[derive(Clone)]
pub enum UndoOutcome {
    /// With the reason if its undo could not be kept.
    Done(Result<(), String>),
    Abandoned,
}

pub struct Recorder {
    node: Arc<Restorer>,
    log: OwnLog,
    next: u64,
    scratch: Scratch,
    spool: SpoolFile,
}

impl Recorder {
    /// Records all that is committed so far.
    pub fn begin(node: &Arc<Restorer>, id: &str, check: CancelCheck) -> Result<Recorder, String> {
        let scratch = Scratch::new(node.own_home()?, node.port, &format!("{id}-undo"))?;
        let (mut spool, log) = (SpoolFile::create(scratch.0.join("aof"), true)?, OwnLog::open(node)?);
        let base =
            log.bases()?.into_iter().next().ok_or("this node has no snapshot that its log continues")?;
        base.write(&mut spool)?;
        log.read((base.index + 1, log.last + 1), check, |_, payload| spool.write_commands(payload))?;
        Ok(Recorder { node: node.clone(), next: base.index.max(log.last) + 1, log, scratch, spool })
    }

    /// Follows the log up to the receipt. The `filling` is left out once it is known.
    pub fn finish(
        mut self,
        id: &str,
        filling: &OnceLock<Filling>,
        check: CancelCheck,
    ) -> Result<UndoOutcome, String> {
        loop {
            for payload in self.log.entries(self.next, check)? {
                let spares = filling.get().filter(|it| it.after < self.next).map_or(&[][..], |it| &it.spares);
                let (kept, receipt) = sift(&payload, id, spares);
                let written = self.spool.write_commands(&kept);
                match receipt {
                    Some(receipt) if receipt.is_done => {
                        return Ok(UndoOutcome::Done(written.and_then(|()| self.keep(&receipt))));
                    }
                    Some(_) => return Ok(UndoOutcome::Abandoned),
                    None => written?,
                }
                self.next += 1;
            }
        }
    }

    /// Puts the files in the place of those of the restore before.
    fn keep(self, receipt: &Receipt) -> Result<(), String> {
        let (crc, id, directory) = (self.spool.crc(), &receipt.id, directory(&self.node));
        self.spool.finish()?;
        let mut about = SpoolFile::create(self.scratch.0.join("about"), true)?;
        about.write(
            &[format!("{crc} {} ", self.node.platform.wall_clock()).as_bytes(), &receipt.key()].concat(),
        )?;
        about.finish()?;
        self.node.own_home()?;
        create_private(&directory)?;
        for kind in ["aof", "about"] {
            let renamed = fs::rename(self.scratch.0.join(kind), directory.join(format!("{id}.{kind}")));
            renamed
                .and_then(|()| SystemDisk.sync_directory(&directory))
                .map_err(failed("write to", &directory))?;
        }
        for file in fs::read_dir(&directory).into_iter().flatten().flatten().map(|it| it.path()) {
            if file.file_stem().is_some_and(|stem| stem != id.as_str()) {
                let _ = fs::remove_file(file);
            }
        }
        SystemDisk.sync_directory(&self.node.home).map_err(failed("sync", &self.node.home))
    }
}

/// Writes the moment before restore `id`, if this node has kept it. `spool` must be empty.
pub fn write(node: &Restorer, id: &str, spool: &mut SpoolFile) -> Result<Option<Past>, String> {
    let [path, about] = ["aof", "about"].map(|kind| directory(node).join(format!("{id}.{kind}")));
    let Ok(about) = fs::read(about) else { return Ok(None) };
    spool.copy(&SystemDisk.open(&path, Mode::Read).map_err(failed("open", &path))?, &path)?;
    let mut words = about.splitn(3, |byte| *byte == b' ');
    let mut parse =
        || Some((number::<u32>(words.next()?)?, number(words.next()?)?, Receipt::of_key(words.next()?)?));
    let (_, second, receipt) = parse().filter(|(crc, ..)| *crc == spool.crc()).ok_or_else(|| {
        format!(
            "{} is damaged: remove its directory, and the log or the backups are searched",
            path.display()
        )
    })?;
    let lines =
        vec![format!("to: just before restore {id}, of {}", local(second)), format!("from: {path:?}")];
    Ok(Some(Past { lines, pattern: receipt.pattern, spared: receipt.spared, ..Past::default() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::records::timestamp::sample::entry;

    #[test]
    fn all_is_kept_up_to_the_transaction_but_the_filling_of_spare_databases() {
        let before = "RESTORE a 0 x; SELECT 15; SET __raft_restore__ seal; MULTI;";
        let after = "EXEC; SELECT 0; DEL __raft_restore__~8~done; INCR n;";
        let restore = "MULTI; SWAPDB 0 15; DEL __raft_restore__~7~done; EXEC; INCR n";
        let (kept, receipt) = sift(&entry(&format!("{before} RESTORE b 0 x; {after} {restore}")), "7", &[15]);
        assert_eq!(
            kept.escape_ascii().to_string(),
            entry(&format!("{before} {after}")).escape_ascii().to_string()
        );
        assert!(receipt.is_some_and(|receipt| receipt.is_done));
    }
}
