//! The time from `kill -9` of the leader to the next accepted write, on loopback.
//!
//! Two clients write all the time, and all their answered writes must be there in the end. A third one measures, from
//! the kill to the answer of its first write after it. `ROUNDS` sets the number of kills.

use std::time::Instant;

use cluster::load::Load;
use cluster::{Cluster, Options, PATIENCE, number_of, wait_for};

use crate::{Module, modules, print_table, quantile, rows_of};

/// The median and the worst time.
fn cell(module: &Module, lease: bool) -> String {
    // The harness would replace the default timeout by a longer one.
    let module_arguments =
        vec!["election-timeout=400".to_owned(), format!("read-lease={}", if lease { "yes" } else { "no" })];
    let library = Some(module.file.clone());
    let mut cluster = Cluster::start_with(&Options { module_arguments, library, ..Options::default() });
    let load = Load::start(&cluster.ports(), 2);
    let mut client = cluster.client();
    let mut took_ms = Vec::new();
    for _ in 0..number_of("ROUNDS", 7).max(1) {
        load.wait_for_more(500);
        client.run("INCR failover:probe");
        let leader = cluster.leader();
        cluster.connect(leader).run("CONFIG SET raft.read-lease-ms 80");
        // Promises of the former length run out, also one that a node which has just started may have given before.
        std::thread::sleep(cluster::millis(if lease { 400 } else { 0 }));
        wait_for("a lease", PATIENCE, || !lease || cluster.number(leader, "raft_lease_ms_left") > 0);
        let killed = Instant::now();
        cluster.kill(leader);
        while client.call(&["INCR", "failover:probe"]).is_err() {}
        took_ms.push(killed.elapsed().as_secs_f64() * 1e3);
        cluster.restart(leader);
        cluster.wait_voting(3);
    }
    let report = load.stop();
    cluster.wait_converged();
    report.verify(&mut |command| client.repeat(command));
    let [median, worst] = [0.5, 1.0].map(|share| quantile(took_ms.iter().copied(), share));
    format!("{median:.0} ms ({worst:.0})")
}

pub fn measure() {
    let column = |module: &Module| [false, true].map(|lease| cell(module, lease)).to_vec();
    let columns: Vec<Vec<String>> = modules().iter().map(column).collect();
    let names: Vec<String> = modules().into_iter().map(|module| module.name).collect();
    print_table(&names, rows_of(["default settings", "with a lease of 80 ms"], &columns));
}
