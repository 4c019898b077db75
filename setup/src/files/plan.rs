//! The directories and files that a command will write. `--dry-run` shows them instead.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use crate::machine::layout::Layout;
use crate::{Result, note, say};

pub const DRY_RUN: &str = "This was a dry run: nothing has changed.";

/// Who may read a file.
#[derive(Clone, Copy)]
pub enum Access {
    Everybody,
    /// The server may read it, but not change it.
    Server,
    /// It belongs to the server, like Debian's configuration.
    ServerOwns,
    Administrator,
    /// The group of this name and id may read it.
    Group(&'static str, u32),
    /// An existing file keeps its owner and mode.
    Unchanged,
}

enum Content {
    Directory,
    /// `shown` stands for the text in a dry run, and has no secret.
    Text {
        text: Vec<u8>,
        shown: String,
    },
}

struct Item {
    path: PathBuf,
    access: Access,
    content: Content,
}

pub struct Plan<'a> {
    layout: &'a Layout,
    items: Vec<Item>,
}

impl<'a> Plan<'a> {
    pub fn new(layout: &'a Layout) -> Plan<'a> {
        Plan { layout, items: Vec::new() }
    }

    /// Does nothing if the directory exists.
    pub fn directory(&mut self, path: &Path, access: Access) {
        if !path.is_dir() {
            self.items.push(Item { path: path.into(), access, content: Content::Directory });
        }
    }

    /// Does nothing if the file has this text.
    pub fn file(&mut self, path: &Path, access: Access, text: impl Into<Vec<u8>>, shown: &str) {
        let text = text.into();
        if !self.content(path).is_ok_and(|present| present == text) {
            let content = Content::Text { text, shown: shown.into() };
            self.items.push(Item { path: path.into(), access, content });
        }
    }

    /// What the file will hold after the items so far.
    pub fn content(&self, path: &Path) -> Result<Vec<u8>> {
        match self.items.iter().rfind(|item| item.path == path).map(|item| &item.content) {
            Some(Content::Text { text, .. }) => Ok(text.clone()),
            _ => fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display())),
        }
    }

    pub fn writes(&self, path: &Path) -> bool {
        self.items.iter().any(|item| item.path == path)
    }

    /// Prints the items, and the command that would follow them.
    pub fn show(&self, command: Option<&str>) -> Result<()> {
        self.show_items()?;
        command.map_or(Ok(()), |command| say(&format!("==> {command}\n")))?;
        note(DRY_RUN);
        Ok(())
    }

    /// For one step of several.
    pub fn show_or_carry_out(&self, is_dry_run: bool) -> Result<()> {
        if is_dry_run { self.show_items() } else { self.carry_out() }
    }

    fn show_items(&self) -> Result<()> {
        for item in &self.items {
            let (owner, mode) = self.rights(item).map_err(|error| failed(&item.path, &error))?;
            let name = self.layout.user.as_ref().map_or("", |user| user.name.as_str());
            let named = |id| if id == 0 { "root" } else { name };
            let owner = owner.map(|(user, group)| format!("{}:{}, ", named(user), named(group)));
            let rights = match item.access {
                Access::Unchanged => "edited".into(),
                Access::Group(group, _) => format!("root:{group}, mode {mode:o}"),
                _ => format!("{}mode {mode:o}", owner.unwrap_or_default()),
            };
            match &item.content {
                Content::Directory => say(&format!("==> {}/ ({rights})\n", item.path.display())),
                Content::Text { shown, .. } => {
                    say(&format!("==> {} ({rights})\n{}\n", item.path.display(), shown.trim_end()))
                }
            }?;
        }
        Ok(())
    }

    /// Writes the items in their order. Each is on disk before the next begins.
    pub fn carry_out(&self) -> Result<()> {
        for item in &self.items {
            self.write(item).map_err(|error| failed(&item.path, &error))?;
        }
        let files = self.items.iter().filter(|item| matches!(item.content, Content::Text { .. }));
        let mut files: Vec<_> = files.map(|item| format!("\n    {}", item.path.display())).collect();
        files.dedup();
        if !files.is_empty() {
            note(&format!("Wrote:{}", files.concat()));
        }
        Ok(())
    }

    /// The user and the group, unless they are the present ones, and the mode.
    fn rights(&self, item: &Item) -> io::Result<(Option<(u32, u32)>, u32)> {
        let server = self.layout.user.as_ref().map(|user| (user.uid.as_raw(), user.gid.as_raw()));
        let root = server.map(|_| (0, 0));
        let (owner, mode) = match item.access {
            Access::Everybody => (root, 0o644),
            Access::Server if server.is_some() => (server.map(|(_, group)| (0, group)), 0o640),
            Access::ServerOwns if server.is_some() => (server, 0o640),
            Access::Server | Access::ServerOwns | Access::Administrator => (root, 0o600),
            Access::Group(_, group) => (Some((0, group)), 0o640),
            Access::Unchanged => {
                let present = fs::metadata(&item.path)?;
                (server.map(|_| (present.uid(), present.gid())), present.mode() & 0o777)
            }
        };
        // Whoever may read a directory may enter it.
        let entry = if matches!(item.content, Content::Directory) { (mode & 0o444) >> 2 } else { 0 };
        Ok((owner, mode | entry))
    }

    fn write(&self, item: &Item) -> io::Result<()> {
        let (owner, mode) = self.rights(item)?;
        let set_rights = |file: &File| {
            fchown(file, owner.map(|(user, _)| user), owner.map(|(_, group)| group))?;
            file.set_permissions(Permissions::from_mode(mode))
        };
        let parent = item.path.parent().unwrap_or(&item.path);
        fs::create_dir_all(parent)?;
        match &item.content {
            Content::Directory => {
                // Under another name first, so that nobody sees it with other rights.
                let create = |path: &Path| DirBuilder::new().mode(0o700).create(path);
                let draft = tempfile::Builder::new().prefix(".redis-raft-").make_in(parent, create)?;
                set_rights(&File::open(draft.path())?)?;
                draft.persist(&item.path).map_err(|error| error.error)?;
                File::open(parent)?.sync_all()
            }
            Content::Text { text, .. } => redisraft_text::file::replace(&item.path, text, set_rights),
        }
    }
}

fn failed(path: &Path, error: &io::Error) -> String {
    format!("cannot write {}: {error}. Remove the cause, and repeat this command", path.display())
}
