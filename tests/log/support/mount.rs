//! Tiny file systems, where the account has the right to mount them.

use std::path::Path;

pub struct Mount(tempfile::TempDir);

impl Mount {
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn tmpfs(options: &str) -> Option<Mount> {
        Mount::of(&["-t", "tmpfs", "-o", options, "tmpfs"])
    }

    /// A file system of this kind in a file of this many bytes, which must stay as long as the mount.
    pub fn image(kind: &str, image: &Path, bytes: u64) -> Option<Mount> {
        std::fs::File::create(image).and_then(|file| file.set_len(bytes)).expect("an image");
        let made = std::process::Command::new(format!("/sbin/mkfs.{kind}")).arg("-q").arg(image).output();
        made.is_ok_and(|made| made.status.success())
            .then(|| Mount::of(&["-o", "loop", image.to_str().expect("UTF-8")]))?
    }

    pub fn of(arguments: &[&str]) -> Option<Mount> {
        let directory = tempfile::tempdir().expect("tempdir");
        let mount = std::process::Command::new("mount")
            .args(arguments)
            .arg(directory.path())
            .stderr(std::process::Stdio::null())
            .status();
        mount.is_ok_and(|status| status.success()).then_some(Mount(directory))
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = std::process::Command::new("umount").arg(self.0.path()).status();
    }
}
