//! What happens to keys and to nodes between the first copy of a key and the fence.

use super::held::{HeldMove, wait_copied};
use super::small;
use cluster::{Cluster, Deployment, Options, PATIENCE, Server, Setup, serial, wait_for};

/// A write before the move, one after its keys were copied, and a read that shows the second one. `#` is the row's hash tag.
const CHANGES: [[&str; 3]; 14] = [
    ["SET # v", "DEL #other #", "EXISTS #"],
    ["SET # v", "PEXPIREAT # 9999999999999", "PEXPIRETIME #"],
    ["SET # v EX 99999", "PERSIST #", "PEXPIRETIME #"],
    ["SET # v", "MSET #other 1 # 2", "MGET #other #"],
    ["SET # v", "RENAME # #new", "MGET # #new"],
    ["SET # v", "COPY # #new", "GET #new"],
    ["SET # v", "BITOP OR #new # #", "GET #new"],
    ["SET # v", "SETRANGE # 100000 x", "STRLEN #"],
    ["RPUSH # a", "SET # v", "TYPE #"],
    ["RPUSH # a b", "LMOVE # #new LEFT LEFT", "LRANGE #new 0 -1"],
    ["RPUSH # 2 1", "SORT # STORE #new", "LRANGE #new 0 -1"],
    ["ZADD # 1 a", "ZUNIONSTORE #new 2 # #", "ZSCORE #new a"],
    ["XADD # 1-1 f v", "XGROUP CREATE # workers 0", "XINFO GROUPS #"],
    ["SET # 1", "EVAL return(redis.call('INCR',ARGV[1])) 1 #other #", "GET #"],
];
const CHANGES_BY_A_MODULE: [[&str; 3]; 4] = [
    ["SET # 1", "SET # 2", "GET #"],
    ["JSON.SET # 1", "JSON.SET # 2", "JSON.GET #"],
    ["TOPK.ADD # 1", "TOPK.ADD # 2", "TOPK.LIST #"],
    ["OTHER.DRAW #", "OTHER.BLOCKDRAW #", "OTHER.LIST #"],
];

#[track_caller]
fn succeeds(held: HeldMove, all: &Deployment) {
    let end = held.finish(all);
    assert!(end.contains(" done: "), "{end}");
}

#[test]
fn keys_that_change_after_their_copy_reach_the_target_and_its_external_replica() {
    let _serial = serial(PATIENCE);
    let library = cluster::built::other_module();
    change_during_a_move(&CHANGES, None);
    // Beside an unknown module, strings move in another form.
    change_during_a_move(&CHANGES_BY_A_MODULE, Some(format!("--loadmodule {} types", library.display())));
}

fn change_during_a_move(changes: &[[&str; 3]], module: Option<String>) {
    let options =
        Options { size: 1, replication: true, server_arguments: module.clone(), ..Options::default() };
    let all = Deployment::start(2, &options);
    let port = all.groups[1].server_at(0).replication_port();
    let arguments = format!("--replicaof 127.0.0.1 {port} {}", module.unwrap_or_default());
    let replica = Server::start(Setup::plain().server_arguments(arguments.trim_end()));
    wait_for("the replica's link", PATIENCE, || {
        replica.connect().run("INFO replication").text().contains("master_link_status:up")
    });
    let column = |server: &Server, column: usize| -> Vec<_> {
        let mut connection = server.connect();
        let lines = changes.iter().zip(0..).map(|(row, tag)| row[column].replace('#', &format!("{{{tag}}}")));
        lines.map(|line| (connection.run(&line).text(), line)).collect()
    };
    let [source, target] = [0, 1].map(|group| all.groups[group].server_at(0));
    column(source, 0);
    let (copied, held) = (column(source, 2), HeldMove::begin(&all));
    column(source, 1);
    let changed = column(source, 2);
    copied.iter().zip(&changed).for_each(|(copied, changed)| assert_ne!(copied, changed));

    succeeds(held, &all);
    assert_eq!(column(target, 2), changed);
    wait_for("the replica to have the same", PATIENCE, || column(&replica, 2) == changed);
}

#[test]
fn keys_that_are_evicted_or_expire_after_their_copy_do_not_return() {
    let _serial = serial(PATIENCE);
    let all = small(2);
    for line in ["MSET {k}kept v {k}expired v", "SET evicted v EX 99999"] {
        all.order(0, line);
    }
    let held = HeldMove::begin(&all);
    all.order(0, "CONFIG SET maxmemory-policy volatile-random maxmemory 1");
    wait_for("the eviction", PATIENCE, || all.order(0, "EXISTS evicted") == "0");
    all.order(0, "PEXPIRE {k}expired 1");
    wait_for("the expiry", PATIENCE, || all.order(0, "EXISTS {k}expired") == "0");

    // The source stays beyond its memory, as one does that needs a second group.
    succeeds(held, &all);
    assert_eq!(all.order(1, "KEYS *"), "{k}kept");
    assert_eq!(all.order(0, "DBSIZE"), "0");
}

#[test]
fn an_eviction_at_the_target_fails_the_move_although_its_statistics_were_reset() {
    let _serial = serial(PATIENCE);
    let all = small(2);
    all.order(0, "SET k v EX 99999");
    let held = HeldMove::begin(&all);
    all.order(1, "CONFIG SET maxmemory-policy volatile-random maxmemory 1");
    wait_for("the eviction", PATIENCE, || all.order(1, "DBSIZE") == "0");
    all.order(1, "CONFIG SET maxmemory 0");
    all.order(1, "CONFIG RESETSTAT");

    let ending = held.finish(&all);
    assert_eq!(all.client().run("GET k").text(), "v", "{ending}");
    assert!(ending.contains("failed") && ending.contains("raise its maxmemory"), "{ending}");
}

/// Replaces the only node with a dataset by one that starts from its snapshot, at another address.
fn replace_first_node(group: &mut Cluster) {
    assert!(!group.client().run("RAFT.DEBUG COMPACT").is_error(""));
    let node = group.grow();
    assert!(!group.join(node, 0).is_error(""));
    group.wait_voting(node + 1);
    group.calm();
    group.transfer(node);
    let removal = format!("RAFT.NODE REMOVE {}", group.id(0));
    assert!(group.connect(node).run(&removal).is_ok());
    group.kill(0);
}

#[test]
fn a_move_outlives_the_replacement_of_both_leaders_beside_a_witness() {
    let _serial = serial(PATIENCE);
    let mut all = small(2);
    let source = &mut all.groups[0];
    let witness = source.grow();
    let arguments = source.server_at(witness).setup().clone().module_argument("witness=yes").module;
    source.kill(witness);
    source.server(witness).set_module_arguments(arguments.expect("a module"));
    source.restart(witness);
    assert!(!source.join(witness, 0).is_error(""));
    source.wait_voting(2);
    source.calm();
    all.order(0, "MSET {k}kept v {k}deleted v");
    let held = HeldMove::begin(&all);

    replace_first_node(&mut all.groups[1]);
    let leader = format!("leader 127.0.0.1:{}", all.groups[1].port(1));
    wait_for("a to know where b is", PATIENCE, || all.order(0, "RAFT.GROUP LIST").contains(&leader));
    wait_copied(&all);
    all.order(0, "DEL {k}deleted");
    replace_first_node(&mut all.groups[0]);
    all.order(0, "SET {k}kept new");
    succeeds(held, &all);
    assert_eq!(all.order(1, "KEYS *"), "{k}kept");
    assert_eq!(all.order(1, "GET {k}kept"), "new");
}
