//! Disks without any space left.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use super::Cluster;

/// A file that takes all that is left of a node's own disk. (The disk is mounted where only the process sees it.)
pub struct Filler(PathBuf);

impl Filler {
    pub fn on(cluster: &mut Cluster, node: usize) -> Filler {
        let process = cluster.server(node).pid().expect("a running node");
        let path = PathBuf::from(format!("/proc/{process}/cwd/filler"));
        let mut file = File::create(&path).expect("a file on the node's disk");
        let block = [1; 4096];
        while file.write_all(&block).is_ok() {}
        Filler(path)
    }
}

impl Drop for Filler {
    fn drop(&mut self) {
        // An error means that the process has ended, and its disk with it.
        let _ = fs::remove_file(&self.0);
    }
}
