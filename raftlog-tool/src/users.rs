//! `export --add-users-to`: gives the dump of a plain server the shared users and settings, as a backup has them.

use std::io::Write;
use std::path::Path;

use redisraft_machine::existing_data::shared_config;
use redisraft_model::shared_config::{Change, State};
use redisraft_storage::log::disk::{Disk, Mode, SystemDisk};
use redisraft_storage::snapshot::{GivenDump, Id, config_field, copy_with_config};

use crate::base;
use crate::failure::Failure;

/// The shared configuration after the entries that were exported.
#[derive(Default)]
pub struct Users(State);

impl Users {
    pub fn take(&mut self, change: Option<Change>) {
        self.0.advance(change);
    }

    pub fn are_shared(&self) -> bool {
        self.0.is_on()
    }

    /// Says what an export of commands lacks.
    pub fn note(&self) {
        if self.0.is_on() {
            eprintln!(
                "raftlog-tool: a plain server drops the {} shared users, and the shared settings. For a new cluster let \
                 it SAVE, and repeat this command with --add-users-to its dump. Or use --rdb, which does both",
                self.0.users.len()
            );
        }
    }

    pub fn add_to(&self, path: &Path, output: &mut dyn Write) -> Result<(), Failure> {
        if !self.0.is_on() {
            return Err(Failure::Usage(
                "the cluster shared no users at that moment: use the dump as it is".into(),
            ));
        }
        let unopened = |source| Failure::File { verb: "open", path: path.into(), source };
        let file = SystemDisk.open(path, Mode::Read).map_err(unopened)?;
        let GivenDump { end, label, .. } = GivenDump::examine(&file, path)?;
        let bytes = end.ok_or_else(|| {
            let text = "does not end with a checksum: let a server load it, and SAVE with rdbcompression yes";
            Failure::Usage(format!("{} {text}", path.display()))
        })?;
        if label.is_some() || shared_config(path).is_some() {
            let text = "is a backup already: name the dump of the plain server that has loaded the export";
            return Err(Failure::Usage(format!("{} {text}", path.display())));
        }
        let mut crc = crc32fast::Hasher::new();
        base::each_piece(&file, path, |piece| {
            crc.update(piece);
            Ok(())
        })?;
        let id = Id { index: 0, term: 0, bytes, crc: crc.finalize() };
        copy_with_config(&file, path, id, (&config_field(&self.0.encode()), &[]), |piece| {
            output.write_all(piece)
        })
        .map_err(|error| Failure::Snapshot(Box::new(error)))?;
        eprintln!("raftlog-tool: the dump has {} users, and the shared settings", self.0.users.len());
        Ok(())
    }
}
