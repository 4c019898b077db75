//! Users that all nodes have in their files at first. Each restart takes one out, which must delete it in the cluster.

use super::Fleet;
use crate::features::Feature;
use crate::judges::warden::PASSWORD;

/// A run with more restarts takes out no further users.
const COUNT: usize = 20;

fn name(number: usize) -> String {
    format!("filed-{number:02}")
}

impl Fleet {
    /// The `user` lines of the files that are written now.
    pub(super) fn file_users(&self) -> impl Iterator<Item = (&'static str, String)> {
        let end = if self.has(Feature::SharedConfig) { COUNT } else { 0 };
        (self.dropped_users..end).map(|number| ("user", format!("{} on >{PASSWORD} ~* +@all", name(number))))
    }

    /// The node is about to start. It can tell the edit only if it has recorded that its files had the user.
    pub(super) fn drop_file_user(&mut self, node: usize, is_former_release: bool) {
        let user = name(self.dropped_users);
        let record = std::fs::read(self.log(node).join("USERS")).unwrap_or_default();
        let is_told = !is_former_release && String::from_utf8_lossy(&record).contains(&user);
        self.nodes[node].dropped_user = is_told.then_some(user);
        self.dropped_users += usize::from(is_told);
    }

    /// The users that members have lost from their files since the last call. The cluster must have converged.
    pub fn take_dropped_users(&mut self) -> Vec<String> {
        let members = self.nodes.iter_mut().filter(|node| !node.gone && !node.leaving);
        members.filter_map(|node| node.dropped_user.take()).collect()
    }
}
