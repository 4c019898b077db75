//! A real Redis Cluster, of servers without the module.

use crate::manual::with_file;
use cluster::{PATIENCE, Server, Setup, Value, wait_for};
use redisraft_resp::key_slot;
use tempfile::TempDir;

/// The keys are spread over this many hash tags.
const TAGS: u64 = 1000;

pub struct OldCluster {
    /// The masters, which have equal shares of the slots, followed by one replica for each of the first masters.
    pub nodes: Vec<Server>,
    masters: usize,
    _files: TempDir,
}

impl OldCluster {
    /// Starts a cluster in which no node fails over by itself. All nodes but the second have a configuration file.
    pub fn start(masters: usize, replicas: usize) -> OldCluster {
        let arguments = "--cluster-enabled yes --cluster-node-timeout 600000 --repl-diskless-sync-delay 0 \
                         --cluster-allow-replica-migration no";
        let files = tempfile::tempdir().unwrap();
        let start = |at| {
            let setup = Setup::plain().server_arguments(arguments);
            Server::start(if at == 1 { setup } else { with_file(setup, files.path()) })
        };
        let nodes = (0..masters + replicas).map(start).collect();
        let old = OldCluster { nodes, masters, _files: files };
        for (at, node) in old.nodes.iter().enumerate() {
            assert!(node.connect().call(&["CONFIG", "SET", "save", ""]).unwrap().is_ok());
            old.order(at, &format!("CLUSTER SET-CONFIG-EPOCH {}", at + 1));
        }
        for at in 0..masters {
            old.order(at, &format!("CLUSTER ADDSLOTSRANGE {}", old.slots(at).replace('-', " ")));
        }
        for (at, node) in old.nodes.iter().enumerate() {
            (0..at).for_each(|other| old.order(other, &format!("CLUSTER MEET 127.0.0.1 {}", node.port())));
        }
        wait_for("all old nodes to know each other", PATIENCE, || {
            (0..old.nodes.len()).all(|at| {
                let known = old.run(at, "CLUSTER NODES").text();
                known.lines().count() == old.nodes.len()
                    && !known.contains("handshake")
                    && old.run(at, "CLUSTER INFO").text().contains("cluster_state:ok")
            })
        });
        for at in 0..replicas {
            old.order(masters + at, &format!("CLUSTER REPLICATE {}", old.id(at)));
        }
        old.nodes[masters..].iter().for_each(wait_linked);
        old
    }

    pub fn run(&self, node: usize, line: &str) -> Value {
        self.nodes[node].connect().run(line)
    }

    #[track_caller]
    pub fn order(&self, node: usize, line: &str) {
        let reply = self.run(node, line);
        assert!(reply.is_ok(), "{line}: {reply}");
    }

    /// Repeats `CLUSTER SETSLOT` until it succeeds, because Valkey refuses the command if replicas are slow to confirm
    /// it.
    pub fn set_slot(&self, node: usize, words: &str) {
        wait_for("SETSLOT", PATIENCE, || self.run(node, &format!("CLUSTER SETSLOT {words}")).is_ok());
    }

    pub fn id(&self, node: usize) -> String {
        self.run(node, "CLUSTER MYID").text()
    }

    fn first_slot(&self, master: usize) -> usize {
        16384 * master / self.masters
    }

    /// The slots with which this master began.
    pub fn slots(&self, master: usize) -> String {
        format!("{}-{}", self.first_slot(master), self.first_slot(master + 1) - 1)
    }

    pub fn master_of(&self, key: &str) -> usize {
        let slot = usize::from(key_slot(key.as_bytes()));
        (0..self.masters).rfind(|master| self.first_slot(*master) <= slot).unwrap()
    }

    /// Writes `count` keys of 100 bytes.
    pub fn fill(&self, count: u64) {
        const FILL: &str = "for i=1,ARGV[1] do redis.call('SET',KEYS[1]..i,ARGV[2]) end";
        let mut masters: Vec<_> = self.nodes[..self.masters].iter().map(Server::connect).collect();
        for tag in 0..TAGS {
            let (key, value) = (format!("{{{tag}}}:"), cluster::load::noise(tag, 100));
            let words = ["EVAL", FILL, "1", &key, &(count / TAGS).to_string(), &value];
            assert_eq!(masters[self.master_of(&key)].call(&words).unwrap(), Value::Nil);
        }
    }

    /// Makes this replica a master, and waits until its former master follows it.
    pub fn fail_over(&self, replica: usize, master: usize) {
        self.order(replica, "CLUSTER FAILOVER TAKEOVER");
        wait_for("the failover", PATIENCE, || self.nodes[master].field("role") == "slave");
    }

    /// Whether each node has these values for `min-replicas-to-write` and `min-replicas-max-lag`, which make up the
    /// fence.
    pub fn all_have(&self, replicas: &str, lag: &str) -> bool {
        let setting = |at, name| self.run(at, &format!("CONFIG GET {name}")).array()[1].text();
        (0..self.nodes.len()).all(|at| {
            setting(at, "min-replicas-to-write") == replicas && setting(at, "min-replicas-max-lag") == lag
        })
    }

    /// Waits until the masters list the node `id` as failed.
    pub fn wait_failed(&self, id: &str) {
        let set_timeout = |ms| {
            (0..self.masters).for_each(|at| self.order(at, &format!("CONFIG SET cluster-node-timeout {ms}")))
        };
        let lists = |at| {
            self.run(at, "CLUSTER NODES").text().lines().any(|it| it.starts_with(id) && it.contains("fail"))
        };
        set_timeout(1000);
        wait_for("the failure to be noticed", PATIENCE, || (0..self.masters).all(lists));
        // A master that has suspected the other one meanwhile waits for at most five seconds before it serves again.
        set_timeout(600_000);
        wait_for("the masters", PATIENCE, || {
            (0..self.masters).all(|at| self.run(at, "CLUSTER INFO").text().contains("cluster_state:ok"))
        });
    }
}

pub fn wait_linked(replica: &Server) {
    wait_for("the copy", 20 * PATIENCE, || {
        replica.connect().run("INFO replication").text().contains("master_link_status:up")
    });
}
