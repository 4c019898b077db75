//! One real group, `a`. The test plays the group `b`, so it decides how long each step of a move takes.

use super::says;
use cluster::{Cluster, Connection, Options, Value};
use redisraft_frontend::slots::{Ending, Group, Map, Node, Slots};
use redisraft_resp::key_slot;
use std::net::TcpListener;

pub struct Stage {
    pub cluster: Cluster,
    pub leader: usize,
    pub follower: usize,
    pub a: Map,
    b: Map,
    /// The address of `b`, at which nobody answers.
    silent: TcpListener,
}

pub fn node(port: u16) -> Vec<Node> {
    let addr = format!("127.0.0.1:{port}");
    vec![Node { id: 1, peer_addr: addr.clone(), addr, has_arrived: true, is_healthy: true }]
}

impl Stage {
    /// Three nodes with the stand-in for other modules, which are no group yet.
    pub fn before_init() -> Stage {
        let library = cluster::built::other_module();
        let mut cluster = Cluster::start_with(&Options {
            proxied: true,
            module_arguments: vec!["leader-wait-ms=60000".into()],
            server_arguments: Some(format!("--loadmodule {} types", library.display())),
            ..Options::default()
        });
        cluster.calm();
        let (leader, follower) = (cluster.serving_leader(), cluster.follower());
        let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
        let mut a =
            Map::new(&"d".repeat(32), "a", &cluster.field(leader, "raft_dbid"), node(cluster.port(leader)));
        let nodes = node(silent.local_addr().expect("an address").port());
        let b = a
            .admit("b", Group { cluster_id: "b".repeat(32), nodes, ..Group::default() })
            .expect("a new name");
        Stage { cluster, leader, follower, a, b, silent }
    }

    pub fn start() -> Stage {
        let stage = Stage::before_init();
        stage.store();
        stage
    }

    /// A new connection to `node` that has had these replies.
    #[track_caller]
    pub fn client(&self, node: usize, lines: &str, replies: &str) -> Connection {
        let mut connection = self.cluster.connect(node);
        says(&mut connection, lines, replies);
        connection
    }

    /// The command that makes `a` the map of the real group.
    pub fn storing(&self) -> [Vec<u8>; 3] {
        ["RAFT.DEBUG".into(), "MAP".into(), self.a.encode()]
    }

    pub fn try_store(&self) -> Value {
        self.cluster.connect(self.leader).call(&self.storing()).expect("a reply")
    }

    pub fn store(&self) {
        assert_eq!(self.try_store().text(), "OK");
    }

    /// Puts a fence around the slot of `key` into the map, which is yet to be stored.
    pub fn plan_fence(&mut self, key: &str) {
        let slot = key_slot(key.as_bytes());
        self.plan_fence_around(&Slots::of([(slot, slot)]));
    }

    pub fn plan_fence_around(&mut self, slots: &Slots) {
        let name = format!("m{}", self.a.fences);
        self.b.want(&name, slots).expect("slots of a");
        self.b.arrive(&name);
        self.a.put_up(self.a.fence_for(&self.b).expect("b knows the slot"));
    }

    pub fn fence(&mut self, key: &str) {
        self.plan_fence(key);
        self.store();
    }

    /// Ends the fence in the map, which is yet to be stored.
    pub fn plan_end(&mut self, has_moved: bool) {
        let attempt = self.a.fence.clone().expect("a fence").attempt;
        match has_moved {
            true => self.b.own_arrived(0),
            false => self.b.give_up(Ending::Failure, ""),
        }
        self.b.to_clean_up = Slots::default();
        self.a.merge_answer(&self.b, &attempt);
        // The keys count as orphaned, so that no clean-up deletes them.
        self.a.orphaned = self.a.orphaned.union(&std::mem::take(&mut self.a.to_clean_up));
    }

    pub fn end_fence(&mut self, has_moved: bool) {
        self.plan_end(has_moved);
        self.store();
    }

    /// The redirection for `key` to the leader of the real group.
    pub fn here(&self, key: &str) -> String {
        format!("MOVED {} 127.0.0.1:{}", key_slot(key.as_bytes()), self.cluster.port(self.leader))
    }

    pub fn there(&self, key: &str) -> String {
        format!("MOVED {} {}", key_slot(key.as_bytes()), self.silent.local_addr().expect("an address"))
    }
}
