//! Tiny file systems, where the account has the right to mount them.

use std::path::Path;
use std::process::Command;

pub struct Mount(tempfile::TempDir);

impl Mount {
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn tmpfs(options: &str) -> Mount {
        Mount::of(&["-t", "tmpfs", "-o", options, "tmpfs"])
    }

    /// A file system of this kind in a file of this many bytes, which must stay as long as the mount.
    pub fn image(kind: &str, image: &Path, bytes: u64) -> Mount {
        std::fs::File::create(image).and_then(|file| file.set_len(bytes)).expect("an image");
        run(Command::new(format!("/sbin/mkfs.{kind}")).arg("-q").arg(image));
        Mount::of(&["-o", "loop", image.to_str().expect("UTF-8")])
    }

    pub fn of(arguments: &[&str]) -> Mount {
        let directory = tempfile::tempdir().expect("tempdir");
        run(Command::new("mount").args(arguments).arg(directory.path()));
        Mount(directory)
    }
}

/// Whether this account may mount a file system of this kind. The kernel may have to load its module first.
pub fn can_mount(kind: &str) -> bool {
    let directory = tempfile::tempdir().expect("tempdir");
    let mount = |kind| {
        Command::new("mount").args(["-t", kind, "none"]).arg(directory.path()).output().expect("mount")
    };
    let may_mount = mount("tmpfs").status.success();
    let is_unknown =
        kind != "tmpfs" && String::from_utf8_lossy(&mount(kind).stderr).contains("unknown filesystem type");
    drop(Mount(directory));
    may_mount && !is_unknown
}

fn run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(self.0.path()).output();
    }
}
