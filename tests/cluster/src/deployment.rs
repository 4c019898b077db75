//! Several clusters that share the slots.

use super::{Client, Cluster, Options, PATIENCE, Value, wait_for};

/// The groups are named `a`, `b` and so on, in their order.
pub struct Deployment {
    pub groups: Vec<Cluster>,
}

impl Deployment {
    /// Starts `count` calm groups, of which `a` has all slots. A busy machine fails no move.
    pub fn start(count: usize, options: &Options) -> Self {
        let mut options = options.clone();
        options.module_arguments.extend(["move-pause=60000".into(), "leader-wait-ms=60000".into()]);
        let mut groups: Vec<Cluster> = (0..count).map(|_| Cluster::start_with(&options)).collect();
        groups.iter_mut().for_each(Cluster::calm);
        Self::of(groups)
    }

    /// Makes groups of running clusters.
    pub fn of(groups: Vec<Cluster>) -> Self {
        let deployment = Self { groups };
        deployment.order(0, "RAFT.GROUP INIT a");
        let seed = deployment.groups[0].port(0);
        for group in 1..deployment.groups.len() {
            deployment.order(group, &format!("RAFT.GROUP JOIN {} 127.0.0.1:{seed}", Self::name(group)));
        }
        deployment
    }

    pub fn name(group: usize) -> char {
        char::from(b'a' + group as u8)
    }

    pub fn ports(&self) -> Vec<u16> {
        self.groups.iter().flat_map(Cluster::ports).collect()
    }

    /// A client that follows redirections to any group.
    pub fn client(&self) -> Client {
        Client::new(self.ports())
    }

    /// Runs a command at the leader of one group.
    pub fn run(&self, group: usize, line: &str) -> Value {
        let mut client = self.groups[group].client();
        client.reply_timeout = 10 * PATIENCE;
        client.run(line)
    }

    /// The same for a command that must succeed.
    #[track_caller]
    pub fn order(&self, group: usize, line: &str) -> String {
        let reply = self.run(group, line);
        assert!(!reply.is_error(""), "{line}: {reply}");
        reply.text()
    }

    /// Waits until no group knows of an open move, a fence, or keys that are still to be cleaned up.
    pub fn wait_settled(&self) {
        wait_for("all moves and sweeps to end", PATIENCE, || {
            (0..self.groups.len()).all(|group| {
                let shown = self.order(group, "RAFT.SLOTS MOVES") + &self.order(group, "RAFT.GROUP LIST");
                !["waiting:", "copying:", "fenced", "deleted"].iter().any(|word| shown.contains(word))
            })
        });
    }
}
